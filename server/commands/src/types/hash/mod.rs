//! The hash commands.

mod access;
mod expire;
mod import;
pub(super) mod syntax;
mod type_commands;

use crate::common::prelude::*;
use crate::common::{
    RandomMemberOptions, ScanElementKind, ScanOptions, element, random_rounds, reply_empty_scan, reply_scan,
    scan_cursor,
};
use keyspace::listpack::Element;
use keyspace::types::hash::{HashValue, LiveFields};
use keyspace::types::number::LongDouble;
use protocol::ReplyWriter;
use store::VisibleHash;

fn set_fields(cx: &mut Cx<'_>, args: &mut Args<'_>) -> Result<usize, ReplyError> {
    let key = args.key()?;
    let pairs = args.pairs().ok_or_else(|| ReplyError::arity(cx.name()))?;
    let limits = &cx.settings.limits;
    let mut hash = cx.keys.get_or_create_timed::<HashValue>(key, pairs.clone().map(|(field, _)| field))?;
    let mut only = pairs.clone();
    let added = match (only.len(), only.next()) {
        (1, Some((field, value))) => usize::from(hash.set(field, value, limits)),
        _ => hash.set_all(&pairs.clone().collect::<Vec<_>>(), limits),
    };
    drop(hash);
    cx.keys.changed_fields(pairs.len(), key, "hset", pairs.map(|(field, _)| field));
    Ok(added)
}

fn hset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let added = set_fields(cx, args)?;
    cx.reply.integer(added as i64);
    Ok(())
}

fn hmset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_fields(cx, args)?;
    cx.reply.ok();
    Ok(())
}

fn hsetnx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let field = args.bytes()?;
    let value = args.bytes()?;
    let mut hash = cx.keys.get_or_create_timed::<HashValue>(key, [field])?;
    let is_new = !hash.contains(field) && hash.set(field, value, &cx.settings.limits);
    drop(hash);
    cx.keys.changed_fields(usize::from(is_new), key, "hset", [field]);
    cx.reply.integer(i64::from(is_new));
    Ok(())
}

/// Replies with the value of one field, or null. Returns whether the field exists.
#[inline]
pub(super) fn reply_field(reply: &mut ReplyWriter<'_>, hash: Option<LiveFields<'_>>, field: &[u8]) -> bool {
    let value = hash.and_then(|hash| hash.get(field));
    match value {
        Some(value) => element(reply, value),
        None => reply.null(),
    }
    value.is_some()
}

fn hget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, field) = (args.key()?, args.bytes()?);
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    reply_field(reply, keys.hash(key)?.as_ref().map(VisibleHash::fields), field);
    Ok(())
}

fn hmget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let hash = keys.hash(key)?;
    reply.array(args.left());
    for field in args.rest() {
        reply_field(reply, hash.as_ref().map(VisibleHash::fields), field);
    }
    Ok(())
}

fn hgetall(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let hash = keys.hash(args.key()?)?;
    reply.map(hash.as_ref().map_or(0, |hash| hash.fields().len()));
    for (field, value) in hash.iter().flat_map(|hash| hash.fields().iter()) {
        element(reply, field);
        element(reply, value);
    }
    Ok(())
}

fn reply_each(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    part: impl for<'e> Fn((Element<'e>, Element<'e>)) -> Element<'e>,
) -> HandlerResult {
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let hash = keys.hash(args.key()?)?;
    reply.array(hash.as_ref().map_or(0, |hash| hash.fields().len()));
    hash.iter().flat_map(|hash| hash.fields().iter()).for_each(|pair| element(reply, part(pair)));
    Ok(())
}

fn hkeys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_each(cx, args, |(field, _)| field)
}

fn hvals(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_each(cx, args, |(_, value)| value)
}

fn hlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len = cx.keys.hash(args.key()?)?.map_or(0, |hash| hash.fields().len());
    cx.reply.integer(len as i64);
    Ok(())
}

fn hexists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, field) = (args.key()?, args.bytes()?);
    let found = cx.keys.hash(key)?.is_some_and(|hash| hash.fields().get(field).is_some());
    cx.reply.integer(i64::from(found));
    Ok(())
}

fn hstrlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, field) = (args.key()?, args.bytes()?);
    let len = cx.keys.hash(key)?.and_then(|hash| hash.fields().get(field).map(|value| value.text_len()));
    cx.reply.integer(len.unwrap_or(0) as i64);
    Ok(())
}

fn hdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut removed = cx.keys.no_changed_fields();
    if let Some(mut hash) = cx.keys.timed_mut::<HashValue>(key, args.clone().rest())? {
        args.rest().filter(|field| hash.remove(field)).for_each(|field| removed.add(field));
    }
    cx.keys.changed_fields(removed.count(), key, "hdel", removed.names());
    if removed.count() > 0 {
        cx.keys.remove_if_empty(key);
    }
    cx.reply.integer(removed.count() as i64);
    Ok(())
}

fn hincrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let field = args.bytes()?;
    let delta = args.i64()?;
    // Only an existing field can cause an error, so a new hash never stays empty.
    let mut hash = cx.keys.get_or_create_timed::<HashValue>(key, [field])?;
    let old = match hash.get(field).map(|value| value.as_i64()) {
        None => 0,
        Some(None) => return Err(ReplyError::of_state("ERR hash value is not an integer")),
        Some(Some(old)) => old,
    };
    let new = old.checked_add(delta).ok_or(ReplyError::INCR_OVERFLOW)?;
    hash.update(field, itoa::Buffer::new().format(new).as_bytes(), &cx.settings.limits);
    drop(hash);
    cx.keys.changed_fields(1, key, "hincrby", [field]);
    cx.reply.integer(new);
    Ok(())
}

fn hincrbyfloat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, field) = (args.key()?, args.bytes()?);
    let delta = LongDouble::parse(args.bytes()?).ok_or(ReplyError::NOT_FLOAT)?;
    if !delta.is_finite() {
        return Err(ReplyError::fixed("ERR value is NaN or Infinity"));
    }
    let hash = cx.keys.timed_mut::<HashValue>(key, [field])?;
    let old = match hash.as_ref().and_then(|hash| hash.get(field)) {
        None => LongDouble::ZERO,
        Some(value) => LongDouble::parse(&value.to_text())
            .ok_or(ReplyError::of_state("ERR hash value is not a float"))?,
    };
    drop(hash);
    let new = old.checked_add(delta).filter(LongDouble::is_finite).ok_or(ReplyError::INCR_NAN)?;
    let text = new.text();
    cx.keys.get_or_create_timed::<HashValue>(key, [field])?.update(field, &text, &cx.settings.limits);
    cx.keys.changed_fields(1, key, "hincrbyfloat", [field]);
    cx.keys.rewrite(&[b"HSET", key, field, &text]);
    // HINCRBYFLOAT keeps the field's TTL, but the propagated HSET clears it, so propagate the TTL as well.
    let expires_at = cx.keys.held_typed::<HashValue>(key).and_then(|hash| hash.expires_at(field));
    if let Some(at_ms) = expires_at {
        super::field_expiry::log_times::<HashValue>(cx, key, at_ms, 1, |_| field);
    }
    cx.reply.bulk(&text);
    Ok(())
}

fn hscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = scan_cursor(args)?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(hash) = keys.hash(key)? else {
        reply_empty_scan(reply);
        return Ok(());
    };
    let options = ScanOptions::parse(args, ScanElementKind::Fields, cx.settings.identity)?;
    reply_scan(reply, &options, cursor, |cursor, found| {
        hash.fields().scan(cursor, |field, value| {
            if found.offer(field) {
                found.push(value);
            }
        })
    });
    Ok(())
}

fn hrandfield(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let draw = RandomMemberOptions::parse(args, "WITHVALUES")?;
    let mut rng = cx.keys.rng().fork();
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let hash = keys.hash(key)?;
    let Some(draw) = draw else {
        match hash.as_ref().and_then(|hash| hash.fields().random(&mut rng)) {
            Some((field, _)) => element(reply, field),
            None => reply.null(),
        }
        return Ok(());
    };
    let Some(hash) = hash else {
        reply.array(0);
        return Ok(());
    };
    let show = |reply: &mut ReplyWriter<'_>, (field, value)| {
        draw.pair(reply);
        element(reply, field);
        if draw.pairs {
            element(reply, value);
        }
    };
    let Ok(distinct) = usize::try_from(draw.count) else {
        let repeats = draw.count.unsigned_abs() as usize;
        draw.head(reply, repeats);
        random_rounds(reply, repeats, |reply, round| {
            hash.fields().random_with_repeats(round, &mut rng).into_iter().for_each(|pair| show(reply, pair));
        });
        return Ok(());
    };
    let drawn = hash.fields().random_distinct(distinct, &mut rng);
    draw.head(reply, drawn.len());
    drawn.into_iter().for_each(|pair| show(reply, pair));
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::hash("hset", -4, flags!(WRITE | DENYOOM | FAST), hset)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("2.0.0")
        .summary("Sets fields of a hash.")
        .complexity("O(F) for F fields.")
        .syntax("key:key data{field value}..."),
    row::hash("hsetnx", 4, flags!(WRITE | DENYOOM | FAST), hsetnx)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("2.0.0")
        .summary("Sets a hash field if it does not exist.")
        .complexity("O(1)")
        .syntax("key:key field value"),
    row::hash("hmset", -4, flags!(WRITE | DENYOOM | FAST), hmset)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("2.0.0")
        .deprecated("4.0.0", "`HSET`")
        .summary("Sets several fields of a hash.")
        .complexity("O(F) for F fields.")
        .syntax("key:key data{field value}..."),
    row::hash("hget", 3, flags!(READONLY | FAST), hget)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns the value of a hash field.")
        .complexity("O(1)")
        .syntax("key:key field"),
    row::hash("hmget", -3, flags!(READONLY | FAST), hmget)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns the values of several hash fields.")
        .complexity("O(F) for F fields.")
        .syntax("key:key field..."),
    row::hash("hgetall", 2, flags!(READONLY), hgetall)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns all fields and values of a hash.")
        .complexity("O(N) for N fields.")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::hash("hkeys", 2, flags!(READONLY), hkeys)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns all field names of a hash.")
        .complexity("O(N) for N fields.")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::hash("hvals", 2, flags!(READONLY), hvals)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.0.0")
        .summary("Returns all values of a hash.")
        .complexity("O(N) for N fields.")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::hash("hlen", 2, flags!(READONLY | FAST), hlen)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("2.0.0")
        .summary("Returns the field count of a hash.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::hash("hdel", -3, flags!(WRITE | FAST), hdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("2.0.0")
        .summary("Deletes fields from a hash.")
        .complexity("O(F) for F fields.")
        .syntax("key:key field..."),
    row::hash("hexists", 3, flags!(READONLY | FAST), hexists)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("2.0.0")
        .summary("Checks whether a hash field exists.")
        .complexity("O(1)")
        .syntax("key:key field"),
    row::hash("hincrby", 4, flags!(WRITE | DENYOOM | FAST), hincrby)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("2.0.0")
        .summary("Increments the integer in a hash field.")
        .complexity("O(1)")
        .syntax("key:key field increment:integer"),
    row::hash("hincrbyfloat", 4, flags!(WRITE | DENYOOM | FAST), hincrbyfloat)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("2.6.0")
        .summary("Increments a hash field by a floating-point number.")
        .complexity("O(1)")
        .syntax("key:key field increment:double"),
    row::hash("hstrlen", 3, flags!(READONLY | FAST), hstrlen)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("3.2.0")
        .summary("Returns the length of a hash field's value.")
        .complexity("O(1)")
        .syntax("key:key field"),
    row::hash("hscan", -3, flags!(READONLY), hscan)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.0")
        .summary("Iterates over the fields of a hash.")
        .complexity("O(COUNT) per call. A small collection is returned in one call.")
        .syntax("key:key cursor:integer [MATCH=pattern:pattern] [COUNT=count:integer] [NOVALUES@7.4.0]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::hash("hrandfield", -2, flags!(READONLY), hrandfield)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns random fields of a hash.")
        .complexity("O(M) for M returned fields.")
        .syntax("key:key [options{count:integer [WITHVALUES]}]")
        .tips(&[CommandTip::NondeterministicOutput]),
];
