//! Hashes.
//!
//! | encoding | data | used |
//! |---|---|---|
//! | `listpack` | field, value, field, value … ([`FlatRecords`]) | until the hash first exceeds a `hash-max-listpack-*` limit |
//! | `hashtable` | a table of fields and values, or flat records while there are few | otherwise |
//! | `listpackex` | a `listpack`, and the expiries | if fields of a `listpack` have an expiry |
//!
//! A hash is an [`ExpiringHash`] while any field has an expiry, and a [`PlainHash`] otherwise. This module does not read
//! the clock: an expired field stays until it is explicitly removed, and the methods of [`HashValue`] treat it like any
//! other field. Commands read through [`HashValue::live`], which hides expired fields.

mod live;
mod plain;
mod timed;
mod timed_flat;
mod timed_table;

pub use live::LiveFields;
pub(crate) use timed_flat::first_packed_ms;

use super::{CorruptEncoding, EncodingLimits};
use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::flat::{self, FlatRecords};
use crate::types::listpack::{Element, Listpack};
use crate::types::object::Packing;
use crate::types::packed;
use crate::types::value_type::{FromPack, ValueType};
use plain::PlainHash;
use std::borrow::Cow;
use timed::ExpiringHash;
use timed_flat::ExpiringFlatHash;

#[derive(Clone, Debug)]
pub struct HashValue {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Plain(PlainHash),
    /// **Invariant:** at least one field has an expiry.
    Timed(Box<ExpiringHash>),
}

/// A hash's encoding, as exposed to the RDB writer. For `Table`, read the fields with [`HashValue::iter`]. For `Timed`,
/// use [`HashValue::fields`], which includes the expiries.
pub enum HashEncodingView<'a> {
    Listpack(&'a FlatRecords<2>),
    Table,
    /// Some fields have an expiry. `first_ms` is the earliest one, in milliseconds since the Unix epoch.
    Timed {
        first_ms: i64,
    },
}

/// A field and its value.
pub type FieldValuePair<'a> = (Element<'a>, Element<'a>);

/// A field with its value and its expiry.
#[derive(Clone, Copy, Debug)]
pub struct HashField<'a> {
    pub name: Element<'a>,
    pub value: Element<'a>,
    /// In milliseconds since the Unix epoch.
    pub expires_at_ms: Option<i64>,
}

impl<'a> HashField<'a> {
    /// Returns whether the field has expired. Like a key, a field is still live when `now_ms` equals its expiry time.
    #[inline]
    pub fn is_overdue(&self, now_ms: i64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms < now_ms)
    }

    fn pair(self) -> FieldValuePair<'a> {
        (self.name, self.value)
    }
}

/// An iterator over the fields and values of a hash.
pub struct PairIter<'a>(PairIterRepr<'a>);

enum PairIterRepr<'a> {
    FlatRecords(flat::Iter<'a, 2>),
    Table(packed::Iter<'a, 2>),
    Timed(Box<dyn Iterator<Item = HashField<'a>> + 'a>),
}

impl<'a> Iterator for PairIter<'a> {
    type Item = FieldValuePair<'a>;

    fn next(&mut self) -> Option<FieldValuePair<'a>> {
        match &mut self.0 {
            PairIterRepr::FlatRecords(iter) => iter.next().map(FieldValuePair::from),
            PairIterRepr::Table(iter) => iter.next().map(|record| record.map(Element::Bytes).into()),
            PairIterRepr::Timed(iter) => iter.next().map(HashField::pair),
        }
    }
}

impl Default for HashValue {
    fn default() -> Self {
        HashValue::plain(PlainHash::new())
    }
}

impl HashValue {
    pub fn new() -> Self {
        Self::default()
    }

    fn plain(fields: PlainHash) -> Self {
        HashValue { repr: Repr::Plain(fields) }
    }

    /// Creates an empty hash with a suitable encoding for loading `len` fields from an RDB file.
    pub fn for_loading(len: usize, limits: &EncodingLimits) -> Self {
        HashValue::plain(PlainHash::for_loading(len, limits))
    }

    /// Creates a hash from an untrusted listpack. A duplicate field, an odd number of elements, or an empty
    /// listpack is an error.
    pub fn from_listpack(pack: Listpack, limits: &EncodingLimits) -> Result<Self, CorruptEncoding> {
        PlainHash::from_listpack(pack, limits).map(HashValue::plain)
    }

    pub fn encoding(&self) -> HashEncodingView<'_> {
        match &self.repr {
            Repr::Plain(plain) => plain.encoding(),
            Repr::Timed(timed) => {
                HashEncodingView::Timed { first_ms: timed.first_ms().expect("a field expires") }
            }
        }
    }

    /// Returns the packed bytes of a flat hash without field expiries.
    pub(crate) fn flat_bytes(&self) -> Option<&[u8]> {
        match &self.repr {
            Repr::Plain(plain) => Some(plain.pack()?),
            Repr::Timed(_) => None,
        }
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Plain(plain) => plain.len(),
            Repr::Timed(timed) => timed.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl ValueType for HashValue {
    const CAN_PACK: bool = true;

    #[inline]
    fn is_flat_hashtable(&self) -> bool {
        match &self.repr {
            Repr::Plain(plain) => matches!(plain, PlainHash::FlatRecords(flat) if flat.reports_hashtable()),
            Repr::Timed(timed) => {
                matches!(&**timed, ExpiringHash::FlatRecords(flat) if flat.records.reports_hashtable())
            }
        }
    }

    fn encoding_name(&self) -> &'static str {
        match &self.repr {
            Repr::Plain(plain) => plain.encoding_name(),
            Repr::Timed(timed) => timed.encoding_name(),
        }
    }

    fn len(&self) -> usize {
        HashValue::len(self)
    }

    fn memory_bytes(&self) -> usize {
        match &self.repr {
            Repr::Plain(plain) => plain.memory_bytes(),
            Repr::Timed(timed) => timed.memory_bytes(),
        }
    }

    fn unshared_bytes(&self) -> usize {
        match &self.repr {
            Repr::Plain(plain) => plain.unshared_bytes(),
            Repr::Timed(timed) => timed.unshared_bytes(),
        }
    }

    fn free_effort(&self) -> usize {
        match &self.repr {
            Repr::Plain(plain) => plain.free_effort(),
            Repr::Timed(timed) => timed.free_effort(),
        }
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.repr {
            Repr::Plain(plain) => plain.defragment(defragmenter),
            Repr::Timed(timed) => defragmenter.boxed(timed).defragment(defragmenter),
        }
    }

    #[inline]
    fn shrink(&mut self) {
        match &mut self.repr {
            Repr::Plain(plain) => plain.shrink(),
            Repr::Timed(timed) => timed.shrink(),
        }
    }

    fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        match &self.repr {
            Repr::Plain(fields) => Some((Packing::Hash, Cow::Borrowed(fields.pack()?))),
            Repr::Timed(timed) => match &**timed {
                ExpiringHash::FlatRecords(flat) => Some((Packing::ExpiringHash, Cow::Owned(flat.pack()?))),
                ExpiringHash::Table(_) => None,
            },
        }
    }
}

impl FromPack for HashValue {
    fn from_pack(packing: Packing, bytes: PackedBytes) -> Self {
        if packing == Packing::ExpiringHash {
            return HashValue {
                repr: Repr::Timed(Box::new(ExpiringHash::FlatRecords(ExpiringFlatHash::from_pack(bytes)))),
            };
        }
        HashValue::plain(PlainHash::from_pack(bytes))
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl HashValue {
    /// Returns the fields that have not expired at `now_ms`.
    #[inline]
    pub fn live(&self, now_ms: i64) -> LiveFields<'_> {
        LiveFields { hash: self, now_ms }
    }

    /// Returns all fields, including those that have expired.
    #[inline]
    pub fn stored(&self) -> LiveFields<'_> {
        self.live(i64::MIN)
    }

    /// Prefetches the memory needed to look up these fields.
    pub fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        match &self.repr {
            Repr::Plain(plain) => plain.prefetch(names),
            Repr::Timed(timed) => timed.prefetch(names),
        }
    }

    #[inline]
    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        self.stored().get(name)
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    /// Returns the expiry of a field, in milliseconds since the Unix epoch.
    pub fn expires_at(&self, name: &[u8]) -> Option<i64> {
        self.timed()?.find(name)?.expires_at_ms
    }

    pub fn iter(&self) -> PairIter<'_> {
        self.stored().iter()
    }

    /// Like [`HashValue::iter`], but includes each field's expiry.
    pub fn fields(&self) -> Box<dyn Iterator<Item = HashField<'_>> + '_> {
        match self.timed() {
            Some(timed) => timed.live(i64::MIN),
            None => Box::new(self.iter().map(|(name, value)| HashField { name, value, expires_at_ms: None })),
        }
    }

    #[inline]
    fn timed(&self) -> Option<&ExpiringHash> {
        match &self.repr {
            Repr::Plain(_) => None,
            Repr::Timed(timed) => Some(timed),
        }
    }

    /// Whether any field has an expiry.
    #[inline]
    pub fn expires(&self) -> bool {
        self.timed().is_some()
    }

    /// Returns the earliest expiry of a field, in milliseconds since the Unix epoch.
    #[inline]
    pub fn first_expiry_ms(&self) -> Option<i64> {
        self.timed()?.first_ms()
    }

    /// Returns the number of expired fields.
    #[inline]
    pub fn overdue_len(&self, now_ms: i64) -> usize {
        self.timed().map_or(0, |timed| timed.overdue_len(now_ms))
    }

    /// Returns the names of up to `most` expired fields, beginning with the earliest expiry.
    pub fn overdue(&self, now_ms: i64, most: usize) -> Vec<Box<[u8]>> {
        self.timed().map_or(Vec::new(), |timed| timed.overdue(now_ms, most))
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl HashValue {
    /// Sets several fields and removes their expiries. Returns how many were new.
    pub fn set_all<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        fields: &[(F, V)],
        limits: &EncodingLimits,
    ) -> usize {
        if let Repr::Plain(plain) = &mut self.repr {
            return plain.set_all(fields, limits);
        }
        self.change_timed(|timed| {
            timed.expect(fields.len(), limits);
            fields
                .iter()
                .filter(|(name, value)| timed.set(name.as_ref(), value.as_ref(), None, limits))
                .count()
        })
    }

    /// Sets a field and removes its expiry. Returns `true` if the field is new.
    pub fn set(&mut self, name: &[u8], value: &[u8], limits: &EncodingLimits) -> bool {
        match &mut self.repr {
            Repr::Plain(plain) => plain.set(name, value, limits),
            Repr::Timed(_) => self.change_timed(|timed| timed.set(name, value, None, limits)),
        }
    }

    /// Like [`HashValue::set`], but keeps the expiry.
    pub fn update(&mut self, name: &[u8], value: &[u8], limits: &EncodingLimits) -> bool {
        match self.expires_at(name) {
            Some(at_ms) => self.set_expiring(name, value, at_ms, limits),
            None => self.set(name, value, limits),
        }
    }

    /// Sets a field and its expiry, in milliseconds since the Unix epoch. Returns `true` if the field is new.
    pub fn set_expiring(&mut self, name: &[u8], value: &[u8], at_ms: i64, limits: &EncodingLimits) -> bool {
        self.change_timed(|timed| timed.set(name, value, Some(at_ms), limits))
    }

    /// Sets the expiry of a field. Returns `false` if the field does not exist.
    pub fn expire_at(&mut self, name: &[u8], at_ms: i64) -> bool {
        self.replace_expiry(name, Some(at_ms)).is_some()
    }

    /// Removes the expiry of a field. Returns `false` if it had none.
    pub fn persist(&mut self, name: &[u8]) -> bool {
        self.expires() && self.replace_expiry(name, None).flatten().is_some()
    }

    /// Sets or removes a field's expiry, and returns the previous one. Returns `None` if the field does not exist.
    pub(super) fn replace_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Option<i64>> {
        if at_ms.is_none() && !self.expires() {
            return self.contains(name).then_some(None);
        }
        self.change_timed(|timed| timed.set_expiry(name, at_ms))
    }

    /// See [`ExpiringHash::note_limits`].
    #[inline]
    pub(super) fn note_limits(&mut self, limits: &EncodingLimits) {
        if let Repr::Timed(timed) = &mut self.repr {
            timed.note_limits(limits);
        }
    }

    /// Removes a field. Returns `false` if it does not exist.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        match &mut self.repr {
            Repr::Plain(plain) => plain.remove(name),
            Repr::Timed(_) => self.change_timed(|timed| timed.remove(name)),
        }
    }

    /// Removes the named fields. On return, `names` lists only the fields that were actually removed.
    pub fn remove_all(&mut self, names: &mut Vec<Box<[u8]>>) {
        names.retain(|name| self.remove(name));
    }

    /// Converts the hash to a table, which stays one when it shrinks.
    pub(crate) fn pin_as_table(&mut self) {
        match &mut self.repr {
            Repr::Plain(plain) => plain.convert_if(|_| true),
            Repr::Timed(timed) => timed.convert_if(|_| true),
        }
        if let Repr::Plain(PlainHash::Table(table)) = &mut self.repr {
            table.is_pinned = true;
        } else if let Repr::Timed(timed) = &mut self.repr
            && let ExpiringHash::Table(table) = &mut **timed
        {
            table.pin();
        }
    }

    /// Applies a change that may add the first expiry or remove the last, and converts the representation accordingly.
    #[inline(never)]
    fn change_timed<R>(&mut self, change: impl FnOnce(&mut ExpiringHash) -> R) -> R {
        let mut timed = match std::mem::take(self).repr {
            Repr::Plain(plain) => Box::new(ExpiringHash::of(plain)),
            Repr::Timed(timed) => timed,
        };
        let result = change(&mut timed);
        self.repr = match timed.first_ms() {
            Some(_) => Repr::Timed(timed),
            None => Repr::Plain(timed.take_plain()),
        };
        result
    }
}

#[cfg(test)]
mod tests;
