//! Clock access and sleeping. The rest of this crate and the `admin` crate use this module for both.
#![allow(clippy::disallowed_methods, reason = "this is the adapter that reads the clock")]

use crate::error::Error;
use crate::interrupt::InterruptCounter;
use std::time::{Duration, Instant, SystemTime};

/// The time between two checks of a condition.
pub const POLL_MS: u64 = 25;

/// Returns the current wall-clock time.
pub fn now() -> SystemTime {
    SystemTime::now()
}

pub fn unix_ms() -> u64 {
    now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Measures the time since it was started.
#[derive(Clone, Copy)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    pub fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    pub fn elapsed_ms(&self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }

    pub fn elapsed_us(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// Sleeps for `ms` milliseconds. Returns an error as soon as the user interrupts the command.
pub fn pause(ms: u64, interrupt: &InterruptCounter) -> Result<(), Error> {
    let watch = Stopwatch::start();
    loop {
        interrupt.check()?;
        let left_ms = ms.saturating_sub(watch.elapsed_ms());
        if left_ms == 0 {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(left_ms.min(POLL_MS)));
    }
}

/// Sleeps between two checks of a condition. The delay starts small and grows with the time since `start`, so a
/// condition that is met quickly is noticed quickly.
pub fn pause_since(start: Stopwatch, interrupt: &InterruptCounter) -> Result<(), Error> {
    pause((start.elapsed_ms() / 8).clamp(1, POLL_MS), interrupt)
}

/// Calls `done` repeatedly until it returns a value or an error. `condition` describes the awaited state for the
/// timeout error.
pub fn wait_for<T>(
    condition: &str,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
    mut done: impl FnMut() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    let watch = Stopwatch::start();
    loop {
        if let Some(found) = done()? {
            return Ok(found);
        }
        if watch.elapsed_ms() >= timeout_ms {
            return Err(Error::TimedOut { waited_for: condition.to_owned(), waited_s: timeout_ms / 1000 });
        }
        pause_since(watch, interrupt)?;
    }
}

/// Calls `check` until it returns `Ok`. The timeout error includes the last problem that `check` reported. The delay
/// between calls grows with the elapsed time, up to `pause_max_ms`.
pub fn wait_until_solved<T>(
    condition: &str,
    timeout_ms: u64,
    pause_max_ms: u64,
    interrupt: &InterruptCounter,
    mut check: impl FnMut() -> Result<T, String>,
) -> Result<T, Error> {
    let watch = Stopwatch::start();
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(problem) if watch.elapsed_ms() >= timeout_ms => {
                return Err(Error::TimedOut {
                    waited_for: format!("{condition} ({problem})"),
                    waited_s: timeout_ms / 1000,
                });
            }
            Err(_) => pause((watch.elapsed_ms() / 4).clamp(POLL_MS, pause_max_ms), interrupt)?,
        }
    }
}
