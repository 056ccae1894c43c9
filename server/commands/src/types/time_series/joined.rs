//! TS.NRANGE and TS.NREVRANGE, which read several series side by side.

use super::read::{BoundedReply, ReplyRows};
use super::{links, refusal, series_of};
use crate::common::prelude::*;
use indexing::{SearchError, has_room_for};
use protocol::number::parse_i64;
use series::{BucketBudget, Direction, JoinedQuery};

fn joined_range(cx: &mut Cx<'_>, args: &mut Args<'_>, direction: Direction) -> HandlerResult {
    let count = parse_i64(args.bytes()?).filter(|&count| count > 0);
    let count = count.ok_or(ReplyError::fixed("ERR TSDB: numkeys must be a positive integer"))?;
    let keys = args.take(count as usize).filter(|_| args.left() >= 2);
    let keys = keys.ok_or_else(|| ReplyError::arity(cx.name()))?;
    let query = JoinedQuery::parse(&Vec::from_iter(args.rest()), keys.len(), direction)
        .map_err(|error| refusal(cx, error))?;
    let mut latest = Vec::with_capacity(keys.len());
    for (key, part) in keys.iter().zip(query.parts()) {
        series_of(cx.keys.get(key))?;
        latest.push(if part.wants_latest { links::latest(cx, key)? } else { None });
    }
    // A key can be repeated, and series with different times fill each other's rows, so the reply can far exceed the data.
    let bounded = BoundedReply::of(cx);
    Ok(bounded.memory.run(|| {
        let (mut budget, mut cells) = (BucketBudget::default(), Vec::with_capacity(keys.len()));
        for ((key, part), &latest) in keys.iter().zip(query.parts()).zip(&latest) {
            let series = series_of(cx.keys.held(key))?;
            let own = part.cells(&series, latest, &mut budget, has_room_for).map_err(ReplyError::from)?;
            cells.push(own.ok_or(SearchError::TooLarge)?);
        }
        bounded.write(cx.reply.out, |reply| {
            let start = reply.out.len();
            let len = query.join(&cells, &mut ReplyRows { reply, are_values_nested: true });
            reply.insert_at(start, |reply| reply.array(len));
        })
    })?)
}

const KEYS: &[KeySpec] = &[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))];
const COMPLEXITY: &str = "That of TS.RANGE for each of K keys, plus O(K*R) for R rows.";
const SYNTAX: &str = "numkeys:integer key:key... from to [LATEST] [FILTER_BY_TS=timestamp:integer...] \
    [FILTER_BY_VALUE=values{min:double max:double}] [COUNT=count:integer] [ALIGN=alignment] \
    [AGGREGATION=aggregation{aggregators... duration:integer [BUCKETTIMESTAMP=position] [EMPTY]}]";

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.nrange", -5, flags!(READONLY), |cx, args| {
        joined_range(cx, args, Direction::Forward)
    })
    .keys(KEYS)
    .since("8.10.0")
    .summary("Returns a range of several time series as one table, oldest first.")
    .complexity(COMPLEXITY)
    .syntax(SYNTAX),
    row::time_series("ts.nrevrange", -5, flags!(READONLY), |cx, args| {
        joined_range(cx, args, Direction::Backward)
    })
    .keys(KEYS)
    .since("8.10.0")
    .summary("Returns a range of several time series as one table, newest first.")
    .complexity(COMPLEXITY)
    .syntax(SYNTAX),
];
