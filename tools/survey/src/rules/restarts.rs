//! Finds shards that are stuck waiting after a restart, and suggests the command that unblocks each one.

use crate::layout::sentinel::SentinelGroup;
use crate::overview::{HealthProblem, Severity};
use client::{Address, InfoReply};
use recovery::RestartWaitReason;
use std::collections::BTreeMap;

/// Returns the problems of the servers that Sentinels monitor.
pub fn of_sentinels(group: &SentinelGroup) -> Vec<HealthProblem> {
    let servers =
        group.servers.keys().filter(|address| !group.diagnosis.is_partitioned(&address.to_string()));
    let infos = servers.map(|address| (address, group.info(address)));
    of_nodes(infos.collect(), Some(group))
}

/// Like [`problems`], but leaves out the members of a group that replicate their own address. Such a member has lost
/// its directory and waits for its voter to join, so its data must not be recommended.
pub(super) fn of_nodes(
    mut nodes: BTreeMap<&Address, Option<&InfoReply>>,
    sentinels: Option<&SentinelGroup>,
) -> Vec<HealthProblem> {
    if sentinels.is_some_and(SentinelGroup::has_voters) {
        nodes.retain(|address, info| info.and_then(InfoReply::master).as_ref() != Some(*address));
    }
    problems(&nodes, sentinels.map(|group| &group.seed))
}

/// Reports nodes that are waiting after a restart. `nodes` maps each address to its INFO, or to `None` if the node is
/// unreachable. `sentinel` is any Sentinel that monitors the nodes.
fn problems(
    nodes: &BTreeMap<&Address, Option<&InfoReply>>,
    sentinel: Option<&Address>,
) -> Vec<HealthProblem> {
    let problem = |(address, info): (&&Address, &Option<&InfoReply>)| {
        let info = (*info)?;
        let command = match sentinel {
            Some(sentinel) => format!("balas sentinel recover {sentinel} --data-from {address}"),
            None if info.is_in_cluster() => format!("balas cluster recover {address} --data-from {address}"),
            None => format!("balas cli -h {} -p {} replicaof no one", address.host, address.port),
        };
        let text = match RestartWaitReason::parse(info.text(RestartWaitReason::FIELD)) {
            // The node is waiting for masters that are down, which the diagnosis already reports.
            Some(RestartWaitReason::Masters) => return None,
            Some(RestartWaitReason::DuplicateId) => duplicate_id(address),
            Some(wait) => format!(
                "writes are rejected on {address}: it {}. To serve with its data now, run: {command}",
                wait.cause()
            ),
            None => format!(
                "{address} {}. To use its data for the whole shard, run: {command}",
                stuck_replica(address, info, nodes)?
            ),
        };
        let is_outage = !info.refuses_master();
        Some(
            if is_outage { Severity::Critical } else { Severity::Warning }
                .problem(text)
                .on(vec![address.to_string()]),
        )
    };
    nodes.iter().filter_map(problem).collect()
}

/// Returns the message for a node that has the same ID as another node.
pub(super) fn duplicate_id(address: &Address) -> String {
    let cause = RestartWaitReason::DuplicateId.cause();
    format!("{address} {cause}. Start it without nodes.conf, or stop the original and restart it")
}

/// Returns the reason why a replica can neither sync from its master nor take over, or `None` if it is not stuck.
fn stuck_replica(
    address: &Address,
    info: &InfoReply,
    nodes: &BTreeMap<&Address, Option<&InfoReply>>,
) -> Option<String> {
    let master = info.master().filter(|_| !info.is_linked())?;
    let master_of = |node: &Address| nodes.get(node).copied().flatten()?.master();
    if std::iter::successors(Some(master.clone()), master_of).take(nodes.len()).any(|other| other == *address)
    {
        return Some(format!(
            "replicates {master}, which gets its data from {address} in turn, so the shard has no master"
        ));
    }
    if info.refuses_master() && info.is_in_cluster() {
        return Some(format!("keeps its data because its master {master} does not have it"));
    }
    let is_absent = |node: &Address| nodes.get(node).is_some_and(Option::is_none);
    // Outside cluster mode, the replica is not stuck if another master is up: Sentinel may simply not have reconfigured
    // it yet.
    let has_master = !info.is_in_cluster() && nodes.values().flatten().any(|other| other.is_master());
    (is_absent(&master) && !has_master && info.text("master_link_down_since_seconds") == "-1")
        .then(|| format!("has restarted and is waiting for its master {master}, which may have newer data"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the problems of the nodes `a:1`, `a:2` and so on. One without fields does not answer.
    fn texts(fields: &[&str], sentinel: Option<&Address>) -> Vec<String> {
        let addresses = Vec::from_iter((1..=fields.len() as u16).map(|port| Address::new("a", port)));
        let infos = Vec::from_iter(
            fields.iter().map(|text| (!text.is_empty()).then(|| InfoReply::parse(&text.replace(' ', "\n")))),
        );
        let nodes = addresses.iter().zip(infos.iter().map(Option::as_ref)).collect();
        problems(&nodes, sentinel).into_iter().map(|problem| problem.text).collect()
    }

    fn replica_of(port: u16) -> String {
        format!(
            "cluster_enabled:1 role:slave master_host:a master_port:{port} master_link_status:down master_link_down_since_seconds:-1"
        )
    }

    #[test]
    fn each_wait_names_the_command_that_ends_it() {
        let sentinel = Address::new("s", 9);
        for (fields, sentinel, command) in [
            (
                vec!["role:master restart_wait:successor"],
                Some(&sentinel),
                "balas sentinel recover s:9 --data-from a:1",
            ),
            (vec!["role:master restart_wait:sentinels"], None, "balas cli -h a -p 1 replicaof no one"),
            (
                vec!["cluster_enabled:1 restart_wait:former-master"],
                None,
                "balas cluster recover a:1 --data-from a:1",
            ),
            (vec![&replica_of(2), &replica_of(1)], None, "balas cluster recover a:1 --data-from a:1"),
            (vec![&replica_of(2), ""], None, "balas cluster recover a:1 --data-from a:1"),
        ] {
            let found = texts(&fields, sentinel);
            assert!(found.first().is_some_and(|text| text.ends_with(command)), "{fields:?}: {found:?}");
        }
        assert_eq!(texts(&[&replica_of(2), "role:master"], None), [""; 0]);
    }
}
