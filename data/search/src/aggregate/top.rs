//! Selects the top N rows, buffering about 2N rows at most.

use super::rows::Row;
use crate::expression::Value;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

#[derive(Clone, Copy)]
pub(super) struct SortKey {
    pub column: usize,
    pub is_descending: bool,
}

/// A sort order and the range of sorted rows to keep. The sort is stable.
pub(super) struct SortAndLimit {
    pub keys: Vec<SortKey>,
    pub start: usize,
    pub end: usize,
    /// For DISTINCT: the number of leading columns to compare. Only the top row of each set of duplicates is kept.
    pub distinct_columns: Option<usize>,
}

impl SortAndLimit {
    pub(super) fn first(end: usize, keys: Vec<SortKey>) -> SortAndLimit {
        SortAndLimit { keys, start: 0, end, distinct_columns: None }
    }

    pub(super) fn compare(&self, a: &[Value], b: &[Value]) -> Ordering {
        let mut orders = self.keys.iter().map(|key| match (&a[key.column], &b[key.column]) {
            // Missing values sort last in both ascending and descending order.
            (a @ Value::Missing, b) | (a, b @ Value::Missing) => b.cmp(a),
            (a, b) if key.is_descending => b.cmp(a),
            (a, b) => a.cmp(b),
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

#[derive(Default)]
pub(super) struct TopRows {
    rows: Vec<Row>,
    /// The length of the sorted prefix of `rows`.
    sorted: usize,
}

impl TopRows {
    /// Returns false if the row is already known to sort after the selected range.
    pub(super) fn has_room_for(&self, selection: &SortAndLimit, row: &[Value]) -> bool {
        let is_before = |last: &Row| selection.compare(row, last).is_lt();
        self.sorted < selection.end || self.rows[..self.sorted].last().is_some_and(is_before)
    }

    pub(super) fn offer(&mut self, selection: &SortAndLimit, row: Cow<'_, [Value]>) {
        if !self.has_room_for(selection, &row) {
            return;
        }
        self.rows.push(row.into_owned());
        // Sort whenever the buffer doubles. This removes duplicates early, and spreads the work over several sorts, so
        // that no single sort delays the timeout check for long.
        if self.rows.len() > 2 * self.sorted {
            self.sort(selection);
        }
    }

    fn sort(&mut self, selection: &SortAndLimit) {
        self.rows.sort_by(|a, b| selection.compare(a, b));
        if let Some(width) = selection.distinct_columns {
            let mut seen = BTreeSet::new();
            self.rows.retain(|row| seen.insert(row[..width].to_vec()));
        }
        self.rows.truncate(selection.end);
        self.sorted = self.rows.len();
    }

    /// Returns the sorted rows, including those before `selection.start`.
    pub(super) fn into_sorted(mut self, selection: &SortAndLimit) -> std::vec::IntoIter<Row> {
        self.sort(selection);
        self.rows.into_iter()
    }
}
