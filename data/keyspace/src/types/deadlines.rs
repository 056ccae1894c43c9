//! `ExpiryIndex`: an index of a hash table's items, ordered by expiry time.
//!
//! It indexes the fields of a large Redis hash, and the keys in a slot that have expiring fields. Item names are not
//! stored: a deadline holds the low bits of the name's hash code, which identify the bucket that contains the item.

use super::ordered::OrderedMap;
use crate::defragmenter::Defragmenter;
use crate::hash::hash;

/// An item's expiry time, and the hash bits that locate its bucket. Several items can have equal `ExpiryIndexEntry`s, though
/// this is rare.
///
/// Deadlines in the same millisecond sort by `hash`, so its high bits determine the order in which items are removed,
/// whereas its low bits select the bucket. When many items expire together, the remaining ones therefore stay evenly
/// spread over the buckets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(C, packed(4))]
pub(crate) struct ExpiryIndexEntry {
    at_ms: i64,
    hash: u32,
}

impl ExpiryIndexEntry {
    pub(crate) fn new(at_ms: i64, name: &[u8]) -> ExpiryIndexEntry {
        ExpiryIndexEntry { at_ms, hash: hash(name) as u32 }
    }

    pub(crate) fn at_ms(self) -> i64 {
        self.at_ms
    }

    /// Returns the bits of the name's hash that select its bucket.
    pub(crate) fn bucket_hash(self) -> u64 {
        u64::from(self.hash)
    }

    /// Returns whether this deadline matches an item's expiry and name.
    pub(crate) fn is_of(self, at_ms: i64, name: &[u8]) -> bool {
        at_ms == self.at_ms() && self == ExpiryIndexEntry::new(at_ms, name)
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct ExpiryIndex(OrderedMap<ExpiryIndexEntry>);

impl ExpiryIndex {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn first(&self) -> Option<ExpiryIndexEntry> {
        self.0.first_key()
    }

    /// Returns the number of deadlines earlier than `ms`.
    pub(crate) fn count_before(&self, ms: i64) -> usize {
        self.0.rank(ExpiryIndexEntry { at_ms: ms, hash: 0 })
    }

    /// Returns the distinct deadlines in order, starting at rank `skipped`.
    pub(crate) fn distinct_from(&self, skipped: usize) -> impl Iterator<Item = ExpiryIndexEntry> {
        let mut previous = None;
        let all = self.0.iter_from_rank(skipped).map(|(deadline, ())| deadline);
        all.filter(move |&deadline| previous.replace(deadline) != Some(deadline))
    }

    /// Returns the deadline at `rank`, and the number of equal deadlines that precede it.
    pub(crate) fn at_rank(&self, rank: usize) -> Option<(ExpiryIndexEntry, usize)> {
        let (deadline, ()) = self.0.iter_from_rank(rank).next()?;
        Some((deadline, rank - self.0.rank(deadline)))
    }

    /// Updates an item's expiry. `None` means that the item has no expiry or does not exist.
    pub(crate) fn change(&mut self, name: &[u8], old_ms: Option<i64>, new_ms: Option<i64>) {
        if old_ms == new_ms {
            return;
        }
        if let Some(old_ms) = old_ms {
            let removed = self.0.remove(ExpiryIndexEntry::new(old_ms, name));
            debug_assert!(removed.is_some(), "an expiry has changed without its deadline");
        }
        if let Some(new_ms) = new_ms {
            self.0.add(ExpiryIndexEntry::new(new_ms, name), ());
        }
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    pub(crate) fn unshared_bytes(&self) -> usize {
        self.0.unshared_bytes()
    }

    /// Returns the approximate number of allocations.
    pub(crate) fn free_effort(&self) -> usize {
        2 * self.0.node_count()
    }

    /// Moves the index's nodes out of sparsely used memory pages.
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.0.defragment(defragmenter);
    }
}
