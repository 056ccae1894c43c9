//! A hash table for many small records: the members of a large set, or the fields of a large hash.
//!
//! A change rewrites a whole [bucket](buckets), so large records are in buckets of their own. Otherwise, each change of
//! a counter could copy the document that happens to be beside it.

mod buckets;
mod builder;

pub(super) use buckets::Iter;
pub(super) use builder::Builder;

use crate::defragmenter::Defragmenter;
use crate::thin::SharedBytes;
use blocks::shrink::Freed;
use buckets::{BucketArray, MAX_BYTES, STEPS, ScanRange};

/// Records with more bytes are *large*: an insertion cannot add enough buckets to keep their mean size down.
const LARGE_BYTES: usize = STEPS * MAX_BYTES;

/// A table of records with `PARTS` parts. The first part is the key.
///
/// **Invariant:** a key is in only one of the arrays, and `large` is never empty.
#[derive(Clone, Default, Debug)]
pub(super) struct PackedTable<const PARTS: usize> {
    small: BucketArray<PARTS>,
    large: Option<Box<BucketArray<PARTS>>>,
    freed_bytes: Freed,
    /// Whether the records must stay in a table, however few they are, because a search index shares their blocks.
    pub(super) is_pinned: bool,
}

/// A record with a long key stays with the small ones. Otherwise, a scan would hash that key again for each of their
/// buckets, to find its position.
#[inline]
fn is_large(parts: &[&[u8]]) -> bool {
    parts.iter().map(|part| part.len()).sum::<usize>() > LARGE_BYTES && parts[0].len() <= LARGE_BYTES
}

// ---- Sizes -----------------------------------------------------------------------------------------------

impl<const PARTS: usize> PackedTable<PARTS> {
    #[inline]
    fn arrays(&self) -> impl Iterator<Item = &BucketArray<PARTS>> {
        std::iter::once(&self.small).chain(self.large.as_deref())
    }

    #[inline]
    fn sum(&self, of: impl Fn(&BucketArray<PARTS>) -> usize) -> usize {
        of(&self.small) + self.large.as_deref().map_or(0, of)
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.sum(BucketArray::len)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the records in bytes, including their tags.
    #[inline]
    pub(super) fn record_bytes(&self) -> usize {
        self.sum(BucketArray::record_bytes)
    }

    /// Returns whether enough has been removed for the owner to check if a compact encoding can replace the table.
    #[inline]
    pub(super) fn take_has_shrunk(&mut self) -> bool {
        self.freed_bytes.take_if_due(self.record_bytes()) && !self.is_pinned
    }

    /// Makes the next [`PackedTable::take_has_shrunk`] return true.
    pub(super) fn mark_as_shrunk(&mut self) {
        self.freed_bytes.add(self.record_bytes() + 1);
    }

    /// Returns the size of the table and its records in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.sum(BucketArray::memory_bytes) + self.large.as_deref().map_or(0, size_of_val)
    }

    /// Returns the memory usage in bytes, excluding segments and blocks shared with a clone of the table.
    pub(crate) fn unshared_bytes(&self) -> usize {
        self.sum(BucketArray::unshared_bytes) + self.large.as_deref().map_or(0, size_of_val)
    }

    /// Returns the number of allocations.
    pub(super) fn block_count(&self) -> usize {
        self.sum(BucketArray::block_count)
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl<const PARTS: usize> PackedTable<PARTS> {
    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Option<[&[u8]; PARTS]> {
        self.small.find(key).or_else(|| self.large.as_ref()?.find(key))
    }

    /// Returns one part of a record without copying it.
    pub(super) fn share(&self, key: &[u8], part: usize) -> Option<SharedBytes> {
        self.arrays().find_map(|array| array.share(key, part))
    }

    /// Prefetches the buckets for the given key hashes. Skips small tables, which are probably in the CPU cache
    /// already.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        const CACHED_BYTES: usize = 256 << 10;
        if self.record_bytes() > CACHED_BYTES {
            for hash in hashes {
                self.arrays().for_each(|array| array.prefetch(hash));
            }
        }
    }

    /// Returns all records, in the order of the buckets.
    pub(super) fn iter(&self) -> Iter<'_, PARTS> {
        self.small.iter_with(self.large.as_deref())
    }

    /// Visits the records of the bucket at `cursor`, and returns the next cursor. A scan begins with cursor
    /// 0, and ends when 0 is returned. A record that exists from the first to the last call is visited
    /// exactly once, even if it changes, and others are inserted and removed meanwhile.
    pub(super) fn scan(&self, cursor: u64, visit: impl FnMut([&[u8]; PARTS])) -> u64 {
        let span = self.span(cursor);
        self.scan_span(span, visit);
        span.next_cursor()
    }

    /// Returns the range of scan positions from `cursor` to the next end of a bucket.
    pub(super) fn span(&self, cursor: u64) -> ScanRange {
        let small = self.small.span(cursor);
        self.large.as_ref().map_or(small, |large| large.span(cursor).min(small))
    }

    /// Visits the records in a *span*, a range of scan positions.
    ///
    /// Requires: the span does not extend beyond the one that [`PackedTable::span`] returns for its start.
    pub(super) fn scan_span(&self, span: ScanRange, mut visit: impl FnMut([&[u8]; PARTS])) {
        self.arrays().for_each(|array| array.scan_span(span, &mut visit));
    }

    /// Returns the records of the buckets to which a hash belongs.
    pub(super) fn bucket_records(&self, hash: u64) -> impl Iterator<Item = [&[u8]; PARTS]> {
        self.arrays().flat_map(move |array| array.bucket_records(hash))
    }

    /// Returns a record chosen uniformly at random.
    pub(super) fn random(&self, rng: &mut fastrand::Rng) -> Option<[&[u8]; PARTS]> {
        let large = self.large.as_deref().filter(|large| rng.usize(..self.len()) < large.len());
        large.unwrap_or(&self.small).random(rng)
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl<const PARTS: usize> PackedTable<PARTS> {
    /// Inserts a record, or replaces the one with the same key. Returns `true` if it was inserted.
    #[inline]
    pub(super) fn insert(&mut self, parts: [&[u8]; PARTS]) -> bool {
        self.change(|table| {
            if is_large(&parts) {
                table.large.get_or_insert_default().insert(parts) && !table.small.remove(parts[0])
            } else {
                table.small.insert(parts) && !table.remove_large(parts[0])
            }
        })
    }

    /// Inserts the records in order. Returns how many were new.
    pub(super) fn insert_all<'a>(
        &mut self,
        records: impl DoubleEndedIterator<Item = [&'a [u8]; PARTS]> + Clone,
    ) -> usize {
        // A builder would copy large records twice.
        if !self.is_empty() || records.clone().any(|parts| is_large(&parts)) {
            return records.filter(|&parts| self.insert(parts)).count();
        }
        // It keeps the first of several records with one key.
        let mut builder = Builder::default();
        records.rev().for_each(|parts| builder.push(parts));
        self.small = builder.build().small;
        self.len()
    }

    /// Overwrites the last bytes of a record, if it exists.
    ///
    /// Requires: the bytes lie within the record's last part, and that part is not the key.
    pub(super) fn overwrite_end(&mut self, key: &[u8], bytes: &[u8]) {
        self.small.overwrite_end(key, bytes);
        self.large.iter_mut().for_each(|large| large.overwrite_end(key, bytes));
    }

    /// Removes a record. Returns `false` if it does not exist.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.change(|table| table.small.remove(key) || table.remove_large(key))
    }

    #[inline]
    fn remove_large(&mut self, key: &[u8]) -> bool {
        let Some(large) = &mut self.large else { return false };
        let has_removed = large.remove(key);
        self.large.take_if(|large| large.is_empty());
        has_removed
    }

    /// Applies a change, and counts the bytes that it frees.
    #[inline]
    fn change(&mut self, change: impl FnOnce(&mut Self) -> bool) -> bool {
        let old_bytes = self.record_bytes();
        let result = change(self);
        self.freed_bytes.add(old_bytes.saturating_sub(self.record_bytes()));
        result
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.small.defragment(defragmenter);
        if let Some(large) = &mut self.large {
            defragmenter.boxed(large).defragment(defragmenter);
        }
    }
}
