//! Publish and subscribe: the subscriptions of all clients, and the delivery of messages.
//!
//! ```text
//!  PUBLISH, or an event ──▶ PubSub (read lock) ──▶ Delivery, one per thread with subscribers
//!                                                        │ mailbox
//!                                      that thread: appended to each subscriber's output,
//!                                      written once when the mailbox is empty
//! ```
//!
//! A message is encoded once. The thread that delivers it checks whether the client is still subscribed, so a
//! client gets no message after the reply to UNSUBSCRIBE. A client that publishes to itself gets the message
//! after the reply.

use foldhash::HashMap;
use keyspace::{Object, SharedObject};
use os::ShrinkIfSparse;
use os::work_memory::QUEUED;
use parking_lot::RwLock;
use protocol::{ReplyWriter, Slot, glob};
use session::{IoThreadMessage, Mailboxes, PubSubDelivery, Session, SubscriptionKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The subscribers of a channel or pattern, grouped by thread. Each list of client IDs is sorted, and is shared with
/// in-flight messages.
#[derive(Default)]
struct Subscribers {
    by_thread: Vec<(usize, Arc<Vec<u64>>)>,
}

impl Subscribers {
    fn add(&mut self, thread: usize, client: u64) {
        match self.by_thread.iter_mut().find(|(other, _)| *other == thread) {
            Some((_, clients)) => {
                let index = clients.partition_point(|&other| other < client);
                Arc::make_mut(clients).insert(index, client);
            }
            None => self.by_thread.push((thread, Arc::new(vec![client]))),
        }
    }

    /// Returns whether the client was a subscriber.
    fn remove(&mut self, thread: usize, client: u64) -> bool {
        let Some(at) = self.by_thread.iter().position(|(other, _)| *other == thread) else { return false };
        let clients = Arc::make_mut(&mut self.by_thread[at].1);
        let Ok(index) = clients.binary_search(&client) else { return false };
        clients.remove(index);
        clients.shrink_if_sparse();
        if clients.is_empty() {
            self.by_thread.swap_remove(at);
        }
        true
    }

    fn count(&self) -> usize {
        self.by_thread.iter().map(|(_, clients)| clients.len()).sum()
    }
}

type SubscribersByChannel = HashMap<Arc<[u8]>, Subscribers>;

/// The subscriptions of all clients.
#[derive(Default)]
pub struct PubSub {
    spaces: [RwLock<SubscribersByChannel>; 3],
    /// The number of channels or patterns of each kind, readable without a lock.
    counts: [AtomicUsize; 3],
    /// Each subscribed client holds a clone, so the reference count gives the number of subscribed clients.
    clients: Arc<()>,
}

impl PubSub {
    /// Returns the number of clients with subscriptions.
    pub fn clients(&self) -> usize {
        Arc::strong_count(&self.clients) - 1
    }

    fn space(&self, space: SubscriptionKind) -> &RwLock<SubscribersByChannel> {
        &self.spaces[space as usize]
    }

    /// Returns the number of channels or patterns with subscribers.
    pub fn count(&self, space: SubscriptionKind) -> usize {
        self.counts[space as usize].load(Ordering::Relaxed)
    }

    /// Whether there are no channel or pattern subscriptions.
    #[inline]
    pub(crate) fn is_silent(&self) -> bool {
        self.count(SubscriptionKind::Channels) + self.count(SubscriptionKind::Patterns) == 0
    }

    /// Returns the subscribed channels or patterns that match `pattern`, in arbitrary order.
    pub fn names(&self, space: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Arc<[u8]>> {
        let matches = |name: &[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        self.space(space).read().keys().filter(|name| matches(name)).cloned().collect()
    }

    /// Returns the number of subscribers to a channel or pattern.
    pub fn listeners(&self, space: SubscriptionKind, name: &[u8]) -> usize {
        self.space(space).read().get(name).map_or(0, Subscribers::count)
    }

    /// Adds a message for each subscriber of `channel` to `deliveries`. Returns the number of subscribers.
    pub fn address(
        &self,
        is_shard: bool,
        channel: &[u8],
        message: &[u8],
        deliveries: &mut Vec<PubSubDelivery>,
    ) -> usize {
        let space = if is_shard { SubscriptionKind::Shard } else { SubscriptionKind::Channels };
        let mut receivers = 0;
        if self.count(space) > 0
            && let Some((name, listeners)) = self.space(space).read().get_key_value(channel)
        {
            let parts = [space.message_kind(), channel, message];
            receivers += deliver(space, name, listeners, &parts, deliveries);
        }
        if !is_shard && self.count(SubscriptionKind::Patterns) > 0 {
            for (name, listeners) in self.space(SubscriptionKind::Patterns).read().iter() {
                if glob::matches(name, channel) {
                    let parts = [SubscriptionKind::Patterns.message_kind(), name, channel, message];
                    receivers += deliver(SubscriptionKind::Patterns, name, listeners, &parts, deliveries);
                }
            }
        }
        receivers
    }

    /// Adds a subscription. Returns false if the client has it already.
    pub fn subscribe(&self, session: &mut Session, space: SubscriptionKind, name: &[u8]) -> bool {
        if session.is_subscribed_to(space, name) {
            return false;
        }
        let mut names = self.space(space).write();
        let name = match names.get_key_value(name) {
            Some((known, _)) => known.clone(),
            None => Arc::from(name),
        };
        names.entry(name.clone()).or_default().add(session.thread(), session.id());
        self.counts[space as usize].store(names.len(), Ordering::Relaxed);
        session.subscribe(space, name, &self.clients);
        true
    }

    /// Removes a subscription.
    pub fn unsubscribe(&self, session: &mut Session, space: SubscriptionKind, name: &[u8]) {
        if session.unsubscribe(space, name) {
            self.remove_subscriber(space, name, session.thread(), session.id());
        }
    }

    /// Removes all subscriptions of a client.
    pub fn forget(&self, session: &mut Session) {
        let Some(own) = session.unsubscribe_all() else { return };
        for space in SubscriptionKind::ALL {
            for name in own.of(space) {
                self.remove_subscriber(space, name, session.thread(), session.id());
            }
        }
    }

    /// Moves a client's subscriptions from its session's thread to thread `to`.
    pub fn move_subscriber(&self, session: &Session, to: usize) {
        let Some(own) = session.subscriptions() else { return };
        for space in SubscriptionKind::ALL {
            let mut names = self.space(space).write();
            for name in own.of(space) {
                if let Some(listeners) = names.get_mut(name)
                    && listeners.remove(session.thread(), session.id())
                {
                    listeners.add(to, session.id());
                }
            }
        }
    }

    fn remove_subscriber(&self, space: SubscriptionKind, name: &[u8], thread: usize, client: u64) {
        let mut names = self.space(space).write();
        let Some(listeners) = names.get_mut(name) else { return };
        listeners.remove(thread, client);
        if listeners.by_thread.is_empty() {
            names.remove(name);
            names.shrink_if_sparse();
        }
        self.counts[space as usize].store(names.len(), Ordering::Relaxed);
    }

    /// Removes the subscriptions to shard channels whose slots this node does not serve any more, and
    /// notifies the subscribers.
    pub fn drop_shard_channels(&self, mailboxes: &Mailboxes, serves: impl Fn(Slot) -> bool) {
        if self.count(SubscriptionKind::Shard) == 0 {
            return;
        }
        let mut names = self.space(SubscriptionKind::Shard).write();
        let gone: Vec<_> = names.keys().filter(|name| !serves(Slot::of(name))).cloned().collect();
        for name in gone {
            for (thread, clients) in names.remove(&name).into_iter().flat_map(|all| all.by_thread) {
                mailboxes.post(thread, IoThreadMessage::ShardChannelGone { name: name.clone(), clients });
            }
        }
        names.shrink_if_sparse();
        self.counts[SubscriptionKind::Shard as usize].store(names.len(), Ordering::Relaxed);
    }
}

/// Updates the session and notifies the client after [`PubSub::drop_shard_channels`] has ended its subscription.
pub fn shard_channel_gone(session: &mut Session, name: &[u8], out: &mut Vec<u8>) {
    if !session.unsubscribe(SubscriptionKind::Shard, name) {
        return;
    }
    let left = session.subscriptions().map_or(0, |own| own.count(SubscriptionKind::Shard));
    confirm_subscription(
        &mut ReplyWriter::new(out, session.resp()),
        SubscriptionKind::Shard.unsubscribed(),
        Some(name),
        left,
    );
}

/// Writes the confirmation of SUBSCRIBE, UNSUBSCRIBE and their variants.
pub fn confirm_subscription(reply: &mut ReplyWriter<'_>, kind: &[u8], name: Option<&[u8]>, count: usize) {
    reply.push(3);
    reply.bulk(kind);
    reply.bulk_or_null(name);
    reply.integer(count as i64);
}

fn deliver(
    space: SubscriptionKind,
    name: &Arc<[u8]>,
    listeners: &Subscribers,
    parts: &[&[u8]],
    deliveries: &mut Vec<PubSubDelivery>,
) -> usize {
    let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.len() + 16).sum());
    protocol::reply::write_command(&mut bytes, parts.iter().copied());
    let message = SharedObject::new(Object::string(bytes));
    deliveries.extend(listeners.by_thread.iter().map(|(thread, clients)| PubSubDelivery {
        thread: *thread,
        clients: clients.clone(),
        space,
        name: name.clone(),
        message: message.clone(),
        charge: QUEUED.charge(0),
        ticket: Default::default(),
    }));
    listeners.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::RespVersion;
    use session::SessionFlags;

    fn session(id: u64, thread: usize) -> Session {
        let mut session = Session::new(id, String::new(), String::new(), 0);
        session.start_on(thread);
        session
    }

    fn receive(pubsub: &PubSub, sessions: &[&Session], channel: &[u8]) -> (usize, Vec<String>) {
        let mut deliveries = Vec::new();
        let receivers = pubsub.address(false, channel, b"m", &mut deliveries);
        let mut received = Vec::new();
        for delivery in deliveries {
            for session in sessions.iter().filter(|s| s.thread() == delivery.thread) {
                if delivery.clients.contains(&session.id()) {
                    let mut out = Vec::new();
                    delivery.give(session, &mut out);
                    received.push(String::from_utf8(out).unwrap());
                }
            }
        }
        (receivers, received)
    }

    #[test]
    fn messages_reach_channels_and_patterns_on_two_threads() {
        let pubsub = PubSub::default();
        let (mut a, mut b) = (session(1, 0), session(2, 1));
        b.speak(RespVersion::V3);
        assert!(pubsub.subscribe(&mut a, SubscriptionKind::Channels, b"news"));
        assert!(!pubsub.subscribe(&mut a, SubscriptionKind::Channels, b"news"));
        assert!(pubsub.subscribe(&mut b, SubscriptionKind::Patterns, b"n*"));
        let (receivers, all) = receive(&pubsub, &[&a, &b], b"news");
        assert_eq!(receivers, 2);
        assert_eq!(
            all,
            [
                "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nm\r\n",
                ">4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$1\r\nm\r\n",
            ]
        );
        assert_eq!(receive(&pubsub, &[&a, &b], b"olds").0, 0);
        pubsub.forget(&mut a);
        assert_eq!(receive(&pubsub, &[&a, &b], b"news").0, 1);
        pubsub.unsubscribe(&mut b, SubscriptionKind::Patterns, b"n*");
        assert!(pubsub.is_silent() && !b.flags().contains(SessionFlags::SUBSCRIBED));
    }

    #[test]
    fn a_client_gets_no_message_after_unsubscribe() {
        let pubsub = PubSub::default();
        let mut a = session(1, 0);
        pubsub.subscribe(&mut a, SubscriptionKind::Channels, b"c");
        let mut deliveries = Vec::new();
        assert_eq!(pubsub.address(false, b"c", b"m", &mut deliveries), 1);
        pubsub.unsubscribe(&mut a, SubscriptionKind::Channels, b"c");
        let mut out = Vec::new();
        deliveries[0].give(&a, &mut out);
        assert!(out.is_empty());
    }
}
