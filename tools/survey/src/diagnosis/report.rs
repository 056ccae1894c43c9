//! Describes each incident: first its causes, then their consequences, then the remedies.

use super::causes::{Causes, Votes};
use super::incidents::Incident;
use super::network::Network;
use super::observation::{Contact, Fault, ObservedNode, ObservedShard};
use crate::overview::{CheckVerdict, DeploymentKind, HealthProblem, NodeRole, Severity};
use crate::slots;
use client::topology::SlotRange;
use common::table::listed;
use std::collections::{BTreeMap, BTreeSet};

/// The message suffix for unserved slots that take the whole cluster down, as they do unless
/// `cluster-require-full-coverage` is `no`.
pub(crate) const ALL_REFUSE: &str = ", so the whole cluster rejects commands (CLUSTERDOWN)";

impl Causes<'_> {
    pub(super) fn problems(&self) -> Vec<HealthProblem> {
        let mut is_cluster_down = self.seen.is_cluster_down;
        let describe = |incident: &Incident<'_>| {
            let takes_all_down = !incident.lost.is_empty() && std::mem::take(&mut is_cluster_down);
            self.describe(incident, takes_all_down)
        };
        self.incidents().iter().map(describe).collect()
    }

    fn describe(&self, incident: &Incident<'_>, takes_all_down: bool) -> HealthProblem {
        let mut by_fault = BTreeMap::<Fault, Vec<usize>>::new();
        for &node in &incident.nodes {
            by_fault
                .entry(self.faults[node].expect("an incident has only faulty nodes"))
                .or_default()
                .push(node);
        }
        let mut sentences = self.causes(&incident.nodes);
        sentences.extend(incident.missing_votes.map(|votes| self.missing_majority(incident, votes)));
        sentences.extend(self.outage(&incident.lost, takes_all_down));
        let waiting = incident.stuck.iter().filter(|shard| shard.is_waiting && !self.is_lost(shard));
        let waiting = Vec::from_iter(waiting.filter_map(|shard| shard.master).filter(|_| !takes_all_down));
        sentences.extend(self.about(&waiting, ["acknowledges no writes", "acknowledge no writes"]));
        let is_last =
            |shard: &&ObservedShard| self.is_left_alone(shard) && incident.nodes.contains(&shard.replicas[0]);
        let alone = Vec::from_iter(self.seen.shards.iter().filter(is_last));
        let rejects_writes = alone.iter().any(|shard| shard.needs_replicas);
        let masters = Vec::from_iter(alone.iter().filter_map(|shard| shard.master));
        let effect = if rejects_writes { ", and writes are rejected (NOREPLICAS)" } else { "" };
        let lack = self.about(&masters, ["has no replica", "have no replica"]);
        sentences.extend(lack.map(|text| format!("as a result, {text}{effect}")));
        sentences.extend(
            by_fault.iter().filter_map(|(fault, nodes)| self.remedy(*fault, nodes, !alone.is_empty())),
        );
        if incident.missing_votes.is_some() && by_fault.contains_key(&Fault::Silent) {
            sentences.push("if the silent nodes are running, they may be the larger side of a partition, and serve clients".to_owned());
        }
        sentences.extend(self.further_steps(incident));
        let hides_master = incident.missing_votes.is_some() && self.seen.is_group;
        let is_outage = !incident.lost.is_empty() || !waiting.is_empty() || hides_master || rejects_writes;
        let severity = if is_outage { Severity::Critical } else { Severity::Warning };
        // The leftover entry of a displaced node does no harm, unless the cluster misses the node.
        let is_leftover =
            |node: &usize| self.faults[*node] == Some(Fault::Displaced) && !self.is_missed(*node);
        let passes = !is_outage && incident.missing_votes.is_none() && incident.nodes.iter().all(is_leftover);
        let verdict = if passes { CheckVerdict::Passes } else { CheckVerdict::Unsettled };
        severity.problem(paragraph(sentences)).on(self.addresses(&incident.nodes)).with(verdict)
    }

    fn addresses(&self, nodes: &[usize]) -> Vec<String> {
        nodes.iter().map(|node| self.seen.nodes[*node].address.clone()).collect()
    }

    pub(super) fn names(&self, nodes: &[usize]) -> String {
        // CLUSTER NODES has no address for a displaced node.
        let name = |node: &ObservedNode| {
            if node.address.ends_with(":0") { node.ids[0].clone() } else { node.address.clone() }
        };
        listed(&Vec::from_iter(nodes.iter().map(|node| name(&self.seen.nodes[*node]))))
    }

    fn role(&self, at: usize) -> &'static str {
        let node = &self.seen.nodes[at];
        match node.role {
            _ if self.seen.kind == DeploymentKind::Unknown => "node",
            NodeRole::Sentinel if self.seen.is_group => "voter",
            NodeRole::Sentinel => "Sentinel",
            // A group that has not formed has no roles.
            _ if self.seen.is_group && self.seen.shards.iter().all(|shard| shard.master.is_none()) => {
                "member"
            }
            NodeRole::Master => "master",
            NodeRole::Replica if node.is_former_master && self.is_disabled(at) => "former master",
            NodeRole::Replica => "replica",
        }
    }

    /// Returns a sentence about nodes with the same role, or `None` if there are none.
    fn about(&self, nodes: &[usize], [one, several]: [&str; 2]) -> Option<String> {
        let (role, names) = (self.role(*nodes.first()?), self.names(nodes));
        Some(if nodes.len() == 1 {
            format!("{role} {names} {one}")
        } else {
            format!("{role}s {names} {several}")
        })
    }

    /// Returns a sentence for each combination of a role and a fault.
    fn causes(&self, nodes: &[usize]) -> Vec<String> {
        let mut alike = BTreeMap::<_, Vec<usize>>::new();
        for (&node, fault) in nodes.iter().filter_map(|node| Some((node, self.faults[*node]?))) {
            alike.entry((self.seen.nodes[node].role as u8, self.role(node), fault)).or_default().push(node);
        }
        let sentence = |((.., fault), nodes): ((u8, &str, Fault), Vec<usize>)| {
            let reasons =
                BTreeSet::from_iter(nodes.iter().map(|node| self.seen.nodes[*node].reason.as_ref()));
            let has_reason = reasons.len() == 1
                && !matches!(fault, Fault::Partitioned | Fault::Displaced | Fault::Unlisted);
            let reason = reasons.into_iter().flatten().next().filter(|_| has_reason);
            Some(
                self.about(&nodes, predicate(fault))?
                    + &reason.map(|text| format!(" ({text})")).unwrap_or_default(),
            )
        };
        alike.into_iter().filter_map(sentence).collect()
    }

    fn missing_majority(&self, incident: &Incident<'_>, Votes { available, needed, .. }: Votes) -> String {
        let Some(electorate) = incident.stuck.last().and_then(|shard| shard.electorate.as_ref()) else {
            return format!(
                "the Sentinels have no quorum: a failover needs {needed}, but {available} can reach the servers"
            );
        };
        let (voters, effect) = match self.seen.kind {
            DeploymentKind::Cluster => ("masters", "no replica can be elected"),
            _ if self.seen.is_group => ("members", "no voter names a master to clients"),
            _ => ("Sentinels", "no failover is possible"),
        };
        format!(
            "with {available} of {} {voters} left to vote, and {needed} needed, {effect}",
            electorate.voters.len()
        )
    }

    /// Describes what the loss of these shards' masters means for clients.
    fn outage(&self, lost: &[&ObservedShard], takes_all_down: bool) -> Option<String> {
        let shard = lost.first()?;
        if !shard.slots.is_empty() {
            let mut unserved =
                Vec::from_iter(lost.iter().flat_map(|shard| &shard.slots).flat_map(|range| range.slots()));
            unserved.sort_unstable();
            let effect = if takes_all_down { ALL_REFUSE } else { "" };
            return Some(format!("no node serves {}{effect}", slots::named(&SlotRange::join(unserved))));
        }
        if self.seen.kind == DeploymentKind::Standalone && self.partitioned.contains(&shard.master?) {
            return Some("a replica may have taken over, which a Sentinel's page shows".to_owned());
        }
        shard
            .replicas
            .iter()
            .any(|replica| !self.is_gone(*replica))
            .then(|| "no replica has taken over".to_owned())
    }

    /// Reports broken links between working nodes. The node with the most is named first, so one with a fault of its own
    /// gives one problem.
    pub(super) fn broken_links(&self) -> Vec<HealthProblem> {
        let nodes = &self.seen.nodes;
        let network = Network { nodes, voters: &self.voters };
        // A Sentinel without a connection can neither vote nor promote, even before its timeout.
        let is_strict = self.seen.kind == DeploymentKind::Sentinel;
        let is_working = |node: usize| {
            nodes[node].answers() && !self.is_disabled(node) && !self.partitioned.contains(&node)
        };
        let mut peers = BTreeMap::<usize, BTreeSet<usize>>::new();
        for (a, node) in nodes.iter().enumerate().filter(|(a, _)| is_working(*a)) {
            for (&b, &contact) in
                node.contacts.iter().filter(|(b, contact)| **contact != Contact::Reached && is_working(**b))
            {
                if network.is_broken(a, b) || is_strict && contact == Contact::Connecting {
                    peers.entry(a).or_default().insert(b);
                    peers.entry(b).or_default().insert(a);
                }
            }
        }
        let mut problems = Vec::new();
        while let Some((&node, others)) = peers.iter().rev().max_by_key(|(_, others)| others.len()) {
            let others = Vec::from_iter(others.iter().copied());
            let cause = format!(
                "{} {} has no contact with {}",
                self.role(node),
                nodes[node].address,
                self.names(&others)
            );
            let is_certain = others.iter().any(|other| network.is_broken(node, *other));
            let remedy =
                format!("{}{}", if is_certain { "" } else { "if this lasts, " }, self.check_network());
            let problem = Severity::Warning.problem(paragraph(vec![cause, remedy]));
            problems.push(
                problem.on(self.addresses(&[&[node], &others[..]].concat())).with(CheckVerdict::Unsettled),
            );
            peers.retain(|other, links| {
                links.remove(&node);
                *other != node && !links.is_empty()
            });
        }
        problems
    }
}

/// Describes a fault, in singular and plural forms.
fn predicate(fault: Fault) -> [&'static str; 2] {
    match fault {
        Fault::Partitioned => [
            "is partitioned: it is running, but cannot reach the other nodes",
            "are partitioned: they are running, but cannot reach the other nodes",
        ],
        Fault::Busy => ["is busy", "are busy"],
        Fault::Loading => ["is loading its data", "are loading their data"],
        Fault::Returning => {
            ["responds, but is still marked as failed", "respond, but are still marked as failed"]
        }
        Fault::Silent => ["does not answer", "do not answer"],
        Fault::Stopped => ["is down", "are down"],
        Fault::Displaced => {
            ["is gone, and another node has its address", "are gone, and other nodes have their addresses"]
        }
        Fault::Unlisted => ["is not connected to its master", "are not connected to their master"],
        Fault::DiskFailed => [
            "cannot write to its disk, so it rejects writes, and the Sentinels regard it as down",
            "cannot write to their disks, so they reject writes, and the Sentinels regard them as down",
        ],
        Fault::RejectsPings => [
            "answers the Sentinels with errors, so they regard it as down",
            "answer the Sentinels with errors, so they regard them as down",
        ],
        Fault::Hidden => ["cannot be reached from here, but the other nodes see no failure"; 2],
        Fault::Refused => ["cannot be queried"; 2],
        Fault::Syncing => ["is receiving a full sync", "are receiving a full sync"],
        Fault::Unlinked => ["has no link to its master", "have no link to their masters"],
    }
}

/// Joins sentences that each begin with a word. Like every problem, the result starts in lowercase and has no final period.
fn paragraph(mut sentences: Vec<String>) -> String {
    for initial in sentences.iter_mut().skip(1).filter_map(|sentence| sentence.get_mut(..1)) {
        initial.make_ascii_uppercase();
    }
    sentences.join(". ")
}
