//! Builds the pages of a sorted FT.AGGREGATE cursor.
//!
//! A sorted cursor queries the shards in two rounds. The first round sorts and filters, and the cursor stores the
//! columns involved (the *kept* columns). The second round runs once per page and only loads the documents. The
//! coordinating node then copies the kept values into the loaded rows and runs the *late* steps: the APPLY steps that
//! compute all other columns.

use super::rows::RowQueue;
use super::stage::RowStep;
use super::table::ResultTable;
use super::{AggregationPlan, column_usage};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::Value;
use std::collections::BTreeMap;

impl AggregationPlan {
    pub(super) fn drop_late_steps(&mut self) {
        let kept = column_usage::for_selection(&self.stages);
        for stage in &mut self.stages {
            stage.steps.retain(|step| !matches!(step, RowStep::Apply(_, column) if !kept.contains(column)));
        }
    }

    /// Builds a page from its first-round rows (`selected`) and the documents loaded for them (`loaded`).
    ///
    /// A failing APPLY is an error only while the cursor is being opened (`is_opening`). On later pages, the property
    /// that it computes is omitted instead, because the failure may be due to a write made after the cursor was opened.
    pub fn finish_page(
        &self,
        [mut selected, mut loaded]: [ResultTable; 2],
        is_opening: bool,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<ResultTable, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let width = self.stages[0].width;
        let mut rows = RowQueue::default();
        let applies = Vec::from_iter(self.stages.iter().flat_map(|stage| &stage.steps).filter_map(|step| {
            if let RowStep::Apply(expression, column) = step { Some((expression, *column)) } else { None }
        }));
        // Several APPLY steps may write the same kept column, but the cursor stores only its final value. Late steps in
        // between need the intermediate values, so rerun the earlier writes, and substitute the stored value only for
        // the last one.
        let last_applies =
            BTreeMap::from_iter(applies.iter().enumerate().map(|(at, &(_, column))| (column, at)));
        let kept = column_usage::for_selection(&self.stages);
        let mut next_place = 0;
        while let Some(mut row) = loaded.rows.pop(width + 1, deadline)? {
            let place = row.pop().and_then(|place| place.number()).ok_or(Error::DamagedRows)? as usize;
            let skipped = place.checked_sub(next_place).ok_or(Error::DamagedRows)?;
            selected.rows = selected.rows.skip(skipped, deadline)?;
            let mut before = selected.rows.pop(width, deadline)?.ok_or(Error::DamagedRows)?;
            next_place = place + 1;
            for &column in kept.iter().filter(|column| !last_applies.contains_key(column)) {
                row[column] = std::mem::take(&mut before[column]);
            }
            for (at, &(expression, column)) in applies.iter().enumerate() {
                row[column] = if kept.contains(&column) && last_applies[&column] == at {
                    std::mem::take(&mut before[column])
                } else {
                    match expression.evaluate_until(&row, deadline) {
                        Err(error) if !is_opening && !matches!(error, Error::Timeout) => Value::Missing,
                        result => result?,
                    }
                };
            }
            rows.push(&row, deadline)?;
        }
        Ok(ResultTable { columns: self.columns.clone(), rows })
    }
}
