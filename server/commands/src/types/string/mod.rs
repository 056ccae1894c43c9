//! The commands that read and write whole strings. The submodules hold the other string commands, including those for
//! bitmaps and HyperLogLogs.

mod bitmap;
mod bitop;
mod compare;
mod counter;
mod hyperloglog;
mod increx;
mod lcs;
pub(crate) mod options;
mod range;
mod reply;
mod type_commands;

use crate::common::expiry::{ExpiryOption, ExpiryUnit, ExpiryUpdate, expire_now, is_past};
use crate::common::prelude::*;
use options::{log_set, set_key_flags, set_with_options};
use reply::{reply_or_send, reply_value};
use std::ops::Range;

/// Calls `f` with the bytes of a string, or with an empty slice if the key does not exist.
pub(crate) fn with_bytes<R>(
    value: Option<ValueRef<'_>>,
    f: impl FnOnce(&[u8]) -> R,
) -> Result<R, ReplyError> {
    match value {
        None => Ok(f(b"")),
        Some(ValueRef::String(string)) => Ok(f(&string.to_bytes())),
        Some(ValueRef::Int(n)) => Ok(f(itoa::Buffer::new().format(n).as_bytes())),
        Some(ValueRef::Object(_)) => Err(ReplyError::WRONG_TYPE),
    }
}

/// Calls `f` with part of a string, treating a missing key as empty. `range` maps the string's length to the requested
/// range.
pub(super) fn with_range<R>(
    value: Option<ValueRef<'_>>,
    range: impl FnOnce(usize) -> Range<usize>,
    f: impl FnOnce(&[u8]) -> R,
) -> Result<R, ReplyError> {
    match value {
        Some(ValueRef::String(string)) => Ok(f(&string.range(range(string.len())))),
        _ => with_bytes(value, |bytes| f(&bytes[range(bytes.len())])),
    }
}

/// Like [`with_range`], but passes `f` an iterator over contiguous pieces, to avoid copying a patched string. Requires:
/// `range` is within the string.
fn with_pieces<R>(
    value: Option<ValueRef<'_>>,
    range: Range<usize>,
    f: impl FnOnce(&mut dyn Iterator<Item = &[u8]>) -> R,
) -> Result<R, ReplyError> {
    if let Some(ValueRef::String(string)) = value
        && let Some(string) = string.as_patched()
    {
        return Ok(f(&mut string.pieces(range)));
    }
    with_bytes(value, |bytes| f(&mut std::iter::once(&bytes[range])))
}

/// Returns the length of a string, or 0 if the key does not exist.
pub(super) fn len_of(value: Option<ValueRef<'_>>) -> Result<usize, ReplyError> {
    match value {
        Some(ValueRef::String(string)) => Ok(string.len()),
        _ => with_bytes(value, <[u8]>::len),
    }
}

fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let can_send_directly = cx.can_send_directly();
    reply_or_send(cx, key, can_send_directly).map(|_| ())
}

fn set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, value) = (args.key()?, args.bytes()?);
    if args.is_empty() {
        store(cx, key, value, None);
        cx.reply.ok();
        return Ok(());
    }
    set_with_options(cx, args, key, value)
}

fn store(cx: &mut Cx<'_>, key: &[u8], value: &[u8], at_ms: Option<i64>) {
    cx.keys.insert(key, NewValue::Str(value), at_ms);
    cx.keys.changed(key, EventClasses::STRING, "set");
}

fn setnx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, value) = (args.key()?, args.bytes()?);
    let exists = cx.keys.find(key).is_some();
    if !exists {
        store(cx, key, value, None);
    }
    cx.reply.integer(i64::from(!exists));
    Ok(())
}

fn set_expiring(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    let key = args.key()?;
    let text = args.bytes()?;
    let value = args.bytes()?;
    let at_ms = unit.at_ms(text, cx)?;
    store(cx, key, value, Some(at_ms));
    cx.keys.event(EventClasses::GENERIC, "expire", key);
    log_set(cx, key, value, ExpiryUpdate::At(at_ms));
    cx.reply.ok();
    Ok(())
}

fn setex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiring(cx, args, ExpiryUnit::Ex)
}

fn psetex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    set_expiring(cx, args, ExpiryUnit::Px)
}

fn getset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, value) = (args.key()?, args.bytes()?);
    reply_value(cx, key)?;
    cx.keys.begin_next_use();
    store(cx, key, value, None);
    cx.keys.effects().rewrite(cx.session.db(), &[b"SET", key, value]);
    Ok(())
}

fn getdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    if reply_value(cx, key)? {
        cx.keys.remove(key);
        cx.keys.effects().rewrite(cx.session.db(), &[b"DEL", key]);
        cx.keys.changed(key, EventClasses::GENERIC, "del");
    }
    Ok(())
}

fn getex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut option = ExpiryOption::Missing;
    while let Some(word) = args.next_opt() {
        option.read(word, args, "PERSIST", cx)?;
    }
    let expiry = match option.resolve(ExpiryUpdate::Keep, cx) {
        Ok(expiry) => expiry,
        // Ignore an invalid time if the key is missing or has the wrong type, because Redis checks the key first.
        Err(_) if cx.settings.identity == Identity::Redis && !is_string(cx, key) => ExpiryUpdate::Keep,
        Err(error) => return Err(error),
    };
    if !reply_value(cx, key)? {
        return Ok(());
    }
    let db = cx.session.db();
    match expiry {
        ExpiryUpdate::Keep => {}
        ExpiryUpdate::Remove => {
            if cx.keys.peek(key).and_then(Entry::expire_at_ms).is_some() {
                cx.keys.set_expire(key, None);
                cx.keys.effects().rewrite(db, &[b"PERSIST", key]);
                cx.keys.changed(key, EventClasses::GENERIC, "persist");
            }
        }
        ExpiryUpdate::At(at_ms) if is_past(cx, at_ms) => expire_now(cx, key),
        ExpiryUpdate::At(at_ms) => {
            cx.keys.set_expire(key, Some(at_ms));
            cx.keys.effects().rewrite(db, &[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
            cx.keys.changed(key, EventClasses::GENERIC, "expire");
        }
    }
    Ok(())
}

fn is_string(cx: &mut Cx<'_>, key: &[u8]) -> bool {
    cx.keys.peek(key).is_some_and(|entry| entry.type_of() == Type::String)
}

fn mget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let can_send_directly = cx.can_send_directly();
    cx.reply.array(args.left());
    for key in args.rest() {
        cx.keys.focus_on(key);
        if reply_or_send(cx, key, can_send_directly).is_err() {
            cx.reply.null();
        }
    }
    cx.keys.focus(None);
    Ok(())
}

fn mset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let pairs = args.pairs().ok_or_else(|| ReplyError::arity(cx.name()))?;
    for (key, value) in pairs {
        cx.keys.focus_on(key);
        store(cx, key, value, None);
    }
    cx.keys.focus(None);
    cx.reply.ok();
    Ok(())
}

fn msetnx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let pairs = args.pairs().ok_or_else(|| ReplyError::arity(cx.name()))?;
    if pairs.clone().any(|(key, _)| cx.keys.find(key).is_some()) {
        cx.reply.integer(0);
        return Ok(());
    }
    for (key, value) in pairs {
        store(cx, key, value, None);
    }
    cx.reply.integer(1);
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::string("set", -3, flags!(WRITE | DENYOOM | BRIEF), set)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE | VARIABLE_FLAGS))])
        .variable_flags(set_key_flags)
        .since("1.0.0")
        .summary("Sets a key to a string, with an optional condition and expiry.")
        .complexity("O(1)")
        .syntax(
            "key:key value [condition(NX|XX|IFEQ=ifeq-value@8.4.0|IFNE=ifne-value@8.4.0|\
             IFDEQ=ifdeq-digest:integer@8.4.0|IFDNE=ifdne-digest:integer@8.4.0)@2.6.12] [GET@6.2.0] \
             [expiration(EX=seconds:integer@2.6.12|PX=milliseconds:integer@2.6.12|\
             EXAT=unix-time-seconds:unix-time@6.2.0|PXAT=unix-time-milliseconds:unix-time@6.2.0|\
             KEEPTTL@6.0.0)]",
        ),
    row::string("setnx", 3, flags!(WRITE | DENYOOM | FAST), setnx)
        .keys(&[KeySpec::index(1).flags(key!(OW | INSERT))])
        .since("1.0.0")
        .deprecated("2.6.12", "`SET` with `NX`")
        .summary("Sets a key to a string if the key does not exist.")
        .complexity("O(1)")
        .syntax("key:key value"),
    row::string("setex", 4, flags!(WRITE | DENYOOM | BRIEF), setex)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE))])
        .since("2.0.0")
        .deprecated("2.6.12", "`SET` with `EX`")
        .summary("Sets a key to a string, with a time to live in seconds.")
        .complexity("O(1)")
        .syntax("key:key seconds:integer value"),
    row::string("psetex", 4, flags!(WRITE | DENYOOM | BRIEF), psetex)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE))])
        .since("2.6.0")
        .deprecated("2.6.12", "`SET` with `PX`")
        .summary("Sets a key to a string, with a time to live in milliseconds.")
        .complexity("O(1)")
        .syntax("key:key milliseconds:integer value"),
    row::string("getset", 3, flags!(WRITE | DENYOOM | FAST), getset)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .deprecated("6.2.0", "`SET` with `GET`")
        .summary("Sets a key to a string, and returns the old value.")
        .complexity("O(1)")
        .syntax("key:key value"),
    row::string("getdel", 2, flags!(WRITE | FAST), getdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("6.2.0")
        .summary("Returns a string and deletes its key.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::string("getex", -2, flags!(WRITE | FAST), getex)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("6.2.0")
        .summary("Returns a string, and changes its expiry.")
        .complexity("O(1)")
        .syntax(
            "key:key [expiration(EX=seconds:integer|PX=milliseconds:integer|EXAT=unix-time-seconds:unix-time|\
             PXAT=unix-time-milliseconds:unix-time|PERSIST)]",
        ),
    row::string("get", 2, flags!(READONLY | FAST), get)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the string stored at a key.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::string("mget", -2, flags!(READONLY | FAST), mget)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the strings stored at several keys.")
        .complexity("O(K) for K keys.")
        .syntax("key:key...")
        .tips(&[CommandTip::ToShardsOfKeys]),
    row::string("mset", -3, flags!(WRITE | DENYOOM), mset)
        .keys(&[KeySpec::index(1).range(-1, 2, 0).flags(key!(OW | UPDATE))])
        .since("1.0.1")
        .summary("Sets several keys to strings atomically.")
        .complexity("O(K) for K keys.")
        .syntax("data{key:key value}...")
        .tips(&[CommandTip::ToShardsOfKeys, CommandTip::AllMustSucceed]),
    row::string("msetnx", -3, flags!(WRITE | DENYOOM), msetnx)
        .keys(&[KeySpec::index(1).range(-1, 2, 0).flags(key!(OW | INSERT))])
        .since("1.0.1")
        .summary("Sets several keys to strings if none of them exists.")
        .complexity("O(K) for K keys.")
        .syntax("data{key:key value}..."),
];
