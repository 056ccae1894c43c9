//! Posting lists: the documents that contain a term, with the term's positions in each.
//!
//! ```text
//!  list     count, [bitmap, skips]¹, blocks              ¹ if there are several blocks
//!  bitmap   first word, number of words, words           empty unless the documents are dense
//!  skips    for each block: first document, offset
//!  block    first document, three widths, gaps - 1, frequencies - 1, positions
//! ```
//!
//! The three arrays in a block (document ID gaps, frequencies and positions) are each bit-packed at a fixed width,
//! which allows random access.

use crate::doc_set::{DocSet, DocSetBuilder, set_bit};
use crate::postings::DocId;
use tantivy_bitpacker::{BitPacker, BitUnpacker};

const BLOCK_LEN: usize = 64;
/// The number of bits that encode an array's bit width. Five are enough because all values are below 2^31.
const WIDTH_BITS: u32 = 5;
/// A list with several blocks also stores its document IDs as a bitmap, which speeds up unions, if the bitmap costs at
/// most this many bits per document.
const BITMAP_BITS: usize = 24;
/// The document ID of an exhausted cursor.
pub(super) const END: DocId = DocId::MAX;

pub(super) fn write_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn read_varint(bytes: &mut &[u8]) -> usize {
    let mut number = 0;
    let mut shift = 0;
    while let Some(&byte) = bytes.split_off_first() {
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}

/// Bit-packs `values` and appends them to `out`. Returns the number of bits per value.
fn pack(values: impl Iterator<Item = u32> + Clone, out: &mut Vec<u8>) -> u16 {
    let width = (u32::BITS - values.clone().fold(0, |all, value| all | value).leading_zeros()) as u8;
    assert!(width < 1 << WIDTH_BITS, "a wider value would damage the other widths");
    if width > 0 {
        let mut packer = BitPacker::new();
        values.for_each(|value| packer.write(value.into(), width, out).expect("a Vec grows"));
        packer.flush(out).expect("a Vec grows");
    }
    width.into()
}

#[derive(Default)]
pub(crate) struct PostingListWriter {
    docs: Vec<DocId>,
    /// The frequencies and positions of the block being built.
    frequencies: Vec<u32>,
    positions: Vec<u32>,
    skips: Vec<u8>,
    blocks: Vec<u8>,
}

impl PostingListWriter {
    pub(crate) fn is_empty(&self) -> bool {
        self.docs.is_empty()
    }

    /// Appends a document. Requires: IDs are pushed in ascending order, and `positions` is ascending and not empty.
    #[inline]
    pub(crate) fn push(&mut self, doc: DocId, positions: impl ExactSizeIterator<Item = u32>) {
        debug_assert!(self.docs.last().is_none_or(|&last| last < doc) && doc < END);
        debug_assert_ne!(positions.len(), 0);
        if self.frequencies.len() == BLOCK_LEN {
            self.close_block();
        }
        self.docs.push(doc);
        self.frequencies.push(positions.len() as u32);
        let start = self.positions.len();
        self.positions.extend(positions);
        debug_assert!(self.positions[start..].is_sorted_by(|a, b| a < b));
    }

    fn close_block(&mut self) {
        let docs = &self.docs[self.docs.len() - self.frequencies.len()..];
        let out = &mut self.blocks;
        self.skips.extend((u64::from(docs[0]) << 32 | out.len() as u64).to_le_bytes());
        write_varint(out, docs[0] as usize);
        let at = out.len();
        out.extend([0; 2]);
        let widths = pack(docs.windows(2).map(|pair| pair[1] - pair[0] - 1), out)
            | pack(self.frequencies.iter().map(|frequency| frequency - 1), out) << WIDTH_BITS
            | pack(self.positions.iter().copied(), out) << (2 * WIDTH_BITS);
        out[at..at + 2].copy_from_slice(&widths.to_le_bytes());
        self.frequencies.clear();
        self.positions.clear();
    }

    /// Appends the encoded list to `out`, and resets the writer. Requires: the list is not empty.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) {
        self.close_block();
        let len = self.docs.len();
        write_varint(out, len);
        if len > BLOCK_LEN {
            let (first, last) = (self.docs[0] / 64, self.docs[len - 1] / 64);
            let mut words = Vec::new();
            let span = (last - first) as usize + 1;
            if span * 64 <= len * BITMAP_BITS {
                words.resize(span, 0);
                self.docs.iter().for_each(|doc| set_bit(&mut words, doc - first * 64));
            }
            write_varint(out, first as usize);
            write_varint(out, words.len());
            out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
            out.extend(&self.skips);
        }
        out.append(&mut self.blocks);
        self.docs.clear();
        self.skips.clear();
    }
}

#[derive(Clone, Copy)]
pub(crate) struct PostingList<'a> {
    /// The bytes after the count. The slice extends past the list, so that values can be read with word-sized loads.
    bytes: &'a [u8],
    /// The number of documents, including removed ones.
    pub len: usize,
    /// The documents that have not been removed from the segment that contains this list. `None` if none has been
    /// removed.
    live: Option<&'a DocSet>,
}

#[derive(Default)]
struct ListSections<'a> {
    first_word: usize,
    bitmap: &'a [[u8; 8]],
    skips: &'a [[u8; 8]],
    blocks: &'a [u8],
}

impl<'a> PostingList<'a> {
    pub(crate) fn new(mut bytes: &'a [u8], live: Option<&'a DocSet>) -> PostingList<'a> {
        PostingList { len: read_varint(&mut bytes), bytes, live }
    }

    #[inline]
    fn layout(&self) -> ListSections<'a> {
        let mut bytes = self.bytes;
        if self.len <= BLOCK_LEN {
            return ListSections { blocks: bytes, ..ListSections::default() };
        }
        let first_word = read_varint(&mut bytes);
        let words = read_varint(&mut bytes);
        let (tables, blocks) = bytes.split_at(8 * (words + self.len.div_ceil(BLOCK_LEN)));
        let (bitmap, skips) = tables.as_chunks().0.split_at(words);
        ListSections { first_word, bitmap, skips, blocks }
    }

    /// Whether all documents in the list are known to be live (not removed).
    pub(crate) fn is_whole(&self) -> bool {
        self.live.is_none()
    }

    #[inline]
    pub(crate) fn is_live(&self, doc: DocId) -> bool {
        self.live.is_none_or(|live| live.contains(doc))
    }

    /// Returns the number of steps that [`PostingList::add_to`] takes.
    pub(crate) fn work(&self) -> usize {
        let words = self.layout().bitmap.len();
        if words == 0 { self.len } else { words }
    }

    /// Returns a cursor at the first document. The cursor does not skip removed documents.
    #[inline]
    pub(crate) fn cursor(&self) -> PostingCursor<'a> {
        let ListSections { skips, blocks, .. } = self.layout();
        let mut cursor = PostingCursor { skips, blocks, list_len: self.len, ..PostingCursor::default() };
        cursor.open(0);
        cursor
    }

    pub(crate) fn docs(self) -> impl Iterator<Item = DocId> {
        let mut cursor = self.cursor();
        let all = std::iter::from_fn(move || {
            Some(cursor.doc).filter(|&doc| doc != END).inspect(|_| cursor.advance())
        });
        all.filter(move |&doc| self.is_live(doc))
    }

    pub(crate) fn add_to(&self, union: &mut DocSetBuilder) {
        let ListSections { first_word, bitmap, .. } = self.layout();
        union.reserve(self.len);
        if bitmap.is_empty() || matches!(self.live, Some(DocSet::List(_))) {
            return self.cursor().for_each_below(END, |doc, _| {
                if self.is_live(doc) {
                    union.add(doc);
                }
            });
        }
        let words = bitmap.iter().map(|&word| u64::from_le_bytes(word));
        let pairs = union.bitmap().get_mut(first_word..).unwrap_or_default().iter_mut().zip(words);
        if let Some(DocSet::Bitmap(live)) = self.live {
            let live = live.get(first_word..).unwrap_or_default();
            pairs.zip(live).for_each(|((own, word), live)| *own |= word & live);
        } else {
            pairs.for_each(|(own, word)| *own |= word);
        }
    }
}

#[derive(Clone, Copy, Default)]
struct PackedArray<'a>(BitUnpacker, &'a [u8]);

impl PackedArray<'_> {
    #[inline]
    fn get(&self, at: u32) -> u32 {
        self.0.get(at, self.1) as u32
    }
}

#[derive(Default)]
pub(crate) struct PostingCursor<'a> {
    pub doc: DocId,
    skips: &'a [[u8; 8]],
    blocks: &'a [u8],
    list_len: usize,
    block: usize,
    block_len: u32,
    /// The current document's index in its block.
    at: u32,
    gaps: PackedArray<'a>,
    frequencies: PackedArray<'a>,
    positions: PackedArray<'a>,
    /// A cached prefix sum: an index in the block, and the number of positions stored before that document.
    counted: (u32, u32),
}

#[inline]
fn first_doc(skip: &[u8; 8]) -> DocId {
    (u64::from_le_bytes(*skip) >> 32) as DocId
}

impl<'a> PostingCursor<'a> {
    fn open(&mut self, block: usize) {
        let len = self.list_len.saturating_sub(block * BLOCK_LEN).min(BLOCK_LEN);
        if len == 0 {
            self.doc = END;
            return;
        }
        let offset = self.skips.get(block).map_or(0, |&skip| u64::from_le_bytes(skip) as u32);
        let mut bytes = &self.blocks[offset as usize..];
        self.doc = read_varint(&mut bytes) as DocId;
        debug_assert!(self.skips.get(block).is_none_or(|skip| first_doc(skip) == self.doc));
        let mut widths = u16::from_le_bytes([bytes[0], bytes[1]]);
        let mut bytes = &bytes[2..];
        let mut take = |count: usize| {
            let width = (widths % (1 << WIDTH_BITS)) as u8;
            widths >>= WIDTH_BITS;
            let packed = PackedArray(BitUnpacker::new(width), bytes);
            bytes = &bytes[(count * usize::from(width)).div_ceil(8)..];
            packed
        };
        self.gaps = take(len - 1);
        self.frequencies = take(len);
        self.positions = take(0);
        self.block = block;
        self.block_len = len as u32;
        self.at = 0;
        self.counted = (0, 0);
    }

    #[inline]
    fn advance(&mut self) {
        debug_assert_ne!(self.doc, END);
        if self.at + 1 == self.block_len {
            return self.open(self.block + 1);
        }
        self.doc += self.gaps.get(self.at) + 1;
        self.at += 1;
    }

    /// Advances over the documents with IDs below `end`, calling `visit` for each. `visit` can use the cursor to read
    /// the term's frequency and positions.
    #[inline(always)]
    pub(crate) fn for_each_below(
        &mut self,
        end: DocId,
        mut visit: impl FnMut(DocId, &mut PostingCursor<'a>),
    ) {
        while self.doc < end {
            // Copy to locals, so that these stay in registers.
            let gaps = self.gaps;
            let last = self.block_len - 1;
            let mut doc = self.doc;
            let mut at = self.at;
            loop {
                visit(doc, self);
                if at == last {
                    break self.open(self.block + 1);
                }
                doc += gaps.get(at) + 1;
                at += 1;
                self.at = at;
                if doc >= end {
                    self.doc = doc;
                    return;
                }
            }
        }
    }

    /// Advances to the first document whose ID is at least `target`.
    #[inline]
    pub(crate) fn seek(&mut self, target: DocId) {
        let later = self.skips.get(self.block + 1..).unwrap_or_default();
        if later.first().is_some_and(|next| first_doc(next) <= target) {
            self.open(self.block + gallop(later, |skip| first_doc(skip) <= target));
        }
        self.for_each_below(target, |_, _| {});
    }

    #[inline]
    pub(crate) fn frequency(&self) -> u32 {
        debug_assert!(self.doc != END && self.at < self.block_len);
        self.frequencies.get(self.at) + 1
    }

    #[inline]
    pub(crate) fn positions(&mut self) -> impl ExactSizeIterator<Item = u32> + use<'a> {
        let (from, before) = self.counted;
        let start = (from..self.at).fold(before, |sum, at| sum + self.frequencies.get(at) + 1);
        self.counted = (self.at, start);
        let positions = self.positions;
        (start..start + self.frequency()).map(move |at| positions.get(at))
    }
}

/// Like `partition_point`, but faster if the point is near the start.
#[inline]
pub(crate) fn gallop<T>(items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    let mut end = 4;
    while items.get(end).is_some_and(&is_before) {
        end *= 4;
    }
    items[..end.min(items.len())].partition_point(is_before)
}
