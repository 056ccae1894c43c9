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

use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::number::parse_i64;
use crate::types::{CorruptEncoding, copy_text};
use std::borrow::Cow;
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

/// An element. The canonical text of an `i64` is stored as an integer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Element<'a> {
    Int(i64),
    Bytes(&'a [u8]),
}

impl<'a> Element<'a> {
    /// Converts `text` to an element: `Int` if it is the canonical form of an `i64`, and `Bytes` otherwise.
    pub fn of(text: &'a [u8]) -> Self {
        parse_i64(text).map_or(Element::Bytes(text), Element::Int)
    }

    /// Returns the element as text. An integer is formatted into `buffer`.
    #[inline]
    pub fn text<'b>(&self, buffer: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match *self {
            Element::Int(value) => buffer.format(value).as_bytes(),
            Element::Bytes(bytes) => bytes,
        }
    }

    /// Returns the element as text. Allocates only for an integer.
    pub fn to_text(&self) -> Cow<'a, [u8]> {
        match *self {
            Element::Int(value) => Cow::Owned(itoa::Buffer::new().format(value).as_bytes().to_vec()),
            Element::Bytes(bytes) => Cow::Borrowed(bytes),
        }
    }

    pub fn to_vec(&self) -> Vec<u8> {
        self.to_text().into_owned()
    }

    pub fn append_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.text(&mut itoa::Buffer::new()));
    }

    /// Returns the length of the text in bytes.
    pub fn text_len(&self) -> usize {
        self.text(&mut itoa::Buffer::new()).len()
    }

    #[inline]
    pub fn is(&self, text: &[u8]) -> bool {
        match *self {
            Element::Int(value) => parse_i64(text) == Some(value),
            // Similar strings usually differ at the end, so comparing the last byte first avoids most `memcmp` calls.
            Element::Bytes(bytes) => bytes.last() == text.last() && bytes == text,
        }
    }

    /// Returns the integer, even if it is stored as text.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Element::Int(value) => Some(value),
            Element::Bytes(bytes) => parse_i64(bytes),
        }
    }
}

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

// ---- Changes ---------------------------------------------------------------------------------------------

impl Listpack {
    pub fn push_back(&mut self, text: &[u8]) {
        self.splice(self.end(), 0, Element::of(text));
    }

    pub fn push_back_int(&mut self, value: i64) {
        self.splice(self.end(), 0, Element::Int(value));
    }

    /// Appends an element. Does not convert text to an integer.
    pub fn push_back_element(&mut self, element: Element<'_>) {
        self.splice(self.end(), 0, element);
    }

    pub fn push_front(&mut self, text: &[u8]) {
        self.splice(HEADER_LEN, 0, Element::of(text));
    }

    /// Inserts an element before `pos`, which then refers to the new element.
    pub fn insert_before(&mut self, pos: EntryOffset, element: Element<'_>) {
        self.splice(pos.offset(), 0, element);
    }

    /// Inserts an element after `pos`, and returns its position.
    pub fn insert_after(&mut self, pos: EntryOffset, element: Element<'_>) -> EntryOffset {
        let at = self.after(pos);
        self.splice(at, 0, element);
        EntryOffset::at(at)
    }

    /// Replaces the element at `pos`.
    pub fn replace(&mut self, pos: EntryOffset, element: Element<'_>) {
        let removed_len = entry_len(&self.bytes, pos.offset());
        self.splice(pos.offset(), removed_len, element);
    }

    /// Removes the element at `pos`, and returns the position of the next one.
    pub fn delete(&mut self, pos: EntryOffset) -> Option<EntryOffset> {
        self.delete_many(pos, 1)
    }

    /// Removes up to `count` elements starting at `pos`, and returns the position of the element that followed them.
    pub fn delete_many(&mut self, pos: EntryOffset, count: usize) -> Option<EntryOffset> {
        let start = pos.offset();
        let end = self.end();
        let mut stop = start;
        let mut removed = 0;
        while removed < count && stop < end {
            stop += entry_len(&self.bytes, stop);
            removed += 1;
        }
        let bytes = self.bytes.edit(0);
        bytes.copy_within(stop.., start);
        bytes.truncate(bytes.len() - (stop - start));
        self.write_header(-(removed as i64));
        self.pos(start)
    }

    /// Removes up to `count` elements starting at `index`.
    pub fn delete_range(&mut self, index: usize, count: usize) {
        if count > 0
            && let Some(pos) = self.seek(index as i64)
        {
            self.delete_many(pos, count);
        }
    }

    /// Keeps only the elements for which `keep(index, element)` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(usize, Element<'_>) -> bool) {
        let mut from = HEADER_LEN;
        let mut to = HEADER_LEN;
        let end = self.end();
        let (mut index, mut removed) = (0, 0);
        let bytes = self.bytes.edit(0);
        while from < end {
            let (element, encoded_len) = decode(bytes, from);
            let len = encoded_len + backlen_len(encoded_len);
            if keep(index, element) {
                bytes.copy_within(from..from + len, to);
                to += len;
            } else {
                removed += 1;
            }
            from += len;
            index += 1;
        }
        bytes.drain(to..end);
        self.write_header(-removed);
    }

    #[inline]
    pub(super) fn shrink(&mut self) {
        self.bytes.shrink();
    }

    /// Sets a flag that takes no memory, and whose meaning is up to the owner. A marked listpack has an invalid last
    /// byte, so it must never be saved as it is.
    pub(super) fn mark(&mut self) {
        let end = self.end();
        self.bytes.edit(0)[end] = MARKED_END;
    }

    #[inline]
    pub(super) fn is_marked(&self) -> bool {
        self.bytes[self.end()] == MARKED_END
    }

    /// Replaces `removed_len` bytes at `at` (nothing or one entry) with an entry for `element`.
    fn splice(&mut self, at: usize, removed_len: usize, element: Element<'_>) {
        let entry = EncodedEntry::of(element);
        let old_len = self.bytes.len();
        let new_len = self.bytes.len() - removed_len + entry.len();
        assert!(new_len <= u32::MAX as usize, "the length of a listpack has 32 bits");
        let bytes = self.bytes.edit(new_len.saturating_sub(old_len));
        if new_len > old_len {
            bytes.resize(new_len, 0);
        }
        bytes.copy_within(at + removed_len..old_len, at + entry.len());
        bytes.truncate(new_len);
        entry.write_to(&mut bytes[at..at + entry.len()]);
        self.write_header(i64::from(removed_len == 0));
    }

    /// Updates the total size in the header, and adds `change` to the element count.
    fn write_header(&mut self, change: i64) {
        let bytes = self.bytes.edit(0);
        let total = bytes.len() as u32;
        bytes[..4].copy_from_slice(&total.to_le_bytes());
        let count = header_count(bytes);
        if count != COUNT_UNKNOWN {
            let count = (i64::from(count) + change).clamp(0, i64::from(COUNT_UNKNOWN)) as u16;
            bytes[4..HEADER_LEN].copy_from_slice(&count.to_le_bytes());
        }
    }
}

/// Builds a new listpack. Faster than repeated [`Listpack::push_back`] calls, because it writes the header and
/// terminator only once.
pub struct Builder {
    bytes: Vec<u8>,
    len: usize,
    count: usize,
}

impl Builder {
    /// Creates a builder with a fixed capacity. Requires: the finished listpack is at most `bytes` bytes long.
    pub fn with_capacity(bytes: usize) -> Builder {
        // Leave slack, because `write_int` may write past the end of a short integer.
        Builder { bytes: vec![0; bytes + MAX_HEAD_LEN], len: HEADER_LEN, count: 0 }
    }

    /// Returns the number of elements.
    pub fn count(&self) -> usize {
        self.count
    }

    #[inline(always)]
    pub fn push(&mut self, element: Element<'_>) {
        let out = &mut self.bytes[self.len..];
        self.count += 1;
        self.len += match element {
            Element::Int(value) => {
                let len = write_int(out, value);
                out[len] = len as u8;
                len + 1
            }
            Element::Bytes(text) if text.len() < 64 => {
                out[0] = 0x80 | text.len() as u8;
                copy_text(&mut out[1..=text.len()], text);
                out[text.len() + 1] = text.len() as u8 + 1;
                text.len() + 2
            }
            Element::Bytes(text) => {
                let entry = EncodedEntry::of_bytes(text);
                entry.write_to(&mut out[..entry.len()]);
                entry.len()
            }
        };
    }

    #[inline(always)]
    pub fn push_ints<const N: usize>(&mut self, values: [i64; N]) {
        for value in values {
            self.push(Element::Int(value));
        }
    }

    pub fn build(mut self) -> Listpack {
        self.bytes.truncate(self.len);
        self.bytes.push(END);
        let mut pack = Listpack { bytes: self.bytes.into() };
        pack.write_header(self.count as i64);
        pack
    }
}

// ---- Encoding --------------------------------------------------------------------------------------------

/// An entry that is ready to be written. The string data is borrowed and kept apart from its prefix, so that it is
/// copied only once.
struct EncodedEntry<'a> {
    head: [u8; MAX_HEAD_LEN],
    head_len: usize,
    body: &'a [u8],
}

impl<'a> EncodedEntry<'a> {
    #[inline(always)]
    fn of(element: Element<'a>) -> Self {
        match element {
            Element::Int(value) => Self::of_int(value),
            Element::Bytes(bytes) => Self::of_bytes(bytes),
        }
    }

    #[inline(always)]
    fn of_int(value: i64) -> Self {
        let mut head = [0; MAX_HEAD_LEN];
        let head_len = write_int(&mut head, value);
        EncodedEntry { head, head_len, body: &[] }
    }

    #[inline(always)]
    fn of_bytes(body: &'a [u8]) -> Self {
        let len = body.len();
        let mut head = [0; MAX_HEAD_LEN];
        let head_len = match len {
            0..=63 => {
                head[0] = 0x80 | len as u8;
                1
            }
            64..=4095 => {
                head[0] = 0xE0 | (len >> 8) as u8;
                head[1] = len as u8;
                2
            }
            _ => {
                head[0] = 0xF0;
                head[1..5].copy_from_slice(&(len as u32).to_le_bytes());
                5
            }
        };
        EncodedEntry { head, head_len, body }
    }

    fn encoded_len(&self) -> usize {
        self.head_len + self.body.len()
    }

    fn len(&self) -> usize {
        self.encoded_len() + backlen_len(self.encoded_len())
    }

    fn write_to(&self, out: &mut [u8]) {
        let (head, rest) = out.split_at_mut(self.head_len);
        let (body, backlen) = rest.split_at_mut(self.body.len());
        head.copy_from_slice(&self.head[..self.head_len]);
        copy_text(body, self.body);
        write_backlen(backlen, self.encoded_len());
    }
}

/// Writes an integer entry without its backlen, and returns the encoded length. May overwrite up to [`MAX_HEAD_LEN`]
/// bytes of `out`, even if the encoding is shorter.
#[inline(always)]
fn write_int(out: &mut [u8], value: i64) -> usize {
    let le = value.to_le_bytes();
    match value {
        0..=127 => {
            out[0] = le[0];
            1
        }
        -4096..=4095 => {
            out[..2].copy_from_slice(&[0xC0 | (le[1] & 0x1F), le[0]]);
            2
        }
        _ => {
            let (tag, width) = int_encoding(value);
            out[0] = tag;
            out[1..MAX_HEAD_LEN].copy_from_slice(&le);
            1 + width
        }
    }
}

/// Returns the encoding byte and the data width in bytes for an integer that needs more than 13 bits.
#[inline]
fn int_encoding(value: i64) -> (u8, usize) {
    match value {
        -0x8000..=0x7FFF => (0xF1, 2),
        -0x80_0000..=0x7F_FFFF => (0xF2, 3),
        -0x8000_0000..=0x7FFF_FFFF => (0xF3, 4),
        _ => (0xF4, 8),
    }
}

/// Returns the size in bytes of the entry for `value`, including its backlen.
#[inline]
pub fn int_entry_len(value: i64) -> usize {
    match value {
        0..=127 => 2,
        -4096..=4095 => 3,
        _ => 2 + int_encoding(value).1,
    }
}

/// Returns the size in bytes of the entry for `element`, including its backlen.
#[inline(always)]
pub fn element_len(element: Element<'_>) -> usize {
    match element {
        Element::Int(value) => int_entry_len(value),
        Element::Bytes(text) if text.len() < 64 => text.len() + 2,
        Element::Bytes(text) => EncodedEntry::of_bytes(text).len(),
    }
}

/// Returns the size of a backlen in bytes. As in Redis 7, each threshold after the first is off by one, so a length
/// such as 16,383 takes one byte more than necessary.
fn backlen_len(encoded_len: usize) -> usize {
    match encoded_len {
        0..=127 => 1,
        128..=16_382 => 2,
        16_383..=2_097_150 => 3,
        2_097_151..=268_435_454 => 4,
        _ => 5,
    }
}

/// The length of the shortest [ambiguous](is_ambiguous) element.
pub const AMBIGUOUS_LEN_MIN: usize = 16_378;

/// Returns whether the element is *ambiguous*: its backlen encoding depends on the Redis or Valkey version. This is the
/// case if its encoding and data total exactly 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes.
pub fn is_ambiguous(element: Element<'_>) -> bool {
    matches!(element, Element::Bytes(text) if is_ambiguous_len(EncodedEntry::of_bytes(text).encoded_len()))
}

fn is_ambiguous_len(encoded_len: usize) -> bool {
    matches!(encoded_len, 16_383 | 2_097_151 | 268_435_455)
}

/// How the backlen of an [ambiguous](is_ambiguous) element is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BacklenEncoding {
    /// With a leading zero byte, as in Redis 7. A [`Listpack`] always uses this format in memory.
    Long,
    /// Without the leading zero, as written since Redis 8.8 and Valkey 9.1.
    Short,
}

impl BacklenEncoding {
    /// Detects the backlen format of an untrusted listpack. Returns `None` if it has no ambiguous element.
    pub fn of(bytes: &[u8]) -> Option<BacklenEncoding> {
        let mut rest = bytes.get(HEADER_LEN..)?;
        while rest.len() > 1 {
            let len = encoded_len(rest)?;
            if is_ambiguous_len(len) {
                return Some(if *rest.get(len)? == 0 {
                    BacklenEncoding::Long
                } else {
                    BacklenEncoding::Short
                });
            }
            rest = rest.get(len + backlen_len(len)..)?;
        }
        None
    }
}

impl Listpack {
    pub fn has_ambiguous_element(&self) -> bool {
        self.byte_len() > AMBIGUOUS_LEN_MIN && self.iter().any(is_ambiguous)
    }

    /// Like [`Listpack::as_bytes`], but with the given backlen format.
    pub fn to_bytes_with(&self, backlens: BacklenEncoding) -> Cow<'_, [u8]> {
        if backlens == BacklenEncoding::Long || !self.has_ambiguous_element() {
            return Cow::Borrowed(&self.bytes);
        }
        let mut out = self.bytes[..HEADER_LEN].to_vec();
        let mut at = HEADER_LEN;
        while self.bytes[at] != END {
            let len = decode(&self.bytes, at).1;
            let start = out.len();
            let end = at + len + backlen_len(len);
            out.extend_from_slice(&self.bytes[at..end - usize::from(is_ambiguous_len(len))]);
            write_backlen(&mut out[start + len..], len);
            at = end;
        }
        out.push(END);
        let total = out.len() as u32;
        out[..4].copy_from_slice(&total.to_le_bytes());
        Cow::Owned(out)
    }
}

/// Writes a backlen to `out`, which must be exactly the size of that backlen.
fn write_backlen(out: &mut [u8], encoded_len: usize) {
    let mut rest = encoded_len;
    for (index, byte) in out.iter_mut().enumerate().rev() {
        *byte = (rest & 127) as u8 | if index > 0 { 128 } else { 0 };
        rest >>= 7;
    }
}

// ---- Decoding --------------------------------------------------------------------------------------------

fn total_bytes(bytes: &[u8]) -> usize {
    little_endian(&bytes[..4]) as usize
}

fn header_count(bytes: &[u8]) -> u16 {
    u16::from_le_bytes([bytes[4], bytes[5]])
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte))
}

/// Reads `width` little-endian bytes as a signed integer.
fn signed(bytes: &[u8], width: usize) -> i64 {
    let unused_bits = 64 - 8 * width as u32;
    ((little_endian(&bytes[..width]) << unused_bits) as i64) >> unused_bits
}

/// Returns the element at `at`, and the length of its encoding and data, without the backlen.
///
/// Requires: the entry is valid. As a fallback, an unknown encoding byte decodes as an empty string that occupies one
/// byte.
#[inline(always)]
fn decode(bytes: &[u8], at: usize) -> (Element<'_>, usize) {
    let data = &bytes[at..];
    // Test for the most common encodings first, to avoid the jump table in `decode_any`.
    match data[0] {
        byte @ 0..=0x7F => (Element::Int(i64::from(byte)), 1),
        byte @ 0x80..=0xBF => string(data, 1, usize::from(byte & 0x3F)),
        _ => decode_any(data),
    }
}

#[inline(always)]
fn decode_any(data: &[u8]) -> (Element<'_>, usize) {
    match data[0] {
        byte @ 0..=0x7F => (Element::Int(i64::from(byte)), 1),
        byte @ 0x80..=0xBF => string(data, 1, usize::from(byte & 0x3F)),
        byte @ 0xC0..=0xDF => {
            let value = i64::from(byte & 0x1F) << 8 | i64::from(data[1]);
            (Element::Int(if value >= 1 << 12 { value - (1 << 13) } else { value }), 2)
        }
        byte @ 0xE0..=0xEF => string(data, 2, usize::from(byte & 0x0F) << 8 | usize::from(data[1])),
        0xF0 => string(data, 5, little_endian(&data[1..5]) as usize),
        0xF1 => (Element::Int(signed(&data[1..], 2)), 3),
        0xF2 => (Element::Int(signed(&data[1..], 3)), 4),
        0xF3 => (Element::Int(signed(&data[1..], 4)), 5),
        0xF4 => (Element::Int(signed(&data[1..], 8)), 9),
        0xF5..=0xFF => (Element::Bytes(&[]), 1),
    }
}

#[inline]
fn string(data: &[u8], head_len: usize, len: usize) -> (Element<'_>, usize) {
    (Element::Bytes(&data[head_len..head_len + len]), head_len + len)
}

/// Returns the length of the encoding and data at the beginning of `data`. `None` if the encoding is
/// incomplete or unknown.
fn encoded_len(data: &[u8]) -> Option<usize> {
    Some(match *data.first()? {
        0..=0x7F => 1,
        byte @ 0x80..=0xBF => 1 + usize::from(byte & 0x3F),
        0xC0..=0xDF => 2,
        byte @ 0xE0..=0xEF => 2 + (usize::from(byte & 0x0F) << 8 | usize::from(*data.get(1)?)),
        0xF0 => 5 + little_endian(data.get(1..5)?) as usize,
        0xF1 => 3,
        0xF2 => 4,
        0xF3 => 5,
        0xF4 => 9,
        0xF5..=0xFF => return None,
    })
}

/// Returns the length of the entry at `at`, including its backlen.
#[inline]
fn entry_len(bytes: &[u8], at: usize) -> usize {
    // Fast path: a short string has a one-byte encoding and a one-byte backlen.
    if let byte @ 0x80..=0xBF = bytes[at] {
        return usize::from(byte & 0x3F) + 2;
    }
    let encoded_len = encoded_len(&bytes[at..]).unwrap_or(1);
    encoded_len + backlen_len(encoded_len)
}

/// Returns the length of the entry at the end of `bytes`, according to its backlen.
#[inline]
fn last_entry_len(bytes: &[u8]) -> usize {
    // Fast path: the backlen has one byte.
    if let Some(&len @ ..128) = bytes.last() {
        return usize::from(len) + 1;
    }
    let mut encoded_len = 0;
    for (index, &byte) in bytes.iter().rev().take(5).enumerate() {
        encoded_len |= usize::from(byte & 127) << (7 * index);
        if byte & 128 == 0 {
            break;
        }
    }
    encoded_len + backlen_len(encoded_len)
}

/// Validates the entry at offset `at`, and returns the offset of the next entry. `bytes` is an untrusted listpack
/// without its 0xFF terminator.
fn validate_entry(bytes: &[u8], at: usize) -> Option<usize> {
    let len = encoded_len(&bytes[at..])?;
    let backlen_at = at.checked_add(len)?;
    // Fast path: the backlen has one byte.
    if len < 128 {
        return (usize::from(*bytes.get(backlen_at)?) == len).then_some(backlen_at + 1);
    }
    let stated = bytes.get(backlen_at..backlen_at + backlen_len(len))?;
    let mut expected = [0; 5];
    let expected = &mut expected[..stated.len()];
    write_backlen(expected, len);
    (stated == expected).then_some(backlen_at + stated.len())
}

/// Converts an untrusted listpack from `BacklenEncoding::Short` to `BacklenEncoding::Long`. Redis 8.8 and Valkey 9.1 omit the
/// backlen's leading zero for lengths that fall exactly on one of the off-by-one thresholds in [`backlen_len`].
#[cold]
fn with_long_backlens(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = bytes.split_at_checked(HEADER_LEN)?;
    let mut converted = (total_bytes(header) == bytes.len()).then(|| header.to_vec())?;
    while rest.len() > 1 {
        let len = encoded_len(rest)?;
        converted.extend_from_slice(rest.split_off(..len)?);
        let mut backlen_bytes = backlen_len(len);
        if len + 1 == 1 << (7 * (backlen_bytes - 1)) && rest.first() == Some(&127) {
            converted.extend([0, 255]);
            (rest, backlen_bytes) = (&rest[1..], backlen_bytes.checked_sub(2)?);
        }
        converted.extend_from_slice(rest.split_off(..backlen_bytes)?);
    }
    converted.extend_from_slice(rest);
    let total = u32::try_from(converted.len()).ok()?;
    converted[..4].copy_from_slice(&total.to_le_bytes());
    Some(converted)
}

impl Listpack {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.bytes.defragment(defragmenter);
    }
}

#[cfg(test)]
#[path = "listpack_tests.rs"]
mod tests;
