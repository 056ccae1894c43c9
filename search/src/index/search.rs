//! Runs a request on an index.

use super::plan::{Plan, Scorer, distance_of};
use super::planner::Planner;
use super::{Index, Record};
use crate::deadline::Deadline;
use crate::error::Error;
use crate::hits::{Hit, Hits, Order, Rank, SortValue};
use crate::postings::DocId;
use crate::query::{Knn, Node, Similarity, VectorRange};
use crate::request::{Request, SortKey};
use crate::vector::{Neighbor, VectorId, Vectors};
use roaring::RoaringBitmap;
use std::cell::Cell;

/// Decides by its key whether a client may find a document.
pub type Visibility<'a> = Option<&'a dyn Fn(&[u8]) -> bool>;

impl Index {
    /// Returns the hits that [`Request::page`] needs: the best ones up to the end of the page, or those of KNN.
    ///
    /// A document that is not visible does not count anywhere. `is_late` is called now and then, and ends the search.
    pub fn search(
        &self,
        request: &Request,
        is_visible: Visibility<'_>,
        is_late: &dyn Fn() -> bool,
    ) -> Result<Hits, Error> {
        let deadline = &Deadline::new(is_late);
        if matches!(request.sort_key, Some(SortKey::Field(field)) if field >= self.columns.len()) {
            return Err(Error::Altered);
        }
        let ranges = request.query.ranges.iter().map(|range| self.within(range, deadline));
        let ranges = &ranges.collect::<Result<Vec<_>, _>>()?;
        let plan = Planner { index: self, ranges, deadline, expansions: 0 }.plan(&request.query.filter)?;
        let mean_length = self.text.total_length() / self.len().max(1) as f64;
        let scorer = Scorer { text: &self.text, doc_count: self.len(), mean_length };
        let search = Search { index: self, request, plan, scorer, ranges, is_visible, deadline };
        match &request.query.knn {
            Some(knn) => search.nearest(knn),
            None => search.best(),
        }
    }

    fn vectors(&self, to: &Similarity) -> Result<&Vectors, Error> {
        let vectors = self.columns.get(to.field).and_then(|column| column.vectors.as_ref());
        vectors.filter(|vectors| vectors.space() == to.space).ok_or(Error::Altered)
    }

    fn within(&self, range: &VectorRange, deadline: &Deadline<'_>) -> Result<Vec<Neighbor>, Error> {
        let mut neighbors =
            self.vectors(&range.to)?.within(&range.to.vector, range.radius, range.epsilon, deadline)?;
        neighbors.sort_unstable_by(|a, b| a.doc.cmp(&b.doc).then(a.distance.total_cmp(&b.distance)));
        neighbors.dedup_by_key(|neighbor| neighbor.doc);
        Ok(neighbors)
    }
}

/// Keeps the first `len` of any number of documents.
struct Top<'a> {
    order: Order,
    len: usize,
    ranks: Vec<(Rank<'a>, DocId)>,
    /// A rank that `len` others are not behind.
    bar: Option<Rank<'a>>,
}

impl<'a> Top<'a> {
    fn new(order: Order, len: usize) -> Top<'a> {
        Top { order, len, ranks: Vec::new(), bar: None }
    }

    fn offer(&mut self, rank: Rank<'a>, doc: DocId) {
        if self.len == 0 || self.bar.is_some_and(|bar| self.order.compare(&rank, &bar).is_gt()) {
            return;
        }
        self.ranks.push((rank, doc));
        if self.ranks.len() / 2 > self.len {
            let (_, last, _) =
                self.ranks.select_nth_unstable_by(self.len - 1, |a, b| self.order.compare(&a.0, &b.0));
            self.bar = Some(last.0);
            self.ranks.truncate(self.len);
        }
    }

    fn into_sorted(mut self) -> Vec<(Rank<'a>, DocId)> {
        self.ranks.sort_unstable_by(|a, b| self.order.compare(&a.0, &b.0));
        self.ranks.truncate(self.len);
        self.ranks
    }
}

struct Search<'a> {
    index: &'a Index,
    request: &'a Request,
    plan: Plan<'a>,
    scorer: Scorer<'a>,
    ranges: &'a [Vec<Neighbor>],
    is_visible: Visibility<'a>,
    deadline: &'a Deadline<'a>,
}

impl<'a> Search<'a> {
    /// Returns the score of a document, if it matches and is visible.
    fn score(&self, doc: DocId, record: &Record) -> Result<Option<f64>, Error> {
        self.deadline.spend(self.request.query.clauses)?;
        let score = match (&self.plan, &self.request.query.knn) {
            // Without a filter, the neighbors are in the order of their distance.
            (Plan::All, Some(_)) => Some(0.0),
            (plan, _) => plan.score(doc, record, &self.scorer),
        };
        let score = score.filter(|_| self.is_visible.is_none_or(|is_visible| is_visible(&record.key)));
        Ok(score.map(|score| (score * self.index.definition.score).max(0.0)))
    }

    /// Returns the candidates in order, or `None` if there are more than `most`. The time depends on their number.
    fn candidates(&self, most: usize) -> Result<Option<Vec<DocId>>, Error> {
        let mut cap = 16;
        while self.plan.size(cap) == cap {
            self.deadline.spend(cap.saturating_mul(self.request.query.clauses))?;
            if cap > most {
                return Ok(None);
            }
            cap = (cap * 4).min(most + 1);
        }
        let mut docs = Vec::new();
        self.plan.collect(cap, &mut docs);
        docs.sort_unstable();
        docs.dedup();
        Ok(Some(docs))
    }

    fn for_each_match(&self, mut visit: impl FnMut(DocId, &'a Record, f64)) -> Result<(), Error> {
        let records = &self.index.records;
        let mut test = |(doc, record)| {
            if let Some(score) = self.score(doc, record)? {
                visit(doc, record, score);
            }
            Ok(())
        };
        match self.candidates(records.len())? {
            Some(docs) => docs.into_iter().try_for_each(|doc| test((doc, &records[doc]))),
            None => records.iter().try_for_each(test),
        }
    }

    fn is_unfiltered(&self) -> bool {
        matches!(self.request.query.filter, Node::All) && self.is_visible.is_none()
    }

    fn best(&self) -> Result<Hits, Error> {
        if self.is_unfiltered() && self.request.page_end() == 0 {
            return Ok(Hits { total: self.index.len() as u64, ..Hits::default() });
        }
        let (mut top, mut total) = (Top::new(self.request.order, self.request.page_end()), 0);
        self.for_each_match(|doc, record, score| {
            total += 1;
            top.offer(self.rank(doc, record, score, None), doc);
        })?;
        Ok(Hits {
            total,
            hits: top.into_sorted().iter().map(|(rank, doc)| self.hit(rank, *doc)).collect(),
            max_score: 0.0,
        })
    }

    fn nearest(&self, knn: &Knn) -> Result<Hits, Error> {
        let vectors = self.index.vectors(&knn.to)?;
        let mut wanted = knn.k;
        while let Some(ids) = self.approximate(vectors, knn, wanted)? {
            let found = self.nearest_of(vectors, knn, &ids)?;
            if found.hits.len() == knn.k {
                return Ok(found);
            }
            // Some of the vectors belong to the same documents.
            wanted = wanted.saturating_mul(4);
        }
        self.nearest_of(vectors, knn, &self.matching_vectors(vectors, knn)?)
    }

    /// A document counts with its nearest vector.
    fn nearest_of(&self, vectors: &Vectors, knn: &Knn, ids: &[VectorId]) -> Result<Hits, Error> {
        let mut neighbors = Vec::with_capacity(ids.len());
        vectors.measure(&knn.to.vector, ids, self.deadline, |docs, distance| {
            docs.for_each(|doc| neighbors.push(Neighbor { doc, distance }));
        })?;
        neighbors.sort_unstable_by(|a, b| a.distance.total_cmp(&b.distance));
        // A document that does not match can have the same vector as one that does.
        let (mut top, mut matches) = (Top::new(Order::Distance, knn.k), 0);
        let mut seen = RoaringBitmap::new();
        for equal in neighbors.chunk_by(|a, b| a.distance == b.distance) {
            if matches >= knn.k {
                break;
            }
            for &Neighbor { doc, distance } in equal {
                let record = &self.index.records[doc];
                let is_new = record.cells[knn.to.field].vectors().len() == 1 || seen.insert(doc);
                if is_new && let Some(score) = self.score(doc, record)? {
                    matches += 1;
                    top.offer(self.rank(doc, record, score, Some(distance)), doc);
                }
            }
        }
        let hits: Vec<Hit> = top.into_sorted().iter().map(|(rank, doc)| self.hit(rank, *doc)).collect();
        Ok(Hits { total: hits.len() as u64, hits, max_score: 0.0 })
    }

    /// Searches the graph for so many vectors. Returns `None` if it is better to measure all matching vectors.
    fn approximate(
        &self,
        vectors: &Vectors,
        knn: &Knn,
        wanted: usize,
    ) -> Result<Option<Vec<VectorId>>, Error> {
        let Some((width, few)) = vectors.graph_plan(wanted, knn.ef_runtime).filter(|_| !knn.is_exact) else {
            return Ok(None);
        };
        if self.is_unfiltered() {
            return vectors.approximate(&knn.to.vector, width, None, self.deadline);
        }
        if self.plan.size(few) < few {
            return Ok(None);
        }
        let is_late = Cell::new(false);
        let accepts = |doc| {
            let score =
                if is_late.get() { Err(Error::Timeout) } else { self.score(doc, &self.index.records[doc]) };
            is_late.set(score.is_err());
            matches!(score, Ok(Some(_)))
        };
        // The filter may match far less than it has candidates, or nothing near the query.
        let found = vectors.approximate(&knn.to.vector, width, Some((&accepts, 2 * few)), self.deadline);
        if is_late.get() { Err(Error::Timeout) } else { found }
    }

    fn matching_vectors(&self, vectors: &Vectors, knn: &Knn) -> Result<Vec<VectorId>, Error> {
        if self.is_unfiltered() {
            return Ok(vectors.all());
        }
        let mut ids = Vec::new();
        self.for_each_match(|_, record, _| ids.extend(record.cells[knn.to.field].vectors()))?;
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }

    /// Returns a distance for each similarity of the query.
    fn distances(&self, doc: DocId, knn_distance: Option<f64>) -> impl Iterator<Item = Option<f64>> {
        let ranges = self.ranges.iter().map(move |neighbors| distance_of(neighbors, doc));
        knn_distance.map(Some).into_iter().chain(ranges)
    }

    fn rank(&self, doc: DocId, record: &'a Record, score: f64, knn_distance: Option<f64>) -> Rank<'a> {
        let distance = |place| self.distances(doc, knn_distance).nth(place).flatten();
        let sort_value = match self.request.sort_key {
            Some(SortKey::Field(field)) => self.index.columns[field].sort_value(&record.cells[field]),
            Some(SortKey::Distance(place)) => distance(place).map_or(SortValue::Missing, SortValue::Number),
            None => SortValue::Missing,
        };
        Rank { sort_value, score, distance: distance(0), sequence: record.sequence, key: &record.key }
    }

    fn hit(&self, rank: &Rank<'_>, doc: DocId) -> Hit {
        Hit {
            key: rank.key.to_vec(),
            sequence: rank.sequence,
            score: rank.score,
            sort_value: rank.sort_value.map(|text| text.to_vec()),
            distances: self
                .distances(doc, rank.distance.filter(|_| self.request.query.knn.is_some()))
                .collect(),
            ..Hit::default()
        }
    }
}
