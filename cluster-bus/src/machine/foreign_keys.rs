//! Handles keys that a master finds, at startup or after a promotion, in slots that it does not own.
//!
//! Such keys are usually stale. However, this node's view of the cluster can also be outdated: the node may actually
//! own the slot, or have missed the start of an import.
//!
//! **Invariant:** a slot is marked as [lost](super::lost_slots), which schedules its keys for deletion, only after the
//! owner sends a reply that claims the slot and proves that it is not migrating to this shard. It is marked as importing
//! only if the reply says that it is. Without either, the keys stay and the slot stays closed, as in Redis 7.2 after a
//! promotion: the keys may be the only copy, or stale ones that a repair tool would take for an import.
//!
//! Redis masters do not tell their replicas about migrations. If both ends of one are replaced, neither successor knows
//! about it, so the owner's reply alone proves nothing. This node must also *know its imports*: it is new, has found only
//! its own keys in an earlier check, or replicates a master that knows them. It saves that fact in nodes.conf, from which
//! any other server removes it when it saves the file.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, MasterLinkState, notice};
use crate::wire::{HeartbeatKind, MigrationDirection, PingExtension};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::collections::BTreeSet;

impl BusStateMachine {
    /// Checks the slots of the keys that this master loaded at startup, and claims any that have no owner. Returns the
    /// slots whose keys will be deleted once other masters confirm that they own them.
    pub fn account_for_keys(&mut self, cx: &mut Cx<'_>, slots_with_keys: &[Slot]) -> Vec<Slot> {
        let start = cx.out.len();
        for &slot in slots_with_keys {
            if self.expects_no_keys(slot) && self.assign(slot, self.me) {
                notice(cx, format!("I have keys for unassigned slot {slot}. Taking responsibility for it."));
                self.todo.save_and_update();
                self.todo.save_and_sync();
            }
        }
        let foreign = self.ask_owners(cx, slots_with_keys);
        self.finish_call(cx, start);
        foreign
    }

    /// Checks the slots of the keys that this node holds after its promotion. Returns the slots whose keys will be
    /// deleted once other masters confirm that they own them. Unlike [`BusStateMachine::account_for_keys`], does not claim
    /// unowned slots.
    pub fn account_for_inherited_keys(&mut self, cx: &mut Cx<'_>, slots_with_keys: &[Slot]) -> Vec<Slot> {
        self.ask_owners(cx, slots_with_keys)
    }

    fn set_knows_imports(&mut self, knows: bool) {
        self.todo.save |= std::mem::replace(&mut self.knows_imports, knows) != knows;
    }

    /// A replica knows its imports if its master does. That starts only once it has the master's data, because a master
    /// that restarted with older files may have missed keys that the replica still has.
    pub(super) fn follow_master_imports(&mut self) {
        let Some(master) = self.me().master.map(|idx| &self.nodes[idx]).filter(|node| node.seen_alive) else {
            return;
        };
        let is_synced = matches!(self.replication.master_link, MasterLinkState::Up { .. });
        self.set_knows_imports(master.abilities.knows_imports && (self.knows_imports || is_synced));
    }

    fn resume_import(&mut self, slot: Slot, source: NodeIdx) {
        self.slots.importing.insert(slot, source);
        self.todo.save_and_update();
        self.todo.routing = true;
        self.todo.open_slots = true;
    }

    /// Whether this node is a master that should have no keys in `slot`: it does not own the slot, is not migrating it
    /// in or out, and has not already scheduled its keys for deletion.
    pub(super) fn expects_no_keys(&self, slot: Slot) -> bool {
        self.me().is_master()
            && self.slots.owner(slot) != Some(self.me)
            && !self.slots.importing.contains_key(&slot)
            && self.transfers.of_slot(slot).is_none()
            && !self.lost.slots.contains(slot)
    }

    /// Finds the slots that have keys but should have none, and pings their owners. Returns those slots.
    fn ask_owners(&mut self, cx: &mut Cx<'_>, slots_with_keys: &[Slot]) -> Vec<Slot> {
        let foreign =
            Vec::from_iter(slots_with_keys.iter().copied().filter(|slot| self.expects_no_keys(*slot)));
        self.lost.unconfirmed = foreign.iter().copied().collect();
        if !foreign.is_empty() {
            self.lost.restart_wait(cx.steady_ms);
        } else if self.me().is_master() && !slots_with_keys.is_empty() {
            // An empty dataset proves nothing: the keys may be in other files, or on a replica.
            self.set_knows_imports(true);
        }
        for owner in BTreeSet::from_iter(foreign.iter().filter_map(|slot| self.slots.owner(*slot))) {
            if let Some(link) = self.link_to(owner) {
                self.ping_again(cx, link, owner, HeartbeatKind::Ping);
            }
        }
        foreign
    }

    /// Resolves the unconfirmed slots that `sender` owns: marks each as importing if `sender` is migrating it, and as
    /// lost if the reply proves that it is not. Requires: the slot claims in the sender's reply have been processed.
    pub(super) fn confirm_foreign_slots(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        extensions: &[PingExtension<'_>],
    ) {
        if self.lost.unconfirmed.is_empty() {
            return;
        }
        let mut migrating = SlotSet::default();
        for extension in extensions {
            if let PingExtension::OpenSlots { direction: MigrationDirection::Migrating, slots, .. } =
                extension
            {
                migrating.extend(slots.iter().copied());
            }
        }
        let keys_are_stale = self.knows_imports && self.nodes[sender].abilities.is_balas;
        let mut kept = SlotSet::default();
        for slot in std::mem::take(&mut self.lost.unconfirmed).iter() {
            if !self.expects_no_keys(slot) {
                continue;
            }
            if self.slots.owner(slot) != Some(sender) || self.slots.is_unclaimed(slot) {
                self.lost.unconfirmed.insert(slot);
            } else if migrating.contains(slot) {
                self.resume_import(slot, sender);
            } else if keys_are_stale {
                self.lost.slots.insert(slot);
            } else {
                kept.insert(slot);
            }
        }
        if !kept.is_empty() {
            let (owner, slots) = (self.label(sender), kept.text(","));
            notice(
                cx,
                format!(
                    "Keeping the keys in slots of node {owner}, because they may belong to a migration that Redis \
                     or Valkey left unfinished. If so, run `balas cluster fix`. If they are stale, run \
                     CLUSTER FLUSHSLOT here instead, for each slot in these ranges: {slots}"
                ),
            );
        }
    }
}
