//! `LeafIndexes`: the ascending indexes of a leaf's elements. Consecutive indexes need no memory.

use crate::defragmenter::Defragmenter;
use blocks::shrink::Buffer;
use std::hint::select_unpredictable;
use std::ops::Range;

/// The maximum number of elements in a leaf. A lookup reads the lengths of up to half of them.
pub(super) const LEN_MAX: usize = 128;

#[derive(Clone, Default, Debug)]
pub(super) struct LeafIndexes {
    /// At most the first index.
    base: u64,
    len: u32,
    /// The size of an offset in bytes. It is 0 if the indexes are consecutive, and then `base` is the first.
    width: u32,
    /// The distance of each index from `base`, little-endian.
    offsets: Vec<u8>,
}

/// Returns the number of bytes that an offset needs.
fn width_of(offset: u64) -> u32 {
    (u64::BITS - offset.leading_zeros()).div_ceil(8)
}

impl LeafIndexes {
    /// Requires: the indexes ascend.
    pub(super) fn of(indexes: &[u64]) -> LeafIndexes {
        let (Some(&base), Some(&last)) = (indexes.first(), indexes.last()) else { return Self::default() };
        let width = if last - base == indexes.len() as u64 - 1 { 0 } else { width_of(last - base) };
        let mut offsets = Vec::new();
        offsets.grow_for(indexes.len() * width as usize);
        offsets.resize(indexes.len() * width as usize, 0);
        for byte in 0..width as usize {
            let places = offsets[byte..].iter_mut().step_by(width as usize);
            places.zip(indexes).for_each(|(place, index)| *place = ((index - base) >> (8 * byte)) as u8);
        }
        LeafIndexes { base, len: indexes.len() as u32, width, offsets }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    pub(super) fn are_consecutive(&self) -> bool {
        self.width == 0
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.offsets.capacity()
    }

    /// Requires: `rank` is below the length.
    #[inline]
    pub(super) fn get(&self, rank: usize) -> u64 {
        let offset = match self.width as usize {
            0 => rank as u64,
            width => {
                let rest = &self.offsets[rank * width..];
                let by_byte = || rest[..width].iter().rfold(0, |sum, &byte| sum << 8 | u64::from(byte));
                rest.first_chunk()
                    .map_or_else(by_byte, |&word| u64::from_le_bytes(word) & u64::MAX >> (64 - 8 * width))
            }
        };
        self.base + offset
    }

    /// Returns the number of smaller indexes.
    #[inline]
    pub(super) fn rank(&self, index: u64) -> usize {
        if self.width == 0 {
            return index.saturating_sub(self.base).min(self.len.into()) as usize;
        }
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = select_unpredictable(self.get(middle) < index, (middle + 1, high), (low, middle));
        }
        low
    }

    /// Returns the rank of an index, or the rank at which to insert it.
    #[inline]
    pub(super) fn find(&self, index: u64) -> Result<usize, usize> {
        let rank = self.rank(index);
        if rank < self.len() && self.get(rank) == index { Ok(rank) } else { Err(rank) }
    }

    pub(super) fn to_vec(&self) -> Vec<u64> {
        (0..self.len()).map(|rank| self.get(rank)).collect()
    }

    /// Requires: [`LeafIndexes::find`] has returned `Err(rank)` for `index`.
    #[inline]
    pub(super) fn insert(&mut self, rank: usize, index: u64) {
        let (width, offset) = (self.width as usize, index.checked_sub(self.base));
        if self.len == 0 || (width == 0 && index + 1 == self.base) {
            (self.base, self.len) = (index, self.len + 1);
        } else if width == 0 && offset == Some(self.len.into()) {
            self.len += 1;
        } else if let Some(offset) = offset.filter(|&offset| width > 0 && width_of(offset) <= self.width) {
            self.offsets.grow_for(width);
            let (start, end) = (rank * width, self.offsets.len());
            self.offsets.resize(end + width, 0);
            self.offsets.copy_within(start..end, start + width);
            self.offsets[start..][..width].copy_from_slice(&offset.to_le_bytes()[..width]);
            self.len += 1;
            self.narrow();
        } else {
            let mut all = self.to_vec();
            all.insert(rank, index);
            *self = LeafIndexes::of(&all);
        }
    }

    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let (width, count) = (self.width as usize, ranks.len() as u32);
        if width > 0 {
            self.offsets.drain(ranks.start * width..ranks.end * width);
            self.offsets.shrink();
            self.len -= count;
            self.narrow();
        } else if ranks.end == self.len() {
            self.len -= count;
        } else if ranks.start == 0 {
            (self.base, self.len) = (self.base + u64::from(count), self.len - count);
        } else {
            const { assert!(LEN_MAX <= u8::MAX as usize) };
            self.offsets.grow_for(self.len() - ranks.len());
            self.offsets.extend(0..ranks.start as u8);
            self.offsets.extend(ranks.end as u8..self.len as u8);
            (self.width, self.len) = (1, self.len - count);
        }
    }

    /// Encodes the offsets anew if they can be shorter.
    fn narrow(&mut self) {
        let span = self.len().checked_sub(1).map_or(0, |last| self.get(last) - self.get(0));
        if span < self.len.into() || width_of(span) < self.width {
            *self = LeafIndexes::of(&self.to_vec());
        }
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.vec(&mut self.offsets);
    }
}
