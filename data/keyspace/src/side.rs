//! Side tables: for each key, the clients that watch it, cache it, or are blocked on it. Most slots have no side
//! tables.

mod tracking;

pub use tracking::TrackingClients;

use crate::hash::hash;
use crate::table::{Table, TableItem};

/// The ID of a client, as in CLIENT ID.
pub type ClientId = u64;

/// The side tables of a slot. This crate only stores them on behalf of the server.
#[derive(Default)]
pub struct KeyClientTables {
    /// Clients that watch keys (WATCH).
    pub watched: ClientsByKey,
    /// Clients that are blocked on keys (BLPOP and similar commands), in the order of arrival.
    pub blocked: ClientsByKey,
    /// Clients that have read keys (client-side caching).
    pub tracked: TrackingClients,
}

impl KeyClientTables {
    pub fn is_empty(&self) -> bool {
        self.watched.is_empty() && self.blocked.is_empty() && self.tracked.is_empty()
    }
}

/// The clients for each key, in the order in which they were added.
#[derive(Default)]
pub struct ClientsByKey {
    by_key: Table<KeyClientsEntry>,
}

struct KeyClientsEntry(Box<(Box<[u8]>, Vec<ClientId>)>);

impl TableItem for KeyClientsEntry {
    fn key(&self) -> &[u8] {
        &self.0.0
    }
}

impl ClientsByKey {
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn get(&self, key: &[u8]) -> &[ClientId] {
        self.by_key.find(hash(key), key).map_or(&[], |waiting| &waiting.0.1)
    }

    /// Returns the number of keys with clients.
    pub fn key_count(&self) -> usize {
        self.by_key.len()
    }

    /// Registers `client` for `key`. Returns false if the client was already registered.
    pub fn add(&mut self, key: &[u8], client: ClientId) -> bool {
        let make = || KeyClientsEntry(Box::new((key.into(), Vec::new())));
        let (waiting, _) = self.by_key.find_or_insert_with(hash(key), key, make);
        let clients = &mut waiting.0.1;
        let is_new = !clients.contains(&client);
        if is_new {
            clients.push(client);
        }
        is_new
    }

    /// Unregisters `client` from `key`. Returns false if the client was not registered.
    pub fn remove(&mut self, key: &[u8], client: ClientId) -> bool {
        let hash = hash(key);
        let Some(KeyClientsEntry(waiting)) = self.by_key.find_mut(hash, key) else { return false };
        let clients = &mut waiting.1;
        let Some(index) = clients.iter().position(|&other| other == client) else { return false };
        clients.remove(index);
        if clients.is_empty() {
            self.by_key.remove(hash, key);
        } else if clients.len() < clients.capacity() / 4 {
            clients.shrink_to_fit();
        }
        true
    }

    /// Removes and returns all clients of a key.
    pub fn take(&mut self, key: &[u8]) -> Vec<ClientId> {
        self.by_key.remove(hash(key), key).map_or(Vec::new(), |waiting| waiting.0.1)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[ClientId])> {
        self.by_key.iter().map(|waiting| (&*waiting.0.0, &*waiting.0.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_keep_the_order_of_arrival() {
        let mut waiters = ClientsByKey::default();
        assert!(waiters.add(b"list", 7) && waiters.add(b"list", 3) && waiters.add(b"other", 7));
        assert!(!waiters.add(b"list", 7), "added already");
        assert_eq!((waiters.get(b"list"), waiters.get(b"none")), (&[7, 3][..], &[][..]));
        assert_eq!(waiters.iter().count(), 2);
        assert!(waiters.remove(b"list", 7) && !waiters.remove(b"list", 7) && !waiters.remove(b"none", 1));
        assert_eq!(waiters.take(b"list"), [3]);
        assert!(waiters.remove(b"other", 7) && waiters.is_empty());
    }
}
