//! A running search, and the documents that match it.

use super::batch::SearchContext;
use super::plan::{MatchDetail, PlanNode};
use super::planner::QueryPlanner;
use super::ranges::RangeFilter;
use super::scores::BatchScorer;
use super::{Index, VisibilityFilter};
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::limits;
use crate::postings::DocId;
use crate::query::{QueryNode, VectorClause, VectorRangeClause};
use crate::request::SearchRequest;
use crate::vector::{Neighbor, VectorStore};
use std::borrow::Cow;

pub(super) struct RunningSearch<'a> {
    pub cx: SearchContext<'a>,
    pub request: &'a SearchRequest,
    pub plan: PlanNode<'a>,
    /// Whether to compute scores. If false, all scores are 0.
    pub is_scored: bool,
    /// The neighbors found for each vector clause, sorted by document ID.
    pub neighbors: Vec<Vec<Neighbor>>,
    pub is_visible: VisibilityFilter<'a>,
}

/// Possible matches, and the range conditions that they must still satisfy.
pub(super) struct CandidateDocs<'a> {
    pub docs: Cow<'a, DocSet>,
    pub ranges: Vec<RangeFilter<'a>>,
}

impl CandidateDocs<'_> {
    pub(super) fn contains(&self, doc: DocId) -> bool {
        self.docs.contains(doc) && self.ranges.iter().all(|ranges| ranges.contains(doc))
    }
}

impl Index {
    pub(super) fn vectors(&self, to: &VectorClause) -> Result<&VectorStore, Error> {
        let vectors = self.column(to.field)?.vectors.as_deref();
        vectors.filter(|vectors| vectors.space() == to.space).ok_or(Error::Altered)
    }
}

fn within(range: &VectorRangeClause, cx: SearchContext<'_>) -> Result<Vec<Neighbor>, Error> {
    let mut neighbors =
        cx.index.vectors(&range.to)?.within(&range.to.vector, range.radius, range.epsilon, cx.deadline)?;
    neighbors.sort_unstable_by(|a, b| a.doc.cmp(&b.doc).then(a.distance.total_cmp(&b.distance)));
    neighbors.dedup_by_key(|neighbor| neighbor.doc);
    Ok(neighbors)
}

impl<'a> RunningSearch<'a> {
    pub(super) fn new(
        cx: SearchContext<'a>,
        request: &'a SearchRequest,
        wants_scores: bool,
        is_visible: VisibilityFilter<'a>,
    ) -> Result<RunningSearch<'a>, Error> {
        let query = &request.query;
        let lacks_text = request.scorer.is_bm25std() && cx.index.weigh(|field| field.column.words) == 0.0;
        // An unfiltered KNN query is ordered by distance, so it needs no scores.
        let is_scored =
            wants_scores && !lacks_text && !matches!((&query.filter, &query.knn), (QueryNode::All, Some(_)));
        let neighbors = query.ranges.iter().map(|range| within(range, cx)).collect::<Result<Vec<_>, _>>()?;
        let max_expansions = Some(request.node.max_expansions).filter(|&max| max < limits::EXPANSIONS);
        let plan = QueryPlanner { cx, ranges: &neighbors, is_scored, expansions: 0, max_expansions }
            .plan(&query.filter)?;
        Ok(RunningSearch { cx, request, plan, is_scored, neighbors, is_visible })
    }

    /// Runs the plan, deferring any range condition that every match must satisfy and that covers at least `wide`
    /// indexed values. Such conditions are costly to evaluate in full, so they are returned for the caller to test on
    /// just the candidates that it visits.
    pub(super) fn candidates(&mut self, wide: usize) -> Result<CandidateDocs<'a>, Error> {
        let ranges = self.plan.take_ranges(wide);
        let detail = if self.is_scored { MatchDetail::Scores } else { MatchDetail::None };
        Ok(CandidateDocs { docs: self.plan.find(&self.cx.index.records.all, detail, self.cx)?, ranges })
    }

    pub(super) fn can_see(&self, doc: DocId) -> bool {
        self.is_visible.is_none_or(|is_visible| is_visible(&self.cx.index.records.slab[doc].key))
    }

    /// Returns the candidates that match and are visible.
    pub(super) fn confirm<'c>(&self, candidates: &'c CandidateDocs<'_>) -> Result<Cow<'c, DocSet>, Error> {
        let mut docs = Cow::Borrowed(&*candidates.docs);
        for ranges in &candidates.ranges {
            docs = Cow::Owned(ranges.find(&docs, self.cx)?);
        }
        if self.is_visible.is_some() {
            docs = Cow::Owned(self.cx.filter(&docs, |doc| self.can_see(doc))?);
        }
        Ok(docs)
    }

    /// Visits matches with their scores.
    #[inline]
    pub(super) fn visit<'s, E: From<Error>>(
        &'s self,
        docs: &DocSet,
        mut visit: impl FnMut(DocMatch<'s>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut scores = self.is_scored.then(|| BatchScorer::new(self.cx, &self.request.scorer));
        self.cx.for_each_batch(docs, self.plan.lists, |batch| {
            self.cx.deadline.spend(batch.docs.len())?;
            let scores = scores.as_mut().map_or(Ok(&[][..]), |scores| scores.of(&self.plan, batch))?;
            batch.docs.iter().enumerate().try_for_each(|(place, &doc)| {
                visit(DocMatch { search: self, doc, score: scores.get(place).copied().unwrap_or(0.0) })
            })
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct DocMatch<'a> {
    pub(super) search: &'a RunningSearch<'a>,
    pub doc: DocId,
    score: f64,
}

impl DocMatch<'_> {
    pub(crate) fn score(&self) -> f64 {
        self.score
    }

    pub(crate) fn distance(&self, similarity: usize) -> Option<f64> {
        let neighbors = self.search.neighbors.get(similarity)?;
        neighbors
            .binary_search_by_key(&self.doc, |neighbor| neighbor.doc)
            .ok()
            .map(|at| neighbors[at].distance)
    }

    /// Returns one distance per vector clause in the query.
    #[inline]
    pub(crate) fn distances(&self) -> Vec<Option<f64>> {
        (0..self.search.neighbors.len()).map(|place| self.distance(place)).collect()
    }
}
