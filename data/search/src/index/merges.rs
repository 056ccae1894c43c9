//! Schedules segment merges. Each field's inverted index consists of *segments*, and indexing a document adds a small
//! one. Merging combines segments and drops the entries of removed documents.

use super::Index;
use crate::inverted::SegmentMerge;
use std::sync::Arc;

/// A new merge preempts the running merge if the running merge is at least this many times larger.
///
/// Preemption keeps new segments from piling up behind a long merge. Suspended merges keep their memory, but each is
/// this many times larger than the next, so the total stays close to that of the largest merge.
const PREEMPTION_FACTOR: usize = 4;

/// The merges in progress. Only one instance may exist per index.
#[derive(Default)]
pub struct MergeScheduler {
    /// Each merge with its field's position in the schema. The last merge is running, and the others are suspended.
    stack: Vec<(usize, SegmentMerge)>,
    /// The field to check first for a due merge, in round-robin order.
    turn: usize,
}

impl MergeScheduler {
    /// Starts a merge if one is due, and returns whether one is running. Merges larger than `limit_bytes` are ignored.
    ///
    /// A merge needs twice the memory of its inputs, so segments are combined only up to a total of `join_bytes`.
    pub fn begin(&mut self, index: &Index, limit_bytes: usize, join_bytes: usize) -> bool {
        let max_bytes =
            self.running_bytes().map_or(limit_bytes, |bytes| limit_bytes.min(bytes / PREEMPTION_FACTOR));
        let running = self.stack.iter().map(|(_, merge)| merge);
        let due = |field: usize| {
            Some((field, index.columns[field].terms.next_merge(max_bytes, join_bytes, running.clone())?))
        };
        if let Some((field, merge)) = (self.turn..index.columns.len()).chain(0..self.turn).find_map(due) {
            self.stack.push((field, merge));
            self.turn = field + 1;
        }
        self.running_bytes().is_some_and(|bytes| bytes <= limit_bytes)
    }

    fn running_bytes(&self) -> Option<usize> {
        self.stack.last().map(|(_, merge)| merge.input_bytes())
    }

    /// Merges about `budget` bytes, and deducts them from the budget. If the merge finishes, returns a cheap closure
    /// that installs the result. Call the closure before the next [`MergeScheduler::begin`].
    pub fn advance(&mut self, budget: &mut usize) -> Option<impl FnOnce(&mut Index) + use<>> {
        let (field, merge) = self.stack.pop_if(|(_, merge)| merge.advance(budget))?;
        let merged = merge.finish();
        Some(move |index: &mut Index| {
            Arc::make_mut(&mut index.columns[field]).terms.install(merged, index.records.slab.end())
        })
    }
}

impl Index {
    /// Runs all due merges to completion.
    pub fn merge(&mut self) {
        let mut merges = MergeScheduler::default();
        let mut budget = usize::MAX;
        while merges.begin(self, usize::MAX, usize::MAX)
            && let Some(complete) = merges.advance(&mut budget)
        {
            complete(self);
        }
    }
}
