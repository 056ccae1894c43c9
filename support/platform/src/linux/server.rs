//! The Linux implementation of the server's memory, clock and socket operations.

use crate::kernel_file::MEMORY_INFO;
use crate::{MremapFn, ProcessTitleFns, ResidentMemory};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::resource::UsageWho;
use nix::unistd::{SysconfVar, sysconf};
use rustix::time::ClockId;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

/// A monotonic clock that keeps running while the machine is suspended.
pub const STEADY_CLOCK: ClockId = ClockId::Boottime;

/// Whether socket errors distinguish a reset from an orderly close. Fast failover is safe only if they do.
pub const REPORTS_RESETS: bool = true;

/// The `getrusage` argument that selects the calling thread.
pub const THREAD_USAGE: Option<UsageWho> = Some(UsageWho::RUSAGE_THREAD);

pub const REMAP: Option<MremapFn> = Some(MremapFn { call: libc::mremap, flags: libc::MREMAP_MAYMOVE });

pub const SET_LAYOUT: Option<ProcessTitleFns> = Some(ProcessTitleFns {
    heap_end: libc::sbrk,
    set: libc::prctl,
    options: (libc::PR_SET_MM, libc::PR_SET_MM_MAP as libc::c_ulong),
});

/// The argument of `madvise` that asks for huge pages.
pub const HUGE_PAGE_ADVICE: Option<libc::c_int> = Some(libc::MADV_HUGEPAGE);

/// The options of IPv4 and IPv6 sockets that make the kernel drop incoming TCP packets with a lower hop limit (TTL).
pub const MIN_HOP_LIMIT_OPTIONS: Option<[libc::c_int; 2]> = Some([libc::IP_MINTTL, libc::IPV6_MINHOPCOUNT]);

/// Turns off transparent huge pages for this process.
pub fn disable_huge_pages() -> nix::Result<()> {
    nix::sys::prctl::set_thp_disable(true)
}

/// Returns the size of the machine's memory.
pub fn total_memory_bytes() -> Option<u64> {
    MEMORY_INFO.bytes("MemTotal:")
}

/// Returns the physical memory in use, or zeros if `/proc` cannot be read.
pub fn resident() -> ResidentMemory {
    // Keep the file open, to save system calls on each INFO.
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let mut line = [0; 128];
    let len = STATM.as_ref().and_then(|file| file.read_at(&mut line, 0).ok()).unwrap_or(0);
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().map_or(4096, libc::c_long::unsigned_abs);
    let mut pages = str::from_utf8(&line[..len]).unwrap_or_default().split(' ').skip(1);
    let mut next_bytes = || pages.next().and_then(|pages| pages.parse().ok()).unwrap_or(0) * page_bytes;
    let total_bytes = next_bytes();
    let file_bytes = next_bytes();
    ResidentMemory { total_bytes, anonymous_bytes: total_bytes.saturating_sub(file_bytes) }
}

/// Evicts a file range's clean pages from the page cache, and starts asynchronous writeback of its dirty pages.
pub fn drop_cached_pages(file: impl AsFd, offset: i64, len: i64) {
    // Ignore errors: the next fsync reports any failed writes.
    let _ = posix_fadvise(file, offset, len, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
}

/// Holds back the last partial packet of a TCP socket until the socket is shut down.
pub fn cork(socket: &impl AsFd) {
    // Ignore errors: without corking, the packet is simply sent immediately.
    let _ = socket2::SockRef::from(socket).set_tcp_cork(true);
}

/// Returns the address of an abstract Unix socket.
pub fn abstract_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// The CPU time of one thread, which the other threads of the process can read.
#[derive(Clone, Copy)]
pub struct ThreadCpuClock(nix::time::ClockId);

impl ThreadCpuClock {
    pub fn of_this_thread() -> ThreadCpuClock {
        // This is the ID that `pthread_getcpuclockid` returns: the inverted thread ID, and the bits for "thread" and
        // "scheduler time".
        ThreadCpuClock(nix::time::ClockId::from_raw((!nix::unistd::gettid().as_raw() << 3) | 0b110))
    }

    /// Returns `None` if the thread has ended, or if the system has no such clock.
    pub fn read(self) -> Option<Duration> {
        self.0.now().ok().map(Duration::from)
    }
}
