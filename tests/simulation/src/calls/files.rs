//! Opening, locking, syncing and closing.

use super::time::sleep_until;
use super::{is_server, is_simulated, reply};
use crate::kernel::{self, Defect, call, current};
use libc::{c_char, c_int, c_long, c_uint, c_ulong, c_void};
use nix::errno::Errno;

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn close(fd: c_int) -> c_int {
    if !is_simulated(fd) {
        if is_server() {
            kernel::now(|kernel, process| kernel.processes[process].files.remove(&fd));
        }
        return call_original!(close(fd => c_int) -> c_int);
    }
    reply(call(|kernel, process| kernel.close(process, fd)).map(|()| 0))
}

/// Servers find nothing about the real process, such as its memory, because it is different each time.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    let open = |path| call_original!(open64(path => *const c_char, flags => c_int, mode => c_uint) -> c_int);
    if !is_server() {
        return open(path);
    }
    if let Err(error) = call(|kernel, process| kernel.check_defect(process, Defect::NoDescriptors)) {
        return reply::<c_int, _>(Err(error));
    }
    // SAFETY: the caller's path ends with a zero byte.
    let is_process = unsafe { std::ffi::CStr::from_ptr(path) }.to_bytes().starts_with(b"/proc/");
    let fd = open(if is_process { c"/dev/null".as_ptr() } else { path });
    if fd >= 0 {
        kernel::now(|kernel, process| kernel.processes[process].files.insert(fd));
    }
    fd
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn fcntl(fd: c_int, command: c_int, argument: c_long) -> c_int {
    if !is_simulated(fd) {
        let is_lock = [libc::F_SETLK, libc::F_SETLKW, libc::F_OFD_SETLK].contains(&command);
        if is_lock && current().is_some() {
            return 0; // Locks of a killed process would stay, because the real process goes on.
        }
        return call_original!(fcntl(fd => c_int, command => c_int, argument => c_long) -> c_int);
    }
    reply(call(|kernel, process| match command {
        libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => kernel.duplicate(process, fd),
        libc::F_GETFL => {
            Ok(libc::O_RDWR | if kernel.is_nonblocking(process, fd)? { libc::O_NONBLOCK } else { 0 })
        }
        libc::F_SETFL => {
            kernel.set_nonblocking(process, fd, argument as c_int & libc::O_NONBLOCK != 0).map(|()| 0)
        }
        _ => Ok(0),
    }))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn fcntl64(fd: c_int, command: c_int, argument: c_long) -> c_int {
    fcntl(fd, command, argument)
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn ioctl(fd: c_int, request: c_ulong, argument: *mut c_void) -> c_int {
    if !is_simulated(fd) {
        return call_original!(ioctl(fd => c_int, request => c_ulong, argument => *mut c_void) -> c_int);
    }
    if request != libc::FIONBIO {
        return reply::<c_int, _>(Err(Errno::EINVAL));
    }
    // SAFETY: the argument of this request is a number.
    let yes = unsafe { argument.cast::<c_int>().read() } != 0;
    reply(call(|kernel, process| kernel.set_nonblocking(process, fd, yes)).map(|()| 0))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn flock(fd: c_int, operation: c_int) -> c_int {
    if current().is_some() {
        return 0; // As for `fcntl`.
    }
    call_original!(flock(fd => c_int, operation => c_int) -> c_int)
}

/// Takes some time, as on a real disk.
fn sync(fd: c_int) -> c_int {
    // SAFETY: zeros are a valid value.
    let mut file: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid.
    let length = match unsafe { libc::fstat(fd, &raw mut file) } {
        0 => file.st_size as u64,
        error => return error,
    };
    sleep_until(call(|kernel, process| {
        let (least, most) = kernel.tuning.sync_ns;
        kernel.end_of_defect(process, Defect::StuckDisk) + kernel.rng.u64(least..=most)
    }));
    // What other threads have written meanwhile may not be on the disk.
    reply(kernel::now(|kernel, process| kernel.sync(process, file.st_ino, length)).map(|()| 0))
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn fsync(fd: c_int) -> c_int {
    if current().is_some() {
        return sync(fd);
    }
    call_original!(fsync(fd => c_int) -> c_int)
}

#[unsafe(no_mangle)]
pub(super) extern "C" fn fdatasync(fd: c_int) -> c_int {
    if current().is_some() {
        return sync(fd);
    }
    call_original!(fdatasync(fd => c_int) -> c_int)
}
