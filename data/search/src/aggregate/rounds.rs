//! Splits an aggregation into two *rounds* of requests to the shards. The first round selects documents, and the second
//! loads only the selected ones.
//!
//! ```text
//!  _SELECT   matches ─▶ first stages, with only their columns ─▶ references
//!  _LOAD     references ─▶ all columns, and the steps of the first stages again ─▶ other stages
//! ```
//!
//! A *reference* holds a key, its score and distances, and a fingerprint of the fields that the query read. If the
//! fingerprint is unchanged, the key still matches, so the second round does not need to rerun the query.

use super::inputs::MatchedDoc;
use super::rows::RowQueue;
use super::stage::{PipelineStage, TerminalStep};
use super::syntax::ShardQueryRound;
use super::table::{ReplyColumn, ResultTable};
use super::top::{SortAndLimit, SortKey};
use super::{AggregationPlan, column_usage};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::Value;
use crate::index::Index;
use crate::wire::{WireReader, WireWriter};
use protocol::ArgVec;

/// How many leading stages of the pipeline each round runs.
#[derive(Clone, Copy)]
pub struct RoundPlan {
    selecting: usize,
    loading: usize,
}

impl RoundPlan {
    /// Returns whether this plan is for a sorted cursor, whose second-round rows must be passed to
    /// [`AggregationPlan::finish_page`].
    pub fn has_sorted_pages(self) -> bool {
        self.selecting > self.loading
    }

    /// Returns the first round's arguments, given the arguments of the whole aggregation.
    pub fn select_args(self, args: &ArgVec) -> ArgVec {
        args.as_argv().iter().chain([b"_SELECT", self.selecting.to_string().as_bytes()]).collect()
    }

    pub fn load_args(self, args: &ArgVec, references: &[Vec<u8>]) -> ArgVec {
        let [stages, count] = [self.loading, references.len()].map(|number| number.to_string());
        let option = [b"_LOAD", stages.as_bytes(), count.as_bytes()];
        args.as_argv().iter().chain(option).chain(references.iter().map(Vec::as_slice)).collect()
    }
}

impl AggregationPlan {
    /// Returns the SORTBY or LIMIT of each stage before the first GROUPBY.
    fn selections(&self) -> Vec<&SortAndLimit> {
        self.stages.iter().map_while(PipelineStage::selection).collect()
    }

    /// Plans two rounds for an aggregation without a cursor. Returns a plan only if the second round would load fewer
    /// than half as many rows as the first stage keeps.
    pub(super) fn plan_rounds(&self) -> Option<RoundPlan> {
        let selections = self.selections();
        let stages = self.inputs.from_key.last()?.need.stage.min(selections.len());
        let left = selections[..stages]
            .iter()
            .fold(usize::MAX, |rows, own| rows.min(own.end).saturating_sub(own.start));
        (left < selections.first()?.end / 2).then_some(RoundPlan { selecting: stages, loading: stages })
    }

    /// Plans two rounds for a cursor, which repeats the second round for each page. Returns `None` if the cursor must
    /// store complete rows instead. That is the case if the pipeline has a GROUPBY, applies LIMIT to unsorted rows, or
    /// needs every loaded column to filter and sort.
    pub fn plan_pages(&self) -> Option<RoundPlan> {
        let loading = self.stages.len();
        let selections = self.selections();
        if self.round.is_some() || self.cursor.is_none() || selections.len() < loading {
            return None;
        }
        if self.loads_rows_by_page {
            return Some(RoundPlan { selecting: 0, loading });
        }
        let selecting = column_usage::for_selection(&self.stages);
        let has_late_input = self.inputs.from_key.iter().any(|input| !selecting.contains(&input.column));
        let is_sorted = selections.iter().any(|selection| !selection.keys.is_empty());
        (is_sorted && has_late_input).then_some(RoundPlan { selecting: loading, loading: 0 })
    }

    /// Restricts the aggregation to the work that `round` does for the first `stages` stages.
    ///
    /// Each row gets an extra column. In the first round, it holds the reference. In the second, it holds the
    /// reference's index in the `_LOAD` list, so that rows from different shards can be put back in the selected order.
    pub(super) fn narrow(&mut self, stages: usize, round: ShardQueryRound) {
        let width = self.stages[0].width;
        let stages = stages.min(self.selections().len());
        let all = |keys| TerminalStep::Select(SortAndLimit::first(usize::MAX, keys));
        let is_complete = stages == self.stages.len();
        if matches!(round, ShardQueryRound::Select)
            && self.plan_pages().is_some_and(RoundPlan::has_sorted_pages)
        {
            self.drop_late_steps();
        }
        self.stages.truncate(stages);
        match round {
            ShardQueryRound::Select if stages == 0 => {
                self.stages.push(PipelineStage { width: 1, steps: Vec::new(), end: all(Vec::new()) })
            }
            ShardQueryRound::Select => self.stages.iter_mut().for_each(|stage| stage.width += 1),
            ShardQueryRound::Load(_) => {
                let steps = self.stages.drain(..).flat_map(|stage| stage.steps).collect();
                let end = all(vec![SortKey { column: width, is_descending: false }]);
                self.stages.push(PipelineStage { width: width + 1, steps, end });
            }
        }
        let loads = matches!(round, ShardQueryRound::Load(_));
        if !(loads && is_complete) {
            self.columns = vec![ReplyColumn::Hidden; self.stages[0].width];
        }
        self.inputs.schedule(&column_usage::of_columns(&self.stages, |_| loads));
        self.round = Some(round);
    }

    pub(super) fn reference(&self, index: &Index, found: &MatchedDoc) -> Value {
        let mut out = WireWriter::default();
        let key = found.key(index);
        out.0.reserve(size_of::<u64>() + key.len());
        out.number(index.fingerprint(found.doc, &self.inputs.fields));
        if self.inputs.has_score {
            out.double(found.score);
        }
        found
            .distances
            .iter()
            .for_each(|distance| out.option(distance, |out, &distance| out.double(distance)));
        out.0.extend_from_slice(key);
        Value::Text(out.0)
    }

    /// Decodes a reference. Returns `None` if it is malformed or its key is no longer indexed.
    pub(super) fn resolve(&self, index: &Index, reference: &[u8]) -> Option<MatchedDoc> {
        let mut input = WireReader(reference);
        let fingerprint = input.number()?;
        let score = if self.inputs.has_score { input.double()? } else { 0.0 };
        let distances = self
            .request
            .query
            .similarities()
            .map(|_| input.option(WireReader::double))
            .collect::<Option<_>>()?;
        let doc = index.number_of(input.0)?;
        Some(MatchedDoc {
            doc,
            score,
            distances,
            is_outdated: fingerprint != index.fingerprint(doc, &self.inputs.fields),
        })
    }

    /// Runs the remaining stages on the results of both rounds. Returns `None` if a write between the rounds may have
    /// changed which rows are selected.
    pub fn finish_rounds(
        &self,
        rounds: RoundPlan,
        [mut selected, mut loaded]: [ResultTable; 2],
        seed: u64,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<Option<ResultTable>, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let width = self.stages[0].width;
        let mut rows = RowQueue::default();
        let needs = column_usage::of_columns(&self.stages[..rounds.selecting], |_| false);
        while let Some(before) = selected.rows.pop(width, deadline)? {
            let is_same = |row: &Vec<Value>| {
                (0..width).all(|column| needs[column].is_none() || row[column] == before[column])
            };
            let Some(row) = loaded.rows.pop(width, deadline)?.filter(is_same) else { return Ok(None) };
            rows.push(&row, deadline)?;
        }
        rows.total = selected.rows.total;
        self.run_from(rounds.loading, rows, seed, deadline).map(Some)
    }
}
