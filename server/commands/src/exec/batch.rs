//! The server state shared by a batch: the commands that an IO thread runs between two polls of its sockets.

use cluster::Routing;
use command_table::{Command, Flags};
use config::Settings;
use node::{Server, ServiceLevel};
use os::{clock, data_clock};
use protocol::reply::ReplyLimit;
use session::{PauseScope, Session, SessionFlags};
use std::cell::OnceCell;
use std::sync::Arc;
use store::{AccessClock, LookupRules};
use threads::LoadingMode;

bitflags::bitflags! {
    /// The states of the server in which it refuses some commands.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ServerConditions: u16 {
        const CLUSTER = 1 << 0;
        /// `maxmemory` is set, or keys may be evicted to stay within the container's memory limit.
        const MEMORY_LIMIT = 1 << 1;
        /// The last save or AOF write has failed.
        const DISK_FAILED = 1 << 2;
        /// This is a master with `min-replicas-to-write` or `min-sync-replicas`.
        const NEEDS_REPLICAS = 1 << 3;
        /// This is a replica with `replica-read-only`.
        const READ_ONLY = 1 << 4;
        /// The link to the master is down, and `replica-serve-stale-data` is `no`.
        const STALE = 1 << 5;
        const LOADING = 1 << 6;
        /// A slow script is running, and this batch cannot wait for it.
        const BUSY = 1 << 7;
        /// This master has paused commands on some slots while it transfers them to another master.
        const HOLDS_SLOTS = 1 << 8;
        /// This replica has not received its master's dataset.
        const NO_DATASET = 1 << 9;
        /// This is the voter of a group.
        const VOTER = 1 << 10;
    }
}

/// The server state shared by all commands in a batch. Most of it is read only once: changing it requires exclusive
/// access, which stops the other IO threads. The rest is refreshed [when the time changes](BatchContext::set_time).
#[derive(Clone)]
pub struct BatchContext {
    /// The time of the latest command, on the clock used for key expiry.
    pub now_ms: i64,
    /// The same moment on the wall clock. Times stored in the dataset, such as key expiry, use `now_ms` instead. That
    /// comes from the [`data_clock`], which can be offset from the wall clock.
    pub real_ms: i64,
    pub settings: Arc<Settings>,
    /// The cluster's slot routing table, or `None` outside cluster mode.
    pub routing: Option<Arc<Routing>>,
    pub role_is_replica: bool,
    pub loading: LoadingMode,
    pub conditions: ServerConditions,
    /// Writes are appended to the write log, which feeds the AOF and replicas.
    pub logged: bool,
    /// Writes must wait, for example during a failover or CLIENT PAUSE WRITE.
    pub writes_paused: bool,
    /// Which commands must wait.
    pub(super) paused: PauseScope,
    /// The current term, if this node is a master that waits for its replicas. A term is one uninterrupted period as
    /// master.
    pub commit_term: Option<u32>,
    /// Whether the node is serving normally, or has stalled and makes commands wait.
    pub service: ServiceLevel,
    /// The maximum number of consecutive calls that may share one duration measurement.
    pub(super) run_calls: u32,
    /// A snapshot is in progress, so locking a slot for a write can be slow.
    pub(super) has_snapshot: bool,
    /// The reply size limit for normal clients.
    pub(super) reply_limit: ReplyLimit,
    access: AccessClock,
    /// Whether lookups remove expired keys. Index 0 is for read-only commands, and index 1 for writes.
    removes_expired: [bool; 2],
    /// A session with one of these flags sees expired keys.
    sees_expired: SessionFlags,
}

impl BatchContext {
    pub fn begin(server: &Server) -> BatchContext {
        let real_ms = clock::now_ms();
        let now_ms = real_ms + data_clock::offset_ms();
        let settings = server.config.settings_shared();
        let is_replica = server.data.is_replica();
        let loading = server.data.loading().get();
        let mut conditions = ServerConditions::empty();
        conditions.set(ServerConditions::CLUSTER, server.cluster.is_some());
        conditions.set(ServerConditions::VOTER, server.is_voter());
        conditions.set(
            ServerConditions::MEMORY_LIMIT,
            settings.maxmemory_bytes > 0 || server.data.limits().ceiling_bytes().is_some(),
        );
        conditions.set(
            ServerConditions::NEEDS_REPLICAS,
            !is_replica
                && (settings.required_replicas().max(settings.min_sync_replicas) > 0
                    || server.data.commits().lacks_replicas()),
        );
        conditions.set(ServerConditions::READ_ONLY, is_replica && settings.replica_read_only);
        conditions.set(ServerConditions::LOADING, loading != LoadingMode::No);
        let routing = server.cluster.as_ref().map(|cluster| cluster.routing());
        conditions.set(
            ServerConditions::HOLDS_SLOTS,
            routing.as_ref().is_some_and(|routing| !routing.held.is_empty()),
        );
        let mut sees_expired = SessionFlags::MASTER | SessionFlags::AOF_REPLAY;
        sees_expired.set(SessionFlags::IMPORT_SOURCE, settings.import_mode && !is_replica);
        let mut batch = BatchContext {
            now_ms,
            real_ms,
            run_calls: super::timer::run_calls(&settings, &server.stats),
            has_snapshot: server.data.keyspace().is_snapshot_running(),
            access: AccessClock::new(&settings, now_ms),
            reply_limit: super::reply_limit::ordinary(&settings),
            routing,
            role_is_replica: is_replica,
            loading,
            conditions,
            logged: server.data.log().is_active(),
            writes_paused: false,
            paused: PauseScope::Nothing,
            commit_term: server.data.commits().term(),
            service: ServiceLevel::Normal,
            removes_expired: [false; 2],
            sees_expired,
            settings,
        };
        batch.update_conditions(server);
        batch
    }

    /// Returns a copy of this batch with the current settings. Used for the rest of a transaction after it changes a
    /// setting.
    fn with_current_settings(&self, server: &Server, now_ms: i64) -> BatchContext {
        let BatchContext { settings, run_calls, reply_limit, conditions, .. } = BatchContext::begin(server);
        let of_settings =
            ServerConditions::MEMORY_LIMIT | ServerConditions::NEEDS_REPLICAS | ServerConditions::READ_ONLY;
        let conditions = (self.conditions - of_settings) | (conditions & of_settings);
        let access = AccessClock::new(&settings, now_ms);
        BatchContext { now_ms, settings, run_calls, reply_limit, conditions, access, ..self.clone() }
    }

    /// Sets the current time for subsequent commands.
    #[inline]
    pub(super) fn set_time(&mut self, server: &Server, real_ms: i64) {
        if real_ms != self.real_ms {
            let now_ms = real_ms + data_clock::offset_ms();
            self.real_ms = real_ms;
            (self.now_ms, self.access) = (now_ms, AccessClock::new(&self.settings, now_ms));
            self.update_conditions(server);
        }
    }

    /// Refreshes the state that can change without exclusive access.
    fn update_conditions(&mut self, server: &Server) {
        let is_stale = !self.settings.replica_serve_stale_data && server.replication.is_link_down();
        self.conditions.set(ServerConditions::STALE, is_stale);
        self.conditions.set(ServerConditions::NO_DATASET, server.replication.lacks_dataset());
        self.conditions
            .set(ServerConditions::DISK_FAILED, server.disk.saves().refuses_writes(&self.settings));
        self.update_pauses(server);
    }

    /// Begins a batch while a slow script is running. Most of its commands fail with BUSY.
    pub fn begin_busy(server: &Server) -> BatchContext {
        let mut batch = BatchContext::begin(server);
        batch.conditions.insert(ServerConditions::BUSY);
        batch
    }

    /// Whether any of `conditions` holds.
    #[inline]
    pub fn is(&self, conditions: ServerConditions) -> bool {
        self.conditions.intersects(conditions)
    }

    /// Refreshes which commands must wait. Besides explicit pauses, commands wait when the node has stalled, or when
    /// this master's lease (its time-limited permission to accept writes) has expired.
    pub fn update_pauses(&mut self, server: &Server) {
        self.paused = server.data.paused();
        self.writes_paused = self.paused >= PauseScope::Writes;
        self.service = server.stalls.service();
        let may_remove = !self.role_is_replica && !self.writes_paused;
        self.removes_expired = [may_remove && !self.settings.import_mode, may_remove];
    }

    /// Returns the key lookup rules for `command` when run by `session`.
    #[inline]
    pub fn rules(&self, session: &Session, command: &Command) -> LookupRules {
        let writes = may_write(command);
        LookupRules {
            removes_expired: self.removes_expired[usize::from(writes)],
            ignores_expiry: session.is_any(self.sees_expired),
            touches: !session.is(SessionFlags::NO_TOUCH) && !session.is(SessionFlags::PEEKS),
            writes,
            ..self.rules_for_writes()
        }
    }

    /// Returns the key lookup rules for a normal client's write.
    #[inline]
    pub(super) fn rules_for_writes(&self) -> LookupRules {
        LookupRules {
            now_ms: self.now_ms,
            access: self.access,
            removes_expired: self.removes_expired[1],
            ignores_expiry: false,
            touches: true,
            tracks_modification_time: self.settings.maxmemory_policy.is_lrm(),
            notify: self.settings.notify,
            writes: true,
        }
    }
}

/// Owns the replacement batches created when a transaction changes settings, so that they outlive the running command's
/// references to them.
#[derive(Default)]
pub(crate) struct BatchContextArena(OnceCell<Box<(BatchContext, BatchContextArena)>>);

impl BatchContextArena {
    /// Adds a batch with the current settings. Returns the batch and the list tail that will hold the next one.
    pub(super) fn add(
        &self,
        batch: &BatchContext,
        server: &Server,
        now_ms: i64,
    ) -> &(BatchContext, BatchContextArena) {
        self.0.get_or_init(|| {
            Box::new((batch.with_current_settings(server, now_ms), BatchContextArena::default()))
        })
    }
}

impl Drop for BatchContextArena {
    /// Drops the list iteratively, because a long transaction could otherwise overflow the stack.
    #[inline]
    fn drop(&mut self) {
        while let Some(mut first) = self.0.take() {
            self.0 = std::mem::take(&mut first.1.0);
        }
    }
}

/// Whether a command can modify keys. This includes commands without the `WRITE` flag: transactions, scripts, and
/// PFCOUNT, which caches its result in the key.
#[inline]
pub(super) fn may_write(command: &Command) -> bool {
    !command.has(Flags::READONLY) || command.has(Flags::MAY_REPLICATE)
}
