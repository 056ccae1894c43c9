//! TS.READ, which can wait for samples.

use super::read::{READS, write_range};
use super::refusal;
use crate::common::deadline;
use crate::common::prelude::*;
use crate::exec::wait::wait;
use keyspace::types::time_series::TimeSeriesValue;
use protocol::{ArgVec, Argv};
use series::{TailQuery, TimeSeries};
use session::BlockedOn;
use std::sync::atomic::Ordering::Relaxed;

const CANNOT_BLOCK: ReplyError = ReplyError::fixed(
    "TSDB: blocking TS.READ (with BLOCK) is not allowed inside MULTI, EVAL, or a deny-blocking context",
);

fn read(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let query = TailQuery::parse(&Vec::from_iter(args.rest())).map_err(|error| refusal(cx, error))?;
    let waiter = if cx.is_retry { cx.server.data.waiters().get(cx.session.id()) } else { None };
    let series = cx.keys.typed::<TimeSeriesValue>(key)?;
    let series: Option<&TimeSeries> = series.as_deref().map(|series| &**series);
    let is_over = waiter.as_ref().is_some_and(|waiter| {
        waiter.is_overdue.load(Relaxed) || series.is_none() && waiter.has_seen_key.load(Relaxed)
    });
    let must_wait = |_: &i64| !is_over && !series.is_some_and(|series| query.is_met_by(series));
    let Some(block_ms) = query.block_ms.filter(must_wait) else {
        match series {
            Some(series) => write_range(&mut cx.reply, &query.range(series), series, None)?,
            None => cx.reply.array(0),
        }
        return Ok(());
    };
    let (exists, from) = (series.is_some(), query.first_time(series));
    if !cx.may_wait() {
        return Err(CANNOT_BLOCK);
    }
    let (deadline_ms, argv) = (deadline(block_ms, cx.real_ms())?, starting_at(from, args.argv()));
    wait(cx, BlockedOn::Series, &[key], deadline_ms, argv);
    if let Some(waiter) = waiter.as_ref().or(cx.session.blocked()) {
        waiter.has_seen_key.store(exists, Relaxed);
    }
    Ok(())
}

/// Returns the command to retry, in which `+` or `$` must not follow the new samples. After the greatest timestamp, `$` stays.
fn starting_at(time: u64, argv: Argv<'_>) -> ArgVec {
    let mut buffer = itoa::Buffer::new();
    let from = i64::try_from(time).map_or(argv.get(2), |time| buffer.format(time).as_bytes());
    argv.iter().enumerate().map(|(at, word)| if at == 2 { from } else { word }).collect()
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    // As in Redis, it is not in `@blocking`.
    row::time_series("ts.read", -3, flags!(READONLY), read)
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("8.10.0")
        .summary("Returns the samples from a timestamp on, and can wait for them.")
        .complexity("O(C+S) for C chunks, and S samples in the chunks that it reads.")
        .syntax("key:key from [BLOCK=block{milliseconds:integer min-count:integer}] [MAX_COUNT=max-count:integer]"),
];
