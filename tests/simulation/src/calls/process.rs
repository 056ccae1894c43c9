//! What concerns a whole process, and the other system calls.

use super::threads::futex;
use super::{is_server, reply};
use crate::kernel::{self, ProcessState, call, current, freeze_thread};
use crate::real;
use libc::{c_char, c_int, c_long, c_uint, c_void, size_t, ssize_t, timespec};
use std::slice::from_raw_parts_mut;

/// Ends the process of the current thread, which never returns from this.
pub(crate) fn end_process(state: ProcessState) -> ! {
    call(|kernel, process| kernel.end_process(process, state));
    freeze_thread()
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn exit(code: c_int) -> ! {
    if is_server() {
        end_process(ProcessState::Exited(code));
    }
    call_original!(exit(code => c_int) -> ());
    unreachable!("the process has ended")
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn _exit(code: c_int) -> ! {
    if is_server() {
        end_process(ProcessState::Exited(code));
    }
    real::exit_now(code)
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn abort() -> ! {
    if is_server() {
        end_process(ProcessState::Exited(128 + libc::SIGABRT));
    }
    call_original!(abort() -> ());
    unreachable!("the process has ended")
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn getpid() -> libc::pid_t {
    if current().is_none() {
        return call_original!(getpid() -> libc::pid_t);
    }
    current().map_or(0, |process| 1000 + process as i32)
}

/// Servers get no signals. A shutdown is a command, and a crash ends the process.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn sigaction(
    signal: c_int,
    action: *const libc::sigaction,
    old: *mut libc::sigaction,
) -> c_int {
    if current().is_none() {
        return call_original!(sigaction(signal => c_int, action => *const libc::sigaction, old => *mut libc::sigaction) -> c_int);
    }
    if !old.is_null() {
        // SAFETY: the caller's pointer is valid or null, and zeros are a valid value: the default action.
        unsafe { old.write(std::mem::zeroed()) };
    }
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getrandom(buffer: *mut c_void, count: size_t, flags: c_uint) -> ssize_t {
    if current().is_none() {
        return call_original!(getrandom(buffer => *mut c_void, count => size_t, flags => c_uint) -> ssize_t);
    }
    // SAFETY: the caller's buffer has this size.
    let into = unsafe { from_raw_parts_mut(buffer.cast::<u8>(), count) };
    kernel::now(|kernel, _| kernel.rng.fill(into));
    count as ssize_t
}

/// `syscall` has a variable number of arguments, all of them words. On Linux, they are passed like these.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    if current().is_some() {
        match number {
            libc::SYS_futex => {
                return reply(futex(a as *const u32, b as c_int, c as u32, d as *const timespec));
            }
            // SAFETY: the arguments are those of `getrandom`.
            libc::SYS_getrandom => {
                return unsafe { getrandom(a as *mut c_void, b as size_t, c as c_uint) as c_long };
            }
            _ => {}
        }
    }
    // SAFETY: the caller's arguments are passed on.
    unsafe { real::syscall()(number, a, b, c, d, e, f) }
}

/// The real figures would differ in each run.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getrusage(who: c_int, usage: *mut libc::rusage) -> c_int {
    if current().is_none() {
        return call_original!(getrusage(who => c_int, usage => *mut libc::rusage) -> c_int);
    }
    // SAFETY: the caller's pointer is valid, and zeros are a valid value.
    unsafe { usage.write(std::mem::zeroed()) };
    0
}

/// Deny that this machine has other names, because a lookup waits for the real network.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn gethostname(name: *mut c_char, length: size_t) -> c_int {
    if current().is_none() {
        return call_original!(gethostname(name => *mut c_char, length => size_t) -> c_int);
    }
    // SAFETY: the caller's buffer has this length.
    let into = unsafe { from_raw_parts_mut(name.cast::<u8>(), length) };
    into.fill(0);
    let count = into.len().saturating_sub(1).min(4);
    into[..count].copy_from_slice(&b"host"[..count]);
    0
}
