//! Looking up entries by ID.
//!
//! The entries of a compressed node exist only in a temporary buffer. They are therefore passed to a closure, or
//! borrowed from an [`EntryFinder`], instead of being returned by an iterator.

use super::node::NodeReader;
use super::{NodeMap, StreamEntry, StreamId, StreamNode, StreamValue};
use crate::types::chunk::ChunkPosition;
use std::ops::{Bound, RangeBounds};

impl StreamValue {
    /// Calls `visit` for each entry.
    pub fn visit_all(&self, mut visit: impl FnMut(&StreamEntry<'_>)) {
        self.visit_range(StreamId::MIN, StreamId::MAX, |entry| {
            visit(entry);
            true
        });
    }

    /// Calls `visit` for the entries from `start` to `end`, inclusive, and stops if it returns false.
    #[inline]
    pub fn visit_range(&self, start: StreamId, end: StreamId, visit: impl FnMut(&StreamEntry<'_>) -> bool) {
        self.inner.nodes.visit_range(start, end, visit);
    }

    /// Like [`StreamValue::visit_range`], in reverse order.
    pub fn visit_range_back(
        &self,
        start: StreamId,
        end: StreamId,
        mut visit: impl FnMut(&StreamEntry<'_>) -> bool,
    ) {
        for (&master, node) in self.inner.nodes.range(..=end).rev() {
            for entry in node.read(master).entries().rev() {
                if entry.id <= end && !entry.is_deleted() && (entry.id < start || !visit(&entry)) {
                    return;
                }
            }
            if master <= start {
                return;
            }
        }
    }

    pub fn contains(&self, id: StreamId) -> bool {
        let mut is_there = false;
        self.visit_range(id, id, |_| {
            is_there = true;
            false
        });
        is_there
    }

    /// Returns an [`EntryFinder`], which is fastest for IDs in ascending order.
    pub fn finder(&self) -> EntryFinder<'_> {
        EntryFinder::new(&self.inner.nodes)
    }

    /// Returns the ID of the last entry that is not deleted.
    pub fn top_id(&self) -> Option<StreamId> {
        let mut top = None;
        self.visit_range_back(StreamId::MIN, StreamId::MAX, |entry| {
            top = Some(entry.id);
            false
        });
        top
    }

    /// Returns the ID of the first entry, even if that entry is marked as deleted, or `StreamId::MAX` if there is none.
    ///
    /// The result of `MINID ~` depends on node boundaries, which can differ on a replica. Such a trim is therefore
    /// propagated as an exact trim, with this ID as the threshold.
    pub fn first_id_with_deleted(&self) -> StreamId {
        let first = self.inner.nodes.first();
        let first =
            first.and_then(|(&master, node)| node.read(master).entries().next().map(|entry| entry.id));
        first.unwrap_or(StreamId::MAX)
    }
}

impl NodeMap {
    /// See [`StreamValue::visit_range`].
    #[inline]
    pub(super) fn visit_range(
        &self,
        start: StreamId,
        end: StreamId,
        mut visit: impl FnMut(&StreamEntry<'_>) -> bool,
    ) {
        let holder =
            self.range(..=start).next_back().map_or(Bound::Unbounded, |(&id, _)| Bound::Included(id));
        for (&master, node) in self.range((holder, Bound::Unbounded)) {
            if master > end {
                return;
            }
            for entry in node.read(master).entries() {
                if entry.id >= start && !entry.is_deleted() && (entry.id > end || !visit(&entry)) {
                    return;
                }
            }
        }
    }

    /// Returns the lowest ID that is at least `start`, and whose entry is not deleted.
    pub(super) fn first_id_from(&self, start: StreamId) -> Option<StreamId> {
        let mut first = None;
        self.visit_range(start, StreamId::MAX, |entry| {
            first = Some(entry.id);
            false
        });
        first
    }

    /// Whether all entries of a node, including deleted ones, precede `id`. If the next node's master ID shows that,
    /// a compressed node is not decoded.
    pub(super) fn ends_before(&self, master: StreamId, node: &StreamNode, id: StreamId) -> bool {
        (node.is_compressed() && self.master_after(master).is_some_and(|next| next <= id))
            || node.read(master).entries().next_back().is_none_or(|last| last.id < id)
    }

    fn master_after(&self, master: StreamId) -> Option<StreamId> {
        self.range((Bound::Excluded(master), Bound::Unbounded)).next().map(|(&next, _)| next)
    }
}

type IdBounds = (Bound<StreamId>, Bound<StreamId>);

/// Looks up entries. Each lookup resumes where the last one ended, so ascending IDs scan and decode each node only once.
pub struct EntryFinder<'a> {
    nodes: &'a NodeMap,
    /// The current node, and the range of IDs that it can contain.
    node: Option<(NodeReader<'a>, IdBounds)>,
    /// The ID of the last lookup, and where in the current node that lookup ended.
    last_id: StreamId,
    position: Option<ChunkPosition>,
}

impl<'a> EntryFinder<'a> {
    pub(super) fn new(nodes: &'a NodeMap) -> Self {
        EntryFinder { nodes, node: None, last_id: StreamId::MIN, position: None }
    }

    pub fn find(&mut self, id: StreamId) -> Option<StreamEntry<'_>> {
        if !self.node.as_ref().is_some_and(|(_, ids)| ids.contains(&id)) {
            let (&master, node) = self.nodes.range(..=id).next_back()?;
            let end = self.nodes.master_after(master).map_or(Bound::Unbounded, Bound::Excluded);
            self.node = Some((node.read(master), (Bound::Included(master), end)));
            self.position = None;
        } else if id < self.last_id {
            self.position = None;
        }
        self.last_id = id;
        let (node, _) = self.node.as_ref()?;
        node.seek(&mut self.position, id).filter(|entry| entry.id == id && !entry.is_deleted())
    }
}
