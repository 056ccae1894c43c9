//! Orders a consumer group's pending entries for XREADGROUP CLAIM: entries released by XNACK come first, followed by
//! entries that consumers own, oldest delivery first.
//!
//! The queue is built on a group's first XNACK or CLAIM, so groups that use neither pay nothing. Until the first CLAIM,
//! the queue holds only released entries.

use super::{PendingEntry, StreamId};
use crate::types::ordered::OrderedMap;

/// The sort key of a pending entry in the queue. Field order determines the derived ordering.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ClaimQueueKey {
    is_owned: bool,
    pub delivery_time_ms: i64,
    sequence: u32,
    pub id: StreamId,
}

impl ClaimQueueKey {
    fn of(id: StreamId, pending: &PendingEntry) -> ClaimQueueKey {
        let is_owned = !pending.is_released();
        let delivery_time_ms = pending.delivery_time_ms;
        ClaimQueueKey { is_owned, delivery_time_ms, sequence: pending.sequence, id }
    }
}

/// **Invariant:** each released entry is in exactly one of `waiting` and `deleted`. If `has_owned` is set, so is every
/// other pending entry.
#[derive(Clone, Default, Debug)]
pub(super) struct ClaimQueue {
    waiting: OrderedMap<ClaimQueueKey>,
    /// Entries that were found to be deleted from the stream. They stay pending, but CLAIM does not visit them again.
    deleted: OrderedMap<ClaimQueueKey>,
    has_owned: bool,
    last_sequence: u32,
    released: usize,
}

impl ClaimQueue {
    /// Adds the entries owned by consumers, unless that has already been done.
    pub(super) fn add_owned(&mut self, all: &OrderedMap<StreamId, PendingEntry>) {
        if !std::mem::replace(&mut self.has_owned, true) {
            let mut places = Vec::with_capacity(all.len());
            places.extend(all.iter().map(|(id, pending)| (ClaimQueueKey::of(id, pending), ())));
            // The stable sort is fast here, because most entries are already in order.
            places.sort();
            self.waiting = OrderedMap::from_sorted(&places);
        }
    }

    /// Stores an entry in the group's pending list `all`, and queues it behind entries with the same delivery time.
    /// Returns the entry's previous state, if any.
    #[inline(never)]
    pub(super) fn set(
        &mut self,
        all: &mut OrderedMap<StreamId, PendingEntry>,
        id: StreamId,
        mut pending: PendingEntry,
    ) -> Option<PendingEntry> {
        if self.last_sequence == u32::MAX {
            self.renumber(all);
        }
        self.last_sequence += 1;
        pending.sequence = self.last_sequence;
        let before = all.insert(id, pending).inspect(|before| self.remove(id, before));
        self.released += usize::from(pending.is_released());
        if self.has_owned || pending.is_released() {
            self.waiting.insert(ClaimQueueKey::of(id, &pending), ());
        }
        before
    }

    /// Reassigns the tie-breaking sequence numbers from 0, preserving order, to avoid overflow.
    #[cold]
    fn renumber(&mut self, pending: &mut OrderedMap<StreamId, PendingEntry>) {
        self.add_owned(pending);
        let places: Vec<ClaimQueueKey> = self.all().collect();
        (self.waiting, self.deleted, self.last_sequence) = (OrderedMap::default(), OrderedMap::default(), 0);
        for place in places {
            let sequence = self.last_sequence;
            self.last_sequence = (sequence + 1).min(u32::MAX - 1);
            if let Some(mut renumbered) = pending.get(place.id).copied() {
                renumbered.sequence = sequence;
                pending.insert(place.id, renumbered);
            }
            self.waiting.insert(ClaimQueueKey { sequence, ..place }, ());
        }
    }

    /// Returns the entries of `waiting` and `deleted`, merged in queue order.
    fn all(&self) -> impl Iterator<Item = ClaimQueueKey> {
        let mut waiting = self.waiting().peekable();
        let mut deleted = self.deleted.iter().map(|(place, ())| place).peekable();
        std::iter::from_fn(move || {
            let next_deleted = deleted.peek().copied();
            waiting
                .next_if(|&place| next_deleted.is_none_or(|deleted| place < deleted))
                .or_else(|| deleted.next())
        })
    }

    pub(super) fn remove(&mut self, id: StreamId, pending: &PendingEntry) {
        self.released -= usize::from(pending.is_released());
        let place = ClaimQueueKey::of(id, pending);
        if self.waiting.remove(place).is_none() {
            self.deleted.remove(place);
        }
    }

    /// Returns the entries that may be claimed, in order.
    pub(super) fn waiting(&self) -> impl Iterator<Item = ClaimQueueKey> {
        self.waiting.iter().map(|(place, ())| place)
    }

    /// Records that an entry has been deleted from the stream, so that CLAIM skips it.
    pub(super) fn set_aside(&mut self, place: ClaimQueueKey) {
        self.waiting.remove(place);
        self.deleted.insert(place, ());
    }

    pub(super) fn released_len(&self) -> usize {
        self.released
    }

    /// Returns the released entries, in order.
    pub(super) fn released(&self) -> impl Iterator<Item = StreamId> {
        self.all().take(self.released).map(|place| place.id)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<ClaimQueue>() + self.waiting.memory_bytes() + self.deleted.memory_bytes()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        self.waiting.unshared_bytes() + self.deleted.unshared_bytes()
    }

    /// Returns `waiting` and `deleted`, for defragmentation.
    pub(super) fn sets_mut(&mut self) -> [&mut OrderedMap<ClaimQueueKey>; 2] {
        [&mut self.waiting, &mut self.deleted]
    }
}

#[cfg(test)]
mod tests {
    use super::super::ConsumerGroup;
    use super::*;

    #[test]
    fn owned_entries_join_the_queue_at_the_first_claim() {
        let (mut group, id) = (ConsumerGroup::new(StreamId::MIN, None), |ms| StreamId::new(ms, 0));
        (1..=5000).for_each(|ms| group.assign(id(ms), 0, 10_000 - ms as i64, 1));
        let bytes_before = group.memory_bytes();
        group.release(id(1), 1);
        assert!(group.memory_bytes() < bytes_before + 1000);
        assert!(group.queue().waiting().map(|place| place.id.ms).eq([1].into_iter().chain((2..=5000).rev())));
        assert!((1..=5000).all(|ms| group.acknowledge(id(ms))));
        assert_eq!(group.queue().waiting().count(), 0);
    }

    #[test]
    fn the_order_stays_when_the_turns_are_used_up() {
        let mut group = ConsumerGroup::new(StreamId::MIN, None);
        group.queue().last_sequence = u32::MAX - 2;
        let order = [5, 3, 9, 1, 4];
        order.into_iter().for_each(|ms| group.release(StreamId::new(ms, 0), 1));
        assert!(group.released().map(|(id, _)| id.ms).eq(order));
        assert!(order.into_iter().all(|ms| group.acknowledge(StreamId::new(ms, 0))));
        assert_eq!((group.released_len(), group.queue().waiting().count()), (0, 0));
    }
}
