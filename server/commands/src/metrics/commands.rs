//! The Commandstats, Latencystats and Errorstats sections of INFO, and metrics for SLOWLOG, COMMANDLOG and LATENCY
//! LATEST.

use super::values::{CallTotals, Decimal, Histogram, Percentiles, safe_name};
use super::{MetricsContext, RequesterKind};
use command_table::Command;
use stats::latency::{LatencyEvent, LatencySample};
use stats::{CommandLogKind, MergedHistogram};
use std::collections::BTreeMap;

metrics! {
    pub struct CommandCalls(command: &'static Command, counts: [u64; 4]) with {
        let [count, nanos, rejected, failed] = counts;
    } {
        cmd: &'static str = &command.full_name => label("cmd").names_line("cmdstat_");
        /// Calls per command.
        calls: u64 = count => counter("redis_commands_total");
        /// The total execution time of a command.
        usec: u64 = nanos / 1000 => counter("redis_commands_duration_seconds_total").divided_by(1e6);
        usec_per_call: Decimal<2> = Decimal(if count == 0 { 0.0 } else { nanos as f64 / 1000.0 / count as f64 });
        /// Calls rejected before execution.
        rejected_calls: u64 = rejected => counter("redis_commands_rejected_calls_total");
        /// Calls that ran and replied with an error.
        failed_calls: u64 = failed => counter("redis_commands_failed_calls_total");
    }

    /// A command's latency statistics. `total` is set only for HTTP readers, because INFO does not need it.
    pub struct Latency(command: &'static Command, times: &MergedHistogram, wanted: &[f64], total: Option<CallTotals>) {
        cmd: &'static str = &command.full_name => label("cmd").names_line("latency_percentiles_usec_");
        /// Command latency percentiles since startup, in microseconds.
        percentiles: Percentiles = Percentiles {
            usec: wanted.iter().map(|&share| (share, times.percentile(share) as f64 / 1000.0)).collect(),
            total: total.unwrap_or_default(),
        } => metric("redis_latency_percentiles_usec", MetricKind::Summary);
        /// The distribution of command latency, in microseconds.
        histogram: Option<Histogram> = total.map(|total| Histogram { buckets: times.all_doublings(), total })
            => metric("redis_commands_latencies_usec", MetricKind::Histogram).not_in_info();
    }

    pub struct Errors(code: String, replies: u64) {
        err: String = code => label("err").names_line("errorstat_");
        /// Error replies with this code.
        count: u64 = replies => counter("redis_errors_total");
    }

    pub struct Logs(source: &MetricsContext<'_>) with {
        let logs = &source.server.stats.commandlog;
        let settings = source.settings;
        let len = |kind| logs.read(kind, |entries| entries.len());
        let last = logs.read(CommandLogKind::Slow, |entries| entries.front().map(|entry| (entry.id, entry.amount)));
        let events = source.server.stats.latency.all();
    } {
        /// Entries in the slow log.
        slowlog_length: usize = len(CommandLogKind::Slow) => gauge("redis_slowlog_length");
        /// The ID of the latest entry in the slow log.
        slowlog_last_id: i64 = last.map_or(0, |(id, _)| id) => gauge("redis_slowlog_last_id");
        /// The execution time of the latest slow log entry.
        last_slow_execution_usec: u64 = last.map_or(0, |(_, micros)| micros)
            => gauge("redis_last_slow_execution_duration_seconds").divided_by(1e6);
        /// Entries in the slow log, as COMMANDLOG counts them.
        #[serde(skip)]
        slow_length: usize = slowlog_length => gauge("redis_commandlog_slow_length");
        /// Entries in the large-request log.
        large_request_length: usize = len(CommandLogKind::LargeRequest) => gauge("redis_commandlog_large_request_length");
        /// Entries in the large-reply log.
        large_reply_length: usize = len(CommandLogKind::LargeReply) => gauge("redis_commandlog_large_reply_length");
        /// The threshold for logging a slow command, in microseconds.
        execution_slower_than: i64 = settings.slowlog_slower_than_micros
            => gauge("redis_commandlog_execution_slower_than");
        /// The threshold for logging a large request, in bytes.
        request_larger_than: i64 = settings.large_request_bytes => gauge("redis_commandlog_request_larger_than");
        /// The threshold for logging a large reply, in bytes.
        reply_larger_than: i64 = settings.large_reply_bytes => gauge("redis_commandlog_reply_larger_than");
        /// The maximum number of entries in the slow log.
        slow_execution_max_len: usize = settings.slowlog_max_len => gauge("redis_commandlog_slow_execution_max_len");
        /// The maximum number of entries in the large-request log.
        large_request_max_len: usize = settings.large_request_log_max_len
            => gauge("redis_commandlog_large_request_max_len");
        /// The maximum number of entries in the large-reply log.
        large_reply_max_len: usize = settings.large_reply_log_max_len => gauge("redis_commandlog_large_reply_max_len");
        latency_spikes: Vec<Spike> =
            events.iter().filter_map(|(event, series)| Some(Spike::read(*event, series.samples.back()?))).collect();
    }

    /// The latest sample of an event of the latency monitor.
    pub struct Spike(event: LatencyEvent, sample: &LatencySample) {
        event_name: &'static str = event.into_str() => label("event_name");
        /// The Unix time of the latest latency spike.
        time: i64 = sample.unix_seconds => gauge("redis_latency_spike_last");
        /// The duration of the latest latency spike.
        milliseconds: u64 = sample.millis => gauge("redis_latency_spike_duration_seconds").divided_by(1e3);
    }
}

impl CommandCalls {
    /// Returns the statistics of each command that has been called or rejected at least once.
    pub fn all(source: &MetricsContext<'_>) -> Vec<CommandCalls> {
        let of_command = |command: &'static Command| {
            let counts @ [calls, _, rejected, failed] = source.server.stats.command(command.id);
            (calls + rejected + failed > 0).then(|| CommandCalls::read(command, counts))
        };
        source.server.stats.used_commands().filter_map(of_command).collect()
    }
}

impl Latency {
    /// Returns the statistics of each command that has run while `latency-tracking` was on.
    pub fn all(source: &MetricsContext<'_>) -> Vec<Latency> {
        let stats = &source.server.stats;
        let of_command = |command: &'static Command| {
            let times = stats.times(command.id)?;
            let total = || CallTotals { calls: times.total(), usec: stats.command(command.id)[1] / 1000 };
            let total = (source.reader == RequesterKind::Http).then(total);
            Some(Latency::read(command, &times, &source.settings.latency_percentiles, total))
        };
        stats.used_commands().filter_map(of_command).collect()
    }
}

impl Errors {
    pub fn all(source: &MetricsContext<'_>) -> Vec<Errors> {
        // Sum the counts by sanitized name, because different error codes can map to the same name.
        let mut counts = BTreeMap::<String, u64>::new();
        for (code, count) in source.server.stats.errors() {
            *counts.entry(safe_name(&code)).or_default() += count;
        }
        counts.into_iter().map(|(code, count)| Errors::read(code, count)).collect()
    }
}
