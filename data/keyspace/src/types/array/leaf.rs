//! `Leaf`: a run of an array's elements, however far apart their indexes are.

use super::indexes::{LEN_MAX, LeafIndexes};
use crate::defragmenter::Defragmenter;
use crate::types::chunk::{self, ChunkPosition, ElementChunk, element_len};
use crate::types::counted;
use crate::types::listpack::Element;
use blocks::shrink::with_room;
use std::ops::{Range, RangeInclusive};

/// The maximum size of the values, unless there is only one. A write moves up to this many bytes.
const BYTES_MAX: usize = 8 << 10;

#[inline]
fn exceeds_limits(len: usize, bytes: usize) -> bool {
    len > LEN_MAX || (len > 1 && bytes > BYTES_MAX)
}

#[derive(Clone, Default, Debug)]
pub(super) struct Leaf {
    indexes: LeafIndexes,
    values: ElementChunk,
}

impl Leaf {
    pub(super) fn of(index: u64, value: Element<'_>) -> Leaf {
        let mut values = ElementChunk::with_capacity(element_len(value));
        values.push_back(value);
        Leaf { indexes: LeafIndexes::of(&[index]), values }
    }

    /// Requires: the indexes of `right` are greater.
    pub(super) fn merged_with(&self, right: &Leaf) -> Leaf {
        let indexes = LeafIndexes::of(&[self.indexes.to_vec(), right.indexes.to_vec()].concat());
        Leaf { indexes, values: ElementChunk::concat(&[self.values.iter(), right.values.iter()]) }
    }

    pub(super) fn halves(&self) -> [Leaf; 2] {
        let (indexes, middle) = (self.indexes.to_vec(), self.len() / 2);
        [0..middle, middle..self.len()].map(|ranks| Leaf {
            indexes: LeafIndexes::of(&indexes[ranks.clone()]),
            values: ElementChunk::concat(&[self.values(ranks)]),
        })
    }

    #[inline]
    pub(super) fn indexes(&self) -> &LeafIndexes {
        &self.indexes
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.indexes.len()
    }

    /// Requires: the leaf is not empty.
    pub(super) fn last_index(&self) -> u64 {
        self.indexes.get(self.len() - 1)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<(usize, Leaf)>() + counted(self.values.capacity()) + self.indexes.memory_bytes()
    }

    #[inline]
    pub(super) fn has_room_for(&self, value: Element<'_>) -> bool {
        !exceeds_limits(self.len() + 1, self.values.byte_len() + element_len(value))
    }

    #[inline]
    pub(super) fn is_oversized(&self) -> bool {
        exceeds_limits(self.len(), self.values.byte_len())
    }

    #[inline]
    pub(super) fn is_underfull(&self) -> bool {
        self.len() < LEN_MAX / 2 && self.values.byte_len() < BYTES_MAX / 2
    }

    pub(super) fn fits_with(&self, other: &Leaf) -> bool {
        !exceeds_limits(
            with_room(self.len() + other.len()),
            with_room(self.values.byte_len() + other.values.byte_len()),
        )
    }

    #[inline]
    fn position(&self, rank: usize) -> ChunkPosition {
        self.values.position(rank, self.len())
    }

    #[inline]
    pub(super) fn get(&self, index: u64) -> Option<Element<'_>> {
        let rank = self.indexes.find(index).ok()?;
        self.values.range(self.position(rank)..self.values.end()).next()
    }

    /// Returns the ranks of the elements with these indexes.
    pub(super) fn ranks(&self, indexes: &RangeInclusive<u64>) -> Range<usize> {
        if indexes.start() == indexes.end() {
            return self.indexes.find(*indexes.start()).map_or_else(|rank| rank..rank, |rank| rank..rank + 1);
        }
        self.indexes.rank(*indexes.start())..self.indexes.rank(indexes.end().saturating_add(1))
    }

    pub(super) fn values(&self, ranks: Range<usize>) -> chunk::Iter<'_> {
        self.values.range(self.position(ranks.start)..self.position(ranks.end))
    }

    pub(super) fn elements(&self, ranks: Range<usize>) -> LeafIter<'_> {
        LeafIter { indexes: &self.indexes, values: self.values(ranks.clone()), ranks }
    }

    pub(super) fn iter(&self) -> LeafIter<'_> {
        self.elements(0..self.len())
    }

    /// Requires: [`LeafIndexes::find`] has returned `Err(rank)` for `index`.
    #[inline]
    pub(super) fn insert(&mut self, rank: usize, index: u64, value: Element<'_>) {
        self.values.insert(self.position(rank), value);
        self.indexes.insert(rank, index);
    }

    /// Overwrites a value. Returns whether the new one is shorter.
    #[inline]
    pub(super) fn replace(&mut self, rank: usize, value: Element<'_>) -> bool {
        let before = self.values.byte_len();
        self.values.replace(self.position(rank), value);
        self.values.shrink();
        self.values.byte_len() < before
    }

    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let start = self.position(ranks.start);
        let end = if ranks.len() == 1 { self.values.after(start, 1) } else { self.position(ranks.end) };
        self.values.remove(start..end);
        self.values.shrink();
        self.indexes.remove(ranks);
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.values.shrink_to_fit();
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.indexes.defragment(defragmenter);
        self.values.defragment(defragmenter);
    }
}

/// An iterator over indexes and values.
pub(super) struct LeafIter<'a> {
    indexes: &'a LeafIndexes,
    ranks: Range<usize>,
    values: chunk::Iter<'a>,
}

impl<'a> Iterator for LeafIter<'a> {
    type Item = (u64, Element<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.indexes.get(self.ranks.next()?), self.values.next()?))
    }
}

impl DoubleEndedIterator for LeafIter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        Some((self.indexes.get(self.ranks.next_back()?), self.values.next_back()?))
    }
}
