//! Limits the keys per second that several threads read together.

use std::sync::Mutex;
use std::time::Duration;
use survey::clock::Stopwatch;

/// The keys of one second are read in at least so many steps.
const STEPS_PER_S: u64 = 20;

pub struct Pace {
    keys_per_s: Option<u64>,
    watch: Stopwatch,
    /// When the next keys may be read.
    due_us: Mutex<u64>,
}

impl Pace {
    pub fn new(keys_per_s: Option<u64>) -> Pace {
        Pace {
            keys_per_s: keys_per_s.map(|rate| rate.max(1)),
            watch: Stopwatch::start(),
            due_us: Mutex::new(0),
        }
    }

    /// Returns the most keys that may be read at once.
    pub(crate) fn step(&self) -> usize {
        self.keys_per_s.map_or(usize::MAX, |rate| (rate / STEPS_PER_S).max(1) as usize)
    }

    /// Waits until so many keys may be read. Time that has passed unused allows no burst.
    pub(crate) fn take(&self, keys: usize) {
        let Some(rate) = self.keys_per_s else { return };
        let now_us = self.watch.elapsed_us();
        let start_us = {
            let mut due_us = self.due_us.lock().expect("no thread panics");
            let start_us = now_us.max(*due_us);
            *due_us = start_us + keys as u64 * 1_000_000 / rate;
            start_us
        };
        std::thread::sleep(Duration::from_micros(start_us - now_us));
    }
}
