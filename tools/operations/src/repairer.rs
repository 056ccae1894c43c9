//! Finds the slots that need a repair, and carries out the plans of [`crate::plan::repair`].

use crate::cluster::ConnectedCluster;
use crate::keys::KeyMover;
use crate::losses;
use crate::plan::repair::{MasterSlotStatus, SlotRepairPlan, SlotState, repair};
use crate::plan::transfers::spread;
use crate::restarted;
use crate::slot_mover::SlotMover;
use client::topology::MigrationDirection;
use common::Error;
use std::collections::BTreeMap;

/// Returns, for each slot, the masters that claim it, hold keys in it, or have it open (migrating or importing).
pub fn holders(cluster: &mut ConnectedCluster, slots: &[u16]) -> Result<Vec<Vec<MasterSlotStatus>>, Error> {
    let mut holders = vec![Vec::new(); slots.len()];
    for node in cluster.masters() {
        let counts = cluster.members[node].count_keys(slots)?;
        let line = cluster.node(node);
        let states = line.open_slots.iter().map(|open| match open.direction {
            MigrationDirection::Importing => (open.slot, SlotState::Importing),
            MigrationDirection::Migrating => {
                (open.slot, SlotState::Migrating { to: cluster.successor(&open.peer) })
            }
        });
        let states: BTreeMap<u16, SlotState> = states.collect();
        for ((&slot, keys), holders) in slots.iter().zip(counts).zip(&mut holders) {
            let state = states.get(&slot).copied().unwrap_or_default();
            if line.owns(slot) || keys > 0 || state != SlotState::Stable {
                holders.push(MasterSlotStatus { node, claims: line.owns(slot), keys, state });
            }
        }
    }
    Ok(holders)
}

/// Plans a repair for each of `slots` that needs one. Slots with identical plans are grouped.
pub fn plan(
    cluster: &mut ConnectedCluster,
    slots: &[u16],
) -> Result<BTreeMap<SlotRepairPlan, Vec<u16>>, Error> {
    let open = cluster.open_slots();
    let mut plans: BTreeMap<SlotRepairPlan, Vec<u16>> = BTreeMap::new();
    let mut unused = Vec::new();
    for (&slot, holders) in slots.iter().zip(holders(cluster, slots)?) {
        match repair(&holders) {
            None => unused.push(slot),
            Some(plan) if holders.len() == 1 && !plan.is_new_owner && open.binary_search(&slot).is_err() => {}
            Some(plan) => plans.entry(plan).or_default().push(slot),
        }
    }
    let masters = cluster.masters();
    for (&owner, slots) in masters.iter().zip(spread(&cluster.slots_of(&masters), &unused)) {
        if !slots.is_empty() {
            plans
                .entry(SlotRepairPlan { owner, is_new_owner: true, ..SlotRepairPlan::default() })
                .or_default()
                .extend(slots);
        }
    }
    Ok(plans)
}

/// Tells each master who currently owns the slots that it is importing. A node ignores gossip about such slots. If the
/// source fails over, the importer therefore still attributes them to the failed node, and considers the cluster down.
pub fn update_importers(cluster: &mut ConnectedCluster) -> Result<(), Error> {
    let claims = cluster.claims();
    for master in cluster.masters() {
        let member = &cluster.members[master];
        let believed = member.view.owners();
        let mut outdated: BTreeMap<String, Vec<u16>> = BTreeMap::new();
        for slot in
            member.node.open_slots.iter().map(|open| open.slot).filter(|&slot| !member.node.owns(slot))
        {
            if let Some(owner) = claims[usize::from(slot)].map(|owner| &cluster.node(owner).id)
                && believed[usize::from(slot)] != Some(owner)
            {
                outdated.entry(owner.clone()).or_default().push(slot);
            }
        }
        for (owner, slots) in outdated {
            cluster.members[master].set_slots(&slots, &["NODE", &owner])?;
        }
    }
    Ok(())
}

/// Carries out all plans.
pub fn run_all(
    cluster: &mut ConnectedCluster,
    plans: &BTreeMap<SlotRepairPlan, Vec<u16>>,
    mover: &mut SlotMover<'_>,
) -> Result<(), Error> {
    update_importers(cluster)?;
    // Finish migrations last. A source that gives up its last slot can become a replica, and could then not take part
    // in the other repairs.
    let (migrations, others): (Vec<_>, Vec<_>) = plans.iter().partition(|(plan, _)| plan.finish_to.is_some());
    others.into_iter().chain(migrations).try_for_each(|(plan, slots)| run(cluster, plan, slots, mover))
}

pub fn run(
    cluster: &mut ConnectedCluster,
    plan: &SlotRepairPlan,
    slots: &[u16],
    mover: &mut SlotMover<'_>,
) -> Result<(), Error> {
    if plan.is_new_owner {
        require_no_other_owner(cluster, plan, slots)?;
    }
    mover.approval.require(&losses::of_repair(cluster, slots))?;
    restarted::require_complete_members(cluster, &plan.disown)?;
    let id = cluster.node(plan.owner).id.clone();
    for &node in &plan.disown {
        // Switch the slots to IMPORTING, because a master deletes the keys of a slot that it loses through gossip,
        // unless it is importing that slot. DELSLOTS fails harmlessly if gossip has already reassigned the slots.
        let member = &mut cluster.members[node];
        drop(member.for_slots("DELSLOTS", slots, &[]));
        member.set_slots(slots, &["NODE", &id])?;
        member.set_slots(slots, &["IMPORTING", &id])?;
    }
    if plan.is_new_owner {
        adopt(cluster, plan.owner, slots)?;
    }
    match plan.finish_to {
        Some(target) => mover.move_key_by_key(cluster, plan.owner, target, slots)?,
        // Send STABLE even if the owner has no migration state: on Valkey, it also clears that state on the owner's
        // replicas.
        None => cluster.members[plan.owner].set_slots(slots, &["STABLE"])?,
    }
    for &node in &plan.gather_from {
        gather(cluster, node, plan.last_owner(), slots, mover)?;
    }
    plan.close_on.iter().try_for_each(|&node| cluster.members[node].set_slots(slots, &["STABLE"]))
}

/// Rechecks that no unexpected member owns the slots. Members answered at different times, so slots that were changing
/// owners may have appeared to have none.
fn require_no_other_owner(
    cluster: &mut ConnectedCluster,
    plan: &SlotRepairPlan,
    slots: &[u16],
) -> Result<(), Error> {
    for (at, member) in cluster.members.iter_mut().enumerate() {
        match member.refresh() {
            // Skip a replica that replies with an error: it may be loading its master's dataset.
            Err(error) if error.is_reply() && !member.node.is_master() => continue,
            other => other?,
        }
        let is_planned = at == plan.owner || plan.disown.contains(&at);
        if let Some(slot) = slots.iter().find(|&&slot| !is_planned && member.node.owns(slot)) {
            return Err(Error::not_ready(
                &member.node.address,
                format!("has become the owner of slot {slot}"),
            ));
        }
    }
    losses::require_no_copy(cluster)
}

/// Cleans up after a failed operation by canceling the migration of each slot that has no keys on its target. While
/// such a slot stays open, clients that create keys in it are redirected to the target, which may be rejecting writes.
pub fn close_unused(cluster: &mut ConnectedCluster) -> Result<(), Error> {
    cluster.reload()?;
    let open = cluster.open_slots();
    for (plan, slots) in plan(cluster, &open)? {
        let Some(target) = plan.finish_to else { continue };
        let (_, unused) = split_by_keys(cluster, target, slots)?;
        cluster.members[plan.owner].set_slots(&unused, &["STABLE"])?;
        cluster.members[target].set_slots(&unused, &["STABLE"])?;
        // Reopen any slot in which a redirected client has created a key in the meantime.
        let (used, _) = split_by_keys(cluster, target, unused)?;
        let source_id = cluster.node(plan.owner).id.clone();
        let target_id = cluster.node(target).id.clone();
        cluster.members[target].set_slots(&used, &["IMPORTING", &source_id])?;
        cluster.members[plan.owner].set_slots(&used, &["MIGRATING", &target_id])?;
    }
    Ok(())
}

/// Splits `slots` into those in which a master has keys and the rest.
fn split_by_keys(
    cluster: &mut ConnectedCluster,
    master: usize,
    slots: Vec<u16>,
) -> Result<(Vec<u16>, Vec<u16>), Error> {
    let mut counts = cluster.members[master].count_keys(&slots)?.into_iter();
    Ok(slots.into_iter().partition(|_| counts.next() != Some(0)))
}

/// Makes a master the owner of `slots`, regardless of their previous owner.
fn adopt(cluster: &mut ConnectedCluster, owner: usize, slots: &[u16]) -> Result<(), Error> {
    let id = cluster.node(owner).id.clone();
    let member = &mut cluster.members[owner];
    member.set_slots(slots, &["NODE", &id])?;
    member.request(&["CLUSTER", "BUMPEPOCH"])?;
    for other in cluster.masters().into_iter().filter(|&other| other != owner) {
        // Ignore error replies: the node will still learn of the change through gossip.
        if let Err(error) = cluster.members[other].set_slots(slots, &["NODE", &id])
            && !error.is_reply()
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Moves stray keys in `slots` from `node` to the slots' owner.
fn gather(
    cluster: &mut ConnectedCluster,
    node: usize,
    owner: usize,
    slots: &[u16],
    mover: &mut SlotMover<'_>,
) -> Result<(), Error> {
    cluster.members[owner].refresh()?;
    restarted::require_complete_members(cluster, &[owner])?;
    let id = cluster.node(owner).id.clone();
    // Mark the slots as importing, or the node would answer MIGRATE with a redirect.
    cluster.members[node].set_slots(slots, &["NODE", &id])?;
    cluster.members[node].set_slots(slots, &["IMPORTING", &id])?;
    KeyMover::new(cluster, node, owner, mover.options).drain(
        cluster,
        slots,
        &mut vec![0; slots.len()],
        mover.interrupt,
        mover.observer,
    )?;
    cluster.members[node].set_slots(slots, &["STABLE"])
}
