//! The node table, which holds the local view of every node in the cluster.

use crate::flags::NodeFlags;
use crate::for_clients::ClientFacingInfo;
use crate::id::{Epoch, NodeAddress, NodeId, ShardId};
use crate::machine::LinkId;
use crate::machine::in_sync::InSyncPeerState;
use crate::machine::lease::Lease;
use crate::machine::password::PeerPasswordState;
use crate::machine::process_end::MasterProcessStatus;
use crate::wire::MessageHeader;
use protocol::slot_set::SlotSet;
use std::collections::HashMap;
use std::ops::{Index, IndexMut};

/// The index of a node in the [`NodeTable`]. It does not change as long as the node is known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct NodeIdx(pub u16);

/// The ping extensions that a node supports, according to its heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum SupportedExtensions {
    /// No heartbeat has arrived yet. All extensions are sent.
    #[default]
    Unknown,
    /// The node sends no shard ID, so it may be Redis 7.0. That version logs a warning for every extension except the
    /// host name.
    HostnameOnly,
    /// The node sends its shard ID, like Redis 7.2 and later.
    All,
}

/// The protocol features that a node supports, according to its last message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeCapabilities {
    /// The node's messages contain [`BalasHeaderFields`](crate::wire::BalasHeaderFields).
    pub is_balas: bool,
    /// The node's messages lack those fields. Before its first message, a node is neither Balas nor stock.
    pub is_stock: bool,
    /// The node runs Valkey 8 or later.
    pub is_valkey: bool,
    pub grants_leases: bool,
    /// Like `is_balas`, but it is also stored in nodes.conf, and assumed for a failing node that has never sent a message.
    pub knows_reelection: bool,
    pub knows_imports: bool,
}

impl NodeCapabilities {
    fn of(header: &MessageHeader<'_>) -> NodeCapabilities {
        NodeCapabilities {
            is_balas: header.balas.is_some(),
            is_stock: header.balas.is_none(),
            is_valkey: header.flags.any(NodeFlags::VALKEY),
            grants_leases: header.grants_leases,
            knows_reelection: header.balas.is_some(),
            knows_imports: header.balas.is_some_and(|fields| fields.knows_imports),
        }
    }
}

/// A node of the cluster. Times are Unix milliseconds; 0 means never.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub id: NodeId,
    pub shard: ShardId,
    /// Identifies a chain of masters that have replaced one another. A node inherits the value from the master that it
    /// replicates or replaces. It is never sent to other nodes.
    pub succession: NodeId,
    pub flags: NodeFlags,
    pub created_ms: i64,
    pub config_epoch: Epoch,
    pub slots: SlotSet,
    pub master: Option<NodeIdx>,
    pub replicas: Vec<NodeIdx>,
    /// When the oldest ping without a reply was sent, or 0 if there is none.
    pub ping_sent_ms: i64,
    /// When an unanswered ping was last resent.
    pub ping_repeated_ms: i64,
    pub pong_received_ms: i64,
    pub data_received_ms: i64,
    /// When the peer became unreachable, if that was before the local process restarted.
    pub missed_before_ms: Option<i64>,
    /// The latest gossiped time at which the peer replied, or was first found unreachable.
    pub reported_alive_ms: Option<i64>,
    pub fail_ms: i64,
    pub orphaned_ms: i64,
    pub repl_offset: u64,
    /// The node's `cluster-replica-priority`, or 0 if its server has no such directive.
    pub priority: u32,
    pub address: NodeAddress,
    /// If NOADDR is set: the peer's old address, at which a different node has replied.
    pub former_address: NodeAddress,
    pub hostname: String,
    pub human_nodename: String,
    pub for_clients: ClientFacingInfo,
    /// The outgoing link to the peer.
    pub link: Option<LinkId>,
    /// The incoming link from the peer.
    pub inbound: Option<LinkId>,
    /// The masters that reported this node as failing, and when each did so last.
    pub fail_reports: Vec<(NodeIdx, i64)>,
    pub supported_extensions: SupportedExtensions,
    pub abilities: NodeCapabilities,
    /// Set while the peer is loading its files at startup, and between failed attempts.
    pub startup: Option<PeerLoadAttempts>,
    /// The `currentEpoch` in the peer's last message.
    pub heard_epoch: Epoch,
    pub process: MasterProcessStatus,
    pub lease: Lease,
    pub in_sync: InSyncPeerState,
    pub password: PeerPasswordState,
    /// When the peer may have mistaken a [closed link](super::closed_links) for the local process exiting, in monotonic
    /// time.
    pub in_doubt_since_ms: Option<i64>,
    /// Whether the [idle link](super::idle_links) is among the closed links that `in_doubt_since_ms` refers to.
    pub has_closed_idle_link: bool,
    pub idle_link: Option<LinkId>,
    /// A message from the peer has arrived since the local process started.
    pub seen_alive: bool,
    /// The peer was flagged FAIL before it was first seen, so it was probably just slow to start.
    pub has_failed_unseen: bool,
    /// When the last MEET was sent to the peer, if it has not connected back yet.
    pub unanswered_meet_ms: Option<i64>,
    /// The sequence number of the last heartbeat that gossiped about the peer. See `BusStateMachine::heartbeats_sent`.
    pub gossiped_in: u64,
}

/// A peer's attempts to load its files. Times are in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLoadAttempts {
    pub since_ms: i64,
    /// The process that made the first attempt.
    first_run_id: u64,
    /// When that process disconnected.
    pub failed_ms: Option<i64>,
}

impl Node {
    /// Returns the election tie-breaker. Among replicas with equal offsets, the lowest value goes first.
    pub(super) fn tie_order(&self) -> (u32, NodeId) {
        (self.priority, self.id)
    }

    pub(super) fn new(id: NodeId, shard: ShardId, flags: NodeFlags, now_ms: i64) -> Node {
        Node {
            id,
            shard,
            succession: id,
            flags,
            created_ms: now_ms,
            config_epoch: Epoch(0),
            slots: SlotSet::default(),
            master: None,
            replicas: Vec::new(),
            ping_sent_ms: 0,
            ping_repeated_ms: 0,
            pong_received_ms: 0,
            data_received_ms: 0,
            missed_before_ms: None,
            reported_alive_ms: None,
            fail_ms: 0,
            orphaned_ms: 0,
            repl_offset: 0,
            priority: 0,
            address: NodeAddress::default(),
            former_address: NodeAddress::default(),
            hostname: String::new(),
            human_nodename: String::new(),
            for_clients: ClientFacingInfo::default(),
            link: None,
            inbound: None,
            fail_reports: Vec::new(),
            supported_extensions: SupportedExtensions::default(),
            abilities: NodeCapabilities::default(),
            startup: None,
            heard_epoch: Epoch(0),
            process: MasterProcessStatus::default(),
            lease: Lease::default(),
            in_sync: InSyncPeerState::default(),
            password: PeerPasswordState::default(),
            in_doubt_since_ms: None,
            has_closed_idle_link: false,
            idle_link: None,
            seen_alive: false,
            has_failed_unseen: false,
            unanswered_meet_ms: None,
            gossiped_in: 0,
        }
    }

    /// Marks the node as seen, and records the capabilities and status in its message header.
    pub(super) fn note_sender(&mut self, now_ms: i64, header: &MessageHeader<'_>) {
        self.seen_alive = true;
        self.abilities = NodeCapabilities::of(header);
        self.startup = header.balas.filter(|fields| fields.is_starting).map(|fields| {
            let first = PeerLoadAttempts { since_ms: now_ms, first_run_id: fields.run_id, failed_ms: None };
            let mut startup = self.startup.unwrap_or(first);
            // If the first process is still there, only its links have failed.
            startup.failed_ms.take_if(|_| fields.run_id == startup.first_run_id);
            startup
        });
        self.heard_epoch = header.current_epoch;
    }

    /// Whether the node supports atomic migrations, or has not been heard from yet.
    pub(super) fn may_know_transfers(&self) -> bool {
        self.abilities.is_balas || !self.seen_alive
    }

    /// Whether the node is reachable, and is loading its files at startup.
    pub(super) fn is_loading(&self) -> bool {
        self.startup.is_some() && !self.has(NodeFlags::FAILING)
    }

    pub(super) fn has(&self, flags: NodeFlags) -> bool {
        self.flags.any(flags)
    }

    pub(super) fn is_master(&self) -> bool {
        self.has(NodeFlags::MASTER)
    }

    pub(super) fn is_replica(&self) -> bool {
        self.has(NodeFlags::REPLICA)
    }

    pub(super) fn is_failed(&self) -> bool {
        self.has(NodeFlags::FAIL)
    }

    pub(super) fn is_pfail(&self) -> bool {
        self.has(NodeFlags::PFAIL)
    }

    pub(super) fn in_handshake(&self) -> bool {
        self.has(NodeFlags::HANDSHAKE)
    }

    /// Whether the node is a *voter*: a master with at least one slot.
    pub(super) fn is_voter(&self) -> bool {
        self.is_master() && !self.slots.is_empty()
    }
}

/// All known nodes, including this one.
#[derive(Default)]
pub(crate) struct NodeTable {
    slab: Vec<Option<Box<Node>>>,
    live: Vec<NodeIdx>,
    by_id: HashMap<NodeId, NodeIdx>,
}

impl NodeTable {
    pub(super) const MAX_NODES: usize = u16::MAX as usize - 1;

    pub(super) fn len(&self) -> usize {
        self.live.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.live.len() >= Self::MAX_NODES
    }

    /// Adds a node. Requires: its ID is not known yet, and the table is not full.
    pub(super) fn add(&mut self, node: Node) -> NodeIdx {
        debug_assert!(!self.by_id.contains_key(&node.id));
        let free = self.slab.iter().position(Option::is_none);
        let idx = NodeIdx(free.unwrap_or(self.slab.len()) as u16);
        self.by_id.insert(node.id, idx);
        self.live.push(idx);
        match free {
            Some(at) => self.slab[at] = Some(Box::new(node)),
            None => self.slab.push(Some(Box::new(node))),
        }
        idx
    }

    pub(super) fn remove(&mut self, idx: NodeIdx) {
        if let Some(node) = self.slab[usize::from(idx.0)].take() {
            self.by_id.remove(&node.id);
            self.live.retain(|&other| other != idx);
        }
    }

    pub(super) fn rename(&mut self, idx: NodeIdx, id: NodeId) {
        let old = std::mem::replace(&mut self[idx].id, id);
        self.by_id.remove(&old);
        self.by_id.insert(id, idx);
    }

    pub(super) fn find(&self, id: &NodeId) -> Option<NodeIdx> {
        self.by_id.get(id).copied()
    }

    /// Returns the indices of all nodes.
    pub(super) fn indices(&self) -> Vec<NodeIdx> {
        self.live.clone()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeIdx, &Node)> {
        self.live.iter().map(|&idx| (idx, &self[idx]))
    }

    /// Returns a random node.
    pub(super) fn random(&self, rng: &mut fastrand::Rng) -> NodeIdx {
        self.live[rng.usize(..self.live.len())]
    }
}

impl Index<NodeIdx> for NodeTable {
    type Output = Node;

    /// Panics if the node has been removed. Stored indices never dangle, because `BusStateMachine::delete_node` removes them
    /// along with the node.
    fn index(&self, idx: NodeIdx) -> &Node {
        self.slab[usize::from(idx.0)].as_deref().expect("an index outlived its node")
    }
}

impl IndexMut<NodeIdx> for NodeTable {
    fn index_mut(&mut self, idx: NodeIdx) -> &mut Node {
        self.slab[usize::from(idx.0)].as_deref_mut().expect("an index outlived its node")
    }
}
