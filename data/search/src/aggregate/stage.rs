//! A pipeline stage: per-row steps (APPLY and FILTER), followed by one GROUPBY, SORTBY or LIMIT.

use super::groups::{GroupByClause, GroupTable};
use super::reducers::Reducer;
use super::rows::{RowQueue, work};
use super::top::{SortAndLimit, TopRows};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::{Expression, Value};
use std::borrow::Cow;

pub(super) enum RowStep {
    Apply(Expression, usize),
    Filter(Expression),
}

/// The final operation of a stage, which collects its rows.
pub(super) enum TerminalStep {
    Group(GroupByClause),
    Select(SortAndLimit),
}

pub(super) struct PipelineStage {
    /// The number of columns in the rows that `steps` operate on.
    pub width: usize,
    pub steps: Vec<RowStep>,
    pub end: TerminalStep,
}

impl PipelineStage {
    pub(super) fn selection(&self) -> Option<&SortAndLimit> {
        if let TerminalStep::Select(selection) = &self.end { Some(selection) } else { None }
    }
}

/// Applies `steps` to a row. Returns false if a FILTER drops the row.
#[inline]
pub(super) fn run_steps(
    steps: &[RowStep],
    row: &mut [Value],
    deadline: &TimeoutChecker<'_>,
) -> Result<bool, Error> {
    for step in steps {
        match step {
            RowStep::Apply(expression, column) => row[*column] = expression.evaluate_until(row, deadline)?,
            RowStep::Filter(expression) if expression.evaluate_until(row, deadline)?.is_true() => {}
            RowStep::Filter(_) => return Ok(false),
        }
    }
    Ok(true)
}

enum StageOutput<'a> {
    Groups(GroupTable<'a>),
    Sorted(&'a SortAndLimit, TopRows),
    Unsorted(&'a SortAndLimit, RowQueue),
}

/// The state of a running stage.
pub(super) struct RunningStage<'a> {
    stage: &'a PipelineStage,
    collected: StageOutput<'a>,
    /// The total row count to report. Starts as the input's total, and decreases when FILTER drops a row.
    pub total: u64,
    deadline: &'a TimeoutChecker<'a>,
}

impl<'a> RunningStage<'a> {
    pub(super) fn new(
        stage: &'a PipelineStage,
        seed: u64,
        deadline: &'a TimeoutChecker<'a>,
    ) -> RunningStage<'a> {
        let collected = match &stage.end {
            TerminalStep::Group(grouping) => StageOutput::Groups(GroupTable::new(grouping, seed)),
            TerminalStep::Select(selection) if selection.keys.is_empty() => {
                StageOutput::Unsorted(selection, RowQueue::default())
            }
            TerminalStep::Select(selection) => StageOutput::Sorted(selection, TopRows::default()),
        };
        RunningStage { stage, collected, total: 0, deadline }
    }

    pub(super) fn push(&mut self, row: &mut [Value]) -> Result<(), Error> {
        if !run_steps(&self.stage.steps, row, self.deadline)? {
            self.total = self.total.saturating_sub(1);
            return Ok(());
        }
        self.collect(Cow::Borrowed(row))
    }

    /// Adds a row that has already been through the APPLY and FILTER steps.
    #[inline]
    pub(super) fn collect(&mut self, row: Cow<'_, [Value]>) -> Result<(), Error> {
        match &mut self.collected {
            StageOutput::Groups(groups) => groups.add(&row, self.deadline),
            StageOutput::Sorted(selection, top) => {
                self.deadline.spend(work(&row)).map(|()| top.offer(selection, row))
            }
            StageOutput::Unsorted(selection, rows) if rows.len < selection.end => {
                rows.push(&row, self.deadline)
            }
            StageOutput::Unsorted(..) => Ok(()),
        }
    }

    /// Returns whether an unsorted LIMIT has been reached, so that further rows affect only the total count.
    pub(super) fn is_full(&self) -> bool {
        matches!(&self.collected, StageOutput::Unsorted(selection, rows) if rows.len == selection.end)
    }

    /// Returns a shard's partial result: either its group states, or its first `selection.end` rows. The LIMIT offset
    /// is applied after merging.
    pub(super) fn into_part(self) -> Result<RowQueue, Error> {
        let mut part = RowQueue::default();
        match self.collected {
            StageOutput::Groups(groups) => return groups.into_rows(Reducer::part, self.deadline),
            StageOutput::Sorted(selection, top) => {
                top.into_sorted(selection).try_for_each(|row| part.push(&row, self.deadline))?
            }
            StageOutput::Unsorted(_, rows) => part = rows,
        }
        part.total = self.total;
        Ok(part)
    }

    /// Merges in a shard's partial result from [`RunningStage::into_part`].
    pub(super) fn merge(&mut self, mut part: RowQueue) -> Result<(), Error> {
        self.total = self.total.saturating_add(part.total);
        match &mut self.collected {
            StageOutput::Groups(groups) => groups.merge(part, self.deadline)?,
            StageOutput::Unsorted(_, rows) if rows.len == 0 => *rows = part,
            _ => {
                while let Some(row) = part.pop(self.stage.width, self.deadline)? {
                    self.collect(row.into())?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn into_rows(self) -> Result<RowQueue, Error> {
        let deadline = self.deadline;
        match self.collected {
            StageOutput::Groups(groups) => groups.into_rows(Reducer::result, deadline),
            StageOutput::Sorted(selection, _) | StageOutput::Unsorted(selection, _) => {
                self.into_part()?.skip(selection.start, deadline)
            }
        }
    }
}
