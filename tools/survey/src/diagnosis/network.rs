//! Finds the partitioned nodes, from what the nodes that answer report about each other.

use super::observation::{Contact, ObservedNode};
use crate::machines::is_majority;
use std::collections::BTreeSet;

pub(super) struct Network<'a> {
    pub nodes: &'a [ObservedNode],
    pub voters: &'a BTreeSet<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Works,
    Broken,
    /// Neither end reports on the other, or one does not answer.
    Unknown,
}

impl Network<'_> {
    fn link(&self, a: usize, b: usize) -> Link {
        if !self.nodes[a].answers() || !self.nodes[b].answers() {
            return Link::Unknown;
        }
        let reports = [(a, b), (b, a)].map(|(from, to)| self.nodes[from].contacts.get(&to).copied());
        match reports.into_iter().flatten().min() {
            None => Link::Unknown,
            Some(best) if best == Contact::Marked || reports.contains(&Some(Contact::Missed)) => Link::Broken,
            Some(_) => Link::Works,
        }
    }

    pub(super) fn is_broken(&self, a: usize, b: usize) -> bool {
        self.link(a, b) == Link::Broken
    }

    /// Returns the nodes that are running, but outside the main side of a partition or without contact to most of its
    /// nodes or voters.
    pub(super) fn partitioned(&self) -> BTreeSet<usize> {
        let all = || 0..self.nodes.len();
        let has_broken_link = |node: &usize| all().any(|other| self.is_broken(*node, other));
        let suspects = Vec::from_iter(all().filter(has_broken_link));
        let main = self.main_side(&suspects);
        let misses_most = |node: usize, others: &BTreeSet<usize>| {
            let missing = others.iter().filter(|other| self.is_broken(node, **other)).count();
            // A single broken link does not show which of its ends is at fault.
            missing > 1 && is_majority(missing, others.len() - usize::from(others.contains(&node)))
        };
        let main_voters = &main & self.voters;
        let is_partitioned = |node: &usize| {
            !main.contains(node) || misses_most(*node, &main_voters) || misses_most(*node, &main)
        };
        suspects.into_iter().filter(is_partitioned).collect()
    }

    /// Returns the side with a majority of the voters, or else the largest. It is empty if no side stands out.
    fn main_side(&self, suspects: &[usize]) -> BTreeSet<usize> {
        let mut sides: Vec<BTreeSet<usize>> = Vec::new();
        for &node in suspects {
            if !sides.iter().any(|side| side.contains(&node)) {
                sides.push(self.side_of(node));
            }
        }
        let rank = |side: &BTreeSet<usize>| {
            (is_majority(side.intersection(self.voters).count(), self.voters.len()), side.len())
        };
        let best = sides.iter().map(rank).max();
        sides.retain(|side| Some(rank(side)) == best);
        sides.pop().filter(|_| sides.is_empty()).unwrap_or_default()
    }

    /// Returns the nodes that are connected to `start`, directly or through others.
    fn side_of(&self, start: usize) -> BTreeSet<usize> {
        let all = || 0..self.nodes.len();
        // A replication link takes long to time out, so it counts only between servers that have no other contact.
        let is_alone = |node| all().all(|other| self.link(node, other) != Link::Works);
        let follows = |a: usize, b| {
            self.nodes[a].linked_to == Some(b) && !self.is_broken(a, b) && is_alone(a) && is_alone(b)
        };
        let (mut side, mut open) = (BTreeSet::from([start]), vec![start]);
        while let Some(a) = open.pop() {
            let peers = all().filter(|&b| self.link(a, b) == Link::Works || follows(a, b) || follows(b, a));
            open.extend(peers.filter(|peer| side.insert(*peer)));
        }
        side
    }
}
