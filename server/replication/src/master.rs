//! The master's side of replication. For a master, a replica is a connection with a cursor in the write log.

use crate::dialects::{exact_dialect, possible_types, reads_all_dialects};
use crate::full_sync::{SnapshotRequirements, WaitingReplica};
use crate::in_sync::GETACK;
use crate::replica::{
    CallState, ConnectedReplica, ReplicaSyncState, STOP_MARK, announced_ip, replica_label, unique_name,
};
use crate::reports::ReceivedReports;
use crate::round_trips::RoundTrips;
use crate::{Replication, SentinelWatchHandle};
use disk::SnapshotRecipient;
use os::{Socket, clock, log};
use persistence::{Dialect, ServerFamily};
use recovery::Event;
use session::{
    Conn, DeferredConnAction, IoThreadMessage, ReceivedReport, ReplicaAck, ReplicaFeed, ReplicaFeedState,
    ReplicaHandshake,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use threads::ExclusiveProof;
use write_log::{BacklogState, LogCursor, PING, WriteLog};

impl Replication {
    /// Handles the part of PSYNC, SYNC and REPLCONF that needs the connection.
    pub fn serve_request(self: &Arc<Self>, conn: &mut Conn, request: DeferredConnAction) {
        match request {
            DeferredConnAction::Feed(cursor) => self.start_feed(conn, Some(cursor), true),
            DeferredConnAction::FullSync { needs_length, expects_fullresync } => {
                self.start_full_sync(conn, needs_length, expects_fullresync)
            }
            DeferredConnAction::Ack(ack) => {
                if let Some(feed) = conn.feed() {
                    feed.acknowledged();
                }
                self.acked(conn.session().id(), ack);
            }
            DeferredConnAction::Received(report) => self.note_received(conn.session().id(), report),
            // Bypass the reply buffer, which is discarded after each command from the master.
            DeferredConnAction::AckMaster => conn.output_mut().extend_from_slice(&self.answer_getack()),
            // The caller handles these requests, which are unrelated to replication.
            DeferredConnAction::Debug
            | DeferredConnAction::ShareSocket(_)
            | DeferredConnAction::UserChanged
            | DeferredConnAction::SendStrings(_)
            | DeferredConnAction::AwaitIndexes(_)
            | DeferredConnAction::LoginFailed { .. } => {}
        }
    }

    fn start_full_sync(self: &Arc<Self>, conn: &mut Conn, needs_length: bool, expects_fullresync: bool) {
        self.start_feed(conn, None, expects_fullresync);
        let Some(socket) = second_handle(conn) else { return };
        let handshake = conn.session().replica();
        let functions_only = handshake.is_some_and(|said| said.functions_only);
        // Stream a functions-only snapshot directly, because a file without keys must not become this node's RDB file.
        let diskless = !needs_length && (functions_only || self.settings().repl_diskless_sync);
        let kind = SnapshotRequirements {
            diskless,
            functions_only,
            recipient: handshake.map_or(SnapshotRecipient::OwnFiles, recipient),
        };
        let label = replica_label(handshake, conn.session().peer());
        let client = conn.session().id();
        let since_ms = clock::steady_ms();
        let snapshot_only = handshake.is_some_and(|said| said.snapshot_only);
        let waiting =
            WaitingReplica { client, socket, kind, expects_fullresync, snapshot_only, label, since_ms };
        if let Some(offset) = self.request_full_sync(waiting) {
            // The replica has joined a running snapshot. If that snapshot's other replicas have disconnected, the log
            // may no longer contain its offset. In that case, close the connection so that the replica retries.
            conn.output_mut().extend_from_slice(self.announcement(offset).as_bytes());
            if conn.flush().is_err() {
                conn.close_asap();
            }
            match (conn.feed(), self.data.log().cursor_at(offset)) {
                (Some(feed), Ok(cursor)) => feed.start_snapshot(cursor, ReplicaFeedState::WaitsForFile),
                _ => conn.close_asap(),
            }
        }
    }

    fn start_feed(self: &Arc<Self>, conn: &mut Conn, cursor: Option<LogCursor>, acknowledges: bool) {
        // Flush first, because the replication stream must not overtake the reply to PSYNC.
        if conn.flush().is_err() || !conn.output().is_empty() {
            conn.close_asap();
        }
        let Some(socket) = second_handle(conn) else { return };
        let handshake = conn.session().replica().cloned().unwrap_or_default();
        let state =
            if cursor.is_some() { ReplicaSyncState::Online } else { ReplicaSyncState::WaitsForSnapshot };
        let address = replica_label(Some(&handshake), conn.session().peer());
        if cursor.is_none() {
            self.dialects.forget_version(&address);
        }
        let mut replica = ConnectedReplica {
            ip: announced_ip(Some(&handshake), conn.session().peer()).to_owned(),
            port: handshake.listening_port,
            state,
            name: handshake.node_id.clone().unwrap_or_default(),
            run_id: handshake.run_id.clone(),
            safe_offset: None,
            reports: ReceivedReports::default(),
            is_promotable: !handshake.snapshot_only && handshake.listening_port != 0,
            persists: !handshake.persists_nothing,
            is_writable: true,
            round_trips: RoundTrips::default(),
            has_data: cursor.is_some(),
            acked_offset: cursor.as_ref().map_or(0, LogCursor::get),
            on_disk_offset: None,
            acked_ms: clock::steady_ms(),
            acknowledges,
            snapshot_only: handshake.snapshot_only,
            dialect: self.dialects.of_stream(&handshake, &address),
            has_exact_dialect: exact_dialect(&handshake).is_some(),
            types: self.dialects.known_types(&handshake, &address),
            possible_types: possible_types(&handshake),
            doubted_from: None,
            capabilities: crate::dialects::capabilities(&handshake),
            restores_parts: handshake.restores_parts,
            is_balas: handshake.is_balas,
            call: CallState::of(conn.session(), &self.settings()),
        };
        let feed = Arc::new(ReplicaFeed::new(conn.session().id(), socket, cursor));
        let dialect = replica.dialect;
        let mut replicas = self.replicas.lock();
        if handshake.node_id.is_none() {
            replica.name = unique_name(&address, handshake.run_id.as_deref(), replicas.values());
        }
        replicas.insert(feed.client(), replica);
        self.change_feeds(&replicas, |feeds| feeds.push(feed.clone()));
        drop(replicas);
        self.dialects.note_replica(dialect, self.data.log().end());
        self.backlog_used_ms.store(clock::steady_ms(), Ordering::Relaxed);
        if handshake.snapshot_only {
            self.step(Event::BackupTaken);
            self.data.log().offer_backlog();
        } else {
            self.step(Event::ReplicaConnected {
                address: &address,
                may_persist: !handshake.persists_nothing,
            });
            // Let the Sentinels discover this replica now, because a failover does not reconfigure unknown replicas.
            self.watched().filter(SentinelWatchHandle::is_watched).inspect(SentinelWatchHandle::ask_for_info);
        }
        self.recorder.notify();
        conn.become_replica(feed);
    }

    /// Closes the silent connection of a dropped replica once a newer one has its address. A machine that has rebooted
    /// leaves such a connection behind, and it would count as a second replica until `repl-timeout`.
    pub(crate) fn close_superseded(&self, now_ms: i64) {
        const SILENT_MS: i64 = 2000;
        let awaited =
            Vec::from_iter(self.awaited.lock().iter().flat_map(|state| state.roster.listed().cloned()));
        let replicas = self.replicas.lock();
        for (client, old) in replicas.iter() {
            let supersedes = |new: &ConnectedReplica| {
                new.name == old.name || new.address() == old.address() && !awaited.contains(&old.name)
            };
            let is_silent =
                old.is_balas && old.port != 0 && old.is_online() && now_ms - old.acked_ms > SILENT_MS;
            if is_silent && replicas.range(client + 1..).any(|(_, new)| new.is_balas && supersedes(new)) {
                self.kill(*client);
            }
        }
    }

    /// Removes a disconnected replica from `waiting_replicas`, where its handshake has put it.
    pub(crate) fn end_wait_of(&self, conn: &Conn) {
        let address =
            sentinel::Address::parse(&replica_label(conn.session().replica(), conn.session().peer()));
        if let Some((watch, address)) = self.watched.as_ref().zip(address) {
            watch.lock().replica_left(&address);
        }
    }

    /// Returns the client IDs of the replicas that run Valkey 8 or later.
    pub fn valkey_replicas(&self) -> Vec<u64> {
        let is_valkey = |replica: &ConnectedReplica| {
            !replica.snapshot_only && replica.dialect.and_then(Dialect::fork) == Some(ServerFamily::Valkey)
        };
        self.replicas
            .lock()
            .iter()
            .filter(|(_, replica)| is_valkey(replica))
            .map(|(client, _)| *client)
            .collect()
    }

    /// Notifies fully caught-up replicas that this process is shutting down cleanly.
    pub(crate) fn announce_stop(&self, _: ExclusiveProof<'_>) {
        for feed in self.feeds.load().iter() {
            if self.replicas.lock().get(&feed.client()).is_some_and(|replica| replica.is_balas) {
                feed.end_with(self.data.log(), STOP_MARK);
            }
        }
    }

    /// Frees the backlog of a master that has had no replica for `repl-backlog-ttl`. Writes still get offsets, so the
    /// replication ID stays valid.
    pub(crate) fn expire_backlog(&self, now_ms: i64, ttl_seconds: u64) {
        let is_unused = || self.data.log().has_backlog() && !self.is_replica() && !self.has_replicas();
        if !is_unused() {
            return self.backlog_used_ms.store(now_ms, Ordering::Relaxed);
        }
        let unused_seconds = (now_ms - self.backlog_used_ms.load(Ordering::Relaxed)) / 1000;
        if ttl_seconds == 0 || unused_seconds <= ttl_seconds as i64 {
            return;
        }
        // Block changes to the role and the replica list, then check again.
        let _unchanged = (self.gate.enter_background(), self.replicas.lock());
        if is_unused() {
            self.data.log().set_backlog(BacklogState::Absent);
            log::notice(&format!(
                "Replication backlog freed after {ttl_seconds} seconds without connected replicas."
            ));
        }
    }

    fn acked(&self, client: u64, mut ack: ReplicaAck) {
        let commits = self.data.commits();
        let mut replicas = self.replicas.lock();
        let Some(replica) = replicas.get_mut(&client) else { return };
        if !std::mem::replace(&mut replica.has_data, true) {
            self.dialects.note_loaded(replica);
        }
        if let Some(limit) = replica.doubted_from {
            (ack.offset, ack.safe) = (ack.offset.min(limit), ack.safe.min(limit));
            ack.on_disk = ack.on_disk.map(|offset| offset.min(limit));
        }
        let is_first = replica.safe_offset.is_none();
        // Only synchronous replication relies on the replica's disk.
        let safe = if commits.holds_reads() { ack.safe } else { ack.offset };
        replica.acked_offset = replica.acked_offset.max(ack.offset);
        replica.reports.note_applied(ack.offset);
        replica.on_disk_offset = ack.on_disk;
        replica.persists = replica.persists && ack.persists || ack.on_disk.is_some();
        replica.is_writable = ack.is_writable;
        replica.acked_ms = clock::steady_ms();
        let confirmed = replica.commit_offset(false).unwrap_or(0)..self.confirmed_by(safe);
        replica.safe_offset = replica.safe_offset.max(Some(confirmed.end));
        replica.round_trips.note_progress(confirmed, self.latest_request(), replica.acked_ms);
        let has_changed = replica.is_balas
            && std::mem::replace(&mut replica.is_promotable, ack.is_promotable) != ack.is_promotable;
        let withdrawn = (has_changed && !ack.is_promotable).then(|| replica.name.clone());
        if replica.round_trips.note_ack(ack.offset) || is_first || has_changed {
            self.request_review();
        }
        drop(replicas);
        withdrawn.inspect(|name| self.release_replica(name));
        self.count_good();
        self.failover.note_ack();
        if ack.offset == 0 {
            self.leave_offset_zero();
        }
        if commits.term().is_some() {
            self.commit();
        }
        // This thread resumes its own waiting clients at the end of the batch. The first acknowledgment can also start
        // the stream, and a commit can release Pub/Sub messages.
        if self.gate.threads() > 1 || is_first || commits.holds_reads() {
            self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
    }

    fn note_received(&self, client: u64, mut report: ReceivedReport) {
        let mut replicas = self.replicas.lock();
        let Some(replica) = replicas.get_mut(&client) else { return };
        let Some(before) = replica.commit_offset(false) else { return };
        let (now_ms, end) = (clock::steady_ms(), self.data.log().end());
        report.offset = report.offset.min(replica.doubted_from.unwrap_or(end)).min(end);
        // The acknowledgment that answers a GETACK excludes that command.
        let acked_as = |offset: u64| offset.saturating_sub(GETACK.len() as u64);
        let running = if report.is_applying { acked_as(end).min(replica.acked_offset + 1) } else { 0 };
        let due = Some(acked_as(report.offset).max(running)).filter(|due| *due > replica.acked_offset);
        replica.reports.note(report, due, now_ms, self.in_sync.timeout_ms.load(Ordering::Relaxed));
        replica.round_trips.note_progress(before..replica.reports.offset, self.latest_request(), now_ms);
        if replica.round_trips.note_received(replica.reports.offset) {
            self.request_review();
        }
        drop(replicas);
        let commits = self.data.commits();
        if commits.term().is_some() && !commits.holds_reads() {
            self.commit();
            if self.gate.threads() > 1 {
                self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
            }
        }
    }

    /// Sends a cluster master's first PING early, because CLUSTER SLOTS omits a replica whose offset is 0.
    ///
    /// Requires: the role cannot change.
    fn leave_offset_zero(&self) {
        let is_master = self.config.settings().cluster_enabled && !self.is_replica();
        if is_master && self.data.log().end() == 0 && !self.data.are_writes_paused() {
            self.data.log().append_transient(PING);
        }
    }

    /// Records a keepalive newline, which a replica sends while loading its snapshot.
    pub(crate) fn heard_from(&self, client: u64) {
        if let Some(replica) = self.replicas.lock().get_mut(&client) {
            replica.acked_ms = clock::steady_ms();
        }
    }

    /// Records that a replica is receiving its snapshot, or has received it.
    pub(crate) fn set_replica_state(&self, client: u64, state: ReplicaSyncState) {
        if let Some(replica) = self.replicas.lock().get_mut(&client) {
            replica.state = state;
            if replica.is_online() {
                replica.acked_ms = clock::steady_ms();
                self.request_review();
            }
        }
        self.count_good();
    }

    /// Whether `offset` in the stream `replid` is ahead of this replica's log, but is expected to arrive soon from its
    /// master.
    pub fn will_reach(&self, log: &WriteLog, replid: &[u8], offset: i64) -> bool {
        self.is_replica()
            && self.is_link_up()
            && offset > log.end() as i64 + 1
            && replid == self.data.history().ids().replid.as_bytes()
    }

    /// Whether this node has every write that a replica has, given the `replid` and `offset` in the replica's PSYNC.
    pub fn has_all_before(&self, replid: &[u8], offset: i64) -> bool {
        let lineage = self.lineage();
        let term = lineage.find(&String::from_utf8_lossy(replid)).map(|at| &lineage.terms[at]);
        term.zip(u64::try_from(offset).ok())
            .is_some_and(|(term, offset)| offset <= term.end.saturating_add(1))
    }

    /// Returns a cursor for a replica that requests a partial resync from `offset`; `None` if it needs a full
    /// resync. `address` is its [`replica_label`].
    pub fn partial_resync(
        &self,
        said: &ReplicaHandshake,
        address: &str,
        replid: &[u8],
        offset: i64,
    ) -> Option<LogCursor> {
        let known = self.data.history().ids().continues(replid, offset, self.data.log().end());
        if !known || offset < 1 || !self.data.log().is_active() {
            return None;
        }
        let cursor = self.data.log().cursor_at(offset as u64 - 1).ok()?;
        if self.may_lack_data(said, address, cursor.get()) {
            return None;
        }
        self.can_continue(self.dialects.of_stream(said, address), cursor.get()).then_some(cursor)
    }
}

fn recipient(said: &ReplicaHandshake) -> SnapshotRecipient {
    if reads_all_dialects(said) {
        return SnapshotRecipient::Balas;
    }
    match (exact_dialect(said), said.dialect) {
        (None, Some(Dialect::Redis88)) => SnapshotRecipient::Redis8,
        (Some(dialect), _) | (None, Some(dialect)) => SnapshotRecipient::Named(dialect),
        (None, None) if said.listening_port == 0 => SnapshotRecipient::OwnFiles,
        (None, None) => SnapshotRecipient::Redis7,
    }
}

/// Duplicates the handle of a replica's socket. On an error, the connection is closed.
fn second_handle(conn: &mut Conn) -> Option<Socket> {
    let handle = conn.socket().duplicate().inspect_err(|error| {
        log::warning(&format!("Can't duplicate the socket of replica {}: {error}", conn.session().peer()));
        conn.close_asap();
    });
    handle.ok()
}
