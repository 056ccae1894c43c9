//! The messages between threads.

use crate::output::{Output, SharedString};
use crate::receipt::{Receipt, Receipts};
use crate::subscriptions::SubscriptionKind;
use crate::uncommitted::Ticket;
use crate::{Conn, Session};
use keyspace::SharedObject;
use os::work_memory::{MemoryCharge, QUEUED};
use protocol::Resp;
use std::sync::{Arc, Weak};

/// A message to an IO thread.
pub enum Mail {
    /// A new connection for this thread.
    Connection(Box<Conn>),
    /// Asks the thread to move connections to other threads after its batch.
    Reassign(Reassignment),
    /// The thread must not sleep: it has work left, or the wait of one of its clients may be over.
    Wake,
    /// Another thread has moved the connection to this one.
    Arrived { client: u64 },
    /// The reply for a blocked client, which ends the wait, and the offset of its write in the log.
    Unblock { client: u64, reply: Vec<u8>, write_offset: Option<u64>, ticket: Ticket },
    /// A key that clients are blocked on was removed. The thread must unblock the clients whose command fails without
    /// the key, such as XREADGROUP.
    KeyReady { db: usize, key: Box<[u8]> },
    /// A Pub/Sub message. The clients in `served` have received it already.
    Deliver { delivery: Box<Delivery>, served: Vec<u64> },
    /// A shard channel has moved to another node, so the subscriptions of these clients end.
    ShardChannelGone { name: Arc<[u8]>, clients: Arc<Vec<u64>> },
    /// Output that is not a reply, such as an acknowledgement.
    Push { client: u64, bytes: Vec<u8> },
    /// An invalidation message for a client with client-side caching.
    Invalidate { client: u64, invalidation: Invalidation },
    /// An invalidation message for the target of a redirection. `origin` is the client that redirects, with
    /// its thread.
    Redirected { client: u64, origin: (u64, usize), keys: Arc<[u8]>, receipts: Receipts },
    /// The thread must send the changed keys that it has collected to the clients with BCAST.
    Broadcast,
    /// Sent before a blocked client's reply, which must wait until this [`Receipt`] confirms that the command's
    /// invalidation messages were sent.
    AwaitReceipt { client: u64, receipt: Weak<Receipt> },
    /// The invalidation messages for the client's writes have been sent, so its replies can follow.
    Confirmed { client: u64 },
    /// The target of the client's redirection has disconnected.
    RedirectBroke { client: u64, target: u64 },
    /// The output of MONITOR.
    Monitored { client: u64, bytes: Arc<[u8]> },
    /// Closes the connection.
    Kill { client: u64 },
    /// The write log has grown, or one of its readers has advanced or failed: send it to replicas, and release replies.
    LogMoved,
    /// A slow script has ended, during which another worker served this thread's connections.
    ServedBesideScript,
    /// Sent every second: check idle clients and output buffers.
    Sweep,
    /// The thread drops this sender, which shows that it has read all earlier mail.
    Barrier(std::sync::mpsc::Sender<()>),
    /// Asks the thread to release its free pages to the allocator. Once every thread has dropped this value, the pages
    /// are returned to the operating system.
    ReleaseMemory(Arc<dyn Send + Sync>),
}

impl Mail {
    /// Creates a message that unblocks a client with a reply that does not depend on any key.
    pub fn unblock(client: u64, reply: Vec<u8>) -> Mail {
        Mail::Unblock { client, reply, write_offset: None, ticket: Ticket::default() }
    }

    /// Returns the client that the message is for, if it is for exactly one.
    #[inline]
    pub fn client(&self) -> Option<u64> {
        match *self {
            Mail::Arrived { client }
            | Mail::Unblock { client, .. }
            | Mail::Push { client, .. }
            | Mail::Invalidate { client, .. }
            | Mail::Redirected { client, .. }
            | Mail::AwaitReceipt { client, .. }
            | Mail::Confirmed { client }
            | Mail::RedirectBroke { client, .. }
            | Mail::Monitored { client, .. }
            | Mail::Kill { client } => Some(client),
            _ => None,
        }
    }
}

/// A request to move connections to other threads. A parked thread that receives connections becomes active again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reassignment {
    /// The thread gives away the connections that cause `percent` of its work.
    Share { to: usize, percent: u64 },
    /// The thread spreads all its connections over the first `threads` threads, and parks if it is not one of them.
    Distribute { threads: usize },
}

/// A message for the subscribers of one thread.
#[derive(Clone)]
pub struct Delivery {
    pub thread: usize,
    pub clients: Arc<Vec<u64>>,
    pub space: SubscriptionKind,
    /// The channel or pattern of the subscription.
    pub name: Arc<[u8]>,
    /// A string with the message in RESP2. In RESP3, only the first byte is different.
    pub message: SharedObject,
    /// Excludes a queued server-generated event from `maxmemory`, because evicting keys for it would cause more events.
    /// Zero for other messages.
    pub charge: MemoryCharge,
    /// With synchronous replication, the writes that replicas must acknowledge before the message is sent.
    pub ticket: Ticket,
}

impl Delivery {
    /// Excludes the memory of the message and its mailbox entry from `maxmemory`.
    pub fn charge(&mut self) {
        let message_bytes = self.message.unshared_bytes() + size_of::<keyspace::Object>();
        self.charge.set(message_bytes + size_of::<Delivery>() + 3 * size_of::<Mail>());
    }

    /// Appends the message to a client's replies, if it is still subscribed.
    pub fn give(&self, session: &Session, out: &mut Vec<u8>) {
        if session.is_subscribed_to(self.space, &self.name) {
            let at = out.len();
            out.extend_from_slice(self.bytes());
            out[at] = first_byte(session.resp);
        }
    }

    /// Like [`Delivery::give`], but a long message is not copied.
    pub fn share(&self, session: &Session, output: &mut Output) {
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

/// Returns the first byte of a message, which is an array or a push.
fn first_byte(resp: Resp) -> u8 {
    if resp == Resp::V3 { b'>' } else { b'*' }
}

/// An invalidation message.
#[derive(Clone)]
pub struct Invalidation {
    /// The keys as a RESP array; `None` means that all keys are invalid.
    pub keys: Option<Arc<[u8]>>,
    /// For BCAST, the individual keys, for ACL filtering: the client never read them, so it may lack permission.
    pub unread: Option<Arc<Vec<Arc<[u8]>>>>,
    pub receipts: Receipts,
    _charge: MemoryCharge,
}

impl Invalidation {
    pub fn new(
        keys: Option<Arc<[u8]>>,
        unread: Option<Arc<Vec<Arc<[u8]>>>>,
        receipts: Receipts,
    ) -> Invalidation {
        /// The mailbox entry, doubled to allow for spare capacity, plus allocation headers.
        const OVERHEAD_BYTES: usize = 2 * size_of::<Mail>() + 64;
        let key_bytes = keys.as_ref().map_or(0, |keys| keys.len()) * (1 + usize::from(unread.is_some()));
        Invalidation { keys, unread, receipts, _charge: QUEUED.charge(OVERHEAD_BYTES + key_bytes) }
    }
}
