//! The portable implementation of the server's memory, clock and socket operations. `linux/server.rs` documents the
//! interface.

use crate::{MremapFn, ProcessTitleFns, ResidentMemory};
use nix::sys::resource::UsageWho;
use rustix::time::ClockId;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::time::Duration;
use sysinfo::{MemoryRefreshKind, System};

/// The monotonic clock, which on macOS keeps running while the machine is suspended. See clock_gettime(3).
pub const STEADY_CLOCK: ClockId = ClockId::Monotonic;

/// False, because macOS does not distinguish a reset from an orderly close: a write fails with EPIPE after either. See
/// `sosendcheck` in XNU.
pub const REPORTS_RESETS: bool = false;

pub const THREAD_USAGE: Option<UsageWho> = None;
pub const REMAP: Option<MremapFn> = None;
pub const SET_LAYOUT: Option<ProcessTitleFns> = None;
pub const HUGE_PAGE_ADVICE: Option<libc::c_int> = None;
pub const MIN_HOP_LIMIT_OPTIONS: Option<[libc::c_int; 2]> = None;

/// Does nothing, because macOS has no transparent huge pages.
pub fn disable_huge_pages() -> nix::Result<()> {
    Ok(())
}

pub fn total_memory_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|&bytes| bytes > 0)
}

/// Returns the physical memory in use. Only the total is available, so mapped files count as anonymous memory.
pub fn resident() -> ResidentMemory {
    // Avoid `sysinfo`, which would list all processes on every call.
    let total_bytes = memory_stats::memory_stats().map_or(0, |stats| stats.physical_mem as u64);
    ResidentMemory { total_bytes, anonymous_bytes: total_bytes }
}

/// Does nothing, and leaves writeback to the kernel. The final fsync writes any remaining pages.
pub fn drop_cached_pages(_file: impl AsFd, _offset: i64, _len: i64) {}

/// Does nothing, so the FIN is sent in a separate packet after the last data.
pub fn cork(_socket: &impl AsFd) {}

pub fn abstract_address(_name: &str) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A clock that cannot be read, because macOS has no `pthread_getcpuclockid`.
#[derive(Clone, Copy)]
pub struct ThreadCpuClock;

impl ThreadCpuClock {
    pub fn of_this_thread() -> ThreadCpuClock {
        ThreadCpuClock
    }

    pub fn read(self) -> Option<Duration> {
        None
    }
}
