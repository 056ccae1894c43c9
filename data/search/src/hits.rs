//! The results of a search, and their order.

use crate::wire::{WireReader, WireWriter};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The format version, sent as the first byte. Increment it when the encoding changes.
const VERSION: u8 = 1;

/// A document's value for the SORTBY field.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) enum SortValue<T> {
    Number(f64),
    Text(T),
    #[default]
    Missing,
}

impl<T> SortValue<T> {
    pub(crate) fn map<'a, U>(&'a self, convert: impl FnOnce(&'a T) -> U) -> SortValue<U> {
        match self {
            SortValue::Number(number) => SortValue::Number(*number),
            SortValue::Text(text) => SortValue::Text(convert(text)),
            SortValue::Missing => SortValue::Missing,
        }
    }
}

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Hit {
    pub(crate) key: Vec<u8>,
    /// The document's insertion order in its index, used to break ties.
    pub(crate) sequence: u64,
    pub(crate) score: f64,
    pub(crate) sort_value: SortValue<Vec<u8>>,
    /// One distance per vector clause in the query. An entry is `None` if its clause is a VECTOR_RANGE that the hit
    /// does not match.
    pub(crate) distances: Vec<Option<f64>>,
    /// The names and values of the fields to return. A JSON null value is `None`.
    pub(crate) fields: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(crate) payload: Option<Vec<u8>>,
    /// The EXPLAINSCORE output: one line for the document, and one for each part of the query.
    pub(crate) explanation: Vec<Vec<u8>>,
}

impl Hit {
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Copies the sort value and distances from `later`, a hit for a newer version of the key.
    pub fn update(&mut self, later: Hit) {
        self.sort_value = later.sort_value;
        self.distances = later.distances;
    }

    pub(crate) fn distance(&self, similarity: usize) -> Option<f64> {
        *self.distances.get(similarity)?
    }

    pub(crate) fn rank(&self) -> RankKey<'_> {
        RankKey {
            sort_value: self.sort_value.map(Vec::as_slice),
            score: self.score,
            distance: self.distance(0),
            sequence: self.sequence,
            key: &self.key,
        }
    }
}

/// The values that determine a hit's rank, both within an index and when merging shard results.
#[derive(Clone, Copy)]
pub(crate) struct RankKey<'a> {
    pub sort_value: SortValue<&'a [u8]>,
    pub score: f64,
    /// The distance for the query's first vector clause.
    pub distance: Option<f64>,
    pub sequence: u64,
    pub key: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HitOrder {
    /// The highest score first. Ties are broken by the smallest vector distance.
    Score,
    Distance,
    Ascending,
    Descending,
}

impl HitOrder {
    /// Compares two hits, defining a total order. On a tie, the older document comes first, or last for `Descending`.
    pub(crate) fn compare(self, a: &RankKey<'_>, b: &RankKey<'_>) -> Ordering {
        let distance = |rank: &RankKey<'_>| rank.distance.unwrap_or(f64::INFINITY);
        let by_age = || (a.sequence, a.key).cmp(&(b.sequence, b.key));
        let by_distance = || distance(a).total_cmp(&distance(b)).then_with(by_age);
        let by_value = match (self, a.sort_value, b.sort_value) {
            (HitOrder::Score, ..) => return b.score.total_cmp(&a.score).then_with(by_distance),
            (HitOrder::Distance, ..) => return by_distance(),
            (_, SortValue::Number(a), SortValue::Number(b)) => a.total_cmp(&b),
            (_, SortValue::Text(a), SortValue::Text(b)) => a.cmp(b),
            (_, SortValue::Missing, SortValue::Missing) => Ordering::Equal,
            // In both directions, missing values come last.
            (_, SortValue::Number(_), _) | (_, _, SortValue::Missing) => return Ordering::Less,
            _ => return Ordering::Greater,
        };
        let ascending = by_value.then_with(by_age);
        if self == HitOrder::Descending { ascending.reverse() } else { ascending }
    }
}

#[derive(Clone, Default, PartialEq, Debug)]
pub struct SearchHits {
    /// The total number of matches, including those outside LIMIT.
    pub total: u64,
    pub hits: Vec<Hit>,
    /// The highest score of any match if the scorer is BM25STD.NORM, or 0 for other scorers.
    pub max_score: f64,
}

impl SearchHits {
    /// Replaces each hit's score with the score of the same key in `earlier`, if present.
    pub fn take_scores(&mut self, earlier: &SearchHits) {
        let scores = BTreeMap::from_iter(earlier.hits.iter().map(|hit| (&hit.key, hit.score)));
        self.hits.iter_mut().for_each(|hit| hit.score = scores.get(&hit.key).copied().unwrap_or(hit.score));
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = WireWriter(vec![VERSION]);
        out.number(self.total);
        out.list(&self.hits, write_hit);
        // The maximum score, payloads and explanations go in an optional trailer, which most queries omit.
        if self.max_score > 0.0
            || self.hits.iter().any(|hit| hit.payload.is_some() || !hit.explanation.is_empty())
        {
            out.double(self.max_score);
            for hit in &self.hits {
                out.option(&hit.payload, |out, payload| out.bytes(payload));
                out.list(&hit.explanation, |out, line| out.bytes(line));
            }
        }
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Option<SearchHits> {
        let mut input = WireReader(bytes.strip_prefix(&[VERSION])?);
        let mut hits = SearchHits { total: input.number()?, hits: input.list(read_hit)?, max_score: 0.0 };
        if !input.0.is_empty() {
            hits.max_score = input.double()?;
            for hit in &mut hits.hits {
                (hit.payload, hit.explanation) =
                    (input.option(WireReader::bytes)?, input.list(WireReader::bytes)?);
            }
        }
        input.0.is_empty().then_some(hits)
    }
}

fn write_hit(out: &mut WireWriter, hit: &Hit) {
    out.bytes(&hit.key);
    out.number(hit.sequence);
    out.double(hit.score);
    match &hit.sort_value {
        SortValue::Missing => out.number(0),
        SortValue::Number(number) => {
            out.number(1);
            out.double(*number);
        }
        SortValue::Text(text) => {
            out.number(2);
            out.bytes(text);
        }
    }
    out.list(&hit.distances, |out, distance| out.option(distance, |out, &distance| out.double(distance)));
    out.list(&hit.fields, |out, (name, value)| {
        out.bytes(name);
        out.option(value, |out, value| out.bytes(value));
    });
}

fn read_hit(input: &mut WireReader<'_>) -> Option<Hit> {
    Some(Hit {
        key: input.bytes()?,
        sequence: input.number()?,
        score: input.double()?,
        sort_value: match input.number()? {
            0 => SortValue::Missing,
            1 => SortValue::Number(input.double()?),
            2 => SortValue::Text(input.bytes()?),
            _ => return None,
        },
        distances: input.list(|input| input.option(WireReader::double))?,
        fields: input.list(|input| Some((input.bytes()?, input.option(WireReader::bytes)?)))?,
        ..Hit::default()
    })
}
