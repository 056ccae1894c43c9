//! Commands that set, return or remove the expiry of a key.

use crate::common::expiry::{ExpiryConditions, ExpiryUnit, expire_now, is_past};
use crate::common::prelude::*;

/// Converts the time argument to milliseconds since the Unix epoch.
fn absolute(time: i64, unit: ExpiryUnit, now_ms: i64, name: &str) -> Result<i64, ReplyError> {
    let invalid = || ReplyError::invalid_expire(name);
    let ms = time.checked_mul(unit.ms()).ok_or_else(invalid)?;
    let base_ms = unit.base_ms(now_ms);
    // Saturate on underflow: such a time is in the past anyway, and Redis accepts it.
    if ms > 0 { ms.checked_add(base_ms).ok_or_else(invalid) } else { Ok(ms.saturating_add(base_ms)) }
}

fn set_expiry(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    let (key, time) = (args.key()?, args.bytes()?);
    let options = args.position();
    let conditions = ExpiryConditions::parse(args)?;
    let time = protocol::number::parse_i64(time).ok_or(ReplyError::NOT_INTEGER)?;
    let at_ms = absolute(time, unit, cx.now_ms, cx.name())?;
    let present = cx.keys.find(key).map(Entry::expire_at_ms);
    if !present.is_some_and(|current_ms| conditions.allow(current_ms, at_ms)) {
        cx.reply.integer(0);
        return Ok(());
    }
    let db = cx.keys.db();
    if is_past(cx, at_ms) {
        expire_now(cx, key);
    } else {
        cx.keys.set_expire(key, Some(at_ms));
        cx.keys.changed(key, EventClasses::GENERIC, "expire");
        let at = at_ms.to_string();
        let mut words: Vec<&[u8]> = vec![b"PEXPIREAT", key, at.as_bytes()];
        words.extend(args.argv().tail(options).iter());
        cx.keys.effects().rewrite(db, &words);
    }
    cx.reply.integer(1);
    Ok(())
}

fn expire(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiry(cx, args, ExpiryUnit::Ex)
}

fn pexpire(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiry(cx, args, ExpiryUnit::Px)
}

fn expireat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiry(cx, args, ExpiryUnit::ExAt)
}

fn pexpireat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiry(cx, args, ExpiryUnit::PxAt)
}

/// Replies with `show(expiry_ms, now_ms)`, with -1 if the key has no expiry, or with -2 if the key does not exist.
fn reply_expiry(cx: &mut Cx<'_>, args: &mut Args<'_>, show: impl FnOnce(i64, i64) -> i64) -> HandlerResult {
    let now_ms = cx.now_ms;
    let shown = match cx.keys.look(args.key()?).map(Entry::expire_at_ms) {
        None => -2,
        Some(None) => -1,
        Some(Some(at_ms)) => show(at_ms, now_ms),
    };
    cx.reply.integer(shown);
    Ok(())
}

/// Rounds to the nearest second.
fn seconds(ms: i64) -> i64 {
    ms.saturating_add(500) / 1000
}

fn ttl(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, |at_ms, now_ms| seconds(at_ms.saturating_sub(now_ms).max(0)))
}

fn pttl(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, |at_ms, now_ms| at_ms.saturating_sub(now_ms).max(0))
}

fn expiretime(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, |at_ms, _| seconds(at_ms))
}

fn pexpiretime(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, |at_ms, _| at_ms)
}

fn persist(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let expires = cx.keys.find(key).is_some_and(|entry| entry.expire_at_ms().is_some());
    if expires {
        cx.keys.set_expire(key, None);
        cx.keys.changed(key, EventClasses::GENERIC, "persist");
    }
    cx.reply.integer(i64::from(expires));
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::generic("expire", -3, flags!(WRITE | FAST), expire)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("1.0.0")
        .summary("Sets a key's time to live in seconds.")
        .complexity("O(1)")
        .syntax("key:key seconds:integer [condition(NX|XX|GT|LT)@7.0.0]"),
    row::generic("pexpire", -3, flags!(WRITE | FAST), pexpire)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("2.6.0")
        .summary("Sets a key's time to live in milliseconds.")
        .complexity("O(1)")
        .syntax("key:key milliseconds:integer [condition(NX|XX|GT|LT)@7.0.0]"),
    row::generic("expireat", -3, flags!(WRITE | FAST), expireat)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("1.2.0")
        .summary("Sets the Unix time in seconds at which a key expires.")
        .complexity("O(1)")
        .syntax("key:key unix-time-seconds:unix-time [condition(NX|XX|GT|LT)@7.0.0]"),
    row::generic("pexpireat", -3, flags!(WRITE | FAST), pexpireat)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("2.6.0")
        .summary("Sets the Unix time in milliseconds at which a key expires.")
        .complexity("O(1)")
        .syntax("key:key unix-time-milliseconds:unix-time [condition(NX|XX|GT|LT)@7.0.0]"),
    row::generic("ttl", 2, flags!(READONLY | FAST), ttl)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns a key's time to live in seconds.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("pttl", 2, flags!(READONLY | FAST), pttl)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.6.0")
        .summary("Returns a key's time to live in milliseconds.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("expiretime", 2, flags!(READONLY | FAST), expiretime)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.0.0")
        .summary("Returns the Unix time in seconds at which a key expires.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::generic("pexpiretime", 2, flags!(READONLY | FAST), pexpiretime)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.0.0")
        .summary("Returns the Unix time in milliseconds at which a key expires.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::generic("persist", 2, flags!(WRITE | FAST), persist)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("2.2.0")
        .summary("Removes the expiry of a key.")
        .complexity("O(1)")
        .syntax("key:key"),
];
