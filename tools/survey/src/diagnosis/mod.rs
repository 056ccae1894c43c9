//! Explains an incident, in any kind of deployment, without IO.
//!
//! ```text
//!  observation ──▶ network ──▶ causes ──▶ incidents ──▶ report, remedies
//!
//!  what each       who is      one fault  faults with   one problem for each
//!  node says       partitioned per node,  a common      incident
//!                              the votes  consequence
//! ```
//!
//! **Invariant:** a remedy that can lose writes comes last, and is left out if repairing the nodes that are still
//! running ends the outage.

pub(crate) mod observation;
mod network;
mod causes;
mod incidents;
mod remedies;
mod report;
#[cfg(test)]
mod tests;

use crate::overview::HealthProblem;
use causes::{Causes, Votes};
use client::Address;
use client::topology::TopologyView;
use network::Network;
use observation::{Contact, Observation, ObservedNode, ObservedShard};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use observation::Fault;
pub(crate) use report::ALL_REFUSE;

/// The causes that one poll has found.
#[derive(Clone, Default)]
pub struct Diagnosis {
    /// One problem for each incident.
    pub problems: Vec<HealthProblem>,
    /// The faults by node ID.
    faults: BTreeMap<String, Fault>,
    /// The nodes that are out of service and their replicas, by address.
    affected: BTreeMap<String, Option<Fault>>,
    /// The addresses of the masters that reject writes because all their replicas are out of service.
    pub(crate) starved: BTreeSet<String>,
    /// Whether a problem is about running nodes that cannot reach each other.
    pub(crate) blames_network: bool,
    /// For each shard, whether a planned failover can succeed.
    can_fail_over: Vec<bool>,
    /// Whether failed or partitioned voters prevent a failover.
    pub(crate) lacks_majority: bool,
    /// Whether a master that holds data is out of service.
    pub(crate) has_lost_shard: bool,
}

impl Diagnosis {
    pub(crate) fn of(seen: &Observation) -> Diagnosis {
        let causes = Causes::of(seen);
        let faults = seen.nodes.iter().zip(&causes.faults);
        let faults = faults.flat_map(|(node, fault)| node.ids.iter().cloned().zip(fault.iter().cycle()));
        let can_fail_over = |(shard, votes): (&ObservedShard, &Option<Votes>)| {
            votes.is_none()
                && shard.master.is_some_and(|master| !causes.is_disabled(master))
                && shard.replicas.iter().any(|replica| causes.can_take_over(*replica))
        };
        let orphans =
            seen.shards.iter().filter(|shard| causes.is_lost(shard)).flat_map(|shard| &shard.replicas);
        let affected = (0..seen.nodes.len()).filter(|node| causes.is_disabled(*node)).chain(orphans.copied());
        let starved = seen.shards.iter().filter(|shard| shard.needs_replicas && causes.is_left_alone(shard));
        let broken_links = causes.broken_links();
        Diagnosis {
            affected: affected.map(|node| (seen.nodes[node].address.clone(), causes.faults[node])).collect(),
            starved: starved.filter_map(|shard| Some(seen.nodes[shard.master?].address.clone())).collect(),
            blames_network: !broken_links.is_empty() || causes.faults.contains(&Some(Fault::Partitioned)),
            problems: [causes.problems(), broken_links].concat(),
            faults: faults.map(|(id, fault)| (id, *fault)).collect(),
            can_fail_over: seen.shards.iter().zip(&causes.missing_votes).map(can_fail_over).collect(),
            lacks_majority: causes.missing_votes.iter().any(Option::is_some),
            has_lost_shard: seen.shards.iter().any(|shard| causes.is_lost(shard)),
        }
    }

    pub(crate) fn fault(&self, id: &str) -> Option<Fault> {
        self.faults.get(id).copied()
    }

    /// Whether the node is out of service. Whatever it reports, or others report about it, is then a mere symptom.
    pub(crate) fn explains(&self, id: &str) -> bool {
        self.fault(id).is_some_and(|fault| fault.is_disabling() && fault != Fault::Returning)
    }

    pub(crate) fn is_partitioned(&self, id: &str) -> bool {
        self.fault(id) == Some(Fault::Partitioned)
    }

    /// Whether the errors that the node returns to clients are already explained.
    pub(crate) fn hides_node_problems(&self, address: &Address) -> bool {
        matches!(self.affected.get(&address.to_string()), Some(Some(Fault::Partitioned | Fault::DiskFailed)))
    }

    /// Whether a finding about replication is a mere symptom: it names a node that an outage involves or that is out of
    /// service, or it reports a master that waits for the missing voters.
    pub(crate) fn has_as_symptom(&self, finding: &HealthProblem) -> bool {
        self.lacks_majority && finding.is_outage()
            || finding.words().any(|word| self.affected.contains_key(word) || self.starved.contains(word))
    }

    pub(crate) fn can_fail_over(&self, shard: usize) -> bool {
        self.can_fail_over.get(shard) == Some(&true)
    }
}

/// Returns the IDs of the partitioned nodes among the cluster nodes that have reported these views.
pub fn partitioned<'a>(views: impl IntoIterator<Item = &'a TopologyView>) -> Vec<String> {
    let views = Vec::from_iter(views.into_iter().filter_map(|view| Some((view.myself()?, view))));
    let index = BTreeMap::from_iter(views.iter().enumerate().map(|(at, (own, _))| (&own.id, at)));
    let nodes = Vec::from_iter(views.iter().map(|(_, view)| {
        let peers = view.members().filter(|peer| !peer.is("myself"));
        let contacts = peers.filter_map(|peer| Some((*index.get(&peer.id)?, Contact::of_cluster_node(peer))));
        ObservedNode { contacts: contacts.collect(), ..ObservedNode::default() }
    }));
    let voters = (0..views.len()).filter(|at| !views[*at].0.slots.is_empty()).collect();
    let found = Network { nodes: &nodes, voters: &voters }.partitioned();
    found.into_iter().map(|at| views[at].0.id.clone()).collect()
}
