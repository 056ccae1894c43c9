//! The state and statistics of a migration job, as reported to operators. State names and messages match Valkey's.

use cluster_bus::{MigrationId, NodeId, SlotSet, SlotTransfer, TransferStage};
use os::clock;
use parking_lot::Mutex;
use session::reader;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

/// Logs an [event](os::log::event) with the fields that identify a job.
macro_rules! log_job {
    ($job:expr, $($event:tt)*) => {
        os::log::event!($($event)*, migration = %$job.name, source = %$job.source, target = %$job.target, slots = $job.ranges())
    };
}
pub(crate) use log_job;

#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum MigrationDirection {
    Export,
    Import,
}

/// The state of a migration job.
///
/// ```text
///  export  Connecting ─▶ Snapshotting ─▶ Replicating ─▶ FailoverPaused ──────────────────┬─▶ FailoverGranted
///  import  WaitingForAck ─▶ ReceivingSnapshot ─▶ WaitingForPaused ─▶ FailoverRequested ──╯
///  any state ─▶ CleaningUp ─▶ Success, Failed or Cancelled
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum MigrationState {
    Connecting,
    Snapshotting,
    Replicating,
    FailoverPaused,
    WaitingForAck,
    ReceivingSnapshot,
    WaitingForPaused,
    FailoverRequested,
    FailoverGranted,
    CleaningUp,
    Success,
    Failed,
    Cancelled,
}

/// Why a migration has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum MigrationError {
    #[error("")]
    Cancelled,
    #[error("Data was flushed")]
    Flushed,
    #[error("Ran out of memory (OOM) during slot import")]
    OutOfMemory,
    #[error("Connection lost to {0}. Check CLUSTER GETSLOTMIGRATIONS on the {0} node for more information.")]
    Disconnected(&'static str),
    #[error("Timed out after too long with no interaction")]
    Silence,
    #[error("Timed out before streaming completed")]
    HoldTimeout,
    #[error("Unexpected state machine transition")]
    UnexpectedMessage,
    #[error("Slots are no longer owned by myself")]
    SlotsLost,
    #[error("Slots are no longer owned by source node")]
    SourceLostSlots,
    #[error("This node has become a replica")]
    Demoted,
    #[error("A failover or restart occurred during the migration")]
    Inherited,
    #[error("The slots were not handed over")]
    Refused,
    #[error("{0}")]
    Other(String),
}

/// A single migration, updated by its own thread. Other crates can only read or [cancel](crate::MigrationService::cancel) it.
pub struct MigrationJob {
    pub(crate) name: MigrationId,
    pub(crate) operation: MigrationDirection,
    pub(crate) slots: SlotSet,
    /// The slot ranges, as the operator specified them.
    pub(crate) ranges: String,
    pub(crate) source: NodeId,
    pub(crate) target: NodeId,
    /// The user and password that replace `masteruser` and `masterauth`. They are kept only until they are sent.
    pub(crate) login: Mutex<Option<(String, String)>>,
    /// When the job was created. Like the job's other timestamps, this is Unix time.
    pub(crate) created_ms: i64,
    status: Mutex<MigrationStatus>,
    pub(crate) acked_ms: AtomicI64,
    /// The number of snapshot keys sent (for an export), or of keys present (for an import).
    pub(crate) keys: AtomicU64,
    /// The number of keys to export, counted at the start of the snapshot.
    pub(crate) keys_total: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The memory size of the keys to import, if the source has reported it.
    pub(crate) announced_bytes: AtomicU64,
    /// The import was accepted on the assumption that keys with an expiry time can be evicted to make room for it.
    pub(crate) evicts_volatile: AtomicBool,
    /// The size of the writes that an export has not sent yet.
    pub(crate) lag_bytes: AtomicU64,
    /// The size of the values copied to preserve an export's snapshot, because commands were about to modify them.
    pub(crate) copied_bytes: AtomicU64,
    /// How long commands for the slots were paused during the handover.
    pub(crate) hold_micros: AtomicU64,
}

#[derive(Clone)]
pub struct MigrationStatus {
    pub state: MigrationState,
    pub changed_ms: i64,
    /// The first failure. The slots can still move if they were already granted to the target.
    failure: Option<MigrationError>,
}

impl MigrationDirection {
    /// Returns the role of the other node.
    pub(crate) fn peer(self) -> &'static str {
        match self {
            MigrationDirection::Export => "target",
            MigrationDirection::Import => "source",
        }
    }
}

impl MigrationState {
    pub fn is_final(self) -> bool {
        matches!(self, MigrationState::Success | MigrationState::Failed | MigrationState::Cancelled)
    }
}

impl MigrationStatus {
    /// Returns why the job failed, or an empty string.
    pub fn message(&self) -> String {
        let failure = self.failure.as_ref().filter(|_| self.state == MigrationState::Failed);
        failure.map_or(String::new(), MigrationError::to_string)
    }
}

impl MigrationJob {
    reader!(name: &MigrationId);
    reader!(operation: MigrationDirection);
    reader!(slots: &SlotSet);
    reader!(ranges: &str);
    reader!(source: &NodeId);
    reader!(target: &NodeId);
    reader!(created_ms: i64);
    reader!(atomic acked_ms: i64);
    reader!(atomic keys: u64);
    reader!(atomic keys_total: u64);
    reader!(atomic bytes: u64);
    reader!(atomic lag_bytes: u64);
    reader!(atomic copied_bytes: u64);
    reader!(atomic hold_micros: u64);

    pub(crate) fn new(
        name: MigrationId,
        operation: MigrationDirection,
        (slots, ranges): (SlotSet, String),
        (source, target): (NodeId, NodeId),
    ) -> MigrationJob {
        let now_ms = clock::now_ms();
        MigrationJob {
            name,
            operation,
            slots,
            ranges,
            source,
            target,
            login: Mutex::default(),
            created_ms: now_ms,
            status: Mutex::new(MigrationStatus {
                state: MigrationState::Connecting,
                changed_ms: now_ms,
                failure: None,
            }),
            acked_ms: AtomicI64::new(now_ms),
            keys: AtomicU64::new(0),
            keys_total: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            announced_bytes: AtomicU64::new(0),
            evicts_volatile: AtomicBool::new(false),
            lag_bytes: AtomicU64::new(0),
            copied_bytes: AtomicU64::new(0),
            hold_micros: AtomicU64::new(0),
        }
    }

    pub fn status(&self) -> MigrationStatus {
        self.status.lock().clone()
    }

    pub fn is_running(&self) -> bool {
        !self.status.lock().state.is_final()
    }

    pub fn peer(&self) -> NodeId {
        if self.operation == MigrationDirection::Export { self.target } else { self.source }
    }

    pub(crate) fn transfer(&self, stage: TransferStage) -> SlotTransfer {
        let slots = self.slots.clone();
        SlotTransfer { name: self.name, stage, peer: self.peer(), has_stock_peer: false, slots }
    }

    pub(crate) fn set_state(&self, state: MigrationState) {
        let mut status = self.status.lock();
        (status.state, status.changed_ms) = (state, clock::now_ms());
    }

    pub(crate) fn failure(&self) -> Option<MigrationError> {
        self.status.lock().failure.clone()
    }

    pub(crate) fn fail(&self, why: MigrationError) {
        self.status.lock().failure.get_or_insert(why);
    }

    /// Ends this job, which only requested an import, now that the import is running as the job `import`. Any recorded
    /// failure carries over.
    pub(crate) fn hand_over_to(&self, import: &MigrationJob) {
        import.status.lock().failure = self.failure();
        self.set_state(MigrationState::Success);
    }

    pub(crate) fn end(&self, has_moved: bool) {
        let state = match self.status.lock().failure.get_or_insert(MigrationError::Refused) {
            _ if has_moved => MigrationState::Success,
            MigrationError::Cancelled => MigrationState::Cancelled,
            _ => MigrationState::Failed,
        };
        self.set_state(state);
        self.lag_bytes.store(0, Relaxed);
        let message =
            Some(self.status().message()).filter(|text| !text.is_empty()).unwrap_or("none".to_owned());
        let text = format!("Slot migration {self} finished. State: {}, Message: {message}", state.into_str());
        match state {
            MigrationState::Failed => log_job!(self, Warning, "migration_failed", "{text}", error = message),
            MigrationState::Cancelled => log_job!(self, Notice, "migration_cancelled", "{text}"),
            _ => log_job!(self, Notice, "migration_succeeded", "{text}", bytes = self.bytes()),
        }
    }
}

/// Formats the job for log messages.
impl fmt::Display for MigrationJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MigrationJob { name, ranges, .. } = self;
        let operation = self.operation.into_str();
        let role = self.operation.peer();
        let peer = self.peer();
        write!(f, "{{name: {name}, operation: {operation}, {role}_node_id: {peer}, slots: {ranges}}}")
    }
}
