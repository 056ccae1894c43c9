//! Partitions: groups of slots that share a table and a lock.
//!
//! A partition is a range of slots. In cluster mode, each slot is its own partition, because keys are counted, listed
//! and migrated by slot. In standalone mode, partitions exist only to let threads work in parallel, so fewer are
//! needed.
//!
//! Locking any slot locks its whole partition. A partition is identified by its first slot, so partitions are ordered
//! like their slots.

use protocol::{SLOT_COUNT, Slot};

/// Outside a cluster, the target number of partitions across all databases. Each takes about 100 bytes once used.
const SHARED: usize = 4096;
/// Minimum number of partitions per thread in each database, to keep lock contention low.
pub(crate) const PER_THREAD: usize = 8;

/// The mapping from slots to partitions. It is the same for all databases in a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionLayout {
    /// Each partition covers `2^slot_bits` consecutive slots.
    slot_bits: u32,
}

impl PartitionLayout {
    pub const PER_SLOT: PartitionLayout = PartitionLayout { slot_bits: 0 };

    /// Returns the partitioning for a standalone server.
    pub fn standalone(databases: usize, threads: usize) -> PartitionLayout {
        let count = (SHARED / databases).max(PER_THREAD * threads).clamp(PER_THREAD, SHARED);
        PartitionLayout { slot_bits: SLOT_COUNT.ilog2() - count.ilog2() }
    }

    /// Returns the first slot of the partition that contains `slot`.
    #[inline]
    pub fn first_slot(self, slot: Slot) -> Slot {
        self.slot_at(self.index(slot)).unwrap_or(slot)
    }

    pub(crate) fn count(self) -> usize {
        SLOT_COUNT >> self.slot_bits
    }

    #[inline]
    pub(crate) fn index(self, slot: Slot) -> usize {
        slot.index() >> self.slot_bits
    }

    /// Returns the index of the first partition that begins at the slot `from` or later.
    pub(crate) fn index_from(self, from: usize) -> usize {
        from.div_ceil(1 << self.slot_bits)
    }

    /// Returns the first slot of the partition with this index.
    #[inline]
    pub(crate) fn slot_at(self, index: usize) -> Option<Slot> {
        Slot::new((index << self.slot_bits) as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_databases_have_fewer_partitions_but_enough_for_the_threads() {
        for (databases, threads, count) in
            [(1, 1, 4096), (16, 4, 256), (17, 1, 128), (1000, 1, 8), (1000, 8, 64)]
        {
            assert_eq!(PartitionLayout::standalone(databases, threads).count(), count);
        }
    }
}
