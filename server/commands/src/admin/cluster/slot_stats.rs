//! CLUSTER SLOT-STATS: the key count, memory usage, CPU time and network traffic of each slot in this shard.

use super::arguments::slot;
use super::machine::require_cluster;
use crate::common::prelude::*;
use config::{Identity, Settings, SlotMetrics};
use protocol::{SLOT_COUNT, Slot};
use std::cmp::Reverse;

/// The number of keys to sample for `memory-bytes`, divided evenly among the slots. Each slot's total is extrapolated
/// from its sample.
const MEASURED_KEYS: usize = 16 * SLOT_COUNT;
/// A request for more slots than this is probably one of several that cover the shard, so it gets only its share of
/// [`MEASURED_KEYS`].
const FEW_SLOTS: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotMetric {
    Keys,
    Memory,
    Cpu,
    BytesIn,
    BytesOut,
}

impl SlotMetric {
    /// Returns the metrics to report, in reply order. Memory is omitted when identifying as Valkey, which has no such
    /// metric.
    fn shown(settings: &Settings) -> Vec<SlotMetric> {
        let has = |metrics| settings.slot_metrics.contains(metrics);
        let all = [
            (SlotMetric::Keys, true),
            (SlotMetric::Memory, has(SlotMetrics::MEM) && settings.identity == Identity::Redis),
            (SlotMetric::Cpu, has(SlotMetrics::CPU)),
            (SlotMetric::BytesIn, has(SlotMetrics::NET)),
            (SlotMetric::BytesOut, has(SlotMetrics::NET)),
        ];
        all.into_iter().filter(|(_, is_shown)| *is_shown).map(|(metric, _)| metric).collect()
    }

    fn name(self) -> &'static str {
        match self {
            SlotMetric::Keys => "key-count",
            SlotMetric::Memory => "memory-bytes",
            SlotMetric::Cpu => "cpu-usec",
            SlotMetric::BytesIn => "network-bytes-in",
            SlotMetric::BytesOut => "network-bytes-out",
        }
    }

    /// Returns this metric's value for each of `slots`.
    fn values(self, cx: &Cx<'_>, slots: &[Slot]) -> Vec<u64> {
        let stats = &cx.server.stats;
        match self {
            SlotMetric::Keys => slots.iter().map(|slot| cx.server.data.keys_in_slot(*slot) as u64).collect(),
            SlotMetric::Memory => {
                let shares = match cx.server.cluster.as_ref().map(|cluster| cluster.routing()) {
                    Some(routing) if slots.len() > FEW_SLOTS => {
                        Slot::all().filter(|slot| routing.is_in_my_shard(*slot)).count().max(slots.len())
                    }
                    _ => slots.len(),
                };
                slots.iter().map(|slot| memory_bytes(cx, *slot, MEASURED_KEYS / shares)).collect()
            }
            SlotMetric::Cpu => {
                stats.of_slots(slots, |slot| &slot.nanos).iter().map(|nanos| nanos / 1000).collect()
            }
            SlotMetric::BytesIn => stats.of_slots(slots, |slot| &slot.in_bytes),
            SlotMetric::BytesOut => stats.of_slots(slots, |slot| &slot.out_bytes),
        }
    }
}

/// Estimates the memory usage of a slot's keys by sampling at most `samples` keys in each database.
fn memory_bytes(cx: &Cx<'_>, slot: Slot, samples: usize) -> u64 {
    let used = cx.server.data.keyspace().dbs().iter().filter(|db| db.key_count(slot) > 0);
    let estimates = used.map(|db| {
        let guard = db.lock(slot);
        let measured: usize = guard.iter().take(samples).map(Entry::memory_bytes).sum();
        (measured as u128 * guard.len() as u128 / guard.len().clamp(1, samples) as u128) as u64
    });
    estimates.sum()
}

/// The options of ORDERBY.
struct OrderByOptions {
    metric: SlotMetric,
    limit: usize,
    is_descending: bool,
}

impl OrderByOptions {
    fn parse(args: &mut Args<'_>, shown: &[SlotMetric]) -> Result<OrderByOptions, ReplyError> {
        const BAD_LIMIT: ReplyError =
            ReplyError::fixed("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).");
        let metric = shown.iter().find(|metric| args.flag(metric.name()));
        let metric = *metric.ok_or(ReplyError::fixed("ERR Unrecognized sort metric for ORDERBY."))?;
        let mut limit = None;
        let mut is_descending = None;
        while !args.is_empty() {
            let is_repeated = if args.left() > 1 && args.flag("LIMIT") {
                let count = args.i64().ok().filter(|count| (1..=SLOT_COUNT as i64).contains(count));
                limit.replace(count.ok_or(BAD_LIMIT)? as usize).is_some()
            } else if args.flag("ASC") {
                is_descending.replace(false).is_some()
            } else if args.flag("DESC") {
                is_descending.replace(true).is_some()
            } else {
                return Err(ReplyError::SYNTAX);
            };
            if is_repeated {
                return Err(ReplyError::fixed("ERR Multiple filters of the same type are disallowed."));
            }
        }
        Ok(OrderByOptions {
            metric,
            limit: limit.unwrap_or(SLOT_COUNT),
            is_descending: is_descending.unwrap_or(true),
        })
    }

    /// Sorts `slots` by the metric, and returns the first `limit` slots with their values. Ties are ordered by
    /// ascending slot number.
    fn apply(&self, cx: &Cx<'_>, slots: Vec<Slot>) -> (Vec<Slot>, Vec<u64>) {
        let values = self.metric.values(cx, &slots);
        let mut rows: Vec<(Slot, u64)> = slots.into_iter().zip(values).collect();
        if self.is_descending {
            rows.sort_by_key(|(_, value)| Reverse(*value));
        } else {
            rows.sort_by_key(|(_, value)| *value);
        }
        rows.into_iter().take(self.limit).unzip()
    }
}

fn slot_stats(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let routing = require_cluster(cx)?.routing();
    let shown = SlotMetric::shown(cx.settings);
    let own = Slot::all().filter(|slot| routing.is_in_my_shard(*slot));
    cx.keys.unlock();
    let (slots, sorted) = if args.left() == 3 && args.flag("SLOTSRANGE") {
        let (first, last) = (slot(args.bytes()?)?, slot(args.bytes()?)?);
        if first > last {
            let text = format!("ERR Start slot number {first} is greater than end slot number {last}");
            return Err(ReplyError::new(text));
        }
        (own.filter(|slot| (first..=last).contains(slot)).collect(), None)
    } else if args.flag("ORDERBY") {
        let order = OrderByOptions::parse(args, &shown)?;
        let (slots, values) = order.apply(cx, own.collect());
        (slots, Some((order.metric, values)))
    } else {
        return Err(ReplyError::subcommand_syntax(cx.argv.name(), cx.argv.get(1)));
    };
    // Reuse the sorted values: other threads keep changing them, so reading them again could break the order.
    let column = |metric: &SlotMetric| match &sorted {
        Some((by, values)) if by == metric => values.clone(),
        _ => metric.values(cx, &slots),
    };
    let columns: Vec<Vec<u64>> = shown.iter().map(column).collect();
    cx.reply.array(slots.len());
    for (row, slot) in slots.iter().enumerate() {
        cx.reply.array(2);
        cx.reply.integer(i64::from(slot.get()));
        cx.reply.map(shown.len());
        for (metric, values) in shown.iter().zip(&columns) {
            cx.reply.text(metric.name());
            cx.reply.integer(values[row] as i64);
        }
    }
    Ok(())
}

pub(super) const SLOT_STATS: CommandSpec =
    row::cluster("slot-stats", -4, flags!(LOADING | STALE | WALKS), slot_stats)
        .since("8.0.0")
        .summary("Returns usage statistics for the slots of this shard.")
        .complexity("O(S) for S slots, or O(S log S) with ORDERBY.")
        .syntax(
            "filter(SLOTSRANGE=slotsrange{start-slot:integer end-slot:integer}|\
         ORDERBY=orderby{metric [LIMIT=limit:integer] [order(ASC|DESC)]})",
        )
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards]);
