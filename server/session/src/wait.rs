//! The reasons why a client waits.

use keyspace::Type;

/// All variants can be copied and need not be dropped, because every command returns this type.
#[derive(Clone, Copy)]
pub enum Wait {
    /// `replicas` replicas must acknowledge the write log up to `offset` (WAIT, WAITAOF). If this `is_required`, the reply
    /// is OK or an error (CLUSTER SETSLOT).
    Replicas {
        replicas: usize,
        offset: u64,
        deadline_ms: Option<i64>,
        disks: Option<Disks>,
        is_required: bool,
    },
    /// BGSAVE waits until more than `taken` snapshots have begun. It replies only then, so that the file contains nothing
    /// that was written after it.
    Snapshot { taken: u64 },
    /// There is a [hold](super::holds) for the command. Afterwards, the command runs as if it had just arrived.
    Unpaused,
    /// The node cannot serve, lacks the lease of its in-sync replicas, or waits for a load balancer to notice a failover.
    /// Afterwards, the command runs as if it had just arrived.
    Stalled,
    /// The command needs exclusive access, and then runs again. It has not changed anything.
    Exclusive,
    /// The client is blocked on the keys of its [`Waiter`](crate::Waiter). The thread that makes a key ready runs the
    /// command and sends the reply.
    Keys,
    /// The client's user has used up one of its rates (`limit:ops=…` and others). Afterwards, the next command runs.
    Delayed,
    /// The client has sent a wrong password, and gets the reply later.
    LoginFailed,
    /// Another thread uses the client's socket until the connection ends: the script debugger, or the import of slots.
    HandedOver,
    /// The slot of the command is being handed over. The command runs as if it had just arrived when the held slots have changed
    /// more often than this.
    SlotHeld { changes: u64 },
    /// A write lacks memory that pending compression may free. Afterwards, the command runs as if it had just arrived.
    Compression,
    /// Another thread runs the search, and sends the reply.
    Search,
    /// The client has written faster than the search indexes follow. Another thread updates them, and sends the reply.
    Indexing,
    /// Another thread indexes the keys that a transaction or script would search. Afterwards, the command runs as if it had just
    /// arrived.
    Backlog,
    /// A wait for replicas has been ended with an error, which is in the mailbox. Nothing else can end it any more.
    Answered,
}

impl Wait {
    /// The wait of SHUTDOWN, which lasts for ever: either the process ends, or the shutdown fails and replies.
    pub const SHUTDOWN: Wait = Wait::Replicas {
        replicas: usize::MAX,
        offset: u64::MAX,
        deadline_ms: None,
        disks: None,
        is_required: false,
    };

    /// Whether this is the wait of WAIT or WAITAOF.
    pub fn is_for_replicas(&self) -> bool {
        matches!(self, Wait::Replicas { offset, .. } if *offset != u64::MAX)
    }

    /// Whether the command runs from its beginning after the wait.
    fn repeats_command(&self) -> bool {
        matches!(
            self,
            Wait::Unpaused
                | Wait::Stalled
                | Wait::SlotHeld { .. }
                | Wait::Exclusive
                | Wait::Backlog
                | Wait::Compression
        )
    }

    /// Whether a thread `search` works for the client, and ends the wait by mail.
    pub fn is_for_search(&self) -> bool {
        matches!(self, Wait::Search | Wait::Backlog)
    }

    /// Whether the client's thread checks again and again if the wait is over.
    pub fn is_polled(&self) -> bool {
        self.repeats_command() && !self.is_for_search()
            || matches!(self, Wait::Replicas { .. } | Wait::Snapshot { .. } | Wait::Answered)
    }

    /// Whether a command has begun, and ends with the wait. The other waits are between commands.
    pub fn is_inside_command(&self) -> bool {
        !self.repeats_command() && !matches!(self, Wait::Delayed | Wait::LoginFailed | Wait::Indexing)
    }

    /// Whether nothing is read from the client's socket meanwhile.
    pub fn stops_reading(&self) -> bool {
        matches!(
            self,
            Wait::Delayed | Wait::LoginFailed | Wait::Indexing | Wait::HandedOver | Wait::Compression
        )
    }
}

/// The condition of WAITAOF: the writes must be in the AOF.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Disks {
    /// This node's AOF must have them, too.
    pub own: bool,
}

/// The kind of value that a blocked command needs at its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlockedOn {
    List,
    /// A list of some length. Other clients do not queue behind this one, because it can wait although there are elements.
    LongerList,
    SortedSet,
    Stream,
    /// A stream with a consumer group. The command also ends when they are deleted.
    Group,
}

impl BlockedOn {
    pub fn is_met_by(self, found: Option<Type>) -> bool {
        match self {
            BlockedOn::List | BlockedOn::LongerList => found == Some(Type::List),
            BlockedOn::SortedSet => found == Some(Type::ZSet),
            BlockedOn::Stream => found == Some(Type::Stream),
            BlockedOn::Group => true,
        }
    }
}
