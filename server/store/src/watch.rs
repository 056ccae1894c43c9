//! WATCH: clients whose transactions fail when a key changes.
//!
//! A WATCH is recorded in two places. Each slot has a *side table* that maps its watched keys to the IDs of the clients
//! that watch them. [`Watches`] holds a flag for each of these clients, which is set when one of its keys changes
//! (Redis: `CLIENT_DIRTY_CAS`). EXEC reads this flag.

use crate::Dataset;
use crate::keys::lock_slot;
use foldhash::HashMap;
use keyspace::side::SideTables;
use os::Shrink;
use parking_lot::Mutex;
use protocol::Slot;
use session::Session;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[derive(Default)]
pub struct Watches {
    /// For each client that watches keys, by its ID: whether one of these keys has changed. The session of the
    /// client has a reference to the same flag.
    changed: Mutex<HashMap<u64, Arc<AtomicBool>>>,
    /// The number of different keys in the side tables.
    keys: AtomicUsize,
}

impl Watches {
    /// Returns the number of clients that watch keys, and the number of these keys.
    pub fn counts(&self) -> (usize, usize) {
        (self.changed.lock().len(), self.keys.load(Ordering::Relaxed))
    }

    pub(crate) fn is_any(&self) -> bool {
        self.keys.load(Ordering::Relaxed) > 0
    }

    /// Adds a client to the side table of a key. Returns false if it is there already.
    pub(crate) fn add(&self, side: &mut SideTables, key: &[u8], client: u64) -> bool {
        if side.watched.get(key).is_empty() {
            self.keys.fetch_add(1, Ordering::Relaxed);
        }
        side.watched.add(key, client)
    }

    /// Removes a client from the side table of a key.
    pub(crate) fn remove(&self, side: &mut SideTables, key: &[u8], client: u64) {
        if side.watched.remove(key, client) && side.watched.get(key).is_empty() {
            self.keys.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Adds the flag of a client that is about to watch keys. The caller adds the client to the side tables.
    pub fn register(&self, session: &Session) {
        self.changed.lock().insert(session.id(), session.watch_flag());
    }

    /// Ends the WATCH of a client, and returns its keys. The caller removes the client from their side tables.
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
    pub(crate) fn touch(&self, side: &SideTables, key: &[u8]) {
        let clients = side.watched.get(key);
        if !clients.is_empty() {
            self.set_changed(clients);
        }
    }

    #[cold]
    fn set_changed(&self, clients: &[u64]) {
        let flags = self.changed.lock();
        for client in clients {
            if let Some(flag) = flags.get(client) {
                flag.store(true, Ordering::Release);
            }
        }
    }
}

impl Dataset {
    /// Ends the WATCH of all keys of a client.
    ///
    /// A slot that a slow script has locked is left out, because the script may be running on this very thread.
    /// The ID of the client then stays in the side table of that slot. It has no effect until the client uses
    /// WATCH again.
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
