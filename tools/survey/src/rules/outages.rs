//! Finds nodes that are not up. A lost master and all of its consequences are reported as one problem.

use super::{bus_links, cluster, in_sync, slots};
use crate::layout::{DeploymentLayout, listed};
use crate::overview::{
    CheckVerdict, DeploymentKind, DeploymentOverview, HealthProblem, NodeOverview, NodeRole, NodeState,
    Severity, ShardOverview,
};
use crate::target::PollTargetsByAddress;
use client::topology::SlotRange;
use common::table;
use std::collections::BTreeMap;

/// The replication lag that triggers a warning.
const LAG_BYTES_MAX: u64 = 64 << 20;
const ADD_CLUSTER_REPLICA: &str = "'balas cluster add-node --replica'";

pub(super) fn problems(
    overview: &DeploymentOverview,
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
) -> Vec<HealthProblem> {
    let lockout = bus_links::lockout(layout, targets);
    // A lockout explains a partition, so the network is no suspect.
    let suspects_network = lockout.is_none();
    let mut problems = lost_shards(overview, layout, targets, suspects_network);
    problems.extend(lockout);
    let mut groups: BTreeMap<_, Vec<&NodeOverview>> = BTreeMap::new();
    let servers =
        overview.shards.iter().flat_map(|shard| shard.nodes.iter().map(move |node| (node, Some(shard))));
    for (node, shard) in servers.chain(overview.sentinels.iter().map(|node| (node, None))) {
        let Some(predicate) = predicate(node) else { continue };
        if shard.is_some_and(|shard| is_explained(node, shard, overview.kind)) {
            continue;
        }
        let serves_clients =
            node.role == NodeRole::Master && shard.is_some_and(|shard| has_data(shard, overview.kind));
        let is_outage = serves_clients && node.state != NodeState::Refused && !is_cut_off(node);
        let severity = if is_outage { Severity::Critical } else { Severity::Warning };
        let own = layout.view.view.by_id(&node.id);
        // A CLUSTER NODES entry is flagged `noaddr` when a different node answers at its address. Such a leftover entry
        // does not make `balas cluster check` fail, unless the cluster also flags it as failing.
        let is_forgotten = own.is_some_and(|own| own.is("noaddr") && !own.is_suspected());
        let verdict = if node.state == NodeState::Up || is_forgotten {
            CheckVerdict::Passes
        } else {
            CheckVerdict::Unsettled
        };
        let is_replaced = node.role == NodeRole::Replica && own.is_some_and(|own| own.is_master());
        let role = if is_replaced { "former master" } else { role(node, overview.kind) };
        groups.entry((severity, role, predicate, verdict, serves_clients)).or_default().push(node);
    }
    for ((severity, role, predicate, verdict, serves_clients), nodes) in groups {
        let mut text = describe(role, predicate, &nodes);
        if serves_clients && is_cut_off(nodes[0]) {
            text += ". Clients in this network cannot follow redirects there";
        }
        let effect = lack_of_replicas(&left_alone_by(&nodes, overview));
        if let Some(effect) = &effect {
            text += &format!(". As a result, {effect}");
        }
        if nodes[0].state == NodeState::Partitioned {
            text.extend(suspects_network.then(|| format!(". {}", check_network(overview.kind))));
        } else if effect.is_some() {
            let means =
                if overview.kind == DeploymentKind::Cluster { ADD_CLUSTER_REPLICA } else { "REPLICAOF" };
            text += &format!(
                ". Restart {}, or add a replica with {means}",
                listed(&addresses(nodes.iter().copied()))
            );
        }
        problems.push(severity.problem(text).on(addresses(nodes)).with(verdict));
    }
    problems.extend(without_replica(overview));
    problems
}

fn addresses<'a>(nodes: impl IntoIterator<Item = &'a NodeOverview>) -> Vec<String> {
    nodes.into_iter().map(|node| node.address.clone()).collect()
}

fn has_data(shard: &ShardOverview, kind: DeploymentKind) -> bool {
    kind != DeploymentKind::Cluster || !shard.slots.is_empty()
}

fn is_cut_off(node: &NodeOverview) -> bool {
    node.is_up_for_others && matches!(node.state, NodeState::Down | NodeState::NoAnswer)
}

fn is_gone(node: &NodeOverview) -> bool {
    node.state == NodeState::Partitioned || node.state.is_silent() && !is_cut_off(node)
}

/// Returns the advice for a partitioned node.
pub(super) fn check_network(kind: DeploymentKind) -> &'static str {
    match kind {
        DeploymentKind::Cluster => {
            "Check the network and firewalls between them, the cluster bus port, and their logs for links refused because of a password, cluster-auth or cluster-secret"
        }
        _ => "Check the network and firewalls between them, and the password with which the Sentinels log in",
    }
}

/// Whether a shard is *lost*: it holds data, and its master is down.
pub(super) fn is_lost(shard: &ShardOverview, kind: DeploymentKind) -> bool {
    has_data(shard, kind)
        && shard.nodes.first().is_some_and(|master| master.role == NodeRole::Master && is_gone(master))
}

/// Whether `node`'s problem is already covered by its master's problem.
fn is_explained(node: &NodeOverview, shard: &ShardOverview, kind: DeploymentKind) -> bool {
    match node.state {
        NodeState::NoLink => is_lost(shard, kind) || shard.nodes[0].state == NodeState::Loading,
        _ => is_lost(shard, kind) && is_gone(node),
    }
}

fn role(node: &NodeOverview, kind: DeploymentKind) -> &'static str {
    match node.role {
        _ if kind == DeploymentKind::Unknown => "node",
        NodeRole::Master => "master",
        NodeRole::Replica => "replica",
        NodeRole::Sentinel => "Sentinel",
    }
}

/// Describes what is wrong with a node, in singular and plural forms.
fn predicate(node: &NodeOverview) -> Option<[&'static str; 2]> {
    Some(match node.state {
        _ if is_cut_off(node) => ["cannot be reached from here, but the cluster sees no failure"; 2],
        NodeState::Up if node.metrics.lag_bytes >= Some(LAG_BYTES_MAX) => {
            ["is far behind its master", "are far behind their masters"]
        }
        NodeState::Up | NodeState::Connecting => return None,
        NodeState::Syncing => ["is receiving a full sync", "are receiving a full sync"],
        NodeState::Loading => ["is loading its data", "are loading their data"],
        NodeState::NoLink => ["has no link to its master", "have no link to their masters"],
        NodeState::Busy => ["is busy", "are busy"],
        NodeState::Refused => ["cannot be queried"; 2],
        NodeState::Partitioned => {
            ["is running, but cannot reach the other nodes", "are running, but cannot reach the other nodes"]
        }
        NodeState::NoAnswer => ["does not answer", "do not answer"],
        NodeState::Down => ["is down", "are down"],
        NodeState::Failed => ["has failed", "have failed"],
    })
}

fn reason(node: &NodeOverview) -> Option<String> {
    if node.state == NodeState::Up { node.metrics.lag_bytes.map(table::bytes) } else { node.reason.clone() }
}

/// Formats one message for nodes that share a problem. Requires: `nodes` is not empty.
fn describe(role: &str, [one, several]: [&str; 2], nodes: &[&NodeOverview]) -> String {
    let shared =
        reason(nodes[0]).filter(|first| nodes.iter().all(|node| reason(node).as_ref() == Some(first)));
    let reason = shared.map(|reason| format!(": {reason}")).unwrap_or_default();
    match nodes {
        [node] => format!("{role} {} {one}{reason}", node.address),
        _ => format!("{role}s {} {several}{reason}", listed(&addresses(nodes.iter().copied()))),
    }
}

/// Returns a problem for each lost shard, or a single combined problem if too few masters remain to elect a replica.
fn lost_shards(
    overview: &DeploymentOverview,
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    suspects_network: bool,
) -> Vec<HealthProblem> {
    let kind = overview.kind;
    let shards = overview.shards.iter().zip(&layout.shards);
    let lost: Vec<_> = shards.filter(|(shard, _)| is_lost(shard, kind)).collect();
    let masters = overview.shards.iter().filter(|shard| !shard.slots.is_empty()).count();
    let lacks_majority = kind == DeploymentKind::Cluster && 2 * lost.len() >= masters;
    let mut is_all_down = cluster::is_down_for_most(layout, targets);
    let mut problems = Vec::new();
    for group in lost.chunks(if lacks_majority { lost.len().max(1) } else { 1 }) {
        let nodes = || group.iter().flat_map(|(shard, _)| &shard.nodes);
        let mut text = match group {
            [(shard, _)] => lost_master(shard, kind),
            _ => {
                let gone = addresses(group.iter().map(|(shard, _)| &shard.nodes[0]));
                format!("{} of {masters} masters are down: {}", gone.len(), listed(&gone))
            }
        };
        if kind == DeploymentKind::Cluster {
            let mut unserved: Vec<u16> =
                group.iter().flat_map(|(shard, _)| &shard.slots).flat_map(|range| range.slots()).collect();
            unserved.sort_unstable();
            let effect = if std::mem::take(&mut is_all_down) { cluster::ALL_REFUSE } else { "" };
            text += &format!(". No node serves {}{effect}", slots::named(&SlotRange::join(unserved)));
        }
        if lacks_majority && nodes().any(|node| !is_gone(node)) {
            text += ". Too few masters are left to elect a replica, so start the failed ones. If that is impossible, \
                'balas cluster recover' promotes their replicas (CLUSTER FAILOVER TAKEOVER)";
        } else if let Some(advice) =
            in_sync::no_successor(group[0].1, targets).filter(|_| kind == DeploymentKind::Cluster)
        {
            text += &format!(". {advice}");
        } else if kind != DeploymentKind::Unknown {
            text += &format!(". {}", next_step(group[0].0, kind, suspects_network));
        }
        let gone = addresses(nodes().filter(|node| is_gone(node)));
        problems.push(Severity::Critical.problem(text).on(gone).with(CheckVerdict::Unsettled));
    }
    problems
}

/// Returns what the operator can do about a lost shard.
fn next_step(shard: &ShardOverview, kind: DeploymentKind, suspects_network: bool) -> &'static str {
    if suspects_network && shard.nodes.iter().any(|node| node.state == NodeState::Partitioned) {
        return check_network(kind);
    }
    match (kind, shard.nodes.iter().all(is_gone)) {
        (DeploymentKind::Cluster, true) => {
            "Restart the failed nodes. If their data is lost, reassign the slots with 'balas cluster fix \
             --abandon-unreachable', and load a backup with 'balas restore'"
        }
        (_, true) => "Restart the failed nodes. If their data is lost, load a backup with 'balas restore'",
        (DeploymentKind::Cluster, false) => {
            "If no replica is elected, restart the master, or promote one with 'balas cluster recover'"
        }
        (DeploymentKind::Sentinel, false) => {
            "If the Sentinels do not replace the master, restart it, or promote a replica with 'balas sentinel recover'"
        }
        (_, false) => {
            "Unless Sentinels replace the master, restart it, or promote a replica with REPLICAOF NO ONE"
        }
    }
}

/// Describes the master of a lost shard, and why no replica serves in its place.
fn lost_master(shard: &ShardOverview, kind: DeploymentKind) -> String {
    let (master, replicas) = (&shard.nodes[0], &shard.nodes[1..]);
    let [predicate, _] = predicate(master).unwrap_or_default();
    let reason = master.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let successor = match replicas {
        [] if kind == DeploymentKind::Cluster => ", and it has no replica".to_owned(),
        [] => String::new(),
        _ if !replicas.iter().all(is_gone) => ", and no replica has taken over".to_owned(),
        [only] => format!(", and its replica {} is down too", only.address),
        _ => format!(", and its replicas {} are down too", listed(&addresses(replicas))),
    };
    format!("{} {} {predicate}{reason}{successor}", role(master, kind), master.address)
}

/// Reports masters without a replica. A cluster with no replicas at all is assumed to be intentional.
fn without_replica(overview: &DeploymentOverview) -> Option<HealthProblem> {
    let is_replicated = overview.servers().any(|node| node.role == NodeRole::Replica);
    let is_alone = |shard: &&ShardOverview| {
        shard.nodes.len() == 1 && !shard.slots.is_empty() && !is_lost(shard, overview.kind)
    };
    let nodes = addresses(overview.shards.iter().filter(is_alone).flat_map(|shard| &shard.nodes));
    let text = lack_of_replicas(&nodes).filter(|_| is_replicated)?;
    Some(Severity::Warning.problem(format!("{text}. Add one with {ADD_CLUSTER_REPLICA}")).on(nodes))
}

/// Returns the masters that have no running replica left because one of `nodes` is down.
fn left_alone_by(nodes: &[&NodeOverview], overview: &DeploymentOverview) -> Vec<String> {
    let is_named = |replica: &NodeOverview| nodes.iter().any(|node| node.address == replica.address);
    let shards = overview.shards.iter().filter(|shard| has_data(shard, overview.kind));
    addresses(shards.filter_map(|shard| {
        let (master, replicas) = shard.nodes.split_first()?;
        let is_alone = replicas.iter().all(is_gone) && replicas.iter().any(is_named);
        (master.role == NodeRole::Master && is_alone).then_some(master)
    }))
}

fn lack_of_replicas(masters: &[String]) -> Option<String> {
    match masters {
        [] => None,
        [only] => Some(format!("master {only} has no replica")),
        _ => Some(format!("masters {} have no replica", listed(masters))),
    }
}
