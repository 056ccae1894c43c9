//! Decides when to *purge*: return free pages to the operating system. A purge reduces *waste*, which is resident
//! memory that is not in use.

use super::MemorySample;
use super::ceiling::MemoryPressure;
use super::passes::MemoryUsage;

/// Near a limit, purge whenever waste has grown by `1 / NEAR_LIMIT_FRACTION` of resident memory.
const NEAR_LIMIT_FRACTION: u64 = 64;
/// How long memory must stay free before a routine purge, so that short-lived buffers do not trigger one.
const MIN_WASTE_AGE_MS: i64 = 300;
/// The minimum amount of free memory that justifies a purge.
const MIN_BYTES: u64 = 4 << 20;
/// Free memory must also exceed `1 / MIN_FRACTION` of used memory.
const MIN_FRACTION: u64 = 16;

#[derive(Default)]
pub(super) struct PurgeSchedule {
    /// The minimum waste observed since the last [`MemoryDecision::Purge`](super::MemoryDecision::Purge).
    least_waste_bytes: u64,
    /// Free memory that the last purge could not release, because it shares pages with live allocations.
    fixed_bytes: u64,
    /// The used and the free memory when the last purge began.
    before_purge: (u64, u64),
    large_since_ms: Option<i64>,
    was_purging: bool,
}

impl PurgeSchedule {
    /// Returns whether free pages must be released immediately. Must be called for each sample.
    pub(crate) fn is_due_near_limit(
        &mut self,
        usage: MemoryUsage,
        pressure: MemoryPressure,
        is_purged: bool,
    ) -> bool {
        self.least_waste_bytes =
            usage.waste_bytes.min(if is_purged { u64::MAX } else { self.least_waste_bytes });
        pressure > MemoryPressure::Low
            && usage.waste_bytes - self.least_waste_bytes > usage.resident_bytes() / NEAR_LIMIT_FRACTION
    }

    /// Returns whether enough memory has been free for long enough to purge all threads.
    pub(super) fn is_due(&mut self, sample: &MemorySample) -> bool {
        let &MemorySample { used_bytes, resident_bytes, is_purging, now_ms, .. } = sample;
        let free_bytes = resident_bytes.saturating_sub(used_bytes);
        if std::mem::replace(&mut self.was_purging, is_purging) || is_purging {
            // A purge is running or has just ended, so estimate how much free memory it cannot release. Exclude memory
            // freed since the purge began, which a later purge may well release.
            let (used_before, free_before) = self.before_purge;
            let left_bytes = resident_bytes.saturating_sub(used_bytes.max(used_before)).min(free_before);
            // Growing usage can hide frees from that estimate: extending a large string reallocates it, and frees the
            // old block. In that case, count nothing as unreleasable.
            let has_grown = used_bytes > used_before + MIN_BYTES.max(used_bytes / MIN_FRACTION);
            self.fixed_bytes = if has_grown { 0 } else { left_bytes };
            self.large_since_ms = None;
            return false;
        }
        self.fixed_bytes = self.fixed_bytes.min(free_bytes);
        let is_large = free_bytes - self.fixed_bytes > MIN_BYTES.max(used_bytes / MIN_FRACTION);
        self.large_since_ms = self.large_since_ms.or(Some(now_ms)).filter(|_| is_large);
        let is_due = self.large_since_ms.is_some_and(|since_ms| now_ms - since_ms >= MIN_WASTE_AGE_MS);
        // Set this now, because the purge may finish before the next sample could show it running.
        self.was_purging = is_due;
        self.before_purge = (used_bytes, free_bytes);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a function that takes the used and the resident megabytes of one sample after the other.
    fn purges() -> impl FnMut(u64, u64, bool) -> bool {
        let (mut purges, mut now_ms) = (PurgeSchedule::default(), 0);
        move |used_mb, resident_mb, is_purging| {
            now_ms += MIN_WASTE_AGE_MS;
            let (used_bytes, resident_bytes) = (used_mb << 20, resident_mb << 20);
            purges.is_due(&MemorySample {
                used_bytes,
                resident_bytes,
                is_purging,
                now_ms,
                ..MemorySample::default()
            })
        }
    }

    #[test]
    fn memory_that_is_freed_during_a_purge_is_returned_by_the_next_one() {
        // The second dataset is also written during the purge.
        for (used_mb, resident_mb) in [(100, 200), (2, 10)] {
            let mut is_due = purges();
            assert!(!is_due(used_mb, resident_mb, false) && is_due(used_mb, resident_mb, false));
            assert_eq!([(); 3].map(|()| is_due(2, 102, false)), [false, false, true]);
        }
    }

    #[test]
    fn the_old_blocks_of_a_string_that_grows_during_a_purge_are_returned() {
        let mut is_due = purges();
        assert!(!is_due(40, 120, false) && is_due(40, 120, false));
        assert_eq!([(); 3].map(|()| is_due(80, 160, false)), [false, false, true]);
    }

    #[test]
    fn memory_is_returned_if_much_of_it_stays_free() {
        let mut is_due = purges();
        // A buffer that is free for a moment.
        assert!(!is_due(100, 105, false));
        assert!(!is_due(100, 200, false));
        assert!(!is_due(100, 105, false));
        assert!(!is_due(100, 200, false));
        assert!(is_due(100, 200, false));
        // 30 MB cannot be returned.
        assert!(!is_due(100, 200, true));
        assert!(!is_due(100, 130, false));
        assert!(!is_due(100, 135, false));
        assert!(!is_due(100, 135, false));
        assert!(!is_due(100, 150, false));
        assert!(is_due(100, 150, false));
        // Nothing could be returned.
        assert!(!is_due(100, 150, false));
        assert!(!is_due(100, 150, false));
        assert!(!is_due(100, 150, false));
    }
}
