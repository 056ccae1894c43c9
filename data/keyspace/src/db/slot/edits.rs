//! Adds, changes and removes keys. These are methods of the [`SlotGuard`], because they also update the database's
//! [key sizes](crate::key_sizes) and [label index](crate::label_index).

use std::ops::{Deref, DerefMut, Range};

use protocol::TypeSet;
use series::{KeyName, Labels};

use super::{
    OldValue, OptionalSlotState, SlotData, blessed, expiring, extended_stream, note_sketch, note_type,
    optional_type_of, timed,
};
use crate::compressor::{CompressionMode, StringCompressor};
use crate::db::snapshot::KeyChangeKind;
use crate::db::{Db, SlotGuard};
use crate::entry::size_class::SizeClass;
use crate::entry::{Entry, NewValue, RefMut};
use crate::hash::hash;
use crate::object::{SharedObject, Type, TypedValue};
use crate::table::{Table, TableItem};
use crate::types::LARGE_BYTES;
use crate::types::stream::StreamValue;

impl SlotGuard<'_> {
    #[inline]
    pub fn get_mut(&mut self, key: &[u8]) -> Option<EntryMut<'_>> {
        self.get_for(key, KeyChangeKind::InPlace)
    }

    #[inline]
    fn get_for(&mut self, key: &[u8], change: KeyChangeKind) -> Option<EntryMut<'_>> {
        let hash = hash(key);
        self.before_change(hash, key, change);
        let SlotData { table, expires, extras, .. } = &mut *self.data;
        Some(EntryMut { entry: table.find_mut(hash, key)?, expires, extras, db: self.db })
    }

    /// Sets the value and expiry of a key. Returns the entry and its previous value.
    ///
    /// Requires: the value is not a hash with expiring fields. Use [`SlotGuard::insert_entry`] for those.
    pub fn upsert(
        &mut self,
        key: &[u8],
        value: NewValue<'_>,
        expire_at_ms: Option<i64>,
    ) -> (EntryMut<'_>, OldValue) {
        let hash = hash(key);
        self.before_change(hash, key, KeyChangeKind::Replacement);
        if self.has_timed() {
            self.forget_timed(hash, key);
        }
        let SlotData { table, expires, extras, .. } = &mut *self.data;
        let optional = optional_type_of(&value);
        note_type(extras, optional);
        let mut value = Some(value);
        let mut value = move || value.take().expect("made once");
        let (entry, is_new) = table.find_or_insert_with(hash, key, || Entry::new(key, value(), expire_at_ms));
        if is_new && expire_at_ms.is_some() {
            expiring::add(expires, extras, entry);
        }
        let mut entry = EntryMut { entry, expires, extras, db: self.db };
        if is_new {
            self.db.note_resize(SizeClass::NONE, entry.size_class());
            if optional.is_some() {
                note_sketch(entry.extras, entry.entry);
                replace_labels(self.db, None, entry.entry);
            }
            return (entry, OldValue::Nothing);
        }
        let is_short =
            |object: &&SharedObject| object.as_contiguous().is_some_and(|bytes| bytes.len() < LARGE_BYTES);
        let object = entry.object_arc().filter(|object| !is_short(object)).cloned();
        entry.replace(value(), expire_at_ms);
        if optional.is_some() || labels_of(object.as_ref()).is_some() {
            note_sketch(entry.extras, entry.entry);
            replace_labels(self.db, object.as_ref(), entry.entry);
        }
        (entry, object.map_or(OldValue::Small, OldValue::Object))
    }

    /// Returns the entry for `key`, and whether it was just created. A new entry gets `value` and no expiry.
    pub fn get_or_insert_with<'v>(
        &mut self,
        key: &[u8],
        value: impl FnOnce() -> NewValue<'v>,
    ) -> (EntryMut<'_>, bool) {
        let hash = hash(key);
        self.before_change(hash, key, KeyChangeKind::InPlaceOrCreation);
        let SlotData { table, expires, extras, .. } = &mut *self.data;
        let make = || {
            let value = value();
            note_type(extras, optional_type_of(&value));
            Entry::new(key, value, None)
        };
        let (entry, is_new) = table.find_or_insert_with(hash, key, make);
        if is_new {
            self.db.note_resize(SizeClass::NONE, entry.size_class());
            if labels_of(entry.object_arc()).is_some() {
                replace_labels(self.db, None, entry);
            }
        }
        (EntryMut { entry, expires, extras, db: self.db }, is_new)
    }

    /// Inserts an entry, for example for RENAME or RESTORE. Returns the previous entry for that key, if any.
    pub fn insert_entry(&mut self, mut entry: Entry) -> Option<Entry> {
        let data = &mut *self.data;
        let hash = hash(entry.key());
        data.before_change(hash, entry.key(), KeyChangeKind::Replacement);
        if data.has_timed() {
            data.forget_timed(hash, entry.key());
        }
        if let Some(first_ms) = entry.first_field_expiry_ms() {
            timed::change_deadline(&mut data.extras, entry.key(), entry.type_of(), None, Some(first_ms));
        }
        if extended_stream(&entry).is_some() {
            data.note_extended_stream(entry.key());
        }
        let optional = entry.type_of().optional();
        if !data.optional_types().is_empty() || optional.is_some() {
            let old = data.table.find(hash, entry.key()).and_then(Entry::object_arc);
            replace_labels(self.db, old, &mut entry);
            note_sketch(&mut data.extras, &entry);
        }
        note_type(&mut data.extras, optional);
        if entry.expire_at_ms().is_some() {
            expiring::add(&mut data.expires, &mut data.extras, &entry);
        }
        if entry.is_blessed() {
            data.note_blessed(hash, entry.has_expiry());
        }
        let class = entry.size_class();
        let replaced = data.table.replace(hash, entry);
        self.db.note_resize(replaced.as_ref().map_or(SizeClass::NONE, Entry::size_class), class);
        data.expires -= replaced.as_ref().is_some_and(|entry| entry.expire_at_ms().is_some()) as u32;
        if let Some(old) = replaced.as_ref().filter(|old| old.is_blessed()) {
            data.forget_blessed(hash, old.has_expiry());
        }
        replaced
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let data = &mut *self.data;
        let hash = hash(key);
        data.before_change(hash, key, KeyChangeKind::Removal);
        if data.has_timed() {
            data.forget_timed(hash, key);
        }
        let removed = data.table.remove(hash, key)?;
        self.db.note_resize(removed.size_class(), SizeClass::NONE);
        data.expires -= removed.expire_at_ms().is_some() as u32;
        if let Some(extras) = &mut data.extras {
            forget_labels(self.db, key, removed.object_arc());
            if data.table.is_empty() {
                extras.types = TypeSet::NONE;
                data.trim();
            }
            if removed.is_blessed() {
                data.forget_blessed(hash, removed.has_expiry());
            }
            data.drop_outgrown_marks();
        }
        Some(removed)
    }

    /// Removes and returns all keys. Watching, tracking and blocked clients stay registered. This visits every key; to
    /// empty a database, use [`Db::take_all`].
    pub fn take(&mut self) -> Table<Entry> {
        self.for_each(|entry| {
            self.db.note_resize(entry.size_class(), SizeClass::NONE);
            if !self.optional_types().is_empty() {
                forget_labels(self.db, entry.key(), entry.object_arc());
            }
        });
        self.take_table()
    }

    /// Sets the expiry in milliseconds since the Unix epoch. Returns false if the key does not exist.
    pub fn set_expire(&mut self, key: &[u8], at_ms: Option<i64>) -> bool {
        self.get_for(key, KeyChangeKind::Expiry).map(|mut entry| entry.set_expire(at_ms)).is_some()
    }
}

#[inline]
fn labels_of(object: Option<&SharedObject>) -> Option<(&KeyName, &Labels)> {
    object?.name_and_labels()
}

/// Updates the [label index](crate::label_index) for a key whose value was `old`. That is one step, so a query on another thread
/// cannot miss a label that both values have.
#[inline(never)]
fn replace_labels(db: &Db, old: Option<&SharedObject>, entry: &mut Entry) {
    if labels_of(entry.object_arc()).is_some_and(|(name, _)| **name != *entry.key()) {
        entry.detach();
    }
    let (old, new) = (labels_of(old), labels_of(entry.object_arc()));
    if old.or(new).is_some() {
        let mut index = db.labels();
        old.inspect(|(_, labels)| index.remove(entry.key(), labels));
        new.inspect(|(name, labels)| index.insert(name, labels));
    }
}

#[inline]
fn forget_labels(db: &Db, key: &[u8], old: Option<&SharedObject>) {
    labels_of(old).inspect(|(_, labels)| db.labels().remove(key, labels));
}

/// A mutable reference to an entry that keeps the counts of expiring keys and of key sizes up to date.
pub struct EntryMut<'a> {
    pub(super) entry: &'a mut Entry,
    expires: &'a mut u32,
    pub(super) extras: &'a mut Option<Box<OptionalSlotState>>,
    pub(super) db: &'a Db,
}

impl<'a> EntryMut<'a> {
    /// Replaces a string, and keeps the expiry and LRU/LFU data.
    pub fn set_value(&mut self, value: NewValue<'_>) {
        note_type(self.extras, optional_type_of(&value));
        self.resize(|entry| entry.set_value(value));
    }

    /// Replaces the value and expiry, and keeps the LRU/LFU data.
    pub fn replace(&mut self, value: NewValue<'_>, expire_at_ms: Option<i64>) {
        self.count_expire(expire_at_ms);
        note_type(self.extras, optional_type_of(&value));
        self.resize(|entry| entry.replace(value, expire_at_ms));
    }

    /// Sets the expiry in milliseconds since the Unix epoch, or removes it.
    pub fn set_expire(&mut self, at_ms: Option<i64>) {
        self.count_expire(at_ms);
        self.entry.set_expire(at_ms);
    }

    /// Sets the key's LRU/LFU data.
    #[inline]
    pub fn set_access(&mut self, access: u32) {
        self.entry.set_access(access);
    }

    /// Calls `edit` to modify a string as a `Vec`. Returns `None` if the value is not a string.
    pub fn string_mut<R>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> R) -> Option<R> {
        self.resize(|entry| entry.string_mut(edit))
    }

    /// Calls `edit` to modify the bytes in `range` of a string, first padding it with zeros if it is too short. Returns
    /// `None` if the value is not a string.
    pub fn edit_string<R>(&mut self, range: Range<usize>, edit: impl FnOnce(&mut [u8]) -> R) -> Option<R> {
        self.resize(|entry| entry.edit_string(range, edit))
    }

    /// Appends to a string. Returns `None` if the value is not a string.
    pub fn append(&mut self, more: &[u8]) -> Option<()> {
        self.resize(|entry| entry.append(more))
    }

    /// Merges some pending changes into a long string that was modified while shared, for example with a snapshot.
    /// Returns true if it made progress and more changes remain.
    pub fn settle_string(&mut self) -> bool {
        self.entry.settle_string()
    }

    /// Recompresses a string after it has been modified in place.
    pub fn compress(&mut self, compression: &StringCompressor) {
        compression.convert(self.entry);
    }

    /// Returns mutable access to the value, if it is a stream. A stream with other owners is copied first.
    #[inline]
    pub fn into_stream_mut(self) -> Option<&'a mut StreamValue> {
        self.entry.object_mut().and_then(StreamValue::from_object_mut)
    }

    /// Returns mutable access to the collection, if the value is a `T`. For hashes and sets, use
    /// [`EntryMut::into_timed_mut`] instead, which maintains the index of field expiries.
    #[inline]
    pub fn into_collection_mut<T: TypedValue>(self) -> Option<CollectionMut<'a, T>> {
        CollectionMut::of(self.entry, self.db)
    }

    /// Applies a change that can alter the value's type or length.
    #[inline(always)]
    fn resize<R>(&mut self, change: impl FnOnce(&mut Entry) -> R) -> R {
        let old = self.entry.size_class();
        let result = change(self.entry);
        self.db.note_resize(old, self.entry.size_class());
        result
    }

    fn count_expire(&mut self, new: Option<i64>) {
        match (self.entry.expire_at_ms(), new) {
            (None, Some(_)) => expiring::add(self.expires, self.extras, self.entry),
            (Some(_), None) => *self.expires -= 1,
            _ => return,
        }
        if self.entry.is_blessed() {
            blessed::count_expiry(self.extras, new.is_some());
        }
    }
}

impl Deref for EntryMut<'_> {
    type Target = Entry;

    #[inline]
    fn deref(&self) -> &Entry {
        self.entry
    }
}

/// Mutable access to a collection. On drop, moves the key to the size class of its new length, and compresses a hash.
pub struct CollectionMut<'a, T: TypedValue> {
    value: RefMut<'a, T>,
    /// The length before the change.
    len: usize,
    db: &'a Db,
}

impl<'a, T: TypedValue> CollectionMut<'a, T> {
    #[inline]
    pub(super) fn of(entry: &'a mut Entry, db: &'a Db) -> Option<Self> {
        let value = entry.collection_mut::<T>()?;
        Some(CollectionMut { len: counted_len(&*value), value, db })
    }
}

/// Returns the length of a value, or 0 if its type is not counted.
#[inline(always)]
fn counted_len<T: TypedValue>(value: &T) -> usize {
    if SizeClass::of(T::TYPE, 1) == SizeClass::NONE { 0 } else { value.len() }
}

impl<T: TypedValue> Deref for CollectionMut<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: TypedValue> DerefMut for CollectionMut<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: TypedValue> Drop for CollectionMut<'_, T> {
    #[inline]
    fn drop(&mut self) {
        let (old, new) = (self.len, counted_len(&*self.value));
        // This holds if the two lengths differ in their highest bit.
        if (old ^ new) > (old & new) {
            self.db.count_resize(SizeClass::of(T::TYPE, old), SizeClass::of(T::TYPE, new));
        }
        let compression = &self.db.compression;
        if T::TYPE == Type::Hash
            && (compression.mode() == CompressionMode::All || self.value.was_compressed())
        {
            self.value.store_hash_with(|entry, packed| compression.store_hash(entry, packed));
        }
    }
}
