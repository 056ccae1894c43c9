//! The mailboxes of all IO threads.
//!
//! A sender addresses a client by its last known thread. If the connection has since moved, the message is routed to
//! its current thread. Messages to one client stay in order during a move.

use crate::PubSubDelivery;
use crate::receipt::{InvalidationReceipt, ReceiptNotifier};
use crate::{Conn, IoThreadMessage, Mailbox, Session};
use foldhash::{HashMap, HashSet};
use os::ShrinkIfSparse;
use parking_lot::{RwLock, RwLockWriteGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use threads::{ExclusiveProof, MAX_IO_THREADS};

pub struct Mailboxes {
    /// The mailboxes by thread index. Each is set when its thread starts.
    by_thread: [OnceLock<Arc<Mailbox>>; MAX_IO_THREADS],
    /// The number of active IO threads. The others are *parked*: asleep and without connections.
    in_use: AtomicUsize,
    /// Maps each moved client to its current thread. Write-locked during a move.
    moved: RwLock<HashMap<u64, usize>>,
    last_client_id: AtomicU64,
}

impl Default for Mailboxes {
    fn default() -> Mailboxes {
        Mailboxes {
            by_thread: [const { OnceLock::new() }; MAX_IO_THREADS],
            in_use: AtomicUsize::new(1),
            moved: RwLock::default(),
            last_client_id: AtomicU64::new(0),
        }
    }
}

impl ReceiptNotifier for Mailboxes {
    fn confirm(&self, thread: usize, client: u64) {
        self.post(thread, IoThreadMessage::Confirmed { client });
    }
}

impl Mailboxes {
    pub fn new_receipt(self: &Arc<Self>, session: &Session) -> Arc<InvalidationReceipt> {
        Arc::new(InvalidationReceipt { to: self.clone(), client: session.id, thread: session.thread })
    }

    /// Returns a client's receipt, creating one if needed. A receipt holds back the client's replies until the
    /// invalidation messages for its writes have been sent. Returns `None` for the master and the AOF, which get no
    /// replies.
    pub fn receipt_of(self: &Arc<Self>, session: &mut Session) -> Option<Arc<InvalidationReceipt>> {
        if session.must_obey() {
            return None;
        }
        let receipt = session.receipt().and_then(Weak::upgrade).unwrap_or_else(|| self.new_receipt(session));
        session.await_receipt(Arc::downgrade(&receipt));
        Some(receipt)
    }

    /// Sets the mailbox of a thread.
    ///
    /// Requires: called once per thread, in index order.
    pub fn open(&self, thread: usize, mailbox: Arc<Mailbox>) {
        assert!(self.by_thread[thread].set(mailbox).is_ok(), "called twice");
    }

    pub fn set_in_use(&self, _: ExclusiveProof<'_>, threads: usize) {
        self.in_use.store(threads, Ordering::Relaxed);
    }

    pub fn next_client_id(&self) -> u64 {
        self.last_client_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn post(&self, thread: usize, mail: IoThreadMessage) {
        let Some(client) = mail.client() else { return self.post_to(thread, mail) };
        let moved = self.moved.read();
        self.post_to(moved.get(&client).copied().unwrap_or(thread), mail);
    }

    fn post_to(&self, thread: usize, mail: IoThreadMessage) {
        if let Some(mailbox) = self.by_thread[thread].get() {
            mailbox.post(mail);
        }
    }

    /// Sends a message to all active threads. `IoThreadMessage::ReleaseMemory` also goes to parked threads.
    pub fn post_all(&self, mail: impl Fn() -> IoThreadMessage) {
        let _no_moves = self.moved.read();
        let in_use = self.in_use.load(Ordering::Relaxed);
        for (thread, mailbox) in self.by_thread.iter().map_while(OnceLock::get).enumerate() {
            let mail = mail();
            if thread >= in_use && !matches!(mail, IoThreadMessage::ReleaseMemory(_)) {
                break;
            }
            mailbox.post(mail);
        }
    }

    /// Wakes all active threads, so that they recheck their waiting clients.
    pub fn wake_all(&self) {
        for thread in 0..self.in_use.load(Ordering::Relaxed) {
            self.post_to(thread, IoThreadMessage::Wake);
        }
    }

    /// Posts published messages to the threads of their subscribers.
    ///
    /// Requires: no connection has changed threads since `deliveries` was built. A move takes every IO thread's lock in
    /// the
    /// [`IoThreadGate`](crate::IoThreadGate), so holding any one of those locks ensures this.
    pub fn deliver(&self, deliveries: Vec<PubSubDelivery>) {
        for delivery in deliveries {
            self.post_to(
                delivery.thread,
                IoThreadMessage::Deliver { delivery: Box::new(delivery), served: Vec::new() },
            );
        }
    }

    /// Like [`Mailboxes::deliver`], for a caller that holds no `IoThreadGate` lock. `address` builds the deliveries, and no
    /// connection can move while it runs.
    pub fn address_and_deliver(&self, address: impl FnOnce(&mut Vec<PubSubDelivery>)) {
        let _no_moves = self.moved.read();
        let mut deliveries = Vec::new();
        address(&mut deliveries);
        self.deliver(deliveries);
    }

    /// Appends to `out` the client's Pub/Sub messages that are still in its thread's mailbox, and marks them as
    /// delivered to this client.
    pub fn deliver_posted(&self, session: &mut Session, out: &mut Vec<u8>) {
        let Some(mailbox) = self.by_thread[session.thread].get() else { return };
        mailbox.inspect(|mail| {
            if let IoThreadMessage::Deliver { delivery, served } = mail
                && delivery.clients.contains(&session.id)
                && !served.contains(&session.id)
            {
                delivery.give(session, out);
                session.ticket.add(delivery.ticket);
                served.push(session.id);
            }
        });
    }

    /// Removes the new connections from the mailbox of a thread that is busy.
    pub fn take_connections(&self, thread: usize, mut take: impl FnMut(Box<Conn>)) {
        let Some(mailbox) = self.by_thread[thread].get() else { return };
        for mail in mailbox.take_where(|mail| matches!(mail, IoThreadMessage::Connection(_))) {
            if let IoThreadMessage::Connection(conn) = mail {
                take(conn);
            }
        }
    }

    /// Starts moving connections away from thread `from`. Posting to any client blocks until the returned guard is
    /// dropped.
    ///
    /// Requires: called by thread `from`, between batches.
    pub fn begin_moves<'a>(&'a self, _: ExclusiveProof<'_>, from: usize) -> ConnectionMoveGuard<'a> {
        let moved = self.moved.write();
        let source = self.by_thread[from].get().expect("the thread was started");
        let mut staying = HashSet::default();
        source.inspect(|mail| match mail {
            // Keep these clients on this thread. `Kill` and `Unblock` may have been sent to all threads, so forwarding
            // them could deliver them twice.
            IoThreadMessage::Kill { client }
            | IoThreadMessage::Unblock { client, .. }
            | IoThreadMessage::Arrived { client } => {
                staying.insert(*client);
            }
            IoThreadMessage::ShardChannelGone { clients, .. } => staying.extend(clients.iter()),
            _ => {}
        });
        ConnectionMoveGuard { mailboxes: self, source, moved, staying, targets: HashMap::default() }
    }

    /// Removes the routing entry of a connection that is being closed.
    pub fn forget(&self, conn: &Conn) {
        if conn.has_moved {
            let mut moved = self.moved.write();
            moved.remove(&conn.session.id);
            moved.shrink_if_sparse();
        }
    }
}

/// A guard for moving connections away from one thread. Dropping it forwards their unread messages.
pub struct ConnectionMoveGuard<'a> {
    mailboxes: &'a Mailboxes,
    source: &'a Mailbox,
    moved: RwLockWriteGuard<'a, HashMap<u64, usize>>,
    /// Clients that cannot move, because they have an unread message that cannot be forwarded.
    staying: HashSet<u64>,
    /// The destination thread of each client that is being moved.
    targets: HashMap<u64, usize>,
}

impl ConnectionMoveGuard<'_> {
    /// Whether a connection can be moved now.
    pub fn allows(&self, conn: &Conn) -> bool {
        conn.is_movable() && !self.staying.contains(&conn.session.id)
    }

    /// Assigns a connection to thread `to`, and notifies that thread.
    pub fn assign(&mut self, conn: &mut Conn, to: usize) {
        let client = conn.session.id;
        conn.session.thread = to;
        conn.has_moved = true;
        self.moved.insert(client, to);
        self.targets.insert(client, to);
        self.mailboxes.post_to(to, IoThreadMessage::Arrived { client });
    }

    /// Splits a Pub/Sub delivery, and forwards the moving subscribers' share to their new threads.
    fn divide(&self, delivery: &mut PubSubDelivery, served: &[u64]) {
        let mut by_thread: BTreeMap<usize, Vec<u64>> = BTreeMap::new();
        for &client in delivery.clients.iter() {
            let thread = self.targets.get(&client).copied().unwrap_or(delivery.thread);
            by_thread.entry(thread).or_default().push(client);
        }
        delivery.clients = Arc::new(by_thread.remove(&delivery.thread).unwrap_or_default());
        for (thread, clients) in by_thread {
            let delivery =
                Box::new(PubSubDelivery { thread, clients: Arc::new(clients), ..delivery.clone() });
            self.mailboxes.post_to(thread, IoThreadMessage::Deliver { delivery, served: served.to_vec() });
        }
    }
}

impl Drop for ConnectionMoveGuard<'_> {
    fn drop(&mut self) {
        let mut unread = Vec::new();
        let mut kept = Vec::new();
        self.source.take(&mut unread);
        for mut mail in unread {
            if let IoThreadMessage::Deliver { delivery, served } = &mut mail {
                self.divide(delivery, served);
            }
            match mail.client().and_then(|client| self.targets.get(&client)) {
                Some(&to) => self.mailboxes.post_to(to, mail),
                None => kept.push(mail),
            }
        }
        self.source.put_back(kept);
    }
}
