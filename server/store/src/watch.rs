//! WATCH: makes a client's transaction fail if a watched key changes.
//!
//! A WATCH is recorded in two places. Each slot has a *side table* that maps its watched keys to the IDs of the clients
//! that watch them. [`WatchRegistry`] holds a flag for each of these clients, which is set when one of its keys changes
//! (Redis: `CLIENT_DIRTY_CAS`). EXEC reads this flag.

use crate::Dataset;
use crate::keys::lock_slot;
use foldhash::HashMap;
use keyspace::side::KeyClientTables;
use os::ShrinkIfSparse;
use parking_lot::Mutex;
use protocol::Slot;
use session::Session;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[derive(Default)]
pub struct WatchRegistry {
    /// Maps each watching client's ID to a flag that is set when one of its watched keys changes. The client's session
    /// shares the flag.
    changed: Mutex<HashMap<u64, Arc<AtomicBool>>>,
    /// The number of distinct watched keys.
    keys: AtomicUsize,
}

impl WatchRegistry {
    /// Returns the number of watching clients and the number of watched keys.
    pub fn counts(&self) -> (usize, usize) {
        (self.changed.lock().len(), self.keys.load(Ordering::Relaxed))
    }

    pub(crate) fn is_any(&self) -> bool {
        self.keys.load(Ordering::Relaxed) > 0
    }

    /// Records in the side table that `client` watches `key`. Returns false if it already did.
    pub(crate) fn add(&self, side: &mut KeyClientTables, key: &[u8], client: u64) -> bool {
        let before = side.watched.key_count();
        let is_new = side.watched.add(key, client);
        if side.watched.key_count() > before {
            self.keys.fetch_add(1, Ordering::Relaxed);
        }
        is_new
    }

    /// Removes `client` from the watchers of `key` in the side table.
    pub(crate) fn remove(&self, side: &mut KeyClientTables, key: &[u8], client: u64) {
        let before = side.watched.key_count();
        if side.watched.remove(key, client) && side.watched.key_count() < before {
            self.keys.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Adds the flag of a client that is about to watch keys. The caller adds the client to the side tables.
    pub fn register(&self, session: &Session) {
        self.changed.lock().insert(session.id(), session.watch_flag());
    }

    /// Unregisters a client and returns the keys that it watched. The caller must remove the client from the side
    /// tables.
    pub fn forget(&self, session: &mut Session) -> Vec<(usize, Box<[u8]>)> {
        if !session.watched().is_empty() {
            let mut changed = self.changed.lock();
            changed.remove(&session.id());
            changed.shrink_if_sparse();
        }
        session.unwatch()
    }

    /// Makes EXEC fail for all clients that watch `key`.
    ///
    /// Requires: the slot of `key` is locked.
    #[inline]
    pub(crate) fn touch(&self, side: &KeyClientTables, key: &[u8]) {
        let clients = side.watched.get(key);
        if !clients.is_empty() {
            self.set_changed(clients);
        }
    }

    #[cold]
    pub(crate) fn set_changed(&self, clients: &[u64]) {
        let flags = self.changed.lock();
        for client in clients {
            if let Some(flag) = flags.get(client) {
                flag.store(true, Ordering::Release);
            }
        }
    }
}

impl Dataset {
    /// Unwatches all of a client's keys.
    ///
    /// Skips slots locked by a slow script, because waiting would deadlock if the script is running on this thread. The
    /// client's ID then stays in that slot's side table. The stale entry has no effect until the client uses WATCH
    /// again.
    ///
    /// Requires: no slot is locked.
    pub fn unwatch(&self, session: &mut Session) {
        for (db, key) in self.watches.forget(session) {
            if let Ok(mut slot) = lock_slot(self, (db, Slot::of(&key)), false) {
                self.watches.remove(slot.side_mut(), &key, session.id());
                slot.trim();
            }
        }
    }
}
