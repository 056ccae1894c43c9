//! Swaps the roles of masters and replicas. `failover` does so for one shard. `rebalance --roles` spreads the masters
//! evenly across machines, one failover at a time.

use super::change::ClusterOperation;
use crate::args::roles::FailoverArgs;
use client::topology::{ClusterNode, TopologyView};
use common::approval::{AllowedDataLoss, ChangePlan};
use common::table::{Align, Table};
use common::{Error, InterruptCounter, print_line};
use operations::{handover, steady};
use survey::machines;

pub(super) fn failover(args: &FailoverArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let mut operation = ClusterOperation::at(&args.seed, args.consent, interrupt)?;
    let timeout_ms = args.timeout * 1000;
    // Choose the old and new master before waiting for the cluster to stabilize. If the named replica were promoted
    // during the wait, choosing afterward would treat it as the master to replace, and undo that failover.
    let node = operation.require(&args.node)?;
    let cluster = &operation.cluster;
    let old = cluster.find_master(node.master.as_ref().unwrap_or(&node.id)).ok_or_else(|| {
        Error::refused(
            &node.address,
            "is in a shard whose master is unreachable: see 'balas cluster recover'",
        )
    })?;
    let old = cluster.node(old).clone();
    let replicas = cluster.replicas_of(&old.id).into_iter().map(|replica| cluster.node(replica));
    let best = replicas.min_by_key(|replica| (replica.is("nofailover"), &replica.address));
    let new = if node.is_master() { best } else { Some(node) };
    let Some(new) = new.cloned() else {
        operation.print_absent();
        return Err(Error::refused(&old.address, "has no reachable replica"));
    };
    operation.wait_at_most(timeout_ms, handover::obstacle)?;
    operation.plan.steps.push(step(&old, &new));
    let Some(_) = operation.approve(&AllowedDataLoss::default())? else { return Ok(()) };
    replace(&mut operation, &old, &new, timeout_ms)?;
    print_line!("{} is the master, and all nodes agree.", new.address);
    Ok(())
}

fn step(old: &ClusterNode, new: &ClusterNode) -> String {
    format!("Make {} the master in place of {}.", new.address, old.address)
}

pub(super) fn run(operation: &mut ClusterOperation<'_>) -> Result<(), Error> {
    operation.wait(handover::obstacle)?;
    let view = known_view(operation);
    let shards = machines::shards(&view);
    let (old, new) = (shards.iter().map(|shard| shard.master).collect::<Vec<_>>(), machines::spread(&shards));
    let mut table =
        Table::new(&[("machine", Align::Left), ("masters", Align::Right), ("after", Align::Right)]);
    let after = machines::masters_per_machine(&shards, &new);
    for (host, before) in machines::masters_per_machine(&shards, &old) {
        table.row([host.to_owned(), before.to_string(), after[host].to_string()]);
    }
    print_line!("{table}");
    let handovers = || old.iter().zip(&new).filter(|(old, new)| old.id != new.id);
    let plan = ChangePlan::of_steps(handovers().map(|(old, new)| step(old, new)));
    let Some(_) = plan.approve_briefly(&AllowedDataLoss::default(), operation.consent)? else {
        return Ok(());
    };
    for (old, new) in handovers() {
        print_line!("{}", step(old, new));
        replace(operation, old, new, steady::TIMEOUT_MS)?;
    }
    print_line!("The masters are spread as evenly as failovers allow.");
    machines::warnings(&known_view(operation)).iter().for_each(|warning| print_line!("  WARNING: {warning}"));
    Ok(())
}

/// Returns a view of the cluster in which each node has the address that its peers use to reach it.
fn known_view(operation: &ClusterOperation<'_>) -> TopologyView {
    let cluster = &operation.cluster;
    let mut nodes: Vec<ClusterNode> =
        (0..cluster.members.len()).map(|member| cluster.as_known(member).clone()).collect();
    nodes.sort_by(|a, b| a.address.cmp(&b.address));
    TopologyView { nodes }
}

fn replace(
    operation: &mut ClusterOperation<'_>,
    old: &ClusterNode,
    new: &ClusterNode,
    timeout_ms: u64,
) -> Result<(), Error> {
    operation.interrupt.check()?;
    let cluster = &mut operation.cluster;
    let replica =
        cluster.find(&new.id).filter(|&replica| cluster.node(replica).master.as_ref() == Some(&old.id));
    let replica =
        replica.ok_or_else(|| Error::refused(&new.address, "has changed its role: run the command again"))?;
    handover::promote(cluster, replica, timeout_ms, operation.interrupt)?;
    operation.wait_at_most(timeout_ms, handover::obstacle)
}
