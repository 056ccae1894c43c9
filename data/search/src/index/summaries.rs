//! Per-document statistics for a TEXT or TAG field.

use crate::postings::DocId;
use blocks::slab::Slab;

/// The gap in word positions between consecutive strings of a JSON array, as in Redis.
pub(super) const GAP: u32 = 100;
const _: () = assert!(crate::limits::WORDS * GAP < 1 << 31, "a position in a posting list has 31 bits");
/// The number of leading bytes that the index stores of a string that is not SORTABLE. They let SORTBY rule out most
/// matches without reading the full strings from the keyspace.
pub(super) const START_BYTES: usize = 7;

/// A string's hash and first bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct TextFingerprint {
    /// Used to detect updates that leave the value unchanged.
    pub hash: u64,
    start: [u8; START_BYTES],
    start_len: u8,
}

impl TextFingerprint {
    pub(super) fn new(hash: u64, text: &[u8]) -> TextFingerprint {
        let mut start = [0; START_BYTES];
        let len = text.len().min(START_BYTES);
        start[..len].copy_from_slice(&text[..len]);
        TextFingerprint { hash, start, start_len: len as u8 }
    }

    pub(super) fn start(&self) -> &[u8] {
        &self.start[..self.start_len.into()]
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct TextSummary {
    pub head: TextFingerprint,
    pub words: u32,
    pub distinct_terms: u32,
    pub segment_bytes: u32,
    pub max_frequency: u32,
    pub gaps: u32,
}

impl TextSummary {
    /// Returns the position after the last word.
    pub(super) fn end(&self) -> u32 {
        self.words + self.gaps * GAP
    }
}

#[derive(Clone, Default)]
pub(super) struct TextSummaries {
    /// Compact storage for the common case: the field holds a single string, and all counts fit in 16 bits.
    small: Slab<(TextFingerprint, [u16; 4])>,
    large: Slab<TextSummary>,
}

impl TextSummaries {
    pub(super) fn memory_bytes(&self) -> usize {
        self.small.memory_bytes() + self.large.memory_bytes()
    }

    pub(super) fn head(&self, doc: DocId) -> Option<&TextFingerprint> {
        self.small.get(doc).map(|(head, _)| head).or_else(|| Some(&self.large.get(doc)?.head))
    }

    pub(super) fn get(&self, doc: DocId) -> Option<TextSummary> {
        let Some(&(head, counts)) = self.small.get(doc) else { return self.large.get(doc).copied() };
        let [words, distinct_terms, segment_bytes, max_frequency] = counts.map(u32::from);
        Some(TextSummary { head, words, distinct_terms, segment_bytes, max_frequency, gaps: 0 })
    }

    pub(super) fn put(&mut self, doc: DocId, summary: TextSummary) {
        let counts = [summary.words, summary.distinct_terms, summary.segment_bytes, summary.max_frequency];
        let is_small = summary.gaps == 0 && counts.iter().all(|&count| u16::try_from(count).is_ok());
        self.small.set(doc, is_small.then(|| (summary.head, counts.map(|count| count as u16))));
        self.large.set(doc, (!is_small).then_some(summary));
    }

    pub(super) fn remove(&mut self, doc: DocId) {
        self.small.remove(doc);
        self.large.remove(doc);
    }
}
