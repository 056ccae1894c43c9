//! The events and actions of the state machine.

use crate::id::{NodeId, NodeIp};
use protocol::Slot;
use protocol::link::EndpointsDigest;
pub use recovery::DatasetOrigin;
use recovery::{MissingWrites, Recovery};
use std::fmt;
use std::sync::Arc;

/// The context for one call into the state machine: clocks, random number generator and output buffer.
pub struct Cx<'a> {
    /// The current Unix time. Consecutive calls may pass the same value, but it should not decrease.
    pub now_ms: i64,
    /// Monotonic time, in milliseconds since an arbitrary origin. It keeps advancing while the process is stopped or
    /// the host sleeps.
    pub steady_ms: i64,
    pub rng: &'a mut fastrand::Rng,
    /// The actions are appended here. The caller must carry them out in this order.
    pub out: &'a mut Vec<BusAction>,
}

impl<'a> Cx<'a> {
    /// Creates a context that also uses `now_ms` as the monotonic time. Requires: the clock never jumps.
    pub fn new(now_ms: i64, rng: &'a mut fastrand::Rng, out: &'a mut Vec<BusAction>) -> Cx<'a> {
        Cx { now_ms, steady_ms: now_ms, rng, out }
    }
}

/// Identifies a connection between two nodes. The state machine assigns outgoing IDs ([`BusAction::Connect`]), and the
/// caller assigns incoming IDs ([`LinkId::incoming`]). The two ranges do not overlap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(u64);

impl LinkId {
    const INCOMING: u64 = 1 << 63;

    /// Returns the ID of an incoming connection. Requires: each connection has a different `serial`.
    pub const fn incoming(serial: u64) -> LinkId {
        LinkId(serial | Self::INCOMING)
    }

    pub(crate) const fn outgoing(serial: u64) -> LinkId {
        LinkId(serial & !Self::INCOMING)
    }

    pub const fn is_incoming(self) -> bool {
        self.0 & Self::INCOMING != 0
    }
}

impl fmt::Debug for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.is_incoming() { "from" } else { "to" };
        write!(f, "link {way} #{}", self.0 & !Self::INCOMING)
    }
}

/// An input to the state machine. Events for closed links are ignored.
#[derive(Debug)]
pub enum BusEvent<'a> {
    /// Triggers periodic work. Send it every 100 ms, as Redis does. A longer interval is safe, but slows the node's
    /// reactions.
    Tick,
    /// An outgoing connection is established.
    LinkUp { link: LinkId, endpoints: EndpointsDigest },
    /// A connection has broken or was reset, or an attempt to connect has failed.
    LinkDown { link: LinkId },
    /// The peer has closed a connection gracefully (FIN).
    LinkClosed { link: LinkId },
    /// The caller has closed a link because its output buffer exceeded `cluster-link-sendbuf-limit`.
    LinkOverflowed { link: LinkId },
    /// The caller has closed a link for another reason.
    LinkAborted { link: LinkId },
    /// Another node has connected. The addresses come from the socket.
    IncomingOpened { link: LinkId, peer_ip: NodeIp, local_ip: NodeIp, endpoints: EndpointsDigest },
    /// A result of [`BusAction::Resolve`]. Send one event per resolved address.
    Resolved { ip: NodeIp, bus_port: u16 },
    /// A complete message has arrived, as returned by [`Deframer`](crate::wire::Deframer).
    Packet { link: LinkId, frame: &'a [u8] },
    /// Reports the server's replication state. Send it before each tick. While
    /// [`BusStateMachine::wants_polling`](super::BusStateMachine::wants_polling) returns true, also send it whenever the offset
    /// changes.
    Replication(ReplicationStatus),
    /// Lists the connected replicas that have named their node ID. Send it before each tick.
    Replicas(&'a [NodeId]),
    /// The response to [`BusAction::PauseWrites`]: all running writes have finished, and `repl_offset` is final.
    WritesPaused { repl_offset: u64 },
    /// nodes.conf is on disk. `set_changes` is the value of [`BusStateMachine::set_changes`](super::BusStateMachine::set_changes) when
    /// the text was generated.
    Saved { set_changes: u64 },
}

/// The state of replication in the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicationStatus {
    /// The offset that a master has written, or that a replica has processed.
    pub repl_offset: u64,
    /// On a master: the offset up to which writes may have been acknowledged to clients.
    pub acknowledged_offset: u64,
    pub master_link: MasterLinkState,
    /// On a master: the number of replicas that are connected.
    pub connected_replicas: usize,
    /// The server is still loading its files at startup.
    pub is_starting: bool,
    /// On a master: the files loaded at startup may lack [any](MissingWrites::Any) of its writes.
    pub may_lack_data: bool,
    /// On a master: they may lack only [the latest](MissingWrites::Latest) ones.
    pub may_lack_latest: bool,
    /// On a master that may lack data: the previous master and the replication offset at which it was replaced. Set
    /// only for a failover that followed a process exit and happened less than a node timeout earlier.
    pub predecessor: Option<(NodeId, u64)>,
    /// On a master: the previous process shut down cleanly, and no node in the shard persists data.
    pub is_stopped_cache: bool,
    /// `appendfsync always`.
    pub syncs_each_write: bool,
    /// As a master, the server would refuse writes, because it cannot save them.
    pub has_failed_disk: bool,
    pub provenance: DatasetOrigin,
    /// On a replica: some received writes were still unapplied when the replication link broke.
    pub has_unapplied_writes: bool,
    /// On a replica: the most recent disconnect was caused by a clean shutdown of the master.
    pub master_has_shut_down: bool,
    /// On a replica: a write from the master is being received or applied.
    pub is_applying: bool,
    /// On a replica: it refuses to sync, because its data is newer than its master's.
    pub master_lost_data: bool,
    /// On a replica: a write from the master could not be applied.
    pub has_skipped_writes: bool,
    /// On a replica: a full sync is replacing its data, or has removed it.
    pub is_replacing_data: bool,
    /// The files loaded at startup contain every write that the previous process acknowledged in a synchronous shard.
    pub has_intact_files: bool,
    /// The dataset has changed since startup.
    pub has_written: bool,
}

impl ReplicationStatus {
    /// Returns the fields that describe the dataset's origin. The others have their defaults.
    pub fn of(recovery: &Recovery, steady_ms: i64, changes: u64) -> ReplicationStatus {
        let predecessor = recovery.predecessor();
        ReplicationStatus {
            may_lack_data: recovery.may_lack_data(),
            may_lack_latest: recovery.missing_writes() == MissingWrites::Latest,
            predecessor: predecessor.and_then(|(id, offset)| Some((NodeId::parse(id.as_bytes())?, offset))),
            is_stopped_cache: recovery.is_stopped_cache(),
            provenance: recovery.origin(steady_ms),
            master_lost_data: recovery.refused().is_some(),
            has_intact_files: recovery.has_intact_files(),
            has_written: recovery.has_written(changes),
            ..ReplicationStatus::default()
        }
    }

    /// Stops waiting for the former master if it is now a replica of this node, and so has accepted this node's data.
    pub fn with_replicas(mut self, is_replica: impl FnOnce(NodeId) -> bool) -> ReplicationStatus {
        self.predecessor.take_if(|(id, _)| is_replica(*id));
        self
    }
}

/// The state of a replica's replication link to its master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MasterLinkState {
    /// This node has never synchronized with its current master, or is a master itself.
    #[default]
    Never,
    Up {
        last_interaction_ms: i64,
    },
    Down {
        since_ms: i64,
    },
}

/// The log levels of Redis.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// An output of the state machine. The caller must execute actions in the order given.
///
/// **Invariant:** the actions of one call begin with [`SaveConfig`](BusAction::SaveConfig), so that a vote or a new epoch
/// is on disk before it is sent. Role changes follow, then [`RoutingChanged`](BusAction::RoutingChanged), then
/// [`ResumeWrites`](BusAction::ResumeWrites), then messages. The order matters because clients can run commands between
/// two actions: if a replaced master resumed writes first, it could accept a write that is then lost.
#[derive(Clone, PartialEq, Debug)]
pub enum BusAction {
    /// Write [`BusStateMachine::nodes_conf`](super::BusStateMachine::nodes_conf) to disk. With `fsync`, this must be complete before
    /// the actions that follow.
    SaveConfig {
        fsync: bool,
    },
    /// Replicate from `node`. Also emitted when the current master's address changes.
    ReplicateFrom {
        /// The new master is in the same shard as the previous master, which may have been this node.
        is_successor: bool,
        node: NodeId,
        ip: NodeIp,
        port: u16,
    },
    /// Stop replicating and accept writes.
    BecomeMaster,
    /// Stop replicating and accept writes, because this node started as a replica from an outdated nodes.conf and is
    /// actually a master. The dataset may be just as outdated, so a replica with more data may take over.
    ResumeAsMaster,
    /// Delete all keys, because this replica has left its shard (CLUSTER RESET or CLUSTER REPLICATE NO ONE).
    FlushData,
    /// Pause writes for a manual failover until [`BusAction::ResumeWrites`], or until the monotonic clock reaches
    /// `until_ms`. Respond with [`BusEvent::WritesPaused`] once all running writes have finished.
    PauseWrites {
        until_ms: i64,
    },
    ResumeWrites,
    /// Delete the keys in these slots, which this node no longer owns.
    DeleteSlotKeys {
        slots: Vec<Slot>,
        /// The deletion was deferred until this node was confirmed as a master. The keys may be the only copy, so the
        /// server preserves them first. If that fails, it calls
        /// [`BusStateMachine::retry_deletion`](super::BusStateMachine::retry_deletion).
        was_postponed: bool,
    },
    /// Get the new [`RoutingTable`](crate::RoutingTable) with [`BusStateMachine::routing`](super::BusStateMachine::routing).
    RoutingChanged,
    /// Look up the addresses of a host, and answer with [`BusEvent::Resolved`].
    Resolve {
        host: String,
        bus_port: u16,
    },
    /// Connect to a node. `ip` can be a host name. Answer with `LinkUp` or `LinkDown`.
    Connect {
        link: LinkId,
        ip: NodeIp,
        bus_port: u16,
    },
    Send {
        link: LinkId,
        frame: Arc<[u8]>,
    },
    /// Close the link. The caller reports no event for this.
    ///
    /// **Invariant:** the caller always closes a link with a TCP reset, whatever the reason. Other nodes interpret
    /// [`BusEvent::LinkClosed`] as the exit of this process.
    Close {
        link: LinkId,
    },
    /// Deliver a message from another node to the subscribers of this node.
    DeliverPublish {
        channel: Vec<u8>,
        message: Vec<u8>,
        sharded: bool,
    },
    Log {
        level: LogLevel,
        text: String,
    },
}

impl BusAction {
    /// The sort key of the actions that run last, such as sending messages and logging.
    pub(crate) const LAST_PHASE: u8 = 5;

    /// Returns the sort key that orders the actions of one call.
    pub(crate) fn phase(&self) -> u8 {
        match self {
            BusAction::SaveConfig { .. } => 0,
            BusAction::ReplicateFrom { .. }
            | BusAction::BecomeMaster
            | BusAction::ResumeAsMaster
            | BusAction::FlushData => 1,
            BusAction::RoutingChanged => 2,
            // The sort is stable, so pauses and resumes keep their relative order.
            BusAction::PauseWrites { .. } | BusAction::ResumeWrites => 3,
            BusAction::DeleteSlotKeys { .. } => 4,
            _ => BusAction::LAST_PHASE,
        }
    }
}
