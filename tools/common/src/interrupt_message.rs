//! The message printed after Ctrl-C, SIGTERM or SIGHUP: the state that the command left, and how to finish or undo it.
//!
//! The message is global, because a signal can end the process from another thread.

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};

struct InterruptMessages {
    /// The message to print on a signal. `None` if the command is read-only or the message was already printed.
    current: Option<String>,
    after_approval: Option<&'static str>,
}

static TEXTS: Mutex<InterruptMessages> =
    Mutex::new(InterruptMessages { current: None, after_approval: None });

fn texts() -> MutexGuard<'static, InterruptMessages> {
    TEXTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers the interrupt message for a command that makes changes. It is "Nothing has changed." until the plan is
/// approved, and `after_approval` from then on.
pub fn declare(after_approval: &'static str) {
    *texts() = InterruptMessages {
        current: Some("Nothing has changed.".to_owned()),
        after_approval: Some(after_approval),
    };
}

/// Switches to the `after_approval` message. Call this once the user has approved the plan.
pub fn begin() {
    let mut texts = texts();
    texts.current = texts.after_approval.map(str::to_owned);
}

/// Replaces the message, so that a command can describe its current state more precisely.
pub fn set(text: impl Into<String>) {
    texts().current = Some(text.into());
}

/// Prints the message to stderr, at most once.
pub fn print() {
    print_and(|| ());
}

/// Prints the message and runs `end_process`. Until that returns, the command cannot advance to a step that would
/// invalidate the message.
pub(crate) fn print_and(end_process: impl FnOnce()) {
    // Hold the lock throughout, so that no other thread ends the process before the message is printed.
    let mut texts = texts();
    if let Some(text) = texts.current.take() {
        let _ = writeln!(std::io::stderr(), "Interrupted. {text}");
    }
    end_process();
}
