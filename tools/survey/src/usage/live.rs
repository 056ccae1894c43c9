//! Measures key memory usage on one running node per shard, and reports the accuracy of the result.

use super::reader::{KeySampler, SamplingRate};
use super::report::{CompressionSavings, MemoryAccounting, MemoryReport};
use super::tally::UsageAccumulator;
use crate::{DeploymentKind, DeploymentOverview, NodeOverview, NodeRole, NodeState};
use client::{Address, ClientError, ConnectConfig, InfoReply, printable};
use common::Error;
use common::table::{bytes, plural};

pub const DEFAULT_SAMPLES: u64 = 100_000;
pub const DEFAULT_SEPARATORS: &str = ":/|";
const NODES_AT_ONCE: usize = 16;

/// The INFO fields that report memory not attributable to any key.
const OVERHEADS: [&str; 8] = [
    "used_memory_startup",
    "used_memory_scripts",
    "mem_clients_normal",
    "mem_total_replication_buffers",
    "mem_cluster_links",
    "mem_aof_buffer",
    "mem_snapshot_buffer",
    "search_used_memory_indexes",
];

pub struct SamplingOptions {
    /// The target sample size, or `None` to measure every key.
    pub samples: Option<u64>,
    pub separators: String,
    /// The database to measure, or `None` for all databases.
    pub database: Option<u64>,
    /// Whether to read some values to estimate the savings from `value-compression`.
    pub reads_values: bool,
}

impl Default for SamplingOptions {
    fn default() -> SamplingOptions {
        SamplingOptions {
            samples: Some(DEFAULT_SAMPLES),
            separators: DEFAULT_SEPARATORS.into(),
            database: None,
            reads_values: false,
        }
    }
}

/// Measures key memory on the calling thread. `progress` receives the number of keys processed, and can cancel by
/// returning an error.
///
/// Node failures are collected in [`MemoryReport::errors`]. They fail the call only if no key was measured.
pub fn measure(
    overview: &DeploymentOverview,
    auth: &ConnectConfig,
    options: &SamplingOptions,
    progress: &mut dyn FnMut(u64) -> Result<(), Error>,
) -> Result<MemoryReport, Error> {
    let (nodes, mut errors) = choose_nodes(overview);
    let rate = rate_for(&nodes, options.samples);
    let mut waiting = nodes.iter().filter_map(|node| node.target.as_ref());
    let mut tally = UsageAccumulator::new(&options.separators);
    let mut readers = Vec::new();
    let mut done_keys = 0;
    let mut balance = MemoryAccounting::default();
    let mut certain_bytes = Some(0);
    let mut finished = Vec::new();
    tally.values = options.reads_values.then(Default::default);
    loop {
        while readers.len() < NODES_AT_ONCE
            && let Some(address) = waiting.next()
        {
            match KeySampler::open(address, auth, rate, options.database) {
                Ok(reader) => readers.push((address, reader)),
                Err(error) => errors.push(explain(address, &error)),
            }
        }
        if readers.is_empty() {
            break;
        }
        let sent: Vec<_> = readers.iter_mut().map(|(_, reader)| reader.send(&mut tally)).collect();
        for ((address, mut reader), sent) in std::mem::take(&mut readers).into_iter().zip(sent) {
            certain_bytes = certain_bytes.zip(reader.certain_bytes).map(|(all, own)| own.max(all));
            match sent.and_then(|has_sent| has_sent.then(|| reader.receive(&mut tally)).transpose()) {
                Ok(Some(keys)) => {
                    done_keys += keys;
                    readers.push((address, reader));
                }
                Ok(None) => {
                    add_node(&mut balance, &reader.info);
                    finished.push((address, reader.info));
                }
                Err(error) => errors.push(explain(address, &error)),
            }
        }
        progress(done_keys)?;
    }
    if tally.moved_keys > 0.0 {
        errors
            .push(format!("about {} moved to other nodes during the scan", plural(tally.moved_keys, "key")));
    }
    let mut hits = tally.hits;
    let saved = finished.iter().filter_map(|(_, info)| info.number("compression_saved_bytes"));
    let mut compression = CompressionSavings {
        saved_bytes: saved.fold(0, u64::saturating_add),
        ..CompressionSavings::default()
    };
    let doubt = tally
        .values
        .take()
        .and_then(|values| values.estimate(&mut compression, &finished, auth, &mut hits).err());
    let mut report = MemoryReport { errors, compression, ..tally.finish(certain_bytes) };
    if report.measured_keys == 0 && !report.errors.is_empty() {
        return Err(Error::Unhealthy(report.errors.join("; ")));
    }
    let has_all_keys = report.errors.is_empty() && report.hidden_keys == 0 && options.database.is_none();
    balance.unexplained_bytes =
        balance.used_bytes.saturating_sub(balance.overhead_bytes).saturating_sub(report.total.bytes);
    report.balance = has_all_keys.then_some(balance);
    report.notes = notes(&report, hits);
    report.notes.extend(doubt);
    let replicas = nodes.iter().filter(|node| node.role == NodeRole::Replica);
    report.notes.extend(
        replicas.map(|node| format!("The replica {} was measured instead of its master.", node.address)),
    );
    Ok(report)
}

/// Describes why a node could not be measured.
fn explain(address: &Address, error: &ClientError) -> String {
    const RULES: &str = "%R~* +scan +select +randomkey +memory|usage +type +pttl +readonly";
    printable(match error.code() {
        "NOPERM" => format!("{address}: the user may not measure memory (NOPERM), which needs {RULES}"),
        _ => error.clone().at(address).to_string(),
    })
}

/// Chooses one node per shard: the master, or else a replica with data. Also returns an error message for each shard
/// that has neither.
fn choose_nodes(overview: &DeploymentOverview) -> (Vec<&NodeOverview>, Vec<String>) {
    let mut nodes = Vec::new();
    let mut errors = Vec::new();
    for shard in &overview.shards {
        let has_data = |node: &&NodeOverview| match node.state {
            NodeState::Up => true,
            NodeState::NoLink => node.metrics.keys > Some(0),
            _ => false,
        };
        let reachable = || shard.nodes.iter().filter(|node| node.target.is_some());
        // If no node is known to have data, try the master anyway, because it may only have been slow to reply.
        let is_needed = overview.kind != DeploymentKind::Cluster || !shard.slots.is_empty();
        let master = reachable().find(|node| is_needed && node.role == NodeRole::Master);
        match reachable().find(has_data).or(master) {
            Some(node) => nodes.push(node),
            None if is_needed => errors.push(format!("no node of shard {} can be reached", shard.number)),
            None => {}
        }
    }
    (nodes, errors)
}

fn rate_for(nodes: &[&NodeOverview], samples: Option<u64>) -> SamplingRate {
    let per_sample = |metric: fn(&NodeOverview) -> Option<u64>| {
        let sum = nodes.iter().filter_map(|node| metric(node)).fold(0, u64::saturating_add);
        samples.and_then(|samples| sum.checked_div(samples)).unwrap_or(1).max(1)
    };
    SamplingRate {
        one_in: per_sample(|node| node.metrics.keys),
        certain_bytes: per_sample(|node| node.metrics.memory_bytes),
    }
}

fn add_node(balance: &mut MemoryAccounting, info: &InfoReply) {
    let used = info.number("used_memory").unwrap_or(0);
    let overhead = OVERHEADS.iter().filter_map(|name| info.number(name)).fold(0, u64::saturating_add);
    balance.used_bytes = balance.used_bytes.saturating_add(used);
    balance.overhead_bytes = balance.overhead_bytes.saturating_add(overhead.min(used));
}

fn notes(report: &MemoryReport, hits: u64) -> Vec<String> {
    let sample = format!(
        "The results are based on a sample of {}, with 95% confidence margins.",
        plural(report.measured_keys, "key")
    );
    let mut notes = vec![match report.certain_bytes {
        Some(0) if report.errors.is_empty() && report.hidden_keys == 0 => "Every key was counted.".to_owned(),
        Some(0) => "Every key that could be read was counted.".to_owned(),
        Some(size) => format!("{sample} Every key of {} or more is included.", bytes(size)),
        None => format!("{sample} It may miss a few very large keys, which the margins do not cover."),
    }];
    if let Some(MemoryAccounting { used_bytes, overhead_bytes, unexplained_bytes }) = report.balance {
        let [used, overhead, rest] = [used_bytes, overhead_bytes, unexplained_bytes].map(bytes);
        let doubt =
            if report.certain_bytes.is_none() { ", and any large keys that the sample missed" } else { "" };
        notes.push(format!(
            "The measured nodes use {used}, of which {overhead} is server overhead, buffers and search indexes."
        ));
        notes.extend((unexplained_bytes > 0).then(|| {
            format!(
                "{rest} is not attributed to keys. This includes hash tables and allocator rounding{doubt}."
            )
        }));
    }
    if report.hidden_keys > 0 {
        notes.push(format!(
            "The user may not read about {} of the keys. They are excluded.",
            report.hidden_keys
        ));
    }
    if hits > 0 {
        notes.push(format!("The scan added {hits} to keyspace_hits on Redis or Valkey."));
    }
    notes
}
