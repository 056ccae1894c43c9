//! Keeps the first rows in an order, with memory for twice their number.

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

/// An order, and the places in it that are wanted. Equal rows stay in the order of their arrival.
pub(super) struct Selection {
    pub keys: Vec<SortKey>,
    pub start: usize,
    pub end: usize,
    /// Of the rows that are equal in so many first columns, only the best counts.
    pub distinct_columns: Option<usize>,
}

impl Selection {
    pub(super) fn first(end: usize, keys: Vec<SortKey>) -> Selection {
        Selection { keys, start: 0, end, distinct_columns: None }
    }

    pub(super) fn compare(&self, a: &[Value], b: &[Value]) -> Ordering {
        let mut orders = self.keys.iter().map(|key| match (&a[key.column], &b[key.column]) {
            // In both directions, missing values come last.
            (a @ Value::Missing, b) | (a, b @ Value::Missing) => b.cmp(a),
            (a, b) if key.is_descending => b.cmp(a),
            (a, b) => a.cmp(b),
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

#[derive(Default)]
pub(super) struct Top {
    rows: Vec<Row>,
    /// So many first rows are in order.
    sorted: usize,
}

impl Top {
    /// Returns false if the row is known to be behind the selection.
    pub(super) fn has_room_for(&self, selection: &Selection, row: &[Value]) -> bool {
        let is_before = |last: &Row| selection.compare(row, last).is_lt();
        self.sorted < selection.end || self.rows[..self.sorted].last().is_some_and(is_before)
    }

    pub(super) fn offer(&mut self, selection: &Selection, row: Cow<'_, [Value]>) {
        if !self.has_room_for(selection, &row) {
            return;
        }
        self.rows.push(row.into_owned());
        // Sorting at each doubling finds duplicates, and no single sort delays a timeout by much.
        if self.rows.len() > 2 * self.sorted {
            self.sort(selection);
        }
    }

    fn sort(&mut self, selection: &Selection) {
        self.rows.sort_by(|a, b| selection.compare(a, b));
        if let Some(width) = selection.distinct_columns {
            let mut seen = BTreeSet::new();
            self.rows.retain(|row| seen.insert(row[..width].to_vec()));
        }
        self.rows.truncate(selection.end);
        self.sorted = self.rows.len();
    }

    /// Also returns the rows before the start of the selection.
    pub(super) fn into_sorted(mut self, selection: &Selection) -> std::vec::IntoIter<Row> {
        self.sort(selection);
        self.rows.into_iter()
    }
}
