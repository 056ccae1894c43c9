//! SET with options, and the MSETEX command, which shares most of those options.

use super::compare::ValueCondition;
use super::reply::reply_value;
use super::with_bytes;
use crate::common::expiry::{ExpiryOption, ExpiryUnit, ExpiryUpdate, expire_now, is_past};
use crate::common::prelude::*;
use command_table::KeyFlags;
use protocol::Argv;

#[derive(Default)]
struct SetOptions<'a> {
    /// True for XX, false for NX.
    must_exist: Option<bool>,
    comparison: Option<ValueCondition<'a>>,
    get: bool,
    expiry: ExpiryOption<'a>,
}

impl<'a> SetOptions<'a> {
    fn parse(cx: &Cx<'_>, args: &mut Args<'a>) -> Result<SetOptions<'a>, ReplyError> {
        // After a comparison option such as IFEQ, Redis accepts NX, XX or a repeat of the same option. Valkey rejects
        // all of these.
        let is_strict = cx.checks_like_valkey();
        let mut o = SetOptions::default();
        while let Some(word) = args.next_opt() {
            let refuses_conditions = is_strict && o.comparison.is_some();
            if let Some(must_exist) = existence(word, o.must_exist).filter(|_| !refuses_conditions) {
                o.must_exist = Some(must_exist);
            } else if word.eq_ignore_ascii_case(b"GET") {
                o.get = true;
            } else if let Some(comparison) = args.peek().and_then(|operand| ValueCondition::of(word, operand))
            {
                let is_other = o.comparison.is_some_and(|earlier| earlier.kind() != comparison.kind());
                if refuses_conditions || is_other || o.must_exist.is_some() {
                    return Err(ReplyError::SYNTAX);
                }
                o.comparison = Some(comparison);
                args.next_opt();
            } else {
                o.expiry.read(word, args, "KEEPTTL", cx)?;
            }
        }
        Ok(o)
    }

    /// Whether the conditions allow setting the key.
    fn allow(&self, cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
        if self.must_exist.is_none() && self.comparison.is_none() && !self.get {
            return Ok(true);
        }
        if self.comparison.is_some() && cx.settings.identity == Identity::Redis {
            // Look up the key an extra time to match Redis, where the comparison is a separate lookup that also updates
            // the key's LRU/LFU data.
            cx.keys.find(key);
        }
        let value = cx.keys.find(key).map(Entry::value);
        if self.must_exist.is_some_and(|must_exist| must_exist != value.is_some()) {
            return Ok(false);
        }
        match self.comparison {
            None => Ok(true),
            Some(comparison) if value.is_none() => Ok(comparison.holds_without_key()),
            Some(comparison) => with_bytes(value, |bytes| comparison.holds_for(bytes))?,
        }
    }
}

/// Parses XX as true and NX as false. Returns `None` for any other word, or if the option conflicts with the `earlier`
/// one.
pub(crate) fn existence(word: &[u8], earlier: Option<bool>) -> Option<bool> {
    let must_exist = word.eq_ignore_ascii_case(b"XX");
    let is_option = must_exist || word.eq_ignore_ascii_case(b"NX");
    (is_option && earlier != Some(!must_exist)).then_some(must_exist)
}

pub(super) fn set_with_options(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    key: &[u8],
    value: &[u8],
) -> HandlerResult {
    let o = SetOptions::parse(cx, args)?;
    let expiry = o.expiry.resolve(ExpiryUpdate::Remove, cx)?;
    if o.get {
        reply_value(cx, key)?;
    }
    let is_allowed = o.allow(cx, key)?;
    if !o.get {
        if is_allowed { cx.reply.ok() } else { cx.reply.null() }
    }
    if !is_allowed {
        return Ok(());
    }
    if matches!(expiry, ExpiryUpdate::At(at_ms) if is_past(cx, at_ms)) {
        expire_now(cx, key);
        return Ok(());
    }
    insert(cx, key, NewValue::Str(value), expiry);
    cx.keys.changed(key, EventClasses::STRING, "set");
    if let ExpiryUpdate::At(_) = expiry {
        cx.keys.event(EventClasses::GENERIC, "expire", key);
    }
    let is_logged_as_sent = match o.expiry {
        ExpiryOption::Time(unit, _) => unit == ExpiryUnit::PxAt,
        _ => !o.get,
    };
    if !is_logged_as_sent || o.comparison.is_some() {
        log_set(cx, key, value, expiry);
    }
    Ok(())
}

/// Stores a string without publishing a keyspace event.
pub(super) fn insert(cx: &mut Cx<'_>, key: &[u8], value: NewValue<'_>, expiry: ExpiryUpdate) {
    let at_ms = match expiry {
        ExpiryUpdate::Remove => None,
        ExpiryUpdate::Keep => cx.keys.peek(key).and_then(Entry::expire_at_ms),
        ExpiryUpdate::At(at_ms) => Some(at_ms),
    };
    cx.keys.insert(key, value, at_ms);
}

/// Propagates an unconditional SET in place of the running command. The expiry is written as an absolute time, so that
/// it does not depend on when the command is replayed.
pub(super) fn log_set(cx: &mut Cx<'_>, key: &[u8], value: &[u8], expiry: ExpiryUpdate) {
    match expiry {
        _ if !cx.keys.is_logged() => {}
        ExpiryUpdate::Remove => cx.keys.rewrite(&[b"SET", key, value]),
        ExpiryUpdate::Keep => cx.keys.rewrite(&[b"SET", key, value, b"KEEPTTL"]),
        ExpiryUpdate::At(at_ms) => {
            cx.keys.rewrite(&[b"SET", key, value, b"PXAT", itoa::Buffer::new().format(at_ms).as_bytes()]);
        }
    }
}

/// Returns SET's key flags. With GET, the old value is returned to the client. With a comparison, it is read but not
/// returned.
pub(super) fn set_key_flags(argv: Argv<'_>) -> KeyFlags {
    let mut options = argv.iter().skip(3);
    if options.clone().any(|word| word.eq_ignore_ascii_case(b"GET")) {
        key!(RW | ACCESS | UPDATE)
    } else if options.any(ValueCondition::is_word) {
        key!(RW | UPDATE)
    } else {
        key!(OW | UPDATE)
    }
}

/// Reads `numkeys key value [key value …]`, and returns the keys and values.
fn counted_pairs<'a>(cx: &Cx<'_>, args: &mut Args<'a>) -> Result<Argv<'a>, ReplyError> {
    let (invalid, too_few) = match cx.settings.identity {
        Identity::Redis => ("ERR invalid numkeys value", "ERR wrong number of key-value pairs"),
        Identity::Valkey => ("ERR invalid numkeys value or out of range", "ERR syntax error"),
    };
    let count = args.i64_in(1..=i32::MAX.into(), ReplyError::fixed(invalid))?;
    args.take(2 * count as usize).ok_or(ReplyError::fixed(too_few))
}

fn msetex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let words = counted_pairs(cx, args)?;
    let mut must_exist = None;
    let mut option = ExpiryOption::Missing;
    while let Some(word) = args.next_opt() {
        match existence(word, must_exist) {
            None => option.read(word, args, "KEEPTTL", cx)?,
            condition => must_exist = condition,
        }
    }
    let expiry = option.resolve(ExpiryUpdate::Remove, cx)?;
    if must_exist
        .is_some_and(|must_exist| words.pairs().any(|(key, _)| cx.keys.find(key).is_some() != must_exist))
    {
        cx.reply.integer(0);
        return Ok(());
    }
    cx.keys.begin_next_use();
    for (key, value) in words.pairs() {
        cx.keys.focus_on(key);
        insert(cx, key, NewValue::Str(value), expiry);
        publish_set(cx, key, expiry);
        if expiry != ExpiryUpdate::Remove {
            log_set(cx, key, value, expiry);
        }
    }
    cx.keys.focus(None);
    if expiry == ExpiryUpdate::Remove {
        cx.keys.rewrite_with(&[b"MSET"], words);
    }
    cx.reply.integer(1);
    Ok(())
}

/// Records that MSETEX has set a key. Redis and Valkey publish the `set` and `expire` events in opposite orders.
fn publish_set(cx: &mut Cx<'_>, key: &[u8], expiry: ExpiryUpdate) {
    let expires = matches!(expiry, ExpiryUpdate::At(_));
    let identity = cx.settings.identity;
    if expires && identity == Identity::Redis {
        cx.keys.event(EventClasses::GENERIC, "expire", key);
    }
    cx.keys.changed(key, EventClasses::STRING, "set");
    if expires && identity == Identity::Valkey {
        cx.keys.event(EventClasses::GENERIC, "expire", key);
    }
}

pub(crate) const COMMANDS: &[CommandSpec] = &[row::string("msetex", -4, flags!(WRITE | DENYOOM), msetex)
    .keys(&[KeySpec::index(1).keynum(0, 1, 2).flags(key!(OW | UPDATE))])
    .since("8.4.0")
    .summary("Sets several keys to strings, with a common expiry.")
    .complexity("O(K) for K keys.")
    .syntax(
        "numkeys:integer data{key:key value}... [condition(NX|XX)] \
         [expiration(EX=seconds:integer|PX=milliseconds:integer|EXAT=unix-time-seconds:unix-time|\
         PXAT=unix-time-milliseconds:unix-time|KEEPTTL)]",
    )
    .tips(&[CommandTip::ToShardsOfKeys, CommandTip::AllMustSucceed])];
