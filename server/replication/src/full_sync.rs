//! The master's side of a full sync. Replicas that wait at the same time share one snapshot.
//!
//! There are two modes, as in Redis:
//!
//! - **Diskless** (`repl-diskless-sync yes`, the default): the snapshot is streamed to the replicas as it is created.
//!   It ends with an *EOF mark*, a random string that the master announces in advance. The snapshot begins when a
//!   replica has waited for `repl-diskless-sync-delay`, or when `repl-diskless-sync-max-replicas` are waiting.
//! - **Disk-based**: the snapshot is written to a file, and then sent. It begins immediately, and more replicas can
//!   join until the file is complete. Replicas that do not support EOF marks (`REPLCONF capa eof`) need this mode.
//!
//! ```text
//!  diskless   waiting ──▶ snapshot is created and sent ──▶ EOF mark is sent ──first REPLCONF ACK──▶ online
//!  file       waiting ──▶ snapshot is written to a file ──▶ file is sent ─────────────────────────▶ online
//! ```
//!
//! An online replica receives the write log, starting at the snapshot's offset. For a tool that wants only the snapshot
//! (`REPLCONF rdb-only 1`), a new snapshot starts immediately, and no log is retained.
//!
//! **Invariant:** while a snapshot is being sent, only the `snapshot` thread writes to the sockets of its replicas.
//! Before the transfer, each replica's [`ReplicaFeed`] (its outgoing stream) sends newlines as keepalives. After the transfer,
//! the feed sends the write log.

use crate::Replication;
use crate::replica::ReplicaSyncState;
use disk::{KeyEncodingOptions, SnapshotFormat, SnapshotPurpose, SnapshotRecipient};
use os::{Socket, clock, log, random, write_some};
use parking_lot::Mutex;
use persistence::Dialect;
use persistence::storage::TemporaryFile;
use session::{ExclusiveGuard, IoThreadMessage, ReplicaFeed, ReplicaFeedState};
use stats::ThreadStats;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The length, in bytes, of the EOF marker that ends a diskless snapshot.
pub(crate) const MARK_LEN: usize = 40;

/// The maximum size of one write to the sockets.
const PIECE_BYTES: usize = 64 * 1024;

/// The kind of snapshot that a replica needs. Replicas share a snapshot if its transfer mode and encoding match.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SnapshotRequirements {
    /// If true, the snapshot is streamed as it is created, and ends with an EOF mark. If false, it is written to a file
    /// first, and sent with a length prefix.
    pub diskless: bool,
    /// The snapshot contains functions, but no keys (`REPLCONF rdb-filter-only functions`).
    pub functions_only: bool,
    pub recipient: SnapshotRecipient,
}

impl SnapshotRequirements {
    fn is_sent_like(self, other: SnapshotRequirements) -> bool {
        (self.diskless, self.functions_only) == (other.diskless, other.functions_only)
    }

    /// Returns the newest dialect (the data format of a server version) that the replica may support, or `None` if it
    /// supports every dialect.
    fn newest_dialect(self) -> Option<Dialect> {
        match self.recipient {
            SnapshotRecipient::OwnFiles | SnapshotRecipient::Balas => None,
            SnapshotRecipient::Redis7 => Some(Dialect::Redis74),
            SnapshotRecipient::Redis8 => Some(Dialect::Redis88),
            SnapshotRecipient::Named(dialect) => Some(dialect),
        }
    }
}

/// A replica that is waiting for a snapshot.
pub(crate) struct WaitingReplica {
    /// The client ID of its connection.
    pub client: u64,
    /// A duplicate of its socket, for the `snapshot` thread.
    pub socket: Socket,
    pub kind: SnapshotRequirements,
    /// Whether the replica expects `+FULLRESYNC` before the snapshot: true for PSYNC, false for SYNC.
    pub expects_fullresync: bool,
    /// Whether the client is a tool that wants only the snapshot, without the replication stream.
    pub snapshot_only: bool,
    /// The replica's address, for log messages.
    pub label: String,
    /// When the replica started waiting, as a [`clock::steady_ms`] timestamp.
    pub since_ms: i64,
}

impl WaitingReplica {
    /// Whether the snapshot may be delayed by up to `repl-diskless-sync-delay`, so that more replicas can join.
    fn may_be_delayed(&self) -> bool {
        self.kind.diskless && !self.snapshot_only
    }
}

/// The pending and running full syncs that this node serves to its replicas.
#[derive(Default)]
pub struct FullSyncScheduler {
    /// Replicas for which no snapshot has begun.
    waiting: Mutex<Vec<WaitingReplica>>,
    running: Mutex<Option<RunningSnapshot>>,
    /// Whether a job for the waiting replicas is already queued on the `snapshot` thread.
    submitted: AtomicBool,
    stats: OnceLock<Arc<ThreadStats>>,
}

/// The snapshot for replicas that is being created or sent.
struct RunningSnapshot {
    kind: SnapshotRequirements,
    /// The encoding of the snapshot. `None` before the snapshot begins.
    encoding: Option<KeyEncodingOptions>,
    /// The client IDs of all its replicas.
    clients: Vec<u64>,
    /// The snapshot's replication offset. `None` before the snapshot begins, and again once its file is complete.
    offset: Option<u64>,
    /// Replicas that have joined while the file was being written.
    joined: Vec<WaitingReplica>,
    /// The snapshot contains keys that were deleted by FLUSHALL, so it must not be sent.
    cancelled: bool,
    /// Whether all receivers want only the snapshot, without the replication stream.
    snapshot_only: bool,
}

impl FullSyncScheduler {
    /// Whether a snapshot for replicas is being created or sent.
    pub fn is_running(&self) -> bool {
        self.running.lock().is_some()
    }

    /// Whether the running snapshot is streamed only to tools, which therefore determine its speed.
    pub fn is_streaming_to_tools(&self) -> bool {
        self.running.lock().as_ref().is_some_and(|running| running.kind.diskless && running.snapshot_only)
    }

    /// Removes a replica that has disconnected.
    pub(crate) fn forget(&self, client: u64) {
        self.waiting.lock().retain(|replica| replica.client != client);
    }

    /// Cancels the snapshot in progress when FLUSHALL makes it obsolete. Its replicas are disconnected, and request
    /// another full sync.
    pub(crate) fn cancel(&self) {
        if let Some(running) = &mut *self.running.lock() {
            // A snapshot without an offset need not be canceled. Either it has not begun, so it will not contain the
            // deleted keys, or its file is complete, so the replicas receive the file followed by FLUSHALL.
            running.cancelled |= running.offset.is_some();
        }
    }
}

impl Replication {
    /// Returns the counters of the `snapshot` thread.
    fn full_sync_stats(&self) -> &ThreadStats {
        self.full_syncs.stats.get_or_init(|| self.stats.thread())
    }

    /// Registers a replica's request for a full sync. If a suitable snapshot is being written to a file, adds the
    /// replica to it and returns the snapshot's replication offset. Otherwise, queues the replica for the next
    /// snapshot.
    pub(crate) fn request_full_sync(self: &Arc<Self>, replica: WaitingReplica) -> Option<u64> {
        let encoding = self.encoding_for(replica.kind);
        if let Some(running) = &mut *self.full_syncs.running.lock()
            && let Some(offset) = running.offset
            && running.kind.is_sent_like(replica.kind)
            && running.encoding == Some(encoding)
            && self.can_continue(replica.kind.newest_dialect(), offset)
            && !replica.kind.diskless
            && replica.expects_fullresync
            && !replica.snapshot_only
            && !running.cancelled
        {
            log::notice("Waiting for end of BGSAVE for SYNC");
            running.clients.push(replica.client);
            running.joined.push(replica);
            return Some(offset);
        }
        let settings = self.settings();
        if replica.may_be_delayed() && settings.repl_diskless_sync_delay_seconds > 0 {
            log::notice("Delay next BGSAVE for diskless SYNC");
        }
        self.full_syncs.waiting.lock().push(replica);
        self.start_full_sync_if_due();
        None
    }

    /// Starts a snapshot if a replica has waited long enough, or if enough replicas are waiting. Runs several times
    /// per second.
    pub fn start_full_sync_if_due(self: &Arc<Self>) {
        let settings = self.settings();
        let delay_ms = settings.repl_diskless_sync_delay_seconds as i64 * 1000;
        // 0 means that the number of replicas does not matter.
        let enough = settings.repl_diskless_sync_max_replicas;
        let is_due = {
            let waiting = self.full_syncs.waiting.lock();
            let diskless = waiting.iter().filter(|replica| replica.kind.diskless);
            let is_enough = enough > 0 && diskless.count() >= enough;
            let is_due = |replica: &WaitingReplica| {
                !replica.may_be_delayed() || is_enough || clock::steady_ms() - replica.since_ms >= delay_ms
            };
            waiting.iter().any(is_due)
        };
        if is_due && !self.full_syncs.submitted.swap(true, Ordering::AcqRel) {
            let replication = self.clone();
            self.disk.snapshots().submit(move |_| replication.run_full_sync());
        }
    }

    /// Whether the running snapshot is still needed. It must not have been canceled or aborted, and must either have a
    /// connected replica or be kept as this node's RDB file.
    fn is_full_sync_wanted(&self) -> bool {
        let is_given_up = self.disk.snapshots().is_given_up();
        let running = self.full_syncs.running.lock();
        let Some(running) = running.as_ref().filter(|_| !is_given_up) else { return false };
        let is_kept = !running.kind.diskless && self.keeps_file();
        !running.cancelled && (is_kept || running.clients.iter().any(|&client| self.has_replica(client)))
    }

    /// Moves the waiting replicas that can share a snapshot into `group`. An empty group starts with the replica that
    /// has waited longest.
    fn fill_group(&self, group: &mut Vec<WaitingReplica>) {
        // Choosing an encoding locks slots, so it must happen before `waiting` is locked.
        let kinds: Vec<SnapshotRequirements> =
            self.full_syncs.waiting.lock().iter().chain(&*group).map(|replica| replica.kind).collect();
        let encodings: Vec<_> = kinds.into_iter().map(|kind| (kind, self.encoding_for(kind))).collect();
        let encoding_of =
            |kind| encodings.iter().find(|(other, _)| *other == kind).map(|(_, encoding)| *encoding);
        let mut waiting = self.full_syncs.waiting.lock();
        waiting.retain(|replica| self.has_replica(replica.client));
        let Some(kind) = group.first().or(waiting.first()).map(|replica| replica.kind) else { return };
        let shares = |other: &WaitingReplica| {
            other.kind.is_sent_like(kind) && encoding_of(other.kind) == encoding_of(kind)
        };
        group.extend(waiting.extract_if(.., |other| shares(other)));
        let clients = group.iter().map(|replica| replica.client).collect();
        let running = RunningSnapshot {
            kind,
            encoding: None,
            clients,
            offset: None,
            joined: Vec::new(),
            cancelled: false,
            snapshot_only: group.iter().all(|replica| replica.snapshot_only),
        };
        *self.full_syncs.running.lock() = Some(running);
    }

    /// Returns the encoding in which a replica would receive the current dataset.
    fn encoding_for(&self, kind: SnapshotRequirements) -> KeyEncodingOptions {
        self.disk.snapshots().encoding_for(&snapshot_format(kind))
    }

    /// Checks that a replica that needs `kind` can use a snapshot taken at `offset` in `encoding`.
    fn check_snapshot_for(
        &self,
        kind: SnapshotRequirements,
        encoding: Option<KeyEncodingOptions>,
        offset: u64,
    ) -> io::Result<()> {
        if kind.functions_only {
            return Ok(());
        }
        self.check_readable(kind.newest_dialect()).map_err(io::Error::other)?;
        if encoding != Some(self.encoding_for(kind)) {
            return Err(io::Error::other("the replicas need different dialects"));
        }
        if !self.can_continue(kind.newest_dialect(), offset) {
            return Err(io::Error::other("the replicas cannot apply the open transaction of the master"));
        }
        Ok(())
    }

    /// Creates the next snapshot and sends it to its replicas. Runs on the `snapshot` thread.
    fn run_full_sync(self: &Arc<Self>) {
        self.full_syncs.submitted.store(false, Ordering::Release);
        let mut group = Vec::new();
        self.fill_group(&mut group);
        let Some(kind) = group.first().map(|replica| replica.kind) else { return };
        let target = if kind.diskless { "replicas sockets" } else { "disk" };
        log::notice(&format!("Starting BGSAVE for SYNC with target: {target}"));
        let result =
            if kind.diskless { self.send_diskless(kind, group) } else { self.send_from_file(kind, group) };
        let running = self.full_syncs.running.lock().take();
        if let Err(error) = result {
            log::event!(Warning, "snapshot_not_sent", "SYNC failed: {error}", %error);
            self.disk.make_room_for_sync(&error);
            // Disconnect this snapshot's replicas, so that they reconnect and request another full sync.
            running.into_iter().flat_map(|running| running.clients).for_each(|client| self.kill(client));
        }
        // Serve any replicas whose delay elapsed during this sync.
        self.start_full_sync_if_due();
    }

    /// Runs with exclusive access at the snapshot's point in time. Activates the write log if needed, and makes it
    /// retain all later writes for the replicas in `group`. Removes disconnected replicas, and returns the snapshot's
    /// replication offset.
    fn begin_snapshot(
        &self,
        exclusive: &mut ExclusiveGuard<'_>,
        group: &mut Vec<WaitingReplica>,
        state: ReplicaFeedState,
    ) -> io::Result<u64> {
        // Add the replicas that requested a sync while this thread was waiting for exclusive access.
        self.fill_group(group);
        // Check compatibility again: the dataset may have changed since the replicas were accepted and grouped.
        let encoding = group.first().map(|replica| self.encoding_for(replica.kind));
        for replica in group.iter() {
            self.check_snapshot_for(replica.kind, encoding, self.data.log().end())?;
        }
        let with_keys = group.iter().filter(|replica| !replica.kind.functions_only);
        self.note_snapshot_for(exclusive.proof(), with_keys.map(|replica| replica.client));
        if !self.data.log().is_active() {
            let history = self.data.history().ids();
            log::notice(&format!(
                "Replication backlog created, my new replication IDs are '{}' and '{}'",
                history.replid, history.replid2
            ));
        }
        self.data.log().activate(exclusive.proof());
        // Force a SELECT before the next write, because the new replicas do not know which database is selected.
        self.data.log().forget_db();
        let offset = self.data.log().end();
        let mut result = Ok(offset);
        group.retain(|replica| {
            let Some(feed) = self.feed_of(replica.client) else { return false };
            match self.data.log().cursor_at(offset) {
                _ if replica.snapshot_only => feed.set_state(state),
                Ok(cursor) => feed.start_snapshot(cursor, state),
                Err(_) => result = Err(io::Error::other("the log has moved")),
            }
            true
        });
        if let Some(running) = &mut *self.full_syncs.running.lock() {
            running.offset = Some(offset);
            running.encoding = encoding;
        }
        if group.is_empty() { Err(io::Error::other("the replicas are gone")) } else { result }
    }

    /// Returns a client's feed. Searches the feeds rather than the connections, because a connection is detached from
    /// its IO thread while PSYNC runs.
    fn feed_of(&self, client: u64) -> Option<Arc<ReplicaFeed>> {
        self.feeds.load().iter().find(|feed| feed.client() == client).cloned()
    }

    /// Returns the reply to PSYNC that announces a full sync.
    pub(crate) fn announcement(&self, offset: u64) -> String {
        format!("+FULLRESYNC {} {offset}\r\n", self.data.history().ids().replid)
    }

    /// Sends the reply to PSYNC. Write errors are ignored: such a short write fails only if the replica has stopped
    /// reading, in which case sending the snapshot fails too.
    fn announce(&self, group: &mut [WaitingReplica], offset: u64) {
        let announcement = self.announcement(offset);
        for replica in group.iter_mut().filter(|replica| replica.expects_fullresync) {
            let _ = replica.socket.write(announcement.as_bytes());
        }
    }

    /// Performs a diskless full sync: sends the snapshot to all replicas of `group` while it is created.
    fn send_diskless(
        self: &Arc<Self>,
        kind: SnapshotRequirements,
        group: Vec<WaitingReplica>,
    ) -> io::Result<()> {
        log::notice(&format!("Background RDB transfer started by pid {}", std::process::id()));
        let eof_mark = random::hex(MARK_LEN);
        let is_wanted = || self.is_full_sync_wanted();
        let group = RefCell::new(group);
        // `snapshots().take` below calls `begin` first, and then `send_header` with the snapshot's replication offset.
        let send_header = |offset| {
            self.announce(&mut group.borrow_mut(), offset);
            let mut fanout = FanoutWriter::new(self, group.take());
            fanout.write_all(format!("$EOF:{eof_mark}\r\n").as_bytes())?;
            Ok(io::BufWriter::with_capacity(PIECE_BYTES, fanout))
        };
        let begin = |exclusive: &mut ExclusiveGuard<'_>| {
            self.begin_snapshot(exclusive, &mut group.borrow_mut(), ReplicaFeedState::Snapshot)
        };
        let taken = self.disk.snapshots().take(&snapshot_format(kind), is_wanted, send_header, begin);
        let sent = taken.and_then(|mut out| {
            out.write_all(eof_mark.as_bytes())?;
            Ok(out.into_inner()?)
        });
        let fanout = sent.inspect_err(|error| {
            // Check the error too: failed connections may not be closed yet, so the sync can still appear to be wanted.
            let all_lost = error.kind() == io::ErrorKind::NotConnected;
            if all_lost || !self.is_full_sync_wanted() {
                log::warning("Diskless rdb transfer, last replica dropped, killing fork child.");
            }
        })?;
        log::notice(&format!(
            "Diskless rdb transfer, done reading from pipe, {} replicas still up.",
            fanout.receivers.len()
        ));
        log::notice("Background RDB transfer terminated with success");
        fanout.finish(ReplicaFeedState::Marked);
        Ok(())
    }

    /// Whether the file written for a disk-based full sync is kept as this node's RDB file.
    fn keeps_file(&self) -> bool {
        let settings = self.settings();
        !settings.save.is_empty() && !settings.rdb_del_sync_files
    }

    /// Performs a disk-based full sync: writes the snapshot to a file, then sends it to the replicas in `group` and to
    /// any that joined in the meantime.
    fn send_from_file(
        self: &Arc<Self>,
        kind: SnapshotRequirements,
        group: Vec<WaitingReplica>,
    ) -> io::Result<()> {
        let settings = self.settings();
        let group = RefCell::new(group);
        let is_wanted = || self.is_full_sync_wanted();
        let mut changes = 0;
        let mut moment = Default::default();
        let mut suits_dir = false;
        // `snapshots().take` below calls `begin` first, and then `create` with the snapshot's replication offset.
        let create = |offset| {
            self.announce(&mut group.borrow_mut(), offset);
            let claim = self.disk.snapshots().claim_files();
            let created = claim.and_then(|_claim| TemporaryFile::create(os::temporary_full_sync()))?;
            Ok(io::BufWriter::with_capacity(256 * 1024, created))
        };
        let begin = |exclusive: &mut ExclusiveGuard<'_>| {
            (changes, moment) = (self.data.changes(), self.disk.current().now());
            let encoding = self.encoding_for(kind);
            let own = self.disk.saves().dialect().get(&settings);
            suits_dir = own.reads(encoding.dialect) && own.backlens() == encoding.backlens;
            self.begin_snapshot(exclusive, &mut group.borrow_mut(), ReplicaFeedState::WaitsForFile)
        };
        let written = self.disk.snapshots().take(&snapshot_format(kind), is_wanted, create, begin)?;
        let written = written.into_inner().map_err(io::IntoInnerError::into_error)?;
        let file = File::open(written.path())?;
        if self.keeps_file() && !kind.functions_only && suits_dir {
            let claim = || self.disk.snapshots().claim_files();
            let kept = self.disk.current().install_dump(&settings, written, moment, claim);
            self.disk.snapshots().note_background_save(&kept, changes);
        } else {
            // Unlink the temporary file. It stays readable through the open handle.
            drop(written);
        }
        let mut group = group.into_inner();
        {
            let _exclusive = self.gate.enter_exclusive();
            // Clear the offset, so that no more replicas can join this snapshot.
            if let Some(running) = &mut *self.full_syncs.running.lock() {
                running.offset = None;
                group.append(&mut running.joined);
            }
            for &WaitingReplica { client, .. } in &group {
                if let Some(feed) = self.feed_of(client) {
                    feed.set_state(ReplicaFeedState::Snapshot);
                    self.set_replica_state(client, ReplicaSyncState::ReceivesFile);
                }
            }
        }
        let mut fanout = FanoutWriter::new(self, group);
        if fanout.receivers.is_empty() {
            return Ok(());
        }
        fanout.write_all(format!("${}\r\n", file.metadata()?.len()).as_bytes())?;
        io::copy(&mut io::BufReader::with_capacity(PIECE_BYTES, file), &mut fanout)?;
        fanout.finish(ReplicaFeedState::Online);
        Ok(())
    }
}

fn snapshot_format(kind: SnapshotRequirements) -> SnapshotFormat {
    let purpose =
        if kind.functions_only { SnapshotPurpose::FunctionsForReplicas } else { SnapshotPurpose::Replicas };
    SnapshotFormat { recipient: kind.recipient, purpose, is_commands: false }
}

/// A writer that sends the same data to several replicas. The slowest replica determines the speed.
struct FanoutWriter<'s> {
    replication: &'s Arc<Replication>,
    receivers: Vec<ReceivingReplica>,
}

struct ReceivingReplica {
    replica: WaitingReplica,
    /// How many bytes of the current piece the socket has accepted.
    sent: usize,
    /// When the socket last accepted data.
    last_progress: Instant,
}

impl FanoutWriter<'_> {
    fn new(replication: &Arc<Replication>, group: Vec<WaitingReplica>) -> FanoutWriter<'_> {
        let now = clock::monotonic();
        let receivers = group
            .into_iter()
            .map(|replica| ReceivingReplica { replica, sent: 0, last_progress: now })
            .collect();
        FanoutWriter { replication, receivers }
    }

    /// Gives the sockets back to the feeds, which continue in `state`.
    fn finish(&self, state: ReplicaFeedState) {
        let _exclusive = self.replication.gate.enter_exclusive();
        for ReceivingReplica { replica, .. } in &self.receivers {
            if let Some(feed) = self.replication.feed_of(replica.client) {
                feed.set_state(state);
                self.replication.set_replica_state(replica.client, ReplicaSyncState::Online);
            }
            log::notice(&format!(
                "Streamed RDB transfer with replica {} succeeded (socket). New writes follow when the \
                 replica acknowledges the snapshot.",
                replica.label
            ));
            let replica = &replica.label;
            log::event!(Notice, "snapshot_sent", "Synchronization with replica {replica} succeeded", replica);
        }
        // Wake the I/O threads to send the writes made since the snapshot. This is needed for a diskless sync too,
        // because the ACK that starts the stream may already have arrived.
        self.replication.mailboxes.post_all(|| IoThreadMessage::LogMoved);
    }
}

impl ReceivingReplica {
    /// Sends as much of `piece` as the socket accepts now. Returns false if the replica has disconnected, or has
    /// not accepted data for longer than `timeout` (`repl-timeout`).
    fn send(&mut self, replication: &Replication, piece: &[u8], timeout: Duration) -> bool {
        if !replication.has_replica(self.replica.client) {
            return false;
        }
        match write_some(&mut self.replica.socket, &piece[self.sent..]) {
            Ok(0) => {}
            Ok(n) => {
                self.sent += n;
                replication.full_sync_stats().repl_out_bytes.add(n as u64);
                self.last_progress = clock::monotonic();
            }
            Err(error) => {
                log::warning(&format!("Diskless rdb transfer, write error sending DB to replica: {error}"));
                return false;
            }
        }
        if self.sent < piece.len() && self.last_progress.elapsed() > timeout {
            log::warning(&format!("Disconnecting timedout replica (full sync): {}", self.replica.label));
            return false;
        }
        true
    }
}

impl Write for FanoutWriter<'_> {
    /// Blocks until every replica's socket has accepted all of `piece`. Disconnects replicas that fail, and continues
    /// without them. Fails if no replica is left, or if the snapshot is no longer needed.
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        const PAUSE: Duration = Duration::from_millis(1);
        for receiver in &mut self.receivers {
            receiver.sent = 0;
        }
        loop {
            let timeout = Duration::from_secs(self.replication.config.settings().repl_timeout_seconds.max(1));
            self.receivers.retain_mut(|receiver| {
                let is_connected = receiver.send(self.replication, piece, timeout);
                if !is_connected {
                    self.replication.kill(receiver.replica.client);
                }
                is_connected
            });
            let all_lost = self.receivers.is_empty();
            // Check for completion before cancellation: once all replicas have the last piece, a FLUSHALL must not make
            // the full sync fail.
            if !all_lost && self.receivers.iter().all(|receiver| receiver.sent == piece.len()) {
                return Ok(piece.len());
            }
            if all_lost || !self.replication.is_full_sync_wanted() {
                return Err(io::Error::new(io::ErrorKind::NotConnected, "it is no longer needed"));
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
