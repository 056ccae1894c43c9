//! MEMORY and its subcommands.

use crate::common::help::help;
use crate::common::prelude::*;
use crate::metrics::memory::{MemoryBreakdown, functions_bytes};
use keyspace::types::number::double_text;
use protocol::ReplyWriter;
use std::sync::atomic::Ordering::Relaxed;

fn memory_usage(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    while !args.is_empty() {
        if !args.flag("SAMPLES") || args.i64()? < 0 {
            return Err(ReplyError::SYNTAX);
        }
    }
    match cx.keys.peek(key).map(Entry::memory_bytes) {
        Some(bytes) => cx.reply.integer(bytes as i64),
        None => cx.reply.null(),
    }
    Ok(())
}

fn integer(reply: &mut ReplyWriter<'_>, name: &str, n: i64) {
    reply.text(name);
    reply.integer(n);
}

fn number(reply: &mut ReplyWriter<'_>, name: &str, n: f64) {
    reply.text(name);
    reply.double_text(&double_text(n));
}

/// Valkey's additional MEMORY STATS fields. They are always 0, because Balas either lacks the corresponding structures
/// or reports their memory in other fields.
const STATS_OF_VALKEY: &[&str] = &[
    "replicas.repl.buffer",
    "cluster.slot_import",
    "cluster.slot_export",
    "overhead.db.hashtable.lut",
    "overhead.db.hashtable.rehashing",
    "db.dict.rehashing.count",
    "allocator.muzzy",
];

fn memory_stats(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let usage = MemoryBreakdown::now(cx.server);
    let dbs: Vec<_> = cx.server.data.keyspace().dbs().iter().filter(|db| !db.is_empty()).collect();
    let keys = cx.server.data.keyspace().len() as u64;
    let replicas = usage.replicas;
    let scripts = cx.server.scripts.cache.bytes();
    let functions = functions_bytes(&cx.server.scripts);
    let of_valkey = if cx.settings.identity == Identity::Valkey { STATS_OF_VALKEY } else { &[] };
    let reply = &mut cx.reply;
    reply.map(27 + of_valkey.len() + dbs.len());
    integer(reply, "peak.allocated", usage.peak as i64);
    integer(reply, "total.allocated", usage.used as i64);
    integer(reply, "startup.allocated", usage.startup as i64);
    integer(reply, "replication.backlog", (usage.log - usage.log_for_readers) as i64);
    integer(reply, "clients.slaves", replicas as i64);
    integer(reply, "clients.normal", usage.clients as i64);
    integer(reply, "cluster.links", usage.links as i64);
    integer(reply, "aof.buffer", 0);
    integer(reply, "lua.caches", scripts as i64);
    integer(reply, "functions.caches", functions as i64);
    for db in dbs {
        reply.text(&format!("db.{}", db.index()));
        reply.map(3);
        for table in
            ["overhead.hashtable.main", "overhead.hashtable.expires", "overhead.hashtable.slot-to-keys"]
        {
            integer(reply, table, 0);
        }
    }
    integer(reply, "overhead.total", usage.overhead as i64);
    integer(reply, "keys.count", keys as i64);
    integer(
        reply,
        "keys.bytes-per-key",
        ((usage.used - usage.startup) / keys.max(1)) as i64 * i64::from(keys > 0),
    );
    integer(reply, "dataset.bytes", usage.dataset() as i64);
    number(reply, "dataset.percentage", usage.dataset_percent());
    number(reply, "peak.percentage", usage.peak_percent());
    integer(reply, "allocator.allocated", usage.used as i64);
    integer(reply, "allocator.active", usage.allocator_resident as i64);
    integer(reply, "allocator.resident", usage.allocator_resident as i64);
    number(reply, "allocator-fragmentation.ratio", usage.allocator_fragmentation_ratio());
    integer(reply, "allocator-fragmentation.bytes", usage.allocator_fragmentation_bytes());
    number(reply, "allocator-rss.ratio", 1.0);
    integer(reply, "allocator-rss.bytes", 0);
    number(reply, "rss-overhead.ratio", usage.resident_overhead_ratio());
    integer(reply, "rss-overhead.bytes", usage.resident_overhead_bytes());
    number(reply, "fragmentation", usage.fragmentation_ratio());
    integer(reply, "fragmentation.bytes", usage.fragmentation_bytes());
    of_valkey.iter().for_each(|name| integer(reply, name, 0));
    Ok(())
}

fn memory_doctor(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    const EMPTY_BYTES: u64 = 5 << 20;
    const LARGE_CLIENT_BYTES: u64 = 200 << 10;
    const LARGE_REPLICA_BYTES: u64 = 10 << 20;
    const MANY_SCRIPTS: usize = 1000;
    if os::memory::used_bytes() < EMPTY_BYTES {
        cx.reply.verbatim("txt", b"The dataset is nearly empty, so there is too little to analyze.\n");
        return Ok(());
    }
    let usage = MemoryBreakdown::now(cx.server);
    let connected = cx.server.stats.connected.load(Relaxed).max(1) as u64;
    let replicas = cx.server.replication.replicas().len().max(1) as u64;
    let findings = [
        (
            usage.peak as f64 / usage.used as f64 > 1.5,
            "Peak memory usage was over 150% of the current usage. Leave room for the peak to return.",
        ),
        (
            usage.fragmentation_ratio() > 1.4,
            "The process holds much more memory than it uses. Enable activedefrag, or run MEMORY PURGE.",
        ),
        (
            usage.clients / connected > LARGE_CLIENT_BYTES,
            "Client buffers are large. Find the clients by tot-mem in CLIENT LIST, or limit them with \
             maxmemory-clients.",
        ),
        (
            usage.replicas / replicas > LARGE_REPLICA_BYTES,
            "Replicas lag, so the backlog keeps the writes that they have not received. INFO replication \
             shows their offsets.",
        ),
        (
            cx.server.scripts.cache.len() > MANY_SCRIPTS,
            "Many scripts are cached. Pass changing values in KEYS and ARGV instead of building them into \
             each script.",
        ),
    ];
    let found: Vec<&str> = findings.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text).collect();
    let text = if found.is_empty() { "No memory problem was found.".into() } else { found.join("\n") };
    cx.reply.verbatim("txt", format!("{text}\n").as_bytes());
    Ok(())
}

fn memory_purge(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    store::lazyfree::purge(&cx.server.mailboxes);
    cx.reply.ok();
    Ok(())
}

fn memory_malloc_stats(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.verbatim("txt", os::memory::allocator_stats().as_bytes());
    Ok(())
}

fn memory_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "DOCTOR",
            "    Returns a readable report of memory problems.",
            "MALLOC-STATS",
            "    Returns allocator statistics.",
            "PURGE",
            "    Returns free memory to the operating system.",
            "STATS",
            "    Returns a breakdown of memory usage.",
            "USAGE <key> [SAMPLES <count>]",
            "    Estimates the memory used by a key and its value, in bytes.",
        ],
    )
}

const MEMORY: &[CommandSpec] = &[
    row::server("usage", -3, flags!(READONLY), memory_usage)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("4.0.0")
        .summary("Estimates the memory used by a key and its value, in bytes.")
        .complexity(
            "O(1) for most values: a large one is estimated from a few of its parts. SAMPLES has no effect.",
        )
        .syntax("key:key [SAMPLES=count:integer]"),
    row::server("doctor", 2, flags!(), memory_doctor)
        .since("4.0.0")
        .summary("Returns a readable report of memory problems.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards, CommandTip::SpecialResponse]),
    row::server("stats", 2, flags!(), memory_stats)
        .since("4.0.0")
        .summary("Returns a breakdown of memory usage.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards, CommandTip::SpecialResponse]),
    row::server("purge", 2, flags!(), memory_purge)
        .since("4.0.0")
        .summary("Returns free memory to the operating system.")
        .complexity("Grows with the free memory that the allocator holds.")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::server("malloc-stats", 2, flags!(), memory_malloc_stats)
        .since("4.0.0")
        .summary("Returns allocator statistics.")
        .complexity("Set by the allocator. No keys are visited.")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllShards, CommandTip::SpecialResponse]),
    row::server("help", 2, flags!(LOADING | STALE), memory_help)
        .since("4.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("memory", flags!(), MEMORY).since("4.0.0").summary("Inspects memory usage.")];
