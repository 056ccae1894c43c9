//! A wakeup signal for one thread. A signal sent before the thread starts waiting is not lost.
//!
//! `tests/models` checks all thread interleavings of this file with loom.

use crate::sync::{Condvar, Mutex};
use std::time::Duration;

#[derive(Default)]
pub struct WakeSignal {
    is_notified: Mutex<bool>,
    condvar: Condvar,
}

impl WakeSignal {
    /// Wakes the current or the next call to [`WakeSignal::wait`].
    pub fn notify(&self) {
        *self.is_notified.lock() = true;
        self.condvar.notify_all();
    }

    pub fn wait(&self, at_most: Duration) {
        self.wait_timeout(at_most);
    }

    /// Like [`WakeSignal::wait`], but returns false on timeout.
    pub fn wait_timeout(&self, at_most: Duration) -> bool {
        let mut is_notified = self.is_notified.lock();
        if !*is_notified {
            self.condvar.wait_for(&mut is_notified, at_most);
        }
        std::mem::take(&mut *is_notified)
    }
}
