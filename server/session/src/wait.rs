//! The reasons why a client waits.

use keyspace::Type;

/// The event that a suspended client is waiting for. This type is `Copy` because it is part of every command's result.
#[derive(Clone, Copy)]
pub enum WaitCondition {
    /// Waits until `replicas` replicas have acknowledged the write log up to `offset` (WAIT, WAITAOF). If `is_required`
    /// is set, as for CLUSTER SETSLOT, the reply is OK or an error instead of a count.
    Replicas {
        replicas: usize,
        offset: u64,
        deadline_ms: Option<i64>,
        disks: Option<AofRequirement>,
        is_required: bool,
    },
    /// BGSAVE waits until its snapshot has begun, that is, until the snapshot count exceeds `taken`. The file therefore
    /// contains no write made after the reply.
    Snapshot { taken: u64 },
    /// The REPLCONF of a Redis or Valkey replica waits while this node asks that server for its version and modules.
    Inquiry { client: u64 },
    /// The command is [paused](super::holds), for example by CLIENT PAUSE. Afterwards, it runs as if it had just
    /// arrived.
    Unpaused,
    /// The node is temporarily unable to serve, lacks a lease (time-limited permission to act as master) from its
    /// in-sync replicas, or is waiting for a load balancer to notice a failover. Afterwards, the command runs as if it
    /// had just arrived.
    Stalled,
    /// The command may change the role, so it waits until this replica has applied the writes that it has
    /// [reported](crate::SharedLink). Afterwards, the command runs as if it had just arrived.
    ReportedWrites,
    /// The command must be retried with exclusive access. It has not changed anything yet.
    Exclusive,
    /// The client is blocked on the keys of its [`BlockedCommand`](crate::BlockedCommand). The thread that makes a key ready runs the
    /// command and sends the reply.
    Keys,
    /// The client's user has exceeded a rate limit, such as `limit:ops=…`. Afterwards, the next command runs.
    Delayed,
    /// The client sent a wrong password, so its error reply is delayed.
    LoginFailed,
    /// Another thread has taken over the client's socket until the connection closes, for script debugging or a slot
    /// import.
    HandedOver,
    /// The command's slot is paused while a migration hands it over to another node. The command is retried once the
    /// set of paused slots has changed, that is, once `PauseHolds::slot_changes` exceeds `changes`.
    SlotHeld { changes: u64 },
    /// There is not enough memory for a write, but pending compression may free some. Afterwards, the command runs as
    /// if it had just arrived.
    Compression,
    /// Another thread [decodes](crate::Decoding) a large value from the master. Afterwards, the command runs again and stores it.
    Decoding,
    /// Another thread runs the search, and sends the reply.
    Search,
    /// The client is writing faster than the search indexes can keep up. Another thread updates them, then sends the
    /// reply.
    Indexing,
    /// Another thread indexes the keys that a transaction or script would search. Afterwards, the command runs as if it had just
    /// arrived.
    Backlog,
    /// A wait for replicas has failed, and the error reply is already in the thread's mailbox. Only that reply can
    /// unblock the client.
    Answered,
}

impl WaitCondition {
    /// The wait for SHUTDOWN. It never completes by itself: either the process exits, or the shutdown fails and sends
    /// an error.
    pub const SHUTDOWN: WaitCondition = WaitCondition::Replicas {
        replicas: usize::MAX,
        offset: u64::MAX,
        deadline_ms: None,
        disks: None,
        is_required: false,
    };

    /// Whether the client is blocked in WAIT or WAITAOF.
    pub fn is_for_replicas(&self) -> bool {
        matches!(self, WaitCondition::Replicas { offset, .. } if *offset != u64::MAX)
    }

    /// Whether the command is retried from the start after the wait.
    fn repeats_command(&self) -> bool {
        matches!(
            self,
            WaitCondition::Unpaused
                | WaitCondition::Stalled
                | WaitCondition::ReportedWrites
                | WaitCondition::SlotHeld { .. }
                | WaitCondition::Exclusive
                | WaitCondition::Backlog
                | WaitCondition::Compression
                | WaitCondition::Decoding
        )
    }

    /// Whether a `search` thread is working for the client, and will end the wait with a message to its IO thread.
    pub fn is_for_search(&self) -> bool {
        matches!(self, WaitCondition::Search | WaitCondition::Backlog)
    }

    /// Whether the client's IO thread must poll for the end of the wait.
    pub fn is_polled(&self) -> bool {
        self.repeats_command() && !self.is_for_search()
            || matches!(
                self,
                WaitCondition::Replicas { .. }
                    | WaitCondition::Snapshot { .. }
                    | WaitCondition::Inquiry { .. }
                    | WaitCondition::Answered
            )
    }

    /// Whether the wait is part of a running command, as opposed to a pause between commands.
    pub fn is_inside_command(&self) -> bool {
        !self.repeats_command()
            && !matches!(self, WaitCondition::Delayed | WaitCondition::LoginFailed | WaitCondition::Indexing)
    }

    /// Whether reading from the client's socket is suspended during the wait.
    pub fn stops_reading(&self) -> bool {
        matches!(
            self,
            WaitCondition::Delayed
                | WaitCondition::LoginFailed
                | WaitCondition::Indexing
                | WaitCondition::HandedOver
                | WaitCondition::Compression
                | WaitCondition::Decoding
        )
    }
}

/// The condition of WAITAOF: the writes must be in the AOF.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AofRequirement {
    /// Whether the writes must also be in this node's own AOF.
    pub own: bool,
}

/// The kind of value that a blocked command needs at its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlockedOn {
    List,
    /// A list with a minimum length. Other clients do not queue behind this one, because it can stay blocked on a
    /// non-empty list.
    LongerList,
    SortedSet,
    Stream,
    /// A stream with a consumer group. Deleting the stream or the group also unblocks the command.
    Group,
    /// A time series with enough samples. Deleting it also unblocks the command. After a timeout, the command runs once more,
    /// to reply with the samples that exist.
    Series,
}

impl BlockedOn {
    pub fn is_met_by(self, found: Option<Type>) -> bool {
        match self {
            BlockedOn::List | BlockedOn::LongerList => found == Some(Type::List),
            BlockedOn::SortedSet => found == Some(Type::ZSet),
            BlockedOn::Stream => found == Some(Type::Stream),
            BlockedOn::Group | BlockedOn::Series => true,
        }
    }
}
