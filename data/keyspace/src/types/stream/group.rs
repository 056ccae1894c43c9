//! Consumer groups: the consumers, the last delivered ID, and the entries that were delivered but not
//! acknowledged.

use super::names::NameMap;
use super::queue::ClaimQueue;
use super::{MAX_COUNT, StreamId};
use crate::defragmenter::Defragmenter;
use crate::types::ordered::OrderedMap;
use blocks::shrink::Buffer;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The index of a consumer in its group.
pub type ConsumerId = u32;

/// The placeholder owner of a pending entry that XNACK has released.
const NO_OWNER: ConsumerId = ConsumerId::MAX;
const UNKNOWN: i64 = -1;
/// The maximum number of consumers and pending entries that are renumbered when a consumer is removed.
const MAX_RENUMBERED: usize = 1024;

/// A consumer group.
///
/// **Invariant:** each pending entry is either released, or owned by exactly one consumer and listed in that consumer's
/// `pending`.
#[derive(Clone, Default, Debug)]
pub struct ConsumerGroup {
    pub(super) last_id: StreamId,
    /// The number of stream entries up to and including `last_id`, or [`UNKNOWN`].
    entries_read: i64,
    pending: OrderedMap<StreamId, PendingEntry>,
    names: NameMap<ConsumerId>,
    /// The consumers, indexed by `ConsumerId`. A removed consumer leaves `None`.
    consumers: Vec<Option<Consumer>>,
    /// The indices of removed consumers, available for reuse.
    free_ids: BTreeSet<ConsumerId>,
    queue: Option<Box<ClaimQueue>>,
}

/// An entry that was delivered, but not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PendingEntry {
    pub delivery_time_ms: i64,
    pub delivery_count: u64,
    owner: ConsumerId,
    /// Breaks ties when XREADGROUP CLAIM orders pending entries by delivery time: a later delivery gets a higher
    /// number. 0 until the group's first XNACK or CLAIM creates its `ClaimQueue`.
    pub(super) sequence: u32,
}

impl PendingEntry {
    /// Whether XNACK has released the entry. A released entry has no owner and a delivery time of 0.
    pub fn is_released(&self) -> bool {
        self.owner == NO_OWNER
    }
}

#[derive(Clone, Default, Debug)]
pub struct Consumer {
    name: Box<[u8]>,
    /// The time of the last attempt to read or claim.
    pub seen_time_ms: i64,
    /// The time of the last successful read or claim.
    pub active_time_ms: Option<i64>,
    pending: OrderedMap<StreamId>,
}

impl Consumer {
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the number of entries that the consumer has not acknowledged.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the IDs of the entries that the consumer has not acknowledged.
    pub fn pending_ids(&self) -> impl Iterator<Item = StreamId> + '_ {
        self.pending.iter().map(|(id, ())| id)
    }
}

impl ConsumerGroup {
    pub(super) fn new(last_id: StreamId, entries_read: Option<i64>) -> Self {
        ConsumerGroup { last_id, entries_read: entries_read.unwrap_or(UNKNOWN), ..ConsumerGroup::default() }
    }

    /// Returns the ID of the last delivered entry.
    pub fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// Returns the number of delivered entries, if it is known.
    pub fn entries_read(&self) -> Option<i64> {
        Some(self.entries_read).filter(|&read| read != UNKNOWN)
    }

    /// Sets the last delivered ID, and the number of entries up to it.
    pub fn set_id(&mut self, last_id: StreamId, entries_read: Option<i64>) {
        self.last_id = last_id;
        self.entries_read = entries_read.unwrap_or(UNKNOWN);
    }
}

// ---- Consumers -------------------------------------------------------------------------------------------

impl ConsumerGroup {
    pub fn consumer_count(&self) -> usize {
        self.names.len()
    }

    /// Returns the consumers, sorted by name.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.names.values().filter_map(|&id| self.by_id(id))
    }

    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.by_id(*self.names.get(name)?)
    }

    fn by_id(&self, id: ConsumerId) -> Option<&Consumer> {
        self.consumers.get(id as usize)?.as_ref()
    }

    pub(super) fn by_id_mut(&mut self, id: ConsumerId) -> Option<&mut Consumer> {
        self.consumers.get_mut(id as usize)?.as_mut()
    }

    /// Adds a consumer. Returns `false` if the name is already taken.
    pub fn create_consumer(&mut self, name: &[u8], now_ms: i64) -> bool {
        if self.id_of(name).is_some() {
            return false;
        }
        let consumer = Consumer {
            name: name.into(),
            seen_time_ms: now_ms,
            active_time_ms: None,
            pending: OrderedMap::default(),
        };
        let id = match self.free_ids.pop_first() {
            Some(free) => free as usize,
            None => {
                self.consumers.grow_for(1);
                self.consumers.push(None);
                self.consumers.len() - 1
            }
        };
        self.consumers[id] = Some(consumer);
        self.names.insert(name, id as ConsumerId)
    }

    /// Records an attempt to read or claim, creating the consumer if necessary. Returns `true` if the consumer is new.
    pub fn touch_consumer(&mut self, name: &[u8], now_ms: i64) -> bool {
        let is_new = self.create_consumer(name, now_ms);
        if let Some(consumer) = self.id_of(name).and_then(|id| self.by_id_mut(id)) {
            consumer.seen_time_ms = now_ms;
        }
        is_new
    }

    pub(super) fn id_of(&self, name: &[u8]) -> Option<ConsumerId> {
        self.names.get(name).copied()
    }

    /// Removes a consumer and its pending entries. Returns how many pending entries it had.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let id = self.names.remove(name)?;
        let consumer = self.consumers[id as usize].take()?;
        self.free_ids.insert(id);
        for entry in consumer.pending_ids() {
            self.acknowledge(entry);
        }
        self.close_gaps();
        Some(consumer.pending.len())
    }

    /// Moves the last consumers to the places of removed ones, so that `consumers` can shrink.
    fn close_gaps(&mut self) {
        let mut allowed = MAX_RENUMBERED;
        while !self.free_ids.is_empty()
            && let Some(last) = self.consumers.last()
            && let Some(rest) = allowed.checked_sub(1 + last.as_ref().map_or(0, Consumer::pending_len))
        {
            allowed = rest;
            let Some(moved) = self.consumers.pop().flatten() else {
                self.free_ids.pop_last();
                continue;
            };
            let owner = self.free_ids.pop_first().expect("there is a gap");
            for id in moved.pending_ids() {
                let found = self.pending.first_from_mut(id).filter(|found| found.0 == id);
                found.expect("the group has each consumer's entries").1.owner = owner;
            }
            *self.names.get_mut(&moved.name).expect("each consumer has a name") = owner;
            self.consumers[owner as usize] = Some(moved);
        }
        if self.free_ids.is_empty() {
            // An emptied `BTreeSet` keeps its root node allocated, so replace it.
            self.free_ids = BTreeSet::new();
        }
        self.consumers.shrink();
    }
}

// ---- Pending entries -------------------------------------------------------------------------------------

impl ConsumerGroup {
    /// Returns the number of pending entries.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the lowest and highest pending IDs.
    pub fn pending_edges(&self) -> Option<(StreamId, StreamId)> {
        self.pending.first_key().zip(self.pending.last_key())
    }

    pub fn pending(&self, id: StreamId) -> Option<&PendingEntry> {
        self.pending.get(id)
    }

    /// Returns the name of the consumer that owns a pending entry, or an empty name if the entry has been released.
    pub fn owner(&self, pending: &PendingEntry) -> &[u8] {
        self.by_id(pending.owner).map_or(&[], Consumer::name)
    }

    /// Returns the pending entries within `ids`, in order. An empty or inverted range yields nothing.
    pub fn pending_in(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = (StreamId, &PendingEntry)> {
        self.pending.range(ids)
    }

    /// Returns the pending entries of a consumer in a range, in order.
    pub fn pending_of<'a>(
        &'a self,
        consumer: &'a Consumer,
        ids: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = (StreamId, &'a PendingEntry)> {
        consumer.pending.range(ids).filter_map(|(id, ())| Some((id, self.pending.get(id)?)))
    }

    /// Acknowledges an entry. Returns `false` if it is not pending.
    pub fn acknowledge(&mut self, id: StreamId) -> bool {
        let Some(pending) = self.pending.remove(id) else { return false };
        if let Some(owner) = self.by_id_mut(pending.owner) {
            owner.pending.remove(id);
        }
        if let Some(queue) = &mut self.queue {
            queue.remove(id, &pending);
        }
        true
    }

    /// Makes an entry pending for `owner` with the given delivery time and count, taking it from any previous owner.
    pub(super) fn assign(
        &mut self,
        id: StreamId,
        owner: ConsumerId,
        delivery_time_ms: i64,
        delivery_count: u64,
    ) {
        let pending = PendingEntry { delivery_time_ms, delivery_count, owner, sequence: 0 };
        let before = match &mut self.queue {
            None => self.pending.insert(id, pending),
            Some(queue) => queue.set(&mut self.pending, id, pending),
        };
        if let Some(before) = before.filter(|before| before.owner != owner)
            && let Some(loser) = self.by_id_mut(before.owner)
        {
            loser.pending.remove(id);
        }
        if let Some(consumer) = self.by_id_mut(owner) {
            consumer.pending.insert(id, ());
        }
    }

    /// Records another delivery of a pending entry to its consumer.
    pub(super) fn deliver_again(&mut self, id: StreamId, now_ms: i64) {
        let Some(pending) = self.pending.get(id) else { return };
        let delivery_count = (pending.delivery_count + 1).min(MAX_COUNT);
        let again = PendingEntry { delivery_time_ms: now_ms, delivery_count, ..*pending };
        match &mut self.queue {
            None => drop(self.pending.insert(id, again)),
            Some(queue) => drop(queue.set(&mut self.pending, id, again)),
        }
    }

    /// Releases an entry, for XNACK: the entry stays or becomes pending, but has no owner. It goes to the back of the
    /// queue of released entries.
    pub fn release(&mut self, id: StreamId, delivery_count: u64) {
        self.queue.get_or_insert_default();
        self.assign(id, NO_OWNER, 0, delivery_count.min(MAX_COUNT));
    }

    pub fn released_len(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.released_len())
    }

    /// Returns the released entries, in the order of their release.
    pub fn released(&self) -> impl Iterator<Item = (StreamId, &PendingEntry)> {
        let ids = self.queue.iter().flat_map(|queue| queue.released());
        ids.filter_map(|id| Some((id, self.pending.get(id)?)))
    }

    /// Returns the queue that orders all pending entries for XREADGROUP CLAIM, building it on first use.
    pub(super) fn queue(&mut self) -> &mut ClaimQueue {
        let queue = self.queue.get_or_insert_default();
        queue.add_owned(&self.pending);
        queue
    }

    /// Returns the delivery time of the entry that XREADGROUP CLAIM would take next. Requires: CLAIM has been used on
    /// this group.
    pub fn next_claim_delivery_time_ms(&self) -> Option<i64> {
        Some(self.queue.as_ref()?.waiting().next()?.delivery_time_ms)
    }

    pub fn memory_bytes(&self) -> usize {
        const SAMPLES: usize = 16;
        let owned = self.pending.len() * size_of::<StreamId>() * 5 / 4;
        let pending = self.pending.memory_bytes() + owned;
        let sampled: usize = self.names.iter().take(SAMPLES).map(|(name, _)| 2 * name.len() + 64).sum();
        let names = sampled * self.names.len() / self.names.len().clamp(1, SAMPLES);
        let queue = self.queue.as_ref().map_or(0, |queue| queue.memory_bytes());
        pending + queue + names + self.consumers.capacity() * size_of::<Option<Consumer>>()
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        let of_consumer = |consumer: &Consumer| {
            size_of::<Consumer>() + 2 * consumer.name.len() + consumer.pending.unshared_bytes()
        };
        self.pending.unshared_bytes()
            + self.queue.as_ref().map_or(0, |queue| queue.unshared_bytes())
            + self.consumers.iter().flatten().map(of_consumer).sum::<usize>()
    }
}

// ---- Loading ---------------------------------------------------------------------------------------------

/// Builds a group from an RDB file. The file lists all pending entries, then the consumers with the entries they own,
/// and finally the released entries.
pub struct GroupLoader {
    group: ConsumerGroup,
    /// The delivery time and delivery count of each pending entry that has not been assigned or released yet.
    unowned: BTreeMap<StreamId, (i64, u64)>,
}

/// The error for a group with inconsistent data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupLoadError {
    /// An entry is pending twice, or belongs to two consumers.
    DuplicateEntry,
    DuplicateConsumer,
    /// A consumer has an entry that is not pending.
    UnknownEntry,
    /// A pending entry belongs to no consumer.
    Unowned,
}

impl GroupLoader {
    pub fn new(last_id: StreamId, entries_read: Option<i64>) -> Self {
        GroupLoader { group: ConsumerGroup::new(last_id, entries_read), unowned: BTreeMap::new() }
    }

    pub fn pending(
        &mut self,
        id: StreamId,
        delivery_time_ms: i64,
        delivery_count: u64,
    ) -> Result<(), GroupLoadError> {
        match self.unowned.insert(id, (delivery_time_ms, delivery_count.min(MAX_COUNT))) {
            Some(_) => Err(GroupLoadError::DuplicateEntry),
            None => Ok(()),
        }
    }

    /// Adds a consumer. Returns its index for [`GroupLoader::owned`].
    pub fn consumer(
        &mut self,
        name: &[u8],
        seen_time_ms: i64,
        active_time_ms: Option<i64>,
    ) -> Result<ConsumerId, GroupLoadError> {
        if !self.group.create_consumer(name, seen_time_ms) {
            return Err(GroupLoadError::DuplicateConsumer);
        }
        let id = self.group.id_of(name).unwrap_or_default();
        if let Some(consumer) = self.group.by_id_mut(id) {
            consumer.active_time_ms = active_time_ms;
        }
        Ok(id)
    }

    pub fn owned(&mut self, consumer: ConsumerId, id: StreamId) -> Result<(), GroupLoadError> {
        let (time_ms, count) = self.take_unowned(id)?;
        self.group.assign(id, consumer, time_ms, count);
        Ok(())
    }

    pub fn released(&mut self, id: StreamId) -> Result<(), GroupLoadError> {
        let (_, count) = self.take_unowned(id)?;
        self.group.release(id, count);
        Ok(())
    }

    fn take_unowned(&mut self, id: StreamId) -> Result<(i64, u64), GroupLoadError> {
        self.unowned.remove(&id).ok_or_else(|| match self.group.pending(id) {
            Some(_) => GroupLoadError::DuplicateEntry,
            None => GroupLoadError::UnknownEntry,
        })
    }

    pub fn finish(self) -> Result<ConsumerGroup, GroupLoadError> {
        if self.unowned.is_empty() { Ok(self.group) } else { Err(GroupLoadError::Unowned) }
    }
}

impl ConsumerGroup {
    /// Defragments one leaf of the B+ trees (`OrderedMap`s) that track the group's pending entries. `index` selects the
    /// tree and `rank` an item in it, starting at (0, 0). Returns the next such position, or `None` when done.
    pub(super) fn defragment_leaf(
        &mut self,
        defragmenter: &mut Defragmenter,
        (index, rank): (usize, usize),
    ) -> Option<(usize, usize)> {
        /// Tree 0 is the group's pending list, and 1 and 2 belong to the claim queue. The consumers' trees follow.
        const FIRST_CONSUMER: usize = 3;
        if (index, rank) == (0, 0) {
            self.names.defragment(defragmenter);
            defragmenter.vec(&mut self.consumers);
        }
        let next_rank = match index {
            0 => self.pending.defragment_leaf(defragmenter, rank),
            1 | 2 => self
                .queue
                .as_mut()
                .and_then(|queue| queue.sets_mut()[index - 1].defragment_leaf(defragmenter, rank)),
            _ => self.consumers.get_mut(index - FIRST_CONSUMER)?.as_mut().and_then(|consumer| {
                if rank == 0 {
                    defragmenter.bytes(&mut consumer.name);
                }
                consumer.pending.defragment_leaf(defragmenter, rank)
            }),
        };
        Some(next_rank.map_or((index + 1, 0), |rank| (index, rank)))
    }
}
