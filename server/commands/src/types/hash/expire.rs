//! HEXPIRE and the other commands that set, return or remove the expiry of fields.

use super::syntax::{INVALID_COUNT, only_fields};
use crate::common::expiry::ExpiryUnit;
use crate::common::prelude::*;
use crate::types::field_expiry::{self, CommandAndEventNames, ExpireArgs, FieldExpiryNames};
use keyspace::types::hash::HashValue;
use persistence::DialectFeature;
use persistence::rdb::types::hash::FIELD_EXPIRY;

impl FieldExpiryNames for HashValue {
    const FEATURE: &'static DialectFeature = &FIELD_EXPIRY;
    const KEYWORD: &'static [u8] = b"FIELDS";
    const EXPIRE: CommandAndEventNames = CommandAndEventNames { command: b"HPEXPIREAT", event: "hexpire" };
    const PERSIST: CommandAndEventNames = CommandAndEventNames { command: b"HPERSIST", event: "hpersist" };
    const REMOVE: CommandAndEventNames = CommandAndEventNames { command: b"HDEL", event: "hdel" };
}

fn expire(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    let key = args.key()?;
    let parsed = ExpireArgs::parse(cx, key, args, unit)?;
    field_expiry::expire::<HashValue>(cx, key, parsed)
}

fn reply_expiry(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    let key = args.key()?;
    let fields = only_fields(cx, key, args, ReplyError::SYNTAX)?;
    field_expiry::reply_expiry::<HashValue>(cx, key, fields, unit)
}

fn hexpire(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    expire(cx, args, ExpiryUnit::Ex)
}

fn hpexpire(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    expire(cx, args, ExpiryUnit::Px)
}

fn hexpireat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    expire(cx, args, ExpiryUnit::ExAt)
}

fn hpexpireat(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    expire(cx, args, ExpiryUnit::PxAt)
}

fn httl(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, ExpiryUnit::Ex)
}

fn hpttl(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, ExpiryUnit::Px)
}

fn hexpiretime(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, ExpiryUnit::ExAt)
}

fn hpexpiretime(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_expiry(cx, args, ExpiryUnit::PxAt)
}

fn hpersist(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let fields = only_fields(cx, key, args, INVALID_COUNT)?;
    field_expiry::persist::<HashValue>(cx, key, fields)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::hash("hexpire", -6, flags!(WRITE | FAST), hexpire)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("7.4.0")
        .summary("Sets the time to live of hash fields in seconds.")
        .complexity("O(F log E) for F fields, in a hash with E expiring fields.")
        .syntax("key:key seconds:integer [condition(NX|XX|GT|LT)] FIELDS=fields{numfields:integer field...}"),
    row::hash("hpexpire", -6, flags!(WRITE | FAST), hpexpire)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("7.4.0")
        .summary("Sets the time to live of hash fields in milliseconds.")
        .complexity("O(F log E) for F fields, in a hash with E expiring fields.")
        .syntax(
            "key:key milliseconds:integer [condition(NX|XX|GT|LT)] FIELDS=fields{numfields:integer field...}",
        ),
    row::hash("hexpireat", -6, flags!(WRITE | FAST), hexpireat)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("7.4.0")
        .summary("Sets the Unix time in seconds at which hash fields expire.")
        .complexity("O(F log E) for F fields, in a hash with E expiring fields.")
        .syntax(
            "key:key unix-time-seconds:unix-time [condition(NX|XX|GT|LT)] \
             FIELDS=fields{numfields:integer field...}",
        ),
    row::hash("hpexpireat", -6, flags!(WRITE | FAST), hpexpireat)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("7.4.0")
        .summary("Sets the Unix time in milliseconds at which hash fields expire.")
        .complexity("O(F log E) for F fields, in a hash with E expiring fields.")
        .syntax(
            "key:key unix-time-milliseconds:unix-time [condition(NX|XX|GT|LT)] \
             FIELDS=fields{numfields:integer field...}",
        ),
    row::hash("httl", -5, flags!(READONLY | FAST), httl)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.4.0")
        .summary("Returns the time to live of hash fields in seconds.")
        .complexity("O(F) for F fields.")
        .syntax("key:key FIELDS=fields{numfields:integer field...}")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::hash("hpttl", -5, flags!(READONLY | FAST), hpttl)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.4.0")
        .summary("Returns the time to live of hash fields in milliseconds.")
        .complexity("O(F) for F fields.")
        .syntax("key:key FIELDS=fields{numfields:integer field...}")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::hash("hexpiretime", -5, flags!(READONLY | FAST), hexpiretime)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.4.0")
        .summary("Returns the Unix time in seconds at which hash fields expire.")
        .complexity("O(F) for F fields.")
        .syntax("key:key FIELDS=fields{numfields:integer field...}"),
    row::hash("hpexpiretime", -5, flags!(READONLY | FAST), hpexpiretime)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("7.4.0")
        .summary("Returns the Unix time in milliseconds at which hash fields expire.")
        .complexity("O(F) for F fields.")
        .syntax("key:key FIELDS=fields{numfields:integer field...}"),
    row::hash("hpersist", -5, flags!(WRITE | FAST), hpersist)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("7.4.0")
        .summary("Removes the expiry of hash fields.")
        .complexity("O(F log E) for F fields, in a hash with E expiring fields.")
        .syntax("key:key FIELDS=fields{numfields:integer field...}"),
];
