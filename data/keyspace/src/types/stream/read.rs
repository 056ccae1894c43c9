//! Reading and claiming for a consumer group: XREADGROUP, XCLAIM, XAUTOCLAIM, XNACK.
//!
//! These commands are propagated to the AOF and replicas by their effects, mostly as XCLAIM commands. Each operation
//! therefore reports all entries that it has changed.

use super::group::{ConsumerGroup, ConsumerId};
use super::{EntryFinder, MAX_COUNT, PendingEntry, StreamEntry, StreamId, StreamInner, StreamValue};

/// XAUTOCLAIM checks at most this many pending entries for each entry that it may return.
const ATTEMPTS_PER_ENTRY: usize = 10;

/// The options of XCLAIM.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ClaimOptions {
    /// Claim only entries that have been idle for at least this long.
    pub min_idle_ms: i64,
    /// The new delivery time.
    pub delivery_time_ms: i64,
    /// The new delivery count. If `None`, the current count is incremented, unless `just_id` is set.
    pub delivery_count: Option<u64>,
    /// Also claim entries that are not pending.
    pub force: bool,
    /// JUSTID: do not increment the delivery count.
    pub just_id: bool,
    /// With `force`, create a missing pending entry even if the stream no longer has its message.
    pub restores_deleted: bool,
}

impl ClaimOptions {
    /// Whether an entry can be claimed: it has been idle for long enough, or XNACK has released it.
    fn takes(&self, pending: &PendingEntry, now_ms: i64) -> bool {
        let idle_ms = now_ms.saturating_sub(pending.delivery_time_ms);
        self.min_idle_ms <= 0 || idle_ms >= self.min_idle_ms || pending.is_released()
    }
}

/// The result of claiming an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClaimOutcome {
    /// The entry belongs to the consumer now.
    Taken { delivery_time_ms: i64, delivery_count: u64 },
    /// The entry was deleted from the stream, so it is not pending any more.
    DeletedEntry(DeletedEntry),
    /// The entry is not pending, or was delivered too recently.
    Left,
}

/// A pending entry that was removed because the stream does not contain it any more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedEntry {
    /// The name of the consumer that owned the entry, or `None` if XNACK had released it.
    pub owner: Option<Vec<u8>>,
    pub delivery_time_ms: i64,
    pub delivery_count: u64,
}

/// The options of XAUTOCLAIM.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AutoClaimOptions {
    pub start: StreamId,
    pub min_idle_ms: i64,
    /// The maximum number of returned entries, including deleted ones.
    pub count: usize,
    pub just_id: bool,
}

/// The result of XAUTOCLAIM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AutoClaimResult {
    pub entries: Vec<(StreamId, ClaimOutcome)>,
    /// The ID at which the next call should start; 0-0 if all pending entries were checked.
    pub next: StreamId,
}

/// What XNACK does to the delivery count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NackMode {
    /// SILENT: the last delivery does not count.
    Silent,
    /// FAIL: the count is unchanged.
    Fail,
    /// FATAL: the count is set to the maximum.
    Fatal,
    /// RETRYCOUNT: the count is set to this value.
    Set(u64),
}

impl NackMode {
    fn delivery_count(self, before: u64) -> u64 {
        match self {
            NackMode::Silent => before.saturating_sub(1),
            NackMode::Fail => before,
            NackMode::Fatal => MAX_COUNT,
            NackMode::Set(count) => count,
        }
    }
}

impl StreamValue {
    /// Takes a pending entry from its consumer, for XNACK. With `force`, the entry need not be pending if the stream
    /// contains it. Returns the new delivery count, or `None` if nothing was released.
    pub fn release(&mut self, group: &[u8], id: StreamId, how: NackMode, force: bool) -> Option<u64> {
        let StreamInner { nodes, groups, .. } = &mut *self.inner;
        let group = groups.get_mut(group)?;
        let before = group.pending(id).map(|pending| pending.delivery_count);
        let before = before.or_else(|| (force && EntryFinder::new(nodes).find(id).is_some()).then_some(0))?;
        let delivery_count = how.delivery_count(before);
        group.release(id, delivery_count);
        Some(delivery_count)
    }

    /// Delivers the longest-idle pending entries, for XREADGROUP CLAIM: at most `count` (0 means all), excluding any
    /// delivered after `latest_ms`. Calls `visit` with each entry and its previous pending state, and stops if it
    /// returns false.
    ///
    /// Returns the delivered IDs, or `None` if the group or consumer does not exist.
    pub fn deliver_idle(
        &mut self,
        (group, consumer): (&[u8], &[u8]),
        latest_ms: i64,
        count: usize,
        now_ms: i64,
        mut visit: impl FnMut(&StreamEntry<'_>, &PendingEntry) -> bool,
    ) -> Option<Vec<StreamId>> {
        let StreamInner { nodes, groups, .. } = &mut *self.inner;
        let group = groups.get_mut(group)?;
        let consumer = group.id_of(consumer)?;
        let mut finder = EntryFinder::new(nodes);
        let mut found = Vec::new();
        let mut deleted = Vec::new();
        let queue = group.queue();
        for place in queue.waiting().take_while(|place| place.delivery_time_ms <= latest_ms) {
            match finder.find(place.id) {
                Some(_) => found.push(place.id),
                None => deleted.push(place),
            }
            if count > 0 && found.len() == count {
                break;
            }
        }
        deleted.into_iter().for_each(|place| queue.set_aside(place));
        let mut ids = Vec::with_capacity(found.len());
        for id in found {
            let entry = &finder.find(id)?;
            let before = *group.pending(entry.id)?;
            group.assign(entry.id, consumer, now_ms, (before.delivery_count + 1).min(MAX_COUNT));
            group.set_active(consumer, now_ms);
            ids.push(entry.id);
            if !visit(entry, &before) {
                break;
            }
        }
        Some(ids)
    }

    /// Delivers up to `count` new entries to a consumer (0 means all). If `ack` is `false` (NOACK), they do not become
    /// pending. Calls `visit` for each entry, and stops if it returns false.
    ///
    /// Returns the updated group, or `None` if the group or consumer does not exist.
    pub fn deliver(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        count: usize,
        ack: bool,
        now_ms: i64,
        mut visit: impl FnMut(&StreamEntry<'_>) -> bool,
    ) -> Option<&ConsumerGroup> {
        let StreamInner { nodes, groups, metadata, .. } = &mut *self.inner;
        let group = groups.get_mut(group)?;
        let consumer = group.id_of(consumer)?;
        let Some(start) = group.last_id.next() else { return Some(group) };
        let mut delivered = 0;
        let mut last_id = start;
        nodes.visit_range(start, StreamId::MAX, |entry| {
            if ack {
                group.assign(entry.id, consumer, now_ms, 1);
            }
            delivered += 1;
            last_id = entry.id;
            visit(entry) && delivered != count
        });
        if delivered > 0 {
            group.advance(last_id, delivered, metadata);
            if ack {
                group.set_active(consumer, now_ms);
            }
        }
        Some(group)
    }

    /// Redelivers up to `count` of a consumer's pending entries (0 means all) with IDs greater than `after`. Calls
    /// `visit` for each entry, and stops if it returns false. An entry that was deleted from the stream is passed as
    /// `None`.
    ///
    /// Returns the number of entries visited, or `None` if the group or consumer does not exist.
    pub fn deliver_again(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        after: StreamId,
        count: usize,
        now_ms: i64,
        mut visit: impl FnMut(StreamId, Option<&StreamEntry<'_>>) -> bool,
    ) -> Option<usize> {
        let StreamInner { nodes, groups, .. } = &mut *self.inner;
        let group = groups.get_mut(group)?;
        let consumer = group.consumer(consumer)?;
        let most = if count == 0 { usize::MAX } else { count };
        let pending: Vec<StreamId> = match after.next() {
            Some(start) => {
                let ids = group.pending_of(consumer, start..=StreamId::MAX);
                ids.map(|(id, _)| id).take(most).collect()
            }
            None => Vec::new(),
        };
        let mut entries = EntryFinder::new(nodes);
        for (index, &id) in pending.iter().enumerate() {
            let entry = entries.find(id);
            if entry.is_some() {
                group.deliver_again(id, now_ms);
            }
            if !visit(id, entry.as_ref()) {
                return Some(index + 1);
            }
        }
        Some(pending.len())
    }

    /// Assigns a pending entry to another consumer. Returns `None` if the group or consumer does not exist.
    pub fn claim(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        id: StreamId,
        claim: &ClaimOptions,
        now_ms: i64,
    ) -> Option<ClaimOutcome> {
        let is_there = self.contains(id);
        let group = self.group_mut(group)?;
        let consumer = group.id_of(consumer)?;
        Some(group.claim(consumer, id, is_there, claim, now_ms))
    }

    /// Assigns idle pending entries to a consumer. Returns `None` if the group or consumer does not exist.
    pub fn claim_idle(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        how: &AutoClaimOptions,
        now_ms: i64,
    ) -> Option<AutoClaimResult> {
        let claim = ClaimOptions {
            min_idle_ms: how.min_idle_ms,
            delivery_time_ms: now_ms,
            just_id: how.just_id,
            ..ClaimOptions::default()
        };
        let attempts = how.count.saturating_mul(ATTEMPTS_PER_ENTRY);
        let StreamInner { nodes, groups, .. } = &mut *self.inner;
        let group = groups.get_mut(group)?;
        let consumer = group.id_of(consumer)?;
        let mut present = EntryFinder::new(nodes);
        let mut rest = group.pending_in(how.start..=StreamId::MAX);
        let due = rest.by_ref().take(attempts).filter_map(|(id, pending)| {
            let is_there = present.find(id).is_some();
            (!is_there || claim.takes(pending, now_ms)).then_some((id, is_there))
        });
        let due: Vec<_> = due.take(how.count).collect();
        let next = { rest }.next().map_or(StreamId::MIN, |(id, _)| id);
        let take = |(id, is_there)| (id, group.claim(consumer, id, is_there, &claim, now_ms));
        let entries = due.into_iter().map(take).collect();
        Some(AutoClaimResult { entries, next })
    }
}

impl ConsumerGroup {
    /// Assigns a pending entry to another consumer. `is_there` says whether the stream still contains it.
    fn claim(
        &mut self,
        consumer: ConsumerId,
        id: StreamId,
        is_there: bool,
        claim: &ClaimOptions,
        now_ms: i64,
    ) -> ClaimOutcome {
        if !is_there && (!claim.restores_deleted || self.pending(id).is_some()) {
            return self.drop_gone(id).map_or(ClaimOutcome::Left, ClaimOutcome::DeletedEntry);
        }
        let before = match self.pending(id) {
            Some(pending) if claim.takes(pending, now_ms) => pending.delivery_count,
            // A new pending entry begins with a count of 1.
            None if claim.force => 1,
            _ => return ClaimOutcome::Left,
        };
        let once_more = (before + u64::from(!claim.just_id)).min(MAX_COUNT);
        let delivery_count = claim.delivery_count.unwrap_or(once_more);
        self.assign(id, consumer, claim.delivery_time_ms, delivery_count);
        self.set_active(consumer, now_ms);
        ClaimOutcome::Taken { delivery_time_ms: claim.delivery_time_ms, delivery_count }
    }

    fn set_active(&mut self, consumer: ConsumerId, now_ms: i64) {
        if let Some(consumer) = self.by_id_mut(consumer) {
            consumer.active_time_ms = Some(now_ms);
        }
    }

    fn drop_gone(&mut self, id: StreamId) -> Option<DeletedEntry> {
        let pending = *self.pending(id)?;
        let owner = (!pending.is_released()).then(|| self.owner(&pending).to_vec());
        self.acknowledge(id);
        let delivery_time_ms = pending.delivery_time_ms;
        let delivery_count = pending.delivery_count;
        Some(DeletedEntry { owner, delivery_time_ms, delivery_count })
    }
}
