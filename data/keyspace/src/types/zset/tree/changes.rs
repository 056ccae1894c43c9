//! Insertion and removal, and the splits and merges that they cause.

use super::branch::{Branch, MAX_LEAVES};
use super::{MemberLocation, TreePath, ZSetTree};
use crate::types::zset::bound::{ElementBound, SearchBound};
use crate::types::zset::index::{LeafId, MemberHash, MemberIndex};
use crate::types::zset::leaf::{Item, Leaf, LongMember, MAX_MEMBERS};
use blocks::shrink::{Buffer, with_room};
use std::ops::Range;

/// Calls `change` for the hash of each member at `offsets` of a leaf, after it has prefetched all their buckets.
#[inline]
pub(super) fn change_entries(
    index: &mut MemberIndex,
    leaf: &Leaf,
    offsets: Range<usize>,
    mut change: impl FnMut(&mut MemberIndex, MemberHash, usize),
) {
    let mut hashes = [MemberHash::default(); MAX_MEMBERS];
    for offset in offsets.clone() {
        hashes[offset] = leaf.hash(offset);
        index.prefetch(hashes[offset]);
    }
    if offsets.len() > 1 {
        hashes[offsets.clone()].iter().for_each(|&hash| index.prefetch_overflow(hash));
    }
    offsets.for_each(|offset| change(index, hashes[offset], offset));
}

/// Updates the index after all members of `leaf` have moved.
fn repoint(index: &mut MemberIndex, leaf: &Leaf, from: LeafId, to: LeafId) {
    change_entries(index, leaf, 0..leaf.len(), |index, hash, _| index.repoint(hash, from, to));
}

// ---- Members ---------------------------------------------------------------------------------------------

impl ZSetTree {
    /// Adds a new member.
    pub(crate) fn insert(&mut self, score: f64, hash: MemberHash, member: &[u8]) {
        let long = LongMember::of(member, hash);
        self.long_count = self.long_count.wrapping_add(long.is_some().into());
        self.long_bytes += if long.is_some() { member.len() } else { 0 };
        let id = self.put_in(Item::new(score, hash, member, long.as_ref()));
        self.index.grow_for(self.len, self.leaves.last_id());
        self.index.insert(hash, id);
    }

    /// Changes the score of the member at `spot`.
    pub(crate) fn update(&mut self, spot: MemberLocation, score: f64, hash: MemberHash, member: &[u8]) {
        if self.stays_in_place(spot, score, member)
            && self.leaves.get_mut(spot.leaf).try_set_score(spot.offset, score)
        {
            return;
        }
        // The index entry keeps the old leaf's ID during the move, so that it changes at most once.
        let long = self.leaves.get(spot.leaf).long_member(spot.offset).cloned();
        self.take_out(self.place_of(spot), 1);
        let id = self.put_in(Item::new(score, hash, member, long.as_ref()));
        if id != spot.leaf {
            self.index.repoint(hash, spot.leaf, id);
        }
        self.shrink_tables();
    }

    /// Whether a member's score can be updated without moving the member, as is true of most small changes. Always
    /// false for the first and last members of a leaf.
    fn stays_in_place(
        &self,
        MemberLocation { leaf, offset }: MemberLocation,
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
    pub(crate) fn remove(&mut self, spot: MemberLocation) {
        self.remove_at(self.place_of(spot), 1);
        self.shrink_tables();
    }

    /// Removes the elements with these ranks, a leaf at a time.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        if ranks == (0..self.len) {
            *self = ZSetTree::default();
            return;
        }
        let mut rest = ranks.len();
        while rest > 0
            && let Some(place) = self.locate_rank(ranks.start)
        {
            let count = rest.min(self.leaf_at(place).len() - place.offset);
            rest -= count;
            if let Some(next) = self.next_leaf(place).filter(|_| rest > 0) {
                self.leaf_at(next).prefetch_scores();
            }
            self.remove_at(place, count);
        }
        self.shrink_tables();
    }

    /// Removes `count` elements from one leaf and from the index, starting at `place`.
    fn remove_at(&mut self, place: TreePath, count: usize) {
        let (id, offsets) = (self.id_at(place), place.offset..place.offset + count);
        let leaf = self.leaves.get(id);
        self.long_count = self.long_count.wrapping_sub(leaf.long_count(offsets.clone()) as u32);
        self.long_bytes -= leaf.long_bytes(offsets.clone());
        change_entries(&mut self.index, leaf, offsets, |index, hash, _| index.remove(hash, id));
        self.freed_members.add(count);
        self.take_out(place, count);
    }

    /// Returns unused leaf IDs and index buckets.
    #[inline]
    fn shrink_tables(&mut self) {
        while self.leaves.has_too_many_ids() {
            self.drop_last_id();
        }
        self.index.shrink_to(self.len, self.leaves.last_id());
    }

    #[cold]
    fn drop_last_id(&mut self) {
        let old = self.leaves.last_id();
        let Some(new) = self.leaves.drop_last_id() else { return };
        let leaf = self.leaves.get(new);
        let branch = &mut self.branches[self.positions[leaf.branch as usize] as usize];
        let slot = branch.slot_of(old);
        branch.leaves[slot] = new;
        repoint(&mut self.index, leaf, old, new);
    }
}

// ---- Leaves ----------------------------------------------------------------------------------------------

impl ZSetTree {
    /// Inserts an element into a leaf, but not into the index. Returns the ID of the leaf.
    fn put_in(&mut self, item: Item<'_>) -> LeafId {
        let alone = || Leaf::of([item].into_iter(), 0);
        self.len += 1;
        loop {
            let Some(place) = self.locate(&ElementBound(item.score, item.member())) else {
                self.add_branch(0, Branch::default());
                return self.add_leaf(TreePath::default(), alone());
            };
            let id = self.id_at(place);
            let leaf = self.leaves.get_mut(id);
            if (leaf.load() + item.load()).fits() {
                leaf.insert(place.offset, item);
                self.branches[place.branch].refresh(place.slot, leaf);
                return id;
            }
            // At either end of the set, start a new leaf, so that sequential inserts leave full leaves.
            if place.offset == leaf.len() && self.next_leaf(place).is_none() {
                return self.add_leaf(TreePath { slot: place.slot + 1, ..place }, alone());
            }
            if place == TreePath::default() {
                return self.add_leaf(place, alone());
            }
            self.split_leaf(place);
        }
    }

    /// Removes `count` elements from a leaf, but not from the index.
    fn take_out(&mut self, place: TreePath, count: usize) {
        let id = self.id_at(place);
        let (leaf, branch) = (self.leaves.get_mut(id), &mut self.branches[place.branch]);
        self.len -= count;
        if count == leaf.len() {
            self.leaves.remove(id);
            branch.remove(place.slot);
            return self.merge_branch(place.branch);
        }
        leaf.remove(place.offset..place.offset + count);
        branch.refresh(place.slot, leaf);
        self.merge_leaf(place);
    }

    /// Inserts a leaf before the one at `place`, and returns its ID. Does not index its members.
    fn add_leaf(&mut self, place: TreePath, mut leaf: Leaf) -> LeafId {
        let is_last_branch = place.branch + 1 == self.branches.len();
        let branch = &mut self.branches[place.branch];
        leaf.branch = branch.id;
        let id = self.leaves.add(leaf);
        branch.insert(place.slot, id, self.leaves.get(id));
        if branch.leaves.len() > MAX_LEAVES {
            let is_ascending = is_last_branch && place.slot == MAX_LEAVES;
            let tail = branch.split_off(if is_ascending { MAX_LEAVES } else { MAX_LEAVES / 2 });
            self.add_branch(place.branch + 1, tail);
        }
        self.index.grow_for(self.len, self.leaves.last_id());
        id
    }

    /// Makes room for an insertion at `place`.
    #[cold]
    fn split_leaf(&mut self, place: TreePath) {
        let id = self.id_at(place);
        let leaf = self.leaves.get_mut(id);
        let middle = leaf.len() / 2;
        let tail = Leaf::of(leaf.items(middle..leaf.len()), leaf.branch);
        *leaf = Leaf::of(leaf.items(0..middle), leaf.branch);
        self.branches[place.branch].refresh(place.slot, leaf);
        let tail_id = self.add_leaf(TreePath { slot: place.slot + 1, ..place }, tail);
        repoint(&mut self.index, self.leaves.get(tail_id), id, tail_id);
        // A leaf with a very long member splits at a few members, so the half that does not grow can be tiny. Only that
        // half merges, and not with the other one, or the insertion might never find room.
        if place.offset > middle {
            let head = self.place_of(MemberLocation { leaf: id, offset: 0 });
            self.merge_pair(head, head.slot.saturating_sub(1)..head.slot);
        } else {
            let tail = self.place_of(MemberLocation { leaf: tail_id, offset: 0 });
            self.merge_pair(tail, tail.slot..tail.slot + 1);
        }
    }

    /// Merges a leaf with a neighbor, if both fit into one with room to spare.
    #[inline]
    fn merge_leaf(&mut self, place: TreePath) {
        self.merge_pair(place, place.slot.saturating_sub(1)..place.slot + 1);
    }

    /// Merges the first leaf at `slots` of a branch that fits into one with its successor, with room to spare.
    #[inline]
    fn merge_pair(&mut self, place: TreePath, mut slots: Range<usize>) {
        let Branch { leaves, counts, .. } = &self.branches[place.branch];
        let load = |slot: usize| self.leaves.get(leaves[slot]).load();
        // The counts rule out most neighbors without a cache miss.
        let may_merge = |&left: &usize| {
            left + 1 < leaves.len()
                && with_room(usize::from(counts[left] + counts[left + 1])) <= MAX_MEMBERS
                && (load(left) + load(left + 1)).fits_with_room()
        };
        if let Some(left) = slots.find(may_merge) {
            self.merge_with_next(TreePath { slot: left, ..place });
        }
    }

    #[cold]
    fn merge_with_next(&mut self, place: TreePath) {
        let branch = &mut self.branches[place.branch];
        let ids = [branch.leaves[place.slot], branch.leaves[place.slot + 1]];
        let [left, right] = ids.map(|id| self.leaves.get(id));
        let merged = Leaf::of(left.items(0..left.len()).chain(right.items(0..right.len())), branch.id);
        // The larger leaf keeps its ID, so that fewer index entries change.
        let [kept, dropped] = if left.len() >= right.len() { ids } else { [ids[1], ids[0]] };
        repoint(&mut self.index, &self.leaves.remove(dropped), dropped, kept);
        branch.remove(place.slot + 1);
        branch.leaves[place.slot] = kept;
        branch.refresh(place.slot, &merged);
        *self.leaves.get_mut(kept) = merged;
        self.merge_branch(place.branch);
    }
}

// ---- Branches --------------------------------------------------------------------------------------------

impl ZSetTree {
    /// Inserts a branch at `position`, and gives it an ID.
    fn add_branch(&mut self, position: usize, branch: Branch) {
        self.branches.grow_for(1);
        self.branches.insert(position, branch);
        self.positions.grow_for(1);
        self.positions.push(0);
        self.set_branch_id(position, self.positions.len() as u32 - 1);
        self.note_positions(position);
    }

    /// Removes a branch. Its ID goes to the branch with the highest ID.
    fn remove_branch(&mut self, position: usize) -> Branch {
        let last = self.positions.pop().expect("each branch has an ID") as usize;
        if last != position {
            self.set_branch_id(last, self.branches[position].id);
        }
        let removed = self.branches.remove(position);
        self.note_positions(position.min(last));
        self.branches.shrink();
        self.positions.shrink();
        removed
    }

    fn set_branch_id(&mut self, position: usize, id: u32) {
        let branch = &mut self.branches[position];
        branch.id = id;
        branch.leaves.iter().for_each(|&leaf| self.leaves.get_mut(leaf).branch = id);
    }

    /// Updates `positions` for the branches from `first` on.
    fn note_positions(&mut self, first: usize) {
        for (position, branch) in self.branches.iter().enumerate().skip(first) {
            self.positions[branch.id as usize] = position as u32;
        }
    }

    /// Removes an empty branch, or merges a small one with a neighbor.
    fn merge_branch(&mut self, position: usize) {
        if self.branches[position].leaves.is_empty() {
            self.remove_branch(position);
            return;
        }
        let may_merge = |&left: &usize| {
            let pair = self.branches.get(left..left + 2);
            pair.is_some_and(|pair| pair[0].leaves.len() + pair[1].leaves.len() <= MAX_LEAVES / 2)
        };
        if let Some(left) = (position.saturating_sub(1)..position + 1).find(may_merge) {
            let next = self.remove_branch(left + 1);
            self.branches[left].append(next);
            self.set_branch_id(left, self.branches[left].id);
        }
    }
}
