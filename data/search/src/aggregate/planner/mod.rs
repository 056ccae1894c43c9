//! Turns the clauses of an aggregation into *stages*. A stage is any number of APPLY and FILTER steps, followed by one
//! GROUPBY, SORTBY or LIMIT.

mod columns;
mod reduce;

use super::groups::GroupByClause;
use super::inputs::{IndexColumnSource, KeyColumnSource};
use super::stage::{PipelineStage, RowStep, TerminalStep};
use super::syntax::{AggregateArgs, AggregateClause, ReduceClause, alias, bare};
use super::table::ReplyColumn;
use super::top::{SortAndLimit, SortKey};
use super::{AggregationPlan, column_usage};
use crate::arguments::{ArgCursor, Args};
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::expression::{Expression, ResolvedOperand, UnresolvedName, Value};
use crate::limits;
use crate::node_options::check_limit;
use crate::options::ParsedSearchOptions;
use crate::request::SearchRequest;
use crate::scoring::Scorer;
use columns::ColumnResolver;
use std::collections::BTreeMap;

/// The number of rows that FT.HYBRID and SORTBY return when there is no MAX, LIMIT or cursor.
const DEFAULT_LIMIT: usize = 10;

struct AggregationPlanner<'a> {
    columns: ColumnResolver<'a>,
    parameters: BTreeMap<&'a [u8], &'a [u8]>,
    /// The total size in bytes of the expressions parsed so far, including the values of their parameters.
    expression_bytes: usize,
    max_results: usize,
    stages: Vec<PipelineStage>,
    /// The steps of the stage being built.
    steps: Vec<RowStep>,
}

pub(super) fn plan(
    definition: &IndexDefinition,
    mut syntax: AggregateArgs<'_>,
) -> Result<AggregationPlan, Error> {
    let round = syntax.round.take();
    let syntax = &syntax;
    let request = SearchRequest::parse(definition, &syntax.search)?;
    let mut planner = AggregationPlanner {
        columns: ColumnResolver::new(definition, request.returns_arrays),
        parameters: ParsedSearchOptions::parse(definition, &syntax.search[1..])?.context.parameters,
        expression_bytes: 0,
        max_results: request.node.max_results.unwrap_or(usize::MAX),
        stages: Vec::new(),
        steps: Vec::new(),
    };
    planner.begin(&request, syntax)?;
    let mut clauses = Vec::from_iter(&syntax.clauses);
    // A LIMIT written right before the first SORTBY must apply after the sort. `AggregationPlanner::sort` normally achieves this
    // by merging the two clauses, but only if no earlier stage has sorted the rows. KNN and FT.HYBRID add such a stage
    // implicitly, so swap the clauses in that case.
    if let Some(at @ 1..) = clauses.iter().position(|clause| matches!(clause, AggregateClause::Sort(..)))
        && matches!(clauses[at - 1], AggregateClause::Limit { .. })
        && !planner.stages.is_empty()
    {
        clauses.swap(at - 1, at);
    }
    clauses.into_iter().try_for_each(|clause| planner.add(clause))?;
    if has_default_limit(syntax) {
        planner.limit(0, DEFAULT_LIMIT)?;
    }
    let has_independent_rows =
        planner.stages.is_empty() && request.query.ranges.is_empty() && request.scorer != Scorer::Bm25Norm;
    if planner.stages.is_empty() || !planner.steps.is_empty() {
        planner.limit(0, usize::MAX)?;
    }
    planner.set_widths();
    let AggregationPlanner { columns: ColumnResolver { mut inputs, list: columns, .. }, stages, .. } =
        planner;
    inputs.fields = request.fields(definition);
    inputs.schedule(&column_usage::of_columns(&stages, |column| {
        !matches!(columns.get(column), Some(ReplyColumn::Hidden))
    }));
    let loads_rows_by_page = has_independent_rows && !inputs.from_key.is_empty();
    let is_counted =
        syntax.is_counted || matches!(stages[0].end, TerminalStep::Select(SortAndLimit { end: 0, .. }));
    let mut whole = AggregationPlan {
        request,
        inputs,
        stages,
        columns,
        is_counted,
        cursor: syntax.cursor,
        round: None,
        rounds: None,
        loads_rows_by_page,
    };
    match round {
        Some((stages, round)) => whole.narrow(stages, round),
        None => whole.rounds = whole.plan_rounds(),
    }
    Ok(whole)
}

fn has_default_limit(syntax: &AggregateArgs<'_>) -> bool {
    let mut last =
        syntax.clauses.iter().rev().take_while(|clause| !matches!(clause, AggregateClause::Group(..)));
    (syntax.fused.is_some() || last.clone().any(|clause| matches!(clause, AggregateClause::Sort(..))))
        && !last
            .any(|clause| matches!(clause, AggregateClause::Sort(_, Some(_)) | AggregateClause::Limit { .. }))
        && syntax.cursor.is_none()
}

impl<'a> AggregationPlanner<'a> {
    /// Adds the implicit columns (scores and distances) and the implicit sort for KNN or FT.HYBRID.
    fn begin(&mut self, request: &'a SearchRequest, syntax: &AggregateArgs<'a>) -> Result<(), Error> {
        for (place, to) in request.query.similarities().enumerate() {
            if let Some(name) = &to.alias {
                self.show(name, IndexColumnSource::Distance(place))?;
            }
        }
        if syntax.adds_scores {
            self.show(b"__score", IndexColumnSource::Score)?;
        }
        // Each shard finds its own K neighbors, so select the global top K before any other step.
        if let Some(knn) = &request.query.knn {
            self.sort_by(IndexColumnSource::Distance(0), knn.k)?;
        }
        let Some((names, ranked)) = syntax.fused.and_then(<[_]>::split_first_chunk::<3>) else {
            return Ok(());
        };
        for (rank, [key, scores @ ..]) in ranked.as_chunks::<4>().0.iter().enumerate() {
            let [text, vector, combined] = scores.map(|bytes| bytes.try_into().ok().map(f64::from_le_bytes));
            self.columns.inputs.fused.insert(key.to_vec(), [text, vector, combined, Some(rank as f64)]);
        }
        self.columns
            .special
            .extend([&b"__score"[..], b"__combined_score"].map(|name| (name, IndexColumnSource::Fused(2))));
        if !syntax
            .clauses
            .iter()
            .any(|clause| matches!(clause, AggregateClause::Load(_) | AggregateClause::LoadAll))
        {
            self.columns.find(b"__key")?;
            if names[2].is_empty() {
                self.columns.find(b"__score")?;
            }
        }
        for (place, name) in names.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
            self.show(name, IndexColumnSource::Fused(place))?;
        }
        self.sort_by(IndexColumnSource::Fused(3), usize::MAX)
    }

    fn show(&mut self, name: &'a [u8], input: IndexColumnSource) -> Result<(), Error> {
        self.columns.special.insert(name, input);
        self.columns.find(name).map(drop)
    }

    fn sort_by(&mut self, input: IndexColumnSource, end: usize) -> Result<(), Error> {
        let column = self.columns.add_from_index(ReplyColumn::Hidden, input)?;
        self.end_stage(TerminalStep::Select(SortAndLimit::first(
            end,
            vec![SortKey { column, is_descending: false }],
        )))
    }

    fn add(&mut self, clause: &AggregateClause<'_>) -> Result<(), Error> {
        match *clause {
            AggregateClause::LoadAll => self.columns.load_all()?,
            AggregateClause::Load(list) => {
                let mut list = ArgCursor(list);
                while let Some(identifier) = list.next().map(bare) {
                    self.columns.load(identifier, alias(&mut list)?.unwrap_or(identifier))?;
                }
            }
            AggregateClause::Apply { expression, name } => {
                let step = RowStep::Apply(self.expression(expression)?, self.columns.assign(name)?);
                self.steps.push(step);
            }
            AggregateClause::Filter(expression) => {
                let step = RowStep::Filter(self.expression(expression)?);
                self.steps.push(step);
            }
            AggregateClause::Group(keys, ref reducers) => self.group(keys, reducers)?,
            AggregateClause::Sort(keys, max) => self.sort(keys, max.unwrap_or(usize::MAX))?,
            AggregateClause::Limit { start, end } => {
                check_limit((start, end - start), self.max_results)?;
                self.limit(start, end)?;
            }
        }
        Ok(())
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression, Error> {
        self.count_bytes(text)?;
        Expression::parse(text, &mut |name| match name {
            UnresolvedName::Property(name) => self.columns.find(name).map(ResolvedOperand::Column),
            UnresolvedName::MatchedTerms => self
                .columns
                .add_from_key(ReplyColumn::Hidden, KeyColumnSource::MatchedTerms)
                .map(ResolvedOperand::Column),
            UnresolvedName::Parameter(name) => {
                let value = *self.parameters.get(name).ok_or_else(|| Error::NoParameter(name.into()))?;
                self.count_bytes(value).map(|()| ResolvedOperand::Constant(Value::Text(value.to_vec())))
            }
        })
    }

    fn count_bytes(&mut self, text: &[u8]) -> Result<(), Error> {
        self.expression_bytes += text.len();
        let limit = limits::PIPELINE_BYTES;
        if self.expression_bytes > limit {
            Err(Error::Limit { what: "bytes in expressions", limit })
        } else {
            Ok(())
        }
    }

    fn group(&mut self, keys: Args<'_>, reducers: &[ReduceClause<'_>]) -> Result<(), Error> {
        if reducers.len() > limits::REDUCERS {
            return Err(Error::Limit { what: "reducers", limit: limits::REDUCERS });
        }
        let keys = keys.iter().map(|key| bare(key));
        let grouping = GroupByClause {
            keys: keys.clone().map(|key| self.columns.find(key)).collect::<Result<_, _>>()?,
            reducers: reducers
                .iter()
                .map(|reduce| reduce.plan(&mut self.columns))
                .collect::<Result<_, _>>()?,
        };
        self.end_stage(TerminalStep::Group(grouping))?;
        self.set_widths();
        self.columns.group(keys.map(Vec::from).chain(reducers.iter().map(ReduceClause::property)))
    }

    fn sort(&mut self, keys: Args<'_>, max: usize) -> Result<(), Error> {
        let keys = self.columns.sort_keys(keys)?;
        match &mut self.stages[..] {
            // A LIMIT on unordered rows is free to choose which rows it keeps, so fold this sort into the preceding
            // LIMIT and keep the top rows.
            [PipelineStage { end: TerminalStep::Select(limit), .. }]
            | [
                ..,
                PipelineStage { end: TerminalStep::Group(_), .. },
                PipelineStage { end: TerminalStep::Select(limit), .. },
            ] if limit.keys.is_empty() && self.steps.is_empty() => {
                (limit.keys, limit.end) = (keys, limit.end.min(limit.start.saturating_add(max)));
                Ok(())
            }
            _ => self.end_stage(TerminalStep::Select(SortAndLimit::first(max, keys))),
        }
    }

    fn limit(&mut self, start: usize, end: usize) -> Result<(), Error> {
        // Push the limit down into the previous stage, unless a FILTER in between may drop rows.
        if let Some(PipelineStage { end: TerminalStep::Select(before), .. }) = self.stages.last_mut()
            && !self.steps.iter().any(|step| matches!(step, RowStep::Filter(_)))
        {
            before.end = before.end.min(before.start.saturating_add(end));
        }
        self.end_stage(TerminalStep::Select(SortAndLimit { start, ..SortAndLimit::first(end, Vec::new()) }))
    }

    fn end_stage(&mut self, end: TerminalStep) -> Result<(), Error> {
        if self.stages.len() == limits::STAGES {
            return Err(Error::Limit { what: "steps with GROUPBY, SORTBY or LIMIT", limit: limits::STAGES });
        }
        self.stages.push(PipelineStage { width: 0, steps: std::mem::take(&mut self.steps), end });
        Ok(())
    }

    /// Sets the row width (column count) of all stages since the last GROUPBY. These stages share one width, because a
    /// later stage may add a column that the first stage must load.
    fn set_widths(&mut self) {
        for stage in self.stages.iter_mut().filter(|stage| stage.width == 0) {
            stage.width = self.columns.list.len().max(1);
        }
    }
}
