//! The time that an expire cycle may take in one turn.

use os::clock;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// A cycle rests after a sixteenth of the time that it has run, within these limits. So the usual sample hardly delays commands
/// on the same core, and a backlog gets most of the core.
const MIN_WORK: Duration = Duration::from_micros(40);
const MAX_WORK: Duration = Duration::from_micros(500);

pub(crate) struct TimeBudget {
    started: Instant,
    pub(crate) length: Duration,
    /// The time from the start to the next rest.
    next_rest: Cell<Duration>,
}

impl TimeBudget {
    pub(crate) fn starting_now(length: Duration) -> TimeBudget {
        TimeBudget { started: clock::monotonic(), length, next_rest: Cell::new(MIN_WORK) }
    }

    pub(crate) fn used(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.used() > self.length
    }

    /// Returns whether there is time for another step. Rests first if that is due.
    ///
    /// Requires: no lock is held.
    pub(crate) fn allows_step(&self) -> bool {
        let used = self.used();
        if used > self.next_rest.get() {
            std::thread::sleep(clock::MIN_REST);
            self.next_rest.set(self.used() + (used / 16).clamp(MIN_WORK, MAX_WORK));
        }
        used <= self.length
    }
}
