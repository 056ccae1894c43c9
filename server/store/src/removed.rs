//! Keys that the server removes without a command: because they expired, were evicted, or belong to another
//! node.

use crate::Dataset;
use crate::changes::KeyspaceChange;
use crate::effects::{CommandEffects, KeyWriteKind};
use crate::lazyfree::{self, deletion};
use config::EventClasses;
use keyspace::table::TableItem;
use keyspace::types::ExpiringFields;
use keyspace::types::hash::HashValue;
use keyspace::types::set::SetValue;
use keyspace::{Entry, EntryMut, SlotGuard, Type};
use os::work_memory::{SHARED_WITH_SNAPSHOT, UNMEASURED};
use protocol::Slot;

/// The reason why the server removed a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalReason {
    /// The key was deleted together with its search index.
    Deleted,
    Expired,
    Evicted,
}

/// A cursor for incrementally deleting all keys in a slot.
pub struct SlotDeletionCursor {
    slot: Slot,
    db: usize,
    cursor: u64,
}

impl SlotDeletionCursor {
    /// A step removes about this many keys of a large slot.
    const STEP_KEYS: usize = 256;
    /// Slots with at most this many keys are emptied in one step.
    const SMALL_SLOT_KEYS: usize = 2048;

    session::reader!(slot: Slot);

    pub fn new(slot: Slot) -> SlotDeletionCursor {
        SlotDeletionCursor { slot, db: 0, cursor: 0 }
    }

    fn take_some(&mut self, slot: &mut SlotGuard<'_>, garbage: &mut Vec<Entry>) {
        if slot.len() <= SlotDeletionCursor::SMALL_SLOT_KEYS {
            garbage.extend(slot.take().drain().inspect(Entry::prefetch));
        } else {
            let mut keys: Vec<Box<[u8]>> = Vec::new();
            loop {
                self.cursor = slot.scan(self.cursor, |entry| keys.push(entry.key().into()));
                if self.cursor == 0 || keys.len() >= SlotDeletionCursor::STEP_KEYS {
                    break;
                }
            }
            garbage.extend(keys.iter().filter_map(|key| slot.remove(key)));
        }
        self.db = slot.db_index();
        if slot.is_empty() {
            self.db += 1;
            self.cursor = 0;
        }
    }
}

/// Calls [`ExpiringFields::remove_fields`] on the entry's value. Returns whether the value is now empty.
fn remove_fields<'a, T: ExpiringFields>(
    entry: EntryMut<'a>,
    key: &'a [u8],
    names: &mut Vec<Box<[u8]>>,
) -> bool {
    entry.into_timed_mut::<T>(key).is_some_and(|mut value| {
        value.remove_fields(names);
        value.is_empty()
    })
}

impl Dataset {
    /// Removes a key covered by a search index from database 0, propagates the deletion, and notifies observers such as
    /// WATCH.
    ///
    /// Requires: exclusive access.
    pub fn remove_document(&self, key: &[u8], why: RemovalReason) {
        let slot = &mut self.keyspace.dbs()[0].lock(Slot::of(key));
        self.write_slot(slot, &mut CommandEffects::default(), |slot, effects| {
            _ = self.remove(slot, key, why, effects)
        });
    }

    /// Removes an expired key.
    pub(crate) fn remove_expired(&self, slot: &mut SlotGuard<'_>, key: &[u8], effects: &mut CommandEffects) {
        slot.ensure_saved();
        effects.expired += 1;
        self.remove(slot, key, RemovalReason::Expired, effects);
    }

    /// Removes and frees a key, and records the log entry and all notifications in `effects`. Returns whether the key
    /// existed.
    pub(crate) fn remove(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        why: RemovalReason,
        effects: &mut CommandEffects,
    ) -> bool {
        let settings = self.config.settings();
        let (class, event, is_lazy) = match why {
            RemovalReason::Deleted => (EventClasses::GENERIC, "del", true),
            RemovalReason::Expired => (EventClasses::EXPIRED, "expired", settings.lazyfree_expire),
            RemovalReason::Evicted => (EventClasses::EVICTED, "evicted", settings.lazyfree_eviction),
        };
        // Evicting a value frees nothing if a running snapshot still references it. Such memory does not count toward
        // `maxmemory`, but is measured only periodically. Estimate it now, or eviction would see no progress and keep
        // removing keys until the next measurement.
        let must_guess = why == RemovalReason::Evicted && SHARED_WITH_SNAPSHOT.bytes() > 0;
        let before_bytes = if must_guess { self.counted_bytes() } else { 0 };
        let Some(entry) = slot.remove(key) else { return false };
        let entry_bytes = if must_guess { entry.memory_bytes() as u64 } else { 0 };
        if is_lazy {
            lazyfree::drop_entry(entry);
        } else {
            drop(entry);
        }
        if must_guess {
            // Any memory that was not freed is still held by a snapshot that captured the value earlier.
            let freed_bytes = before_bytes.saturating_sub(self.counted_bytes());
            UNMEASURED.add(entry_bytes.saturating_sub(freed_bytes) as i64);
        }
        effects.also(slot.db_index(), &[deletion(is_lazy), key]);
        self.record_change(slot, KeyspaceChange::Key(key, KeyWriteKind::Removed), effects);
        self.notify(settings.notify, class, slot.db_index(), event, key, &mut effects.deliveries);
        true
    }

    /// Removes expired fields from a hash or set, and removes the key if it becomes empty. Records the change in
    /// `effects`, like [`Dataset::remove`].
    pub(crate) fn remove_expired_fields(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        mut names: Vec<Box<[u8]>>,
        effects: &mut CommandEffects,
    ) {
        if names.is_empty() {
            return;
        }
        slot.ensure_saved();
        let Some(entry) = slot.get_mut(key) else { return };
        let of = entry.type_of();
        // `remove_fields` also drops duplicates from `names`, because a command can name a field twice.
        let (command, is_empty) = match of {
            Type::Set => (b"SREM", remove_fields::<SetValue>(entry, key, &mut names)),
            _ => (b"HDEL", remove_fields::<HashValue>(entry, key, &mut names)),
        };
        if is_empty {
            slot.remove(key);
        }
        let mut words: Vec<&[u8]> = vec![command, key];
        words.extend(names.iter().map(|name| &**name));
        effects.also(slot.db_index(), &words);
        self.stats.expiry.count_fields(names.len());
        self.notify_expired_fields(slot, key, of, &words[2..], effects);
    }

    /// Removes a large hash or set whose fields have all expired. The value is freed in the background and the removal
    /// is propagated as a single UNLINK, so the fields are visited only if a notification must list them.
    pub(crate) fn remove_expired_hash(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        effects: &mut CommandEffects,
    ) {
        slot.ensure_saved();
        let Some(entry) = slot.remove(key) else { return };
        if let Some(hash) = entry.timed_fields() {
            let named = self.config.settings().notify.names_fields().then(|| hash.iter());
            let names: Vec<_> = named.into_iter().flatten().map(|(name, _)| name.to_text()).collect();
            effects.also(slot.db_index(), &[deletion(true), key]);
            self.stats.expiry.count_fields(hash.len());
            let names: Vec<&[u8]> = names.iter().map(|name| &**name).collect();
            self.notify_expired_fields(slot, key, entry.type_of(), &names, effects);
        }
        lazyfree::drop_entry(entry);
    }

    fn notify_expired_fields(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        of: Type,
        names: &[&[u8]],
        effects: &mut CommandEffects,
    ) {
        let db = slot.db_index();
        let notify = self.config.settings().notify;
        self.record_change(slot, KeyspaceChange::Key(key, KeyWriteKind::Removed), effects);
        let (class, event) =
            if of == Type::Set { (EventClasses::SET, "sexpired") } else { (EventClasses::HASH, "hexpired") };
        self.notify(notify, class, db, event, key, &mut effects.deliveries);
        if notify.contains(class) && notify.names_fields() {
            self.notify_fields(notify, db, event, key, names, &mut effects.deliveries);
        }
        if slot.get(key).is_none() {
            self.notify(notify, EventClasses::GENERIC, db, "del", key, &mut effects.deliveries);
        }
    }

    /// Returns the number of keys in a slot, in all databases.
    pub fn keys_in_slot(&self, slot: Slot) -> usize {
        self.keyspace.dbs().iter().map(|db| db.key_count(slot)).sum()
    }

    /// Estimates the memory that a slot's keys use, in all databases. Adds a quarter, the most that the allocator rounds up.
    pub fn slot_bytes(&self, slot: Slot) -> u64 {
        let dbs = self.keyspace.dbs().iter().filter(|db| db.key_count(slot) > 0);
        dbs.map(|db| db.lock(slot).memory_bytes() as u64).sum::<u64>() * 5 / 4
    }

    /// Deletes all keys of a slot that belongs to another node now.
    pub fn delete_slot(&self, slot: Slot) {
        let mut deletion = SlotDeletionCursor::new(slot);
        while !self.delete_some(&mut deletion, &mut Vec::new()) {}
    }

    /// Runs one step of [`Dataset::delete_slot`], and returns true when finished. The caller frees `garbage` after
    /// releasing its locks.
    pub fn delete_some(&self, deletion: &mut SlotDeletionCursor, garbage: &mut Vec<Entry>) -> bool {
        let Some(db) = self.keyspace.dbs().iter().skip(deletion.db).find(|db| db.is_used(deletion.slot))
        else {
            return true;
        };
        self.write_slot(&mut db.lock(deletion.slot), &mut CommandEffects::default(), |slot, effects| {
            if deletion.cursor == 0 {
                self.record_change(slot, KeyspaceChange::Leaving, effects);
            }
            let start = garbage.len();
            deletion.take_some(slot, garbage);
            let keys = || garbage[start..].iter().map(Entry::key);
            if self.is_observed(slot) {
                keys().for_each(|key| {
                    self.record_change(slot, KeyspaceChange::Key(key, KeyWriteKind::Removed), effects)
                });
            }
            if effects.logged && garbage.len() > start {
                effects.also(db.index(), &Vec::from_iter([&b"UNLINK"[..]].into_iter().chain(keys())));
            }
        });
        false
    }
}
