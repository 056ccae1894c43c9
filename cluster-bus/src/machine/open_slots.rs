//! Preserves open slots (those in the MIGRATING or IMPORTING state) across a failover on either side.
//!
//! A master sends its open slots to its replicas whenever the slots change. It also repeats them in every heartbeat on
//! its outgoing links to the replicas, so that a replica catches up after a disconnect. Using the bus for this keeps
//! the replication stream compatible with Redis 7.
//!
//! Valkey instead lists them in the snapshot of a full sync, and then sends CLUSTER SETSLOT in the replication stream.
//! Nothing repeats them, so the replica of a Valkey master keeps them in nodes.conf and across failovers in its shard.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::{BusStateMachine, Cx, LinkId, notice};
use crate::id::NodeId;
use crate::nodes_conf::NodeRecord;
use crate::open_slot_list::OpenSlotList;
use crate::wire::{HeartbeatKind, MigrationDirection, PingExtension};
use protocol::Slot;
use std::collections::{BTreeMap, BTreeSet};

/// A CLUSTER SETSLOT action. The arguments are unparsed node IDs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetSlotAction<'a> {
    Migrating(&'a [u8]),
    Importing(&'a [u8]),
    Stable,
    Node(&'a [u8]),
}

/// Which server software a master's replicas run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaSoftware {
    /// All run Balas, and receive open slots over the bus.
    OnlyBalas,
    /// At least one runs Valkey, and any others run Balas. All can apply CLUSTER SETSLOT.
    WithValkey,
    /// At least one has not been heard from yet, or runs Redis, whose replicas reject CLUSTER SETSLOT.
    WithOthers,
}

/// The minimum interval between announcements, so that a pipeline of CLUSTER SETSLOT commands causes few messages.
const ANNOUNCEMENT_INTERVAL_MS: i64 = 3;

/// Slot changes that have not been announced yet.
#[derive(Default)]
pub(super) struct PendingAnnouncements {
    /// This node has imported a slot.
    pub claims: bool,
    pub open_slots: bool,
    /// When the last announcement was sent, in monotonic time.
    last_ms: Option<i64>,
}

impl BusStateMachine {
    /// Whether the caller should report the replication offset (`BusEvent::Replication`) every few milliseconds, instead
    /// of once per tick.
    pub fn wants_polling(&self) -> bool {
        self.wants_offsets() || self.announcements.claims || self.announcements.open_slots
    }

    pub(super) fn announce_slots(&mut self, cx: &mut Cx<'_>) {
        let PendingAnnouncements { claims, open_slots, last_ms } = self.announcements;
        if !(claims || open_slots) || last_ms.is_some_and(|ms| cx.steady_ms - ms < ANNOUNCEMENT_INTERVAL_MS) {
            return;
        }
        self.announcements =
            PendingAnnouncements { claims: false, open_slots: false, last_ms: Some(cx.steady_ms) };
        if claims {
            self.broadcast_pong(cx, PongRecipients::Everybody);
        }
        if open_slots {
            self.announce_open_slots(cx);
        }
    }

    /// Returns which servers this node's replicas run, and the number of replicas.
    pub fn replica_kinds(&self) -> (ReplicaSoftware, usize) {
        let replicas = self.me().replicas.iter().map(|idx| &self.nodes[*idx]);
        let kinds = if replicas.clone().all(|node| node.abilities.is_balas) {
            ReplicaSoftware::OnlyBalas
        } else if replicas.clone().all(|node| node.abilities.is_balas || node.abilities.is_valkey) {
            ReplicaSoftware::WithValkey
        } else {
            ReplicaSoftware::WithOthers
        };
        (kinds, replicas.len())
    }

    pub fn has_valkey_replica(&self) -> bool {
        self.me().replicas.iter().any(|idx| self.nodes[*idx].abilities.is_valkey)
    }

    /// Returns the open slots of this node or, on a replica, of its master.
    pub fn open_slots(&self) -> OpenSlotList {
        if self.me().is_replica() {
            return self.master_open_slots.clone();
        }
        let slots = self.slots.importing.keys().chain(self.slots.migrating.keys());
        slots.filter_map(|slot| Some((*slot, self.open_slot(*slot)?))).collect()
    }

    /// Returns the state of a slot that is open on this master.
    pub fn open_slot(&self, slot: Slot) -> Option<(MigrationDirection, NodeId)> {
        let migrating = self.slots.migrating.get(&slot).map(|target| (MigrationDirection::Migrating, target));
        let importing = self.slots.importing.get(&slot).map(|source| (MigrationDirection::Importing, source));
        migrating.or(importing).map(|(direction, other)| (direction, self.nodes[*other].id))
    }

    /// Replaces this replica's list with the one in a snapshot from `master`. Requires: that master does not run Balas,
    /// whose heartbeats are newer than its snapshot.
    pub fn adopt_open_slots(&mut self, cx: &mut Cx<'_>, master: NodeId, slots: OpenSlotList) {
        if self.me().master.is_some_and(|idx| self.nodes[idx].id == master) {
            let start = cx.out.len();
            self.set_master_open_slots(slots);
            self.finish_call(cx, start);
        }
    }

    fn set_master_open_slots(&mut self, slots: OpenSlotList) {
        if self.master_open_slots != slots {
            self.master_open_slots = slots;
            self.todo.save = true;
            self.todo.routing |= self.config.shows_open_slots_of_master;
        }
    }

    /// Decides which open slots this node knows once it replicates from `next`. A Valkey successor continues the shard's
    /// migrations, and a partial resync does not list them.
    ///
    /// Requires: this node still has its previous role.
    pub(super) fn carry_over_open_slots(&mut self, next: NodeIdx) {
        let node = &self.nodes[next];
        self.master_may_be_valkey = node.abilities.is_valkey || !node.seen_alive;
        self.master_open_slots = if self.follows_successor && self.master_may_be_valkey {
            self.open_slots()
        } else {
            OpenSlotList::new()
        };
    }

    /// Notes which software this replica's master runs. Redis has forgotten any migrations of its predecessor.
    fn note_master_software(&mut self, master: NodeIdx) {
        let abilities = &self.nodes[master].abilities;
        let (is_balas, is_valkey) = (abilities.is_balas, abilities.is_valkey);
        if std::mem::replace(&mut self.master_may_be_valkey, is_valkey) != is_valkey {
            self.todo.save |= !self.master_open_slots.is_empty();
            if !is_balas && !is_valkey {
                self.set_master_open_slots(OpenSlotList::new());
            }
        }
    }

    /// Adds the open slots of a Valkey master to this replica's own line of nodes.conf, where Valkey keeps them too.
    pub(super) fn save_open_slots_of_valkey(&self, record: &mut NodeRecord) {
        if self.me().is_replica() && self.master_may_be_valkey {
            let of = |wanted| {
                let open =
                    self.master_open_slots.iter().filter(move |(_, (direction, _))| *direction == wanted);
                open.map(|(slot, (_, node))| (*slot, *node)).collect()
            };
            record.migrating = of(MigrationDirection::Migrating);
            record.importing = of(MigrationDirection::Importing);
        }
    }

    /// Restores the open slots in this replica's own line of nodes.conf, which are its master's.
    pub(super) fn restore_open_slots_of_valkey(&mut self, record: &NodeRecord) {
        for (direction, slots) in [
            (MigrationDirection::Migrating, &record.migrating),
            (MigrationDirection::Importing, &record.importing),
        ] {
            self.master_open_slots.extend(slots.iter().map(|(slot, node)| (*slot, (direction, *node))));
            self.master_may_be_valkey |= !slots.is_empty();
        }
    }

    /// Whether `link` is this master's outgoing link to a replica, or to a node that may become its replica on the next
    /// heartbeat.
    pub(super) fn leads_to_follower(&self, link: LinkId, peer: NodeIdx) -> bool {
        let node = &self.nodes[peer];
        let me = self.me();
        !link.is_incoming() && (node.master == Some(self.me) || me.is_master() && node.shard == me.shard)
    }

    /// Returns the open slots to include in a heartbeat on `link`. Replicas get the list only on the master's outgoing
    /// link, so that updates arrive in order. The list is also sent to a replica whose server software is still
    /// unknown, because a Balas replica clears any open slots that a heartbeat omits.
    ///
    /// A reply on an incoming link lists the slots that are migrating to the peer's shard, so that the peer [keeps the
    /// keys in those slots](super::foreign_keys).
    pub(super) fn open_slots_for(&self, link: LinkId, peer: NodeIdx) -> Vec<PingExtension<'static>> {
        let node = &self.nodes[peer];
        let is_follower = self.leads_to_follower(link, peer);
        if node.seen_alive && !node.abilities.is_balas {
            return Vec::new();
        }
        let mut groups: BTreeMap<(MigrationDirection, NodeId), Vec<Slot>> = BTreeMap::new();
        for (direction, slots) in [
            (MigrationDirection::Migrating, &self.slots.migrating),
            (MigrationDirection::Importing, &self.slots.importing),
        ] {
            for (slot, other) in slots {
                let other = &self.nodes[*other];
                let is_target = direction == MigrationDirection::Migrating && other.shard == node.shard;
                if is_follower || is_target && link.is_incoming() {
                    groups.entry((direction, other.id)).or_default().push(*slot);
                }
            }
        }
        groups
            .into_iter()
            .map(|((direction, node), slots)| PingExtension::OpenSlots { direction, node, slots })
            .collect()
    }

    /// Sends the open slots of this master to its replicas.
    pub(super) fn announce_open_slots(&mut self, cx: &mut Cx<'_>) {
        let links: Vec<LinkId> = self.balas_replicas().filter_map(|idx| self.answered_link_to(idx)).collect();
        for link in links {
            self.send_heartbeat(cx, link, HeartbeatKind::Pong);
        }
    }

    /// Handles the open slots in a heartbeat. A replica stores its master's open slots.
    pub(super) fn process_open_slots(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        extensions: &[PingExtension<'_>],
    ) {
        if self.me().master == Some(sender) {
            self.note_master_software(sender);
        }
        if !link.is_incoming() {
            return self.confirm_foreign_slots(cx, sender, extensions);
        }
        if self.me().master != Some(sender) || !self.nodes[sender].abilities.is_balas {
            return;
        }
        let imports = self.master_imports();
        let before = std::mem::take(&mut self.master_open_slots);
        for extension in extensions {
            if let PingExtension::OpenSlots { direction, node, slots } = extension {
                self.master_open_slots.extend(slots.iter().map(|slot| (*slot, (*direction, *node))));
            }
        }
        self.todo.routing |= self.config.shows_open_slots_of_master && before != self.master_open_slots;
        self.todo.save |= imports != self.master_imports();
    }

    /// Returns the imports of this replica's master. They are saved in nodes.conf, because a replica that is promoted after a
    /// restart would otherwise delete the imported keys as [stale](super::foreign_keys).
    pub(super) fn master_imports(&self) -> Vec<(Slot, NodeId)> {
        let imports = self
            .master_open_slots
            .iter()
            .filter(|(_, (direction, _))| *direction == MigrationDirection::Importing);
        imports.map(|(slot, (_, source))| (*slot, *source)).collect()
    }

    pub(super) fn restore_master_imports(&mut self, imports: &[(Slot, NodeId)]) {
        self.master_open_slots
            .extend(imports.iter().map(|(slot, source)| (*slot, (MigrationDirection::Importing, *source))));
    }

    /// Applies a CLUSTER SETSLOT from the replication stream. Valkey replicates the command before applying it, so this
    /// replica knows the new owner even if the master fails before announcing it.
    pub fn follow_slot_change(&mut self, cx: &mut Cx<'_>, slot: Slot, change: SetSlotAction<'_>) {
        if !self.me().is_replica() {
            return;
        }
        let start = cx.out.len();
        self.master_open_slots.remove(&slot);
        self.todo.save = true;
        let open = |direction, id| NodeId::parse(id).map(|id| (slot, (direction, id)));
        match change {
            SetSlotAction::Migrating(id) => {
                self.master_open_slots.extend(open(MigrationDirection::Migrating, id))
            }
            SetSlotAction::Importing(id) => {
                self.master_open_slots.extend(open(MigrationDirection::Importing, id))
            }
            SetSlotAction::Stable => {}
            SetSlotAction::Node(id) => {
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

    /// Returns the open slots to report to clients, each with the node at the other end of its migration.
    pub(super) fn shown_open_slots(&self, wanted: MigrationDirection) -> Vec<(Slot, NodeIdx)> {
        if self.me().is_replica() && self.config.shows_open_slots_of_master {
            let open = self.master_open_slots.iter().filter(|(_, (direction, _))| *direction == wanted);
            let with_node =
                open.filter_map(|(slot, (_, id))| Some((*slot, self.successor(self.nodes.find(id)?))));
            return with_node.collect();
        }
        let own = if wanted == MigrationDirection::Migrating {
            &self.slots.migrating
        } else {
            &self.slots.importing
        };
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
                MigrationDirection::Migrating if is_mine => (&mut self.slots.migrating, "migrate", "to"),
                MigrationDirection::Importing if !is_mine => (&mut self.slots.importing, "import", "from"),
                _ => continue,
            };
            slots.insert(slot, other);
            self.slots.inherited.insert(slot);
            notice(cx, format!("Continuing to {verb} slot {slot} {preposition} node {}", self.label(other)));
        }
    }

    /// Claims the slots of inherited imports that the source has already given up. This happens if the old master
    /// received SETSLOT NODE, but exited before announcing it.
    pub(super) fn complete_inherited_imports(&mut self, cx: &mut Cx<'_>) {
        let importing = &self.slots.importing;
        self.slots.inherited.retain(|slot| importing.contains_key(slot));
        let is_given_away = |slot: &Slot| {
            let source = &self.nodes[importing[slot]];
            // Also handle a source that gave away its last slot, which makes it a replica in this shard.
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

    /// Redirects each migration whose peer has failed over to that peer's successor.
    pub(super) fn follow_successors(&mut self) {
        let others: BTreeSet<NodeIdx> =
            self.slots.migrating.values().chain(self.slots.importing.values()).copied().collect();
        for old in others {
            let new = self.successor(old);
            if new == old || new == self.me {
                continue;
            }
            let all = self.slots.migrating.values_mut().chain(self.slots.importing.values_mut());
            for other in all.filter(|other| **other == old) {
                *other = new;
            }
            self.todo.save_and_update();
            self.todo.open_slots = true;
        }
    }
}
