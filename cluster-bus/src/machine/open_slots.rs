//! Open slots, which are being migrated or imported, survive a failover on either side.
//!
//! A master sends its open slots to its replicas at each change, and with each heartbeat on its link to them. So they
//! also reach a replica that was away, and the replication stream stays one that Redis 7 can apply.

use super::node::NodeIdx;
use super::{Cx, LinkId, Machine, notice};
use crate::id::NodeId;
use crate::wire::{Direction, Extension, Heartbeat};
use protocol::Slot;
use std::collections::{BTreeMap, BTreeSet};

/// The open slots of this replica's master, each with the other node of the migration.
pub(crate) type MasterOpenSlots = BTreeMap<Slot, (Direction, NodeId)>;

impl Machine {
    /// Returns the open slots for a heartbeat on `link`. They use only the link from the master to its replica, so that
    /// they arrive in order.
    pub(super) fn open_slots_for(&self, link: LinkId, peer: NodeIdx) -> Vec<Extension<'static>> {
        let node = &self.nodes[peer];
        if link.is_incoming() || node.master != Some(self.me) || !node.is_balas {
            return Vec::new();
        }
        let mut groups: BTreeMap<(Direction, NodeId), Vec<Slot>> = BTreeMap::new();
        for (direction, slots) in
            [(Direction::Migrating, &self.slots.migrating), (Direction::Importing, &self.slots.importing)]
        {
            for (slot, other) in slots {
                groups.entry((direction, self.nodes[*other].id)).or_default().push(*slot);
            }
        }
        groups
            .into_iter()
            .map(|((direction, node), slots)| Extension::OpenSlots { direction, node, slots })
            .collect()
    }

    /// Sends the open slots of this master to its replicas.
    pub(super) fn announce_open_slots(&mut self, cx: &mut Cx<'_>) {
        for link in self.links_to_balas_replicas() {
            self.send_heartbeat(cx, link, Heartbeat::Pong);
        }
    }

    /// Stores the open slots in a heartbeat, if it is from this replica's master.
    pub(super) fn process_open_slots(&mut self, link: LinkId, sender: NodeIdx, extensions: &[Extension<'_>]) {
        if !link.is_incoming() || self.me().master != Some(sender) || !self.nodes[sender].is_balas {
            return;
        }
        self.master_open_slots.clear();
        for extension in extensions {
            if let Extension::OpenSlots { direction, node, slots } = extension {
                self.master_open_slots.extend(slots.iter().map(|slot| (*slot, (*direction, *node))));
            }
        }
    }

    /// CLUSTER SETSLOT in the replication stream of a Valkey master. `None` closes the slot.
    pub fn set_master_open_slot(&mut self, slot: Slot, state: Option<(Direction, NodeId)>) {
        match state {
            Some(state) => self.master_open_slots.insert(slot, state),
            None => self.master_open_slots.remove(&slot),
        };
    }

    /// Continues the migrations of the master that this node has replaced, unless their slots have moved since.
    pub(super) fn inherit_open_slots(&mut self, cx: &mut Cx<'_>) {
        for (slot, (direction, id)) in std::mem::take(&mut self.master_open_slots) {
            let Some(other) = self.nodes.find(&id).map(|idx| self.successor(idx)) else { continue };
            if other == self.me {
                continue;
            }
            let is_mine = self.slots.owner(slot) == Some(self.me);
            let (slots, verb, preposition) = match direction {
                Direction::Migrating if is_mine => (&mut self.slots.migrating, "migrate", "to"),
                Direction::Importing if !is_mine => (&mut self.slots.importing, "import", "from"),
                _ => continue,
            };
            slots.insert(slot, other);
            self.slots.inherited.insert(slot);
            notice(cx, format!("Continuing to {verb} slot {slot} {preposition} node {}", self.label(other)));
        }
    }

    /// Takes the slots whose import this node has inherited, and which their source has given away. The old master has
    /// then got SETSLOT NODE, and has ended before anybody heard of it.
    pub(super) fn complete_inherited_imports(&mut self, cx: &mut Cx<'_>) {
        let importing = &self.slots.importing;
        self.slots.inherited.retain(|slot| importing.contains_key(slot));
        let is_given_away = |slot: &Slot| {
            let source = &self.nodes[importing[slot]];
            // A source that gives away its last slot becomes a replica of the target.
            let has_joined = source.is_replica() && source.shard == self.me().shard;
            self.slots.is_unclaimed(*slot) && (source.slots.contains(*slot) || has_joined)
        };
        let given_away: Vec<Slot> = self.slots.inherited.iter().copied().filter(is_given_away).collect();
        for slot in given_away {
            notice(
                cx,
                format!("Completing the import of slot {slot}, which its source does not claim any more."),
            );
            self.unassign(slot);
            self.assign(slot, self.me);
            self.end_import(cx, slot);
        }
    }

    /// Continues each migration with the node that has replaced its other side.
    pub(super) fn follow_successors(&mut self) {
        let others: BTreeSet<NodeIdx> =
            self.slots.migrating.values().chain(self.slots.importing.values()).copied().collect();
        for old in others {
            let new = self.successor(old);
            if new == old || new == self.me {
                continue;
            }
            let all = self.slots.migrating.values_mut().chain(self.slots.importing.values_mut());
            all.filter(|other| **other == old).for_each(|other| *other = new);
            self.todo.save_and_update();
            self.todo.open_slots = true;
        }
    }

    /// Returns the master of the shard of a node: the node itself, unless it has been replaced.
    pub(super) fn successor(&self, idx: NodeIdx) -> NodeIdx {
        let node = &self.nodes[idx];
        if node.is_voter() {
            return idx;
        }
        let masters = self.nodes.iter().filter(|(_, other)| other.is_master() && other.shard == node.shard);
        masters
            .max_by_key(|(_, other)| (other.is_voter(), other.config_epoch))
            .map_or(idx, |(master, _)| master)
    }
}
