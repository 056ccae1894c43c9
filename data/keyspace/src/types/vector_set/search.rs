//! Finds the members of a vector set that are nearest to a vector.

use super::{EncodedVector, Member, VectorSetValue};
use crate::ValueType;
use foldhash::HashSet;
use hnsw::{Points, SearchParams};
use std::collections::BinaryHeap;

/// How many vectors an exact search measures between two calls of `spend`.
const BATCH: usize = 256;

/// Decides by a member's attributes whether it may be returned.
type AttributeFilter<'a> = &'a dyn Fn(&[u8]) -> bool;

pub struct VectorQuery<'a, E> {
    pub vector: &'a EncodedVector,
    pub count: usize,
    /// The beam width (EF), or `None` for an exact search.
    pub width: Option<usize>,
    pub filter: Option<AttributeFilter<'a>>,
    /// About how many members a search with a filter explores before it returns what it has.
    pub filter_effort: usize,
    /// Is called with the number of distances that are about to be computed. An error ends the search.
    pub spend: &'a dyn Fn(usize) -> Result<(), E>,
}

/// Returns the similarity that a distance stands for, from 0 for opposite directions to 1 for the same.
pub(super) fn score_of(distance: f64) -> f64 {
    1.0 - distance / 2.0
}

impl VectorSetValue {
    /// Returns about how many distances a search without a filter computes. Equals the length if no graph search is cheaper.
    pub fn search_cost(&self, width: Option<usize>) -> usize {
        width.map_or(usize::MAX, |width| width.saturating_add(16).saturating_mul(self.m())).min(self.len())
    }

    /// Returns the first `count` of these members and the copies of their vectors, which the graph search has passed over.
    fn with_copies(&self, mut open: Vec<u32>, count: usize) -> Vec<u32> {
        let mut all = HashSet::default();
        open.reverse();
        while let Some(id) = open.pop().filter(|_| all.len() < count) {
            if all.insert(id) {
                open.extend(self.0.graph.linked_copies(&self.0.records, id));
            }
        }
        all.into_iter().collect()
    }

    /// Returns the nearest members with their scores, best first.
    pub fn search<E>(&self, query: &VectorQuery<'_, E>) -> Result<Vec<(Member<'_>, f64)>, E> {
        let (set, vector) = (&*self.0, &query.vector.0[..]);
        let accepts = |id| query.filter.is_none_or(|filter| self.member(id).attributes().is_some_and(filter));
        // Distances are not negative, so their bits sort like them.
        let mut nearest = BinaryHeap::new();
        let mut offer = |id: u32, distance: f64, is_accepted: &dyn Fn(u32) -> bool| {
            let is_near = nearest.len() < query.count || nearest.peek() > Some(&(distance.to_bits(), id));
            if is_near && is_accepted(id) {
                nearest.push((distance.to_bits(), id));
                if nearest.len() > query.count {
                    nearest.pop();
                }
            }
        };
        let width = query.width.map(|width| width.max(query.count));
        let budget = query.filter.map_or(usize::MAX, |_| query.filter_effort.saturating_mul(self.m()));
        if let Some(width) = width.filter(|_| self.search_cost(width).min(budget) < self.len()) {
            let accepts = query.filter.map(|_| &accepts as &dyn Fn(u32) -> bool);
            let beam =
                SearchParams { query: vector, width, radius: None, accepts, budget, spend: query.spend };
            let mut found = set.graph.search(&set.records, &beam)?.nodes;
            found.truncate(query.count);
            if query.filter.is_none() {
                found = self.with_copies(found, query.count);
            }
            set.records.measure(vector, &found, |id, distance| offer(id, distance, &|_| true));
        } else {
            for start in (0..self.len()).step_by(BATCH) {
                (query.spend)(BATCH)?;
                let ids = Vec::from_iter(start as u32..self.len().min(start + BATCH) as u32);
                set.records.measure(vector, &ids, |id, distance| offer(id, distance, &accepts));
            }
        }
        let scored = |(bits, id)| (self.member(id), score_of(f64::from_bits(bits)));
        Ok(nearest.into_sorted_vec().into_iter().map(scored).collect())
    }
}
