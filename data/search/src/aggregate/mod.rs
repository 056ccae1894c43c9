//! FT.AGGREGATE and FT.HYBRID.
//!
//! ```text
//!  on each shard                                   on the client's node
//!  matches ─▶ inputs ─▶ first stage ─▶ RowQueue ─▶ merge ─▶ other stages ─▶ ResultTable ─▶ reply
//! ```
//!
//! A *stage* is any number of APPLY and FILTER steps, followed by one GROUPBY, SORTBY or LIMIT. An aggregation may
//! query the shards in two *rounds*: the first selects documents, and the second loads them.

mod rows;
mod top;
mod reducers;
mod groups;
mod stage;
mod column_usage;
mod inputs;
mod table;
mod syntax;
mod rounds;
mod sorted_pages;
mod scan;
mod planner;
mod hybrid;

pub use hybrid::HybridSearch;
pub use rounds::RoundPlan;
pub use rows::RowQueue;
pub use syntax::CursorOptions;
pub use table::ResultTable;

use crate::arguments::Args;
use crate::deadline::TimeoutChecker;
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::request::SearchRequest;
use inputs::ColumnSources;
use stage::{PipelineStage, RunningStage};
use syntax::{AggregateArgs, ShardQueryRound};
use table::ReplyColumn;

/// A planned FT.AGGREGATE command.
pub struct AggregationPlan {
    request: SearchRequest,
    inputs: ColumnSources,
    /// The stages of the pipeline. Never empty.
    stages: Vec<PipelineStage>,
    columns: Vec<ReplyColumn>,
    /// Whether to keep counting matches after an unsorted LIMIT is reached, so that the reported total is exact.
    is_counted: bool,
    pub cursor: Option<CursorOptions>,
    /// Set if this is one round of a two-round aggregation.
    round: Option<ShardQueryRound>,
    /// The two-round plan to use when there is no cursor, or `None` if a second round would not pay off.
    pub rounds: Option<RoundPlan>,
    /// Whether a cursor can compute each row from its document alone, when it reads the row's page.
    loads_rows_by_page: bool,
}

impl AggregationPlan {
    /// Parses the arguments after `FT.AGGREGATE name`.
    pub fn parse(definition: &IndexDefinition, args: Args<'_>) -> Result<AggregationPlan, Error> {
        planner::plan(definition, AggregateArgs::parse(args)?)
    }

    /// Returns the search whose matches are aggregated.
    pub fn request(&self) -> &SearchRequest {
        &self.request
    }

    /// Returns whether all indexed fields that the aggregation reads are among the first `count` fields of the schema.
    pub fn needs_only(&self, count: usize) -> bool {
        self.inputs.fields.last().is_none_or(|&last| last < count)
    }

    /// Merges the shards' results from [`AggregationPlan::scan`], and runs the remaining stages.
    pub fn finish(
        &self,
        mut parts: Vec<RowQueue>,
        seed: u64,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<ResultTable, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let mut rows = if let (Some(selection), 1) = (self.stages[0].selection(), parts.len()) {
            // A single shard's result is already sorted, so skip the merge and only apply the LIMIT offset.
            parts.remove(0).skip(selection.start, deadline)?
        } else {
            let mut run = RunningStage::new(&self.stages[0], seed, deadline);
            parts.into_iter().try_for_each(|part| run.merge(part))?;
            run.into_rows()?
        };
        if let Some(knn) = &self.request.query.knn {
            rows.total = rows.total.min(knn.k as u64);
        }
        self.run_from(1, rows, seed, deadline)
    }

    fn run_from(
        &self,
        first: usize,
        mut rows: RowQueue,
        seed: u64,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<ResultTable, Error> {
        for stage in &self.stages[first..] {
            let mut run = RunningStage::new(stage, seed, deadline);
            run.total = rows.total;
            while let Some(mut row) = rows.pop(stage.width, deadline)? {
                run.push(&mut row)?;
            }
            rows = run.into_rows()?;
        }
        Ok(ResultTable { columns: self.columns.clone(), rows })
    }
}
