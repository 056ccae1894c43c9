//! Runs a request on an index.

use super::batch::SearchContext;
use super::matches::{CandidateDocs, DocMatch, RunningSearch};
use super::plan::PlanOp;
use super::summaries::START_BYTES;
use super::top::TopN;
use super::{Index, VisibilityFilter};
use crate::deadline::TimeoutChecker;
use crate::definition::FieldKind;
use crate::doc_set::DocSet;
use crate::document::{Document, RawFieldValue};
use crate::error::Error;
use crate::hits::{Hit, HitOrder, RankKey, SearchHits, SortValue};
use crate::postings::DocId;
use crate::request::{SearchRequest, SortKey};
use crate::scoring::Scorer;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::{ControlFlow, RangeInclusive};

/// The cost of ranking one match, relative to stepping over one document in a sorted list.
const RANK_COST: usize = 4;
/// The cost of reading a key, in the work units passed to `TimeoutChecker::spend`.
const READ_WORK: usize = 64;
/// Copying this many bytes counts as one work unit, so that the memory limit is checked often enough.
const BYTES_PER_WORK: usize = 256;

/// Reads a document from the keyspace by its key. SORTBY uses it for strings that are not SORTABLE, because the index
/// stores only their prefixes.
pub type DocumentReader<'a> = &'a dyn Fn(&[u8]) -> Option<Document>;

impl Index {
    /// Returns the hits that [`SearchRequest::page`] needs: the top hits up to the end of the page, or all KNN results.
    ///
    /// Documents rejected by `is_visible` are neither returned nor counted. `is_timed_out` is polled periodically, and
    /// the search is aborted if it returns true.
    pub fn search(
        &self,
        request: &SearchRequest,
        is_visible: VisibilityFilter<'_>,
        stored: DocumentReader<'_>,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<SearchHits, Error> {
        let cx = SearchContext { index: self, deadline: &TimeoutChecker::new(is_timed_out) };
        let mut search = RunningSearch::for_page(cx, request, is_visible)?;
        let mut hits = search.run(stored)?;
        if request.explains_score {
            hits.hits.iter_mut().try_for_each(|hit| search.explain_score(hit))?;
        }
        Ok(hits)
    }

    /// Visits all matches, or the K nearest for a KNN query. Without `wants_scores`, all scores are 0.
    pub(crate) fn for_each_match(
        &self,
        request: &SearchRequest,
        wants_scores: bool,
        is_visible: VisibilityFilter<'_>,
        is_timed_out: &dyn Fn() -> bool,
        visit: &mut dyn FnMut(&DocMatch<'_>) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let cx = SearchContext { index: self, deadline: &TimeoutChecker::new(is_timed_out) };
        let mut search = RunningSearch::new(cx, request, wants_scores, is_visible)?;
        // `Err(None)` means that the visitor stopped early.
        let mut visit = |found: DocMatch<'_>| {
            cx.deadline.spend(1)?;
            visit(&found)?.continue_value().ok_or(None)
        };
        let result = if let Some(knn) = &request.query.knn {
            let docs = search.nearest(knn)?;
            let (nearest, _) = search.top(&docs, docs.len(), HitOrder::Distance)?;
            nearest.into_iter().try_for_each(visit)
        } else {
            let docs = search.candidates(usize::MAX)?.docs;
            search.visit(&docs, |found| if search.can_see(found.doc) { visit(found) } else { Ok(()) })
        };
        result.err().flatten().map_or(Ok(()), Err)
    }
}

impl<'a> RunningSearch<'a> {
    pub(super) fn for_page(
        cx: SearchContext<'a>,
        request: &'a SearchRequest,
        is_visible: VisibilityFilter<'a>,
    ) -> Result<RunningSearch<'a>, Error> {
        if let Some(SortKey::Field(field)) = request.sort_key {
            cx.index.column(field)?;
        }
        let wants_scores =
            request.page_end() > 0 && (request.order == HitOrder::Score || request.with_scores);
        RunningSearch::new(cx, request, wants_scores, is_visible)
    }

    pub(super) fn run(&mut self, stored: DocumentReader<'_>) -> Result<SearchHits, Error> {
        let Some(knn) = &self.request.query.knn else { return self.best(stored) };
        let docs = self.nearest(knn)?;
        Ok(SearchHits { total: docs.len() as u64, ..self.first(&docs, docs.len(), stored)? })
    }

    fn best(&mut self, stored: DocumentReader<'_>) -> Result<SearchHits, Error> {
        let index = self.cx.index;
        let len = self.request.page_end();
        let sort_range = self.sort_field().and_then(|field| {
            self.plan.required_ranges().iter().find_map(|ranges| ranges.hull_in(&index.columns[field]))
        });
        let known_total = match &self.plan.step {
            _ if self.is_visible.is_some() => None,
            PlanOp::All => Some(index.len()),
            PlanOp::Ranges(ranges) => ranges.count(),
            _ => None,
        };
        let mut matches = self.candidates(if known_total.is_some() { 0 } else { usize::MAX })?;
        if self.is_visible.is_some() {
            matches.docs = Cow::Owned(self.confirm(&matches)?.into_owned());
            self.is_visible = None;
        }
        let total = known_total.unwrap_or_else(|| matches.docs.len());
        let docs = match self.first_in_order(&matches, total, sort_range) {
            Some(first) => Cow::Owned(first),
            None => self.confirm(&matches)?,
        };
        Ok(SearchHits { total: total as u64, ..self.first(&docs, len, stored)? })
    }

    fn sort_field(&self) -> Option<usize> {
        if let Some(SortKey::Field(field)) = self.request.sort_key { Some(field) } else { None }
    }

    /// Tries to read the top matches from a presorted list. Returns `None` if no list has the requested order, or if
    /// ranking all matches would be cheaper.
    fn first_in_order(
        &self,
        matches: &CandidateDocs<'_>,
        total: usize,
        sort_range: Option<RangeInclusive<f64>>,
    ) -> Option<DocSet> {
        let index = self.cx.index;
        let request = self.request;
        let len = self.request.page_end();
        let first_of = |sorted: &mut dyn Iterator<Item = DocId>| {
            let early = sorted.take(total * RANK_COST).filter(|&doc| matches.contains(doc));
            Some(DocSet::from_iter(early.take(len))).filter(|first| first.len() == len)
        };
        if len == 0 {
            return Some(DocSet::default());
        }
        if total <= len || self.is_scored && request.scorer == Scorer::Bm25Norm {
            return None;
        }
        if let Some(field) = self.sort_field() {
            let mut sorted = index.columns[field].sorted(sort_range);
            return if request.order == HitOrder::Descending {
                first_of(&mut sorted.rev())
            } else {
                first_of(&mut sorted)
            };
        }
        // `by_length` lists the documents by word count, then in insertion order. That is the requested order in two
        // cases:
        // - Scoring was skipped because no document has text, so all lengths and scores are equal.
        // - The query is `*` and all documents have the same SCORE, so BM25STD ranks shorter documents higher.
        let prefers_short = !self.is_scored
            || matches!((&self.plan.step, &request.scorer), (PlanOp::All, Scorer::Bm25Std))
                && index.records.scores.is_empty()
                && index.definition.score > 0.0;
        (prefers_short && self.neighbors.is_empty()).then(|| first_of(&mut index.records.by_length.iter()))?
    }

    /// Returns the top `len` matches in the given order, and the highest score of any match.
    fn top(&self, docs: &DocSet, len: usize, order: HitOrder) -> Result<(Vec<DocMatch<'_>>, f64), Error> {
        let mut top = TopN::new(len, |a: &DocMatch<'_>, b: &DocMatch<'_>| {
            // Compare scores first, which decides most comparisons without a document lookup.
            let by_score =
                if order == HitOrder::Score { b.score().total_cmp(&a.score()) } else { Ordering::Equal };
            by_score.then_with(|| order.compare(&a.rank(), &b.rank()))
        });
        let mut min_score = 0.0;
        let mut max_score = 0.0;
        self.visit(docs, |found| {
            if found.score() >= min_score {
                top.offer(found);
                max_score = found.score().max(max_score);
                min_score = top.cutoff().filter(|_| order == HitOrder::Score).map_or(0.0, DocMatch::score);
            }
            Ok::<_, Error>(())
        })?;
        Ok((top.into_sorted(), max_score))
    }

    /// Ranks `docs` and returns the top `len` as hits.
    fn first(&self, docs: &DocSet, len: usize, stored: DocumentReader<'_>) -> Result<SearchHits, Error> {
        let (top, max_score) = self.top(docs, len, self.request.order)?;
        let has_starts = |&field: &usize| {
            let field = &self.cx.index.definition.fields[field];
            matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { .. }) && !field.is_sortable
        };
        let hits = match self.sort_field().filter(has_starts) {
            Some(field) => self.by_stored_text(docs, &top, field, stored)?,
            None => top
                .iter()
                .map(|found| self.cx.deadline.spend(1).map(|()| found.hit()))
                .collect::<Result<_, _>>()?,
        };
        let max_score = if self.request.scorer == Scorer::Bm25Norm { max_score } else { 0.0 };
        Ok(SearchHits { hits, max_score, ..SearchHits::default() })
    }

    /// Sorts by a string field for which the index stores only prefixes. `first` holds the top matches by prefix. Their
    /// strings are read from the keyspace, as are those of all matches that tie with the last of them.
    fn by_stored_text(
        &self,
        docs: &DocSet,
        first: &[DocMatch<'_>],
        field: usize,
        stored: DocumentReader<'_>,
    ) -> Result<Vec<Hit>, Error> {
        let (Some(last), order) = (first.last().map(DocMatch::rank), self.request.order) else {
            return Ok(Vec::new());
        };
        let read = |key: &[u8]| {
            let values = stored(key)?.into_values(&self.cx.index.definition).ok()?;
            let RawFieldValue::Strings(strings) = values.get(field)? else { return None };
            strings.first().map(|text| text.to_vec())
        };
        let mut top = TopN::new(first.len(), |a: &Hit, b: &Hit| order.compare(&a.rank(), &b.rank()));
        self.visit(docs, |found| {
            let rank = found.rank();
            let is_cut = matches!(rank.sort_value, SortValue::Text(start) if start.len() == START_BYTES);
            if order.compare(&rank, &last).is_le() || is_cut && rank.sort_value == last.sort_value {
                let mut hit = found.hit();
                if is_cut && let Some(text) = read(rank.key) {
                    self.cx.deadline.spend(text.len() / BYTES_PER_WORK)?;
                    hit.sort_value = SortValue::Text(text);
                }
                top.offer(hit);
                self.cx.deadline.spend(READ_WORK)?;
            }
            Ok::<_, Error>(())
        })?;
        // After a timeout, `stored` may have skipped keys, leaving their hits sorted only by prefix. Force a deadline
        // check, so that the search fails instead of returning them in the wrong order.
        self.cx.deadline.spend(usize::MAX).map(|()| top.into_sorted())
    }
}

impl<'a> DocMatch<'a> {
    fn rank(&self) -> RankKey<'a> {
        let sort_value = match self.search.request.sort_key {
            Some(SortKey::Field(field)) => self.search.cx.index.sort_value(self.doc, field),
            Some(SortKey::Distance(place)) => {
                self.distance(place).map_or(SortValue::Missing, SortValue::Number)
            }
            None => SortValue::Missing,
        };
        let record = &self.search.cx.index.records.slab[self.doc];
        RankKey {
            sort_value,
            score: self.score(),
            distance: self.distance(0),
            sequence: record.sequence,
            key: &record.key,
        }
    }

    fn hit(&self) -> Hit {
        let rank = self.rank();
        Hit {
            key: rank.key.to_vec(),
            sequence: rank.sequence,
            score: rank.score,
            sort_value: rank.sort_value.map(|text| text.to_vec()),
            distances: self.distances(),
            ..Hit::default()
        }
    }
}
