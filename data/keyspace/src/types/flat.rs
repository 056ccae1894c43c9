//! The records of a small set or hash, stored contiguously in insertion order.
//!
//! ```text
//!  │ prefix │ record │ record │ …                      a varint: 2 × count, plus 1 if reported as `hashtable`
//!  record  │ header of each part │ data of each part │  set: member · hash: name, value
//! ```
//!
//! Headers and data are encoded as in a [`chunk`](super::chunk). OBJECT ENCODING reports this format as `listpack`, and
//! it is converted to a real listpack in RDB files. Unlike a listpack, it has no trailing length after each element,
//! because sets and hashes are never read backward.
//!
//! In Redis, one long element turns a listpack into a `hashtable` for good. Here, it only changes how the records are
//! [reported](FlatRecords::reports_hashtable) and saved, until they [need a table](FlatRecords::needs_table). A table
//! that has shrunk [turns back](FlatRecords::can_replace_table) into such records.
//!
//! **Invariant:** the canonical text of an `i64` is stored as an integer, so equal keys have equal bytes.

use super::bytes::{INLINE_MAX, PackedBytes};
use super::chunk::{data_len, decode, element_len, header_of, write_data};
use super::listpack::{self, Element, Listpack, MAX_SAFE_BYTES};
use super::{allocated, varint};
use crate::defragmenter::Defragmenter;
use blocks::shrink::with_room;
use foldhash::{HashMap, HashMapExt};
use std::array;
use std::ops::Range;

/// The maximum number of bytes by which an element grows when converted to the listpack encoding.
const LISTPACK_EXTRA_BYTES: usize = 6;
/// The maximum number of records that are reported as `hashtable`. With twice as many, a lookup is slower than in Redis.
const HASHTABLE_MAX_RECORDS: usize = 32;
/// Their maximum size. Larger ones would save less than a tenth of a table's memory, and be slower to change.
const HASHTABLE_MAX_BYTES: usize = 2048;
/// The maximum number of such records if they fit in their entry. They are so short that a table would add half to their
/// memory.
const HASHTABLE_MAX_INLINE_RECORDS: usize = 128;

/// From this many new records, indexing all records is faster than searching for each.
const INDEXED_MIN_RECORDS: usize = 32;

/// Whether records that are reported as `hashtable` can do without a table.
#[inline]
fn is_small_hashtable(len: usize, bytes: usize) -> bool {
    len <= HASHTABLE_MAX_RECORDS && bytes <= HASHTABLE_MAX_BYTES
        || len <= HASHTABLE_MAX_INLINE_RECORDS && bytes <= INLINE_MAX
}

/// A sequence of records with `PARTS` elements each. A record's first element is its key.
#[derive(Clone, Debug)]
pub struct FlatRecords<const PARTS: usize> {
    bytes: PackedBytes,
}

/// The position of a record. Any change to the collection invalidates the position.
pub(super) struct RecordPosition {
    /// The zero-based index of the record.
    pub index: usize,
    bytes: Range<usize>,
}

impl<const PARTS: usize> Default for FlatRecords<PARTS> {
    fn default() -> Self {
        FlatRecords { bytes: PackedBytes::borrowed(&[0]) }
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

impl<const PARTS: usize> FlatRecords<PARTS> {
    /// Wraps encoded records without validating them. Requires: `bytes` came from [`FlatRecords::pack_bytes`].
    pub(super) fn from_valid(bytes: PackedBytes) -> Self {
        FlatRecords { bytes }
    }

    pub(super) fn pack_bytes(&self) -> &PackedBytes {
        &self.bytes
    }

    /// Requires: the listpack consists of whole records with unique keys.
    pub(super) fn from_listpack(pack: &Listpack) -> Self {
        let count = pack.len() / PARTS;
        // The listpack's size is enough for the buffer: an element's flat encoding is never longer than its listpack
        // encoding.
        let mut bytes = vec![0; pack.byte_len()];
        let mut len = write_varint(&mut bytes, prefix_of(count, false));
        let mut elements = pack.iter();
        for _ in 0..count {
            let mut record = [Element::Int(0); PARTS];
            for part in &mut record {
                let Some(element) = elements.next() else { break };
                *part = element.as_i64().map_or(element, Element::Int);
            }
            len += write_record(&mut bytes[len..], record);
        }
        let mut fitted = Vec::with_capacity(allocated(len));
        fitted.extend_from_slice(&bytes[..len]);
        FlatRecords { bytes: fitted.into() }
    }

    /// Returns whether any element has a length for which Redis versions disagree on the listpack encoding. See
    /// [`listpack::is_ambiguous`].
    pub fn has_ambiguous_element(&self) -> bool {
        self.bytes.len() > listpack::AMBIGUOUS_LEN_MIN && self.iter().flatten().any(listpack::is_ambiguous)
    }

    pub fn to_listpack(&self) -> Listpack {
        let mut builder = listpack::Builder::with_capacity(self.max_listpack_bytes());
        for record in self.iter() {
            for part in record {
                builder.push(part);
            }
        }
        builder.build()
    }

    fn max_listpack_bytes(&self) -> usize {
        listpack::EMPTY_BYTES + self.bytes.len() + self.len() * PARTS * LISTPACK_EXTRA_BYTES
    }

    /// Whether the records have ever exceeded a limit for listpacks. If so, OBJECT ENCODING reports `hashtable`, and they
    /// are saved like a table.
    #[inline]
    pub(super) fn reports_hashtable(&self) -> bool {
        self.bytes[0] & 1 == 1
    }

    pub(super) fn mark_as_hashtable(&mut self) {
        self.bytes.edit(0)[0] |= 1;
    }

    /// Prepares for new elements of `extra_bytes` in total, of which the longest has `longest` bytes. `max_value_bytes`
    /// is the configured limit for listpacks. Returns `false` if the caller must convert to a table first.
    #[inline]
    pub(super) fn prepare_for(&mut self, extra_bytes: usize, longest: usize, max_value_bytes: usize) -> bool {
        if longest > max_value_bytes {
            self.mark_as_hashtable();
        }
        if self.reports_hashtable() {
            longest <= HASHTABLE_MAX_BYTES
        } else {
            self.max_listpack_bytes().saturating_add(extra_bytes) <= MAX_SAFE_BYTES
        }
    }

    /// Whether the caller must convert to a table after an insertion. `max_entries` is the configured limit for listpacks.
    #[inline]
    pub(super) fn needs_table(&self, max_entries: usize) -> bool {
        if self.reports_hashtable() {
            !is_small_hashtable(self.len(), self.bytes.len())
        } else {
            self.len() > max_entries
        }
    }

    /// Whether the caller must convert to a table before it adds `count` records, as Redis does.
    #[inline]
    pub(super) fn needs_table_for(&self, count: usize, max_entries: usize) -> bool {
        count > if self.reports_hashtable() { HASHTABLE_MAX_INLINE_RECORDS } else { max_entries }
    }

    /// Whether a table that has shrunk to `len` records of `bytes` in total should turn into flat records.
    pub(super) fn can_replace_table(len: usize, bytes: usize) -> bool {
        is_small_hashtable(with_room(len), with_room(bytes))
    }

    /// Copies the records of a table. The result is still reported as `hashtable`.
    pub(super) fn of_table<'a>(records: impl Iterator<Item = [&'a [u8]; PARTS]>) -> Self {
        let mut flat = FlatRecords::default();
        flat.mark_as_hashtable();
        records.for_each(|record| flat.push(record.map(Element::of)));
        flat
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl<const PARTS: usize> FlatRecords<PARTS> {
    /// Returns the number of records.
    #[inline]
    pub(super) fn len(&self) -> usize {
        varint::take(&mut &*self.bytes).unwrap_or(0) as usize / 2
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the allocation in bytes.
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    #[inline]
    pub(super) fn iter(&self) -> Iter<'_, PARTS> {
        let mut records = &*self.bytes;
        varint::take(&mut records);
        Iter(records)
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<[Element<'_>; PARTS]> {
        Iter(&self.bytes[self.place_of(Element::of(key))?.bytes]).next()
    }

    /// Like [`FlatRecords::find`], but also returns the record's position, for a subsequent change.
    pub(super) fn locate(&self, key: &[u8]) -> Option<(RecordPosition, [Element<'_>; PARTS])> {
        let place = self.place_of(Element::of(key))?;
        Iter(&self.bytes[place.bytes.clone()]).next().map(|record| (place, record))
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.place_of(Element::of(key)).is_some()
    }

    pub(super) fn random(&self, rng: &mut fastrand::Rng) -> Option<[Element<'_>; PARTS]> {
        self.iter().nth(rng.usize(..self.len().max(1)))
    }

    /// Returns the byte offset of the next record that `rest` will yield.
    #[inline]
    fn offset_of(&self, rest: &Iter<'_, PARTS>) -> usize {
        self.bytes.len() - rest.0.len()
    }

    /// Returns the position of the record with this key.
    fn place_of(&self, key: Element<'_>) -> Option<RecordPosition> {
        let header = header_of(key);
        let key = match key {
            Element::Bytes(text) => text,
            Element::Int(value) => &value.to_le_bytes()[..data_len(header)],
        };
        let mut rest = self.iter();
        let mut index = 0;
        loop {
            let start = self.offset_of(&rest);
            let (headers, data) = rest.next_encoded()?;
            // Similar keys usually differ at the end, so comparing the last byte first avoids most `memcmp` calls.
            if headers[0] == header && data[..key.len()].last() == key.last() && data.starts_with(key) {
                return Some(RecordPosition { index, bytes: start..self.offset_of(&rest) });
            }
            index += 1;
        }
    }
}

/// An iterator over records.
pub struct Iter<'a, const PARTS: usize>(&'a [u8]);

impl<'a, const PARTS: usize> Iter<'a, PARTS> {
    /// Returns the headers of the next record, and the data of all its parts.
    #[inline(always)]
    fn next_encoded(&mut self) -> Option<([u64; PARTS], &'a [u8])> {
        let mut headers = [0; PARTS];
        let mut len = 0;
        for header in &mut headers {
            *header = varint::take(&mut self.0)?;
            len += data_len(*header);
        }
        Some((headers, self.0.split_off(..len)?))
    }
}

impl<'a, const PARTS: usize> Iterator for Iter<'a, PARTS> {
    type Item = [Element<'a>; PARTS];

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (headers, mut data) = self.next_encoded()?;
        let mut record = [Element::Int(0); PARTS];
        for (part, header) in record.iter_mut().zip(headers) {
            *part = decode(header, data.split_off(..data_len(header))?);
        }
        Some(record)
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl<const PARTS: usize> FlatRecords<PARTS> {
    /// Appends a record, or replaces the one with the same key. Returns `true` if it was appended.
    pub(super) fn insert(&mut self, parts: [&[u8]; PARTS]) -> bool {
        self.insert_elements(parts.map(Element::of))
    }

    /// Inserts the records in order, in linear time. Returns how many were appended.
    pub(super) fn insert_all<'a>(&mut self, new: impl ExactSizeIterator<Item = [&'a [u8]; PARTS]>) -> usize {
        if new.len() < INDEXED_MIN_RECORDS {
            return new.filter(|&parts| self.insert(parts)).count();
        }
        let old_len = self.len();
        let mut records = Vec::with_capacity(old_len + new.len());
        let mut indexes = HashMap::with_capacity(old_len + new.len());
        for record in self.iter().chain(new.map(|parts| parts.map(Element::of))) {
            let index = *indexes.entry(record[0]).or_insert(records.len());
            match records.get_mut(index) {
                Some(earlier) => *earlier = record,
                None => records.push(record),
            }
        }
        let prefix = prefix_of(records.len(), self.reports_hashtable());
        let len = varint::len_of(prefix) + records.iter().copied().map(record_len).sum::<usize>();
        let mut bytes = Vec::with_capacity(allocated(len));
        bytes.resize(len, 0);
        let mut written = write_varint(&mut bytes, prefix);
        for record in records {
            written += write_record(&mut bytes[written..], record);
        }
        self.bytes = bytes.into();
        self.len() - old_len
    }

    /// Like [`FlatRecords::insert`], but takes parsed elements.
    ///
    /// Requires: integers are passed as [`Element::Int`].
    #[inline]
    pub(super) fn insert_elements(&mut self, record: [Element<'_>; PARTS]) -> bool {
        let Some(place) = self.place_of(record[0]) else {
            self.push(record);
            return true;
        };
        self.replace(place, record);
        false
    }

    /// Replaces the record at `place`.
    ///
    /// Requires: the key stays the same, and integers are passed as [`Element::Int`].
    #[inline]
    pub(super) fn replace(&mut self, place: RecordPosition, record: [Element<'_>; PARTS]) {
        write_record(self.resize(place.bytes, record_len(record)), record);
    }

    /// Appends a record.
    ///
    /// Requires: its key is new, and integers are passed as [`Element::Int`].
    pub(super) fn push(&mut self, record: [Element<'_>; PARTS]) {
        let end = self.bytes.len();
        write_record(self.resize(end..end, record_len(record)), record);
        self.set_len(self.len() + 1);
    }

    /// Removes a record. Returns `false` if it does not exist.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(place) = self.place_of(Element::of(key)) else { return false };
        self.remove_at(place);
        true
    }

    #[inline]
    pub(super) fn remove_at(&mut self, place: RecordPosition) {
        self.resize(place.bytes, 0);
        self.set_len(self.len() - 1);
    }

    /// Keeps only the records for which `keep` returns true.
    pub(super) fn retain(&mut self, mut keep: impl FnMut([Element<'_>; PARTS]) -> bool) {
        // Copy each run of kept records in one piece. The first run includes the count prefix, which is corrected
        // below.
        let mut kept = Vec::with_capacity(allocated(self.bytes.len()));
        let mut from = 0;
        let (mut rest, mut len) = (self.iter(), self.len());
        while let (start, Some(record)) = (self.offset_of(&rest), rest.next()) {
            if !keep(record) {
                kept.extend_from_slice(&self.bytes[from..start]);
                from = self.offset_of(&rest);
                len -= 1;
            }
        }
        kept.extend_from_slice(&self.bytes[from..]);
        self.bytes = kept.into();
        self.set_len(len);
    }

    #[inline]
    pub(super) fn shrink(&mut self) {
        self.bytes.shrink();
    }

    fn set_len(&mut self, len: usize) {
        let old = self.offset_of(&self.iter());
        let new = prefix_of(len, self.reports_hashtable());
        write_varint(self.resize(0..old, varint::len_of(new)), new);
    }

    /// Resizes `range` to `len` bytes, shifting the bytes after it. Returns the resized range for the caller to fill.
    #[inline]
    fn resize(&mut self, range: Range<usize>, len: usize) -> &mut [u8] {
        let extra = len.saturating_sub(range.len());
        let bytes = self.bytes.edit(extra);
        if len != range.len() {
            let end = bytes.len();
            bytes.resize(end + extra, 0);
            bytes.copy_within(range.end..end, range.start + len);
            bytes.truncate(end + len - range.len());
        }
        &mut bytes[range.start..][..len]
    }
}

fn prefix_of(count: usize, reports_hashtable: bool) -> u64 {
    2 * count as u64 + u64::from(reports_hashtable)
}

fn record_len<const PARTS: usize>(record: [Element<'_>; PARTS]) -> usize {
    record.into_iter().map(element_len).sum()
}

/// Writes a record to the beginning of `out`, and returns its length.
#[inline(always)]
fn write_record<const PARTS: usize>(out: &mut [u8], record: [Element<'_>; PARTS]) -> usize {
    let headers: [u64; PARTS] = array::from_fn(|part| header_of(record[part]));
    let mut len = 0;
    for header in headers {
        len += write_varint(&mut out[len..], header);
    }
    for (part, header) in record.into_iter().zip(headers) {
        write_data(&mut out[len..][..data_len(header)], part);
        len += data_len(header);
    }
    len
}

/// Writes `number` as a varint at the start of `out`, and returns the number of bytes written.
#[inline(always)]
fn write_varint(out: &mut [u8], number: u64) -> usize {
    let mut len = 0;
    varint::write(number, |byte| {
        out[len] = byte;
        len += 1;
    });
    len
}

impl<const PARTS: usize> FlatRecords<PARTS> {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.bytes.defragment(defragmenter);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random_text(rng: &mut fastrand::Rng) -> Vec<u8> {
        match rng.u8(..40) {
            0 => vec![b'x'; rng.usize(16_370..16_380)],
            1..5 => vec![b'x'; rng.usize(..130)],
            5..20 => (0..rng.usize(..4)).map(|_| rng.u8(..3)).collect(),
            _ => (rng.i64(..) >> rng.u8(..64)).to_string().into_bytes(),
        }
    }

    #[test]
    fn behaves_like_a_listpack() {
        for seed in 0..10 {
            let mut rng = fastrand::Rng::with_seed(seed);
            // About half of them exist, so the count often changes between one byte and two.
            let names: Vec<_> = (0..190).map(|_| random_text(&mut rng)).collect();
            let (mut flat, mut model) = (FlatRecords::<2>::default(), Listpack::new());
            for _ in 0..2000 {
                let (name, value) = (&names[rng.usize(..names.len())], random_text(&mut rng));
                let found = model.find(name, 2);
                let value_pos = found.and_then(|pos| model.next(pos));
                let expected = value_pos.map(|pos| [Element::of(name), model.at(pos)]);
                assert_eq!(flat.find(name), expected, "seed {seed}");
                if rng.u8(..50) == 0 {
                    let keeps: Vec<_> = (0..flat.len()).map(|_| rng.u8(..100) > 0).collect();
                    model.retain(|index, _| keeps[index / 2]);
                    let mut keeps = keeps.into_iter();
                    flat.retain(|_| keeps.next().unwrap());
                } else if rng.bool() {
                    assert_eq!(flat.remove(name), found.is_some(), "seed {seed}");
                    found.map(|pos| model.delete_many(pos, 2));
                } else {
                    assert_eq!(flat.insert([name, &value]), found.is_none(), "seed {seed}");
                    match value_pos {
                        Some(pos) => model.replace(pos, Element::of(&value)),
                        None => [name, &value].into_iter().for_each(|text| model.push_back(text)),
                    }
                }
                assert!(flat.to_listpack() == model, "seed {seed}");
                assert!(FlatRecords::<2>::from_listpack(&model).bytes == flat.bytes, "seed {seed}");
            }
        }
    }

    #[test]
    fn inserting_many_records_equals_inserting_each() {
        let mut rng = fastrand::Rng::with_seed(5);
        for round in 0..50 {
            let (mut all, mut each) = (FlatRecords::<2>::default(), FlatRecords::<2>::default());
            if round % 2 == 0 {
                all.mark_as_hashtable();
                each.mark_as_hashtable();
            }
            for _ in 0..3 {
                let records =
                    Vec::from_iter((0..rng.usize(..100)).map(|_| [(); 2].map(|()| random_text(&mut rng))));
                let records = records.iter().map(|[name, value]| [&name[..], &value[..]]);
                assert_eq!(
                    all.insert_all(records.clone()),
                    records.filter(|&parts| each.insert(parts)).count()
                );
                assert!(all.bytes == each.bytes, "round {round}");
            }
        }
    }

    #[test]
    fn a_number_is_found_if_the_listpack_had_it_as_text() {
        let mut pack = Listpack::new();
        pack.push_back_element(Element::Bytes(b"12"));
        assert!(FlatRecords::<1>::from_listpack(&pack).contains(b"12"));
    }

    #[test]
    fn the_size_as_a_listpack_is_not_underestimated() {
        // The pages of this text are never touched.
        let text = vec![0; (1 << 28) + 16];
        let lens = (4..=28).flat_map(|bits| (1 << bits) - 16..(1 << bits) + 16);
        let integers = (0..64).flat_map(|bits| [i64::MAX >> bits, i64::MIN >> bits]).map(Element::Int);
        for element in lens.map(|len| Element::Bytes(&text[..len])).chain(integers) {
            assert!(listpack::element_len(element) <= element_len(element) + LISTPACK_EXTRA_BYTES);
        }
    }
}
