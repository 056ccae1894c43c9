//! The listpack: a sequence of strings and integers in one block of memory, in the format of RDB files.
//!
//! ```text
//! | total bytes: u32 LE | elements: u16 LE | entry | entry | … | 0xFF |
//!
//! entry:  | encoding + data | backlen |
//!
//! 0xxxxxxx                      unsigned integer, 7 bits
//! 10xxxxxx  data                string of up to 63 bytes
//! 110xxxxx  xxxxxxxx            signed integer, 13 bits
//! 1110xxxx  xxxxxxxx  data      string of up to 4095 bytes
//! 0xF0      u32 LE    data      longer string
//! 0xF1 0xF2 0xF3 0xF4           signed integer of 16, 24, 32, 64 bits, little-endian
//! ```
//!
//! The *backlen* is the combined length of the entry's encoding and data, which allows backward iteration. It is stored
//! in 7-bit groups, most significant first, and every byte except the first has its high bit set. An element count of
//! 65535 in the header means "unknown": the real count requires a full scan.
//!
//! **Invariant:** the bytes of a [`Listpack`] are valid. They were either written by this module or fully validated.

mod backlen;
mod builder;
mod decode;
mod edit;
mod element;
mod encode;

pub use backlen::{AMBIGUOUS_LEN_MIN, BacklenEncoding, is_ambiguous};
pub use builder::Builder;
pub use element::Element;
pub use encode::{element_len, int_entry_len};

use crate::defragmenter::Defragmenter;
use crate::types::CorruptEncoding;
use crate::types::bytes::PackedBytes;
use crate::types::number::parse_i64;
use backlen::{backlen_len, with_long_backlens};
use decode::{decode, entry_len, header_count, last_entry_len, total_bytes, validate_entry};
use std::ops::Range;

const HEADER_LEN: usize = 6;
const END: u8 = 0xFF;
/// The last byte of a [marked](Listpack::mark) listpack.
const MARKED_END: u8 = 0xFE;
const EMPTY: [u8; HEADER_LEN + 1] = [HEADER_LEN as u8 + 1, 0, 0, 0, 0, 0, END];
pub const EMPTY_BYTES: usize = EMPTY.len();
/// The maximum size of an entry in bytes, excluding string data and the backlen.
const MAX_HEAD_LEN: usize = 9;
const COUNT_UNKNOWN: u16 = u16::MAX;

/// The maximum size of a listpack. A collection switches to another encoding before exceeding this size.
pub const MAX_SAFE_BYTES: usize = 1 << 30;

/// The offset of an entry. It is valid until the listpack changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EntryOffset(u32);

impl EntryOffset {
    fn at(offset: usize) -> Self {
        EntryOffset(offset as u32)
    }

    fn offset(self) -> usize {
        self.0 as usize
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listpack {
    bytes: PackedBytes,
}

impl Default for Listpack {
    fn default() -> Self {
        Self::new()
    }
}

// ---- Creation and size -----------------------------------------------------------------------------------

impl Listpack {
    /// Creates an empty listpack without allocating.
    pub fn new() -> Self {
        Listpack { bytes: PackedBytes::borrowed(&EMPTY) }
    }

    /// Wraps `bytes` without validating them. Requires: they are a valid listpack.
    pub(crate) fn from_valid(bytes: PackedBytes) -> Self {
        Listpack { bytes }
    }

    /// Creates an empty listpack with a capacity of `capacity_bytes`, including the header.
    pub fn with_capacity(capacity_bytes: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity_bytes.max(EMPTY.len()));
        bytes.extend_from_slice(&EMPTY);
        Listpack { bytes: bytes.into() }
    }

    /// Creates a listpack from untrusted bytes, validating them first. Accepts both `BacklenEncoding` formats.
    pub fn from_bytes(mut bytes: Vec<u8>) -> Result<Self, CorruptEncoding> {
        if let Err(error) = Self::validate(&bytes) {
            bytes = with_long_backlens(&bytes).ok_or(error)?;
            Self::validate(&bytes)?;
        }
        Ok(Listpack { bytes: bytes.into() })
    }

    /// Checks untrusted bytes and returns the number of elements. Allocates no memory.
    pub fn validate(bytes: &[u8]) -> Result<usize, CorruptEncoding> {
        let end = match bytes.len().checked_sub(1) {
            Some(end) if end >= HEADER_LEN && bytes[end] == END => end,
            _ => return Err(CorruptEncoding { offset: bytes.len() }),
        };
        if total_bytes(bytes) != bytes.len() {
            return Err(CorruptEncoding { offset: 0 });
        }
        let mut at = HEADER_LEN;
        let mut count = 0;
        while at < end {
            at = validate_entry(&bytes[..end], at).ok_or(CorruptEncoding { offset: at })?;
            count += 1;
        }
        match header_count(bytes) {
            COUNT_UNKNOWN => Ok(count),
            stated if stated as usize == count => Ok(count),
            _ => Err(CorruptEncoding { offset: 4 }),
        }
    }

    /// Returns the bytes in the format of RDB files.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn pack_bytes(&self) -> &PackedBytes {
        &self.bytes
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes.into_vec()
    }

    pub fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the size of the allocation in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the number of elements. Takes linear time if the count has overflowed the 16-bit header field.
    pub fn len(&self) -> usize {
        match header_count(&self.bytes) {
            COUNT_UNKNOWN => self.iter().count(),
            count => count as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.len() == EMPTY_BYTES
    }

    /// Whether the listpack can grow by `extra_bytes` without exceeding [`MAX_SAFE_BYTES`].
    pub fn has_room_for(&self, extra_bytes: usize) -> bool {
        self.bytes.len().saturating_add(extra_bytes) <= MAX_SAFE_BYTES
    }
}

// ---- Navigation ------------------------------------------------------------------------------------------

impl Listpack {
    fn end(&self) -> usize {
        self.bytes.len() - 1
    }

    fn pos(&self, offset: usize) -> Option<EntryOffset> {
        (offset < self.end()).then(|| EntryOffset::at(offset))
    }

    pub fn first(&self) -> Option<EntryOffset> {
        self.pos(HEADER_LEN)
    }

    pub fn last(&self) -> Option<EntryOffset> {
        self.before(self.end())
    }

    pub fn next(&self, pos: EntryOffset) -> Option<EntryOffset> {
        self.pos(self.after(pos))
    }

    pub fn prev(&self, pos: EntryOffset) -> Option<EntryOffset> {
        self.before(pos.offset())
    }

    /// Returns the offset after the entry.
    fn after(&self, pos: EntryOffset) -> usize {
        pos.offset() + entry_len(&self.bytes, pos.offset())
    }

    /// Returns the entry that ends at `offset`.
    fn before(&self, offset: usize) -> Option<EntryOffset> {
        (offset > HEADER_LEN).then(|| EntryOffset::at(offset - last_entry_len(&self.bytes[..offset])))
    }

    pub fn at(&self, pos: EntryOffset) -> Element<'_> {
        decode(&self.bytes, pos.offset()).0
    }

    /// Returns the position of the element at `index`; -1 is the last one. Searches from the nearer end.
    pub fn seek(&self, index: i64) -> Option<EntryOffset> {
        let count = header_count(&self.bytes);
        let mut index = index;
        if count != COUNT_UNKNOWN {
            let len = i64::from(count);
            if index < 0 {
                index += len;
            }
            if !(0..len).contains(&index) {
                return None;
            }
            if index > len / 2 {
                index -= len;
            }
        }
        if index >= 0 {
            (0..index).try_fold(self.first()?, |pos, _| self.next(pos))
        } else {
            (index + 1..0).try_fold(self.last()?, |pos, _| self.prev(pos))
        }
    }

    pub fn get(&self, index: i64) -> Option<Element<'_>> {
        self.seek(index).map(|pos| self.at(pos))
    }

    /// Returns the position of the first element equal to `text`. Compares only every `stride`-th element.
    pub fn find(&self, text: &[u8], stride: usize) -> Option<EntryOffset> {
        let wanted_int = parse_i64(text);
        let mut at = HEADER_LEN;
        let end = self.end();
        while at < end {
            let (element, encoded_len) = decode(&self.bytes, at);
            let found = match element {
                Element::Int(value) => wanted_int == Some(value),
                Element::Bytes(_) => element.is(text),
            };
            if found {
                return Some(EntryOffset::at(at));
            }
            at += encoded_len + backlen_len(encoded_len);
            for _ in 1..stride {
                if at < end {
                    at += entry_len(&self.bytes, at);
                }
            }
        }
        None
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter { bytes: &self.bytes, front: HEADER_LEN, back: self.end() }
    }

    /// Iterates over the elements at `indices`. The iterator is empty if any index is out of range.
    pub fn range(&self, indices: Range<usize>) -> Iter<'_> {
        let ends = || {
            let steps = indices.len().checked_sub(1)?;
            let first = self.seek(indices.start as i64)?;
            let last = if steps < usize::from(header_count(&self.bytes)).saturating_sub(indices.end) {
                (0..steps).try_fold(first, |pos, _| self.next(pos))?
            } else {
                self.seek(indices.end as i64 - 1)?
            };
            Some((first.offset(), self.after(last)))
        };
        let (front, back) = ends().unwrap_or_default();
        Iter { bytes: &self.bytes, front, back }
    }
}

impl<'a> IntoIterator for &'a Listpack {
    type Item = Element<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// A double-ended iterator over a listpack's elements.
#[derive(Clone)]
pub struct Iter<'a> {
    bytes: &'a [u8],
    front: usize,
    back: usize,
}

impl<'a> Iter<'a> {
    #[inline(always)]
    pub fn next_with_pos(&mut self) -> Option<(EntryOffset, Element<'a>)> {
        if self.front >= self.back {
            return None;
        }
        let pos = EntryOffset::at(self.front);
        let (element, encoded_len) = decode(self.bytes, self.front);
        self.front += encoded_len + backlen_len(encoded_len);
        Some((pos, element))
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        self.next_with_pos().map(|(_, element)| element)
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front >= self.back {
            return None;
        }
        self.back -= last_entry_len(&self.bytes[..self.back]);
        Some(decode(self.bytes, self.back).0)
    }
}

impl Listpack {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.bytes.defragment(defragmenter);
    }
}

#[cfg(test)]
mod tests;
