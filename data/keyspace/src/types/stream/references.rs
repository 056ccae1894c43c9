//! Deletion and trimming that take consumer groups into account: the KEEPREF, DELREF and ACKED options.
//!
//! A group *refers* to an entry if the entry is in its pending list or has not been delivered to it yet.

use super::{ConsumerGroup, StreamId, StreamValue, TrimOptions, TrimStrategy};
use std::ops::Bound;
use triomphe::Arc;

/// How deletion and trimming treat an entry that a group refers to.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum ReferencePolicy {
    /// KEEPREF: delete the entry, but leave it in the pending lists.
    #[default]
    Keep,
    /// DELREF: delete the entry and remove it from all pending lists.
    Delete,
    /// ACKED: keep the entry.
    Respect,
}

/// Group names, each with the IDs that were removed from that group's pending list.
pub type AcksByGroup = Vec<(Box<[u8]>, Vec<StreamId>)>;

/// The result of a trim with DELREF or ACKED.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct TrimResult {
    /// The number of entries that were removed from the beginning.
    pub from_front: u64,
    /// The removed entries that came after a kept entry.
    pub from_middle: Vec<StreamId>,
    pub acknowledged: AcksByGroup,
}

impl TrimResult {
    pub fn count(&self) -> u64 {
        self.from_front + self.from_middle.len() as u64
    }
}

impl ConsumerGroup {
    fn refers_to(&self, id: StreamId) -> bool {
        id > self.last_id || self.pending(id).is_some()
    }
}

impl StreamValue {
    /// Returns whether any group refers to `id`. The search starts at the group named `first` and wraps around.
    ///
    /// After an acknowledgment, pass the acknowledging group as `first`. If groups acknowledge the entry in name order,
    /// the next group still refers to it, so the search ends without rechecking all the earlier groups.
    pub fn is_referred_to(&self, id: StreamId, first: &[u8], skips_first: bool) -> bool {
        let groups = &self.inner.groups;
        let refer = |names| groups.values_in(names).any(|group| group.refers_to(id));
        let start = if skips_first { Bound::Excluded(first) } else { Bound::Included(first) };
        refer((start, Bound::Unbounded)) || refer((Bound::Unbounded, Bound::Excluded(first)))
    }

    /// Returns whether `id` is pending in any group.
    pub fn is_pending(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group)| group.pending(id).is_some())
    }

    /// Acknowledges entries in all groups. Requires: the IDs are sorted.
    pub fn acknowledge_everywhere(&mut self, ids: &[StreamId]) -> AcksByGroup {
        let (Some(&first), Some(&last)) = (ids.first(), ids.last()) else { return Vec::new() };
        let mut all = Vec::new();
        for (name, group) in self.inner.groups.iter_mut() {
            if group.pending_edges().is_some_and(|(low, high)| low <= last && first <= high) {
                let pending: Vec<_> = ids.iter().copied().filter(|&id| group.acknowledge(id)).collect();
                if !pending.is_empty() {
                    all.push((name.into(), pending));
                }
            }
        }
        all
    }

    /// Acknowledges all entries up to an ID in all groups, whether the stream contains them or not.
    fn acknowledge_up_to(&mut self, last: StreamId) -> AcksByGroup {
        let mut all = Vec::new();
        for (name, group) in self.inner.groups.iter_mut() {
            let pending: Vec<_> = group.pending_in(StreamId::MIN..=last).map(|(id, _)| id).collect();
            for &id in &pending {
                group.acknowledge(id);
            }
            if !pending.is_empty() {
                all.push((name.into(), pending));
            }
        }
        all
    }

    /// Like [`StreamValue::trim`], with DELREF or ACKED. As in Redis, even an approximate trim removes individual
    /// entries, not just whole nodes. DELREF clears the whole trimmed range from the pending lists, including entries
    /// that were deleted earlier.
    pub fn trim_with(&mut self, trim: &TrimOptions, references: ReferencePolicy) -> TrimResult {
        let respects = references == ReferencePolicy::Respect;
        let read_by_all = self.inner.groups.values().filter(|_| respects).map(|group| group.last_id).min();
        let mut trimmed = TrimResult::default();
        let mut has_kept = false;
        let mut ids = Vec::new();
        let mut from = Bound::Unbounded;
        let mut last_removed = None;
        let node_count = self.node_count();
        while let Some((&master, node)) = self.inner.nodes.range((from, Bound::Unbounded)).next() {
            if trim.limit > 0 && trimmed.count() + node.live() > trim.limit {
                break;
            }
            let mut is_done = false;
            for id in node.read(master).entries().filter(|entry| !entry.is_deleted()).map(|entry| entry.id) {
                is_done = read_by_all.is_some_and(|last| id > last)
                    || match trim.to {
                        TrimStrategy::MaxLen(max) => self.inner.metadata.len - ids.len() as u64 <= max,
                        TrimStrategy::MinId(min) => id >= min,
                    };
                if is_done {
                    break;
                }
                if respects && self.inner.groups.values().any(|group| group.refers_to(id)) {
                    has_kept = true;
                    continue;
                }
                ids.push(id);
                match has_kept {
                    true => trimmed.from_middle.push(id),
                    false => trimmed.from_front += 1,
                }
            }
            self.remove_from_node(master, &ids);
            last_removed = ids.last().copied().or(last_removed);
            if is_done {
                break;
            }
            ids.clear();
            from = Bound::Excluded(master);
        }
        if self.node_count() != node_count {
            self.inner.nodes.decompress_ends();
        }
        if trimmed.from_front > 0 {
            self.find_first();
        }
        if references == ReferencePolicy::Delete {
            let first_kept = (!self.is_empty()).then_some(self.inner.metadata.first_id);
            let end = match trim.to {
                TrimStrategy::MinId(min) => first_kept.map_or(min, |first| first.min(min)).previous(),
                TrimStrategy::MaxLen(0) if first_kept.is_none() => Some(StreamId::MAX),
                TrimStrategy::MaxLen(_) => last_removed,
            };
            trimmed.acknowledged = end.map(|end| self.acknowledge_up_to(end)).unwrap_or_default();
        }
        trimmed
    }

    /// Requires: the IDs are sorted, and the node contains them.
    fn remove_from_node(&mut self, master: StreamId, ids: &[StreamId]) {
        let Some(node) = self.inner.nodes.get_mut(&master).filter(|_| !ids.is_empty()) else { return };
        if node.live() == ids.len() as u64 {
            self.inner.remove_node(master);
        } else {
            Arc::make_mut(node).delete_sorted(master, ids);
        }
        self.inner.metadata.len -= ids.len() as u64;
    }
}
