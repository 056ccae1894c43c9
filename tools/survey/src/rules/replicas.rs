//! Finds gaps in the replication of nodes that have no fault.

use crate::layout::listed;
use crate::overview::{DeploymentOverview, HealthProblem, NodeOverview, NodeRole, NodeState, Severity};

/// The replication lag that triggers a warning.
const LAG_BYTES_MAX: u64 = 64 << 20;

pub(super) fn problems(overview: &DeploymentOverview) -> Vec<HealthProblem> {
    let is_up = |node: &&NodeOverview| node.state == NodeState::Up;
    let lagging =
        overview.servers().filter(is_up).filter(|node| node.metrics.lag_bytes >= Some(LAG_BYTES_MAX));
    // A cluster with no replicas at all is assumed to be intentional.
    let is_replicated = overview.servers().any(|node| node.role == NodeRole::Replica);
    let alone = overview
        .shards
        .iter()
        .filter(|shard| is_replicated && shard.nodes.len() == 1 && !shard.slots.is_empty());
    let add = ". Add one with 'balas cluster add-node --replica'";
    let problems = [
        warning(lagging, "replica", ["is far behind its master", "are far behind their masters"], ""),
        warning(
            alone.flat_map(|shard| &shard.nodes).filter(is_up),
            "master",
            ["has no replica", "have no replica"],
            add,
        ),
    ];
    problems.into_iter().flatten().collect()
}

fn warning<'a>(
    nodes: impl Iterator<Item = &'a NodeOverview>,
    role: &str,
    [one, several]: [&str; 2],
    remedy: &str,
) -> Option<HealthProblem> {
    let nodes = Vec::from_iter(nodes.map(|node| node.address.clone()));
    let text = match &nodes[..] {
        [] => return None,
        [only] => format!("{role} {only} {one}{remedy}"),
        _ => format!("{role}s {} {several}{remedy}", listed(&nodes)),
    };
    Some(Severity::Warning.problem(text).on(nodes))
}
