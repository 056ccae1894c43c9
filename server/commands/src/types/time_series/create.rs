//! Creates and alters series.
//!
//! A new series is propagated with all its settings, so that a replica or a replay with other `ts-*` defaults gets the same.

use super::propagation::Propagation;
use super::{edit, links, refusal, rules, series_of};
use crate::common::optional_types;
use crate::common::prelude::*;
use config::{SeriesEncoding, Settings};
use keyspace::object::TypedValue;
use keyspace::types::number::double_text;
use keyspace::types::time_series::TimeSeriesValue;
use protocol::Argv;
use series::{Labels, Samples, SeriesOptions, SeriesSettings, TimeSeries};

fn defaults(settings: &Settings) -> SeriesSettings {
    SeriesSettings {
        retention: settings.series_retention,
        ignored_time: settings.series_ignored_time,
        ignored_value: settings.series_ignored_value,
        duplicates: Some(settings.series_duplicates),
        chunk_bytes: settings.series_chunk_bytes.0,
        is_compressed: true,
    }
}

fn parse(cx: &Cx<'_>, options: &[&[u8]], missing: SeriesSettings) -> Result<SeriesOptions, ReplyError> {
    SeriesOptions::parse(options, missing).map_err(|error| refusal(cx, error))
}

/// Stores and propagates a new series.
fn insert(cx: &mut Cx<'_>, key: &[u8], settings: SeriesSettings, labels: Labels) {
    if cx.keys.is_logged() {
        let [retention, chunk_bytes, ignored_time] =
            [settings.retention, settings.chunk_bytes.into(), settings.ignored_time].map(|it| it.to_string());
        let encoding = if settings.is_compressed { "COMPRESSED" } else { "UNCOMPRESSED" };
        let policy = settings.duplicates.unwrap_or(cx.settings.series_duplicates).name();
        let options = ["RETENTION", &retention, "ENCODING", encoding, "CHUNK_SIZE", &chunk_bytes];
        let options = options.into_iter().chain(["DUPLICATE_POLICY", policy, "IGNORE", &ignored_time]);
        let ignored_value = double_text(settings.ignored_value);
        let mut words = vec![&b"TS.CREATE"[..], key];
        words.extend(options.map(str::as_bytes).chain([&ignored_value[..], b"LABELS"]));
        words.extend(labels.iter().flat_map(<[&[u8]; 2]>::from));
        cx.keys.rewrite(&words);
    }
    let series = TimeSeries {
        name: key.into(),
        settings,
        labels,
        links: None,
        samples: Samples::new(settings.is_compressed),
    };
    cx.keys.insert(key, NewValue::Object(TimeSeriesValue::from(series).into_object()), None);
    cx.keys.count_changes(1);
}

fn create(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let SeriesOptions { settings, labels } = parse(cx, &Vec::from_iter(args.rest()), defaults(cx.settings))?;
    if cx.keys.find(key).is_some() {
        return Err(ReplyError::of(ErrorKind::State, "ERR TSDB: key already exists"));
    }
    optional_types::admit(cx, key, Type::TimeSeries)?;
    insert(cx, key, settings, labels.unwrap_or_default());
    cx.keys.event(EventClasses::MODULE, "ts.create", key);
    cx.reply.ok();
    Ok(())
}

/// Creates the series for a write to a missing key, with the destinations and rules of `ts-compaction-policy`.
pub(super) fn create_for_write(cx: &mut Cx<'_>, argv: Argv<'_>, options: &[&[u8]]) -> HandlerResult {
    let (key, config) = (argv.get(1), cx.settings);
    let SeriesOptions { settings, labels } = parse(cx, options, defaults(config))?;
    optional_types::admit(cx, key, Type::TimeSeries)?;
    let mut destinations = Vec::new();
    for rule in &config.series_policy {
        let name = rule.key_for(key);
        if links::lock(cx, key, &name)? {
            links::check_writable(cx, argv, &name)?;
            destinations.push((name, rule));
        }
    }
    let labels = labels.unwrap_or_default();
    insert(cx, key, settings, labels.clone());
    for (name, rule) in destinations {
        if !cx.keys.exists(&name) {
            let settings = SeriesSettings {
                retention: rule.retention,
                is_compressed: config.series_encoding == SeriesEncoding::Compressed,
                ignored_time: 0,
                ignored_value: 0.0,
                ..defaults(config)
            };
            insert(cx, &name, settings, rule.labels_for(&labels));
        } else if cx.session.must_obey() || !is_left_over(cx, key, &name) {
            // A Redis master links no destination that exists already.
            continue;
        }
        rules::link(cx, (key, &name), rule.aggregator, rule.buckets, series::Semantics::Exact)?;
        let numbers = [rule.buckets.duration, rule.buckets.alignment].map(|number| number.to_string());
        let [duration, alignment] = numbers.each_ref().map(String::as_bytes);
        let aggregator = rule.aggregator.name().as_bytes();
        cx.keys.rewrite(&[b"TS.CREATERULE", key, &name, b"AGGREGATION", aggregator, duration, alignment]);
    }
    Ok(())
}

/// Whether `name` is a series in no rule, such as the destination of an earlier series at `key`.
fn is_left_over(cx: &Cx<'_>, key: &[u8], name: &[u8]) -> bool {
    let (Ok(source), Ok(series)) = (series_of(cx.keys.held(key)), series_of(cx.keys.held(name))) else {
        return false;
    };
    series.rules().is_empty()
        && series.source().is_none_or(|own| **own == *key)
        && source.rule_for(&series).is_none()
}

fn alter(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, options) = (args.key()?, Vec::from_iter(args.rest()));
    let old = series_of(cx.keys.find(key)).map(|series| series.settings);
    let SeriesOptions { settings, labels } = parse(cx, &options, old.clone().unwrap_or_default())?;
    let settings = SeriesSettings { is_compressed: old?.is_compressed, ..settings };
    let propagation = Propagation { needs_mark: true, ..Propagation::of(cx, args.argv()) };
    edit(cx, key, |series| series.alter(settings, propagation.semantics))?;
    propagation.log_as(cx, b"TS.ALTER", args.argv());
    // The label index follows the replacement of an entry.
    if let Some(labels) = labels
        && let Some(mut entry) = cx.keys.held(key).map(|entry| entry.copied(key))
    {
        entry
            .collection_mut::<TimeSeriesValue>()
            .into_iter()
            .for_each(|mut series| series.labels = labels.clone());
        cx.keys.insert_entry(cx.keys.db(), entry);
    }
    cx.keys.changed(key, EventClasses::MODULE, "ts.alter");
    cx.reply.ok();
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.create", -2, flags!(WRITE | DENYOOM), create)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .acl(acl!(TIMESERIES | FAST))
        .since("8.0.0")
        .summary("Creates an empty time series.")
        .complexity("O(L*log(N)) for L labels and N series.")
        .syntax(
            "key:key [RETENTION=retention:integer] [ENCODING=encoding] [CHUNK_SIZE=size:integer] \
             [DUPLICATE_POLICY=policy] [IGNORE=ignore{time:integer difference:double}] [LABELS=labels{label value}...]",
        ),
    row::time_series("ts.alter", -2, flags!(WRITE | DENYOOM), alter)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.0.0")
        .summary("Changes the settings or replaces the labels of a time series.")
        .complexity("O(L*log(N)) for L labels and N series.")
        .syntax(
            "key:key [RETENTION=retention:integer] [CHUNK_SIZE=size:integer] [DUPLICATE_POLICY=policy] \
             [IGNORE=ignore{time:integer difference:double}] [LABELS=labels{label value}...]",
        ),
];
