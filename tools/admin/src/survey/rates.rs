//! Calculates recent figures from counters that a node has kept since its start.

use super::link::{count, field, pairs};
use super::overview::Figures;
use client::{Info, Value, attribute, printable};
use std::collections::{BTreeMap, VecDeque};

/// Rates over a shorter time are too erratic.
const INTERVAL_MIN_MS: u64 = 400;

/// The commands of a survey and of replication. They would be the p99 of a node with little load.
const MONITORING: [&str; 15] = [
    "info",
    "hello",
    "auth",
    "latency|histogram",
    "cluster|getslotmigrations",
    "cluster|info",
    "cluster|nodes",
    "cluster|slot-stats",
    "client|list",
    "slowlog|get",
    "hotkeys|get",
    "hotkeys|start",
    "replconf",
    "psync",
    "sync",
];

/// The number of calls for each upper limit of their duration, in microseconds.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    /// Parses the reply of LATENCY HISTOGRAM, in which each count includes those before it.
    pub fn parse_all(reply: &Value) -> BTreeMap<String, Histogram> {
        let parse = |command: &Value| {
            let (mut histogram, mut before) = (Histogram::default(), 0);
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

    pub fn add(&mut self, other: &Histogram) {
        other.0.iter().for_each(|(limit_us, calls)| self.add_calls(*limit_us, *calls));
    }

    fn since(&self, earlier: Option<&Histogram>) -> Histogram {
        let before = |limit_us| earlier.and_then(|earlier| earlier.0.get(limit_us)).copied().unwrap_or(0);
        Histogram(self.0.iter().map(|(limit, calls)| (*limit, calls.saturating_sub(before(limit)))).collect())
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
pub struct CommandCounts {
    calls: u64,
    time_us: u64,
    errors: u64,
}

impl CommandCounts {
    pub fn parse_all(text: &str) -> BTreeMap<String, CommandCounts> {
        let parse = |line: &str| {
            let (name, values) = line.strip_prefix("cmdstat_")?.rsplit_once(':')?;
            let number = |name| attribute(values, ',', name).and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
            let errors = number("rejected_calls").saturating_add(number("failed_calls"));
            Some((printable(name), CommandCounts { calls: number("calls"), time_us: number("usec"), errors }))
        };
        text.lines().filter_map(parse).collect()
    }
}

/// The use of one command on one node.
#[derive(Clone, Default, Debug)]
pub struct CommandUse {
    pub calls: u64,
    pub recent: Option<CommandRates>,
}

#[derive(Clone, Default, Debug)]
pub struct CommandRates {
    pub calls_per_s: f64,
    pub errors_per_s: f64,
    pub time_us_per_s: f64,
    pub latency: Histogram,
}

/// The counters of a node at one moment.
#[derive(Default)]
pub struct Counters {
    pub at_ms: u64,
    pub info: Info,
    /// The commands of this survey among those that `info` counts.
    pub own_commands: u64,
    pub latency: Option<BTreeMap<String, Histogram>>,
    pub commands: Option<BTreeMap<String, CommandCounts>>,
}

impl Counters {
    /// Whether the node has neither restarted nor run CONFIG RESETSTAT since `earlier`.
    fn continues(&self, earlier: &Counters) -> bool {
        let has_grown = |name: &str| self.info.number(name) >= earlier.info.number(name);
        self.info.text("run_id") == earlier.info.text("run_id")
            && ["total_commands_processed", "total_net_input_bytes", "total_connections_received"]
                .into_iter()
                .all(has_grown)
    }
}

/// The last counters of a node. The first are the beginning of the recent interval, and the last are its end.
#[derive(Default)]
pub struct History(VecDeque<Counters>);

impl History {
    pub fn push(&mut self, counters: Counters) {
        if self.0.back().is_some_and(|last| !counters.continues(last)) {
            self.0.clear();
        }
        while self.0.get(1).is_some_and(|next| next.at_ms + INTERVAL_MIN_MS <= counters.at_ms) {
            self.0.pop_front();
        }
        self.0.push_back(counters);
    }

    fn interval(&self) -> Option<Interval<'_>> {
        let (first, last) = (self.0.front()?, self.0.back()?);
        (first.at_ms + INTERVAL_MIN_MS <= last.at_ms).then_some(Interval { first, last })
    }

    /// Returns by how much a field of INFO has grown in the recent interval.
    pub fn increase(&self, name: &str) -> u64 {
        self.interval().and_then(|interval| interval.increase(name)).map_or(0, |increase| increase as u64)
    }

    pub fn figures(&self) -> Figures {
        let Some(Counters { info, .. }) = self.0.back() else { return Figures::default() };
        let memory_bytes = info.number("used_memory");
        let net_bytes_per_s = |name| decimal(info, name).map(|kib_per_s| kib_per_s * 1024.0);
        let mut figures = Figures {
            uptime_s: info.number("uptime_in_seconds"),
            memory_bytes,
            maxmemory_bytes: info.number("maxmemory").filter(|limit| *limit > 0),
            keys: memory_bytes.map(|_| info.keys()),
            clients: info.number("connected_clients"),
            // The node's own averages stand in until there is an interval.
            ops_per_s: decimal(info, "instantaneous_ops_per_sec"),
            net_in_bytes_per_s: net_bytes_per_s("instantaneous_input_kbps"),
            net_out_bytes_per_s: net_bytes_per_s("instantaneous_output_kbps"),
            ..Figures::default()
        };
        if let Some(interval) = self.interval() {
            interval.set_rates(&mut figures);
        }
        figures
    }

    pub fn commands(&self) -> BTreeMap<String, CommandUse> {
        let latest = self.0.back().and_then(|last| last.commands.as_ref());
        let usage = |name: &String, counts: &CommandCounts| CommandUse {
            calls: counts.calls,
            recent: self.interval().and_then(|interval| interval.command(name, *counts)),
        };
        latest.into_iter().flatten().map(|(name, counts)| (name.clone(), usage(name, counts))).collect()
    }
}

struct Interval<'a> {
    first: &'a Counters,
    last: &'a Counters,
}

impl Interval<'_> {
    fn seconds(&self) -> f64 {
        (self.last.at_ms - self.first.at_ms) as f64 / 1000.0
    }

    fn increase(&self, name: &str) -> Option<f64> {
        Some((decimal(&self.last.info, name)? - decimal(&self.first.info, name)?).max(0.0))
    }

    fn rate(&self, name: &str) -> Option<f64> {
        self.increase(name).map(|increase| increase / self.seconds())
    }

    fn set_rates(&self, figures: &mut Figures) {
        let own_per_s = (self.last.own_commands - self.first.own_commands) as f64 / self.seconds();
        figures.ops_per_s = self.rate("total_commands_processed").map(|all| (all - own_per_s).max(0.0));
        figures.hits_per_s = self.rate("keyspace_hits");
        figures.misses_per_s = self.rate("keyspace_misses");
        figures.hit_rate = hit_rate(figures.hits_per_s.unwrap_or(0.0), figures.misses_per_s.unwrap_or(0.0));
        figures.net_in_bytes_per_s = self.rate("total_net_input_bytes");
        figures.net_out_bytes_per_s = self.rate("total_net_output_bytes");
        figures.cpu = self.rate("used_cpu_sys").zip(self.rate("used_cpu_user")).map(|(sys, user)| sys + user);
        let mut all = Histogram::default();
        let names = self.last.latency.iter().flat_map(BTreeMap::keys);
        for name in names.filter(|name| !MONITORING.contains(&name.as_str())) {
            all.add(&self.latency(name).unwrap_or_default());
        }
        figures.p99_us = all.p99_us();
    }

    fn latency(&self, name: &str) -> Option<Histogram> {
        Some(self.last.latency.as_ref()?.get(name)?.since(self.first.latency.as_ref()?.get(name)))
    }

    fn command(&self, name: &str, now: CommandCounts) -> Option<CommandRates> {
        let before = self.first.commands.as_ref()?.get(name).copied().unwrap_or_default();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / self.seconds();
        Some(CommandRates {
            calls_per_s: rate(now.calls, before.calls),
            errors_per_s: rate(now.errors, before.errors),
            time_us_per_s: rate(now.time_us, before.time_us),
            latency: self.latency(name).unwrap_or_default(),
        })
    }
}

pub fn hit_rate(hits: f64, misses: f64) -> Option<f64> {
    (hits + misses > 0.0).then(|| hits / (hits + misses))
}

fn decimal(info: &Info, name: &str) -> Option<f64> {
    info.text(name).parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(at_ms: u64, run_id: &str, commands: u64, get: &[(u64, u64)]) -> Counters {
        let info = Info::parse(&format!("run_id:{run_id}\ntotal_commands_processed:{commands}\n"));
        let latency = [("get", get), ("info", &[(9000, at_ms)])]
            .map(|(name, calls)| (name.to_owned(), Histogram(calls.iter().copied().collect())));
        Counters { at_ms, info, own_commands: at_ms / 500, latency: Some(latency.into()), commands: None }
    }

    #[test]
    fn rates_and_p99_are_those_of_the_last_interval_without_the_survey() {
        let mut history = History::default();
        history.push(counters(0, "a", 0, &[]));
        history.push(counters(1000, "a", 502, &[(1024, 500)]));
        assert_eq!((history.figures().ops_per_s, history.figures().p99_us), (Some(500.0), Some(1024)));
        history.push(counters(3000, "a", 606, &[(2, 99), (1024, 501)]));
        assert_eq!((history.figures().ops_per_s, history.figures().p99_us), (Some(50.0), Some(2)));
        history.push(counters(4000, "a", 608, &[(2, 99), (1024, 501)]));
        assert_eq!((history.figures().ops_per_s, history.figures().p99_us), (Some(0.0), None));
    }

    #[test]
    fn a_restart_and_a_reset_begin_a_new_interval() {
        for (run_id, commands) in [("b", 9000), ("a", 3)] {
            let mut history = History::default();
            history.push(counters(0, "a", 100, &[]));
            history.push(counters(1000, run_id, commands, &[(8, 1)]));
            assert_eq!((history.figures().ops_per_s, history.figures().p99_us), (None, None));
            history.push(counters(2000, run_id, commands + 12, &[(8, 2)]));
            assert_eq!((history.figures().ops_per_s, history.figures().p99_us), (Some(10.0), Some(8)));
        }
    }

    #[test]
    fn frequent_polls_keep_a_short_history() {
        let mut history = History::default();
        (0..100).for_each(|n| history.push(counters(n * 100, "a", n, &[])));
        assert_eq!(history.interval().map(|interval| interval.seconds()), Some(0.4));
    }

    #[test]
    fn histograms_are_not_cumulative() {
        let text = |text: &str| Value::Bulk(text.into());
        let buckets = Value::Array([1, 98, 4, 99, 66, 100].map(Value::Integer).into());
        let reply = Value::Array(vec![text("get"), Value::Array(vec![text("histogram_usec"), buckets])]);
        let get = &Histogram::parse_all(&reply)["get"];
        assert_eq!((get, get.p99_us()), (&Histogram([(1, 98), (4, 1), (66, 1)].into()), Some(4)));
    }
}
