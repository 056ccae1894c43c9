//! Follow-up work that a command requests from its client's IO thread.

use crate::output::SharedString;
use write_log::Cursor;

/// The part of a command that needs the connection.
pub enum ConnRequest {
    /// Makes the client a replica that continues at the cursor.
    Feed(Cursor),
    /// Makes the client a replica that needs a full sync. `needs_length`: the length of the snapshot must be sent
    /// before it. `expects_fullresync`: the replica has sent PSYNC, so it expects `+FULLRESYNC`.
    FullSync { needs_length: bool, expects_fullresync: bool },
    /// Handles a replica's REPLCONF ACK. Synchronous replication uses the `safe` offset and ignores the other two.
    Ack { offset: u64, on_disk: Option<u64>, safe: u64 },
    /// Handles SCRIPT DEBUG YES and SYNC.
    Debug,
    /// Gets another handle for the socket. The client must wait with [`Wait::HandedOver`](super::wait::Wait::HandedOver).
    ShareSocket(Box<dyn FnOnce(os::Socket) + Send + Sync>),
    /// Answers REPLCONF GETACK of the master.
    AckMaster,
    /// The client has switched to a different user.
    UserChanged,
    /// Splices large strings into the reply, each at the given offset in the reply buffer.
    SendStrings(Vec<(usize, SharedString)>),
    /// Delays the reply, because the address of the client has sent too many wrong passwords.
    LoginFailed { delay_ms: u64 },
    /// Makes the client wait for the search indexes. The callback receives the reply, and posts it when the wait is
    /// over.
    AwaitIndexes(Box<dyn FnOnce(Vec<u8>) + Send + Sync>),
}

impl ConnRequest {
    /// Whether the client becomes a replica.
    pub fn is_sync(&self) -> bool {
        matches!(self, ConnRequest::Feed(_) | ConnRequest::FullSync { .. })
    }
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
    /// A tool that needs only the snapshot, not the writes after it.
    pub snapshot_only: bool,
    /// The tool accepts a snapshot even from a replica that is disconnected from its master.
    pub accepts_stale: bool,
    /// What the replica can read. `None` for Redis 7.0 to 7.4, which cannot be told apart.
    pub dialect: Option<persistence::Dialect>,
    pub is_balas: bool,
    /// The replica understands the marker that announces a master's clean shutdown.
    pub knows_stop_mark: bool,
    /// The replica knows the [marks](protocol::json_rules) of JSON writes.
    pub reads_json_marks: bool,
    /// The replica has neither save points nor an AOF.
    pub persists_nothing: bool,
    /// The modules that the replica supports. Only Balas replicas report them.
    pub modules: protocol::Modules,
    /// The node ID of the replica in a cluster.
    pub node_id: Option<String>,
}
