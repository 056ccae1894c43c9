//! The intset: sorted integers of the same width, in the format of RDB files.
//!
//! ```text
//! | width in bytes (2, 4 or 8): u32 LE | count: u32 LE | ascending integers, LE, of that width |
//! ```
//!
//! **Invariant:** the integers are in ascending order, without duplicates. The width grows when an integer
//! needs it, and never shrinks.

use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::{CorruptEncoding, allocated};

const HEADER_LEN: usize = 8;
/// The offset of the [mark](Intset::mark), which is an unused byte of the width.
const MARK: usize = 1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Intset {
    bytes: PackedBytes,
}

impl Default for Intset {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the smallest of the three widths that is sufficient for `value`.
fn width_for(value: i64) -> usize {
    if i16::try_from(value).is_ok() {
        2
    } else if i32::try_from(value).is_ok() {
        4
    } else {
        8
    }
}

impl Intset {
    pub fn new() -> Self {
        Intset { bytes: PackedBytes::borrowed(&[2, 0, 0, 0, 0, 0, 0, 0]) }
    }

    /// Requires: the values are in ascending order, without duplicates.
    pub(super) fn from_sorted(values: &[i64]) -> Self {
        let width =
            values.first().into_iter().chain(values.last()).map(|&end| width_for(end)).fold(2, usize::max);
        Self::with_width(width, values.iter().copied())
    }

    fn with_width(width: usize, values: impl ExactSizeIterator<Item = i64>) -> Self {
        let mut bytes = Vec::with_capacity(allocated(HEADER_LEN + values.len() * width));
        bytes.extend((width as u32).to_le_bytes());
        bytes.extend((values.len() as u32).to_le_bytes());
        values.for_each(|value| bytes.extend_from_slice(&value.to_le_bytes()[..width]));
        Intset { bytes: bytes.into() }
    }

    /// Wraps `bytes` without validating them. Requires: they are a valid intset.
    pub(crate) fn from_valid(bytes: PackedBytes) -> Self {
        Intset { bytes }
    }

    pub(crate) fn pack_bytes(&self) -> &PackedBytes {
        &self.bytes
    }

    /// Creates an intset from untrusted bytes, validating them first. Rejects an empty intset, because empty sets are
    /// never saved.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<Self, CorruptEncoding> {
        Self::validate(&bytes)?;
        Ok(Intset { bytes: bytes.into() })
    }

    /// Checks untrusted bytes and returns the number of integers. Allocates no memory.
    pub fn validate(bytes: &[u8]) -> Result<usize, CorruptEncoding> {
        if bytes.len() < HEADER_LEN {
            return Err(CorruptEncoding { offset: bytes.len() });
        }
        let width = match header_word(bytes, 0) {
            width @ (2 | 4 | 8) => width as usize,
            _ => return Err(CorruptEncoding { offset: 0 }),
        };
        let count = header_word(bytes, 4) as usize;
        if count == 0 || count.checked_mul(width) != Some(bytes.len() - HEADER_LEN) {
            return Err(CorruptEncoding { offset: 4 });
        }
        let integers = bytes[HEADER_LEN..].chunks_exact(width).map(read);
        match integers.clone().zip(integers.skip(1)).position(|(left, right)| left >= right) {
            Some(index) => Err(CorruptEncoding { offset: HEADER_LEN + (index + 1) * width }),
            None => Ok(count),
        }
    }

    /// Returns the bytes in the format of RDB files.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the size of the allocation in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub fn len(&self) -> usize {
        (self.bytes.len() - HEADER_LEN) >> self.width().trailing_zeros()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER_LEN
    }

    fn width(&self) -> usize {
        usize::from(self.bytes[0])
    }

    pub fn get(&self, index: usize) -> Option<i64> {
        (index < self.len()).then(|| self.at(index))
    }

    fn at(&self, index: usize) -> i64 {
        let start = HEADER_LEN + index * self.width();
        read(&self.bytes[start..start + self.width()])
    }

    pub fn min(&self) -> Option<i64> {
        self.get(0)
    }

    pub fn max(&self) -> Option<i64> {
        self.get(self.len().wrapping_sub(1))
    }

    /// Returns the integers in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = i64> + ExactSizeIterator + Clone + '_ {
        self.bytes[HEADER_LEN..].chunks_exact(self.width()).map(read)
    }

    pub fn contains(&self, value: i64) -> bool {
        width_for(value) <= self.width() && self.search(value).is_ok()
    }

    /// Returns the index of `value`, or the index at which to insert it.
    fn search(&self, value: i64) -> Result<usize, usize> {
        // Sets are often filled in ascending order, so the end is checked first.
        if self.max().is_none_or(|max| value > max) {
            return Err(self.len());
        }
        let integers = &self.bytes[HEADER_LEN..];
        match self.width() {
            2 => integers.as_chunks().0.binary_search_by_key(&value, |&le| i16::from_le_bytes(le).into()),
            4 => integers.as_chunks().0.binary_search_by_key(&value, |&le| i32::from_le_bytes(le).into()),
            _ => integers.as_chunks().0.binary_search_by_key(&value, |&le| i64::from_le_bytes(le)),
        }
    }

    /// Adds an integer. Returns `false` if it was already present.
    pub fn insert(&mut self, value: i64) -> bool {
        if width_for(value) > self.width() {
            self.widen(width_for(value));
        }
        let Err(index) = self.search(value) else { return false };
        let width = self.width();
        let old_len = self.bytes.len();
        let start = HEADER_LEN + index * width;
        let bytes = self.bytes.edit(width);
        bytes.resize(old_len + width, 0);
        bytes.copy_within(start..old_len, start + width);
        bytes[start..start + width].copy_from_slice(&value.to_le_bytes()[..width]);
        self.write_count();
        true
    }

    /// Removes an integer. Returns `false` if it does not exist.
    pub fn remove(&mut self, value: i64) -> bool {
        match self.search(value) {
            Ok(index) => {
                self.remove_at(index);
                true
            }
            Err(_) => false,
        }
    }

    /// Removes and returns the integer at `index`.
    pub fn remove_at(&mut self, index: usize) -> Option<i64> {
        let value = self.get(index)?;
        let start = HEADER_LEN + index * self.width();
        let width = self.width();
        self.bytes.edit(0).drain(start..start + width);
        self.write_count();
        Some(value)
    }

    #[inline]
    pub(super) fn shrink(&mut self) {
        self.bytes.shrink();
    }

    /// Sets a flag that takes no memory, and whose meaning is up to the owner. A marked intset has an invalid header, so
    /// it must never be saved as it is.
    pub(super) fn mark(&mut self) {
        self.bytes.edit(0)[MARK] = 1;
    }

    #[inline]
    pub(super) fn is_marked(&self) -> bool {
        self.bytes[MARK] != 0
    }

    /// Increases the width of all integers.
    fn widen(&mut self, width: usize) {
        let mark = self.bytes[MARK];
        *self = Self::with_width(width, self.iter());
        self.bytes.edit(width)[MARK] = mark;
    }

    fn write_count(&mut self) {
        let count = self.len() as u32;
        self.bytes.edit(0)[4..HEADER_LEN].copy_from_slice(&count.to_le_bytes());
    }
}

fn header_word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// Reads an integer of 2, 4 or 8 bytes.
fn read(bytes: &[u8]) -> i64 {
    match *bytes {
        [a, b] => i64::from(i16::from_le_bytes([a, b])),
        [a, b, c, d] => i64::from(i32::from_le_bytes([a, b, c, d])),
        [a, b, c, d, e, f, g, h] => i64::from_le_bytes([a, b, c, d, e, f, g, h]),
        _ => 0,
    }
}

impl Intset {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.bytes.defragment(defragmenter);
    }
}

#[cfg(test)]
#[path = "intset_tests.rs"]
mod tests;
