//! The process's resource limits and resource usage.

use crate::{clock, log, memory};
use config::container::usable_memory_bytes;
use nix::sys::resource::{RLIM_INFINITY, Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::time::TimeVal;
use parking_lot::Mutex;
use platform::kernel_file::{MAX_BACKLOG, MEMORY_INFO, OWN_STATUS, THREADS};
use std::os::fd::RawFd;
use std::path::PathBuf;
use std::sync::OnceLock;

/// File descriptors that are reserved for files, listening sockets and links between nodes.
const RESERVED_FILES: u64 = 32;

/// Extra file descriptors to request if the hard limit allows. They cover large numbers of IO threads or cluster links,
/// and `maxclients-reserved`.
const SPARE_FILES: u64 = 4096;
/// The number of file descriptors just below the limit that are withheld from clients, so that files can still be
/// saved.
const LAST_FILES: u64 = 10;

/// Only allocations of at least this size are checked against the kernel's estimate of available memory, which can be
/// too low.
const ESTIMATED_BYTES_MIN: u64 = 256 << 20;
/// More memory than any machine has.
const MEMORY_BYTES_MAX: u64 = 1 << 46;

/// Whether allocating `bytes` more would exceed the total memory of the container or machine.
pub fn exceeds_memory(bytes: u64) -> bool {
    bytes > MEMORY_BYTES_MAX || (1..memory::used_bytes() + bytes).contains(&usable_memory_bytes())
}

/// Whether the process can allocate `bytes` more, given `ulimit` and other processes' usage. This reads several files.
pub fn has_memory_for(bytes: u64) -> bool {
    let is_within = |(resource, label)| match getrlimit(resource) {
        Ok((RLIM_INFINITY, _)) | Err(_) => true,
        // Add a 50% margin, because the allocator maps more memory than it is asked for.
        Ok((limit, _)) => OWN_STATUS.bytes(label).unwrap_or(0) + bytes + bytes / 2 <= limit,
    };
    let of_machine = |label| MEMORY_INFO.bytes(label);
    let available = || Some(of_machine("MemAvailable:")? + of_machine("SwapFree:")?);
    !exceeds_memory(bytes)
        && [(Resource::RLIMIT_AS, "VmSize:"), (Resource::RLIMIT_DATA, "VmData:")].into_iter().all(is_within)
        && (bytes < ESTIMATED_BYTES_MIN || available().is_none_or(|available| bytes <= available))
}

/// Whether `descriptor` is in the reserved range just below the open file limit. The kernel always assigns the lowest
/// free descriptor, so receiving one in this range means that the process has nearly run out.
pub fn is_among_last_files(descriptor: RawFd) -> bool {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    u64::from(descriptor.unsigned_abs()) + LAST_FILES >= limit
}

/// Raises the open file limit to fit `maxclients` connections. On failure, returns the number of clients that do fit.
pub fn raise_open_files(maxclients: usize) -> Result<(), usize> {
    let wanted = maxclients as u64 + RESERVED_FILES;
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return Ok(()) };
    let ample = wanted + SPARE_FILES;
    // Only a privileged process can raise the hard limit. Any process can raise the soft limit up to the hard one.
    let is_raised = hard < wanted && setrlimit(Resource::RLIMIT_NOFILE, ample, ample).is_ok();
    if !is_raised && soft < ample.min(hard) {
        // Ignore errors: the resulting limit is read back below.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, ample.min(hard), hard);
    }
    let now = getrlimit(Resource::RLIMIT_NOFILE).map_or(soft, |(soft, _)| soft);
    if now >= wanted { Ok(()) } else { Err(now.saturating_sub(RESERVED_FILES) as usize) }
}

/// Raises the open file limit at startup to fit `maxclients` connections. Logs the result, and returns the number of
/// clients that fit. Fails if none do.
pub fn open_files_at_start(maxclients: usize) -> Result<usize, String> {
    let before = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
    let wanted = maxclients as u64 + RESERVED_FILES;
    match raise_open_files(maxclients) {
        Ok(()) => {
            if before < wanted {
                let now = getrlimit(Resource::RLIMIT_NOFILE).map_or(wanted, |(soft, _)| soft);
                log::notice(&format!("Increased maximum number of open files to {now}, from {before}."));
            }
            Ok(maxclients)
        }
        Err(0) => Err(format!(
            "The limit of {before} open files leaves none for clients. Raise it to {wanted} with 'ulimit \
             -n', or with LimitNOFILE under systemd."
        )),
        Err(possible) => {
            log::warning(&format!(
                "You requested maxclients of {maxclients} requiring at least {wanted} max file descriptors."
            ));
            log::warning(&format!("Current maximum open files is {}.", possible as u64 + RESERVED_FILES));
            log::warning(&format!(
                "maxclients has been reduced to {possible}. To allow more clients, raise 'ulimit -n', or \
                 LimitNOFILE under systemd."
            ));
            Ok(possible)
        }
    }
}

/// Logs a warning if the kernel allows a smaller TCP backlog than `tcp-backlog`.
pub fn check_backlog(backlog: i64) {
    let text = MAX_BACKLOG.read().unwrap_or_default();
    if let Ok(most) = text.trim().parse::<i64>()
        && (1..backlog).contains(&most)
    {
        log::warning(&format!(
            "WARNING: The TCP backlog setting of {backlog} cannot be enforced: the sysctl net.core.somaxconn \
             limits it to {most}."
        ));
    }
}

/// Processor time in seconds.
#[derive(Clone, Copy, Default)]
pub struct CpuSeconds {
    pub system: f64,
    pub user: f64,
}

/// Returns the CPU time of the whole process.
pub fn cpu_of_process() -> CpuSeconds {
    cpu(UsageWho::RUSAGE_SELF)
}

/// Returns the CPU time of child processes that have exited.
pub fn cpu_of_children() -> CpuSeconds {
    cpu(UsageWho::RUSAGE_CHILDREN)
}

/// Returns the CPU time of the `io-0` thread, which stands for Redis' main thread. The result never decreases, although
/// only that thread can read its time precisely.
pub fn cpu_of_main_thread() -> CpuSeconds {
    static HIGHEST: Mutex<CpuSeconds> = Mutex::new(CpuSeconds { system: 0.0, user: 0.0 });
    let is_own = std::thread::current().name() == Some("io-0");
    let now = if is_own { cpu_of_thread() } else { cpu_of_first_io_thread() };
    let mut highest = HIGHEST.lock();
    *highest = CpuSeconds { system: highest.system.max(now.system), user: highest.user.max(now.user) };
    *highest
}

/// Returns the calling thread's CPU time. If the system reports only a total, all of it counts as user time.
fn cpu_of_thread() -> CpuSeconds {
    let total = || CpuSeconds { system: 0.0, user: clock::thread_cpu_nanos() as f64 / 1e9 };
    platform::server::THREAD_USAGE.map_or_else(total, cpu)
}

/// Returns the CPU time of the `io-0` thread, with 10 ms resolution. Returns 0 if `/proc` is unavailable.
fn cpu_of_first_io_thread() -> CpuSeconds {
    /// The unit of times in `/proc`.
    const TICKS_PER_SECOND: f64 = 100.0;
    static FILE: OnceLock<PathBuf> = OnceLock::new();
    let read = |file: &PathBuf| {
        let line = std::fs::read_to_string(file).ok()?;
        // Read fields 14 (utime) and 15 (stime). The thread name is field 2.
        let mut fields = line.split_once("(io-0) ")?.1.split(' ').skip(11);
        let mut seconds = || Some(fields.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        Some(CpuSeconds { user: seconds()?, system: seconds()? })
    };
    let find = || {
        let threads = std::fs::read_dir(THREADS.path().ok()?).ok()?.flatten();
        let file = threads.map(|thread| thread.path().join("stat")).find(|file| read(file).is_some())?;
        Some(FILE.get_or_init(|| file))
    };
    FILE.get().or_else(find).and_then(read).unwrap_or_default()
}

fn cpu(who: UsageWho) -> CpuSeconds {
    let seconds = |time: TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    getrusage(who)
        .map(|usage| CpuSeconds { system: seconds(usage.system_time()), user: seconds(usage.user_time()) })
        .unwrap_or_default()
}

/// Returns the OS name, release and architecture for INFO, such as `Linux 6.1.0 x86_64`.
pub fn operating_system() -> String {
    nix::sys::utsname::uname().map_or_else(
        |_| std::env::consts::OS.to_owned(),
        |name| [name.sysname(), name.release(), name.machine()].map(|part| part.to_string_lossy()).join(" "),
    )
}
