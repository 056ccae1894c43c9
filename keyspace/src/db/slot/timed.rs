//! The hashes of a slot that have expiring fields, in the order of their earliest expiry.
//!
//! **Invariant:** `Extras::timed` has exactly one deadline for each such hash. [`HashMut`] corrects it after a change.

use std::ops::{Deref, DerefMut};

use super::{EntryMut, Extras, SlotData};
use crate::entry::{Entry, RefMut};
use crate::object::Object;
use crate::table::Item;
use crate::types::deadlines::Deadline;
use crate::types::hash::HashValue;

impl Entry {
    /// Returns the value if it is a hash with expiring fields. Such a hash is never a part of its entry.
    #[inline]
    pub fn timed_hash(&self) -> Option<&HashValue> {
        match &**self.object_arc()? {
            Object::Hash(hash) if hash.expires() => Some(hash),
            _ => None,
        }
    }
}

pub(super) fn first_field_expiry_ms(entry: &Entry) -> Option<i64> {
    entry.timed_hash()?.first_expiry_ms()
}

#[cold]
pub(super) fn change_deadline(
    extras: &mut Option<Box<Extras>>,
    key: &[u8],
    old_ms: Option<i64>,
    new_ms: Option<i64>,
) {
    extras.get_or_insert_default().timed.change(key, old_ms, new_ms);
    extras.take_if(|extras| extras.is_empty());
}

impl SlotData {
    /// Returns the number of hashes with expiring fields.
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
        self.extras.as_ref()?.timed.first().map(Deadline::at_ms)
    }

    /// Returns the hash with the field that expires first.
    pub fn first_timed(&self) -> Option<&Entry> {
        let first = self.extras.as_ref()?.timed.first()?;
        // The key comes first, because the values of the other entries are rarely in the CPU's cache.
        let is_first = |entry: &&Entry| {
            first.is_of(first.at_ms(), entry.key()) && first_field_expiry_ms(entry) == Some(first.at_ms())
        };
        self.table.bucket_items(first.bucket_hash()).find(is_first)
    }

    /// Must be called before a key is removed or replaced.
    #[inline(never)]
    pub(super) fn forget_timed(&mut self, hash: u64, key: &[u8]) {
        if let Some(first_ms) = self.table.find(hash, key).and_then(first_field_expiry_ms) {
            change_deadline(&mut self.extras, key, Some(first_ms), None);
        }
    }
}

impl<'a> EntryMut<'a> {
    /// Returns the value for a change, if it is a hash. `key` is that of the entry.
    #[inline]
    pub fn into_hash_mut(self, key: &'a [u8]) -> Option<HashMut<'a>> {
        let hash = self.entry.collection_mut::<HashValue>()?;
        Some(HashMut { first_ms: hash.first_expiry_ms(), hash, key, extras: self.extras })
    }
}

/// Mutable access to a hash. When it ends, the hash gets its new place among those with expiring fields.
pub struct HashMut<'a> {
    hash: RefMut<'a, HashValue>,
    key: &'a [u8],
    /// The earliest expiry before the change.
    first_ms: Option<i64>,
    extras: &'a mut Option<Box<Extras>>,
}

impl Deref for HashMut<'_> {
    type Target = HashValue;

    #[inline]
    fn deref(&self) -> &HashValue {
        &self.hash
    }
}

impl DerefMut for HashMut<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut HashValue {
        &mut self.hash
    }
}

impl Drop for HashMut<'_> {
    #[inline]
    fn drop(&mut self) {
        let first_ms = self.hash.first_expiry_ms();
        if first_ms != self.first_ms {
            change_deadline(self.extras, self.key, self.first_ms, first_ms);
        }
    }
}
