//! Runs an aggregation's first stage (up to and including the first GROUPBY, SORTBY or LIMIT) on one shard's documents.
//! Columns needed only by later stages are loaded just for the surviving rows.

use super::AggregationPlan;
use super::inputs::{KeyReader, MatchedDoc, RowLoader};
use super::rows::{RowQueue, work};
use super::stage::RunningStage;
use super::syntax::ShardQueryRound;
use super::top::{SortAndLimit, TopRows};
use crate::deadline::TimeoutChecker;
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::expression::Value;
use crate::highlight::QueryTerms;
use crate::index::{Index, VisibilityFilter};
use crate::postings::DocId;
use crate::scoring::Scorer;
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The minimum number of rows that a sort keeps beyond its limit.
///
/// The top rows are fully loaded only after the sort. By then, concurrent writes may have deleted or changed some of
/// their documents, and spare rows take their place. Larger indexes get more spares, because more documents change
/// during a longer sort.
const SPARE_ROWS: usize = 16;
const DOCUMENTS_PER_SPARE_ROW: usize = 1024;
/// If the spare rows run out, the sort is repeated with its row limit multiplied by this factor.
const GROWTH: usize = 16;

struct ShardScan<'a> {
    aggregation: &'a AggregationPlan,
    loader: RowLoader<'a>,
    is_visible: VisibilityFilter<'a>,
    is_timed_out: &'a dyn Fn() -> bool,
    seed: u64,
}

impl AggregationPlan {
    /// Runs the first stage on the matches of one shard.
    pub fn scan(
        &self,
        (definition, index): (&Arc<IndexDefinition>, &Index),
        is_visible: VisibilityFilter<'_>,
        read_key: KeyReader<'_>,
        seed: u64,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<RowQueue, Error> {
        let AggregationPlan { request, inputs, .. } = self;
        let stage = &self.stages[0];
        let deadline = &TimeoutChecker::new(is_timed_out);
        let query_terms = QueryTerms::new(&request.query.filter, request.language);
        let loader = RowLoader {
            inputs,
            steps: &stage.steps,
            definition,
            index,
            request,
            query_terms,
            read_key,
            deadline,
        };
        let scan = ShardScan { aggregation: self, loader, is_visible, is_timed_out, seed };
        let has_late_columns = inputs.early().len() < inputs.from_key.len() || self.round.is_some();
        match (&self.round, stage.selection()) {
            (Some(ShardQueryRound::Load(references)), _) => scan.referenced(references),
            (_, Some(best)) if has_late_columns && !best.keys.is_empty() && best.end < index.len() => {
                scan.best(best)
            }
            _ => scan.all(),
        }
    }
}

impl<'a> ShardScan<'a> {
    fn start(&self) -> (RunningStage<'a>, Vec<Value>) {
        let stage = &self.aggregation.stages[0];
        (RunningStage::new(stage, self.seed, self.loader.deadline), vec![Value::Missing; stage.width])
    }

    fn for_each_match(
        &self,
        mut visit: impl FnMut(&MatchedDoc) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let RowLoader { index, request, inputs, .. } = &self.loader;
        let mut score_unit = 1.0;
        if inputs.has_score && request.scorer == Scorer::Bm25Norm {
            score_unit = f64::MIN_POSITIVE;
            index.for_each_match(request, true, self.is_visible, self.is_timed_out, &mut |found| {
                score_unit = found.score().max(score_unit);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        index.for_each_match(request, inputs.has_score, self.is_visible, self.is_timed_out, &mut |found| {
            visit(&MatchedDoc::new(found, found.score() / score_unit))
        })
    }

    /// Builds a complete row and adds it to `run`. Returns false if the document is filtered out or no longer matches.
    #[inline]
    fn add(&self, run: &mut RunningStage<'_>, row: &mut [Value], found: &MatchedDoc) -> Result<bool, Error> {
        if !self.loader.fill(row, found, &self.loader.inputs.from_key)? {
            return Ok(false);
        }
        if let Some(ShardQueryRound::Select) = self.aggregation.round {
            row[row.len() - 1] = self.aggregation.reference(self.loader.index, found);
        }
        run.collect(Cow::Borrowed(row)).map(|()| true)
    }

    fn all(&self) -> Result<RowQueue, Error> {
        let (mut run, mut row) = self.start();
        let early = self.loader.inputs.early();
        self.for_each_match(|found| {
            let counts = if run.is_full() {
                self.loader.fill(&mut row, found, early)?
            } else {
                self.add(&mut run, &mut row, found)?
            };
            run.total += u64::from(counts);
            let is_done = run.is_full() && !self.aggregation.is_counted;
            Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        run.into_part()
    }

    fn referenced(&self, references: &[Vec<u8>]) -> Result<RowQueue, Error> {
        let RowLoader { index, inputs, deadline, .. } = self.loader;
        let width = self.aggregation.stages[0].width;
        let mut rows = RowQueue::default();
        let mut row = vec![Value::Missing; width];
        for (place, reference) in references.iter().enumerate() {
            deadline.spend(1 + inputs.fields.len())?;
            if let Some(found) = self.aggregation.resolve(index, reference)
                && self.is_visible.is_none_or(|is_visible| is_visible(found.key(index)))
                && self.loader.fill(&mut row, &found, &inputs.from_key)?
            {
                row[width - 1] = Value::Number(place as f64);
                rows.push(&row, deadline)?;
            }
        }
        Ok(rows)
    }

    /// Sorts the matches using only the first stage's columns, then loads the other columns for the top rows.
    fn best(&self, best: &SortAndLimit) -> Result<RowQueue, Error> {
        let len = best.end + SPARE_ROWS + self.loader.index.len() / DOCUMENTS_PER_SPARE_ROW;
        let mut with_spares = SortAndLimit::first(len, best.keys.clone());
        loop {
            let (mut run, mut row) = self.start();
            let mut lacking = best.end;
            let (top, total) = self.candidates(&with_spares)?;
            run.total = total;
            let mut candidates = top.into_sorted(&with_spares);
            while lacking > 0
                && let Some(candidate) = candidates.next()
            {
                let found = read_found(&candidate[row.len()..]);
                if !self.add(&mut run, &mut row, &found)? {
                    run.total -= 1;
                } else if best.compare(&row, &candidate).is_le() {
                    // Count the row toward the limit only if no concurrent write has moved it down in the sort order. A
                    // row that has moved down may be outranked by later candidates.
                    lacking -= 1;
                }
            }
            if lacking == 0 || total <= with_spares.end as u64 {
                return run.into_part();
            }
            with_spares.end *= GROWTH;
        }
    }

    /// Returns the top rows, each with its [`MatchedDoc`] appended as extra columns, and the total row count.
    fn candidates(&self, best: &SortAndLimit) -> Result<(TopRows, u64), Error> {
        let width = self.aggregation.stages[0].width;
        let early = self.loader.inputs.early();
        let mut top = TopRows::default();
        let mut total = 0;
        let mut row = vec![Value::Missing; width];
        self.for_each_match(|found| {
            if self.loader.fill(&mut row, found, early)? {
                self.loader.deadline.spend(work(&row))?;
                total += 1;
                if top.has_room_for(best, &row) {
                    top.offer(best, row.iter().cloned().chain(write_found(found)).collect());
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((top, total))
    }
}

fn write_found(found: &MatchedDoc) -> impl Iterator<Item = Value> {
    let distances = found.distances.iter().map(|distance| distance.map_or(Value::Missing, Value::Number));
    [Value::Number(found.doc.into()), Value::Number(found.score)].into_iter().chain(distances)
}

fn read_found(values: &[Value]) -> MatchedDoc {
    let [Value::Number(doc), Value::Number(score), ref distances @ ..] = *values else {
        unreachable!("`write_found` has made them")
    };
    MatchedDoc {
        doc: doc as DocId,
        score,
        distances: distances.iter().map(Value::number).collect(),
        is_outdated: false,
    }
}
