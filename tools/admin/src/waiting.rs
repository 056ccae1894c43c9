//! Tells the user what a command is waiting for.

use common::clock::Stopwatch;
use common::print_line;

/// The delay before the first message.
const QUIET_MS: u64 = 500;

/// The minimum interval between messages.
const REPEAT_MS: u64 = 5000;

/// Prints the obstacles of one wait, except brief and repeated ones.
pub(crate) struct WaitReporter {
    watch: Stopwatch,
    due_ms: u64,
    printed: String,
}

impl WaitReporter {
    pub(crate) fn start() -> WaitReporter {
        WaitReporter { watch: Stopwatch::start(), due_ms: QUIET_MS, printed: String::new() }
    }

    pub(crate) fn report(&mut self, obstacle: &str) {
        if self.watch.elapsed_ms() >= self.due_ms && obstacle != self.printed {
            print_line!("Waiting: {obstacle}");
            (self.due_ms, self.printed) = (self.watch.elapsed_ms() + REPEAT_MS, obstacle.to_owned());
        }
    }
}
