//! `--cluster create`.

use super::check;
use super::console::{Console, DisplayAddress, describe};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult, at, parse_address};
use crate::cluster::{ConnectedCluster, ConnectedNode, Required};
use crate::creator;
use crate::plan::{self, AntiAffinityViolation, ClusterLayoutPlan};
use client::Address;
use client::topology::ClusterNode;
use common::approval::PlanApproval;
use common::clock::wait_for;
use common::{Error, InterruptCounter, print_line, prompt};
use std::collections::BTreeMap;
use survey::machines::MASTERS_MIN;

/// How long to wait for all nodes to agree and accept commands. A timeout is not an error.
const READY_TIMEOUT_MS: u64 = 10_000;
/// How often to warn that a bus port may be blocked, while waiting for nodes to join.
const HINT_SECONDS: u64 = 20;

pub(super) fn run(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let cluster = &mut connect(session)?;
    let plan = make_plan(session, cluster)?;
    print_planned_nodes(cluster, &plan);
    if !session.options.yes && !prompt::confirm("Can I set the above configuration?") {
        return Ok(());
    }
    let approval = &PlanApproval::without_losses();
    form(console, cluster, &plan, approval).inspect_err(|_| creator::undo(cluster))?;
    wait_ready(cluster)?;
    check::count_problems(session, &mut session.load(&cluster.node(0).address, Required::View)?, true)
        .map(drop)
}

fn connect(session: &SubcommandContext) -> Result<ConnectedCluster, SubcommandError> {
    let mut members: Vec<ConnectedNode> = Vec::new();
    for text in (0..session.args.len()).map(|at| session.arg(at)) {
        let address = parse_address(&text)
            .ok_or_else(|| SubcommandError::usage(format!("Invalid address format: {text}")))?;
        creator::enlist(&mut members, session.empty_node(session.connect(&address)?)?)?;
    }
    Ok(ConnectedCluster::from_members(members, &session.auth))
}

fn make_plan(
    session: &SubcommandContext,
    cluster: &ConnectedCluster,
) -> Result<ClusterLayoutPlan, SubcommandError> {
    let console = session.console;
    let replicas = usize::from(session.options.replicas);
    let addresses: Vec<Address> = cluster.nodes().map(|node| node.address.clone()).collect();
    let Ok(mut plan) = plan::draft_like_redis_cli(&addresses, replicas) else {
        return Err(console.fail(format_args!(
            "*** ERROR: Invalid configuration for cluster creation.\n*** Redis Cluster requires at least \
             {MASTERS_MIN} master nodes.\n*** You listed {} nodes. With --cluster-replicas {replicas}, list \
             {} or more.",
            addresses.len(),
            MASTERS_MIN * (replicas + 1)
        )));
    };
    console.step(format_args!("Performing hash slots allocation on {} nodes...", addresses.len()));
    print_draft(cluster, &plan, replicas);
    if plan.shared_host(&addresses).is_some() {
        console.step("Trying to optimize slaves allocation for anti-affinity");
        plan.improve_hosts(&addresses);
        match plan.shared_host(&addresses) {
            None => console.ok("Perfect anti-affinity obtained!"),
            Some(AntiAffinityViolation::MasterAndReplica) => {
                console.warn("[WARNING] Some slaves are in the same host as their master")
            }
            Some(AntiAffinityViolation::Replicas) => {
                console.warn("[WARNING] Some slaves of the same master share a host, and would fail together")
            }
        }
    }
    Ok(plan)
}

fn print_draft(cluster: &ConnectedCluster, plan: &ClusterLayoutPlan, replicas: usize) {
    for (i, master) in plan.masters.iter().enumerate() {
        print_line!("Master[{i}] -> Slots {} - {}", master.slots.first, master.slots.last);
    }
    let print_replicas = |skipped, count| {
        for master in &plan.masters {
            for &replica in master.replicas.iter().skip(skipped).take(count) {
                print_line!("Adding replica {} to {}", at(cluster, replica), at(cluster, master.node));
            }
        }
    };
    print_replicas(0, replicas);
    if plan.masters.iter().any(|master| master.replicas.len() > replicas) {
        print_line!("Adding extra replicas...");
        print_replicas(replicas, usize::MAX);
    }
}

fn print_planned_nodes(cluster: &ConnectedCluster, plan: &ClusterLayoutPlan) {
    for (i, node) in cluster.nodes().enumerate() {
        for master in &plan.masters {
            if master.node == i {
                print_line!(
                    "{}",
                    describe(&ClusterNode { slots: vec![master.slots], ..node.clone() }, 0, "")
                );
            } else if master.replicas.contains(&i) {
                print_line!(
                    "S: {} {}\n   replicates {}",
                    node.id,
                    DisplayAddress(&node.address),
                    cluster.node(master.node).id
                );
            }
        }
    }
}

fn form(
    console: Console,
    cluster: &mut ConnectedCluster,
    plan: &ClusterLayoutPlan,
    approval: &PlanApproval,
) -> Result<(), Error> {
    let interrupt = InterruptCounter::catch_signals()?;
    creator::assign(cluster, plan)?;
    console.step("Nodes configuration updated");
    console.step("Assign a different config epoch to each node");
    console.step("Sending CLUSTER MEET messages to join the cluster");
    print_line!("Waiting for the cluster to join");
    let joined = creator::join(cluster, plan, approval, &interrupt, &mut |cluster, seconds| {
        print_waiting(console, cluster, seconds)
    });
    print_line!("");
    joined
}

/// Prints a progress dot. Every `HINT_SECONDS`, also lists the bus ports that some nodes cannot reach.
pub(super) fn print_waiting(console: Console, cluster: &ConnectedCluster, seconds: u64) {
    console.write(".");
    let mut unreachable: BTreeMap<(&str, u16), Vec<DisplayAddress<'_>>> = BTreeMap::new();
    for member in cluster.members.iter().filter(|_| seconds.is_multiple_of(HINT_SECONDS)) {
        for node in member.view.nodes.iter().filter(|node| !node.is_connected || node.is("handshake")) {
            let bus = (node.address.host.as_str(), node.bus_port.unwrap_or(0));
            unreachable.entry(bus).or_default().push(DisplayAddress(&member.node.address));
        }
    }
    if !unreachable.is_empty() {
        console.error(format_args!("\nWarning: {} node(s) may be unreachable", unreachable.len()));
    }
    for ((host, port), observers) in unreachable {
        console.error(format_args!(" - The port {port} of node {host} may be unreachable from:"));
        observers.iter().for_each(|observer| console.error(format_args!("   {observer}")));
        console.error(
            "Nodes talk to each other on the bus port: cluster-port, or else the client port plus 10000. \
             Check that your firewall allows it.",
        );
    }
}

/// Waits until all nodes agree on roles and slots, are connected, and accept commands, because scripts use the cluster
/// immediately.
pub(super) fn wait_ready(cluster: &mut ConnectedCluster) -> Result<(), Error> {
    let is_ready = |cluster: &mut ConnectedCluster| -> Result<bool, Error> {
        for member in &mut cluster.members {
            member.reread()?;
            // Do not wait for a node that flags a peer as failing. With a very short `cluster-node-timeout`, such flags
            // can keep reappearing, so the node might never become ready.
            let is_suspicious = member.view.nodes.iter().any(ClusterNode::is_suspected);
            if !is_suspicious && (member.view.connecting().is_some() || !member.facts.is_cluster_ok()) {
                return Ok(false);
            }
        }
        let knows_all = |member: &ConnectedNode| {
            cluster.members.iter().all(|other| {
                member.view.by_id(&other.node.id).is_some_and(|line| line.master == other.node.master)
            })
        };
        Ok(cluster.agrees_about_slots() && cluster.members.iter().all(knows_all))
    };
    let ready =
        wait_for("the cluster", READY_TIMEOUT_MS, &InterruptCounter::default(), || match is_ready(cluster) {
            // Retry after an error reply: a new replica rejects CLUSTER commands while it loads the dataset.
            Err(error) if error.is_reply() => Ok(None),
            other => Ok(other?.then_some(())),
        });
    ready.or_else(|error| if matches!(error, Error::TimedOut { .. }) { Ok(()) } else { Err(error) })
}
