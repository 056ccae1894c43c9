//! The subscriptions of one client.

use foldhash::HashSet;
use os::ShrinkIfSparse;
use std::sync::Arc;

/// The kinds of subscriptions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubscriptionKind {
    Channels,
    Patterns,
    /// Shard channels, which belong to a slot.
    Shard,
}

impl SubscriptionKind {
    pub const ALL: [SubscriptionKind; 3] =
        [SubscriptionKind::Channels, SubscriptionKind::Patterns, SubscriptionKind::Shard];

    /// Returns the type name that begins each message, such as `pmessage`.
    pub fn message_kind(self) -> &'static [u8] {
        match self {
            SubscriptionKind::Channels => b"message",
            SubscriptionKind::Patterns => b"pmessage",
            SubscriptionKind::Shard => b"smessage",
        }
    }

    pub fn subscribed(self) -> &'static [u8] {
        match self {
            SubscriptionKind::Channels => b"subscribe",
            SubscriptionKind::Patterns => b"psubscribe",
            SubscriptionKind::Shard => b"ssubscribe",
        }
    }

    pub fn unsubscribed(self) -> &'static [u8] {
        match self {
            SubscriptionKind::Channels => b"unsubscribe",
            SubscriptionKind::Patterns => b"punsubscribe",
            SubscriptionKind::Shard => b"sunsubscribe",
        }
    }
}

/// The subscriptions of one client.
pub struct Subscriptions {
    names: [HashSet<Arc<[u8]>>; 3],
    /// Shared by all subscribed clients, so that the reference count tracks their number.
    _counter: Arc<()>,
}

impl Subscriptions {
    pub(crate) fn new(counter: Arc<()>) -> Subscriptions {
        Subscriptions { names: Default::default(), _counter: counter }
    }

    /// Adds a channel or pattern. Returns false if the client was already subscribed to it.
    pub(crate) fn add(&mut self, space: SubscriptionKind, name: Arc<[u8]>) -> bool {
        self.names[space as usize].insert(name)
    }

    /// Removes a channel or pattern. Returns false if the client was not subscribed to it.
    pub(crate) fn remove(&mut self, space: SubscriptionKind, name: &[u8]) -> bool {
        let names = &mut self.names[space as usize];
        names.shrink_if_sparse();
        names.remove(name)
    }

    pub fn of(&self, space: SubscriptionKind) -> &HashSet<Arc<[u8]>> {
        &self.names[space as usize]
    }

    /// Returns the count in the reply to SUBSCRIBE and UNSUBSCRIBE. Channels and patterns are counted
    /// together, shard channels separately.
    pub fn count(&self, space: SubscriptionKind) -> usize {
        match space {
            SubscriptionKind::Channels | SubscriptionKind::Patterns => {
                self.of(SubscriptionKind::Channels).len() + self.of(SubscriptionKind::Patterns).len()
            }
            SubscriptionKind::Shard => self.of(SubscriptionKind::Shard).len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.names.iter().all(HashSet::is_empty)
    }
}
