//! Derives the fault of each node, and the votes that remain.

use super::network::Network;
use super::observation::{Attendance, Contact, Fault, Observation, ObservedNode, ObservedShard};
use crate::machines::is_majority;
use std::collections::BTreeSet;

/// The votes for a failover, if they are too few.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Votes {
    pub available: usize,
    /// The votes that are available once all running nodes are repaired.
    pub after_repair: usize,
    pub needed: usize,
}

pub(super) struct Causes<'a> {
    pub seen: &'a Observation,
    pub voters: BTreeSet<usize>,
    pub partitioned: BTreeSet<usize>,
    /// By node.
    pub faults: Vec<Option<Fault>>,
    /// By shard.
    pub missing_votes: Vec<Option<Votes>>,
}

impl<'a> Causes<'a> {
    pub(super) fn of(seen: &'a Observation) -> Causes<'a> {
        let electorates = seen.shards.iter().filter_map(|shard| shard.electorate.as_ref());
        let voters = electorates.flat_map(|electorate| electorate.voters.iter().copied()).collect();
        let mut partitioned = Network { nodes: &seen.nodes, voters: &voters }.partitioned();
        partitioned.extend(seen.shards.iter().flat_map(|shard| abandoned_by_sentinels(seen, shard)));
        let mut causes = Causes { seen, voters, partitioned, faults: Vec::new(), missing_votes: Vec::new() };
        causes.faults = (0..seen.nodes.len()).map(|node| causes.fault_of(node)).collect();
        seen.shards.iter().for_each(|shard| causes.drop_consequences(shard));
        for (at, shard) in seen.shards.iter().enumerate() {
            // All shards of a cluster have the same voters.
            let is_counted =
                at > 0 && shard.electorate.is_some() && seen.shards[at - 1].electorate == shard.electorate;
            let votes = if is_counted { causes.missing_votes[at - 1] } else { causes.count_votes(shard) };
            causes.missing_votes.push(votes);
        }
        causes
    }

    /// Returns what the nodes outside a partition report about `node`.
    fn reports_about(&self, node: usize) -> impl Iterator<Item = Contact> {
        let witnesses = self.seen.nodes.iter().enumerate().filter(|(at, _)| !self.partitioned.contains(at));
        witnesses.filter_map(move |(_, witness)| witness.contacts.get(&node).copied())
    }

    pub(super) fn is_missed(&self, node: usize) -> bool {
        self.reports_about(node).any(|contact| contact >= Contact::Marked)
    }

    /// Whether most nodes reach the node, and none misses it. A single report may come from behind a new partition.
    pub(super) fn is_reached(&self, node: usize) -> bool {
        let reaching = self.reports_about(node).filter(|contact| *contact == Contact::Reached).count();
        !self.is_missed(node) && is_majority(reaching, self.reports_about(node).count())
    }

    fn fault_of(&self, at: usize) -> Option<Fault> {
        let node = &self.seen.nodes[at];
        match node.symptom {
            Some(Fault::Stopped | Fault::Silent) if !node.was_connected && self.is_reached(at) => {
                Some(Fault::Hidden)
            }
            Some(fault) if !matches!(fault, Fault::Syncing | Fault::Unlinked) => Some(fault),
            _ if self.partitioned.contains(&at) => Some(Fault::Partitioned),
            _ if self.reports_about(at).any(|contact| contact == Contact::Rejected) => {
                Some(if node.has_disk_error { Fault::DiskFailed } else { Fault::RejectsPings })
            }
            symptom => symptom.or(node.has_failed.then_some(Fault::Returning)),
        }
    }

    /// Clears the faults of replicas that merely follow from the fault of their master.
    fn drop_consequences(&mut self, shard: &ObservedShard) {
        let is_lost = self.is_lost(shard);
        for &replica in &shard.replicas {
            self.faults[replica]
                .take_if(|fault| is_lost && matches!(fault, Fault::Unlinked | Fault::Unlisted));
        }
    }

    fn count_votes(&self, shard: &ObservedShard) -> Option<Votes> {
        let Some(electorate) = &shard.electorate else {
            let servers = shard.master.iter().chain(&shard.replicas);
            let mut reports = servers.filter(|node| !self.partitioned.contains(node));
            return reports.find_map(|node| match self.seen.nodes[*node].attendance? {
                Attendance::TooFew { heard, needed } => {
                    Some(Votes { available: heard, after_repair: heard, needed })
                }
                Attendance::Enough => None,
            });
        };
        let (voters, network) =
            (&electorate.voters, Network { nodes: &self.seen.nodes, voters: &self.voters });
        let present = Vec::from_iter(voters.iter().copied().filter(|voter| self.can_vote(*voter)));
        let supporters = |a: &usize| present.iter().filter(|b| !network.is_broken(*a, **b)).count();
        let votes = Votes {
            available: present.iter().map(supporters).max().unwrap_or(0),
            after_repair: voters.iter().filter(|voter| !self.is_gone(**voter)).count(),
            needed: electorate.needed,
        };
        // A quorum above the number of voters is a matter of configuration.
        (votes.available < votes.needed && votes.needed <= voters.len()).then_some(votes)
    }

    pub(super) fn can_vote(&self, voter: usize) -> bool {
        match self.faults[voter] {
            Some(Fault::Stopped | Fault::Displaced) => false,
            Some(Fault::Silent) => self.is_reached(voter),
            _ => !self.partitioned.contains(&voter),
        }
    }

    pub(super) fn is_disabled(&self, node: usize) -> bool {
        self.faults[node].is_some_and(Fault::is_disabling)
    }

    pub(super) fn can_take_over(&self, replica: usize) -> bool {
        matches!(self.faults[replica], None | Some(Fault::Hidden | Fault::Refused))
    }

    /// Whether nothing shows that the node is still running.
    pub(super) fn is_gone(&self, node: usize) -> bool {
        self.faults[node]
            .is_some_and(|fault| fault.may_be_lost() && !(fault == Fault::Silent && self.is_reached(node)))
    }

    /// Whether the master works, but all its replicas are out of service.
    pub(super) fn is_left_alone(&self, shard: &ObservedShard) -> bool {
        !self.is_lost(shard)
            && !shard.replicas.is_empty()
            && shard.replicas.iter().all(|replica| self.is_disabled(*replica))
    }

    pub(super) fn is_lost(&self, shard: &ObservedShard) -> bool {
        shard.master.is_some_and(|master| self.is_disabled(master))
    }
}

/// Returns the servers that no Sentinel reaches, if the Sentinels are evidently running, or the server is a master that
/// has lost contact with its replicas too.
fn abandoned_by_sentinels(seen: &Observation, shard: &ObservedShard) -> Vec<usize> {
    let servers = || shard.master.iter().chain(&shard.replicas).map(|at| (*at, &seen.nodes[*at]));
    let have_quorum = servers().any(|(_, node)| node.attendance == Some(Attendance::Enough));
    let has_running_replica = shard.replicas.iter().any(|at| seen.nodes[*at].symptom != Some(Fault::Stopped));
    let is_abandoned = |(at, node): &(usize, &ObservedNode)| {
        let is_alone = shard.master == Some(*at) && shard.hears_no_replica && has_running_replica;
        matches!(node.attendance, Some(Attendance::TooFew { heard: 0, .. })) && (have_quorum || is_alone)
    };
    servers().filter(is_abandoned).map(|(at, _)| at).collect()
}
