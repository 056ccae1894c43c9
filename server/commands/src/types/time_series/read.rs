//! Reads one series, and writes samples and labels to replies.

use super::{links, refusal, series_of};
use crate::common::prelude::*;
use crate::common::score;
use indexing::{MemoryLimit, SearchError};
use keyspace::ValueType;
use keyspace::types::number::append_double;
use protocol::reply::ReplyLimit;
use protocol::{ReplyWriter, RespVersion};
use series::{
    BucketBudget, ChunkInfo, Direction, RangeQuery, Rows, Rule, Sample, TimeSeries, TooManyBuckets,
    append_value,
};
use session::ClientPresence;
use std::ops::ControlFlow;
use std::sync::Weak;

/// Writes a reply whose size does not depend on that of a key. It counts as the memory of a search until it is sent, so that
/// it evicts no keys.
pub(super) struct BoundedReply {
    resp: RespVersion,
    client_limit: ReplyLimit,
    pub memory: MemoryLimit,
    /// Dangling in a script, which takes the reply immediately.
    client: Weak<ClientPresence>,
}

impl BoundedReply {
    /// A shorter reply is treated like any other.
    const CHARGED_BYTES_MIN: usize = 64 << 10;

    pub(super) fn of(cx: &mut Cx<'_>) -> BoundedReply {
        let client = if cx.in_script { Weak::new() } else { cx.session.presence() };
        let memory = MemoryLimit::new(cx.settings, cx.reply.limit.bytes_max);
        BoundedReply { resp: cx.reply.resp, client_limit: cx.reply.limit, memory, client }
    }

    /// Requires: this runs inside [`MemoryLimit::run`].
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> Result<(), SearchError> {
        let start = out.len();
        let bytes_max = self.client_limit.bytes_max.min(start.saturating_add(self.memory.reply_bytes_max()));
        let mut reply = ReplyWriter::limited(out, self.resp, ReplyLimit { bytes_max, ..self.client_limit });
        write(&mut reply);
        if reply.overflow.is_some() {
            out.truncate(start);
            out.shrink_to_fit();
            return Err(SearchError::TooLarge);
        }
        if out.len() - start >= Self::CHARGED_BYTES_MIN {
            out.shrink_to_fit();
            self.client.upgrade().inspect(|client| client.charge_reply(out.len() - start));
        }
        Ok(())
    }
}

/// Writes a time and its values as one array.
pub(super) fn write_row(reply: &mut ReplyWriter<'_>, time: u64, values: impl ExactSizeIterator<Item = f64>) {
    reply.array(1 + values.len());
    reply.integer(time as i64);
    write_values(reply, values);
}

fn write_values(reply: &mut ReplyWriter<'_>, values: impl ExactSizeIterator<Item = f64>) {
    const VALUE_BYTES_MAX: usize = 32;
    let (resp, columns) = (reply.resp, values.len());
    let Some(out) = reply.room_for(columns * VALUE_BYTES_MAX) else { return };
    for value in values {
        if resp == RespVersion::V2 {
            out.push(b'+');
            append_value(out, value);
        } else {
            out.push(b',');
            append_double(out, value);
        }
        out.extend_from_slice(b"\r\n");
    }
}

/// Writes a map in RESP3, and an array of pairs in RESP2.
pub(super) fn write_labels<'a>(
    reply: &mut ReplyWriter<'_>,
    labels: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
) {
    map_or_list(reply, labels.clone().count());
    for (name, value) in labels {
        entry_of(reply, name, 1);
        reply.bulk_or_null(value);
    }
}

/// Begins a map in RESP3. In RESP2, each entry is an array that begins with its name.
pub(super) fn map_or_list(reply: &mut ReplyWriter<'_>, len: usize) {
    if reply.resp == RespVersion::V3 { reply.map(len) } else { reply.array(len) }
}

/// Begins an entry of [`map_or_list`]. The caller then writes `len` values.
pub(super) fn entry_of(reply: &mut ReplyWriter<'_>, name: &[u8], len: usize) {
    if reply.resp == RespVersion::V2 {
        reply.array(1 + len);
    }
    reply.bulk(name);
    if reply.resp == RespVersion::V3 && len > 1 {
        reply.array(len);
    }
}

/// Writes rows until the reply exceeds its limit.
pub(super) struct ReplyRows<'r, 'b> {
    pub reply: &'r mut ReplyWriter<'b>,
    /// Whether the values of a row are an array of their own.
    pub are_values_nested: bool,
}

impl Rows for ReplyRows<'_, '_> {
    fn push(&mut self, time: u64, values: &[f64]) -> ControlFlow<()> {
        if self.are_values_nested {
            self.reply.array(2);
            self.reply.integer(time as i64);
            self.reply.array(values.len());
            write_values(self.reply, values.iter().copied());
        } else {
            write_row(self.reply, time, values.iter().copied());
        }
        if self.reply.overflow.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn expect(&mut self, rows: usize, columns: usize) -> ControlFlow<()> {
        let bytes = rows.saturating_mul(b"*2\r\n:0\r\n".len() + columns * b"+0\r\n".len());
        if self.reply.room_for(bytes).is_none() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

pub(super) fn write_range(
    reply: &mut ReplyWriter<'_>,
    query: &RangeQuery,
    series: &TimeSeries,
    latest: Option<Sample>,
) -> Result<(), TooManyBuckets> {
    let start = reply.out.len();
    let rows = &mut ReplyRows { reply, are_values_nested: false };
    let len = query.run(series, latest, &mut BucketBudget::default(), rows)?;
    reply.insert_at(start, |reply| reply.array(len));
    Ok(())
}

fn range(cx: &mut Cx<'_>, args: &mut Args<'_>, direction: Direction) -> HandlerResult {
    let key = args.key()?;
    series_of(cx.keys.get(key))?;
    let query =
        RangeQuery::parse(&Vec::from_iter(args.rest()), direction).map_err(|error| refusal(cx, error))?;
    let latest = if query.wants_latest { links::latest(cx, key)? } else { None };
    let bounded = query.has_empty_buckets().then(|| BoundedReply::of(cx));
    let series = series_of(cx.keys.held(key))?;
    let mut result = Ok(());
    let mut write = |reply: &mut ReplyWriter<'_>| result = write_range(reply, &query, &series, latest);
    match bounded {
        Some(bounded) => bounded.memory.run(|| bounded.write(cx.reply.out, write))?,
        None => write(&mut cx.reply),
    }
    Ok(result?)
}

fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, wants_latest) = (args.key()?, args.flag("LATEST"));
    if args.argv().len() > 3 {
        return Err(ReplyError::arity("ts.get"));
    }
    let last = series_of(cx.keys.get(key))?.samples.last();
    args.finish().map_err(|_| ReplyError::fixed("ERR TSDB: wrong 3rd argument"))?;
    let latest = if wants_latest { links::latest(cx, key)? } else { None };
    match latest.or(last) {
        Some(sample) => write_row(&mut cx.reply, sample.time, [sample.value].into_iter()),
        None => cx.reply.array(0),
    }
    Ok(())
}

fn numbers(reply: &mut ReplyWriter<'_>, fields: &[(&str, u64)]) {
    for &(name, number) in fields {
        reply.simple(name);
        reply.integer(number as i64);
    }
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, option) = (args.key()?, args.next_opt());
    args.finish().map_err(|_| ReplyError::arity("ts.info"))?;
    let is_debug = option.is_some_and(|word| word.eq_ignore_ascii_case(b"DEBUG"));
    series_of(cx.keys.get(key))?;
    let (source, destinations) = (links::source(cx, key)?, links::destinations(cx, key)?);
    let (series, reply) = (series_of(cx.keys.held(key))?, &mut cx.reply);
    let (settings, (first_time, len)) = (series.settings, series.first_time_and_len());
    reply.map(if is_debug { 16 } else { 14 });
    let counts = [
        ("totalSamples", len as u64),
        ("memoryUsage", series.memory_bytes() as u64),
        ("firstTimestamp", first_time.unwrap_or(0)),
        ("lastTimestamp", series.samples.last().map_or(0, |last| last.time)),
        ("retentionTime", settings.retention),
        ("chunkCount", series.samples.chunk_count() as u64),
        ("chunkSize", settings.chunk_bytes.into()),
    ];
    numbers(reply, &counts);
    reply.simple("chunkType");
    reply.simple(if settings.is_compressed { "compressed" } else { "uncompressed" });
    reply.simple("duplicatePolicy");
    match settings.duplicates {
        Some(policy) => reply.simple(policy.name()),
        None => reply.null(),
    }
    reply.simple("labels");
    write_labels(reply, series.labels.iter().map(|(name, value)| (name, Some(value))));
    reply.simple("sourceKey");
    reply.bulk_or_null(source.as_deref());
    reply.simple("rules");
    map_or_list(reply, destinations.iter().flatten().count());
    let rules = series.rules().iter().zip(&destinations).filter(|(_, destination)| destination.is_some());
    rules.for_each(|(rule, _)| write_rule(reply, rule));
    numbers(reply, &[("ignoreMaxTimeDiff", settings.ignored_time)]);
    reply.simple("ignoreMaxValDiff");
    score(reply, settings.ignored_value);
    if is_debug {
        reply.simple("keySelfName");
        reply.bulk(key);
        reply.simple("Chunks");
        reply.array(series.samples.chunk_count());
        let empty =
            series.samples.is_empty().then_some(ChunkInfo { first_time: 0, last_time: 0, len: 0, bytes: 0 });
        series.samples.chunks().chain(empty).for_each(|chunk| write_chunk(reply, chunk));
    }
    Ok(())
}

fn write_rule(reply: &mut ReplyWriter<'_>, rule: &Rule) {
    entry_of(reply, &rule.destination, 3);
    reply.integer(rule.buckets.duration as i64);
    reply.simple(&rule.aggregator.name().to_ascii_uppercase());
    reply.integer(rule.buckets.alignment as i64);
}

fn write_chunk(reply: &mut ReplyWriter<'_>, ChunkInfo { first_time, last_time, len, bytes }: ChunkInfo) {
    reply.map(5);
    numbers(reply, &[("startTimestamp", first_time), ("endTimestamp", last_time)]);
    numbers(reply, &[("samples", len as u64), ("size", bytes as u64)]);
    reply.simple("bytesPerSample");
    score(reply, bytes as f64 / len.max(1) as f64);
}

pub(super) const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const RANGE_COMPLEXITY: &str = "O(log(C)+S) for C chunks, and S samples in the chunks of the range.";
const RANGE_SYNTAX: &str = "key:key from to [LATEST] [FILTER_BY_TS=timestamp:integer...] \
    [FILTER_BY_VALUE=values{min:double max:double}] [COUNT=count:integer] [ALIGN=alignment] \
    [AGGREGATION=aggregation{aggregators duration:integer [BUCKETTIMESTAMP=position] [EMPTY]}]";

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.get", -2, flags!(READONLY | BRIEF), get)
        .keys(READS)
        .acl(acl!(TIMESERIES | FAST))
        .since("8.0.0")
        .summary("Returns the last sample of a time series.")
        .complexity("O(1)")
        .syntax("key:key [LATEST]"),
    row::time_series("ts.range", -4, flags!(READONLY), |cx, args| range(cx, args, Direction::Forward))
        .keys(READS)
        .since("8.0.0")
        .summary("Returns or aggregates the samples between two timestamps, oldest first.")
        .complexity(RANGE_COMPLEXITY)
        .syntax(RANGE_SYNTAX),
    row::time_series("ts.revrange", -4, flags!(READONLY), |cx, args| range(cx, args, Direction::Backward))
        .keys(READS)
        .since("8.0.0")
        .summary("Returns or aggregates the samples between two timestamps, newest first.")
        .complexity(RANGE_COMPLEXITY)
        .syntax(RANGE_SYNTAX),
    row::time_series("ts.info", -2, flags!(READONLY), info)
        .keys(READS)
        .acl(acl!(TIMESERIES | FAST))
        .tips(&[CommandTip::DontCache])
        .since("8.0.0")
        .summary("Describes the size, settings, labels and rules of a time series.")
        .complexity("O(C+R) for C chunks and R rules.")
        .syntax("key:key [DEBUG]"),
];
