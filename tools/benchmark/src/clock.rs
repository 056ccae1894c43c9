//! Clock access and sleeping. The rest of this crate uses these wrappers instead of calling `std` directly.
#![allow(clippy::disallowed_methods, reason = "this is the adapter that reads the clock")]

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

/// Returns a seed that differs from run to run, even for processes that start at the same time.
pub(crate) fn seed() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    time.as_nanos() as u64 ^ u64::from(std::process::id()) << 32
}
