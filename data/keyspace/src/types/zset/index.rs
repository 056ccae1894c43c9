//! The member index of a large sorted set: a hash table that maps each member's hash to the ID of the tree leaf
//! containing that member. The members themselves are stored only in the leaves.
//!
//! It uses linear hashing, like [`crate::table`]: it grows by one bucket at a time, so an insertion is never
//! slow. If two members have the same hash, both entries are candidates, and their leaves must be searched.
//!
//! ```text
//!  hash     │ rest of the hash │ bucket │ 00 │      32 bits
//!  entry    │ rest of the hash │ leaf ID     │      never 0: leaves are numbered from 1
//!  bucket   │ 14 entries │ overflow │               one cache line
//! ```
//!
//! An entry needs no room for the bits that select its bucket, so the leaf ID takes their place. Both grow with the size
//! of the set.
//!
//! **Invariant:** there are more than half as many buckets as leaf IDs, so that each ID fits.

use super::matches::Matches;
use crate::defragmenter::Defragmenter;
use crate::linear::{bucket_of, depth_of, reversed};
use crate::prefetch::prefetch;
use crate::types::segments::SegmentedVec;

/// The 1-based ID of a leaf.
pub(super) type LeafId = u32;

const BUCKET_CAPACITY: usize = 14;
/// The highest mean number of entries per bucket.
pub(super) const LOAD: usize = 11;
/// Two buckets are merged if the table then has room for one bucket of entries, and `1 / MERGE_ROOM` of all entries.
const MERGE_ROOM: usize = 64;
/// Number of buckets per segment, the unit of copy-on-write during a snapshot. A segment fills one page.
const SEGMENT: usize = 64;
/// The number of zeros at the low end of a hash.
const SPARE_BITS: u32 = 2;
/// The width in bits of a hash, and of a scan position, which is a hash with its bits reversed.
const HASH_BITS: u32 = u32::BITS - SPARE_BITS;

/// The hash of a member.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct MemberHash(u32);

impl MemberHash {
    #[inline]
    pub(super) fn of(member: &[u8]) -> MemberHash {
        MemberHash((crate::hash::hash(member) as u32) << SPARE_BITS)
    }

    /// Returns the bits that a leaf stores.
    #[inline]
    pub(super) fn tag(self) -> u8 {
        self.0.to_be_bytes()[0]
    }

    #[inline]
    fn bits(self) -> usize {
        (self.0 >> SPARE_BITS) as usize
    }
}

#[repr(align(64))]
#[derive(Clone, Default, Debug)]
struct Bucket {
    /// The entries, followed by zeros. A bucket with an overflow bucket is full, and an overflow bucket is not empty.
    entries: [u32; BUCKET_CAPACITY],
    overflow: Option<Box<Bucket>>,
}

const _: () = assert!(size_of::<Bucket>() == 64);

impl Bucket {
    fn chain(&self) -> impl Iterator<Item = &Bucket> {
        std::iter::successors(Some(self), |bucket| bucket.overflow.as_deref())
    }

    #[inline]
    fn position(&self, entry: u32) -> Option<usize> {
        Matches::of(&self.entries, |held| held == entry).next()
    }

    #[inline]
    fn len(&self) -> usize {
        self.position(0).unwrap_or(BUCKET_CAPACITY)
    }

    /// Visits the entries of the bucket and its overflow buckets.
    #[inline]
    fn for_each(&self, mut visit: impl FnMut(u32)) {
        for bucket in self.chain() {
            bucket.entries[..bucket.len()].iter().copied().for_each(&mut visit);
        }
    }

    /// Adds an entry. If that needs another overflow bucket, increments `overflows`.
    #[inline]
    fn push(&mut self, entry: u32, overflows: &mut usize) {
        let mut bucket = self;
        loop {
            if let Some(free) = bucket.position(0) {
                bucket.entries[free] = entry;
                return;
            }
            bucket = bucket.overflow.get_or_insert_with(|| {
                *overflows += 1;
                Box::default()
            });
        }
    }

    /// Returns a function that adds entries. It is faster than [`Bucket::push`] for several, because searching a bucket
    /// right after a change stalls the processor.
    #[inline]
    fn appender(&mut self) -> impl FnMut(u32, &mut usize) {
        let mut last = self;
        while let Some(ref mut next) = last.overflow {
            last = next;
        }
        let (mut len, mut last) = (last.len(), Some(last));
        move |entry, overflows| {
            let mut bucket = last.take().expect("put back by each call");
            if len == BUCKET_CAPACITY {
                (bucket, len) = (bucket.overflow.insert(Box::default()), 0);
                *overflows += 1;
            }
            bucket.entries[len] = entry;
            (last, len) = (Some(bucket), len + 1);
        }
    }

    /// Removes the last entry of the chain. If that empties an overflow bucket, frees the bucket and decrements
    /// `overflows`.
    #[inline]
    fn pop(&mut self, overflows: &mut usize) -> u32 {
        let mut bucket = self;
        while bucket.overflow.as_ref().is_some_and(|next| next.entries[1] != 0) {
            bucket = bucket.overflow.as_mut().expect("checked above");
        }
        match bucket.overflow.take() {
            Some(last) => {
                *overflows -= 1;
                last.entries[0]
            }
            None => std::mem::take(&mut bucket.entries[bucket.len() - 1]),
        }
    }

    /// Removes an entry, which must exist. The last entry of the chain fills the gap.
    #[inline]
    fn remove(&mut self, entry: u32, overflows: &mut usize) {
        let position = self.position(entry);
        let last = self.pop(overflows);
        match position {
            _ if last == entry => {}
            Some(position) => self.entries[position] = last,
            None => self.replace(entry, last),
        }
    }

    /// Replaces an entry, which must exist.
    #[inline]
    fn replace(&mut self, old: u32, new: u32) {
        let mut bucket = self;
        loop {
            if let Some(position) = bucket.position(old) {
                bucket.entries[position] = new;
                return;
            }
            bucket = bucket.overflow.as_mut().expect("each member has an entry");
        }
    }
}

/// A bucket's index, and the layout of its entries.
#[derive(Clone, Copy)]
struct Home {
    index: usize,
    /// The bits of an entry that hold the leaf ID.
    id_mask: u32,
}

impl Home {
    #[inline]
    fn entry(self, hash: MemberHash, leaf: LeafId) -> u32 {
        debug_assert!(leaf <= self.id_mask);
        hash.0 & !self.id_mask | leaf
    }

    #[inline]
    fn parse(self, entry: u32) -> (MemberHash, LeafId) {
        (MemberHash(entry & !self.id_mask | (self.index as u32) << SPARE_BITS), entry & self.id_mask)
    }
}

/// Returns the number of buckets for `len` entries with leaf IDs up to `last_id`.
#[inline]
fn buckets_for(len: usize, last_id: LeafId) -> usize {
    len.div_ceil(LOAD).max(last_id as usize / 2 + 1).min(1 << HASH_BITS)
}

/// Has no buckets if it is empty, and then allows only lookups and [`MemberIndex::grow_for`].
#[derive(Clone, Default, Debug)]
pub(super) struct MemberIndex {
    buckets: SegmentedVec<Bucket, SEGMENT>,
    overflows: usize,
}

impl MemberIndex {
    /// Creates an empty index with room for `len` entries with leaf IDs up to `last_id`.
    pub(super) fn with_capacity(len: usize, last_id: LeafId) -> MemberIndex {
        MemberIndex { buckets: SegmentedVec::of_defaults(buckets_for(len, last_id)), overflows: 0 }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.buckets.memory_bytes() + self.overflows * size_of::<Bucket>()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.buckets.unshared_bytes(|bucket| (bucket.chain().count() - 1) * size_of::<Bucket>())
    }

    /// Returns the bucket for the low bits of a hash.
    #[inline]
    fn home(&self, bits: usize) -> Home {
        let index = bucket_of(bits, self.buckets.len());
        Home { index, id_mask: u32::MAX >> (HASH_BITS - depth_of(index, self.buckets.len())) }
    }

    /// Prefetches the bucket for a hash.
    #[inline]
    pub(super) fn prefetch(&self, hash: MemberHash) {
        if !self.buckets.is_empty() {
            prefetch(&self.buckets[self.home(hash.bits()).index]);
        }
    }

    /// Prefetches the first overflow bucket for a hash, if there is one.
    #[inline]
    pub(super) fn prefetch_overflow(&self, hash: MemberHash) {
        let bucket = &self.buckets[self.home(hash.bits()).index];
        prefetch(bucket.overflow.as_deref().unwrap_or(bucket));
    }

    /// Calls `visit` for the leaves that can contain a member with this hash, until it returns a result.
    #[inline]
    pub(super) fn find<R>(&self, hash: MemberHash, mut visit: impl FnMut(LeafId) -> Option<R>) -> Option<R> {
        if self.buckets.is_empty() {
            return None;
        }
        let home = self.home(hash.bits());
        let lowest = home.entry(hash, 1);
        let mut bucket = &self.buckets[home.index];
        loop {
            for position in Matches::of(&bucket.entries, |held| held.wrapping_sub(lowest) < home.id_mask) {
                if let Some(result) = visit(bucket.entries[position] & home.id_mask) {
                    return Some(result);
                }
            }
            bucket = bucket.overflow.as_deref()?;
        }
    }

    /// Requires: the index has [grown](MemberIndex::grow_for) for this entry.
    #[inline]
    pub(super) fn insert(&mut self, hash: MemberHash, leaf: LeafId) {
        let home = self.home(hash.bits());
        self.buckets.get_mut(home.index).push(home.entry(hash, leaf), &mut self.overflows);
    }

    /// Removes an entry, which must exist.
    #[inline]
    pub(super) fn remove(&mut self, hash: MemberHash, leaf: LeafId) {
        let home = self.home(hash.bits());
        self.buckets.get_mut(home.index).remove(home.entry(hash, leaf), &mut self.overflows);
    }

    /// Updates the entry of a member that has moved to another leaf.
    #[inline]
    pub(super) fn repoint(&mut self, hash: MemberHash, from: LeafId, to: LeafId) {
        let home = self.home(hash.bits());
        self.buckets.get_mut(home.index).replace(home.entry(hash, from), home.entry(hash, to));
    }

    /// Adds buckets until there is room for `len` entries with leaf IDs up to `last_id`.
    #[inline]
    pub(super) fn grow_for(&mut self, len: usize, last_id: LeafId) {
        while self.buckets.len() < buckets_for(len, last_id) {
            self.split();
        }
    }

    /// Removes the buckets that `len` entries with leaf IDs up to `last_id` do not need.
    #[inline]
    pub(super) fn shrink_to(&mut self, len: usize, last_id: LeafId) {
        while self.buckets.len() > buckets_for(len + len / MERGE_ROOM + LOAD, last_id) {
            self.merge();
        }
    }

    fn split(&mut self) {
        let count = self.buckets.len();
        let Some(level) = count.checked_ilog2() else { return self.buckets.push(Bucket::default()) };
        let (index, bit) = (count - (1 << level), 1 << (level + SPARE_BITS));
        let taken = std::mem::take(self.buckets.get_mut(index));
        self.overflows -= taken.chain().count() - 1;
        let mut halves = [Bucket::default(), Bucket::default()];
        let mut appenders = halves.each_mut().map(Bucket::appender);
        taken.for_each(|entry| appenders[usize::from(entry & bit != 0)](entry & !bit, &mut self.overflows));
        drop(appenders);
        let [low, high] = halves;
        *self.buckets.get_mut(index) = low;
        self.buckets.push(high);
    }

    fn merge(&mut self) {
        let Some(taken) = self.buckets.pop() else { return };
        self.overflows -= taken.chain().count() - 1;
        let (count, level) = (self.buckets.len(), self.buckets.len().ilog2());
        let mut append = self.buckets.get_mut(count - (1 << level)).appender();
        taken.for_each(|entry| append(entry | 1 << (level + SPARE_BITS), &mut self.overflows));
    }

    /// Visits the entries of one bucket, and returns the next cursor, or 0 at the end. An entry that exists
    /// from the first to the last call is visited at least once.
    #[inline]
    pub(super) fn scan(&self, cursor: u64, mut visit: impl FnMut(MemberHash, LeafId)) -> u64 {
        if self.buckets.is_empty() {
            return 0;
        }
        let (home, position) = (self.home(cursor as usize), reversed(cursor, HASH_BITS));
        // After a merge, the cursor can be in the middle of a bucket's interval.
        let is_whole = cursor == home.index as u64;
        self.buckets[home.index].for_each(|entry| {
            let (hash, leaf) = home.parse(entry);
            if is_whole || reversed(hash.bits() as u64, HASH_BITS) >= position {
                visit(hash, leaf);
            }
        });
        self.cursor_after(cursor)
    }

    /// Prefetches the buckets for the next `calls` calls to [`MemberIndex::scan`].
    pub(super) fn prefetch_scan(&self, mut cursor: u64, calls: usize) {
        for _ in 0..calls.min(self.buckets.len()) {
            prefetch(&self.buckets[self.home(cursor as usize).index]);
            cursor = self.cursor_after(cursor);
        }
    }

    /// Returns the cursor of the next bucket in scan order. The hashes in a bucket share their low bits, so they form a
    /// contiguous interval when bit-reversed. A scan visits these intervals in ascending order.
    #[inline]
    fn cursor_after(&self, cursor: u64) -> u64 {
        let width = 1u64 << self.home(cursor as usize).id_mask.leading_zeros();
        reversed((reversed(cursor, HASH_BITS) & !(width - 1)) + width, HASH_BITS)
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.buckets.defragment(defragmenter, |mut bucket, defragmenter| {
            while let Some(overflow) = &mut bucket.overflow {
                bucket = defragmenter.boxed(overflow);
            }
        });
    }
}

#[cfg(test)]
impl MemberIndex {
    /// Checks all invariants, and returns the sorted entries as a scan finds them.
    pub(super) fn checked_entries(&self) -> Vec<(MemberHash, LeafId)> {
        let overflows: usize = self.buckets.iter().map(|bucket| bucket.chain().count() - 1).sum();
        assert_eq!(self.overflows, overflows);
        for bucket in self.buckets.iter().flat_map(Bucket::chain) {
            assert!(bucket.entries[bucket.len()..].iter().all(|&entry| entry == 0));
            assert!(
                bucket.overflow.as_ref().is_none_or(|next| bucket.len() == BUCKET_CAPACITY && next.len() > 0)
            );
        }
        let (mut entries, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = self.scan(cursor, |hash, leaf| entries.push((hash, leaf)));
            if cursor == 0 {
                entries.sort_unstable();
                return entries;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(bits: u32) -> MemberHash {
        MemberHash(bits << SPARE_BITS)
    }

    #[test]
    fn grows_and_shrinks_with_colliding_hashes() {
        const LAST_ID: LeafId = 511;
        let mut rng = fastrand::Rng::with_seed(5);
        let mut index = MemberIndex::default();
        let mut held: Vec<(MemberHash, LeafId)> = Vec::new();
        for round in 0..30_000 {
            let growing = round < 8_000 || rng.u8(..4) == 0;
            if growing || held.is_empty() {
                let hash = hash(if rng.bool() { rng.u32(..) } else { rng.u32(..64) * 0x0101_0101 });
                let leaf = rng.u32(1..=LAST_ID);
                held.push((hash, leaf));
                index.grow_for(held.len(), LAST_ID);
                index.insert(hash, leaf);
            } else {
                let (hash, leaf) = held.swap_remove(rng.usize(..held.len()));
                index.remove(hash, leaf);
                index.shrink_to(held.len(), LAST_ID);
            }
            if round % 997 == 0 {
                for &(hash, leaf) in &held {
                    assert!(index.find(hash, |found| (found == leaf).then_some(())).is_some());
                }
                held.sort_unstable();
                assert_eq!(index.checked_entries(), held);
            }
        }
        held.into_iter().for_each(|(hash, leaf)| index.remove(hash, leaf));
        index.shrink_to(0, 0);
        assert_eq!((index.buckets.len(), index.overflows), (1, 0));
    }

    #[test]
    fn a_scan_visits_all_entries_despite_changes() {
        let mut rng = fastrand::Rng::with_seed(9);
        let steady: Vec<_> = (0..6000).map(|_| hash(rng.u32(..))).collect();
        let mut index = MemberIndex::with_capacity(steady.len(), 2);
        steady.iter().for_each(|&hash| index.insert(hash, 1));
        let mut passing = Vec::new();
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
            for _ in 0..80 {
                if steps % 200 < 100 {
                    passing.push(hash(rng.u32(..)));
                    index.grow_for(steady.len() + passing.len(), 2);
                    index.insert(passing[passing.len() - 1], 2);
                } else if let Some(hash) = passing.pop() {
                    index.remove(hash, 2);
                    index.shrink_to(steady.len() + passing.len(), 2);
                }
            }
        }
        assert!(steady.iter().all(|hash| seen.contains(hash)));
    }
}
