//! Measures the load of each slot on its master. Results have one value per slot.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use client::{Address, InfoReply, Value, attribute};
use common::clock::{Stopwatch, pause};
use common::{Error, InterruptCounter};
use protocol::SLOT_COUNT;
use std::collections::BTreeMap;

/// The number of keys sampled per slot and database if a node does not report memory usage per slot.
pub const SAMPLES_PER_SLOT: usize = 16;
const SLOTS_PER_ROUND: usize = 256;
const RANDOM_SAMPLES: usize = 1000;

/// Calls `measure` with each master and its slots, and collects the value that it returns for each slot.
fn by_slot(
    cluster: &mut ConnectedCluster,
    mut measure: impl FnMut(&mut ConnectedNode, &[u16]) -> Result<Vec<u64>, Error>,
) -> Result<Vec<u64>, Error> {
    let mut loads = vec![0; SLOT_COUNT];
    for master in cluster.members.iter_mut().filter(|member| !member.node.slots.is_empty()) {
        let slots: Vec<u16> = master.node.each_slot().collect();
        for (&slot, load) in slots.iter().zip(measure(master, &slots)?) {
            loads[usize::from(slot)] = load;
        }
    }
    Ok(loads)
}

pub fn keys(cluster: &mut ConnectedCluster) -> Result<Vec<u64>, Error> {
    by_slot(cluster, ConnectedNode::count_keys)
}

/// Returns the memory usage of each slot. Calls `on_estimate` for each master on which it has to be estimated.
pub fn memory_bytes(
    cluster: &mut ConnectedCluster,
    interrupt: &InterruptCounter,
    on_estimate: impl Fn(&Address),
) -> Result<Vec<u64>, Error> {
    by_slot(cluster, |master, slots| memory_of_slots(master, slots, interrupt, &on_estimate))
}

/// Returns the memory usage in bytes of each of `slots` on one master. If the master does not report it, calls
/// `on_estimate` and estimates the usage from a sample of keys.
pub fn memory_of_slots(
    master: &mut ConnectedNode,
    slots: &[u16],
    interrupt: &InterruptCounter,
    on_estimate: impl Fn(&Address),
) -> Result<Vec<u64>, Error> {
    if let Some(bytes) = slot_stats(master, slots, "memory-bytes")? {
        return Ok(bytes);
    }
    on_estimate(&master.node.address);
    let mut bytes = vec![0u64; slots.len()];
    for db in master.databases()? {
        for (slots, bytes) in slots.chunks(SLOTS_PER_ROUND).zip(bytes.chunks_mut(SLOTS_PER_ROUND)) {
            interrupt.check()?;
            let more = master.in_database(db, |master| estimate_memory(master, slots))?;
            bytes.iter_mut().zip(more).for_each(|(sum, more)| *sum = sum.saturating_add(more));
        }
    }
    Ok(bytes)
}

/// Estimates each slot's memory in the selected database: its key count times the mean size of a sample.
fn estimate_memory(master: &mut ConnectedNode, slots: &[u16]) -> Result<Vec<u64>, Error> {
    let counts = master.count_selected(slots)?;
    let samples = master.for_slots("GETKEYSINSLOT", slots, &[&SAMPLES_PER_SLOT.to_string()])?;
    let names = samples.iter().flat_map(Value::items).map(|key| key.bytes().unwrap_or_default());
    let mut sizes = master.request_all(names.map(|key| [&b"MEMORY"[..], b"USAGE", key]))?.into_iter();
    let estimate = |(count, sample): (u64, &Value)| {
        // Skip keys deleted since sampling, for which MEMORY USAGE returns nil.
        let sizes: Vec<i64> =
            sizes.by_ref().take(sample.items().len()).filter_map(|size| size.integer()).collect();
        let mean = sizes.iter().map(|&size| size as f64).sum::<f64>() / sizes.len().max(1) as f64;
        (mean * count as f64) as u64
    };
    Ok(counts.into_iter().zip(&samples).map(estimate).collect())
}

/// Estimates the memory usage of keys with a TTL from a random sample. `info` must include the `keyspace` section.
pub fn volatile_bytes(master: &mut ConnectedNode, info: &InfoReply) -> Result<u64, Error> {
    let mut sum = 0.0;
    for db in master.databases()? {
        let count =
            attribute(info.text(&format!("db{db}")), ',', "expires").and_then(|text| text.parse().ok());
        sum += count.unwrap_or(0.0) * master.in_database(db, mean_volatile_bytes)?;
    }
    Ok(sum as u64)
}

fn mean_volatile_bytes(master: &mut ConnectedNode) -> Result<f64, Error> {
    let samples = master.request_all(std::iter::repeat_n(["RANDOMKEY"], RANDOM_SAMPLES))?;
    let keys = || samples.iter().filter_map(Value::bytes);
    let lifetimes = master.pipeline(keys().map(|key| [&b"PTTL"[..], key]))?;
    let volatile = keys().zip(&lifetimes).filter(|(_, ms)| ms.integer() >= Some(0));
    let sizes = master.pipeline(volatile.map(|(key, _)| [&b"MEMORY"[..], b"USAGE", key]))?;
    Ok(sizes.iter().filter_map(Value::integer).map(|size| size as f64).sum::<f64>()
        / sizes.len().max(1) as f64)
}

/// Measures CPU time over an interval. Absolute counters are not comparable, because each starts when its node receives
/// the slot.
pub struct CpuMeter {
    micros: Vec<u64>,
    watch: Stopwatch,
}

impl CpuMeter {
    pub fn start(cluster: &mut ConnectedCluster) -> Result<CpuMeter, Error> {
        Ok(CpuMeter { watch: Stopwatch::start(), micros: cpu_micros(cluster)? })
    }

    /// Waits for `wait_ms`, then returns each slot's CPU usage since the meter started, in nanoseconds per second.
    pub fn nanos_per_s(
        self,
        cluster: &mut ConnectedCluster,
        wait_ms: u64,
        interrupt: &InterruptCounter,
    ) -> Result<Vec<u64>, Error> {
        pause(wait_ms, interrupt)?;
        let elapsed_ms = self.watch.elapsed_ms().max(1);
        let mut rates = Vec::with_capacity(SLOT_COUNT);
        for (after, before) in cpu_micros(cluster)?.into_iter().zip(self.micros) {
            let micros = after.checked_sub(before);
            let micros = micros
                .ok_or_else(|| Error::Unhealthy("the statistics were reset during the measurement".into()))?;
            rates.push(micros.saturating_mul(1_000_000) / elapsed_ms);
        }
        if rates.iter().all(|&rate| rate == 0) {
            return Err(Error::Unhealthy("no command accessed a slot during the measurement".into()));
        }
        Ok(rates)
    }
}

fn cpu_micros(cluster: &mut ConnectedCluster) -> Result<Vec<u64>, Error> {
    by_slot(cluster, |master, slots| {
        let reason = "does not report the CPU time of its slots. That needs Balas, Valkey 8 or Redis 8.2, and \
                      CONFIG SET cluster-slot-stats-enabled yes (for Redis: cpu) on all masters";
        slot_stats(master, slots, "cpu-usec")?.ok_or_else(|| Error::not_ready(&master.node.address, reason))
    })
}

/// Returns a metric of CLUSTER SLOT-STATS for each of the slots, or `None` if the node lacks the command or the metric.
fn slot_stats(master: &mut ConnectedNode, slots: &[u16], metric: &str) -> Result<Option<Vec<u64>>, Error> {
    let reply = match master.client.request(&["CLUSTER", "SLOT-STATS", "SLOTSRANGE", "0", "16383"]) {
        Err(error) if error.cause.code() == "ERR" => return Ok(None),
        reply => reply?,
    };
    let parse = |entry: &Value| {
        let [slot, metrics] = entry.items() else { return None };
        Some((slot.integer()?, InfoReply::from_pairs(metrics).number(metric)?))
    };
    let Some(metrics) = reply.items().iter().map(parse).collect::<Option<BTreeMap<i64, u64>>>() else {
        return Ok(None);
    };
    let metrics: Option<Vec<u64>> =
        slots.iter().map(|&slot| metrics.get(&i64::from(slot)).copied()).collect();
    metrics
        .map(Some)
        .ok_or_else(|| Error::not_ready(&master.node.address, "lost slots during the measurement"))
}
