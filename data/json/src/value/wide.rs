//! `WideObject`: a large JSON object, stored as parallel arrays of names and values. A hash table maps each name to its
//! position in the arrays.

use super::array::ArrayRef;
use super::{JsonValueView, Value};
use blocks::shrink::with_room;
use foldhash::fast::RandomState;
use std::hash::BuildHasher;
use triomphe::Arc;

/// Number of buckets per hash table segment. Segments are shared between clones and copied on write.
const SEGMENT_LEN: usize = 1024;
const FREE: u32 = 0;

#[derive(Clone)]
pub(super) struct WideObject {
    pub names: Value,
    pub values: Value,
    pub table: NameIndex,
}

/// Maps member names to positions, using open addressing with linear probing. A bucket is either [`FREE`] or holds
/// `position + 1` in the bits selected by `mask`. The remaining bits hold part of the name's hash, so a lookup rarely
/// has to read a non-matching name.
#[derive(Clone)]
pub(super) struct NameIndex {
    pub segments: Vec<Arc<Vec<u32>>>,
    mask: usize,
    hasher: RandomState,
}

impl NameIndex {
    fn buckets_for(names: usize) -> usize {
        (names + names / 3 + 1).next_power_of_two()
    }

    /// Whether `names` fit in a smaller table with room to spare.
    fn is_too_large_for(&self, names: usize) -> bool {
        NameIndex::buckets_for(with_room(names) + 1) <= self.mask
    }

    fn new(names: usize) -> NameIndex {
        let buckets = NameIndex::buckets_for(names);
        let segment = |_| Arc::new(vec![FREE; buckets.min(SEGMENT_LEN)]);
        let segments = (0..buckets.div_ceil(SEGMENT_LEN)).map(segment).collect();
        NameIndex { segments, mask: buckets - 1, hasher: RandomState::default() }
    }

    fn get(&self, bucket: usize) -> u32 {
        self.segments[bucket / SEGMENT_LEN][bucket % SEGMENT_LEN]
    }

    fn set(&mut self, bucket: usize, entry: u32) {
        Arc::make_mut(&mut self.segments[bucket / SEGMENT_LEN])[bucket % SEGMENT_LEN] = entry;
    }

    fn hash(&self, name: &[u8]) -> usize {
        self.hasher.hash_one(name) as u32 as usize
    }

    fn position(&self, entry: u32) -> Option<usize> {
        (entry as usize & self.mask).checked_sub(1)
    }

    /// Stores a member's position and hash bits in the bucket `bucket`.
    fn put(&mut self, bucket: usize, hash: usize, position: usize) {
        let entry = u32::try_from(hash & !self.mask | (position + 1)).expect("fewer than 2^32 members");
        self.set(bucket, entry);
    }

    /// Maps `name` to `position`. Requires: the name is not already in the table.
    fn insert(&mut self, name: &[u8], position: usize) {
        let hash = self.hash(name);
        self.put(self.probe(hash, |_| false).0, hash, position);
    }

    /// Probes for an entry whose position satisfies `is_match`. Returns `(bucket, Some(position))` if one is found, or
    /// `(first free bucket, None)` otherwise.
    fn probe(&self, hash: usize, is_match: impl Fn(usize) -> bool) -> (usize, Option<usize>) {
        let mut bucket = hash & self.mask;
        loop {
            let entry = self.get(bucket);
            let Some(position) = self.position(entry) else { return (bucket, None) };
            if (entry as usize ^ hash) & !self.mask == 0 && is_match(position) {
                return (bucket, Some(position));
            }
            bucket = (bucket + 1) & self.mask;
        }
    }

    pub(super) fn shared_bytes(&self) -> usize {
        self.segments
            .iter()
            .filter(|segment| !segment.is_unique())
            .map(|segment| size_of_val(&segment[..]))
            .sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        (self.mask + 1) * size_of::<u32>()
            + self.segments.len() * (2 * size_of::<usize>() + size_of::<Vec<u32>>())
    }
}

pub(super) fn text(name: JsonValueView<'_>) -> &[u8] {
    if let JsonValueView::String(text) = name { text } else { &[] }
}

/// Removes duplicate members. A repeated name keeps its first position and its last value.
pub(super) fn without_duplicates<'a>(
    members: impl Iterator<Item = (&'a [u8], Value)>,
    count: usize,
) -> (Vec<&'a [u8]>, Vec<Value>, NameIndex) {
    let mut names = Vec::with_capacity(count);
    let mut values = Vec::with_capacity(count);
    let mut table = NameIndex::new(count);
    for (name, value) in members {
        let hash = table.hash(name);
        match table.probe(hash, |position| names[position] == name) {
            (_, Some(position)) => values[position] = value,
            (bucket, None) => {
                table.put(bucket, hash, names.len());
                names.push(name);
                values.push(value);
            }
        }
    }
    (names, values, table)
}

impl WideObject {
    pub(super) fn len(&self) -> usize {
        ArrayRef(&self.names).len()
    }

    pub(super) fn name(&self, position: usize) -> &[u8] {
        ArrayRef(&self.names).get(position).map_or(&[], text)
    }

    pub(super) fn position(&self, name: &[u8]) -> Option<usize> {
        self.table.probe(self.table.hash(name), |position| self.name(position) == name).1
    }

    /// Appends a member. Requires: no member has this name.
    pub(super) fn push(&mut self, name: &[u8], value: Value) {
        let len = self.len();
        self.names.splice(len..len, &[Value::from_utf8(name)]);
        self.values.splice(len..len, &[value]);
        if len + len / 3 >= self.table.mask {
            return self.rebuild_table();
        }
        self.table.insert(name, len);
    }

    /// Removes a member, and moves the last one to its position.
    pub(super) fn swap_remove(&mut self, position: usize) {
        let last = self.len() - 1;
        self.free(self.bucket_of(position).0);
        if position != last {
            let (bucket, hash) = self.bucket_of(last);
            self.table.put(bucket, hash, position);
        }
        for array in [&mut self.names, &mut self.values] {
            let moved = ArrayRef(array).get(last).map(JsonValueView::to_value).unwrap_or_default();
            array.splice(last..last + 1, &[]);
            array.update_element(position, |element| *element = moved);
        }
        if self.table.is_too_large_for(last) {
            self.rebuild_table();
        }
    }

    /// Removes a member, and shifts all later members to close the gap.
    pub(super) fn shift_remove(&mut self, position: usize) {
        self.free(self.bucket_of(position).0);
        for array in [&mut self.names, &mut self.values] {
            array.splice(position..position + 1, &[]);
        }
        let len = self.len();
        let mask = self.table.mask;
        if self.table.is_too_large_for(len) {
            self.rebuild_table();
        } else if position < len {
            let mask = mask as u32;
            let removed = position as u32 + 1;
            for segment in &mut self.table.segments {
                Arc::make_mut(segment)
                    .iter_mut()
                    .for_each(|entry| *entry -= u32::from(*entry & mask > removed));
            }
        }
    }

    /// Returns a member's bucket, and the hash of its name.
    fn bucket_of(&self, position: usize) -> (usize, usize) {
        let hash = self.table.hash(self.name(position));
        (self.table.probe(hash, |found| found == position).0, hash)
    }

    /// Clears a bucket, and shifts back the entries whose probe sequence passed through it.
    fn free(&mut self, mut hole: usize) {
        let mask = self.table.mask;
        let mut bucket = (hole + 1) & mask;
        while let Some(position) = self.table.position(self.table.get(bucket)) {
            let home = self.table.hash(self.name(position)) & mask;
            if bucket.wrapping_sub(home) & mask >= bucket.wrapping_sub(hole) & mask {
                self.table.set(hole, self.table.get(bucket));
                hole = bucket;
            }
            bucket = (bucket + 1) & mask;
        }
        self.table.set(hole, FREE);
    }

    fn rebuild_table(&mut self) {
        self.table = NameIndex::new(self.len() + 1);
        for (position, name) in ArrayRef(&self.names).iter().enumerate() {
            self.table.insert(text(name), position);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let own = size_of::<usize>() + size_of::<WideObject>() + self.table.memory_bytes();
        own + self.names.memory_bytes() + self.values.memory_bytes()
    }
}
