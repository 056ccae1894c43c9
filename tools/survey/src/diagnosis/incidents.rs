//! Groups faults into incidents.

use super::causes::{Causes, Votes};
use super::observation::ObservedShard;
use std::collections::{BTreeMap, BTreeSet};

/// Faults that belong together, because they have a common consequence or are alike.
#[derive(Default)]
pub(super) struct Incident<'a> {
    pub nodes: Vec<usize>,
    /// The shards whose master is out of service.
    pub lost: Vec<&'a ObservedShard>,
    pub missing_votes: Option<Votes>,
    /// The shards that cannot fail over because of `missing_votes`.
    pub stuck: Vec<&'a ObservedShard>,
}

impl<'a> Causes<'a> {
    /// Returns one incident for a missing majority, one for each other shard that has lost its master or all of several
    /// replicas, and one for each other kind of fault.
    pub(super) fn incidents(&self) -> Vec<Incident<'a>> {
        let (mut without_majority, mut incidents) = (Incident::default(), Vec::new());
        for (shard, votes) in self.seen.shards.iter().zip(&self.missing_votes) {
            let lost = Vec::from_iter(Some(shard).filter(|shard| self.is_lost(shard)));
            let nodes = Vec::from_iter(
                lost.iter().flat_map(|shard| shard.master.iter().chain(&shard.replicas)).copied(),
            );
            if votes.is_some() {
                let voters = shard.electorate.iter().flat_map(|electorate| &electorate.voters);
                without_majority.nodes.extend(nodes);
                without_majority.nodes.extend(voters.filter(|voter| !self.can_vote(**voter)));
                without_majority.lost.extend(lost);
                without_majority.stuck.push(shard);
                without_majority.missing_votes = *votes;
            } else if !lost.is_empty() {
                incidents.push(Incident { nodes, lost, ..Incident::default() });
            } else if shard.replicas.len() > 1 && self.is_left_alone(shard) {
                incidents.push(Incident { nodes: shard.replicas.clone(), ..Incident::default() });
            }
        }
        if without_majority.missing_votes.is_some() {
            incidents.insert(0, without_majority);
        }
        let mut reported = BTreeSet::new();
        for incident in &mut incidents {
            incident.nodes.retain(|node| self.faults[*node].is_some() && reported.insert(*node));
        }
        let mut alike = BTreeMap::<_, Vec<usize>>::new();
        for (node, fault) in self.faults.iter().enumerate().filter(|(node, _)| !reported.contains(node)) {
            if let Some(fault) = fault {
                alike.entry(fault).or_default().push(node);
            }
        }
        incidents.extend(alike.into_values().map(|nodes| Incident { nodes, ..Incident::default() }));
        incidents
    }
}
