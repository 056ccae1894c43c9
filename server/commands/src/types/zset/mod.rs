//! The sorted set commands.

mod algebra;
mod geo;
mod moves;
mod pop;
mod range;
mod type_commands;

use crate::common::portable::with_decimal_numbers;
use crate::common::prelude::*;
use crate::common::score as reply_score;
use keyspace::listpack::Element;
use keyspace::types::number::parse_double;
use keyspace::types::zset::{AddOptions, AddOutcome, ZSetValue};

/// The options of ZADD.
#[derive(Default)]
pub(crate) struct ZaddOptions {
    pub options: AddOptions,
    /// CH: count updated members in the reply, as well as new ones.
    pub changed: bool,
}

impl ZaddOptions {
    fn parse(args: &mut Args<'_>) -> ZaddOptions {
        let mut command = ZaddOptions::default();
        let o = &mut command.options;
        loop {
            if args.flag("NX") {
                o.nx = true;
            } else if args.flag("XX") {
                o.xx = true;
            } else if args.flag("CH") {
                command.changed = true;
            } else if args.flag("INCR") {
                o.incr = true;
            } else if args.flag("GT") {
                o.gt = true;
            } else if args.flag("LT") {
                o.lt = true;
            } else {
                return command;
            }
        }
    }

    fn check(&self, elements: usize) -> HandlerResult {
        let o = self.options;
        let error = if o.nx && o.xx {
            "ERR XX and NX options at the same time are not compatible"
        } else if [o.gt, o.lt, o.nx].iter().filter(|&&set| set).count() > 1 {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if o.incr && elements > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else {
            return Ok(());
        };
        Err(ReplyError::fixed(error))
    }
}

fn zadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let command = ZaddOptions::parse(args);
    let argv = args.argv();
    let first = args.position();
    let pairs = args.pairs().filter(|pairs| pairs.len() > 0).ok_or(ReplyError::SYNTAX)?;
    command.check(pairs.len())?;
    let is_score = |at| at >= first && at % 2 == first % 2;
    with_decimal_numbers(cx, argv, is_score, |cx| add(cx, key, &command, scored(pairs)?))
}

fn zincrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let argv = args.argv();
    let key = args.key()?;
    let pairs = args.pairs().ok_or(ReplyError::SYNTAX)?;
    let options = AddOptions { incr: true, ..AddOptions::default() };
    let command = ZaddOptions { options, changed: false };
    with_decimal_numbers(cx, argv, |at| at == 2, |cx| add(cx, key, &command, scored(pairs)?))
}

/// Parses all score-member pairs up front, so that an invalid score fails the command before anything is changed.
fn scored<'a>(
    pairs: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<Vec<(f64, &'a [u8])>, ReplyError> {
    pairs.map(|(text, member)| Ok((parse_double(text).ok_or(ReplyError::NOT_FLOAT)?, member))).collect()
}

/// Prefetches the first members of `rest`, if a batch starts at `index` of a command's members.
#[inline]
fn prefetch_at<'m>(zset: &ZSetValue, index: usize, rest: impl ExactSizeIterator<Item = &'m [u8]>) {
    if index.is_multiple_of(ZSetValue::PREFETCHED) && rest.len() > 1 {
        zset.prefetch(rest.map(Element::Bytes));
    }
}

/// Adds members to a sorted set, for ZADD, ZINCRBY and GEOADD.
pub(crate) fn add(
    cx: &mut Cx<'_>,
    key: &[u8],
    command: &ZaddOptions,
    elements: Vec<(f64, &[u8])>,
) -> HandlerResult {
    let options = command.options;
    let limits = &cx.settings.limits;
    if options.xx && cx.keys.find_typed::<ZSetValue>(key)?.is_none() {
        if options.incr {
            cx.reply.null();
        } else {
            cx.reply.integer(0);
        }
        return Ok(());
    }
    let mut zset = cx.keys.get_or_create::<ZSetValue>(key)?;
    zset.expect(elements.len(), limits);
    let mut added = 0;
    let mut updated = 0;
    let mut last = AddOutcome::Skipped;
    let mut outcome = Ok(());
    for (index, &(score, member)) in elements.iter().enumerate() {
        prefetch_at(&zset, index, elements[index..].iter().map(|&(_, member)| member));
        match zset.add(member, score, options, limits) {
            Ok(done) => {
                added += usize::from(matches!(done, AddOutcome::New(_)));
                updated += usize::from(matches!(done, AddOutcome::Updated(_)));
                last = done;
            }
            Err(_) => {
                outcome = Err(ReplyError::SCORE_NAN);
                break;
            }
        }
    }
    drop(zset);
    let event = if options.incr { "zincr" } else { "zadd" };
    cx.keys.changed_by(added + updated, key, EventClasses::ZSET, event);
    outcome?;
    match (options.incr, last) {
        (true, AddOutcome::Skipped) => cx.reply.null(),
        (true, AddOutcome::New(score) | AddOutcome::Updated(score) | AddOutcome::Unchanged(score)) => {
            reply_score(&mut cx.reply, score);
        }
        (false, _) => {
            let count = if command.changed { added + updated } else { added };
            cx.reply.integer(count as i64);
        }
    }
    Ok(())
}

fn zrem(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let removed = match cx.keys.typed_mut::<ZSetValue>(key)? {
        Some(mut zset) => {
            let (mut members, mut removed) = (args.rest(), 0);
            for index in 0..members.len() {
                prefetch_at(&zset, index, members.clone());
                removed += usize::from(members.next().and_then(|member| zset.remove(member)).is_some());
            }
            removed
        }
        None => 0,
    };
    cx.keys.changed_by(removed, key, EventClasses::ZSET, "zrem");
    if removed > 0 {
        cx.keys.remove_if_empty(key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

fn score_or_null(reply: &mut protocol::ReplyWriter<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply_score(reply, score),
        None => reply.null(),
    }
}

fn zscore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, member) = (args.key()?, args.bytes()?);
    let score = cx.keys.typed::<ZSetValue>(key)?.and_then(|zset| zset.score(member));
    score_or_null(&mut cx.reply, score);
    Ok(())
}

fn zmscore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let zset = keys.typed::<ZSetValue>(key)?;
    let members: Vec<&[u8]> = args.rest().collect();
    let mut scores = zset.iter().flat_map(|zset| zset.scores(&members));
    reply.array(members.len());
    members.iter().for_each(|_| score_or_null(reply, scores.next().flatten()));
    Ok(())
}

fn zcard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len = cx.keys.typed::<ZSetValue>(args.key()?)?.map_or(0, |zset| zset.len());
    cx.reply.integer(len as i64);
    Ok(())
}

fn rank(cx: &mut Cx<'_>, args: &mut Args<'_>, reverse: bool) -> HandlerResult {
    let (key, member) = (args.key()?, args.bytes()?);
    if args.left() > 1 {
        return Err(ReplyError::arity(cx.name()));
    }
    let with_score = args.flag("WITHSCORE");
    args.finish()?;
    let zset = cx.keys.typed::<ZSetValue>(key)?;
    let found = zset.and_then(|zset| {
        let (rank, score) = zset.rank(member)?;
        Some((if reverse { zset.len() - 1 - rank } else { rank }, score))
    });
    match (found, with_score) {
        (None, false) => cx.reply.null(),
        (None, true) => cx.reply.null_array(),
        (Some((rank, _)), false) => cx.reply.integer(rank as i64),
        (Some((rank, score)), true) => {
            cx.reply.array(2);
            cx.reply.integer(rank as i64);
            reply_score(&mut cx.reply, score);
        }
    }
    Ok(())
}

fn zrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    rank(cx, args, false)
}

fn zrevrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    rank(cx, args, true)
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::sorted_set("zadd", -4, flags!(WRITE | DENYOOM | FAST), zadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("1.2.0")
        .summary("Sets the scores of sorted set members, and adds those that are new.")
        .complexity("O(M log N) for M members in a sorted set of N.")
        .syntax(
            "key:key [condition(NX|XX)@3.0.2] [comparison(GT|LT)@6.2.0] [CH=change:token@3.0.2] \
             [INCR=increment:token@3.0.2] data{score:double member}...",
        ),
    row::sorted_set("zincrby", 4, flags!(WRITE | DENYOOM | FAST), zincrby)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.2.0")
        .summary("Increments the score of a member.")
        .complexity("O(log N) in a sorted set of N members.")
        .syntax("key:key increment:integer member"),
    row::sorted_set("zrem", -3, flags!(WRITE | FAST), zrem)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.2.0")
        .summary("Removes members from a sorted set.")
        .complexity("O(M log N) for M members in a sorted set of N.")
        .syntax("key:key member..."),
    row::sorted_set("zscore", 3, flags!(READONLY | FAST), zscore)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.2.0")
        .summary("Returns the score of a member.")
        .complexity("O(1)")
        .syntax("key:key member"),
    row::sorted_set("zmscore", -3, flags!(READONLY | FAST), zmscore)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns the scores of several members.")
        .complexity("O(M) for M members.")
        .syntax("key:key member..."),
    row::sorted_set("zcard", 2, flags!(READONLY | FAST), zcard)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("1.2.0")
        .summary("Returns the size of a sorted set.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::sorted_set("zrank", -3, flags!(READONLY | FAST), zrank)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns the rank of a member, counted from the lowest score.")
        .complexity("O(log N) in a sorted set of N members.")
        .syntax("key:key member [WITHSCORE]"),
    row::sorted_set("zrevrank", -3, flags!(READONLY | FAST), zrevrank)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns the rank of a member, counted from the highest score.")
        .complexity("O(log N) in a sorted set of N members.")
        .syntax("key:key member [WITHSCORE]"),
];
