//! Blocked clients that wait for keys.
//!
//! If a blocking command finds no element, it registers a [`BlockedCommand`]: the command, a copy of the session, and the keys.
//! The waiter is stored in [`BlockedClients`], and the client's ID is queued under each key in the slot's *side table* (its
//! per-key metadata). The connection reads no further commands until it gets the reply.
//!
//! ```text
//!  BLPOP k 0 ──▶ wait ──▶ k's slot: [7, 9, …]          Waiters: 7 ─▶ command, keys, thread
//!                                     │
//!  RPUSH k v ──▶ Effects::ready ──▶ serve: 7's command runs here ──▶ log: RPUSH, LPOP ──▶ Mail::Unblock to 7's thread
//! ```
//!
//! **The thread that makes a key ready also runs the commands blocked on that key.** It does so after its own command,
//! transaction or script, while the slots are still locked. Clients are served in arrival order, regardless of which
//! thread owns them. The pop therefore directly follows the push in the log, and no other client sees the element in
//! between. If an unblocked command makes another key ready, the clients blocked on that key are served next.
//!
//! **Invariant:** a waiter is added, run and removed only while the slots of all keys of its command are
//! locked. So two threads cannot run it concurrently. When a client times out, either its waiter is
//! still there and is removed, or the reply is already in the mailbox.
//!
//! Outside cluster mode, a blocked command may also use slots that the serving thread has not locked. The thread tries
//! to lock those too. If that fails, it releases all its slots and then locks them in order. Other clients can see the
//! element during this brief window. To preserve fairness, a blocking command that finds the element still queues
//! behind any older waiters (`must_queue` in `server/commands/src/exec/wait.rs`).
//!
//! Threads that cannot run commands, such as `cron`, delegate this work to the blocked client's thread
//! ([`Dataset::notify_waiters`]).

use crate::Dataset;
use command_table::{DbSlot, Flags};
use foldhash::HashMap;
use keyspace::Type;
use keyspace::side::{ClientId, KeyClientTables};
use os::{ShrinkIfSparse, clock};
use parking_lot::Mutex;
use protocol::{ReplyError, ReplyWriter, RespVersion, Slot};
use session::{BlockedCommand, BlockedOn, Conn, ExclusiveAccess, IoThreadMessage, Session, SessionFlags};
use stats::{CommandLogKind, Stats, ThreadStats};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use threads::ExclusiveProof;

/// All waiters, by client ID.
#[derive(Default)]
pub struct BlockedClients {
    by_client: Mutex<HashMap<ClientId, Arc<BlockedCommand>>>,
    counts: Mutex<BlockedClientCounts>,
    /// For each client, when to rerun its blocked command even if no key changes. XREADGROUP CLAIM needs this, because
    /// it waits for entries to become idle. May include clients that are no longer blocked.
    retries_ms: Mutex<HashMap<ClientId, i64>>,
    /// Statistics for commands that are unblocked by a non-IO thread.
    stats: OnceLock<Arc<ThreadStats>>,
}

/// Blocked client metrics for INFO.
#[derive(Default)]
pub struct BlockedClientMetrics {
    pub keys: usize,
    /// The number of keys whose deletion would unblock a client, which applies to XREADGROUP and TS.READ.
    pub keys_on_nokey: usize,
    pub with_deadline: usize,
}

/// Running totals for the [`BlockedClientMetrics`], so that INFO need not iterate over the waiters.
#[derive(Default)]
struct BlockedClientCounts {
    /// The number of waiters per (database, key hash).
    by_key: HashMap<(usize, u64), usize>,
    /// The same for the waiters that a deletion unblocks.
    by_needed_key: HashMap<(usize, u64), usize>,
    with_deadline: usize,
}

impl BlockedClientCounts {
    /// Updates the counts for an added (`change` = 1) or removed (`change` = -1) waiter.
    fn add(&mut self, waiter: &BlockedCommand, change: isize) {
        if waiter.deadline_ms.is_some() {
            self.with_deadline = self.with_deadline.saturating_add_signed(change);
        }
        let needs_key = matches!(waiter.awaits, BlockedOn::Group | BlockedOn::Series);
        for table in needs_key.then_some(&mut self.by_needed_key).into_iter().chain([&mut self.by_key]) {
            for key in waiter.keys.iter().map(|key| (waiter.session.db(), keyspace::hash::hash(key))) {
                let count = table.entry(key).or_default();
                *count = count.saturating_add_signed(change);
                if *count == 0 {
                    table.remove(&key);
                }
            }
            table.shrink_if_sparse();
        }
    }
}

impl BlockedClients {
    /// Registers a waiter.
    ///
    /// Requires: the slots of the waiter's keys are locked.
    pub fn add(&self, stats: &Stats, waiter: Arc<BlockedCommand>) {
        self.counts.lock().add(&waiter, 1);
        self.by_client.lock().insert(waiter.session.id(), waiter);
        stats.blocked.fetch_add(1, Relaxed);
    }

    pub fn get(&self, client: ClientId) -> Option<Arc<BlockedCommand>> {
        self.by_client.lock().get(&client).cloned()
    }

    /// Schedules a client's blocked command to run again at `at_ms` or shortly after.
    pub fn retry_at(&self, client: ClientId, at_ms: i64) {
        self.retries_ms.lock().insert(client, at_ms);
    }

    /// Finds the first of `clients` that a value of type `found` can unblock. Returns its index and waiter.
    pub fn first_met_by(
        &self,
        clients: &[ClientId],
        found: Option<Type>,
    ) -> Option<(usize, Arc<BlockedCommand>)> {
        let by_client = self.by_client.lock();
        clients.iter().enumerate().find_map(|(index, client)| {
            let waiter = by_client.get(client).filter(|waiter| waiter.awaits.is_met_by(found))?;
            Some((index, waiter.clone()))
        })
    }

    /// Removes a waiter. Returns false if there is none. The caller removes it from the side tables.
    ///
    /// Requires: the slots of the waiter's keys are locked.
    pub fn remove(&self, stats: &Stats, client: ClientId) -> bool {
        let mut by_client = self.by_client.lock();
        let Some(waiter) = by_client.remove(&client) else { return false };
        by_client.shrink_if_sparse();
        drop(by_client);
        self.counts.lock().add(&waiter, -1);
        stats.blocked.fetch_sub(1, Relaxed);
        true
    }

    /// Returns all keys that clients are blocked on, with their databases.
    pub fn keys(&self) -> Vec<(usize, Box<[u8]>)> {
        let by_client = self.by_client.lock();
        let mut waiters: Vec<_> = by_client.values().collect();
        waiters.sort_unstable_by_key(|waiter| waiter.session.id());
        waiters.iter().flat_map(|w| w.keys.iter().map(|key| (w.session.db(), key.clone()))).collect()
    }

    pub fn summary(&self) -> BlockedClientMetrics {
        let BlockedClientCounts { by_key, by_needed_key, with_deadline } = &*self.counts.lock();
        BlockedClientMetrics {
            keys: by_key.len(),
            keys_on_nokey: by_needed_key.len(),
            with_deadline: *with_deadline,
        }
    }
}

/// Returns the reply to a blocking command after its timeout.
pub fn timeout_reply(resp: RespVersion) -> Vec<u8> {
    let mut out = Vec::new();
    ReplyWriter::new(&mut out, resp).null_array();
    out
}

/// Encodes an error reply. The encoding is the same in RESP2 and RESP3.
pub fn error_reply(error: &ReplyError) -> Vec<u8> {
    let mut out = Vec::new();
    ReplyWriter::new(&mut out, RespVersion::V2).error(error);
    out
}

impl Dataset {
    /// Returns the shared counters used when a non-IO thread unblocks a client.
    pub fn waiter_stats(&self) -> &ThreadStats {
        self.waiters.stats.get_or_init(|| self.stats.thread())
    }

    /// Removes the client's waiter. Returns false if there is none, because the client has been served.
    ///
    /// Requires: no slot is locked.
    pub fn forget_waiter(&self, session: &mut Session) -> bool {
        let Some(waiter) = session.unblock() else { return false };
        let lock = |&(db, slot): &DbSlot| Some(((db, slot), self.keyspace.db(db)?.lock(slot)));
        let mut slots: Vec<_> = waiter.places.iter().filter_map(lock).collect();
        if !self.waiters.remove(&self.stats, session.id()) {
            return false;
        }
        for key in &waiter.keys {
            let place = (waiter.session.db(), self.keyspace.partitions().first_slot(Slot::of(key)));
            if let Ok(at) = slots.binary_search_by_key(&place, |(place, _)| *place) {
                let slot = &mut slots[at].1;
                slot.side_mut().blocked.remove(key, session.id());
                slot.trim();
            }
        }
        true
    }

    /// Asks the first blocked client's thread to serve all clients blocked on `key`. Intended for threads that cannot
    /// run commands. May be called while the slot is locked.
    pub(crate) fn notify_waiters(&self, side: &KeyClientTables, db: usize, key: &[u8]) {
        if let Some(&first) = side.blocked.get(key).first()
            && let Some(waiter) = self.waiters.get(first)
        {
            self.mailboxes
                .post(waiter.session.thread(), IoThreadMessage::KeyReady { db, key: key.into(), only: None });
        }
    }

    /// Asks the IO threads to rerun the blocked commands whose [retry time](BlockedClients::retry_at) has passed.
    pub fn retry_waiters(&self, now_ms: i64) {
        let mut due = BTreeMap::new();
        self.waiters.retries_ms.lock().retain(|&client, &mut at_ms| {
            let Some(waiter) = self.waiters.get(client) else { return false };
            if let Some(key) = waiter.keys.first().filter(|_| at_ms <= now_ms) {
                due.insert((waiter.session.db(), key.clone()), waiter.session.thread());
            }
            at_ms > now_ms
        });
        self.waiters.retries_ms.lock().shrink_if_sparse();
        for ((db, key), thread) in due {
            self.mailboxes.post(thread, IoThreadMessage::KeyReady { db, key, only: None });
        }
    }

    /// Handles the timeout of a command that [replies by itself](BlockedOn::Series), by asking its thread to run it a last time.
    /// Returns false for any other command, and if the client has been served.
    pub fn rerun_overdue(&self, waiter: &BlockedCommand) -> bool {
        let (db, client) = (waiter.session.db(), waiter.session.id());
        if waiter.awaits != BlockedOn::Series || self.waiters.get(client).is_none() {
            return false;
        }
        waiter.is_overdue.store(true, Relaxed);
        let message = IoThreadMessage::KeyReady { db, key: waiter.keys[0].clone(), only: Some(client) };
        self.mailboxes.post(waiter.session.thread(), message);
        true
    }

    /// Records statistics for a blocked command that ended without being rerun, for example on a timeout.
    pub fn count_unblocked(&self, stats: &ThreadStats, waiter: &BlockedCommand, error: Option<&ReplyError>) {
        let command = &stats.commands[waiter.command.id];
        stats.processed.add(1);
        command.calls.add(1);
        let settings = self.settings();
        if settings.slowlog_slower_than_micros == 0 {
            // The slow log excludes time spent blocked, so the duration is 0, and only a threshold of 0 records the
            // command.
            let command = (waiter.command, waiter.argv.as_argv());
            let client = (waiter.session.peer(), waiter.session.name());
            self.stats.commandlog.note(
                &settings,
                clock::now_ms(),
                command,
                client,
                (CommandLogKind::Slow, 0),
            );
        }
        if let Some(error) = error {
            command.failed.add(1);
            stats.error_replies.add(1);
            self.stats.count_error(error.code());
        }
    }

    /// Unblocks a client that is blocked on keys, replying with `error` or as if it had timed out. Returns false if it
    /// is not blocked on keys.
    pub fn unblock(
        &self,
        _: ExclusiveProof<'_>,
        stats: &ThreadStats,
        conn: &mut Conn,
        error: Option<&ReplyError>,
    ) -> bool {
        let Some(waiter) = conn.session().blocked().cloned() else { return false };
        if error.is_none() && self.rerun_overdue(&waiter) {
            return true;
        }
        if !self.forget_waiter(conn.session_mut()) {
            return false;
        }
        self.count_unblocked(stats, &waiter, error);
        let reply = error.map_or_else(|| timeout_reply(conn.session().resp()), error_reply);
        let client = conn.session().id();
        self.mailboxes.post(conn.session().thread(), IoThreadMessage::unblock(client, reply));
        true
    }

    /// Unblocks all clients with an error and disconnects them, because this node is becoming a replica. The exceptions
    /// are:
    ///
    /// - Clients that are blocked on keys and follow redirects get `redirect` instead, or stay blocked if a replica can
    ///   serve them.
    /// - In a cluster, clients blocked on keys are skipped here. They are redirected when the new slot assignment takes
    ///   effect.
    /// - If `is_silent` is set, clients that do not follow redirects are disconnected without an error.
    pub fn unblock_all(
        &self,
        exclusive: &mut dyn ExclusiveAccess,
        redirect: Option<&ReplyError>,
        is_silent: bool,
    ) {
        let error = ReplyError::fixed(
            "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
        );
        let stats = self.waiter_stats();
        let are_routed = self.settings().cluster_enabled;
        let proof = ExclusiveProof::of(&exclusive);
        for state in exclusive.threads() {
            for (_, conn) in state.iter_mut() {
                if are_routed && conn.session().blocked().is_some() {
                    continue;
                }
                if let (Some(waiter), Some(_), true) =
                    (conn.session().blocked(), redirect, conn.session().is(SessionFlags::FOLLOWS_REDIRECTS))
                {
                    if waiter.command.has(Flags::WRITE) || !conn.session().is(SessionFlags::READONLY) {
                        self.unblock(proof, stats, conn, redirect);
                    }
                    continue;
                }
                let client = conn.session().id();
                let error =
                    (!is_silent || conn.session().is(SessionFlags::FOLLOWS_REDIRECTS)).then_some(&error);
                if conn.wait().is_some_and(|wait| wait.is_for_replicas()) {
                    conn.answer_wait();
                } else if let Some(waiter) = conn.session().blocked().cloned()
                    && self.forget_waiter(conn.session_mut())
                {
                    self.count_unblocked(stats, &waiter, error);
                } else {
                    continue;
                }
                let reply = error.map(error_reply).unwrap_or_default();
                self.mailboxes.post(conn.session().thread(), IoThreadMessage::unblock(client, reply));
                conn.session_mut().close_after_reply();
            }
        }
    }

    /// Marks a connection for closing, and notifies its IO thread.
    pub fn close_asap(&self, _: ExclusiveProof<'_>, thread: usize, conn: &mut Conn) {
        if conn.prepare_close() {
            conn.close_asap();
        }
        // Unregister now, so that no more elements are popped for this client and no more messages are sent to it.
        self.forget_waiter(conn.session_mut());
        self.pubsub.forget(conn.session_mut());
        if let Some(feed) = conn.feed() {
            // Release the log data that was retained for this replica.
            feed.close();
            self.log.trim();
        }
        self.mailboxes.post(thread, IoThreadMessage::Kill { client: conn.session().id() });
    }
}
