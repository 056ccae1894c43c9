//! Crash reports. A panic terminates the process, because a partly working server is worse than one that is down.

use crate::{identity, log};
use nix::sys::signal::Signal;
use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};

static REPORTED: AtomicBool = AtomicBool::new(false);

/// Installs a panic hook that logs a crash report and terminates the process: with exit code 1 if `use-exit-on-panic`
/// is set, and otherwise with SIGABRT.
pub fn report_panics(exit_on_panic: bool) {
    std::panic::set_hook(Box::new(move |info| {
        // Let stemmer panics unwind: the stemmer is stateless, and its only caller catches them.
        if info.location().is_some_and(|location| location.file().contains("rust-stemmers")) {
            return;
        }
        report(&describe(info));
        if exit_on_panic {
            std::process::exit(1);
        }
        std::process::abort();
    }));
}

/// Logs a crash report, and terminates the process with `signal`, which was either sent to the process or requested by
/// DEBUG.
pub fn by_signal(signal: Signal) -> ! {
    report(&[format!("{} crashed by signal: {}, si_code: 0", identity::title_and_version(), signal as i32)]);
    // Use the signal's default action, so that the exit status reports this signal.
    let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
    std::process::abort();
}

/// Logs a crash report containing `lines` and a stack trace. If several threads crash, only the first logs a report.
fn report(lines: &[String]) {
    if REPORTED.swap(true, Ordering::SeqCst) {
        return;
    }
    let name = identity::in_replies().name().to_ascii_uppercase();
    log::raw(&format!("\n\n=== {name} BUG REPORT START: Cut & paste starting from here ===\n"));
    lines.iter().for_each(|line| log::warning(line));
    log::raw(&format!("\n------ STACK TRACE ------\n{}\n", Backtrace::force_capture()));
    log::raw(&format!("\n=== {name} BUG REPORT END. ===\n"));
}

fn describe(info: &PanicHookInfo<'_>) -> [String; 2] {
    let what = match info.payload().downcast_ref::<String>() {
        Some(text) => text,
        None => info.payload().downcast_ref::<&str>().copied().unwrap_or("a panic without a message"),
    };
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let title = identity::title_and_version();
    [
        format!("{title} crashed: ASSERTION FAILED, balas={}", crate::BALAS_VERSION),
        format!("==> {place} '{what}' in thread {}", thread.name().unwrap_or("?")),
    ]
}
