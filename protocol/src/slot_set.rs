//! A set of hash slots, stored in the bitmap format of cluster bus messages.

use crate::slot::{SLOT_COUNT, Slot};
use std::fmt;
use std::ops::RangeInclusive;

/// The length of a slot bitmap in bytes. Slot `n` is bit `n % 8` of byte `n / 8`.
pub const SLOT_BITMAP_LEN: usize = SLOT_COUNT / 8;

/// A slot bitmap, as sent in cluster bus messages.
pub type SlotBitmap = [u8; SLOT_BITMAP_LEN];

static NO_SLOTS: SlotBitmap = [0; SLOT_BITMAP_LEN];

/// Returns whether a bitmap contains `slot`.
#[inline]
pub fn bitmap_has(bits: &SlotBitmap, slot: Slot) -> bool {
    bits[slot.index() / 8] & (1 << (slot.index() % 8)) != 0
}

/// Returns the slots in a bitmap, in ascending order.
#[inline]
pub fn bitmap_slots(bits: &SlotBitmap) -> impl Iterator<Item = Slot> + '_ {
    bitmap_without(bits, &NO_SLOTS)
}

/// Returns the slots that are in `bits` but not in `other`, in ascending order.
#[inline]
pub fn bitmap_without<'a>(bits: &'a SlotBitmap, other: &'a SlotBitmap) -> impl Iterator<Item = Slot> + 'a {
    let differences = words(bits).zip(words(other)).map(|(word, other)| word & !other);
    let mut differences = (0..).step_by(64).zip(differences).filter(|(_, word)| *word != 0);
    let (mut first, mut word) = (0u16, 0u64);
    std::iter::from_fn(move || {
        if word == 0 {
            (first, word) = differences.next()?;
        }
        let bit = word.trailing_zeros() as u16;
        word &= word - 1;
        Slot::new(first + bit)
    })
}

/// Returns the number of slots in a bitmap.
pub fn bitmap_len(bits: &SlotBitmap) -> usize {
    words(bits).map(|word| word.count_ones() as usize).sum()
}

#[inline]
fn words(bits: &SlotBitmap) -> impl Iterator<Item = u64> + '_ {
    bits.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes))
}

/// A set of slots. An empty set allocates no bitmap, which saves memory for the many nodes that own no slots.
#[derive(Clone, Default)]
pub struct SlotSet {
    bits: Option<Box<SlotBitmap>>,
    len: u16,
}

impl SlotSet {
    pub fn all() -> SlotSet {
        SlotSet::of_bitmap([u8::MAX; SLOT_BITMAP_LEN])
    }

    /// Creates a set from ranges of slot numbers, ignoring numbers that are out of range.
    pub fn of(ranges: impl IntoIterator<Item = impl Into<RangeInclusive<u16>>>) -> SlotSet {
        ranges.into_iter().flat_map(Into::into).filter_map(Slot::new).collect()
    }

    fn of_bitmap(bits: SlotBitmap) -> SlotSet {
        let len = bitmap_len(&bits) as u16;
        SlotSet { bits: (len > 0).then(|| Box::new(bits)), len }
    }

    pub fn and(&self, other: &SlotSet) -> SlotSet {
        self.combine(other, |own, other| own & other)
    }

    pub fn or(&self, other: &SlotSet) -> SlotSet {
        self.combine(other, |own, other| own | other)
    }

    pub fn without(&self, other: &SlotSet) -> SlotSet {
        self.combine(other, |own, other| own & !other)
    }

    fn combine(&self, other: &SlotSet, byte: impl Fn(u8, u8) -> u8) -> SlotSet {
        SlotSet::of_bitmap(std::array::from_fn(|at| byte(self.bitmap()[at], other.bitmap()[at])))
    }

    pub fn is_all(&self) -> bool {
        self.len() == SLOT_COUNT
    }

    pub fn len(&self) -> usize {
        usize::from(self.len)
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of slots that are in both sets.
    pub fn count_common(&self, other: &SlotSet) -> usize {
        words(self.bitmap()).zip(words(other.bitmap())).map(|(a, b)| (a & b).count_ones() as usize).sum()
    }

    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        bitmap_has(self.bitmap(), slot)
    }

    /// Adds a slot. Returns true if it was not already present.
    pub fn insert(&mut self, slot: Slot) -> bool {
        let new = !self.contains(slot);
        if new {
            let bits = self.bits.get_or_insert_with(|| Box::new(NO_SLOTS));
            bits[slot.index() / 8] |= 1 << (slot.index() % 8);
            self.len += 1;
        }
        new
    }

    /// Removes a slot. Returns true if it was present.
    pub fn remove(&mut self, slot: Slot) -> bool {
        let had = self.contains(slot);
        if let (true, Some(bits)) = (had, &mut self.bits) {
            bits[slot.index() / 8] &= !(1 << (slot.index() % 8));
            self.len -= 1;
            if self.len == 0 {
                self.bits = None;
            }
        }
        had
    }

    #[inline]
    pub fn bitmap(&self) -> &SlotBitmap {
        self.bits.as_deref().unwrap_or(&NO_SLOTS)
    }

    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        bitmap_slots(self.bitmap())
    }

    pub fn numbers(&self) -> impl Iterator<Item = u16> + '_ {
        self.iter().map(Slot::get)
    }

    /// Returns the set as ranges of consecutive slots.
    pub fn ranges(&self) -> Vec<RangeInclusive<u16>> {
        let mut ranges = Vec::new();
        let mut first = None;
        let Some(bits) = &self.bits else { return ranges };
        for (at, word) in words(bits).enumerate() {
            // Find the range boundaries: `edges` has a bit set for each slot whose membership differs from the previous
            // slot's.
            let mut edges = word ^ (word << 1 | u64::from(first.is_some()));
            while edges != 0 {
                let slot = at as u16 * 64 + edges.trailing_zeros() as u16;
                edges &= edges - 1;
                match first.take() {
                    Some(first) => ranges.push(first..=slot - 1),
                    None => first = Some(slot),
                }
            }
        }
        ranges.extend(first.map(|first| first..=SLOT_COUNT as u16 - 1));
        ranges
    }

    /// Returns the ranges as text, such as `0-5 9-9`.
    pub fn text(&self, separator: &str) -> String {
        let ranges = self.ranges().into_iter().map(|range| format!("{}-{}", range.start(), range.end()));
        ranges.collect::<Vec<_>>().join(separator)
    }

    /// Parses the output of [`SlotSet::text`] for a non-empty set.
    pub fn parse(text: &str, separator: char) -> Option<SlotSet> {
        SlotSet::of_ranges(text.split(separator).map(|range| {
            let (first, last) = range.split_once('-')?;
            first.parse().ok().zip(last.parse().ok())
        }))
    }

    /// Creates a set from inclusive ranges. Returns `None` unless they are all valid, ascending and non-overlapping.
    pub fn of_ranges(ranges: impl Iterator<Item = Option<(u16, u16)>>) -> Option<SlotSet> {
        let mut set = SlotSet::default();
        let mut from = 0;
        for range in ranges {
            let (first, last) = range.filter(|&(first, last)| from <= first && first <= last)?;
            from = Slot::new(last)?.get() + 1;
            set.extend((first..=last).filter_map(Slot::new));
        }
        Some(set)
    }
}

impl Extend<Slot> for SlotSet {
    fn extend<I: IntoIterator<Item = Slot>>(&mut self, slots: I) {
        slots.into_iter().for_each(|slot| _ = self.insert(slot));
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotSet {
        let mut set = SlotSet::default();
        set.extend(slots);
        set
    }
}

impl PartialEq for SlotSet {
    fn eq(&self, other: &SlotSet) -> bool {
        self.len == other.len && self.bitmap() == other.bitmap()
    }
}

impl Eq for SlotSet {}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ranges()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_contain_consecutive_slots() {
        let set: SlotSet = [0, 1, 2, 7, 8, 16383].into_iter().filter_map(Slot::new).collect();
        assert_eq!(set.ranges(), [0..=2, 7..=8, 16383..=16383]);
        assert_eq!(set.len(), 6);
        let set = SlotSet::parse("10-63 65-300 320-16383", ' ').unwrap();
        assert_eq!(set.ranges(), [10..=63, 65..=300, 320..=16383]);
    }

    #[test]
    fn a_difference_has_the_slots_of_only_the_first_bitmap() {
        let set = |slots: &[u16]| slots.iter().copied().filter_map(Slot::new).collect::<SlotSet>();
        let (one, other) = (set(&[0, 63, 64, 700, 16383]), set(&[1, 64, 700]));
        assert_eq!(bitmap_without(one.bitmap(), other.bitmap()).collect::<SlotSet>(), set(&[0, 63, 16383]));
        assert_eq!(bitmap_len(one.bitmap()), 5);
    }

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "a set is made of ranges")]
    fn sets_are_combined() {
        let (one, other) = (SlotSet::of([0..=9]), SlotSet::of([5..=u16::MAX]));
        assert_eq!([one.and(&other), one.without(&other)], [SlotSet::of([5..=9]), SlotSet::of([0..=4])]);
        assert!(one.or(&other).is_all() && one.without(&SlotSet::all()).is_empty());
    }

    #[test]
    fn removing_the_last_slot_frees_the_bitmap() {
        let slot = Slot::new(99).unwrap();
        let mut set = SlotSet::default();
        assert!(set.insert(slot) && !set.insert(slot));
        assert!(set.remove(slot) && !set.remove(slot));
        assert_eq!(set, SlotSet::default());
    }
}
