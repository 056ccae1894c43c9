//! Sorted set commands for ranges by rank, score or member.

use crate::common::portable::{is_unusual_number, log_contents, with_decimal_numbers};
use crate::common::prelude::*;
use crate::common::{element, score, store_result};
use keyspace::ValueType;
use keyspace::types::list::index_range;
use keyspace::types::zset::{LexBound, LexRange, ScoreRange, ZSetValue};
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

    /// Returns the ranks of a page of the range.
    fn select(&self, identity: Identity, zset: &ZSetValue, page: Page) -> Range<usize> {
        let score_at = |rank| zset.by_rank(rank).map(|(_, score)| score);
        let lex_range = match self {
            ZrangeBounds::Lex(range) if score_at(0) != score_at(zset.len().saturating_sub(1)) => range,
            _ => return page.of(self.ranks(zset, page.reverse)),
        };
        // With mixed scores, the members are not in lexicographic order. Redis scans only a listpack for the start of
        // the range, and Valkey scans any set.
        let (from_min, up_to_max) = (
            LexRange { max: LexBound::Highest, ..*lex_range },
            LexRange { min: LexBound::Lowest, ..*lex_range },
        );
        let (start, end) = if page.reverse { (up_to_max, from_min) } else { (from_min, up_to_max) };
        let (ranks, allowed) = if identity == Identity::Valkey || zset.encoding_name() == "listpack" {
            let all = 0..zset.len();
            let (_, ahead) = split_while(zset, all, page.reverse, |member| !start.contains(member));
            let is_inside = |rank, range: &LexRange<'_>| {
                zset.by_rank(rank).is_some_and(|(member, _)| range.contains(&member.to_text()))
            };
            let first = if page.reverse { ahead.clone().next_back() } else { ahead.clone().next() };
            if !(is_inside(0, &up_to_max)
                && is_inside(zset.len() - 1, &from_min)
                && first.is_some_and(|rank| is_inside(rank, &end)))
            {
                return 0..0;
            }
            (ahead, end)
        } else {
            (self.ranks(zset, page.reverse), *lex_range)
        };
        split_while(zset, page.of(ranks), page.reverse, |member| allowed.contains(member)).0
    }
}

/// The direction and the LIMIT of a range.
#[derive(Clone, Copy)]
struct Page {
    reverse: bool,
    offset: usize,
    limit: usize,
}

impl Page {
    const ALL: Page = Page { reverse: false, offset: 0, limit: usize::MAX };

    fn of(self, ranks: Range<usize>) -> Range<usize> {
        let offset = self.offset.min(ranks.len());
        let limit = self.limit.min(ranks.len() - offset);
        let start = if self.reverse { ranks.end - offset - limit } else { ranks.start + offset };
        start..start + limit
    }
}

/// Splits `ranks` into the first members that pass `test`, in the given direction, and the rest.
fn split_while(
    zset: &ZSetValue,
    ranks: Range<usize>,
    reverse: bool,
    test: impl Fn(&[u8]) -> bool,
) -> (Range<usize>, Range<usize>) {
    let passes = zset.range(ranks.clone()).map(|(member, _)| test(&member.to_text()));
    if reverse {
        let at = ranks.end - passes.rev().take_while(|&has_passed| has_passed).count();
        (at..ranks.end, ranks.start..at)
    } else {
        let at = ranks.start + passes.take_while(|&has_passed| has_passed).count();
        (ranks.start..at, at..ranks.end)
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
    identity: Identity,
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
            identity: cx.settings.identity,
        })
    }

    fn ranks(&self, zset: &ZSetValue) -> Range<usize> {
        if matches!(self.bounds, ZrangeBounds::Rank(..)) {
            return self.bounds.ranks(zset, self.reverse);
        }
        let [offset, limit] = [self.offset, self.limit].map(|n| usize::try_from(n).unwrap_or(usize::MAX));
        self.bounds.select(self.identity, zset, Page { reverse: self.reverse, offset, limit })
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
        let is_by_rank = matches!(query.bounds, ZrangeBounds::Rank(..));
        result = zset.copy_range(query.ranks(&zset), query.reverse, is_by_rank, limits);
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
    let count = cx
        .keys
        .typed::<ZSetValue>(key)?
        .map_or(0, |zset| bounds.select(cx.settings.identity, &zset, Page::ALL).len());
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
            let ranks = bounds.select(cx.settings.identity, &zset, Page::ALL);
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
