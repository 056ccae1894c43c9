//! The dataset, and everything that is notified of its changes: the write log, clients that watch, cache or
//! wait for keys, and subscribers of keyspace notifications.

mod budget;
pub mod busy;
mod changes;
pub mod commits;
pub mod defrag;
pub mod effects;
pub mod evict;
pub mod expire;
mod headroom;
pub mod history;
pub mod imports;
pub mod indexes;
pub mod keys;
pub mod lazyfree;
mod limits;
mod loading;
pub mod notify;
pub mod own_expiry;
pub mod pubsub;
pub mod removed;
pub mod room;
pub mod tracking;
pub mod waiters;
pub mod watch;

pub use keys::Keys;
pub use loading::{LoadState, Loading, SoleAccess};

use crate::client::holds::{Holds, PauseScope};
use crate::client::{Gate, Mailboxes};
use crate::config::{Config, Settings};
use crate::stats::Stats;
use crate::threads::batch_clocks::BatchClocks;
use crate::threads::write_log::WriteLog;
use keyspace::Keyspace;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Clients that write must wait if the AOF is further behind the write log than this.
const AOF_BEHIND_MAX_BYTES: u64 = 64 << 20;

/// The keys and the parts that belong to them. Operations that concern several parts are methods of this type.
pub struct Dataset {
    keyspace: Keyspace,
    log: WriteLog,
    history: history::History,
    commits: commits::Commits,
    watches: watch::Watches,
    tracking: tracking::Tracking,
    waiters: waiters::Waiters,
    pubsub: pubsub::PubSub,
    eviction: evict::Eviction,
    limits: limits::MemoryLimits,
    defrag: defrag::Defrag,
    own_expiries: own_expiry::OwnExpiries,
    imports: imports::SlotImports,
    indexes: indexes::Indexes,
    busy: busy::Busy,
    holds: Holds,
    loading: LoadState,
    batch_clocks: BatchClocks,
    /// The offset up to which the log has been read for the AOF. `u64::MAX` without an AOF.
    aof_offset: AtomicU64,
    gate: Arc<Gate>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    mailboxes: Arc<Mailboxes>,
}

impl Dataset {
    pub fn new(
        config: Arc<Config>,
        stats: Arc<Stats>,
        mailboxes: Arc<Mailboxes>,
        gate: Arc<Gate>,
        replid: &str,
    ) -> Dataset {
        let settings = config.settings_shared();
        Dataset {
            keyspace: Keyspace::new(settings.databases),
            log: WriteLog::new(settings.repl_backlog_bytes),
            history: history::History::new(replid),
            commits: Default::default(),
            watches: Default::default(),
            tracking: Default::default(),
            waiters: Default::default(),
            pubsub: Default::default(),
            eviction: evict::Eviction::new(crate::os::random::seed()),
            limits: Default::default(),
            defrag: Default::default(),
            own_expiries: Default::default(),
            imports: Default::default(),
            indexes: indexes::Indexes::new(settings.cluster_enabled),
            busy: Default::default(),
            holds: Holds::new(mailboxes.clone()),
            loading: Default::default(),
            batch_clocks: BatchClocks::new(crate::threads::MAX_IO_THREADS),
            aof_offset: AtomicU64::new(u64::MAX),
            gate,
            config,
            stats,
            mailboxes,
        }
    }

    #[inline]
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    #[inline]
    pub fn log(&self) -> &WriteLog {
        &self.log
    }

    #[inline]
    pub fn history(&self) -> &history::History {
        &self.history
    }

    #[inline]
    pub fn commits(&self) -> &commits::Commits {
        &self.commits
    }

    #[inline]
    pub fn watches(&self) -> &watch::Watches {
        &self.watches
    }

    #[inline]
    pub fn tracking(&self) -> &tracking::Tracking {
        &self.tracking
    }

    #[inline]
    pub fn waiters(&self) -> &waiters::Waiters {
        &self.waiters
    }

    #[inline]
    pub fn pubsub(&self) -> &pubsub::PubSub {
        &self.pubsub
    }

    #[inline]
    pub fn eviction(&self) -> &evict::Eviction {
        &self.eviction
    }

    #[inline]
    pub fn limits(&self) -> &limits::MemoryLimits {
        &self.limits
    }

    #[inline]
    pub fn defrag(&self) -> &defrag::Defrag {
        &self.defrag
    }

    #[inline]
    pub fn own_expiries(&self) -> &own_expiry::OwnExpiries {
        &self.own_expiries
    }

    pub fn imports(&self) -> &imports::SlotImports {
        &self.imports
    }

    #[inline]
    pub fn indexes(&self) -> &indexes::Indexes {
        &self.indexes
    }

    /// Returns the slow scripts that are running.
    #[inline]
    pub fn busy(&self) -> &busy::Busy {
        &self.busy
    }

    #[inline]
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    #[inline]
    pub fn loading(&self) -> &LoadState {
        &self.loading
    }

    #[inline]
    pub(crate) fn gate(&self) -> &Gate {
        &self.gate
    }

    #[inline]
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    #[inline]
    pub(crate) fn stats(&self) -> &Stats {
        &self.stats
    }

    #[inline]
    pub(crate) fn mailboxes(&self) -> &Mailboxes {
        &self.mailboxes
    }

    pub fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }

    /// Records that this IO thread begins a batch, and the time at which it sees the keys.
    #[inline]
    pub fn set_batch_clock(&self, thread: usize, now_ms: i64) {
        self.batch_clocks.set(thread, now_ms);
        headroom::give_up();
    }

    /// Returns the number of changes to the dataset since the process started.
    pub fn changes(&self) -> u64 {
        self.stats.sum(|thread| &thread.changes)
    }

    /// Records up to which offset the log has been read for the AOF. `None` without an AOF.
    pub(crate) fn set_aof_offset(&self, offset: Option<u64>) {
        self.aof_offset.store(offset.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns how many bytes of the log are not in the AOF yet. 0 without an AOF.
    pub fn aof_behind_bytes(&self) -> u64 {
        self.log.end().saturating_sub(self.aof_offset.load(Ordering::Relaxed))
    }

    /// Returns which commands must wait. Beside the [holds](Holds), writes wait for an AOF or in-sync replicas that are far
    /// behind, and for a snapshot that keeps too much memory. These follow from figures that change with each write.
    #[inline]
    pub fn paused(&self) -> PauseScope {
        let is_behind = self.aof_behind_bytes() > AOF_BEHIND_MAX_BYTES
            || self.limits.is_snapshot_full()
            || self.commits.term().is_some()
                && self.commits.pending_bytes(&self.log) > self.config.settings().uncommitted_limit_bytes;
        self.holds.scope().max(if is_behind { PauseScope::Writes } else { PauseScope::Nothing })
    }

    pub fn are_writes_paused(&self) -> bool {
        self.paused() >= PauseScope::Writes
    }
}
