//! Iteration in sort order.

use super::{TreePath, ZSetTree};
use crate::types::zset::leaf::Leaf;
use std::ops::Range;

/// An iterator over elements, in both directions.
#[derive(Clone)]
pub(in crate::types::zset) struct Iter<'a> {
    tree: &'a ZSetTree,
    ranks: Range<usize>,
    /// The last element returned from each end, and its leaf. An end is located only if it is used.
    front: Option<(TreePath, &'a Leaf)>,
    back: Option<(TreePath, &'a Leaf)>,
}

impl ZSetTree {
    /// Returns the elements with these ranks.
    #[inline]
    pub(crate) fn iter(&self, ranks: Range<usize>) -> Iter<'_> {
        Iter { tree: self, ranks: ranks.start..ranks.end.min(self.len), front: None, back: None }
    }
}

impl<'a> Iter<'a> {
    /// Returns the path to the element at `rank`, and its leaf. `step` leads there from the leaf of `last`.
    #[inline(never)]
    fn enter(
        &self,
        last: Option<(TreePath, &Leaf)>,
        rank: usize,
        step: impl Fn(&ZSetTree, TreePath) -> Option<TreePath>,
    ) -> Option<(TreePath, &'a Leaf)> {
        let tree = self.tree;
        let place = last.map_or_else(|| tree.locate_rank(rank), |(place, _)| step(tree, place))?;
        let leaf = tree.leaf_at(place);
        leaf.prefetch_scores();
        if self.ranks.len() >= leaf.len()
            && let Some(following) = step(tree, place)
        {
            tree.leaf_at(following).prefetch_scores();
        }
        Some((place, leaf))
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], f64);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next()?;
        match &mut self.front {
            Some((place, leaf)) if place.offset + 1 < leaf.len() => place.offset += 1,
            _ => self.front = self.enter(self.front, rank, ZSetTree::next_leaf),
        }
        self.front.map(|(place, leaf)| (leaf.member(place.offset), leaf.score(place.offset)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        match &mut self.back {
            Some((place, _)) if place.offset > 0 => place.offset -= 1,
            _ => self.back = self.enter(self.back, rank, ZSetTree::previous_leaf),
        }
        self.back.map(|(place, leaf)| (leaf.member(place.offset), leaf.score(place.offset)))
    }
}
