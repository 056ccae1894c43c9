//! Operations on whole databases.

use super::guards::database;
use crate::KeyspaceAccess;
use crate::changes::KeyspaceChange;
use keyspace::table::Table;
use keyspace::{Entry, SlotGuard};
use threads::ExclusiveProof;

/// Operations on whole databases. Those that change keys leave no slot locked.
impl KeyspaceAccess<'_> {
    /// Removes and returns all keys of a database.
    pub fn take_all(&mut self, proof: ExclusiveProof<'_>, db: usize) -> Vec<Table<Entry>> {
        self.record_databases(proof, &[db], KeyspaceChange::Emptying);
        crate::lazyfree::drop_labels(database(self.data, db));
        database(self.data, db).take_all()
    }

    /// Exchanges the entries of two databases.
    pub fn swap(&mut self, proof: ExclusiveProof<'_>, a: usize, b: usize) {
        self.unlock();
        if a == b {
            return;
        }
        if self.data.watches.is_any() {
            self.expire_watched(&[a, b]);
        }
        // Client-side caching identifies keys by name, without the database, so the swap must invalidate all cached
        // keys. Redis omits this invalidation.
        self.record_databases(proof, &[a, b], KeyspaceChange::Emptying);
        self.data.keyspace.swap(a, b);
        self.record_databases(proof, &[a, b], KeyspaceChange::Filled { now_ms: self.rules.now_ms });
    }

    fn record_databases(&mut self, proof: ExclusiveProof<'_>, dbs: &[usize], change: KeyspaceChange<'_>) {
        self.unlock();
        for &db in dbs {
            self.data.record_database(&proof.into(), database(self.data, db), change, self.effects);
        }
    }

    /// For each key watched in any of `dbs`, deletes its expired entries from all of `dbs`. Otherwise, SWAPDB would
    /// break a WATCH on a key that logically exists neither before nor after the swap.
    fn expire_watched(&mut self, dbs: &[usize]) {
        let mut watched: Vec<Box<[u8]>> = Vec::new();
        for db in dbs.iter().map(|&db| database(self.data, db)) {
            db.each_slot_with_clients(|slot| {
                watched.extend(
                    slot.side().into_iter().flat_map(|side| side.watched.iter()).map(|(key, _)| key.into()),
                );
            });
        }
        for (key, &db) in watched.iter().flat_map(|key| dbs.iter().map(move |db| (key, db))) {
            self.in_database(db, |keys| keys.exists(key));
        }
    }

    /// Returns the number of keys in the current database, including changes of the running transaction.
    pub fn count(&mut self) -> usize {
        self.guards.each_mut(SlotGuard::publish_counts);
        database(self.data, self.db).visible_len()
    }
}
