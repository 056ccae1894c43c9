//! Decides when free memory is returned to the operating system.

/// Decides when to call [`purge`](super::memory::purge).
#[derive(Default)]
pub struct Surplus {
    /// The part of the free memory that was left after the last purge, because there is used memory on the same pages.
    fixed_bytes: u64,
    /// The used and the free memory when the last purge began.
    before_purge: (u64, u64),
    was_large: bool,
    was_purging: bool,
}

impl Surplus {
    /// Less free memory is not worth a purge.
    const MIN_BYTES: u64 = 4 << 20;
    /// So is less than this fraction of the used memory.
    const MIN_FRACTION: u64 = 16;

    /// Must be called regularly. Returns whether there was much free memory at this call and the last one, because short-lived
    /// buffers should not be returned each time. The caller must then purge.
    pub fn is_due(&mut self, used_bytes: u64, resident_bytes: u64, is_purging: bool) -> bool {
        let free_bytes = resident_bytes.saturating_sub(used_bytes);
        if std::mem::replace(&mut self.was_purging, is_purging) || is_purging {
            // The purge may have missed what was freed after it began.
            let (used_before, free_before) = self.before_purge;
            self.fixed_bytes = resident_bytes.saturating_sub(used_bytes.max(used_before)).min(free_before);
            self.was_large = false;
            return false;
        }
        self.fixed_bytes = self.fixed_bytes.min(free_bytes);
        let is_large = free_bytes - self.fixed_bytes > Self::MIN_BYTES.max(used_bytes / Self::MIN_FRACTION);
        let is_due = std::mem::replace(&mut self.was_large, is_large) && is_large;
        // The purge may end before the next call.
        self.was_purging = is_due;
        self.before_purge = (used_bytes, free_bytes);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_that_is_freed_during_a_purge_is_returned_by_the_next_one() {
        // The second dataset is also written during the purge.
        for (used_mb, resident_mb) in [(100, 200), (2, 10)] {
            let mut surplus = Surplus::default();
            let mut is_due = |used: u64, resident: u64| surplus.is_due(used << 20, resident << 20, false);
            assert!(!is_due(used_mb, resident_mb) && is_due(used_mb, resident_mb));
            assert_eq!([(); 3].map(|()| is_due(2, 102)), [false, false, true]);
        }
    }

    #[test]
    fn memory_is_returned_if_much_of_it_stays_free() {
        const MB: u64 = 1 << 20;
        let mut surplus = Surplus::default();
        let mut is_due = |used, resident, is_purging| surplus.is_due(used * MB, resident * MB, is_purging);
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
