//! Handles the messages in an IO thread's mailbox.
//!
//! A client-side caching invalidation carries *receipts*. Dropping them signals that the invalidation was sent, which
//! releases the reply to the client whose write caused it.

use super::guard::BatchGuard;
use super::io_thread::PostedReply;
use super::reassign::ReassignmentPlan;
use super::{ConnectionClosed, IoThread, limits, uncommitted};
use node::ServiceLevel;
use os::ShrinkIfSparse;
use session::{
    CommitTicket, Conn, InvalidationReceipts, IoThreadMessage, OutputBuffer, Session, SessionFlags,
};
use std::sync::atomic::Ordering::Relaxed;
use store::shard_channel_gone;

impl IoThread {
    /// Drains the mailbox and handles its messages, using `mail` as a scratch buffer.
    pub(super) fn read_mail(&mut self, guard: &mut BatchGuard<'_>, mail: &mut Vec<IoThreadMessage>) {
        self.mailbox.take(mail);
        let settings = &guard.batch.settings;
        let mut plain_left = settings.max_new_connections_per_cycle;
        let mut tls_left = settings.max_new_tls_connections_per_cycle;
        let mut later = Vec::new();
        // Dropping a receipt confirms delivery, so keep the receipts until their messages have been flushed.
        let mut receipts = Vec::new();
        for message in mail.drain(..) {
            if let IoThreadMessage::Connection(conn) = &message {
                let left = if conn.session().is(SessionFlags::TLS) { &mut tls_left } else { &mut plain_left };
                if *left == 0 {
                    later.push(message);
                    continue;
                }
                *left -= 1;
            }
            self.handle(guard, message, &mut receipts);
        }
        mail.shrink_if_sparse();
        if !later.is_empty() {
            self.mailbox.put_back(later);
        }
        self.flush_deferred(guard);
        drop(receipts);
        self.processor.memory.enforce(guard);
    }

    /// Reads the mailbox before the batch ends if replies are waiting for invalidation messages. This lets
    /// invalidations for this thread's own clients go out in the same batch.
    #[inline]
    pub(super) fn send_own_invalidations(
        &mut self,
        guard: &mut BatchGuard<'_>,
        mail: &mut Vec<IoThreadMessage>,
    ) {
        /// The length of the longest chain of messages that trigger one another: `Broadcast`, `Invalidate`,
        /// `Redirected`, `Confirmed`.
        const STEPS: usize = 4;
        if self.processor.outbox.take_awaits_mail() {
            for _ in 0..STEPS {
                self.read_mail(guard, mail);
            }
        }
    }

    fn handle(
        &mut self,
        guard: &mut BatchGuard<'_>,
        message: IoThreadMessage,
        receipts: &mut Vec<InvalidationReceipts>,
    ) {
        match message {
            IoThreadMessage::Connection(conn) => self.open(guard, conn),
            IoThreadMessage::Reassign(order) => self.plan = ReassignmentPlan::new(guard, order),
            IoThreadMessage::Wake | IoThreadMessage::Barrier(_) => {}
            IoThreadMessage::Arrived { client } => self.adopt(guard, client),
            IoThreadMessage::Deliver { delivery, served } => {
                for &client in delivery.clients.iter().filter(|client| !served.contains(client)) {
                    self.push_to_output(guard, client, delivery.ticket, |session, output| {
                        delivery.share(session, output)
                    });
                }
            }
            IoThreadMessage::ShardChannelGone { name, clients } => {
                for &client in clients.iter() {
                    self.push(guard, client, |session, out| shard_channel_gone(session, &name, out));
                }
            }
            IoThreadMessage::Invalidate { client, invalidation } => {
                let server = guard.server;
                let ticket = server.data.commits().ticket_for_reader(server.data.log());
                self.push_to_output(guard, client, ticket, |session, output| {
                    let out = output.for_appending();
                    store::give_invalidation(&server.mailboxes, session, &invalidation, out)
                });
                self.keep_receipts(ticket, invalidation.receipts, receipts);
            }
            IoThreadMessage::Redirected { client, origin: (origin, thread), keys, receipts: of_message } => {
                let ticket = guard.server.data.commits().ticket_for_reader(guard.server.data.log());
                self.keep_receipts(ticket, of_message, receipts);
                if guard.state().token_of(client).is_none() {
                    guard
                        .server
                        .mailboxes
                        .post(thread, IoThreadMessage::RedirectBroke { client: origin, target: client });
                }
                self.push_to_output(guard, client, ticket, |session, output| {
                    store::give_redirected(session, &keys, output.for_appending())
                });
            }
            IoThreadMessage::Broadcast => {
                guard.server.data.tracking().broadcast(&guard.server.mailboxes, self.index)
            }
            IoThreadMessage::AwaitReceipt { client, receipt } => {
                if let Some(conn) = guard.state().get_mut(client) {
                    conn.session_mut().await_receipt(receipt);
                }
            }
            IoThreadMessage::Confirmed { client } => {
                if let Some(token) = guard.state().token_of(client) {
                    self.release(guard, token);
                }
            }
            IoThreadMessage::RedirectBroke { client, target } => {
                self.push(guard, client, |session, out| store::redirect_broke(session, target, out));
            }
            IoThreadMessage::Monitored { client, bytes } => self.push(guard, client, |session, out| {
                if session.is(SessionFlags::MONITOR) {
                    out.extend_from_slice(&bytes);
                }
            }),
            IoThreadMessage::Acknowledge { client, bytes } => {
                if let Some(conn) = guard.state().get_mut(client) {
                    conn.shared_link().inspect(|link| link.expect_input());
                    self.processor.input.unread.insert(conn.token());
                }
                self.push(guard, client, |_, out| out.extend_from_slice(&bytes))
            }
            IoThreadMessage::Unblock { client, reply, write_offset, ticket } => {
                if let Some(token) = guard.state().token_of(client) {
                    self.resume(guard, token, Some(PostedReply { bytes: &reply, write_offset, ticket }));
                }
            }
            IoThreadMessage::KeyReady { db, key, only } => {
                self.processor.executor.serve_key(&guard.batch, db, key, only)
            }
            IoThreadMessage::Kill { client } => {
                if let Some(token) = guard.state().token_of(client) {
                    self.work_on(guard, token, |_, _, _| Err(ConnectionClosed));
                }
            }
            IoThreadMessage::LogMoved => {
                guard.feed_replicas(&self.processor.executor.stats);
                self.flush_held(guard);
                let server = guard.server;
                if let Some(cluster) = &server.cluster {
                    cluster.publish_committed();
                }
                if self.index == 0
                    && let Some(bytes) = server.replication.owed_acknowledgement()
                {
                    self.push(guard, server.replication.link(), |_, out| out.extend_from_slice(&bytes));
                }
            }
            IoThreadMessage::ServedBesideScript => self.revisit_all(guard),
            IoThreadMessage::Sweep => self.sweep(guard),
            IoThreadMessage::ReleaseMemory(_purge) => os::memory::release_free_pages(),
        }
    }

    /// Keeps an invalidation's receipts until the message is flushed. If the message must wait for replicas to
    /// acknowledge a write (`ticket`), the outbox keeps them. Otherwise they go into `now`, which the caller drops
    /// after draining the mailbox.
    fn keep_receipts(
        &mut self,
        ticket: CommitTicket,
        receipts: InvalidationReceipts,
        now: &mut Vec<InvalidationReceipts>,
    ) {
        if ticket.is_none() {
            now.push(receipts)
        } else {
            self.processor.outbox.commits.keep_receipts(ticket, receipts)
        }
    }

    /// Resumes a client that was waiting for the invalidations caused by its writes to be sent. Does nothing if the
    /// client must keep waiting.
    fn release(&mut self, guard: &mut BatchGuard<'_>, token: usize) {
        self.work_on(guard, token, |processor, guard, conn| {
            if guard.holds_for_receipt(conn) {
                return Ok(());
            }
            conn.session_mut().forget_receipt();
            if conn.is_interrupted() {
                processor.input.unread.insert(token);
            }
            processor.flush(guard, conn)
        });
    }

    /// Appends unsolicited output for a client. It is sent after the mailbox has been drained.
    fn push(
        &mut self,
        guard: &mut BatchGuard<'_>,
        client: u64,
        append: impl FnOnce(&mut Session, &mut Vec<u8>),
    ) {
        self.push_to_output(guard, client, CommitTicket::default(), |session, output| {
            append(session, output.for_appending())
        });
    }

    /// Appends unsolicited output for a client, and holds it back until the replicas have acknowledged the writes up to
    /// `ticket`. Unlike with [`IoThread::push`], `append` can add reference-counted strings without copying them.
    fn push_to_output(
        &mut self,
        guard: &mut BatchGuard<'_>,
        client: u64,
        ticket: CommitTicket,
        append: impl FnOnce(&mut Session, &mut OutputBuffer),
    ) {
        let Some(token) = guard.state().token_of(client) else { return };
        let Some(mut conn) = guard.state().take(token) else { return };
        self.processor.outbox.push(guard, &mut conn, ticket, append);
        self.put_back(guard, conn, Ok(()));
    }

    /// Rechecks all connections after another processor served them during a slow script.
    fn revisit_all(&mut self, guard: &mut BatchGuard<'_>) {
        let tokens: Vec<usize> = guard.state().iter().map(|conn| conn.token()).collect();
        for token in tokens {
            self.revisit(guard, token);
        }
    }

    /// Resumes reading and writing on a connection that another processor has served.
    pub(super) fn revisit(&mut self, guard: &mut BatchGuard<'_>, token: usize) {
        self.processor.input.unread.insert(token);
        self.work_on(guard, token, |processor, guard, conn| match conn.is_sent() && conn.is_waiting() {
            true => Ok(()),
            false => processor.flush(guard, conn),
        });
    }

    /// Disconnects clients that have been idle or over their soft output limit for too long. Also disconnects waiting
    /// clients if this node has [stopped serving](ServiceLevel::Gone) after an AOF failure, or has lost its group. Updates
    /// the memory accounting for the remaining clients.
    fn sweep(&mut self, guard: &mut BatchGuard<'_>) {
        let server = guard.server;
        let now_ms = guard.batch.real_ms;
        let is_full = server.stats.connected.load(Relaxed) >= guard.batch.settings.maxclients as i64;
        self.processor.meter.report_usage();
        let is_gone = guard.batch.service == ServiceLevel::Gone || server.is_lone_master();
        let must_leave = |conn: &Conn| is_gone && is_waiting_on_node(conn);
        let is_down = guard.batch.routing.as_ref().is_some_and(|routing| !routing.state_ok);
        // Unless reads wait, the cluster state alone is no reason to give up: the replicas may be about to answer.
        let commits = server.data.commits();
        let gives_up_commits = is_down && (commits.holds_reads() || commits.lacks_replicas());
        let mut to_check = Vec::new();
        let mut active = 0;
        for (token, conn) in guard.cell.iter_mut().flat_map(|state| state.iter_mut()) {
            if conn.session().is(SessionFlags::LIMITED) {
                self.processor.memory.note_user(conn.session());
            }
            limits::shrink_if_idle(conn, now_ms);
            conn.age_work();
            active += u64::from(now_ms - conn.session().last_used_ms() < 1000);
            if !conn.output().is_empty()
                || must_leave(conn)
                || limits::has_timed_out(&guard.batch, conn, is_full)
            {
                to_check.push(token);
            }
        }
        for token in to_check {
            if guard.state().get(token).is_some_and(|conn| conn.session().receipt().is_some()) {
                // Recheck whether the client must still wait for its invalidations: the wait is waived during a slow
                // script.
                self.release(guard, token);
            }
            self.work_on(guard, token, |processor, guard, conn| {
                if must_leave(conn) || limits::has_timed_out(&guard.batch, conn, is_full) {
                    // Force the close, or a half-closed connection would stay open until its held replies were sent.
                    if conn.peer_closed() {
                        conn.close_asap();
                    }
                    return Err(ConnectionClosed);
                }
                processor.outbox.commits.release(server.data.commits(), conn, &mut Vec::new());
                if gives_up_commits && !conn.uncommitted().is_empty() {
                    uncommitted::give_up(server.data.commits(), conn);
                    processor.flush(guard, conn)?;
                }
                if limits::is_over_limit(&guard.batch, conn) {
                    return Err(limits::close_for_output(&guard.batch, &processor.executor.stats, conn));
                }
                Ok(())
            });
        }
        guard.state().shrink();
        self.processor.executor.stats.active_clients.set(active);
        // Other threads may have moved connections to or from this one.
        self.processor.executor.stats.clients.set(guard.state().len() as u64);
        self.processor.shrink(!guard.state().is_empty());
        server.client_memory.count_all(guard.index, guard.state(), now_ms);
        self.processor.memory.enforce(guard);
    }
}

/// Whether a client is waiting for a reply or for Pub/Sub messages, and so would not notice that this node has [stopped
/// serving](ServiceLevel::Gone).
fn is_waiting_on_node(conn: &Conn) -> bool {
    const SERVERS: SessionFlags =
        SessionFlags::SENTINEL.union(SessionFlags::MASTER).union(SessionFlags::REPLICA);
    let waits = conn.is_held() || conn.is_waiting() || conn.session().is(SessionFlags::SUBSCRIBED);
    waits && !conn.session().is_any(SERVERS)
}
