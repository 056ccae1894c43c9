//! LATENCY and its subcommands.

use crate::common::help::help;
use crate::common::prelude::*;
use command_table::{Command, table};
use stats::latency::{LatencyEvent, LatencySample, LatencySeries};
use std::collections::VecDeque;

/// The width of LATENCY GRAPH in characters. `ROWS` is the maximum height of a bar.
const COLUMNS: usize = 80;
const ROWS: usize = 4;
/// The characters that can top a bar, from lowest to highest. The rest of the bar is drawn with `|`.
const HEIGHTS: &[u8] = b"_o#";

fn latest(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let events = cx.server.stats.latency.all();
    let has_totals = cx.settings.identity == Identity::Valkey;
    cx.reply.array(events.len());
    for (event, series) in events {
        let last = series.samples.back().copied().unwrap_or(LatencySample { unix_seconds: 0, millis: 0 });
        cx.reply.array(if has_totals { 6 } else { 4 });
        cx.reply.text(event.into_str());
        cx.reply.integer(last.unix_seconds);
        cx.reply.integer(last.millis as i64);
        cx.reply.integer(series.max_millis as i64);
        if has_totals {
            cx.reply.integer(series.sum_millis as i64);
            cx.reply.integer(series.count as i64);
        }
    }
    Ok(())
}

fn history(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let series = LatencyEvent::named(args.bytes()?).and_then(|event| cx.server.stats.latency.of(event));
    let samples = series.map_or(VecDeque::new(), |series| series.samples);
    cx.reply.array(samples.len());
    for sample in samples {
        cx.reply.array(2);
        cx.reply.integer(sample.unix_seconds);
        cx.reply.integer(sample.millis as i64);
    }
    Ok(())
}

fn reset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let latency = &cx.server.stats.latency;
    let count = if args.is_empty() {
        latency.reset(None)
    } else {
        args.rest().filter_map(LatencyEvent::named).map(|event| latency.reset(Some(event))).sum()
    };
    cx.reply.integer(count as i64);
    Ok(())
}

fn graph(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    let found = LatencyEvent::named(name).and_then(|event| Some((event, cx.server.stats.latency.of(event)?)));
    let Some((event, series)) = found else {
        return Err(ReplyError::new([b"ERR No samples available for event '", name, b"'"].concat()));
    };
    let text = draw(event, &series, cx.real_ms() / 1000);
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

fn draw(event: LatencyEvent, series: &LatencySeries, now_seconds: i64) -> String {
    let millis = || series.samples.iter().map(|sample| sample.millis);
    let (low, high) = (millis().min().unwrap_or(0), millis().max().unwrap_or(0));
    let mut text = format!(
        "{} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n",
        event.into_str(),
        series.max_millis,
        "-".repeat(COLUMNS)
    );
    let samples: Vec<LatencySample> = series.samples.iter().copied().collect();
    let parts: Vec<String> =
        samples.chunks(COLUMNS).map(|part| draw_part(part, low, high, now_seconds)).collect();
    text.push_str(&parts.join("\n"));
    text
}

/// Draws up to `COLUMNS` bars side by side. Each sample's age is written vertically below its bar.
fn draw_part(samples: &[LatencySample], low: u64, high: u64, now_seconds: i64) -> String {
    let steps = HEIGHTS.len() * ROWS;
    let range = (high - low).max(1);
    let step =
        |sample: &LatencySample| ((sample.millis - low) as usize * steps / range as usize).min(steps - 1);
    let mut lines: Vec<String> = Vec::new();
    for row in (0..ROWS).rev() {
        let column = |sample: &LatencySample| match step(sample).checked_sub(row * HEIGHTS.len()) {
            None => ' ',
            Some(over) => HEIGHTS.get(over).map_or('|', |&height| char::from(height)),
        };
        lines.push(samples.iter().map(column).collect());
    }
    let labels: Vec<String> = samples.iter().map(|sample| age(now_seconds - sample.unix_seconds)).collect();
    let longest = labels.iter().map(String::len).max().unwrap_or(0);
    lines.push(" ".repeat(samples.len()));
    for at in 0..longest {
        lines.push(labels.iter().map(|label| label.chars().nth(at).unwrap_or(' ')).collect());
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

fn age(seconds: i64) -> String {
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86400),
    }
}

fn doctor(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let threshold_ms = cx.settings.latency_monitor_threshold_ms;
    let events = cx.server.stats.latency.all();
    let mut text = match (threshold_ms, events.is_empty()) {
        (0, _) => "Latency monitoring is off. To record events of 100 ms or more, run CONFIG SET \
            latency-monitor-threshold 100.\n"
            .to_owned(),
        (_, true) => format!("No event has taken {threshold_ms} ms or longer.\n"),
        _ => String::new(),
    };
    for (event, series) in events {
        let count = series.samples.len() as u64;
        let sum: u64 = series.samples.iter().map(|sample| sample.millis).sum();
        text.push_str(&format!(
            "{}: {count} slow seconds, {} ms on average, {} ms at worst.\n",
            event.into_str(),
            sum / count.max(1),
            series.max_millis
        ));
    }
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// LATENCY HISTOGRAM: replies with the distribution of execution times for the given commands and their subcommands, or
/// for all commands if none are given.
fn histogram(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut commands: Vec<&'static Command> = Vec::new();
    if args.is_empty() {
        commands.extend(cx.server.stats.used_commands());
    }
    for command in args.rest().filter_map(|name| table().find_full(name)) {
        commands.push(command);
        commands.extend(&command.subcommands);
    }
    let times = |command: &&'static Command| Some((*command, cx.server.stats.times(command.id)?));
    let rows: Vec<_> = commands.iter().filter_map(times).collect();
    cx.reply.map(rows.len());
    for (command, times) in rows {
        cx.reply.text(&command.full_name);
        cx.reply.map(2);
        cx.reply.text("calls");
        cx.reply.integer(times.total() as i64);
        cx.reply.text("histogram_usec");
        let doublings = times.by_doublings();
        cx.reply.map(doublings.len());
        for (micros, calls) in doublings {
            cx.reply.integer(micros as i64);
            cx.reply.integer(calls as i64);
        }
    }
    Ok(())
}

fn latency_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "DOCTOR",
            "    Returns a readable summary of the latency samples.",
            "GRAPH <event>",
            "    Returns a text graph of the samples of an event.",
            "HISTORY <event>",
            "    Returns the samples of an event.",
            "LATEST",
            "    Returns the latest sample of each event.",
            "RESET [<event> ...]",
            "    Deletes the samples of some or all events.",
            "HISTOGRAM [<command> ...]",
            "    Returns latency histograms of commands.",
        ],
    )
}

const LATENCY: &[CommandSpec] = &[
    row::server("latest", 2, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), latest)
        .since("2.8.13")
        .summary("Returns the latest sample of each event.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllNodes, CommandTip::SpecialResponse]),
    row::server("reset", -2, flags!(ADMIN | NOSCRIPT | LOADING | STALE), reset)
        .since("2.8.13")
        .summary("Deletes the samples of some or all events.")
        .complexity("O(1)")
        .syntax("[event...]")
        .tips(&[CommandTip::ToAllNodes, CommandTip::SumOfReplies]),
    row::server("history", 3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), history)
        .since("2.8.13")
        .summary("Returns the samples of an event.")
        .complexity("O(1)")
        .syntax("event")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllNodes, CommandTip::SpecialResponse]),
    row::server("graph", 3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), graph)
        .since("2.8.13")
        .summary("Returns a text graph of the samples of an event.")
        .complexity("O(1)")
        .syntax("event")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllNodes, CommandTip::SpecialResponse]),
    row::server("histogram", -2, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), histogram)
        .since("7.0.0")
        .summary("Returns latency histograms of commands.")
        .complexity("O(N) for N commands.")
        .syntax("[command...]")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllNodes, CommandTip::SpecialResponse]),
    row::server("doctor", 2, flags!(ADMIN | NOSCRIPT | LOADING | STALE | CHANGES_NOTHING), doctor)
        .since("2.8.13")
        .summary("Returns a readable summary of the latency samples.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::ToAllNodes, CommandTip::SpecialResponse]),
    row::server("help", 2, flags!(LOADING | STALE), latency_help)
        .since("2.8.13")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("latency", flags!(), LATENCY).since("2.8.13").summary("Reads the latency monitor.")];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graph_has_a_column_for_each_sample() {
        let samples = [(100, 10), (130, 40), (159, 25)];
        let samples = samples.map(|(unix_seconds, millis)| LatencySample { unix_seconds, millis });
        let series = LatencySeries { samples: samples.into(), max_millis: 50, ..LatencySeries::default() };
        let text = draw(LatencyEvent::Command, &series, 160);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "command - high 40 ms, low 10 ms (all time high 50 ms)");
        assert_eq!(lines[2..], [" # ", " |_", " ||", "_||", "   ", "131", "m0s", " s "]);
    }
}
