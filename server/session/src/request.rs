//! What a command leaves for the IO thread of its client to do.

use crate::output::SharedString;
use write_log::Cursor;

/// The part of a command that needs the connection.
pub enum Request {
    /// Makes the client a replica that continues at the cursor.
    Feed(Cursor),
    /// Makes the client a replica that needs a full sync. `needs_length`: the length of the snapshot must be sent
    /// before it. `expects_fullresync`: the replica has sent PSYNC, so it expects `+FULLRESYNC`.
    FullSync { needs_length: bool, expects_fullresync: bool },
    /// Handles REPLCONF ACK of a replica. Only `safe` counts for synchronous replication.
    Ack { offset: u64, on_disk: Option<u64>, safe: u64 },
    /// Handles SCRIPT DEBUG YES and SYNC.
    Debug,
    /// Gets another handle for the socket. The client must wait with [`Wait::HandedOver`](super::wait::Wait::HandedOver).
    ShareSocket(Box<dyn FnOnce(os::Socket) + Send + Sync>),
    /// Answers REPLCONF GETACK of the master.
    AckMaster,
    /// The client has another user from now on.
    UserChanged,
    /// Sends large strings within the reply. Each belongs before the byte with this index in the buffer for replies.
    SendStrings(Vec<(usize, SharedString)>),
    /// Delays the reply, because the address of the client has sent too many wrong passwords.
    LoginFailed { delay_ms: u64 },
    /// Lets the client wait for the search indexes. The function gets the reply, and sends it by mail afterwards.
    AwaitIndexes(Box<dyn FnOnce(Vec<u8>) + Send + Sync>),
}

impl Request {
    /// Whether the client becomes a replica.
    pub fn is_sync(&self) -> bool {
        matches!(self, Request::Feed(_) | Request::FullSync { .. })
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
    /// The tool also takes the snapshot of a replica that has no link to its master.
    pub accepts_stale: bool,
    /// What the replica can read. `None` for Redis 7.0 to 7.4, which cannot be told apart.
    pub dialect: Option<persistence::Dialect>,
    pub is_balas: bool,
    /// The replica understands the mark with which a master announces its orderly stop.
    pub knows_stop_mark: bool,
    /// The replica knows the [marks](protocol::json_rules) of JSON writes.
    pub reads_json_marks: bool,
    /// The replica has neither save points nor an AOF.
    pub persists_nothing: bool,
    /// The modules that the replica has named. Only Balas does so.
    pub modules: protocol::Modules,
    /// The node ID of the replica in a cluster.
    pub node_id: Option<String>,
}
