//! Replaces functions of the C library. The dynamic linker finds these first, for the loaded servers too, so the server,
//! its crates and Lua run unchanged on the simulated operating system.
//!
//! Threads outside of the simulation, and file descriptors of real files, get the original functions.
#![allow(unsafe_code)]

/// Calls the function of the C library that has this name and type.
macro_rules! call_original {
    ($name:ident($($arg:expr => $type:ty),*) -> $result:ty) => {{
        type Original = unsafe extern "C" fn($($type),*) -> $result;
        static FOUND: std::sync::OnceLock<Original> = std::sync::OnceLock::new();
        let name = const {
            match std::ffi::CStr::from_bytes_with_nul(concat!(stringify!($name), "\0").as_bytes()) {
                Ok(name) => name,
                Err(_) => panic!("a name without zero bytes"),
            }
        };
        // SAFETY: this is the type of the function.
        let find = || unsafe {
            std::mem::transmute::<*mut libc::c_void, Original>($crate::real::original(name))
        };
        // SAFETY: the caller passes valid arguments.
        unsafe { FOUND.get_or_init(find)($($arg),*) }
    }};
}

mod transfer;
mod sockets;
mod files;
mod poll;
mod time;
mod threads;
mod process;

pub(crate) use process::end_process;
pub(crate) use threads::start_in;

use crate::kernel::{self, CLIENTS, FIRST_FD, Kernel, ProcessId, call, current, wait};
use libc::c_int;
use nix::errno::Errno;

fn is_simulated(fd: c_int) -> bool {
    fd >= FIRST_FD && current().is_some()
}

fn is_server() -> bool {
    current().is_some_and(|process| process != CLIENTS)
}

/// Returns a result the way the C library does.
fn reply<T: TryInto<R>, R: From<i8>>(result: Result<T, Errno>) -> R {
    match result.map(TryInto::try_into) {
        Ok(Ok(value)) => value,
        Ok(Err(_)) => R::from(-1),
        Err(error) => {
            error.set();
            R::from(-1)
        }
    }
}

/// Performs `attempt` on a file descriptor. If it is a blocking one, waits until there is a result.
fn perform<R>(
    fd: c_int,
    receives: bool,
    never_wait: bool,
    mut attempt: impl FnMut(&mut Kernel, ProcessId) -> Result<R, Errno>,
) -> Result<R, Errno> {
    let (nonblocking, deadline) = call(|kernel, process| {
        Ok((kernel.is_nonblocking(process, fd)?, kernel.deadline(process, fd, receives)?))
    })?;
    if nonblocking || never_wait {
        return kernel::now(attempt);
    }
    let waits = |kernel: &Kernel, process| kernel.descriptor_io(process, fd);
    let result = wait(waits, deadline, |kernel, process| match attempt(kernel, process) {
        Err(Errno::EAGAIN) => None,
        result => Some(result),
    });
    result.unwrap_or(Err(Errno::EAGAIN))
}
