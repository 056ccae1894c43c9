//! Plans the repair of a slot that is open (migrating or importing), does not have exactly one owner, or has keys on a
//! master that does not own it.
//!
//! If only one master claims a slot, it is the owner no matter how few keys it has: clients use it, and it would delete
//! its keys if another master took the slot.

use std::cmp::Reverse;

/// One master's state for a slot.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MasterSlotStatus {
    pub node: usize,
    /// Whether the master claims to own the slot.
    pub claims: bool,
    pub keys: u64,
    pub state: SlotState,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum SlotState {
    #[default]
    Stable,
    Importing,
    /// `to` is `None` if the target is not among the masters.
    Migrating {
        to: Option<usize>,
    },
}

impl MasterSlotStatus {
    pub fn is_migrating(&self) -> bool {
        matches!(self.state, SlotState::Migrating { .. })
    }

    /// Whether this master may be the target of an unfinished migration. A promoted replica of the target has the keys,
    /// but not necessarily the IMPORTING state.
    pub fn receives(&self) -> bool {
        self.state == SlotState::Importing || self.keys > 0
    }
}

/// A plan for repairing a slot. The steps run in field order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct SlotRepairPlan {
    /// The masters that give up their claim.
    pub disown: Vec<usize>,
    pub owner: usize,
    /// Whether the owner must claim the slot with a new config epoch.
    pub is_new_owner: bool,
    /// The target of a migration to complete. It owns the slot afterward.
    pub finish_to: Option<usize>,
    /// The masters whose keys move to the owner.
    pub gather_from: Vec<usize>,
    /// The remaining masters whose migrating or importing state must be cleared.
    pub close_on: Vec<usize>,
}

impl SlotRepairPlan {
    pub fn last_owner(&self) -> usize {
        self.finish_to.unwrap_or(self.owner)
    }
}

/// Plans the repair of a slot. Returns `None` if there are no holders.
pub fn repair(holders: &[MasterSlotStatus]) -> Option<SlotRepairPlan> {
    // Use `min_by_key` with `Reverse` rather than `max_by_key`, so that the first holder wins a tie.
    let owner = holders.iter().min_by_key(|holder| {
        Reverse((holder.claims, holder.keys, !holder.is_migrating(), holder.state == SlotState::Importing))
    })?;
    let others = || holders.iter().filter(|holder| holder.node != owner.node);
    let disown: Vec<usize> = others().filter(|holder| holder.claims).map(|holder| holder.node).collect();
    let is_new_owner = !owner.claims || !disown.is_empty();
    let receivers: Vec<usize> =
        others().filter(|holder| holder.receives()).map(|holder| holder.node).collect();
    let finish_to = match (owner.state, &receivers[..]) {
        _ if is_new_owner => None,
        (SlotState::Migrating { .. }, [only]) => Some(*only),
        (SlotState::Migrating { to }, _) => to.filter(|to| receivers.contains(to)),
        _ => None,
    };
    let mut repair =
        SlotRepairPlan { disown, owner: owner.node, is_new_owner, finish_to, ..SlotRepairPlan::default() };
    if owner.state != SlotState::Stable && finish_to.is_none() {
        repair.close_on.push(owner.node);
    }
    for holder in others().filter(|holder| Some(holder.node) != finish_to) {
        // Include masters that claim or import the slot even if they have no keys yet, because a client can write one
        // at any time.
        if holder.claims || holder.receives() {
            repair.gather_from.push(holder.node);
        } else if holder.state != SlotState::Stable {
            repair.close_on.push(holder.node);
        }
    }
    Some(repair)
}

#[cfg(test)]
mod tests {
    use super::SlotState::{Importing, Stable};
    use super::*;

    const TO_1: SlotState = SlotState::Migrating { to: Some(1) };
    const TO_NOBODY: SlotState = SlotState::Migrating { to: None };

    fn plan(holders: &[(bool, u64, SlotState)]) -> SlotRepairPlan {
        let holder = |(node, &(claims, keys, state))| MasterSlotStatus { node, claims, keys, state };
        repair(&holders.iter().enumerate().map(holder).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn an_interrupted_migration_is_finished_wherever_its_keys_are() {
        let finish = SlotRepairPlan { finish_to: Some(1), ..SlotRepairPlan::default() };
        for (left, moved) in [(0, 0), (5, 0), (3, 2), (1, 4), (0, 5)] {
            assert_eq!(plan(&[(true, left, TO_1), (false, moved, Importing)]), finish);
        }
    }

    #[test]
    fn a_migration_continues_to_the_master_that_has_replaced_its_target() {
        assert_eq!(plan(&[(true, 3, TO_NOBODY), (false, 2, Stable)]).finish_to, Some(1));
    }

    #[test]
    fn keys_return_to_an_owner_that_does_not_migrate() {
        let gather = SlotRepairPlan { gather_from: vec![1], ..SlotRepairPlan::default() };
        assert_eq!(plan(&[(true, 0, Stable), (false, 9, Importing)]), gather);
        assert_eq!(plan(&[(true, 1, Stable), (false, 9, Stable)]), gather);
    }

    #[test]
    fn a_migration_without_a_target_is_closed() {
        assert_eq!(
            plan(&[(true, 3, TO_1), (false, 0, Stable)]),
            SlotRepairPlan { close_on: vec![0], ..SlotRepairPlan::default() }
        );
        let after_handover = plan(&[(false, 0, TO_1), (true, 3, Stable)]);
        assert_eq!(
            after_handover,
            SlotRepairPlan { owner: 1, close_on: vec![0], ..SlotRepairPlan::default() }
        );
    }

    #[test]
    fn of_several_importers_the_target_gets_the_slot() {
        let repair = plan(&[(true, 3, TO_1), (false, 0, Importing), (false, 7, Importing)]);
        assert_eq!((repair.finish_to, repair.gather_from), (Some(1), vec![2]));
        let repair = plan(&[(true, 3, TO_NOBODY), (false, 0, Importing), (false, 7, Importing)]);
        assert_eq!((repair.finish_to, repair.close_on, repair.gather_from), (None, vec![0], vec![1, 2]));
    }

    #[test]
    fn without_a_single_claim_the_most_keys_decide() {
        let unclaimed = plan(&[(false, 1, Stable), (false, 2, Stable)]);
        assert_eq!((unclaimed.owner, unclaimed.is_new_owner, unclaimed.gather_from), (1, true, vec![0]));
        let handed_over = plan(&[(true, 0, TO_1), (true, 0, Stable), (false, 9, Stable)]);
        assert_eq!(
            (handed_over.owner, handed_over.disown, handed_over.gather_from),
            (1, vec![0], vec![0, 2])
        );
    }
}
