//! The start time of each IO thread's current *batch* (the commands that it runs between two polls). It is a lower
//! bound on the time that those commands see.
//!
//! Time is frozen during a script or transaction. Background expiry must not use a later time, or a key could disappear
//! while a script is using it.

use crate::gate::IoThreadGate;
use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

pub struct BatchClocks {
    batches: Box<[CachePadded<AtomicI64>]>,
    /// An upper bound on the time that background expiry may use, or `i64::MAX` if there is none.
    limit_ms: AtomicI64,
}

impl BatchClocks {
    pub fn new(threads: usize) -> BatchClocks {
        BatchClocks {
            batches: (0..threads).map(|_| CachePadded::default()).collect(),
            limit_ms: AtomicI64::new(i64::MAX),
        }
    }

    /// Sets or clears an upper bound on the result of [`BatchClocks::earliest`], as if a batch that started at
    /// `limit_ms` were still running.
    pub fn set_limit(&self, limit_ms: Option<i64>) {
        self.limit_ms.store(limit_ms.unwrap_or(i64::MAX), Relaxed);
    }

    /// Records that thread `index` started a batch at `now_ms`.
    #[inline]
    pub fn set(&self, index: usize, now_ms: i64) {
        self.batches[index].store(now_ms, Relaxed);
    }

    /// Returns the earliest time that any running command uses. `now_ms` is the current time. A batch that
    /// begins after this call has a later time.
    pub fn earliest<S: Default>(&self, gate: &IoThreadGate<S>, now_ms: i64) -> i64 {
        let now_ms = now_ms.min(self.limit_ms.load(Relaxed));
        let of_batch = |(index, clock): (usize, &CachePadded<AtomicI64>)| {
            // The value may still be from the previous batch. That is safe, because it is earlier.
            if gate.is_in_batch(index) { clock.load(Relaxed).min(now_ms) } else { now_ms }
        };
        self.batches[..gate.threads()].iter().enumerate().map(of_batch).min().unwrap_or(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_time_is_that_of_the_running_batch() {
        let (gate, clocks) = (IoThreadGate::<()>::new(2), BatchClocks::new(2));
        assert_eq!(clocks.earliest(&gate, 50), 50);
        let batch = gate.enter(1);
        clocks.set(1, 60);
        assert_eq!(clocks.earliest(&gate, 70), 60);
        drop(batch);
        assert_eq!(clocks.earliest(&gate, 80), 80);
    }
}
