//! Storage for one database's partitions. A *cell* holds the lock and the data of one partition.

use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::db::slot::SlotData;

/// The number of cells allocated together. Every database has at least this many partitions.
const GROUP: usize = crate::partitions::PER_THREAD;

/// One partition's lock and data, aligned to a cache line to avoid false sharing.
#[derive(Default)]
#[repr(align(64))]
struct PartitionCell(Mutex<SlotData>);

const _: () = assert!(size_of::<PartitionCell>() == 64);

type CellGroup = OnceLock<Box<[PartitionCell; GROUP]>>;

/// All cells of a database. Cells are not freed while the database exists, because threads look them up without holding
/// a lock.
#[derive(Default)]
pub(super) struct PartitionCells {
    /// The cells, if they were allocated up front. Empty if `groups` is used instead.
    all: Box<[PartitionCell]>,
    /// Groups of cells, each allocated on first use.
    groups: OnceLock<Box<[CellGroup]>>,
}

impl PartitionCells {
    pub(super) fn allocated(count: usize) -> PartitionCells {
        PartitionCells {
            all: (0..count).map(|_| PartitionCell::default()).collect(),
            groups: OnceLock::new(),
        }
    }

    /// Returns a cell, if it is allocated.
    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&Mutex<SlotData>> {
        match self.all.get(index) {
            Some(cell) => Some(&cell.0),
            None => Some(&self.groups.get()?.get(index / GROUP)?.get()?[index % GROUP].0),
        }
    }

    /// Allocates cell `index` after [`PartitionCells::get`] returned `None`. `count` is the total number of cells.
    #[cold]
    pub(super) fn allocate(&self, index: usize, count: usize) -> &Mutex<SlotData> {
        let groups = self.groups.get_or_init(|| (0..count / GROUP).map(|_| CellGroup::new()).collect());
        &groups[index / GROUP].get_or_init(Box::default)[index % GROUP].0
    }
}
