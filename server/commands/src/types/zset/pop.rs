//! Sorted set commands that pop members (ZPOPMIN, BZMPOP and others), return random members (ZRANDMEMBER), or iterate
//! with a cursor (ZSCAN).

use crate::common::prelude::*;
use crate::common::{
    RandomMemberOptions, ScanElementKind, ScanOptions, count_to_pop, deadline_ms, element, keys_to_pop,
    positive, random_rounds, reply_empty_scan, reply_scan, scan_cursor, score,
};
use keyspace::listpack::Element;
use keyspace::types::number::general_text;
use keyspace::types::zset::{StoredScore, ZSetValue};
use protocol::{ReplyWriter, RespVersion};
use session::BlockedOn;

/// The end of a sorted set from which members are popped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PopEnd {
    /// The members with the lowest scores.
    Min,
    /// The members with the highest scores.
    Max,
}

impl PopEnd {
    /// Returns the name of the keyspace event.
    pub(super) fn event(self) -> &'static str {
        if self == PopEnd::Min { "zpopmin" } else { "zpopmax" }
    }

    /// Returns the command that replicas and the AOF receive for ZMPOP and the blocking commands.
    fn command(self) -> &'static [u8] {
        if self == PopEnd::Min { b"ZPOPMIN" } else { b"ZPOPMAX" }
    }
}

/// Removes `count` members from one end, and adds them with their scores to the reply. The caller must already have
/// written the array header. If `nested` is set, each member-score pair is wrapped in its own array.
///
/// Requires: the sorted set has at least `count` members.
fn pop_many(zset: &mut ZSetValue, end: PopEnd, count: usize, nested: bool, reply: &mut ReplyWriter<'_>) {
    let len = zset.len();
    let mut show = |(member, value)| {
        if nested {
            reply.array(2);
        }
        element(reply, member);
        score(reply, value);
    };
    let ranks = match end {
        PopEnd::Min => 0..count,
        PopEnd::Max => len - count..len,
    };
    match end {
        PopEnd::Min => zset.range(ranks.clone()).for_each(&mut show),
        PopEnd::Max => zset.range(ranks.clone()).rev().for_each(&mut show),
    }
    zset.remove_ranks(ranks);
}

/// ZPOPMIN and ZPOPMAX.
fn pop(cx: &mut Cx<'_>, args: &mut Args<'_>, end: PopEnd) -> HandlerResult {
    let key = args.key()?;
    if args.left() > 1 {
        return Err(ReplyError::SYNTAX);
    }
    let count = if args.is_empty() { None } else { Some(positive(args)?) };
    // As in Redis, the reply has nested arrays only in RESP3, and only if the client has sent a count.
    let nested = count.is_some() && cx.reply.resp == RespVersion::V3;
    let Some(mut zset) = cx.keys.typed_mut::<ZSetValue>(key)?.filter(|_| count != Some(0)) else {
        cx.keys.unchanged();
        cx.reply.array(0);
        return Ok(());
    };
    let popped = count.unwrap_or(1).min(zset.len());
    cx.reply.array(if nested { popped } else { 2 * popped });
    pop_many(&mut zset, end, popped, nested, &mut cx.reply);
    drop(zset);
    cx.keys.changed_by(popped, key, EventClasses::ZSET, end.event());
    cx.keys.remove_if_empty(key);
    Ok(())
}

fn zpopmin(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, PopEnd::Min)
}

fn zpopmax(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, PopEnd::Max)
}

/// Reads the argument MIN or MAX.
pub(super) fn end_to_pop(args: &mut Args<'_>) -> Result<PopEnd, ReplyError> {
    if args.flag("MIN") {
        Ok(PopEnd::Min)
    } else if args.flag("MAX") {
        Ok(PopEnd::Max)
    } else {
        Err(ReplyError::SYNTAX)
    }
}

fn zmpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let keys = keys_to_pop(args)?;
    let end = end_to_pop(args)?;
    let count = count_to_pop(args)?;
    for key in keys {
        let Some(mut zset) = cx.keys.typed_mut::<ZSetValue>(key)? else { continue };
        let popped = count.min(zset.len());
        cx.reply.array(2);
        cx.reply.bulk(key);
        cx.reply.array(popped);
        pop_many(&mut zset, end, popped, true, &mut cx.reply);
        drop(zset);
        cx.keys.changed_by(popped, key, EventClasses::ZSET, end.event());
        cx.keys.remove_if_empty(key);
        cx.keys.rewrite(&[end.command(), key, popped.to_string().as_bytes()]);
        return Ok(());
    }
    cx.reply.null_array();
    Ok(())
}

/// Pops members from the first sorted set that exists, or blocks the client if there is none. Skips keys on which other
/// clients are already blocked, because those clients must be served first.
///
/// `count` is the argument of BZMPOP. It is `None` for BZPOPMIN and BZPOPMAX, which pop one member, and whose reply
/// has no nested arrays.
fn pop_or_wait(
    cx: &mut Cx<'_>,
    keys: &[&[u8]],
    end: PopEnd,
    count: Option<usize>,
    deadline_ms: Option<i64>,
) -> HandlerResult {
    for &key in keys {
        if cx.keys.find_typed::<ZSetValue>(key)?.is_none()
            || crate::exec::wait::must_queue(cx, BlockedOn::SortedSet, key)
        {
            continue;
        }
        cx.keys.begin_next_use();
        let Some(mut zset) = cx.keys.typed_mut::<ZSetValue>(key)? else { continue };
        let popped = count.unwrap_or(1).min(zset.len());
        cx.reply.array(if count.is_some() { 2 } else { 3 });
        cx.reply.bulk(key);
        if count.is_some() {
            cx.reply.array(popped);
        }
        pop_many(&mut zset, end, popped, count.is_some(), &mut cx.reply);
        drop(zset);
        cx.keys.changed_by(popped, key, EventClasses::ZSET, end.event());
        cx.keys.remove_if_empty(key);
        // Replicas and the AOF receive ZPOPMIN or ZPOPMAX, which do not block.
        let popped = popped.to_string();
        let command = [end.command(), key, popped.as_bytes()];
        cx.keys.rewrite(if count.is_some() { &command } else { &command[..2] });
        return Ok(());
    }
    if cx.may_wait() {
        let argv = cx.argv.into();
        crate::exec::wait::wait(cx, BlockedOn::SortedSet, keys, deadline_ms, argv);
    } else {
        cx.reply.null_array();
    }
    Ok(())
}

/// BZPOPMIN and BZPOPMAX.
fn bzpop(cx: &mut Cx<'_>, args: &mut Args<'_>, end: PopEnd) -> HandlerResult {
    let mut keys: Vec<&[u8]> = args.rest().collect();
    let timeout = keys.pop().ok_or(ReplyError::SYNTAX)?;
    let deadline_ms = deadline_ms(timeout, cx.now_ms)?;
    pop_or_wait(cx, &keys, end, None, deadline_ms)
}

fn bzpopmin(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    bzpop(cx, args, PopEnd::Min)
}

fn bzpopmax(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    bzpop(cx, args, PopEnd::Max)
}

fn bzmpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let timeout = args.bytes()?;
    let keys = keys_to_pop(args)?;
    let end = end_to_pop(args)?;
    let count = count_to_pop(args)?;
    let deadline_ms = deadline_ms(timeout, cx.now_ms)?;
    pop_or_wait(cx, &keys, end, Some(count), deadline_ms)
}

fn zrandmember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let draw = RandomMemberOptions::parse(args, "WITHSCORES")?;
    let mut rng = cx.keys.rng().fork();
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let zset = keys.typed::<ZSetValue>(key)?;
    let Some(draw) = draw else {
        // Without a count, the reply is one member, not an array.
        match zset.as_ref().and_then(|zset| zset.random(&mut rng)) {
            Some((member, _)) => element(reply, member),
            None => reply.null(),
        }
        return Ok(());
    };
    let Some(zset) = zset else {
        draw.head(reply, 0);
        return Ok(());
    };
    let show = |reply: &mut ReplyWriter<'_>, (member, value)| {
        draw.pair(reply);
        element(reply, member);
        if draw.pairs {
            score(reply, value);
        }
    };
    let Ok(distinct) = usize::try_from(draw.count) else {
        // The count is negative: the same member can be returned several times.
        let count = draw.count.unsigned_abs() as usize;
        draw.head(reply, count);
        random_rounds(reply, count, |reply, round| {
            zset.random_with_repeats(round, &mut rng).into_iter().for_each(|pair| show(reply, pair));
        });
        return Ok(());
    };
    let drawn = zset.random_distinct(distinct, &mut rng);
    draw.head(reply, drawn.len());
    drawn.into_iter().for_each(|pair| show(reply, pair));
    Ok(())
}

fn zscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = scan_cursor(args)?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(zset) = keys.typed::<ZSetValue>(key)? else {
        reply_empty_scan(reply);
        return Ok(());
    };
    let options = ScanOptions::parse(args, ScanElementKind::Scored, cx.settings.identity)?;
    reply_scan(reply, &options, cursor, |cursor, found| {
        zset.scan(cursor, options.count, |member, score| {
            if !found.offer(member) {
                return;
            }
            match score {
                StoredScore::Text(score) => found.push(score),
                // As in Redis, ZSCAN formats the scores of large sorted sets with 17 significant digits.
                StoredScore::Number(score) => found.push(Element::Bytes(general_text(score, 17).as_bytes())),
            }
        })
    });
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::sorted_set("zpopmin", -2, flags!(WRITE | FAST), zpopmin)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("5.0.0")
        .summary("Removes and returns the members with the lowest scores.")
        .complexity("O(log N + M) to pop M of N members.")
        .syntax("key:key [count:integer]"),
    row::sorted_set("zpopmax", -2, flags!(WRITE | FAST), zpopmax)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("5.0.0")
        .summary("Removes and returns the members with the highest scores.")
        .complexity("O(log N + M) to pop M of N members.")
        .syntax("key:key [count:integer]"),
    row::sorted_set("zmpop", -4, flags!(WRITE), zmpop)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RW | ACCESS | DELETE))])
        .since("7.0.0")
        .summary("Pops members from the first non-empty sorted set.")
        .complexity("O(K + log N + M) to check K keys and pop M of N members.")
        .syntax("numkeys:integer key:key... where(MIN|MAX) [COUNT=count:integer]"),
    row::sorted_set("zrandmember", -2, flags!(READONLY), zrandmember)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns random members of a sorted set.")
        .complexity("O(M log N) to pick M of N members by rank.")
        .syntax("key:key [options{count:integer [WITHSCORES]}]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::sorted_set("zscan", -3, flags!(READONLY), zscan)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.0")
        .summary("Iterates over the members and scores of a sorted set.")
        .complexity("O(COUNT) per call. A small collection is returned in one call.")
        .syntax("key:key cursor:integer [MATCH=pattern:pattern] [COUNT=count:integer] [NOSCORES]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::sorted_set("bzpopmin", -3, flags!(WRITE | FAST | BLOCKING), bzpopmin)
        .keys(&[KeySpec::index(1).range(-2, 1, 0).flags(key!(RW | ACCESS | DELETE))])
        .since("5.0.0")
        .summary("Pops the member with the lowest score. Blocks while all sorted sets are empty.")
        .complexity("O(K + log N) for K keys and N members.")
        .syntax("key:key... timeout:double"),
    row::sorted_set("bzpopmax", -3, flags!(WRITE | FAST | BLOCKING), bzpopmax)
        .keys(&[KeySpec::index(1).range(-2, 1, 0).flags(key!(RW | ACCESS | DELETE))])
        .since("5.0.0")
        .summary("Pops the member with the highest score. Blocks while all sorted sets are empty.")
        .complexity("O(K + log N) for K keys and N members.")
        .syntax("key:key... timeout:double"),
    row::sorted_set("bzmpop", -5, flags!(WRITE | BLOCKING), bzmpop)
        .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RW | ACCESS | DELETE))])
        .since("7.0.0")
        .summary("Pops members from the first non-empty sorted set. Blocks while all are empty.")
        .complexity("O(K + log N + M) to check K keys and pop M of N members.")
        .syntax("timeout:double numkeys:integer key:key... where(MIN|MAX) [COUNT=count:integer]"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seventeen_digits_are_as_c_prints_them() {
        for (value, text) in [
            (3.1, "3.1000000000000001"),
            (0.0, "0"),
            (-0.0, "-0"),
            (100.0, "100"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (1.5e300, "1.5000000000000001e+300"),
            (0.0001, "0.0001"),
            (0.00001, "1.0000000000000001e-05"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(general_text(value, 17), text);
        }
    }
}
