//! Finds the partitions that have [side tables](crate::side), so that FLUSHDB and SWAPDB need not visit the others.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use protocol::Slot;

use crate::db::{Db, SlotGuard};
use crate::side::KeyClientTables;

/// A bit for each partition that may have side tables. A bit changes only while its partition is locked. It stays set
/// after the tables are freed, until a flush or swap finds them gone, so that repeated WATCH calls only read it.
#[derive(Default)]
pub(super) struct ObservedPartitions(OnceLock<Box<[AtomicU64]>>);

impl ObservedPartitions {
    fn words(&self) -> &[AtomicU64] {
        self.0.get().map_or(&[], |words| words)
    }
}

impl Db {
    /// Calls `visit` with each slot that has side tables.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn each_slot_with_clients(&self, mut visit: impl FnMut(&mut SlotGuard<'_>)) {
        for slot in self.slots_with_clients_here_or_in(self) {
            let mut guard = self.lock(slot);
            if guard.side().is_some() { visit(&mut guard) } else { guard.set_observed(false) }
        }
    }

    /// Returns the slots that may have side tables in either database.
    pub(super) fn slots_with_clients_here_or_in<'a>(&'a self, other: &'a Db) -> impl Iterator<Item = Slot> {
        let (partitions, both) = (self.partitions, [self.observed.words(), other.observed.words()]);
        (0..both[0].len().max(both[1].len())).flat_map(move |at| {
            let word =
                both.iter().filter_map(|words| words.get(at)).fold(0, |all, word| all | word.load(SeqCst));
            let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            let bits = rests.take_while(|&rest| rest != 0).map(|rest| rest.trailing_zeros() as usize);
            bits.filter_map(move |bit| partitions.slot_at(at * 64 + bit))
        })
    }
}

impl SlotGuard<'_> {
    /// Returns the side tables (watching, tracking and blocked clients), creating them if necessary. Call
    /// [`SlotData::trim`](crate::SlotData::trim) after removing clients.
    pub fn side_mut(&mut self) -> &mut KeyClientTables {
        self.set_observed(true);
        self.data.side_place().get_or_insert_default()
    }

    pub(super) fn replace_side(
        &mut self,
        side: Option<Box<KeyClientTables>>,
    ) -> Option<Box<KeyClientTables>> {
        self.set_observed(side.is_some());
        let old = std::mem::replace(self.data.side_place(), side);
        self.trim();
        old
    }

    fn set_observed(&self, is_observed: bool) {
        let partitions = self.db.partitions;
        let allocate = || (0..partitions.count().div_ceil(64)).map(|_| AtomicU64::new(0)).collect();
        let index = partitions.index(self.slot);
        let (word, bit) = (&self.db.observed.0.get_or_init(allocate)[index / 64], 1 << (index % 64));
        if (word.load(SeqCst) & bit != 0) != is_observed {
            word.fetch_xor(bit, SeqCst);
        }
    }
}
