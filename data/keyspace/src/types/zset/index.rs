//! The member index of a large sorted set: a hash table that maps each member's hash to the ID of the tree leaf
//! containing that member. The members themselves are stored only in the leaves.
//!
//! It uses linear hashing, like [`crate::table`]: it grows by one bucket at a time, so an insertion is never
//! slow. If two members have the same hash, both entries are candidates, and their leaves must be searched.
//!
//! ```text
//!  entry    │ hash: upper 32 bits │ leaf: lower 32 bits │       never 0: leaves are numbered from 1
//!  bucket   │ entry │ entry │ entry │ entry │ entry │ entry │ entry │ overflow │      one cache line
//! ```

use crate::defragmenter::Defragmenter;
use crate::linear::{bucket_of, depth_of, reversed};
use crate::prefetch::prefetch;
use crate::types::segments::SegmentedVec;

/// The 1-based ID of a leaf.
pub(super) type LeafId = u32;

const BUCKET_CAPACITY: usize = 7;
/// A bucket is split when the mean number of entries per bucket would exceed this limit.
const MAX_LOAD: usize = 5;
/// Two buckets are merged when the mean number of entries per bucket would stay within this limit.
const MIN_LOAD: usize = 4;
/// Number of buckets per segment, the unit of copy-on-write during a snapshot. A segment fills one page.
const SEGMENT: usize = 64;
/// The width in bits of a scan position, which is a hash with its bits reversed.
const POSITION_BITS: u32 = 32;

#[repr(align(64))]
#[derive(Clone, Default, Debug)]
struct Bucket {
    /// The entries, followed by zeros.
    entries: [u64; BUCKET_CAPACITY],
    overflow: Option<Box<Bucket>>,
}

const _: () = assert!(size_of::<Bucket>() == 64);

#[derive(Clone, Default, Debug)]
pub(super) struct MemberIndex {
    buckets: SegmentedVec<Bucket, SEGMENT>,
    len: usize,
    overflows: usize,
}

fn entry(hash: u32, leaf: LeafId) -> u64 {
    u64::from(hash) << 32 | u64::from(leaf)
}

fn hash_of(entry: u64) -> u32 {
    (entry >> 32) as u32
}

fn leaf_of(entry: u64) -> LeafId {
    entry as u32
}

impl Bucket {
    fn chain(&self) -> impl Iterator<Item = &Bucket> {
        std::iter::successors(Some(self), |bucket| bucket.overflow.as_deref())
    }

    /// Returns the entries of the bucket and its overflow buckets.
    fn all(&self) -> impl Iterator<Item = u64> + '_ {
        self.chain().flat_map(|bucket| bucket.entries).filter(|&entry| entry != 0)
    }

    /// Returns a bitmask of the entries that have this hash. Branch-free, to avoid mispredictions.
    fn places_of(&self, hash: u32) -> u32 {
        let has_hash = |held: u64| u32::from(held.wrapping_sub(entry(hash, 1)) < LeafId::MAX.into());
        self.entries.iter().rev().fold(0, |places, &held| 2 * places + has_hash(held))
    }

    /// Adds an entry. Returns `true` if this needed another overflow bucket.
    fn push(&mut self, entry: u64) -> bool {
        if let Some(place) = self.entries.iter_mut().find(|place| **place == 0) {
            *place = entry;
            return false;
        }
        match &mut self.overflow {
            Some(overflow) => overflow.push(entry),
            None => {
                let mut overflow = Box::<Bucket>::default();
                overflow.entries[0] = entry;
                self.overflow = Some(overflow);
                true
            }
        }
    }

    /// Removes the last entry of the chain. If that empties an overflow bucket, frees the bucket and increments
    /// `freed`.
    fn pop(&mut self, freed: &mut usize) -> Option<u64> {
        if let Some(overflow) = &mut self.overflow {
            let popped = overflow.pop(freed);
            if overflow.entries[0] == 0 {
                self.overflow = None;
                *freed += 1;
            }
            return popped;
        }
        let last = self.entries.iter_mut().rev().find(|place| **place != 0)?;
        Some(std::mem::take(last))
    }

    fn replace(&mut self, old: u64, new: u64) -> bool {
        match self.entries.iter_mut().find(|place| **place == old) {
            Some(place) => {
                *place = new;
                true
            }
            None => self.overflow.as_mut().is_some_and(|overflow| overflow.replace(old, new)),
        }
    }
}

impl MemberIndex {
    pub(super) fn memory_bytes(&self) -> usize {
        self.buckets.memory_bytes() + self.overflows * size_of::<Bucket>()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.buckets.unshared_bytes(|bucket| (bucket.chain().count() - 1) * size_of::<Bucket>())
    }

    fn bucket_count(&self) -> usize {
        self.buckets.len()
    }

    #[inline]
    fn bucket(&self, index: usize) -> &Bucket {
        &self.buckets[index]
    }

    fn bucket_mut(&mut self, index: usize) -> &mut Bucket {
        self.buckets.get_mut(index)
    }

    /// Returns the bucket index for a hash. The index is the hash's low bits, with one bit fewer if that bucket does
    /// not exist yet.
    #[inline]
    fn index_of(&self, hash: u32) -> usize {
        bucket_of(hash as usize, self.bucket_count())
    }

    /// Prefetches the bucket for a hash.
    #[inline]
    pub(super) fn prefetch(&self, hash: u32) {
        if !self.buckets.is_empty() {
            prefetch(self.bucket(self.index_of(hash)));
        }
    }

    /// Returns the leaves that can contain a member with this hash.
    pub(super) fn find(&self, hash: u32) -> impl Iterator<Item = LeafId> + '_ {
        let mut bucket = (!self.buckets.is_empty()).then(|| self.bucket(self.index_of(hash)));
        let mut places = bucket.map_or(0, |bucket| bucket.places_of(hash));
        std::iter::from_fn(move || {
            while places == 0 {
                bucket = bucket?.overflow.as_deref();
                places = bucket?.places_of(hash);
            }
            let place = places.trailing_zeros() as usize;
            places &= places - 1;
            Some(leaf_of(bucket?.entries[place]))
        })
    }

    pub(super) fn insert(&mut self, hash: u32, leaf: LeafId) {
        if self.buckets.is_empty() {
            self.buckets.push(Bucket::default());
        } else if self.len >= self.bucket_count() * MAX_LOAD {
            self.split();
        }
        self.place(entry(hash, leaf));
        self.len += 1;
    }

    /// Removes an entry, which must exist.
    pub(super) fn remove(&mut self, hash: u32, leaf: LeafId) {
        let index = self.index_of(hash);
        let mut freed = 0;
        let bucket = self.bucket_mut(index);
        // Overwrite the removed entry with the chain's last entry, so that no gap remains.
        if let Some(last) = bucket.pop(&mut freed)
            && last != entry(hash, leaf)
        {
            let replaced = bucket.replace(entry(hash, leaf), last);
            debug_assert!(replaced, "the entry does not exist");
        }
        self.overflows -= freed;
        self.len -= 1;
        if self.len == 0 {
            self.buckets = SegmentedVec::default();
        } else if self.len <= (self.bucket_count() - 1) * MIN_LOAD {
            self.merge();
        }
    }

    /// Updates the entry of a member that has moved to another leaf.
    pub(super) fn repoint(&mut self, hash: u32, from: LeafId, to: LeafId) {
        let index = self.index_of(hash);
        let replaced = self.bucket_mut(index).replace(entry(hash, from), entry(hash, to));
        debug_assert!(replaced, "the entry does not exist");
    }

    /// Visits the entries of one bucket, and returns the next cursor, or 0 at the end. An entry that exists
    /// from the first to the last call is visited at least once.
    pub(super) fn scan(&self, cursor: u64, mut visit: impl FnMut(u32, LeafId)) -> u64 {
        if self.buckets.is_empty() {
            return 0;
        }
        let position = reversed(cursor, POSITION_BITS);
        let index = self.index_of(cursor as u32);
        // After a merge, the cursor can be in the middle of a bucket's interval.
        let is_whole = cursor == index as u64;
        for bucket in self.bucket(index).chain() {
            for &entry in bucket.entries.iter().take_while(|&&entry| entry != 0) {
                if is_whole || u64::from(hash_of(entry).reverse_bits()) >= position {
                    visit(hash_of(entry), leaf_of(entry));
                }
            }
        }
        self.cursor_after(cursor)
    }

    /// Prefetches the buckets for the next `calls` calls to [`MemberIndex::scan`].
    pub(super) fn prefetch_scan(&self, mut cursor: u64, calls: usize) {
        for _ in 0..calls.min(self.bucket_count()) {
            self.prefetch(cursor as u32);
            cursor = self.cursor_after(cursor);
        }
    }

    /// Returns the cursor of the next bucket in scan order. The hashes in a bucket share their low bits, so they form a
    /// contiguous interval when bit-reversed. A scan visits these intervals in ascending order.
    #[inline]
    fn cursor_after(&self, cursor: u64) -> u64 {
        let width = 1u64 << (POSITION_BITS - depth_of(self.index_of(cursor as u32), self.bucket_count()));
        reversed((reversed(cursor, POSITION_BITS) & !(width - 1)) + width, POSITION_BITS)
    }

    fn place(&mut self, entry: u64) {
        let index = self.index_of(hash_of(entry));
        let overflowed = self.bucket_mut(index).push(entry);
        self.overflows += usize::from(overflowed);
    }

    fn split(&mut self) {
        let count = self.bucket_count();
        let half = 1 << count.ilog2();
        self.buckets.push(Bucket::default());
        let taken = std::mem::take(self.bucket_mut(count - half));
        self.replace_all(&taken);
    }

    fn merge(&mut self) {
        let Some(taken) = self.buckets.pop() else { return };
        self.replace_all(&taken);
    }

    /// Reinserts the entries of a bucket that was taken out of the table.
    fn replace_all(&mut self, taken: &Bucket) {
        self.overflows -= taken.chain().count() - 1;
        taken.all().for_each(|entry| self.place(entry));
    }
}

impl MemberIndex {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.buckets.defragment(defragmenter, |mut bucket, defragmenter| {
            while let Some(overflow) = &mut bucket.overflow {
                bucket = defragmenter.boxed(overflow);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn scanned(index: &MemberIndex) -> BTreeMap<(u32, LeafId), usize> {
        let (mut seen, mut cursor) = (BTreeMap::new(), 0);
        loop {
            cursor = index.scan(cursor, |hash, leaf| *seen.entry((hash, leaf)).or_default() += 1);
            if cursor == 0 {
                return seen;
            }
        }
    }

    #[test]
    fn grows_and_shrinks_with_colliding_hashes() {
        let mut rng = fastrand::Rng::with_seed(5);
        let mut index = MemberIndex::default();
        let mut held: Vec<(u32, LeafId)> = Vec::new();
        for round in 0..20_000 {
            let growing = round < 8_000 || rng.u8(..4) == 0;
            if growing || held.is_empty() {
                let hash = if rng.bool() { rng.u32(..) } else { rng.u32(..64) * 0x0101_0101 };
                let leaf = rng.u32(1..500);
                index.insert(hash, leaf);
                held.push((hash, leaf));
            } else {
                let (hash, leaf) = held.swap_remove(rng.usize(..held.len()));
                index.remove(hash, leaf);
            }
            if round % 997 == 0 {
                for &(hash, leaf) in &held {
                    assert!(index.find(hash).any(|found| found == leaf));
                }
                let seen = scanned(&index);
                assert!(held.iter().all(|entry| seen.contains_key(entry)));
                assert_eq!(seen.values().sum::<usize>(), held.len());
                assert!(seen.keys().all(|entry| held.contains(entry)));
                let overflows: usize = index.buckets.iter().map(|bucket| bucket.chain().count() - 1).sum();
                assert_eq!(index.overflows, overflows);
            }
        }
        for (hash, leaf) in held {
            index.remove(hash, leaf);
        }
        assert_eq!(index.memory_bytes(), 0);
    }

    #[test]
    fn a_scan_visits_all_entries_despite_changes() {
        let mut rng = fastrand::Rng::with_seed(9);
        let mut index = MemberIndex::default();
        let steady: Vec<u32> = (0..3000).map(|_| rng.u32(..)).collect();
        steady.iter().for_each(|&hash| index.insert(hash, 1));
        let mut passing: Vec<u32> = Vec::new();
        let (mut seen, mut cursor, mut steps) = (std::collections::BTreeSet::new(), 0, 0);
        loop {
            cursor = index.scan(cursor, |hash, leaf| {
                if leaf == 1 {
                    seen.insert(hash);
                }
            });
            if cursor == 0 {
                break;
            }
            steps += 1;
            for _ in 0..40 {
                if steps % 200 < 100 {
                    passing.push(rng.u32(..));
                    index.insert(passing[passing.len() - 1], 2);
                } else if let Some(hash) = passing.pop() {
                    index.remove(hash, 2);
                }
            }
        }
        assert!(steady.iter().all(|hash| seen.contains(hash)));
    }
}
