//! Keys in slots that a master does not own when it starts or is promoted.
//!
//! They are usually stale. But this node's view can be outdated too: it may own the slot, or have missed the start of an import.
//!
//! **Invariant:** a slot counts as [lost](super::lost_slots) only after a reply in which its owner claims it, and does not
//! report a migration to this shard.

use super::node::NodeIdx;
use super::{Cx, Machine, notice};
use crate::wire::{Direction, Extension, Heartbeat};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::collections::BTreeSet;

impl Machine {
    /// Handles the keys that a master has loaded at startup. It takes their slots if they have no owner. Returns the slots
    /// whose keys will be deleted if their owners confirm.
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

    /// Like [`Machine::account_for_keys`], after a promotion. It takes no slots.
    pub fn account_for_inherited_keys(&mut self, cx: &mut Cx<'_>, slots_with_keys: &[Slot]) -> Vec<Slot> {
        // Redis does not tell its replicas which slots it imports, so these keys may be the only copy.
        if self
            .shard_peers()
            .any(|node| node.seen_alive && !node.abilities.is_balas && !node.abilities.is_valkey)
        {
            return Vec::new();
        }
        self.ask_owners(cx, slots_with_keys)
    }

    /// Whether this is a master that neither owns the slot, nor moves it, nor is about to delete its keys.
    fn expects_no_keys(&self, slot: Slot) -> bool {
        self.me().is_master()
            && self.slots.owner(slot) != Some(self.me)
            && !self.slots.importing.contains_key(&slot)
            && self.transfers.of_slot(slot).is_none()
            && !self.lost.slots.contains(slot)
    }

    /// Pings the owners of the slots in which this node expects no keys. Returns those slots.
    fn ask_owners(&mut self, cx: &mut Cx<'_>, slots_with_keys: &[Slot]) -> Vec<Slot> {
        let foreign =
            Vec::from_iter(slots_with_keys.iter().copied().filter(|slot| self.expects_no_keys(*slot)));
        self.lost.unconfirmed = foreign.iter().copied().collect();
        if !foreign.is_empty() {
            self.lost.restart_wait(cx.steady_ms);
        }
        for owner in BTreeSet::from_iter(foreign.iter().filter_map(|slot| self.slots.owner(*slot))) {
            if let Some(link) = self.link_to(owner) {
                self.ping_again(cx, link, owner, Heartbeat::Ping);
            }
        }
        foreign
    }

    /// Decides on the unconfirmed slots that the sender of a reply owns. Requires: its slot claims were processed.
    pub(super) fn confirm_foreign_slots(&mut self, sender: NodeIdx, extensions: &[Extension<'_>]) {
        if self.lost.unconfirmed.is_empty() {
            return;
        }
        let mut migrating = SlotSet::default();
        for extension in extensions {
            if let Extension::OpenSlots { direction: Direction::Migrating, slots, .. } = extension {
                migrating.extend(slots.iter().copied());
            }
        }
        for slot in std::mem::take(&mut self.lost.unconfirmed).iter() {
            if !self.expects_no_keys(slot) {
                continue;
            }
            if self.slots.owner(slot) != Some(sender) || self.slots.is_unclaimed(slot) {
                self.lost.unconfirmed.insert(slot);
            } else if migrating.contains(slot) {
                self.slots.importing.insert(slot, sender);
                self.todo.save_and_update();
                self.todo.routing = true;
                self.todo.open_slots = true;
            } else {
                self.lost.slots.insert(slot);
            }
        }
    }
}
