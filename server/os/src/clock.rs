//! The system clocks. All other code reads the time through this module, or receives it as an argument.
#![allow(clippy::disallowed_methods)]

use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The minimum sleep between steps of background work, even if it is urgent. Without it, an IO thread on the same core
/// would have to wait for the scheduler to preempt the work.
pub const MIN_REST: Duration = Duration::from_micros(20);

thread_local! {
    static HAS_WAITED: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread's cached time as stale after blocking or slow work, so that the next command reads the clock
/// again. Consecutive short commands share one reading.
#[inline]
pub fn note_wait() {
    HAS_WAITED.set(true);
}

/// Whether this thread has called [`note_wait`] since its last call to [`read_for_commands`].
#[inline]
pub fn has_waited() -> bool {
    HAS_WAITED.get()
}

/// Returns the milliseconds since the Unix epoch, and the nanoseconds until the next millisecond. Clears the flag set
/// by `note_wait`.
#[inline]
pub fn read_for_commands() -> (i64, u64) {
    HAS_WAITED.set(false);
    let (seconds, nanos) = wall();
    (seconds * 1000 + i64::from(nanos / 1_000_000), u64::from(1_000_000 - nanos % 1_000_000))
}

/// Returns the milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let (seconds, nanos) = wall();
    seconds * 1000 + i64::from(nanos / 1_000_000)
}

/// Returns the microseconds since the Unix epoch.
pub fn now_micros() -> i64 {
    let (seconds, nanos) = wall();
    seconds * 1_000_000 + i64::from(nanos / 1000)
}

/// Returns the Unix time as whole seconds and subsecond nanoseconds.
#[inline]
fn wall() -> (i64, u32) {
    let now = clock_gettime(ClockId::Realtime);
    (now.tv_sec, now.tv_nsec as u32)
}

/// Reads the steady clock, in milliseconds. This monotonic clock cannot be set, and keeps running while the process is
/// stopped or the machine is suspended. All deadlines use it.
pub fn steady_ms() -> i64 {
    let now = clock_gettime(platform::server::STEADY_CLOCK);
    now.tv_sec * 1000 + now.tv_nsec / 1_000_000
}

/// Returns the CPU time of the calling thread.
pub fn thread_cpu_nanos() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    (time.tv_sec * 1_000_000_000 + time.tv_nsec) as u64
}

/// Returns the CPU time of all threads.
pub fn process_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns Unix time in milliseconds, ignoring any changes to the system clock since the first call.
pub fn stable_wall_ms() -> i64 {
    static DIFFERENCE_MS: OnceLock<i64> = OnceLock::new();
    let steady_ms = steady_ms();
    steady_ms + DIFFERENCE_MS.get_or_init(|| now_ms() - steady_ms)
}

/// Returns the time of the monotonic clock.
#[inline]
pub fn monotonic() -> Instant {
    Instant::now()
}
