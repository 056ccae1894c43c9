//! Query terms with their posting lists, and phrase matching.

use super::batch::{DocBatch, SearchContext};
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::inverted::PostingList;

/// The cost of a seek in a posting list, relative to reading one entry.
const SEEK_COST: usize = 32;

#[derive(Clone, Copy)]
pub(super) struct FieldPostings<'a> {
    pub list: PostingList<'a>,
    /// The field's index among the schema's TEXT fields. `None` for a tag.
    pub field: Option<u8>,
    pub weight: f64,
    /// Whether the query searches this field. Only queried fields decide whether a document matches, but scoring uses
    /// the term frequencies in all fields.
    pub is_queried: bool,
}

/// A query term that is scored as a unit: one word or tag, or all words with the same stem or phonetic code.
pub(super) struct QueryTerm<'a> {
    /// The term's posting lists, sorted by field.
    pub lists: Vec<FieldPostings<'a>>,
    /// Whether each document appears in at most one of the lists, not counting removed entries.
    pub is_disjoint: bool,
    /// The number of documents in the index that contain the term. Set by [`QueryTerm::find`] when scoring.
    pub doc_count: usize,
}

fn union_of<'a>(
    lists: impl Iterator<Item = &'a FieldPostings<'a>>,
    cx: SearchContext<'_>,
) -> Result<DocSet, Error> {
    let mut union = cx.union();
    for FieldPostings { list, .. } in lists {
        cx.deadline.spend(list.work())?;
        list.add_to(&mut union);
    }
    Ok(union.finish())
}

impl<'a> QueryTerm<'a> {
    /// Creates a term from the posting lists of a single word or tag.
    pub(super) fn new(lists: Vec<FieldPostings<'a>>) -> QueryTerm<'a> {
        QueryTerm { is_disjoint: lists.iter().all(|list| list.field == lists[0].field), lists, doc_count: 0 }
    }

    pub(super) fn queried(&self) -> impl Iterator<Item = &FieldPostings<'a>> {
        self.lists.iter().filter(|list| list.is_queried)
    }

    pub(super) fn is_restricted(&self) -> bool {
        self.lists.iter().any(|list| !list.is_queried)
    }

    pub(super) fn find(
        &mut self,
        within: &DocSet,
        is_scored: bool,
        cx: SearchContext<'_>,
    ) -> Result<DocSet, Error> {
        if is_scored {
            if self.is_disjoint && self.lists.iter().all(|own| own.list.is_whole()) {
                self.doc_count = self.lists.iter().map(|own| own.list.len).sum();
            } else {
                let docs = union_of(self.lists.iter(), cx)?;
                self.doc_count = docs.len();
                if !self.is_restricted() {
                    return Ok(docs.intersection(within));
                }
            }
        }
        let work = || self.queried().map(|own| own.list.work()).sum();
        if !matches!(within, DocSet::List(few) if few.len() * SEEK_COST < work()) {
            return Ok(union_of(self.queried(), cx)?.intersection(within));
        }
        let mut found = cx.union();
        cx.for_each_batch(within, self.lists.len(), |batch| {
            self.queried().try_for_each(|own| batch.join(&own.list, |place, _| found.add(batch.docs[place])))
        })?;
        Ok(found.finish())
    }
}

/// Visits the batch index of each document that has `words` consecutively in one field.
pub(super) fn find_phrase(
    words: &[&QueryTerm<'_>],
    batch: &DocBatch<'_>,
    mut visit: impl FnMut(usize),
) -> Result<(), Error> {
    let Some(first) = words.first() else { return Ok(()) };
    for lists in first.lists.chunk_by(|a, b| a.field == b.field).filter(|lists| lists[0].is_queried) {
        // For each document: the number of words matched so far, and the range of `starts` that holds the word
        // positions at which the phrase may begin.
        let mut rows = vec![(0, 0..0); batch.docs.len()];
        let mut starts = Vec::new();
        for own in lists {
            batch.join(&own.list, |place, cursor| {
                let from = starts.len();
                starts.extend(cursor.positions());
                rows[place] = (1, from..starts.len());
            })?;
        }
        for (word, offset) in words.iter().zip(0..).skip(1) {
            if !rows.iter().any(|(len, _)| *len == offset) {
                break;
            }
            for own in word.lists.iter().filter(|own| own.field == lists[0].field) {
                batch.deadline.spend(starts.len())?;
                batch.join(&own.list, |place, cursor| {
                    let (len, range) = &mut rows[place];
                    if *len == offset {
                        let kept = keep_continued(&mut starts[range.clone()], offset, cursor.positions());
                        range.end = range.start + kept;
                        *len += u32::from(kept > 0);
                    }
                })?;
            }
        }
        (0..rows.len()).filter(|&place| rows[place].0 as usize == words.len()).for_each(&mut visit);
    }
    Ok(())
}

/// Moves the candidate phrase starts for which `start + offset` is in `positions` to the front of `starts`. Returns how
/// many there are.
#[inline]
fn keep_continued(starts: &mut [u32], offset: u32, positions: impl Iterator<Item = u32>) -> usize {
    let mut at = 0;
    let mut kept = 0;
    for position in positions {
        while starts.get(at).is_some_and(|start| start + offset < position) {
            at += 1;
        }
        let Some(&start) = starts.get(at) else { break };
        if start + offset == position {
            starts[kept] = start;
            kept += 1;
        }
    }
    kept
}
