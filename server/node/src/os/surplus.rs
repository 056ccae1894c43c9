//! Decides when free memory is returned to the operating system.

/// Decides when to call [`purge`](super::memory::purge).
#[derive(Default)]
pub struct Surplus {
    /// The part of the free memory that was left after the last purge, because there is used memory on the same pages.
    fixed_bytes: u64,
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
            (self.fixed_bytes, self.was_large) = (free_bytes, false);
            return false;
        }
        self.fixed_bytes = self.fixed_bytes.min(free_bytes);
        let is_large = free_bytes - self.fixed_bytes > Self::MIN_BYTES.max(used_bytes / Self::MIN_FRACTION);
        let is_due = std::mem::replace(&mut self.was_large, is_large) && is_large;
        // The purge may end before the next call.
        self.was_purging = is_due;
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
