//! Computes recent rates from a node's cumulative counters, for the `DeploymentSurvey` that polls it.

use super::link::count;
use super::overview::NodeMetrics;
use client::{InfoReply, Value, attribute, field, pairs, printable};
use std::collections::{BTreeMap, VecDeque};

/// The minimum interval over which rates are computed. Shorter intervals are too noisy.
pub(crate) const INTERVAL_MIN_MS: u64 = 400;

/// The time window for problem detection. It is long enough that sporadic errors do not cause warnings to flap.
const WINDOW_MS: u64 = 5000;

/// The minimum time between the retained counters of a node, which bounds their number however often it is polled.
const SPACING_MS: u64 = INTERVAL_MIN_MS / 2;

/// The error codes that redirect a client to another node.
pub const REDIRECTS: [&str; 3] = ["MOVED", "ASK", "REDIRECT"];

/// The commands used for monitoring and replication. They are excluded from the p99, which they would dominate on a
/// lightly loaded node.
pub const MONITORING_COMMANDS: [&str; 22] = [
    "info",
    "acl|list",
    "acl|dryrun",
    "config|get",
    "function|list",
    "ft._list",
    "hello",
    "auth",
    "latency|histogram",
    "cluster|getslotmigrations",
    "cluster|info",
    "cluster|nodes",
    "cluster|shards",
    "cluster|slots",
    "cluster|slot-stats",
    "client|list",
    "slowlog|get",
    "hotkeys|get",
    "hotkeys|start",
    "replconf",
    "psync",
    "sync",
];

/// A latency histogram: call counts keyed by each bucket's upper bound in microseconds.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LatencyHistogram(BTreeMap<u64, u64>);

impl LatencyHistogram {
    /// Parses a LATENCY HISTOGRAM reply, whose counts are cumulative.
    pub fn parse_all(reply: &Value) -> BTreeMap<String, LatencyHistogram> {
        let parse = |command: &Value| {
            let mut histogram = LatencyHistogram::default();
            let mut before = 0;
            for (limit, calls) in field(command, "histogram_usec").into_iter().flat_map(pairs) {
                let calls = count(calls).unwrap_or(0);
                histogram.add_calls(count(limit).unwrap_or(0), calls.saturating_sub(before));
                before = calls;
            }
            histogram
        };
        pairs(reply).map(|(name, command)| (printable(name.text()), parse(command))).collect()
    }

    fn add_calls(&mut self, limit_us: u64, calls: u64) {
        let sum = self.0.entry(limit_us).or_default();
        *sum = sum.saturating_add(calls);
    }

    pub fn add(&mut self, other: &LatencyHistogram) {
        other.0.iter().for_each(|(limit_us, calls)| self.add_calls(*limit_us, *calls));
    }

    fn since(&self, earlier: Option<&LatencyHistogram>) -> LatencyHistogram {
        let before = |limit_us| earlier.and_then(|earlier| earlier.0.get(limit_us)).copied().unwrap_or(0);
        LatencyHistogram(
            self.0.iter().map(|(limit, calls)| (*limit, calls.saturating_sub(before(limit)))).collect(),
        )
    }

    pub fn p99_us(&self) -> Option<u64> {
        let total: u128 = self.0.values().map(|calls| u128::from(*calls)).sum();
        let mut seen = 0;
        let reaches = |(_, calls): &(&u64, &u64)| {
            seen += u128::from(**calls);
            seen > 0 && seen * 100 >= total * 99
        };
        self.0.iter().find(reaches).map(|(limit_us, _)| *limit_us)
    }
}

/// A line of INFO commandstats.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct CommandCounts {
    calls: u64,
    time_us: u64,
    failed: u64,
    /// The calls that did not run, including those that were redirected.
    rejected: u64,
}

impl CommandCounts {
    pub(crate) fn parse_all(text: &str) -> BTreeMap<String, CommandCounts> {
        let parse = |line: &str| {
            let (name, values) = line.strip_prefix("cmdstat_")?.rsplit_once(':')?;
            let number = |name| attribute(values, ',', name).and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
            let [calls, time_us, failed, rejected] =
                ["calls", "usec", "failed_calls", "rejected_calls"].map(number);
            Some((printable(name), CommandCounts { calls, time_us, failed, rejected }))
        };
        text.lines().filter_map(parse).collect()
    }
}

/// Usage statistics for one command on one node.
#[derive(Clone, Default, Debug)]
pub struct CommandUsageStats {
    pub calls: u64,
    pub recent: Option<CommandRates>,
}

#[derive(Clone, Default, Debug)]
pub struct CommandRates {
    pub calls_per_s: f64,
    pub errors_per_s: f64,
    pub time_us_per_s: f64,
    pub latency: LatencyHistogram,
}

/// A node's client activity over the last few seconds.
#[derive(Clone, Default, Debug)]
pub struct RecentActivity {
    pub seconds: f64,
    pub commands: u64,
    /// Error counts by code, excluding redirects and replies to the survey.
    pub errors: BTreeMap<String, u64>,
    pub evictions: u64,
    pub rejected_clients: u64,
}

/// Returns the count for each error code in INFO, excluding redirects.
pub(crate) fn error_counts(info: &InfoReply) -> impl Iterator<Item = (String, u64)> {
    let errors = info.prefixed("errorstat_").filter(|(code, _)| !REDIRECTS.contains(code));
    errors.filter_map(|(code, value)| Some((printable(code), attribute(value, ',', "count")?.parse().ok()?)))
}

/// A node's counters at one moment.
#[derive(Clone, Default)]
pub(crate) struct CounterSample {
    pub at_ms: u64,
    pub info: InfoReply,
    /// How many of the commands counted in `info` came from this survey.
    pub own_commands: u64,
    /// The error replies caused by this survey, by code.
    pub own_errors: BTreeMap<String, u64>,
    pub latency: Option<BTreeMap<String, LatencyHistogram>>,
    pub commands: Option<BTreeMap<String, CommandCounts>>,
}

impl CounterSample {
    /// Whether the node has neither restarted nor run CONFIG RESETSTAT since `earlier`.
    fn continues(&self, earlier: &CounterSample) -> bool {
        let has_grown = |name: &str| self.info.number(name) >= earlier.info.number(name);
        self.info.text("run_id") == earlier.info.text("run_id")
            && ["total_commands_processed", "total_net_input_bytes", "total_connections_received"]
                .into_iter()
                .all(has_grown)
    }
}

/// The counters of a node during the last [`WINDOW_MS`], oldest first.
#[derive(Default)]
pub(crate) struct CounterHistory(VecDeque<CounterSample>);

impl CounterHistory {
    pub(crate) fn push(&mut self, counters: CounterSample) {
        if self.0.back().is_some_and(|last| !counters.continues(last)) {
            self.0.clear();
        }
        while self.0.get(1).is_some_and(|next| next.at_ms + WINDOW_MS <= counters.at_ms) {
            self.0.pop_front();
        }
        let mut newest = self.0.iter().rev().map(|counters| counters.at_ms);
        if newest
            .next()
            .zip(newest.next())
            .is_some_and(|(last_ms, before_ms)| last_ms < before_ms + SPACING_MS)
        {
            self.0.pop_back();
        }
        self.0.push_back(counters);
    }

    /// Clears the history if its latest entry is older than `at_ms`.
    pub(crate) fn forget_if_older(&mut self, at_ms: u64) {
        if self.0.back().is_some_and(|last| last.at_ms < at_ms) {
            self.0.clear();
        }
    }

    /// Returns the shortest interval that ends at the latest sample and spans at least `INTERVAL_MIN_MS`.
    fn interval(&self) -> Option<CounterInterval<'_>> {
        let last = self.0.back()?;
        let first = self.0.iter().rfind(|first| first.at_ms + INTERVAL_MIN_MS <= last.at_ms)?;
        Some(CounterInterval { first, last })
    }

    pub(crate) fn recent(&self) -> RecentActivity {
        let Some(shortest) = self.interval() else { return RecentActivity::default() };
        // If polling was interrupted, skip the counters from before the gap.
        let is_recent = |first: &&CounterSample| first.at_ms + 2 * WINDOW_MS >= shortest.last.at_ms;
        let first = self.0.iter().find(is_recent).filter(|first| first.at_ms < shortest.first.at_ms);
        let window = CounterInterval { first: first.unwrap_or(shortest.first), ..shortest };
        let increase = |name| window.increase(name).map_or(0, |increase| increase as u64);
        RecentActivity {
            seconds: window.seconds(),
            commands: increase("total_commands_processed"),
            errors: window.errors(),
            evictions: increase("evicted_keys"),
            rejected_clients: increase("rejected_connections"),
        }
    }

    pub(crate) fn metrics(&self) -> NodeMetrics {
        let Some(CounterSample { info, .. }) = self.0.back() else { return NodeMetrics::default() };
        let memory_bytes = info.number("used_memory");
        let net_bytes_per_s = |name| decimal(info, name).map(|kib_per_s| kib_per_s * 1024.0);
        let mut metrics = NodeMetrics {
            uptime_s: info.number("uptime_in_seconds"),
            memory_bytes,
            counted_memory_bytes: memory_bytes.map(|_| info.counted_bytes()),
            maxmemory_bytes: info.number("maxmemory").filter(|limit| *limit > 0),
            compression_saved_bytes: info
                .number("compression_saved_bytes")
                .filter(|bytes| *bytes > 0 || info.number("compression_enabled") == Some(1)),
            maxmemory_policy: memory_bytes.map(|_| printable(info.text("maxmemory_policy"))),
            keys: memory_bytes.map(|_| info.keys()),
            blocked_clients: info.number("blocked_clients"),
            last_save_age_s: last_save_age_s(info),
            replica_lag_bytes: replica_lag_bytes(info),
            clients: info.number("connected_clients"),
            application_clients: application_clients(info),
            // Use the node's own averages until two samples are available.
            ops_per_s: decimal(info, "instantaneous_ops_per_sec"),
            net_in_bytes_per_s: net_bytes_per_s("instantaneous_input_kbps"),
            net_out_bytes_per_s: net_bytes_per_s("instantaneous_output_kbps"),
            ..NodeMetrics::default()
        };
        if let Some(interval) = self.interval() {
            interval.set_rates(&mut metrics);
        }
        metrics
    }

    pub(crate) fn commands(&self) -> BTreeMap<String, CommandUsageStats> {
        let latest = self.0.back().and_then(|last| last.commands.as_ref());
        let error_share = self.interval().map_or(1.0, |interval| interval.error_share());
        let usage = |name: &String, counts: &CommandCounts| CommandUsageStats {
            calls: counts.calls,
            recent: self.interval().and_then(|interval| interval.command(name, *counts, error_share)),
        };
        latest.into_iter().flatten().map(|(name, counts)| (name.clone(), usage(name, counts))).collect()
    }
}

struct CounterInterval<'a> {
    first: &'a CounterSample,
    last: &'a CounterSample,
}

impl CounterInterval<'_> {
    fn seconds(&self) -> f64 {
        (self.last.at_ms - self.first.at_ms) as f64 / 1000.0
    }

    fn increase(&self, name: &str) -> Option<f64> {
        Some((decimal(&self.last.info, name)? - decimal(&self.first.info, name)?).max(0.0))
    }

    fn rate(&self, name: &str) -> Option<f64> {
        self.increase(name).map(|increase| increase / self.seconds())
    }

    fn errors(&self) -> BTreeMap<String, u64> {
        let before: BTreeMap<String, u64> = error_counts(&self.first.info).collect();
        let increase = |(code, now): (String, u64)| {
            let count = |counts: &BTreeMap<String, u64>| counts.get(&code).copied().unwrap_or(0);
            let own = count(&self.last.own_errors) - count(&self.first.own_errors);
            let increase = now.saturating_sub(count(&before)).saturating_sub(own);
            (increase > 0).then_some((code, increase))
        };
        error_counts(&self.last.info).filter_map(increase).collect()
    }

    fn set_rates(&self, metrics: &mut NodeMetrics) {
        let per_s = |(code, count): (String, u64)| (code, count as f64 / self.seconds());
        metrics.errors_per_s_by_code = self.errors().into_iter().map(per_s).collect();
        let errors_per_s = metrics.errors_per_s_by_code.values().fold(0.0, |sum, rate| sum + rate);
        metrics.errors_per_s = self.last.info.number("total_error_replies").map(|_| errors_per_s);
        metrics.evictions_per_s = self.rate("evicted_keys");
        metrics.expirations_per_s = self.rate("expired_keys");
        let own_per_s = (self.last.own_commands - self.first.own_commands) as f64 / self.seconds();
        metrics.ops_per_s = self.rate("total_commands_processed").map(|all| (all - own_per_s).max(0.0));
        metrics.hits_per_s = self.rate("keyspace_hits");
        metrics.misses_per_s = self.rate("keyspace_misses");
        metrics.hit_rate = hit_rate(metrics.hits_per_s.unwrap_or(0.0), metrics.misses_per_s.unwrap_or(0.0));
        metrics.net_in_bytes_per_s = self.rate("total_net_input_bytes");
        metrics.net_out_bytes_per_s = self.rate("total_net_output_bytes");
        metrics.cpu = self.rate("used_cpu_sys").zip(self.rate("used_cpu_user")).map(|(sys, user)| sys + user);
        let mut all = LatencyHistogram::default();
        let names = self.last.latency.iter().flat_map(BTreeMap::keys);
        for name in names.filter(|name| !MONITORING_COMMANDS.contains(&name.as_str())) {
            all.add(&self.latency(name).unwrap_or_default());
        }
        metrics.p99_us = all.p99_us();
    }

    fn latency(&self, name: &str) -> Option<LatencyHistogram> {
        Some(self.last.latency.as_ref()?.get(name)?.since(self.first.latency.as_ref()?.get(name)))
    }

    /// Returns the fraction of the rejected calls that got an error rather than a redirect. Nodes do not count the two
    /// separately for each command.
    fn error_share(&self) -> f64 {
        let has_grown = |code| {
            let field = format!("errorstat_{code}");
            self.first.info.text(&field) != self.last.info.text(&field)
        };
        if !REDIRECTS.into_iter().any(has_grown) {
            return 1.0;
        }
        let increase = |of: fn(&CommandCounts) -> u64| {
            let sum = |counters: &CounterSample| -> f64 {
                counters.commands.iter().flat_map(BTreeMap::values).map(|counts| of(counts) as f64).sum()
            };
            sum(self.last) - sum(self.first)
        };
        let errors = self.errors().into_values().fold(0.0, |sum, count| sum + count as f64);
        ((errors - increase(|counts| counts.failed)) / increase(|counts| counts.rejected).max(1.0))
            .clamp(0.0, 1.0)
    }

    fn command(&self, name: &str, now: CommandCounts, error_share: f64) -> Option<CommandRates> {
        let before = self.first.commands.as_ref()?.get(name).copied().unwrap_or_default();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / self.seconds();
        Some(CommandRates {
            calls_per_s: rate(now.calls, before.calls),
            errors_per_s: rate(now.failed, before.failed) + error_share * rate(now.rejected, before.rejected),
            time_us_per_s: rate(now.time_us, before.time_us),
            latency: self.latency(name).unwrap_or_default(),
        })
    }
}

pub(crate) fn hit_rate(hits: f64, misses: f64) -> Option<f64> {
    (hits + misses > 0.0).then(|| hits / (hits + misses))
}

fn application_clients(info: &InfoReply) -> Option<u64> {
    // If the node does not report its monitoring clients, subtract only our own connection.
    let monitoring = info.number("monitoring_clients").unwrap_or(1);
    Some(info.number("connected_clients")?.saturating_sub(monitoring).saturating_sub(info.is_linked().into()))
}

fn last_save_age_s(info: &InfoReply) -> Option<u64> {
    Some((info.number("server_time_usec")? / 1_000_000).saturating_sub(info.number("rdb_last_save_time")?))
}

fn replica_lag_bytes(info: &InfoReply) -> Option<u64> {
    let lowest =
        info.replicas().filter(|replica| replica.is_online).filter_map(|replica| replica.offset).min()?;
    Some(info.offset()?.saturating_sub(lowest))
}

fn decimal(info: &InfoReply, name: &str) -> Option<f64> {
    info.text(name).parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(at_ms: u64, run_id: &str, commands: u64, get: &[(u64, u64)]) -> CounterSample {
        let info = InfoReply::parse(&format!("run_id:{run_id}\ntotal_commands_processed:{commands}\n"));
        let latency = [("get", get), ("info", &[(9000, at_ms)])]
            .map(|(name, calls)| (name.to_owned(), LatencyHistogram(calls.iter().copied().collect())));
        CounterSample {
            at_ms,
            info,
            own_commands: at_ms / 500,
            latency: Some(latency.into()),
            ..CounterSample::default()
        }
    }

    #[test]
    fn rates_and_p99_are_those_of_the_last_interval_without_the_survey() {
        let mut history = CounterHistory::default();
        history.push(counters(0, "a", 0, &[]));
        history.push(counters(1000, "a", 502, &[(1024, 500)]));
        assert_eq!((history.metrics().ops_per_s, history.metrics().p99_us), (Some(500.0), Some(1024)));
        history.push(counters(3000, "a", 606, &[(2, 99), (1024, 501)]));
        assert_eq!((history.metrics().ops_per_s, history.metrics().p99_us), (Some(50.0), Some(2)));
        history.push(counters(4000, "a", 608, &[(2, 99), (1024, 501)]));
        assert_eq!((history.metrics().ops_per_s, history.metrics().p99_us), (Some(0.0), None));
    }

    #[test]
    fn a_restart_and_a_reset_begin_a_new_interval() {
        for (run_id, commands) in [("b", 9000), ("a", 3)] {
            let mut history = CounterHistory::default();
            history.push(counters(0, "a", 100, &[]));
            history.push(counters(1000, run_id, commands, &[(8, 1)]));
            assert_eq!((history.metrics().ops_per_s, history.metrics().p99_us), (None, None));
            history.push(counters(2000, run_id, commands + 12, &[(8, 2)]));
            assert_eq!((history.metrics().ops_per_s, history.metrics().p99_us), (Some(10.0), Some(8)));
        }
    }

    #[test]
    fn frequent_polls_keep_a_short_history() {
        let mut history = CounterHistory::default();
        (0..100).for_each(|n| history.push(counters(n * 100, "a", n, &[])));
        // Every second poll is retained, so the interval begins at 9400 ms.
        assert_eq!(history.interval().map(|interval| interval.seconds()), Some(0.5));
        assert!(history.0.len() as u64 <= WINDOW_MS / SPACING_MS + 2);
    }

    #[test]
    fn errors_leave_out_redirects_and_the_survey_and_stay_recent_for_some_seconds() {
        let mut history = CounterHistory::default();
        let mut push = |at_ms, oom: u64, own: u64| {
            let info = format!(
                "total_error_replies:1\nerrorstat_OOM:count={oom}\nerrorstat_MOVED:count={at_ms}\nerrorstat_NOPERM:count={own}"
            );
            let own_errors = [("NOPERM".to_owned(), own)].into();
            history.push(CounterSample {
                at_ms,
                info: InfoReply::parse(&info),
                own_errors,
                ..CounterSample::default()
            });
            (history.metrics().errors_per_s, history.recent().errors.into_iter().collect::<Vec<_>>())
        };
        assert_eq!(push(0, 7, 0), (None, vec![]));
        assert_eq!(push(2000, 17, 3), (Some(5.0), vec![("OOM".to_owned(), 10)]));
        assert_eq!(push(4000, 17, 3), (Some(0.0), vec![("OOM".to_owned(), 10)]));
        assert_eq!(push(7000, 17, 4), (Some(0.0), vec![]));
        push(27_000, 99, 4);
        assert_eq!(push(28_000, 99, 4), (Some(0.0), vec![]));
    }

    #[test]
    fn the_errors_of_a_command_leave_out_redirects() {
        let errors_per_s = |moved: u64, oom: u64| {
            let mut history = CounterHistory::default();
            for (at_ms, moved, oom) in [(0, 0, 0), (1000, moved, oom)] {
                let text = format!(
                    "errorstat_MOVED:count={moved}\nerrorstat_OOM:count={oom}\ncmdstat_set:rejected_calls={}",
                    moved + oom
                );
                let (info, commands) = (InfoReply::parse(&text), Some(CommandCounts::parse_all(&text)));
                history.push(CounterSample { at_ms, info, commands, ..CounterSample::default() });
            }
            history.commands()["set"].recent.as_ref().map(|rates| rates.errors_per_s)
        };
        assert_eq!(
            [errors_per_s(30, 0), errors_per_s(0, 10), errors_per_s(30, 10)],
            [0.0, 10.0, 10.0].map(Some)
        );
    }

    #[test]
    fn histograms_are_not_cumulative() {
        let text = |text: &str| Value::Bulk(text.into());
        let buckets = Value::Array([1, 98, 4, 99, 66, 100].map(Value::Integer).into());
        let reply = Value::Array(vec![text("get"), Value::Array(vec![text("histogram_usec"), buckets])]);
        let get = &LatencyHistogram::parse_all(&reply)["get"];
        assert_eq!((get, get.p99_us()), (&LatencyHistogram([(1, 98), (4, 1), (66, 1)].into()), Some(4)));
    }
}
