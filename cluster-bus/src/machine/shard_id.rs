//! Distinguishes a master's successor from an unrelated master that has the same shard ID.
//!
//! A Redis replica keeps its shard ID after CLUSTER RESET, and can then join as a new master. So the ID alone does not
//! show that one master has replaced another. They must also have the same [`Node::succession`], a locally tracked ID
//! that a node inherits from the master that it replicates or replaces.
//!
//! Synchronous replication and slot migration identify a shard by its ID. A master that shares its shard ID with an
//! unrelated master therefore takes a new one.

use super::node::{Node, NodeIdx};
use super::send::PongRecipients;
use super::{BusStateMachine, Cx, notice};
use crate::id::ShardId;
use crate::transfer::SlotTransfer;

impl BusStateMachine {
    /// Returns the current master of a node's shard. This is the node itself, unless it is a replica or has been
    /// replaced.
    pub(super) fn successor(&self, idx: NodeIdx) -> NodeIdx {
        let succession = self.nodes[self.nodes[idx].master.unwrap_or(idx)].succession;
        self.master_by_shard_id(idx, |master| master.succession == succession)
    }

    /// Returns `idx` if that node is a master with slots. Otherwise, picks among the eligible masters with the same
    /// shard ID, preferring those with slots and then the greatest epoch. Falls back to `idx` if there are none.
    pub(super) fn master_by_shard_id(&self, idx: NodeIdx, is_eligible: impl Fn(&Node) -> bool) -> NodeIdx {
        let node = &self.nodes[idx];
        if node.is_voter() {
            return idx;
        }
        self.nodes
            .iter()
            .filter(|(_, other)| other.is_master() && other.shard == node.shard && is_eligible(other))
            .max_by_key(|(_, other)| (other.is_voter(), other.config_epoch))
            .map_or(idx, |(master, _)| master)
    }

    /// Rebuilds `Node::succession` from the shard IDs after a restart, because nodes.conf does not store it.
    ///
    /// A master without slots gets the value of the newest slotless master with the same shard ID. On a replica, a
    /// saved migration may name a peer that has since been replaced, so for such a peer, masters with slots are
    /// considered too.
    pub(super) fn restore_successions(&mut self, transfers: &[SlotTransfer]) {
        for idx in self.nodes.indices() {
            let may_be_outdated = self.me().is_replica()
                && transfers.iter().any(|transfer| transfer.peer == self.nodes[idx].id);
            if self.nodes[idx].is_master() {
                let newest = self.master_by_shard_id(idx, |master| may_be_outdated || !master.is_voter());
                self.nodes[idx].succession = self.nodes[newest].succession;
            }
        }
    }

    /// Takes a new shard ID if this master shares its ID with the master of another shard.
    ///
    /// The other master could instead be this node's successor, which has migrated some slots away and so does not
    /// claim all of this node's slots. A quorum of masters must therefore first confirm that this node has not been
    /// replaced.
    pub(super) fn leave_shared_shard(&mut self, cx: &mut Cx<'_>) {
        let me = self.me();
        let has_same_id =
            |(idx, node): &(NodeIdx, &Node)| *idx != self.me && node.is_master() && node.shard == me.shard;
        let must_leave = |(_, node): (NodeIdx, &Node)| match (me.is_voter(), node.is_voter()) {
            (false, _) => node.succession != me.succession,
            // If both masters run Balas, only the one with the smaller epoch takes a new ID.
            (true, true) => {
                node.config_epoch > me.config_epoch || node.seen_alive && !node.abilities.is_balas
            }
            (true, false) => false,
        };
        let is_peer = |(_, node): (NodeIdx, &Node)| {
            node.succession != me.succession && self.transfers().any(|transfer| transfer.peer == node.id)
        };
        let others = || self.nodes.iter().filter(has_same_id);
        let is_ready = me.is_master()
            && !self.config.speaks_like_redis
            && !self.replication.is_starting
            && !self.is_in_doubt();
        let is_shared = is_ready && others().any(must_leave);
        let is_migrating = is_ready && others().any(is_peer);
        self.shard_shared_since_ms = self.shard_shared_since_ms.or(Some(cx.steady_ms)).filter(|_| is_shared);
        let is_confirmed =
            self.shard_shared_since_ms.is_some_and(|since_ms| self.is_supported_after(since_ms));
        if is_migrating || is_confirmed && self.lost.slots.is_empty() {
            self.set_shard(self.me, ShardId::random(cx.rng));
            notice(
                cx,
                format!("Another master has my shard ID. Moving myself to a new shard {}.", self.me().shard),
            );
            self.broadcast_pong(cx, PongRecipients::Everybody);
        }
    }
}
