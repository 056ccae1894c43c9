//! `Table`: a hash table for pointer-sized items that resizes incrementally, without pauses.
//!
//! **Linear hashing.** The table resizes by one bucket at a time: an insertion splits a bucket if the load factor is
//! too high, and a removal merges two buckets if it is too low. An insertion never rehashes more than one bucket,
//! however large the table is, and there is no second table to search during a resize.
//!
//! ```text
//!  bucket, 64 bytes       ┌────────────────┬────────┬────────┬─ … ─┬────────┬──────────┐
//!  (one cache line)       │ 6 fingerprints │ item 0 │ item 1 │     │ item 5 │ overflow │──▶ another bucket
//!                         └────────────────┴────────┴────────┴─ … ─┴────────┴──────────┘
//!  buckets                first: one Vec, grown by up to a quarter, up to 1024 buckets; then segments of 64
//! ```
//!
//! With `n` buckets and `level = floor(log2 n)`, the low `level + 1` bits of a hash select its bucket. If that bucket
//! does not exist yet, the low `level` bits are used instead. A bucket therefore covers *all* hashes that end in a
//! given bit pattern. When their bits are reversed, these hashes form a contiguous interval. The cursor of
//! [`Table::scan`] is a *position* in this bit-reversed order:
//!
//! ```text
//!  hashes, bits reversed   0                                                2^48
//!  n = 4                   │   00   │   10   │   01   │   11   │
//!  n = 5                   │000│100 │   10   │   01   │   11   │   a split halves an interval,
//!                                                                 a merge joins the halves
//! ```
//!
//! A scan visits the intervals from left to right. Splits and merges do not change the position of a hash, so
//! an item that exists during the whole scan is visited exactly once.
//!
//! The last word of a bucket points to its overflow bucket. That word could hold a seventh item when there is no
//! overflow, but this would require unsafe code.

use crate::linear::{bucket_of, depth_of};
use blocks::shrink::Buffer;
use std::mem;
use std::ops::Range;

use crate::defragmenter::Defragmenter;
use crate::hash::hash;
use crate::prefetch::{PrefetchAddress, prefetch, prefetch_all};

/// An item of a table. `Option<Self>` must be pointer-sized, so that a bucket fits in a cache line.
pub trait TableItem {
    fn key(&self) -> &[u8];

    /// Prefetches the memory of the item.
    fn prefetch(&self) {}
}

/// The maximum number of items in a bucket. The space for one item is called a *lane*.
const BUCKET_CAPACITY: usize = 6;
/// The mean number of items per bucket above which an insertion splits a bucket. A lower value leaves buckets
/// underfilled, and a higher one needs more overflow buckets. Between 4½ and 5½, the memory per item hardly changes.
const MAX_LOAD: usize = 5;
/// The mean number of items per bucket below which a removal merges two buckets. It is well below [`MAX_LOAD`], so that
/// small fluctuations in size do not cause repeated splits and merges.
const MIN_LOAD: usize = 3;
/// The maximum number of buckets in the first segment, kept small so that reallocating the segment is fast.
const FIRST: usize = 1024;
/// The number of buckets in each segment after the first. Such a segment takes 4 KiB, which allocators align without
/// waste.
const SEGMENT: usize = 64;
/// The number of buckets whose items are prefetched together.
const PREFETCHED: usize = 32;
/// The number of bits of a hash that determine its position in a scan.
pub(crate) const POSITION_BITS: u32 = 48;
/// One past the last scan position.
pub(crate) const END: u64 = 1 << POSITION_BITS;
/// A mask with the lowest bit of each lane's fingerprint byte set.
const LANES: u64 = 0x0000_0101_0101_0101;

/// A hash table. An empty table does not allocate. `root` is not boxed, which saves a cache miss per lookup.
pub struct Table<T> {
    root: TableInner<T>,
}

const _: () = assert!(size_of::<Table<Box<u8>>>() == 40);
const _: () = assert!(size_of::<Bucket<Box<u8>>>() == 64);
const _: () = assert!(FIRST.is_multiple_of(PREFETCHED) && SEGMENT.is_multiple_of(PREFETCHED));

struct TableInner<T> {
    /// The first segment of buckets. Empty only if the table is empty.
    first: Vec<Bucket<T>>,
    rest: Option<Box<BucketSegments<T>>>,
    len: u32,
    buckets: u32,
}

/// The buckets after the first segment.
type BucketSegments<T> = Vec<Vec<Bucket<T>>>;

#[repr(align(64))]
struct Bucket<T> {
    marks: Fingerprints,
    items: [Option<T>; BUCKET_CAPACITY],
    /// Invariant: a chain's buckets are filled in order. So only the last bucket has free lanes, and
    /// an overflow bucket is never empty.
    overflow: Option<Box<Bucket<T>>>,
}

impl<T> Table<T> {
    pub const fn new() -> Table<T> {
        Table { root: TableInner::new() }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.root.len as usize
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.root.len == 0
    }

    /// Returns all items, in the order of the buckets.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.buckets().flat_map(Bucket::chain_items)
    }

    fn buckets(&self) -> impl Iterator<Item = &Bucket<T>> {
        self.segments().flatten()
    }

    fn segments(&self) -> impl Iterator<Item = &Vec<Bucket<T>>> {
        std::iter::once(&self.root.first).chain(self.root.rest.as_deref().map_or(&[][..], Vec::as_slice))
    }

    /// Removes and returns all items.
    pub fn drain(&mut self) -> impl Iterator<Item = T> + use<T> {
        let root = mem::take(&mut self.root);
        let rest = root.rest.into_iter().flat_map(|segments| segments.into_iter().flatten());
        root.first.into_iter().chain(rest).flat_map(Bucket::into_chain).map(|(_, item)| item)
    }

    /// Returns the size of the table in bytes, excluding allocations owned by its items. Visits all buckets.
    pub fn memory_bytes(&self) -> usize {
        let root = &self.root;
        let segments = root.rest.as_deref().map_or(&[][..], Vec::as_slice);
        let beyond: usize = segments.iter().map(Vec::capacity).sum();
        let buckets =
            root.first.capacity() + beyond + self.buckets().map(Bucket::chain_overflows).sum::<usize>();
        root.rest.as_ref().map_or(0, |segments| (segments.capacity() + 1) * size_of::<Vec<Bucket<T>>>())
            + buckets * size_of::<Bucket<T>>()
    }
}

/// Operations on all items. Reading each item would be a cache miss, so items are prefetched several buckets at a time.
impl<T: TableItem> Table<T> {
    /// Like [`Table::iter`], but prefetches the items, for callers that will dereference them.
    pub fn iter_prefetched(&self) -> impl Iterator<Item = &T> {
        let groups = self.segments().flat_map(|segment| segment.chunks(PREFETCHED));
        groups.inspect(|group| prefetch_items(group)).flatten().flat_map(Bucket::chain_items)
    }

    /// Like [`Table::iter_prefetched`], but faster for tiny tables, where creating that iterator costs as much as
    /// visiting the items.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&T)) {
        // Most tables of a small database have a single bucket, where prefetching would only double the work.
        if let [Bucket { items, overflow: None, .. }] = &self.root.first[..] {
            return items.iter().flatten().for_each(visit);
        }
        for segment in self.segments() {
            for group in segment.chunks(PREFETCHED) {
                prefetch_items(group);
                group.iter().flat_map(Bucket::chain_items).for_each(&mut visit);
            }
        }
    }

    /// Calls `prefetch` for about the next `count` items of a scan.
    pub(crate) fn prefetch_scan(&self, mut cursor: u64, count: usize, prefetch: impl Fn(&T)) {
        if self.len() <= 2 * count {
            prefetch_all(&self.root.first);
        }
        let mut seen = 0;
        while seen < count {
            cursor = self.scan(cursor, |item| {
                seen += 1;
                prefetch(item);
            });
            if cursor == 0 {
                break;
            }
        }
    }

    /// Frees the table. This is faster than a plain drop, because it prefetches the items.
    pub fn free(self) {
        for mut segment in
            std::iter::once(self.root.first).chain(self.root.rest.into_iter().flat_map(|rest| *rest))
        {
            while !segment.is_empty() {
                let kept = segment.len().saturating_sub(PREFETCHED);
                prefetch_items(&segment[kept..]);
                segment.truncate(kept);
            }
        }
    }
}

fn prefetch_items<T: TableItem>(buckets: &[Bucket<T>]) {
    let overflows = || buckets.iter().filter_map(|bucket| bucket.overflow.as_deref());
    overflows().for_each(|overflow| prefetch(overflow));
    buckets.iter().chain(overflows()).for_each(|bucket| bucket.items.iter().flatten().for_each(T::prefetch));
}

/// In these methods, the `hash` argument must equal [`hash`]`(key)`. It is passed in so that each key is hashed only
/// once.
impl<T: TableItem> Table<T> {
    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<&T> {
        let root = &self.root;
        if root.len == 0 {
            return None;
        }
        let mark = fingerprint(hash);
        let mut bucket = root.bucket(root.index_of(hash));
        loop {
            if let Some(place) = bucket.place_of(mark, key) {
                return bucket.items[place].as_ref();
            }
            bucket = bucket.overflow.as_deref()?;
        }
    }

    /// Returns the address of the bucket for a hash.
    #[inline]
    pub(crate) fn bucket_address(&self, hash: u64) -> Option<PrefetchAddress> {
        (self.root.len > 0).then(|| PrefetchAddress::of(self.root.bucket(self.root.index_of(hash))))
    }

    /// Prefetches the bucket at a [scan](Table::scan) position.
    #[inline]
    pub(crate) fn prefetch_position(&self, position: u64) {
        self.bucket_address(hash_at(position)).inspect(|address| address.prefetch(1));
    }

    /// Returns the address that a lookup reads after the bucket: an item with a matching fingerprint, or else the
    /// overflow bucket.
    #[inline]
    pub(crate) fn address_after_bucket(
        &self,
        hash: u64,
        of_item: impl Fn(&T) -> PrefetchAddress,
    ) -> Option<PrefetchAddress> {
        let bucket = (self.root.len > 0).then(|| self.root.bucket(self.root.index_of(hash)))?;
        match bucket.marks.places_of(fingerprint(hash)).next() {
            Some(place) => bucket.items.get(place)?.as_ref().map(of_item),
            None => bucket.overflow.as_deref().map(|overflow| PrefetchAddress::of(overflow)),
        }
    }

    /// Divides the buckets into `total` disjoint parts, and returns the buckets in the range `parts`.
    fn buckets_of(
        &self,
        parts: &Range<usize>,
        total: usize,
    ) -> impl Iterator<Item = &Bucket<T>> + use<'_, T> {
        let index = |part: usize| part.min(total) * self.root.bucket_count() / total.max(1);
        (index(parts.start)..index(parts.end)).map(|index| self.root.bucket(index))
    }

    /// Returns the address of the first bucket that [`Table::visit_parts`] reads.
    pub(crate) fn address_of_parts(&self, parts: &Range<usize>, total: usize) -> Option<PrefetchAddress> {
        self.buckets_of(parts, total).next().map(|bucket| PrefetchAddress::of(bucket))
    }

    /// Divides the table into `total` equal parts, and visits the items in the range `parts`.
    #[inline]
    pub(crate) fn visit_parts(&self, parts: &Range<usize>, total: usize, mut visit: impl FnMut(&T)) {
        for first in self.buckets_of(parts, total) {
            for bucket in first.chain() {
                bucket.items.iter().flatten().for_each(&mut visit);
            }
        }
    }

    /// Returns a mutable reference to the item with this key. The caller must not change the item's key.
    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<&mut T> {
        let root = &mut self.root;
        if root.len == 0 {
            return None;
        }
        let mark = fingerprint(hash);
        let mut bucket = root.bucket_mut(root.index_of(hash));
        loop {
            if let Some(place) = bucket.place_of(mark, key) {
                return bucket.items[place].as_mut();
            }
            bucket = bucket.overflow.as_deref_mut()?;
        }
    }

    /// Inserts an item.
    ///
    /// Requires: there is no item with this key.
    pub fn insert(&mut self, hash: u64, item: T) -> &mut T {
        debug_assert_eq!(hash, self::hash(item.key()), "wrong hash");
        debug_assert!(self.find(hash, item.key()).is_none(), "the key exists");
        let root = &mut self.root;
        if root.len == 0 {
            root.push_bucket();
        } else if root.len as usize >= root.bucket_count() * MAX_LOAD {
            root.split();
        }
        root.len += 1;
        root.place(hash, item)
    }

    /// Inserts an item, replacing and returning any existing item with the same key.
    pub fn replace(&mut self, hash: u64, item: T) -> Option<T> {
        if let Some(present) = self.find_mut(hash, item.key()) {
            return Some(mem::replace(present, item));
        }
        self.insert(hash, item);
        None
    }

    /// Returns the item with this key, or inserts a new one. Also returns whether it was inserted.
    pub fn find_or_insert_with(&mut self, hash: u64, key: &[u8], make: impl FnOnce() -> T) -> (&mut T, bool) {
        match self.root.locate(hash, key) {
            None => (self.insert(hash, make()), true),
            Some(located) => (self.root.item_mut(located), false),
        }
    }

    pub fn remove(&mut self, hash: u64, key: &[u8]) -> Option<T> {
        let root = &mut self.root;
        if root.len == 0 {
            return None;
        }
        let item = root.bucket_mut(root.index_of(hash)).remove(fingerprint(hash), key)?;
        root.len -= 1;
        if root.len == 0 {
            self.root = TableInner::new();
        } else if root.bucket_count() > 1 && (root.len as usize) < root.bucket_count() * MIN_LOAD {
            root.merge();
        }
        Some(item)
    }

    /// Visits the items of the bucket at `cursor`, and returns the next cursor. A scan begins with cursor 0,
    /// and ends when 0 is returned. An item that exists from the first to the last call is visited exactly
    /// once, even if others are inserted and removed meanwhile.
    ///
    /// Cursors are less than 2^48. Higher bits are ignored, because a cursor may come from a client.
    pub fn scan<'a>(&'a self, cursor: u64, mut visit: impl FnMut(&'a T)) -> u64 {
        let root = &self.root;
        if root.len == 0 {
            return 0;
        }
        let cursor = cursor & ((1 << POSITION_BITS) - 1);
        let index = root.index_of(hash_at(cursor));
        let width = 1 << (POSITION_BITS - root.depth_of(index));
        let begin = cursor & !(width - 1);
        for item in root.bucket(index).chain_items() {
            // After a merge, the cursor can be in the middle of a bucket's interval. Skip the items already visited.
            if begin == cursor || position(hash(item.key())) >= cursor {
                visit(item);
            }
        }
        (begin + width) & ((1 << POSITION_BITS) - 1)
    }

    /// Like [`Table::scan`], but visits several buckets, whose cache misses overlap, and appends their items to `found`.
    /// Returns [`END`] instead of 0 when the scan is complete.
    pub(crate) fn scan_group<'a>(&'a self, cursor: u64, found: &mut Vec<&'a T>) -> u64 {
        const BUCKETS: usize = 16;
        let root = &self.root;
        if root.len == 0 {
            return END;
        }
        let mut group = [None; BUCKETS];
        let mut ahead = cursor;
        for place in &mut group {
            let index = root.index_of(hash_at(ahead));
            prefetch(*place.insert(root.bucket(index)));
            ahead = (ahead | ((1 << (POSITION_BITS - root.depth_of(index))) - 1)) + 1;
            if ahead >= END {
                break;
            }
        }
        group
            .iter()
            .flatten()
            .filter_map(|bucket| bucket.overflow.as_deref())
            .for_each(|next| prefetch(next));
        // Only the first bucket can have items before the cursor.
        self.scan(cursor, |item| found.push(item));
        group[1..].iter().flatten().for_each(|bucket| bucket.chain_items().for_each(|item| found.push(item)));
        ahead
    }

    /// Like [`Table::scan`], but prefetches the items that match `is_wanted` and appends them to `found`. Returns
    /// [`END`] instead of 0 when the scan is complete.
    pub(crate) fn scan_into<'a>(
        &'a self,
        cursor: u64,
        mut is_wanted: impl FnMut(&T) -> bool,
        found: &mut Vec<&'a T>,
    ) -> u64 {
        let next = self.scan(cursor, |item| {
            if is_wanted(item) {
                item.prefetch();
                found.push(item);
            }
        });
        if next == 0 { END } else { next }
    }

    /// Yields an iterator over each bucket's items, starting with the bucket at `cursor` and wrapping around.
    pub fn buckets_from(&self, cursor: u64) -> impl Iterator<Item = impl Iterator<Item = &T> + Clone> {
        let root = &self.root;
        let count = root.bucket_count();
        let from = if count == 0 { 0 } else { root.index_of(hash_at(cursor & ((1 << POSITION_BITS) - 1))) };
        (from..count).chain(0..from).map(|index| root.bucket(index).chain_items())
    }

    /// Returns the items of the bucket to which a hash belongs.
    pub fn bucket_items(&self, hash: u64) -> impl Iterator<Item = &T> {
        self.buckets_from(position(hash)).take(1).flatten()
    }

    /// Returns the items whose keys have this hash.
    pub(crate) fn with_hash(&self, hash: u64) -> impl Iterator<Item = &T> {
        let first = (self.root.len > 0).then(|| self.root.bucket(self.root.index_of(hash)));
        let similar = first.into_iter().flat_map(Bucket::chain).flat_map(move |bucket| {
            bucket.marks.places_of(fingerprint(hash)).filter_map(|place| bucket.items[place].as_ref())
        });
        similar.filter(move |item| self::hash(item.key()) == hash)
    }

    /// Returns a random item. The choice is uniform as long as overflow chains are short.
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<&T> {
        /// Chains vary in length, so picking a chain and then one of its items would favor items in short chains.
        /// Instead, each chain is treated as having at least this many lanes, and picking a free lane causes a retry.
        const DRAWN: usize = 2 * BUCKET_CAPACITY;
        const TRIES: usize = 256;
        let root = &self.root;
        if root.len == 0 {
            return None;
        }
        let count = root.bucket_count();
        for _ in 0..TRIES {
            let bucket = root.bucket(rng.usize(..count));
            let held = bucket.chain_len();
            let places = if count == 1 { held } else { held.max(DRAWN) };
            let place = rng.usize(..places);
            if place < held {
                return bucket.chain_items().nth(place);
            }
        }
        // Sampling kept hitting free lanes. Fall back to the first item after a random position.
        self.buckets_from(rng.u64(..)).flatten().next()
    }
}

/// Returns a one-byte fingerprint of the hash, which lets a lookup skip most key comparisons. It is never 0, because 0
/// marks a free lane.
#[inline]
fn fingerprint(hash: u64) -> u8 {
    ((hash >> 56) as u8).max(1)
}

/// Returns the position of a hash in the order of [`Table::scan`].
#[inline]
pub(crate) fn position(hash: u64) -> u64 {
    hash.reverse_bits() >> (64 - POSITION_BITS)
}

/// Returns a hash with the given position.
#[inline]
fn hash_at(position: u64) -> u64 {
    (position << (64 - POSITION_BITS)).reverse_bits()
}

/// The location of an item: its bucket index, its depth in the overflow chain, and its lane.
struct ItemLocation {
    index: usize,
    depth: usize,
    place: usize,
}

impl<T> Default for TableInner<T> {
    fn default() -> TableInner<T> {
        TableInner::new()
    }
}

impl<T> TableInner<T> {
    const fn new() -> TableInner<T> {
        TableInner { first: Vec::new(), rest: None, len: 0, buckets: 0 }
    }

    #[inline]
    fn bucket_count(&self) -> usize {
        self.buckets as usize
    }

    #[inline]
    fn bucket(&self, index: usize) -> &Bucket<T> {
        match index.checked_sub(FIRST) {
            None => &self.first[index],
            Some(beyond) => match &self.rest {
                Some(rest) => &rest[beyond / SEGMENT][beyond % SEGMENT],
                None => unreachable!("the index is too large"),
            },
        }
    }

    #[inline]
    fn bucket_mut(&mut self, index: usize) -> &mut Bucket<T> {
        match index.checked_sub(FIRST) {
            None => &mut self.first[index],
            Some(beyond) => match &mut self.rest {
                Some(rest) => &mut rest[beyond / SEGMENT][beyond % SEGMENT],
                None => unreachable!("the index is too large"),
            },
        }
    }

    #[inline]
    fn index_of(&self, hash: u64) -> usize {
        bucket_of(hash as usize, self.bucket_count())
    }

    /// Returns how many low bits of a hash determine this bucket.
    fn depth_of(&self, index: usize) -> u32 {
        depth_of(index, self.bucket_count())
    }

    fn push_bucket(&mut self) {
        self.buckets += 1;
        if self.first.len() < FIRST {
            self.first.grow_for(1);
            return self.first.push(Bucket::default());
        }
        let rest = self.rest.get_or_insert_default();
        match rest.last_mut() {
            Some(last) if last.len() < SEGMENT => last.push(Bucket::default()),
            _ => {
                let mut segment = Vec::with_capacity(SEGMENT);
                segment.push(Bucket::default());
                rest.grow_for(1);
                rest.push(segment);
            }
        }
    }

    fn pop_bucket(&mut self) -> Option<Bucket<T>> {
        self.buckets -= 1;
        let Some(rest) = &mut self.rest else {
            let popped = self.first.pop();
            self.first.shrink();
            return popped;
        };
        let last = rest.last_mut()?;
        let popped = last.pop();
        if last.is_empty() {
            rest.pop();
            rest.shrink();
        }
        if rest.is_empty() {
            self.rest = None;
        }
        popped
    }
}

impl<T: TableItem> TableInner<T> {
    fn place(&mut self, hash: u64, item: T) -> &mut T {
        let index = self.index_of(hash);
        self.bucket_mut(index).place(fingerprint(hash), item)
    }

    /// Finds the item with this key.
    #[inline]
    fn locate(&self, hash: u64, key: &[u8]) -> Option<ItemLocation> {
        if self.len == 0 {
            return None;
        }
        let mark = fingerprint(hash);
        let index = self.index_of(hash);
        let mut chain = self.bucket(index).chain().enumerate();
        chain.find_map(|(depth, bucket)| {
            Some(ItemLocation { index, depth, place: bucket.place_of(mark, key)? })
        })
    }

    #[inline]
    fn item_mut(&mut self, located: ItemLocation) -> &mut T {
        let mut bucket = self.bucket_mut(located.index);
        for _ in 0..located.depth {
            bucket = bucket.overflow.as_deref_mut().expect("found before");
        }
        bucket.items[located.place].as_mut().expect("found before")
    }

    /// Splits the next bucket, moving about half of its items to a new bucket at the end of the table.
    fn split(&mut self) {
        let count = self.bucket_count();
        let half = 1 << count.ilog2();
        self.push_bucket();
        self.redistribute(|root| mem::take(root.bucket_mut(count - half)));
    }

    /// Removes the last bucket. Its items move to the bucket from which it was split.
    fn merge(&mut self) {
        self.redistribute(|root| root.pop_bucket().unwrap_or_default());
    }

    fn redistribute(&mut self, take: impl FnOnce(&mut Self) -> Bucket<T>) {
        let taken = take(self);
        taken.chain_items().for_each(T::prefetch);
        for (_, item) in taken.into_chain() {
            self.place(hash(item.key()), item);
        }
    }
}

impl<T> Default for Bucket<T> {
    fn default() -> Bucket<T> {
        Bucket { marks: Fingerprints(0), items: [const { None }; BUCKET_CAPACITY], overflow: None }
    }
}

impl<T> Bucket<T> {
    fn chain(&self) -> impl Iterator<Item = &Bucket<T>> + Clone {
        std::iter::successors(Some(self), |bucket| bucket.overflow.as_deref())
    }

    fn chain_items(&self) -> impl Iterator<Item = &T> + Clone {
        self.chain().flat_map(|bucket| bucket.items.iter().flatten())
    }

    fn chain_len(&self) -> usize {
        self.chain().map(|bucket| bucket.marks.count()).sum()
    }

    fn chain_overflows(&self) -> usize {
        self.chain().count() - 1
    }

    fn into_chain(mut self) -> impl Iterator<Item = (u8, T)> {
        std::iter::from_fn(move || {
            loop {
                if let Some(taken) = self.take_any() {
                    return Some(taken);
                }
                self = *self.overflow.take()?;
            }
        })
    }

    fn take(&mut self, place: usize) -> Option<T> {
        self.marks.set(place, 0);
        self.items[place].take()
    }

    fn take_any(&mut self) -> Option<(u8, T)> {
        let place = self.marks.first_taken()?;
        let mark = self.marks.get(place);
        self.take(place).map(|item| (mark, item))
    }

    /// Inserts an item into the first free lane of the chain. Adds an overflow bucket if necessary.
    fn place(&mut self, mark: u8, item: T) -> &mut T {
        let mut bucket = self;
        loop {
            if let Some(place) = bucket.marks.first_free() {
                bucket.marks.set(place, mark);
                return bucket.items[place].insert(item);
            }
            bucket = bucket.overflow.get_or_insert_default();
        }
    }
}

impl<T: TableItem> Bucket<T> {
    /// Returns the lane that holds `key` in this bucket. Does not search the overflow chain.
    #[inline]
    fn place_of(&self, mark: u8, key: &[u8]) -> Option<usize> {
        self.marks
            .places_of(mark)
            .find(|&place| self.items[place].as_ref().is_some_and(|item| item.key() == key))
    }

    /// Removes an item from the chain. Fills the gap with an item from the last overflow bucket, if there is one.
    fn remove(&mut self, mark: u8, key: &[u8]) -> Option<T> {
        if self.overflow.is_none() {
            let place = self.place_of(mark, key)?;
            return self.take(place);
        }
        self.chain().find_map(|bucket| bucket.place_of(mark, key))?;
        let (last_mark, last) = take_last(&mut self.overflow)?;
        if last.key() == key {
            return Some(last);
        }
        let mut bucket = self;
        loop {
            if let Some(place) = bucket.place_of(mark, key) {
                bucket.marks.set(place, last_mark);
                return bucket.items[place].replace(last);
            }
            bucket = bucket.overflow.as_deref_mut()?;
        }
    }
}

/// Removes an item from the last bucket of a chain, and frees that bucket if it becomes empty.
fn take_last<T>(mut link: &mut Option<Box<Bucket<T>>>) -> Option<(u8, T)> {
    while link.as_ref()?.overflow.is_some() {
        link = &mut link.as_mut()?.overflow;
    }
    let last = link.as_mut()?;
    let taken = last.take_any();
    if last.marks.first_taken().is_none() {
        *link = None;
    }
    taken
}

/// The fingerprints of a bucket, one byte per lane. They are compared in parallel.
#[derive(Clone, Copy)]
struct Fingerprints(u64);

impl Fingerprints {
    #[inline]
    fn get(self, place: usize) -> u8 {
        (self.0 >> (8 * place)) as u8
    }

    #[inline]
    fn set(&mut self, place: usize, mark: u8) {
        self.0 = self.0 & !(0xff << (8 * place)) | (mark as u64) << (8 * place);
    }

    /// Returns the lanes with this fingerprint. False positives can follow a true match, which is harmless because keys
    /// are compared anyway.
    #[inline]
    fn places_of(self, mark: u8) -> impl Iterator<Item = usize> {
        let mut hits = zero_bytes(self.0 ^ (LANES * mark as u64));
        std::iter::from_fn(move || {
            let place = (hits != 0).then(|| hits.trailing_zeros() as usize / 8)?;
            hits &= hits - 1;
            Some(place)
        })
    }

    #[inline]
    fn first_free(self) -> Option<usize> {
        // The first result is never a false positive.
        self.places_of(0).next()
    }

    #[inline]
    fn first_taken(self) -> Option<usize> {
        (self.0 != 0).then(|| self.0.trailing_zeros() as usize / 8)
    }

    fn count(self) -> usize {
        (0..BUCKET_CAPACITY).filter(|&place| self.get(place) != 0).count()
    }
}

/// Returns a word with the highest bit set in each zero byte. Bytes of value 1 after a zero byte can be false
/// positives.
#[inline]
fn zero_bytes(word: u64) -> u64 {
    word.wrapping_sub(LANES) & !word & (LANES << 7)
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table::new()
    }
}

impl<T: TableItem + Clone> Clone for Table<T> {
    fn clone(&self) -> Table<T> {
        let mut copy = Table::new();
        for item in self.iter() {
            copy.insert(hash(item.key()), item.clone());
        }
        copy
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Defragmentation.
impl<T: TableItem> Table<T> {
    /// Defragments the last few of the buckets `0..left`, and calls `visit` for their items. Returns the number of
    /// buckets still to visit. Works backward: a table that shrinks between calls moves items to earlier buckets, where
    /// a forward pass would miss them.
    pub(crate) fn defragment(
        &mut self,
        left: usize,
        defragmenter: &mut Defragmenter,
        mut visit: impl FnMut(&mut T, &mut Defragmenter),
    ) -> usize {
        let root = &mut self.root;
        let Some(last) = left.min(root.bucket_count()).checked_sub(1) else { return 0 };
        let begin = last - last % PREFETCHED;
        let (segment, offset) = match (begin.checked_sub(FIRST), &mut root.rest) {
            (Some(beyond), Some(rest)) => {
                if beyond == 0 {
                    let segments = defragmenter.boxed(rest);
                    defragmenter.vec(segments);
                }
                (&mut rest[beyond / SEGMENT], beyond % SEGMENT)
            }
            _ => (&mut root.first, begin),
        };
        if offset == 0 {
            defragmenter.vec(segment);
        }
        let buckets = &mut segment[offset..=offset + last - begin];
        prefetch_items(buckets);
        for mut bucket in buckets {
            loop {
                bucket.items.iter_mut().flatten().for_each(|item| visit(item, defragmenter));
                let Some(overflow) = &mut bucket.overflow else { break };
                bucket = defragmenter.boxed(overflow);
            }
        }
        begin
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
