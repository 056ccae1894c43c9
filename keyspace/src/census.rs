//! The number of keys per slot, which can be read without locking the slot.
//!
//! A thread that has locked a slot stores its count. There are also sums over groups of 128 slots. So DBSIZE
//! adds 128 numbers, and empty slots are skipped quickly. Selecting a random slot, weighted by its number of
//! keys, needs only two short loops.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};

use protocol::slot::{SLOT_COUNT, Slot};

use crate::reserve::Reserve;

/// The number of slots per group.
pub const GROUP: usize = 128;

/// The number of groups per database.
pub const GROUPS: usize = SLOT_COUNT / GROUP;

/// The counts of one group.
pub(crate) type Counts = [AtomicU32; GROUP];

/// The number of keys per slot. A count is exact while the slot is locked. Otherwise, it may be slightly
/// outdated.
pub struct Census {
    /// Allocated for groups that have had keys.
    slots: [OnceLock<Box<Counts>>; GROUPS],
    groups: [AtomicU64; GROUPS],
}

impl Census {
    pub fn new() -> Census {
        Census { slots: [const { OnceLock::new() }; GROUPS], groups: [const { AtomicU64::new(0) }; GROUPS] }
    }

    #[inline]
    pub fn count(&self, slot: Slot) -> usize {
        let group = self.slots[slot.index() / GROUP].get();
        group.map_or(0, |group| group[slot.index() % GROUP].load(Relaxed) as usize)
    }

    pub fn total(&self) -> usize {
        self.groups.iter().map(|group| group.load(Relaxed) as usize).sum()
    }

    /// Sets the count of a slot.
    ///
    /// Requires: the slot is locked.
    pub(crate) fn set(&self, slot: Slot, count: u32, reserve: &Reserve<Counts>) {
        let group = self.slots[slot.index() / GROUP].get_or_init(|| reserve.take());
        let known = &group[slot.index() % GROUP];
        let before = known.load(Relaxed);
        known.store(count, Relaxed);
        let change = (count as u64).wrapping_sub(before as u64);
        self.groups[slot.index() / GROUP].fetch_add(change, Relaxed);
    }

    /// Returns the first slot from `from` on that has keys.
    pub fn next(&self, from: usize) -> Option<Slot> {
        for group in from / GROUP..GROUPS {
            let Some(slots) = self.slots[group].get().filter(|_| self.groups[group].load(Relaxed) > 0) else {
                continue;
            };
            let first = group * GROUP;
            let skipped = from.saturating_sub(first);
            if let Some(at) = slots[skipped..].iter().position(|slot| slot.load(Relaxed) != 0) {
                return Slot::new((first + skipped + at) as u16);
            }
        }
        None
    }

    /// Returns a random slot, weighted by the number of keys.
    pub fn pick(&self, rng: &mut fastrand::Rng) -> Option<Slot> {
        match self.total() as u64 {
            0 => None,
            total => self.slot_of_key(rng.u64(..total)),
        }
    }

    /// Returns the slot of a key, by the number of keys before it.
    pub fn slot_of_key(&self, before: u64) -> Option<Slot> {
        let mut left = before;
        let group = locate(&self.groups, |group| group.load(Relaxed), &mut left).unwrap_or(0);
        let slots = self.slots[group].get();
        let slot = slots.and_then(|slots| locate(slots, |slot| slot.load(Relaxed).into(), &mut left));
        // If keys were removed meanwhile, the result is any slot that has keys.
        slot.map_or_else(|| self.next(0), |slot| Slot::new((group * GROUP + slot) as u16))
    }
}

/// Returns the index at which the sum of `counts` exceeds `left`, and subtracts the counts before it from `left`.
fn locate<T, const N: usize>(counts: &[T; N], count_of: impl Fn(&T) -> u64, left: &mut u64) -> Option<usize> {
    /// So many counts are added without a branch.
    const RUN: usize = 8;
    let mut is_here = |count: u64| left.checked_sub(count).map(|rest| *left = rest).is_none();
    let start = RUN * counts.chunks(RUN).position(|run| is_here(run.iter().map(&count_of).sum()))?;
    Some(start + counts[start..].iter().position(|count| is_here(count_of(count)))?)
}

/// The slots whose keys belong to another node: they are neither listed, counted, expired nor evicted.
pub(crate) struct Hidden {
    is_any: AtomicBool,
    /// A bit for each slot.
    words: [AtomicU64; SLOT_COUNT / 64],
}

impl Default for Hidden {
    fn default() -> Hidden {
        Hidden { is_any: AtomicBool::new(false), words: [const { AtomicU64::new(0) }; SLOT_COUNT / 64] }
    }
}

impl Hidden {
    pub fn set(&self, slots: impl Iterator<Item = Slot>) {
        let mut words = [0_u64; SLOT_COUNT / 64];
        slots.for_each(|slot| words[slot.index() / 64] |= 1 << (slot.index() % 64));
        self.words.iter().zip(words).for_each(|(known, word)| known.store(word, Relaxed));
        self.is_any.store(words.iter().any(|word| *word != 0), Relaxed);
    }

    #[inline]
    fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.is_any() && self.words[slot.index() / 64].load(Relaxed) & 1 << (slot.index() % 64) != 0
    }

    fn count_in_group(&self, group: usize) -> usize {
        let words = &self.words[group * GROUP / 64..(group + 1) * GROUP / 64];
        words.iter().map(|word| word.load(Relaxed).count_ones() as usize).sum()
    }
}

/// A [`Census`] without the hidden slots. Its methods are those of the census.
#[derive(Clone, Copy)]
pub struct Visible<'a> {
    pub(crate) census: &'a Census,
    pub(crate) hidden: &'a Hidden,
}

impl Visible<'_> {
    #[inline]
    pub fn total(self) -> usize {
        if self.hidden.is_any() {
            (0..GROUPS).map(|group| self.in_group(group)).sum()
        } else {
            self.census.total()
        }
    }

    pub fn next(self, mut from: usize) -> Option<Slot> {
        loop {
            match self.census.next(from)? {
                slot if self.hidden.contains(slot) => from = slot.index() + 1,
                slot => return Some(slot),
            }
        }
    }

    pub fn pick(self, rng: &mut fastrand::Rng) -> Option<Slot> {
        Some(self.total() as u64)
            .filter(|total| *total > 0)
            .and_then(|total| self.slot_of_key(rng.u64(..total)))
    }

    #[inline]
    pub fn slot_of_key(self, before: u64) -> Option<Slot> {
        if self.hidden.is_any() { self.find_key(before as usize) } else { self.census.slot_of_key(before) }
    }

    #[cold]
    fn find_key(self, mut before: usize) -> Option<Slot> {
        let mut is_here = |count: usize| before.checked_sub(count).map(|left| before = left).is_none();
        let group = (0..GROUPS).find(|group| is_here(self.in_group(*group)));
        group
            .and_then(|group| self.slots_of(group).find(|slot| is_here(self.census.count(*slot))))
            .or_else(|| self.next(0))
    }

    fn slots_of(self, group: usize) -> impl Iterator<Item = Slot> {
        let slots = (group * GROUP..(group + 1) * GROUP).filter_map(|index| Slot::new(index as u16));
        slots.filter(move |slot| !self.hidden.contains(*slot))
    }

    fn in_group(self, group: usize) -> usize {
        match (self.census.groups[group].load(Relaxed) as usize, self.hidden.count_in_group(group)) {
            (0, _) | (_, GROUP) => 0,
            (total, 0) => total,
            _ => self.slots_of(group).map(|slot| self.census.count(slot)).sum(),
        }
    }
}

/// For each slot, the earliest expiry of a field. A time is exact while the slot is locked.
pub(crate) struct FirstExpiries {
    /// Allocated for groups that have had such fields. `i64::MAX` stands for none.
    groups: [OnceLock<Box<[AtomicI64; GROUP]>>; GROUPS],
}

impl Default for FirstExpiries {
    fn default() -> FirstExpiries {
        FirstExpiries { groups: [const { OnceLock::new() }; GROUPS] }
    }
}

impl FirstExpiries {
    /// Requires: the slot is locked.
    pub fn set(&self, slot: Slot, first_ms: Option<i64>) {
        let new_group = || Box::new([const { AtomicI64::new(i64::MAX) }; GROUP]);
        let known = &self.groups[slot.index() / GROUP].get_or_init(new_group)[slot.index() % GROUP];
        let first_ms = first_ms.unwrap_or(i64::MAX);
        // Neighboring slots share the cache line, and most commands change nothing.
        if known.load(Relaxed) != first_ms {
            known.store(first_ms, Relaxed);
        }
    }

    /// Returns the slots whose time is before `now_ms`, with this time.
    pub fn before(&self, now_ms: i64) -> impl Iterator<Item = (i64, Slot)> {
        let groups = self.groups.iter().enumerate().filter_map(|(index, group)| Some((index, group.get()?)));
        let slots = groups.flat_map(|(index, group)| group.iter().zip(index * GROUP..));
        let times = slots.map(|(first_ms, slot)| (first_ms.load(Relaxed), slot));
        times.filter(move |&(ms, _)| ms < now_ms).filter_map(|(ms, slot)| Some((ms, Slot::new(slot as u16)?)))
    }
}

pub(crate) fn new_counts() -> Box<Counts> {
    Box::new([const { AtomicU32::new(0) }; GROUP])
}

impl Default for Census {
    fn default() -> Census {
        Census::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn census(counts: &[(u16, u32)]) -> Census {
        let (census, reserve) = (Census::new(), Reserve::new(GROUPS, new_counts));
        for &(slot, count) in counts {
            census.set(Slot::new(slot).unwrap(), count, &reserve);
        }
        census
    }

    #[test]
    fn sums_match_the_slots() {
        let census = census(&[(0, 5), (127, 1), (128, 2), (16_383, 9), (127, 0)]);
        assert_eq!((census.total(), census.count(Slot::new(0).unwrap())), (16, 5));
        let mut found = Vec::new();
        let mut from = 0;
        while let Some(slot) = census.next(from) {
            found.push(slot.get());
            from = slot.index() + 1;
        }
        assert_eq!(found, [0, 128, 16_383]);
    }

    #[test]
    fn hidden_slots_are_neither_counted_nor_found() {
        let (census, hidden) = (census(&[(3, 2), (4, 5), (130, 7), (16_000, 1)]), Hidden::default());
        hidden.set([4].into_iter().chain(128..256).filter_map(Slot::new));
        let visible = Visible { census: &census, hidden: &hidden };
        assert_eq!((visible.total(), visible.next(4).map(Slot::get)), (3, Some(16_000)));
        assert_eq!([0, 1, 2].map(|before| visible.slot_of_key(before).unwrap().get()), [3, 3, 16_000]);
    }

    #[test]
    fn slots_are_picked_in_proportion_to_their_keys() {
        let mut rng = fastrand::Rng::with_seed(3);
        assert_eq!(Census::new().pick(&mut rng), None);
        let census = census(&[(3, 100), (130, 300), (16_000, 600)]);
        let mut drawn = [0; 3];
        for _ in 0..10_000 {
            let slot = census.pick(&mut rng).unwrap().get();
            drawn[[3, 130, 16_000].iter().position(|&known| known == slot).unwrap()] += 1;
        }
        for (times, expected) in drawn.into_iter().zip([1_000, 3_000, 6_000]) {
            assert!((expected * 9 / 10..expected * 11 / 10).contains(&times), "{drawn:?}");
        }
    }
}
