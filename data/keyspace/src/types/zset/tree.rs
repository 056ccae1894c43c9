//! Large sorted sets: a tree ordered by score and then member, with subtree counts for fast rank queries.
//!
//! ```text
//!  root      │ branch │ branch │ branch │ …                     no limit
//!  branch    │ first score, count and ID of each leaf │         up to 256 leaves
//!  leaf      │ scores, members │                              up to 64 members
//! ```
//!
//! Three levels are sufficient: with a hundred million members, the root has about ten thousand branches, and summing
//! their counts takes about as long as the rest of the search. Leaf IDs rarely change, so the [`MemberIndex`] can store
//! each member's leaf ID instead of a second copy of the member.

use super::index::{LeafId, MemberIndex};
use super::leaf::{Leaf, NewMember};
use crate::defragmenter::Defragmenter;
use crate::prefetch::{CACHE_LINE, prefetch};
use crate::types::part_with_rank;
use crate::types::segments::SegmentedVec;
use blocks::shrink::{Buffer, Freed};
use std::collections::BTreeSet;
use std::ops::Range;
use triomphe::Arc;

const MAX_LEAVES: usize = 256;
/// Number of leaf pointers per segment, the unit of copy-on-write during a snapshot.
const SEGMENT: usize = 256;
/// The maximum number of unused leaf IDs per leaf. An ID takes so much less memory than a leaf that renumbering leaves
/// any sooner would not be worth its time.
const MAX_FREE_IDS: usize = 8;

/// A search bound in the sort order. [`is_before`](SearchBound::is_before) returns true for the elements that precede it.
pub(super) trait SearchBound {
    /// Returns the bound's score, or `None` for a lexicographic bound. An element with a different score can be ordered
    /// without comparing its member.
    fn score(&self) -> Option<f64>;

    /// Breaks a tie on score: returns whether the element precedes this bound. Calls `member` only if necessary.
    fn is_passed_by<'a>(&self, member: impl FnOnce() -> &'a [u8]) -> bool;

    fn is_before<'a>(&self, score: f64, member: impl FnOnce() -> &'a [u8]) -> bool {
        match self.score() {
            Some(own) if own != score => score < own,
            _ => self.is_passed_by(member),
        }
    }

    /// Returns how many of the given sorted elements precede this bound.
    fn partition<'a>(&self, scores: &[f64], member: impl Fn(usize) -> &'a [u8]) -> usize {
        // Search by score alone first, which needs no unpredictable branches.
        let (mut low, mut high) = match self.score() {
            None => (0, scores.len()),
            Some(own) => {
                let low = scores.partition_point(|score| *score < own);
                if scores.get(low) != Some(&own) {
                    return low;
                }
                // Skip the second binary search in the common case that only one element has this score.
                let rest = &scores[low + 1..];
                let more = rest.first() == Some(&own);
                (low, low + 1 + if more { rest.partition_point(|score| *score == own) } else { 0 })
            }
        };
        while low < high {
            let middle = low + (high - low) / 2;
            if self.is_passed_by(|| member(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

/// The bound just before the element with this score and member.
pub(super) struct ElementBound<'m>(pub f64, pub &'m [u8]);

impl SearchBound for ElementBound<'_> {
    fn score(&self) -> Option<f64> {
        Some(self.0)
    }

    fn is_passed_by<'a>(&self, member: impl FnOnce() -> &'a [u8]) -> bool {
        member() < self.1
    }
}

#[derive(Clone, Default, Debug)]
struct Branch {
    leaves: Vec<LeafId>,
    /// The first score of each leaf.
    firsts: Vec<f64>,
    /// The number of members in each leaf.
    counts: Vec<u32>,
    /// The sum of `counts`.
    len: usize,
}

impl Branch {
    fn grow_for(&mut self, extra: usize) {
        self.leaves.grow_for(extra);
        self.firsts.grow_for(extra);
        self.counts.grow_for(extra);
    }

    fn shrink(&mut self) {
        self.leaves.shrink();
        self.firsts.shrink();
        self.counts.shrink();
    }
}

/// The elements of a large sorted set, with a hash index for lookups by member.
///
/// **Invariants:** no leaf or branch is empty. Each branch's `firsts` and `counts` match its leaves. `index` has
/// exactly one entry per member, which points to that member's leaf.
#[derive(Clone, Default, Debug)]
pub(super) struct ZSetTree {
    branches: Vec<Branch>,
    leaves: LeafArena,
    index: MemberIndex,
    len: usize,
    /// The number of members that have their own block.
    long_count: u32,
    freed_members: Freed,
}

/// A member's leaf and offset, as found through the hash index. Any change to the tree invalidates it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MemberLocation {
    leaf: LeafId,
    offset: usize,
    hash: u32,
}

/// The path from the root to an element: its branch, its leaf within that branch, and its offset within that leaf.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TreePath {
    branch: usize,
    slot: usize,
    offset: usize,
}

// ---- Lookup ----------------------------------------------------------------------------------------------

impl ZSetTree {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn long_count(&self) -> usize {
        self.long_count as usize
    }

    /// Returns whether enough has been removed for the owner to check if a listpack can replace the tree.
    #[inline]
    pub(super) fn take_has_shrunk(&mut self) -> bool {
        self.freed_members.take_if_due(self.len)
    }

    pub(super) fn leaf_count(&self) -> usize {
        self.branches.iter().map(|branch| branch.leaves.len()).sum()
    }

    /// Returns the memory usage in bytes, estimated from a sample of the leaves.
    pub(super) fn memory_bytes(&self) -> usize {
        const SAMPLES: usize = 16;
        let leaf_count = self.leaf_count();
        let branches: usize = self.branches.iter().map(|branch| branch.leaves.capacity() * 16).sum();
        let step = (leaf_count / SAMPLES).max(1);
        let ids = self.branches.iter().flat_map(|branch| &branch.leaves).step_by(step);
        let (samples, bytes) = ids
            .take(SAMPLES)
            .fold((0, 0), |(samples, bytes), &id| (samples + 1, bytes + self.leaves.get(id).memory_bytes()));
        self.index.memory_bytes()
            + self.leaves.memory_bytes()
            + self.branches.capacity() * size_of::<Branch>()
            + branches
            + bytes * leaf_count / samples.max(1)
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        let branches: usize = self.branches.iter().map(|branch| branch.leaves.capacity() * 16).sum();
        let of_leaf = |leaf: &Option<Arc<Leaf>>| {
            leaf.as_ref().filter(|leaf| leaf.is_unique()).map_or(0, |leaf| leaf.unshared_bytes())
        };
        branches + self.index.unshared_bytes() + self.leaves.leaves.unshared_bytes(of_leaf)
    }

    fn leaf_at(&self, place: TreePath) -> &Leaf {
        self.leaves.get(self.branches[place.branch].leaves[place.slot])
    }

    /// Prefetches the memory that [`ZSetTree::find`] will read for these hashes, so that their cache misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u32>) {
        let mut hashes = hashes.inspect(|&hash| self.index.prefetch(hash));
        let hashes: [_; super::ZSetValue::PREFETCHED] = std::array::from_fn(|_| hashes.next());
        let leaves = hashes.map(|hash| Some((self.leaves.get(self.index.find(hash?).next()?), hash?)));
        leaves.into_iter().flatten().for_each(|(leaf, _)| leaf.prefetch());
        for (leaf, hash) in leaves.into_iter().flatten() {
            leaf.with_hash(hash).for_each(|offset| leaf.prefetch_member(offset));
        }
    }

    /// Returns the location of a member, if it exists.
    pub(super) fn find(&self, hash: u32, member: &[u8]) -> Option<MemberLocation> {
        self.index.find(hash).find_map(|leaf| {
            let offset = self.leaves.get(leaf).find(hash, member)?;
            Some(MemberLocation { leaf, offset, hash })
        })
    }

    pub(super) fn score(&self, spot: MemberLocation) -> f64 {
        self.leaves.get(spot.leaf).score(spot.offset)
    }

    /// Returns the number of elements before a bound.
    pub(super) fn rank_of(&self, bound: &impl SearchBound) -> usize {
        let Some(place) = self.locate(bound) else { return 0 };
        let branch = &self.branches[place.branch];
        let before: usize = self.branches[..place.branch].iter().map(|branch| branch.len).sum();
        before + branch.counts[..place.slot].iter().map(|&count| count as usize).sum::<usize>() + place.offset
    }

    /// Returns the path to `bound`, or `None` if the tree is empty. A bound between two leaves resolves to the end of
    /// the earlier leaf.
    fn locate(&self, bound: &impl SearchBound) -> Option<TreePath> {
        // Fast path for loading: RDB files list members in descending order, so each is inserted at the front.
        let first = TreePath { branch: 0, slot: 0, offset: 0 };
        if bound.score().is_some()
            && !bound.is_before(self.branches.first()?.firsts[0], || self.leaf_at(first).member(0))
        {
            return Some(first);
        }
        let place = self.locate_leaf(bound)?;
        let leaf = self.leaf_at(place);
        Some(TreePath { offset: bound.partition(leaf.scores(), |offset| leaf.member(offset)), ..place })
    }

    /// Returns the path to the start of the leaf that `bound` falls in, or `None` if the tree is empty. A bound between
    /// two leaves resolves to the earlier leaf.
    fn locate_leaf(&self, bound: &impl SearchBound) -> Option<TreePath> {
        let begin = |leaf: LeafId| self.leaves.get(leaf).member(0);
        let is_behind = |branch: &Branch| bound.is_before(branch.firsts[0], || begin(branch.leaves[0]));
        let branch_index = self.branches.partition_point(is_behind).saturating_sub(1);
        let branch = self.branches.get(branch_index)?;
        let slot = bound.partition(&branch.firsts, |slot| begin(branch.leaves[slot])).saturating_sub(1);
        Some(TreePath { branch: branch_index, slot, offset: 0 })
    }

    /// Returns the path from the root to the member at `spot`.
    fn place_of(&self, spot: MemberLocation, member: &[u8]) -> Option<TreePath> {
        let holds = |place: &TreePath| self.branches[place.branch].leaves[place.slot] == spot.leaf;
        let place = self.locate_leaf(&ElementBound(self.score(spot), member))?;
        // If the member is the first in its leaf, its bound lies between two leaves and the search returns the earlier
        // one. In that case, advance to the next leaf.
        let place = if holds(&place) { Some(place) } else { self.next_leaf(place).filter(holds) };
        place.map(|place| TreePath { offset: spot.offset, ..place })
    }

    fn next_leaf(&self, place: TreePath) -> Option<TreePath> {
        if place.slot + 1 < self.branches[place.branch].leaves.len() {
            return Some(TreePath { slot: place.slot + 1, offset: 0, ..place });
        }
        (place.branch + 1 < self.branches.len()).then_some(TreePath {
            branch: place.branch + 1,
            slot: 0,
            offset: 0,
        })
    }

    fn previous_leaf(&self, place: TreePath) -> Option<TreePath> {
        let (branch, slot) = match place.slot.checked_sub(1) {
            Some(slot) => (place.branch, slot),
            None => {
                let branch = place.branch.checked_sub(1)?;
                (branch, self.branches[branch].leaves.len() - 1)
            }
        };
        Some(TreePath { branch, slot, offset: self.branches[branch].counts[slot] as usize })
    }

    fn locate_rank(&self, rank: usize) -> Option<TreePath> {
        let (branch, rank) = part_with_rank(self.branches.iter().map(|branch| branch.len), self.len, rank)?;
        let Branch { counts, len, .. } = &self.branches[branch];
        let (slot, offset) = part_with_rank(counts.iter().map(|&count| count as usize), *len, rank)?;
        Some(TreePath { branch, slot, offset })
    }

    /// Returns the elements with these ranks.
    pub(super) fn iter(&self, ranks: Range<usize>) -> Iter<'_> {
        let ranks = ranks.start..ranks.end.min(self.len);
        let none = TreePath { branch: 0, slot: 0, offset: 0 };
        let front = self.locate_rank(ranks.start).unwrap_or(none);
        let back = if ranks.len() > 1 { self.locate_rank(ranks.end - 1).unwrap_or(none) } else { front };
        Iter { tree: self, front, back: TreePath { offset: back.offset + 1, ..back }, rest: ranks.len() }
    }

    /// Visits at least `count` members, unless the scan ends first. Returns the next cursor, or 0 at the end.
    ///
    /// The members are scattered across leaves, so they are looked up in stages, each of which prefetches for the next.
    pub(super) fn scan(&self, mut cursor: u64, count: usize, mut visit: impl FnMut(&[u8], f64)) -> u64 {
        /// The number of index buckets per batch. Together they hold about as many members as one bucket of a large set.
        const BUCKETS: usize = 4;
        let mut entries = Vec::with_capacity(8 * BUCKETS);
        let mut members = Vec::with_capacity(8 * BUCKETS);
        let mut visited = 0;
        loop {
            for _ in 0..BUCKETS {
                cursor = self.index.scan(cursor, |hash, id| entries.push((self.leaves.get(id), hash)));
                if cursor == 0 {
                    break;
                }
            }
            for &(leaf, _) in &entries {
                // A leaf is not aligned, so it can reach into a third cache line.
                for offset in [0, CACHE_LINE, size_of::<Leaf>() - 1] {
                    prefetch(std::ptr::from_ref(leaf).wrapping_byte_add(offset));
                }
            }
            self.index.prefetch_scan(cursor, BUCKETS);
            entries.iter().for_each(|(leaf, _)| leaf.prefetch());
            for (index, &(leaf, hash)) in entries.iter().enumerate() {
                let before = members.len();
                for offset in leaf.with_hash(hash) {
                    leaf.prefetch_member(offset);
                    members.push((leaf, offset));
                }
                // Members of one leaf with the same hash have equal entries, and the first entry covers them all.
                let is_equal = |other: &(&Leaf, u32)| std::ptr::eq(other.0, leaf) && other.1 == hash;
                if members.len() > before + 1 && entries[..index].iter().any(is_equal) {
                    members.truncate(before);
                }
            }
            entries.clear();
            visited += members.len();
            members.drain(..).for_each(|(leaf, offset)| visit(leaf.member(offset), leaf.score(offset)));
            if cursor == 0 || visited >= count {
                return cursor;
            }
        }
    }
}

/// An iterator over elements, in both directions.
#[derive(Clone)]
pub(super) struct Iter<'a> {
    tree: &'a ZSetTree,
    front: TreePath,
    /// The position after the last element.
    back: TreePath,
    rest: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], f64);

    fn next(&mut self) -> Option<Self::Item> {
        self.rest = self.rest.checked_sub(1)?;
        let mut leaf = self.tree.leaf_at(self.front);
        if self.front.offset == leaf.len() {
            self.front = self.tree.next_leaf(self.front)?;
            leaf = self.tree.leaf_at(self.front);
        }
        let offset = self.front.offset;
        self.front.offset += 1;
        Some((leaf.member(offset), leaf.score(offset)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.rest, Some(self.rest))
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.rest = self.rest.checked_sub(1)?;
        if self.back.offset == 0 {
            self.back = self.tree.previous_leaf(self.back)?;
        }
        self.back.offset -= 1;
        let leaf = self.tree.leaf_at(self.back);
        Some((leaf.member(self.back.offset), leaf.score(self.back.offset)))
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl ZSetTree {
    /// Adds a new member.
    pub(super) fn insert(&mut self, score: f64, hash: u32, member: &[u8]) {
        let member = NewMember::new(member);
        self.long_count = self.long_count.wrapping_add(matches!(member, NewMember::Long(_)).into());
        self.put_in(score, hash, member, None);
    }

    /// Inserts a member into its leaf. If the member is already indexed, `was_in` is the leaf that the index points to.
    fn put_in(&mut self, score: f64, hash: u32, member: NewMember<'_>, was_in: Option<LeafId>) {
        let place =
            self.locate(&ElementBound(score, member.bytes())).unwrap_or_else(|| self.add_first_leaf());
        let id = self.branches[place.branch].leaves[place.slot];
        self.leaves.get_mut(id).insert(place.offset, score, hash, member);
        match was_in {
            None => self.index.insert(hash, id),
            Some(old) if old != id => self.index.repoint(hash, old, id),
            Some(_) => {}
        }
        self.len += 1;
        self.branches[place.branch].len += 1;
        self.refresh(place.branch, place.slot);
        if self.leaves.get(id).is_full() {
            self.split_leaf(place);
        }
    }

    /// Creates the first leaf of an empty tree.
    fn add_first_leaf(&mut self) -> TreePath {
        let id = self.leaves.add(Leaf::default());
        self.branches.grow_for(1);
        self.branches.push(Branch { leaves: vec![id], firsts: vec![0.0], counts: vec![0], len: 0 });
        TreePath { branch: 0, slot: 0, offset: 0 }
    }

    /// Changes the score of the member at `spot`.
    pub(super) fn update(&mut self, spot: MemberLocation, score: f64, member: &[u8]) {
        if self.stays_in_place(spot, score, member) {
            return self.leaves.get_mut(spot.leaf).set_score(spot.offset, score);
        }
        // Leave the index entry pointing to the old leaf during the move, so that `put_in` has to update it at most
        // once.
        if let Some(place) = self.place_of(spot, member) {
            let block = self.leaves.get(spot.leaf).long_member(spot.offset).cloned();
            let member = block.map_or(NewMember::Short(member), NewMember::Long);
            self.take_out(place, 1);
            self.put_in(score, spot.hash, member, Some(spot.leaf));
        }
    }

    /// Whether a member's score can be updated without moving the member, as is true of most small changes. Always
    /// false for the first and last members of a leaf.
    fn stays_in_place(
        &self,
        MemberLocation { leaf, offset, .. }: MemberLocation,
        score: f64,
        member: &[u8],
    ) -> bool {
        let leaf = self.leaves.get(leaf);
        let at = ElementBound(score, member);
        offset > 0
            && offset + 1 < leaf.len()
            && at.is_before(leaf.score(offset - 1), || leaf.member(offset - 1))
            && !at.is_before(leaf.score(offset + 1), || leaf.member(offset + 1))
    }

    /// Removes the member at `spot`.
    pub(super) fn remove(&mut self, spot: MemberLocation, member: &[u8]) {
        if let Some(place) = self.place_of(spot, member) {
            self.remove_at(place, 1);
        }
    }

    /// Removes the elements with these ranks.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let mut rest = ranks.len();
        while rest > 0
            && let Some(place) = self.locate_rank(ranks.start)
        {
            let count = rest.min(self.leaf_at(place).len() - place.offset);
            self.remove_at(place, count);
            rest -= count;
        }
    }

    /// Removes `count` elements from one leaf and from the index, starting at `place`.
    fn remove_at(&mut self, place: TreePath, count: usize) {
        let id = self.branches[place.branch].leaves[place.slot];
        let leaf = self.leaves.get(id);
        for offset in place.offset..place.offset + count {
            self.index.remove(leaf.hash(offset), id);
            self.long_count = self.long_count.wrapping_sub(leaf.long_member(offset).is_some().into());
        }
        self.freed_members.add(count);
        self.take_out(place, count);
        while self.leaves.has_too_many_ids() {
            self.drop_last_id();
        }
    }

    /// Shortens the range of leaf IDs by one. If a leaf has the last ID, it gets the lowest unused one.
    #[cold]
    fn drop_last_id(&mut self) {
        let old = self.leaves.last_id();
        if self.leaves.free.remove(&old) {
            self.leaves.leaves.pop();
            return;
        }
        let first = MemberLocation { leaf: old, offset: 0, hash: 0 };
        let place = self.place_of(first, self.leaves.get(old).member(0)).expect("each leaf is in a branch");
        let new = self.leaves.renumber_last();
        self.branches[place.branch].leaves[place.slot] = new;
        self.leaves.get(new).hashes().iter().for_each(|&hash| self.index.repoint(hash, old, new));
    }

    /// Removes `count` elements from a leaf, but not from the index.
    fn take_out(&mut self, place: TreePath, count: usize) {
        let id = self.branches[place.branch].leaves[place.slot];
        let leaf = self.leaves.get_mut(id);
        leaf.remove(place.offset, count);
        self.len -= count;
        self.branches[place.branch].len -= count;
        if leaf.len() == 0 {
            self.leaves.remove(id);
            self.drop_slot(place.branch, place.slot);
        } else {
            self.refresh(place.branch, place.slot);
            self.merge_leaf(place.branch, place.slot);
        }
        self.merge_branch(place.branch);
    }

    /// Updates the first score and member count that a branch caches for one of its leaves.
    fn refresh(&mut self, branch: usize, slot: usize) {
        let branch = &mut self.branches[branch];
        let leaf = self.leaves.get(branch.leaves[slot]);
        branch.firsts[slot] = leaf.score(0);
        branch.counts[slot] = leaf.len() as u32;
    }

    fn drop_slot(&mut self, branch: usize, slot: usize) {
        let branch = &mut self.branches[branch];
        branch.leaves.remove(slot);
        branch.firsts.remove(slot);
        branch.counts.remove(slot);
        branch.shrink();
    }

    fn split_leaf(&mut self, place: TreePath) {
        let branch = &self.branches[place.branch];
        let id = branch.leaves[place.slot];
        let leaf = self.leaves.get_mut(id);
        // When inserting at either end of the set, split off only the new member, so that sequential inserts leave full
        // leaves.
        let is_tail = place.slot + 1 == branch.leaves.len() && place.branch + 1 == self.branches.len();
        let ascending = is_tail && place.offset + 1 == leaf.len();
        let descending = place == TreePath { branch: 0, slot: 0, offset: 0 };
        let moved = if descending {
            let rest = leaf.split_off(1);
            std::mem::replace(leaf, rest)
        } else {
            leaf.split_off(if ascending { leaf.len() - 1 } else { leaf.len() / 2 })
        };
        let moved_hashes = moved.hashes().to_vec();
        let moved_id = self.leaves.add(moved);
        moved_hashes.into_iter().for_each(|hash| self.index.repoint(hash, id, moved_id));

        let branch = &mut self.branches[place.branch];
        branch.grow_for(1);
        branch.leaves.insert(place.slot + usize::from(!descending), moved_id);
        branch.firsts.insert(place.slot + 1, 0.0);
        branch.counts.insert(place.slot + 1, 0);
        self.refresh(place.branch, place.slot);
        self.refresh(place.branch, place.slot + 1);
        if self.branches[place.branch].leaves.len() > MAX_LEAVES {
            self.split_branch(place.branch, ascending);
        }
    }

    fn split_branch(&mut self, index: usize, ascending: bool) {
        let branch = &mut self.branches[index];
        let middle = if ascending { branch.leaves.len() - 1 } else { branch.leaves.len() / 2 };
        let mut tail = Branch {
            leaves: branch.leaves.split_off(middle),
            firsts: branch.firsts.split_off(middle),
            counts: branch.counts.split_off(middle),
            len: 0,
        };
        tail.len = tail.counts.iter().map(|&count| count as usize).sum();
        branch.len -= tail.len;
        branch.shrink();
        self.branches.grow_for(1);
        self.branches.insert(index + 1, tail);
    }

    /// Merges a small leaf with a neighbor, if both fit into one.
    fn merge_leaf(&mut self, branch: usize, slot: usize) {
        let leaves = &self.branches[branch].leaves;
        let may_merge = |left: usize| {
            let (left, right) = (leaves.get(left), leaves.get(left + 1));
            let ids = left.copied().zip(right.copied());
            ids.filter(|&(left, right)| self.leaves.get(left).may_merge_with(self.leaves.get(right)))
        };
        let with_next = may_merge(slot).map(|ids| (slot, ids));
        let with_previous = || slot.checked_sub(1).and_then(|slot| may_merge(slot).map(|ids| (slot, ids)));
        let Some((left_slot, (left, right))) = with_next.or_else(with_previous) else { return };

        let taken = self.leaves.remove(right);
        taken.hashes().iter().for_each(|&hash| self.index.repoint(hash, right, left));
        self.leaves.get_mut(left).append(&taken);
        self.drop_slot(branch, left_slot + 1);
        self.refresh(branch, left_slot);
    }

    /// Removes an empty branch, or merges a small one with the next.
    fn merge_branch(&mut self, index: usize) {
        let branch = &self.branches[index];
        if branch.leaves.is_empty() {
            self.branches.remove(index);
            return self.branches.shrink();
        }
        let fits = |next: &Branch| branch.leaves.len() + next.leaves.len() <= MAX_LEAVES / 2;
        if self.branches.get(index + 1).is_some_and(fits) {
            let next = self.branches.remove(index + 1);
            self.branches.shrink();
            let branch = &mut self.branches[index];
            branch.grow_for(next.leaves.len());
            branch.leaves.extend(next.leaves);
            branch.firsts.extend(next.firsts);
            branch.counts.extend(next.counts);
            branch.len += next.len;
        }
    }
}

// ---- Leaves by ID ----------------------------------------------------------------------------------------

#[derive(Clone, Default, Debug)]
struct LeafArena {
    /// The leaves, indexed by ID minus one, and shared copy-on-write with clones of the tree.
    leaves: SegmentedVec<Option<Arc<Leaf>>, SEGMENT>,
    /// The IDs of removed leaves, for reuse.
    free: BTreeSet<LeafId>,
}

impl LeafArena {
    #[inline]
    fn get(&self, id: LeafId) -> &Leaf {
        self.leaves[id as usize - 1].as_ref().expect("the ID is in use")
    }

    fn get_mut(&mut self, id: LeafId) -> &mut Leaf {
        Arc::make_mut(self.leaves.get_mut(id as usize - 1).as_mut().expect("the ID is in use"))
    }

    fn last_id(&self) -> LeafId {
        self.leaves.len() as LeafId
    }

    fn add(&mut self, leaf: Leaf) -> LeafId {
        self.put(Some(Arc::new(leaf)))
    }

    fn put(&mut self, leaf: Option<Arc<Leaf>>) -> LeafId {
        if let Some(id) = self.free.pop_first() {
            *self.leaves.get_mut(id as usize - 1) = leaf;
            return id;
        }
        self.leaves.push(leaf);
        self.last_id()
    }

    fn remove(&mut self, id: LeafId) -> Arc<Leaf> {
        let leaf = self.leaves.get_mut(id as usize - 1).take().expect("the ID is in use");
        self.free.insert(id);
        if self.free.len() == self.leaves.len() {
            *self = LeafArena::default();
        }
        leaf
    }

    #[inline]
    fn has_too_many_ids(&self) -> bool {
        self.free.len() > MAX_FREE_IDS * (self.leaves.len() - self.free.len())
    }

    /// Gives the last leaf the lowest unused ID, and returns that ID.
    fn renumber_last(&mut self) -> LeafId {
        let last = self.leaves.pop().flatten();
        self.put(last)
    }

    fn memory_bytes(&self) -> usize {
        // The nodes of the set are about half full.
        self.leaves.memory_bytes() + self.free.len() * 2 * size_of::<LeafId>()
    }
}

#[cfg(test)]
impl ZSetTree {
    /// Checks all invariants.
    pub(super) fn check(&self) {
        let mut len = 0;
        let mut last: Option<(f64, Vec<u8>)> = None;
        for branch in &self.branches {
            assert!(!branch.leaves.is_empty() && branch.leaves.len() <= MAX_LEAVES);
            let mut branch_len = 0;
            for (slot, &id) in branch.leaves.iter().enumerate() {
                let leaf = self.leaves.get(id);
                assert!(leaf.len() > 0);
                assert_eq!((branch.firsts[slot], branch.counts[slot] as usize), (leaf.score(0), leaf.len()));
                branch_len += leaf.len();
                for offset in 0..leaf.len() {
                    let (score, member) = (leaf.score(offset), leaf.member(offset));
                    assert!(last.as_ref().is_none_or(|(before, held)| {
                        ElementBound(score, member).is_before(*before, || held)
                    }));
                    last = Some((score, member.to_vec()));
                    let hash = leaf.hash(offset);
                    let entries = self.index.find(hash).filter(|&held| held == id).count();
                    assert_eq!(entries, leaf.hashes().iter().filter(|&&held| held == hash).count());
                }
            }
            assert_eq!(branch.len, branch_len);
            len += branch_len;
        }
        assert_eq!(self.len, len);
        assert_eq!(self.leaves.leaves.iter().flatten().count(), self.leaf_count());
        assert_eq!(self.leaves.leaves.len() - self.leaves.free.len(), self.leaf_count());
    }
}

impl ZSetTree {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| defragmenter.vec(&mut self.branches));
        defragmenter.indices(self.branches.len(), |defragmenter, index| {
            let branch = &mut self.branches[index];
            defragmenter.vec(&mut branch.leaves);
            defragmenter.vec(&mut branch.firsts);
            defragmenter.vec(&mut branch.counts);
        });
        self.leaves.leaves.defragment(defragmenter, |leaf, defragmenter| {
            if let Some(leaf) = leaf.as_mut().and_then(|leaf| defragmenter.shared(leaf)) {
                leaf.defragment(defragmenter);
            }
        });
        self.index.defragment(defragmenter);
    }
}
