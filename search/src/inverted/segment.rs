//! A sorted dictionary of terms with their posting lists. It never changes.

use super::list::{ListWriter, read_varint, write_varint};
use crate::slab::trim;
use crate::sorted::Keyed;
use std::hash::BuildHasher;

/// A word or a tag. A word has an entry for each language of its documents, because its stem depends on that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term<'a> {
    pub text: &'a [u8],
    pub language: u8,
}

/// What several words have in common.
#[derive(Hash)]
pub enum Form<'a> {
    Stem(&'a [u8]),
    Sound(&'a [u8]),
}

impl Form<'_> {
    pub fn key(&self) -> u64 {
        foldhash::quality::FixedState::default().hash_one(self)
    }
}

#[derive(Default)]
pub struct Segment {
    /// For each term: its length, its text, its language and its list.
    entries: Vec<u8>,
    offsets: Vec<u32>,
    /// The keys of forms, each with the number of a term. Sorted.
    pub(super) forms: Vec<Keyed>,
}

impl Segment {
    /// Returns the number of terms.
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.entries.capacity()
            + self.offsets.capacity() * size_of::<u32>()
            + self.forms.capacity() * size_of::<Keyed>()
    }

    #[inline]
    fn entry_at(&self, offset: u32) -> (Term<'_>, &[u8]) {
        let mut bytes = &self.entries[offset as usize..];
        let len = read_varint(&mut bytes);
        (Term { text: &bytes[..len], language: bytes[len] }, &bytes[len + 1..])
    }

    /// Returns a term, and the bytes from its list on.
    #[inline]
    pub(super) fn entry(&self, number: usize) -> (Term<'_>, &[u8]) {
        self.entry_at(self.offsets[number])
    }

    pub(super) fn entry_bytes(&self, number: usize) -> &[u8] {
        let end = self.offsets.get(number + 1).map_or(self.entries.len(), |&end| end as usize);
        &self.entries[self.offsets[number] as usize..end]
    }

    /// Returns the number of terms before a text.
    pub(super) fn rank(&self, text: &[u8]) -> usize {
        // Most terms differ in their first bytes, which a loop compares faster than `memcmp`.
        self.offsets.partition_point(|&offset| self.entry_at(offset).0.text.iter().lt(text))
    }

    pub(super) fn with_form(&self, key: u64) -> impl Iterator<Item = usize> {
        let from = &self.forms[self.forms.partition_point(|form| form.key < key)..];
        from.iter().take_while(move |form| form.key == key).map(|form| form.id as usize)
    }
}

/// Requires: the terms are added in their order.
#[derive(Default)]
pub struct SegmentWriter {
    pub(super) segment: Segment,
    pub list: ListWriter,
}

impl SegmentWriter {
    pub fn with_capacity(bytes: usize, terms: usize) -> SegmentWriter {
        let (entries, offsets) = (Vec::with_capacity(bytes), Vec::with_capacity(terms));
        SegmentWriter {
            segment: Segment { entries, offsets, forms: Vec::new() },
            list: ListWriter::default(),
        }
    }

    /// Adds an entry of another segment, or the start of a new one. Returns its number.
    pub(super) fn add_entry(&mut self, bytes: &[u8]) -> u32 {
        let Segment { entries, offsets, .. } = &mut self.segment;
        offsets.push(u32::try_from(entries.len()).expect("fields and merges have limits"));
        entries.extend_from_slice(bytes);
        offsets.len() as u32 - 1
    }

    /// Adds a term with the documents in `list`. Returns its number.
    pub fn add_term(&mut self, term: Term<'_>) -> u32 {
        let (number, entries) = (self.add_entry(&[]), &mut self.segment.entries);
        write_varint(entries, term.text.len());
        entries.extend_from_slice(term.text);
        entries.push(term.language);
        self.list.finish(entries);
        number
    }

    pub fn add_form(&mut self, key: u64, term: u32) {
        self.segment.forms.push(Keyed { key, id: term });
    }

    pub fn finish(self) -> Segment {
        let mut segment = self.segment;
        segment.forms.sort();
        segment.forms.dedup();
        trim(&mut segment.entries, 0);
        trim(&mut segment.offsets, 0);
        trim(&mut segment.forms, 0);
        segment
    }
}
