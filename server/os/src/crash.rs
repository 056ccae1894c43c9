//! Crash reports. A panic ends the process, because a server that only works in part would be worse than
//! none.

use crate::{identity, log};
use nix::sys::signal::Signal;
use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};

static REPORTED: AtomicBool = AtomicBool::new(false);

/// Makes each panic log a report and end the process: with exit code 1 if `use-exit-on-panic` is set,
/// otherwise by SIGABRT.
pub fn report_panics(exit_on_panic: bool) {
    std::panic::set_hook(Box::new(move |info| {
        // A stemmer has no state, and its only caller catches the panic.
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

/// Logs a report and ends the process by a signal that means a crash. The signal was sent to the process, or
/// requested by DEBUG.
pub fn by_signal(signal: Signal) -> ! {
    report(&[format!("{} crashed by signal: {}, si_code: 0", identity::title_and_version(), signal as i32)]);
    // Ends the process by the default action of the signal, so that its exit status names this signal.
    let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
    std::process::abort();
}

/// Logs a report with these lines and a stack trace. Only the first thread that crashes does so.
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
    let (thread, title) = (std::thread::current(), identity::title_and_version());
    [
        format!("{title} crashed: ASSERTION FAILED, balas={}", crate::BALAS_VERSION),
        format!("==> {place} '{what}' in thread {}", thread.name().unwrap_or("?")),
    ]
}
