//! `--check-system`: looks for system settings that would slow the server down. The checks have the same names as in
//! Redis.
//!
//! Memory overcommit causes a warning only if it is disabled. The kernel's default mode is sufficient, because
//! snapshots do not fork.

use os::clock;
use os::limits::cpu_of_process;
use platform::kernel_file::{AVAILABLE_CLOCKS, CLOCK, HUGE_PAGES, KernelFile, OVERCOMMIT};
use std::process::ExitCode;
use std::time::Duration;

/// The result of a check.
enum SystemCheckStatus {
    Fine,
    /// The check does not apply to this system.
    Skipped,
    Warning(String),
}

type SystemCheckFn = fn() -> SystemCheckStatus;

const CHECKS: [(&str, SystemCheckFn); 4] = [
    ("slow-clocksource", clock_is_fast),
    ("xen-clocksource", clock_is_not_xen),
    ("overcommit", overcommit_is_on),
    ("THP", huge_pages_are_off),
];

/// Runs all checks and prints the results. The exit code is 1 if there is a warning.
pub fn run() -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for (name, check) in CHECKS {
        match check() {
            SystemCheckStatus::Fine => say!("[{name}]...OK"),
            SystemCheckStatus::Skipped => say!("[{name}]...skipped"),
            SystemCheckStatus::Warning(text) => {
                say!("[{name}]...WARNING:\n{text}");
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}

/// Returns the first line of a file in `/proc` or `/sys`.
fn read_kernel_file(file: KernelFile) -> Option<String> {
    file.read().ok()?.lines().next().map(|line| line.trim().to_owned())
}

/// Reads a kernel setting, and returns `warning` if `is_bad` is true for its value.
fn check_setting(file: KernelFile, is_bad: impl FnOnce(&str) -> bool, warning: &str) -> SystemCheckStatus {
    match read_kernel_file(file) {
        None => SystemCheckStatus::Skipped,
        Some(value) if is_bad(&value) => SystemCheckStatus::Warning(warning.to_owned()),
        Some(_) => SystemCheckStatus::Fine,
    }
}

/// Checks that reading the clock needs no system call.
fn clock_is_fast() -> SystemCheckStatus {
    /// How long to measure. This spans five kernel ticks, because the kernel accounts for CPU time in whole ticks.
    const MEASURED_TIME: Duration = Duration::from_millis(50);
    let before = cpu_of_process();
    let start = clock::monotonic();
    while clock::monotonic().duration_since(start) < MEASURED_TIME {}
    let after = cpu_of_process();
    let (system, user) = (after.system - before.system, after.user - before.user);
    if system * 10.0 <= system + user {
        return SystemCheckStatus::Fine;
    }
    let named = |file| read_kernel_file(file).unwrap_or_default();
    SystemCheckStatus::Warning(format!(
        "Slow system clocksource detected: with '{}', reading the time needs a system call, which slows down \
         every command. The kernel offers: {}. Write a faster one, usually tsc, to \
         {CLOCK}, and add it to the boot parameter 'clocksource=' to keep it.",
        named(CLOCK),
        named(AVAILABLE_CLOCKS),
    ))
}

fn clock_is_not_xen() -> SystemCheckStatus {
    let warning = "The clocksource is 'xen', which often needs a system call to read the time. 'balas \
        --check-system' measures whether it does here, under [slow-clocksource].";
    check_setting(CLOCK, |clock| clock == "xen", warning)
}

/// Checks that overcommit is not in mode 2, in which allocations can fail while memory is still free.
fn overcommit_is_on() -> SystemCheckStatus {
    let warning = "Memory overcommit is off (vm.overcommit_memory = 2): the server may be refused memory \
        that the machine has. Set the sysctl vm.overcommit_memory to 0 or 1, and keep the setting in \
        /etc/sysctl.d.";
    check_setting(OVERCOMMIT, |mode| mode == "2", warning)
}

/// Checks that transparent huge pages are not forced on the process. The system setting `always` is acceptable if the
/// process can opt out, which the server does unless `disable-thp` is off.
fn huge_pages_are_off() -> SystemCheckStatus {
    let warning = "Transparent Huge Pages (THP) are set to 'always', and this process is not allowed to opt \
        out. It can therefore hold more memory than its data needs. Write 'madvise' to \
        /sys/kernel/mm/transparent_hugepage/enabled, or boot with transparent_hugepage=madvise, and restart \
        the server.";
    let is_bad = |modes: &str| modes.contains("[always]") && platform::server::disable_huge_pages().is_err();
    check_setting(HUGE_PAGES, is_bad, warning)
}
