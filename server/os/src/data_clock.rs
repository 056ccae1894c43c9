//! The clock for data: TTLs, TIME, stream IDs, and the idle times of keys and pending entries.
//!
//! It equals the [wall clock](crate::clock), unless a test has shifted it through `balas cluster control`.
//! Connections, replication, the cluster bus, save points, logs and statistics never use it.

use crate::clock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

static OFFSET_MS: AtomicI64 = AtomicI64::new(0);

/// Returns how far this clock is ahead of the wall clock.
#[inline]
pub fn offset_ms() -> i64 {
    OFFSET_MS.load(Relaxed)
}

/// Sets how far this clock is ahead of the wall clock. Requires: no command is running.
pub fn set_offset_ms(offset_ms: i64) {
    OFFSET_MS.store(offset_ms, Relaxed);
}

/// Returns the milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    clock::now_ms() + offset_ms()
}

/// Returns the microseconds since the Unix epoch.
pub fn now_micros() -> i64 {
    clock::now_micros() + offset_ms() * 1000
}
