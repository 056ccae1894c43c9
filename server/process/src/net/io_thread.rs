//! The event loop of an IO thread. Each iteration polls the sockets, handles *mail* (messages from other threads), runs
//! a *batch* of commands, and sends the replies.

use super::guard::BatchGuard;
use super::outbox::OutboxPhase;
use super::processor::RequestProcessor;
use super::reassign::ReassignmentPlan;
use super::waits::{self, WaitConditionChecker, WaitingClients};
use super::{ConnectionClosed, busy_server, input, limits};
use mio::event::Event;
use mio::{Events, Interest, Poll, Token, Waker};
use node::Server;
use os::clock;
use protocol::link::CloseKind;
use session::{CommitTicket, Conn, IoThreadMessage, Mailbox, SessionFlags, WaitCondition};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::sync::set_io_thread_index;

const WAKER: Token = Token(usize::MAX);

pub(super) struct IoThread {
    pub(super) index: usize,
    pub(super) poll: Poll,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) processor: RequestProcessor,
    pub(super) waits: WaitingClients,
    /// A pending plan to move connections to other threads, carried out between batches.
    pub(super) plan: Option<ReassignmentPlan>,
}

/// A reply for a waiting client, produced by another thread or by another client's command.
pub(super) struct PostedReply<'a> {
    pub bytes: &'a [u8],
    /// The write log offset just after the client's command, if that command wrote anything.
    pub write_offset: Option<u64>,
    pub ticket: CommitTicket,
}

impl IoThread {
    pub(super) fn new(server: Arc<Server>, index: usize) -> io::Result<IoThread> {
        let poll = Poll::new()?;
        let mailbox = Arc::new(Mailbox::new(Waker::new(poll.registry(), WAKER)?));
        let processor = RequestProcessor::new(server);
        let waits = WaitingClients::default();
        Ok(IoThread { index, poll, mailbox, processor, waits, plan: None })
    }

    /// Runs the thread until the process ends.
    pub(super) fn run(mut self) -> io::Result<()> {
        let server = self.processor.executor.server.clone();
        let mut events = Events::with_capacity(1024);
        let mut mail = Vec::new();
        set_io_thread_index(self.index);
        os::memory::use_own_counter();
        os::memory::keep_spare_blocks();
        loop {
            server.stalls.end_work(self.index);
            let has_mail = match self.wait_for_events(&mut events) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            server.stalls.begin_work(self.index);
            let mut guard = BatchGuard::begin(&server, self.index);
            if self.index >= server.gate.threads() {
                self.read_mail_while_parked(&guard, &mut mail);
                continue;
            }
            let log_end = server.data.log().end();
            let began = self.processor.executor.start_batch();
            self.processor.meter.start_batch(began, server.gate.threads());
            self.processor.outbox.phase = OutboxPhase::Serving;
            // Handle mail before new commands: a client may already know of an event reported in the mail, and expect
            // its next command to see the effect.
            if has_mail {
                self.read_mail(&mut guard, &mut mail);
            }
            self.run_batch(&mut guard, &events, &mut mail, log_end);
            if guard.batch.settings.io_threads.is_auto {
                self.processor.executor.stats.busy_nanos.add(began.elapsed().as_nanos() as u64);
            }
            if !self.processor.leaving.is_empty() {
                self.move_to_first_thread(&mut guard);
            }
            if self.plan.is_some() {
                self.reassign(&mut guard);
            }
        }
    }

    /// Waits until there is something to do. Returns whether there is mail.
    fn wait_for_events(&mut self, events: &mut Events) -> io::Result<bool> {
        let timeout =
            match self.processor.input.unread.is_empty() && self.processor.outbox.unwritten().is_empty() {
                true => self.waits.next_check_ms().map(Duration::from_millis),
                false => Some(Duration::ZERO),
            };
        if let Some(offset) = self.processor.outbox.first_of_several_held()
            && timeout != Some(Duration::ZERO)
        {
            self.processor.executor.server.disk.aof().pause_for_sync(offset);
        }
        self.mailbox.wait(|may_sleep| {
            self.poll.poll(events, if may_sleep { timeout } else { Some(Duration::ZERO) })?;
            Ok(events.iter().any(|event| event.token() == WAKER))
        })
    }

    /// Runs a batch of commands, then sends the deferred output. `log_end` is the write log offset before the batch.
    fn run_batch(
        &mut self,
        guard: &mut BatchGuard<'_>,
        events: &Events,
        mail: &mut Vec<IoThreadMessage>,
        log_end: u64,
    ) {
        // If several sockets are ready, collect their replies and send them at the end of the batch. Do not do this
        // under `maxmemory-clients`: a buffered reply could get its client evicted.
        if guard.batch.settings.client_memory_limit_bytes == 0
            && events.iter().filter(|event| event.token() != WAKER).nth(1).is_some()
        {
            self.processor.outbox.phase = OutboxPhase::Collecting;
        }
        // Long replies are written one part per batch. Record the unfinished ones now, so that a reply that starts in
        // this batch does not also get its second part.
        let unwritten = self.processor.outbox.unwritten();
        let unwritten = (!unwritten.is_empty()).then(|| unwritten.clone());
        self.serve_sockets(guard, events);
        if !self.waits.is_empty() {
            self.resume_due(guard);
        }
        self.send_own_invalidations(guard, mail);
        self.processor.meter.end_batch(self.processor.executor.end_batch());
        self.processor.executor.help_expiry(&guard.batch);
        self.processor.outbox.end_batch(guard, guard.server.data.log().end() != log_end);
        self.flush_deferred(guard);
        // Continue long replies last, so that they do not delay short ones.
        for token in unwritten.into_iter().flatten() {
            self.processor.outbox.allow_next_part(token);
            self.flush(guard, token);
        }
        self.flush_held(guard);
        if !self.processor.outbox.commits.is_idle() {
            self.flush_committed(guard);
        }
    }

    /// Sends the replies whose writes are committed, meaning that they have reached the awaited replicas. When another
    /// thread commits more writes, it wakes this thread by mail.
    #[inline(never)]
    fn flush_committed(&mut self, guard: &mut BatchGuard<'_>) {
        let commits = guard.server.data.commits();
        let (tokens, receipts) = self.processor.outbox.commits.take_due(commits);
        for token in tokens {
            self.flush(guard, token);
        }
        drop(receipts);
        self.processor.outbox.commits.count(commits);
        self.flush_held(guard);
    }

    /// Serves the connections that have an event, or data left from the last batch.
    fn serve_sockets(&mut self, guard: &mut BatchGuard<'_>, events: &Events) {
        let mut unread = std::mem::take(&mut self.processor.input.unread);
        let link = match guard.server.replication.link() {
            0 => None,
            client => guard.state().token_of(client),
        };
        let behind_since = link.and_then(|link| {
            let own = guard.state().get(link).map(poll_token);
            let ready = events.iter().find(|event| Some(event.token()) == own).map(Readiness::from);
            let has_unread = unread.remove(&link);
            self.serve_link(guard, link, ready, has_unread);
            self.processor.input.unread.contains(&link).then(clock::monotonic)
        });
        while let Some(token) = unread.pop_first() {
            self.serve(guard, token, Readiness::READABLE);
        }
        for event in events.iter().filter(|event| event.token() != WAKER && Some(table_token(event)) != link)
        {
            self.serve_event(guard, event);
        }
        if let Some((link, since)) = link.zip(behind_since) {
            self.catch_up(guard, link, since.elapsed());
        }
    }

    /// Ignores the event if its connection has left since the poll. Another connection may have its token by now.
    #[inline]
    fn serve_event(&mut self, guard: &mut BatchGuard<'_>, event: &Event) {
        let token = table_token(event);
        if guard.state().get(token).is_some_and(|conn| poll_token(conn) == event.token()) {
            self.serve(guard, token, Readiness::from(event));
        }
    }

    pub(super) fn serve(&mut self, guard: &mut BatchGuard<'_>, token: usize, ready: Readiness) {
        self.work_on(guard, token, |processor, guard, conn| {
            if ready.closed {
                conn.note_peer_closed(None);
            }
            if guard.limits_user_of(conn) && !processor.meter.may_serve(conn) {
                return if limits::is_abandoned(conn, guard.batch.real_ms) {
                    Err(ConnectionClosed)
                } else {
                    Ok(())
                };
            }
            // The link to the master keeps its unsent output elsewhere.
            if ready.writable && (!conn.is_sent() || conn.is_master()) {
                processor.flush(guard, conn)?;
            }
            if ready.writable && conn.feed().is_some() {
                guard.feed_replicas(&processor.executor.stats);
            }
            if ready.readable && !processor.input.unread.contains(&token) || ready.closed {
                processor.read_and_run(guard, conn)?;
            }
            Ok(())
        });
        self.processor.memory.enforce(guard);
    }

    /// Sends as much of a connection's output as is currently allowed.
    pub(super) fn flush(&mut self, guard: &mut BatchGuard<'_>, token: usize) {
        self.work_on(guard, token, |processor, guard, conn| processor.flush(guard, conn));
    }

    /// Sends output that was deferred until the batch ended or the mailbox was drained.
    #[inline]
    pub(super) fn flush_deferred(&mut self, guard: &mut BatchGuard<'_>) {
        for token in self.processor.outbox.take_deferred() {
            self.flush(guard, token);
        }
    }

    /// Sends the held-back replies whose writes have reached the AOF. The `aof` thread wakes this thread when more can
    /// be sent.
    #[inline]
    pub(super) fn flush_held(&mut self, guard: &mut BatchGuard<'_>) {
        while self.processor.outbox.has_held() {
            for token in self.processor.outbox.take_held() {
                self.flush(guard, token);
            }
            if self.processor.outbox.has_held()
                && self.processor.outbox.await_disk(guard.server.disk.aof().replies())
            {
                return;
            }
        }
    }

    /// Resumes the clients whose wait is over, except those that get their reply by mail.
    fn resume_due(&mut self, guard: &mut BatchGuard<'_>) {
        let server = guard.server;
        let now_ms = clock::steady_ms();
        let mut check = WaitConditionChecker::new(server, now_ms);
        for token in self.waits.to_poll(&server.data) {
            if guard.state().get(token).is_some_and(|conn| check.is_over(conn)) {
                self.resume(guard, token, None);
            }
        }
        while let Some(client) = self.waits.pop_timeout(now_ms) {
            if let Some(conn) = guard.state().get_mut(client)
                && waits::times_out(&server.data, &self.processor.executor.stats, conn)
            {
                let token = conn.token();
                self.resume(guard, token, None);
            }
        }
        let batch_ms = guard.batch.real_ms;
        self.waits.delayed.begin_round();
        while let Some(client) = self.waits.delayed.pop() {
            if let Some(conn) = guard.state().get_mut(client)
                && matches!(conn.wait(), Some(WaitCondition::Delayed))
            {
                conn.note_use(batch_ms);
                let token = conn.token();
                self.resume(guard, token, None);
            }
        }
    }

    /// Resumes a waiting client: sends its reply, and runs the commands that arrived in the meantime.
    pub(super) fn resume(
        &mut self,
        guard: &mut BatchGuard<'_>,
        token: usize,
        posted: Option<PostedReply<'_>>,
    ) {
        let Some(mut conn) = guard.state().take(token) else { return };
        let was_suspended = input::is_suspended(&conn);
        let waiter = conn.session().blocked().cloned();
        let Some(waiting) = self.waits.end(&guard.server.stats, &mut conn) else {
            return guard.state().put(conn);
        };
        let processor = &mut self.processor;
        let session = conn.session_mut();
        let wait = waiting.wait;
        processor.meter.work_for(session);
        let replies = &mut processor.outbox.replies;
        match posted {
            Some(PostedReply { bytes, write_offset, ticket }) => {
                session.await_commit(ticket);
                replies.bytes.extend_from_slice(bytes);
                session.note_write(write_offset);
            }
            None => waits::write_reply(
                &guard.server.replication,
                &guard.batch,
                &waiting,
                session.resp(),
                &mut replies.bytes,
            ),
        }
        drop(waiting);
        if matches!(wait, WaitCondition::Keys) {
            session.count_command();
        }
        if let Some(waiter) = waiter {
            processor.executor.record_unblocked(&guard.batch, &waiter, replies.bytes.len());
        }
        replies.show_keys = matches!(
            wait,
            WaitCondition::Keys | WaitCondition::HandedOver | WaitCondition::Search | WaitCondition::Indexing
        );
        if wait.is_inside_command() {
            session.end_command(&mut replies.bytes, 0);
        }
        if matches!(wait, WaitCondition::HandedOver) {
            // A background thread, such as a slot import, had taken over this connection and is done. Close the
            // connection to tell the peer that the session has ended.
            session.close_after_reply();
        }
        guard.batch.update_pauses(guard.server);
        // Send pending output first, before new commands can use up the user's rate limit.
        let result = if conn.is_sent() { Ok(()) } else { processor.send_replies(guard, &mut conn) };
        let result = result.and_then(|()| processor.run_kept_input(guard, &mut conn));
        self.put_back(guard, conn, result);
        if was_suspended {
            // Read now: no new event will report the data that arrived while reading was suspended.
            self.serve(guard, token, Readiness::READABLE);
        }
    }

    /// Runs `work` on a connection if it is still open. Closes the connection if `work` fails.
    #[inline(always)]
    pub(super) fn work_on(
        &mut self,
        guard: &mut BatchGuard<'_>,
        token: usize,
        work: impl FnOnce(&mut RequestProcessor, &mut BatchGuard<'_>, &mut Conn) -> Result<(), ConnectionClosed>,
    ) {
        let Some(mut conn) = guard.state().take(token) else { return };
        self.processor.meter.work_for(conn.session());
        let result = work(&mut self.processor, guard, &mut conn);
        self.put_back(guard, conn, result);
    }

    /// Returns a served connection to the thread's table, or closes it.
    pub(super) fn put_back(
        &mut self,
        guard: &mut BatchGuard<'_>,
        mut conn: Box<Conn>,
        result: Result<(), ConnectionClosed>,
    ) {
        if guard.cell.is_none() {
            busy_server::serve_until_script_ends(&mut self.processor, guard, &mut conn, result.is_ok());
        }
        if guard.limits_user_of(&conn) {
            self.processor.meter.report_usage();
        }
        if conn.is_closing() || result.is_err() && conn.prepare_close() && !self.lingers(&mut conn) {
            return self.close(guard, conn);
        }
        debug_assert!(self.processor.outbox.replies.bytes.is_empty(), "replies are left for another client");
        self.processor.memory.count(guard, &mut conn);
        self.waits.watch(&guard.server.stats, &mut conn);
        guard.state().put(conn);
    }

    /// Returns whether to keep a half-closed connection open, because its replies are waiting for the AOF or for
    /// replicas. A peer such as `printf … | nc` closes its sending side but still reads.
    #[cold]
    fn lingers(&self, conn: &mut Conn) -> bool {
        let is_sound =
            conn.peer_closed() && !conn.is_waiting() && self.processor.outbox.replies.bytes.is_empty();
        let lingers = is_sound && conn.end() == CloseKind::Closed && conn.is_held() && !conn.is_master();
        if lingers {
            conn.session_mut().close_after_reply();
        }
        lingers
    }

    /// Begins to serve a new connection.
    pub(super) fn open(&mut self, guard: &mut BatchGuard<'_>, mut conn: Box<Conn>) {
        conn.session_mut().start_on(self.index);
        // Refresh the permissions: the ACL rules may have changed since the connection was accepted.
        conn.session_mut().refresh_permissions(&guard.server.acl);
        guard.state().reserve(&mut conn);
        self.processor.executor.stats.clients.set(guard.state().len() as u64);
        if self.watch_socket(&mut conn).is_err() {
            return self.close(guard, conn);
        }
        self.processor.executor.stats.connections.add(1);
        // Schedule a read if input may already be buffered, because only data still in the socket triggers an event.
        if !conn.input().is_empty() || conn.is_interrupted() || conn.session().is(SessionFlags::TLS) {
            self.processor.input.unread.insert(conn.token());
        }
        self.put_back(guard, conn, Ok(()));
    }

    /// Registers a connection's socket with the poller. A socket that is already ready triggers an event.
    pub(super) fn watch_socket(&self, conn: &mut Conn) -> io::Result<()> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        let token = poll_token(conn);
        self.poll.registry().register(conn.source(), token, interest)
    }

    /// Closes a connection and unregisters it from all subsystems.
    #[inline(never)]
    fn close(&mut self, guard: &mut BatchGuard<'_>, mut owned: Box<Conn>) {
        let server = guard.server;
        let conn = &mut *owned;
        self.processor.outbox.close(guard, &mut self.processor.meter, conn);
        let _ = self.poll.registry().deregister(conn.source());
        guard.state().release(conn);
        self.processor.executor.stats.clients.set(guard.state().len() as u64);
        server.data.forget_waiter(conn.session_mut());
        if self
            .waits
            .end(&server.stats, conn)
            .is_some_and(|waiting| matches!(waiting.wait, WaitCondition::HandedOver))
        {
            // The thread that took over this client holds a duplicate of the socket. Shut the socket down to stop that
            // thread too.
            conn.socket().shutdown();
        }
        server.stats.connected.fetch_sub(1, Ordering::Relaxed);
        server.data.forget_client(conn.session_mut());
        server.monitors.remove(conn.session_mut());
        server.client_memory.forget(conn.session().thread(), conn);
        server.mailboxes.forget(conn);
        server.replication.connection_ended(conn);
        if conn.feed().is_some() {
            // A replica's connection keeps its unsent part of the write log alive, so drop it before trimming the log.
            drop(owned);
            server.data.log().trim();
        }
    }
}

/// Identifies a connection to the poller: the low half is its token in the table, and the high half is from its client ID.
#[inline]
fn poll_token(conn: &Conn) -> Token {
    Token((conn.session().id() as usize) << u32::BITS | conn.token())
}

/// Returns the low half of an event's [`poll_token`].
#[inline]
fn table_token(event: &Event) -> usize {
    event.token().0 & u32::MAX as usize
}

/// The readiness flags of a socket event.
#[derive(Clone, Copy)]
pub(super) struct Readiness {
    pub readable: bool,
    pub writable: bool,
    /// The peer has closed its side, or there was an error.
    pub closed: bool,
}

impl Readiness {
    pub(super) const READABLE: Readiness = Readiness { readable: true, writable: false, closed: false };
}

impl From<&Event> for Readiness {
    fn from(event: &Event) -> Readiness {
        let closed = event.is_read_closed() || event.is_error();
        Readiness { readable: event.is_readable(), writable: event.is_writable(), closed }
    }
}
