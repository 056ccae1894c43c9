//! Deduplication state for XADD IDMP: each producer's recent messages, and the entry IDs assigned to them.
//!
//! A producer identifies each message by an *idempotent ID*. A message's record is kept until the producer has
//! [`IdmpLimits::max_size`] newer ones, or until [`IdmpState::expire`] finds it older than
//! [`IdmpLimits::duration_seconds`]. Age is measured from the timestamp in the entry's ID or, if that is in the future,
//! from when this node created or loaded the record. Each node expires records by its own clock.

use super::{MAX_COUNT, StreamId};
use blocks::shrink::{Buffer, larger_capacity, smaller_capacity};
use foldhash::HashMap;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::RangeInclusive;
use triomphe::Arc;
use twox_hash::XxHash3_128;

/// The placeholder time under which a producer loaded from a file is put in the `by_age` heap.
///
/// A loaded record takes its time from its entry ID, which may be in the future and must then be capped at the current
/// time. The loader has no clock, so it uses this value, which sorts first. The next call to `IdmpState::expire` then
/// visits the producer and caps its times.
const JUST_LOADED: u64 = 0;
const BY_AGE_ITEM_BYTES: usize = size_of::<(u64, Arc<[u8]>)>();

/// The options of XCFGSET.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IdmpLimits {
    pub duration_seconds: u64,
    /// The maximum number of records for each producer.
    pub max_size: u64,
}

impl IdmpLimits {
    pub const DEFAULT: IdmpLimits = IdmpLimits { duration_seconds: 100, max_size: 100 };
    pub const DURATIONS: RangeInclusive<u64> = 1..=86_400;
    pub const SIZES: RangeInclusive<u64> = 1..=10_000;
}

/// The counters of XINFO STREAM.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct IdmpCounters {
    /// The number of records that were ever made.
    pub added: u64,
    /// The number of messages that were refused as duplicates.
    pub duplicates: u64,
}

/// Identifies a message for deduplication.
#[derive(Clone, Copy, Debug)]
pub struct IdmpKey<'a> {
    pub producer: &'a [u8],
    pub idempotent_id: &'a [u8],
}

#[derive(Clone, Debug)]
pub struct IdmpState {
    limits: IdmpLimits,
    counters: IdmpCounters,
    /// The producers by name, shared copy-on-write with clones of the stream. Every producer has at least one record.
    producers: BTreeMap<Arc<[u8]>, Arc<IdmpProducer>>,
    /// A min-heap with one entry per producer, keyed by the time of its oldest record or an earlier time, such as
    /// [`JUST_LOADED`].
    by_age: BinaryHeap<Reverse<(u64, Arc<[u8]>)>>,
    records: usize,
    /// The total length of all producer names and idempotent IDs.
    text_bytes: usize,
    /// Whether IDMP or XCFGSET has been used on the stream. Until then, this struct only holds the limits that were
    /// configured when the stream was created.
    pub(super) is_used: bool,
}

#[derive(Clone, Default, Debug)]
pub struct IdmpProducer {
    entries: HashMap<Arc<[u8]>, StreamId>,
    /// The keys of `entries`, oldest first, each with the time from which its age is measured.
    order: VecDeque<(Arc<[u8]>, u64)>,
}

impl IdmpProducer {
    /// Returns each idempotent ID with its stream entry ID, oldest first.
    pub fn records(&self) -> impl ExactSizeIterator<Item = (&[u8], StreamId)> {
        self.order.iter().map(|(name, _)| (&name[..], self.entries[name]))
    }

    fn oldest_ms(&self) -> Option<u64> {
        self.order.front().map(|&(_, since_ms)| since_ms)
    }

    /// Removes the oldest record, and returns the length of its idempotent ID.
    fn remove_oldest(&mut self) -> usize {
        let Some((name, _)) = self.order.pop_front() else { return 0 };
        self.entries.remove(&name);
        name.len()
    }

    fn shrink(&mut self) {
        let capacity = self.order.capacity();
        self.order.shrink();
        if self.order.capacity() < capacity {
            self.entries.shrink_to(self.order.capacity());
        }
    }
}

impl IdmpState {
    pub(super) fn new(limits: IdmpLimits) -> IdmpState {
        IdmpState {
            limits,
            counters: IdmpCounters::default(),
            producers: BTreeMap::new(),
            by_age: BinaryHeap::new(),
            records: 0,
            text_bytes: 0,
            is_used: false,
        }
    }

    pub fn limits(&self) -> IdmpLimits {
        self.limits
    }

    /// Sets the limits, and returns whether they changed. A change discards all records.
    pub fn set_limits(&mut self, limits: IdmpLimits) -> bool {
        let is_change = limits != self.limits;
        if is_change {
            *self = IdmpState { counters: self.counters, is_used: true, ..IdmpState::new(limits) };
        }
        is_change
    }

    pub fn counters(&self) -> IdmpCounters {
        self.counters
    }

    pub fn set_counters(&mut self, IdmpCounters { added, duplicates }: IdmpCounters) {
        self.counters = IdmpCounters { added: added.min(MAX_COUNT), duplicates: duplicates.min(MAX_COUNT) };
    }

    pub fn count_duplicate(&mut self) {
        self.counters.duplicates = (self.counters.duplicates + 1).min(MAX_COUNT);
    }

    /// Returns the producers, sorted by name.
    pub fn producers(&self) -> impl ExactSizeIterator<Item = (&[u8], &IdmpProducer)> {
        self.producers.iter().map(|(name, producer)| (&name[..], &**producer))
    }

    pub fn record_count(&self) -> usize {
        self.records
    }

    /// Returns the entry ID recorded for a message.
    pub fn find(&self, message: IdmpKey<'_>) -> Option<StreamId> {
        self.producers.get(message.producer)?.entries.get(message.idempotent_id).copied()
    }

    /// Records the entry ID assigned to a message, replacing any earlier record of that message.
    pub fn record(&mut self, message: IdmpKey<'_>, entry: StreamId, now_ms: i64) {
        let since_ms = entry.ms.min(now_ms.max(0) as u64);
        self.insert(message, entry, since_ms, since_ms);
    }

    /// Like [`IdmpState::record`], for a record loaded from a file. The next [`IdmpState::expire`] caps its time at
    /// the current time.
    pub fn load(&mut self, message: IdmpKey<'_>, entry: StreamId) {
        self.insert(message, entry, entry.ms, JUST_LOADED);
    }

    /// Stores a record whose age is measured from `since_ms`. A new producer is added to `by_age` with the time
    /// `producer_ms`.
    fn insert(&mut self, message: IdmpKey<'_>, entry: StreamId, since_ms: u64, producer_ms: u64) {
        let producer = Arc::make_mut(match self.producers.get_mut(message.producer) {
            Some(producer) => producer,
            None => {
                let name = Arc::<[u8]>::from(message.producer);
                self.text_bytes += name.len();
                let capacity = larger_capacity(self.by_age.len() + 1, BY_AGE_ITEM_BYTES);
                self.by_age.reserve_exact(capacity - self.by_age.len());
                self.by_age.push(Reverse((producer_ms, name.clone())));
                self.producers.entry(name).or_default()
            }
        });
        let name = Arc::<[u8]>::from(message.idempotent_id);
        if producer.entries.insert(name.clone(), entry).is_some() {
            producer.order.retain(|(other, _)| *other != name);
        } else if producer.order.len() as u64 >= self.limits.max_size {
            self.text_bytes = self.text_bytes + name.len() - producer.remove_oldest();
        } else {
            self.text_bytes += name.len();
            self.records += 1;
        }
        producer.order.grow_for(1);
        producer.order.push_back((name, since_ms));
        self.counters.added = (self.counters.added + 1).min(MAX_COUNT);
    }

    /// Whether [`IdmpState::expire`] has work.
    pub fn is_due(&self, now_ms: i64) -> bool {
        self.by_age.peek().is_some_and(|Reverse((oldest_ms, _))| *oldest_ms < self.kept_from_ms(now_ms))
    }

    fn kept_from_ms(&self, now_ms: i64) -> u64 {
        (now_ms.max(0) as u64 + 1).saturating_sub(self.limits.duration_seconds * 1000)
    }

    /// Removes expired records, and any producers left empty. Stops after processing about `effort` records and
    /// producers.
    pub fn expire(&mut self, now_ms: i64, mut effort: usize) {
        let kept_from_ms = self.kept_from_ms(now_ms);
        while effort > 0
            && self.is_due(now_ms)
            && let Some(Reverse((producer_ms, name))) = self.by_age.pop()
            && let Some(producer) = self.producers.get_mut(&name)
        {
            effort -= 1;
            if producer_ms == JUST_LOADED {
                let times = Arc::make_mut(producer).order.iter_mut().map(|(_, since_ms)| since_ms);
                times.for_each(|since_ms| *since_ms = (now_ms as u64).min(*since_ms));
            }
            while producer.oldest_ms().is_some_and(|oldest_ms| oldest_ms < kept_from_ms) {
                self.text_bytes -= Arc::make_mut(producer).remove_oldest();
                self.records -= 1;
                effort = effort.saturating_sub(1);
            }
            if let Some(oldest_ms) = producer.oldest_ms() {
                if let Some(producer) = Arc::get_mut(producer) {
                    producer.shrink();
                }
                self.by_age.push(Reverse((oldest_ms, name)));
            } else {
                self.text_bytes -= name.len();
                self.producers.remove(&name);
            }
        }
        if let Some(capacity) = smaller_capacity(self.by_age.len(), self.by_age.capacity(), BY_AGE_ITEM_BYTES)
        {
            self.by_age.shrink_to(capacity);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        // The estimate assumes that maps and queues are two-thirds full, and adds a reference count for each string.
        const TEXT: usize = size_of::<Arc<[u8]>>();
        const RECORD: usize =
            (2 * TEXT + size_of::<StreamId>() + size_of::<u64>()) * 3 / 2 + size_of::<usize>();
        const PRODUCER: usize = size_of::<IdmpProducer>() + 6 * TEXT + 2 * RECORD;
        size_of::<Self>() + self.text_bytes + self.records * RECORD + self.producers.len() * PRODUCER
    }
}

/// Computes a message's idempotent ID for IDMPAUTO. The ID does not depend on field order. It matches the ID that Redis
/// computes, so duplicates are still detected after a failover between Redis and Balas.
pub fn content_id(fields: &[(&[u8], &[u8])]) -> [u8; 16] {
    let (mut sums, mut xors) = ([0u64; 2], [0u64; 2]);
    let mut text = Vec::with_capacity(256);
    for &(name, value) in fields {
        text.clear();
        for part in [name, &(name.len() as u64).to_le_bytes(), value] {
            text.extend_from_slice(part);
        }
        let hash = XxHash3_128::oneshot(&text);
        for (half, bits) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            sums[half] = sums[half].wrapping_add(bits);
            xors[half] ^= bits;
        }
    }
    let low = sums[0] ^ xors[1].rotate_left(1);
    let high = sums[1] ^ xors[0].rotate_left(1);
    (u128::from(high) << 64 | u128::from(low)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message<'a>(producer: &'a str, id: &'a str) -> IdmpKey<'a> {
        IdmpKey { producer: producer.as_bytes(), idempotent_id: id.as_bytes() }
    }

    fn at(ms: u64) -> StreamId {
        StreamId::new(ms, 0)
    }

    #[test]
    fn content_ids_are_those_of_redis() {
        let of = |fields: &[(&[u8], &[u8])]| u128::from_le_bytes(content_id(fields));
        assert_eq!(of(&[(b"", b"")]), 0xa78de3a3dab8b6301dd6a1aebb7e9f1a);
        assert_eq!(of(&[(b"ab", b"")]), 0x5f9651a3b3fdaf9084ae9ba774baa549);
        assert_eq!(of(&[(b"a", b"b"), (b"a", b"b")]), 0x53f7ac6b0dcc4ec4b53b4be8ab892e24);
        assert_eq!(of(&[(b"a", b"b"), (b"c", b"d")]), 0x7099b8fa266361e0521fa7133f0e3265);
        assert_eq!(of(&[(b"c", b"d"), (b"a", b"b")]), 0x7099b8fa266361e0521fa7133f0e3265);
    }

    #[test]
    fn each_producer_keeps_its_newest_records() {
        let mut all = IdmpState::new(IdmpLimits { duration_seconds: 1, max_size: 2 });
        all.record(message("other", "a"), at(1), 9_000);
        for (ms, id) in [(2, "a"), (3, "b"), (4, "a"), (5, "c")] {
            all.record(message("p", id), at(ms), 9_000);
        }
        let found = ["a", "b", "c"].map(|id| all.find(message("p", id)));
        assert_eq!(found, [Some(at(4)), None, Some(at(5))]);
        assert_eq!(all.find(message("other", "a")), Some(at(1)));
        assert_eq!((all.record_count(), all.counters().added), (3, 5));
    }

    #[test]
    fn records_of_entries_ahead_of_the_clock_expire_too() {
        let mut all = IdmpState::new(IdmpLimits { duration_seconds: 1, max_size: 10 });
        all.record(message("p", "made"), at(u64::MAX), 5_000);
        all.load(message("q", "old"), at(4_900));
        all.load(message("q", "loaded"), at(u64::MAX));
        let left = [5_500, 5_999, 6_000, 6_500].map(|now_ms| {
            all.expire(now_ms, usize::MAX);
            all.record_count()
        });
        assert_eq!(left, [3, 2, 1, 0]);
    }

    #[test]
    fn records_expire_in_steps_and_a_clone_keeps_them() {
        let mut all = IdmpState::new(IdmpLimits { duration_seconds: 1, max_size: 10 });
        let empty_bytes = all.memory_bytes();
        for producer in 0..100 {
            all.record(message(&producer.to_string(), "early"), at(5_000), 9_000);
            all.record(message(&producer.to_string(), "late"), at(7_000), 9_000);
        }
        let clone = all.clone();
        assert!(!all.is_due(5_999));
        all.expire(6_000, 20);
        assert_eq!((all.record_count(), all.is_due(6_000)), (190, true));
        all.expire(6_000, usize::MAX);
        assert_eq!((all.record_count(), all.is_due(7_999)), (100, false));
        all.expire(8_000, usize::MAX);
        assert_eq!((all.producers().len(), all.memory_bytes()), (0, empty_bytes));
        assert_eq!(clone.find(message("7", "early")), Some(at(5_000)));
    }
}
