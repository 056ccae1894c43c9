//! TS.READ: the samples from some time on, for which a client can wait.

use crate::syntax::{Result, Words, is, time};
use crate::{Direction, RangeQuery, SyntaxError, TimeSeries};
use protocol::number::parse_i64;

pub struct TailQuery {
    start: Start,
    /// The timeout, if the query has BLOCK. 0 means none.
    pub block_ms: Option<i64>,
    /// The number of samples that end the wait.
    count_min: usize,
    count_max: usize,
}

#[derive(Clone, Copy)]
enum Start {
    At(u64),
    Last,
    AfterLast,
}

impl TailQuery {
    /// Parses `from [BLOCK milliseconds count] [MAX_COUNT count]`.
    pub fn parse(words: Words<'_>) -> Result<TailQuery> {
        let (&from, options) = words.split_first().ok_or(SyntaxError::Arity)?;
        let (block, most) = match *options {
            [] => (None, None),
            [name, most] if is(name, "MAX_COUNT") => (None, Some(most)),
            [name, timeout, least] if is(name, "BLOCK") => (Some((timeout, least)), None),
            [block, timeout, least, name, most] | [name, most, block, timeout, least]
                if is(block, "BLOCK") && is(name, "MAX_COUNT") =>
            {
                (Some((timeout, least)), Some(most))
            }
            _ => return Err(SyntaxError::Arity),
        };
        // These errors have no ERR in Redis.
        let at_least = |least: i64, word: &[u8], text| {
            parse_i64(word).filter(|&number| number >= least).ok_or(SyntaxError::Text(text))
        };
        let (mut block_ms, mut count_min, mut count_max) = (None, 1, usize::MAX);
        if let Some((timeout, least)) = block {
            block_ms = Some(at_least(0, timeout, "TSDB: BLOCK milliseconds must be a non-negative integer")?);
            count_min = at_least(1, least, "TSDB: BLOCK min_count must be a positive integer")? as usize;
        }
        if let Some(most) = most {
            count_max = at_least(1, most, "TSDB: MAX_COUNT must be a positive integer")? as usize;
        }
        if count_min > count_max {
            return Err(SyntaxError::Text("TSDB: BLOCK min_count must be <= MAX_COUNT"));
        }
        let start = match from {
            b"-" => Start::At(0),
            b"+" => Start::Last,
            b"$" => Start::AfterLast,
            _ => Start::At(time(from).ok_or(SyntaxError::Text("TSDB: invalid timestamp"))?),
        };
        Ok(TailQuery { start, block_ms, count_min, count_max })
    }

    /// Returns the earliest time to report. Without samples, `+` and `$` stand for 0.
    pub fn first_time(&self, series: Option<&TimeSeries>) -> u64 {
        match (self.start, series.and_then(|series| series.samples.last())) {
            (Start::At(time), _) => time,
            (_, None) => 0,
            (Start::Last, Some(last)) => last.time,
            (Start::AfterLast, Some(last)) => last.time.saturating_add(1),
        }
    }

    /// Whether the series has enough samples to end the wait. This decodes one chunk at most, because each write repeats it.
    pub fn is_met_by(&self, series: &TimeSeries) -> bool {
        let from = self.first_time(Some(series)).max(series.earliest_time());
        series.samples.last().is_some_and(|last| last.time >= from)
            && (self.count_min == 1 || series.samples.count_from(from).1 >= self.count_min)
    }

    pub fn range(&self, series: &TimeSeries) -> RangeQuery {
        RangeQuery {
            times: self.first_time(Some(series))..=u64::MAX,
            direction: Direction::Forward,
            wants_latest: false,
            only_times: None,
            only_values: None,
            count_max: self.count_max,
            aggregation: None,
        }
    }
}
