//! Finds the first step that needs each column of a document.

use super::stage::{End, Stage, Step};
use std::collections::BTreeSet;

/// A place in the pipeline. The reply is the stage behind the last one.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Need {
    pub stage: usize,
    /// A shard reads the column before this step of the first stage. That is the first one or follows a FILTER, because only
    /// fewer rows are worth another look at the key.
    pub step: usize,
}

/// Returns a need for each column, or `None` if nothing uses it.
pub(super) fn of_columns(stages: &[Stage], is_in_reply: impl Fn(usize) -> bool) -> Vec<Option<Need>> {
    let (mut needs, mut now) = (vec![None; stages[0].width], Need::default());
    let mut note =
        |columns: &[usize], now| columns.iter().for_each(|&column| _ = needs[column].get_or_insert(now));
    for stage in stages {
        for (at, step) in stage.steps.iter().enumerate() {
            let (Step::Apply(expression, _) | Step::Filter(expression)) = step;
            note(&expression.columns(), now);
            match step {
                // A later load would overwrite the result.
                Step::Apply(_, column) => note(&[*column], now),
                Step::Filter(_) if now.stage == 0 => now.step = at + 1,
                Step::Filter(_) => {}
            }
        }
        match &stage.end {
            End::Select(selection) => selection.keys.iter().for_each(|key| note(&[key.column], now)),
            End::Group(grouping) => {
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

/// Returns the columns on which it depends which rows remain, and in which order.
///
/// Requires: no stage groups its rows.
pub(super) fn for_selection(stages: &[Stage]) -> BTreeSet<usize> {
    let keys = stages.iter().filter_map(Stage::selection).flat_map(|selection| &selection.keys);
    let mut columns = BTreeSet::from_iter(keys.map(|key| key.column));
    // An APPLY that follows the last use of its column counts too, so the column ends with the value that a reply shows.
    loop {
        let known = columns.len();
        for step in stages.iter().flat_map(|stage| &stage.steps).rev() {
            match step {
                Step::Apply(_, column) if !columns.contains(column) => {}
                Step::Apply(expression, _) | Step::Filter(expression) => columns.extend(expression.columns()),
            }
        }
        if columns.len() == known {
            return columns;
        }
    }
}
