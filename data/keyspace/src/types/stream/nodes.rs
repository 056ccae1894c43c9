//! A stream's nodes, indexed by master ID (the first ID added to each node). The last node is stored outside the
//! `BTreeMap`, so the common single-node stream avoids the map's minimum allocation of eleven items.

use super::{StreamId, StreamNode};
use crate::defragmenter::Defragmenter;
use std::collections::{BTreeMap, btree_map};
use std::iter::Chain;
use std::ops::{Bound, RangeBounds};
use triomphe::Arc;

pub(super) type NodeRange<'a> = Chain<
    btree_map::Range<'a, StreamId, Arc<StreamNode>>,
    std::option::IntoIter<(&'a StreamId, &'a Arc<StreamNode>)>,
>;

/// **Invariant:** `last` is the node with the greatest ID.
#[derive(Clone, Default, Debug)]
pub(super) struct NodeMap {
    earlier: BTreeMap<StreamId, Arc<StreamNode>>,
    last: Option<(StreamId, Arc<StreamNode>)>,
}

impl NodeMap {
    pub(super) fn len(&self) -> usize {
        self.earlier.len() + usize::from(self.last.is_some())
    }

    pub(super) fn range(&self, ids: impl RangeBounds<StreamId>) -> NodeRange<'_> {
        let last = self.last.as_ref().filter(|(id, _)| ids.contains(id)).map(|(id, node)| (id, node));
        self.earlier.range(ids).chain(last)
    }

    pub(super) fn range_mut(
        &mut self,
        ids: impl RangeBounds<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (&StreamId, &mut Arc<StreamNode>)> {
        let last = self.last.as_mut().filter(|(id, _)| ids.contains(id)).map(|(id, node)| (&*id, node));
        self.earlier.range_mut(ids).chain(last)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<StreamNode>> {
        self.range(..).map(|(_, node)| node)
    }

    pub(super) fn first(&self) -> Option<(&StreamId, &Arc<StreamNode>)> {
        self.earlier.first_key_value().or(self.last.as_ref().map(|(id, node)| (id, node)))
    }

    pub(super) fn last_mut(&mut self) -> Option<(StreamId, &mut Arc<StreamNode>)> {
        self.last.as_mut().map(|(id, node)| (*id, node))
    }

    pub(super) fn get_mut(&mut self, id: &StreamId) -> Option<&mut Arc<StreamNode>> {
        self.range_mut(*id..=*id).next().map(|(_, node)| node)
    }

    pub(super) fn insert(&mut self, id: StreamId, node: Arc<StreamNode>) {
        match &self.last {
            Some((last, _)) if id < *last => drop(self.earlier.insert(id, node)),
            _ => self.earlier.extend(self.last.replace((id, node)).filter(|(last, _)| *last != id)),
        }
    }

    pub(super) fn remove(&mut self, id: &StreamId) -> Option<Arc<StreamNode>> {
        let removed = match self.last.take_if(|(last, _)| last == id) {
            Some((_, node)) => {
                self.last = self.earlier.pop_last();
                Some(node)
            }
            None => self.earlier.remove(id),
        };
        if self.earlier.is_empty() {
            // An emptied `BTreeMap` keeps its root node allocated, so replace it.
            self.earlier = BTreeMap::new();
        }
        removed
    }

    /// Returns the nodes between the first and the last, starting at `from`.
    pub(super) fn interior_mut(
        &mut self,
        from: StreamId,
    ) -> btree_map::RangeMut<'_, StreamId, Arc<StreamNode>> {
        let first = self.earlier.keys().next().filter(|&&first| first >= from);
        let start = first.map_or(Bound::Included(from), |&first| Bound::Excluded(first));
        self.earlier.range_mut((start, Bound::Unbounded))
    }

    /// Decompresses the first and the last node, after others were removed.
    pub(super) fn decompress_ends(&mut self) {
        let ends =
            self.earlier.values_mut().next().into_iter().chain(self.last.as_mut().map(|(_, last)| last));
        ends.filter(|node| node.is_compressed()).for_each(|node| Arc::make_mut(node).decompress());
    }

    /// Returns the sum of `measure` over all nodes. It is estimated from a sample of the interior nodes, because the
    /// ends differ from them.
    pub(super) fn estimate(&self, measure: impl Fn(&StreamNode) -> usize) -> usize {
        const SAMPLES: usize = 16;
        let mut earlier = self.earlier.values().map(|node| measure(node));
        let ends = earlier.next().unwrap_or(0) + self.last.as_ref().map_or(0, |(_, last)| measure(last));
        let interior = earlier.len();
        ends + earlier.take(SAMPLES).sum::<usize>() * interior / interior.clamp(1, SAMPLES)
    }

    /// Defragments the `BTreeMap`, but not the stream nodes that it points to.
    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.map(&mut self.earlier);
    }
}
