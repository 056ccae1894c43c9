//! `epoll` and `poll`.

use super::{is_simulated, reply};
use crate::kernel::{self, Kernel, call, current, wait};
use libc::{c_int, c_uint};
use std::slice::from_raw_parts_mut;

#[unsafe(no_mangle)]
pub(super) extern "C" fn eventfd(value: c_uint, flags: c_int) -> c_int {
    if current().is_none() {
        return call_original!(eventfd(value => c_uint, flags => c_int) -> c_int);
    }
    call(|kernel, process| kernel.counter(process, u64::from(value), flags & libc::EFD_NONBLOCK != 0))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn epoll_create1(flags: c_int) -> c_int {
    if current().is_none() {
        return call_original!(epoll_create1(flags => c_int) -> c_int);
    }
    call(|kernel, process| kernel.poll_create(process))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn epoll_ctl(
    poll: c_int,
    operation: c_int,
    fd: c_int,
    event: *mut libc::epoll_event,
) -> c_int {
    if !is_simulated(poll) {
        return call_original!(epoll_ctl(poll => c_int, operation => c_int, fd => c_int, event => *mut libc::epoll_event) -> c_int);
    }
    let (wanted, data) = match event.is_null() {
        true => (0, 0),
        // SAFETY: the caller's event is valid.
        false => unsafe { ((*event).events, (*event).u64) },
    };
    reply(call(|kernel, process| kernel.poll_control(process, poll, operation, fd, wanted, data)).map(|()| 0))
}

/// Returns when a call with this timeout in milliseconds gives up. Negative timeouts mean never.
fn deadline_after_ms(timeout_ms: c_int) -> Option<u64> {
    let timeout_ms = u64::try_from(timeout_ms).ok()?;
    Some(kernel::now(|kernel, _| kernel.now_ns) + timeout_ms * kernel::MS)
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn epoll_wait(
    poll: c_int,
    events: *mut libc::epoll_event,
    most: c_int,
    timeout_ms: c_int,
) -> c_int {
    if !is_simulated(poll) {
        return call_original!(epoll_wait(poll => c_int, events => *mut libc::epoll_event, most => c_int, timeout_ms => c_int) -> c_int);
    }
    call(|_, _| ());
    let waits = |kernel: &Kernel, process| kernel.poll_io(process, poll);
    let found = wait(waits, deadline_after_ms(timeout_ms), |kernel, process| {
        match kernel.poll_events(process, poll, most as usize) {
            Ok(found) if found.is_empty() => None,
            result => Some(result),
        }
    });
    reply(found.unwrap_or(Ok(Vec::new())).map(|found| {
        for (index, &(events_found, data)) in found.iter().enumerate() {
            // SAFETY: the caller's array has `most` places.
            unsafe { events.add(index).write(libc::epoll_event { events: events_found, u64: data }) };
        }
        found.len()
    }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn poll(
    fds: *mut libc::pollfd,
    count: libc::nfds_t,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the caller's array has this length.
    let fds_wanted = unsafe { from_raw_parts_mut(fds, count as usize) };
    if !fds_wanted.iter().any(|wanted| is_simulated(wanted.fd)) {
        return call_original!(poll(fds => *mut libc::pollfd, count => libc::nfds_t, timeout_ms => c_int) -> c_int);
    }
    call(|_, _| ());
    let found = wait(Kernel::io, deadline_after_ms(timeout_ms), |kernel, process| {
        for wanted in fds_wanted.iter_mut() {
            wanted.revents = kernel.poll_one(process, wanted.fd, wanted.events);
        }
        Some(fds_wanted.iter().filter(|wanted| wanted.revents != 0).count()).filter(|&found| found > 0)
    });
    found.unwrap_or(0) as c_int
}
