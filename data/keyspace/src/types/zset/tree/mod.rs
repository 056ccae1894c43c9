//! Large sorted sets: a tree ordered by score and then member, with subtree counts for fast rank queries.
//!
//! ```text
//!  root      │ branch │ branch │ branch │ …                     no limit
//!  branch    │ first score, count and ID of each leaf │         up to 256 leaves
//!  leaf      │ scores, members │                                up to 64 members
//! ```
//!
//! Three levels are sufficient: with a hundred million members, the root has about ten thousand branches, and summing
//! their counts takes about as long as the rest of the search. Leaf IDs rarely change, so the [`MemberIndex`] can store
//! each member's leaf ID instead of a second copy of the member. Each leaf has the ID of its branch, so the way from a
//! member up to the root needs no comparisons.

mod arena;
mod branch;
mod build;
mod changes;
mod iter;
mod lookup;

pub(super) use build::TreeBuilder;
pub(super) use iter::Iter;
pub(super) use lookup::BATCH;

use super::bound::SearchBound;
use super::index::{LeafId, MemberIndex};
use super::leaf::Leaf;
use crate::defragmenter::Defragmenter;
use crate::types::part_with_rank;
use arena::LeafArena;
use blocks::shrink::Freed;
use branch::Branch;

/// The elements of a large sorted set, with a hash index for lookups by member.
///
/// **Invariants:** no leaf or branch is empty. Each branch's `firsts` and `counts` match its leaves. `index` has
/// exactly one entry per member, which points to that member's leaf.
#[derive(Clone, Default, Debug)]
pub(super) struct ZSetTree {
    branches: Vec<Branch>,
    /// The position in `branches` for each branch ID.
    positions: Vec<u32>,
    leaves: LeafArena,
    index: MemberIndex,
    len: usize,
    /// The number of members that have their own block.
    long_count: u32,
    /// Their total length.
    long_bytes: usize,
    freed_members: Freed,
}

/// A member's leaf and offset, as found through the hash index. Any change to the tree invalidates it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MemberLocation {
    leaf: LeafId,
    offset: usize,
}

/// The path from the root to an element: its branch, its leaf within that branch, and its offset within that leaf.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct TreePath {
    branch: usize,
    slot: usize,
    offset: usize,
}

// ---- Paths -----------------------------------------------------------------------------------------------

impl ZSetTree {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    fn id_at(&self, place: TreePath) -> LeafId {
        self.branches[place.branch].leaves[place.slot]
    }

    #[inline]
    fn leaf_at(&self, place: TreePath) -> &Leaf {
        self.leaves.get(self.id_at(place))
    }

    /// Returns the number of elements before a bound.
    pub(super) fn rank_of(&self, bound: &impl SearchBound) -> usize {
        self.locate(bound).map_or(0, |place| self.rank_at(place))
    }

    /// Returns the rank of the member at `spot`.
    pub(super) fn rank(&self, spot: MemberLocation) -> usize {
        self.rank_at(self.place_of(spot))
    }

    fn rank_at(&self, place: TreePath) -> usize {
        let members_in = |branches: &[Branch]| branches.iter().map(|branch| branch.len).sum::<usize>();
        let (before, rest) = self.branches.split_at(place.branch);
        let in_branches =
            if before.len() <= rest.len() { members_in(before) } else { self.len - members_in(rest) };
        in_branches + rest[0].members_before(place.slot) + place.offset
    }

    /// Returns the path to `bound`, or `None` if the tree is empty. A bound between two leaves resolves to the end of
    /// the earlier leaf.
    fn locate(&self, bound: &impl SearchBound) -> Option<TreePath> {
        let begin = |leaf: LeafId| self.leaves.get(leaf).member(0);
        let is_behind = |branch: &Branch| bound.is_before(branch.firsts[0], || begin(branch.leaves[0]));
        let branch = self.branches.get(1..)?.partition_point(is_behind);
        let Branch { leaves, firsts, .. } = &self.branches[branch];
        let slot = bound.partition(firsts.len(), |slot| firsts[slot], |slot| begin(leaves[slot]));
        let Some(slot) = slot.checked_sub(1) else { return Some(TreePath { branch, slot: 0, offset: 0 }) };
        let leaf = self.leaves.get(leaves[slot]);
        leaf.prefetch_scores();
        let offset = bound.partition(leaf.len(), |offset| leaf.score(offset), |offset| leaf.member(offset));
        Some(TreePath { branch, slot, offset })
    }

    /// Returns the path from the root to the member at `spot`.
    #[inline]
    fn place_of(&self, MemberLocation { leaf, offset }: MemberLocation) -> TreePath {
        let branch = self.positions[self.leaves.get(leaf).branch as usize] as usize;
        TreePath { branch, slot: self.branches[branch].slot_of(leaf), offset }
    }

    fn locate_rank(&self, rank: usize) -> Option<TreePath> {
        let (branch, rank) = part_with_rank(self.branches.iter().map(|branch| branch.len), self.len, rank)?;
        let (slot, offset) = self.branches[branch].locate_rank(rank)?;
        Some(TreePath { branch, slot, offset })
    }

    /// Returns the path to the start of the next leaf.
    #[inline]
    fn next_leaf(&self, TreePath { branch, slot, .. }: TreePath) -> Option<TreePath> {
        if slot + 1 < self.branches[branch].leaves.len() {
            return Some(TreePath { branch, slot: slot + 1, offset: 0 });
        }
        (branch + 1 < self.branches.len()).then_some(TreePath { branch: branch + 1, slot: 0, offset: 0 })
    }

    /// Returns the path to the last element of the previous leaf.
    #[inline]
    fn previous_leaf(&self, place: TreePath) -> Option<TreePath> {
        let (branch, slot) = match place.slot.checked_sub(1) {
            Some(slot) => (place.branch, slot),
            None => {
                let branch = place.branch.checked_sub(1)?;
                (branch, self.branches[branch].leaves.len() - 1)
            }
        };
        Some(TreePath { branch, slot, offset: usize::from(self.branches[branch].counts[slot]) - 1 })
    }
}

// ---- Memory ----------------------------------------------------------------------------------------------

impl ZSetTree {
    pub(super) fn long_count(&self) -> usize {
        self.long_count as usize
    }

    pub(super) fn leaf_count(&self) -> usize {
        self.leaves.len()
    }

    /// Returns whether enough has been removed for the owner to check if a listpack can replace the tree.
    #[inline]
    pub(super) fn take_has_shrunk(&mut self) -> bool {
        self.freed_members.take_if_due(self.len)
    }

    /// Returns the memory usage in bytes, estimated from a sample of the leaves. Long members are counted exactly.
    pub(super) fn memory_bytes(&self) -> usize {
        const SAMPLES: usize = 16;
        let ids = self.branches.iter().flat_map(|branch| &branch.leaves);
        let samples = ids.step_by(self.leaf_count().div_ceil(SAMPLES).max(1)).map(|&id| self.leaves.get(id));
        let (members, bytes) = samples.fold((0, 0), |(members, bytes), leaf| {
            (members + leaf.len(), bytes + leaf.memory_bytes() - leaf.long_bytes(0..leaf.len()))
        });
        self.index.memory_bytes()
            + self.leaves.memory_bytes()
            + self.branch_bytes()
            + self.long_bytes
            + bytes * self.len / members.max(1)
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.branch_bytes() + self.index.unshared_bytes() + self.leaves.unshared_bytes()
    }

    fn branch_bytes(&self) -> usize {
        self.branches.capacity() * size_of::<Branch>()
            + self.positions.capacity() * size_of::<u32>()
            + self.branches.iter().map(Branch::memory_bytes).sum::<usize>()
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| {
            defragmenter.vec(&mut self.branches);
            defragmenter.vec(&mut self.positions);
        });
        defragmenter.indices(self.branches.len(), |defragmenter, index| {
            self.branches[index].defragment(defragmenter);
        });
        self.leaves.defragment(defragmenter);
        self.index.defragment(defragmenter);
    }
}

#[cfg(test)]
impl ZSetTree {
    /// Checks all invariants.
    pub(super) fn check(&self) {
        let (mut entries, mut leaf_count, mut long_count) = (Vec::new(), 0, 0);
        assert_eq!(self.positions.len(), self.branches.len());
        for (position, branch) in self.branches.iter().enumerate() {
            assert!((1..=branch::MAX_LEAVES).contains(&branch.leaves.len()));
            assert_eq!(self.positions[branch.id as usize] as usize, position);
            assert_eq!(branch.len, branch.members_before(branch.leaves.len()));
            for (slot, &id) in branch.leaves.iter().enumerate() {
                let leaf = self.leaves.get(id);
                leaf.check();
                assert_eq!(leaf.branch, branch.id);
                assert_eq!((branch.firsts[slot], branch.counts[slot].into()), (leaf.score(0), leaf.len()));
                entries.extend((0..leaf.len()).map(|offset| (leaf.hash(offset), id)));
                long_count += leaf.long_count(0..leaf.len());
                leaf_count += 1;
            }
        }
        entries.sort_unstable();
        assert!(self.index.checked_entries() == entries);
        assert_eq!((self.len, self.leaf_count(), self.long_count()), (entries.len(), leaf_count, long_count));
        let leaves = self.branches.iter().flat_map(|branch| &branch.leaves).map(|&id| self.leaves.get(id));
        assert_eq!(self.long_bytes, leaves.map(|leaf| leaf.long_bytes(0..leaf.len())).sum::<usize>());
        assert!(!self.leaves.has_too_many_ids());
        assert!(self.iter(0..self.len).map(|(member, score)| (score, member)).is_sorted_by(|a, b| a < b));
    }
}
