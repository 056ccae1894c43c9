//! The commands that use a string as a number.

use super::with_bytes;
use crate::common::prelude::*;
use keyspace::types::number::LongDouble;
use protocol::number::parse_i64;

fn add(cx: &mut Cx<'_>, key: &[u8], delta: i64) -> HandlerResult {
    let old = match cx.keys.find(key).map(Entry::value) {
        None => None,
        Some(ValueRef::Int(n)) => Some(n),
        Some(value) => Some(
            with_bytes(Some(value), parse_i64)?
                .ok_or_else(|| ReplyError::NOT_INTEGER.with_kind(ErrorKind::State))?,
        ),
    };
    let new = old.unwrap_or(0).checked_add(delta).ok_or(ReplyError::INCR_OVERFLOW)?;
    match cx.keys.get_mut(key) {
        Some(mut entry) => entry.set_value(NewValue::Int(new)),
        None => cx.keys.insert(key, NewValue::Int(new), None),
    }
    cx.keys.changed(key, EventClasses::STRING, "incrby");
    cx.reply.integer(new);
    Ok(())
}

fn incr(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    add(cx, args.key()?, 1)
}

fn decr(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    add(cx, args.key()?, -1)
}

fn incrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, delta) = (args.key()?, args.i64()?);
    add(cx, key, delta)
}

fn decrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, delta) = (args.key()?, args.i64()?);
    let delta = delta.checked_neg().ok_or(ReplyError::fixed("ERR decrement would overflow"))?;
    add(cx, key, delta)
}

fn incrbyfloat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, delta) = (args.key()?, args.bytes()?);
    let parse = |text: &[u8]| LongDouble::parse(text).ok_or(ReplyError::NOT_FLOAT);
    let old = match cx.keys.find(key).map(Entry::value) {
        None => LongDouble::ZERO,
        value => with_bytes(value, parse)?.map_err(|error| error.with_kind(ErrorKind::State))?,
    };
    let new = old.checked_add(parse(delta)?).filter(LongDouble::is_finite).ok_or(ReplyError::INCR_NAN)?;
    let text = new.text();
    match cx.keys.get_mut(key) {
        Some(mut entry) => entry.set_value(NewValue::Plain(&text)),
        None => cx.keys.insert(key, NewValue::Plain(&text), None),
    }
    cx.keys.changed(key, EventClasses::STRING, "incrbyfloat");
    // Propagate the result as a SET, because floating-point arithmetic may differ between machines.
    cx.keys.rewrite(&[b"SET", key, &text, b"KEEPTTL"]);
    cx.reply.bulk(&text);
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::string("incr", 2, flags!(WRITE | DENYOOM | FAST), incr)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .summary("Increments an integer by one.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::string("decr", 2, flags!(WRITE | DENYOOM | FAST), decr)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .summary("Decrements an integer by one.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::string("incrby", 3, flags!(WRITE | DENYOOM | FAST), incrby)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .summary("Increments an integer by a given amount.")
        .complexity("O(1)")
        .syntax("key:key increment:integer"),
    row::string("decrby", 3, flags!(WRITE | DENYOOM | FAST), decrby)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .summary("Decrements an integer by a given amount.")
        .complexity("O(1)")
        .syntax("key:key decrement:integer"),
    row::string("incrbyfloat", 3, flags!(WRITE | DENYOOM | FAST), incrbyfloat)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("2.6.0")
        .summary("Increments a number by a floating-point amount.")
        .complexity("O(1)")
        .syntax("key:key increment:double"),
];
