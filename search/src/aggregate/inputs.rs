//! Makes the row of a match, from the index and from the key.

use super::rows::work;
use crate::deadline::Deadline;
use crate::definition::{Definition, Kind, Location};
use crate::document::{Document, Source};
use crate::error::Error;
use crate::expression::{BYTES_PER_WORK, Value};
use crate::highlight::Sought;
use crate::hits::SortValue;
use crate::index::{Index, Match};
use crate::request::Request;
use crate::words;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Calls the function with the value of a key, if it exists, and with whether it may have changed since it was indexed.
pub type KeyReader<'a> = &'a dyn Fn(&[u8], &mut dyn FnMut(Source<'_>, bool)) -> Result<(), Error>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FromIndex {
    Key,
    Score,
    /// A place among the similarities of the query.
    Distance(usize),
    /// A place in the schema.
    Field(usize),
    /// A place in a row of [`Inputs::fused`].
    Fused(usize),
}

pub enum FromKey {
    Field {
        location: Location,
        is_numeric: bool,
    },
    /// The JSON array of all matches of a path.
    Matches(Location),
    /// A map of all fields of a hash, or of the whole JSON document.
    All,
    MatchedTerms,
}

/// The sources of columns.
#[derive(Default)]
pub struct Inputs {
    pub from_index: Vec<(usize, FromIndex)>,
    pub from_key: Vec<(usize, FromKey)>,
    /// The three scores and the rank that FT.HYBRID has given each key.
    pub fused: BTreeMap<Vec<u8>, [Option<f64>; 4]>,
}

impl Inputs {
    pub fn has_score(&self) -> bool {
        self.from_index.iter().any(|(_, input)| *input == FromIndex::Score)
    }
}

pub struct Loader<'a> {
    inputs: &'a Inputs,
    definition: &'a Arc<Definition>,
    request: &'a Request,
    sought: Sought<'a>,
    read_key: KeyReader<'a>,
    deadline: &'a Deadline<'a>,
    /// Scores are divided by it.
    pub score_unit: f64,
}

impl<'a> Loader<'a> {
    pub fn new(
        inputs: &'a Inputs,
        definition: &'a Arc<Definition>,
        request: &'a Request,
        read_key: KeyReader<'a>,
        deadline: &'a Deadline<'a>,
    ) -> Loader<'a> {
        let sought = Sought::new(&request.query.filter, request.language);
        Loader { inputs, definition, request, sought, read_key, deadline, score_unit: 1.0 }
    }

    /// Fills a row from one state of the key. Returns false if the key is gone, or does not match any more.
    #[inline]
    pub fn fill(&self, row: &mut [Value], found: &Match<'_>) -> Result<bool, Error> {
        self.read_index(row, found, found.score())?;
        if self.inputs.from_key.is_empty() { Ok(true) } else { self.fill_from_key(row, found) }
    }

    fn fill_from_key(&self, row: &mut [Value], found: &Match<'_>) -> Result<bool, Error> {
        let (mut exists, mut changed) = (Ok(false), None);
        (self.read_key)(found.key(), &mut |source, may_have_changed| {
            exists = self.read_source(row, source).map(|()| true);
            changed = may_have_changed.then(|| Document::extract(self.definition, source));
        })?;
        let (Ok(_), Some(document)) = (&exists, changed) else { return exists };
        let (mut alone, mut matches) = (Index::new(self.definition.clone(), 0), false);
        self.deadline.spend(document.growth_bytes() / BYTES_PER_WORK + self.request.query.clauses)?;
        alone.put(found.key(), document);
        alone.for_each_match(self.request, false, None, &|| false, &mut |later| {
            matches = true;
            self.read_index(row, later, found.score()).map(ControlFlow::Break)
        })?;
        Ok(matches)
    }

    #[inline]
    fn read_index(&self, row: &mut [Value], found: &Match<'_>, score: f64) -> Result<(), Error> {
        let number = |number: Option<f64>| number.map_or(SortValue::Missing, SortValue::Number);
        for &(column, input) in &self.inputs.from_index {
            let value = match input {
                FromIndex::Key => SortValue::Text(found.key()),
                FromIndex::Score => SortValue::Number(score / self.score_unit),
                FromIndex::Distance(place) => number(found.distance(place)),
                FromIndex::Field(place) => found.sort_value(place),
                FromIndex::Fused(place) => {
                    number(self.inputs.fused.get(found.key()).and_then(|row| row[place]))
                }
            };
            if let SortValue::Text(text) = value {
                self.deadline.spend(text.len() / BYTES_PER_WORK)?;
            }
            let rest = if let FromIndex::Field(place) = input { found.rest(place) } else { None };
            match (value, &mut row[column]) {
                // The memory of the last row is used again.
                (SortValue::Text(text), Value::Text(old)) => text.clone_into(old),
                (SortValue::Number(number), Value::Number(old)) if rest.is_none() => *old = number,
                (SortValue::Text(text), old) => *old = Value::Text(text.to_vec()),
                (SortValue::Number(number), old) => *old = Value::from_parts(number, rest),
                (SortValue::Missing, old) => *old = Value::Missing,
            }
        }
        Ok(())
    }

    fn read_source(&self, row: &mut [Value], source: Source<'_>) -> Result<(), Error> {
        let as_returned =
            |matches: &[json::View<'_>]| self.request.json_value(matches).flatten().map(Value::Text);
        for (column, input) in &self.inputs.from_key {
            let value = match (input, source) {
                (FromKey::Field { location, is_numeric }, _) => value_at(location, *is_numeric, source),
                (FromKey::Matches(location), Source::Json(root)) => as_returned(&location.select(root)),
                (FromKey::Matches(_), Source::Hash { .. }) => None,
                (FromKey::All, Source::Json(root)) => {
                    as_returned(&[root.view()]).map(|text| Value::Map(vec![(b"$".to_vec(), text)]))
                }
                (FromKey::All, Source::Hash { hash, now_ms }) => {
                    let all = hash
                        .live(now_ms)
                        .iter()
                        .map(|(name, value)| (name.to_vec(), Value::Text(value.to_vec())));
                    Some(Value::Map(all.collect()))
                }
                (FromKey::MatchedTerms, _) => Some(self.matched_terms(source)?),
            };
            row[*column] = value.unwrap_or_default();
            self.deadline.spend(work(row[*column].items()))?;
        }
        Ok(())
    }

    /// Returns the words in the TEXT fields that the query looks for, in the order of the query.
    fn matched_terms(&self, source: Source<'_>) -> Result<Value, Error> {
        let mut terms = BTreeSet::new();
        for field in self.definition.fields.iter().filter(|field| field.is_indexed) {
            let Kind::Text { is_stemmed, .. } = field.kind else { continue };
            let Some(Value::Text(text)) = value_at(&field.location, false, source) else { continue };
            for word in words::spans(&text).map(|bytes| words::normalized(&text[bytes])) {
                self.deadline.spend(self.request.query.clauses)?;
                terms.extend(
                    self.sought
                        .clause_of(&word, is_stemmed, field.is_phonetic)
                        .map(|clause| (clause, word.to_vec())),
                );
            }
        }
        Ok(Value::List(terms.into_iter().map(|(_, word)| Value::Text(word)).collect()))
    }
}

fn value_at(location: &Location, is_numeric: bool, source: Source<'_>) -> Option<Value> {
    match source {
        Source::Hash { hash, now_ms } => {
            let text = hash.live(now_ms).get(&location.identifier)?.to_vec();
            Some(is_numeric.then(|| Value::parse_number(&text)).flatten().unwrap_or(Value::Text(text)))
        }
        Source::Json(root) => location.select(root).first().copied().map(Value::from),
    }
}
