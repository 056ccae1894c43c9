//! Follow-up work that a command requests from its client's IO thread.

use crate::output::SharedString;
use write_log::LogCursor;

/// Work that a command leaves to the IO thread because it needs access to the connection.
pub enum DeferredConnAction {
    /// Makes the client a replica whose replication stream resumes at this write log cursor.
    Feed(LogCursor),
    /// Makes the client a replica that needs a full sync. `needs_length`: the length of the snapshot must be sent
    /// before it. `expects_fullresync`: the replica has sent PSYNC, so it expects `+FULLRESYNC`.
    FullSync { needs_length: bool, expects_fullresync: bool },
    /// Handles a replica's REPLCONF ACK.
    Ack(ReplicaAck),
    /// Handles a replica's REPLCONF RECEIVED.
    Received(ReceivedReport),
    /// Handles SCRIPT DEBUG YES and SYNC.
    Debug,
    /// Passes a second handle to the client's socket to the callback. The client must wait with
    /// [`WaitCondition::HandedOver`](super::wait::WaitCondition::HandedOver).
    ShareSocket(Box<dyn FnOnce(os::Socket) + Send + Sync>),
    /// Answers the master's REPLCONF GETACK.
    AckMaster,
    /// The client has switched to a different user.
    UserChanged,
    /// Splices large strings into the reply, each at the given offset in the reply buffer.
    SendStrings(Vec<(usize, SharedString)>),
    /// Delays the reply, because too many failed logins have come from the client's address.
    LoginFailed { delay_ms: u64 },
    /// Makes the client wait for the search indexes. The callback receives the reply, and posts it when the wait is
    /// over.
    AwaitIndexes(Box<dyn FnOnce(Vec<u8>) + Send + Sync>),
}

impl DeferredConnAction {
    /// Whether the client becomes a replica.
    pub fn is_sync(&self) -> bool {
        matches!(self, DeferredConnAction::Feed(_) | DeferredConnAction::FullSync { .. })
    }
}

/// The fields of a replica's REPLCONF ACK.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaAck {
    /// The offset up to which the replica has applied the stream.
    pub offset: u64,
    /// The offset up to which it has fsynced its AOF.
    pub on_disk: Option<u64>,
    /// The offset that counts for synchronous replication. It can trail `offset`, for example while a replica with
    /// `appendfsync always` waits for its disk.
    pub safe: u64,
    /// False if a Balas replica is shutting down, or is configured never to be promoted.
    pub is_promotable: bool,
    /// False if a Balas replica has neither save points nor an AOF.
    pub persists: bool,
    /// False if a Balas replica would refuse writes as a master, because its disk has failed.
    pub is_writable: bool,
}

/// The fields of a replica's REPLCONF RECEIVED.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedReport {
    /// The offset up to which the replica will apply the stream before it changes its role or stops.
    pub offset: u64,
    /// Whether the replica is running one of the master's writes.
    pub is_applying: bool,
}

/// The options that a replica has sent with REPLCONF before PSYNC.
#[derive(Default, Clone, Debug)]
pub struct ReplicaHandshake {
    pub listening_port: u16,
    pub ip_address: String,
    pub eof: bool,
    pub psync2: bool,
    /// The replica needs only the functions, not the keys.
    pub functions_only: bool,
    /// The client is a tool that needs only the snapshot, not the writes after it.
    pub snapshot_only: bool,
    /// The client accepts a snapshot even from a replica that is disconnected from its master.
    pub accepts_stale: bool,
    /// The data format variant that the replica can read. `None` for Redis 7.0 to 7.4, which cannot be told apart.
    pub dialect: Option<persistence::Dialect>,
    pub is_balas: bool,
    /// The replica has neither save points nor an AOF.
    pub persists_nothing: bool,
    /// The optional types that the replica can store. Only Balas replicas report them.
    pub types: protocol::TypeSet,
    /// The features that a Balas replica has beyond its dialect.
    pub capabilities: persistence::rdb::CapabilitySet,
    /// The replica has the command RESTORE-PARTS.
    pub restores_parts: bool,
    /// The node ID of the replica in a cluster.
    pub node_id: Option<String>,
    /// The run ID of a Balas replica outside a cluster.
    pub run_id: Option<Box<[u8]>>,
    /// Set when this node asks a Redis or Valkey replica for its profile. Stays empty if there is no answer.
    pub inquiry: Option<std::sync::Arc<std::sync::OnceLock<ReplicaProfile>>>,
}

impl ReplicaHandshake {
    /// Whether a replica without a link to its master may serve this client.
    pub fn wants_stale_snapshot(&self) -> bool {
        self.snapshot_only && self.accepts_stale
    }

    pub fn profile(&self) -> Option<ReplicaProfile> {
        self.inquiry.as_ref()?.get().copied()
    }
}

/// What the version and the modules of a Redis or Valkey replica let it store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaProfile {
    pub dialect: persistence::Dialect,
    pub types: protocol::TypeSet,
}
