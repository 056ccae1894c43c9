//! A bitmap for sorting and looking up the slots of a command with many keys. Sorting and searching a plain list would
//! take a quarter of the time of an EXISTS with 1,000 keys.

use command_table::DbSlot;
use protocol::Slot;
use protocol::slot::SLOT_COUNT;

/// The number of slots per bitmap word.
const BITS: usize = u64::BITS as usize;
const WORDS: usize = SLOT_COUNT / BITS;

/// A set of slots of one database.
pub(super) struct SlotIndex {
    db: usize,
    /// One bit for each slot.
    words: [u64; WORDS],
    /// The number of set bits before each word.
    before: [u16; WORDS],
}

impl SlotIndex {
    /// Sorts `places` and removes duplicates. Returns `None`, and changes nothing, if they belong to several databases.
    pub(super) fn sort(places: &mut Vec<DbSlot>) -> Option<Box<SlotIndex>> {
        let db = places.first()?.0;
        let mut index = Box::new(SlotIndex { db, words: [0; WORDS], before: [0; WORDS] });
        for &(other, slot) in &*places {
            if other != db {
                return None;
            }
            index.words[slot.index() / BITS] |= 1 << (slot.index() % BITS);
        }
        places.clear();
        for (at, &word) in index.words.iter().enumerate() {
            index.before[at] = places.len() as u16;
            let mut left = word;
            while left != 0 {
                let slot = Slot::new((at * BITS) as u16 + left.trailing_zeros() as u16);
                places.push((db, slot.expect("the words have a bit for each slot")));
                left &= left - 1;
            }
        }
        Some(index)
    }

    /// Returns the position of a slot in the sorted list.
    #[inline]
    pub(super) fn position(&self, (db, slot): DbSlot) -> Option<usize> {
        let word = self.words[slot.index() / BITS];
        let bit = 1u64 << (slot.index() % BITS);
        let is_present = db == self.db && word & bit != 0;
        is_present
            .then(|| self.before[slot.index() / BITS] as usize + (word & (bit - 1)).count_ones() as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_sorted_and_found_again() {
        let mut rng = fastrand::Rng::with_seed(3);
        for len in [1, 2, 60, 5000, 40_000] {
            let mut places: Vec<DbSlot> =
                (0..len).map(|_| (2, Slot::new(rng.u16(..SLOT_COUNT as u16)).unwrap())).collect();
            let mut expected = places.clone();
            expected.sort_unstable();
            expected.dedup();
            let index = SlotIndex::sort(&mut places).unwrap();
            assert_eq!(places, expected);
            for slot in Slot::all() {
                assert_eq!(index.position((2, slot)), expected.binary_search(&(2, slot)).ok());
                assert_eq!(index.position((1, slot)), None);
            }
        }
    }

    #[test]
    fn slots_of_several_databases_stay_unsorted() {
        let slot = |n| Slot::new(n).unwrap();
        let places = vec![(1, slot(9)), (0, slot(3))];
        let mut same = places.clone();
        assert!(SlotIndex::sort(&mut same).is_none());
        assert_eq!(same, places);
    }
}
