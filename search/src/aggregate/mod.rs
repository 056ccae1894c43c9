//! FT.AGGREGATE and FT.HYBRID.
//!
//! ```text
//!  on each shard                          on the node of the client
//!  matches ─▶ inputs ─▶ first stage ─▶ Rows ─▶ merge ─▶ other stages ─▶ Table ─▶ reply
//! ```
//!
//! A stage is any number of APPLY and FILTER, and then one GROUPBY, SORTBY or LIMIT.

mod rows;
mod top;
mod reducers;
mod groups;
mod stage;
mod inputs;
mod table;
mod syntax;
mod planner;
mod hybrid;

pub use hybrid::Hybrid;
pub use inputs::KeyReader;
pub use rows::Rows;
pub use syntax::CursorOptions;
pub use table::Table;

use crate::arguments::Args;
use crate::deadline::Deadline;
use crate::definition::Definition;
use crate::error::Error;
use crate::expression::Value;
use crate::index::{Index, Visibility};
use crate::request::Request;
use crate::scoring::Scorer;
use inputs::{FromIndex, Inputs, Loader};
use protocol::ArgVec;
use stage::{Run, Stage};
use std::ops::ControlFlow;
use std::sync::Arc;
use syntax::Syntax;
use table::Column;

pub struct Aggregation {
    request: Request,
    inputs: Inputs,
    /// At least one.
    stages: Vec<Stage>,
    columns: Vec<Column>,
    /// Whether the total includes the matches after an unsorted LIMIT.
    is_counted: bool,
    pub cursor: Option<CursorOptions>,
    /// If a cursor can read its keys page by page: the arguments of an aggregation that finds only these keys.
    pub args_for_keys: Option<ArgVec>,
}

impl Aggregation {
    /// Parses the arguments after `FT.AGGREGATE name`.
    pub fn parse(definition: &Definition, args: Args<'_>) -> Result<Aggregation, Error> {
        planner::plan(definition, &Syntax::parse(args)?)
    }

    /// Returns the search whose matches are aggregated.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Returns the places in the schema of the fields whose values come from the index.
    pub fn indexed_fields(&self) -> impl Iterator<Item = usize> {
        self.inputs.from_index.iter().filter_map(|input| match input.1 {
            FromIndex::Field(place) => Some(place),
            _ => None,
        })
    }

    /// Runs the first stage on the matches of one shard.
    pub fn scan(
        &self,
        (definition, index): (&Arc<Definition>, &Index),
        is_visible: Visibility<'_>,
        read_key: KeyReader<'_>,
        seed: u64,
        is_late: &dyn Fn() -> bool,
    ) -> Result<Rows, Error> {
        let (request, deadline) = (&self.request, &Deadline::new(is_late));
        let mut loader = Loader::new(&self.inputs, definition, request, read_key, deadline);
        if self.inputs.has_score() && request.scorer == Scorer::Bm25Norm {
            loader.score_unit = f64::MIN_POSITIVE;
            index.for_each_match(request, true, is_visible, is_late, &mut |found| {
                loader.score_unit = loader.score_unit.max(found.score());
                Ok(ControlFlow::Continue(()))
            })?;
        }
        let mut run = Run::new(&self.stages[0], seed, deadline);
        let mut row = vec![Value::Missing; self.stages[0].width];
        index.for_each_match(request, self.inputs.has_score(), is_visible, is_late, &mut |found| {
            if loader.fill(&mut row, found)? {
                run.total += 1;
                run.push(&mut row)?;
            }
            Ok(if run.is_full() && !self.is_counted {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        run.into_part()
    }

    /// Encodes the result of [`Aggregation::scan`] for the node that has asked.
    pub fn encode(&self, part: &Rows) -> Vec<u8> {
        if self.request.node.reads_integers { part.encode() } else { part.rounded().encode() }
    }

    /// Merges the results of [`Aggregation::scan`], and runs the other stages.
    pub fn finish(&self, parts: Vec<Rows>, seed: u64, is_late: &dyn Fn() -> bool) -> Result<Table, Error> {
        let deadline = &Deadline::new(is_late);
        let mut run = Run::new(&self.stages[0], seed, deadline);
        parts.into_iter().try_for_each(|part| run.merge(part))?;
        let mut rows = run.into_rows()?;
        if let Some(knn) = &self.request.query.knn {
            rows.total = rows.total.min(knn.k as u64);
        }
        for stage in &self.stages[1..] {
            let mut run = Run::new(stage, seed, deadline);
            run.total = rows.total;
            while let Some(mut row) = rows.pop(stage.width, deadline)? {
                run.push(&mut row)?;
            }
            rows = run.into_rows()?;
        }
        Ok(Table { columns: self.columns.clone(), rows })
    }
}
