//! Rules that detect problems in the replies already collected from the nodes. The rules perform no IO.
//!
//! **Invariant:** each cause is reported as one problem, whose text includes its effects. A rule omits anything that
//! another rule explains.

mod slots;
mod bus_links;
mod group;
pub mod hellos;
pub mod in_sync;
pub mod protection;
mod redirects;
pub mod cluster;
mod outages;
pub(super) mod outsider;
pub mod restarts;
pub mod node;
pub(super) mod setup;
pub(super) mod compression;
pub mod refusals;
pub mod sentinel;

use super::layout::DeploymentLayout;
use super::layout::sentinel::SentinelGroup;
use super::overview::{DeploymentKind, DeploymentOverview, HealthProblem};
use super::target::PollTargetsByAddress;
use std::collections::BTreeSet;

/// Returns the problems of any deployment, the most severe first.
pub(super) fn problems(
    overview: &DeploymentOverview,
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    sentinels: Option<SentinelGroup>,
) -> Vec<HealthProblem> {
    let mut problems = outages::problems(overview, layout, targets);
    problems.extend(layout.doubt.clone());
    let lost = || overview.shards.iter().filter(|shard| outages::is_lost(shard, overview.kind));
    let has_lost_shard = lost().next().is_some();
    if !layout.view.view.nodes.is_empty() {
        problems.extend(cluster::summary(layout, targets, has_lost_shard));
        problems.extend(redirects::problems(layout, targets));
    }
    let infos =
        layout.members().map(|member| (&member.address, member.sample(targets).map(|sample| &sample.info)));
    problems.extend(restarts::of_nodes(infos.collect(), sentinels.as_ref()));
    problems.extend(sentinels.into_iter().flat_map(sentinel::summary));
    // Skip the replication rules if a failed master has taken the cluster down, because every shard could then be
    // reported as waiting.
    if !has_lost_shard || !cluster::is_down_for_most(layout, targets) {
        let is_lost = |word: &str| lost().flat_map(|shard| &shard.nodes).any(|node| node.address == word);
        let in_sync = in_sync::SyncReplicationFindings::of(layout, targets).summary();
        problems.extend(in_sync.filter(|problem| !problem.words().any(is_lost)));
        problems.extend(protection::problems(&protection::masters(layout, targets)));
    }
    let has_outage = problems.iter().any(HealthProblem::is_outage);
    let samples = || layout.members().filter_map(|member| Some((&member.address, member.sample(targets)?)));
    problems.extend(node::problems(samples(), has_outage));
    if overview.kind == DeploymentKind::Standalone {
        problems.extend(sentinel::missing_quorum(samples()));
    }
    problems.extend(setup::problems(layout, targets));

    let addresses: BTreeSet<&str> = overview.nodes().map(|node| node.address.as_str()).collect();
    for problem in problems.iter_mut().filter(|problem| problem.nodes.is_empty()) {
        let named: BTreeSet<&str> = problem.words().filter(|word| addresses.contains(word)).collect();
        problem.nodes = named.into_iter().map(str::to_owned).collect();
    }
    problems.sort_by_key(|problem| problem.severity);
    problems
}
