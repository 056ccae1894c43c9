//! OBJECT: the encoding, LRU/LFU data and reference count of a value.

use crate::common::help::help;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::access::{lfu_counter, lru_idle_ms};
use keyspace::with_value;

/// Redis uses shared objects for non-negative integers below this limit and reports the maximum reference count for
/// them. OBJECT REFCOUNT emulates this.
const SHARED_INTEGERS: i64 = 10_000;

fn object_encoding(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    match keys.look_quietly(args.key()?) {
        None => reply.null(),
        Some(entry) => match (entry.string_encoding(), entry.value()) {
            (Some(encoding), _) => reply.text(encoding.name()),
            (None, ValueRef::Object(object)) => {
                reply.text(with_value!(&*object, value => value.encoding_for(cx.settings.identity)))
            }
            (None, _) => reply.null(),
        },
    }
    Ok(())
}

fn object_freq(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let Some(access) = cx.keys.look_quietly(args.key()?).map(Entry::access) else {
        cx.reply.null();
        return Ok(());
    };
    if !cx.settings.maxmemory_policy.is_lfu() {
        return Err(ReplyError::fixed(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. OBJECT FREQ needs \
             allkeys-lfu or volatile-lfu.",
        ));
    }
    cx.reply.integer(i64::from(lfu_counter(access, cx.now_ms, cx.settings.lfu_config())));
    Ok(())
}

fn object_idletime(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let Some(access) = cx.keys.look_quietly(args.key()?).map(Entry::access) else {
        cx.reply.null();
        return Ok(());
    };
    if cx.settings.maxmemory_policy.is_lfu() {
        return Err(ReplyError::fixed(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Use OBJECT FREQ with this \
             policy.",
        ));
    }
    cx.reply.integer((lru_idle_ms(access, cx.now_ms) / 1000) as i64);
    Ok(())
}

fn object_refcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let value = cx.keys.look_quietly(args.key()?).map(Entry::value);
    // Match Redis, which does not share integers under an LRU or LFU eviction policy, because it stores each key's
    // LRU/LFU data in the value object.
    let shares = cx.settings.maxmemory_bytes == 0 || !cx.settings.maxmemory_policy.uses_access_bits();
    match value {
        None => cx.reply.null(),
        Some(ValueRef::Int(n)) if shares && (0..SHARED_INTEGERS).contains(&n) => {
            cx.reply.integer(i64::from(i32::MAX));
        }
        Some(_) => cx.reply.integer(1),
    }
    Ok(())
}

fn object_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "ENCODING <key>",
            "    Returns the encoding of a key's value.",
            "FREQ <key>",
            "    Returns the logarithmic access counter of a key, under an LFU policy.",
            "IDLETIME <key>",
            "    Returns the seconds since a key was last accessed.",
            "REFCOUNT <key>",
            "    Returns the reference count of a key's value.",
        ],
    )
}

const OBJECT: &[CommandSpec] = &[
    row::generic("encoding", 3, flags!(READONLY), object_encoding)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("2.2.3")
        .summary("Returns the encoding of a key's value.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("freq", 3, flags!(READONLY), object_freq)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("4.0.0")
        .summary("Returns the logarithmic access counter of a key, under an LFU policy.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("idletime", 3, flags!(READONLY), object_idletime)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("2.2.3")
        .summary("Returns the seconds since a key was last accessed.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("refcount", 3, flags!(READONLY), object_refcount)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("2.2.3")
        .summary("Returns the reference count of a key's value.")
        .complexity("O(1)")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("help", 2, flags!(LOADING | STALE), object_help)
        .since("6.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("object", flags!(), OBJECT).since("2.2.3").summary("Inspects the value of a key.")];
