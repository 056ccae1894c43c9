//! `status`: prints a table of the nodes with their role, slots, memory, keys, hit rate and replication lag.

use super::check;
use super::report::ClusterReport;
use crate::args::InspectArgs;
use client::topology::ClusterNode;
use client::{Address, InfoReply};
use common::table::{self, Align, Table};
use common::{Error, print_line};
use protocol::SLOT_COUNT;
use survey::{DeploymentSurvey, InSyncStatus, SyncReplicationInfo, rules};

pub(super) fn run(args: &InspectArgs) -> Result<(), Error> {
    let survey = check::survey_for_report(&args.seed.node, &args.seed.login.auth()?)?;
    if args.json {
        return ClusterReport::of(&survey, None).print();
    }
    print_line!("{}", nodes_table(&survey));
    let problems = rules::cluster::problems(&survey);
    let state = if problems.is_empty() { "ok" } else { "not healthy" };
    print_line!("State {state}, {} of {SLOT_COUNT} slots covered.", survey.view().covered());
    check::print_migrations(&survey);
    let result = check::report(&problems);
    check::print_warnings(&survey);
    result
}

/// Returns a table of the nodes: the masters in the order of their slots, each followed by its replicas.
pub(super) fn nodes_table(survey: &DeploymentSurvey) -> Table {
    let mut columns = vec![
        ("node", Align::Left),
        ("role", Align::Left),
        ("slots", Align::Left),
        ("memory", Align::Right),
        ("keys", Align::Right),
        ("hit rate", Align::Right),
        ("lag", Align::Right),
    ];
    let mut infos = survey.view().members().filter_map(|node| survey.info(node));
    if infos.any(|info| SyncReplicationInfo::of(info).is_used()) {
        columns.push(("replication", Align::Left));
    }
    let mut table = Table::new(&columns);
    let mut nodes: Vec<&ClusterNode> = survey.view().members().collect();
    nodes.sort_by_key(|node| {
        let master = survey.view().members().find(|other| Some(&other.id) == node.master.as_ref());
        let master = master.or_else(|| survey.successor_of(node)).unwrap_or(node);
        let first_slot = master.slots.first().map_or(u16::MAX, |range| range.first);
        (first_slot, &master.id, node.id != master.id, &node.address)
    });
    nodes.into_iter().for_each(|node| table.row(row(node, survey)));
    table
}

/// Returns the table for a standalone server.
pub(super) fn server_table(address: &Address, info: &InfoReply) -> Table {
    let mut table = Table::new(&[
        ("node", Align::Left),
        ("memory", Align::Right),
        ("keys", Align::Right),
        ("hit rate", Align::Right),
    ]);
    let memory = info.number("used_memory").map_or(String::new(), table::bytes);
    table.row(vec![address.to_string(), memory, info.keys().to_string(), hit_rate(info)]);
    table
}

fn row(node: &ClusterNode, survey: &DeploymentSurvey) -> Vec<String> {
    let master = survey.view().master_of(node);
    let role = match master {
        _ if let Some(successor) = survey.successor_of(node) => {
            format!("replica of {} once it returns", successor.address)
        }
        _ if node.is_master() => "master".to_owned(),
        Some(master) => format!("replica of {}", master.address),
        None if node.master.is_some() => "replica of an unknown node".to_owned(),
        None => "replica without a master".to_owned(),
    };
    let mut cells = vec![node.address.to_string(), role, node.slots_text()];
    if let Some(info) = survey.info(node) {
        let memory = info.number("used_memory").map_or(String::new(), table::bytes);
        cells.extend([memory, info.keys().to_string(), hit_rate(info)]);
        let lag = |_| table::lag(info, master.and_then(|master| survey.info(master)));
        cells.extend([
            node.master.as_ref().map_or(String::new(), lag),
            replication(&SyncReplicationInfo::of(info)),
        ]);
    } else {
        cells.push("no answer".to_owned());
    }
    cells
}

/// Formats the replication column, for example `auto` or `sync, member`.
fn replication(in_sync: &SyncReplicationInfo) -> String {
    match in_sync.status {
        InSyncStatus::Off => in_sync.mode.name().to_owned(),
        status => format!("{}, {}", in_sync.mode.name(), status.name()),
    }
}

/// Returns the percentage of hits among all key lookups since the node was started.
fn hit_rate(info: &InfoReply) -> String {
    let (Some(hits), Some(misses)) = (info.number("keyspace_hits"), info.number("keyspace_misses")) else {
        return String::new();
    };
    match hits + misses {
        0 => "-".to_owned(),
        reads => format!("{:.1} %", hits as f64 * 100.0 / reads as f64),
    }
}
