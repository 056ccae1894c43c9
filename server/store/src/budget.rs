//! The time limit for one run of an expire cycle.

use crate::BackgroundThrottle;
use os::clock;
use std::cell::RefCell;
use std::time::{Duration, Instant};

pub(crate) struct TimeBudget {
    started: Instant,
    pub(crate) length: Duration,
    throttle: RefCell<BackgroundThrottle>,
}

impl TimeBudget {
    pub(crate) fn starting_now(length: Duration, io_threads: usize) -> TimeBudget {
        TimeBudget {
            started: clock::monotonic(),
            length,
            throttle: RefCell::new(BackgroundThrottle::new(io_threads)),
        }
    }

    pub(crate) fn used(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.used() > self.length
    }

    /// Returns whether there is time for another step. Periodically yields the CPU to commands.
    ///
    /// Requires: no lock is held.
    pub(crate) fn allows_step(&self) -> bool {
        let is_used_up = self.is_used_up();
        self.throttle.borrow_mut().pause_if_due();
        !is_used_up
    }
}
