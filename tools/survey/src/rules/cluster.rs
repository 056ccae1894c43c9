//! Finds problems in the nodes' cluster views, and classifies all problems for `balas cluster check`.

use super::bus_links;
use crate::diagnosis::{ALL_REFUSE, Diagnosis};
use crate::layout::{DeploymentLayout, listed};
use crate::machines;
use crate::overview::{CheckVerdict, HealthProblem, Severity};
use crate::probe::SAME_POLL_MS;
use crate::sample::NodeSample;
use crate::target::PollTargetsByAddress;
use crate::{DeploymentSurvey, migrations, slots};
use client::topology::{SlotRange, TopologyView};
use std::collections::BTreeSet;

/// Returns a message for each problem that makes the cluster unhealthy.
pub fn problems(survey: &DeploymentSurvey) -> Vec<String> {
    texts(survey, |problem| problem.verdict != CheckVerdict::Passes)
}

/// Returns a message for each problem caused by nodes that are missing or disagree.
pub fn unsettled(survey: &DeploymentSurvey) -> Vec<String> {
    texts(survey, |problem| problem.verdict == CheckVerdict::Unsettled)
}

/// Returns a message for each problem that needs attention but does not make the cluster unhealthy.
pub fn warnings(survey: &DeploymentSurvey) -> Vec<String> {
    texts(survey, |problem| problem.verdict == CheckVerdict::Passes && problem.severity == Severity::Warning)
}

fn texts(survey: &DeploymentSurvey, is_wanted: fn(&HealthProblem) -> bool) -> Vec<String> {
    survey.problems().iter().filter(|problem| is_wanted(problem)).map(HealthProblem::with_all_nodes).collect()
}

/// Returns the lines that state the failover protection of the masters with slots.
pub fn protection(survey: &DeploymentSurvey) -> Vec<String> {
    super::protection::summary(&super::protection::masters(&survey.layout, &survey.targets))
}

/// Returns a warning about unauthenticated cluster bus links. Such links do not make a cluster unhealthy.
pub fn warning(survey: &DeploymentSurvey) -> Option<String> {
    let views = survey.view().members().filter_map(|node| survey.sample(node).ok()?.view.as_deref());
    bus_links::warning(views, &survey.view().nodes)
}

fn is_down(sample: &NodeSample) -> bool {
    sample.cluster.as_ref().is_some_and(|cluster| !cluster.is_cluster_ok())
}

fn uncovered_slots(view: &TopologyView) -> Vec<SlotRange> {
    SlotRange::join((0..).zip(view.owners()).filter(|(_, owner)| owner.is_none()).map(|(slot, _)| slot))
}

/// Returns the cluster-wide problems.
pub(super) fn summary(
    layout: &DeploymentLayout,
    targets: &PollTargetsByAddress,
    diagnosis: &Diagnosis,
) -> Vec<HealthProblem> {
    let (shown, view) = (&layout.view, &layout.view.view);
    let samples = || layout.members().filter_map(|member| Some((member, member.sample(targets)?)));
    let uncovered = uncovered_slots(view);
    let is_all_down = layout.is_down_for_most(targets);
    let [mut down, mut joining, mut disagreeing, mut movers] = [const { Vec::new() }; 4];
    let mut open_slots = BTreeSet::new();
    for (member, sample) in samples() {
        let address = || member.address.to_string();
        let Some((node, own)) = view.by_id(&member.id).zip(sample.view.as_ref()) else { continue };
        // The view of a node that is out of service is outdated as a result.
        if member.has_failed || diagnosis.explains(&member.id) {
            continue;
        }
        // Report a master without slots as still joining rather than down, because no client is redirected to it.
        if is_down(sample) && !is_all_down && node.is_master() && node.slots.is_empty() {
            joining.push(address());
            continue;
        }
        let is_explained = diagnosis.has_lost_shard || !uncovered.is_empty() || sample.info.is_loading();
        down.extend((is_down(sample) && !is_explained).then(address));
        // Nodes' views are cached, so an old one can differ merely because of its age. Report a disagreement only
        // between views fetched at about the same time.
        let is_comparable = own.at_ms.abs_diff(shown.at_ms) <= layout.view_pause_ms() + SAME_POLL_MS;
        disagreeing.extend((own.signature != shown.signature && is_comparable).then(address));
        let open = own.view.myself().map_or(&[][..], |myself| &myself.open_slots);
        open_slots.extend(open.iter().map(|open| open.slot));
        movers.extend((!open.is_empty()).then(address));
    }
    let mut problems = Vec::new();
    if !uncovered.is_empty() {
        let effect = if is_all_down { ALL_REFUSE } else { "" };
        problems.push(
            Severity::Critical
                .problem(format!("{} no owner{effect}", slots::subject(&uncovered, ["has", "have"]))),
        );
    }
    problems.extend(
        migrations::problems(layout, targets).into_iter().map(|text| Severity::Critical.problem(text)),
    );
    let moved = slots::subject(&SlotRange::join(open_slots), ["is", "are"]);
    for (severity, text, nodes) in [
        (Severity::Critical, "the cluster is down for", down),
        (Severity::Warning, "the cluster is not yet fully known to", joining),
        (Severity::Warning, "nodes, roles or slots look different to", disagreeing),
        (Severity::Warning, &format!("{moved} being moved, or left open by a move, on"), movers),
    ] {
        if !nodes.is_empty() {
            problems.push(severity.problem(format!("{text} {}", listed(&nodes))).on(nodes));
        }
    }
    let views = samples().filter_map(|(_, sample)| sample.view.as_deref());
    let note = bus_links::warning(views, &view.nodes).map(|text| Severity::Note.problem(text));
    let risks = machines::warnings(view).into_iter().map(|text| Severity::Warning.problem(text));
    let risks = risks.map(|problem| problem.with(CheckVerdict::Passes));
    problems
        .into_iter()
        .map(|problem| problem.with(CheckVerdict::Unsettled))
        .chain(risks)
        .chain(note)
        .collect()
}
