//! Prevents a trial load (`check-config` or `check-aof`) from using memory that a running server needs.

use config::container::{CgroupUsage, ProcessCgroups, system_memory_bytes, usable_memory_bytes};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use platform::kernel_file::{MEMORY_INFO, OWN_STATUS};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{fmt, io};

/// The interval between memory checks. Loading allocates only a few megabytes in this time.
const INTERVAL: Duration = Duration::from_millis(5);
/// The percentage of the machine's memory, and of each cgroup limit, to leave free. This reserve is clamped to the
/// bounds below.
const RESERVE_PERCENT: u64 = 10;
const RESERVE_BYTES_MIN: u64 = 32 << 20;
const RESERVE_BYTES_MAX: u64 = 4 << 30;

/// The memory still available under one limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MemoryHeadroom {
    owner: &'static str,
    free_bytes: u64,
    reserve_bytes: u64,
}

impl MemoryHeadroom {
    /// Returns the headroom under a limit that is shared with other processes.
    fn shared(owner: &'static str, limit_bytes: u64, free_bytes: u64) -> MemoryHeadroom {
        let reserve_bytes = (limit_bytes / 100 * RESERVE_PERCENT).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
        MemoryHeadroom { owner, free_bytes, reserve_bytes }
    }

    /// Whether free memory could soon fall below the reserve, for example if the running server forks.
    fn is_scarce(&self) -> bool {
        self.free_bytes < 3 * self.reserve_bytes
    }

    fn is_short(&self) -> bool {
        self.free_bytes < self.reserve_bytes
    }
}

impl fmt::Display for MemoryHeadroom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has less than {} of free memory", self.owner, super::mebibytes(self.reserve_bytes))
    }
}

/// Returns the headroom under each limit. Swap does not count as free memory, because using it would page out the
/// running server's data.
fn headrooms() -> impl Iterator<Item = MemoryHeadroom> {
    let machine = MEMORY_INFO
        .bytes("MemAvailable:")
        .map(|free_bytes| MemoryHeadroom::shared("the machine", system_memory_bytes(), free_bytes));
    let of_group = |CgroupUsage { limit_bytes, occupied_bytes }| {
        MemoryHeadroom::shared("the container", limit_bytes, limit_bytes.saturating_sub(occupied_bytes))
    };
    let of_ulimit = |(resource, label)| {
        let (limit_bytes, _) = getrlimit(resource).ok().filter(|&(soft, _)| soft != RLIM_INFINITY)?;
        let free_bytes = limit_bytes.saturating_sub(OWN_STATUS.bytes(label)?);
        Some(MemoryHeadroom {
            owner: "the process, under its ulimit,",
            free_bytes,
            reserve_bytes: 2 * RESERVE_BYTES_MIN,
        })
    };
    let groups = ProcessCgroups::own().limited_groups().unwrap_or_default();
    let ulimits = [(Resource::RLIMIT_AS, "VmSize:"), (Resource::RLIMIT_DATA, "VmData:")];
    machine
        .into_iter()
        .chain(groups.into_iter().map(of_group))
        .chain(ulimits.into_iter().filter_map(of_ulimit))
}

/// Returns the memory available to a server that runs alone under this process's limits.
pub(super) fn usable_bytes() -> u64 {
    let ulimits = [Resource::RLIMIT_AS, Resource::RLIMIT_DATA].map(getrlimit).into_iter().flatten();
    let of_machine = Some(usable_memory_bytes()).filter(|&bytes| bytes > 0);
    ulimits.map(|(soft, _)| soft).chain(of_machine).min().unwrap_or(u64::MAX)
}

/// Monitors free memory on a background thread until dropped.
pub(super) struct MemoryWatchdog {
    _running: Sender<()>,
}

impl MemoryWatchdog {
    /// Calls `economize` while memory is scarce. Calls `give_up` if free memory falls below the reserve and the check
    /// has allocated a significant amount. Also makes this process the OOM killer's first choice.
    pub(super) fn start(
        economize: impl Fn() + Send + 'static,
        give_up: fn(MemoryHeadroom) -> !,
    ) -> io::Result<MemoryWatchdog> {
        /// The check may always allocate this much, so that small datasets can be checked even when memory is nearly
        /// exhausted.
        const NOTICEABLE_BYTES: u64 = 16 << 20;
        // Ignore errors: if `/proc` is unavailable, run the check without raising the OOM score.
        let _ = os::oom::set_max_score();
        let (running, ended) = channel();
        let before_bytes = os::memory::used_bytes();
        let look = move || {
            for room in headrooms().filter(MemoryHeadroom::is_scarce) {
                economize();
                if room.is_short() && os::memory::used_bytes() > before_bytes + NOTICEABLE_BYTES {
                    give_up(room);
                }
            }
        };
        look();
        std::thread::Builder::new().name("headroom".into()).spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                look();
            }
        })?;
        Ok(MemoryWatchdog { _running: running })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_stays_free_within_bounds() {
        let is_short = |limit_mb: u64, free_mb: u64| {
            MemoryHeadroom::shared("", limit_mb << 20, free_mb << 20).is_short()
        };
        assert!(is_short(100, 31) && !is_short(100, 32));
        assert!(is_short(10_000, 999) && !is_short(10_000, 1000));
        assert!(is_short(1 << 20, 4095) && !is_short(1 << 20, 4096));
    }
}
