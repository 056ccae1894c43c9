//! GROUPBY: assigns rows to groups and feeds each group's reducers.

use super::reducers::{Reducer, ReducerState};
use super::rows::{RowQueue, read_row, write_value};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::{BYTES_PER_WORK, Value};
use crate::wire::{WireReader, WireWriter};
use fastrand::Rng;
use foldhash::fast::FixedState;
use std::collections::HashMap;

/// A GROUPBY clause. Each output row has the group's keys, followed by one value per reducer.
pub(super) struct GroupByClause {
    pub keys: Vec<usize>,
    pub reducers: Vec<Reducer>,
}

pub(super) struct GroupTable<'a> {
    grouping: &'a GroupByClause,
    /// Maps each group's encoded GROUPBY keys to the group's index. Indexes are assigned in order of first appearance.
    numbers: HashMap<Box<[u8]>, usize, FixedState>,
    /// The reducer states of all groups: `reducers.len()` consecutive entries per group.
    states: Vec<ReducerState>,
    /// A scratch buffer for the encoded GROUPBY keys of the current row.
    key: WireWriter,
    rng: Rng,
}

impl<'a> GroupTable<'a> {
    pub(super) fn new(grouping: &'a GroupByClause, seed: u64) -> GroupTable<'a> {
        let numbers = HashMap::with_hasher(FixedState::with_seed(seed));
        GroupTable {
            grouping,
            numbers,
            states: Vec::new(),
            key: WireWriter::default(),
            rng: Rng::with_seed(seed),
        }
    }

    /// Finds or adds a group, and returns the index of its first entry in `states`.
    #[inline]
    fn find<'v>(&mut self, keys: impl Iterator<Item = &'v Value>) -> usize {
        self.key.0.clear();
        self.key.number(self.grouping.keys.len() as u64);
        keys.for_each(|value| write_value(&mut self.key, if value.exists() { value } else { &Value::Null }));
        let number = self.numbers.get(&self.key.0[..]).copied().unwrap_or_else(|| {
            self.states.extend(self.grouping.reducers.iter().map(Reducer::start));
            self.numbers.insert(self.key.0[..].into(), self.numbers.len());
            self.numbers.len() - 1
        });
        number * self.grouping.reducers.len()
    }

    /// Adds a row to its group. If any GROUPBY columns hold lists, the row joins one group for each combination of list
    /// items.
    pub(super) fn add(&mut self, row: &[Value], deadline: &TimeoutChecker<'_>) -> Result<(), Error> {
        let GroupByClause { keys, reducers } = self.grouping;
        let lists = keys.iter().map(|&column| row[column].items());
        let combinations =
            lists.clone().fold(1, |count: usize, items| count.saturating_mul(items.len().max(1)));
        for mut combination in 0..combinations {
            let first = self.find(lists.clone().map(|items| match items {
                [] => &Value::Null,
                [only] => only,
                _ => {
                    let item = &items[combination % items.len()];
                    combination /= items.len();
                    item
                }
            }));
            deadline.spend(1 + self.key.0.len() / BYTES_PER_WORK)?;
            for (reducer, state) in reducers.iter().zip(&mut self.states[first..]) {
                deadline.spend(reducer.add(state, row, &mut self.rng))?;
            }
        }
        Ok(())
    }

    /// Merges one shard's partial result. Each row of `part` holds a group's keys and reducer states.
    pub(super) fn merge(&mut self, mut part: RowQueue, deadline: &TimeoutChecker<'_>) -> Result<(), Error> {
        let GroupByClause { keys, reducers } = self.grouping;
        while let Some(mut row) = part.pop(keys.len() + reducers.len(), deadline)? {
            let first = self.find(row[..keys.len()].iter());
            for ((reducer, state), other) in
                reducers.iter().zip(&mut self.states[first..]).zip(row.drain(keys.len()..))
            {
                reducer.merge(state, other).ok_or(Error::DamagedRows)?;
            }
        }
        Ok(())
    }

    pub(super) fn into_rows(
        self,
        convert: fn(&Reducer, ReducerState) -> Value,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<RowQueue, Error> {
        let mut keys = vec![Box::default(); self.numbers.len()];
        self.numbers.into_iter().for_each(|(key, number)| keys[number] = key);
        let mut rows = RowQueue::default();
        let mut states = self.states.into_iter();
        rows.total = keys.len() as u64;
        for key in keys {
            let mut row = read_row(&mut WireReader(&key))?;
            row.extend(
                self.grouping
                    .reducers
                    .iter()
                    .zip(&mut states)
                    .map(|(reducer, state)| convert(reducer, state)),
            );
            rows.push(&row, deadline)?;
        }
        Ok(rows)
    }
}
