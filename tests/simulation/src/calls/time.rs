//! Clocks and sleep.

use crate::kernel::{Kernel, ProcessId, SECOND, Wait, call, current, wait};
use libc::{c_int, c_void, timespec};

/// What the clocks that cannot be set show when the simulation begins.
const STEADY_START_NS: u64 = 1000 * SECOND;
/// What the wall clock shows then: 1 January 2030.
const WALL_START_NS: u64 = 1_893_456_000 * SECOND;

pub(super) fn to_ns(time: &timespec) -> u64 {
    time.tv_sec as u64 * SECOND + time.tv_nsec as u64
}

fn from_ns(ns: u64) -> timespec {
    timespec { tv_sec: (ns / SECOND) as i64, tv_nsec: (ns % SECOND) as i64 }
}

pub(super) fn clock_ns(kernel: &Kernel, process: ProcessId, clock: libc::clockid_t) -> u64 {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            (WALL_START_NS + kernel.now_ns).saturating_add_signed(kernel.processes[process].clock_offset_ns)
        }
        _ => STEADY_START_NS + kernel.now_ns,
    }
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut timespec) -> c_int {
    if current().is_none() {
        return call_original!(clock_gettime(clock => libc::clockid_t, time => *mut timespec) -> c_int);
    }
    // SAFETY: the caller's pointer is valid.
    unsafe { time.write(from_ns(call(|kernel, process| clock_ns(kernel, process, clock)))) };
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn gettimeofday(time: *mut libc::timeval, zone: *mut c_void) -> c_int {
    if current().is_none() {
        return call_original!(gettimeofday(time => *mut libc::timeval, zone => *mut c_void) -> c_int);
    }
    let now = from_ns(call(|kernel, process| clock_ns(kernel, process, libc::CLOCK_REALTIME)));
    // SAFETY: the caller's pointer is valid.
    unsafe { time.write(libc::timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1000 }) };
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn time(time: *mut libc::time_t) -> libc::time_t {
    if current().is_none() {
        return call_original!(time(time => *mut libc::time_t) -> libc::time_t);
    }
    let now = from_ns(call(|kernel, process| clock_ns(kernel, process, libc::CLOCK_REALTIME))).tv_sec;
    if !time.is_null() {
        // SAFETY: the caller's pointer is valid or null.
        unsafe { time.write(now) };
    }
    now
}

pub(super) fn sleep_until(deadline_ns: u64) {
    wait(|_, _| Wait::Time, Some(deadline_ns), |_, _| None::<()>);
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn nanosleep(duration: *const timespec, rest: *mut timespec) -> c_int {
    if current().is_none() {
        return call_original!(nanosleep(duration => *const timespec, rest => *mut timespec) -> c_int);
    }
    // SAFETY: the caller's pointer is valid.
    let duration_ns = to_ns(unsafe { &*duration });
    sleep_until(call(|kernel, _| kernel.now_ns) + duration_ns);
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn clock_nanosleep(
    clock: libc::clockid_t,
    flags: c_int,
    duration: *const timespec,
    rest: *mut timespec,
) -> c_int {
    if current().is_none() {
        return call_original!(clock_nanosleep(clock => libc::clockid_t, flags => c_int, duration => *const timespec, rest => *mut timespec) -> c_int);
    }
    // SAFETY: the caller's pointer is valid.
    let wanted = to_ns(unsafe { &*duration });
    sleep_until(call(|kernel, process| match flags & libc::TIMER_ABSTIME {
        0 => kernel.now_ns + wanted,
        _ => kernel.now_ns + wanted.saturating_sub(clock_ns(kernel, process, clock)),
    }));
    0
}
