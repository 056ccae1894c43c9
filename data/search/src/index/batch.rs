//! Batches of matching documents. Each posting list is read once per batch.

use super::Index;
use crate::deadline::TimeoutChecker;
use crate::doc_set::{DocSet, DocSetBuilder};
use crate::error::Error;
use crate::inverted::{PostingCursor, PostingList, gallop};
use crate::postings::DocId;
use std::cell::OnceCell;

/// The default and maximum number of documents in a batch.
const BATCH_LEN: usize = 4096;
const MAX_BATCH_LEN: usize = 60_000;
/// A batch uses a lookup table only if its ID range spans at most this many IDs per document.
const TABLE_FACTOR: usize = 2048;
/// If a posting list has more than this many entries per batch document, seek in it instead of scanning it.
const SKIP_FACTOR: usize = 32;
/// The number of documents tested between deadline checks.
const FILTER_STEP: usize = 256;

pub(super) struct DocBatch<'a> {
    /// Sorted and not empty. Callbacks identify a document by its index in this slice.
    pub docs: &'a [DocId],
    /// The estimated number of matches in the whole index, extrapolated from the fraction of IDs that match within this
    /// batch's ID range.
    density: usize,
    /// Maps IDs to indexes in `docs`. Each entry covers 32 IDs, starting at the first document, and holds a membership
    /// bitmask and the index just past its last member.
    table: OnceCell<Vec<(u32, u32)>>,
    pub deadline: &'a TimeoutChecker<'a>,
}

fn span(docs: &[DocId]) -> usize {
    (docs[docs.len() - 1] - docs[0]) as usize + 1
}

impl<'a> DocBatch<'a> {
    /// Creates a batch. `end` is an exclusive upper bound on the index's document IDs.
    fn new(docs: &'a [DocId], end: usize, deadline: &'a TimeoutChecker<'a>) -> DocBatch<'a> {
        debug_assert!(u16::try_from(docs.len()).is_ok(), "a place has 16 bits");
        debug_assert!(docs.is_sorted_by(|a, b| a < b));
        DocBatch { docs, density: docs.len() * end / span(docs), table: OnceCell::new(), deadline }
    }

    fn table(&self) -> &[(u32, u32)] {
        self.table.get_or_init(|| {
            let mut table = vec![(0, 0); span(self.docs).div_ceil(32)];
            for (offset, end) in self.docs.iter().map(|doc| doc - self.docs[0]).zip(1..) {
                let entry = &mut table[offset as usize / 32];
                *entry = (entry.0 | 1 << (offset % 32), end);
            }
            table
        })
    }

    /// Calls `visit` with the batch index of each document that is also in `list`.
    #[inline(always)]
    pub(super) fn join<'l>(
        &self,
        list: &PostingList<'l>,
        mut visit: impl FnMut(usize, &mut PostingCursor<'l>),
    ) -> Result<(), Error> {
        let docs = self.docs;
        let mut cursor = list.cursor();
        self.deadline.spend(list.len.min(docs.len()))?;
        if span(docs) <= docs.len() * TABLE_FACTOR && list.len <= self.density * SKIP_FACTOR {
            let table = self.table();
            let first = docs[0];
            cursor.seek(first);
            cursor.for_each_below(docs[docs.len() - 1] + 1, |doc, cursor| {
                let (bits, end) = table[(doc - first) as usize / 32];
                let from_doc = bits >> ((doc - first) % 32);
                if from_doc & 1 == 1 && list.is_live(doc) {
                    visit((end - from_doc.count_ones()) as usize, cursor);
                }
            });
            return Ok(());
        }
        let mut place = 0;
        while let Some(&doc) = docs.get(place) {
            cursor.seek(doc);
            if cursor.doc > doc {
                place += gallop(&docs[place..], |&other| other < cursor.doc);
                continue;
            }
            if list.is_live(doc) {
                visit(place, &mut cursor);
            }
            place += 1;
        }
        Ok(())
    }
}

/// The index and deadline with which a plan is evaluated.
#[derive(Clone, Copy)]
pub(super) struct SearchContext<'a> {
    pub index: &'a Index,
    pub deadline: &'a TimeoutChecker<'a>,
}

impl SearchContext<'_> {
    pub(super) fn union(&self) -> DocSetBuilder {
        DocSetBuilder::new(self.index.records.slab.end())
    }

    pub(super) fn filter(&self, docs: &DocSet, test: impl Fn(DocId) -> bool) -> Result<DocSet, Error> {
        let mut kept = self.union();
        docs.try_chunks(FILTER_STEP, |docs| {
            kept.extend(docs.iter().copied().filter(|&doc| test(doc)));
            self.deadline.spend(docs.len())
        })?;
        Ok(kept.finish())
    }

    /// Visits `docs` in batches. `lists` is the number of posting lists to read. Each batch costs one seek per list, so
    /// the batch size grows with `lists` to amortize the seeks.
    pub(super) fn for_each_batch<E>(
        &self,
        docs: &DocSet,
        lists: usize,
        mut visit: impl FnMut(&DocBatch<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let len = (lists * 16).clamp(BATCH_LEN, MAX_BATCH_LEN);
        let end = self.index.records.slab.end();
        docs.try_chunks(len, |docs| visit(&DocBatch::new(docs, end, self.deadline)))
    }
}
