//! `--cluster fix`.

use super::check;
use super::console::{Console, print_move, ranges_text};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult, at};
use crate::cluster::{ConnectedCluster, Required};
use crate::event::OperationEvent;
use crate::plan::repair::{MasterSlotStatus, SlotRepairPlan, repair};
use crate::slot_mover::SlotMover;
use crate::{losses, repairer, steady};
use client::topology::SlotRange;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, KeySelection};
use common::{Error, InterruptCounter, print_line, prompt};
use std::collections::BTreeMap;

/// How long to wait for repairs to propagate to all nodes, so that a subsequent `--cluster check` succeeds.
const GOSSIP_TIMEOUT_MS: u64 = 10_000;

pub(super) fn run(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let cluster = &mut session.load(&session.seed()?, Required::AllFacts)?;
    check::print_masters(console, cluster)?;
    let agrees = check::agreement(console, cluster, true);
    let mut has_repaired = false;
    if check::open_slots(console, cluster) > 0 {
        require_all_masters(session, cluster, "open slots")?;
        repairer::update_importers(cluster)?;
        cluster.open_slots().into_iter().try_for_each(|slot| fix_open_slot(session, cluster, slot))?;
        has_repaired = true;
    }
    let uncovered = check::coverage(console, cluster);
    if !uncovered.is_empty() {
        require_all_masters(session, cluster, "slots coverage")?;
        cover(session, cluster, &uncovered)?;
        has_repaired = true;
    }
    if session.options.search_multiple_owners {
        has_repaired |= fix_shared_slots(session, cluster)?;
    }
    if has_repaired {
        let disagrees = |cluster: &ConnectedCluster| (!cluster.agrees_about_slots()).then(String::new);
        drop(steady::wait_until(cluster, GOSSIP_TIMEOUT_MS, &InterruptCounter::default(), disagrees));
    }
    if agrees || has_repaired { Ok(()) } else { Err(SubcommandError::Printed) }
}

fn require_all_masters(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
    subject: &str,
) -> SubcommandResult {
    let count = cluster.absent.iter().filter(|absent| absent.node.master.is_none()).count();
    if count == 0 || session.options.fix_with_unreachable_masters {
        return steady::running_absent(cluster).map_or(Ok(()), |text| Err(Error::Unhealthy(text).into()));
    }
    session.console.warn(format_args!(
        "*** Fixing {subject} with {count} unreachable masters is dangerous: their slots would be assigned \
         to other masters, and the keys in those slots would be lost. Start the missing masters first. If \
         they are gone for good, pass --cluster-fix-with-unreachable-masters."
    ));
    Err(SubcommandError::Printed)
}

/// Carries out a plan, and returns the number of keys that have moved.
fn carry_out(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
    plan: &SlotRepairPlan,
    slots: &[u16],
) -> Result<usize, Error> {
    let permit = AllowedDataLoss {
        advice: "--cluster-fix-with-unreachable-masters gives these keys up",
        ..AllowedDataLoss::to_delete(
            session.options.fix_with_unreachable_masters.then(|| AffectedData::Keys(KeySelection::all())),
        )
    };
    let approval = &ChangePlan { losses: losses::of_repair(cluster, slots), ..ChangePlan::default() }
        .approve_silently(&permit)?;
    let mut keys = 0;
    let mut observer = |event: OperationEvent<'_>| match event {
        OperationEvent::KeysMoved(count) => keys += count,
        other => session.console.notice(&other),
    };
    let interrupt = &InterruptCounter::default();
    repairer::run(
        cluster,
        plan,
        slots,
        &mut SlotMover { approval, options: session.options.keys, interrupt, observer: &mut observer },
    )?;
    for member in &mut cluster.members {
        match member.refresh() {
            // A master that lost its last slot becomes a replica, and replies with errors while it loads its new
            // master's dataset. Stop treating it as a master.
            Err(error) if error.is_reply() => member.node.flags.retain(|flag| flag != "master"),
            other => other?,
        }
    }
    Ok(keys)
}

/// Prints a "Moving slot" line for each key transfer in a completed repair. `moved` is the total number of keys moved,
/// and caps the count shown on each line.
fn print_moves(
    cluster: &ConnectedCluster,
    slot: u16,
    plan: &SlotRepairPlan,
    holders: &[MasterSlotStatus],
    moved: usize,
    on_gathered: impl Fn(usize),
) {
    let keys = |node| {
        holders.iter().find(|holder| holder.node == node).map_or(0, |holder| holder.keys.min(moved as u64))
    };
    let print =
        |from, to| print_move(slot, &cluster.node(from).address, &cluster.node(to).address, keys(from));
    if let Some(target) = plan.finish_to {
        print(plan.owner, target);
    }
    for &node in &plan.gather_from {
        if plan.finish_to.is_none() || keys(node) > 0 {
            print(node, plan.last_owner());
            on_gathered(node);
        }
    }
}

fn fix_open_slot(session: &SubcommandContext, cluster: &mut ConnectedCluster, slot: u16) -> SubcommandResult {
    let console = session.console;
    console.step(format_args!("Fixing open slot {slot}"));
    let holders = repairer::holders(cluster, &[slot])?.concat();
    let Some(plan) = repair(&holders) else {
        return Err(console.fail("[ERR] Can't select a slot owner. Impossible to fix."));
    };
    print_holders(console, cluster, slot, &holders);
    print_case(console, cluster, slot, &plan);
    let moved = carry_out(session, cluster, &plan, &[slot])?;
    print_moves(cluster, slot, &plan, &holders, moved, |node| {
        console.step(format_args!("Setting {slot} as STABLE in {}", at(cluster, node)));
    });
    Ok(())
}

fn print_holders(console: Console, cluster: &ConnectedCluster, slot: u16, holders: &[MasterSlotStatus]) {
    for holder in holders.iter().filter(|holder| !holder.claims && holder.keys > 0) {
        console.warn(format_args!(
            "*** Found keys about slot {slot} in non-owner node {}!",
            at(cluster, holder.node)
        ));
    }
    let print = |state: &str, has_state: fn(&&MasterSlotStatus) -> bool| {
        let nodes: Vec<String> =
            holders.iter().filter(has_state).map(|holder| at(cluster, holder.node).to_string()).collect();
        if !nodes.is_empty() {
            print_line!("Set as {state} in: {}", nodes.join(","));
        }
    };
    print("migrating", |holder| holder.is_migrating());
    print("importing", |holder| !holder.claims && !holder.is_migrating() && holder.receives());
}

/// Describes a repair using `redis-cli`'s case numbers.
fn print_case(console: Console, cluster: &ConnectedCluster, slot: u16, plan: &SlotRepairPlan) {
    let owner = at(cluster, plan.owner);
    if plan.is_new_owner {
        console.step(
            "No single clear owner for the slot. Choosing the master with the best claim and the \
            most keys.",
        );
        console.warn(format_args!("*** Configuring {owner} as the slot owner"));
    }
    console.step(match (plan.finish_to.map(|target| at(cluster, target)), plan.gather_from.is_empty()) {
        (Some(target), true) => format!("Case 1: Moving slot {slot} from {owner} to {target}"),
        (Some(target), false) => {
            format!("Case 3: Moving slot {slot} from {owner} to {target}, and ending its other imports")
        }
        (None, false) => format!("Case 2: Moving all the {slot} slot keys to its owner {owner}"),
        (None, true) => {
            format!(
                "Case 4: Closing slot {slot} on {}",
                at(cluster, plan.close_on.first().copied().unwrap_or(plan.owner))
            )
        }
    });
}

/// The messages and prompts for uncovered slots whose keys are on no master, on one, and on several.
const COVERAGE_TEXTS: [(&str, &str, &str); 3] = [
    ("no keys across the cluster", "covering with a random node", "with"),
    ("keys in just one node", "covering with those nodes", "with"),
    ("keys in multiple nodes", "moving keys into a single node", "moving keys to"),
];

/// Assigns owners to uncovered slots. Fails if the user declines every repair. `--cluster-yes` does not skip these
/// prompts.
fn cover(session: &SubcommandContext, cluster: &mut ConnectedCluster, uncovered: &[u16]) -> SubcommandResult {
    let console = session.console;
    console.step("Fixing slots coverage...");
    let holders: BTreeMap<u16, Vec<MasterSlotStatus>> =
        uncovered.iter().copied().zip(repairer::holders(cluster, uncovered)?).collect();
    let mut outcome = Err(SubcommandError::Printed);
    for (kind, (state, remedy, preposition)) in COVERAGE_TEXTS.into_iter().enumerate() {
        let is_of_kind = |slot: &u16| holders[slot].iter().filter(check::is_owner).count().min(2) == kind;
        let slots: Vec<u16> = uncovered.iter().copied().filter(is_of_kind).collect();
        if slots.is_empty() {
            continue;
        }
        print_line!(
            "The following uncovered slots have {state}:\n{}",
            ranges_text(&SlotRange::join(slots.clone()))
        );
        if !prompt::confirm(&format!("Fix these slots by {remedy}?")) {
            continue;
        }
        require_still_uncovered(cluster, &slots)?;
        for (plan, slots) in repairer::plan(cluster, &slots)? {
            let moved = carry_out(session, cluster, &plan, &slots)?;
            for slot in slots {
                console.step(format_args!("Covering slot {slot} {preposition} {}", at(cluster, plan.owner)));
                print_moves(cluster, slot, &plan, &holders[&slot], moved, |_| ());
            }
            outcome = Ok(());
        }
    }
    outcome
}

/// Fails if a node with keys in these slots came back while we were waiting for confirmation.
fn require_still_uncovered(cluster: &ConnectedCluster, slots: &[u16]) -> Result<(), Error> {
    let current = &mut ConnectedCluster::load(&cluster.node(0).address, &cluster.auth, Required::AllFacts)?;
    let claims = current.claims();
    if let Some(owner) = slots.iter().find_map(|&slot| claims[usize::from(slot)]) {
        return Err(Error::refused(&current.node(owner).address, "owns some of these slots by now"));
    }
    losses::require_no_copy(current)?;
    steady::running_absent(current).map_or(Ok(()), |text| Err(Error::Unhealthy(text)))
}

/// Repairs slots that have several owners, and returns whether there were any.
fn fix_shared_slots(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
) -> Result<bool, SubcommandError> {
    let console = session.console;
    let shared = check::shared_slots(console, cluster)?;
    for (slot, holders) in &shared {
        check::print_owners(console, cluster, *slot, holders);
        let Some(plan) = repair(holders) else { continue };
        console.step(format_args!("Fixing multiple owners for slot {slot}..."));
        console.step(format_args!("Setting slot {slot} owner: {}", at(cluster, plan.last_owner())));
        let moved = carry_out(session, cluster, &plan, &[*slot]).map_err(|error| {
            console.report_error(&error);
            console.fail(format_args!("Failed to fix multiple owners for slot {slot}"))
        })?;
        print_moves(cluster, *slot, &plan, holders, moved, |_| ());
    }
    console.ok("No multiple owners found.");
    Ok(!shared.is_empty())
}
