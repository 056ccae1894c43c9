//! Builds a packed table in bulk. Inserting records one at a time would rewrite a bucket's block for each record.

use super::buckets::{BucketArray, EncodedLengths, MAX_BYTES, MAX_RECORDS, STEPS, split_record, tag_of};
use super::{PackedTable, is_large};
use crate::hash::hash;
use crate::linear::bucket_of;

/// The maximum overhead of a block, excluding records and tags.
const BLOCK_HEADER_BYTES: usize = 4;

/// Collects records, then builds a `PackedTable` from them.
pub(crate) struct Builder<const PARTS: usize> {
    /// All records, concatenated and encoded as they are in a bucket.
    bytes: Vec<u8>,
    places: Vec<RecordOffset>,
    has_large: bool,
}

#[derive(Clone, Copy)]
struct RecordOffset {
    hash: u64,
    /// The offset of the record in `bytes`.
    start: usize,
}

impl<const PARTS: usize> Builder<PARTS> {
    /// Adds a record. If a key is repeated, the first record wins.
    pub(crate) fn push(&mut self, parts: [&[u8]; PARTS]) {
        self.has_large |= is_large(&parts);
        self.places.push(RecordOffset { hash: hash(parts[0]), start: self.bytes.len() });
        self.bytes.extend_from_slice(EncodedLengths::of(parts).as_slice());
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }

    pub(crate) fn build(mut self) -> PackedTable<PARTS> {
        let pushed = self.places.len();
        let mut ends = self.sort_by_bucket();
        self.remove_duplicates(&ends);
        let mut large = Vec::new();
        if self.has_large {
            let is_large =
                |place: &mut RecordOffset| is_large(&split_record::<PARTS>(&self.bytes[place.start..]).0);
            large.extend(self.places.extract_if(.., is_large));
        }
        if self.places.len() < pushed {
            ends = self.sort_by_bucket();
        }
        let mut table = PackedTable { small: self.build_array(ends), ..PackedTable::default() };
        if !large.is_empty() {
            self.places = large;
            let ends = self.sort_by_bucket();
            table.large = Some(Box::new(self.build_array(ends)));
        }
        table
    }

    /// Requires: `ends` is the result of [`Builder::sort_by_bucket`].
    fn build_array(&self, ends: Vec<usize>) -> BucketArray<PARTS> {
        let mut array = BucketArray::default();
        let mut records = Vec::new();
        let mut start = 0;
        for end in ends {
            let places = self.places[start..end].iter();
            records.extend(places.map(|place| (tag_of(place.hash), self.record(place).0)));
            array.push_bucket(&records);
            records.clear();
            start = end;
        }
        array
    }

    /// Returns a record and its key.
    fn record(&self, place: &RecordOffset) -> (&[u8], &[u8]) {
        let record = &self.bytes[place.start..];
        let (parts, len) = split_record::<PARTS>(record);
        (&record[..len], parts[0])
    }

    /// Estimates how many buckets the table would have if the records were inserted one at a time.
    fn bucket_count(&self) -> usize {
        let records: usize = self.places.iter().map(|place| self.record(place).0.len() + 1).sum();
        let by_bytes = records.div_ceil(MAX_BYTES - BLOCK_HEADER_BYTES).min(STEPS * self.places.len());
        self.places.len().div_ceil(MAX_RECORDS).max(by_bytes)
    }

    /// Sorts `places` by bucket, and returns the index in `places` at which each bucket ends.
    fn sort_by_bucket(&mut self) -> Vec<usize> {
        let count = self.bucket_count();
        let bucket = |place: &RecordOffset| bucket_of(place.hash as usize, count);
        let mut ends = vec![0; count];
        self.places.iter().for_each(|place| ends[bucket(place)] += 1);
        let mut start = 0;
        for end in &mut ends {
            (*end, start) = (start, start + *end);
        }
        let mut sorted = self.places.clone();
        for place in &self.places {
            let end = &mut ends[bucket(place)];
            sorted[*end] = *place;
            *end += 1;
        }
        self.places = sorted;
        ends
    }

    /// Keeps only the first record for each key. Requires: the records are sorted by bucket.
    fn remove_duplicates(&mut self, ends: &[usize]) {
        let mut kept: Vec<RecordOffset> = Vec::with_capacity(self.places.len());
        let mut start = 0;
        for &end in ends {
            let first = kept.len();
            for place in &self.places[start..end] {
                let is_same = |other: &RecordOffset| {
                    other.hash == place.hash && self.record(other).1 == self.record(place).1
                };
                if !kept[first..].iter().any(is_same) {
                    kept.push(*place);
                }
            }
            start = end;
        }
        self.places = kept;
    }
}

impl<const PARTS: usize> Default for Builder<PARTS> {
    fn default() -> Self {
        Builder { bytes: Vec::new(), places: Vec::new(), has_large: false }
    }
}
