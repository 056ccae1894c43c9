//! A keys-per-second rate limiter shared by several threads.

use common::clock::Stopwatch;
use std::sync::Mutex;
use std::time::Duration;

/// The minimum number of batches per second at the full rate, which keeps the load smooth.
const STEPS_PER_S: u64 = 20;
const SLEEP_US_MAX: u64 = 100_000;

pub struct RateLimiter {
    keys_per_s: Option<u64>,
    watch: Stopwatch,
    /// The earliest time for the next read, in microseconds since the limiter was created.
    due_us: Mutex<u64>,
    is_canceled: fn() -> bool,
}

impl RateLimiter {
    /// Nobody waits once `is_canceled` returns true.
    pub fn new(keys_per_s: Option<u64>, is_canceled: fn() -> bool) -> RateLimiter {
        RateLimiter {
            keys_per_s: keys_per_s.map(|rate| rate.max(1)),
            watch: Stopwatch::start(),
            due_us: Mutex::new(0),
            is_canceled,
        }
    }

    /// Returns the maximum batch size.
    pub(crate) fn step(&self) -> usize {
        self.keys_per_s.map_or(usize::MAX, |rate| (rate / STEPS_PER_S).max(1) as usize)
    }

    /// Blocks until `keys` keys may be read. Idle time does not accumulate into a burst.
    pub(crate) fn take(&self, keys: usize) {
        let Some(rate) = self.keys_per_s else { return };
        let now_us = self.watch.elapsed_us();
        let start_us = {
            let mut due_us = self.due_us.lock().expect("no thread panics");
            let start_us = now_us.max(*due_us);
            *due_us = start_us + keys as u64 * 1_000_000 / rate;
            start_us
        };
        while let Some(left_us @ 1..) = start_us.checked_sub(self.watch.elapsed_us())
            && !(self.is_canceled)()
        {
            std::thread::sleep(Duration::from_micros(left_us.min(SLEEP_US_MAX)));
        }
    }
}
