//! Replication: this node's links to its master and its replicas.
//!
//! [`Replication`] holds the state for both roles. [`MasterEndpoint`] identifies the server to follow, and [`ConnectedReplica`]
//! describes a connected replica. Start with [`Replication::run_link`] for the replica's side, and
//! [`Replication::serve_request`] for the master's. `docs/internals/newest-data.md` explains how nodes find the newest
//! copy of the dataset after restarts.
//!
//! ```text
//!  master                                      replica
//!  ┌──────────────┐  PSYNC replid offset   ┌──────────────────┐
//!  │ write log    │ ◀───────────────────── │ link thread      │ handshake, snapshot
//!  │ ▲ ▲ cursors  │ ─── +CONTINUE ───────▶ │                  │
//!  │ │ └ replica  │ ─── snapshot ────────▶ │ loads it, then   │
//!  │ └── AOF      │ ─── stream ──────────▶ │ IO thread 0      │ applies the stream
//!  └──────────────┘ ◀── REPLCONF ACK ───── └──────────────────┘
//! ```
//!
//! A replica appends its master's stream unchanged to its own write log. Its offsets therefore match the master's, and
//! it can serve partial resyncs after a failover.
//!
//! After startup, only [`Replication::follow`] and [`Replication::promote`] change the role. Both need exclusive
//! access, so no command runs meanwhile. They are called by REPLICAOF, FAILOVER, PSYNC FAILOVER and the cluster.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod backup_pause;
mod balancer;
mod round_trips;
mod in_sync;
mod log_entries;
mod read_ahead;
mod reports;
mod record_file;
mod recorder;
mod recovery_events;
mod redis_marks;
mod stream;
mod replica;
mod awaited;
mod protection;
mod sentinel_monitoring;
mod json_marks;
mod dialects;
mod admission;
mod inquiry;
mod full_sync;
mod master;
mod target;
mod failover;
mod sentinel_handover;
mod attempt;
mod payload;
mod preserve_files;
mod master_check;
mod wire;
mod transfer;
mod link;
mod pings;
mod roll_call;
mod calls;
mod copy_back;

pub use admission::Requirement;
pub use awaited::{PromotableReplica, Voters};
pub use backup_pause::BACKUP_PAUSE_MAX_MS;
pub use failover::FailoverOptions;
pub use in_sync::CommitRule;
pub use json_marks::ValkeyReaderGuard;
pub use log_entries::{LogEntry, LogEntryScope, all_entries};
pub use master_check::{CAPABILITY, CAPABLE_REPLY, READS_RDB_17, RESTORES_PARTS, RUN_ID_PREFIX};
pub use protection::{ProtectionCause, ProtectionGap, ProtectionLevel};
pub use read_ahead::{REPORTS_RECEIVED, REPORTS_REPLY};
pub use recovery::PERSISTS_NOTHING;
pub use redis_marks::follows_redis;
pub use replica::{ConnectedReplica, replica_label};
pub use sentinel_handover::SentinelHandover;
pub use sentinel_monitoring::SentinelWatchHandle;
pub use target::MasterEndpoint;

use arc_swap::{ArcSwap, ArcSwapOption};
use config::{Config, Settings};
use crossbeam_utils::atomic::AtomicCell;
use disk::Disk;
use os::{ReloadableTlsContext, clock, log};
use parking_lot::{Condvar, Mutex};
use protocol::{ReplyError, ReplyWriter};
use recovery::{Address, Recovery};
use session::{
    Conn, IoThreadGate, IoThreadMessage, Mailboxes, ReplicaFeed, SharedHandles, SharedLink, reader,
};
use stats::{Stats, ThreadStats};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use store::Dataset;
use target::ReplicationTarget;
use threads::{ComponentMutex, ExclusiveProof, OrderedGuard};
use write_log::{PING, WriteLog};

/// The replication state of this node.
pub struct Replication {
    data: Arc<Dataset>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    mailboxes: Arc<Mailboxes>,
    disk: Arc<Disk>,
    tls: Arc<ReloadableTlsContext>,
    run_id: String,
    link_state: AtomicCell<LinkState>,
    /// The number of replicas whose last acknowledgment is recent enough for `min-replicas-to-write`.
    good_replicas: AtomicUsize,
    replicas: ComponentMutex<BTreeMap<u64, ConnectedReplica>>,
    /// The streams to the replicas. Changed only while `replicas` is locked.
    feeds: ArcSwap<Vec<Arc<ReplicaFeed>>>,
    has_replicas: AtomicBool,
    /// The offset up to which the log has been sent to the replicas.
    sent_offset: AtomicU64,
    target: ComponentMutex<ReplicationTarget>,
    target_changed: Condvar,
    /// The client ID of the connection to the master; 0 for none. Set while `target` is locked, and reset
    /// with exclusive access, so commands of an old connection cannot change the dataset.
    link: AtomicU64,
    /// When data last arrived from the master, as a [`clock::steady_ms`] timestamp.
    master_io_ms: AtomicI64,
    /// Set and cleared together with `link`.
    shared_link: ArcSwapOption<SharedLink>,
    /// Bytes of the stream that IO thread 0 has read, but not applied yet.
    input_bytes: AtomicU64,
    /// When the link to the master went down, as a [`clock::steady_ms`] timestamp. 0 if the link has never been up.
    link_down_since_ms: AtomicI64,
    /// While the log continues the loaded AOF: the range of offsets at that file's end that contains no writes.
    quiet: Mutex<Option<Range<u64>>>,
    /// After this replica restarts from its AOF: the master's offset when the replica reconnected. Pub/Sub messages
    /// before that offset may already have been delivered before the restart.
    catches_up_at: AtomicU64,
    /// When the backlog was last in use, as a [`clock::steady_ms`] timestamp. `repl-backlog-ttl` counts from this time.
    backlog_used_ms: AtomicI64,
    /// Until this [`clock::steady_ms`] timestamp, a load balancer may still consider this node the master, based on its
    /// last health check.
    balancer_due_ms: AtomicI64,
    /// When this node last turned from a master into a replica, as a [`clock::steady_ms`] timestamp.
    demoted_ms: AtomicI64,
    watched: Option<Mutex<sentinel::SentinelWatch>>,
    /// When writes began waiting for the Sentinels to confirm this node as master, as a [`clock::steady_ms`] timestamp.
    held_since_ms: AtomicI64,
    /// Whether the `roll-call` thread is running. When this server loses its Sentinels, that thread announces the
    /// server to its former peers.
    is_in_roll_call: AtomicBool,
    recovery: Mutex<Recovery>,
    /// A copy of [`Recovery::lacks_dataset`], which commands read without locking.
    lacks_dataset: AtomicBool,
    recorder: recorder::RestartRecorder,
    /// The replicas that have answered the [calls] of this starting master, and when. Emptied once one has reconnected.
    answered_at_start: Mutex<Vec<(recovery::Address, i64)>>,
    in_sync: in_sync::InSyncState,
    /// `None` unless this node is a master that decides by itself which replicas to wait for. Lock it before the rules
    /// in `in_sync`.
    awaited: Mutex<Option<awaited::AwaitedReplicas>>,
    dialects: dialects::ReplicaDialects,
    /// The client IDs of the replicas that are being asked for their version and modules.
    inquiries: Mutex<BTreeSet<u64>>,
    failover: failover::FailoverCoordinator,
    failovers: Mutex<cluster_bus::FailoverStats>,
    full_syncs: full_sync::FullSyncScheduler,
    backup_pause: Mutex<Option<backup_pause::BackupPause>>,
    /// The Unix time of the newest backup that `balas backup` has reported to this process.
    last_backup_ms: Mutex<Option<i64>>,
}

/// The state of the connection to the master.
///
/// ```text
///  Down ─▶ Connecting ─▶ Handshake ─▶ (full sync: Sync) ─▶ Up
///   ▲           └────────────┴──────────────┴──────────────┘ connection lost, or another master
///   └───────────────────────────────────┘
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum LinkState {
    #[strum(serialize = "connect")]
    Down,
    Connecting,
    Handshake,
    /// A snapshot is being received.
    Sync,
    #[strum(serialize = "connected")]
    Up,
}

impl Replication {
    reader!(failover: &failover::FailoverCoordinator);
    reader!(full_syncs: &full_sync::FullSyncScheduler);
    reader!(atomic good_replicas: usize);
    reader!(atomic lacks_dataset: bool);
    reader!(atomic link: u64);
    reader!(atomic master_io_ms: i64);
    reader!(atomic link_down_since_ms: i64);

    pub fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        disk: Arc<Disk>,
        tls: Arc<ReloadableTlsContext>,
        run_id: String,
    ) -> Replication {
        let (recorder, last) = recorder::RestartRecorder::open(&shared.config);
        disk.inherit_dump(last.dump.clone());
        let settings = shared.config.settings_shared();
        let configured = settings.replicaof.as_ref().map(|(host, port)| Address::new(host, *port));
        let recovery = Recovery::new(data.history().get(), settings.cluster_enabled, last, configured);
        Replication {
            watched: sentinel_monitoring::new_watch(&shared.config, recorder.saved_rules()).map(Mutex::new),
            data,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            disk,
            tls,
            run_id,
            link_state: AtomicCell::new(LinkState::Down),
            good_replicas: AtomicUsize::new(0),
            replicas: ComponentMutex::default(),
            feeds: ArcSwap::default(),
            has_replicas: AtomicBool::new(false),
            sent_offset: AtomicU64::new(0),
            target: ComponentMutex::default(),
            target_changed: Condvar::new(),
            link: AtomicU64::new(0),
            master_io_ms: AtomicI64::new(0),
            shared_link: ArcSwapOption::empty(),
            input_bytes: AtomicU64::new(0),
            link_down_since_ms: AtomicI64::new(0),
            quiet: Mutex::default(),
            catches_up_at: AtomicU64::new(0),
            backlog_used_ms: AtomicI64::new(clock::steady_ms()),
            balancer_due_ms: AtomicI64::new(0),
            demoted_ms: AtomicI64::new(i64::MIN),
            held_since_ms: AtomicI64::new(0),
            recovery: Mutex::new(recovery),
            lacks_dataset: AtomicBool::new(false),
            is_in_roll_call: AtomicBool::new(false),
            recorder,
            answered_at_start: Mutex::default(),
            in_sync: Default::default(),
            awaited: Mutex::default(),
            dialects: Default::default(),
            inquiries: Mutex::default(),
            failover: Default::default(),
            failovers: Mutex::default(),
            full_syncs: Default::default(),
            backup_pause: Mutex::default(),
            last_backup_ms: Mutex::default(),
        }
    }

    #[inline]
    pub fn is_replica(&self) -> bool {
        self.data.is_replica()
    }

    /// Whether this node is a replica without a connection to its master.
    #[inline]
    pub fn is_link_down(&self) -> bool {
        self.is_replica() && !self.is_link_up()
    }

    pub fn is_link_up(&self) -> bool {
        self.link_state() == LinkState::Up
    }

    pub fn link_state(&self) -> LinkState {
        self.link_state.load()
    }

    #[inline]
    pub fn has_replicas(&self) -> bool {
        self.has_replicas.load(Ordering::Relaxed)
    }

    /// Whether a connected replica is willing to take over. One that is shutting down is not.
    pub(crate) fn has_promotable_replica(&self) -> bool {
        self.replicas.lock().values().any(|replica| replica.is_promotable)
    }

    /// Returns the names of the promotable replicas that are fit for a handover, and whether all are. A successor must
    /// accept writes, and must not lose in a restart what this master would have kept.
    pub fn fit_successors(&self) -> (Vec<String>, bool) {
        let persists = self.settings().persists();
        let replicas = self.replicas.lock();
        let (fit, unfit): (Vec<_>, Vec<_>) = replicas
            .values()
            .filter(|replica| replica.is_promotable)
            .partition(|replica| replica.is_writable && (replica.persists || !persists));
        (fit.iter().map(|replica| replica.name.clone()).collect(), unfit.is_empty())
    }

    /// Returns when this node last turned from a master into a replica, as a [`clock::steady_ms`] timestamp.
    pub fn demoted_ms(&self) -> i64 {
        self.demoted_ms.load(Ordering::Relaxed)
    }

    /// Returns how many replicas are online and meet a condition.
    fn count_online(&self, counts: impl Fn(&ConnectedReplica) -> bool) -> usize {
        self.replicas.lock().values().filter(|replica| replica.is_online() && counts(replica)).count()
    }

    /// Returns how many replicas have acknowledged the log up to `offset`.
    pub fn acked_by(&self, offset: u64) -> usize {
        self.count_online(|replica| replica.has_data && replica.acked_offset >= offset)
    }

    fn has_replica(&self, client: u64) -> bool {
        self.replicas.lock().contains_key(&client)
    }

    /// Returns the replicas in the order in which they connected.
    pub fn replicas(&self) -> Vec<ConnectedReplica> {
        self.replicas.lock().values().cloned().collect()
    }

    /// Cleans up after a closed or killed connection that belonged to a replica, the master, a Sentinel, a backup or a
    /// restore.
    pub fn connection_ended(self: &Arc<Self>, conn: &Conn) {
        self.end_backup_pause(conn.session().id());
        if conn.session().is(session::SessionFlags::RESTORES) {
            self.data.restore().release(conn.session().id());
        }
        if !conn.may_close_gracefully() {
            self.watched().inspect(|watched| watched.link_ended(conn));
        }
        if conn.feed().is_some() {
            // Shut the socket down explicitly. Closing this handle is not enough, because the `snapshot` thread may
            // hold a duplicate.
            conn.socket().shutdown();
            self.end_wait_of(conn);
            self.replica_gone(conn.session().id());
        }
        if conn.is_master() && conn.prepare_close() {
            conn.socket().shutdown();
            self.link_lost(conn);
        }
    }

    fn replica_gone(&self, client: u64) {
        let mut replicas = self.replicas.lock();
        let gone = replicas.remove(&client);
        if let Some(replica) = &gone {
            let address = replica.address();
            log::event!(Notice, "replica_lost", "Connection with replica {address} lost.", replica = address);
            self.dialects.note_gone(replica.dialect, self.data.log().end());
        }
        self.change_feeds(&replicas, |feeds| feeds.retain(|feed| feed.client() != client));
        drop(replicas);
        if let Some(replica) = gone {
            self.note_departure(replica);
        }
        self.full_syncs.forget(client);
        self.count_good();
    }

    /// Changes the list of feeds, after a replica was added or removed.
    fn change_feeds(
        &self,
        replicas: &OrderedGuard<'_, BTreeMap<u64, ConnectedReplica>>,
        change: impl FnOnce(&mut Vec<Arc<ReplicaFeed>>),
    ) {
        let mut feeds = Vec::clone(&self.feeds.load());
        change(&mut feeds);
        self.feeds.store(Arc::new(feeds));
        self.dialects.note_types_of(replicas.values());
        self.has_replicas.store(!replicas.is_empty(), Ordering::Relaxed);
    }

    /// Returns the number of connected replicas.
    pub fn replica_count(&self) -> usize {
        self.feeds.load().len()
    }

    /// Returns the offset up to which the log has been sent to the replicas. While there are replicas, replies to later
    /// writes are held back.
    pub fn sent_offset(&self) -> u64 {
        self.sent_offset.load(Ordering::Acquire)
    }

    /// Whether the reply to a write that ends at `offset` must wait for [`Replication::feed`].
    #[inline]
    pub fn holds_replies(&self, offset: u64) -> bool {
        self.has_replicas() && offset > self.sent_offset()
    }

    /// Sends each replica as much of the log as its socket accepts.
    ///
    /// Requires: no slot is locked.
    pub fn feed(&self, write_log: &WriteLog, settings: &Settings, now_ms: i64, stats: &ThreadStats) {
        let end = write_log.end();
        for feed in self.feeds.load().iter() {
            feed.send(write_log, settings, now_ms, stats);
        }
        self.sent_offset.store(end, Ordering::Release);
    }

    /// Frees memory by disconnecting the replicas that lag by more than `limit_bytes`, and by more than the backlog.
    pub fn limit_lag(&self, limit_bytes: u64, stats: &ThreadStats) {
        let limit_bytes = limit_bytes.max(self.config.settings().repl_backlog_bytes);
        self.feeds.load().iter().for_each(|feed| feed.close_if_behind(self.data.log(), limit_bytes, stats));
    }

    /// Disconnects all replicas, because later writes belong to a different replication ID. The replicas can reconnect
    /// and continue with a partial resync.
    pub(crate) fn close_feeds(&self, _: ExclusiveProof<'_>) {
        self.feeds.load().iter().for_each(|feed| feed.close());
    }

    /// Whether a client is the connection to the current master.
    #[inline]
    pub(crate) fn is_link(&self, client: u64) -> bool {
        self.link() == client
    }

    /// Recounts the replicas whose last acknowledgment is recent enough for `min-replicas-to-write`.
    pub fn count_good(&self) {
        let now_ms = clock::steady_ms();
        let max_lag_seconds = self.config.settings().min_replicas_max_lag_seconds as i64;
        // Compare whole seconds, as Redis does.
        let good = self.count_online(|replica| now_ms / 1000 - replica.acked_ms / 1000 <= max_lag_seconds);
        self.good_replicas.store(good, Ordering::Relaxed);
    }

    /// Copies the real server's count of good replicas into a script sandbox, which is a temporary server with no
    /// replicas of its own. This makes `min-replicas-to-write` behave the same in both.
    pub fn copy_good_replicas(&self, original: &Replication) {
        self.good_replicas.store(original.good_replicas(), Ordering::Relaxed);
    }

    /// Records the Unix time of a completed backup, unless a newer one is known.
    pub fn note_backup(&self, unix_ms: i64) {
        let mut last_ms = self.last_backup_ms.lock();
        *last_ms = (*last_ms).max(Some(unix_ms));
    }

    pub fn last_backup_ms(&self) -> Option<i64> {
        *self.last_backup_ms.lock()
    }

    /// Closes a client connection, on whichever thread owns it. The link to the master applies its reported writes first.
    fn kill(&self, client: u64) {
        self.mailboxes.post_all(|| IoThreadMessage::Kill { client });
    }

    /// Sends acknowledgments or pings, and checks timeouts. Runs about once a second.
    pub fn cron(&self, second: u64) {
        let now_ms = clock::steady_ms();
        let settings = self.settings();
        let timeout_ms = settings.repl_timeout_seconds as i64 * 1000;
        if self.is_replica() {
            let link = self.link();
            if link != 0 {
                self.acknowledge();
                // Use a shorter timeout if the master's address has changed: the link to the old address may be dead
                // without having been closed.
                let max_silence_ms = match self.target.lock().has_moved {
                    true => timeout_ms.min((settings.repl_ping_period_seconds as i64 + 2) * 1000),
                    false => timeout_ms,
                };
                if now_ms - self.master_io_ms.load(Ordering::Relaxed) > max_silence_ms {
                    log::warning("MASTER timeout: no data nor PING received...");
                    self.mailboxes.post(0, IoThreadMessage::Kill { client: link });
                }
            }
        } else if self.has_replicas() && second.is_multiple_of(settings.repl_ping_period_seconds.max(1)) {
            // Block role changes: a replica must not append to its master's stream.
            let _no_exclusive = self.gate.enter_background();
            // Skip the PING while writes are paused, because a failover may be waiting for a replica to reach the end
            // of the log.
            if !self.is_replica() && !self.data.are_writes_paused() {
                self.data.log().append_transient(PING);
            }
        }
        self.feeds.load().iter().for_each(|feed| feed.keep_alive());
        self.count_good();
        self.expire_backlog(now_ms, settings.repl_backlog_ttl_seconds);
        self.forget_absent_dialects();
        self.close_superseded(now_ms);
        let mut silent = Vec::new();
        for (client, replica) in self.replicas.lock().iter() {
            let lag_ms = now_ms - replica.acked_ms;
            if replica.is_online() && replica.acknowledges && lag_ms > timeout_ms {
                log::warning(&format!(
                    "Disconnecting timedout replica (streaming sync): {}",
                    replica.address()
                ));
                silent.push(*client);
            }
        }
        for client in silent {
            self.kill(client);
        }
    }

    /// Returns the WAITAOF counts for `offset`: whether this node has fsynced its AOF up to there (0 or 1), and how
    /// many replicas have.
    pub fn on_disks(&self, offset: u64) -> (usize, usize) {
        let own = self.disk.aof().durable_offset().is_some_and(|durable| durable >= offset)
            && !self.disk.aof().lacks_writes();
        (usize::from(own), self.count_online(|replica| replica.on_disk_offset >= Some(offset)))
    }

    fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }
}

/// Writes the reply to WAITAOF.
pub fn reply_on_disks(reply: &mut ReplyWriter<'_>, own: usize, replicas: usize) {
    reply.array(2);
    reply.integer(own as i64);
    reply.integer(replicas as i64);
}

/// Returns the WAITAOF error for a node whose AOF is disabled.
pub fn no_aof() -> ReplyError {
    ReplyError::fixed("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
}
