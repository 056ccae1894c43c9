//! Count-Min sketches, bit-for-bit compatible with Redis 8.
//!
//! A sketch is a table of 32-bit counters. An item has one counter in each row, and its count is the smallest of them.

use super::cells::{BYTES_MAX, CellArray};
use super::murmur::cell_in_row;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use multiversion::multiversion;

const CELL_BYTES: usize = size_of::<u32>();

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CountMinShape {
    pub width: u32,
    pub depth: u32,
}

impl CountMinShape {
    /// Returns `None` if a dimension is 0 or too large.
    pub fn new(width: u64, depth: u64) -> Option<CountMinShape> {
        let cells = width.checked_mul(depth)?;
        let shape = CountMinShape { width: width.try_into().ok()?, depth: depth.try_into().ok()? };
        (1..=BYTES_MAX / CELL_BYTES as u64).contains(&cells).then_some(shape)
    }

    pub fn bytes(self) -> u64 {
        u64::from(self.width) * u64::from(self.depth) * CELL_BYTES as u64
    }

    #[inline]
    fn cells_of(self, item: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.depth).map(move |row| cell_in_row(item, row, self.width))
    }
}

/// A merge would take a counter or the total out of its range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MergeOverflow;

#[derive(Clone, Default, Debug)]
struct Sketch {
    shape: CountMinShape,
    /// The sum of all increments.
    total: u64,
    cells: CellArray,
}

#[derive(Clone, Default, Debug)]
pub struct CountMinValue(Box<Sketch>);

impl CountMinValue {
    pub fn empty(shape: CountMinShape) -> CountMinValue {
        CountMinValue(Box::new(Sketch { shape, total: 0, cells: CellArray::zeroed(shape.bytes() as usize) }))
    }

    /// Returns `None` if the cells do not have this shape.
    pub fn from_cells(shape: CountMinShape, total: u64, cells: CellArray) -> Option<CountMinValue> {
        (cells.len() as u64 == shape.bytes()).then(|| CountMinValue(Box::new(Sketch { shape, total, cells })))
    }

    pub fn shape(&self) -> CountMinShape {
        self.0.shape
    }

    pub fn total(&self) -> u64 {
        self.0.total
    }

    pub fn cells(&self) -> &CellArray {
        &self.0.cells
    }

    /// Returns an upper bound on the sum of an item's increments.
    #[inline]
    pub fn count(&self, item: &[u8]) -> u32 {
        let Sketch { shape, cells, .. } = &*self.0;
        shape.cells_of(item).fold(u32::MAX, |least, at| least.min(u32::from_le_bytes(cells.get(at))))
    }

    /// Increments an item, and returns its new count. Counters stop at `u32::MAX`.
    #[inline]
    pub fn add(&mut self, item: &[u8], increment: u64) -> u32 {
        let Sketch { shape, total, cells } = &mut *self.0;
        *total = total.wrapping_add(increment);
        let added = |cell| u32::from_le_bytes(cell).saturating_add(increment.try_into().unwrap_or(u32::MAX));
        shape
            .cells_of(item)
            .fold(u32::MAX, |least, at| least.min(added(cells.update(at, |cell| added(cell).to_le_bytes()))))
    }

    /// Replaces the counters with a weighted sum. A source of `None` is this sketch. After an error, nothing has changed.
    ///
    /// Requires: the sources have this sketch's shape.
    pub fn merge(&mut self, sources: &[(Option<CountMinValue>, i64)]) -> Result<(), MergeOverflow> {
        let total = sources.iter().try_fold(0_i64, |sum, (source, weight)| {
            sum.checked_add((source.as_ref().unwrap_or(self).total() as i64).checked_mul(*weight)?)
        });
        let total = total.and_then(|total| u64::try_from(total).ok()).ok_or(MergeOverflow)?;
        // Work on one part at a time, so that a large sketch is not held twice. The first pass only looks for an overflow.
        let first = self.merged_part(0, sources).ok_or(MergeOverflow)?;
        for is_writing in [false, true] {
            let mut start = first.len();
            while start < self.0.cells.len() {
                let part = self.merged_part(start, sources).ok_or(MergeOverflow)?;
                if is_writing {
                    self.0.cells.write(start, &part);
                }
                start += part.len();
            }
        }
        self.0.cells.write(0, &first);
        self.0.total = total;
        Ok(())
    }

    /// Returns the merged counters of the part that begins at the offset `start`, or `None` after an overflow.
    fn merged_part(&self, start: usize, sources: &[(Option<CountMinValue>, i64)]) -> Option<Vec<u8>> {
        let (mut sums, mut all_weights) = (Vec::new(), 0_u64);
        for (source, weight) in sources {
            let part = source.as_ref().unwrap_or(self).cells().parts_from(start).next()?;
            let cells = part.as_chunks().0;
            sums.resize(cells.len(), 0_i64);
            all_weights = all_weights.saturating_add(weight.unsigned_abs());
            add_weighted(&mut sums, cells, *weight, all_weights)?;
        }
        let fits = !sums.is_empty() && u32::try_from(sums.iter().fold(0, |bits, sum| bits | sum)).is_ok();
        fits.then(|| Vec::from_iter(sums.iter().map(|sum| (*sum as u32).to_le_bytes())).into_flattened())
    }
}

/// Returns `None` after an overflow. `all_weights` is the sum of the magnitudes of this weight and the earlier ones.
#[multiversion(targets("x86_64+avx2"))]
fn add_weighted(sums: &mut [i64], cells: &[[u8; CELL_BYTES]], weight: i64, all_weights: u64) -> Option<()> {
    // The checks prevent vectorization, and only huge weights need them.
    let may_overflow = i32::try_from(all_weights).is_err();
    for (sum, &cell) in sums.iter_mut().zip(cells) {
        let cell = i64::from(u32::from_le_bytes(cell));
        *sum = if may_overflow { sum.checked_add(cell.checked_mul(weight)?)? } else { *sum + cell * weight };
    }
    Some(())
}

impl ValueType for CountMinValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    /// Returns the number of counters.
    fn len(&self) -> usize {
        self.0.cells.len() / CELL_BYTES
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Sketch>() + self.0.cells.memory_bytes()
    }

    fn unshared_bytes(&self) -> usize {
        self.memory_bytes() - self.0.cells.shared_bytes()
    }

    fn free_effort(&self) -> usize {
        self.0.cells.free_effort()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.boxed(&mut self.0).cells.defragment(defragmenter);
    }
}
