//! Open slots, which are being migrated or imported, survive a failover on either side.
//!
//! A master sends its open slots to its replicas at each change, and with each heartbeat on its link to them. So they
//! also reach a replica that was away, and the replication stream stays one that Redis 7 can apply.
//!
//! Valkey sends CLUSTER SETSLOT in the replication stream instead.

use super::node::NodeIdx;
use super::send::Audience;
use super::{Cx, LinkId, Machine, notice};
use crate::id::NodeId;
use crate::wire::{Direction, Extension, Heartbeat};
use protocol::Slot;
use std::collections::{BTreeMap, BTreeSet};

/// The open slots of this replica's master, each with the other node of the migration.
pub(crate) type MasterOpenSlots = BTreeMap<Slot, (Direction, NodeId)>;

/// What CLUSTER SETSLOT does with a slot. The arguments are IDs of nodes, as the command has them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotChange<'a> {
    Migrating(&'a [u8]),
    Importing(&'a [u8]),
    Stable,
    Node(&'a [u8]),
}

/// The servers that the replicas of a master are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaKinds {
    /// They get open slots over the bus.
    OnlyBalas,
    /// Valkey, and perhaps Balas. All can apply CLUSTER SETSLOT.
    WithValkey,
    /// Redis, which refuses CLUSTER SETSLOT, or a node that has sent nothing yet.
    WithOthers,
}

/// Slot changes are announced at most this often, so that a pipeline of CLUSTER SETSLOT causes few messages.
const ANNOUNCEMENT_INTERVAL_MS: i64 = 3;

/// The changes of slots that other nodes have not been told of.
#[derive(Default)]
pub(super) struct Announcements {
    /// This node has imported a slot.
    pub claims: bool,
    pub open_slots: bool,
    /// By the steady clock.
    last_ms: Option<i64>,
}

impl Machine {
    /// Whether the caller should call the machine every few milliseconds, with the replication offset.
    pub fn wants_polling(&self) -> bool {
        self.wants_offsets() || self.announcements.claims || self.announcements.open_slots
    }

    pub(super) fn announce_slots(&mut self, cx: &mut Cx<'_>) {
        let Announcements { claims, open_slots, last_ms } = self.announcements;
        if !(claims || open_slots) || last_ms.is_some_and(|ms| cx.steady_ms - ms < ANNOUNCEMENT_INTERVAL_MS) {
            return;
        }
        self.announcements = Announcements { claims: false, open_slots: false, last_ms: Some(cx.steady_ms) };
        if claims {
            self.broadcast_pong(cx, Audience::Everybody);
        }
        if open_slots {
            self.announce_open_slots(cx);
        }
    }

    /// Returns the kinds of this node's replicas, and their number.
    pub fn replica_kinds(&self) -> (ReplicaKinds, usize) {
        let replicas = self.me().replicas.iter().map(|idx| &self.nodes[*idx]);
        let kinds = if replicas.clone().all(|node| node.abilities.is_balas) {
            ReplicaKinds::OnlyBalas
        } else if replicas.clone().all(|node| node.abilities.is_balas || node.abilities.is_valkey) {
            ReplicaKinds::WithValkey
        } else {
            ReplicaKinds::WithOthers
        };
        (kinds, replicas.len())
    }

    /// Whether this is the link of a master to its replica, or to a node that the next heartbeat can make its replica.
    pub(super) fn leads_to_follower(&self, link: LinkId, peer: NodeIdx) -> bool {
        let (node, me) = (&self.nodes[peer], self.me());
        !link.is_incoming() && (node.master == Some(self.me) || me.is_master() && node.shard == me.shard)
    }

    /// Returns the open slots for a heartbeat on `link`. They use only the link from the master to its replica, so that
    /// they arrive in order. A replica that has sent nothing yet gets them too, because a Balas one would forget them otherwise.
    ///
    /// Replies have the slots that are migrating to the peer's shard, so that it [keeps their keys](super::foreign_keys).
    pub(super) fn open_slots_for(&self, link: LinkId, peer: NodeIdx) -> Vec<Extension<'static>> {
        let node = &self.nodes[peer];
        let is_follower = self.leads_to_follower(link, peer);
        if node.seen_alive && !node.abilities.is_balas {
            return Vec::new();
        }
        let mut groups: BTreeMap<(Direction, NodeId), Vec<Slot>> = BTreeMap::new();
        for (direction, slots) in
            [(Direction::Migrating, &self.slots.migrating), (Direction::Importing, &self.slots.importing)]
        {
            for (slot, other) in slots {
                let other = &self.nodes[*other];
                let is_target = direction == Direction::Migrating && other.shard == node.shard;
                if is_follower || is_target && link.is_incoming() {
                    groups.entry((direction, other.id)).or_default().push(*slot);
                }
            }
        }
        groups
            .into_iter()
            .map(|((direction, node), slots)| Extension::OpenSlots { direction, node, slots })
            .collect()
    }

    /// Sends the open slots of this master to its replicas.
    pub(super) fn announce_open_slots(&mut self, cx: &mut Cx<'_>) {
        let links: Vec<LinkId> = self.balas_replicas().filter_map(|idx| self.answered_link_to(idx)).collect();
        for link in links {
            self.send_heartbeat(cx, link, Heartbeat::Pong);
        }
    }

    /// Handles the open slots in a heartbeat. A replica stores those of its master.
    pub(super) fn process_open_slots(&mut self, link: LinkId, sender: NodeIdx, extensions: &[Extension<'_>]) {
        if !link.is_incoming() {
            return self.confirm_foreign_slots(sender, extensions);
        }
        if self.me().master != Some(sender) || !self.nodes[sender].abilities.is_balas {
            return;
        }
        let before = std::mem::take(&mut self.master_open_slots);
        for extension in extensions {
            if let Extension::OpenSlots { direction, node, slots } = extension {
                self.master_open_slots.extend(slots.iter().map(|slot| (*slot, (*direction, *node))));
            }
        }
        self.todo.routing |= self.config.shows_open_slots_of_master && before != self.master_open_slots;
    }

    /// CLUSTER SETSLOT in the replication stream. Valkey sends it before it applies it, so a new owner is known here
    /// even if the master fails before it can tell other nodes.
    pub fn follow_slot_change(&mut self, cx: &mut Cx<'_>, slot: Slot, change: SlotChange<'_>) {
        if !self.me().is_replica() {
            return;
        }
        let start = cx.out.len();
        self.master_open_slots.remove(&slot);
        let open = |direction, id| NodeId::parse(id).map(|id| (slot, (direction, id)));
        match change {
            SlotChange::Migrating(id) => self.master_open_slots.extend(open(Direction::Migrating, id)),
            SlotChange::Importing(id) => self.master_open_slots.extend(open(Direction::Importing, id)),
            SlotChange::Stable => {}
            SlotChange::Node(id) => {
                if let Some(owner) = self.lookup(id).filter(|owner| self.nodes[*owner].is_master()) {
                    self.unassign(slot);
                    self.assign(slot, owner);
                    self.todo.save_and_update();
                }
            }
        }
        self.todo.routing |= self.config.shows_open_slots_of_master;
        self.finish_call(cx, start);
    }

    /// Whether this is a replica whose master migrates or imports a slot key by key.
    pub fn has_master_with_open_slots(&self) -> bool {
        self.me().is_replica() && !self.master_open_slots.is_empty()
    }

    /// Returns the open slots that clients see, each with the other node of its migration.
    pub(super) fn shown_open_slots(&self, wanted: Direction) -> Vec<(Slot, NodeIdx)> {
        if self.me().is_replica() && self.config.shows_open_slots_of_master {
            let open = self.master_open_slots.iter().filter(|(_, (direction, _))| *direction == wanted);
            let with_node =
                open.filter_map(|(slot, (_, id))| Some((*slot, self.successor(self.nodes.find(id)?))));
            return with_node.collect();
        }
        let own = if wanted == Direction::Migrating { &self.slots.migrating } else { &self.slots.importing };
        own.iter().map(|(slot, other)| (*slot, *other)).collect()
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
            notice(cx, format!("Completing the import of slot {slot}, which its source no longer claims."));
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
}
