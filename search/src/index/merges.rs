//! The merges of an index that are under way.

use super::Index;
use crate::inverted::Merge;
use std::sync::Arc;

/// A merge interrupts one that is so many times as large. So new segments do not pile up behind a long merge, and all
/// merges together need little more memory than the largest.
const PRECEDENCE: usize = 4;

/// An index may have only one of these at a time.
#[derive(Default)]
pub struct Merges {
    /// Each with its field. The last one runs.
    stack: Vec<(usize, Merge)>,
    /// The field that is asked first for its next merge.
    turn: usize,
}

impl Merges {
    /// Begins a merge if one is due. Returns whether one is under way. Both consider only merges of up to `limit_bytes`.
    /// A merge needs twice the memory of its inputs, so it makes no segment grow beyond `join_bytes`.
    pub fn begin(&mut self, index: &Index, limit_bytes: usize, join_bytes: usize) -> bool {
        let max_bytes = self.running_bytes().map_or(limit_bytes, |bytes| limit_bytes.min(bytes / PRECEDENCE));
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

    /// Merges about `budget` bytes, and subtracts them. If that ends a merge, returns the quick change that completes it,
    /// which must precede the next [`Merges::begin`].
    pub fn advance(&mut self, budget: &mut usize) -> Option<impl FnOnce(&mut Index) + use<>> {
        let (field, merge) = self.stack.pop_if(|(_, merge)| merge.advance(budget))?;
        let merged = merge.finish();
        Some(move |index: &mut Index| {
            Arc::make_mut(&mut index.columns[field]).terms.install(merged, index.records.slab.end())
        })
    }
}

impl Index {
    /// Does all merges that are due.
    pub fn merge(&mut self) {
        let (mut merges, mut budget) = (Merges::default(), usize::MAX);
        while merges.begin(self, usize::MAX, usize::MAX)
            && let Some(complete) = merges.advance(&mut budget)
        {
            complete(self);
        }
    }
}
