//! The chunk: a sequence of strings and integers in one block of memory, for the nodes of lists and streams.
//!
//! ```text
//!  │ free │ data 0 │ data 1 │ data 2 │ free │ header 2 │ header 1 │ header 0 │ free │
//!
//!  header 0 to 8     the data is an integer of this many bytes, little-endian
//!  header 9 + n      the data is a string of n bytes
//! ```
//!
//! A header is a [`varint`] that is written from right to left.
//!
//! A listpack stores each length twice, so that it can be read backward. A chunk keeps its headers together, so it
//! needs each length only once, and a lookup by index reads only the headers. Elements can be popped from either end
//! without moving the rest, and pushed likewise as long as that end has free space.

use super::listpack::Element;
use super::{allocated, copy_text, varint};
use crate::defragmenter::Defragmenter;
use blocks::shrink::smaller_capacity;
use std::ops::Range;

/// The header value of an empty string. Smaller values denote integers.
const EMPTY_STRING: u64 = 9;
/// Capacities up to this size are rounded up to the allocator's size class, to use the whole allocation. Larger
/// capacities are not: a chunk writes to both ends of its buffer, so rounding up would touch pages that otherwise use
/// no physical memory.
const ROUNDED_BYTES: usize = 16 << 10;

#[derive(Clone, Default, Debug)]
pub(super) struct ElementChunk {
    bytes: Box<[u8]>,
    data: Range<u32>,
    headers: Range<u32>,
}

/// The encoded size of a run of elements, split into data bytes and header bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct EncodedSize {
    data: u32,
    headers: u32,
}

impl EncodedSize {
    #[inline]
    fn of(header: u64) -> EncodedSize {
        let data = u32::try_from(data_len(header)).expect("large elements are not in chunks");
        EncodedSize { data, headers: varint::len_of(header) as u32 }
    }

    fn total(self) -> usize {
        self.data as usize + self.headers as usize
    }
}

/// The position before an element, or after the last one. Adding or removing an earlier element invalidates it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ChunkPosition(EncodedSize);

/// Returns the capacity to allocate for a chunk that must hold `bytes` bytes.
fn capacity_of(bytes: usize) -> usize {
    assert!(bytes <= u32::MAX as usize, "nodes have a maximum size");
    if bytes <= ROUNDED_BYTES { allocated(bytes) } else { bytes }
}

fn indices(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl ElementChunk {
    pub(super) fn with_capacity(bytes: usize) -> ElementChunk {
        let mut chunk = ElementChunk::default();
        chunk.arrange(capacity_of(bytes), EncodedSize::default());
        chunk
    }

    /// Returns a chunk with the elements of all `parts`.
    pub(super) fn concat(parts: &[Iter<'_>]) -> ElementChunk {
        let mut chunk =
            ElementChunk::with_capacity(parts.iter().map(|it| it.data.len() + it.headers.len()).sum());
        for Iter { data, headers } in parts {
            chunk.bytes[chunk.data.end as usize..][..data.len()].copy_from_slice(data);
            chunk.data.end += data.len() as u32;
            chunk.headers.start -= headers.len() as u32;
            chunk.bytes[chunk.headers.start as usize..][..headers.len()].copy_from_slice(headers);
        }
        chunk
    }

    /// Returns the encoded size of all elements in bytes.
    pub(super) fn byte_len(&self) -> usize {
        self.end().0.total()
    }

    /// Returns the size of the allocation in bytes.
    pub(super) fn capacity(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn start(&self) -> ChunkPosition {
        ChunkPosition::default()
    }

    #[inline]
    pub(super) fn end(&self) -> ChunkPosition {
        ChunkPosition(EncodedSize {
            data: self.data.end - self.data.start,
            headers: self.headers.end - self.headers.start,
        })
    }

    /// Returns the position `count` elements after `pos`, or the end.
    #[inline]
    pub(super) fn after(&self, ChunkPosition(pos): ChunkPosition, count: usize) -> ChunkPosition {
        let mut headers = &self.bytes[indices(&(self.headers.start..self.headers.end - pos.headers))];
        let data: usize = (0..count).map_while(|_| take_first(&mut headers)).map(data_len).sum();
        ChunkPosition(EncodedSize {
            data: pos.data + data as u32,
            headers: self.end().0.headers - headers.len() as u32,
        })
    }

    /// Returns the position of the next element of `rest`. Requires: `rest` reaches to the end of this chunk.
    #[inline]
    pub(super) fn position_of(&self, rest: &Iter<'_>) -> ChunkPosition {
        let ChunkPosition(all) = self.end();
        ChunkPosition(EncodedSize {
            data: all.data - rest.data.len() as u32,
            headers: all.headers - rest.headers.len() as u32,
        })
    }

    /// Returns the position of the element at `rank` in a chunk of `len` elements.
    #[inline]
    pub(super) fn position(&self, rank: usize, len: usize) -> ChunkPosition {
        let headers = &self.bytes[indices(&self.headers)];
        if headers.len() != len {
            return if len - rank < rank {
                self.before(self.end(), len - rank)
            } else {
                self.after(self.start(), rank)
            };
        }
        // Each header is one byte, so the compiler can add them with vector instructions.
        let data_len = |&header: &u8| u16::from(header.min(header.wrapping_sub(EMPTY_STRING as u8)));
        let sum = |headers: &[u8]| {
            headers.chunks(256).map(|some| u32::from(some.iter().map(data_len).sum::<u16>())).sum::<u32>()
        };
        let (later, earlier) = headers.split_at(len - rank);
        let data = if later.len() < rank { self.end().0.data - sum(later) } else { sum(earlier) };
        ChunkPosition(EncodedSize { data, headers: rank as u32 })
    }

    /// Returns the position `count` elements before `pos`, or the start.
    #[inline]
    pub(super) fn before(&self, ChunkPosition(pos): ChunkPosition, count: usize) -> ChunkPosition {
        let mut headers = &self.bytes[indices(&(self.headers.end - pos.headers..self.headers.end))];
        let data: usize = (0..count).map_while(|_| take_last(&mut headers)).map(data_len).sum();
        ChunkPosition(EncodedSize { data: pos.data - data as u32, headers: headers.len() as u32 })
    }

    #[inline]
    pub(super) fn iter(&self) -> Iter<'_> {
        self.range(self.start()..self.end())
    }

    #[inline]
    pub(super) fn range(
        &self,
        Range { start: ChunkPosition(start), end: ChunkPosition(end) }: Range<ChunkPosition>,
    ) -> Iter<'_> {
        let data = self.data.start + start.data..self.data.start + end.data;
        let headers = self.headers.end - end.headers..self.headers.end - start.headers;
        Iter { data: &self.bytes[indices(&data)], headers: &self.bytes[indices(&headers)] }
    }
}

// ---- As bytes --------------------------------------------------------------------------------------------

impl ElementChunk {
    /// Returns the data, the headers, and the length of the data as four bytes.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let (data, headers) = (&self.bytes[indices(&self.data)], &self.bytes[indices(&self.headers)]);
        [data, headers, &self.end().0.data.to_le_bytes()].concat()
    }

    /// Creates a chunk from the result of [`ElementChunk::to_bytes`], without copying it.
    pub(super) fn from_bytes(bytes: Vec<u8>) -> ElementChunk {
        let (elements, &data_len) = bytes.split_last_chunk().expect("the bytes end with a length");
        let data_len = u32::from_le_bytes(data_len);
        ElementChunk { data: 0..data_len, headers: data_len..elements.len() as u32, bytes: bytes.into() }
    }
}

/// A double-ended iterator over a chunk's elements.
#[derive(Clone, Default)]
pub struct Iter<'a> {
    data: &'a [u8],
    headers: &'a [u8],
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        let header = take_first(&mut self.headers)?;
        let word = self.data.first_chunk();
        let data = self.data.split_off(..data_len(header))?;
        Some(match word {
            // Reading beyond the integer avoids a branch on its length, which the processor cannot predict.
            Some(&word) if header < EMPTY_STRING => {
                let excess_bits = 64 - 8 * header as u32;
                Element::Int(i64::from_le_bytes(word).unbounded_shl(excess_bits).wrapping_shr(excess_bits))
            }
            _ => decode(header, data),
        })
    }
}

impl DoubleEndedIterator for Iter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let header = take_last(&mut self.headers)?;
        Some(decode(header, self.data.split_off(self.data.len() - data_len(header)..)?))
    }
}

/// Decodes and consumes the first element's header, which is at the end of `headers`.
#[inline(always)]
fn take_first(headers: &mut &[u8]) -> Option<u64> {
    varint::read(|| headers.split_off_last().copied())
}

/// Decodes and consumes the last element's header, which is at the start of `headers`.
#[inline(always)]
fn take_last(headers: &mut &[u8]) -> Option<u64> {
    let mut header = u64::from(*headers.split_off_first()?);
    while let [byte @ varint::MORE..=u8::MAX, rest @ ..] = *headers {
        header = header << 7 | u64::from(byte & !varint::MORE);
        *headers = rest;
    }
    Some(header)
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl ElementChunk {
    #[inline(always)]
    pub(super) fn push_back(&mut self, element: Element<'_>) {
        write_data(self.push_header(header_of(element)), element);
    }

    /// Appends a string of `len` bytes, and returns its buffer for the caller to fill.
    pub(super) fn push_string(&mut self, len: usize) -> &mut [u8] {
        self.push_header(EMPTY_STRING + len as u64)
    }

    #[inline(always)]
    fn push_header(&mut self, header: u64) -> &mut [u8] {
        let size = EncodedSize::of(header);
        self.reserve_back(size);
        let data_start = self.data.end;
        let header_end = self.headers.start;
        self.data.end += size.data;
        self.headers.start -= size.headers;
        self.write_header(data_start, header_end, header)
    }

    pub(super) fn insert(&mut self, pos: ChunkPosition, element: Element<'_>) {
        if pos == self.end() {
            return self.push_back(element);
        }
        let header = header_of(element);
        let (ChunkPosition(before), size) = (pos, EncodedSize::of(header));
        if pos == self.start() {
            self.extend_front(size);
        } else {
            self.reserve_back(size);
            self.move_rest(
                pos,
                ChunkPosition(EncodedSize {
                    data: before.data + size.data,
                    headers: before.headers + size.headers,
                }),
            );
        }
        let data =
            self.write_header(self.data.start + before.data, self.headers.end - before.headers, header);
        write_data(data, element);
    }

    /// Overwrites the element at `pos`.
    #[inline]
    pub(super) fn replace(&mut self, pos: ChunkPosition, element: Element<'_>) {
        let (header, end) = (header_of(element), self.after(pos, 1));
        let (ChunkPosition(before), size) = (pos, EncodedSize::of(header));
        let new_end = EncodedSize { data: before.data + size.data, headers: before.headers + size.headers };
        if new_end != end.0 {
            // A longer value never has a shorter header, so both parts grow or both shrink.
            let (data, headers) =
                (new_end.data.saturating_sub(end.0.data), new_end.headers.saturating_sub(end.0.headers));
            self.reserve_back(EncodedSize { data, headers });
            self.move_rest(end, ChunkPosition(new_end));
        }
        write_data(
            self.write_header(self.data.start + before.data, self.headers.end - before.headers, header),
            element,
        );
    }

    /// Writes an element's header, and returns the slice for its data.
    #[inline(always)]
    fn write_header(&mut self, data_start: u32, header_end: u32, header: u64) -> &mut [u8] {
        let mut at = header_end as usize;
        varint::write(header, |byte| {
            at -= 1;
            self.bytes[at] = byte;
        });
        &mut self.bytes[data_start as usize..][..data_len(header)]
    }

    #[inline]
    pub(super) fn remove(&mut self, Range { start, end }: Range<ChunkPosition>) {
        if start == self.start() {
            self.data.start += end.0.data;
            self.headers.end -= end.0.headers;
        } else {
            self.move_rest(end, start);
        }
    }

    /// Calls `edit` with the data bytes of each element, so that it can modify strings in place.
    pub(super) fn edit_each(&mut self, mut edit: impl FnMut(&mut [u8])) {
        let (front, back) = self.bytes.split_at_mut(self.headers.start as usize);
        let (mut data, mut headers) = (&mut front[indices(&self.data)], &back[..self.headers.len()]);
        while let Some(element) = take_first(&mut headers).and_then(|it| data.split_off_mut(..data_len(it))) {
            edit(element);
        }
    }

    /// Returns the data bytes from `pos` to the end, so that the caller can modify a string in place.
    pub(super) fn data_from(&mut self, ChunkPosition(pos): ChunkPosition) -> &mut [u8] {
        &mut self.bytes[indices(&(self.data.start + pos.data..self.data.end))]
    }

    /// Frees all unused memory, for a chunk that is not expected to grow.
    pub(super) fn shrink_to_fit(&mut self) {
        let capacity = capacity_of(self.byte_len());
        if capacity < self.capacity() {
            self.arrange(capacity, EncodedSize::default());
        }
    }

    /// Moves the elements to a smaller block if [the rule](smaller_capacity) says so.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if let Some(capacity) = smaller_capacity(self.byte_len(), self.capacity(), 1) {
            self.arrange(capacity, EncodedSize::default());
        }
    }

    /// Makes room for an element before the first one.
    #[inline]
    fn extend_front(&mut self, size: EncodedSize) {
        if self.data.start < size.data || self.capacity() < (self.headers.end + size.headers) as usize {
            // Split the free space between data and headers in their current proportion, so that both run out together.
            let capacity = self.capacity_for(size);
            let needed = self.byte_len() + size.total();
            let free = (capacity - needed) as u64;
            let for_headers = free * u64::from(self.end().0.headers + size.headers) / needed as u64;
            let data = size.data + (free - for_headers) as u32;
            self.arrange(capacity, EncodedSize { data, headers: size.headers + for_headers as u32 });
        }
        self.data.start -= size.data;
        self.headers.end += size.headers;
    }

    /// Reserves room for an element of the given size after the last element.
    #[inline(always)]
    fn reserve_back(&mut self, size: EncodedSize) {
        if ((self.headers.start - self.data.end) as usize) < size.total() {
            self.arrange(self.capacity_for(size), EncodedSize::default());
        }
    }

    /// Moves all elements after `from`, so that they begin at `to`.
    #[inline]
    fn move_rest(&mut self, ChunkPosition(from): ChunkPosition, ChunkPosition(to): ChunkPosition) {
        let data = self.data.start + from.data..self.data.end;
        let headers = self.headers.start..self.headers.end - from.headers;
        self.data.end = self.data.end - from.data + to.data;
        self.headers.start = self.headers.start + from.headers - to.headers;
        if !headers.is_empty() {
            self.bytes.copy_within(indices(&data), (self.data.start + to.data) as usize);
            self.bytes.copy_within(indices(&headers), self.headers.start as usize);
        }
    }

    fn capacity_for(&self, more: EncodedSize) -> usize {
        let needed = self.byte_len() + more.total();
        let present = self.capacity();
        if needed <= present {
            present
        } else {
            capacity_of(needed.max((present + present / 8).min(u32::MAX as usize)))
        }
    }

    /// Resizes the chunk to `capacity` bytes, leaving a gap of size `front` before the first element. The remaining
    /// free space goes after the last element.
    #[cold]
    fn arrange(&mut self, capacity: usize, front: EncodedSize) {
        let ChunkPosition(used) = self.end();
        let old_data = indices(&self.data);
        let old_headers = indices(&self.headers);
        let headers_end = capacity as u32 - front.headers;
        self.data = front.data..front.data + used.data;
        self.headers = headers_end - used.headers..headers_end;
        let (data, headers) = (indices(&self.data), indices(&self.headers));
        if capacity != self.capacity() {
            // Avoid `vec![0; capacity]`: the allocator would zero its whole block, including any pages beyond
            // `capacity`.
            let mut new = Vec::with_capacity(capacity);
            for (start, old) in [(data.start, old_data), (headers.start, old_headers)] {
                new.resize(start, 0);
                new.extend_from_slice(&self.bytes[old]);
            }
            new.resize(capacity, 0);
            self.bytes = new.into();
        } else if data.start <= old_data.start {
            self.bytes.copy_within(old_data, data.start);
            self.bytes.copy_within(old_headers, headers.start);
        } else {
            // Move the headers first, because the data could overwrite their old position.
            self.bytes.copy_within(old_headers, headers.start);
            self.bytes.copy_within(old_data, data.start);
        }
    }
}

// ---- Elements --------------------------------------------------------------------------------------------

/// Returns the encoded size of an element in bytes, including its header.
#[inline]
pub(super) fn element_len(element: Element<'_>) -> usize {
    EncodedSize::of(header_of(element)).total()
}

/// Appends an element's header and then its data to `out`. Unlike a chunk, this layout can only be read forward.
#[inline(always)]
pub(super) fn write_element(out: &mut Vec<u8>, element: Element<'_>) {
    let header = header_of(element);
    varint::write(header, |byte| out.push(byte));
    match element {
        Element::Bytes(text) => out.extend_from_slice(text),
        Element::Int(value) => {
            let end = out.len() + data_len(header);
            out.extend_from_slice(&value.to_le_bytes());
            out.truncate(end);
        }
    }
}

/// Decodes and consumes one element from the front of `bytes`. The inverse of [`write_element`].
#[inline(always)]
pub(super) fn take_element<'a>(bytes: &mut &'a [u8]) -> Option<Element<'a>> {
    let header = varint::take(bytes)?;
    Some(decode(header, bytes.split_off(..data_len(header))?))
}

#[inline]
pub(super) fn header_of(element: Element<'_>) -> u64 {
    match element {
        Element::Bytes(bytes) => EMPTY_STRING + bytes.len() as u64,
        Element::Int(0) => 0,
        Element::Int(value) => {
            let magnitude = if value < 0 { !value } else { value };
            // Add one bit for the sign.
            u64::from((i64::BITS - magnitude.leading_zeros() + 1).div_ceil(8))
        }
    }
}

#[inline(always)]
pub(super) fn data_len(header: u64) -> usize {
    header.checked_sub(EMPTY_STRING).unwrap_or(header) as usize
}

#[inline(always)]
pub(super) fn write_data(data: &mut [u8], element: Element<'_>) {
    match element {
        Element::Bytes(text) => copy_text(data, text),
        Element::Int(value) => (0..8).zip(data).for_each(|(at, byte)| *byte = (value >> (8 * at)) as u8),
    }
}

#[inline(always)]
pub(super) fn decode(header: u64, data: &[u8]) -> Element<'_> {
    if header >= EMPTY_STRING { Element::Bytes(data) } else { Element::Int(integer(data)) }
}

fn integer(data: &[u8]) -> i64 {
    let Some((&highest, lower)) = data.split_last() else { return 0 };
    lower.iter().rev().fold(i64::from(highest as i8), |value, &byte| value << 8 | i64::from(byte))
}

impl ElementChunk {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.bytes(&mut self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::listpack;

    fn random_element<'a>(rng: &mut fastrand::Rng, text: &'a [u8]) -> Element<'a> {
        let text = &text[rng.usize(..100)..];
        match rng.u8(..50) {
            0 => Element::Bytes(&text[..rng.usize(16_370..16_380)]),
            1..10 => Element::Bytes(&text[..rng.usize(115..125)]),
            10..30 => Element::Bytes(&text[..rng.usize(..20)]),
            _ => Element::Int(rng.i64(..) >> rng.u8(..64)),
        }
    }

    #[test]
    fn behaves_like_a_vector() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let text: Vec<u8> = (0..17_000).map(|_| rng.u8(..)).collect();
            let (mut chunk, mut model) = (ElementChunk::with_capacity(rng.usize(..200)), Vec::new());
            for _ in 0..300 {
                let index = [0, model.len(), rng.usize(..=model.len())][rng.usize(..3)];
                let pos = chunk.after(chunk.start(), index);
                assert!(pos == chunk.before(chunk.end(), model.len() - index), "seed {seed}");
                match rng.u8(..20) {
                    0 => chunk.shrink_to_fit(),
                    1..9 => {
                        let count = rng.usize(..=(model.len() - index).min(4));
                        let range = pos..chunk.after(pos, count);
                        assert!(
                            chunk.range(range.clone()).eq(model.drain(index..index + count)),
                            "seed {seed}"
                        );
                        chunk.remove(range);
                    }
                    _ => {
                        model.insert(index, random_element(&mut rng, &text));
                        chunk.insert(pos, model[index]);
                    }
                }
                assert!(chunk.iter().eq(model.iter().copied()), "seed {seed}");
                assert!(chunk.iter().rev().eq(model.iter().rev().copied()), "seed {seed}");
            }
        }
    }

    #[test]
    fn elements_are_read_back_and_need_no_more_than_in_a_listpack() {
        let text = vec![b'x'; 20_000];
        let limits = (0..64).map(|bits| i64::MAX >> bits).flat_map(|n| [n, n.wrapping_add(1), !n, -n]);
        for element in limits.map(Element::Int).chain((0..text.len()).map(|len| Element::Bytes(&text[..len])))
        {
            let mut bytes = Vec::new();
            write_element(&mut bytes, element);
            assert_eq!(take_element(&mut &bytes[..]), Some(element));
            assert_eq!(bytes.len(), element_len(element));
            assert!(bytes.len() <= listpack::element_len(element), "{element:?}");
        }
    }
}
