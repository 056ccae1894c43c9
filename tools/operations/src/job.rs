//! Runs slot transfers and repairs to completion, even if nodes restart or fail over.

use crate::cluster::ConnectedCluster;
use crate::event::OperationEvent;
use crate::keys::KeyConflictPolicy;
use crate::plan::transfers::SlotTransfer;
use crate::slot_mover::{SlotMove, SlotMover};
use crate::{atomic, functions, repairer, restarted, steady, target_memory};
use common::Error;
use common::clock::pause;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of consecutive failures. A restarted master rejects keys for up to 5 s, so the retries must span
/// longer than that.
const ATTEMPTS_MAX: u64 = 8;
/// The delay before a retry, multiplied by the number of failures.
const BACKOFF_MS: u64 = 250;

/// Slots to move, and the ID of the target master. The source is whichever master currently owns them.
pub struct SlotAssignment {
    pub target: String,
    pub slots: Vec<u16>,
}

impl SlotAssignment {
    /// Converts a planned transfer. `masters` maps the plan's master indexes to indexes in `cluster.members`.
    pub fn of(cluster: &ConnectedCluster, masters: &[usize], transfer: &SlotTransfer) -> SlotAssignment {
        SlotAssignment {
            target: cluster.node(masters[transfer.target]).id.clone(),
            slots: transfer.slots.clone(),
        }
    }
}

/// Runs `attempt` until it succeeds, fails permanently or runs out of retries. Waits for the cluster to stabilize
/// before each retry. `attempt` receives the failure counter, and should reset it whenever it makes progress.
pub fn persist(
    cluster: &mut ConnectedCluster,
    mover: &mut SlotMover<'_>,
    mut attempt: impl FnMut(&mut ConnectedCluster, &mut SlotMover<'_>, &mut u64) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut failures = 0;
    loop {
        let error = match attempt(cluster, mover, &mut failures) {
            Err(error) if !error.is_permanent() && failures + 1 < ATTEMPTS_MAX => error,
            Err(error) if error.is_reply() => {
                // Ignore cleanup errors, because the original error is the one that the user must fix.
                drop(repairer::close_unused(cluster));
                return Err(error);
            }
            result => return result,
        };
        if failures == 0 {
            (mover.observer)(OperationEvent::Recovering(&error));
        }
        failures += 1;
        pause(failures * BACKOFF_MS, mover.interrupt)?;
        steady::wait_until(cluster, steady::TIMEOUT_MS, mover.interrupt, steady::obstacle)?;
    }
}

/// Moves each slot in `goals` to its target, retrying after errors. Reports each slot to the observer only once.
pub fn reach(
    cluster: &mut ConnectedCluster,
    goals: &[SlotAssignment],
    mover: &mut SlotMover<'_>,
) -> Result<(), Error> {
    let slots: Vec<u16> = goals.iter().flat_map(|goal| &goal.slots).copied().collect();
    let mut left: BTreeSet<u16> = slots.iter().copied().collect();
    let mut is_first = true;
    persist(cluster, mover, |cluster, mover, failures| {
        if !std::mem::take(&mut is_first) {
            repair(cluster, &slots, mover)?;
        }
        let mut observer = |event: OperationEvent<'_>| {
            if let OperationEvent::SlotMoved { slot, .. } = event {
                *failures = 0;
                if !left.remove(&slot) {
                    return;
                }
            }
            (mover.observer)(event);
        };
        advance(
            cluster,
            goals,
            &mut SlotMover {
                approval: mover.approval,
                options: mover.options,
                interrupt: mover.interrupt,
                observer: &mut observer,
            },
        )
    })
}

/// Repairs any of `slots` that a failed attempt left in an inconsistent state.
fn repair(cluster: &mut ConnectedCluster, slots: &[u16], mover: &mut SlotMover<'_>) -> Result<(), Error> {
    let mut options = mover.options;
    // `Replace` means that the user wants the source's values to win, but it overwrites the copy on whichever node
    // receives a key. A repair can move keys from the target back to the source, so keep the slot owner's copy instead.
    if options.on_conflict == KeyConflictPolicy::Replace {
        options.on_conflict = KeyConflictPolicy::KeepOwners;
    }
    let mut observer = |event: OperationEvent<'_>| {
        if !matches!(event, OperationEvent::SlotMoved { .. }) {
            (mover.observer)(event);
        }
    };
    let plans = repairer::plan(cluster, slots)?;
    repairer::run_all(
        cluster,
        &plans,
        &mut SlotMover {
            approval: mover.approval,
            options,
            interrupt: mover.interrupt,
            observer: &mut observer,
        },
    )?;
    steady::wait_until(cluster, steady::TIMEOUT_MS, mover.interrupt, steady::obstacle)
}

/// Moves each slot in `goals` that its target does not own yet.
fn advance(
    cluster: &mut ConnectedCluster,
    goals: &[SlotAssignment],
    mover: &mut SlotMover<'_>,
) -> Result<(), Error> {
    let claims = cluster.claims();
    let mut pairs: BTreeMap<(usize, usize), Vec<u16>> = BTreeMap::new();
    for goal in goals {
        let target = target_of(cluster, goal)?;
        let address = &cluster.node(target).address;
        for &slot in &goal.slots {
            match claims[usize::from(slot)] {
                Some(source) if source != target => pairs.entry((source, target)).or_default().push(slot),
                Some(_) => (mover.observer)(OperationEvent::SlotMoved {
                    slot,
                    keys: 0,
                    source: address,
                    target: address,
                }),
                None => {
                    return Err(Error::not_ready(
                        address,
                        format!("cannot get slot {slot}, which has no owner"),
                    ));
                }
            }
        }
    }
    let mut moves = Vec::new();
    for ((source, target), mut slots) in pairs {
        slots.sort_unstable();
        moves.push(SlotMove { source, target, keys: cluster.members[source].count_keys(&slots)?, slots });
    }
    move_all(mover, cluster, moves)
}

/// Moves slots atomically if both nodes support it, and key by key otherwise.
fn move_all(
    mover: &mut SlotMover<'_>,
    cluster: &mut ConnectedCluster,
    moves: Vec<SlotMove>,
) -> Result<(), Error> {
    for step in &moves {
        restarted::require_complete_members(cluster, &[step.source, step.target])?;
        if cluster.members[step.target].lacks_replicas() {
            let reason = "cannot get slots, because it has fewer replicas than min-sync-replicas or min-replicas-to-write";
            return Err(Error::not_ready(&cluster.node(step.target).address, reason));
        }
    }
    let mut at_once = Vec::new();
    let mut by_key = Vec::new();
    for step in moves {
        functions::copy_missing(cluster, step.source, step.target, mover.observer)?;
        if !mover.options.is_forced && atomic::is_available(cluster, &step, mover.observer)? {
            at_once.push(step);
        } else {
            by_key.push(step);
        }
    }
    let keys = |moves: &[SlotMove]| moves.iter().map(SlotMove::key_count).fold(0, u64::saturating_add);
    if !at_once.is_empty() {
        (mover.observer)(OperationEvent::Begins { keys: keys(&at_once), later_keys: keys(&by_key) });
        for round in target_memory::in_rounds(cluster, &at_once, mover.interrupt)? {
            by_key.extend(atomic::run(cluster, round, mover)?);
        }
    }
    if !by_key.is_empty() {
        (mover.observer)(OperationEvent::Begins { keys: keys(&by_key), later_keys: 0 });
    }
    by_key.iter().try_for_each(|step| mover.move_key_by_key(cluster, step.source, step.target, &step.slots))
}

fn target_of(cluster: &ConnectedCluster, goal: &SlotAssignment) -> Result<usize, Error> {
    cluster.successor(&goal.target).ok_or_else(|| match cluster.nodes().find(|node| node.id == goal.target) {
        Some(node) => Error::not_ready(&node.address, "is the migration target but is unreachable"),
        None => {
            Error::Unhealthy(format!("the cluster has forgotten node {}, which may have keys", goal.target))
        }
    })
}
