//! The dataset, and everything that is notified of its changes: the write log, clients that watch, cache or
//! wait for keys, and subscribers of keyspace notifications.

pub mod busy;
pub mod effects;
pub mod evict;
pub mod expire;
pub mod history;
pub mod keys;
pub mod lazyfree;
mod loading;
pub mod notify;
pub mod own_expiry;
pub mod pubsub;
pub mod removed;
pub mod tracking;
pub mod waiters;
pub mod watch;

pub use keys::Keys;
pub use loading::{LoadState, Loading};

use crate::client::pause::Pause;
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

pub struct Dataset {
    pub keyspace: Keyspace,
    pub log: WriteLog,
    pub history: history::History,
    pub watches: watch::Watches,
    pub tracking: tracking::Tracking,
    pub waiters: waiters::Waiters,
    pub pubsub: pubsub::PubSub,
    pub eviction: evict::Eviction,
    pub own_expiries: own_expiry::OwnExpiries,
    /// The slow scripts that are running.
    pub busy: busy::Busy,
    pub pause: Pause,
    pub loading: LoadState,
    pub batch_clocks: BatchClocks,
    /// The offset up to which the log has been read for the AOF. `u64::MAX` without an AOF.
    pub aof_offset: AtomicU64,
    pub gate: Arc<Gate>,
    pub config: Arc<Config>,
    pub stats: Arc<Stats>,
    pub mailboxes: Arc<Mailboxes>,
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
            watches: Default::default(),
            tracking: Default::default(),
            waiters: Default::default(),
            pubsub: Default::default(),
            eviction: evict::Eviction::new(crate::os::random::seed()),
            own_expiries: Default::default(),
            busy: Default::default(),
            pause: Default::default(),
            loading: LoadState::new(Loading::Alone),
            batch_clocks: BatchClocks::new(settings.io_threads),
            aof_offset: AtomicU64::new(u64::MAX),
            gate,
            config,
            stats,
            mailboxes,
        }
    }

    pub fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }

    /// Continues the history that the dataset was saved in.
    pub fn resume_history(&self, position: &history::Position) {
        let history::Position { replid, offset, stream_db } = position;
        self.history.resume(replid, *offset);
        self.log.set_active(true);
        self.log.restart_at(*offset);
        self.history.stream_db.store(*stream_db, Ordering::Relaxed);
        crate::os::log::notice(&format!(
            "The dataset is at offset {offset} of {replid}: replicas and masters of that history can go on from there"
        ));
    }

    /// Returns the number of changes to the dataset since the process started.
    pub fn changes(&self) -> u64 {
        self.stats.sum(|thread| &thread.changes)
    }

    /// Returns how many bytes of the log are not in the AOF yet. 0 without an AOF.
    pub fn aof_behind_bytes(&self) -> u64 {
        self.log.end().saturating_sub(self.aof_offset.load(Ordering::Relaxed))
    }

    /// Whether writes must wait: during a failover or CLIENT PAUSE, if this master has no lease, or if the
    /// AOF is far behind.
    pub fn are_writes_paused(&self) -> bool {
        self.pause.holds_writes() || self.aof_behind_bytes() > AOF_BEHIND_MAX_BYTES
    }
}
