//! Builds the row for a matching document, using values from the index and from the key itself.

use super::column_usage::ColumnFirstUse;
use super::rows::work;
use super::stage::{RowStep, run_steps};
use crate::deadline::TimeoutChecker;
use crate::definition::{FieldKind, FieldPath, IndexDefinition};
use crate::document::{Document, SourceValue};
use crate::error::Error;
use crate::expression::{BYTES_PER_WORK, Value};
use crate::highlight::QueryTerms;
use crate::hits::SortValue;
use crate::index::{DocMatch, Index};
use crate::postings::DocId;
use crate::query::FieldSet;
use crate::request::SearchRequest;
use crate::words;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Looks up a key and, if it exists, passes its value to a callback. The callback's `bool` argument is true if the key
/// may have changed since it was indexed.
pub(super) type KeyReader<'a> = &'a dyn Fn(&[u8], &mut dyn FnMut(SourceValue<'_>, bool)) -> Result<(), Error>;

/// A column value that is available without reading the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexColumnSource {
    Key,
    Score,
    /// The distance from the query's nth vector clause.
    Distance(usize),
    /// The nth field of the schema.
    Field(usize),
    /// The nth FT.HYBRID value (a score or the rank) stored for the key in [`ColumnSources::fused`].
    Fused(usize),
}

/// A column value that must be read from the key.
pub(super) enum KeyColumnSource {
    Field {
        location: FieldPath,
        is_numeric: bool,
    },
    /// The JSON array of all matches of a path.
    Matches(FieldPath),
    /// A map of all fields of a hash, or of the whole JSON document.
    All,
    MatchedTerms,
}

pub(super) struct KeyColumn {
    pub column: usize,
    pub from: KeyColumnSource,
    pub need: ColumnFirstUse,
}

/// Describes where each input column comes from: the index or the key.
#[derive(Default)]
pub(super) struct ColumnSources {
    pub from_index: Vec<(usize, IndexColumnSource)>,
    /// The columns to read from the key, sorted by their first use in the pipeline.
    pub from_key: Vec<KeyColumn>,
    /// The indexed fields that the whole pipeline reads. An aggregation may query the shards twice, first to select
    /// documents and then to load them. This set covers both requests.
    pub fields: FieldSet,
    pub has_score: bool,
    /// For FT.HYBRID, each key's text score, vector score, combined score and rank.
    pub fused: BTreeMap<Vec<u8>, [Option<f64>; 4]>,
}

impl ColumnSources {
    /// Drops unused inputs, and records when each remaining input must be read.
    pub(super) fn schedule(&mut self, needs: &[Option<ColumnFirstUse>]) {
        let need_of = |column: usize| needs.get(column).copied().flatten();
        self.from_index.retain(|&(column, _)| need_of(column).is_some());
        self.from_key.retain_mut(|input| need_of(input.column).map(|need| input.need = need).is_some());
        self.from_key.sort_by_key(|input| input.need);
        debug_assert!(self.from_key.is_sorted_by_key(|input| input.need.step));
        for &(_, input) in &self.from_index {
            match input {
                IndexColumnSource::Score => self.has_score = true,
                IndexColumnSource::Field(place) => _ = self.fields.insert(place),
                _ => {}
            }
        }
    }

    /// Returns the entries of `from_key` that the first stage needs.
    pub(super) fn early(&self) -> &[KeyColumn] {
        &self.from_key[..self.from_key.partition_point(|input| input.need.stage == 0)]
    }
}

/// A matching document, with its score and vector distances.
pub(super) struct MatchedDoc {
    pub doc: DocId,
    pub score: f64,
    pub distances: Vec<Option<f64>>,
    /// Whether the indexed document has changed since the query matched it.
    pub is_outdated: bool,
}

impl MatchedDoc {
    #[inline]
    pub(super) fn new(found: &DocMatch<'_>, score: f64) -> MatchedDoc {
        MatchedDoc { doc: found.doc, score, distances: found.distances(), is_outdated: false }
    }

    pub(super) fn key<'a>(&self, index: &'a Index) -> &'a [u8] {
        index.key_of(self.doc).expect("it was found in this snapshot")
    }
}

pub(super) struct RowLoader<'a> {
    pub inputs: &'a ColumnSources,
    /// The APPLY and FILTER steps of the pipeline's first stage.
    pub steps: &'a [RowStep],
    pub definition: &'a IndexDefinition,
    pub index: &'a Index,
    pub request: &'a SearchRequest,
    pub query_terms: QueryTerms<'a>,
    pub read_key: KeyReader<'a>,
    pub deadline: &'a TimeoutChecker<'a>,
}

impl RowLoader<'_> {
    /// Fills a row and runs the APPLY and FILTER steps on it. All columns come from the same version of the key, even
    /// if the key is modified concurrently. The inputs in `wanted` are read lazily.
    ///
    /// Returns false if a FILTER drops the row, or if the key has been deleted or no longer matches the query.
    #[inline]
    pub(super) fn fill(
        &self,
        row: &mut [Value],
        found: &MatchedDoc,
        wanted: &[KeyColumn],
    ) -> Result<bool, Error> {
        if found.is_outdated {
            return Ok(self.fill_from_key(row, found, wanted, wanted)? == ControlFlow::Break(true));
        }
        self.read_index(row, self.index, found)?;
        let mut done = 0;
        for inputs in wanted.chunk_by(|a, b| a.need.step == b.need.step) {
            let step = inputs[0].need.step;
            if !run_steps(&self.steps[done..step], row, self.deadline)? {
                return Ok(false);
            }
            done = step;
            if let ControlFlow::Break(is_kept) = self.fill_from_key(row, found, inputs, wanted)? {
                return Ok(is_kept);
            }
        }
        run_steps(&self.steps[done..], row, self.deadline)
    }

    /// Reads the inputs in `next` from the key. Returns `Continue` if the key is unchanged since it matched.
    ///
    /// If the key may have changed, the columns filled so far may be stale, so this rebuilds the whole row with all of
    /// `wanted` and reruns the steps. It then returns `Break` with whether to keep the row. A deleted key yields
    /// `Break(false)`.
    fn fill_from_key(
        &self,
        row: &mut [Value],
        found: &MatchedDoc,
        next: &[KeyColumn],
        wanted: &[KeyColumn],
    ) -> Result<ControlFlow<bool>, Error> {
        let mut exists = Ok(false);
        let mut later = None;
        (self.read_key)(found.key(self.index), &mut |source, is_written| {
            later = (is_written || found.is_outdated).then(|| Document::extract(self.definition, source));
            exists =
                self.read_source(row, source, if later.is_some() { wanted } else { next }).map(|()| true);
        })?;
        if !exists? {
            return Ok(ControlFlow::Break(false));
        }
        let Some(later) = later else { return Ok(ControlFlow::Continue(())) };
        Ok(ControlFlow::Break(
            self.read_later(row, found, later)? && run_steps(self.steps, row, self.deadline)?,
        ))
    }

    /// Fills the columns that normally come from the index, using `later`, a newer version of the document. If a
    /// relevant field has changed, reruns the query on a temporary index that holds only this version. Returns false if
    /// it no longer matches.
    fn read_later(&self, row: &mut [Value], found: &MatchedDoc, later: Document) -> Result<bool, Error> {
        let key = found.key(self.index);
        let fields = &self.inputs.fields;
        self.deadline.spend(later.growth_bytes() / BYTES_PER_WORK + self.request.query.clauses)?;
        if !found.is_outdated && self.index.is_current(key, &later, fields) {
            return self.read_index(row, self.index, found).map(|()| true);
        }
        let alone = self.index.of_one(key, later, fields);
        let mut matches = false;
        alone.for_each_match(self.request, false, None, &|| false, &mut |again| {
            matches = true;
            self.read_index(row, &alone, &MatchedDoc::new(again, found.score)).map(ControlFlow::Break)
        })?;
        Ok(matches)
    }

    #[inline]
    fn read_index(&self, row: &mut [Value], index: &Index, found: &MatchedDoc) -> Result<(), Error> {
        let number = |number: Option<f64>| number.map_or(SortValue::Missing, SortValue::Number);
        for &(column, input) in &self.inputs.from_index {
            let value = match input {
                IndexColumnSource::Key => SortValue::Text(found.key(index)),
                IndexColumnSource::Score => SortValue::Number(found.score),
                IndexColumnSource::Distance(place) => number(found.distances.get(place).copied().flatten()),
                IndexColumnSource::Field(place) => index.sort_value(found.doc, place),
                IndexColumnSource::Fused(place) => {
                    number(self.inputs.fused.get(found.key(index)).and_then(|row| row[place]))
                }
            };
            if let SortValue::Text(text) = value {
                self.deadline.spend(text.len() / BYTES_PER_WORK)?;
            }
            let rest =
                if let IndexColumnSource::Field(place) = input { index.rest(found.doc, place) } else { None };
            match (value, &mut row[column]) {
                // Reuse the previous row's allocation.
                (SortValue::Text(text), Value::Text(old)) => text.clone_into(old),
                (SortValue::Number(number), Value::Number(old)) if rest.is_none() => *old = number,
                (SortValue::Text(text), old) => *old = Value::Text(text.to_vec()),
                (SortValue::Number(number), old) => *old = Value::from_parts(number, rest),
                (SortValue::Missing, old) => *old = Value::Missing,
            }
        }
        Ok(())
    }

    fn read_source(
        &self,
        row: &mut [Value],
        source: SourceValue<'_>,
        inputs: &[KeyColumn],
    ) -> Result<(), Error> {
        let as_returned =
            |matches: &[json::JsonValueView<'_>]| self.request.json_value(matches).flatten().map(Value::Text);
        for KeyColumn { column, from, .. } in inputs {
            let value = match (from, source) {
                (KeyColumnSource::Field { location, is_numeric }, _) => {
                    value_at(location, *is_numeric, source)
                }
                (KeyColumnSource::Matches(location), SourceValue::Json(root)) => {
                    as_returned(&location.select(root))
                }
                (KeyColumnSource::Matches(_), SourceValue::Hash { .. }) => None,
                (KeyColumnSource::All, SourceValue::Json(root)) => {
                    as_returned(&[root.view()]).map(|text| Value::Map(vec![(b"$".to_vec(), text)]))
                }
                (KeyColumnSource::All, SourceValue::Hash { hash, now_ms }) => {
                    let all = hash
                        .live(now_ms)
                        .iter()
                        .map(|(name, value)| (name.to_vec(), Value::Text(value.to_vec())));
                    Some(Value::Map(all.collect()))
                }
                (KeyColumnSource::MatchedTerms, _) => Some(self.matched_terms(source)?),
            };
            row[*column] = value.unwrap_or_default();
            self.deadline.spend(work(row[*column].items()))?;
        }
        Ok(())
    }

    /// Returns the words in the document's TEXT fields that match a query term, in query order.
    fn matched_terms(&self, source: SourceValue<'_>) -> Result<Value, Error> {
        let mut terms = BTreeSet::new();
        for field in self.definition.fields.iter().filter(|field| field.is_indexed) {
            let FieldKind::Text { is_stemmed, .. } = field.kind else { continue };
            let Some(Value::Text(text)) = value_at(&field.location, false, source) else { continue };
            for word in words::spans(&text).map(|bytes| words::normalized(&text[bytes])) {
                self.deadline.spend(self.request.query.clauses)?;
                terms.extend(
                    self.query_terms
                        .clause_of(&word, is_stemmed, field.is_phonetic)
                        .map(|clause| (clause, word.to_vec())),
                );
            }
        }
        Ok(Value::List(terms.into_iter().map(|(_, word)| Value::Text(word)).collect()))
    }
}

fn value_at(location: &FieldPath, is_numeric: bool, source: SourceValue<'_>) -> Option<Value> {
    match source {
        SourceValue::Hash { hash, now_ms } => {
            let text = hash.live(now_ms).get(&location.identifier)?.to_vec();
            Some(is_numeric.then(|| Value::parse_number(&text)).flatten().unwrap_or(Value::Text(text)))
        }
        SourceValue::Json(root) => location.select(root).first().copied().map(Value::from),
    }
}
