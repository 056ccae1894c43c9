//! The middle level of a tree.

use crate::defragmenter::Defragmenter;
use crate::types::zset::index::LeafId;
use crate::types::zset::leaf::Leaf;
use crate::types::zset::matches::{LANES, Matches};
use crate::types::{allocated, part_with_rank};
use blocks::shrink::Buffer;

pub(super) const MAX_LEAVES: usize = 256;

/// A run of leaves. A leaf's position in it is its *slot*.
#[derive(Clone, Default, Debug)]
pub(super) struct Branch {
    pub(super) id: u32,
    pub(super) leaves: Vec<LeafId>,
    /// The first score of each leaf.
    pub(super) firsts: Vec<f64>,
    /// The number of members in each leaf.
    pub(super) counts: Vec<u8>,
    /// The sum of `counts`.
    pub(super) len: usize,
}

#[inline]
fn sum(counts: &[u8]) -> usize {
    // A branch has at most 16,384 members, and narrow sums vectorize better.
    counts.iter().map(|&count| u16::from(count)).sum::<u16>().into()
}

impl Branch {
    /// Returns the slot of a leaf, which must be in this branch.
    #[inline]
    pub(super) fn slot_of(&self, id: LeafId) -> usize {
        let (runs, rest) = self.leaves.as_chunks::<LANES>();
        let in_run = |(at, run): (usize, &[LeafId; LANES])| {
            Some(at * LANES + Matches::of(run, |held| held == id).next()?)
        };
        let in_rest = || Some(runs.len() * LANES + rest.iter().position(|&held| held == id)?);
        runs.iter().enumerate().find_map(in_run).or_else(in_rest).expect("a leaf knows its branch")
    }

    /// Returns the number of members in the leaves before `slot`.
    #[inline]
    pub(super) fn members_before(&self, slot: usize) -> usize {
        sum(&self.counts[..slot])
    }

    /// Returns the slot and offset of the member that has `rank` within this branch.
    #[inline]
    pub(super) fn locate_rank(&self, rank: usize) -> Option<(usize, usize)> {
        let (run, rank) = part_with_rank(self.counts.chunks(LANES).map(sum), self.len, rank)?;
        let counts = self.counts.chunks(LANES).nth(run)?;
        let (slot, offset) = part_with_rank(counts.iter().map(|&count| count.into()), sum(counts), rank)?;
        Some((run * LANES + slot, offset))
    }

    /// Updates the first score and member count of a leaf that has changed.
    #[inline]
    pub(super) fn refresh(&mut self, slot: usize, leaf: &Leaf) {
        self.len = self.len + leaf.len() - usize::from(self.counts[slot]);
        self.firsts[slot] = leaf.score(0);
        self.counts[slot] = leaf.len() as u8;
    }

    pub(super) fn insert(&mut self, slot: usize, id: LeafId, leaf: &Leaf) {
        self.grow_for(1);
        self.leaves.insert(slot, id);
        self.firsts.insert(slot, leaf.score(0));
        self.counts.insert(slot, leaf.len() as u8);
        self.len += leaf.len();
    }

    pub(super) fn remove(&mut self, slot: usize) {
        self.leaves.remove(slot);
        self.firsts.remove(slot);
        self.len -= usize::from(self.counts.remove(slot));
        self.shrink();
    }

    /// Moves the leaves from `slot` on to a new branch, which has no ID yet.
    pub(super) fn split_off(&mut self, slot: usize) -> Branch {
        let len = sum(&self.counts[slot..]);
        let (leaves, firsts) = (self.leaves.split_off(slot), self.firsts.split_off(slot));
        let tail = Branch { id: 0, leaves, firsts, counts: self.counts.split_off(slot), len };
        self.len -= len;
        self.shrink();
        tail
    }

    pub(super) fn append(&mut self, next: Branch) {
        self.grow_for(next.leaves.len());
        self.leaves.extend(next.leaves);
        self.firsts.extend(next.firsts);
        self.counts.extend(next.counts);
        self.len += next.len;
    }

    pub(super) fn grow_for(&mut self, extra: usize) {
        self.leaves.grow_for(extra);
        self.firsts.grow_for(extra);
        self.counts.grow_for(extra);
    }

    fn shrink(&mut self) {
        self.leaves.shrink();
        self.firsts.shrink();
        self.counts.shrink();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        allocated(self.leaves.capacity() * size_of::<LeafId>())
            + allocated(self.firsts.capacity() * size_of::<f64>())
            + allocated(self.counts.capacity())
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.vec(&mut self.leaves);
        defragmenter.vec(&mut self.firsts);
        defragmenter.vec(&mut self.counts);
    }
}
