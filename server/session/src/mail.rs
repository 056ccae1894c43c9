//! The messages between threads.

use crate::output::{OutputBuffer, SharedString};
use crate::receipt::{InvalidationReceipt, InvalidationReceipts};
use crate::subscriptions::SubscriptionKind;
use crate::uncommitted::CommitTicket;
use crate::{Conn, Session};
use keyspace::SharedObject;
use os::work_memory::{MemoryCharge, QUEUED};
use protocol::RespVersion;
use std::sync::{Arc, Weak};

/// A message to an IO thread.
pub enum IoThreadMessage {
    /// A new connection for this thread.
    Connection(Box<Conn>),
    /// Asks the thread to move connections to other threads after its batch.
    Reassign(ReassignmentRequest),
    /// Wakes the thread, because it has work left or one of its waiting clients may be able to continue.
    Wake,
    /// Another thread has moved the client's connection to the receiving thread.
    Arrived { client: u64 },
    /// Unblocks a client with `reply`. If the command wrote anything, `write_offset` is the resulting write log offset.
    Unblock { client: u64, reply: Vec<u8>, write_offset: Option<u64>, ticket: CommitTicket },
    /// A key that clients are blocked on was removed. The thread must unblock the clients whose command fails without
    /// the key, such as XREADGROUP. With `only`, it reruns the command of just that client, whose wait has timed out.
    KeyReady { db: usize, key: Box<[u8]>, only: Option<u64> },
    /// A Pub/Sub message. The clients in `served` have received it already.
    Deliver { delivery: Box<PubSubDelivery>, served: Vec<u64> },
    /// A shard channel has moved to another node, so the subscriptions of these clients end.
    ShardChannelGone { name: Arc<[u8]>, clients: Arc<Vec<u64>> },
    /// An acknowledgment that the master has not asked for. `client` is the link to the master.
    Acknowledge { client: u64, bytes: Vec<u8> },
    /// An invalidation message for a client with client-side caching.
    Invalidate { client: u64, invalidation: InvalidationMessage },
    /// An invalidation message for the target of CLIENT TRACKING REDIRECT. `origin` is the tracking client's ID and
    /// thread.
    Redirected { client: u64, origin: (u64, usize), keys: Arc<[u8]>, receipts: InvalidationReceipts },
    /// Asks the thread to send its pending invalidations to the clients that track in BCAST mode.
    Broadcast,
    /// Sent before a blocked client's reply, which must wait until this [`InvalidationReceipt`] confirms that the command's
    /// invalidation messages were sent.
    AwaitReceipt { client: u64, receipt: Weak<InvalidationReceipt> },
    /// The invalidation messages for the client's writes have been sent, so its replies can follow.
    Confirmed { client: u64 },
    /// The client's CLIENT TRACKING REDIRECT target has disconnected.
    RedirectBroke { client: u64, target: u64 },
    /// The output of MONITOR.
    Monitored { client: u64, bytes: Arc<[u8]> },
    /// Closes the connection.
    Kill { client: u64 },
    /// The write log has grown, or one of its readers has advanced or failed. The thread must send new writes to its
    /// replicas and release any replies that no longer need to wait.
    LogMoved,
    /// A slow script has ended. While it ran, another worker served this thread's connections, so the thread must
    /// recheck all of them.
    ServedBesideScript,
    /// Sent every second: check idle clients and output buffers.
    Sweep,
    /// The thread drops this sender to signal that it has read all earlier mail.
    Barrier(std::sync::mpsc::Sender<()>),
    /// Asks the thread to release its free pages to the allocator. Once every thread has dropped this value, the pages
    /// are returned to the operating system.
    ReleaseMemory(Arc<dyn Send + Sync>),
}

impl IoThreadMessage {
    /// Creates a message that unblocks a client with a reply that does not depend on any key.
    pub fn unblock(client: u64, reply: Vec<u8>) -> IoThreadMessage {
        IoThreadMessage::Unblock { client, reply, write_offset: None, ticket: CommitTicket::default() }
    }

    /// Returns the client that the message is for, if it is for exactly one.
    #[inline]
    pub fn client(&self) -> Option<u64> {
        match *self {
            IoThreadMessage::Arrived { client }
            | IoThreadMessage::Unblock { client, .. }
            | IoThreadMessage::Acknowledge { client, .. }
            | IoThreadMessage::Invalidate { client, .. }
            | IoThreadMessage::Redirected { client, .. }
            | IoThreadMessage::AwaitReceipt { client, .. }
            | IoThreadMessage::Confirmed { client }
            | IoThreadMessage::RedirectBroke { client, .. }
            | IoThreadMessage::Monitored { client, .. }
            | IoThreadMessage::Kill { client } => Some(client),
            _ => None,
        }
    }
}

/// A request to move connections to other threads. A parked (inactive) thread becomes active again when it receives
/// connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReassignmentRequest {
    /// The thread hands thread `to` connections that account for `percent` percent of its load.
    Share { to: usize, percent: u64 },
    /// The thread spreads all its connections over the first `threads` threads, and parks if it is not one of them.
    Distribute { threads: usize },
}

/// A Pub/Sub message for the subscribers on one thread.
#[derive(Clone)]
pub struct PubSubDelivery {
    pub thread: usize,
    pub clients: Arc<Vec<u64>>,
    pub space: SubscriptionKind,
    /// The channel or pattern of the subscription.
    pub name: Arc<[u8]>,
    /// The message encoded as RESP2, in a string object. The RESP3 encoding differs only in the first byte.
    pub message: SharedObject,
    /// The memory excluded from `maxmemory` while a server-generated message, such as a keyspace notification, is
    /// queued. If it counted, it could cause evictions, which would generate more notifications. Zero for other
    /// messages.
    pub charge: MemoryCharge,
    /// With synchronous replication, the writes that replicas must acknowledge before the message is sent.
    pub ticket: CommitTicket,
}

impl PubSubDelivery {
    /// Excludes the memory of the message and its mailbox entry from `maxmemory`.
    pub fn charge(&mut self) {
        let message_bytes = self.message.unshared_bytes() + size_of::<keyspace::Object>();
        self.charge.set(message_bytes + size_of::<PubSubDelivery>() + 3 * size_of::<IoThreadMessage>());
    }

    /// Appends the message to `out` if the client is still subscribed.
    pub fn give(&self, session: &Session, out: &mut Vec<u8>) {
        if session.is_subscribed_to(self.space, &self.name) {
            let at = out.len();
            out.extend_from_slice(self.bytes());
            out[at] = first_byte(session.resp);
        }
    }

    /// Appends the message to `output` if the client is still subscribed. A long message is shared instead of copied.
    pub fn share(&self, session: &Session, output: &mut OutputBuffer) {
        let len = self.bytes().len();
        if len < session.min_shared_bytes() {
            self.give(session, output.for_appending());
        } else if session.is_subscribed_to(self.space, &self.name) {
            output.extend_from_slice(&[first_byte(session.resp)]);
            output.append_string(SharedString { object: self.message.clone(), range: 1..len });
        }
    }

    fn bytes(&self) -> &[u8] {
        self.message.as_contiguous().expect("a message is a string")
    }
}

/// Returns the RESP type byte of a Pub/Sub message: array in RESP2, push in RESP3.
fn first_byte(resp: RespVersion) -> u8 {
    if resp == RespVersion::V3 { b'>' } else { b'*' }
}

/// An invalidation message.
#[derive(Clone)]
pub struct InvalidationMessage {
    /// The keys as a RESP array; `None` means that all keys are invalid.
    pub keys: Option<Arc<[u8]>>,
    /// In BCAST mode, the individual keys, so that they can be filtered by ACL. The client never read these keys and
    /// may lack permission to see them.
    pub unread: Option<Arc<Vec<Arc<[u8]>>>>,
    pub receipts: InvalidationReceipts,
    _charge: MemoryCharge,
}

impl InvalidationMessage {
    pub fn new(
        keys: Option<Arc<[u8]>>,
        unread: Option<Arc<Vec<Arc<[u8]>>>>,
        receipts: InvalidationReceipts,
    ) -> InvalidationMessage {
        /// The mailbox entry, doubled to allow for spare capacity, plus allocation headers.
        const OVERHEAD_BYTES: usize = 2 * size_of::<IoThreadMessage>() + 64;
        let key_bytes = keys.as_ref().map_or(0, |keys| keys.len()) * (1 + usize::from(unread.is_some()));
        InvalidationMessage { keys, unread, receipts, _charge: QUEUED.charge(OVERHEAD_BYTES + key_bytes) }
    }
}
