//! The clients that have read the keys of a slot, for client-side caching.

use super::ClientId;
use crate::hash::hash;
use crate::table::{Table, TableItem};
use crate::thin::ThinBytes;

/// The clients for each key, sorted by ID.
#[derive(Default)]
pub struct TrackingClients {
    by_key: Table<Box<TrackedKey>>,
    /// The number of (key, client) pairs.
    items: usize,
}

struct TrackedKey {
    key: ThinBytes,
    clients: ClientIdSet,
}

impl TableItem for Box<TrackedKey> {
    fn key(&self) -> &[u8] {
        &self.key
    }
}

enum ClientIdSet {
    One(ClientId),
    #[expect(clippy::box_collection, reason = "most keys have one client")]
    Many(Box<Vec<ClientId>>),
}

impl ClientIdSet {
    fn new(ids: Vec<ClientId>) -> ClientIdSet {
        if let [only] = ids[..] { ClientIdSet::One(only) } else { ClientIdSet::Many(Box::new(ids)) }
    }

    fn into_ids(self) -> Vec<ClientId> {
        match self {
            ClientIdSet::One(id) => vec![id],
            ClientIdSet::Many(ids) => *ids,
        }
    }

    fn ids(&self) -> &[ClientId] {
        match self {
            ClientIdSet::One(id) => std::slice::from_ref(id),
            ClientIdSet::Many(ids) => ids,
        }
    }
}

impl TrackingClients {
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn key_count(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the number of (key, client) pairs.
    pub fn item_count(&self) -> usize {
        self.items
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.by_key.find(hash(key), key).is_some()
    }

    /// Adds a client to a key. Before the key's list is reallocated, `prune` may remove stale clients, so that
    /// short-lived clients cannot make the list grow without bound.
    pub fn add(&mut self, key: &[u8], client: ClientId, prune: impl FnOnce(&mut Vec<ClientId>)) {
        let make = || Box::new(TrackedKey { key: key.into(), clients: ClientIdSet::One(client) });
        let (tracked, is_new) = self.by_key.find_or_insert_with(hash(key), key, make);
        if tracked.clients.ids().binary_search(&client).is_ok() {
            self.items += usize::from(is_new);
            return;
        }
        self.items += 1;
        let clients = match tracked.clients {
            ClientIdSet::Many(ref mut clients) => clients,
            ClientIdSet::One(other) => {
                tracked.clients = ClientIdSet::new(vec![client.min(other), client.max(other)]);
                return;
            }
        };
        if clients.len() == clients.capacity() {
            self.items -= clients.len();
            prune(clients);
            self.items += clients.len();
            // Leave room for the list to double, so that pruning takes amortized constant time per addition.
            clients.reserve(clients.len());
        }
        clients.insert(clients.partition_point(|&other| other < client), client);
    }

    /// Removes and returns all clients of a key.
    pub fn take(&mut self, key: &[u8]) -> Vec<ClientId> {
        let clients =
            self.by_key.remove(hash(key), key).map_or(Vec::new(), |tracked| tracked.clients.into_ids());
        self.items -= clients.len();
        clients
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.by_key.iter().map(TableItem::key)
    }

    pub fn random_key(&self, rng: &mut fastrand::Rng) -> Option<&[u8]> {
        self.by_key.random(rng).map(TableItem::key)
    }

    /// Scans one bucket of keys, and removes the clients for which `is_wanted` returns false. `is_wanted` is called
    /// once per (key, client) pair. Returns the next cursor, as [`Table::scan`] does.
    pub fn prune(&mut self, cursor: u64, mut is_wanted: impl FnMut(ClientId) -> bool) -> u64 {
        let mut changed = Vec::new();
        let next = self.by_key.scan(cursor, |tracked| {
            let key = &tracked.key;
            let clients = tracked.clients.ids();
            let wanted: Vec<ClientId> = clients.iter().copied().filter(|&client| is_wanted(client)).collect();
            if wanted.len() < clients.len() {
                changed.push((key.clone(), wanted));
            }
        });
        for (key, wanted) in changed {
            self.take(&key);
            if !wanted.is_empty() {
                self.items += wanted.len();
                self.by_key
                    .insert(hash(&key), Box::new(TrackedKey { key, clients: ClientIdSet::new(wanted) }));
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_come_and_go_do_not_lengthen_a_list() {
        let (mut readers, mut checks) = (TrackingClients::default(), 0);
        for client in 0..10_000 {
            readers.add(b"key", client, |clients| {
                checks += clients.len();
                clients.retain(|&other| other < 127);
            });
        }
        assert!(readers.item_count() <= 4 * 127 && checks <= 2 * 10_000, "{checks} checks");
        assert_eq!(readers.prune(0, |client| client < 3), 0);
        assert_eq!((readers.item_count(), readers.take(b"key")), (3, vec![0, 1, 2]));
        assert!(readers.is_empty());
    }
}
