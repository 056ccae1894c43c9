//! Detects when the seed (the first node queried) is not a member of the cluster. Its view would make the other nodes
//! look faulty, so this problem is reported instead of all others.

use crate::DeploymentSurvey;
use crate::overview::{CheckVerdict, HealthProblem, Severity};
use client::topology::{ClusterNode, TopologyView};
use recovery::RestartWaitReason;

pub(crate) fn problem(survey: &DeploymentSurvey) -> Option<HealthProblem> {
    let view = survey.view();
    let myself = view.myself()?;
    let address = &myself.address;
    let wait =
        survey.info(myself).and_then(|info| RestartWaitReason::parse(info.text(RestartWaitReason::FIELD)));
    let others = view.members().filter(|node| node.id != myself.id);
    let views = Vec::from_iter(others.filter_map(|node| Some((node, view_of_member(survey, node)?))));
    let text = if wait == Some(RestartWaitReason::DuplicateId) {
        super::restarts::duplicate_id(address)
    } else if view.nodes.len() == 1 && view.covered() == 0 {
        format!(
            "{address} is new, or was removed from its cluster: it knows no other nodes, and slots 0-16383 have no owner"
        )
    } else if views.iter().all(|(_, other)| other.by_id(&myself.id).is_none()) {
        format!(
            "the other nodes do not know {address}: it was removed, or has not joined yet. To check the cluster, ask {}",
            views.first()?.0.address
        )
    } else {
        return None;
    };
    Some(Severity::Critical.problem(text).on(vec![address.to_string()]).with(CheckVerdict::Unsettled))
}

/// Returns `node`'s own view of the cluster, or `None` if the node is unreachable, was reset, or was replaced by
/// another node at its address.
fn view_of_member<'a>(survey: &'a DeploymentSurvey, node: &ClusterNode) -> Option<&'a TopologyView> {
    let view = survey.view_at(&node.address).ok()?;
    (view.myself()?.id == node.id && view.covered() > 0).then_some(view)
}
