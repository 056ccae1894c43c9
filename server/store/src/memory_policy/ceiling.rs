//! Computes the *ceiling*: the memory usage above which keys are evicted to avoid an OOM kill at the container's limit.
//!
//! ```text
//!  occupied memory of the group   0 ─────────────────────── 90 % ───── 94 % ───── limit
//!  used memory                        may grow                  stays      must shrink
//! ```
//!
//! Eviction cannot free buffers or other processes' memory, and it frees a page only when the page's last key is gone.
//! The ceiling therefore has a lower bound, so that the dataset is never emptied.

const FULL_PERCENT: u64 = 90;
pub(crate) const OVERFULL_PERCENT: u64 = 94;
pub(super) const TIGHT_PERCENT: u64 = 85;
/// The average page utilization under steady eviction. The allocator reuses a page once an eighth of it is free, so
/// utilization cycles between 87.5% and 100%.
const STEADY_FILL_PERCENT: u64 = 94;
/// The percentage of the limit that is always available to keys, regardless of other usage.
const MIN_ROOM_PERCENT: u64 = 25;
/// The lowest ceiling that fragmentation can cause, as a percentage of the memory available to keys. At this level,
/// pages are sparse enough for defragmentation to free some.
const FLOOR_PERCENT: u64 = 80;
/// How far usage may dip below the ceiling without lowering it, as a percentage of the limit. Small dips are normal,
/// because eviction frees whole keys and buffer sizes fluctuate.
const SLACK_PERCENT: u64 = 2;

pub(crate) fn percent_of(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}

/// How close resident memory is to a cgroup's limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum MemoryPressure {
    Low,
    /// Memory is running low, so defragmentation must keep up with writes.
    Tight,
    /// An OOM kill is imminent. Commands must wait until memory has been freed.
    Overfull,
}

/// Memory usage within one cgroup limit, excluding temporary memory for snapshots, lagging replicas and the cluster
/// bus.
#[derive(Clone, Copy, Debug)]
pub(super) struct CgroupMemory {
    pub limit_bytes: u64,
    /// The memory that eviction cannot free, used by other processes, the kernel, tmpfs files, buffers and scripts.
    pub fixed_bytes: u64,
    /// The process's used memory that is not part of `fixed_bytes`.
    pub used_bytes: u64,
    /// The physical memory that `used_bytes` takes.
    pub resident_bytes: u64,
}

impl CgroupMemory {
    pub(crate) fn pressure(&self) -> MemoryPressure {
        match self.resident_bytes {
            bytes if bytes > self.room_bytes(OVERFULL_PERCENT) => MemoryPressure::Overfull,
            bytes if bytes > self.room_bytes(TIGHT_PERCENT) => MemoryPressure::Tight,
            _ => MemoryPressure::Low,
        }
    }

    /// Returns how many bytes of physical memory are available to keys if the cgroup may be filled to `percent` of its
    /// limit.
    fn room_bytes(&self, percent: u64) -> u64 {
        let left = percent_of(self.limit_bytes, percent).saturating_sub(self.fixed_bytes);
        left.max(percent_of(self.limit_bytes, MIN_ROOM_PERCENT))
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.resident_bytes > self.room_bytes(FULL_PERCENT) / 2
    }

    /// Returns the ceiling for `used_bytes`. `last_bytes` is the previous ceiling.
    ///
    /// `overfull_used_bytes` is the value of `used_bytes` when the cgroup became overfull. Eviction lowers `used_bytes`
    /// immediately, but resident memory falls only after defragmentation. Subtracting the resident excess from the
    /// current `used_bytes` would therefore evict more keys on every call, so it is subtracted from this fixed baseline
    /// instead.
    pub(super) fn ceiling_bytes(&self, last_bytes: u64, overfull_used_bytes: Option<u64>) -> u64 {
        let room = self.room_bytes(FULL_PERCENT);
        let with_gaps = self.used_bytes.min(self.resident_bytes) / STEADY_FILL_PERCENT * 100;
        let growth = percent_of(room.saturating_sub(with_gaps.max(self.resident_bytes)), STEADY_FILL_PERCENT);
        let excess = self.resident_bytes.saturating_sub(self.room_bytes(OVERFULL_PERCENT));
        let kept = last_bytes.min(self.used_bytes + percent_of(self.limit_bytes, SLACK_PERCENT));
        let wanted = overfull_used_bytes
            .map_or(kept.max(self.used_bytes + growth), |bytes| bytes + growth)
            .saturating_sub(excess);
        // `wanted` is based on the current usage, which commands push slightly above the previous ceiling. Cap the
        // result, so that repeated overshoots cannot ratchet the ceiling up.
        let most =
            percent_of(room, STEADY_FILL_PERCENT) + self.used_bytes.saturating_sub(self.resident_bytes);
        wanted.min(most).max(percent_of(room, FLOOR_PERCENT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    fn ceiling_mb(fixed_mb: u64, used_mb: u64, resident_mb: u64) -> u64 {
        let (fixed_bytes, used_bytes, resident_bytes) = (fixed_mb * MB, used_mb * MB, resident_mb * MB);
        CgroupMemory { limit_bytes: 1000 * MB, fixed_bytes, used_bytes, resident_bytes }
            .ceiling_bytes(0, None)
            / MB
    }

    #[test]
    fn used_memory_grows_then_stays_then_shrinks() {
        assert!((845..=846).contains(&ceiling_mb(0, 300, 300)));
        assert!((751..=752).contains(&ceiling_mb(100, 300, 300)));
        assert_eq!([900, 940, 960].map(|resident_mb| ceiling_mb(0, 840, resident_mb)), [840, 840, 820]);
        assert_eq!(ceiling_mb(0, 870, 900), 846);
    }

    #[test]
    fn the_ceiling_of_a_full_group_follows_deletions_but_not_its_own_evictions() {
        let ceiling_mb = |used_mb| {
            let (used_bytes, resident_bytes) = (used_mb * MB, 920 * MB);
            let group = CgroupMemory { limit_bytes: 1000 * MB, fixed_bytes: 0, used_bytes, resident_bytes };
            group.ceiling_bytes(840 * MB, None) / MB
        };
        assert_eq!([839, 750].map(ceiling_mb), [840, 770]);
    }

    #[test]
    fn an_excess_is_evicted_once() {
        let evicted = CgroupMemory {
            limit_bytes: 1000 * MB,
            fixed_bytes: 0,
            used_bytes: 830 * MB,
            resident_bytes: 950 * MB,
        };
        assert_eq!(evicted.ceiling_bytes(840 * MB, Some(840 * MB)), 830 * MB);
    }

    #[test]
    fn memory_that_is_reserved_but_untouched_is_no_reason_to_evict() {
        assert!(ceiling_mb(0, 2000, 300) > 2000);
    }

    #[test]
    fn memory_that_eviction_cannot_free_leaves_a_part_of_the_keys() {
        for (fixed_mb, floor_mb) in [(0, 720), (400, 400), (950, 200), (5000, 200)] {
            let evicted =
                std::iter::successors(Some(800), |&used_mb| Some(ceiling_mb(fixed_mb, used_mb, 990)));
            assert_eq!(evicted.take(100).last(), Some(floor_mb));
        }
    }
}
