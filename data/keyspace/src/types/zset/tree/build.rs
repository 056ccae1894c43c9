//! Builds a tree from sorted elements: first the leaves, then the branches, and then an index of its final size.

use super::ZSetTree;
use super::branch::{Branch, MAX_LEAVES};
use super::changes::change_entries;
use crate::types::zset::DuplicateMember;
use crate::types::zset::index::{LeafId, MemberHash, MemberIndex};
use crate::types::zset::leaf::{Item, Leaf, Load, LongMember};
use std::cmp::Ordering;
use std::ops::Range;

#[derive(Default)]
pub(in crate::types::zset) struct TreeBuilder {
    /// The finished leaves, in the order of their arrival.
    leaves: Vec<Leaf>,
    /// The elements of the next leaf.
    pending: Vec<Pending>,
    pending_load: Load,
    /// The short members of `pending`.
    text: Vec<u8>,
    is_descending: bool,
}

struct Pending {
    score: f64,
    hash: MemberHash,
    in_text: Range<usize>,
    long: Option<LongMember>,
}

impl Pending {
    #[inline]
    fn item<'a>(&'a self, text: &'a [u8]) -> Item<'a> {
        Item::new(self.score, self.hash, &text[self.in_text.clone()], self.long.as_ref())
    }
}

impl TreeBuilder {
    /// Appends an element. Requires: it sorts after all others.
    #[inline]
    pub(crate) fn push(&mut self, member: &[u8], score: f64) {
        let hash = MemberHash::of(member);
        let long = LongMember::of(member, hash);
        let item = Item::new(score, hash, member, long.as_ref());
        if !(self.pending_load + item.load()).fits() {
            self.finish_leaf();
        }
        self.pending_load = self.pending_load + item.load();
        let start = self.text.len();
        self.text.extend_from_slice(item.short);
        self.pending.push(Pending { score, hash, in_text: start..self.text.len(), long });
    }

    /// Appends an element if it continues the order of the others, which can be ascending or descending. Returns
    /// whether it does.
    #[inline]
    pub(crate) fn try_push(&mut self, member: &[u8], score: f64) -> bool {
        if let Some(last) = self.pending.last().map(|last| last.item(&self.text)) {
            let order = (score, member).partial_cmp(&(last.score, last.member()));
            if self.leaves.is_empty() && self.pending.len() == 1 {
                self.is_descending = order == Some(Ordering::Less);
            }
            if order != Some(if self.is_descending { Ordering::Less } else { Ordering::Greater }) {
                return false;
            }
        }
        self.push(member, score);
        true
    }

    /// Appends the elements of `tree` with these ranks, by copying whole leaves. Requires: they sort after all others.
    pub(crate) fn push_range(&mut self, tree: &ZSetTree, ranks: Range<usize>) {
        self.finish_leaf();
        let (mut next, mut rest) = (tree.locate_rank(ranks.start), ranks.len());
        while let Some(place) = next.filter(|_| rest > 0) {
            let leaf = tree.leaf_at(place);
            let offsets = place.offset..leaf.len().min(place.offset + rest);
            rest -= offsets.len();
            next = tree.next_leaf(place).inspect(|&next| tree.leaf_at(next).prefetch_scores());
            self.leaves.push(if offsets.len() == leaf.len() {
                leaf.copy()
            } else {
                Leaf::of(leaf.items(offsets), 0)
            });
        }
    }

    fn finish_leaf(&mut self) {
        if self.is_descending {
            self.pending.reverse();
        }
        if !self.pending.is_empty() {
            self.leaves.push(Leaf::of(self.pending.iter().map(|pending| pending.item(&self.text)), 0));
        }
        self.pending.clear();
        self.text.clear();
        self.pending_load = Load::default();
    }

    /// Returns the tree. Requires: all members are different.
    pub(crate) fn finish(self) -> ZSetTree {
        let mut tree = self.into_unindexed_tree();
        for id in 1..=tree.leaves.last_id() {
            let leaf = tree.leaves.get(id);
            change_entries(&mut tree.index, leaf, 0..leaf.len(), |index, hash, _| index.insert(hash, id));
        }
        tree
    }

    /// Like [`TreeBuilder::finish`], for untrusted members.
    pub(crate) fn try_finish(self) -> Result<ZSetTree, DuplicateMember> {
        let mut tree = self.into_unindexed_tree();
        for id in 1..=tree.leaves.last_id() {
            let (leaf, mut has_duplicate) = (tree.leaves.get(id), false);
            change_entries(&mut tree.index, leaf, 0..leaf.len(), |index, hash, offset| {
                let find_twin = |other_id| {
                    let other = tree.leaves.get(other_id);
                    let is_twin = |&at: &usize| {
                        (other_id, at) != (id, offset) && other.member(at) == leaf.member(offset)
                    };
                    other.candidates(hash).find(is_twin)
                };
                has_duplicate |= index.find(hash, find_twin).is_some();
                index.insert(hash, id);
            });
            // Stop early, because many equal members would form one long chain in the index.
            if has_duplicate {
                return Err(DuplicateMember);
            }
        }
        Ok(tree)
    }

    fn into_unindexed_tree(mut self) -> ZSetTree {
        self.finish_leaf();
        if self.is_descending {
            self.leaves.reverse();
        }
        let (mut tree, count) = (ZSetTree::default(), self.leaves.len());
        tree.branches.reserve_exact(count.div_ceil(MAX_LEAVES));
        let mut leaves = self.leaves.into_iter();
        while leaves.len() > 0 {
            let mut branch = Branch { id: tree.branches.len() as u32, ..Branch::default() };
            branch.grow_for(leaves.len().min(MAX_LEAVES));
            for (slot, mut leaf) in leaves.by_ref().take(MAX_LEAVES).enumerate() {
                leaf.branch = branch.id;
                tree.long_count = tree.long_count.wrapping_add(leaf.long_count(0..leaf.len()) as u32);
                tree.long_bytes += leaf.long_bytes(0..leaf.len());
                let id = tree.leaves.add(leaf);
                branch.insert(slot, id, tree.leaves.get(id));
            }
            tree.len += branch.len;
            tree.branches.push(branch);
        }
        tree.positions = (0..tree.branches.len() as u32).collect();
        tree.index = MemberIndex::with_capacity(tree.len, count as LeafId);
        tree
    }
}
