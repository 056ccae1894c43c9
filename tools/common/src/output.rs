//! Routes plans and progress messages to stderr when stdout is reserved for JSON.

use crate::invocation::in_hints;
use std::fmt::{Arguments, Display};
use std::io::{Write, stdout};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// If `is_json` is true, reserves stdout for JSON and sends all further plain text to stderr.
pub fn reserve_for_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

pub fn print_json(report: impl Display) {
    let _ = writeln!(stdout(), "{report}");
}

pub fn print_text(line: Arguments<'_>) {
    if is_json() {
        print_error!("{line}");
    } else {
        let _ = writeln!(stdout(), "{}", in_hints(line.to_string()));
    }
}
