//! The built-in expression functions. `exists` and `case` are implemented in the evaluator instead, because they
//! evaluate their arguments lazily.

use super::{TOO_LARGE, Value, dates};
use crate::error::Error;
use crate::limits;
use chrono::{DateTime, Datelike, Utc};
use keyspace::types::geo::Point;
use keyspace::types::number::parse_double;
use std::borrow::Cow;
use std::ops::RangeInclusive;

const DAY_SECONDS: i64 = 86_400;
const MATCHED_TERMS_MAX: usize = 100;

type FunctionResult = Result<Value, Error>;

#[derive(Debug)]
pub(super) struct BuiltinFunction {
    name: &'static str,
    pub arity: RangeInclusive<usize>,
    body: fn(&FunctionCall<'_>) -> FunctionResult,
}

const fn row(
    name: &'static str,
    arity: RangeInclusive<usize>,
    body: fn(&FunctionCall<'_>) -> FunctionResult,
) -> BuiltinFunction {
    BuiltinFunction { name, arity, body }
}

static FUNCTIONS: &[BuiltinFunction] = &[
    row("abs", 1..=1, |call| call.of_number(f64::abs)),
    row("ceil", 1..=1, |call| call.of_number(f64::ceil)),
    row("floor", 1..=1, |call| call.of_number(f64::floor)),
    row("exp", 1..=1, |call| call.of_number(f64::exp)),
    row("log", 1..=1, |call| call.of_number(f64::ln)),
    row("log2", 1..=1, |call| call.of_number(f64::log2)),
    row("sqrt", 1..=1, |call| call.of_number(f64::sqrt)),
    row("to_number", 1..=1, |call| {
        Ok(Value::from_parts(super::number(&call.values[0])?, call.values[0].rest()))
    }),
    row("to_str", 1..=1, |call| Ok(Value::Text(call.values[0].shown().into_owned()))),
    row("lower", 1..=1, |call| call.of_text(<[u8]>::to_ascii_lowercase)),
    row("upper", 1..=1, |call| call.of_text(<[u8]>::to_ascii_uppercase)),
    row("strlen", 1..=1, |call| Ok(Value::Number(call.text(0)?.len() as f64))),
    row("startswith", 2..=2, |call| Ok(call.text(0)?.starts_with(call.text(1)?).into())),
    row("contains", 2..=2, contains),
    row("substr", 3..=3, substr),
    row("format", 1..=usize::MAX, format),
    row("split", 1..=3, split),
    // The arity includes a hidden first argument, inserted by the parser: the list of matched terms.
    row("matched_terms", 1..=2, matched_terms),
    row("timefmt", 1..=2, timefmt),
    row("parsetime", 2..=2, parsetime),
    row("minute", 1..=1, |call| call.of_date(|date| date.timestamp() / 60 * 60)),
    row("hour", 1..=1, |call| call.of_date(|date| date.timestamp() / 3600 * 3600)),
    row("day", 1..=1, |call| call.of_date(midnight)),
    row("month", 1..=1, |call| call.of_date(|date| midnight(date) - i64::from(date.day0()) * DAY_SECONDS)),
    row("dayofweek", 1..=1, |call| call.of_date(|date| date.weekday().num_days_from_sunday().into())),
    row("dayofmonth", 1..=1, |call| call.of_date(|date| date.day().into())),
    row("dayofyear", 1..=1, |call| call.of_date(|date| date.ordinal0().into())),
    row("monthofyear", 1..=1, |call| call.of_date(|date| date.month0().into())),
    row("year", 1..=1, |call| call.of_date(|date| date.year().into())),
    row("geodistance", 2..=4, |call| Ok(Value::Number(meters(call).unwrap_or(f64::NAN)))),
];

impl BuiltinFunction {
    pub(super) fn named(name: &[u8]) -> Option<&'static BuiltinFunction> {
        FUNCTIONS.iter().find(|function| name.eq_ignore_ascii_case(function.name.as_bytes()))
    }

    /// Calls the function with evaluated arguments.
    ///
    /// Requires: `values.len()` is within `arity`.
    pub(super) fn call(&self, values: &[Cow<'_, Value>]) -> FunctionResult {
        debug_assert!(self.arity.contains(&values.len()));
        (self.body)(&FunctionCall { name: self.name, values })
    }
}

struct FunctionCall<'a> {
    name: &'static str,
    values: &'a [Cow<'a, Value>],
}

impl FunctionCall<'_> {
    fn text(&self, at: usize) -> Result<&[u8], Error> {
        self.values[at].text().ok_or(Error::ArgumentType(at, self.name))
    }

    fn text_or(&self, at: usize, default: &'static [u8]) -> Result<&[u8], Error> {
        if at < self.values.len() { self.text(at) } else { Ok(default) }
    }

    fn integer(&self, at: usize) -> Result<i64, Error> {
        self.values[at].number().map(|number| number as i64).ok_or(Error::ArgumentType(at, self.name))
    }

    fn of_number(&self, convert: fn(f64) -> f64) -> FunctionResult {
        Ok(Value::Number(self.values[0].number().map_or(f64::NAN, convert)))
    }

    fn of_text(&self, convert: fn(&[u8]) -> Vec<u8>) -> FunctionResult {
        Ok(self.values[0].text().map(convert).map_or(Value::Null, Value::Text))
    }

    fn of_date(&self, convert: fn(DateTime<Utc>) -> i64) -> FunctionResult {
        let date = self.values[0].number().filter(|&seconds| seconds >= 0.0).and_then(dates::date);
        Ok(date.map_or(Value::Null, |date| Value::Number(convert(date) as f64)))
    }
}

fn contains(call: &FunctionCall<'_>) -> FunctionResult {
    Ok(Value::Number(memchr::memmem::find_iter(call.text(0)?, call.text(1)?).count() as f64))
}

/// `substr(text, offset, count)`. A negative offset counts from the end. A negative count omits that many trailing
/// bytes.
fn substr(call: &FunctionCall<'_>) -> FunctionResult {
    let text = call.text(0)?;
    let offset = call.integer(1)?;
    let count = call.integer(2)?;
    let place = |at: i64, text: &[u8]| usize::try_from(if at < 0 { at + text.len() as i64 } else { at }).ok();
    let rest = place(offset, text).and_then(|start| text.get(start..)).unwrap_or_default();
    Ok(Value::Text(rest[..place(count, rest).unwrap_or(0).min(rest.len())].to_vec()))
}

fn format(call: &FunctionCall<'_>) -> FunctionResult {
    let mut format = call.text(0)?.iter();
    let mut values = call.values[1..].iter();
    let mut text = Vec::new();
    while let Some(&byte) = format.next() {
        if byte != b'%' {
            text.push(byte);
            continue;
        }
        match format.next() {
            Some(b'%') => text.push(byte),
            Some(b's') => text.extend_from_slice(&values.next().ok_or(Error::Format)?.shown()),
            _ => return Err(Error::Format),
        }
    }
    Ok(Value::Text(text))
}

fn split(call: &FunctionCall<'_>) -> FunctionResult {
    let set_of = |bytes: &[u8]| {
        let mut set = [false; 256];
        bytes.iter().for_each(|&byte| set[usize::from(byte)] = true);
        move |byte: &u8| set[usize::from(*byte)]
    };
    let separates = set_of(call.text_or(1, b",")?);
    let is_stripped = set_of(call.text_or(2, b" ")?);
    let is_kept = |byte: &u8| !is_stripped(byte);
    let mut pieces = call.text(0)?.split(separates).filter_map(|piece| {
        Some(Value::Text(piece[piece.iter().position(is_kept)?..=piece.iter().rposition(is_kept)?].to_vec()))
    });
    let list = pieces.by_ref().take(limits::EXPRESSION_BYTES / size_of::<Value>()).collect();
    if pieces.next().is_some() { Err(TOO_LARGE) } else { Ok(Value::List(list)) }
}

fn matched_terms(call: &FunctionCall<'_>) -> FunctionResult {
    let most = call.values.get(1).and_then(|most| most.number()).filter(|&most| most >= 1.0);
    let most = most.map_or(MATCHED_TERMS_MAX, |most| MATCHED_TERMS_MAX.min(most as usize));
    Ok(match call.values[0].items() {
        [] => Value::Null,
        terms => Value::List(terms.iter().take(most).cloned().collect()),
    })
}

fn timefmt(call: &FunctionCall<'_>) -> FunctionResult {
    let format = call.text_or(1, dates::DEFAULT_FORMAT)?;
    let text = call.values[0].number().and_then(|seconds| dates::format(seconds, format));
    Ok(text.map_or(Value::Null, Value::Text))
}

fn parsetime(call: &FunctionCall<'_>) -> FunctionResult {
    Ok(dates::parse(call.text(0)?, call.text(1)?).map_or(Value::Null, Value::Number))
}

fn midnight(date: DateTime<Utc>) -> i64 {
    date.timestamp() / DAY_SECONDS * DAY_SECONDS
}

/// Returns the distance between two points in meters, rounded to centimeters. Each point is a longitude and a latitude,
/// given either as two numbers or as one string.
fn meters(call: &FunctionCall<'_>) -> Option<f64> {
    let mut degrees = Vec::new();
    for value in call.values {
        match value.text() {
            Some(text) => {
                let parts = text.split(|byte| b", ".contains(byte)).filter(|part| !part.is_empty());
                degrees.extend(parts.take(3).map(parse_double));
            }
            None => degrees.push(value.number()),
        }
    }
    let [longitude, latitude, other_longitude, other_latitude] = degrees[..] else { return None };
    let meters = Point::new(longitude?, latitude?)?.distance(&Point::new(other_longitude?, other_latitude?)?);
    Some((meters * 100.0).round() / 100.0)
}
