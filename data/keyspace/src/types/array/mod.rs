//! Arrays: values at 64-bit indexes, with any gaps between them.
//!
//! ```text
//!  leaves   │ bound 127 · Arc │ bound 9000 · Arc │ bound 2⁶⁴−1 · Arc │      an ordered map
//!  leaf     │ indexes │ packed values │                                     up to 128 elements or 8 KB
//! ```
//!
//! An index belongs to the first leaf whose bound is not below it. Leaves are not aligned to index ranges, so time and memory
//! depend only on the elements. A write during a snapshot copies one leaf and the path to it.

mod indexes;
mod leaf;
pub mod numbers;
#[cfg(test)]
mod tests;

use super::listpack::Element;
use super::ordered::OrderedMap;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use leaf::Leaf;
use std::ops::{Range, RangeInclusive};
use triomphe::Arc;

pub const INDEX_MAX: u64 = u64::MAX - 1;
/// The maximum size of a value. Offsets in a leaf have 32 bits.
pub const VALUE_BYTES_MAX: usize = 2 << 30;
/// The number of leaves from which the memory usage is estimated.
const SAMPLED_LEAVES: usize = 32;

#[derive(Clone, Default, Debug)]
struct Array {
    /// The leaves by bound. None is empty.
    leaves: OrderedMap<u64, Arc<Leaf>>,
    count: usize,
    next_index: u64,
}

#[derive(Clone, Default, Debug)]
pub struct ArrayValue(Box<Array>);

// ---- Reading ---------------------------------------------------------------------------------------------

impl ArrayValue {
    /// Returns the highest index in use plus one, or 0.
    pub fn span(&self) -> u64 {
        let leaves = &self.0.leaves;
        leaves.last_key().and_then(|bound| leaves.get(bound)).map_or(0, |leaf| leaf.last_index() + 1)
    }

    /// Returns the index that the next insertion uses. It is above [`INDEX_MAX`] if none is left.
    pub fn next_index(&self) -> u64 {
        self.0.next_index
    }

    #[inline]
    pub fn get(&self, index: u64) -> Option<Element<'_>> {
        self.0.leaves.first_from(index)?.1.get(index)
    }

    /// Returns the leaves that can have these indexes, and the ranks of the elements that do.
    fn parts(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = (&Leaf, Range<usize>)> {
        let leaves = &self.0.leaves;
        let ranks = leaves.rank(*indexes.start())..leaves.rank(*indexes.end()) + 1;
        ranks.filter_map(|rank| leaves.item_at(rank)).map(move |(_, leaf)| (&**leaf, leaf.ranks(&indexes)))
    }

    /// Returns the elements with these indexes. Requires: the range is not inverted.
    pub fn range(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = (u64, Element<'_>)> {
        self.parts(indexes).flat_map(|(leaf, ranks)| leaf.elements(ranks))
    }

    /// Like [`ArrayValue::range`], without the indexes.
    pub fn values(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = Element<'_>> {
        self.parts(indexes).flat_map(|(leaf, ranks)| leaf.values(ranks))
    }

    /// Returns the length of [`ArrayValue::range`].
    pub fn count(&self, indexes: RangeInclusive<u64>) -> usize {
        self.parts(indexes).map(|(_, ranks)| ranks.len()).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, Element<'_>)> {
        self.0.leaves.iter().flat_map(|(_, leaf)| leaf.iter())
    }

    pub fn leaf_count(&self) -> usize {
        self.0.leaves.len()
    }

    /// Returns each leaf's number of elements, and whether their indexes are consecutive.
    pub fn leaf_shapes(&self) -> impl Iterator<Item = (usize, bool)> {
        self.0.leaves.iter().map(|(_, leaf)| (leaf.len(), leaf.indexes().are_consecutive()))
    }

    /// Returns the two ranges that hold the last `count` places up to the latest insertion, newest first. The second range is
    /// the part that wraps around to the end of the array.
    pub fn latest_places(
        &self,
        count: usize,
    ) -> impl DoubleEndedIterator<Item = RangeInclusive<u64>> + use<> {
        let end = if self.0.next_index == 0 { self.span() } else { self.0.next_index };
        self.places_before(end, count.min(self.0.count) as u64)
    }

    /// Requires: `count` is at most the span.
    fn places_before(
        &self,
        end: u64,
        count: u64,
    ) -> impl DoubleEndedIterator<Item = RangeInclusive<u64>> + use<> {
        let parts = [(end, count.min(end)), (self.span(), count.saturating_sub(end))];
        parts.into_iter().filter(|&(_, count)| count > 0).map(|(end, count)| end - count..=end - 1)
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl ArrayValue {
    pub fn seek(&mut self, next_index: u64) {
        self.0.next_index = next_index;
    }

    /// Sets an element, and returns whether it is new. Requires: the index and the value are within their limits.
    #[inline]
    pub fn set(&mut self, index: u64, value: Element<'_>) -> bool {
        let Some((bound, leaf)) = self.0.leaves.first_from_mut(index) else {
            self.add_leaf(u64::MAX, index, value);
            self.merge_around(index);
            return true;
        };
        let place = leaf.indexes().find(index);
        let is_shorter = match place {
            Ok(rank) => Arc::make_mut(leaf).replace(rank, value),
            // At either end, a full leaf gets a neighbor instead of being split. Sequential writes then leave full leaves.
            Err(rank) if (rank == 0 || rank == leaf.len()) && !leaf.has_room_for(value) => {
                self.add_neighbor(bound, index, value);
                return true;
            }
            Err(rank) => {
                Arc::make_mut(leaf).insert(rank, index, value);
                self.0.count += 1;
                false
            }
        };
        if leaf.is_oversized() {
            let halves = leaf.halves();
            self.store_halves(bound, halves);
        } else if is_shorter && leaf.is_underfull() {
            self.merge_around(index);
        }
        place.is_err()
    }

    fn add_leaf(&mut self, bound: u64, index: u64, value: Element<'_>) {
        self.0.leaves.insert(bound, Arc::new(Leaf::of(index, value)));
        self.0.count += 1;
    }

    /// Puts an element in a new leaf, which takes over the indexes before or after those of the leaf at `bound`.
    #[cold]
    fn add_neighbor(&mut self, bound: u64, index: u64, value: Element<'_>) {
        let Some((_, full)) = self.0.leaves.first_from_mut(bound) else { return };
        if let Some(full) = Arc::get_mut(full) {
            full.shrink_to_fit();
        }
        let (first, last) = (full.indexes().get(0), full.last_index());
        if index < first {
            return self.add_leaf(first - 1, index, value);
        }
        // Remove the old key first. Both insertions then append, which keeps the map's nodes full.
        if let Some(full) = self.0.leaves.remove(bound) {
            self.0.leaves.insert(last, full);
        }
        self.add_leaf(bound, index, value);
    }

    /// Stores two leaves, and splits them further if necessary. The last gets `bound`.
    fn store_halves(&mut self, bound: u64, [left, right]: [Leaf; 2]) {
        for (bound, leaf) in [(right.indexes().get(0) - 1, left), (bound, right)] {
            if leaf.is_oversized() {
                self.store_halves(bound, leaf.halves());
            } else {
                self.0.leaves.insert(bound, Arc::new(leaf));
            }
        }
    }

    /// Merges the leaf of `index` with its neighbors, as far as they fit in one.
    fn merge_around(&mut self, index: u64) {
        let leaves = &mut self.0.leaves;
        let rank = leaves.rank(index);
        for left in (rank.saturating_sub(1)..=rank).rev() {
            if let (Some((left_bound, left)), Some((bound, right))) =
                (leaves.item_at(left), leaves.item_at(left + 1))
                && left.fits_with(right)
            {
                let merged = left.merged_with(right);
                leaves.insert(bound, Arc::new(merged));
                leaves.remove(left_bound);
            }
        }
    }

    /// Removes the elements with these indexes, and returns their number. Requires: the range is not inverted.
    pub fn remove(&mut self, indexes: RangeInclusive<u64>) -> usize {
        let (leaves, mut removed, mut may_merge) = (&mut self.0.leaves, 0, false);
        let mut from = Some(*indexes.start());
        while let Some((bound, leaf)) = from.and_then(|from| leaves.first_from_mut(from)) {
            let ranks = leaf.ranks(&indexes);
            removed += ranks.len();
            if ranks.len() == leaf.len() {
                leaves.remove(bound);
                may_merge = true;
            } else if !ranks.is_empty() {
                Arc::make_mut(leaf).remove(ranks);
                may_merge |= leaf.is_underfull();
            }
            from = (bound < *indexes.end()).then(|| bound + 1);
        }
        self.0.count -= removed;
        if may_merge {
            self.merge_around(*indexes.start());
        }
        removed
    }

    /// Prepares the array for use as a ring of `size` places. If it was a ring of another size, its latest elements up to the
    /// first gap move to the start, oldest first, and the others are dropped.
    pub fn fit_ring(&mut self, size: u64) {
        let (span, next_index) = (self.span(), self.0.next_index);
        let has_wrapped = (1..span).contains(&next_index);
        if span == size || (span < size && !has_wrapped) {
            return;
        }
        let end = next_index.checked_sub(1).map_or(span, |latest| latest % span + 1);
        let mut count = 0;
        for places in self.places_before(end, span.min(size)) {
            let found = self.range(places.clone()).rev().zip(places.clone().rev());
            let run = found.take_while(|((index, _), place)| index == place).count() as u64;
            count += run;
            if run <= places.end() - places.start() {
                break;
            }
        }
        let mut ring = ArrayValue::default();
        for (index, (_, value)) in
            (0..).zip(self.places_before(end, count).rev().flat_map(|places| self.range(places)))
        {
            ring.set(index, value);
        }
        ring.seek(count);
        *self = ring;
    }
}

impl ValueType for ArrayValue {
    fn encoding_name(&self) -> &'static str {
        "sliced-array"
    }

    /// Returns the number of elements, without the gaps.
    fn len(&self) -> usize {
        self.0.count
    }

    fn memory_bytes(&self) -> usize {
        let leaves = &self.0.leaves;
        let ranks = (0..leaves.len()).step_by(leaves.len().div_ceil(SAMPLED_LEAVES).max(1));
        let sampled = ranks.len().max(1);
        let bytes: usize =
            ranks.filter_map(|rank| leaves.item_at(rank)).map(|(_, leaf)| leaf.memory_bytes()).sum();
        size_of::<Array>() + leaves.memory_bytes() + bytes * leaves.len() / sampled
    }

    fn unshared_bytes(&self) -> usize {
        let of_leaf = |leaf: &Arc<Leaf>| if leaf.is_unique() { leaf.memory_bytes() } else { 0 };
        size_of::<Array>() + self.0.leaves.unshared_bytes_with(&of_leaf)
    }

    fn free_effort(&self) -> usize {
        2 * self.0.leaves.len()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| _ = defragmenter.boxed(&mut self.0));
        let leaves = &mut self.0.leaves;
        leaves.defragment(defragmenter);
        defragmenter.indices(leaves.len(), |defragmenter, rank| {
            if let Some(leaf) = leaves.unshared_value_at(rank).and_then(|leaf| defragmenter.shared(leaf)) {
                leaf.defragment(defragmenter);
            }
        });
    }
}
