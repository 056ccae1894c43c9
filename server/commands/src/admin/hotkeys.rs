//! HOTKEYS and its subcommands.

use super::cluster::arguments::slot;
use crate::common::help::help;
use crate::common::prelude::*;
use cluster_bus::SlotSet;
use protocol::{ReplyWriter, SLOT_COUNT, Slot};
use stats::hotkeys::{HotKeysOptions, HotKeysRecording};

/// The number of hot keys to report if COUNT is omitted.
const COUNT_DEFAULT: usize = 10;

/// Reads a number from 1 to `max`.
fn parse_positive(args: &mut Args<'_>, max: i64, error: &'static str) -> Result<i64, ReplyError> {
    args.i64().ok().filter(|n| (1..=max).contains(n)).ok_or(ReplyError::fixed(error))
}

/// Parses the METRICS option, and returns whether it lists CPU and NET, respectively. Unknown metric names are ignored.
fn parse_metrics(args: &mut Args<'_>) -> Result<(bool, bool), ReplyError> {
    if args.left() < 2 || !args.flag("METRICS") {
        return Err(ReplyError::fixed("ERR METRICS parameter is required"));
    }
    let count = parse_positive(args, 2, "ERR METRICS count must be > 0 and <= 2")?;
    if args.left() < count as usize {
        return Err(ReplyError::fixed("ERR METRICS count does not match number of metric types provided"));
    }
    let mut names = Vec::new();
    for _ in 0..count {
        names.push(args.bytes()?);
    }
    let has =
        |wanted: &str| match names.iter().filter(|name| name.eq_ignore_ascii_case(wanted.as_bytes())).count()
        {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(ReplyError::new(format!("ERR METRICS {wanted} defined more than once!"))),
        };
    match (has("CPU")?, has("NET")?) {
        (false, false) => Err(ReplyError::fixed("ERR METRICS no valid metrics passed. Supported: CPU|NET")),
        metrics => Ok(metrics),
    }
}

fn parse_slots(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<SlotSet, ReplyError> {
    let routing = cx.batch.routing.as_ref();
    let routing =
        routing.ok_or(ReplyError::fixed("ERR SLOTS parameter cannot be used in non-cluster mode"))?;
    let count = parse_positive(args, SLOT_COUNT as i64, "ERR SLOTS count must be between 1 and 16384")?;
    if args.left() < count as usize {
        return Err(ReplyError::fixed("ERR not enough slot numbers provided"));
    }
    let mut slots = SlotSet::default();
    for _ in 0..count {
        let slot = slot(args.bytes()?)?;
        if !routing.is_in_my_shard(slot) {
            return Err(ReplyError::new(format!("ERR slot {slot} not handled by this node")));
        }
        if !slots.insert(slot) {
            return Err(ReplyError::fixed("ERR duplicate slot number"));
        }
    }
    Ok(slots)
}

fn parse_options(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<HotKeysOptions, ReplyError> {
    let (by_cpu, by_net) = parse_metrics(args)?;
    let mut options = HotKeysOptions {
        by_cpu,
        by_net,
        count: COUNT_DEFAULT,
        duration_ms: None,
        sample_ratio: 1,
        slots: None,
    };
    while args.left() >= 2 {
        if args.flag("COUNT") {
            options.count = parse_positive(args, 64, "ERR COUNT must be between 1 and 64")? as usize;
        } else if args.flag("DURATION") {
            let seconds = parse_positive(args, 1_000_000, "ERR DURATION must be between 1 and 1000000")?;
            options.duration_ms = Some(seconds * 1000);
        } else if args.flag("SAMPLE") {
            options.sample_ratio =
                parse_positive(args, i32::MAX.into(), "ERR SAMPLE ratio must be positive")? as u32;
        } else if !args.flag("SLOTS") {
            return Err(ReplyError::SYNTAX);
        } else if options.slots.is_some() {
            return Err(ReplyError::fixed("ERR SLOTS parameter already specified"));
        } else {
            options.slots = Some(parse_slots(cx, args)?);
        }
    }
    args.finish()?;
    Ok(options)
}

fn start(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let hotkeys = &cx.server.stats.hotkeys;
    if hotkeys.recording(cx.real_ms()).as_ref().is_some_and(HotKeysRecording::is_running) {
        return Err(ReplyError::fixed("ERR hotkey tracking session already in progress"));
    }
    hotkeys.start(parse_options(cx, args)?, cx.real_ms(), cx.keys.rng().u64(..));
    cx.reply.ok();
    Ok(())
}

fn stop(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if cx.server.stats.hotkeys.stop(cx.real_ms()) {
        cx.reply.ok();
    } else {
        cx.reply.null();
    }
    Ok(())
}

fn reset(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if !cx.server.stats.hotkeys.reset(cx.real_ms()) {
        return Err(ReplyError::fixed("ERR hotkey tracking session in progress, stop tracking first"));
    }
    cx.reply.ok();
    Ok(())
}

/// Returns the summary fields of HOTKEYS GET, which come between the slot list and the key lists.
fn metrics(recording: &HotKeysRecording, now_ms: i64) -> Vec<(&'static str, u64)> {
    let HotKeysRecording { options, all, selected, sampled, .. } = recording;
    let has_slots = options.slots.is_some();
    let has_samples = has_slots && options.sample_ratio > 1;
    let (duration_ms, cpu) = recording.elapsed(now_ms);
    let metrics = [
        (has_samples, "sampled-commands-selected-slots-us", sampled.nanos / 1000),
        (has_slots, "all-commands-selected-slots-us", selected.nanos / 1000),
        (true, "all-commands-all-slots-us", all.nanos / 1000),
        (has_samples, "net-bytes-sampled-commands-selected-slots", sampled.bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", selected.bytes),
        (true, "net-bytes-all-commands-all-slots", all.bytes),
        (true, "collection-start-time-unix-ms", recording.started_ms as u64),
        (true, "collection-duration-ms", duration_ms as u64),
        (options.by_cpu, "total-cpu-time-user-ms", (cpu.user * 1000.0) as u64),
        (options.by_cpu, "total-cpu-time-sys-ms", (cpu.system * 1000.0) as u64),
        (options.by_net, "total-net-bytes", sampled.bytes),
    ];
    metrics.into_iter().filter(|(is_shown, ..)| *is_shown).map(|(_, name, value)| (name, value)).collect()
}

fn reply_ranges(reply: &mut ReplyWriter<'_>, slots: &SlotSet) {
    let ranges = slots.ranges();
    reply.array(ranges.len());
    for range in ranges {
        let ends: &[u16] = if range.len() == 1 { &[*range.start()] } else { &[*range.start(), *range.end()] };
        reply.array(ends.len());
        ends.iter().for_each(|end| reply.integer(i64::from(*end)));
    }
}

fn reply_top(reply: &mut ReplyWriter<'_>, name: &str, keys: &[(&[u8], u64)], unit: u64) {
    reply.text(name);
    reply.array(keys.len() * 2);
    for (key, sum) in keys {
        reply.bulk(key);
        reply.integer(sum.div_ceil(unit) as i64);
    }
}

fn get(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let now_ms = cx.real_ms();
    let guard = cx.server.stats.hotkeys.recording(now_ms);
    let reply = &mut cx.reply;
    let Some(recording) = guard.as_ref() else {
        reply.null();
        return Ok(());
    };
    let options = &recording.options;
    let metrics = metrics(recording, now_ms);
    let mut own_slots = SlotSet::default();
    for slot in
        Slot::all().filter(|slot| cx.batch.routing.as_ref().is_none_or(|table| table.is_in_my_shard(*slot)))
    {
        own_slots.insert(slot);
    }
    reply.array(1);
    reply.map(3 + metrics.len() + usize::from(options.by_cpu) + usize::from(options.by_net));
    reply.text("tracking-active");
    reply.integer(i64::from(recording.is_running()));
    reply.text("sample-ratio");
    reply.integer(i64::from(options.sample_ratio));
    reply.text("selected-slots");
    reply_ranges(reply, options.slots.as_ref().unwrap_or(&own_slots));
    for (name, value) in metrics {
        reply.text(name);
        reply.integer(value as i64);
    }
    if options.by_cpu {
        reply_top(reply, "by-cpu-time-us", &recording.by_nanos.top(options.count), 1000);
    }
    if options.by_net {
        reply_top(reply, "by-net-bytes", &recording.by_bytes.top(options.count), 1);
    }
    Ok(())
}

fn hotkeys_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "START METRICS <count> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>]",
            "      [SLOTS <count> <slot> ...]",
            "    Starts tracking the keys with the most CPU time or traffic.",
            "STOP",
            "    Stops tracking hot keys, and keeps the results.",
            "GET",
            "    Returns the hot keys.",
            "RESET",
            "    Discards the results.",
        ],
    )
}

const HOTKEYS: &[CommandSpec] = &[
    row::server("start", -2, flags!(ADMIN | NOSCRIPT | EXCLUSIVE), start)
        .since("8.6.0")
        .summary("Starts tracking hot keys.")
        .complexity("O(1)")
        .syntax(
            "METRICS=metrics{count:integer [CPU] [NET]} [COUNT=k:integer] [DURATION=seconds:integer] \
             [SAMPLE=ratio:integer] [SLOTS=slots{count:integer slot:integer...}]",
        )
        .tips(&[CommandTip::SpecialRequest]),
    row::server("stop", 2, flags!(ADMIN | NOSCRIPT), stop)
        .since("8.6.0")
        .summary("Stops tracking hot keys, and keeps the results.")
        .complexity("O(1)")
        .tips(&[CommandTip::SpecialRequest]),
    row::server("get", 2, flags!(ADMIN | NOSCRIPT | CHANGES_NOTHING), get)
        .since("8.6.0")
        .summary("Returns the hot keys.")
        .complexity("O(N) for N tracked keys.")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::SpecialRequest, CommandTip::SpecialResponse]),
    row::server("reset", 2, flags!(ADMIN | NOSCRIPT), reset)
        .since("8.6.0")
        .summary("Discards the results.")
        .complexity("O(1)")
        .tips(&[CommandTip::SpecialRequest]),
    row::server("help", 2, flags!(LOADING | STALE), hotkeys_help)
        .since("8.6.1")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[row::container("hotkeys", flags!(), HOTKEYS)
    .since("8.6.0")
    .summary("Finds the keys that use the most CPU time or network traffic.")];
