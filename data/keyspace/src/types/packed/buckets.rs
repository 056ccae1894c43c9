//! `BucketArray`: the buckets of a packed table.
//!
//! Allocating each record separately would cost a pointer plus allocator rounding, which is more than most members' own
//! size. Each bucket is therefore a single block that contains all its records, about a dozen:
//!
//! ```text
//!  bucket ──▶ │ count │ tag tag tag … │ record │ record │ record │ …      lengths are LEB128
//!  record     │ length of each part │ parts │           set: member · hash: name, value
//! ```
//!
//! A tag is one byte of a record's hash. A lookup compares tags first, so it rarely reads a non-matching record. A
//! change rewrites the whole bucket.
//!
//! Like [`crate::table`], the table uses linear hashing, with the same scan cursors. It grows by one bucket at a time,
//! so no insertion is slow. It grows when either the record count or the total size is too high. The size limit means
//! that few small records share a bucket with a large one, so changing a small record rarely copies much.

use crate::defragmenter::Defragmenter;
use crate::hash::hash;
use crate::linear::{bucket_of, depth_of, reversed};
use crate::prefetch::{CACHE_LINE, prefetch};
use crate::thin::{SharedBytes, ThinBytes};
use crate::types::segments::SegmentedVec;
use crate::types::{allocated, counted, varint};

/// A bucket is split when the mean number of records per bucket exceeds this limit.
pub(super) const MAX_RECORDS: usize = 16;
/// A bucket is split when the mean bucket size in bytes exceeds this limit.
pub(super) const MAX_BYTES: usize = 320;
/// Buckets are merged when the mean record count and the mean size both fall below `1 / MIN_SHARE` of their maximums.
const MIN_SHARE: usize = 2;
/// The maximum number of bucket splits per insertion. A large record can add enough bytes to need several.
pub(super) const STEPS: usize = 4;
/// Number of bucket pointers per segment, the unit of copy-on-write during a snapshot.
const SEGMENT: usize = 256;
/// The width of a scan position. A record's position is this many low bits of its hash, reversed, so each bucket covers
/// a contiguous range of positions.
const POSITION_BITS: u32 = 48;

type Bucket = Option<ThinBytes>;

/// A table of records with `PARTS` parts. The first part is the key.
///
/// **Invariant:** `len` and `bytes` are the sums over all buckets. An empty bucket has no block.
#[derive(Clone, Default, Debug)]
pub(super) struct BucketArray<const PARTS: usize> {
    buckets: SegmentedVec<Bucket, SEGMENT>,
    len: usize,
    /// The total size of all blocks in bytes.
    bytes: usize,
    /// The size of all blocks, including the allocator's rounding.
    allocated_bytes: usize,
}

/// A view of a bucket's block, split into tags and records.
#[derive(Clone, Copy)]
struct BucketView<'a> {
    tags: &'a [u8],
    records: &'a [u8],
}

/// The location of a record in its block.
#[derive(Clone, Copy)]
struct RecordLocation {
    index: usize,
    start: usize,
    end: usize,
}

pub(super) fn tag_of(hash: u64) -> u8 {
    (hash >> 56) as u8
}

/// Returns false only if `tag` is definitely absent. Compares up to 24 tags without a loop, to avoid a mispredicted
/// loop exit.
#[inline]
fn may_contain(tags: &[u8], tag: u8) -> bool {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    if !(8..=24).contains(&tags.len()) {
        return true;
    }
    let zero_bytes = |at: usize| {
        let word =
            u64::from_ne_bytes(tags[at..at + 8].try_into().expect("8 bytes")) ^ (ONES * u64::from(tag));
        word.wrapping_sub(ONES) & !word & ONES << 7
    };
    let last = tags.len() - 8;
    zero_bytes(0) | zero_bytes(last / 2) | zero_bytes(last) != 0
}

// ---- Blocks ----------------------------------------------------------------------------------------------

impl<'a> BucketView<'a> {
    #[inline(always)]
    fn of(bucket: &'a Bucket) -> Self {
        let Some(block) = bucket else { return BucketView { tags: &[], records: &[] } };
        let (count, header_len) = decode_len(block);
        let (tags, records) = block[header_len..].split_at(count);
        BucketView { tags, records }
    }

    /// Returns the byte offset of the first record in the block.
    fn before_records(self) -> usize {
        varint::len_of(self.tags.len() as u64) + self.tags.len()
    }

    /// Returns all records with their tags.
    fn iter<const PARTS: usize>(self) -> impl Iterator<Item = (u8, &'a [u8], [&'a [u8]; PARTS])> {
        let mut rest = self.records;
        self.tags.iter().map(move |&tag| {
            let (parts, len) = split_record(rest);
            let (record, behind) = rest.split_at(len);
            rest = behind;
            (tag, record, parts)
        })
    }

    #[inline(always)]
    fn find<const PARTS: usize>(self, tag: u8, key: &[u8]) -> Option<(RecordLocation, [&'a [u8]; PARTS])> {
        let (mut walked, mut start) = (0, 0);
        if !may_contain(self.tags, tag) {
            return None;
        }
        // Records are decoded sequentially, so without prefetching each cache line would stall separately.
        (1..4).for_each(|line| prefetch(self.tags.as_ptr().wrapping_add(line * CACHE_LINE)));
        for (index, _) in self.tags.iter().enumerate().filter(|&(_, &held)| held == tag) {
            while walked < index {
                start += record_len::<PARTS>(&self.records[start..]);
                walked += 1;
            }
            let (parts, len) = split_record::<PARTS>(&self.records[start..]);
            if parts[0] == key {
                return Some((RecordLocation { index, start, end: start + len }, parts));
            }
        }
        None
    }

    fn with<const PARTS: usize>(self, tag: u8, parts: [&[u8]; PARTS]) -> ThinBytes {
        let count = encode_len(self.tags.len() + 1);
        let lens = EncodedLengths::of(parts);
        let head = [count.as_slice(), self.tags, &[tag], self.records, lens.as_slice()];
        join(&head, parts, &[])
    }

    fn with_replaced<const PARTS: usize>(self, found: RecordLocation, parts: [&[u8]; PARTS]) -> ThinBytes {
        let count = encode_len(self.tags.len());
        let lens = EncodedLengths::of(parts);
        let before = &self.records[..found.start];
        join(&[count.as_slice(), self.tags, before, lens.as_slice()], parts, &self.records[found.end..])
    }

    fn without(self, found: RecordLocation) -> Bucket {
        if self.tags.len() == 1 {
            return None;
        }
        let count = encode_len(self.tags.len() - 1);
        let tags_before = &self.tags[..found.index];
        let tags_behind = &self.tags[found.index + 1..];
        let before = &self.records[..found.start];
        let behind = &self.records[found.end..];
        Some(ThinBytes::from_parts(&[count.as_slice(), tags_before, tags_behind, before, behind]))
    }

    /// Creates a block from records of other blocks.
    fn build(records: &[(u8, &[u8])]) -> Bucket {
        if records.is_empty() {
            return None;
        }
        let count = encode_len(records.len());
        let tags: Vec<u8> = records.iter().map(|&(tag, _)| tag).collect();
        let mut slices = vec![count.as_slice(), &tags];
        slices.extend(records.iter().map(|&(_, record)| record));
        Some(ThinBytes::from_parts(&slices))
    }
}

/// Concatenates all slices in one block.
fn join<const PARTS: usize>(head: &[&[u8]], parts: [&[u8]; PARTS], tail: &[u8]) -> ThinBytes {
    let mut slices = [&[][..]; 9];
    let all = head.iter().copied().chain(parts).chain([tail]);
    let count = slices.iter_mut().zip(all).map(|(slot, slice)| *slot = slice).count();
    ThinBytes::from_parts(&slices[..count])
}

// ---- Records ---------------------------------------------------------------------------------------------

/// The lengths of a record's parts in LEB128.
pub(super) struct EncodedLengths {
    bytes: [u8; 20],
    used: usize,
}

impl EncodedLengths {
    pub(super) fn of<const PARTS: usize>(parts: [&[u8]; PARTS]) -> Self {
        let mut lens = EncodedLengths { bytes: [0; 20], used: 0 };
        parts.iter().for_each(|part| lens.push(part.len()));
        lens
    }

    fn push(&mut self, len: usize) {
        varint::write(len as u64, |byte| {
            self.bytes[self.used] = byte;
            self.used += 1;
        });
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.used]
    }
}

fn encode_len(len: usize) -> EncodedLengths {
    let mut lens = EncodedLengths { bytes: [0; 20], used: 0 };
    lens.push(len);
    lens
}

/// Decodes a length. Also returns the size of its encoding.
#[inline]
fn decode_len(bytes: &[u8]) -> (usize, usize) {
    let mut rest = bytes;
    let len = varint::take(&mut rest).expect("blocks are complete");
    (len as usize, bytes.len() - rest.len())
}

#[inline]
fn record_len<const PARTS: usize>(bytes: &[u8]) -> usize {
    let mut at = 0;
    let mut total = 0;
    for _ in 0..PARTS {
        let (len, used) = decode_len(&bytes[at..]);
        at += used;
        total += len;
    }
    at + total
}

/// Splits the first record in `bytes` into its parts. Also returns its length.
#[inline]
pub(super) fn split_record<const PARTS: usize>(bytes: &[u8]) -> ([&[u8]; PARTS], usize) {
    let mut lens = [0; PARTS];
    let mut at = 0;
    for len in &mut lens {
        let (decoded, used) = decode_len(&bytes[at..]);
        *len = decoded;
        at += used;
    }
    let parts = lens.map(|len| {
        at += len;
        &bytes[at - len..at]
    });
    (parts, at)
}

// ---- The table -------------------------------------------------------------------------------------------

impl<const PARTS: usize> BucketArray<PARTS> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the size of the records in bytes, including their tags.
    pub(super) fn record_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the size of the table and its records in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.allocated_bytes + self.buckets.memory_bytes()
    }

    /// Returns the memory usage in bytes, excluding segments and blocks shared with a clone of the table.
    pub(crate) fn unshared_bytes(&self) -> usize {
        self.buckets
            .unshared_bytes(|bucket| bucket.as_ref().map_or(0, |block| counted(block.unshared_bytes())))
    }

    /// Returns the number of allocations.
    pub(super) fn block_count(&self) -> usize {
        1 + self.buckets.len()
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<[&[u8]; PARTS]> {
        if self.is_empty() {
            return None;
        }
        let hash = hash(key);
        let block = BucketView::of(self.bucket(self.index_of(hash)));
        block.find(tag_of(hash), key).map(|(_, parts)| parts)
    }

    /// Returns one part of a record without copying it.
    pub(super) fn share(&self, key: &[u8], part: usize) -> Option<SharedBytes> {
        let parts = self.find(key)?;
        let block = self.bucket(self.index_of(hash(key))).as_ref()?;
        Some(SharedBytes::part_of(block, parts[part]))
    }

    /// Prefetches the bucket to which a hash belongs.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        if !self.is_empty()
            && let Some(block) = self.bucket(self.index_of(hash))
        {
            // Scale with `PARTS`: records that include a value span more cache lines than set members do.
            block.prefetch(2 * PARTS);
        }
    }

    /// Inserts a record, or replaces the one with the same key. Returns `true` if it was inserted.
    pub(super) fn insert(&mut self, parts: [&[u8]; PARTS]) -> bool {
        if self.buckets.is_empty() {
            self.buckets.push(None);
        }
        let hash = hash(parts[0]);
        let index = self.index_of(hash);
        let block = BucketView::of(self.bucket(index));
        let found = block.find::<PARTS>(tag_of(hash), parts[0]);
        if let Some((found, held)) = found
            && (0..PARTS).all(|part| held[part].len() == parts[part].len())
        {
            // A set's record is only its key, so there is nothing to overwrite.
            if PARTS > 1 {
                self.overwrite(index, block.before_records() + found.end, parts);
            }
            return false;
        }
        let found = found.map(|(found, _)| found);
        let changed = match found {
            Some(found) => block.with_replaced(found, parts),
            None => block.with(tag_of(hash), parts),
        };
        // The size limit exists so that an update does not copy many other records along with its own. Ignore that
        // limit when updating a record that is alone in its bucket: splitting would not make its next update any
        // faster.
        let is_alone = found.is_some() && block.tags.len() == 1;
        self.put(index, Some(changed));
        self.len += usize::from(found.is_none());
        for _ in 0..STEPS {
            let buckets = self.bucket_count();
            if self.len > buckets * MAX_RECORDS || (self.bytes > buckets * MAX_BYTES && !is_alone) {
                self.split();
            }
        }
        self.merge_while_sparse();
        found.is_none()
    }

    /// Overwrites the tail of a record in bucket `index` with `parts`, without changing any lengths. `end` is the byte
    /// offset at which the record ends in its block.
    fn overwrite<const LAST: usize>(&mut self, index: usize, end: usize, parts: [&[u8]; LAST]) {
        let Some(block) = self.buckets.get_mut(index).as_deref_mut() else { return };
        let mut end = end;
        for part in parts.iter().rev() {
            block[end - part.len()..end].copy_from_slice(part);
            end -= part.len();
        }
    }

    /// Overwrites the last bytes of a record, if it exists.
    ///
    /// Requires: the bytes lie within the record's last part, and that part is not the key.
    pub(super) fn overwrite_end(&mut self, key: &[u8], bytes: &[u8]) {
        if self.is_empty() {
            return;
        }
        let hash = hash(key);
        let index = self.index_of(hash);
        let block = BucketView::of(self.bucket(index));
        if let Some((found, _)) = block.find::<PARTS>(tag_of(hash), key) {
            self.overwrite(index, block.before_records() + found.end, [bytes]);
        }
    }

    /// Removes a record. Returns `false` if it does not exist.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        if self.is_empty() {
            return false;
        }
        let hash = hash(key);
        let index = self.index_of(hash);
        let block = BucketView::of(self.bucket(index));
        let Some((found, _)) = block.find::<PARTS>(tag_of(hash), key) else { return false };
        let rest = block.without(found);
        self.put(index, rest);
        self.len -= 1;
        if self.len == 0 {
            self.buckets = SegmentedVec::default();
            return true;
        }
        self.merge_while_sparse();
        true
    }

    /// Merges buckets while the table is sparse. The loop needs no limit: the table was not sparse before the last
    /// change, so the number of merges is proportional to the bytes that the change freed.
    fn merge_while_sparse(&mut self) {
        while let buckets @ 2.. = self.bucket_count()
            && self.len < buckets * MAX_RECORDS / MIN_SHARE
            && self.bytes < buckets * MAX_BYTES / MIN_SHARE
        {
            self.merge();
        }
    }

    /// Returns all records, in the order of the buckets.
    pub(super) fn iter(&self) -> Iter<'_, PARTS> {
        Iter { buckets: &self.buckets, next: 0, prefetched: 1, records: &[], then: None }
    }

    /// Returns the records of this array, and then those of `other`.
    pub(super) fn iter_with<'a>(&'a self, other: Option<&'a Self>) -> Iter<'a, PARTS> {
        Iter { then: other, ..self.iter() }
    }

    /// Returns the range of scan positions from `cursor` to the end of the bucket that contains it.
    pub(super) fn span(&self, cursor: u64) -> ScanRange {
        let start = reversed(cursor, POSITION_BITS);
        let width = if self.is_empty() { 1 << POSITION_BITS } else { self.bucket_at(start).1 };
        ScanRange { start, end: (start & !(width - 1)) + width }
    }

    /// Visits the records in a *span*, a range of scan positions.
    ///
    /// Requires: the span does not extend beyond the one that [`BucketArray::span`] returns for its start.
    pub(super) fn scan_span(
        &self,
        ScanRange { start, end }: ScanRange,
        mut visit: impl FnMut([&[u8]; PARTS]),
    ) {
        if self.is_empty() {
            return;
        }
        let (index, width) = self.bucket_at(start);
        let position = |key| hash(key).reverse_bits() >> (64 - POSITION_BITS);
        for (_, _, parts) in BucketView::of(self.bucket(index)).iter::<PARTS>() {
            // Filter by position if the span covers only part of the bucket, as it can after a merge.
            if end - start == width || (start..end).contains(&position(parts[0])) {
                visit(parts);
            }
        }
    }

    /// Returns the index of the bucket that contains a scan position, and how many positions that bucket covers.
    fn bucket_at(&self, position: u64) -> (usize, u64) {
        let index = self.index_of((position << (64 - POSITION_BITS)).reverse_bits());
        (index, 1 << (POSITION_BITS - self.depth_of(index)))
    }

    /// Returns the records of the bucket to which a hash belongs.
    pub(super) fn bucket_records(&self, hash: u64) -> impl Iterator<Item = [&[u8]; PARTS]> {
        let bucket = if self.is_empty() { &None } else { self.bucket(self.index_of(hash)) };
        BucketView::of(bucket).iter::<PARTS>().map(|(_, _, parts)| parts)
    }

    /// Returns a record chosen uniformly at random.
    pub(super) fn random(&self, rng: &mut fastrand::Rng) -> Option<[&[u8]; PARTS]> {
        const TRIES: usize = 1024;
        let buckets = self.bucket_count();
        if buckets == 0 {
            return None;
        }
        // Picking a bucket and then one of its records would favor records in small buckets. Instead, treat every
        // bucket as having this many places, which few exceed, and retry if the chosen place is empty.
        let usual_places = (4 + 4 * self.len / buckets).min(2 * MAX_RECORDS);
        for _ in 0..TRIES {
            let block = BucketView::of(self.bucket(rng.usize(..buckets)));
            let held = block.tags.len();
            let places = if buckets == 1 { held } else { held.max(usual_places) };
            let place = rng.usize(..places.max(1));
            if place < held {
                return block.iter().nth(place).map(|(_, _, parts)| parts);
            }
        }
        // With large records, nearly all buckets can be empty, so sampling may keep failing. Fall back to a linear
        // scan.
        self.iter().nth(rng.usize(..self.len.max(1)))
    }
}

/// The range of positions that one scan step visits. Spans with the same start are ordered by length.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScanRange {
    start: u64,
    end: u64,
}

impl ScanRange {
    /// Returns the cursor of the next step, or 0 at the end.
    pub(crate) fn next_cursor(self) -> u64 {
        reversed(self.end, POSITION_BITS)
    }
}

/// An iterator over the records of a table.
pub(crate) struct Iter<'a, const PARTS: usize> {
    buckets: &'a SegmentedVec<Bucket, SEGMENT>,
    /// The index of the next bucket.
    next: usize,
    /// The index of the next bucket to prefetch.
    prefetched: usize,
    /// The rest of the current bucket.
    records: &'a [u8],
    /// The array to continue with.
    then: Option<&'a BucketArray<PARTS>>,
}

impl<const PARTS: usize> Iter<'_, PARTS> {
    /// Advances to the next bucket that has records. Returns `None` at the end.
    fn next_block(&mut self) -> Option<()> {
        /// The maximum distance at which blocks are prefetched. With large records, most buckets are empty.
        const AHEAD: usize = 32;
        while self.records.is_empty() {
            if self.next == self.buckets.len() {
                *self = self.then?.iter();
                continue;
            }
            self.records = BucketView::of(&self.buckets[self.next]).records;
            self.next += 1;
        }
        // Blocks are scattered in memory. The distance starts small, because the caller may need only a few records.
        while self.prefetched < (self.next + self.next.min(AHEAD)).min(self.buckets.len()) {
            prefetch(
                self.buckets[self.prefetched].as_ref().map_or(self.records.as_ptr(), ThinBytes::address),
            );
            self.prefetched += 1;
        }
        Some(())
    }
}

impl<'a, const PARTS: usize> Iterator for Iter<'a, PARTS> {
    type Item = [&'a [u8]; PARTS];

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.records.is_empty() {
            self.next_block()?;
        }
        let (parts, len) = split_record(self.records);
        self.records = &self.records[len..];
        Some(parts)
    }
}

// ---- Buckets ---------------------------------------------------------------------------------------------

impl<const PARTS: usize> BucketArray<PARTS> {
    fn bucket_count(&self) -> usize {
        self.buckets.len()
    }

    fn bucket(&self, index: usize) -> &Bucket {
        &self.buckets[index]
    }

    /// Appends a bucket with these tags and encoded records. Requires: they belong there once all buckets are appended.
    pub(super) fn push_bucket(&mut self, records: &[(u8, &[u8])]) {
        self.buckets.push(None);
        self.put(self.bucket_count() - 1, BucketView::build(records));
        self.len += records.len();
    }

    /// Replaces the block of a bucket.
    fn put(&mut self, index: usize, bucket: Bucket) {
        self.count_in(&bucket);
        let before = std::mem::replace(self.buckets.get_mut(index), bucket);
        self.count_out(&before);
    }

    fn count_in(&mut self, bucket: &Bucket) {
        let bytes = bucket.as_ref().map_or(0, ThinBytes::memory_bytes);
        self.bytes += bytes;
        self.allocated_bytes += allocated(bytes);
    }

    fn count_out(&mut self, bucket: &Bucket) {
        let bytes = bucket.as_ref().map_or(0, ThinBytes::memory_bytes);
        self.bytes -= bytes;
        self.allocated_bytes -= allocated(bytes);
    }

    /// Returns the bucket index for a hash. The index is the hash's low bits, with one bit fewer if that bucket does
    /// not exist yet.
    #[inline]
    fn index_of(&self, hash: u64) -> usize {
        bucket_of(hash as usize, self.bucket_count())
    }

    /// Returns how many low bits of a hash determine this bucket.
    fn depth_of(&self, index: usize) -> u32 {
        depth_of(index, self.bucket_count())
    }

    /// Appends a bucket by splitting an existing bucket, which gives up about half of its records.
    fn split(&mut self) {
        let count = self.bucket_count();
        let half = 1 << count.ilog2();
        self.buckets.push(None);
        if self.bucket(count - half).is_none() {
            return;
        }
        let moves = |parts: [&[u8]; PARTS]| hash(parts[0]) as usize & half != 0;
        let mut staying = Vec::with_capacity(2 * MAX_RECORDS);
        let mut moving = Vec::with_capacity(2 * MAX_RECORDS);
        for (tag, record, parts) in BucketView::of(self.bucket(count - half)).iter::<PARTS>() {
            if moves(parts) { moving.push((tag, record)) } else { staying.push((tag, record)) }
        }
        if moving.is_empty() {
            return;
        }
        let (staying, moving) = match staying.is_empty() {
            // Every record moves, so hand the existing block to the new bucket. Rebuilding it would copy a possibly
            // large block, and double its memory if a snapshot still holds the original.
            true => (None, self.bucket(count - half).clone()),
            false => (BucketView::build(&staying), BucketView::build(&moving)),
        };
        self.put(count - half, staying);
        self.put(count, moving);
    }

    /// Removes the last bucket. Its records move to the bucket from which it was split.
    fn merge(&mut self) {
        let Some(taken) = self.buckets.pop() else { return };
        self.count_out(&taken);
        if taken.is_some() {
            let index = self.bucket_count() & !(1 << self.bucket_count().ilog2());
            if self.bucket(index).is_none() {
                return self.put(index, taken);
            }
            let held = BucketView::of(self.bucket(index));
            let taken = BucketView::of(&taken);
            let all = held.iter::<PARTS>().chain(taken.iter::<PARTS>());
            let all: Vec<_> = all.map(|(tag, record, _)| (tag, record)).collect();
            let joined = BucketView::build(&all);
            self.put(index, joined);
        }
    }
}

impl<const PARTS: usize> BucketArray<PARTS> {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.buckets.defragment(defragmenter, |bucket, defragmenter| {
            if let Some(block) = bucket {
                block.defragment(defragmenter);
            }
        });
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
