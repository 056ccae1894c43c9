//! `check`: queries all Sentinels and servers, and reports problems that could prevent a failover or that cause clients
//! to be rejected.

use super::report;
use client::Address;
use common::table::plural;
use common::{DeploymentCredentials, Error, print_line, problems};
use survey::rules::hellos::ForgedHelloFindings;
use survey::rules::refusals::RejectedCommandFindings;
use survey::rules::sentinel::SentinelFindings;
use survey::rules::{node, protection};
use survey::{DeploymentSurvey, Needs, SentinelGroup, Severity};

/// The phrase that the summary line uses for the Sentinels and their servers.
pub(super) const SUBJECT: &str = "the deployment";

const NEEDS: Needs = Needs::FAILOVER.union(Needs::HEALTH);

pub(super) fn survey(seed: &Address, logins: &DeploymentCredentials) -> Result<SentinelGroup, Error> {
    DeploymentSurvey::read(seed, logins, NEEDS)?.into_sentinels()
}

pub(super) fn run(seed: &Address, logins: &DeploymentCredentials, is_json: bool) -> Result<(), Error> {
    let survey = DeploymentSurvey::read(seed, logins, NEEDS)?.with_rates()?;
    let (warnings, group) = (survey.setup_problems(), survey.into_sentinels()?);
    let mut warnings = Vec::from_iter(warnings.iter().map(|warning| warning.with_all_nodes()));
    let RejectedCommandFindings { of_handover, doubts, .. } = RejectedCommandFindings::of(&group);
    let can_coordinate = group.answers().any(|(_, answer)| answer.abilities.can_coordinate);
    let is_verified = doubts.is_empty();
    warnings.extend(of_handover.into_iter().filter(|_| can_coordinate).chain(doubts));
    let mut findings = SentinelFindings::of(&group);
    warnings.append(&mut findings.warnings);
    let hellos = ForgedHelloFindings::of(&group);
    warnings.extend(hellos.warnings);
    findings.notes.extend(hellos.notes);
    for problem in node::of_sentinels(&group) {
        let list =
            if problem.severity == Severity::Critical { &mut findings.problems } else { &mut findings.notes };
        list.push(problem.with_all_nodes());
    }
    if is_json {
        return report::print(&group, &findings.problems, &warnings, &findings.notes);
    }
    for view in group.first.views.iter().filter(|view| !view.is_joining()) {
        print_line!(
            "{}: master {}, {}, {}, quorum {}",
            view.name(),
            view.master_address(),
            plural(view.replicas.len(), "replica"),
            plural(view.sentinel_count(), if group.has_voters() { "voter" } else { "Sentinel" }),
            view.quorum()
        );
    }
    let result = problems::report(SUBJECT, &findings.problems);
    warnings.iter().for_each(|warning| print_line!("  WARNING: {warning}"));
    for note in &findings.notes {
        print_line!("  note: {note}");
    }
    for line in protection::summary(&protection::monitored_masters(&group)) {
        print_line!("{line}");
    }
    if result.is_ok() && is_verified {
        print_line!("All Sentinels agree, and a failover is possible.");
    } else if result.is_ok() {
        print_line!("All Sentinels agree, but some failover commands could not be verified.");
    }
    result
}
