//! Client-side caching (CLIENT TRACKING): invalidation messages for keys that clients have read.
//!
//! ```text
//!  GET k ──▶ k's slot remembers the client      (default mode: only keys that the client has read)
//!  SET k ──▶ the slot forgets it; Effects ──▶ Mail::Invalidate ──▶ the client's thread ──▶ its connection,
//!                                                                                    or the one it redirects to
//!  SET a:1 ──▶ prefixes of `a:1`                (BCAST: all keys with the prefix)
//! ```
//!
//! The clients that have read a key are recorded in the slot's *side table* (its per-key metadata), under the slot's
//! lock. A client that reads the old value is therefore always recorded before the key changes. The client's thread
//! writes the reply before checking its mailbox, so the invalidation always follows that reply. The writer's reply
//! [waits](session) until the invalidation has been sent.
//!
//! Unlike in Redis, keys with the same name in different databases are tracked separately.

mod broadcast;
mod table;

use broadcast::BroadcastTracker;
use foldhash::HashMap;
use keyspace::SlotGuard;
use os::ShrinkIfSparse;
use parking_lot::RwLock;
use protocol::reply::write_command;
use protocol::{ReplyWriter, RespVersion};
use session::{
    InvalidationMessage, InvalidationReceipt, InvalidationReceipts, IoThreadMessage, Mailboxes, Session,
    SessionFlags, TrackingOptions,
};
use std::sync::Arc;
use table::TrackingTable;

/// All clients with CLIENT TRACKING ON, and what they track.
#[derive(Default)]
pub struct ClientTracking {
    /// Maps each client ID to the client's thread and whether it uses BCAST.
    clients: RwLock<HashMap<u64, (usize, bool)>>,
    broadcasts: BroadcastTracker,
    table: TrackingTable,
}

/// Tracking metrics for INFO.
pub struct TrackingMetrics {
    pub clients: usize,
    pub keys: usize,
    pub items: usize,
    pub prefixes: usize,
}

/// Changes that must be sent to clients with client-side caching.
#[derive(Default)]
pub struct PendingInvalidations {
    /// One `(client, key, by_client)` entry for each client that has read a changed key. `by_client` is false if the
    /// server itself changed the key, in which case NOLOOP does not apply.
    invalidated: Vec<(u64, Arc<[u8]>, bool)>,
    /// One `(key, by_client)` entry for each changed key that matches a BCAST prefix.
    all: Vec<(Arc<[u8]>, bool)>,
    /// A database was emptied.
    flushed: bool,
    /// The total length of all keys.
    key_bytes: usize,
}

impl PendingInvalidations {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.invalidated.is_empty() && self.all.is_empty() && !self.flushed
    }

    pub(crate) fn shrink(&mut self) {
        self.invalidated.shrink_if_sparse();
        self.all.shrink_if_sparse();
    }

    pub(crate) fn flush(&mut self) {
        self.flushed = true;
    }

    /// Returns the number of bytes that the pending invalidations use.
    pub fn memory_bytes(&self) -> usize {
        self.key_bytes + size_of_val(&*self.invalidated) + size_of_val(&*self.all)
    }

    pub fn append(&mut self, other: &mut PendingInvalidations) {
        self.invalidated.append(&mut other.invalidated);
        self.all.append(&mut other.all);
        self.flushed |= std::mem::take(&mut other.flushed);
        self.key_bytes += std::mem::take(&mut other.key_bytes);
    }

    fn push(&mut self, clients: impl IntoIterator<Item = u64>, key: &[u8], by_client: bool) {
        let key: Arc<[u8]> = key.into();
        self.key_bytes += key.len();
        self.invalidated.extend(clients.into_iter().map(|client| (client, key.clone(), by_client)));
    }
}

impl ClientTracking {
    #[inline]
    pub(crate) fn has_prefixes(&self) -> bool {
        self.broadcasts.prefix_count() > 0
    }

    pub fn summary(&self) -> TrackingMetrics {
        TrackingMetrics {
            clients: self.clients.read().len(),
            keys: self.table.keys(),
            items: self.table.items(),
            prefixes: self.broadcasts.prefix_count(),
        }
    }

    /// Turns tracking on for a client, or changes its options.
    pub fn begin(&self, mailboxes: &Mailboxes, session: &mut Session, options: TrackingOptions) {
        if options.is_broadcast {
            // Flush pending broadcasts first, so that this client does not receive earlier changes.
            self.broadcast_all(mailboxes);
        }
        let mut options = Box::new(options);
        if let Some(before) = session.end_tracking() {
            self.broadcasts.leave(session.id(), &before);
            options.prefixes.extend(before.prefixes);
        }
        self.clients.write().insert(session.id(), (session.thread(), options.is_broadcast));
        options.prefixes.sort_unstable();
        options.prefixes.dedup();
        self.broadcasts.join(session, &options);
        session.begin_tracking(options);
    }

    /// Turns tracking off for a client. Its entries in side tables are removed [later](ClientTracking::tidy).
    pub fn end(&self, session: &mut Session) {
        let Some(options) = session.end_tracking() else { return };
        self.clients.write().remove(&session.id());
        self.clients.write().shrink_if_sparse();
        self.broadcasts.leave(session.id(), &options);
        if !options.is_broadcast {
            self.table.note_departure();
        }
    }

    /// Adds the clients that need an invalidation message for `key` to `changes`.
    #[inline]
    pub(crate) fn changed(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        by_client: bool,
        changes: &mut PendingInvalidations,
    ) {
        if slot.side().is_some_and(|side| side.tracked.contains(key)) {
            changes.push(self.table.take(slot, key), key, by_client);
        }
        if self.has_prefixes() && self.broadcasts.is_wanted(key) {
            changes.key_bytes += key.len();
            changes.all.push((key.into(), by_client));
        }
    }

    /// Sends the invalidation messages for the `changes` made by a command of `session`. The command's reply waits
    /// until they are sent. Messages for the writing client itself are appended to `own`, because they must follow its
    /// reply.
    #[cold]
    pub fn tell(
        &self,
        mailboxes: &Arc<Mailboxes>,
        changes: &mut PendingInvalidations,
        session: &mut Session,
        own: &mut Vec<u8>,
    ) {
        let mut changes = std::mem::take(changes);
        let no_loop = session.tracking().is_some_and(|options| options.no_loop);
        let messages = self.address(&changes, no_loop.then_some(session.id()));
        if messages.is_empty() && changes.all.is_empty() {
            return;
        }
        let receipt = mailboxes.receipt_of(session);
        let receipts: InvalidationReceipts = receipt.clone().map(|receipt| Arc::from([receipt]));
        for (client, thread, keys) in messages {
            let invalidation = InvalidationMessage::new(keys, None, receipts.clone());
            if client == session.id() {
                give_invalidation(mailboxes, session, &invalidation, own);
            } else {
                mailboxes.post(thread, IoThreadMessage::Invalidate { client, invalidation });
            }
        }
        self.broadcasts.collect(mailboxes, &mut changes.all, Some(session.id()), receipt);
    }

    /// Posts all invalidation messages for `changes` to their clients' IO threads. `receipt` delays the writer's reply
    /// until its last clone is dropped, and each message holds a clone until it has been sent.
    #[cold]
    pub fn post(
        &self,
        mailboxes: &Mailboxes,
        changes: &mut PendingInvalidations,
        receipt: Option<Arc<InvalidationReceipt>>,
    ) {
        let mut changes = std::mem::take(changes);
        let receipts: InvalidationReceipts = receipt.clone().map(|receipt| Arc::from([receipt]));
        for (client, thread, keys) in self.address(&changes, None) {
            let invalidation = InvalidationMessage::new(keys, None, receipts.clone());
            mailboxes.post(thread, IoThreadMessage::Invalidate { client, invalidation });
        }
        self.broadcasts.collect(mailboxes, &mut changes.all, None, receipt);
    }

    /// Builds the messages for clients that have read the changed keys. `no_loop` is the ID of the writing client, if
    /// it uses NOLOOP.
    fn address(&self, changes: &PendingInvalidations, no_loop: Option<u64>) -> Vec<AddressedInvalidation> {
        let clients = self.clients.read();
        let mut messages = Vec::new();
        // Entries for the same key are adjacent, so their clients can share one message.
        for of_key in changes.invalidated.chunk_by(|(_, a, _), (_, b, _)| Arc::ptr_eq(a, b)) {
            let mut message = None;
            for (client, key, by_client) in of_key {
                let is_own_change = no_loop == Some(*client) && *by_client;
                // Skip clients in BCAST mode. They are listed only for keys that they read before switching to it.
                if let Some(&(thread, false)) = clients.get(client).filter(|_| !is_own_change) {
                    let keys = message.get_or_insert_with(|| array([&**key].into_iter()));
                    messages.push((*client, thread, Some(keys.clone())));
                }
            }
        }
        if changes.flushed {
            messages.extend(clients.iter().map(|(&client, &(thread, _))| (client, thread, None)));
        }
        messages
    }
}

/// The recipient's client ID and thread, and the [keys](InvalidationMessage::keys) to invalidate.
type AddressedInvalidation = (u64, usize, Option<Arc<[u8]>>);

fn array<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    write_command(&mut bytes, keys);
    bytes.into()
}

/// Sends an invalidation to a tracking client or its REDIRECT target. The message lists only keys that the client has
/// read or has ACL permission to read.
pub fn give_invalidation(
    mailboxes: &Mailboxes,
    session: &mut Session,
    invalidation: &InvalidationMessage,
    out: &mut Vec<u8>,
) {
    let Some(options) = session.tracking() else { return };
    let null = if session.resp() == RespVersion::V3 { b"_\r\n".as_slice() } else { b"$-1\r\n" };
    let mut keys = invalidation.keys.clone();
    if let (Some(unread), Some(user)) = (&invalidation.unread, session.user())
        && session.is(SessionFlags::RESTRICTED)
    {
        let rules = user.rules();
        let readable: Vec<&[u8]> =
            unread.iter().map(|key| &**key).filter(|key| rules.may_read(key)).collect();
        if readable.is_empty() {
            return;
        }
        keys = Some(array(readable.into_iter()));
    }
    if let Some((target, thread)) = options.redirect {
        let keys = keys.unwrap_or_else(|| null.into());
        let origin = (session.id(), session.thread());
        mailboxes.post(
            thread,
            IoThreadMessage::Redirected {
                client: target,
                origin,
                keys,
                receipts: invalidation.receipts.clone(),
            },
        );
    } else if session.resp() == RespVersion::V3 {
        write_push(out, keys.as_deref().unwrap_or(null));
    }
}

fn write_push(out: &mut Vec<u8>, keys: &[u8]) {
    let mut reply = ReplyWriter::new(out, RespVersion::V3);
    reply.push(2);
    reply.bulk(b"invalidate");
    out.extend_from_slice(keys);
}

/// Writes an invalidation to a REDIRECT target. A RESP2 target receives it only in subscribed mode.
pub fn give_redirected(session: &Session, keys: &[u8], out: &mut Vec<u8>) {
    if session.resp() == RespVersion::V3 {
        write_push(out, keys);
    } else if session.is(SessionFlags::SUBSCRIBED) {
        let mut reply = ReplyWriter::new(out, RespVersion::V2);
        reply.array(3);
        reply.bulk(b"message");
        reply.bulk(b"__redis__:invalidate");
        out.extend_from_slice(keys);
    }
}

/// Records that a client's REDIRECT target has disconnected, and notifies the client.
pub fn redirect_broke(session: &mut Session, target: u64, out: &mut Vec<u8>) {
    if session.break_redirect(target) && session.resp() == RespVersion::V3 {
        let mut reply = ReplyWriter::new(out, RespVersion::V3);
        reply.push(2);
        reply.bulk(b"tracking-redir-broken");
        reply.integer(target as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalidations_need_resp3_or_a_subscription() {
        let mut session = Session::new(1, String::new(), String::new(), 0);
        let mut out = Vec::new();
        give_redirected(&session, b"*1\r\n$1\r\nk\r\n", &mut out);
        assert!(out.is_empty());
        session.subscribe(session::SubscriptionKind::Channels, b"c"[..].into(), &Arc::default());
        give_redirected(&session, b"*1\r\n$1\r\nk\r\n", &mut out);
        assert_eq!(out, b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\nk\r\n");
        out.clear();
        session.speak(RespVersion::V3);
        give_redirected(&session, b"*1\r\n$1\r\nk\r\n", &mut out);
        assert_eq!(out, b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n");
    }
}
