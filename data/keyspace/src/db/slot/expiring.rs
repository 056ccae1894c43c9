//! Finds keys that have an expiry, for the active expire cycle and the `volatile-*` eviction policies.
//!
//! There is no separate expiry table. If many keys have an expiry, scanning the slot's main hash table finds them
//! quickly. If such keys are rare, a bitmap records which regions of that table may contain them, so that later scans
//! can skip the rest.

use std::ops::Range;

use super::{OptionalSlotState, SlotData};
use crate::entry::Entry;
use crate::hash::hash;
use crate::table::{END, POSITION_BITS, TableItem, position};

/// Expiring keys are considered rare if at most one key in `RARE` has an expiry.
const RARE: usize = 16;
/// The minimum number of keys at which a slot uses the bitmap.
const MIN_KEYS: usize = 256;
/// The bitmap is dropped once the key count has grown or shrunk by this factor since its creation, or once more than
/// `TOLERANCE` keys in `RARE` have an expiry.
const TOLERANCE: usize = 4;

/// A bitmap of the table regions that may contain expiring keys. Each bit covers an equal range of
/// [scan](crate::table::Table::scan) positions, initially 4 to 8 keys.
///
/// **Invariant:** every range that contains an expiring key is *marked*, meaning that its bit is set.
pub(super) struct ExpiryBitmap {
    words: Box<[u64]>,
    /// Each bit covers `2^range_bits` scan positions.
    range_bits: u32,
    made_for_keys: usize,
}

impl ExpiryBitmap {
    fn all(keys: usize) -> ExpiryBitmap {
        let words: Box<[u64]> = vec![u64::MAX; 1 << (keys / MIN_KEYS).ilog2()].into();
        ExpiryBitmap { range_bits: POSITION_BITS - (64 * words.len()).ilog2(), words, made_for_keys: keys }
    }

    #[cold]
    fn mark(&mut self, key: &[u8]) {
        let range = position(hash(key)) >> self.range_bits;
        self.words[range as usize / 64] |= 1 << (range % 64);
    }

    /// Returns the index of the first marked range that ends after `cursor`.
    fn next(&self, cursor: u64) -> Option<u64> {
        let from = cursor >> self.range_bits;
        let (first, later) = self.words[from as usize / 64..].split_first()?;
        let words = std::iter::once(first & u64::MAX << (from % 64)).chain(later.iter().copied());
        let (word, at) = words.zip(from / 64..).find(|&(word, _)| word != 0)?;
        Some(at * 64 + u64::from(word.trailing_zeros()))
    }

    /// Finds the next marked range that begins before `end`, calls `scan` for each of its buckets, and clears its mark.
    /// To restore the invariant, the caller must mark each expiring key that `scan` finds. Returns the scan position
    /// after the last bucket, or `end` if there is no such range.
    fn take_next(&mut self, cursor: u64, end: u64, mut scan: impl FnMut(u64) -> u64) -> u64 {
        let Some(first) = self.next(cursor).filter(|first| first << self.range_bits < end) else {
            return end;
        };
        let mut cursor = first << self.range_bits;
        while cursor >> self.range_bits == first {
            cursor = scan(cursor);
        }
        // A bucket can span several ranges, so clear every range that was scanned.
        for range in first..cursor >> self.range_bits {
            self.words[range as usize / 64] &= !(1 << (range % 64));
        }
        cursor
    }
}

/// Records that `entry` has gained an expiry: increments the count, and marks the key's range in the bitmap, if there
/// is one.
#[inline]
pub(super) fn add(expires: &mut u32, extras: &mut Option<Box<OptionalSlotState>>, entry: &Entry) {
    *expires += 1;
    if let Some(marks) = extras.as_mut().and_then(|extras| extras.expiring.as_mut()) {
        marks.mark(entry.key());
    }
}

impl SlotData {
    pub(super) fn are_expiries_rare(&self) -> bool {
        self.len() >= MIN_KEYS.max(self.expires() * RARE)
    }

    /// Returns the scan positions of a range of indices among the evictable keys with an expiry, assuming that they are spread
    /// evenly.
    pub(super) fn positions_of_expiring(&self, ranks: &Range<usize>) -> Range<u64> {
        let keys = self.population(true);
        let position = |rank: usize| if rank < keys { END / keys as u64 * rank as u64 } else { END };
        position(ranks.start)..position(ranks.end)
    }

    /// Prefetches the first buckets that [`SlotData::scan_expiring_in`] reads. They are far apart, so the processor
    /// cannot predict them.
    pub(super) fn prefetch_expiring(&self, positions: Range<u64>) {
        const RANGES_MAX: usize = 16;
        let Some(marks) = self.extras.as_ref().and_then(|extras| extras.expiring.as_ref()) else { return };
        let (mut cursor, len) = (positions.start, 1 << marks.range_bits);
        for _ in 0..RANGES_MAX {
            let next = (cursor < positions.end).then(|| marks.next(cursor)).flatten();
            let Some(start) = next.map(|range| range * len).filter(|&start| start < positions.end) else {
                return;
            };
            // A range spans one or two buckets.
            self.table.prefetch_position(start);
            self.table.prefetch_position(start + len / 2);
            cursor = start + len;
        }
    }

    /// Like [`SlotData::scan`], but examines about `keys` keys, and visits only those with an expiry.
    pub(crate) fn scan_expiring(&mut self, cursor: u64, keys: usize, visit: impl FnMut(&Entry)) -> u64 {
        self.scan_expiring_in(cursor % END..END, keys, visit)
    }

    /// Like [`SlotData::scan_expiring`], but starts at `positions.start`, and also stops once the cursor reaches
    /// `positions.end`.
    pub(super) fn scan_expiring_in(
        &mut self,
        positions: Range<u64>,
        keys: usize,
        mut visit: impl FnMut(&Entry),
    ) -> u64 {
        self.drop_outgrown_marks();
        if self.are_expiries_rare() {
            let extras = self.extras.get_or_insert_default();
            extras.expiring.get_or_insert_with(|| Box::new(ExpiryBitmap::all(self.table.len())));
        }
        let mut marks = self.extras.as_mut().and_then(|extras| extras.expiring.as_mut());
        let mut cursor = positions.start;
        let mut passed = 0;
        let mut found = Vec::new();
        while cursor < positions.end && passed < keys {
            let mut has_expiry = |entry: &Entry| {
                passed += 1;
                entry.has_expiry()
            };
            let mut scan = |cursor| self.table.scan_into(cursor, &mut has_expiry, &mut found);
            cursor = match &mut marks {
                Some(marks) => marks.take_next(cursor, positions.end, scan),
                None => scan(cursor),
            };
        }
        for entry in found {
            if let Some(marks) = &mut marks {
                marks.mark(entry.key());
            }
            visit(entry);
        }
        cursor % END
    }

    pub(super) fn drop_outgrown_marks(&mut self) {
        let (keys, expires) = (self.len(), self.expires());
        let is_outgrown = |marks: &mut Box<ExpiryBitmap>| {
            keys * TOLERANCE < marks.made_for_keys.max(expires * RARE)
                || keys > marks.made_for_keys * TOLERANCE
        };
        if self.extras.as_mut().and_then(|extras| extras.expiring.take_if(is_outgrown)).is_some() {
            self.trim();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keyspace, NewValue};
    use protocol::Slot;

    /// Returns the numbers of visited keys and of steps.
    fn round(data: &mut SlotData) -> (usize, usize) {
        let (mut cursor, mut visited, mut steps) = (0, 0, 0);
        while cursor != 0 || steps == 0 {
            cursor = data.scan_expiring(cursor, 1, |_| visited += 1);
            steps += 1;
        }
        (visited, steps)
    }

    #[test]
    fn rare_expiries_are_found_without_the_other_keys_while_a_table_grows_and_shrinks() {
        let keyspace = Keyspace::new(2);
        let [mut data, mut other] = [0, 1].map(|db| keyspace.dbs()[db].lock_write(Slot::of(b"")));
        let value = || NewValue::Int(1);
        let check = |data: &mut SlotData| {
            assert_eq!(round(data).0, data.expires());
            assert!(round(data).1 <= data.expires() + 1 || data.len() < MIN_KEYS);
        };
        for n in 0..20_000_u32 {
            let key = &n.to_be_bytes();
            match n % 400 {
                0 => _ = data.upsert(key, value(), Some(1)),
                100 => _ = data.insert_entry(Entry::new(key, value(), Some(1))),
                200 => data.upsert(key, value(), None).0.set_expire(Some(1)),
                300 => data.upsert(key, value(), None).0.replace(value(), Some(1)),
                399 => check(&mut data),
                _ => _ = data.upsert(key, value(), None),
            }
        }
        data.swap_entries(&mut other);
        for n in 0..20_000_u32 {
            other.remove(&n.to_be_bytes());
            if n % 400 == 0 {
                check(&mut other);
            }
        }
        assert!(data.extras.is_none() && other.extras.is_none());
    }
}
