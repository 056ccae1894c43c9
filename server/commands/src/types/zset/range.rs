//! Sorted set commands for ranges by rank, score or member.

use crate::common::portable::{is_unusual_number, log_contents, with_decimal_numbers};
use crate::common::prelude::*;
use crate::common::{element, score, store_result};
use keyspace::types::list::index_range;
use keyspace::types::zset::{LexRange, ScoreRange, ZSetValue};
use protocol::number::parse_i64;
use protocol::{ReplyWriter, RespVersion};
use std::ops::Range;

pub(super) const NOT_SCORES: ReplyError = ReplyError::fixed("ERR min or max is not a float");
const NOT_MEMBERS: ReplyError = ReplyError::fixed("ERR min or max not valid string range item");

#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeKind {
    Rank,
    Score,
    Lex,
}

#[derive(Clone, Copy)]
enum ZrangeBounds<'a> {
    Rank(i64, i64),
    Score(ScoreRange),
    Lex(LexRange<'a>),
}

impl<'a> ZrangeBounds<'a> {
    fn parse(
        cx: &Cx<'_>,
        by: RangeKind,
        min: &'a [u8],
        max: &'a [u8],
    ) -> Result<ZrangeBounds<'a>, ReplyError> {
        let rank = |text| parse_i64(text).ok_or(ReplyError::NOT_INTEGER);
        Ok(match by {
            RangeKind::Rank => ZrangeBounds::Rank(rank(min)?, rank(max)?),
            // Redis reads an empty bound as 0.
            RangeKind::Score
                if cx.checks_like_valkey() && [min, max].iter().any(|bound| matches!(bound, [] | [b'('])) =>
            {
                return Err(NOT_SCORES);
            }
            RangeKind::Score => ZrangeBounds::Score(ScoreRange::parse(min, max).ok_or(NOT_SCORES)?),
            RangeKind::Lex => ZrangeBounds::Lex(LexRange::parse(min, max).ok_or(NOT_MEMBERS)?),
        })
    }

    /// Returns the ranks between the bounds, counted from the lowest score.
    fn ranks(&self, zset: &ZSetValue, reverse: bool) -> Range<usize> {
        match self {
            ZrangeBounds::Rank(start, stop) => {
                let ranks = index_range(*start, *stop, zset.len());
                if reverse && !ranks.is_empty() {
                    return zset.len() - ranks.end..zset.len() - ranks.start;
                }
                ranks
            }
            ZrangeBounds::Score(range) => zset.ranks_by_score(range),
            ZrangeBounds::Lex(range) => zset.ranks_by_lex(range),
        }
    }

    /// For a lexicographic range, truncates `ranks` at the first member outside the bounds. `ranks` was found by
    /// assuming that the members are in lexicographic order, which is only guaranteed if all scores are equal. With
    /// mixed scores, it can include members outside the bounds.
    fn trim(&self, zset: &ZSetValue, ranks: Range<usize>, reverse: bool) -> Range<usize> {
        let ZrangeBounds::Lex(range) = self else { return ranks };
        let score_at = |rank| zset.by_rank(rank).map(|(_, score)| score);
        if ranks.is_empty() || score_at(0) == score_at(zset.len() - 1) {
            return ranks;
        }
        let are_inside = zset.range(ranks.clone()).map(|(member, _)| range.contains(&member.to_text()));
        match reverse {
            true => ranks.end - are_inside.rev().take_while(|&is_inside| is_inside).count()..ranks.end,
            false => ranks.start..ranks.start + are_inside.take_while(|&is_inside| is_inside).count(),
        }
    }
}

/// The arguments of ZRANGE and similar commands.
struct ZrangeArgs<'a> {
    bounds: ZrangeBounds<'a>,
    reverse: bool,
    with_scores: bool,
    /// XX: the reply is null if the key does not exist.
    must_exist: bool,
    offset: i64,
    /// The maximum number of members; no limit if negative.
    limit: i64,
}

impl<'a> ZrangeArgs<'a> {
    /// Parses `min max [options]`. If `by` or `reverse` is `None`, it is taken from the options (BYSCORE, BYLEX, REV).
    fn parse(
        cx: &Cx<'_>,
        args: &mut Args<'a>,
        mut by: Option<RangeKind>,
        mut reverse: Option<bool>,
        stores: bool,
    ) -> Result<ZrangeArgs<'a>, ReplyError> {
        let (mut min, mut max) = (args.bytes()?, args.bytes()?);
        let mut with_scores = false;
        let mut must_exist = false;
        let mut offset = 0;
        let mut limit = -1;
        while !args.is_empty() {
            if !stores && args.flag("WITHSCORES") {
                with_scores = true;
            } else if !stores && args.flag("XX") {
                must_exist = true;
            } else if args.left() >= 3 && args.flag("LIMIT") {
                (offset, limit) = (args.i64()?, args.i64()?);
            } else if reverse.is_none() && args.flag("REV") {
                reverse = Some(true);
            } else if by.is_none() && args.flag("BYLEX") {
                by = Some(RangeKind::Lex);
            } else if by.is_none() && args.flag("BYSCORE") {
                by = Some(RangeKind::Score);
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        let by = by.unwrap_or(RangeKind::Rank);
        let reverse = reverse.unwrap_or(false);
        if limit != -1 && by == RangeKind::Rank {
            return Err(ReplyError::fixed(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == RangeKind::Lex {
            return Err(ReplyError::fixed(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        if reverse && by != RangeKind::Rank {
            std::mem::swap(&mut min, &mut max);
        }
        Ok(ZrangeArgs {
            bounds: ZrangeBounds::parse(cx, by, min, max)?,
            reverse,
            with_scores,
            must_exist,
            offset,
            limit,
        })
    }

    fn ranks(&self, zset: &ZSetValue) -> Range<usize> {
        let ranks = self.bounds.ranks(zset, self.reverse);
        if matches!(self.bounds, ZrangeBounds::Rank(..)) {
            return ranks;
        }
        let offset = usize::try_from(self.offset).unwrap_or(usize::MAX).min(ranks.len());
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX).min(ranks.len() - offset);
        let start = if self.reverse { ranks.end - offset - limit } else { ranks.start + offset };
        self.bounds.trim(zset, start..start + limit, self.reverse)
    }

    fn reply(&self, reply: &mut ReplyWriter<'_>, zset: &ZSetValue) {
        let ranks = self.ranks(zset);
        let nested = self.with_scores && reply.resp == RespVersion::V3;
        reply.array(if self.with_scores && !nested { 2 * ranks.len() } else { ranks.len() });
        let mut show = |(member, value)| {
            if nested {
                reply.array(2);
            }
            element(reply, member);
            if self.with_scores {
                score(reply, value);
            }
        };
        if self.reverse {
            zset.range(ranks).rev().for_each(&mut show);
        } else {
            zset.range(ranks).for_each(&mut show);
        }
    }
}

fn reply_range(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    by: Option<RangeKind>,
    reverse: Option<bool>,
) -> HandlerResult {
    let key = args.key()?;
    let query = ZrangeArgs::parse(cx, args, by, reverse, false)?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    match keys.typed::<ZSetValue>(key)? {
        Some(zset) => query.reply(reply, &zset),
        None if query.must_exist => reply.null_array(),
        None => reply.array(0),
    }
    Ok(())
}

fn zrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, None, None)
}

fn zrevrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, Some(RangeKind::Rank), Some(true))
}

fn zrangebyscore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, Some(RangeKind::Score), Some(false))
}

fn zrevrangebyscore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, Some(RangeKind::Score), Some(true))
}

fn zrangebylex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, Some(RangeKind::Lex), Some(false))
}

fn zrevrangebylex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_range(cx, args, Some(RangeKind::Lex), Some(true))
}

fn zrangestore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (to, from) = (args.key()?, args.key()?);
    let query = ZrangeArgs::parse(cx, args, None, None, true)?;
    let limits = &cx.settings.limits;
    let mut result = ZSetValue::new();
    if let Some(zset) = cx.keys.typed::<ZSetValue>(from)? {
        let ranks = query.ranks(&zset);
        // The size hint affects the result's encoding. To match Redis, pass a hint only for a range by rank.
        let hint = if matches!(query.bounds, ZrangeBounds::Rank(..)) { ranks.len() } else { 0 };
        result = ZSetValue::with_hints(hint, 0, limits);
        for (member, value) in zset.range(ranks) {
            result.push(member.text(&mut itoa::Buffer::new()), value, limits);
        }
    }
    store_result(cx, to, result, "zrangestore");
    if matches!(query.bounds, ZrangeBounds::Score(_)) && args.argv().tail(3).iter().any(is_unusual_number) {
        log_contents(cx, to);
    }
    Ok(())
}

fn count(cx: &mut Cx<'_>, args: &mut Args<'_>, by: RangeKind) -> HandlerResult {
    let key = args.key()?;
    let bounds = ZrangeBounds::parse(cx, by, args.bytes()?, args.bytes()?)?;
    let count = cx.keys.typed::<ZSetValue>(key)?.map_or(0, |zset| bounds.ranks(&zset, false).len());
    cx.reply.integer(count as i64);
    Ok(())
}

fn zcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    count(cx, args, RangeKind::Score)
}

fn zlexcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    count(cx, args, RangeKind::Lex)
}

fn remove(cx: &mut Cx<'_>, args: &mut Args<'_>, by: RangeKind, event: &str) -> HandlerResult {
    let key = args.key()?;
    let bounds = ZrangeBounds::parse(cx, by, args.bytes()?, args.bytes()?)?;
    let removed = match cx.keys.typed_mut::<ZSetValue>(key)? {
        Some(mut zset) => {
            let ranks = bounds.trim(&zset, bounds.ranks(&zset, false), false);
            zset.remove_ranks(ranks.clone());
            ranks.len()
        }
        None => 0,
    };
    cx.keys.changed_by(removed, key, EventClasses::ZSET, event);
    if removed > 0 {
        cx.keys.remove_if_empty(key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

fn zremrangebyrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    remove(cx, args, RangeKind::Rank, "zremrangebyrank")
}

fn zremrangebyscore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    with_decimal_numbers(
        cx,
        args.argv(),
        |at| at >= 2,
        |cx| remove(cx, args, RangeKind::Score, "zremrangebyscore"),
    )
}

fn zremrangebylex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    remove(cx, args, RangeKind::Lex, "zremrangebylex")
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::sorted_set("zcount", 4, flags!(READONLY | FAST), zcount)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns the number of members in a score range.")
        .complexity("O(log N) for N members, whatever the size of the range.")
        .syntax("key:key min:double max:double"),
    row::sorted_set("zlexcount", 4, flags!(READONLY | FAST), zlexcount)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.9")
        .summary("Returns the number of members in a lexicographic range.")
        .complexity("O(log N) for N members, whatever the size of the range.")
        .syntax("key:key min max"),
    row::sorted_set("zrange", -4, flags!(READONLY), zrange)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.2.0")
        .summary("Returns the members in a range of ranks, scores or names.")
        .complexity("O(log N + M) to return M of N members. A LIMIT offset is free.")
        .syntax(
            "key:key start stop [sortby(BYSCORE|BYLEX)@6.2.0] [REV@6.2.0] \
             [LIMIT=limit{offset:integer count:integer}@6.2.0] [WITHSCORES] [XX]",
        ),
    row::sorted_set("zrevrange", -4, flags!(READONLY), zrevrange)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.2.0")
        .deprecated("6.2.0", "`ZRANGE` with `REV`")
        .summary("Returns the members in a rank range, highest score first.")
        .complexity("O(log N + M) to return M of N members.")
        .syntax("key:key start:integer stop:integer [WITHSCORES] [XX]"),
    row::sorted_set("zrangebyscore", -4, flags!(READONLY), zrangebyscore)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.5")
        .deprecated("6.2.0", "`ZRANGE` with `BYSCORE`")
        .summary("Returns the members in a score range.")
        .complexity("O(log N + M) to return M of N members. A LIMIT offset is free.")
        .syntax(
            "key:key min:double max:double [WITHSCORES@2.0.0] \
             [LIMIT=limit{offset:integer count:integer}] [XX]",
        ),
    row::sorted_set("zrevrangebyscore", -4, flags!(READONLY), zrevrangebyscore)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.2.0")
        .deprecated("6.2.0", "`ZRANGE` with `REV BYSCORE`")
        .summary("Returns the members in a score range, highest score first.")
        .complexity("O(log N + M) to return M of N members. A LIMIT offset is free.")
        .syntax(
            "key:key max:double min:double [WITHSCORES] [LIMIT=limit{offset:integer count:integer}] [XX]",
        ),
    row::sorted_set("zrangebylex", -4, flags!(READONLY), zrangebylex)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.9")
        .deprecated("6.2.0", "`ZRANGE` with `BYLEX`")
        .summary("Returns the members in a lexicographic range.")
        .complexity("O(log N + M) to return M of N members. A LIMIT offset is free.")
        .syntax("key:key min max [LIMIT=limit{offset:integer count:integer}] [XX]"),
    row::sorted_set("zrevrangebylex", -4, flags!(READONLY), zrevrangebylex)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.9")
        .deprecated("6.2.0", "`ZRANGE` with `REV BYLEX`")
        .summary("Returns the members in a lexicographic range, in reverse order.")
        .complexity("O(log N + M) to return M of N members. A LIMIT offset is free.")
        .syntax("key:key max min [LIMIT=limit{offset:integer count:integer}] [XX]"),
    row::sorted_set("zrangestore", -5, flags!(WRITE | DENYOOM), zrangestore)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE)), KeySpec::index(2).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Stores the result of ZRANGE in a key.")
        .complexity("O(log N + M) to copy M of N members.")
        .syntax(
            "dst:key src:key#1 min max [sortby(BYSCORE|BYLEX)] [REV] \
             [LIMIT=limit{offset:integer count:integer}]",
        ),
    row::sorted_set("zremrangebyrank", 4, flags!(WRITE), zremrangebyrank)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("2.0.0")
        .summary("Removes the members in a rank range.")
        .complexity("O(log N + M) to remove M of N members.")
        .syntax("key:key start:integer stop:integer"),
    row::sorted_set("zremrangebyscore", 4, flags!(WRITE), zremrangebyscore)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.2.0")
        .summary("Removes the members in a score range.")
        .complexity("O(log N + M) to remove M of N members.")
        .syntax("key:key min:double max:double"),
    row::sorted_set("zremrangebylex", 4, flags!(WRITE), zremrangebylex)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("2.8.9")
        .summary("Removes the members in a lexicographic range.")
        .complexity("O(log N + M) to remove M of N members.")
        .syntax("key:key min max"),
];
