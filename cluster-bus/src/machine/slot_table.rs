//! The owners of the slots, and the slots that are being migrated.

use super::node::NodeIdx;
use crate::routing::NO_OWNER;
use protocol::slot_set::SlotSet;
use protocol::{SLOT_COUNT, Slot};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// This node's view of slot ownership. [`BusStateMachine`](super::BusStateMachine) keeps it consistent with the per-node sets in
/// `Node::slots`.
pub(crate) struct SlotTable {
    /// The owner of each slot. Shared with routing tables, and copied on write.
    owners: Arc<[u16; SLOT_COUNT]>,
    /// The number of slots that have an owner.
    assigned: usize,
    pub migrating: BTreeMap<Slot, NodeIdx>,
    pub importing: BTreeMap<Slot, NodeIdx>,
    /// The migrating and importing slots inherited from the master that this node replaced.
    pub inherited: BTreeSet<Slot>,
    /// Slots that this node has recently imported.
    pub imported: BTreeMap<Slot, ImportProtection>,
    /// Slots that their recorded owner no longer claims. Clients are still redirected to that owner, but UPDATE
    /// messages omit these slots.
    pub unclaimed: SlotSet,
}

/// Protects a recently imported slot from its former owner's stale claims. See
/// [`reclaim_imported_slots`](super::BusStateMachine::reclaim_imported_slots).
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImportProtection {
    /// When the protection expires. By then, no message from before the migration is still in flight.
    pub until_ms: i64,
    /// How many more times this node may reclaim the slot.
    pub reclaims_left: u8,
}

impl Default for SlotTable {
    fn default() -> SlotTable {
        SlotTable {
            owners: Arc::new([NO_OWNER; SLOT_COUNT]),
            assigned: 0,
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
            inherited: BTreeSet::new(),
            imported: BTreeMap::new(),
            unclaimed: SlotSet::default(),
        }
    }
}

impl SlotTable {
    pub(super) fn owner(&self, slot: Slot) -> Option<NodeIdx> {
        match self.owners[slot.index()] {
            NO_OWNER => None,
            idx => Some(NodeIdx(idx)),
        }
    }

    /// Returns the [`NodeIdx`] of each slot's owner as a number, or `NO_OWNER`.
    pub(super) fn owners(&self) -> &Arc<[u16; SLOT_COUNT]> {
        &self.owners
    }

    pub(super) fn set_owner(&mut self, slot: Slot, owner: Option<NodeIdx>) {
        self.assigned =
            self.assigned + usize::from(owner.is_some()) - usize::from(self.owner(slot).is_some());
        Arc::make_mut(&mut self.owners)[slot.index()] = owner.map_or(NO_OWNER, |idx| idx.0);
    }

    /// Whether the slot has no owner, or its owner no longer claims it.
    pub(super) fn is_unclaimed(&self, slot: Slot) -> bool {
        self.owners[slot.index()] == NO_OWNER || self.unclaimed.contains(slot)
    }

    pub(super) fn is_fully_covered(&self) -> bool {
        self.assigned == SLOT_COUNT
    }

    /// Whether any slot is in the MIGRATING or IMPORTING state.
    pub(super) fn has_open(&self) -> bool {
        !self.migrating.is_empty() || !self.importing.is_empty()
    }

    /// Ends all migrations.
    pub(super) fn clear_migrations(&mut self) {
        self.migrating.clear();
        self.importing.clear();
        self.imported.clear();
    }

    /// Ends all migrations to or from a node. The caller must unassign that node's slots.
    pub(super) fn forget_node(&mut self, idx: NodeIdx) {
        self.migrating.retain(|_, target| *target != idx);
        self.importing.retain(|_, source| *source != idx);
    }
}
