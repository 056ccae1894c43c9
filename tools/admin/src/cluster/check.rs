//! `check`: reports whether all slots are covered, all nodes agree, and clients are served.

use super::report::ClusterReport;
use crate::args::InspectArgs;
use client::topology::ClusterNode;
use client::{Address, ConnectConfig};
use common::clock::{POLL_MS, wait_until_solved};
use common::table::plural;
use common::{DeploymentCredentials, Error, InterruptCounter, print_line, problems, table};
use protocol::SLOT_COUNT;
use survey::rules::cluster as rules;
use survey::{DeploymentSurvey, Needs, RunningMigration, by_text};

pub(super) fn survey(seed: &Address, auth: &ConnectConfig) -> Result<DeploymentSurvey, Error> {
    DeploymentSurvey::read(seed, &DeploymentCredentials::same(auth), Needs::CLUSTER | Needs::HEALTH)
}

/// Polls all nodes of the cluster, twice if that is needed to compute error and eviction rates. Also polls again if
/// problems appear during a migration, because nodes briefly disagree when a migration finishes.
pub(super) fn survey_for_report(seed: &Address, auth: &ConnectConfig) -> Result<DeploymentSurvey, Error> {
    let mut survey = survey(seed, auth)?.with_rates()?;
    if !survey.migrations().is_empty() && !rules::unsettled(&survey).is_empty() {
        survey = survey.again()?;
    }
    Ok(survey)
}

/// Waits until the nodes form one cluster, agree on its configuration, and are all connected to each other. Does not
/// require them to accept writes.
pub(super) fn wait_healthy(
    addresses: &[Address],
    auth: &ConnectConfig,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<DeploymentSurvey, Error> {
    wait_until_solved("the cluster to be healthy", timeout_ms, POLL_MS, interrupt, || {
        healthy(addresses, auth)
    })
}

/// Returns the state of the cluster if it is healthy, or else its first problem.
fn healthy(addresses: &[Address], auth: &ConnectConfig) -> Result<DeploymentSurvey, String> {
    let survey = survey(&addresses[0], auth).map_err(|error| error.to_string())?;
    let have = survey.view().members().count();
    let want = addresses.len();
    if have < want {
        return Err(format!("{} knows {have} of {want} nodes", addresses[0]));
    }
    let connecting = survey.view().members().find_map(|node| {
        let other = survey.view_at(&node.address).ok()?.connecting()?;
        Some(format!("{} is still connecting to {}", node.address, other.address))
    });
    rules::unsettled(&survey).into_iter().next().or(connecting).map_or(Ok(survey), Err)
}

/// Describes the nodes that are missing from a restarted cluster. Waiting cannot resolve these problems.
pub(super) fn missing_nodes(addresses: &[Address], auth: &ConnectConfig) -> Result<Vec<String>, Error> {
    let surveys = addresses.iter().map(|address| survey(address, auth)).collect::<Result<Vec<_>, _>>()?;
    let size = |survey: &DeploymentSurvey| survey.view().members().count();
    let mut missing = Vec::new();
    let Some(largest) = surveys.iter().max_by_key(|survey| size(survey)) else { return Ok(missing) };
    for (address, survey) in addresses.iter().zip(&surveys) {
        if size(survey) == 1 && size(largest) > 1 {
            missing.push(format!("{address} does not know the cluster: its nodes.conf is gone"));
        }
    }
    let has_dir = |node: &ClusterNode| addresses.iter().any(|address| address.port == node.address.port);
    for node in largest.view().members().filter(|node| largest.sample(node).is_err() && !has_dir(node)) {
        missing.push(format!(
            "{} belongs to the cluster but has no directory here and is unreachable",
            node.address
        ));
    }
    // `noaddr` means that a node with a different ID has replied at this node's address, so the original node is gone.
    for node in largest.view().nodes.iter().filter(|node| node.is("noaddr") && node.slot_count() > 0) {
        missing.push(format!("the owner of slots {} is gone", node.slots_text()));
    }
    Ok(missing)
}

/// Prints the problems. Returns an error if there are any.
pub(super) fn report(problems: &[String]) -> Result<(), Error> {
    problems::report("the cluster", problems)
}

/// Prints the problems that do not make the cluster unhealthy.
pub(super) fn print_warnings(survey: &DeploymentSurvey) {
    for warning in rules::warnings(survey) {
        print_line!("  WARNING: {}", client::printable(warning));
    }
}

/// Prints a line for each running atomic migration.
pub(super) fn print_migrations(survey: &DeploymentSurvey) {
    for migration in survey.migrations() {
        let RunningMigration { source, target, slots, state, .. } = &migration;
        let mut parts = vec![state.clone()];
        parts.extend(migration.keys.map(|keys| match migration.keys_total {
            Some(total) => format!("{keys} of {}", plural(total, "key")),
            None => plural(keys, "key"),
        }));
        parts.extend(migration.keys_per_s.map(|speed| format!("{speed:.0} keys/s")));
        parts.extend(migration.bytes_per_s.map(|speed| format!("{}/s", table::bytes(speed as u64))));
        print_line!("Moving {} from {source} to {target}: {}", plural(slots, "slot"), parts.join(", "));
    }
}

pub(super) fn run(args: &InspectArgs) -> Result<(), Error> {
    let survey = survey_for_report(&args.seed.node, &args.seed.login.auth()?)?;
    let view = survey.view();
    let warning = rules::warning(&survey);
    if args.json {
        return ClusterReport::of(&survey, warning).print();
    }
    let nodes = view.members().count();
    let masters = view.members().filter(|node| node.is_master()).count();
    let replicas = nodes - masters;
    let covered = view.covered();
    print_line!(
        "{}: {}, {}; {covered} of {SLOT_COUNT} slots covered",
        plural(nodes, "node"),
        plural(masters, "master"),
        plural(replicas, "replica")
    );
    print_migrations(&survey);
    let result = report(&rules::problems(&survey));
    print_warnings(&survey);
    let samples = view.members().filter_map(|node| Some((survey.sample(node).ok()?, &node.address)));
    let notes = samples.flat_map(|(sample, address)| sample.notes.iter().map(move |note| (note, address)));
    by_text(notes.collect()).for_each(|(note, nodes)| print_line!("  note: {nodes}: {note}"));
    rules::protection(&survey).iter().for_each(|line| print_line!("{line}"));
    if result.is_ok() {
        print_line!("All nodes agree, the cluster is healthy.");
    }
    if let Some(warning) = warning {
        print_line!("{warning}");
    }
    result
}
