//! The events and actions of the state machine.

use crate::id::{NodeId, NodeIp};
use protocol::Slot;
use protocol::link::Endpoints;
use std::fmt;
use std::sync::Arc;

/// The time, the random numbers and the list of actions for one call of the machine.
pub struct Cx<'a> {
    /// Unix time. It can be the same in several calls, but should not decrease.
    pub now_ms: i64,
    /// The time of a clock that cannot be set, in milliseconds since any moment. It continues while the process is
    /// stopped or the host sleeps.
    pub steady_ms: i64,
    pub rng: &'a mut fastrand::Rng,
    /// The actions are appended here. The caller must carry them out in this order.
    pub out: &'a mut Vec<Action>,
}

impl<'a> Cx<'a> {
    /// Uses `now_ms` as the steady time too. Requires: the clock is never set.
    pub fn new(now_ms: i64, rng: &'a mut fastrand::Rng, out: &'a mut Vec<Action>) -> Cx<'a> {
        Cx { now_ms, steady_ms: now_ms, rng, out }
    }
}

/// A connection between two nodes. The machine chooses the IDs of outgoing links ([`Action::Connect`]), and the caller
/// those of incoming links ([`LinkId::incoming`]). An outgoing and an incoming link never have the same ID.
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

/// An input of the machine. Events about closed links are ignored.
#[derive(Debug)]
pub enum Event<'a> {
    /// Time has passed. Redis does the same work every 100 ms. With a longer interval, reactions are later.
    Tick,
    /// An outgoing connection is established.
    LinkUp { link: LinkId, endpoints: Endpoints },
    /// A connection has broken or was reset, or an attempt to connect has failed.
    LinkDown { link: LinkId },
    /// The other side has closed a connection in order (FIN).
    LinkClosed { link: LinkId },
    /// The caller has closed a link because its output buffer exceeded `cluster-link-sendbuf-limit`.
    LinkOverflowed { link: LinkId },
    /// The caller has closed a link for another reason.
    LinkAborted { link: LinkId },
    /// Another node has connected. The addresses are those of the socket.
    IncomingOpened { link: LinkId, peer_ip: NodeIp, local_ip: NodeIp, endpoints: Endpoints },
    /// An answer to [`Action::Resolve`], one for each address.
    Resolved { ip: NodeIp, bus_port: u16 },
    /// A complete message has arrived, as returned by [`Deframer`](crate::wire::Deframer).
    Packet { link: LinkId, frame: &'a [u8] },
    /// The state of replication. Send it before each tick, and at each change of the offset while
    /// [`Machine::wants_polling`](super::Machine::wants_polling) returns true.
    Replication(ReplicationFacts),
    /// The answer to [`Action::PauseWrites`]: all writes have ended, and this is the final offset.
    WritesPaused { repl_offset: u64 },
    /// nodes.conf is on disk. Its text is from a time when [`Machine::set_changes`](super::Machine::set_changes) returned this.
    Saved { set_changes: u64 },
}

/// The state of replication in the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicationFacts {
    /// The offset that a master has written, or that a replica has processed.
    pub repl_offset: u64,
    /// On a master: the offset up to which clients may have got replies to their writes.
    pub acknowledged_offset: u64,
    pub master_link: MasterLink,
    /// On a master: the number of replicas that are connected.
    pub connected_replicas: usize,
    /// The server is still loading the files that it has started with.
    pub is_starting: bool,
    /// On a master: these files had no keys, or are older than its last writes.
    pub may_lack_data: bool,
    /// On such a master: the node that it had replaced early, less than a node timeout before, and at which offset.
    pub predecessor: Option<(NodeId, u64)>,
    /// On a master: it was stopped in order, and no node of its shard persists data.
    pub is_stopped_cache: bool,
    /// `appendfsync always`.
    pub syncs_each_write: bool,
    pub provenance: Provenance,
    /// On a replica: when its link broke, writes had arrived that it has not applied.
    pub has_unapplied_writes: bool,
    /// On a replica: its link last ended with a clean shutdown of its master.
    pub master_has_shut_down: bool,
    /// On a replica: it is receiving or running a write of its master.
    pub is_applying: bool,
    /// On a replica: it keeps its data, because it is newer than that of its master.
    pub master_lost_data: bool,
    /// On a replica: it could not apply a write of its master.
    pub has_skipped_writes: bool,
    /// On a replica: a full sync is replacing its data, or has removed it.
    pub is_replacing_data: bool,
    /// The files of the start have all that the last process has acknowledged in a synchronous shard.
    pub has_intact_files: bool,
    /// The dataset has changed since the start.
    pub has_written: bool,
}

/// What the dataset of a replica has to do with its current master. Times are Unix time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Provenance {
    /// Nothing, or this node is a master.
    #[default]
    Foreign,
    /// It came from this master or from an earlier one of the shard. Only the [`MasterLink`] can tell its age.
    Copy,
    /// An operator has said that it is right.
    Restored,
    /// This node followed an earlier master of the shard until this time.
    Replica { until_ms: i64 },
    /// This node was the master of the shard until this time.
    Master { until_ms: i64 },
}

/// The link of a replica to its master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MasterLink {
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

/// A task for the caller, who must carry out the actions in the given order.
///
/// **Invariant:** the actions of one call begin with [`SaveConfig`](Action::SaveConfig), so that a vote or a new epoch
/// is on disk before it is sent. Changes of the role follow, then [`RoutingChanged`](Action::RoutingChanged), then
/// [`ResumeWrites`](Action::ResumeWrites), then messages. Clients can run commands between two actions, and a write that
/// a replaced master accepts is lost.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    /// Write [`Machine::nodes_conf`](super::Machine::nodes_conf) to disk. With `fsync`, this must be complete before
    /// the actions that follow.
    SaveConfig {
        fsync: bool,
    },
    /// Replicate from this node. If this is already the master, it has a new address.
    ReplicateFrom {
        /// It is of the same shard as the last master, which can be this node.
        is_successor: bool,
        node: NodeId,
        ip: NodeIp,
        port: u16,
    },
    /// Stop replicating and accept writes.
    BecomeMaster,
    /// Like [`Action::BecomeMaster`], but the dataset is as old as nodes.conf: a replica with more data may take over.
    ResumeAsMaster,
    /// Delete all keys, because CLUSTER RESET was called on a replica.
    FlushData,
    /// Pause writes for a manual failover until [`Action::ResumeWrites`], or until the given time of the steady clock.
    /// Answer with [`Event::WritesPaused`] when all running writes have ended.
    PauseWrites {
        until_ms: i64,
    },
    ResumeWrites,
    /// Delete the keys in these slots, which this node no longer owns.
    DeleteSlotKeys {
        slots: Vec<Slot>,
        /// The deletion has waited until this node was confirmed as a master. The server then keeps the files that it has
        /// loaded, even if clients have written since.
        was_postponed: bool,
    },
    /// Get the new [`RoutingTable`](crate::RoutingTable) with [`Machine::routing`](super::Machine::routing).
    RoutingChanged,
    /// Look up the addresses of a host, and answer with [`Event::Resolved`].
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
    /// Close the link, without an event.
    ///
    /// **Invariant:** for whatever reason the caller closes a link, it resets the connection. Other nodes take
    /// [`Event::LinkClosed`] for the end of this process.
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

impl Action {
    /// The phase of messages and log lines.
    pub(crate) const LAST_PHASE: u8 = 5;

    /// The actions of one call are sorted by this number.
    pub(crate) fn phase(&self) -> u8 {
        match self {
            Action::SaveConfig { .. } => 0,
            Action::ReplicateFrom { .. }
            | Action::BecomeMaster
            | Action::ResumeAsMaster
            | Action::FlushData => 1,
            Action::RoutingChanged => 2,
            // The sort is stable, so the last of these two stays the last.
            Action::PauseWrites { .. } | Action::ResumeWrites => 3,
            Action::DeleteSlotKeys { .. } => 4,
            _ => Action::LAST_PHASE,
        }
    }
}
