//! Reports each key change to the subsystems that observe it.
//!
//! ```text
//!  a command (Keys) ─────────────┐                              ┌─▶ WATCH
//!  expiry, eviction, a lost slot ┼─▶ Dataset::record_change ────┼─▶ client-side caching
//!  flush, swap, load ────────────┘   with the slot locked       ├─▶ blocked clients
//!                                                               └─▶ search indexes
//! ```
//!
//! A new observer must be added to both [`Dataset::record_change`] and [`Dataset::is_observed`].

use crate::effects::{CommandEffects, KeyWriteKind};
use crate::{Dataset, lazyfree};
use config::Identity;
use keyspace::{Db, Keyspace, SlotGuard};
use protocol::Slot;
use threads::{ExclusiveProof, SoleAccessProof};

/// A change to one slot of a database. It is reported after it is applied, except for [`KeyspaceChange::Emptying`].
#[derive(Clone, Copy)]
pub(crate) enum KeyspaceChange<'k> {
    Key(&'k [u8], KeyWriteKind),
    /// A [`KeyWriteKind::Metadata`] change by the client with the ID `author`.
    Metadata {
        key: &'k [u8],
        author: Option<u64>,
    },
    /// All keys in the slot are about to be removed.
    Emptying,
    /// The slot has moved to another node. This also affects clients that watch or cache a nonexistent key.
    Leaving,
    /// The slot has received its keys from a snapshot or another database. Keys expired at `now_ms` are ignored. Client
    /// caches need no invalidation, because the preceding `Emptying` flushed them.
    Filled {
        now_ms: i64,
    },
}

impl Dataset {
    /// Whether anything may observe changes in this slot. Usually nothing does, so commands need not record the keys
    /// that they change.
    #[inline]
    pub(crate) fn is_observed(&self, slot: &SlotGuard<'_>) -> bool {
        slot.side().is_some() || self.tracking.has_prefixes() || self.indexes.is_any()
    }

    /// Reports a change to all observers, which add their messages to `effects`.
    pub(crate) fn record_change(
        &self,
        slot: &mut SlotGuard<'_>,
        change: KeyspaceChange<'_>,
        effects: &mut CommandEffects,
    ) {
        let db = slot.db_index();
        match change {
            KeyspaceChange::Metadata { key, author } => {
                // A program for Redis does not expect such a command to change the key. So it is told despite NOLOOP
                // that its tracking has ended, and can read from a group between its WATCH and its transaction.
                let is_expected = os::identity::own() == Identity::Valkey;
                self.tracking.changed(slot, key, is_expected, &mut effects.tracked);
                let watchers = slot.side().map_or(&[][..], |side| side.watched.get(key));
                for &client in watchers.iter().filter(|&&client| is_expected || Some(client) != author) {
                    self.watches.set_changed(&[client]);
                }
            }
            KeyspaceChange::Key(key, kind) => {
                if db == 0 && self.indexes.is_any() {
                    self.index_change(slot, key, kind, effects);
                }
                self.tracking.changed(slot, key, kind == KeyWriteKind::Written, &mut effects.tracked);
                let Some(side) = slot.side() else { return };
                self.watches.touch(side, key);
                if !side.blocked.get(key).is_empty() {
                    effects.note_ready(db, key);
                }
            }
            KeyspaceChange::Leaving => {
                let Some(side) = slot.side() else { return };
                for (key, _) in side.watched.iter() {
                    self.watches.touch(side, key);
                }
                for (key, _) in side.blocked.iter() {
                    self.notify_waiters(side, db, key);
                }
                for key in side.tracked.keys().map(Box::<[u8]>::from).collect::<Vec<_>>() {
                    self.tracking.changed(slot, &key, false, &mut effects.tracked);
                }
            }
            KeyspaceChange::Emptying | KeyspaceChange::Filled { .. } => {
                let Some(side) = slot.side() else { return };
                let is_changed = |(key, _): &(&[u8], _)| match change {
                    KeyspaceChange::Filled { now_ms } => {
                        slot.get(key).is_some_and(|entry| !entry.is_expired(now_ms))
                    }
                    _ => slot.get(key).is_some(),
                };
                for (key, _) in side.watched.iter().filter(is_changed) {
                    self.watches.touch(side, key);
                }
                effects.ready.extend(side.blocked.iter().filter(is_changed).map(|(key, _)| (db, key.into())));
            }
        }
    }

    /// Notifies observers that a slot has left this replica's shard. The deletions that the master replicates are not
    /// enough, because clients can also watch, cache or wait for keys that do not exist.
    pub fn record_leaving(&self, slot: Slot) {
        let mut effects = CommandEffects::default();
        for db in self.keyspace.dbs().iter().filter(|db| db.is_used(slot)) {
            self.record_change(&mut db.lock(slot), KeyspaceChange::Leaving, &mut effects);
        }
        self.send_invalidations(&mut effects.tracked);
    }

    /// Reports `change` for every slot of `db` whose keys are observed.
    ///
    /// Requires: no slot is locked.
    pub(crate) fn record_database(
        &self,
        sole: &SoleAccessProof<'_>,
        db: &Db,
        change: KeyspaceChange<'_>,
        effects: &mut CommandEffects,
    ) {
        if let KeyspaceChange::Emptying = change {
            // A single flush message invalidates all keys, including those cached as nonexistent.
            self.tracking.forget_all(sole, db);
            effects.tracked.flush();
        }
        if db.index() == 0 {
            self.indexes.rebuild();
        }
        if !db.is_empty() {
            db.each_slot_with_clients(|slot| self.record_change(slot, change, effects));
        }
    }

    /// Records a change to all databases that was not made by a command. Blocked clients stay blocked until the next
    /// write to their keys.
    fn record_dataset(&self, sole: &SoleAccessProof<'_>, change: KeyspaceChange<'_>) {
        let mut effects = CommandEffects::default();
        for db in self.keyspace.dbs().iter() {
            self.record_database(sole, db, change, &mut effects);
        }
        self.send_invalidations(&mut effects.tracked);
    }

    /// Removes all keys and search indexes. Their memory is freed in the background.
    pub fn empty(&self, sole: &SoleAccessProof<'_>) {
        self.indexes.clear();
        self.restore.replace(None);
        self.record_dataset(sole, KeyspaceChange::Emptying);
        self.keyspace.dbs().iter().for_each(lazyfree::drop_labels);
        lazyfree::drop_old_tables(self.keyspace.dbs().iter().flat_map(Db::take_all).collect());
        self.keyspace.forget_dictionary_if_empty();
    }

    /// Records that the keys have been loaded from a snapshot.
    pub fn record_load(&self, sole: &SoleAccessProof<'_>) {
        self.record_dataset(sole, KeyspaceChange::Filled { now_ms: os::data_clock::now_ms() });
    }

    /// Swaps all keys with `other`.
    pub fn swap_keys(&self, proof: ExclusiveProof<'_>, other: &Keyspace) {
        self.record_dataset(&proof.into(), KeyspaceChange::Emptying);
        self.keyspace.swap_all(other);
        self.record_load(&proof.into());
    }
}
