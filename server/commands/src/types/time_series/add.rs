//! Adds and deletes samples.

use super::create::create_for_write;
use super::propagation::Propagation;
use super::{WRONG_TYPE, links, refusal, series_of};
use crate::common::prelude::*;
use keyspace::types::number::parse_double;
use keyspace::types::time_series::TimeSeriesValue;
use protocol::Argv;
use protocol::number::parse_i64;
use series::{
    Compaction, DuplicatePolicy, Sample, TimeSeries, WriteError, parse_duplicate_option, parse_span,
    parse_value, position_of,
};

const NOT_A_SERIES: ReplyError = ReplyError::of(ErrorKind::State, "ERR TSDB: the key is not a TSDB key");
const INVALID_TIME: ReplyError = ReplyError::fixed("ERR TSDB: invalid timestamp");
const TOO_OLD: ReplyError = ReplyError::of(ErrorKind::State, "ERR TSDB: Timestamp is older than retention");
const DUPLICATE: ReplyError = ReplyError::of(
    ErrorKind::State,
    "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or either current or new \
     value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM",
);
const DELETION_CUTS_BUCKET: ReplyError = ReplyError::of(
    ErrorKind::State,
    "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series retention period is \
     not possible",
);

fn parse_time(cx: &Cx<'_>, text: &[u8]) -> Result<u64, ReplyError> {
    let time = if text == b"*" { cx.now_ms } else { parse_i64(text).ok_or(INVALID_TIME)? };
    time.try_into()
        .map_err(|_| ReplyError::fixed("ERR TSDB: invalid timestamp, must be a nonnegative integer"))
}

fn parse_sample(cx: &Cx<'_>, time: &[u8], value: &[u8]) -> Result<Sample, ReplyError> {
    let value = parse_value(value).ok_or(ReplyError::fixed("ERR TSDB: invalid value"))?;
    Ok(Sample { time: parse_time(cx, time)?, value })
}

/// The result of a write to a series.
struct AddedSample {
    time: u64,
    /// The duplicate policy, if it came from this server's configuration.
    default_policy: Option<DuplicatePolicy>,
}

/// Adds a sample to an existing series, and applies its rules.
fn add_sample(
    cx: &mut Cx<'_>,
    (argv, key): (Argv<'_>, &[u8]),
    sample: Sample,
    policy: Option<DuplicatePolicy>,
    propagation: &mut Propagation,
) -> Result<AddedSample, ReplyError> {
    let (is_restricted, configured) =
        (cx.session.is(SessionFlags::RESTRICTED), cx.settings.series_duplicates);
    let is_forced = cx.session.must_obey();
    let mut series = cx.keys.typed_mut::<TimeSeriesValue>(key).ok().flatten().ok_or(NOT_A_SERIES)?;
    let own_policy = policy.or(series.settings.duplicates);
    let (policy, default_policy) =
        (own_policy.unwrap_or(configured), own_policy.is_none().then_some(configured));
    let rules = series.rules().len();
    propagation.needs_mark |= rules > 0;
    // A missing permission fails each write of a restricted user, and not only those that close a bucket.
    if rules > 0 && (is_restricted || series.reaches_destinations(sample.time)) {
        drop(series);
        let names = links::writable_destinations(cx, argv, key)?;
        let add = |series: &mut TimeSeries, compaction: &mut Compaction| {
            add_to(series, sample, policy, is_forced, compaction)
        };
        return Ok(AddedSample {
            time: links::write_through(cx, (key, &names), propagation, add)?,
            default_policy,
        });
    }
    let mut compaction = Compaction { semantics: propagation.semantics, writes: Vec::new() };
    let time = add_to(&mut series, sample, policy, is_forced, &mut compaction)?;
    let names = Vec::from_iter(series.rules().iter().map(|rule| rule.destination.clone()));
    drop(series);
    cx.keys.count_changes(1);
    names.iter().for_each(|name| links::touch(cx, key, name));
    Ok(AddedSample { time, default_policy })
}

#[inline]
fn add_to(
    series: &mut TimeSeries,
    sample: Sample,
    policy: DuplicatePolicy,
    is_forced: bool,
    compaction: &mut Compaction,
) -> Result<u64, ReplyError> {
    match series.add(sample, policy, compaction) {
        Ok(time) => Ok(time),
        // A Redis master has accepted the sample, with other defaults or another clock. An error would cause a full sync, and
        // so would the next such sample.
        Err(_) if is_forced => {
            Ok(series.add(sample, DuplicatePolicy::Last, compaction).unwrap_or(sample.time))
        }
        Err(WriteError::TooOld) => Err(TOO_OLD),
        Err(WriteError::Duplicate) => Err(DUPLICATE),
    }
}

/// Propagates a sample in a form that depends on neither the clock nor the configuration.
fn log_sample(
    cx: &mut Cx<'_>,
    propagation: &Propagation,
    (key, time, value): (&[u8], u64, &[u8]),
    policy: Option<DuplicatePolicy>,
) {
    let (command, mut buffer) = (propagation.name(b"TS.ADD"), itoa::Buffer::new());
    let name = policy.map_or("", DuplicatePolicy::name).as_bytes();
    let words = [&command, key, buffer.format(time).as_bytes(), value, b"ON_DUPLICATE", name];
    cx.keys.rewrite(&words[..if policy.is_some() { 6 } else { 4 }]);
}

fn add(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (argv, key, time, value) = (args.argv(), args.key()?, args.bytes()?, args.bytes()?);
    let (sample, options) = (parse_sample(cx, time, value)?, Vec::from_iter(args.rest()));
    let (is_new, mut policy) = (!cx.keys.exists(key), None);
    if is_new {
        create_for_write(cx, argv, &options)?;
    } else if !options.is_empty() {
        policy = parse_duplicate_option(&options, "ON_DUPLICATE").map_err(|error| refusal(cx, error))?;
    }
    let mut propagation = Propagation::of(cx, argv);
    let added = add_sample(cx, (argv, key), sample, policy, &mut propagation)?;
    let is_plain = !is_new && time != b"*" && options.is_empty() && added.default_policy.is_none();
    if cx.keys.is_logged() && (!is_plain || propagation.is_marked()) {
        log_sample(cx, &propagation, (key, sample.time, value), policy.or(added.default_policy));
        propagation.log_buckets(cx);
    }
    cx.keys.event(EventClasses::MODULE, "ts.add", key);
    cx.reply.integer(added.time as i64);
    Ok(())
}

fn madd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let argv = args.argv();
    if !args.left().is_multiple_of(3) {
        return Err(ReplyError::arity("ts.madd"));
    }
    let triples = (1..argv.len()).step_by(3).map(|at| (argv.get(at), argv.get(at + 1), argv.get(at + 2)));
    // Lock and check all destinations first, because the command cannot run again once it has added a sample.
    let may_fail = links::may_refuse_destinations(cx);
    for (key, ..) in triples.clone().take_while(|_| may_fail) {
        cx.keys.focus_on(key);
        if cx
            .keys
            .peek(key)
            .and_then(Entry::collection::<TimeSeriesValue>)
            .is_some_and(|series| !series.rules().is_empty())
        {
            cx.keys.focus(None);
            links::writable_destinations(cx, argv, key)?;
        }
    }
    cx.reply.array(triples.len());
    let (mut accepted, mut is_plain) = (Vec::new(), true);
    let mut propagation = Propagation::of(cx, argv);
    for (key, time, value) in triples.clone() {
        cx.keys.focus_on(key);
        let result = parse_sample(cx, time, value)
            .and_then(|sample| Ok((sample, add_sample(cx, (argv, key), sample, None, &mut propagation)?)));
        match result {
            Ok((sample, added)) => {
                is_plain &= time != b"*" && added.default_policy.is_none();
                accepted
                    .extend(cx.keys.is_logged().then_some(((key, sample.time, value), added.default_policy)));
                cx.reply.integer(added.time as i64);
            }
            Err(error) => {
                is_plain = false;
                cx.keys.unchanged();
                cx.reply.error(&error);
            }
        }
    }
    cx.keys.focus(None);
    if !is_plain {
        accepted.into_iter().for_each(|(sample, policy)| log_sample(cx, &propagation, sample, policy));
    } else if propagation.is_marked() {
        propagation.log_as(cx, b"TS.MADD", argv);
    }
    propagation.log_buckets(cx);
    triples.for_each(|(key, ..)| cx.keys.event(EventClasses::MODULE, "ts.add", key));
    Ok(())
}

fn increment(cx: &mut Cx<'_>, args: &mut Args<'_>, sign: f64) -> HandlerResult {
    let (argv, key, amount_text, options) =
        (args.argv(), args.key()?, args.bytes()?, Vec::from_iter(args.rest()));
    let old = cx
        .keys
        .find(key)
        .map(|entry| entry.collection::<TimeSeriesValue>().map(|series| series.samples.last()));
    let last = old.map(|series| series.ok_or(WRONG_TYPE)).transpose()?.flatten().unwrap_or_default();
    let amount =
        parse_double(amount_text).ok_or(ReplyError::fixed("ERR TSDB: invalid increase/decrease value"))?;
    let time_text =
        position_of(&options, "TIMESTAMP").map_or(Some(&b"*"[..]), |at| options.get(at + 1).copied());
    let time = parse_time(cx, time_text.ok_or(INVALID_TIME)?)?;
    // Redis propagates the command without its timestamp, so this server's last sample can be later than the master's.
    let time = if cx.session.must_obey() { time.max(last.time) } else { time };
    if time < last.time {
        let text = "TSDB: timestamp must be equal to or higher than the maximum existing timestamp";
        return Err(ReplyError::of(ErrorKind::State, text));
    }
    if last.value.is_nan() {
        return Err(ReplyError::of(ErrorKind::State, "ERR TSDB: cannot increment/decrement NaN value"));
    }
    if old.is_none() {
        create_for_write(cx, argv, &options)?;
    }
    let sample = Sample { time, value: last.value + sign * amount };
    let mut propagation = Propagation::of(cx, argv);
    let added = add_sample(cx, (argv, key), sample, Some(DuplicatePolicy::Last), &mut propagation)?;
    if cx.keys.is_logged() {
        let name = propagation.name(if sign > 0.0 { b"TS.INCRBY" } else { b"TS.DECRBY" });
        cx.keys.rewrite(&[
            &name,
            key,
            amount_text,
            b"TIMESTAMP",
            itoa::Buffer::new().format(time).as_bytes(),
        ]);
        propagation.log_buckets(cx);
    }
    let event = cx.name();
    cx.keys.event(EventClasses::MODULE, event, key);
    cx.reply.integer(added.time as i64);
    Ok(())
}

fn del(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let times = parse_span(args.bytes()?, args.bytes()?).map_err(|error| refusal(cx, error))?;
    series_of(cx.keys.find(key))?;
    let names = links::writable_destinations(cx, args.argv(), key)?;
    let series = series_of(cx.keys.held(key))?;
    let (earliest_time, retention) = (series.earliest_time(), series.settings.retention);
    let mut rules = series.rules().iter().zip(&names).filter(|(_, name)| name.is_some());
    let is_cut = rules.any(|(rule, _)| *rule.buckets.around(*times.start()).start() < earliest_time);
    // Samples with a mistaken time in the future keep out all current ones, so deleting them must be possible.
    let deletes_all = || {
        let ends = [series.first_time_and_len().0, series.samples.last().map(|last| last.time)];
        *times.start() >= earliest_time && ends.iter().flatten().all(|time| times.contains(time))
    };
    if is_cut && !cx.session.must_obey() && !deletes_all() {
        return Err(DELETION_CUTS_BUCKET);
    }
    let mut propagation = Propagation { needs_mark: true, ..Propagation::of(cx, args.argv()) };
    let remove = |series: &mut TimeSeries, compaction: &mut Compaction| Ok(series.remove(times, compaction));
    let removed = links::write_through(cx, (key, &names), &mut propagation, remove)?;
    let refusing_retention = is_cut.then_some(retention);
    // Redis and Balas 0.6.0 refuse to delete from a cut bucket, so the retention is lifted for the deletion.
    let log_retention = |cx: &mut Cx<'_>, retention: u64| {
        cx.keys.rewrite(&[
            &propagation.name(b"TS.ALTER"),
            key,
            b"RETENTION",
            retention.to_string().as_bytes(),
        ]);
    };
    refusing_retention.inspect(|_| log_retention(cx, 0));
    propagation.log_as(cx, b"TS.DEL", args.argv());
    refusing_retention.inspect(|&retention| log_retention(cx, retention));
    propagation.log_buckets(cx);
    cx.keys.event(EventClasses::MODULE, "ts.del", key);
    cx.reply.integer(removed as i64);
    Ok(())
}

const INCREMENT_SYNTAX: &str = "key:key amount:double [TIMESTAMP=timestamp] [RETENTION=retention:integer] [ENCODING=encoding] \
    [CHUNK_SIZE=size:integer] [DUPLICATE_POLICY=policy] [IGNORE=ignore{time:integer difference:double}] \
    [LABELS=labels{label value}...]";
const ADD_COMPLEXITY: &str =
    "O(R) for R rules. A late sample also reads its chunk, and its bucket for each rule.";
const UPDATES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | UPDATE))];

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.add", -4, flags!(WRITE | DENYOOM | BRIEF), add)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("8.0.0")
        .summary("Adds a sample to a time series, and creates the series if necessary.")
        .complexity(ADD_COMPLEXITY)
        .syntax(
            "key:key timestamp sample:double [RETENTION=retention:integer] [ENCODING=encoding] [CHUNK_SIZE=size:integer] \
             [DUPLICATE_POLICY=policy] [ON_DUPLICATE=override] [IGNORE=ignore{time:integer difference:double}] \
             [LABELS=labels{label value}...]",
        ),
    row::time_series("ts.madd", -4, flags!(WRITE | DENYOOM), madd)
        .keys(&[KeySpec::index(1).range(-1, 3, 0).flags(key!(RW | INSERT))])
        .since("8.0.0")
        .summary("Adds samples to existing time series.")
        .complexity("That of TS.ADD for each sample.")
        .syntax("sample{key:key timestamp value:double}..."),
    row::time_series("ts.incrby", -3, flags!(WRITE | DENYOOM), |cx, args| increment(cx, args, 1.0))
        .keys(UPDATES)
        .since("8.0.0")
        .summary("Adds a sample that is an amount above the last one.")
        .complexity(ADD_COMPLEXITY)
        .syntax(INCREMENT_SYNTAX),
    row::time_series("ts.decrby", -3, flags!(WRITE | DENYOOM), |cx, args| increment(cx, args, -1.0))
        .keys(UPDATES)
        .since("8.0.0")
        .summary("Adds a sample that is an amount below the last one.")
        .complexity(ADD_COMPLEXITY)
        .syntax(INCREMENT_SYNTAX),
    row::time_series("ts.del", 4, flags!(WRITE), del)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("8.0.0")
        .summary("Deletes the samples between two timestamps, and corrects the compactions.")
        .complexity("O(C) for C chunks, plus two buckets for each rule.")
        .syntax("key:key from to"),
];
