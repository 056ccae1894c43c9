//! Updates slot ownership based on the slot claims of other nodes.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::slot_table::ImportProtection;
use super::{BusStateMachine, Cx, LogLevel, log, notice};
use crate::flags::NodeFlags;
use crate::id::Epoch;
use crate::wire::MessageHeader;
use protocol::Slot;
use protocol::slot_set::{SlotBitmap, bitmap_has, bitmap_len, bitmap_without};

impl BusStateMachine {
    /// Assigns an unowned slot to `owner`. Returns false if the slot already has an owner.
    pub(super) fn assign(&mut self, slot: Slot, owner: NodeIdx) -> bool {
        if self.slots.owner(slot).is_some() {
            return false;
        }
        self.slots.set_owner(slot, Some(owner));
        self.nodes[owner].slots.insert(slot);
        if !self.transfers.discarded.is_empty() && self.my_shard_master() == Some(owner) {
            self.transfers.discarded.remove(slot);
        }
        // As in Redis, a master becomes a target for replica migration when it gets its first slot, unless no master
        // has replicas.
        if self.nodes[owner].slots.len() == 1 && self.masters_have_replicas() {
            self.nodes[owner].flags.insert(NodeFlags::MIGRATE_TO);
        }
        self.todo.routing = true;
        true
    }

    /// Removes the owner of a slot. Returns false if it has none.
    pub(super) fn unassign(&mut self, slot: Slot) -> bool {
        let Some(owner) = self.slots.owner(slot) else { return false };
        self.nodes[owner].slots.remove(slot);
        self.slots.set_owner(slot, None);
        self.slots.unclaimed.remove(slot);
        self.slots.imported.remove(&slot);
        self.todo.routing = true;
        true
    }

    /// Gives all slots of a master to its successor.
    pub(super) fn move_slots(&mut self, from: NodeIdx, to: NodeIdx) {
        for slot in self.nodes[from].slots.iter().collect::<Vec<_>>() {
            self.unassign(slot);
            self.assign(slot, to);
        }
    }

    fn masters_have_replicas(&self) -> bool {
        self.nodes.iter().any(|(_, node)| !node.is_replica() && !node.replicas.is_empty())
    }

    /// Processes the slots in a heartbeat: applies new claims, and answers outdated ones with an UPDATE.
    pub(super) fn process_slots(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        let node = &self.nodes[sender];
        let Some(claimer) = (if node.is_master() { Some(sender) } else { node.master }) else { return };
        if self.nodes[claimer].slots.bitmap() == header.slots {
            return;
        }
        if self.nodes[sender].is_master() {
            self.apply_slot_claims(cx, sender, header.config_epoch, header.slots);
        }
        self.answer_outdated_claims(cx, sender, header);
    }

    /// Sends an UPDATE if the sender claims slots whose owner has a greater epoch. This node does not leave that to the
    /// new owner, which may still be unable to reach the sender after a partition.
    fn answer_outdated_claims(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        let newer_owner = bitmap_without(header.slots, self.nodes[sender].slots.bitmap()).find_map(|slot| {
            let owner = self.slots.owner(slot)?;
            let is_newer =
                !self.slots.is_unclaimed(slot) && self.nodes[owner].config_epoch > header.config_epoch;
            is_newer.then_some(owner)
        });
        if let Some(owner) = newer_owner {
            let about = self.nodes[owner].id;
            let to = self.nodes[sender].id;
            let text =
                format!("Node {to} has old slots configuration, sending an UPDATE message about {about}");
            log(cx, LogLevel::Verbose, text);
            self.send_update(cx, sender, owner);
        }
    }

    /// Assigns the slots in `claims` to `claimer`, except those whose owner has the same or a greater epoch.
    ///
    /// If this shard's master loses its last slot, this node becomes a replica of the claimer, provided that the
    /// claimer is that master's successor or `cluster-allow-replica-migration` is enabled. A node that remains a master
    /// [deletes the keys](BusStateMachine::give_up_keys) in the slots that it lost.
    ///
    /// A slot that moves to another shard leaves the MIGRATING state, as in Valkey: after a failover, the closing
    /// CLUSTER SETSLOT NODE may go to the old master. A slot stays in the IMPORTING state when its owner changes, so that
    /// a repair tool can find the keys imported so far. Recently imported slots are protected from stale claims; see
    /// [`reclaim_imported_slots`](BusStateMachine::reclaim_imported_slots).
    pub(super) fn apply_slot_claims(
        &mut self,
        cx: &mut Cx<'_>,
        claimer: NodeIdx,
        epoch: Epoch,
        claims: &SlotBitmap,
    ) {
        if claimer == self.me {
            return notice(cx, "Discarding UPDATE message about myself.".to_owned());
        }
        let shard_master = self.my_shard_master();
        let is_same_shard = self.nodes[claimer].shard == self.me().shard;
        let mut lost_by_me = Vec::new();
        let mut taken_from_shard = 0;
        let mut reclaims = false;
        let mut was_migrating = false;
        let claimed = bitmap_len(claims);
        for slot in bitmap_without(claims, self.nodes[claimer].slots.bitmap()).collect::<Vec<_>>() {
            let owner = self.slots.owner(slot);
            let has_priority = self.slots.is_unclaimed(slot)
                || owner.is_some_and(|owner| self.nodes[owner].config_epoch < epoch);
            if !has_priority {
                continue;
            }
            was_migrating |= self.slots.migrating.get(&slot) == Some(&claimer);
            // If an atomic migration is handing this slot over, that migration deletes the keys.
            let is_offered = self.transfers.has_offered(slot) && !is_same_shard;
            was_migrating |= is_offered;
            // Treat a claim from a migration's source as outdated: the source keeps claiming the slots until it learns
            // that the target has taken them.
            let is_outdated = self.is_taken_from(slot, claimer) && !is_same_shard;
            if owner == Some(self.me) {
                if is_outdated {
                    continue;
                }
                if self.keep_imported_slot(cx, slot, claimer) {
                    reclaims = true;
                    continue;
                }
                lost_by_me.extend((!is_offered).then_some(slot));
                self.todo.open_slots |= !is_same_shard && self.slots.migrating.remove(&slot).is_some();
            }
            taken_from_shard += usize::from(owner.is_some() && owner == shard_master && !is_outdated);
            if let Some(owner) = owner.filter(|owner| self.nodes[*owner].shard == self.nodes[claimer].shard) {
                self.nodes[claimer].succession = self.nodes[owner].succession;
            }
            self.unassign(slot);
            self.assign(slot, claimer);
            self.todo.save_and_update();
        }
        self.mark_unclaimed(claimer, claims);
        if reclaims {
            self.reclaim_imported_slots(cx, claimer);
        }

        let is_emptied =
            taken_from_shard > 0 && shard_master.is_some_and(|master| self.nodes[master].slots.is_empty());
        // The shard ID may be unknown, because Redis 7.0 sends none and UPDATE messages carry none. So also treat a
        // master that takes all of this shard's slots in one claim as a successor.
        let is_successor = is_same_shard || (claimed == taken_from_shard && claimed > 1 && !was_migrating);
        if is_emptied {
            // If the claimer is not the successor, look for a successor in this shard. Its claim may have arrived
            // earlier, without the slots that it had already migrated to the claimer.
            let successor = if is_successor { Some(claimer) } else { self.owner_in_shard() };
            if let Some(master) = successor.or(self.config.allow_replica_migration.then_some(claimer)) {
                self.lost.slots.extend(lost_by_me);
                return self.become_replica_of_new_owner(cx, master);
            }
        }
        if is_emptied && self.me().is_master() {
            self.log_last_slot_gone(cx, claimer);
        }
        if !lost_by_me.is_empty() {
            self.give_up_keys(cx, claimer, lost_by_me);
        }
    }

    /// Returns the master with slots in this node's shard. If there are several, returns the one with the greatest
    /// epoch.
    pub(super) fn owner_in_shard(&self) -> Option<NodeIdx> {
        let owners = self.nodes.iter().filter(|(_, node)| node.shard == self.me().shard && node.is_voter());
        owners.max_by_key(|(_, node)| node.config_epoch).map(|(idx, _)| idx)
    }

    /// Logs that this node stays a master without slots.
    pub(super) fn log_last_slot_gone(&self, cx: &mut Cx<'_>, owner: NodeIdx) {
        let label = self.label(owner);
        let shard = self.nodes[owner].shard;
        notice(
            cx,
            format!("Node {label} of shard {shard} has taken my last slot. I am now an empty primary."),
        );
    }

    /// Marks the slots that `claimer` owns but no longer claims. It stays their owner, so that clients are redirected,
    /// but any other master can claim them.
    fn mark_unclaimed(&mut self, claimer: NodeIdx, claims: &SlotBitmap) {
        let owned = &self.nodes[claimer].slots;
        let is_claimed_again = |slot: &Slot| owned.contains(*slot) && bitmap_has(claims, *slot);
        for slot in self.slots.unclaimed.iter().filter(is_claimed_again).collect::<Vec<_>>() {
            self.slots.unclaimed.remove(slot);
        }
        self.slots.unclaimed.extend(bitmap_without(owned.bitmap(), claims));
    }

    /// Whether this node keeps a recently imported slot even though `claimer` has a greater epoch. If so, decrements
    /// the slot's `reclaims_left`.
    fn keep_imported_slot(&mut self, cx: &Cx<'_>, slot: Slot, claimer: NodeIdx) -> bool {
        // A promoted replica of this shard knows about the migration, so its claim is valid.
        if self.nodes[claimer].shard == self.me().shard {
            return false;
        }
        match self.slots.imported.get_mut(&slot) {
            Some(ImportProtection { until_ms, reclaims_left })
                if cx.now_ms < *until_ms && *reclaims_left > 0 =>
            {
                *reclaims_left -= 1;
                true
            }
            _ => false,
        }
    }

    /// Keeps recently imported slots by taking a greater epoch than the claimer's and broadcasting it.
    ///
    /// At the end of a migration, the operator sends CLUSTER SETSLOT NODE to the new owner first, and to the old owner
    /// a moment later. The old owner claims the slot until then, and its claims may still be in flight afterward. It
    /// may also have a greater epoch, because it has imported another slot or resolved an epoch collision. Without this
    /// function, the old owner would win the slot back, and the imported keys would be deleted. Once the old owner also
    /// received SETSLOT NODE, each node would permanently consider the other to be the owner.
    ///
    /// If the operator has migrated the slot back to the claimer, both nodes reclaim it. The claimer wins, because this
    /// node's protection runs out first.
    fn reclaim_imported_slots(&mut self, cx: &mut Cx<'_>, claimer: NodeIdx) {
        if self.bump_without_consensus(cx) {
            let label = self.label(claimer);
            notice(cx, format!("configEpoch updated: node {label} claims slots just imported"));
        }
        self.broadcast_pong(cx, PongRecipients::Everybody);
        self.todo.save_and_update();
    }
}
