//! Sockets: addresses, connections and options.

use super::{is_simulated, perform, reply};
use crate::kernel::{Address, SECOND, call, current};
use libc::{c_int, c_void, sockaddr, socklen_t};
use nix::errno::Errno;
use std::net::Ipv4Addr;
use std::slice::from_raw_parts_mut;

/// Reads an address of the C library.
///
/// # Safety
///
/// `address` points to `length` valid bytes.
unsafe fn address_of(address: *const sockaddr, length: socklen_t) -> Result<Address, Errno> {
    let is_long_enough = length as usize >= size_of::<libc::sockaddr_in>();
    // SAFETY: required of the caller.
    if !is_long_enough || i32::from(unsafe { (*address).sa_family }) != libc::AF_INET {
        return Err(Errno::EAFNOSUPPORT);
    }
    // SAFETY: the family says that it is of this type.
    let address = unsafe { address.cast::<libc::sockaddr_in>().read_unaligned() };
    Ok(Address::new(Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr)), u16::from_be(address.sin_port)))
}

/// Stores an address for the C library, if the caller wants it.
///
/// # Safety
///
/// `into` and `length` are null, or `into` points to `*length` valid bytes.
unsafe fn store_address(from: Address, into: *mut sockaddr, length: *mut socklen_t) {
    if into.is_null() || length.is_null() {
        return;
    }
    let address = libc::sockaddr_in {
        sin_family: libc::AF_INET as u16,
        sin_port: from.port().to_be(),
        sin_addr: libc::in_addr { s_addr: u32::from(*from.ip()).to_be() },
        sin_zero: [0; 8],
    };
    let size = size_of::<libc::sockaddr_in>();
    // SAFETY: required of the caller. No more bytes are written than there is space for.
    unsafe {
        let count = size.min(*length as usize);
        std::ptr::copy_nonoverlapping((&raw const address).cast::<u8>(), into.cast::<u8>(), count);
        *length = size as socklen_t;
    }
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int {
    if current().is_none() {
        return call_original!(socket(family => c_int, kind => c_int, protocol => c_int) -> c_int);
    }
    if family != libc::AF_INET {
        return reply::<c_int, _>(Err(Errno::EAFNOSUPPORT));
    }
    reply(call(|kernel, process| kernel.socket(process, kind & libc::SOCK_NONBLOCK != 0)))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn socketpair(
    family: c_int,
    kind: c_int,
    protocol: c_int,
    fds: *mut c_int,
) -> c_int {
    if current().is_none() {
        return call_original!(socketpair(family => c_int, kind => c_int, protocol => c_int, fds => *mut c_int) -> c_int);
    }
    let pair = call(|kernel, process| kernel.socket_pair(process, kind & libc::SOCK_NONBLOCK != 0));
    // SAFETY: the caller's array has two places.
    unsafe { from_raw_parts_mut(fds, 2) }.copy_from_slice(&pair);
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn pipe2(fds: *mut c_int, flags: c_int) -> c_int {
    if current().is_none() {
        return call_original!(pipe2(fds => *mut c_int, flags => c_int) -> c_int);
    }
    let pair = call(|kernel, process| kernel.socket_pair(process, flags & libc::O_NONBLOCK != 0));
    // SAFETY: the caller's array has two places.
    unsafe { from_raw_parts_mut(fds, 2) }.copy_from_slice(&pair);
    0
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn bind(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    if !is_simulated(fd) {
        return call_original!(bind(fd => c_int, address => *const sockaddr, length => socklen_t) -> c_int);
    }
    // SAFETY: the caller's address has this length.
    let address = unsafe { address_of(address, length) };
    reply(address.and_then(|address| call(|kernel, process| kernel.bind(process, fd, address))).map(|()| 0))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn listen(fd: c_int, backlog: c_int) -> c_int {
    if !is_simulated(fd) {
        return call_original!(listen(fd => c_int, backlog => c_int) -> c_int);
    }
    reply(call(|kernel, process| kernel.listen(process, fd)).map(|()| 0))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn accept(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
    // SAFETY: as for `accept4`.
    unsafe { accept4(fd, address, length, 0) }
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn accept4(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    if !is_simulated(fd) {
        return call_original!(accept4(fd => c_int, address => *mut sockaddr, length => *mut socklen_t, flags => c_int) -> c_int);
    }
    let nonblocking = flags & libc::SOCK_NONBLOCK != 0;
    let accepted = perform(fd, true, false, |kernel, process| kernel.accept(process, fd, nonblocking));
    reply(accepted.map(|(accepted, from)| {
        // SAFETY: the caller's address has this length, or is null.
        unsafe { store_address(from, address, length) };
        accepted
    }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    if !is_simulated(fd) {
        return call_original!(connect(fd => c_int, address => *const sockaddr, length => socklen_t) -> c_int);
    }
    // SAFETY: the caller's address has this length.
    let begun = unsafe { address_of(address, length) }
        .and_then(|address| call(|kernel, process| kernel.connect(process, fd, address)));
    if let Err(error) = begun {
        return reply::<c_int, _>(Err(error));
    }
    let connected = perform(fd, false, false, |kernel, process| {
        kernel.connected(process, fd).unwrap_or(Err(Errno::EAGAIN))
    });
    reply(match connected {
        Err(Errno::EAGAIN) => Err(Errno::EINPROGRESS),
        other => other.map(|()| 0),
    })
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getsockname(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    if !is_simulated(fd) {
        return call_original!(getsockname(fd => c_int, address => *mut sockaddr, length => *mut socklen_t) -> c_int);
    }
    reply(call(|kernel, process| kernel.addresses(process, fd)).map(|(local, _)| {
        // SAFETY: the caller's address has this length.
        unsafe { store_address(local, address, length) };
        0
    }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getpeername(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    if !is_simulated(fd) {
        return call_original!(getpeername(fd => c_int, address => *mut sockaddr, length => *mut socklen_t) -> c_int);
    }
    let remote = call(|kernel, process| kernel.addresses(process, fd))
        .and_then(|(_, remote)| remote.ok_or(Errno::ENOTCONN));
    reply(remote.map(|remote| {
        // SAFETY: the caller's address has this length.
        unsafe { store_address(remote, address, length) };
        0
    }))
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn setsockopt(
    fd: c_int,
    level: c_int,
    option: c_int,
    value: *const c_void,
    length: socklen_t,
) -> c_int {
    if !is_simulated(fd) {
        return call_original!(setsockopt(fd => c_int, level => c_int, option => c_int, value => *const c_void, length => socklen_t) -> c_int);
    }
    // The servers set this option only to a time of 0.
    if (level, option) == (libc::SOL_SOCKET, libc::SO_LINGER) {
        return reply(call(|kernel, process| kernel.reset_at_close(process, fd)).map(|()| 0));
    }
    let is_timeout = level == libc::SOL_SOCKET && [libc::SO_RCVTIMEO, libc::SO_SNDTIMEO].contains(&option);
    if !is_timeout {
        return 0;
    }
    // SAFETY: the value of these options has this type.
    let value = unsafe { value.cast::<libc::timeval>().read_unaligned() };
    let timeout_ns = value.tv_sec as u64 * SECOND + value.tv_usec as u64 * 1000;
    reply(
        call(|kernel, process| kernel.set_timeout(process, fd, option == libc::SO_RCVTIMEO, timeout_ns))
            .map(|()| 0),
    )
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getsockopt(
    fd: c_int,
    level: c_int,
    option: c_int,
    value: *mut c_void,
    length: *mut socklen_t,
) -> c_int {
    if !is_simulated(fd) {
        return call_original!(getsockopt(fd => c_int, level => c_int, option => c_int, value => *mut c_void, length => *mut socklen_t) -> c_int);
    }
    let result = match (level, option) {
        (libc::SOL_SOCKET, libc::SO_ERROR) => call(|kernel, process| kernel.take_error(process, fd)),
        (libc::SOL_SOCKET, libc::SO_TYPE) => Ok(libc::SOCK_STREAM),
        _ => Ok(0),
    };
    reply(result.map(|number| {
        // SAFETY: the caller's value has this length.
        unsafe {
            from_raw_parts_mut(value.cast::<u8>(), *length as usize).fill(0);
            if *length as usize >= size_of::<c_int>() {
                value.cast::<c_int>().write_unaligned(number);
            }
        }
        0
    }))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn shutdown(fd: c_int, how: c_int) -> c_int {
    if !is_simulated(fd) {
        return call_original!(shutdown(fd => c_int, how => c_int) -> c_int);
    }
    let (read, write) = (how != libc::SHUT_WR, how != libc::SHUT_RD);
    reply(call(|kernel, process| kernel.shut_down(process, fd, read, write)).map(|()| 0))
}
