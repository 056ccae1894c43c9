//! The problems of a cluster. `balas cluster check` lists each finding, and an overview has one sentence for each kind.

use super::{bus_links, in_sync};
use crate::survey::layout::{Layout, listed};
use crate::survey::overview::{Problem, Severity};
use crate::survey::probe::{SAME_POLL_MS, Sample};
use crate::survey::target::Targets;
use crate::survey::{Survey, migrations};
use client::topology::{OpenSlot, View};
use protocol::SLOT_COUNT;
use std::collections::BTreeSet;

/// A problem in the replies of one node.
enum Finding<'a> {
    /// `cluster_state`, if it is not `ok`.
    State(&'a str),
    OtherView,
    OpenSlot(&'a OpenSlot),
    NoMasterLink,
}

/// Compares the sample of a node with the view of the layout.
fn findings<'a>(sample: &'a Sample, layout: &Layout) -> Vec<Finding<'a>> {
    let (mut findings, shown) = (Vec::new(), &layout.view);
    let Some(own) = &sample.view else { return findings };
    let state = sample.cluster.as_ref().map(|cluster| cluster.text("cluster_state"));
    findings.extend(state.filter(|state| *state != "ok").map(Finding::State));
    // Views of different times are compared when the next poll has renewed them.
    if own.signature != shown.signature
        && own.at_ms.abs_diff(shown.at_ms) <= layout.view_pause_ms() + SAME_POLL_MS
    {
        findings.push(Finding::OtherView);
    }
    let Some(myself) = own.view.myself() else { return findings };
    findings.extend(myself.open_slots.iter().map(Finding::OpenSlot));
    if !myself.is_master() && sample.info.text("master_link_status") != "up" {
        findings.push(Finding::NoMasterLink);
    }
    findings
}

fn uncovered_slots(view: &View) -> Option<String> {
    let uncovered = SLOT_COUNT - view.covered();
    (uncovered > 0).then(|| format!("{uncovered} of {SLOT_COUNT} slots have no owner"))
}

/// Returns a sentence for each finding. There are none if the cluster is healthy.
pub fn problems(survey: &Survey) -> Vec<String> {
    let (mut problems, view) = (Vec::new(), survey.view());
    for node in view.members() {
        let describe = |finding| match finding {
            Finding::State(state) => format!("says the state is {state}"),
            Finding::OtherView => "has another view of nodes, roles or slots than the node asked".to_owned(),
            Finding::OpenSlot(slot) => format!("has a slot left open by a move: {slot}"),
            Finding::NoMasterLink => "has no link to its master".to_owned(),
        };
        match survey.sample(node) {
            Ok(sample) => {
                let texts = findings(sample, &survey.layout).into_iter().map(describe);
                problems.extend(texts.map(|text| format!("{} {text}", node.address)));
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    let seed = view.myself().map_or("the node asked".into(), |node| node.address.to_string());
    for node in view.nodes.iter().filter(|node| node.is_suspected()) {
        let state = if node.is("fail") { "has failed" } else { "may have failed" };
        problems.push(format!("{} {state}, says {seed}", node.address));
    }
    problems.extend(uncovered_slots(view));
    problems.extend(migrations::problems(&survey.layout, &survey.targets));
    problems.extend(in_sync::Findings::of(&survey.layout, &survey.targets).problems());
    problems
}

/// Returns a sentence for each reason why a synchronous shard can lose writes or waits. They do not make a cluster
/// unhealthy.
pub fn in_sync_warnings(survey: &Survey) -> Vec<String> {
    in_sync::Findings::of(&survey.layout, &survey.targets).warnings
}

/// Returns a sentence about links of the bus without authentication. They do not make a cluster unhealthy.
pub fn warning(survey: &Survey) -> Option<String> {
    let views = survey.view().members().filter_map(|node| survey.sample(node).ok()?.view.as_deref());
    bus_links::warning(views, &survey.view().nodes)
}

/// Returns the problems for an overview, without those that the state of a node shows.
pub fn summary(layout: &Layout, targets: &Targets) -> Vec<Problem> {
    let view = &layout.view.view;
    let samples = || layout.members().filter_map(|member| Some((member, member.sample(targets)?)));
    let [mut down, mut suspects, mut disagreeing, mut movers] = [const { Vec::new() }; 4];
    let mut open_slots = BTreeSet::new();
    for (member, sample) in samples() {
        let address = || member.address.to_string();
        suspects.extend(view.by_id(&member.id).is_some_and(|node| node.is("fail?")).then(address));
        for finding in findings(sample, layout) {
            match finding {
                Finding::State(_) => down.push(address()),
                Finding::OtherView => disagreeing.push(address()),
                Finding::OpenSlot(open) => {
                    open_slots.insert(open.slot);
                    movers.push(address());
                }
                Finding::NoMasterLink => {}
            }
        }
    }
    movers.dedup();
    let moved = match open_slots.first() {
        Some(slot) if open_slots.len() == 1 => format!("slot {slot} is"),
        _ => format!("{} slots are", open_slots.len()),
    };
    let mut problems = Vec::from_iter(uncovered_slots(view).map(|text| Severity::Critical.problem(text)));
    problems.extend(
        migrations::problems(layout, targets).into_iter().map(|text| Severity::Critical.problem(text)),
    );
    for (severity, text, nodes) in [
        (Severity::Critical, "the cluster is down for", down),
        (Severity::Warning, "other nodes cannot reach", suspects),
        (Severity::Warning, "nodes, roles or slots look different to", disagreeing),
        (Severity::Warning, &format!("{moved} being moved, or left open by a move, on"), movers),
    ] {
        problems.extend((!nodes.is_empty()).then(|| severity.problem(format!("{text} {}", listed(&nodes)))));
    }
    let views = samples().filter_map(|(_, sample)| sample.view.as_deref());
    problems.extend(bus_links::warning(views, &view.nodes).map(|text| Severity::Note.problem(text)));
    problems
}
