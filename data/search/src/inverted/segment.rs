//! Segments: immutable, sorted dictionaries of terms and their posting lists.

use super::list::{PostingListWriter, gallop, read_varint, write_varint};
use blocks::sorted::{KeyedId, trim};
use std::hash::BuildHasher;

/// The number of terms per entry in a segment's `guides`.
const GUIDE_STEP: usize = 8;

/// Returns the first eight bytes as a zero-padded big-endian integer. If the results for two texts differ, they compare
/// the same way as the texts.
pub(crate) fn leading_bytes(text: &[u8]) -> u64 {
    text.iter().take(8).enumerate().fold(0, |all, (at, &byte)| all | u64::from(byte) << (56 - 8 * at))
}

/// A word or a tag. A word has a separate entry per document language, because its stem depends on the language.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term<'a> {
    pub text: &'a [u8],
    pub language: u8,
}

/// A stem or phonetic code, which several words may share.
#[derive(Hash)]
pub(crate) enum WordForm<'a> {
    Stem(&'a [u8]),
    Sound(&'a [u8]),
}

impl WordForm<'_> {
    pub(crate) fn key(&self) -> u64 {
        foldhash::quality::FixedState::default().hash_one(self)
    }
}

#[derive(Default)]
pub(crate) struct Segment {
    /// For each term: the varint `2 * text.len() + has_language`, the language byte unless it is 0, the text, and the
    /// posting list.
    entries: Vec<u8>,
    offsets: Vec<u32>,
    /// A sparse index: the [`leading_bytes`] of every `GUIDE_STEP`th term. It narrows a lookup to a few entries, which
    /// matters because entries are far apart in memory.
    guides: Box<[u64]>,
    /// Sorted pairs of a [`WordForm`] hash and a term's index in this segment.
    pub(super) forms: Vec<KeyedId>,
}

impl Segment {
    /// Returns the number of terms.
    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.entries.capacity()
            + size_of_val(&*self.guides)
            + self.offsets.capacity() * size_of::<u32>()
            + self.forms.capacity() * size_of::<KeyedId>()
    }

    #[inline]
    fn entry_at(&self, offset: u32) -> (Term<'_>, &[u8]) {
        let mut bytes = &self.entries[offset as usize..];
        let head = read_varint(&mut bytes);
        let (language, bytes) = bytes.split_at(head % 2);
        let (text, list) = bytes.split_at(head / 2);
        (Term { text, language: language.first().copied().unwrap_or(0) }, list)
    }

    /// Returns a term, and a slice that starts at its posting list.
    #[inline]
    pub(super) fn entry(&self, number: usize) -> (Term<'_>, &[u8]) {
        self.entry_at(self.offsets[number])
    }

    pub(super) fn entry_bytes(&self, number: usize) -> &[u8] {
        let end = self.offsets.get(number + 1).map_or(self.entries.len(), |&end| end as usize);
        &self.entries[self.offsets[number] as usize..end]
    }

    /// Returns the number of terms that sort before `text`.
    pub(super) fn rank(&self, text: &[u8]) -> usize {
        let key = leading_bytes(text);
        let first = self.guides.partition_point(|&guide| guide < key);
        let steps = 1 + gallop(&self.guides[first..], |&guide| guide == key);
        let near = &self.offsets[first * GUIDE_STEP..self.len().min((first + steps) * GUIDE_STEP)];
        // Compare byte by byte: most terms differ early, so a loop is faster than calling `memcmp`.
        let is_before = |&offset: &u32| self.entry_at(offset).0.text.iter().lt(text);
        // Touch the entries first, so that their cache misses overlap. The binary search would incur them one at a
        // time.
        std::hint::black_box(
            near.iter().take(GUIDE_STEP).fold(0, |all, &offset| all | self.entries[offset as usize]),
        );
        first * GUIDE_STEP + near.partition_point(is_before)
    }

    pub(super) fn with_form(&self, key: u64) -> impl Iterator<Item = usize> {
        let from = &self.forms[self.forms.partition_point(|form| form.key < key)..];
        from.iter().take_while(move |form| form.key == key).map(|form| form.id as usize)
    }
}

/// Builds a segment. Terms must be added in sorted order.
#[derive(Default)]
pub(crate) struct SegmentWriter {
    segment: Segment,
    pub list: PostingListWriter,
}

impl SegmentWriter {
    pub(crate) fn with_capacity(bytes: usize, terms: usize) -> SegmentWriter {
        let entries = Vec::with_capacity(bytes);
        let offsets = Vec::with_capacity(terms);
        SegmentWriter {
            segment: Segment { entries, offsets, ..Segment::default() },
            list: PostingListWriter::default(),
        }
    }

    /// Appends an encoded entry from another segment, or starts a new entry if `bytes` is empty. Returns the entry's
    /// index.
    pub(super) fn add_entry(&mut self, bytes: &[u8]) -> u32 {
        let Segment { entries, offsets, .. } = &mut self.segment;
        offsets.push(u32::try_from(entries.len()).expect("fields and merges have limits"));
        entries.extend_from_slice(bytes);
        offsets.len() as u32 - 1
    }

    /// Adds a term, with `self.list` as its posting list. Returns the term's index in the segment.
    pub(crate) fn add_term(&mut self, term: Term<'_>) -> u32 {
        let number = self.add_entry(&[]);
        let entries = &mut self.segment.entries;
        write_varint(entries, 2 * term.text.len() + usize::from(term.language > 0));
        entries.extend((term.language > 0).then_some(term.language));
        entries.extend_from_slice(term.text);
        self.list.finish(entries);
        number
    }

    pub(crate) fn add_form(&mut self, key: u64, term: u32) {
        debug_assert!((term as usize) < self.segment.len());
        self.segment.forms.push(KeyedId { key, id: term });
    }

    pub(crate) fn finish(self) -> Segment {
        let mut segment = self.segment;
        debug_assert!(self.list.is_empty(), "each list belongs to a term");
        debug_assert!((0..segment.len()).map(|number| segment.entry(number).0).is_sorted_by(|a, b| a < b));
        segment.guides = segment
            .offsets
            .as_chunks::<GUIDE_STEP>()
            .0
            .iter()
            .map(|step| leading_bytes(segment.entry_at(step[GUIDE_STEP - 1]).0.text))
            .collect();
        segment.forms.sort();
        segment.forms.dedup();
        trim(&mut segment.entries, 0);
        trim(&mut segment.offsets, 0);
        trim(&mut segment.forms, 0);
        segment
    }
}
