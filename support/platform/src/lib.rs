//! Everything that depends on the operating system: [`server`] for a node, and [`tools`] for the tools and tests.
//!
//! Each module has two implementations with the same interface. `linux/` uses `/proc` and Linux system calls.
//! `portable/` is for macOS, but can be tested on Linux by enabling the `portable` feature. See
//! `docs/internals/build.md`.
#![forbid(unsafe_code)]

pub mod kernel_file;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "linux/server.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "portable/server.rs")]
pub mod server;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "linux/tools.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "portable/tools.rs")]
pub mod tools;

use libc::{c_int, c_void};

/// Whether this build uses the portable code.
pub const IS_PORTABLE: bool = cfg!(any(not(target_os = "linux"), feature = "portable"));

/// The interface that `mio` uses to wait for sockets.
pub const MULTIPLEXING_API: &str = if cfg!(target_os = "linux") { "epoll" } else { "kqueue" };

/// The physical memory in use.
#[derive(Clone, Copy, Default)]
pub struct ResidentMemory {
    pub total_bytes: u64,
    /// The part that is not file-backed: the allocator's memory and the thread stacks.
    pub anonymous_bytes: u64,
}

/// `mremap`, which resizes a mapping without copying. It is exposed as a function pointer, because this crate forbids
/// unsafe code and so cannot call it.
pub struct MremapFn {
    pub call: unsafe extern "C" fn(*mut c_void, usize, usize, c_int, ...) -> *mut c_void,
    /// The flags to pass to `mremap`, which allow the mapping to move.
    pub flags: c_int,
}

/// The functions that tell the kernel where the command line is. Like [`MremapFn`], they are exposed as pointers.
pub struct ProcessTitleFns {
    /// `sbrk`, which returns the end of the heap if it is passed 0.
    pub heap_end: unsafe extern "C" fn(isize) -> *mut c_void,
    /// `prctl`. It takes `options`, a pointer to the new layout, the layout's size and 0.
    pub set: unsafe extern "C" fn(c_int, ...) -> c_int,
    pub options: (c_int, libc::c_ulong),
}
