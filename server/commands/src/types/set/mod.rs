//! The set commands. Those that combine several sets are in `algebra.rs`.

mod algebra;
mod expire;
mod type_commands;

use crate::common::prelude::*;
use crate::common::{
    ScanElementKind, ScanOptions, delete, element, positive, random_count, random_rounds, reply_empty_scan,
    reply_scan, scan_cursor,
};
use crate::types::field_expiry;
use keyspace::types::ExpiringFields;
use keyspace::types::set::SetValue;
use protocol::Argv;

/// Propagates `command` (SADD or SREM) in place of the running command, splitting `members` into batches.
fn log_members(cx: &mut Cx<'_>, command: &[u8], key: &[u8], members: &[Vec<u8>]) {
    const MEMBERS_PER_COMMAND: usize = 1024;
    for part in members.chunks(MEMBERS_PER_COMMAND) {
        let mut words = vec![command, key];
        words.extend(part.iter().map(Vec::as_slice));
        cx.keys.rewrite(&words);
    }
}

fn sadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let limits = &cx.settings.limits;
    let mut set = cx.keys.get_or_create_timed::<SetValue>(key, args.clone().rest())?;
    let mut members = args.rest();
    let added = match members.len() {
        1 => usize::from(members.next().is_some_and(|member| set.insert(member, limits))),
        _ => set.insert_all(&members.collect::<Vec<_>>(), limits),
    };
    drop(set);
    cx.keys.changed_by(added, key, EventClasses::SET, "sadd");
    cx.reply.integer(added as i64);
    Ok(())
}

fn srem(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let removed = remove(cx, args.key()?, args.argv().tail(2))?;
    cx.reply.integer(removed as i64);
    Ok(())
}

/// Removes members, and deletes the set if it becomes empty. Returns how many were removed.
fn remove(cx: &mut Cx<'_>, key: &[u8], members: Argv<'_>) -> Result<usize, ReplyError> {
    let removed = match cx.keys.timed_mut::<SetValue>(key, members.iter())? {
        Some(mut set) => members.iter().filter(|member| set.remove(member)).count(),
        None => 0,
    };
    cx.keys.changed_by(removed, key, EventClasses::SET, "srem");
    if removed > 0 {
        cx.keys.remove_if_empty(key);
    }
    Ok(removed)
}

/// SMOVE. The member keeps its expiry, or its lack of one, even if the destination already contains it.
fn smove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let from = args.key()?;
    let to = args.key()?;
    let member = args.bytes()?;
    cx.keys.expire_fields(from, [member]);
    let Some(found) = cx.keys.find_typed::<SetValue>(from)?.map(|set| set.expiry_of(member)) else {
        cx.reply.integer(0);
        return Ok(());
    };
    cx.keys.find_typed::<SetValue>(to)?;
    cx.reply.integer(i64::from(found.is_some()));
    let Some(at_ms) = found.filter(|_| from != to) else { return Ok(()) };
    let members = args.argv().tail(3);
    remove(cx, from, members)?;
    // Balas 0.7.0 kept the destination's expiry, and its logs must keep their results.
    let replaces_expiry = replication::follows_redis(cx.session, args.argv());
    let mut set = cx.keys.get_or_create_timed::<SetValue>(to, [member])?;
    let is_new = set.insert(member, &cx.settings.limits);
    let old_ms = set.stored().expires_at(member);
    let sets_expiry = (is_new || replaces_expiry) && at_ms.or(old_ms).is_some();
    if sets_expiry {
        set.set_expiry(member, at_ms, &cx.settings.limits);
    }
    drop(set);
    if is_new {
        cx.keys.changed(to, EventClasses::SET, "sadd");
    }
    if !sets_expiry {
        cx.keys.unchanged();
        return Ok(());
    }
    cx.keys.note_field_expiry(to);
    cx.keys.changed(to, EventClasses::SET, if at_ms.is_some() { "sexpire" } else { "spersist" });
    if !is_new {
        // These commands have the same effect in every version.
        cx.keys.rewrite(&[b"SREM", from, member]);
        match at_ms {
            Some(at_ms) => field_expiry::log_times::<SetValue>(cx, to, at_ms, 1, |_| member),
            None => field_expiry::log_persist::<SetValue>(cx, to, members),
        }
    }
    Ok(())
}

fn sismember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, member) = (args.key()?, args.bytes()?);
    let without_key = if args.flag("XX") { -1 } else { 0 };
    let found = cx.keys.set(key)?.map(|set| set.members().contains(member));
    cx.reply.integer(found.map_or(without_key, i64::from));
    Ok(())
}

fn smismember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let set = keys.set(key)?;
    reply.array(args.left());
    for member in args.rest() {
        reply.integer(i64::from(set.as_ref().is_some_and(|set| set.members().contains(member))));
    }
    Ok(())
}

fn scard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len = cx.keys.set(args.key()?)?.map_or(0, |set| set.members().len());
    cx.reply.integer(len as i64);
    Ok(())
}

fn smembers(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let set = keys.set(args.key()?)?;
    reply.set(set.as_ref().map_or(0, |set| set.members().len()));
    set.iter().flat_map(|set| set.members().iter()).for_each(|member| element(reply, member));
    Ok(())
}

fn sscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = scan_cursor(args)?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(set) = keys.set(key)? else {
        reply_empty_scan(reply);
        return Ok(());
    };
    let options = ScanOptions::parse(args, ScanElementKind::Members, cx.settings.identity)?;
    reply_scan(reply, &options, cursor, |cursor, found| {
        set.members().scan(cursor, |member| {
            found.offer(member);
        })
    });
    Ok(())
}

fn spop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    if args.left() > 1 {
        return Err(ReplyError::SYNTAX);
    }
    if !args.is_empty() {
        let count = positive(args)?;
        return spop_many(cx, key, count);
    }
    let mut rng = cx.keys.rng().fork();
    let now_ms = cx.keys.hides_before_ms();
    let Some(popped) = cx.keys.timed_mut::<SetValue>(key, [])?.and_then(|mut set| set.pop(now_ms, &mut rng))
    else {
        cx.reply.null();
        return Ok(());
    };
    cx.keys.changed(key, EventClasses::SET, "spop");
    cx.keys.remove_if_empty(key);
    cx.keys.rewrite(&[b"SREM", key, &popped]);
    cx.reply.bulk(&popped);
    Ok(())
}

fn spop_many(cx: &mut Cx<'_>, key: &[u8], count: usize) -> HandlerResult {
    let mut rng = cx.keys.rng().fork();
    let db = cx.keys.db();
    let now_ms = cx.keys.hides_before_ms();
    let Some(mut set) = cx.keys.timed_mut::<SetValue>(key, [])?.filter(|_| count > 0) else {
        cx.keys.unchanged();
        cx.reply.set(0);
        return Ok(());
    };
    let len = set.live(now_ms).len();
    if count >= len {
        cx.reply.set(len);
        set.live(now_ms).iter().for_each(|member| element(&mut cx.reply, member));
        drop(set);
        cx.keys.count_changes(len as u64 - 1);
        cx.keys.event(EventClasses::SET, "spop", key);
        delete(cx, key);
        let word = store::lazyfree::deletion(cx.settings.lazyfree_server_del);
        cx.keys.effects().rewrite(db, &[word, key]);
        return Ok(());
    }
    let popped = set.pop_many(count, now_ms, &mut rng, &cx.settings.limits);
    drop(set);
    cx.keys.changed_by(popped.len(), key, EventClasses::SET, "spop");
    log_members(cx, b"SREM", key, &popped);
    cx.reply.set(popped.len());
    popped.iter().for_each(|member| cx.reply.bulk(member));
    Ok(())
}

fn srandmember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    if args.left() > 1 {
        return Err(ReplyError::SYNTAX);
    }
    let count = if args.is_empty() { None } else { Some(random_count(args)?) };
    let mut rng = cx.keys.rng().fork();
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let set = keys.set(key)?;
    let Some(count) = count else {
        match set.as_ref().and_then(|set| set.members().random(&mut rng)) {
            Some(member) => element(reply, member),
            None => reply.null(),
        }
        return Ok(());
    };
    let Some(set) = set else {
        reply.array(0);
        return Ok(());
    };
    let Ok(distinct) = usize::try_from(count) else {
        let repeats = count.unsigned_abs() as usize;
        reply.array(repeats);
        random_rounds(reply, repeats, |reply, round| {
            set.members()
                .random_with_repeats(round, &mut rng)
                .into_iter()
                .for_each(|member| element(reply, member));
        });
        return Ok(());
    };
    let drawn = set.members().random_distinct(distinct, &mut rng);
    reply.array(drawn.len());
    drawn.into_iter().for_each(|member| element(reply, member));
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::set("sadd", -3, flags!(WRITE | DENYOOM | FAST), sadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("1.0.0")
        .summary("Adds members to a set.")
        .complexity("O(M) for M members.")
        .syntax("key:key member..."),
    row::set("srem", -3, flags!(WRITE | FAST), srem)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.0.0")
        .summary("Removes members from a set.")
        .complexity("O(M) for M members.")
        .syntax("key:key member..."),
    row::set("sismember", 3, flags!(READONLY | FAST), sismember)
        .extra_option("XX")
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("1.0.0")
        .summary("Checks whether a value is a member of a set.")
        .complexity("O(1)")
        .syntax("key:key member [XX]"),
    row::set("smismember", -3, flags!(READONLY | FAST), smismember)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Checks which values are members of a set.")
        .complexity("O(M) for M values.")
        .syntax("key:key member..."),
    row::set("scard", 2, flags!(READONLY | FAST), scard)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("1.0.0")
        .summary("Returns the size of a set.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::set("smembers", 2, flags!(READONLY), smembers)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns all members of a set.")
        .complexity("O(N) for N members.")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::set("spop", -2, flags!(WRITE | FAST), spop)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("1.0.0")
        .summary("Removes and returns random members of a set.")
        .complexity("O(M) for M popped members.")
        .syntax("key:key [count:integer@3.2.0]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::set("srandmember", -2, flags!(READONLY), srandmember)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns random members of a set.")
        .complexity("O(M) for M returned members.")
        .syntax("key:key [count:integer@2.6.0]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::set("smove", 4, flags!(WRITE | FAST), smove)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(RW | INSERT)),
        ])
        .since("1.0.0")
        .summary("Moves a member to another set.")
        .complexity("O(1)")
        .syntax("source:key destination:key#1 member"),
    row::set("sscan", -3, flags!(READONLY), sscan)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.0")
        .summary("Iterates over the members of a set.")
        .complexity("O(COUNT) per call. A small collection is returned in one call.")
        .syntax("key:key cursor:integer [MATCH=pattern:pattern] [COUNT=count:integer]")
        .tips(&[CommandTip::NondeterministicOutput]),
];
