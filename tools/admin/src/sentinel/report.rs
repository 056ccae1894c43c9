//! The Sentinel report printed by `--json`. Programs parse it, so fields may be added but never changed.

use super::check::SUBJECT;
use client::{Address, InfoReply};
use common::{Error, output, problems, table};
use serde_json::{Value, json};
use survey::sentinel::{MonitoredMasterView, address_of, is_down};
use survey::{FailoverProtection, SentinelGroup};

/// Prints the report on one line. Returns an error if there are problems.
pub(super) fn print(
    group: &SentinelGroup,
    problems: &[String],
    warnings: &[String],
    notes: &[String],
) -> Result<(), Error> {
    let masters = group.first.views.iter().map(|view| {
        let Address { host, port } = view.master_address();
        json!({
            "name": view.name(),
            "host": host,
            "port": port,
            "quorum": view.quorum(),
            "group": view.group().is_some(),
            "protection": group.info(&view.master_address()).and_then(FailoverProtection::of),
            "nodes": nodes(view, group),
        })
    });
    let report = json!({
        "healthy": problems.is_empty(),
        "masters": Vec::from_iter(masters),
        "problems": problems,
        "warnings": warnings,
        "notes": notes,
    });
    output::print_json(report);
    problems::verdict(SUBJECT, problems)
}

fn nodes(view: &MonitoredMasterView, group: &SentinelGroup) -> Vec<Value> {
    let node = |address: &Address, role: &str, entry: Option<&InfoReply>| {
        let lag_bytes = || table::lag_bytes(group.info(address)?, group.info(&view.master_address())?);
        json!({
            "host": address.host,
            "port": address.port,
            "role": role,
            "down": entry.is_some_and(is_down),
            "flags": Vec::from_iter(entry.map_or(role, |entry| entry.text("flags")).split(',')),
            "priority": entry.and_then(|entry| entry.number("slave-priority")),
            "lag_bytes": lag_bytes().filter(|_| role == "replica"),
        })
    };
    let mut nodes = vec![node(&view.master_address(), "master", Some(&view.master))];
    nodes.extend(view.replicas.iter().map(|entry| node(&address_of(entry), "replica", Some(entry))));
    nodes.push(node(&group.seed, "sentinel", None));
    nodes.extend(view.sentinels.iter().map(|entry| node(&address_of(entry), "sentinel", Some(entry))));
    nodes
}
