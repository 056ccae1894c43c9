//! Parses the options of the TS commands.
//!
//! As in Redis, an option is the first word with its name, wherever that is, and unknown words are ignored. Clients rely on
//! this: they send options in different orders, even after LABELS.

use crate::range::{AGGREGATORS_MAX, Aggregation};
use crate::{
    Aggregator, Buckets, Direction, DuplicatePolicy, LabelChoice, LabelFilter, LabelQuery, Labels,
    QueryOutput, RangeQuery, SeriesSettings, SyntaxError,
};
use protocol::number::parse_i64;
use std::ops::RangeInclusive;

pub const CHUNK_BYTES: RangeInclusive<i64> = 48..=1 << 20;
/// The number of times that FILTER_BY_TS uses.
const FILTERED_TIMES_MAX: usize = 128;

pub(crate) type Words<'a> = &'a [&'a [u8]];
pub(crate) type Result<T> = std::result::Result<T, SyntaxError>;

macro_rules! error {
    ($text:literal) => {
        $crate::SyntaxError::Text(concat!("ERR TSDB: ", $text))
    };
}
pub(crate) use error;

pub(crate) fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

pub fn position_of(words: Words<'_>, name: &str) -> Option<usize> {
    words.iter().position(|word| is(word, name))
}

/// Returns the words after the option `name`.
fn after<'a>(words: Words<'a>, name: &str) -> Option<Words<'a>> {
    position_of(words, name).map(|at| &words[at + 1..])
}

fn integer(words: Words<'_>, at: usize) -> Option<i64> {
    parse_i64(words.get(at)?)
}

pub(crate) fn time(word: &[u8]) -> Option<u64> {
    parse_i64(word)?.try_into().ok()
}

fn number(words: Words<'_>, at: usize) -> Option<f64> {
    str::from_utf8(words.get(at)?).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Parses the option `name`, whose argument is a duplicate policy.
pub fn parse_duplicate_option(words: Words<'_>, name: &str) -> Result<Option<DuplicatePolicy>> {
    let Some(rest) = after(words, name) else { return Ok(None) };
    let word = rest.first().ok_or(error!("Couldn't parse DUPLICATE_POLICY"))?;
    let policy = DuplicatePolicy::ALL.into_iter().find(|policy| is(word, policy.name()));
    policy.map(Some).ok_or(error!("Unknown DUPLICATE_POLICY"))
}

/// The options that create or alter a series.
pub struct SeriesOptions {
    pub settings: SeriesSettings,
    pub labels: Option<Labels>,
}

impl SeriesOptions {
    /// `settings` are the values for missing options.
    pub fn parse(words: Words<'_>, mut settings: SeriesSettings) -> Result<SeriesOptions> {
        let labels = after(words, "LABELS").map(parse_labels).transpose()?;
        if let Some(rest) = after(words, "RETENTION") {
            let retention = integer(rest, 0).ok_or(error!("Couldn't parse RETENTION"))?;
            settings.retention =
                retention.try_into().map_err(|_| SyntaxError::Text("TSDB: Couldn't parse RETENTION"))?;
        }
        if let Some(rest) = after(words, "CHUNK_SIZE") {
            let bytes = integer(rest, 0).ok_or(error!("Couldn't parse CHUNK_SIZE"))?;
            if !CHUNK_BYTES.contains(&bytes) || bytes % 8 != 0 {
                return Err(error!("CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"));
            }
            settings.chunk_bytes = bytes as u32;
        }
        settings.is_compressed = match after(words, "ENCODING") {
            Some([]) => return Err(SyntaxError::Arity),
            Some([word, ..]) if is(word, "COMPRESSED") => true,
            Some([word, ..]) if is(word, "UNCOMPRESSED") => false,
            Some(_) => return Err(error!("unknown ENCODING parameter")),
            None => settings.is_compressed && position_of(words, "UNCOMPRESSED").is_none(),
        };
        settings.duplicates = parse_duplicate_option(words, "DUPLICATE_POLICY")?.or(settings.duplicates);
        if let Some(rest) = after(words, "IGNORE") {
            let (time, value) =
                integer(rest, 0).zip(number(rest, 1)).ok_or(error!("Couldn't parse IGNORE"))?;
            if time < 0 || value < 0.0 {
                return Err(error!("IGNORE arguments cannot be negative"));
            }
            (settings.ignored_time, settings.ignored_value) = (time as u64, value);
        }
        Ok(SeriesOptions { settings, labels })
    }
}

fn parse_labels(words: Words<'_>) -> Result<Labels> {
    let pairs = words.as_chunks::<2>().0.iter().map(|pair| (pair[0], pair[1]));
    let is_valid = |(name, value): (&[u8], &[u8])| {
        !name.is_empty() && !value.is_empty() && !value.iter().any(|byte| b"(),".contains(byte))
    };
    pairs.clone().all(is_valid).then(|| Labels::of(pairs)).ok_or(error!("Couldn't parse LABELS"))
}

/// Parses the first and last time of a range. `-` and `+` stand for the earliest and the latest.
pub fn parse_span(from: &[u8], to: &[u8]) -> Result<RangeInclusive<u64>> {
    let from = if from == b"-" { 0 } else { time(from).ok_or(error!("wrong fromTimestamp"))? };
    let to = if to == b"+" { i64::MAX as u64 } else { time(to).ok_or(error!("wrong toTimestamp"))? };
    Ok(from..=to)
}

/// Parses names that are separated by commas.
pub(crate) fn parse_aggregator_list(word: &[u8]) -> Result<Vec<Aggregator>> {
    let mut aggregators = Vec::new();
    for name in word.split(|&byte| byte == b',') {
        if name.is_empty() {
            return Err(error!("Empty aggregation type in list"));
        }
        if aggregators.len() == AGGREGATORS_MAX {
            return Err(error!("Too many aggregation types"));
        }
        aggregators.push(Aggregator::named(name).ok_or(error!("Unknown aggregation type"))?);
    }
    Ok(aggregators)
}

/// Parses the two words after AGGREGATION.
fn parse_aggregators(words: Words<'_>) -> Result<(Vec<Aggregator>, u64)> {
    let duration = integer(words, 1).ok_or(error!("Couldn't parse AGGREGATION"))?;
    let aggregators = parse_aggregator_list(words[0])?;
    if duration <= 0 {
        return Err(error!("bucketDuration must be greater than zero"));
    }
    Ok((aggregators, duration as u64))
}

/// Parses `AGGREGATION aggregator duration [alignment]`.
pub fn parse_rule(words: Words<'_>) -> Result<(Aggregator, Buckets)> {
    let rest =
        after(words, "AGGREGATION").filter(|_| (3..=4).contains(&words.len())).ok_or(SyntaxError::Arity)?;
    let (aggregators, duration) = parse_aggregators(rest)?;
    let [aggregator] = aggregators[..] else {
        return Err(error!("CREATERULE requires exactly one aggregation type"));
    };
    let alignment =
        rest.get(2).map_or(Some(0), |word| time(word)).ok_or(error!("Couldn't parse alignTimestamp"))?;
    Ok((aggregator, Buckets { duration, alignment }))
}

impl RangeQuery {
    /// Parses `from to [option …]`.
    pub fn parse(words: Words<'_>, direction: Direction) -> Result<RangeQuery> {
        let [from, to, options @ ..] = words else { return Err(SyntaxError::Arity) };
        let times = parse_span(from, to)?;
        let count_max = match after_count(options) {
            None => usize::MAX,
            Some([]) => return Err(error!("COUNT argument is missing")),
            Some(rest) => {
                let count = integer(rest, 0).ok_or(error!("Couldn't parse COUNT"))?;
                usize::try_from(count).ok().filter(|&count| count > 0).ok_or(error!("Invalid COUNT value"))?
            }
        };
        let aggregation = parse_aggregation(words, &times)?;
        let only_values = after(options, "FILTER_BY_VALUE").map(|rest| {
            rest.get(1).ok_or(error!("FILTER_BY_VALUE one or more arguments are missing"))?;
            Ok(number(rest, 0).ok_or(error!("Couldn't parse MIN"))?
                ..=number(rest, 1).ok_or(error!("Couldn't parse MAX"))?)
        });
        let only_times = after(options, "FILTER_BY_TS").map(|rest| {
            let mut times = Vec::from_iter(rest.iter().map_while(|word| time(word)).take(FILTERED_TIMES_MAX));
            times.sort_unstable();
            times.first().ok_or(error!("FILTER_BY_TS one or more arguments are missing"))?;
            Ok(times)
        });
        let (only_values, only_times) = (only_values.transpose()?, only_times.transpose()?);
        let wants_latest = position_of(options, "LATEST").is_some();
        Ok(RangeQuery { times, direction, wants_latest, only_times, only_values, count_max, aggregation })
    }
}

/// Returns the words after the option COUNT. An aggregator and a reducer have the same name.
fn after_count(words: Words<'_>) -> Option<Words<'_>> {
    let is_argument = |at: usize| at > 0 && (is(words[at - 1], "AGGREGATION") || is(words[at - 1], "REDUCE"));
    (0..words.len()).find(|&at| is(words[at], "COUNT") && !is_argument(at)).map(|at| &words[at + 1..])
}

/// `words` begins with the two ends of `times`.
fn parse_aggregation(words: Words<'_>, times: &RangeInclusive<u64>) -> Result<Option<Aggregation>> {
    let Some(at) = position_of(words, "AGGREGATION") else {
        return match after(words, "ALIGN") {
            None => Ok(None),
            Some([]) => Err(SyntaxError::Arity),
            Some(_) => Err(error!("ALIGN parameter can only be used with AGGREGATION")),
        };
    };
    let (aggregators, duration) = parse_aggregators(&words[at + 1..])?;
    let is_misplaced = |name, places: [usize; 2]| {
        position_of(words, name).is_some_and(|found| !places.contains(&found.wrapping_sub(at)))
    };
    if is_misplaced("EMPTY", [3, 5]) {
        return Err(error!("EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag"));
    }
    if is_misplaced("BUCKETTIMESTAMP", [3, 4]) {
        return Err(error!("BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag"));
    }
    let is_start = |word: &[u8]| word == b"-" || is(word, "start");
    let is_end = |word: &[u8]| word == b"+" || is(word, "end");
    let argument =
        |name| after(words, name).map(|rest| rest.first().copied().ok_or(SyntaxError::Arity)).transpose();
    let time_offset = match argument("BUCKETTIMESTAMP")? {
        Some(word) if is_end(word) => duration,
        Some(word) if word == b"~" || is(word, "mid") => duration / 2,
        Some(word) if !is_start(word) => return Err(error!("unknown BUCKETTIMESTAMP parameter")),
        _ => 0,
    };
    let alignment = match argument("ALIGN")? {
        None => 0,
        Some(word) if is_start(word) && words[0] == b"-" => {
            return Err(error!("start alignment can only be used with explicit start timestamp"));
        }
        Some(word) if is_end(word) && words[1] == b"+" => {
            return Err(error!("end alignment can only be used with explicit end timestamp"));
        }
        Some(word) if is_start(word) => *times.start(),
        Some(word) if is_end(word) => *times.end(),
        Some(word) => time(word).ok_or(error!("unknown ALIGN parameter"))?,
    };
    let with_empty = position_of(words, "EMPTY").is_some();
    Ok(Some(Aggregation { aggregators, buckets: Buckets { duration, alignment }, time_offset, with_empty }))
}

impl LabelQuery {
    /// Parses TS.QUERYINDEX, TS.MGET, TS.MRANGE or TS.MREVRANGE. `command` is its lowercase name.
    pub fn parse(command: &[u8], words: Words<'_>) -> Result<LabelQuery> {
        match command {
            b"ts.queryindex" => Ok(LabelQuery {
                filter: LabelFilter::parse(words)?,
                labels: LabelChoice::None,
                output: QueryOutput::Keys,
                omits_empty: false,
            }),
            b"ts.mget" => {
                let (options, filter) =
                    words.split_at(position_of(words, "FILTER").ok_or(SyntaxError::Arity)?);
                let output = QueryOutput::Last { wants_latest: position_of(options, "LATEST").is_some() };
                Ok(LabelQuery {
                    labels: parse_choice(words)?,
                    filter: LabelFilter::parse(&filter[1..])?,
                    output,
                    omits_empty: false,
                })
            }
            b"ts.mrange" => parse_ranges(words, Direction::Forward),
            b"ts.mrevrange" => parse_ranges(words, Direction::Backward),
            _ => Err(SyntaxError::Arity),
        }
    }
}

fn parse_ranges(words: Words<'_>, direction: Direction) -> Result<LabelQuery> {
    let filter_at = position_of(words, "FILTER");
    let group_at = position_of(words, "GROUPBY").unwrap_or(words.len());
    let options = &words[..filter_at.unwrap_or(words.len()).max(2).min(words.len())];
    let range = RangeQuery::parse(options, direction)?;
    let filter_at = filter_at.ok_or(error!("missing FILTER argument"))?;
    let labels = parse_choice(options)?;
    let filter = match words.get(filter_at + 1..group_at) {
        None => return Err(error!("GROUPBY should always come after filter")),
        Some([]) => return Err(error!("missing labels for filter argument")),
        Some(filter) => LabelFilter::parse(filter)?,
    };
    let omits_empty = position_of(options, "EXCLUDEEMPTY").is_some();
    if let [_, _, rest @ ..] = &words[group_at..]
        && (omits_empty || position_of(rest, "EXCLUDEEMPTY").is_some())
    {
        return Err(error!("EXCLUDEEMPTY is not allowed with GROUPBY"));
    }
    let grouping = match &words[group_at..] {
        [] => None,
        [_, label, word, reducer] if is(word, "REDUCE") => {
            let is_ordered =
                |reducer: &_| matches!(reducer, Aggregator::First | Aggregator::Last | Aggregator::Twa);
            let reducer = Aggregator::named(reducer).filter(|reducer| !is_ordered(reducer));
            Some((label.to_vec(), reducer.ok_or(error!("Invalid reducer type"))?))
        }
        _ => return Err(SyntaxError::Arity),
    };
    if grouping.is_some() && range.columns() > 1 {
        return Err(error!("GROUPBY is not allowed when multiple aggregators are specified"));
    }
    Ok(LabelQuery { filter, labels, output: QueryOutput::Range { range, grouping }, omits_empty })
}

fn parse_choice(words: Words<'_>) -> Result<LabelChoice> {
    const ENDS: [&str; 7] =
        ["FILTER", "EXCLUDEEMPTY", "AGGREGATION", "COUNT", "FILTER_BY_TS", "FILTER_BY_VALUE", "GROUPBY"];
    match (position_of(words, "WITHLABELS"), after(words, "SELECTED_LABELS")) {
        (None, None) => Ok(LabelChoice::None),
        (Some(_), None) => Ok(LabelChoice::All),
        (Some(_), Some(_)) => Err(error!("cannot accept WITHLABELS and SELECT_LABELS together")),
        (None, Some(rest)) => {
            let names = rest.iter().take_while(|word| !ENDS.iter().any(|end| is(word, end)));
            let names = Vec::from_iter(names.map(|name| name.to_vec()));
            names.first().ok_or(error!("SELECT_LABELS should have at least 1 parameter"))?;
            Ok(LabelChoice::Named(names))
        }
    }
}
