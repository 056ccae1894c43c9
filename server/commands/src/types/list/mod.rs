//! The list commands. Those that block are in `wait.rs`.

mod move_many;
mod wait;
mod type_commands;

use crate::common::prelude::*;
use crate::common::{bounded, count_to_pop, element, keys_to_pop, positive};
use keyspace::types::list::{InsertSide, ListEnd, ListValue, index_range};
use std::ops::{ControlFlow, Range};

fn push(cx: &mut Cx<'_>, args: &mut Args<'_>, end: ListEnd, creates: bool) -> HandlerResult {
    let key = args.key()?;
    let limits = &cx.settings.limits;
    let elements = args.rest();
    let mut list = if creates {
        cx.keys.get_or_create::<ListValue>(key)?
    } else {
        match cx.keys.typed_mut::<ListValue>(key)? {
            Some(list) => list,
            None => {
                cx.reply.integer(0);
                return Ok(());
            }
        }
    };
    list.push_all(end, elements.clone(), limits);
    cx.reply.integer(list.len() as i64);
    drop(list);
    cx.keys.changed_by(elements.len(), key, EventClasses::LIST, push_event(end));
    Ok(())
}

fn push_event(end: ListEnd) -> &'static str {
    if end == ListEnd::Head { "lpush" } else { "rpush" }
}

pub(super) fn pop_event(end: ListEnd) -> &'static str {
    if end == ListEnd::Head { "lpop" } else { "rpop" }
}

fn lpush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    push(cx, args, ListEnd::Head, true)
}

fn rpush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    push(cx, args, ListEnd::Tail, true)
}

fn lpushx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    push(cx, args, ListEnd::Head, false)
}

fn rpushx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    push(cx, args, ListEnd::Tail, false)
}

fn pop(cx: &mut Cx<'_>, args: &mut Args<'_>, end: ListEnd) -> HandlerResult {
    let key = args.key()?;
    if args.left() > 1 {
        return Err(ReplyError::arity(cx.name()));
    }
    let count = if args.is_empty() { None } else { Some(positive(args)?) };
    let limits = &cx.settings.limits;
    let Some(mut list) = cx.keys.typed_mut::<ListValue>(key)? else {
        match count {
            None => cx.reply.null(),
            Some(_) => cx.reply.null_array(),
        }
        return Ok(());
    };
    let popped = match count {
        None => {
            list.pop_with(end, limits, |popped| element(&mut cx.reply, popped));
            1
        }
        Some(0) => {
            cx.reply.array(0);
            0
        }
        Some(count) => pop_many(&mut list, end, count, limits, &mut cx.reply),
    };
    let is_empty = list.is_empty();
    drop(list);
    cx.keys.changed_by(popped, key, EventClasses::LIST, pop_event(end));
    if is_empty {
        cx.keys.remove_if_empty(key);
    }
    Ok(())
}

/// Pops up to `count` elements from one end and replies with them. Returns the number of elements popped.
pub(super) fn pop_many(
    list: &mut ListValue,
    end: ListEnd,
    count: usize,
    limits: &keyspace::types::EncodingLimits,
    reply: &mut protocol::ReplyWriter<'_>,
) -> usize {
    let len = list.len();
    let count = count.min(len);
    reply.array(count);
    list.visit(outermost(end, count, len), end, |popped| element(reply, popped));
    match end {
        ListEnd::Head => {
            list.trim(count as i64, -1, limits);
        }
        ListEnd::Tail => {
            // Popping every element is a special case: the last index to keep would be -1, which `trim` interprets as
            // the end of the list.
            if count == len {
                list.trim(len as i64, -1, limits);
            } else {
                list.trim(0, (len - count - 1) as i64, limits);
            }
        }
    }
    count
}

/// Returns the indices of up to `count` elements at one end of a list of length `len`.
fn outermost(end: ListEnd, count: usize, len: usize) -> Range<usize> {
    if end == ListEnd::Head { 0..count.min(len) } else { len.saturating_sub(count)..len }
}

fn lpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, ListEnd::Head)
}

fn rpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, ListEnd::Tail)
}

fn lmpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let keys = keys_to_pop(args)?;
    let end = end(args)?;
    let count = count_to_pop(args)?;
    let limits = &cx.settings.limits;
    for key in keys {
        let Some(mut list) = cx.keys.typed_mut::<ListValue>(key)? else { continue };
        cx.reply.array(2);
        cx.reply.bulk(key);
        let popped = pop_many(&mut list, end, count, limits, &mut cx.reply);
        drop(list);
        cx.keys.changed_by(popped, key, EventClasses::LIST, pop_event(end));
        cx.keys.remove_if_empty(key);
        let name: &[u8] = if end == ListEnd::Head { b"LPOP" } else { b"RPOP" };
        cx.keys.rewrite(&[name, key, popped.to_string().as_bytes()]);
        return Ok(());
    }
    cx.reply.null_array();
    Ok(())
}

pub(super) fn end(args: &mut Args<'_>) -> Result<ListEnd, ReplyError> {
    if args.flag("LEFT") {
        Ok(ListEnd::Head)
    } else if args.flag("RIGHT") {
        Ok(ListEnd::Tail)
    } else {
        Err(ReplyError::SYNTAX)
    }
}

pub(super) fn move_element(
    cx: &mut Cx<'_>,
    from: &[u8],
    to: &[u8],
    from_end: ListEnd,
    to_end: ListEnd,
) -> HandlerResult {
    let limits = &cx.settings.limits;
    let Some(len) = cx.keys.find_typed::<ListValue>(from)?.map(|list| list.len()) else {
        cx.reply.null();
        return Ok(());
    };
    cx.keys.find_typed::<ListValue>(to)?;
    // Record the write to the destination first, so that clients are notified in the same order as in Redis.
    cx.keys.note_write(cx.keys.db(), to);
    let Some(moved) = cx.keys.typed_mut::<ListValue>(from)?.and_then(|mut list| list.pop(from_end, limits))
    else {
        cx.reply.null();
        return Ok(());
    };
    cx.keys.get_or_create::<ListValue>(to)?.push(to_end, &moved, limits);
    cx.reply.bulk(&moved);
    cx.keys.event(EventClasses::LIST, push_event(to_end), to);
    cx.keys.changed(from, EventClasses::LIST, pop_event(from_end));
    if len == 1 {
        cx.keys.remove_if_empty(from);
    }
    Ok(())
}

fn lmove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (from, to) = (args.key()?, args.key()?);
    let (from_end, to_end) = (end(args)?, end(args)?);
    move_element(cx, from, to, from_end, to_end)
}

fn rpoplpush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    move_element(cx, args.key()?, args.key()?, ListEnd::Tail, ListEnd::Head)
}

fn llen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len = cx.keys.typed::<ListValue>(args.key()?)?.map_or(0, |list| list.len());
    cx.reply.integer(len as i64);
    Ok(())
}

fn lindex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(list) = keys.typed::<ListValue>(key)? else {
        reply.null();
        return Ok(());
    };
    if !list.get_with(args.i64()?, |found| element(reply, found)) {
        reply.null();
    }
    Ok(())
}

fn lset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut list = cx.keys.typed_mut::<ListValue>(key)?.ok_or(ReplyError::NO_SUCH_KEY)?;
    let (index, value) = (args.i64()?, args.bytes()?);
    if !list.set(index, value, &cx.settings.limits) {
        return Err(ReplyError::INDEX_OUT_OF_RANGE);
    }
    drop(list);
    cx.keys.changed(key, EventClasses::LIST, "lset");
    cx.reply.ok();
    Ok(())
}

fn lrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let start = args.i64()?;
    let stop = args.i64()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let Some(list) = keys.typed::<ListValue>(key)? else {
        reply.array(0);
        return Ok(());
    };
    let indices = index_range(start, stop, list.len());
    reply.array(indices.len());
    list.visit(indices, ListEnd::Head, |found| element(reply, found));
    Ok(())
}

fn ltrim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let start = args.i64()?;
    let stop = args.i64()?;
    let list = cx.keys.typed_mut::<ListValue>(key)?;
    if let Some(removed) = list.map(|mut list| list.trim(start, stop, &cx.settings.limits)) {
        // As in Redis, the key counts as modified for WATCH and client-side caching even if LTRIM removed nothing.
        if removed == 0 {
            cx.keys.record_changes();
        }
        cx.keys.count_changes(removed as u64);
        cx.keys.event(EventClasses::LIST, "ltrim", key);
        cx.keys.remove_if_empty(key);
    }
    cx.reply.ok();
    Ok(())
}

fn lrem(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let count = args.i64()?;
    let value = args.bytes()?;
    let list = cx.keys.typed_mut::<ListValue>(key)?;
    let removed = list.map_or(0, |mut list| list.remove(count, value, &cx.settings.limits));
    cx.keys.changed_by(removed, key, EventClasses::LIST, "lrem");
    if removed > 0 {
        cx.keys.remove_if_empty(key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

fn linsert(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let place = if args.flag("AFTER") {
        InsertSide::After
    } else if args.flag("BEFORE") {
        InsertSide::Before
    } else {
        return Err(ReplyError::SYNTAX);
    };
    let (pivot, value) = (args.bytes()?, args.bytes()?);
    let Some(mut list) = cx.keys.typed_mut::<ListValue>(key)? else {
        cx.reply.integer(0);
        return Ok(());
    };
    let is_inserted = list.insert(pivot, place, value, &cx.settings.limits);
    cx.reply.integer(if is_inserted { list.len() as i64 } else { -1 });
    drop(list);
    cx.keys.changed_by(usize::from(is_inserted), key, EventClasses::LIST, "linsert");
    Ok(())
}

/// The options of LPOS.
struct LposOptions {
    /// RANK: the first match to return, counted from the end of the list if negative.
    rank: i64,
    /// COUNT: the maximum number of matches, 0 for all. `None` returns a single match, not an array.
    count: Option<usize>,
    /// MAXLEN: the maximum number of elements to compare, 0 for all.
    max_compared: usize,
}

impl LposOptions {
    fn parse(args: &mut Args<'_>) -> Result<LposOptions, ReplyError> {
        let mut options = LposOptions { rank: 1, count: None, max_compared: 0 };
        let not_negative =
            |args: &mut Args<'_>, error| crate::common::at_least(args, 0, error).map(|n| n as usize);
        while !args.is_empty() {
            if args.left() < 2 {
                return Err(ReplyError::SYNTAX);
            }
            if args.flag("RANK") {
                options.rank = bounded(args, -i64::MAX, i64::MAX)?;
                if options.rank == 0 {
                    return Err(ReplyError::fixed(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or \
                         use negative to start from the end of the list",
                    ));
                }
            } else if args.flag("COUNT") {
                options.count = Some(not_negative(args, "ERR COUNT can't be negative")?);
            } else if args.flag("MAXLEN") {
                options.max_compared = not_negative(args, "ERR MAXLEN can't be negative")?;
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        Ok(options)
    }

    /// Returns the indices of the matches, in the order in which they were found.
    fn run(&self, list: &ListValue, value: &[u8]) -> Vec<usize> {
        let all = |n: usize| if n == 0 { usize::MAX } else { n };
        let from = if self.rank > 0 { ListEnd::Head } else { ListEnd::Tail };
        let len = list.len();
        let mut compared = 0;
        let mut matches = 0;
        let mut found = Vec::new();
        list.visit_while(outermost(from, all(self.max_compared), len), from, |element| {
            compared += 1;
            if !element.is(value) {
                return ControlFlow::Continue(());
            }
            matches += 1;
            if matches >= self.rank.unsigned_abs() {
                found.push(if from == ListEnd::Head { compared - 1 } else { len - compared });
            }
            if found.len() < all(self.count.unwrap_or(1)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        found
    }
}

fn lpos(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, value) = (args.key()?, args.bytes()?);
    let options = LposOptions::parse(args)?;
    let found = cx.keys.typed::<ListValue>(key)?.map(|list| options.run(&list, value)).unwrap_or_default();
    match (options.count, found.first()) {
        (None, Some(&index)) => cx.reply.integer(index as i64),
        (None, None) => cx.reply.null(),
        (Some(_), _) => {
            cx.reply.array(found.len());
            found.iter().for_each(|&index| cx.reply.integer(index as i64));
        }
    }
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::list("lpush", -3, flags!(WRITE | DENYOOM | FAST), lpush)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("1.0.0")
        .summary("Inserts elements at the head of a list.")
        .complexity("O(M) for M new elements.")
        .syntax("key:key element..."),
    row::list("rpush", -3, flags!(WRITE | DENYOOM | FAST), rpush)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("1.0.0")
        .summary("Inserts elements at the tail of a list.")
        .complexity("O(M) for M new elements.")
        .syntax("key:key element..."),
    row::list("lpushx", -3, flags!(WRITE | DENYOOM | FAST), lpushx)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("2.2.0")
        .summary("Inserts elements at the head of a list, if it exists.")
        .complexity("O(M) for M new elements.")
        .syntax("key:key element..."),
    row::list("rpushx", -3, flags!(WRITE | DENYOOM | FAST), rpushx)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("2.2.0")
        .summary("Inserts elements at the tail of a list, if it exists.")
        .complexity("O(M) for M new elements.")
        .syntax("key:key element..."),
    row::list("lpop", -2, flags!(WRITE | FAST), lpop)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("1.0.0")
        .summary("Removes and returns elements from the head of a list.")
        .complexity("O(M) for M popped elements.")
        .syntax("key:key [count:integer@6.2.0]"),
    row::list("rpop", -2, flags!(WRITE | FAST), rpop)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("1.0.0")
        .summary("Removes and returns elements from the tail of a list.")
        .complexity("O(M) for M popped elements.")
        .syntax("key:key [count:integer@6.2.0]"),
    row::list("llen", 2, flags!(READONLY | FAST), llen)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("1.0.0")
        .summary("Returns the length of a list.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::list("lindex", 3, flags!(READONLY), lindex)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the list element at an index.")
        .complexity("O(D) at distance D from the nearer end. The search skips whole nodes.")
        .syntax("key:key index:integer"),
    row::list("lset", 4, flags!(WRITE | DENYOOM), lset)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("1.0.0")
        .summary("Sets the list element at an index.")
        .complexity("O(D) at distance D from the nearer end. The search skips whole nodes.")
        .syntax("key:key index:integer element"),
    row::list("lrange", 4, flags!(READONLY), lrange)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns a range of list elements.")
        .complexity(
            "O(D+M) for M returned elements at distance D from the nearer end. The search skips whole nodes.",
        )
        .syntax("key:key start:integer stop:integer"),
    row::list("ltrim", 4, flags!(WRITE), ltrim)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.0.0")
        .summary("Trims a list to a range.")
        .complexity("O(M) for M removed elements. Whole nodes are dropped without reading them.")
        .syntax("key:key start:integer stop:integer"),
    row::list("lrem", 4, flags!(WRITE), lrem)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.0.0")
        .summary("Removes the list elements that equal a value.")
        .complexity("O(N) for N compared elements. It stops after count matches.")
        .syntax("key:key count:integer element"),
    row::list("linsert", 5, flags!(WRITE | DENYOOM), linsert)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("2.2.0")
        .summary("Inserts an element before or after the first match of a pivot.")
        .complexity("O(N) for N elements between the head and the pivot.")
        .syntax("key:key where(BEFORE|AFTER) pivot element"),
    row::list("lpos", -3, flags!(READONLY), lpos)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.0.6")
        .summary("Returns the indexes of matching list elements.")
        .complexity("O(N) for N compared elements. It stops at MAXLEN, or when it has enough matches.")
        .syntax("key:key element [RANK=rank:integer] [COUNT=num-matches:integer] [MAXLEN=len:integer]"),
    row::list("lmove", 5, flags!(WRITE | DENYOOM), lmove)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(RW | INSERT)),
        ])
        .since("6.2.0")
        .summary("Moves an element from one list to another, and returns it.")
        .complexity("O(1)")
        .syntax("source:key destination:key#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT)"),
    row::list("rpoplpush", 3, flags!(WRITE | DENYOOM), rpoplpush)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(RW | INSERT)),
        ])
        .since("1.2.0")
        .deprecated("6.2.0", "`LMOVE` with `RIGHT LEFT`")
        .summary("Moves the tail of a list to the head of another, and returns it.")
        .complexity("O(1)")
        .syntax("source:key destination:key#1"),
    row::list("lmpop", -4, flags!(WRITE), lmpop)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RW | ACCESS | DELETE))])
        .since("7.0.0")
        .summary("Pops elements from the first non-empty list.")
        .complexity("O(K+M) for K keys and M popped elements.")
        .syntax("numkeys:integer key:key... where(LEFT|RIGHT) [COUNT=count:integer]"),
];
