//! Cuckoo filters, bit-for-bit compatible with Redis 8.
//!
//! A filter is a list of tables, which CF.INFO calls "filters". A table is an array of buckets, and a bucket has a few
//! one-byte cells. An item is a fingerprint from 1 to 255 in one of its two buckets. Either bucket follows from the other
//! and the fingerprint, so a fingerprint can move without its item.

mod header;

pub use header::{CuckooHeader, CuckooParams, HEADER_CURSOR};

use super::allocated;
use super::cells::{self, CellArray};
use super::murmur::murmur64a;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use std::ops::Range;

/// The limits for a new filter.
pub const CAPACITY_MAX: i64 = 1 << 30;
pub const EXPANSION_MAX: i64 = 1 << 15;
const EMPTY: u8 = 0;

/// Why an item was not added. The filter is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CuckooFull {
    CannotGrow,
    /// The item fits after [`CuckooValue::grow`] has added a table of this many bytes.
    NeedsTable(u64),
}

/// A fingerprint, and a number that selects one of its buckets in a table of any size.
#[derive(Clone, Copy)]
struct Place {
    fingerprint: u8,
    hash: u64,
}

impl Place {
    #[inline]
    fn of(item: &[u8]) -> Place {
        let hash = murmur64a(item, 0);
        Place { fingerprint: (hash % 255 + 1) as u8, hash }
    }

    #[inline]
    fn other(self) -> Place {
        Place { hash: self.hash ^ (u64::from(self.fingerprint) * 0x5bd1_e995), ..self }
    }
}

/// The dimensions of one table.
#[derive(Clone, Copy)]
struct Layout {
    buckets: u64,
    bucket_size: usize,
}

impl Layout {
    #[inline]
    fn of(table: &CellArray, params: CuckooParams) -> Layout {
        let (len, bucket_size) = (table.len() as u64, params.bucket_size);
        // Avoid the division for the default size.
        let buckets = if bucket_size == 2 { len / 2 } else { len / u64::from(bucket_size) };
        Layout { buckets, bucket_size: bucket_size.into() }
    }

    #[inline]
    fn bucket(self, hash: u64) -> u64 {
        if self.buckets.is_power_of_two() { hash & (self.buckets - 1) } else { hash % self.buckets }
    }

    #[inline]
    fn cells(self, place: Place) -> Range<usize> {
        let start = self.bucket(place.hash) as usize * self.bucket_size;
        start..start + self.bucket_size
    }

    /// Returns the first cell in either bucket of `place` that holds `value`.
    #[inline]
    fn find(self, table: &CellArray, place: Place, value: u8) -> Option<usize> {
        let [mut first, mut second] = [place, place.other()].map(|place| self.cells(place));
        table.prefetch([second.start].into_iter());
        let holds = |&at: &usize| table.get(at) == [value];
        first.find(holds).or_else(|| second.find(holds))
    }
}

/// Changes the first cell of `place` that holds `old`, in the first table that has one. Returns false if there is none.
#[inline]
fn replace<'a>(
    mut tables: impl Iterator<Item = &'a mut CellArray>,
    params: CuckooParams,
    place: Place,
    [old, new]: [u8; 2],
) -> bool {
    tables.any(|table| {
        Layout::of(table, params).find(table, place, old).map(|at| table.update(at, |_| [new])).is_some()
    })
}

#[derive(Clone, Default, Debug)]
struct CuckooState {
    params: CuckooParams,
    items: u64,
    /// The number of deletions since the last compaction.
    deletions: u64,
}

/// A Cuckoo filter that grows by adding tables.
///
/// **Invariant:** a filter in the keyspace has at least one table, and their sizes are those of its [header](CuckooHeader).
#[derive(Clone, Default, Debug)]
pub struct CuckooValue {
    tables: Box<[CellArray]>,
    state: Box<CuckooState>,
}

impl CuckooValue {
    /// Creates a filter with empty tables. Requires: the header is [valid](CuckooHeader::bytes).
    pub fn empty(header: CuckooHeader) -> CuckooValue {
        let sizes = (0..header.tables).filter_map(|index| header.table_bytes(index));
        CuckooValue::of(header, sizes.map(|bytes| CellArray::zeroed(bytes as usize)).collect())
    }

    /// Returns `None` if the header is invalid or does not describe these tables.
    pub fn from_tables(header: CuckooHeader, tables: Vec<CellArray>) -> Option<CuckooValue> {
        header.bytes()?;
        let sizes = (0..header.tables).map(|index| header.table_bytes(index));
        sizes
            .eq(tables.iter().map(|table| Some(table.len() as u64)))
            .then(|| CuckooValue::of(header, tables.into()))
    }

    fn of(
        CuckooHeader { params, items, deletions, .. }: CuckooHeader,
        tables: Box<[CellArray]>,
    ) -> CuckooValue {
        CuckooValue { tables, state: Box::new(CuckooState { params, items, deletions }) }
    }

    pub fn header(&self) -> CuckooHeader {
        let CuckooState { params, items, deletions } = *self.state;
        let buckets = self.tables.first().map_or(0, |first| Layout::of(first, params).buckets);
        CuckooHeader { params, buckets, tables: self.tables.len() as u64, items, deletions }
    }

    #[inline]
    pub fn tables(&self) -> &[CellArray] {
        &self.tables
    }

    /// Whether the item was probably added, and not deleted.
    #[inline]
    pub fn contains(&self, item: &[u8]) -> bool {
        let place = Place::of(item);
        self.tables
            .iter()
            .any(|table| Layout::of(table, self.state.params).find(table, place, place.fingerprint).is_some())
    }

    /// Returns an upper bound on how often the item is present. As in Redis, a bucket that is both of its buckets counts
    /// twice.
    pub fn count(&self, item: &[u8]) -> usize {
        let place = Place::of(item);
        let in_table = |table: &CellArray| {
            let layout = Layout::of(table, self.state.params);
            layout
                .cells(place)
                .chain(layout.cells(place.other()))
                .filter(|&at| table.get(at) == [place.fingerprint])
                .count()
        };
        self.tables.iter().map(in_table).sum()
    }

    #[inline]
    pub fn insert(&mut self, item: &[u8]) -> Result<(), CuckooFull> {
        let (place, params) = (Place::of(item), self.state.params);
        if replace(self.tables.iter_mut().rev(), params, place, [EMPTY, place.fingerprint])
            || self.displace(place)
        {
            self.state.items = self.state.items.saturating_add(1);
            return Ok(());
        }
        let grown = CuckooHeader { tables: self.tables.len() as u64 + 1, ..self.header() };
        let bytes = grown.bytes().and_then(|_| grown.table_bytes(grown.tables - 1));
        Err(bytes.map_or(CuckooFull::CannotGrow, CuckooFull::NeedsTable))
    }

    /// Makes room in the newest table, by moving one fingerprint after another to its other bucket. If the last one finds
    /// no free cell, undoes the moves and returns false.
    fn displace(&mut self, mut place: Place) -> bool {
        let params = self.state.params;
        let Some(table) = self.tables.last_mut() else { return false };
        let layout = Layout::of(table, params);
        let mut moves = Vec::new();
        for cell in (0..layout.bucket_size).cycle().take(params.max_iterations.into()) {
            let at = layout.cells(place).start + cell;
            let [evicted] = table.update(at, |_| [place.fingerprint]);
            moves.push((at, evicted));
            place = Place { fingerprint: evicted, hash: layout.bucket(place.hash) }.other();
            if let Some(free) = layout.cells(place).find(|&at| table.get(at) == [EMPTY]) {
                table.update(free, |_| [evicted]);
                return true;
            }
        }
        moves.into_iter().rev().for_each(|(at, evicted)| _ = table.update(at, |_| [evicted]));
        false
    }

    /// Adds the table that [`CuckooFull::NeedsTable`] has asked for.
    pub fn grow(&mut self, bytes: u64) {
        self.tables =
            std::mem::take(&mut self.tables).into_iter().chain([CellArray::zeroed(bytes as usize)]).collect();
    }

    /// Deletes one occurrence of an item. Returns false if there is none.
    pub fn remove(&mut self, item: &[u8]) -> bool {
        let (place, state) = (Place::of(item), &mut *self.state);
        if !replace(self.tables.iter_mut().rev(), state.params, place, [place.fingerprint, EMPTY]) {
            return false;
        }
        state.items = state.items.saturating_sub(1);
        state.deletions = state.deletions.saturating_add(1);
        if self.tables.len() > 1 && state.deletions as f64 > state.items as f64 * 0.1 {
            self.compact(false);
        }
        true
    }

    /// Moves fingerprints to free cells in older tables, and drops the newest tables if they become empty. Unless
    /// `is_thorough`, stops after the first table that keeps a fingerprint.
    pub fn compact(&mut self, is_thorough: bool) {
        let (params, mut tables) = (self.state.params, std::mem::take(&mut self.tables).into_vec());
        for index in (1..tables.len()).rev() {
            let (older, [table, ..]) = tables.split_at_mut(index) else { break };
            let mut is_empty = true;
            for at in 0..table.len() {
                let [fingerprint @ 1..=u8::MAX] = table.get(at) else { continue };
                let place = Place { fingerprint, hash: (at / usize::from(params.bucket_size)) as u64 };
                if replace(older.iter_mut(), params, place, [EMPTY, fingerprint]) {
                    table.update(at, |_| [EMPTY]);
                } else {
                    is_empty = false;
                }
            }
            if is_empty && index == tables.len() - 1 {
                tables.pop();
            } else if !is_empty && !is_thorough {
                break;
            }
        }
        self.tables = tables.into();
        self.state.deletions = 0;
    }

    /// Returns the next cursor and the chunk that starts at `cursor`, or `None` at the end.
    pub fn chunk_after(&self, cursor: u64, bytes_max: usize) -> Option<(u64, Vec<u8>)> {
        let (index, at) = cells::locate(self.tables.iter(), cursor.checked_sub(HEADER_CURSOR)?)?;
        let chunk = self.tables[index].copy_from(at, bytes_max);
        Some((cursor + chunk.len() as u64, chunk))
    }

    /// Stores the chunk that ends at `cursor`. Returns `None` unless it lies within one table.
    pub fn load_chunk(&mut self, cursor: u64, chunk: &[u8]) -> Option<()> {
        let (index, at) =
            cells::locate(self.tables.iter(), cursor.checked_sub(HEADER_CURSOR + chunk.len() as u64)?)?;
        let table = &mut self.tables[index];
        (1..=table.len() - at).contains(&chunk.len()).then(|| table.write(at, chunk))
    }
}

impl ValueType for CuckooValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    fn len(&self) -> usize {
        self.state.items as usize
    }

    /// A filter with no items keeps its key.
    fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    fn memory_bytes(&self) -> usize {
        let cells: usize = self.tables.iter().map(CellArray::memory_bytes).sum();
        size_of::<CuckooState>() + allocated(size_of_val(&*self.tables)) + cells
    }

    fn unshared_bytes(&self) -> usize {
        self.memory_bytes() - self.tables.iter().map(CellArray::shared_bytes).sum::<usize>()
    }

    fn free_effort(&self) -> usize {
        self.tables.iter().map(CellArray::free_effort).sum()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| {
            defragmenter.boxed(&mut self.state);
            defragmenter.slice(&mut self.tables);
        });
        defragmenter
            .indices(self.tables.len(), |defragmenter, index| self.tables[index].defragment(defragmenter));
    }
}
