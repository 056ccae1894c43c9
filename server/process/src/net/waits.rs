//! Tracks clients that are waiting for something other than socket IO, such as a key, replicas or the end of a pause.
//!
//! ```text
//!  Conn::waiting is set ────────▶ watch ─┬─ polled after each batch ─┬─▶ IoThread::resume: end the wait, the reply,
//!                                        ├─ a deadline ──────────────┤                     the commands in its input
//!                                        ├─ its user's budget ───────┤
//!                                        ╰─ Mail::Unblock ───────────╯
//! ```

use super::delayed::DelayedClients;
use commands::BatchContext;
use node::{Server, ServiceLevel};
use os::{ShrinkIfSparse, clock};
use protocol::{ReplyWriter, RespVersion};
use replication::{Replication, no_aof, reply_on_disks};
use session::{Conn, PauseScope, WaitCondition, WaitState};
use stats::{Stats, ThreadStats};
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use store::{Dataset, timeout_reply};

/// The interval at which polled clients are checked, in milliseconds.
const TICK_MS: u64 = 100;

/// An IO thread's waiting clients, grouped by the event that ends their wait.
#[derive(Default)]
pub(super) struct WaitingClients {
    /// Tokens of paused connections, in arrival order. They are not checked individually until the pause ends.
    paused: VecDeque<usize>,
    /// Tokens of the other connections whose wait is [polled](WaitCondition::is_polled), in the order of arrival.
    polled: VecDeque<usize>,
    /// Pending timeouts, as `(deadline in steady clock milliseconds, client ID)` pairs.
    deadlines: BTreeSet<(i64, u64)>,
    pub delayed: DelayedClients,
}

impl WaitingClients {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.paused.is_empty()
            && self.polled.is_empty()
            && self.deadlines.is_empty()
            && self.delayed.is_empty()
    }

    /// Starts tracking a waiting client. Does nothing if the client is not waiting or is already tracked.
    #[inline]
    pub(super) fn watch(&mut self, stats: &Stats, conn: &mut Conn) {
        if conn.note_watched(true)
            && let Some(&WaitState { wait, deadline_ms, .. }) = conn.waiting()
        {
            self.add(stats, conn, wait, deadline_ms);
        }
    }

    fn add(&mut self, stats: &Stats, conn: &Conn, wait: WaitCondition, deadline_ms: Option<i64>) {
        self.deadlines.extend(deadline_ms.map(|deadline_ms| (deadline_ms, conn.session().id())));
        if let (WaitCondition::Delayed, Some(membership)) = (wait, conn.session().membership()) {
            self.delayed.add(&membership.usage, conn.session().id());
        }
        // Update the statistics only for polled waits. Clients blocked on keys are counted by the thread that serves
        // them.
        if wait.is_polled() {
            debug_assert!(!self.tokens_for(wait).contains(&conn.token()), "a client waits twice");
            self.tokens_for(wait).push_back(conn.token());
            stats.blocked.fetch_add(1, Relaxed);
            stats.timed_waits.fetch_add(usize::from(deadline_ms.is_some()), Relaxed);
        }
    }

    fn tokens_for(&mut self, wait: WaitCondition) -> &mut VecDeque<usize> {
        if matches!(wait, WaitCondition::Unpaused) { &mut self.paused } else { &mut self.polled }
    }

    /// Ends a client's wait and returns its wait state, or `None` if the client was not waiting.
    pub(super) fn end(&mut self, stats: &Stats, conn: &mut Conn) -> Option<WaitState> {
        self.unwatch(stats, conn);
        conn.end_wait()
    }

    /// Removes a client from this thread's lists without ending its wait, so that another thread can take it over.
    pub(super) fn unwatch(&mut self, stats: &Stats, conn: &mut Conn) {
        let was_watched = conn.note_watched(false);
        let Some(waiting) = conn.waiting() else { return };
        if let Some(deadline_ms) = waiting.deadline_ms {
            self.deadlines.remove(&(deadline_ms, conn.session().id()));
        }
        if was_watched && waiting.wait.is_polled() {
            let tokens = self.tokens_for(waiting.wait);
            let index = tokens.iter().position(|&token| token == conn.token());
            debug_assert!(index.is_some(), "a waiting client is in no list");
            index.and_then(|index| tokens.remove(index));
            tokens.shrink_if_sparse();
            stats.blocked.fetch_sub(1, Relaxed);
            stats.timed_waits.fetch_sub(usize::from(waiting.deadline_ms.is_some()), Relaxed);
        }
    }

    /// Returns the milliseconds until a waiting client must be checked.
    pub(super) fn next_check_ms(&self) -> Option<u64> {
        let tick_ms = (!self.paused.is_empty() || !self.polled.is_empty()).then_some(TICK_MS);
        let deadline_ms = self.deadlines.first().map(|(deadline_ms, _)| {
            u64::try_from(deadline_ms.saturating_sub(clock::steady_ms())).unwrap_or(0)
        });
        tick_ms.into_iter().chain(deadline_ms).chain(self.delayed.next_ms()).min()
    }

    /// Returns the tokens of the polled clients whose wait may be over.
    pub(super) fn to_poll(&self, data: &Dataset) -> Vec<usize> {
        let mut tokens: Vec<usize> = self.polled.iter().copied().collect();
        if !self.paused.is_empty() && is_pause_over(data) {
            tokens.extend(&self.paused);
        }
        tokens
    }

    /// If the earliest timeout has expired, removes it and returns its client's ID.
    pub(super) fn pop_timeout(&mut self, now_ms: i64) -> Option<u64> {
        self.deadlines.first().filter(|(deadline_ms, _)| *deadline_ms <= now_ms)?;
        self.deadlines.pop_first().map(|(_, client)| client)
    }
}

/// Whether paused commands can now be answered, even if only with an error.
fn is_pause_over(data: &Dataset) -> bool {
    !data.are_writes_paused() || data.holds().overdue().is_some()
}

/// Handles a client's timeout, and returns whether it ends the wait. A client blocked on keys is unregistered, so that
/// it can no longer be served, unless its command replies by itself.
pub(super) fn times_out(data: &Dataset, stats: &ThreadStats, conn: &mut Conn) -> bool {
    match conn.wait() {
        Some(WaitCondition::Keys) => {
            let Some(waiter) = conn.session().blocked().cloned() else { return false };
            if data.rerun_overdue(&waiter) {
                return false;
            }
            // False if the client has already been served and its reply is in the mailbox.
            let was_blocked = data.forget_waiter(conn.session_mut());
            if was_blocked {
                data.count_unblocked(stats, &waiter, None);
            }
            was_blocked
        }
        Some(WaitCondition::Replicas { .. } | WaitCondition::LoginFailed) => true,
        _ => false,
    }
}

/// Appends the reply for a wait that the client's own thread has ended.
pub(super) fn write_reply(
    replication: &Replication,
    batch: &BatchContext,
    waiting: &WaitState,
    resp: RespVersion,
    out: &mut Vec<u8>,
) {
    let mut reply = ReplyWriter::new(out, resp);
    match waiting.wait {
        WaitCondition::Replicas { replicas, offset, is_required: true, .. } => {
            if replication.acked_by(offset) >= replicas {
                reply.ok();
            } else {
                reply.error(&protocol::ReplyError::NO_REPLICAS);
            }
        }
        WaitCondition::Replicas { offset, disks: None, .. } => {
            reply.integer(replication.acked_by(offset) as i64)
        }
        WaitCondition::Replicas { disks: Some(disks), .. } if disks.own && !batch.settings.appendonly => {
            reply.error(&no_aof());
        }
        WaitCondition::Replicas { offset, .. } => {
            let (own, replicas) = replication.on_disks(offset);
            reply_on_disks(&mut reply, own, replicas);
        }
        WaitCondition::Snapshot { .. } => reply.simple("Background saving started"),
        WaitCondition::Inquiry { .. } => reply.ok(),
        WaitCondition::Keys => out.extend_from_slice(&timeout_reply(resp)),
        WaitCondition::LoginFailed => out.extend_from_slice(&waiting.late_reply),
        WaitCondition::Unpaused
        | WaitCondition::Stalled
        | WaitCondition::ReportedWrites
        | WaitCondition::SlotHeld { .. }
        | WaitCondition::Compression
        | WaitCondition::Decoding
        | WaitCondition::Exclusive
        | WaitCondition::Delayed
        | WaitCondition::HandedOver
        | WaitCondition::Search
        | WaitCondition::Indexing
        | WaitCondition::Backlog
        | WaitCondition::Answered => {}
    }
}

/// Checks whether polled waits are over, sharing results between clients.
pub(super) struct WaitConditionChecker<'s> {
    server: &'s Server,
    now_ms: i64,
    /// The last WAIT condition (replica count, offset) that was not met. Conditions at least as strict need no check.
    unmet: Option<(usize, u64)>,
}

impl<'s> WaitConditionChecker<'s> {
    pub(super) fn new(server: &'s Server, now_ms: i64) -> WaitConditionChecker<'s> {
        WaitConditionChecker { server, now_ms, unmet: None }
    }

    /// Whether a client's polled wait is over.
    pub(super) fn is_over(&mut self, conn: &Conn) -> bool {
        let server = self.server;
        let Some(WaitState { wait, .. }) = conn.waiting() else { return false };
        match wait {
            WaitCondition::Replicas { replicas, offset, deadline_ms, disks, .. } => {
                let enough = match disks {
                    None => self.is_acked(*replicas, *offset),
                    Some(disks) => {
                        let (own, others) = server.replication.on_disks(*offset);
                        let is_impossible = disks.own && !server.settings().appendonly;
                        is_impossible || others >= *replicas && own >= usize::from(disks.own)
                    }
                };
                enough || deadline_ms.is_some_and(|deadline_ms| self.now_ms >= deadline_ms)
            }
            WaitCondition::Snapshot { taken } => {
                // Also stop waiting if no save is running: a save can fail before its snapshot begins.
                server.disk.snapshots().taken() > *taken || !server.disk.saves().is_saving()
            }
            WaitCondition::Inquiry { client } => !server.replication.is_inquiring(*client),
            WaitCondition::Unpaused => is_pause_over(&server.data),
            WaitCondition::SlotHeld { changes } => server.data.holds().slot_changes() > *changes,
            WaitCondition::ReportedWrites => server.replication.request_role_change(),
            WaitCondition::Compression => !server.data.must_await_compression(),
            WaitCondition::Decoding => conn.session().decoding.as_ref().is_none_or(|it| it.is_done()),
            WaitCondition::Stalled => {
                server.stalls.service() == ServiceLevel::Normal
                    && server.data.paused() != PauseScope::Keys
                    && !server.replication.awaits_disconnection()
            }
            WaitCondition::Keys
            | WaitCondition::Exclusive
            | WaitCondition::Delayed
            | WaitCondition::LoginFailed
            | WaitCondition::HandedOver
            | WaitCondition::Search
            | WaitCondition::Indexing
            | WaitCondition::Backlog
            | WaitCondition::Answered => false,
        }
    }

    /// Whether at least `replicas` replicas have acknowledged the log up to `offset`.
    fn is_acked(&mut self, replicas: usize, offset: u64) -> bool {
        if self.unmet.is_some_and(|(fewer, earlier)| fewer <= replicas && earlier <= offset) {
            return false;
        }
        let is_acked = self.server.replication.acked_by(offset) >= replicas;
        if !is_acked {
            self.unmet = Some((replicas, offset));
        }
        is_acked
    }
}
