//! The inverted index of a TEXT or TAG field.
//!
//! The index consists of *segments*: immutable dictionaries of terms and their posting lists. Each new value starts as
//! its own segment, and segments of similar size are merged. Removing a document only takes it out of the segment's set
//! of *live* documents.
//!
//! **Invariant:** a document is live in at most one segment.

mod list;
mod segment;
mod live_segment;
mod merge;

pub(crate) use list::{PostingCursor, PostingList, gallop};
pub(crate) use merge::{MergeOutput, SegmentMerge};
pub(crate) use segment::{Segment, SegmentWriter, Term, WordForm, leading_bytes};

use crate::doc_set::{DocSet, DocSetBuilder};
use crate::postings::DocId;
use blocks::shared::CowArc;
use live_segment::LiveSegment;

/// A segment is merged with all smaller segments when the combined size reaches this percentage of its size. Small
/// segments use a higher threshold, so they are merged less eagerly: merging them dominates the cost of writes, whereas
/// the cost of searches depends mostly on the large segments.
const GROWTH_PERCENT: usize = 150;
const SMALL_GROWTH_PERCENT: usize = 400;
const SMALL_BYTES: usize = 32 << 10;
/// Limits on the total size and number of a merge's inputs, which bound its memory usage.
const MERGE_BYTES: usize = 64 << 20;
const MERGE_PARTS: usize = 64;
/// The approximate number of dictionary entries that [`count_terms`] samples.
const SAMPLE_LEN: usize = 4096;

#[derive(Clone, Default)]
pub(crate) struct InvertedIndex {
    /// The segments, sorted by ascending size.
    parts: Vec<LiveSegment>,
}

impl InvertedIndex {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.parts.iter().map(LiveSegment::memory_bytes).sum()
    }

    /// Estimates the number of bytes that removed documents still occupy.
    pub(crate) fn dead_bytes(&self) -> usize {
        self.parts.iter().map(LiveSegment::dead_bytes).sum()
    }

    /// Returns the part of [`InvertedIndex::dead_bytes`] in segments that are due to be compacted.
    pub(crate) fn wasted_bytes(&self) -> usize {
        self.parts.iter().filter(|part| part.is_wasteful()).map(LiveSegment::dead_bytes).sum()
    }

    /// Returns a term's posting lists from all segments.
    pub(crate) fn lists<'a>(&'a self, text: &[u8]) -> impl Iterator<Item = PostingList<'a>> {
        let of =
            move |part: &'a LiveSegment| part.entries_from(text).take_while(move |(own, _)| *own == text);
        self.parts.iter().flat_map(of).map(|(_, list)| list)
    }

    /// Returns the terms that start with `prefix`. A term appears once per posting list.
    pub(crate) fn with_prefix<'a>(
        &'a self,
        prefix: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], PostingList<'a>)> {
        let of = move |part: &'a LiveSegment| {
            part.entries_from(prefix).take_while(move |(own, _)| own.starts_with(prefix))
        };
        self.parts.iter().flat_map(of)
    }

    /// Returns the posting lists of all words whose stem or phonetic code hashes to `key`.
    pub(crate) fn with_form(&self, key: u64) -> impl Iterator<Item = PostingList<'_>> {
        self.parts.iter().flat_map(move |part| part.segment.with_form(key).map(|number| part.entry(number).1))
    }

    fn add_part(&mut self, segment: Segment, live: DocSet, weight: usize, live_weight: usize) {
        debug_assert!(live_weight <= weight);
        let at = self.parts.partition_point(|part| part.segment.memory_bytes() < segment.memory_bytes());
        if live_weight > 0 {
            let segment = CowArc::new(segment);
            let live = CowArc::new(live);
            self.parts.insert(at, LiveSegment { segment, live, weight, live_weight });
        }
    }

    fn remove_part(&mut self, at: usize) -> LiveSegment {
        let part = self.parts.remove(at);
        part.segment.retire(part.memory_bytes());
        part
    }

    /// Adds a segment that contains only `doc`.
    pub(crate) fn insert(&mut self, doc: DocId, segment: Segment) {
        debug_assert!(!self.parts.iter().any(|part| part.live.contains(doc)));
        let weight = segment.memory_bytes();
        self.add_part(segment, DocSet::List(vec![doc]), weight, weight);
    }

    /// Marks a document as removed. `weight` is the size of the segment that it was inserted with.
    pub(crate) fn remove(&mut self, doc: DocId, weight: usize) {
        let Some(at) = self.parts.iter().rposition(|part| part.live.contains(doc)) else { return };
        let part = &mut self.parts[at];
        part.live.edit(DocSet::memory_bytes).set(doc, false);
        part.live_weight -= weight;
        if part.live_weight == 0 {
            debug_assert_eq!(part.live.len(), 0);
            self.remove_part(at);
        }
    }

    /// Returns the next merge to run, if any. It either joins several segments, or rewrites one that has too many
    /// removed documents. Segments in use by the `running` merges are skipped.
    ///
    /// The total input size is limited to `max_bytes`, and also to `join_bytes` if there are several inputs.
    pub(crate) fn next_merge<'m>(
        &self,
        max_bytes: usize,
        join_bytes: usize,
        running: impl Iterator<Item = &'m SegmentMerge> + Clone,
    ) -> Option<SegmentMerge> {
        let is_input = |part: &LiveSegment| {
            running.clone().flat_map(|merge| &merge.inputs).any(|input| input.segment.is(&part.segment))
        };
        let small = self.parts.iter().take_while(|part| part.segment.memory_bytes() <= max_bytes);
        let mut free = small.filter(|part| !is_input(part));
        let mut sum = 0;
        let mut count = 0;
        for (at, part) in free.clone().take(MERGE_PARTS).enumerate() {
            let bytes = part.segment.memory_bytes();
            sum += bytes;
            let percent = if bytes < SMALL_BYTES { SMALL_GROWTH_PERCENT } else { GROWTH_PERCENT };
            if (bytes * percent / 100..=max_bytes.min(join_bytes).min(MERGE_BYTES)).contains(&sum) {
                count = at + 1;
            }
        }
        if count > 0 {
            return Some(SegmentMerge::new(free.take(count).cloned().collect()));
        }
        free.find(|part| part.is_wasteful()).map(|part| SegmentMerge::new(vec![part.clone()]))
    }

    /// Replaces a merge's inputs with its output, preserving removals made during the merge. `end` is an exclusive
    /// upper bound on document IDs.
    pub(crate) fn install(&mut self, merged: MergeOutput, end: usize) {
        let mut live = DocSetBuilder::new(end);
        let mut weight = 0;
        let mut live_weight = 0;
        let mut count = 0;
        for input in &merged.inputs {
            weight += input.live_weight;
            if let Some(at) = self.parts.iter().position(|part| part.segment.is(&input.segment)) {
                let part = self.remove_part(at);
                live.add_set(&part.live);
                count += part.live.len();
                live_weight += part.live_weight;
            }
        }
        let live = live.finish().compact();
        debug_assert_eq!(live.len(), count, "a document is live in one segment");
        self.add_part(merged.segment, live, weight, live_weight);
    }
}

/// Counts the distinct terms that occur in live documents. The result is an estimate if the segments have more than
/// [`SAMPLE_LEN`] entries in total.
pub(crate) fn count_terms<'a>(fields: impl Iterator<Item = &'a InvertedIndex>) -> usize {
    let mut parts: Vec<&LiveSegment> = fields.flat_map(|field| &field.parts).collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.segment.len()));
    let step = parts.iter().map(|part| part.segment.len()).sum::<usize>().div_ceil(SAMPLE_LEN).max(1);
    let is_used = |list: PostingList<'_>| list.docs().next().is_some();
    let mut count = 0;
    for (at, part) in parts.iter().enumerate() {
        for number in (0..part.segment.len()).step_by(step) {
            let (text, list) = part.entry(number);
            let has = |other: &&LiveSegment| {
                other.entries_from(text).next().is_some_and(|(own, list)| own == text && is_used(list))
            };
            if is_used(list) && !parts[..at].iter().any(has) {
                count += step.min(part.segment.len() - number);
            }
        }
    }
    count
}
