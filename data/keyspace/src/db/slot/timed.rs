//! A per-slot index of the hashes and sets that have [expiring fields](ExpiringFields), ordered by their earliest
//! expiry.
//!
//! **Invariant:** `OptionalSlotState::timed` holds exactly one deadline for each such key. [`ExpiringFieldsMut`] updates the deadline
//! after the value changes.

use std::ops::{Deref, DerefMut};

use super::{CollectionMut, EntryMut, OptionalSlotState, SlotData};
use crate::entry::{Entry, Ref};
use crate::object::{Object, Packing, Type};
use crate::table::TableItem;
use crate::types::ExpiringFields;
use crate::types::deadlines::ExpiryIndexEntry;
use crate::types::hash::{HashValue, first_packed_ms};
use crate::{Db, Keyspace};

impl Entry {
    /// Returns the fields of a hash or set, if one of them has an expiry.
    #[inline]
    pub fn timed_fields(&self) -> Option<Ref<'_, HashValue>> {
        match self.packed() {
            Some((Packing::ExpiringHash, _)) => self.collection(),
            _ => self.timed_object().map(Ref::outside),
        }
    }

    /// Returns the earliest expiry among the entry's fields. Unlike [`Entry::timed_fields`], this method does not copy
    /// a small hash.
    #[inline]
    pub fn first_field_expiry_ms(&self) -> Option<i64> {
        match self.packed() {
            Some((Packing::ExpiringHash, bytes)) => first_packed_ms(bytes),
            _ => self.timed_object()?.first_expiry_ms(),
        }
    }

    #[inline]
    fn timed_object(&self) -> Option<&HashValue> {
        match &**self.object_arc()? {
            Object::Hash(hash) => hash.timed_fields(),
            Object::Set(set) => set.timed_fields(),
            _ => None,
        }
    }
}

#[cold]
pub(super) fn change_deadline(
    extras: &mut Option<Box<OptionalSlotState>>,
    key: &[u8],
    of: Type,
    old_ms: Option<i64>,
    new_ms: Option<i64>,
) {
    let OptionalSlotState { timed, timed_sets, .. } = &mut **extras.get_or_insert_default();
    timed.change(key, old_ms, new_ms);
    if of == Type::Set {
        *timed_sets = *timed_sets + u32::from(new_ms.is_some()) - u32::from(old_ms.is_some());
    }
    extras.take_if(|extras| extras.is_empty());
}

impl Keyspace {
    /// Returns the key of a set with members that expire, if there is one.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_timed_set(&self) -> Option<Box<[u8]>> {
        self.first_key(Db::timed_key_counts, |slot| {
            slot.first_timed_of(Type::Set).map(|entry| entry.key().into())
        })
    }
}

impl SlotData {
    /// Returns the number of hashes and sets with expiring fields.
    #[inline]
    pub fn timed(&self) -> usize {
        self.extras.as_ref().map_or(0, |extras| extras.timed.len())
    }

    #[inline]
    pub fn has_timed(&self) -> bool {
        self.timed() > 0
    }

    /// Returns the earliest expiry of any field.
    pub fn first_field_expiry_ms(&self) -> Option<i64> {
        self.extras.as_ref()?.timed.first().map(ExpiryIndexEntry::at_ms)
    }

    /// Returns the hash or set with the field that expires first.
    pub fn first_due(&self) -> Option<&Entry> {
        self.with_deadline(self.extras.as_ref()?.timed.first()?).next()
    }

    /// Returns the hash with the field that expires first.
    pub fn first_timed(&self) -> Option<&Entry> {
        self.first_timed_of(Type::Hash)
    }

    /// Returns the key of type `of` whose field expires first. Visits no keys if the slot has no such key.
    fn first_timed_of(&self, of: Type) -> Option<&Entry> {
        let OptionalSlotState { timed, timed_sets, .. } = self.extras.as_deref()?;
        let sets = *timed_sets as usize;
        if sets == if of == Type::Set { 0 } else { timed.len() } {
            return None;
        }
        timed
            .distinct_from(0)
            .flat_map(|deadline| self.with_deadline(deadline))
            .find(|entry| entry.type_of() == of)
    }

    fn with_deadline(&self, deadline: ExpiryIndexEntry) -> impl Iterator<Item = &Entry> {
        // A deadline stores only part of its key's hash, so search the key's bucket for the matching entry. Check the
        // key before the value, which is unlikely to be in the CPU cache.
        self.table.bucket_items(deadline.bucket_hash()).filter(move |entry| {
            deadline.is_of(deadline.at_ms(), entry.key())
                && entry.first_field_expiry_ms() == Some(deadline.at_ms())
        })
    }

    /// Removes `key` from the index of field expiries. Must be called before the key is deleted or replaced.
    #[inline(never)]
    pub(super) fn forget_timed(&mut self, hash: u64, key: &[u8]) {
        if let Some(entry) = self.table.find(hash, key)
            && let Some(first_ms) = entry.first_field_expiry_ms()
        {
            change_deadline(&mut self.extras, key, entry.type_of(), Some(first_ms), None);
        }
    }
}

impl<'a> EntryMut<'a> {
    /// Returns mutable access to the value, if it is a `T`. `key` must be the entry's key.
    #[inline]
    pub fn into_timed_mut<T: ExpiringFields>(self, key: &'a [u8]) -> Option<ExpiringFieldsMut<'a, T>> {
        let value = CollectionMut::<T>::of(self.entry, self.db)?;
        Some(ExpiringFieldsMut {
            first_ms: value.timed_fields().and_then(HashValue::first_expiry_ms),
            value,
            key,
            extras: self.extras,
        })
    }
}

/// Mutable access to a hash or set. On drop, updates the key's position in the slot's index of field expiries.
pub struct ExpiringFieldsMut<'a, T: ExpiringFields> {
    value: CollectionMut<'a, T>,
    key: &'a [u8],
    /// The earliest expiry before the change.
    first_ms: Option<i64>,
    extras: &'a mut Option<Box<OptionalSlotState>>,
}

impl<T: ExpiringFields> Deref for ExpiringFieldsMut<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: ExpiringFields> DerefMut for ExpiringFieldsMut<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: ExpiringFields> Drop for ExpiringFieldsMut<'_, T> {
    #[inline]
    fn drop(&mut self) {
        let first_ms = self.value.timed_fields().and_then(HashValue::first_expiry_ms);
        if first_ms != self.first_ms {
            change_deadline(self.extras, self.key, T::TYPE, self.first_ms, first_ms);
        }
    }
}
