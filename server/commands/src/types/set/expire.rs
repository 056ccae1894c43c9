//! SADDEX, SEXPIRE and the other commands that set, return or remove the expiry of members.

use crate::common::counted_members;
use crate::common::expiry::ExpiryUnit::{self, Ex, ExAt, Px, PxAt};
use crate::common::expiry::{ExpiryConditions, ExpiryUpdate};
use crate::common::prelude::*;
use crate::types::field_expiry::{self, CommandAndEventNames, ExpireArgs, FieldExpiryNames};
use crate::types::hash::syntax::{at_ms, only_one_of};
use keyspace::types::ExpiringFields;
use keyspace::types::set::SetValue;
use persistence::DialectFeature;
use persistence::rdb::types::set::MEMBER_EXPIRY;
use protocol::Argv;

const MEMBERS_MISSING: ReplyError =
    ReplyError::fixed("ERR Mandatory argument MEMBERS is missing or not at the right position");

impl FieldExpiryNames for SetValue {
    const FEATURE: &'static DialectFeature = &MEMBER_EXPIRY;
    const KEYWORD: &'static [u8] = b"MEMBERS";
    const EXPIRE: CommandAndEventNames = CommandAndEventNames { command: b"SPEXPIREAT", event: "sexpire" };
    const PERSIST: CommandAndEventNames = CommandAndEventNames { command: b"SPERSIST", event: "spersist" };
    const REMOVE: CommandAndEventNames = CommandAndEventNames { command: b"SREM", event: "srem" };
}

/// Parses the remaining arguments, and returns the list in `MEMBERS nummembers member …`. For arguments outside that
/// clause, calls `option`, which consumes the options that it recognizes.
fn members<'a>(
    args: &mut Args<'a>,
    mut option: impl FnMut(&mut Args<'a>) -> HandlerResult,
) -> Result<Argv<'a>, ReplyError> {
    let mut members = None;
    while let Some(word) = args.peek() {
        let left = args.left();
        if members.is_none() && args.flag("MEMBERS") {
            members = Some(counted_members(args)?);
        } else {
            option(args)?;
        }
        if args.left() == left {
            return Err(ReplyError::new([b"ERR unknown argument: ", word].concat()));
        }
    }
    members.ok_or(MEMBERS_MISSING)
}

fn expire(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    let key = args.key()?;
    let mut conditions = ExpiryConditions::default();
    let parsed = at_ms(cx, unit, args.bytes()?)
        .and_then(|at_ms| Ok((at_ms, members(args, |args| conditions.read_single(args))?)));
    // Redis checks the key's type first.
    let (at_ms, fields) =
        parsed.map_err(|error| cx.keys.find_typed::<SetValue>(key).err().unwrap_or(error))?;
    field_expiry::expire::<SetValue>(cx, key, ExpireArgs { at_ms, conditions, fields })
}

fn reply_expiry(cx: &mut Cx<'_>, args: &mut Args<'_>, unit: ExpiryUnit) -> HandlerResult {
    field_expiry::reply_expiry::<SetValue>(cx, args.key()?, members(args, |_| Ok(()))?, unit)
}

fn spersist(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    field_expiry::persist::<SetValue>(cx, args.key()?, members(args, |_| Ok(()))?)
}

/// The arguments of SADDEX, after the key.
struct SaddexArgs<'a> {
    /// True for MXX, false for MNX.
    must_exist: Option<bool>,
    expiry: ExpiryUpdate,
    members: Argv<'a>,
}

impl<'a> SaddexArgs<'a> {
    fn parse(cx: &Cx<'_>, args: &mut Args<'a>) -> Result<Self, ReplyError> {
        let mut must_exist = None;
        let mut expiry = None;
        let members = members(args, |args| {
            if let Some(word) = ["MNX", "MXX"].into_iter().find(|word| args.flag(word)) {
                return must_exist.replace(word == "MXX").map_or(Ok(()), |_| Err(only_one_of("MXX or MNX")));
            }
            let given = match args.peek().and_then(ExpiryUnit::of) {
                Some(unit) => {
                    ExpiryUpdate::At(at_ms(cx, unit, args.take(2).ok_or(ReplyError::SYNTAX)?.get(1))?)
                }
                None if args.flag("KEEPTTL") => ExpiryUpdate::Keep,
                None => return Ok(()),
            };
            expiry.replace(given).map_or(Ok(()), |_| Err(only_one_of("EX, PX, EXAT, PXAT or KEEPTTL")))
        })?;
        Ok(SaddexArgs { must_exist, expiry: expiry.unwrap_or(ExpiryUpdate::Remove), members })
    }
}

fn saddex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let SaddexArgs { must_exist, expiry, members } = SaddexArgs::parse(cx, args)?;
    field_expiry::admit::<SetValue>(cx, key, expiry)?;
    cx.keys.expire_fields(key, members.iter());
    let set = cx.keys.find_typed::<SetValue>(key)?;
    let exists = |member| set.as_ref().is_some_and(|set| set.contains(member));
    let is_allowed = must_exist.is_none_or(|must| members.iter().all(|member| exists(member) == must));
    drop(set);
    let changes = match expiry {
        _ if !is_allowed => 0,
        ExpiryUpdate::At(at_ms) if field_expiry::is_past(cx, at_ms) => remove(cx, key, members)?,
        _ => add(cx, key, members, expiry)?,
    };
    cx.reply.integer(i64::from(changes > 0));
    Ok(())
}

/// Removes members because their expiry is in the past. Returns how many existed.
fn remove(cx: &mut Cx<'_>, key: &[u8], members: Argv<'_>) -> Result<usize, ReplyError> {
    let mut removed = cx.keys.no_changed_fields();
    if let Some(mut set) = cx.keys.timed_mut::<SetValue>(key, members.iter())? {
        members.iter().filter(|member| set.remove(member)).for_each(|member| removed.add(member));
    }
    if removed.count() == 0 {
        cx.keys.unchanged();
        return Ok(0);
    }
    field_expiry::publish::<SetValue>(cx, removed.count(), key, "srem", removed.names());
    cx.keys.remove_if_empty(key);
    cx.keys.rewrite_with(&[b"SREM", key], members);
    Ok(removed.count())
}

/// Adds members, and propagates the change as SADD followed by any expiry update. Returns the number of members that
/// were added or had their expiry set or removed.
fn add(cx: &mut Cx<'_>, key: &[u8], members: Argv<'_>, expiry: ExpiryUpdate) -> Result<usize, ReplyError> {
    let limits = &cx.settings.limits;
    let mut changed = cx.keys.no_changed_fields();
    let mut has_persisted = false;
    let mut set = cx.keys.get_or_create_timed::<SetValue>(key, members.iter())?;
    for member in members.iter() {
        let is_new = set.insert(member, limits);
        match expiry {
            ExpiryUpdate::At(at_ms) if set.stored().expires_at(member) == Some(at_ms) => continue,
            ExpiryUpdate::At(at_ms) => _ = set.set_expiry(member, Some(at_ms), limits),
            ExpiryUpdate::Remove if set.stored().expires_at(member).is_some() => {
                set.set_expiry(member, None, limits);
                has_persisted = true;
            }
            _ if is_new => {}
            _ => continue,
        }
        changed.add(member);
    }
    drop(set);
    if changed.count() == 0 {
        cx.keys.unchanged();
        return Ok(0);
    }
    field_expiry::publish::<SetValue>(cx, changed.count(), key, "sadd", changed.names());
    cx.keys.rewrite_with(&[b"SADD", key], members);
    if let ExpiryUpdate::At(at_ms) = expiry {
        cx.keys.note_field_expiry(key);
        cx.keys.subkey_event(EventClasses::SET, "sexpire", key, changed.names());
        field_expiry::log_times::<SetValue>(cx, key, at_ms, members.len(), |at| members.get(at));
    } else if has_persisted {
        field_expiry::log_persist::<SetValue>(cx, key, members);
    }
    Ok(changed.count())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::set("saddex", -5, flags!(WRITE | DENYOOM | FAST), saddex)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Adds members to a set, and sets their expiry.")
        .complexity(
            "O(M log E) for M members and E expiring members. The first expiry converts the whole set.",
        )
        .syntax(
            "key:key [condition(MNX|MXX)] [expiration(EX=seconds:integer|PX=milliseconds:integer|\
             EXAT=unix-time-seconds:unix-time|PXAT=unix-time-milliseconds:unix-time|KEEPTTL)] \
             MEMBERS=members{nummembers:integer member...}",
        ),
    row::set("sexpire", -6, flags!(WRITE | FAST), |cx, args| expire(cx, args, Ex))
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Sets the time to live of set members in seconds.")
        .complexity(
            "O(M log E) for M members and E expiring members. The first expiry converts the whole set.",
        )
        .syntax(
            "key:key seconds:integer [condition(NX|XX|GT|LT)] \
             MEMBERS=members{nummembers:integer member...}",
        ),
    row::set("spexpire", -6, flags!(WRITE | FAST), |cx, args| expire(cx, args, Px))
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Sets the time to live of set members in milliseconds.")
        .complexity(
            "O(M log E) for M members and E expiring members. The first expiry converts the whole set.",
        )
        .syntax(
            "key:key milliseconds:integer [condition(NX|XX|GT|LT)] \
             MEMBERS=members{nummembers:integer member...}",
        ),
    row::set("sexpireat", -6, flags!(WRITE | FAST), |cx, args| expire(cx, args, ExAt))
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Sets the Unix time in seconds at which set members expire.")
        .complexity(
            "O(M log E) for M members and E expiring members. The first expiry converts the whole set.",
        )
        .syntax(
            "key:key unix-time-seconds:unix-time [condition(NX|XX|GT|LT)] \
             MEMBERS=members{nummembers:integer member...}",
        ),
    row::set("spexpireat", -6, flags!(WRITE | FAST), |cx, args| expire(cx, args, PxAt))
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Sets the Unix time in milliseconds at which set members expire.")
        .complexity(
            "O(M log E) for M members and E expiring members. The first expiry converts the whole set.",
        )
        .syntax(
            "key:key unix-time-milliseconds:unix-time [condition(NX|XX|GT|LT)] \
             MEMBERS=members{nummembers:integer member...}",
        ),
    row::set("sttl", -5, flags!(READONLY | FAST), |cx, args| reply_expiry(cx, args, Ex))
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.12.0")
        .summary("Returns the time to live of set members in seconds.")
        .complexity("O(M) for M members.")
        .syntax("key:key MEMBERS=members{nummembers:integer member...}")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::set("spttl", -5, flags!(READONLY | FAST), |cx, args| reply_expiry(cx, args, Px))
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.12.0")
        .summary("Returns the time to live of set members in milliseconds.")
        .complexity("O(M) for M members.")
        .syntax("key:key MEMBERS=members{nummembers:integer member...}")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::set("sexpiretime", -5, flags!(READONLY | FAST), |cx, args| reply_expiry(cx, args, ExAt))
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.12.0")
        .summary("Returns the Unix time in seconds at which set members expire.")
        .complexity("O(M) for M members.")
        .syntax("key:key MEMBERS=members{nummembers:integer member...}"),
    row::set("spexpiretime", -5, flags!(READONLY | FAST), |cx, args| reply_expiry(cx, args, PxAt))
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.12.0")
        .summary("Returns the Unix time in milliseconds at which set members expire.")
        .complexity("O(M) for M members.")
        .syntax("key:key MEMBERS=members{nummembers:integer member...}"),
    row::set("spersist", -5, flags!(WRITE | FAST), spersist)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("8.12.0")
        .summary("Removes the expiry of set members.")
        .complexity("O(M log E) for M members, in a set with E expiring members.")
        .syntax("key:key MEMBERS=members{nummembers:integer member...}"),
];
