//! The leaves of a tree, by ID.

use crate::defragmenter::Defragmenter;
use crate::types::segments::SegmentedVec;
use crate::types::zset::index::LeafId;
use crate::types::zset::leaf::Leaf;
use std::collections::BTreeSet;

/// Number of leaves per segment, the unit of copy-on-write during a snapshot. A segment fills one page.
const SEGMENT: usize = 128;
/// One ID may be unused for this many leaves. Beyond that, leaves are renumbered, which changes the index entries of
/// their members.
const LEAVES_PER_FREE_ID: usize = 8;

#[derive(Clone, Default, Debug)]
pub(super) struct LeafArena {
    /// The leaves, indexed by ID minus one.
    leaves: SegmentedVec<Option<Leaf>, SEGMENT>,
    /// The IDs of removed leaves, for reuse.
    free: BTreeSet<LeafId>,
}

impl LeafArena {
    /// Returns the number of leaves.
    pub(super) fn len(&self) -> usize {
        self.leaves.len() - self.free.len()
    }

    #[inline]
    pub(super) fn last_id(&self) -> LeafId {
        self.leaves.len() as LeafId
    }

    #[inline]
    pub(super) fn get(&self, id: LeafId) -> &Leaf {
        self.leaves[id as usize - 1].as_ref().expect("the ID is in use")
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: LeafId) -> &mut Leaf {
        self.leaves.get_mut(id as usize - 1).as_mut().expect("the ID is in use")
    }

    /// Adds a leaf with the lowest unused ID.
    pub(super) fn add(&mut self, leaf: Leaf) -> LeafId {
        if let Some(id) = self.free.pop_first() {
            *self.leaves.get_mut(id as usize - 1) = Some(leaf);
            return id;
        }
        self.leaves.push(Some(leaf));
        self.last_id()
    }

    pub(super) fn remove(&mut self, id: LeafId) -> Leaf {
        self.free.insert(id);
        self.leaves.get_mut(id as usize - 1).take().expect("the ID is in use")
    }

    #[inline]
    pub(super) fn has_too_many_ids(&self) -> bool {
        self.free.len() * LEAVES_PER_FREE_ID > self.len()
    }

    /// Shortens the range of IDs by one. If a leaf has the last ID, it gets an unused one, which is returned.
    pub(super) fn drop_last_id(&mut self) -> Option<LeafId> {
        self.free.remove(&self.last_id());
        let new = self.leaves.pop().flatten().map(|leaf| self.add(leaf));
        if self.free.is_empty() {
            // An emptied set keeps its root node.
            self.free = BTreeSet::new();
        }
        new
    }

    /// Returns the size of the table in bytes, without the blocks of the leaves.
    pub(super) fn memory_bytes(&self) -> usize {
        // The nodes of the set are about half full.
        self.leaves.memory_bytes() + self.free.len() * 2 * size_of::<LeafId>()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.leaves.unshared_bytes(|leaf| leaf.as_ref().map_or(0, Leaf::unshared_bytes))
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.leaves.defragment(defragmenter, |leaf, defragmenter| {
            leaf.iter_mut().for_each(|leaf| leaf.defragment(defragmenter));
        });
    }
}
