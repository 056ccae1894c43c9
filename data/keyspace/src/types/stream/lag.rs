//! How far a consumer group has read: `entries-read` and `lag` of XINFO GROUPS.
//!
//! The *position* of an ID is the number of entries ever added, minus the number of live entries after that ID. A group
//! stores the position of its last delivered ID, so that its lag can be computed without counting entries. If a later
//! entry is removed, the stored position becomes stale and is ignored.
//!
//! **Invariant:** the lag is either unknown or equal to the number of entries that the group can still read. The one
//! exception is a wrong ENTRIESREAD argument, which skews the lag until the group has read the last entry.

use super::{ConsumerGroup, StreamId, StreamInner, StreamMetadata, StreamValue};

impl StreamValue {
    /// Returns the position of an ID, if it is known without counting.
    pub fn entries_added_up_to(&self, id: StreamId) -> Option<i64> {
        self.inner.metadata.position_of(id)
    }

    /// Returns the number of entries that a group has not read, if it is known without counting.
    pub fn lag(&self, group: &ConsumerGroup) -> Option<i64> {
        if self.top_id().is_none_or(|top| top <= group.last_id) {
            return Some(0);
        }
        let metadata = &self.inner.metadata;
        Some(metadata.added() - group.position(metadata)?)
    }

    /// Advances a group's last delivered ID to `id`, for XCLAIM LASTID. Returns `false` if the group does not exist or
    /// has already reached `id`.
    ///
    /// A Redis 7.2 primary replicates XREADGROUP as one XCLAIM with LASTID per entry, and does not send the group's
    /// `entries-read`. To keep that counter correct on a replica, advancing to the very next entry counts as reading
    /// it.
    pub fn advance_group(&mut self, group: &[u8], id: StreamId) -> bool {
        let StreamInner { nodes, groups, metadata, .. } = &mut *self.inner;
        let Some(group) = groups.get_mut(group).filter(|group| id > group.last_id) else { return false };
        if group.last_id.next().and_then(|start| nodes.first_id_from(start)) == Some(id) {
            group.advance(id, 1, metadata);
        } else {
            group.set_id(id, metadata.position_of(id).filter(|_| id <= metadata.last_id));
        }
        true
    }
}

impl ConsumerGroup {
    /// Records that the group has read its next `count` entries, of which `id` is the last.
    pub(super) fn advance(&mut self, id: StreamId, count: usize, metadata: &StreamMetadata) {
        let position = if id == metadata.last_id {
            Some(metadata.added())
        } else {
            self.position(metadata).map(|position| position.saturating_add(count as i64))
        };
        self.set_id(id, position);
    }

    /// Returns the position of the last delivered ID, if it is known without counting.
    fn position(&self, metadata: &StreamMetadata) -> Option<i64> {
        let has_lost_unread = self.last_id < metadata.first_id || self.last_id < metadata.max_deleted_id;
        let possible = metadata.removed()..=metadata.added();
        let stored = self.entries_read().filter(|read| !has_lost_unread && possible.contains(read));
        stored.or_else(|| metadata.position_of(self.last_id))
    }
}

impl StreamMetadata {
    fn added(&self) -> i64 {
        i64::try_from(self.entries_added).unwrap_or(i64::MAX)
    }

    /// Returns the number of entries that were deleted or trimmed.
    fn removed(&self) -> i64 {
        (self.added() - self.len as i64).max(0)
    }

    /// Returns the position of `id`, which is known only at either end of the stream.
    fn position_of(&self, id: StreamId) -> Option<i64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        if id > self.last_id {
            return None;
        }
        if self.len == 0 || id == self.last_id {
            return Some(self.added());
        }
        // As in Redis, if XDEL has left gaps in the stream, only the last ID's position is known.
        let has_gaps = self.max_deleted_id != StreamId::MIN && self.max_deleted_id >= self.first_id;
        (id <= self.first_id && !has_gaps).then(|| self.removed() + i64::from(id == self.first_id))
    }
}
