//! Sends each connection's output: replies, push messages and acknowledgments.
//!
//! ```text
//!  replies to the current client ──┐                         ┌─▶ the socket, up to a number of bytes
//!                                  ├─▶ flush ─▶ allowance ──┤
//!  output kept in its connection ──┘     ▲                   ╰─▶ kept until: the AOF has the writes · the batch ends ·
//!                                        ╰───────────────────────  the next batch ends · the user's delay ends ·
//!                                                                  the invalidations are sent · the writes are committed
//! ```
//!
//! All other code only appends to the two buffers on the left. [`Outbox::allowance`] is the one place that decides
//! whether output must wait, except on the link to the master, whose socket another thread
//! [shares](session::SharedLink).
//!
//! A write is *committed* once the replicas that the master waits for have acknowledged it. A *ticket* is the write log
//! offset that must be committed before some output may be sent.

use super::ConnectionClosed;
use super::guard::BatchGuard;
use super::limits::{close_for_output, is_over_hard_limit, is_over_limit};
use super::meter::UsageMeter;
use super::uncommitted::CommitWaiters;
use commands::{ClientReplyBuffer, ServerConditions};
use config::AppendFsync;
use keyspace::types::counted;
use os::work_memory::{MemoryCharge, QUEUED};
use session::{
    CommitTicket, Conn, OutputBuffer, REPLIES_BYTES, SMALL_REPLIES_BYTES, Session, SessionFlags,
    SharedString, WaitCondition, has_memory_limit,
};
use stats::ThreadStats;
use std::collections::BTreeSet;
use std::io;
use std::mem;
use std::sync::Arc;
use store::CommitTracker;
use write_log::AofReplyGate;

/// Replies are sent in the middle of a pipeline if they exceed this size.
const FLUSH_BYTES: usize = 256 * 1024;
/// The maximum number of bytes of a long reply to send before yielding to other clients. Without this limit, a fast
/// reader would occupy the thread until its whole reply was sent.
const WRITE_BYTES: usize = 2 << 20;
/// The largest reply that is deferred in `OutboxPhase::Collecting`. Copying more would cost more than batching saves.
const COLLECTED_BYTES: usize = 1024;

/// The thread's current activity, which determines whether output can be deferred.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OutboxPhase {
    /// The thread is running commands, and will send deferred output at the end of the batch.
    Serving,
    /// Like `Serving`, but several connections have sent commands, so small replies are deferred and sent together. A
    /// local process with many connections then wakes up once for all its replies, instead of once per reply.
    Collecting,
    /// The thread is sending deferred output at the end of the batch.
    Flushing,
    /// The thread is closing the connection, so no output can be deferred.
    Closing,
    /// The thread is serving clients during a slow script. The script's slots are locked, so nothing can be sent to
    /// replicas.
    BesideScript,
}

/// How much of a connection's output may be sent now.
#[derive(Clone, Copy)]
enum SendAllowance {
    UpTo(usize),
    /// Chunks of this size, for as long as the user stays within its rate limits.
    Metered(usize),
    Nothing(SendCondition),
}

/// The event that output waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SendCondition {
    /// The AOF contains the write log up to the offset [`Conn::held_until`].
    OnDisk,
    /// The first ticket in [`Conn::uncommitted`] is committed.
    Committed,
    /// The invalidation messages for the client's writes have been sent.
    Confirmed,
    EndOfBatch,
    /// The other clients have been served once more.
    NextBatch,
    EndOfDelay,
}

/// An IO thread's reply buffer, and its connections whose output is waiting to be sent.
pub(super) struct Outbox {
    /// New replies for the client being served. Empty between clients.
    pub replies: ClientReplyBuffer,
    /// Counts the extra capacity that a long reply left in `replies` as temporary memory, so that it does not trigger
    /// key eviction.
    pub spare: MemoryCharge,
    /// The number of new reply bytes that `insert_strings` has already moved to the connection's output buffer:
    /// everything up to the end of the last large string.
    string_bytes: usize,
    pub phase: OutboxPhase,
    /// Tokens of connections that wait for [`SendCondition::EndOfBatch`].
    deferred: Vec<usize>,
    /// Tokens of connections waiting for [`SendCondition::NextBatch`]. Their sockets are still writable, so no event will
    /// trigger the next write.
    unwritten: BTreeSet<usize>,
    /// Tokens of connections waiting for [`SendCondition::OnDisk`]. `held_from` and `held_until` are the lowest and highest
    /// log offsets that they are waiting for.
    held: Vec<usize>,
    held_from: u64,
    held_until: u64,
    /// Set if a held reply is waiting for write log entries that its client did not write. This batch must then trigger
    /// an AOF write even if it appended nothing. The entries may come from the cron thread (PINGs to replicas, for
    /// example), which does not trigger AOF writes itself.
    awaits_log: bool,
    /// Set if output is waiting for invalidation messages to be sent. Those messages may be in this thread's own
    /// mailbox.
    awaits_mail: bool,
    pub commits: CommitWaiters,
    stats: Arc<ThreadStats>,
}

impl Outbox {
    pub(super) fn new(stats: Arc<ThreadStats>) -> Outbox {
        Outbox {
            replies: ClientReplyBuffer { bytes: Vec::new(), show_keys: false },
            spare: QUEUED.charge(0),
            string_bytes: 0,
            phase: OutboxPhase::Serving,
            deferred: Vec::new(),
            unwritten: BTreeSet::new(),
            held: Vec::new(),
            held_from: u64::MAX,
            held_until: 0,
            awaits_log: false,
            awaits_mail: false,
            commits: CommitWaiters::default(),
            stats,
        }
    }

    /// Returns the size of the new replies if it has reached `FLUSH_BYTES`, in which case they must be sent before the
    /// next command runs.
    #[inline]
    pub(super) fn overflow(&self) -> Option<usize> {
        Some(self.replies.bytes.len() + self.string_bytes).filter(|&bytes| bytes >= FLUSH_BYTES)
    }

    /// Splices large strings into the replies without copying them. Each is inserted at its byte offset.
    pub(super) fn insert_strings(&mut self, conn: &mut Conn, strings: Vec<(usize, SharedString)>) {
        let mut moved = 0;
        for (at, string) in strings {
            self.string_bytes += at - moved + string.range.len();
            conn.output_mut().extend_from_slice(&self.replies.bytes[moved..at]);
            conn.output_mut().append_string(string);
            moved = at;
        }
        self.replies.bytes.drain(..moved);
    }

    /// Appends output that is not a reply. It is sent with the deferred output, or when `ticket` is committed.
    pub(super) fn push(
        &mut self,
        guard: &BatchGuard<'_>,
        conn: &mut Conn,
        ticket: CommitTicket,
        append: impl FnOnce(&mut Session, &mut OutputBuffer),
    ) {
        let was_empty = conn.output().is_empty();
        let old_bytes = conn.output().len();
        conn.push(append);
        if !ticket.is_none() && conn.output().len() > old_bytes {
            self.commits.hold(conn, old_bytes, ticket);
            self.commits.release(guard.server.data.commits(), conn, &mut Vec::new());
            if conn.uncommitted().is_empty() && !was_empty {
                self.deferred.push(conn.token());
            }
        }
        // If the buffer already had output, a flush is already pending. Schedule another only to disconnect a client
        // that is over its limit.
        let is_due = if was_empty { !conn.output().is_empty() } else { is_over_limit(&guard.batch, conn) };
        if is_due {
            self.deferred.push(conn.token());
        }
    }

    /// Sends the replies to the commands that a client has just run, or holds them if they must wait.
    #[inline]
    pub(super) fn send_replies(
        &mut self,
        guard: &BatchGuard<'_>,
        meter: &mut UsageMeter,
        conn: &mut Conn,
    ) -> Result<(), ConnectionClosed> {
        if conn.session().is(SessionFlags::CHANGED_CLUSTER)
            && let Some(cluster) = &guard.server.cluster
        {
            cluster.write_changes_of(conn.session_mut());
        }
        self.hold_uncommitted(conn);
        let moved_bytes = mem::take(&mut self.string_bytes);
        self.awaits_mail |= conn.session().receipt().is_some();
        let shows_keys = mem::take(&mut self.replies.show_keys);
        let mut shown_offset = conn.session().last_write_offset();
        if guard.batch.settings.appendfsync == AppendFsync::Always
            && !guard.batch.is(ServerConditions::DISK_FAILED)
        {
            // A reply containing key data can reveal any client's writes, so hold it until the whole log is synced.
            // Clients must not see data that a power failure could undo.
            if shows_keys {
                shown_offset = guard.server.data.log().end();
            }
            if !conn.output().is_empty() {
                shown_offset = shown_offset.max(conn.held_until());
            }
        }
        if guard.server.disk.aof().replies().is_shut(shown_offset) {
            conn.hold_for_disk(shown_offset, conn.output().len().saturating_sub(moved_bytes));
            self.awaits_log |= shown_offset > conn.session().last_write_offset();
        }
        self.flush(guard, meter, conn)
    }

    /// Holds the new replies until the writes that they depend on are committed.
    #[inline]
    fn hold_uncommitted(&mut self, conn: &mut Conn) {
        if !conn.session().ticket().is_none() {
            self.commits.hold_replies(conn, self.string_bytes);
        }
    }

    /// Sends as much of a connection's output as is allowed, buffers the rest, and checks the output limits.
    pub(super) fn flush(
        &mut self,
        guard: &BatchGuard<'_>,
        meter: &mut UsageMeter,
        conn: &mut Conn,
    ) -> Result<(), ConnectionClosed> {
        if conn.is_master() {
            return self.flush_acks(guard, conn);
        }
        let bytes = conn.output().len() + self.replies.bytes.len();
        if bytes > SMALL_REPLIES_BYTES && is_over_hard_limit(&guard.batch, conn, bytes) {
            self.replies.bytes = Vec::with_capacity(REPLIES_BYTES);
            return Err(close_for_output(&guard.batch, &self.stats, conn));
        }
        if conn.held_until() > 0 && is_refused_by_disk(guard, conn) {
            self.replies.bytes.clear();
            conn.give_up_disk(&guard.server.disk.saves().write_failure());
        }
        if !conn.uncommitted().is_empty() {
            self.commits.release(guard.server.data.commits(), conn, &mut self.replies.bytes);
        }
        let allowance = self.allowance(guard, meter, conn);
        if let SendAllowance::Nothing(until) = allowance {
            self.keep(conn, until);
            if until == SendCondition::EndOfBatch {
                return Ok(());
            }
        } else {
            let is_closing = conn.session().is(SessionFlags::CLOSE_AFTER_REPLY);
            if is_closing && conn.may_close_gracefully() {
                conn.socket().cork();
            }
            if let Err(error) = self.write(guard, meter, conn, allowance) {
                conn.note_write_error(&error);
                return self.handle_write_error(conn);
            }
            // After a partial write, the connection stays open until the rest is sent.
            if is_closing && conn.is_sent() {
                conn.end_output();
                return Err(ConnectionClosed);
            }
        }
        if conn.output().is_empty() {
            conn.note_drained();
        } else if is_over_limit(&guard.batch, conn) {
            return Err(close_for_output(&guard.batch, &self.stats, conn));
        }
        Ok(())
    }

    /// Sends a replica's acknowledgments, except those that wait for the AOF.
    #[inline(never)]
    fn flush_acks(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn) -> Result<(), ConnectionClosed> {
        let disk = &guard.server.disk;
        conn.output_mut().append(&mut self.replies.bytes);
        if !conn.output().is_empty() {
            self.stats.writes.add(1);
            self.stats.net_out_bytes.add(conn.output().len() as u64);
        }
        let awaits_disk = |offset| disk.aof().replies().is_shut(offset) && disk.saves().aof_write_ok();
        if let Some(offset) = conn.send_acks(awaits_disk)
            && !self.held.contains(&conn.token())
        {
            self.await_offset(conn.token(), offset);
        }
        if conn.session().is(SessionFlags::CLOSE_AFTER_REPLY) { Err(ConnectionClosed) } else { Ok(()) }
    }

    /// Has a connection flushed again when the AOF has reached `offset`.
    fn await_offset(&mut self, token: usize, offset: u64) {
        self.held.push(token);
        self.held_from = self.held_from.min(offset);
        self.held_until = self.held_until.max(offset);
    }

    /// Decides how much of a connection's output may be sent now.
    #[inline]
    fn allowance(&self, guard: &BatchGuard<'_>, meter: &mut UsageMeter, conn: &mut Conn) -> SendAllowance {
        if conn.held_until() > 0 && awaits_disk(guard, conn) {
            return SendAllowance::Nothing(SendCondition::OnDisk);
        }
        if conn.uncommitted().free_bytes() == 0 {
            return SendAllowance::Nothing(SendCondition::Committed);
        }
        let new_bytes = self.replies.bytes.len();
        let is_closing = conn.session().is(SessionFlags::CLOSE_AFTER_REPLY);
        // Send a write to the replicas before replying to the client that made it.
        if guard.server.replication.holds_replies(conn.session().last_write_offset()) {
            match self.phase {
                OutboxPhase::Serving | OutboxPhase::Collecting
                    if !is_closing && new_bytes <= SMALL_REPLIES_BYTES =>
                {
                    return SendAllowance::Nothing(SendCondition::EndOfBatch);
                }
                OutboxPhase::BesideScript if new_bytes == 0 => {
                    return SendAllowance::Nothing(SendCondition::EndOfBatch);
                }
                // Reply without feeding the replicas first: SCRIPT KILL replies and BUSY errors cannot wait for the
                // script to end.
                OutboxPhase::BesideScript => {}
                _ => guard.feed_replicas(&self.stats),
            }
        }
        if self.phase != OutboxPhase::Closing && guard.holds_for_receipt(conn) {
            return SendAllowance::Nothing(SendCondition::Confirmed);
        }
        match self.phase {
            OutboxPhase::Collecting if !is_closing && (1..=COLLECTED_BYTES).contains(&new_bytes) => {
                SendAllowance::Nothing(SendCondition::EndOfBatch)
            }
            OutboxPhase::Closing | OutboxPhase::BesideScript => SendAllowance::UpTo(usize::MAX),
            _ if conn.session().is(SessionFlags::LIMITED) => limited_allowance(meter, conn, new_bytes),
            _ if !self.unwritten.is_empty() && self.unwritten.contains(&conn.token()) => {
                SendAllowance::Nothing(SendCondition::NextBatch)
            }
            // If the client has a memory limit, send as much as its socket accepts: holding output back could push it
            // over the limit.
            _ if has_memory_limit(conn.session(), &guard.batch.settings) => SendAllowance::UpTo(usize::MAX),
            _ => SendAllowance::UpTo(WRITE_BYTES),
        }
    }

    /// Moves the new replies to the connection's output buffer, to be flushed when `until` occurs.
    #[inline]
    fn keep(&mut self, conn: &mut Conn, until: SendCondition) {
        conn.output_mut().append(&mut self.replies.bytes);
        match until {
            SendCondition::EndOfBatch => self.deferred.push(conn.token()),
            SendCondition::OnDisk
                if !conn.output().is_empty() || conn.session().is(SessionFlags::CLOSE_AFTER_REPLY) =>
            {
                self.await_offset(conn.token(), conn.held_until());
            }
            SendCondition::OnDisk
            | SendCondition::Committed
            | SendCondition::Confirmed
            | SendCondition::NextBatch
            | SendCondition::EndOfDelay => {}
        }
    }

    /// Writes as much as `allowance` and the socket permit. The connection buffers the rest.
    #[inline]
    fn write(
        &mut self,
        guard: &BatchGuard<'_>,
        meter: &mut UsageMeter,
        conn: &mut Conn,
        allowance: SendAllowance,
    ) -> io::Result<()> {
        let (SendAllowance::UpTo(max_bytes) | SendAllowance::Metered(max_bytes)) = allowance else {
            return Ok(());
        };
        if self.replies.bytes.is_empty() && conn.is_sent() {
            return Ok(());
        }
        self.stats.writes.add(1);
        if guard.server.gate.threads() > 1 {
            self.stats.threaded_writes.add(1);
        }
        loop {
            let written = conn.send(&mut self.replies.bytes, max_bytes, guard.batch.real_ms)?;
            self.spare.set(counted(self.replies.bytes.capacity()).saturating_sub(counted(REPLIES_BYTES)));
            self.stats.net_out_bytes.add(written as u64);
            if written < max_bytes || conn.output().is_empty() {
                return Ok(());
            }
            if let SendAllowance::UpTo(_) = allowance {
                self.unwritten.insert(conn.token());
                return Ok(());
            }
            if !conn.is_waiting() && meter.delay_if_over_rate(conn) {
                return Ok(());
            }
        }
    }

    /// Handles a failed write, normally by closing the connection. If the client is in the middle of a pipeline,
    /// discards its replies instead, so that the commands already received still run, as in Redis.
    #[cold]
    fn handle_write_error(&mut self, conn: &mut Conn) -> Result<(), ConnectionClosed> {
        let wait = conn.wait();
        if !conn.is_interrupted()
            && !matches!(
                wait,
                Some(
                    WaitCondition::Delayed
                        | WaitCondition::Indexing
                        | WaitCondition::Search
                        | WaitCondition::Backlog
                        | WaitCondition::Compression
                        | WaitCondition::Decoding
                )
            )
        {
            return Err(ConnectionClosed);
        }
        conn.abandon_output();
        self.replies.bytes.clear();
        Ok(())
    }

    /// Discards the new replies to a client whose connection is being closed.
    pub(super) fn discard_replies(&mut self) {
        self.replies.bytes.clear();
        self.replies.show_keys = false;
        self.string_bytes = 0;
    }

    /// Stops tracking a connection that is being closed, and makes a last attempt to send any output that was held
    /// back. A peer that has closed only its sending half, like `printf … | nc`, can still read it.
    pub(super) fn close(&mut self, guard: &BatchGuard<'_>, meter: &mut UsageMeter, conn: &mut Conn) {
        self.hold_uncommitted(conn);
        self.discard_replies();
        let is_unwritten = self.unwritten.remove(&conn.token());
        let is_held = conn.held_until() > 0 || conn.session().receipt().is_some();
        let is_kept = || is_unwritten || is_held || self.deferred.contains(&conn.token());
        if conn.is_closing() || conn.is_master() || conn.output().is_empty() || !is_kept() {
            return;
        }
        let disk = &guard.server.disk;
        if conn.held_until() > 0 && awaits_disk(guard, conn) {
            disk.aof().write_batch(&guard.batch.settings, &self.stats);
        }
        let phase = mem::replace(&mut self.phase, OutboxPhase::Closing);
        let allowance = self.allowance(guard, meter, conn);
        self.phase = phase;
        // Ignore errors: the write fails if the peer has closed the connection completely.
        let _ = self.write(guard, meter, conn, allowance);
    }

    /// Passes the batch's log entries to the AOF and the replicas, so that its replies can be sent.
    pub(super) fn end_batch(&mut self, guard: &BatchGuard<'_>, has_log_grown: bool) {
        self.phase = OutboxPhase::Flushing;
        let disk = &guard.server.disk;
        let settings = &guard.batch.settings;
        let has_log_grown =
            self.commits.take_needs_acks() && guard.server.replication.request_commit() || has_log_grown;
        if (mem::take(&mut self.awaits_log) || has_log_grown) && settings.appendonly {
            disk.aof().write_batch(settings, &self.stats);
        }
        if has_log_grown || !self.deferred.is_empty() {
            guard.feed_replicas(&self.stats);
        }
    }

    /// Takes the tokens of the connections waiting for the end of the batch. The caller must flush those connections.
    pub(super) fn take_deferred(&mut self) -> Vec<usize> {
        mem::take(&mut self.deferred)
    }

    /// Returns whether output was held for invalidation messages since the last call.
    #[inline]
    pub(super) fn take_awaits_mail(&mut self) -> bool {
        mem::take(&mut self.awaits_mail)
    }

    /// Takes the tokens of the connections waiting for the AOF. The caller must flush those connections, and then call
    /// [`Outbox::await_disk`].
    pub(super) fn take_held(&mut self) -> Vec<usize> {
        self.held_from = u64::MAX;
        self.held_until = 0;
        mem::take(&mut self.held)
    }

    #[inline]
    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// If several connections are waiting for the AOF, returns the lowest log offset that any of them needs.
    #[inline]
    pub(super) fn first_of_several_held(&self) -> Option<u64> {
        (self.held.len() > 1).then_some(self.held_from)
    }

    /// Requests a wakeup for when more held output can be sent. Returns false if it can be sent already.
    pub(super) fn await_disk(&self, gate: &AofReplyGate) -> bool {
        gate.wait_for(self.held_until)
    }

    /// Returns the connections in the middle of a long reply.
    #[inline]
    pub(super) fn unwritten(&self) -> &BTreeSet<usize> {
        &self.unwritten
    }

    /// Allows the next part of a long reply. The caller must flush the connection.
    pub(super) fn allow_next_part(&mut self, token: usize) {
        self.unwritten.remove(&token);
    }

    /// Stops tracking all waiting connections. Used when another outbox has become responsible for them.
    pub(super) fn forget_all(&mut self, commits: &CommitTracker) {
        self.commits.forget_all(commits);
        self.deferred.clear();
        self.take_held();
    }
}

/// Whether a connection's output depends on writes that are not yet in the AOF. If not, releases the output.
fn awaits_disk(guard: &BatchGuard<'_>, conn: &mut Conn) -> bool {
    let disk = &guard.server.disk;
    if !disk.saves().aof_write_ok() {
        // Reads are still served during a disk failure. Only replies to writes wait.
        conn.release_beyond(conn.session().last_write_offset());
    }
    if !disk.aof().replies().is_shut(conn.held_until()) {
        conn.release_beyond(0);
    }
    conn.held_until() > 0
}

/// Whether a client is waiting for a write that the AOF could not take. With `appendfsync always`, it keeps waiting for a
/// retry or a failover.
fn is_refused_by_disk(guard: &BatchGuard<'_>, conn: &mut Conn) -> bool {
    let disk = &guard.server.disk;
    !disk.saves().aof_write_ok() && !disk.aof().cannot_acknowledge() && awaits_disk(guard, conn)
}

/// Decides how much output a rate-limited client may be sent now. New replies are written immediately. Push messages,
/// and output that the socket did not accept earlier, are throttled to the user's rate limit.
#[cold]
fn limited_allowance(meter: &mut UsageMeter, conn: &mut Conn, new_bytes: usize) -> SendAllowance {
    const GETS_MESSAGES: SessionFlags =
        SessionFlags::SUBSCRIBED.union(SessionFlags::MONITOR).union(SessionFlags::TRACKING);
    if conn.output().is_empty() {
        return SendAllowance::UpTo(usize::MAX);
    }
    if new_bytes == 0 && conn.session().is_any(GETS_MESSAGES) && meter.is_delayed(conn) {
        return SendAllowance::Nothing(SendCondition::EndOfDelay);
    }
    SendAllowance::Metered(conn.session().membership().map_or(usize::MAX, |own| own.usage.bytes_per_check()))
}
