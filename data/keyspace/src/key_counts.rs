//! Per-partition key counts that can be read without locking. A partition is a range of slots that share a hash table
//! and a lock.
//!
//! The thread that holds a partition's lock updates its count. Counts are also summed over groups of 128 partitions, so
//! DBSIZE adds at most 128 numbers and empty partitions are skipped quickly. Picking a random partition, weighted by
//! key count, takes only two short loops.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};

use protocol::slot::{SLOT_COUNT, Slot};

use crate::partitions::PartitionLayout;

/// The number of partitions per group.
const GROUP: usize = 128;

/// The number of keys per partition. A count is exact while the partition is locked. Otherwise, it may be slightly
/// outdated. Methods identify a partition by its first slot.
pub struct KeyCounts {
    partitions: PartitionLayout,
    /// Allocated when the first key is added.
    counts: OnceLock<Box<PartitionCounters>>,
}

struct PartitionCounters {
    each: Box<[AtomicU32]>,
    groups: Box<[AtomicU64]>,
}

impl KeyCounts {
    pub(crate) fn new(partitions: PartitionLayout) -> KeyCounts {
        KeyCounts { partitions, counts: OnceLock::new() }
    }

    /// Returns the number of keys in the partition of a slot.
    #[inline]
    pub fn count(&self, slot: Slot) -> usize {
        self.counts.get().map_or(0, |counts| counts.each[self.partitions.index(slot)].load(Relaxed) as usize)
    }

    pub fn total(&self) -> usize {
        self.groups().iter().map(|group| group.load(Relaxed) as usize).sum()
    }

    fn groups(&self) -> &[AtomicU64] {
        self.counts.get().map_or(&[], |counts| &counts.groups)
    }

    fn counts_in(&self, group: usize) -> &[AtomicU32] {
        self.counts.get().and_then(|counts| counts.each.chunks(GROUP).nth(group)).unwrap_or_default()
    }

    /// Sets the count of a slot's partition.
    ///
    /// Requires: the partition is locked.
    pub(crate) fn set(&self, slot: Slot, count: u32) {
        let counts = self.counts.get_or_init(|| {
            let each: Box<[_]> = (0..self.partitions.count()).map(|_| AtomicU32::new(0)).collect();
            Box::new(PartitionCounters {
                groups: each.chunks(GROUP).map(|_| AtomicU64::new(0)).collect(),
                each,
            })
        });
        let index = self.partitions.index(slot);
        let before = counts.each[index].load(Relaxed);
        counts.each[index].store(count, Relaxed);
        counts.groups[index / GROUP].fetch_add((count as u64).wrapping_sub(before as u64), Relaxed);
    }

    /// Returns the first non-empty partition that starts at or after slot `from`.
    pub fn next(&self, from: usize) -> Option<Slot> {
        let (PartitionCounters { each, groups }, from) =
            (&**self.counts.get()?, self.partitions.index_from(from));
        if each.get(from)?.load(Relaxed) > 0 {
            return self.partitions.slot_at(from);
        }
        let used = (from / GROUP..groups.len()).filter(|&group| groups[group].load(Relaxed) > 0);
        let mut indexes = used.flat_map(|group| from.max(group * GROUP)..each.len().min((group + 1) * GROUP));
        self.partitions.slot_at(indexes.find(|&index| each[index].load(Relaxed) > 0)?)
    }

    /// Iterates over the non-empty partitions. The caller may add or remove keys during the iteration.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        std::iter::successors(self.next(0), |slot| self.next(slot.index() + 1))
    }

    /// Locates the key at index `before`, counting through all partitions in slot order. Returns its partition, and its
    /// index within that partition.
    pub(crate) fn locate_key(&self, before: usize) -> Option<(Slot, usize)> {
        let (PartitionCounters { each, groups }, mut left) = (&**self.counts.get()?, before as u64);
        let first = GROUP * locate(groups, |group| group.load(Relaxed), &mut left).unwrap_or(0);
        let at = locate(&each[first..], |count| count.load(Relaxed).into(), &mut left)?;
        Some((self.partitions.slot_at(first + at)?, left as usize))
    }
}

/// Returns the first index at which the running total of `counts` exceeds `left`, and reduces `left` by the sum of the
/// counts before that index.
fn locate<T>(counts: &[T], count_of: impl Fn(&T) -> u64, left: &mut u64) -> Option<usize> {
    /// Counts are summed in runs of this length, so that only one comparison is needed per run.
    const RUN: usize = 8;
    let mut is_here = |count: u64| left.checked_sub(count).map(|rest| *left = rest).is_none();
    let runs = counts.as_chunks::<RUN>().0.iter();
    let start = RUN * runs.take_while(|run| !is_here(run.iter().map(&count_of).sum())).count();
    Some(start + counts[start..].iter().position(|count| is_here(count_of(count)))?)
}

/// The slots whose keys belong to another node: they are neither listed, counted, expired nor evicted.
pub(crate) struct HiddenSlots {
    is_any: AtomicBool,
    /// A bit for each slot.
    words: [AtomicU64; SLOT_COUNT / 64],
}

impl Default for HiddenSlots {
    fn default() -> HiddenSlots {
        HiddenSlots { is_any: AtomicBool::new(false), words: [const { AtomicU64::new(0) }; SLOT_COUNT / 64] }
    }
}

impl HiddenSlots {
    pub(crate) fn set(&self, slots: impl Iterator<Item = Slot>) {
        let mut words = [0_u64; SLOT_COUNT / 64];
        slots.for_each(|slot| words[slot.index() / 64] |= 1 << (slot.index() % 64));
        self.words.iter().zip(words).for_each(|(known, word)| known.store(word, Relaxed));
        self.is_any.store(words.iter().any(|word| *word != 0), Relaxed);
    }

    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    #[inline]
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.is_any() && self.words[slot.index() / 64].load(Relaxed) & 1 << (slot.index() % 64) != 0
    }

    /// Returns a bitmask of the hidden slots in `group`.
    fn of_group(&self, group: usize) -> u128 {
        let word = |at: usize| u128::from(self.words[group * GROUP / 64 + at].load(Relaxed));
        word(0) | word(1) << 64
    }
}

/// A view of [`KeyCounts`] that excludes hidden slots.
#[derive(Clone, Copy)]
pub struct VisibleKeyCounts<'a> {
    key_counts: &'a KeyCounts,
    hidden: &'a HiddenSlots,
    /// Further keys that the view excludes.
    excluded: Option<&'a KeyCounts>,
}

impl<'a> VisibleKeyCounts<'a> {
    #[inline]
    pub(crate) fn new(key_counts: &'a KeyCounts, hidden: &'a HiddenSlots) -> Self {
        VisibleKeyCounts { key_counts, hidden, excluded: None }
    }

    /// Returns a view without some of the keys.
    pub(crate) fn without(self, excluded: &'a KeyCounts) -> Self {
        VisibleKeyCounts { excluded: Some(excluded).filter(|excluded| excluded.total() > 0), ..self }
    }

    #[inline]
    fn is_filtered(self) -> bool {
        self.hidden.is_any() || self.excluded.is_some()
    }

    #[inline]
    pub fn total(self) -> usize {
        if self.is_filtered() {
            (0..self.key_counts.groups().len()).map(|group| self.in_group(group)).sum()
        } else {
            self.key_counts.total()
        }
    }

    pub fn next(self, mut from: usize) -> Option<Slot> {
        loop {
            match self.key_counts.next(from)? {
                slot if self.hidden.contains(slot) => from = slot.index() + 1,
                slot if self.excluded.is_some() && self.count(slot) == 0 => from = slot.index() + 1,
                slot => return Some(slot),
            }
        }
    }

    /// Returns a random partition, weighted by the number of keys.
    pub fn pick(self, rng: &mut fastrand::Rng) -> Option<Slot> {
        let total = Some(self.total()).filter(|total| *total > 0)?;
        self.locate_key(rng.usize(..total)).map(|(slot, _)| slot)
    }

    /// Returns the number of keys in the slot's partition. Requires: the slot is not hidden.
    pub(crate) fn count(self, slot: Slot) -> usize {
        self.key_counts.count(slot).saturating_sub(self.excluded.map_or(0, |excluded| excluded.count(slot)))
    }

    /// Locates the key at index `before`, counting through the visible partitions in slot order. Returns its partition,
    /// and its index within that partition. If concurrent removals have put `before` out of range, returns the first
    /// visible key.
    pub(crate) fn locate_key(self, before: usize) -> Option<(Slot, usize)> {
        let place =
            if self.is_filtered() { self.find_key(before) } else { self.key_counts.locate_key(before) };
        place.or_else(|| self.next(0).zip(Some(0)))
    }

    #[cold]
    fn find_key(self, mut before: usize) -> Option<(Slot, usize)> {
        let mut is_here = |count: usize| before.checked_sub(count).map(|left| before = left).is_none();
        let group = (0..self.key_counts.groups().len()).find(|group| is_here(self.in_group(*group)));
        let index = group.and_then(|group| Some(group * GROUP + self.counts_of(group).position(is_here)?));
        Some((self.key_counts.partitions.slot_at(index?)?, before))
    }

    /// Returns the key count of each slot in `group`. Hidden slots count as 0.
    fn counts_of(self, group: usize) -> impl Iterator<Item = usize> {
        let excluded = self.excluded.map_or(&[][..], |excluded| excluded.counts_in(group));
        let mut visible = !self.hidden.of_group(group);
        self.key_counts.counts_in(group).iter().enumerate().map(move |(at, count)| {
            let factor = visible as usize & 1;
            visible >>= 1;
            let excluded = excluded.get(at).map_or(0, |excluded| excluded.load(Relaxed));
            factor * count.load(Relaxed).saturating_sub(excluded) as usize
        })
    }

    #[inline]
    fn in_group(self, group: usize) -> usize {
        match (self.key_counts.groups()[group].load(Relaxed) as usize, self.hidden.of_group(group)) {
            (0, _) | (_, u128::MAX) => 0,
            (total, 0) => {
                total.saturating_sub(self.excluded.map_or(0, |it| it.groups()[group].load(Relaxed) as usize))
            }
            _ => self.counts_of(group).sum(),
        }
    }
}

/// The earliest hash field expiry in each partition. A time is exact while the partition is locked.
pub(crate) struct EarliestFieldExpiries {
    partitions: PartitionLayout,
    /// Allocated when the first field gets an expiry. `i64::MAX` means that no field expires.
    times_ms: OnceLock<Box<[AtomicI64]>>,
}

impl EarliestFieldExpiries {
    pub(crate) fn new(partitions: PartitionLayout) -> EarliestFieldExpiries {
        EarliestFieldExpiries { partitions, times_ms: OnceLock::new() }
    }

    /// Records the earliest field expiry in the slot's partition. Requires: the slot is locked.
    pub(crate) fn set(&self, slot: Slot, first_ms: Option<i64>) {
        let allocate = || (0..self.partitions.count()).map(|_| AtomicI64::new(i64::MAX)).collect();
        let known = &self.times_ms.get_or_init(allocate)[self.partitions.index(slot)];
        let first_ms = first_ms.unwrap_or(i64::MAX);
        // Avoid redundant stores: neighboring slots share the cache line, and most commands do not change the time.
        if known.load(Relaxed) != first_ms {
            known.store(first_ms, Relaxed);
        }
    }

    /// Returns the earliest expiry and the slot of each partition with a field that expires before `now_ms`.
    pub(crate) fn before(&self, now_ms: i64) -> impl Iterator<Item = (i64, Slot)> {
        let times = self.times_ms.get().into_iter().flatten().map(|first_ms| first_ms.load(Relaxed)).zip(0..);
        times
            .filter(move |&(ms, _)| ms < now_ms)
            .filter_map(|(ms, at)| Some((ms, self.partitions.slot_at(at)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_counts(counts: &[(u16, u32)]) -> KeyCounts {
        let key_counts = KeyCounts::new(PartitionLayout::PER_SLOT);
        for &(slot, count) in counts {
            key_counts.set(Slot::new(slot).unwrap(), count);
        }
        key_counts
    }

    #[test]
    fn sums_match_the_slots() {
        let key_counts = key_counts(&[(0, 5), (127, 1), (128, 2), (16_383, 9), (127, 0)]);
        assert_eq!((key_counts.total(), key_counts.count(Slot::new(0).unwrap())), (16, 5));
        assert_eq!(Vec::from_iter(key_counts.slots().map(Slot::get)), [0, 128, 16_383]);
    }

    #[test]
    fn hidden_slots_are_neither_counted_nor_found() {
        let (key_counts, hidden) =
            (key_counts(&[(3, 2), (4, 5), (130, 7), (16_000, 1)]), HiddenSlots::default());
        hidden.set([4].into_iter().chain(128..256).filter_map(Slot::new));
        let visible = VisibleKeyCounts::new(&key_counts, &hidden);
        assert_eq!((visible.total(), visible.next(4).map(Slot::get)), (3, Some(16_000)));
        assert_eq!([0, 1, 2].map(|before| visible.locate_key(before).unwrap().0.get()), [3, 3, 16_000]);
    }

    #[test]
    fn slots_are_picked_in_proportion_to_their_keys() {
        let mut rng = fastrand::Rng::with_seed(3);
        let hidden = &HiddenSlots::default();
        assert_eq!(VisibleKeyCounts::new(&key_counts(&[]), hidden).pick(&mut rng), None);
        let key_counts = key_counts(&[(3, 100), (130, 300), (16_000, 600)]);
        let key_counts = VisibleKeyCounts::new(&key_counts, hidden);
        let mut drawn = [0; 3];
        for _ in 0..10_000 {
            let slot = key_counts.pick(&mut rng).unwrap().get();
            drawn[[3, 130, 16_000].iter().position(|&known| known == slot).unwrap()] += 1;
        }
        for (times, expected) in drawn.into_iter().zip([1_000, 3_000, 6_000]) {
            assert!((expected * 9 / 10..expected * 11 / 10).contains(&times), "{drawn:?}");
        }
    }
}
