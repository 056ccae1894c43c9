//! Plans `add-node` and `remove-node`. A node is an index into the [`ResizePlanner`].

use super::transfers::{self, SlotTransfer};
use client::topology::ClusterNode;
use common::Error;
use survey::machines::MASTERS_MIN;

/// The nodes to plan for: the reachable ones first, followed by the unreachable ones.
pub struct ResizePlanner(pub Vec<PlannedNode>);

pub struct PlannedNode {
    pub node: ClusterNode,
    pub membership: MembershipStatus,
    /// The number of replicas that the node needs to accept writes as a master.
    pub needed_replicas: usize,
    /// Whether the node is a master that rejects writes because it has too few replicas.
    pub lacks_replicas: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MembershipStatus {
    Member,
    Absent,
    /// The node will join as an empty master, regardless of its current role.
    New,
}

/// One step in adding or removing a node.
#[derive(PartialEq, Eq, Debug)]
pub enum ResizeStep {
    /// Copy the cluster's ACL users and configuration directives to the new node. The plan for the later steps assumes
    /// that these directives are in effect.
    Align,
    /// Add the node as an empty master. `master` is set if it then becomes a replica.
    Join {
        master: Option<usize>,
    },
    Replicate {
        master: usize,
    },
    /// Wait until a master has enough replicas to accept writes.
    AwaitReplicas {
        master: usize,
    },
    Move {
        masters: Vec<usize>,
        transfers: Vec<SlotTransfer>,
    },
    /// Reassign the node's replicas, and make the node and the cluster forget each other.
    Leave,
    /// Show the user a note or warning.
    Note(String),
}

impl ResizePlanner {
    pub fn node(&self, node: usize) -> &ClusterNode {
        &self.0[node].node
    }

    fn masters(&self) -> Vec<usize> {
        let is_master = |&at: &usize| match self.0[at].membership {
            MembershipStatus::Member => self.node(at).is_master(),
            MembershipStatus::Absent => false,
            MembershipStatus::New => true,
        };
        (0..self.0.len()).filter(is_master).collect()
    }

    /// Returns a master's replicas, including unreachable ones.
    fn replicas_of(&self, master: usize) -> impl Iterator<Item = usize> {
        (0..self.0.len()).filter(move |&at| self.node(at).master.as_ref() == Some(&self.node(master).id))
    }

    fn slots_of(&self, masters: &[usize]) -> Vec<Vec<u16>> {
        masters.iter().map(|&master| self.node(master).each_slot().collect()).collect()
    }

    /// Returns the masters that reject writes because they have too few replicas. Masters with slots come first.
    pub fn masters_in_need(&self, except_id: &str) -> Vec<usize> {
        let mut masters = self.masters();
        masters.retain(|&master| self.node(master).id != except_id && self.0[master].lacks_replicas);
        masters.sort_by_key(|&master| self.node(master).slots.is_empty());
        masters
    }

    /// Plans adding a master. `receiver` is the master that gets a share of the slots. This is normally the new node,
    /// but may be its promoted replica when resuming an interrupted run after a failover.
    pub fn add_master(&self, receiver: Option<usize>) -> Vec<ResizeStep> {
        let share = receiver.map(|master| match self.0[master].lacks_replicas {
            false => self.share_for(master),
            true => ResizeStep::Note(
                "Do not move slots yet, because the node rejects writes without replicas. 'add-node --replica' \
                 moves them when it has enough."
                    .to_owned(),
            ),
        });
        self.joining(None).chain(share).collect()
    }

    /// Returns the steps for joining the cluster. Skips `Align` for a node added by an earlier run, which already has
    /// the cluster's settings.
    fn joining(&self, master: Option<usize>) -> impl Iterator<Item = ResizeStep> {
        let is_new = self.0.iter().any(|node| node.membership == MembershipStatus::New);
        is_new.then_some(ResizeStep::Align).into_iter().chain([ResizeStep::Join { master }])
    }

    /// Plans adding node `new` as a replica of `master`. A master that needs replicas to accept writes joins the
    /// cluster without slots. If `new` gives such a master enough replicas and `may_move_slots` is set, the plan also
    /// moves a share of the slots to it.
    pub fn add_replica(&self, new: usize, master: usize, may_move_slots: bool) -> Vec<ResizeStep> {
        let mut steps = Vec::from_iter(self.joining(Some(master)).chain([ResizeStep::Replicate { master }]));
        for other in self.masters_in_need(&self.node(new).id).into_iter().filter(|&other| other != master) {
            let other = &self.node(other).address;
            steps.push(ResizeStep::Note(format!(
                "Warning: {other} still has too few replicas to accept writes."
            )));
        }
        if may_move_slots && self.completes_shard(master, new) {
            steps.extend([ResizeStep::AwaitReplicas { master }, self.share_for(master)]);
        }
        steps
    }

    /// Whether `master` owns no slots, requires replicas to accept writes, and will have enough once `new` is added.
    fn completes_shard(&self, master: usize, new: usize) -> bool {
        let others = self
            .replicas_of(master)
            .filter(|&at| at != new && self.0[at].membership == MembershipStatus::Member);
        let count = others.chain([new]).filter(|&replica| !self.node(replica).is("nofailover")).count();
        let master = &self.0[master];
        let needed = master.needed_replicas.max(master.lacks_replicas.into());
        master.node.slots.is_empty() && (1..=count).contains(&needed)
    }

    fn share_for(&self, master: usize) -> ResizeStep {
        let masters = self.masters();
        let position = masters.iter().position(|&other| other == master).expect("it is a master");
        let slots = self.slots_of(&masters);
        ResizeStep::Move {
            masters,
            transfers: transfers::reach(&slots, &transfers::shares_with(&slots, position)),
        }
    }

    pub fn remove(&self, old: usize) -> Result<Vec<ResizeStep>, Error> {
        let masters = self.masters();
        let Some(old) = masters.iter().position(|&master| master == old) else {
            return Ok([ResizeStep::Leave].into_iter().chain(self.warning_of_orphan(old)).collect());
        };
        let mut slots = self.slots_of(&masters);
        let owners = Vec::from_iter((0..masters.len()).filter(|&at| at != old && !slots[at].is_empty()));
        // Avoid giving slots to a master with too few replicas, because it rejects writes, including migrated keys.
        // Waiting for it is no solution: the user may be removing this node in order to make it that master's replica.
        // Treat such a master as empty, so that `shares_without` skips it.
        let is_able =
            |at: usize| self.replicas_of(masters[at]).count() >= self.0[masters[at]].needed_replicas;
        if owners.iter().any(|&at| is_able(at)) {
            owners.iter().filter(|&&at| !is_able(at)).for_each(|&at| slots[at].clear());
        }
        let shares = transfers::shares_without(&slots, old)
            .ok_or_else(|| Error::Usage("the last master of a cluster cannot be removed".into()))?;
        let remaining = (0..masters.len()).filter(|at| shares[*at] > 0 || owners.contains(at)).count();
        let warning = (!slots[old].is_empty() && remaining < MASTERS_MIN).then(|| {
            format!("Warning: with fewer than {MASTERS_MIN} masters, no replica can replace a failed master.")
        });
        let transfers = transfers::reach(&slots, &shares);
        Ok(warning
            .map(ResizeStep::Note)
            .into_iter()
            .chain([ResizeStep::Move { masters, transfers }, ResizeStep::Leave])
            .collect())
    }

    /// Warns if a master is losing its last replica. As in Redis, automatic replica migration does not replace a
    /// removed replica.
    fn warning_of_orphan(&self, replica: usize) -> Option<ResizeStep> {
        let master = self.masters().into_iter().find(|&master| self.replicas_of(master).eq([replica]))?;
        let ClusterNode { address, slots, .. } = self.node(master);
        let advice = format!("Use 'add-node --replica-of {address}' to assign it a new or spare one.");
        (!slots.is_empty())
            .then(|| ResizeStep::Note(format!("Warning: {address} will have no replica. {advice}")))
    }
}

#[cfg(test)]
mod tests {
    use super::MembershipStatus::{Absent, Member, New};
    use super::*;
    use client::Address;
    use client::topology::TopologyView;

    /// Returns three masters with slots, and then further nodes, each with its master if it is a replica.
    fn facts(further: &[(MembershipStatus, Option<usize>)]) -> ResizePlanner {
        let nodes =
            [(Member, None); 3].iter().chain(further).enumerate().map(|(at, &(membership, master))| {
                let role = master.map_or("master -".to_owned(), |master| format!("slave {master:040}"));
                let slots = ["0-5460", "5461-10922", "10923-16383"].get(at).unwrap_or(&"");
                let line = format!("{at:040} 10.0.0.{at}:1@2 myself,{role} 0 0 1 connected {slots}");
                let node = TopologyView::parse(line.trim(), &Address::local(1))
                    .expect("a valid line")
                    .nodes
                    .remove(0);
                PlannedNode { node, membership, needed_replicas: 0, lacks_replicas: false }
            });
        ResizePlanner(nodes.collect())
    }

    /// Returns the number of slots that the steps give to a node.
    fn gain(steps: &[ResizeStep], node: usize) -> usize {
        let of_step = |step: &ResizeStep| match step {
            ResizeStep::Move { masters, transfers } => {
                transfers.iter().filter(|one| masters[one.target] == node).map(|one| one.slots.len()).sum()
            }
            _ => 0,
        };
        steps.iter().map(of_step).sum()
    }

    #[test]
    fn a_replica_that_has_missed_its_removal_gets_a_share_as_a_new_master() {
        assert_eq!(gain(&facts(&[(New, Some(0))]).add_master(Some(3)), 3), 4096);
    }

    #[test]
    fn a_master_that_needs_replicas_gets_its_share_with_the_last_of_them() {
        for (first, share) in [(Member, 4096), (Absent, 0)] {
            let mut facts = facts(&[(Member, None), (New, None), (first, Some(3))]);
            (facts.0[3].needed_replicas, facts.0[3].lacks_replicas) = (2, true);
            assert_eq!(gain(&facts.add_master(Some(3)), 3), 0);
            assert_eq!(gain(&facts.add_replica(4, 3, false), 3), 0);
            assert_eq!(gain(&facts.add_replica(4, 3, true), 3), share);
        }
    }

    #[test]
    fn a_removal_gives_no_slots_to_a_master_with_too_few_replicas() {
        let mut facts = facts(&[(Absent, Some(1))]);
        facts.0.iter_mut().for_each(|node| node.needed_replicas = 1);
        let steps = facts.remove(0).expect("two masters remain");
        assert!(matches!(steps[..], [ResizeStep::Note(_), ResizeStep::Move { .. }, ResizeStep::Leave]));
        assert_eq!((gain(&steps, 1), gain(&steps, 2)), (5461, 0));
        assert!(matches!(facts.remove(3).expect("a replica")[..], [ResizeStep::Leave, ResizeStep::Note(_)]));
    }
}
