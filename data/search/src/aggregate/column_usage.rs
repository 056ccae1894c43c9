//! Determines where an FT.AGGREGATE pipeline first uses each column, so that columns can be loaded from their keys as
//! late as possible. A pipeline consists of *stages*. Each runs its APPLY and FILTER *steps*, and then sorts, limits or
//! groups the rows.

use super::stage::{PipelineStage, RowStep, TerminalStep};
use std::collections::BTreeSet;

/// The point in the pipeline at which a column is first needed. The reply counts as an extra, final stage.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ColumnFirstUse {
    pub stage: usize,
    /// The index of the step in the first stage before which a shard loads the column.
    ///
    /// Deferring a load costs another key lookup, which pays off only if rows may be dropped first. This is therefore
    /// either 0 or the step right after a FILTER.
    pub step: usize,
}

/// Returns the first use of each column, or `None` for an unused column.
pub(super) fn of_columns(
    stages: &[PipelineStage],
    is_in_reply: impl Fn(usize) -> bool,
) -> Vec<Option<ColumnFirstUse>> {
    let mut needs = vec![None; stages[0].width];
    let mut now = ColumnFirstUse::default();
    let mut note =
        |columns: &[usize], now| columns.iter().for_each(|&column| _ = needs[column].get_or_insert(now));
    for stage in stages {
        for (at, step) in stage.steps.iter().enumerate() {
            let (RowStep::Apply(expression, _) | RowStep::Filter(expression)) = step;
            note(&expression.columns(), now);
            match step {
                // Treat APPLY's target column as used here. If the column were loaded from the key after this step, the
                // loaded value would overwrite APPLY's result.
                RowStep::Apply(_, column) => note(&[*column], now),
                RowStep::Filter(_) if now.stage == 0 => now.step = at + 1,
                RowStep::Filter(_) => {}
            }
        }
        match &stage.end {
            TerminalStep::Select(selection) => selection.keys.iter().for_each(|key| note(&[key.column], now)),
            TerminalStep::Group(grouping) => {
                note(&grouping.keys, now);
                grouping.reducers.iter().for_each(|reducer| note(reducer.columns(), now));
                return needs;
            }
        }
        now.stage += 1;
    }
    note(&Vec::from_iter((0..stages[0].width).filter(|&column| is_in_reply(column))), now);
    needs
}

/// Returns the columns that determine which rows are kept, and their order.
///
/// Requires: the pipeline has no GROUPBY.
pub(super) fn for_selection(stages: &[PipelineStage]) -> BTreeSet<usize> {
    let keys = stages.iter().filter_map(PipelineStage::selection).flat_map(|selection| &selection.keys);
    let mut columns = BTreeSet::from_iter(keys.map(|key| key.column));
    // Add the inputs of every FILTER, and of every APPLY that writes a column in the set, until the set stops growing.
    // This includes an APPLY that runs after the column was last used for selection, because the reply needs the
    // column's final value.
    loop {
        let known = columns.len();
        for step in stages.iter().flat_map(|stage| &stage.steps).rev() {
            match step {
                RowStep::Apply(_, column) if !columns.contains(column) => {}
                RowStep::Apply(expression, _) | RowStep::Filter(expression) => {
                    columns.extend(expression.columns())
                }
            }
        }
        if columns.len() == known {
            return columns;
        }
    }
}
