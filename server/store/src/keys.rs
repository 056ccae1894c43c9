//! Key access for commands: slot locking, lookups and updates.
//!
//! Before a handler runs, the dispatcher locks the slots of all the command's keys in ascending order. With *exclusive
//! access*, during which no other command runs, each slot is instead locked on first use. That cannot deadlock, because
//! no other thread holds more than one slot lock during exclusive access.

mod commits;
mod context;
mod databases;
mod expiry;
mod fields;
mod hashes;
mod slot_index;
mod guards;
mod side;
mod uses;
mod writes;

pub use fields::ChangedFields;
pub use guards::{SlotBusyError, SlotGuards, lock_slot};
pub use hashes::VisibleHash;

use crate::effects::CommandEffects;
use crate::{Dataset, lazyfree};
use config::EventClasses;
use keyspace::object::TypedValue;
use keyspace::table::TableItem;
use keyspace::types::stream::StreamValue;
use keyspace::{CollectionMut, Entry, EntryMut, NewValue, OldValue, Ref, SlotGuard, Type};
use protocol::{ReplyError, Slot};
use session::reader;

/// The rules for lookups, which depend on the client and the role of this node.
#[derive(Clone, Copy)]
pub struct LookupRules {
    pub now_ms: i64,
    /// Computes the keys' *access bits*: their LRU timestamps or LFU counters.
    pub access: crate::evict::AccessClock,
    /// Whether lookups delete expired keys. False on a replica, which only hides them until its master deletes them.
    pub removes_expired: bool,
    /// Expired keys are treated as live. Set for replicated commands, which must have the same effect here as on the
    /// master.
    pub ignores_expiry: bool,
    /// Lookups update the access time or frequency of keys.
    pub touches: bool,
    /// The access bits hold the last modification time, as the LRM eviction policies require.
    pub tracks_modification_time: bool,
    /// The enabled classes of keyspace notifications.
    pub notify: EventClasses,
    /// The command may write, so its slots must first be saved to any running snapshot.
    pub writes: bool,
}

/// A command's access to the keyspace. Holds its slot locks, handles expiry, and records its changes.
pub struct KeyspaceAccess<'a> {
    data: &'a Dataset,
    rng: &'a mut fastrand::Rng,
    db: usize,
    guards: SlotGuards<'a>,
    /// With exclusive access, slots are locked when they are first used.
    is_exclusive: bool,
    /// The command may have used slots other than the currently locked ones.
    is_unbounded: bool,
    uses: uses::RecentKeyUses,
    rules: LookupRules,
    effects: &'a mut CommandEffects,
}

impl<'a> KeyspaceAccess<'a> {
    reader!(db: usize);
    reader!(rules: &LookupRules);

    #[inline]
    pub fn new(
        data: &'a Dataset,
        rng: &'a mut fastrand::Rng,
        db: usize,
        guards: SlotGuards<'a>,
        is_exclusive: bool,
        rules: LookupRules,
        effects: &'a mut CommandEffects,
    ) -> KeyspaceAccess<'a> {
        KeyspaceAccess {
            data,
            rng,
            db,
            guards,
            is_exclusive,
            is_unbounded: false,
            uses: Default::default(),
            rules,
            effects,
        }
    }

    #[inline]
    fn slot_in(&mut self, db: usize, key: &[u8]) -> &mut SlotGuard<'a> {
        self.guards.of(self.data, self.is_exclusive.then_some(self.rules.writes), db, key)
    }

    #[inline]
    fn slot(&mut self, key: &[u8]) -> &mut SlotGuard<'a> {
        self.slot_in(self.db, key)
    }

    /// Returns whether `key` exists, deleting it if it has expired. Used by commands such as SCAN, which visit keys
    /// that are not among their arguments. The deletion is propagated to the AOF and replicas before the slot is
    /// unlocked. With exclusive access, propagation is deferred instead, because the deletion may be part of a
    /// transaction.
    ///
    /// Requires: no slot is locked.
    pub fn exists_for_scan(&mut self, key: &[u8]) -> Result<bool, SlotBusyError> {
        self.lock_one(Slot::of(key))?;
        let is_present = self.check_expiry(key) && self.slot(key).get(key).is_some();
        if !self.is_exclusive {
            self.append_to_log();
        }
        self.unlock();
        Ok(is_present)
    }

    /// Looks up a key to read it. Counts a hit or a miss, and updates the access bits.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<&Entry> {
        let is_visible = self.check_expiry(key);
        let rules = &self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        let touch = |bits| if is_visible { self.uses.lookup(key, bits, rules, self.rng) } else { bits };
        match slot.get_and_touch(key, touch) {
            Some(entry) if is_visible => {
                self.effects.hits += 1;
                Some(entry)
            }
            _ => {
                self.effects.misses += 1;
                if rules.notify.contains(EventClasses::KEY_MISS) {
                    let deliveries = &mut self.effects.deliveries;
                    self.data.notify(
                        rules.notify,
                        EventClasses::KEY_MISS,
                        self.db,
                        "keymiss",
                        key,
                        deliveries,
                    );
                }
                None
            }
        }
    }

    /// Looks up a key without counting a hit or miss or updating the access bits. Used by OBJECT, TYPE and similar
    /// commands.
    pub fn peek(&mut self, key: &[u8]) -> Option<&Entry> {
        if !self.check_expiry(key) {
            return None;
        }
        self.slot(key).get(key)
    }

    pub fn exists(&mut self, key: &[u8]) -> bool {
        self.peek(key).is_some()
    }

    /// Looks up a key to read its metadata. Counts a hit or a miss, but does not update the access bits.
    pub fn look(&mut self, key: &[u8]) -> Option<&Entry> {
        if self.is_found(key) { self.held(key) } else { None }
    }

    /// Like [`KeyspaceAccess::look`], but a miss causes no `keymiss` event.
    #[inline]
    pub fn look_quietly(&mut self, key: &[u8]) -> Option<&Entry> {
        let notify = self.rules.notify;
        self.rules.notify.remove(EventClasses::KEY_MISS);
        let found = self.is_found(key);
        self.rules.notify = notify;
        if found { self.held(key) } else { None }
    }

    /// Like [`KeyspaceAccess::look`], for commands that only need to know if the key exists.
    pub fn is_found(&mut self, key: &[u8]) -> bool {
        let touches = std::mem::replace(&mut self.rules.touches, false);
        let found = self.get(key).is_some();
        self.rules.touches = touches;
        found
    }

    /// Returns a key without checking its expiry, for a handler that has already looked up several keys and needs to
    /// borrow them together. `None` if the key is missing or its slot is not locked.
    pub fn held(&self, key: &[u8]) -> Option<&Entry> {
        let guard = match &self.guards {
            SlotGuards::One(guard) => guard,
            SlotGuards::Many(many) => many.get(self.data, self.db, key)?,
        };
        guard.get(key)
    }

    /// Like [`KeyspaceAccess::held`], for a key that is known to contain a `T`.
    pub fn held_typed<T: TypedValue>(&self, key: &[u8]) -> Option<Ref<'_, T>> {
        self.held(key)?.collection()
    }

    /// Looks up a key to change its value in place. This counts as a change, unless [`KeyspaceAccess::unchanged`] follows.
    #[inline]
    pub fn get_mut(&mut self, key: &[u8]) -> Option<EntryMut<'_>> {
        if !self.check_expiry(key) {
            return None;
        }
        let rules = &self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        let is_observed = self.data.is_observed(slot) || rules.tracks_modification_time;
        let mut entry = slot.get_mut(key)?;
        self.effects.note_write(is_observed, self.db, key);
        entry.set_access(self.uses.write(key, entry.access(), rules, self.rng));
        Some(entry)
    }

    /// Looks up a key like [`KeyspaceAccess::get_mut`] and applies `edit` to its string value, handling recompression. Returns
    /// `None` if the key does not exist.
    #[inline]
    pub fn edit_string<R>(&mut self, key: &[u8], edit: impl FnOnce(&mut EntryMut<'_>) -> R) -> Option<R> {
        let (data, db) = (self.data, self.db);
        let entry = &mut self.get_mut(key)?;
        Some(if data.keyspace.compression().is_on() {
            data.edit_and_compress(db, entry, edit)
        } else {
            edit(entry)
        })
    }

    /// Looks up a key before a write. Updates the access bits, but counts no hit or miss.
    #[inline]
    pub fn find(&mut self, key: &[u8]) -> Option<&Entry> {
        if !self.check_expiry(key) {
            return None;
        }
        let rules = &self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        slot.get_and_touch(key, |bits| self.uses.lookup(key, bits, rules, self.rng))
    }

    /// Like [`KeyspaceAccess::find`], for a collection.
    pub fn find_typed<T: TypedValue>(&mut self, key: &[u8]) -> Result<Option<Ref<'_, T>>, ReplyError> {
        self.find(key).map(|entry| entry.collection().ok_or(ReplyError::WRONG_TYPE)).transpose()
    }

    /// Returns the collection at `key` for reading.
    #[inline]
    pub fn typed<T: TypedValue>(&mut self, key: &[u8]) -> Result<Option<Ref<'_, T>>, ReplyError> {
        self.get(key).map(|entry| entry.collection().ok_or(ReplyError::WRONG_TYPE)).transpose()
    }

    /// Returns the collection at `key`, like [`KeyspaceAccess::get_mut`]. Call [`KeyspaceAccess::remove_if_empty`] after removing elements.
    #[inline]
    pub fn typed_mut<T: TypedValue>(
        &mut self,
        key: &[u8],
    ) -> Result<Option<CollectionMut<'_, T>>, ReplyError> {
        let entry = self.get_mut(key);
        entry.map(|entry| entry.into_collection_mut().ok_or(ReplyError::WRONG_TYPE)).transpose()
    }

    /// Like [`KeyspaceAccess::typed`], for a stream. Streams are never stored inline in an entry, so a plain reference is enough.
    #[inline]
    pub fn stream(&mut self, key: &[u8]) -> Result<Option<&StreamValue>, ReplyError> {
        self.get(key).map(|entry| stream_of(entry).ok_or(ReplyError::WRONG_TYPE)).transpose()
    }

    /// Like [`KeyspaceAccess::held_typed`], for a stream.
    pub fn held_stream(&self, key: &[u8]) -> Option<&StreamValue> {
        self.held(key).and_then(stream_of)
    }

    /// Like [`KeyspaceAccess::typed_mut`], for a stream.
    #[inline]
    pub fn stream_mut(&mut self, key: &[u8]) -> Result<Option<&mut StreamValue>, ReplyError> {
        self.get_mut(key).map(stream_mut_of).transpose()
    }

    /// Returns the collection at `key`, and creates it if necessary. The caller must add an element.
    pub fn get_or_create<T: TypedValue>(&mut self, key: &[u8]) -> Result<CollectionMut<'_, T>, ReplyError> {
        self.entry_or_new::<T>(key).into_collection_mut().ok_or(ReplyError::WRONG_TYPE)
    }

    /// Like [`KeyspaceAccess::get_or_create`], for a stream.
    pub fn get_or_create_stream(&mut self, key: &[u8]) -> Result<&mut StreamValue, ReplyError> {
        stream_mut_of(self.entry_or_new::<StreamValue>(key))
    }

    /// Returns the entry at `key`. If there is none, creates one with an empty `T`.
    fn entry_or_new<T: TypedValue>(&mut self, key: &[u8]) -> EntryMut<'_> {
        let empty = || NewValue::Object(T::new().into_object());
        if !self.check_expiry(key) {
            self.insert(key, empty(), None);
        }
        let rules = &self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        self.effects.note_write(self.data.is_observed(slot) || rules.tracks_modification_time, self.db, key);
        let (mut entry, is_new) = slot.get_or_insert_with(key, empty);
        if is_new {
            entry.set_access(self.uses.creation(key, rules));
            if rules.notify.intersects(EventClasses::NEW) {
                let deliveries = &mut self.effects.deliveries;
                self.data.notify(rules.notify, EventClasses::NEW, self.db, "new", key, deliveries);
            }
        } else {
            entry.set_access(self.uses.write(key, entry.access(), rules, self.rng));
        }
        entry
    }

    /// Removes the collection at `key` if it is empty. Returns whether it was removed.
    pub fn remove_if_empty(&mut self, key: &[u8]) -> bool {
        let empty = self.slot(key).get(key).is_some_and(Entry::is_empty_collection);
        if empty {
            self.note_write(self.db, key);
            self.slot(key).remove(key);
            self.event(EventClasses::GENERIC, "del", key);
        }
        empty
    }

    /// Stores a value with an optional expiry at `key`, replacing any existing value.
    #[inline]
    pub fn insert(&mut self, key: &[u8], value: NewValue<'_>, expire_at_ms: Option<i64>) {
        if self.data.keyspace.compression().is_on() {
            return self.insert_compressed(key, value, expire_at_ms);
        }
        self.insert_as_it_is(key, value, expire_at_ms)
    }

    #[inline(never)]
    fn insert_compressed(&mut self, key: &[u8], value: NewValue<'_>, expire_at_ms: Option<i64>) {
        let compression = self.data.keyspace.compression();
        compression
            .store(key, value, expire_at_ms.is_some(), |value| self.insert_as_it_is(key, value, expire_at_ms))
    }

    #[inline]
    fn insert_as_it_is(&mut self, key: &[u8], value: NewValue<'_>, expire_at_ms: Option<i64>) {
        if !self.effects.large.is_empty()
            && let NewValue::Str(text) = value
            && let Some(object) = self.effects.large.object(text)
        {
            return self.insert_as_it_is(key, NewValue::Shared(object), expire_at_ms);
        }
        if expire_at_ms.is_some() {
            self.note_own_expiry(self.db, key);
        }
        // If the old value has expired, delete it first, so that the AOF and replicas get the deletion before this
        // write.
        self.check_expiry(key);
        if self.rules.notify.intersects(EventClasses::OVERWRITTEN.union(EventClasses::TYPE_CHANGED)) {
            self.announce_replacement(key, &value);
        }
        let rules = &self.rules;
        let slot = self.guards.of(self.data, self.is_exclusive.then_some(rules.writes), self.db, key);
        self.effects.note_write(self.data.is_observed(slot), self.db, key);
        let (mut entry, replaced) = slot.upsert(key, value, expire_at_ms);
        if let OldValue::Nothing = replaced {
            entry.set_access(self.uses.creation(key, rules));
            return self.event(EventClasses::NEW, "new", key);
        }
        // Overwriting a value preserves the key's LFU counter.
        entry.set_access(match rules.tracks_modification_time {
            true => rules.access.created(),
            false => self.uses.write(key, entry.access(), rules, self.rng),
        });
        if let OldValue::Object(object) = replaced {
            lazyfree::drop_object(object);
        }
    }

    #[cold]
    fn announce_replacement(&mut self, key: &[u8], value: &NewValue<'_>) {
        let new = match value {
            NewValue::Object(object) => object.type_of(),
            NewValue::Shared(object) => object.type_of(),
            _ => Type::String,
        };
        let old = self.slot(key).get(key).map(Entry::type_of);
        self.replaced(self.db, key, old, new);
    }

    /// Publishes the events for a key whose value was replaced. `old` is `None` if the key did not exist.
    pub fn replaced(&mut self, db: usize, key: &[u8], old: Option<Type>, new: Type) {
        let Some(old) = old else { return };
        self.event_in(db, EventClasses::OVERWRITTEN, "overwritten", key);
        // For Redis, the types of all modules are one.
        if old != new && [old, new].iter().any(|of| of.data_type().info().module.is_none()) {
            self.event_in(db, EventClasses::TYPE_CHANGED, "type_changed", key);
        }
    }

    /// Stores an entry, preserving its access bits. Replaces any existing entry with the same key.
    pub fn insert_entry(&mut self, db: usize, mut entry: Entry) {
        self.data.keyspace.compression().convert(&mut entry);
        let key: Box<[u8]> = entry.key().into();
        if entry.expire_at_ms().is_some() || entry.first_field_expiry_ms().is_some() {
            self.note_own_expiry(db, &key);
        }
        self.note_write(db, &key);
        let writes = self.effects.writes.iter_mut().rev().take_while(|write| write.key == key);
        for write in writes {
            write.keeps_access = true;
        }
        self.slot_in(db, &key).insert_entry(entry);
    }

    /// Like [`KeyspaceAccess::insert_entry`], for a value taken from another key. As in Redis, its access bits are reset as for a
    /// new key.
    pub fn insert_as_new(&mut self, db: usize, mut entry: Entry) {
        entry.set_access(self.rules.access.created());
        self.insert_entry(db, entry);
    }

    /// Removes a key and returns its entry, or `None` if the key is missing or has expired.
    pub fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        if !self.check_expiry(key) {
            return None;
        }
        self.slot(key).remove(key).inspect(|_| self.note_write(self.db, key))
    }

    /// Sets or removes the expiry of a key that exists.
    pub fn set_expire(&mut self, key: &[u8], at_ms: Option<i64>) {
        if at_ms.is_some() {
            self.note_own_expiry(self.db, key);
        }
        self.note_write(self.db, key);
        self.slot(key).set_expire(key, at_ms);
    }

    /// Sets or clears the flag that protects a key from eviction. Requires: the key exists.
    pub fn set_blessed(&mut self, key: &[u8], is_blessed: bool) {
        self.note_write(self.db, key);
        self.slot(key).set_blessed(key, is_blessed);
    }

    /// Runs lookups in database `db`.
    pub fn in_database<R>(&mut self, db: usize, look_up: impl FnOnce(&mut Self) -> R) -> R {
        let current = std::mem::replace(&mut self.db, db);
        let found = look_up(self);
        self.db = current;
        found
    }

    /// Wakes the clients blocked on `key`, even without a change that would normally do so.
    pub fn wake(&mut self, key: &[u8]) {
        if !self.waiting_for(self.db, key).is_empty() {
            self.effects.note_ready(self.db, key);
        }
    }

    /// Records that the stream at `key` may have become [extended](StreamValue::is_extended).
    pub fn note_extended_stream(&mut self, key: &[u8]) {
        self.slot(key).note_extended_stream(key);
    }

    /// Publishes a keyspace notification if its class is enabled.
    #[inline]
    pub fn event(&mut self, class: EventClasses, event: &str, key: &[u8]) {
        self.event_in(self.db, class, event, key);
    }

    #[inline]
    pub fn event_in(&mut self, db: usize, class: EventClasses, event: &str, key: &[u8]) {
        if self.rules.notify.intersects(class) {
            let deliveries = &mut self.effects.deliveries;
            self.data.notify(self.rules.notify, class, db, event, key, deliveries);
        }
    }
}

fn stream_of(entry: &Entry) -> Option<&StreamValue> {
    entry.object_arc().and_then(|object| StreamValue::from_object(object))
}

fn stream_mut_of(entry: EntryMut<'_>) -> Result<&mut StreamValue, ReplyError> {
    entry.into_stream_mut().ok_or(ReplyError::WRONG_TYPE)
}
