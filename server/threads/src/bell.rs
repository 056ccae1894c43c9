//! A wakeup signal for one thread, which is remembered if the thread is not waiting yet.
//!
//! `tests/models` checks all thread interleavings of this file with loom.

use crate::sync::{Condvar, Mutex};
use std::time::Duration;

#[derive(Default)]
pub struct Bell {
    has_rung: Mutex<bool>,
    rung: Condvar,
}

impl Bell {
    /// Wakes the current or the next call to [`Bell::wait`].
    pub fn notify(&self) {
        *self.has_rung.lock() = true;
        self.rung.notify_all();
    }

    pub fn wait(&self, at_most: Duration) {
        self.rings_within(at_most);
    }

    /// Like [`Bell::wait`], but returns false on timeout.
    pub fn rings_within(&self, at_most: Duration) -> bool {
        let mut has_rung = self.has_rung.lock();
        if !*has_rung {
            self.rung.wait_for(&mut has_rung, at_most);
        }
        std::mem::take(&mut *has_rung)
    }
}
