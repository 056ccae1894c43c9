//! A small hash with expiring fields.
//!
//! As in a small hash without expiries, each field and its value form a *record*, and the records lie in one buffer.
//! The expiries are kept in a separate list, and refer to records by index. Adding the first expiry or removing the
//! last therefore leaves the records unchanged, and finding the earliest expiry does not scan them.
//!
//! When stored inline in a keyspace entry, the hash is packed as follows (sizes in bytes):
//!
//! ```text
//!  │ records │ record (2) · expiry (8) │ … │ number of expiries (1) │
//! ```

use super::HashField;
use crate::defragmenter::Defragmenter;
use crate::types::bytes::{INLINE_MAX, PackedBytes};
use crate::types::flat::FlatRecords;
use crate::types::listpack::Element;
use blocks::shrink::Buffer;

#[derive(Clone, Default, Debug)]
pub(super) struct ExpiringFlatHash {
    /// Only this type may add or remove records, because `expiries` has their indices.
    pub records: FlatRecords<2>,
    /// Sorted by record index.
    expiries: Vec<RecordExpiry>,
    /// The earliest expiry. Meaningful only if `expiries` is not empty.
    first_ms: i64,
}

#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
struct RecordExpiry {
    /// The index of the record.
    record: u32,
    at_ms: i64,
}

const PACKED_EXPIRY_BYTES: usize = 10;

/// Splits the result of [`ExpiringFlatHash::pack`] into the records and the expiries.
fn split_pack(bytes: &[u8]) -> (&[u8], impl Iterator<Item = RecordExpiry>) {
    let (&count, rest) = bytes.split_last().expect("a packed hash");
    let (records, expiries) = rest.split_at(rest.len() - usize::from(count) * PACKED_EXPIRY_BYTES);
    let expiries = expiries.as_chunks::<PACKED_EXPIRY_BYTES>().0.iter().map(|&[low, high, at_ms @ ..]| {
        RecordExpiry { record: u16::from_le_bytes([low, high]).into(), at_ms: i64::from_le_bytes(at_ms) }
    });
    (records, expiries)
}

/// Returns the earliest field expiry in a packed hash, without unpacking the hash.
pub(crate) fn first_packed_ms(bytes: &[u8]) -> Option<i64> {
    split_pack(bytes).1.map(|expiry| expiry.at_ms).min()
}

impl ExpiringFlatHash {
    /// Encodes the hash for inline storage in an entry. Returns `None` if it is too large.
    pub(super) fn pack(&self) -> Option<Vec<u8>> {
        let len = self.records.pack_bytes().len() + self.expiries.len() * PACKED_EXPIRY_BYTES + 1;
        let mut bytes = (len <= INLINE_MAX).then(|| Vec::with_capacity(len))?;
        bytes.extend_from_slice(self.records.pack_bytes());
        for &RecordExpiry { record, at_ms } in &self.expiries {
            bytes.extend((record as u16).to_le_bytes());
            bytes.extend(at_ms.to_le_bytes());
        }
        bytes.push(self.expiries.len() as u8);
        Some(bytes)
    }

    pub(super) fn from_pack(bytes: PackedBytes) -> ExpiringFlatHash {
        let (record_bytes, expiries) = {
            let (records, expiries) = split_pack(&bytes);
            (records.len(), expiries.collect())
        };
        let first_ms = first_packed_ms(&bytes).unwrap_or(i64::MAX);
        let mut records = bytes.into_vec();
        records.truncate(record_bytes);
        ExpiringFlatHash { records: FlatRecords::from_valid(records.into()), expiries, first_ms }
    }

    pub(super) fn of(records: FlatRecords<2>) -> ExpiringFlatHash {
        ExpiringFlatHash { records, ..ExpiringFlatHash::default() }
    }

    /// Copies the fields of a table. The result is still reported as `hashtable`.
    pub(super) fn of_table<'a>(fields: impl Iterator<Item = HashField<'a>>) -> ExpiringFlatHash {
        let mut flat = ExpiringFlatHash::default();
        flat.records.mark_as_hashtable();
        for HashField { name, value, expires_at_ms } in fields {
            flat.replace_expiry(flat.len(), expires_at_ms);
            flat.records.push([name, value].map(|part| part.as_i64().map_or(part, Element::Int)));
        }
        flat
    }

    pub(super) fn shrink(&mut self) {
        self.records.shrink();
        self.expiries.shrink();
    }

    pub(super) fn take_records(&mut self) -> FlatRecords<2> {
        std::mem::take(self).records
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.records.capacity() + self.expiries.capacity() * size_of::<RecordExpiry>()
    }

    pub(super) fn first_ms(&self) -> Option<i64> {
        (!self.expiries.is_empty()).then_some(self.first_ms)
    }

    /// Returns the index of a record's expiry in `expiries`, or the index at which to insert it.
    fn search(&self, record: usize) -> Result<usize, usize> {
        self.expiries.binary_search_by_key(&record, |expiry| expiry.record as usize)
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<HashField<'_>> {
        let (place, [name, value]) = self.records.locate(name)?;
        let expires_at_ms = self.search(place.index).ok().map(|at| self.expiries[at].at_ms);
        Some(HashField { name, value, expires_at_ms })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = HashField<'_>> {
        let mut expiries = self.expiries.iter().peekable();
        self.records.iter().zip(0..).map(move |([name, value], record)| {
            let expires_at_ms = expiries.next_if(|expiry| expiry.record == record).map(|expiry| expiry.at_ms);
            HashField { name, value, expires_at_ms }
        })
    }

    /// Sets a field's value and expiry. Returns `true` if the field is new.
    pub(super) fn set(&mut self, name: &[u8], value: &[u8], at_ms: Option<i64>) -> bool {
        let place = self.records.locate(name).map(|(place, _)| place);
        let is_new = place.is_none();
        let record = [name, value].map(Element::of);
        self.replace_expiry(place.as_ref().map_or(self.len(), |place| place.index), at_ms);
        match place {
            Some(place) => self.records.replace(place, record),
            None => self.records.push(record),
        }
        is_new
    }

    /// Sets a field's expiry, and returns the previous one. Returns `None` if the field does not exist.
    pub(super) fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Option<i64>> {
        let (place, _) = self.records.locate(name)?;
        Some(self.replace_expiry(place.index, at_ms))
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let Some((place, _)) = self.records.locate(name) else { return false };
        self.replace_expiry(place.index, None);
        let (Ok(later) | Err(later)) = self.search(place.index);
        self.expiries[later..].iter_mut().for_each(|expiry| expiry.record -= 1);
        self.records.remove_at(place);
        true
    }

    fn replace_expiry(&mut self, record: usize, at_ms: Option<i64>) -> Option<i64> {
        let found = self.search(record);
        let first_ms = self.first_ms();
        let old_ms = found.ok().map(|at| self.expiries[at].at_ms);
        let expiries = &mut self.expiries;
        match (found, at_ms) {
            (Ok(at), Some(at_ms)) => expiries[at].at_ms = at_ms,
            (Ok(at), None) => _ = expiries.remove(at),
            (Err(at), Some(at_ms)) => {
                expiries.grow_for(1);
                expiries.insert(at, RecordExpiry { record: record as u32, at_ms });
            }
            (Err(_), None) => {}
        }
        self.first_ms = if old_ms == first_ms {
            expiries.iter().fold(i64::MAX, |first_ms, expiry| first_ms.min(expiry.at_ms))
        } else {
            self.first_ms.min(at_ms.unwrap_or(i64::MAX))
        };
        old_ms
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.records.defragment(defragmenter);
        defragmenter.vec(&mut self.expiries);
    }
}
