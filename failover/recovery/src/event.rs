//! The inputs and outputs of the state machine.

use crate::address::Address;
use crate::files::StartupFiles;
use crate::lineage::{Lineage, LineageTerm};
use crate::rules::RestartRules;
use crate::run::Run;

/// What the server observes when an event occurs. Client writes are no events: they show in `changes` and `offset`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Facts {
    pub run: Run,
    /// The monotonic clock.
    pub now_ms: i64,
    /// Unix time, for the times that are saved or compared with those of other nodes.
    pub wall_ms: i64,
    pub offset: u64,
    /// Whether writes advance the offset. On a master, that begins with the AOF or the first replica.
    pub is_logging: bool,
    /// The number of changes to the dataset in this process.
    pub changes: u64,
    /// There are keys, search indexes or functions.
    pub has_data: bool,
    pub has_aof: bool,
    pub has_save_points: bool,
    /// `cluster-replica-no-failover yes`.
    pub never_fails_over: bool,
    /// The number of connected replicas that have the dataset.
    pub synced_replicas: usize,
    pub rules: Option<RestartRules>,
    /// The other masters or the Sentinels let this node accept writes.
    pub is_confirmed: bool,
    /// The replicas have had their chance to compare data with this process, or get it before any write. False while a
    /// master accepts writes without knowing whether it has Sentinels.
    pub has_waited: bool,
    /// This cluster master has a lease.
    pub has_lease: bool,
}

impl Facts {
    pub(crate) fn persists(&self) -> bool {
        self.has_aof || self.has_save_points
    }
}

/// What a process has found in its data directory.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    pub files: StartupFiles,
    /// When an operator created the restore marker, by the monotonic clock.
    pub marker_ms: Option<i64>,
    /// This master has loaded only keys of other shards.
    pub is_other_shard: bool,
    /// The dataset is empty, but the RDB file is not.
    pub has_unloaded_dump: bool,
}

/// A master's *name* is its node ID in a cluster, and otherwise its address. `heard_ms` is the Unix time at which this
/// node last received data from the master that it leaves.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The files are about to be loaded in this role.
    Loading {
        is_replica: bool,
    },
    /// The loaded files end exactly at this position, so partial resyncs can continue there.
    Resumed(&'a LineageTerm),
    /// The dataset is loaded, and no command has used it.
    Loaded(&'a Startup),
    /// Occurs about once a second, and before each report and each save of the record.
    Tick,
    /// The dataset no longer continues its history, as after CLUSTER RESET.
    HistoryReset,
    /// FLUSHALL has run, but is not in the log yet.
    Flushed {
        has_deleted: bool,
    },

    /// This cluster master is about to serve its slots.
    Serving,
    /// [`Facts::is_confirmed`] may have become true.
    ConfirmationChecked,
    /// A Sentinel has sent REPLICAOF NO ONE.
    Elected,
    ReplicaConnected {
        address: &'a str,
        may_persist: bool,
    },
    /// A backup is taken, so a replica could be seeded with the replication ID.
    BackupTaken,

    /// `is_successor` means that `master` has replaced this node or its master.
    Followed {
        master: &'a str,
        is_successor: bool,
        heard_ms: i64,
    },
    /// The old master would not have been replaced before `timeout_ms`, had this not been a fast failover.
    Promoted {
        heard_ms: i64,
        timeout_ms: i64,
    },
    /// The promotion only undid a rollback: this node's files predate an earlier promotion.
    RolledBack,

    /// An operator has declared this master's dataset authoritative. These replicas are connected.
    Recovered {
        replicas: &'a [Address],
    },
    /// An operator has forced a failover to this node.
    Forced,
    /// An operator has accepted the master's dataset, even if it is older.
    Accepted,
    /// An operator has set the role with REPLICAOF.
    RoleSet,
    /// Whether this server's `requirepass` is also valid on its next master.
    SharesPassword(bool),

    /// This replica has reached its master, and all its own writes are in the log.
    Connected,
    /// The master has sent its [report](super::Recovery::report).
    MasterReported(&'a str),
    /// The master's lineage is known. `replid` identifies a Redis or Valkey master, whose lineage is inferred, and `run` a
    /// Balas one.
    MasterChecked {
        lineage: &'a Lineage,
        replid: &'a str,
        run: Option<Run>,
    },
    /// The dataset is about to be emptied for a full sync.
    Discarding,
    /// A sync has succeeded. `lineage` is empty if the master is not Balas. `has_dump` is whether the RDB file has
    /// data, and matters only if the lineage is blank.
    Synced {
        master: &'a str,
        replid: &'a str,
        lineage: &'a Lineage,
        is_full: bool,
        has_dump: bool,
    },
    /// The master's stream is being applied.
    Linked,
    /// A command of the master has failed, possibly within a transaction.
    StreamFailed,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Do not sync, and wait to be promoted. `is_new` is false while the refusal is repeated.
    Refuse { is_new: bool },
    /// Connect again immediately, because the refusal has ended.
    Reconnect,
    /// This master may lack data, and waits for the master with this name, which it had replaced.
    AwaitPredecessor(String),
    /// The restore marker is used up.
    MarkerUsed,
    /// This node's dataset no longer overrides its master's.
    RestoreOverruled,
    /// An operator has replaced this replica's files, but its master's dataset overrides them.
    ReplicaFilesReplaced,
    /// Another node knows the replication ID, so keep the recent writes for it.
    KeepBacklog,
    /// The loaded RDB file is at this position.
    DumpIsAt(LineageTerm),
    /// The invariant with this number does not hold, which is a bug.
    Violation(u8),
    /// Save the dataset soon.
    Save,
    /// Save the dataset soon if there is an RDB file.
    ReplaceDump,
}

/// The inputs and outputs of one step.
pub(crate) struct Cx<'a> {
    pub facts: &'a Facts,
    /// Returns a new replication ID.
    pub new_id: &'a mut dyn FnMut() -> String,
    pub out: Vec<Decision>,
}
