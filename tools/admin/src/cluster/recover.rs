//! `recover`: promotes the replicas of unreachable masters when the cluster does not fail over by itself.
//!
//! 1. Wait until all reachable nodes report these masters as failed.
//! 2. Show each master's replicas, the replica to promote and the possible data loss, and ask for confirmation.
//! 3. Replan, because the user may have been slow to answer, and promote the replicas if the plan still holds.
//!
//! The command keeps no state, so it can be resumed by running it again.

use super::change::ClusterOperation;
use crate::args::roles::RecoverArgs;
use client::topology::ClusterNode;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, KeySelection};
use common::table::{self, Align, Table};
use common::{Error, InterruptCounter, print_line};
use operations::cluster::ConnectedCluster;
use operations::plan::recovery::{self, MasterLinkState, PromotionCandidate};
use operations::steady;
use operations::takeover::{self, ClusterOutage, LostShard, ReplicaPromotion};

const SPLIT_WARNING: &str = "Make sure that the lost masters are stopped. If they are only partitioned, both sides of the cluster can accept writes,
and one side's writes are lost when the partition heals.";

pub(super) fn run(args: &RecoverArgs) -> Result<(), Error> {
    // Ctrl-C can simply kill the process, even at the prompt, because there is nothing to undo.
    let interrupt = &InterruptCounter::default();
    let operation = &mut ClusterOperation::at(&args.seed, args.consent, interrupt)?;
    if let Some(name) = &args.data_from {
        return super::choose::run(operation, name);
    }
    let named = args.promote.iter().map(|name| operation.require(name).cloned());
    let named: Vec<ClusterNode> = named.collect::<Result<_, _>>()?;
    operation.wait(takeover::doubt)?;
    let mut outage = ClusterOutage::of(&mut operation.cluster)?;
    print_partition(&outage);
    if outage.shards.is_empty() {
        print_line!(
            "All masters with slots ({}) are reachable, so there is nothing to recover.",
            outage.masters
        );
        print_line!("If a shard is unavailable, use --data-from to choose the node whose data to keep.");
        return operation.approve(&AllowedDataLoss::default()).map(drop);
    }
    check_named(&operation.cluster, &outage, &named)?;
    operation.print_absent();
    print_plan(&outage, &named);
    let confirmed = promotions(&outage, &named);
    let noun = if confirmed.len() == 1 { "replica" } else { "replicas" };
    // Require confirmation even in non-interactive runs: only the user can know that the masters are really stopped.
    let question = (!confirmed.is_empty()).then(|| format!("Promote {} {noun}?", confirmed.len()));
    let plan = ChangePlan { losses: losses(&outage, &named), ..ChangePlan::default() };
    let Some(approval) = plan.approve_asking(question.as_deref(), &permit(&outage, &named), args.consent)?
    else {
        return Ok(());
    };
    if !confirmed.is_empty() {
        operation.wait(takeover::doubt)?;
        outage = ClusterOutage::of(&mut operation.cluster)?;
        let current = promotions(&outage, &named);
        if !current.iter().all(|promotion| confirmed.contains(promotion)) {
            return Err(Error::Unhealthy(
                "the plan no longer matches the cluster: run the command again".into(),
            ));
        }
        let losses = losses(&outage, &named);
        takeover::promote(
            &mut operation.cluster,
            &current,
            outage.can_elect(),
            &losses,
            &approval,
            interrupt,
        )?;
        operation.wait_at_most(steady::TIMEOUT_MS, |cluster| unsettled(cluster, &current))?;
    }
    conclude(operation, &outage)
}

/// Fails if `--promote` names a node that cannot replace a lost master. Masters are accepted, because an earlier run
/// may have promoted them.
fn check_named(
    cluster: &ConnectedCluster,
    outage: &ClusterOutage,
    named: &[ClusterNode],
) -> Result<(), Error> {
    for node in named.iter().filter(|node| cluster.find_master(&node.id).is_none()) {
        let shard =
            outage.shards.iter().find(|shard| shard.candidates.iter().any(|other| other.id == node.id));
        let shard = shard
            .ok_or_else(|| Error::refused(&node.address, "is not a running replica of a lost master"))?;
        if choice(shard, named).is_some_and(|chosen| chosen.id != node.id) {
            return Err(Error::Usage(format!("--promote names two replicas of {}", name(&shard.master))));
        }
    }
    Ok(())
}

fn choice<'a>(shard: &'a LostShard, named: &[ClusterNode]) -> Option<&'a PromotionCandidate> {
    let wanted = shard.candidates.iter().find(|candidate| named.iter().any(|node| node.id == candidate.id));
    wanted.or_else(|| recovery::best(&shard.candidates, shard.master_offset))
}

fn promotions(outage: &ClusterOutage, named: &[ClusterNode]) -> Vec<ReplicaPromotion> {
    let promotion = |shard: &LostShard| {
        Some(ReplicaPromotion { replica: choice(shard, named)?.id.clone(), master: shard.master.id.clone() })
    };
    outage.shards.iter().filter_map(promotion).collect()
}

fn losses(outage: &ClusterOutage, named: &[ClusterNode]) -> Vec<DataLoss> {
    let loss = |shard: &LostShard| {
        let keys = KeySelection::of_slots(shard.master.each_slot());
        let is_blank = choice(shard, named)?.is_blank(shard.master_offset);
        let data = if is_blank { AffectedData::Keys(keys) } else { AffectedData::LastWrites(keys) };
        Some(DataLoss::deletion(&shard.master.address, data, None))
    };
    outage.shards.iter().filter_map(loss).collect()
}

/// Returns the data loss that this command may cause. Any promotion may lose recent writes, but losing all of a shard's
/// keys is allowed only if the user named the replica with `--promote`.
fn permit(outage: &ClusterOutage, named: &[ClusterNode]) -> AllowedDataLoss {
    AllowedDataLoss::to_delete(outage.shards.iter().map(|shard| {
        let keys = KeySelection::of_slots(shard.master.each_slot());
        let is_named =
            shard.candidates.iter().any(|candidate| named.iter().any(|node| node.id == candidate.id));
        if is_named { AffectedData::Keys(keys) } else { AffectedData::LastWrites(keys) }
    }))
}

/// Returns the node's address, or its ID if another node has taken over the address.
fn name(node: &ClusterNode) -> String {
    if node.is("noaddr") { format!("node {}", node.id) } else { node.address.to_string() }
}

/// Offers the remedy that loses nothing, if running nodes are partitioned.
fn print_partition(outage: &ClusterOutage) {
    if outage.partitioned.is_empty() {
        return;
    }
    let names = table::listed(&Vec::from_iter(outage.partitioned.iter().map(name)));
    print_line!("Partitioned, so running but unable to vote or take over: {names}.");
    let can_elect = survey::machines::is_majority(outage.masters - outage.shards.len(), outage.masters);
    let effect = if can_elect && !outage.shards.is_empty() {
        " The masters can then elect a replica themselves."
    } else {
        ""
    };
    print_line!("Repair the network first, which loses no writes.{effect}\n");
}

fn print_plan(outage: &ClusterOutage, named: &[ClusterNode]) {
    let effect = if outage.can_elect() {
        "The others can elect a replica, but have not done so.".to_owned()
    } else {
        format!("With {} left to vote, there is no majority to elect a replica.", outage.voters)
    };
    print_line!("Unreachable masters: {} of {}. {effect}", outage.shards.len(), outage.masters);
    for shard in &outage.shards {
        print_line!("\nSlots {} of {}", shard.master.slots_text(), name(&shard.master));
        if !shard.candidates.is_empty() {
            print_line!("{}", candidates_table(shard).to_string().trim_end());
        }
        let chosen = choice(shard, named);
        match chosen {
            Some(chosen) => print_line!("  Promote {}. {}", chosen.address, risk(shard, chosen)),
            None if shard.candidates.is_empty() => print_line!("  No replica is reachable."),
            None => {
                print_line!("  No replica has data for this shard. Use --promote to accept an empty one.")
            }
        }
        for replica in &shard.absent_replicas {
            let set = chosen.and_then(|chosen| chosen.set.as_ref());
            let is_listed = set.is_some_and(|set| set.ids.contains(&replica.id));
            let data = if is_listed { "is in the in-sync set" } else { "may have newer data" };
            print_line!("  The replica {} is unreachable and {data}.", name(replica));
        }
    }
    print_line!("\n{SPLIT_WARNING}");
}

fn candidates_table(shard: &LostShard) -> Table {
    let mut columns = vec![
        ("replica", Align::Left),
        ("keys", Align::Right),
        ("offset", Align::Right),
        ("link to master", Align::Left),
    ];
    columns.extend(
        shard
            .candidates
            .iter()
            .any(|candidate| candidate.set.is_some())
            .then_some(("in-sync set", Align::Left)),
    );
    let mut table = Table::new(&columns);
    for candidate in &shard.candidates {
        let link = match candidate.link {
            MasterLinkState::Silent { for_s } => format!("silent for {for_s} s"),
            MasterLinkState::Down { for_s } => format!("down for {for_s} s"),
            MasterLinkState::NeverUp => "none since startup".to_owned(),
        };
        let membership = if candidate.is_member(&shard.candidates) { "member" } else { "outside" };
        let PromotionCandidate { address, keys, offset, .. } = candidate;
        table.row([address.to_string(), keys.to_string(), offset.to_string(), link, membership.to_owned()]);
    }
    table
}

/// Describes the writes that may be lost by promoting `chosen`.
fn risk(shard: &LostShard, chosen: &PromotionCandidate) -> String {
    if chosen.is_blank(shard.master_offset) {
        return "It has no data: all keys of this shard are lost.".into();
    }
    let mut text = if chosen.is_member(&shard.candidates) {
        "It is in the in-sync set, so no acknowledged write is lost,\n  unless the master continued without it \
         after their link broke."
    } else if shard.candidates.iter().any(|candidate| candidate.set.is_some()) {
        "It is outside the in-sync set, so acknowledged writes may be lost.\n  To keep them, start the master instead."
    } else {
        "The shard is not synchronous, so the master's most recent writes may be lost."
    }
    .to_owned();
    let newest =
        shard.candidates.iter().filter(|other| other.is_ahead_of(chosen)).map(|other| other.offset).max();
    // A restarted replica may have a different replication ID, so its offset is not comparable with the master's.
    let announced = (chosen.link != MasterLinkState::NeverUp).then_some(shard.master_offset);
    if let Some(offset) = newest.max(announced).filter(|&offset| offset > chosen.offset) {
        text += &format!(
            "\n  It is missing at least {} of the replication stream.",
            table::bytes(offset - chosen.offset)
        );
    }
    text
}

/// Returns a reason to keep waiting if any node has not yet learned of the new masters.
fn unsettled(cluster: &ConnectedCluster, promotions: &[ReplicaPromotion]) -> Option<String> {
    cluster.members.iter().find_map(|member| {
        let mut old = promotions.iter().filter_map(|promotion| member.view.by_id(&promotion.master));
        let old = old.find(|old| old.slot_count() > 0 && cluster.find(&old.id).is_none())?;
        Some(format!("{} does not know the successor of {}", member.node.address, name(old)))
    })
}

/// Returns a reason to keep waiting if the nodes disagree, or if one reports the cluster as down although all slots are
/// covered.
fn not_serving(cluster: &ConnectedCluster) -> Option<String> {
    steady::disagreement(cluster).or_else(|| steady::not_serving(cluster, 0..cluster.members.len()))
}

/// Waits until the cluster is available, and tells the user what to do next. Fails if a shard still has no master.
fn conclude(operation: &mut ClusterOperation<'_>, before: &ClusterOutage) -> Result<(), Error> {
    let left = ClusterOutage::of(&mut operation.cluster)?.shards;
    if left.is_empty() {
        operation.wait(not_serving)?;
    }
    let cluster = &operation.cluster;
    let claims = cluster.claims();
    for shard in &before.shards {
        let Some(owner) = shard.master.each_slot().find_map(|slot| claims[usize::from(slot)]) else {
            continue;
        };
        let member = &cluster.members[owner];
        let too_few = member.lacks_replicas();
        let limit = if too_few { " It rejects writes until it has enough replicas." } else { "" };
        print_line!("{} is the master of slots {}.{limit}", member.node.address, member.node.slots_text());
    }
    if !left.is_empty() {
        let slots: Vec<String> = left.iter().map(|shard| shard.master.slots_text()).collect();
        return Err(Error::Unhealthy(format!(
            "slots {} have no master. Start a node that has their keys, or abandon the keys with 'balas cluster \
             fix --abandon-unreachable'",
            slots.join(" ")
        )));
    }
    if !cluster.open_slots().is_empty() || !cluster.uncovered().is_empty() {
        print_line!("Some slots are open or have no owner: run 'balas cluster fix'.");
    }
    print_line!(
        "Start the lost nodes, which rejoin as replicas, or remove them with 'balas cluster remove-node'."
    );
    Ok(())
}
