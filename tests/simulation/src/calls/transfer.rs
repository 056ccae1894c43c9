//! Reading and writing.

use super::{is_server, is_simulated, perform, reply};
use crate::kernel::{self, Defect, call};
use crate::report;
use libc::{c_int, c_void, size_t, sockaddr, socklen_t, ssize_t};
use nix::errno::Errno;
use std::slice::{from_raw_parts, from_raw_parts_mut};
use std::time::Duration;

fn receive(fd: c_int, most: usize, flags: c_int) -> Result<Vec<u8>, Errno> {
    let (peek, never_wait) = (flags & libc::MSG_PEEK != 0, flags & libc::MSG_DONTWAIT != 0);
    perform(fd, true, never_wait, |kernel, process| kernel.read(process, fd, most, peek))
}

fn transmit(fd: c_int, bytes: &[u8], flags: c_int) -> Result<usize, Errno> {
    perform(fd, false, flags & libc::MSG_DONTWAIT != 0, |kernel, process| kernel.write(process, fd, bytes))
}

/// Copies bytes into the buffers. Returns their number.
///
/// # Safety
///
/// The buffers are valid, and together at least as long as `bytes`.
unsafe fn scatter(bytes: &[u8], buffers: &[libc::iovec]) -> usize {
    let mut rest = bytes;
    for buffer in buffers {
        let (now, later) = rest.split_at(rest.len().min(buffer.iov_len));
        if !now.is_empty() {
            // SAFETY: required of the caller.
            unsafe { from_raw_parts_mut(buffer.iov_base.cast::<u8>(), now.len()) }.copy_from_slice(now);
        }
        rest = later;
    }
    bytes.len()
}

/// Joins the buffers.
///
/// # Safety
///
/// The buffers are valid.
unsafe fn gather(buffers: &[libc::iovec]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for buffer in buffers.iter().filter(|buffer| buffer.iov_len > 0) {
        // SAFETY: required of the caller.
        bytes.extend_from_slice(unsafe { from_raw_parts(buffer.iov_base.cast::<u8>(), buffer.iov_len) });
    }
    bytes
}

/// The standard output and error of a simulated server.
fn is_output(fd: c_int) -> bool {
    (fd == 1 || fd == 2) && is_server()
}

fn print(bytes: &[u8]) -> usize {
    let (now_ns, host) = kernel::now(|kernel, process| (kernel.now_ns, kernel.processes[process].ip));
    report::record(Duration::from_nanos(now_ns), host, &String::from_utf8_lossy(bytes));
    bytes.len()
}

/// Returns how many of `count` bytes a real file accepts. A full disk may have room for a part of them.
fn room(count: usize) -> Result<usize, Errno> {
    if !is_server() {
        return Ok(count);
    }
    call(|kernel, process| match kernel.check_defect(process, Defect::FullDisk) {
        Err(_) if count > 1 && kernel.rng.bool() => Ok(kernel.rng.usize(1..count)),
        result => result.map(|()| count),
    })
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn read(fd: c_int, buffer: *mut c_void, count: size_t) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(read(fd => c_int, buffer => *mut c_void, count => size_t) -> ssize_t);
    }
    let into = [libc::iovec { iov_base: buffer, iov_len: count }];
    // SAFETY: the caller's buffer has this size.
    reply(receive(fd, count, 0).map(|bytes| unsafe { scatter(&bytes, &into) }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn readv(fd: c_int, buffers: *const libc::iovec, count: c_int) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(readv(fd => c_int, buffers => *const libc::iovec, count => c_int) -> ssize_t);
    }
    // SAFETY: the caller's buffers are valid.
    let into = unsafe { from_raw_parts(buffers, count as usize) };
    let most = into.iter().map(|buffer| buffer.iov_len).sum();
    // SAFETY: as above.
    reply(receive(fd, most, 0).map(|bytes| unsafe { scatter(&bytes, into) }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn recv(fd: c_int, buffer: *mut c_void, count: size_t, flags: c_int) -> ssize_t {
    // SAFETY: the caller's buffer has this size, and without an address, its length is not used.
    unsafe { recvfrom(fd, buffer, count, flags, std::ptr::null_mut(), std::ptr::null_mut()) }
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn recvfrom(
    fd: c_int,
    buffer: *mut c_void,
    count: size_t,
    flags: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(recvfrom(fd => c_int, buffer => *mut c_void, count => size_t, flags => c_int,
            address => *mut sockaddr, length => *mut socklen_t) -> ssize_t);
    }
    let into = [libc::iovec { iov_base: buffer, iov_len: count }];
    // SAFETY: the caller's buffer has this size.
    reply(receive(fd, count, flags).map(|bytes| unsafe { scatter(&bytes, &into) }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, count: size_t) -> ssize_t {
    if !is_simulated(fd) && !is_output(fd) {
        let write =
            |count| call_original!(write(fd => c_int, buffer => *const c_void, count => size_t) -> ssize_t);
        return reply(room(count).map(write));
    }
    // SAFETY: the caller's buffer has this size.
    let bytes = unsafe { from_raw_parts(buffer.cast::<u8>(), count) };
    if is_output(fd) {
        return print(bytes) as ssize_t;
    }
    reply(transmit(fd, bytes, 0))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn writev(fd: c_int, buffers: *const libc::iovec, count: c_int) -> ssize_t {
    if !is_simulated(fd) && !is_server() {
        return call_original!(writev(fd => c_int, buffers => *const libc::iovec, count => c_int) -> ssize_t);
    }
    // SAFETY: the caller's buffers are valid.
    let bytes = unsafe { gather(from_raw_parts(buffers, count as usize)) };
    // SAFETY: the buffer has this size.
    unsafe { write(fd, bytes.as_ptr().cast(), bytes.len()) }
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn pwrite64(
    fd: c_int,
    buffer: *const c_void,
    count: size_t,
    offset: i64,
) -> ssize_t {
    reply(room(count).map(|count| {
        call_original!(pwrite64(fd => c_int, buffer => *const c_void, count => size_t, offset => i64) -> ssize_t)
    }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn send(
    fd: c_int,
    buffer: *const c_void,
    count: size_t,
    flags: c_int,
) -> ssize_t {
    // SAFETY: the caller's buffer has this size.
    unsafe { sendto(fd, buffer, count, flags, std::ptr::null(), 0) }
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn sendto(
    fd: c_int,
    buffer: *const c_void,
    count: size_t,
    flags: c_int,
    address: *const sockaddr,
    length: socklen_t,
) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(sendto(fd => c_int, buffer => *const c_void, count => size_t, flags => c_int,
            address => *const sockaddr, length => socklen_t) -> ssize_t);
    }
    // SAFETY: the caller's buffer has this size.
    reply(transmit(fd, unsafe { from_raw_parts(buffer.cast::<u8>(), count) }, flags))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn recvmsg(fd: c_int, message: *mut libc::msghdr, flags: c_int) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(recvmsg(fd => c_int, message => *mut libc::msghdr, flags => c_int) -> ssize_t);
    }
    // SAFETY: the caller's message and its buffers are valid.
    let into = unsafe { from_raw_parts((*message).msg_iov, (*message).msg_iovlen) };
    // SAFETY: as above. No control data is returned.
    unsafe { (*message).msg_controllen = 0 };
    let most = into.iter().map(|buffer| buffer.iov_len).sum();
    // SAFETY: as above.
    reply(receive(fd, most, flags).map(|bytes| unsafe { scatter(&bytes, into) }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn sendmsg(fd: c_int, message: *const libc::msghdr, flags: c_int) -> ssize_t {
    if !is_simulated(fd) {
        return call_original!(sendmsg(fd => c_int, message => *const libc::msghdr, flags => c_int) -> ssize_t);
    }
    // SAFETY: the caller's message and its buffers are valid.
    let bytes = unsafe { gather(from_raw_parts((*message).msg_iov, (*message).msg_iovlen)) };
    reply(transmit(fd, &bytes, flags))
}
