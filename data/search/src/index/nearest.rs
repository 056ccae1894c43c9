//! K-nearest-neighbor (KNN) search among the documents that match a query's filter.

use super::matches::{CandidateDocs, RunningSearch};
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::query::{KnnClause, QueryNode};
use crate::vector::{Neighbor, VectorId, VectorStore};
use roaring::RoaringBitmap;

impl RunningSearch<'_> {
    /// Returns the K nearest matches, and stores their distances in `self.neighbors`.
    pub(super) fn nearest(&mut self, knn: &KnnClause) -> Result<DocSet, Error> {
        let vectors = self.cx.index.vectors(&knn.to)?;
        // Defer range conditions that match many documents: a graph search needs to test only the documents that it
        // visits.
        let wide = vectors.graph_plan(knn.k, knn.ef_runtime).map_or(usize::MAX, |(_, few)| few);
        let candidates = self.candidates(wide)?;
        let mut found = KnnSearch { search: self, knn, vectors, candidates }.find()?;
        found.sort_unstable_by_key(|neighbor| neighbor.doc);
        let docs = found.iter().map(|neighbor| neighbor.doc).collect();
        self.neighbors.insert(0, found);
        Ok(docs)
    }
}

struct KnnSearch<'a> {
    search: &'a RunningSearch<'a>,
    knn: &'a KnnClause,
    vectors: &'a VectorStore,
    candidates: CandidateDocs<'a>,
}

impl KnnSearch<'_> {
    fn find(&self) -> Result<Vec<Neighbor>, Error> {
        let mut wanted = self.knn.k;
        while let Some(ids) = self.approximate(wanted)? {
            let found = self.among(&ids)?;
            if found.len() == self.knn.k {
                return Ok(found);
            }
            // Too few documents were found, because one document can have several vectors. Retry with more vectors.
            wanted = wanted.saturating_mul(4);
        }
        self.among(&self.matching_vectors()?)
    }

    fn is_unfiltered(&self) -> bool {
        matches!(self.search.request.query.filter, QueryNode::All) && self.search.is_visible.is_none()
    }

    fn accepts(&self, doc: u32) -> bool {
        self.candidates.contains(doc) && self.search.can_see(doc)
    }

    /// Returns the K nearest matching documents that have a vector in `ids`. Documents are ranked by their nearest
    /// vector, then by insertion order.
    fn among(&self, ids: &[VectorId]) -> Result<Vec<Neighbor>, Error> {
        let cx = self.search.cx;
        let mut all = Vec::with_capacity(ids.len());
        self.vectors.measure(&self.knn.to.vector, ids, cx.deadline, |docs, distance| {
            docs.for_each(|doc| all.push(Neighbor { doc, distance }));
        })?;
        let age = |neighbor: &Neighbor| cx.index.records.slab[neighbor.doc].sequence;
        let compare =
            |a: &Neighbor, b: &Neighbor| a.distance.total_cmp(&b.distance).then_with(|| age(a).cmp(&age(b)));
        let mut found = Vec::new();
        let mut seen = RoaringBitmap::new();
        let mut sorted = 0;
        for at in 0..all.len() {
            if found.len() == self.knn.k {
                break;
            }
            if at == sorted {
                sorted = (4 * sorted).max(self.knn.k).min(all.len());
                all[at..].select_nth_unstable_by(sorted - at - 1, compare).0.sort_unstable_by(compare);
            }
            cx.deadline.spend(1 + self.candidates.ranges.len())?;
            // Check the filter again, because matching and non-matching documents can share a vector.
            if seen.insert(all[at].doc) && self.accepts(all[at].doc) {
                found.push(all[at]);
            }
        }
        Ok(found)
    }

    /// Searches the graph for `wanted` vectors. Returns `None` if the caller should use brute force instead.
    fn approximate(&self, wanted: usize) -> Result<Option<Vec<VectorId>>, Error> {
        let KnnSearch { knn, vectors, candidates, .. } = self;
        let deadline = self.search.cx.deadline;
        let Some((width, few)) = vectors.graph_plan(wanted, knn.ef_runtime).filter(|_| !knn.is_exact) else {
            return Ok(None);
        };
        if self.is_unfiltered() {
            return vectors.approximate(&knn.to.vector, width, None, deadline);
        }
        if candidates.docs.len() < few {
            return Ok(None);
        }
        // This callback cannot return an error, so on a timeout it only rejects the document. The timeout is not lost:
        // the graph search soon checks the deadline itself.
        let accepts = |doc| deadline.spend(1 + candidates.ranges.len()).is_ok() && self.accepts(doc);
        // If the filter matches few documents near the query vector, the search could traverse most of the graph. Cap
        // its work, so that it gives up and falls back to brute force instead.
        let found = vectors.approximate(&knn.to.vector, width, Some((&accepts, 2 * few)), deadline)?;
        deadline.spend(usize::MAX).map(|()| found)
    }

    fn matching_vectors(&self) -> Result<Vec<VectorId>, Error> {
        if self.is_unfiltered() {
            return Ok(self.vectors.all());
        }
        let column = self.search.cx.index.column(self.knn.to.field)?;
        let docs = self.search.confirm(&self.candidates)?;
        let mut ids = Vec::from_iter(docs.iter().flat_map(|doc| column.vector_ids.of(doc)).copied());
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }
}
