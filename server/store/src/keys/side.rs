//! Per-slot records of the clients that are blocked on, watching or caching the slot's keys.

use crate::KeyspaceAccess;
use keyspace::{Entry, Type};
use session::Session;

/// Blocked clients.
impl KeyspaceAccess<'_> {
    /// Registers a client as blocked on `key`. Returns false if it was registered already.
    pub fn block(&mut self, key: &[u8], client: u64) -> bool {
        self.slot(key).side_mut().blocked.add(key, client)
    }

    /// Undoes [`KeyspaceAccess::block`] for `key` in database `db`.
    pub fn unblock_in(&mut self, db: usize, key: &[u8], client: u64) {
        let slot = self.slot_in(db, key);
        slot.side_mut().blocked.remove(key, client);
        slot.trim();
    }

    /// Returns the clients that are blocked on a key, in the order of arrival.
    pub fn waiting_for(&mut self, db: usize, key: &[u8]) -> &[u64] {
        self.slot_in(db, key).side().map_or(&[], |side| side.blocked.get(key))
    }

    /// Returns the type of a key if it has not expired by `now_ms`. Does not update the LRU/LFU data or remove expired
    /// keys.
    pub fn type_in(&mut self, db: usize, key: &[u8], now_ms: i64) -> Option<Type> {
        let entry = self.slot_in(db, key).get(key).filter(|entry| !entry.is_expired(now_ms));
        entry.map(Entry::type_of)
    }
}

/// Client-side caching.
impl KeyspaceAccess<'_> {
    /// If the client uses client-side caching, records that it has read `key`.
    pub fn remember(&mut self, key: &[u8], session: &Session) {
        let data = self.data;
        data.tracking.remember(self.slot(key), key, session);
    }
}

/// WATCH.
impl KeyspaceAccess<'_> {
    /// Registers a client as watching `key`. Returns false if it was registered already.
    pub fn watch(&mut self, key: &[u8], client: u64) -> bool {
        // Remove the key now if it has already expired, so that its removal does not abort the transaction later.
        self.check_expiry(key);
        let (data, db) = (self.data, self.db);
        let slot = self.slot(key);
        let is_new = data.watches.add(slot.side_mut(), key, client);
        // WATCH is allowed during a slow script, which may be swapping this database on another thread. The client may
        // then be registered in the wrong database, and would miss changes.
        if data.keyspace.dbs().is_swapping() || slot.db_index() != db {
            data.watches.set_changed(&[client]);
        }
        is_new
    }

    pub fn unwatch_in(&mut self, db: usize, key: &[u8], client: u64) {
        let watches = &self.data.watches;
        let slot = self.slot_in(db, key);
        watches.remove(slot.side_mut(), key, client);
        slot.trim();
    }

    /// Whether a key has expired, but is still stored.
    pub fn is_expired_in(&mut self, db: usize, key: &[u8]) -> bool {
        let now_ms = self.rules.now_ms;
        let slot = self.slot_in(db, key);
        slot.expires() > 0 && slot.get(key).is_some_and(|entry| entry.is_expired(now_ms))
    }
}
