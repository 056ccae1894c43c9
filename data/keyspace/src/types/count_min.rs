//! Count-Min sketches, bit-for-bit compatible with Redis 8.
//!
//! A sketch is a table of counters. An item has one counter in each row, and its count is the smallest of them.

use super::cells::{BYTES_MAX, CellArray};
use super::murmur::cell_in_row;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use multiversion::multiversion;

/// The number of bytes in a counter.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum CellSize {
    One = 1,
    Two = 2,
    #[default]
    Four = 4,
    Eight = 8,
}

impl CellSize {
    pub fn of(bytes: u64) -> Option<CellSize> {
        [CellSize::One, CellSize::Two, CellSize::Four, CellSize::Eight]
            .into_iter()
            .find(|&size| size as u64 == bytes)
    }
}

/// Calls a function whose const parameter is the number of bytes in a counter.
macro_rules! with_cell_size {
    ($size:expr, $function:ident($($argument:expr),*)) => {
        match $size {
            CellSize::One => Sketch::$function::<1>($($argument),*),
            CellSize::Two => Sketch::$function::<2>($($argument),*),
            CellSize::Four => Sketch::$function::<4>($($argument),*),
            CellSize::Eight => Sketch::$function::<8>($($argument),*),
        }
    };
}

/// Returns the largest value of a counter with `N` bytes.
const fn cell_max<const N: usize>() -> u64 {
    if N == 8 { i64::MAX as u64 } else { u64::MAX >> (64 - 8 * N) }
}

#[inline(always)]
fn from_cell<const N: usize>(cell: [u8; N]) -> u64 {
    let mut bytes = [0; 8];
    bytes[..N].copy_from_slice(&cell);
    u64::from_le_bytes(bytes)
}

#[inline(always)]
fn to_cell<const N: usize>(count: u64) -> [u8; N] {
    std::array::from_fn(|at| count.to_le_bytes()[at])
}

/// Returns `None` if an increment exceeds `max`, or a decrement goes below 0.
#[inline(always)]
fn checked_sum(count: u64, increment: i64, max: u64) -> Option<u64> {
    count.checked_add_signed(increment).filter(|&sum| sum <= max || increment < 0)
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CountMinShape {
    pub width: u32,
    pub depth: u32,
    pub cell_size: CellSize,
}

impl CountMinShape {
    /// Returns `None` if a dimension is 0 or too large.
    pub fn new(width: u64, depth: u64, cell_size: CellSize) -> Option<CountMinShape> {
        let cells = width.checked_mul(depth)?;
        let shape = CountMinShape { width: width.try_into().ok()?, depth: depth.try_into().ok()?, cell_size };
        (1..=BYTES_MAX / cell_size as u64).contains(&cells).then_some(shape)
    }

    pub fn bytes(self) -> u64 {
        u64::from(self.width) * u64::from(self.depth) * self.cell_size as u64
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

    /// Whether the cells do not have the default size.
    pub fn is_sized(&self) -> bool {
        self.0.shape.cell_size != CellSize::default()
    }

    /// Returns an upper bound on the sum of an item's increments.
    #[inline]
    pub fn count(&self, item: &[u8]) -> u64 {
        with_cell_size!(self.0.shape.cell_size, count(&self.0, item))
    }

    /// Increments an item, and returns its new count. Returns `None`, and changes nothing, if one of its counters or the
    /// total would leave its range.
    #[inline]
    pub fn add(&mut self, item: &[u8], increment: i64) -> Option<u64> {
        with_cell_size!(self.0.shape.cell_size, add(&mut self.0, item, increment))
    }

    /// Increments an item as Redis 8.8 and Balas 0.7.0 do: counters stop at their maximum, and the total wraps around.
    ///
    /// Requires: the cells have the default size.
    pub fn add_saturating(&mut self, item: &[u8], increment: u64) {
        let Sketch { shape, total, cells } = &mut *self.0;
        *total = total.wrapping_add(increment);
        let added = |cell| u32::from_le_bytes(cell).saturating_add(increment.try_into().unwrap_or(u32::MAX));
        shape.cells_of(item).for_each(|at| _ = cells.update(at, |cell| added(cell).to_le_bytes()));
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
        with_cell_size!(self.0.shape.cell_size, merged_part(&self.0, start, sources))
    }
}

impl Sketch {
    #[inline]
    fn count<const N: usize>(&self, item: &[u8]) -> u64 {
        self.shape.cells_of(item).fold(u64::MAX, |least, at| least.min(from_cell(self.cells.get::<N>(at))))
    }

    #[inline]
    fn add<const N: usize>(&mut self, item: &[u8], increment: i64) -> Option<u64> {
        let total = checked_sum(self.total, increment, i64::MAX as u64)?;
        let sum = |cell: [u8; N]| checked_sum(from_cell(cell), increment, cell_max::<N>());
        let mut least = u64::MAX;
        for (row, at) in self.shape.cells_of(item).enumerate() {
            let Some(count) = sum(self.cells.update(at, |cell| sum(cell).map_or(cell, to_cell))) else {
                let undo = |cell: [u8; N]| to_cell(from_cell(cell).wrapping_sub(increment as u64));
                self.shape.cells_of(item).take(row).for_each(|at| _ = self.cells.update(at, undo));
                return None;
            };
            least = least.min(count);
        }
        self.total = total;
        Some(least)
    }

    fn merged_part<const N: usize>(
        &self,
        start: usize,
        sources: &[(Option<CountMinValue>, i64)],
    ) -> Option<Vec<u8>> {
        let (mut sums, mut all_weights) = (Vec::new(), 0_u64);
        for (source, weight) in sources {
            let part = source.as_ref().map_or(&self.cells, CountMinValue::cells).parts_from(start).next()?;
            let cells = part.as_chunks::<N>().0;
            sums.resize(cells.len(), 0_i64);
            all_weights = all_weights.saturating_add(weight.unsigned_abs());
            add_weighted(&mut sums, cells, *weight, all_weights)?;
        }
        let fits =
            !sums.is_empty() && sums.iter().fold(0_i64, |bits, sum| bits | sum) as u64 <= cell_max::<N>();
        fits.then(|| Vec::from_iter(sums.iter().map(|sum| to_cell::<N>(*sum as u64))).into_flattened())
    }
}

/// Returns `None` after an overflow. `all_weights` is the sum of the magnitudes of this weight and the earlier ones.
#[multiversion(targets("x86_64+avx2"))]
fn add_weighted<const N: usize>(
    sums: &mut [i64],
    cells: &[[u8; N]],
    weight: i64,
    all_weights: u64,
) -> Option<()> {
    // The checks prevent vectorization, and only huge weights or counters need them.
    let may_overflow = N == 8 || i32::try_from(all_weights).is_err();
    for (sum, &cell) in sums.iter_mut().zip(cells) {
        let cell = from_cell(cell) as i64;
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
        self.0.cells.len() / self.0.shape.cell_size as usize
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
