//! `balas check-move`: finds all nodes of a deployment and reports the features in use that the next server lacks.

mod costs;
mod defaults;
mod inspect;
mod keys;
mod replication;
mod rollback;
mod to_cluster;

use crate::args::CheckMoveArgs;
use client::printable;
use common::parallel::in_parallel;
use common::{Error, print_line};
use inspect::{Severity, inspect};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use survey::{DeploymentKind, DeploymentSurvey, Needs, NodeOverview, NodeRole, by_text};

pub use inspect::CompatibilityCallbacks;

pub(crate) fn run(args: &CheckMoveArgs, abilities: CompatibilityCallbacks) -> Result<(), Error> {
    let logins = args.login.load()?;
    let (mut nodes, mut findings, mut kinds) =
        (BTreeMap::<String, NodeOverview>::new(), Vec::new(), Vec::new());
    let mut seeds = vec![args.node.clone()];
    while let Some(seed) = seeds.pop() {
        let mut survey = DeploymentSurvey::read(&seed, &logins, Needs::OVERVIEW)?;
        let (shortages, (overview, doubt)) = (survey.compression_shortages()?, survey.into_overview());
        for (text, addresses) in shortages {
            let new = addresses.into_iter().filter(|address| !nodes.contains_key(address));
            findings.extend(new.map(|address| ((Severity::Note, text.clone()), address)));
        }
        let is_empty = overview.servers().next().is_none();
        let doubt = doubt.map(|problem| problem.text).or(is_empty.then(|| "it lists no servers".into()));
        findings.extend(doubt.map(|text| ((Severity::Unknown, text), seed.to_string())));
        kinds.push(overview.kind);
        let new = overview.nodes().filter(|node| !nodes.contains_key(&node.address));
        for (node, report) in in_parallel(new, |node| Ok((node, inspect(node, &logins, abilities, args))))? {
            // A monitored master may belong to a cluster. If so, check the rest of that cluster too.
            if overview.kind == DeploymentKind::Sentinel
                && node.role == NodeRole::Master
                && report.is_in_cluster
            {
                seeds.extend(node.target.clone());
            }
            if overview.kind == DeploymentKind::Standalone && report.has_sentinels {
                let text = "it is monitored by Sentinels: pass a Sentinel's address to check them and their other masters";
                findings.push(((Severity::Note, text.into()), node.address.clone()));
                kinds.push(DeploymentKind::Sentinel);
            }
            findings.extend(report.findings.into_iter().map(|finding| (finding, node.address.clone())));
            nodes.insert(node.address.clone(), node.clone());
        }
    }
    let worst = findings.iter().map(|((weight, _), _)| *weight).min();
    if args.json {
        print_json(&nodes, &findings, verdict(worst).is_ok());
        return verdict(worst);
    }
    print_nodes(&nodes);
    for ((weight, text), addresses) in by_text(findings) {
        print_line!("  {}: {}", weight.label(), printable(format!("{text} ({addresses})")));
    }
    verdict(worst)?;
    print_line!("Nothing blocks the move.");
    match args.to {
        Some(_) => print_line!("{}", rollback::NEXT_STEP),
        None => print_next_step(&kinds, args.to_cluster),
    }
    Ok(())
}

/// Prints the report as JSON. The format is stable: fields may be added, but never changed.
fn print_json(
    nodes: &BTreeMap<String, NodeOverview>,
    findings: &[((Severity, String), String)],
    can_move: bool,
) {
    let of = |wanted| {
        let found = findings.iter().filter(|((weight, _), _)| *weight == wanted);
        Vec::from_iter(found.map(|((_, text), address)| json!({"address": address, "text": text})))
    };
    let node =
        |node: &NodeOverview| json!({"address": node.address, "role": node.role, "version": node.version});
    let report = json!({
        "can_move": can_move,
        "nodes": Vec::from_iter(nodes.values().map(node)),
        "blockers": of(Severity::Blocker),
        "not_checked": of(Severity::Unknown),
        "notes": of(Severity::Note),
        "changed_defaults": of(Severity::ChangedDefault),
    });
    print_line!("{report}");
}

fn print_nodes(nodes: &BTreeMap<String, NodeOverview>) {
    let count = |role| nodes.values().filter(|node| node.role == role).count();
    let [masters, replicas, sentinels] = [NodeRole::Master, NodeRole::Replica, NodeRole::Sentinel].map(count);
    let versions: BTreeSet<&str> = nodes.values().filter_map(|node| node.version.as_deref()).collect();
    let versions = Vec::from_iter(versions).join(", ");
    print_line!("Masters: {masters}, replicas: {replicas}, Sentinels: {sentinels}. {versions}");
}

fn print_next_step(kinds: &[DeploymentKind], to_cluster: bool) {
    let section = match () {
        () if kinds.contains(&DeploymentKind::Cluster) => "Live: a cluster",
        () if to_cluster => "From one server to a cluster",
        () if kinds.contains(&DeploymentKind::Sentinel) => "Live: Sentinel",
        () => "Live: a single server",
    };
    print_line!("Next: take a backup, and follow \"{section}\" in docs/tasks/migrating.md.");
}

fn verdict(worst: Option<Severity>) -> Result<(), Error> {
    let obstacle = match worst {
        Some(Severity::Blocker) => {
            "the deployment cannot be migrated as it is. Resolve the blockers and check again. A command counts \
             as used until CONFIG RESETSTAT or a restart"
        }
        Some(Severity::Unknown) => {
            "the check is incomplete. Run it again when all nodes are reachable, as a user with permission to run these commands"
        }
        Some(Severity::Note | Severity::ChangedDefault) | None => return Ok(()),
    };
    Err(Error::Unhealthy(obstacle.into()))
}
