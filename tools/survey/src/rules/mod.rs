//! Rules that detect problems in the replies already collected from the nodes. The rules perform no IO.
//!
//! **Invariant:** each cause is reported as one problem, whose text includes its effects. The [`Diagnosis`] reports
//! the nodes that are out of service and the lack of a majority, so the rules omit the symptoms of these.

mod bus_links;
mod group;
pub mod hellos;
pub mod in_sync;
pub mod protection;
mod redirects;
pub mod cluster;
mod replicas;
pub(super) mod outsider;
pub mod restarts;
pub mod node;
pub(super) mod setup;
pub(super) mod compression;
pub mod refusals;
pub mod sentinel;

use super::diagnosis::Diagnosis;
use super::layout::DeploymentLayout;
use super::layout::sentinel::SentinelGroup;
use super::overview::{CheckVerdict, DeploymentOverview, HealthProblem, Severity};
use super::target::PollTargetsByAddress;
use std::collections::BTreeSet;

/// Returns the problems of any deployment, the most severe first.
pub(super) fn problems(
    overview: &DeploymentOverview,
    diagnosis: &Diagnosis,
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    sentinels: Option<SentinelGroup>,
) -> Vec<HealthProblem> {
    let mut problems = diagnosis.problems.clone();
    problems.extend(layout.doubt.clone());
    problems.extend(replicas::problems(overview));
    // Once the nodes have timed out, the diagnosis names the lockout as the cause of their partition.
    let lockout = layout.lockout(targets).filter(|_| !diagnosis.blames_network);
    problems.extend(
        lockout.map(|(nodes, text)| Severity::Warning.problem(text).on(nodes).with(CheckVerdict::Unsettled)),
    );
    if !layout.view.view.nodes.is_empty() {
        problems.extend(cluster::summary(layout, targets, diagnosis));
        problems.extend(redirects::problems(layout, targets));
    }
    let infos = layout.members().filter(|member| !diagnosis.is_partitioned(&member.id));
    let infos = infos.map(|member| (&member.address, member.sample(targets).map(|sample| &sample.info)));
    problems.extend(restarts::of_nodes(infos.collect(), sentinels.as_ref()));
    problems.extend(sentinels.into_iter().flat_map(sentinel::summary));
    // Skip the replication rules if a failed master has taken the cluster down, because every shard could then be
    // reported as waiting.
    if !diagnosis.has_lost_shard || !layout.is_down_for_most(targets) {
        let in_sync = in_sync::SyncReplicationFindings::of(layout, targets).summary();
        let found = in_sync.chain(protection::problems(&protection::masters(layout, targets)));
        problems.extend(found.filter(|problem| !diagnosis.has_as_symptom(problem)));
    }
    let has_outage = problems.iter().any(HealthProblem::is_outage);
    let samples = layout.members().filter_map(|member| Some((&member.address, member.sample(targets)?)));
    problems.extend(node::problems(samples, has_outage, diagnosis));
    problems.extend(setup::problems(layout, targets));

    let addresses: BTreeSet<&str> = overview.nodes().map(|node| node.address.as_str()).collect();
    for problem in problems.iter_mut().filter(|problem| problem.nodes.is_empty()) {
        let named: BTreeSet<&str> = problem.words().filter(|word| addresses.contains(word)).collect();
        problem.nodes = named.into_iter().map(str::to_owned).collect();
    }
    problems.sort_by_key(|problem| problem.severity);
    problems
}
