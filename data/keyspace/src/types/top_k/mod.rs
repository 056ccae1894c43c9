//! Top-K lists, in the layout of Redis 8.
//!
//! The algorithm is HeavyKeeper (Gong et al., 2018). An item has one cell in each row of a table. A cell counts one
//! fingerprint, and other items wear its count down with a probability that falls exponentially with the count. A heap
//! keeps the names of the `k` items with the highest counts.
//!
//! **Invariant:** the random numbers derive from a counter that is saved with the value. Replicas and the AOF therefore
//! reproduce a list exactly.

mod heap;

pub use heap::TopItem;

use super::cells::{BYTES_MAX, CellArray};
use super::murmur::{cell_in_row, murmur2};
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use heap::TopHeap;

const FINGERPRINT_SEED: u32 = 1919;
/// A cell is a fingerprint and a count, both little-endian.
const CELL_BYTES: u64 = 8;
/// A smaller probability counts as 0.
const CHANCE_MIN: f64 = 1e-17;

#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct TopKParams {
    pub k: u32,
    pub width: u32,
    pub depth: u32,
    /// A count of `n` is decremented with the probability `decay`ⁿ.
    pub decay: f64,
}

impl TopKParams {
    /// Returns the size of the table, or `None` if a parameter is out of range.
    pub fn table_bytes(self) -> Option<u64> {
        let bytes = (u64::from(self.width) * u64::from(self.depth)).checked_mul(CELL_BYTES)?;
        (self.k > 0 && self.decay > 0.0 && self.decay <= 1.0 && (1..=BYTES_MAX).contains(&bytes))
            .then_some(bytes)
    }

    /// Returns the memory of an empty list, or `None` if a parameter is out of range.
    pub fn bytes(self) -> Option<u64> {
        Some(self.table_bytes()? + u64::from(self.k) * heap::ENTRY_BYTES as u64)
    }

    /// Returns `decay` to the power of `count`. Unlike `powi`, this gives the same bits on every platform.
    #[inline]
    fn chance_to_decay(self, mut count: u32) -> f64 {
        let (mut chance, mut power) = (1.0, self.decay);
        while count > 0 {
            if power < CHANCE_MIN {
                return 0.0;
            }
            chance *= if count & 1 == 1 { power } else { 1.0 };
            (count, power) = (count >> 1, power * power);
        }
        chance
    }
}

#[derive(Clone, Copy)]
struct Cell {
    fingerprint: u32,
    count: u32,
}

impl Cell {
    #[inline]
    fn of(bytes: [u8; 8]) -> Cell {
        let both = u64::from_le_bytes(bytes);
        Cell { fingerprint: both as u32, count: (both >> 32) as u32 }
    }

    #[inline]
    fn to_bytes(self) -> [u8; 8] {
        (u64::from(self.count) << 32 | u64::from(self.fingerprint)).to_le_bytes()
    }

    /// Returns the cell after the occurrences in `added`.
    #[inline]
    fn with(mut self, added: Cell, params: TopKParams, dice: &mut Dice) -> Cell {
        if self.count == 0 {
            return added;
        }
        if self.fingerprint == added.fingerprint {
            return Cell { count: self.count.saturating_add(added.count), ..self };
        }
        let mut left = added.count;
        while left > 0 {
            let chance = params.chance_to_decay(self.count);
            let has_decayed = |_: &u32| dice.roll() < chance;
            let Some(at) = (chance >= CHANCE_MIN).then(|| (1..=left).rev().find(has_decayed)).flatten()
            else {
                break;
            };
            self.count -= 1;
            if self.count == 0 {
                return Cell { count: at, ..added };
            }
            left = at - 1;
        }
        self
    }
}

/// SplitMix64. Its sequence is part of the replication protocol, so it must not depend on a library's version.
struct Dice(u64);

impl Dice {
    /// Returns a number from 0 to below 1.
    #[inline]
    fn roll(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ bits >> 31) >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[derive(Clone, Default, Debug)]
struct List {
    params: TopKParams,
    cells: CellArray,
    heap: TopHeap,
    /// The number of additions, which seeds the next one. It wraps around.
    additions: u32,
}

#[derive(Clone, Default, Debug)]
pub struct TopKValue(Box<List>);

impl TopKValue {
    /// Requires: the parameters are [valid](TopKParams::bytes).
    pub fn empty(params: TopKParams) -> TopKValue {
        let cells = CellArray::zeroed(params.table_bytes().unwrap_or(0) as usize);
        TopKValue(Box::new(List { params, cells, heap: TopHeap::empty(params.k as usize), additions: 0 }))
    }

    /// Returns `None` if the parameters are invalid, or do not describe these parts. `heap` is in the order of
    /// [`TopKValue::heap`].
    pub fn from_parts(
        params: TopKParams,
        cells: CellArray,
        heap: &[TopItem<'_>],
        additions: u32,
    ) -> Option<TopKValue> {
        let fits = params.table_bytes()? == cells.len() as u64 && heap.len() == params.k as usize;
        fits.then(|| TopKValue(Box::new(List { params, cells, heap: TopHeap::of(heap), additions })))
    }

    pub fn params(&self) -> TopKParams {
        self.0.params
    }

    pub fn cells(&self) -> &CellArray {
        &self.0.cells
    }

    pub fn additions(&self) -> u32 {
        self.0.additions
    }

    /// Returns all `k` entries of the heap, in its order.
    pub fn heap(&self) -> impl ExactSizeIterator<Item = TopItem<'_>> {
        self.0.heap.iter()
    }

    /// Returns the items and their counts, the most frequent first.
    pub fn top(&self) -> Vec<(&[u8], u32)> {
        let counted = self.heap().filter(|item| item.count > 0);
        let mut top = Vec::from_iter(counted.filter_map(|item| Some((item.name?, item.count))));
        top.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        top
    }

    #[inline]
    pub fn contains(&self, item: &[u8]) -> bool {
        self.0.heap.position(murmur2(item, FINGERPRINT_SEED), item).is_some()
    }

    /// Returns the estimated count of an item.
    pub fn count(&self, item: &[u8]) -> u32 {
        let (List { params, cells, heap, .. }, fingerprint) = (&*self.0, murmur2(item, FINGERPRINT_SEED));
        let own = (0..params.depth).map(|row| Cell::of(cells.get(cell_in_row(item, row, params.width))));
        let count =
            own.filter(|cell| cell.fingerprint == fingerprint).map(|cell| cell.count).max().unwrap_or(0);
        // As in Redis, an item in the list has no count if its cells have decayed below the last of the list.
        if count < heap.least_count() && heap.position(fingerprint, item).is_some() { 0 } else { count }
    }

    /// Counts occurrences of an item. Returns the item that it has pushed out of the list, if any.
    #[inline]
    pub fn add(&mut self, item: &[u8], occurrences: u32) -> Option<Box<[u8]>> {
        let (List { params, cells, heap, additions }, fingerprint) =
            (&mut *self.0, murmur2(item, FINGERPRINT_SEED));
        *additions = additions.wrapping_add(1);
        let dice = &mut Dice(u64::from(*additions) << 32 | u64::from(fingerprint));
        let mut count = 0;
        for row in 0..params.depth {
            cells.update(cell_in_row(item, row, params.width), |cell| {
                let cell = Cell::of(cell).with(Cell { fingerprint, count: occurrences }, *params, dice);
                if cell.fingerprint == fingerprint {
                    count = count.max(cell.count);
                }
                cell.to_bytes()
            });
        }
        heap.offer(fingerprint, item, count)
    }
}

impl ValueType for TopKValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    /// Returns `k`.
    fn len(&self) -> usize {
        self.0.params.k as usize
    }

    fn memory_bytes(&self) -> usize {
        size_of::<List>() + self.0.cells.memory_bytes() + self.0.heap.memory_bytes()
    }

    fn unshared_bytes(&self) -> usize {
        self.memory_bytes() - self.0.cells.shared_bytes()
    }

    fn free_effort(&self) -> usize {
        self.0.cells.free_effort() + self.len()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| defragmenter.boxed(&mut self.0).cells.defragment(defragmenter));
        self.0.heap.defragment(defragmenter);
    }
}
