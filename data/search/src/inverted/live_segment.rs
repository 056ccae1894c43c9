//! An immutable segment of the inverted index, paired with the set of its live (not removed) documents.

use super::list::PostingList;
use super::segment::Segment;
use crate::doc_set::DocSet;
use blocks::shared::CowArc;

/// A segment is rewritten when more than 1/8 of it belongs to removed documents.
const WASTE_DIVISOR: usize = 8;
/// The fixed overhead of a [`LiveSegment`], including allocation headers.
const PART_BYTES: usize = 176;

/// A segment and its live documents.
///
/// To estimate how much of the segment removed documents occupy, each document has a *weight*: the size in bytes of a
/// segment that holds only that document.
#[derive(Clone)]
pub(super) struct LiveSegment {
    pub segment: CowArc<Segment>,
    pub live: CowArc<DocSet>,
    /// The total weight of the segment's documents, including removed ones.
    pub weight: usize,
    pub live_weight: usize,
}

impl LiveSegment {
    /// Whether all of the segment's documents are live.
    pub(super) fn is_whole(&self) -> bool {
        self.live_weight == self.weight
    }

    /// Returns the text and posting list of the term at index `number`.
    #[inline]
    pub(super) fn entry(&self, number: usize) -> (&[u8], PostingList<'_>) {
        let (term, bytes) = self.segment.entry(number);
        (term.text, PostingList::new(bytes, (!self.is_whole()).then_some(&self.live)))
    }

    pub(super) fn entries_from<'a>(
        &'a self,
        text: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], PostingList<'a>)> + use<'a> {
        (self.segment.rank(text)..self.segment.len()).map(|number| self.entry(number))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        PART_BYTES + self.segment.memory_bytes() + self.live.memory_bytes()
    }

    /// Estimates the number of bytes that removed documents still occupy.
    pub(super) fn dead_bytes(&self) -> usize {
        let share = (self.weight - self.live_weight) as f64 / self.weight as f64;
        (self.segment.memory_bytes() as f64 * share) as usize
    }

    pub(super) fn is_wasteful(&self) -> bool {
        (self.weight - self.live_weight) * WASTE_DIVISOR > self.weight
    }
}
