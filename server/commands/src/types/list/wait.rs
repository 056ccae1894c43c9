//! Blocking list commands. They are propagated to the AOF and replicas as their non-blocking equivalents, such as LPOP
//! for BLPOP.

use super::{end, move_element, pop_event, pop_many};
use crate::common::prelude::*;
use crate::common::{count_to_pop, deadline_ms, keys_to_pop};
use keyspace::types::list::{ListEnd, ListValue};
use session::BlockedOn;

/// Returns the first key that holds a non-empty list, skipping keys for which other blocked clients must be served
/// first.
fn first_ready<'k>(cx: &mut Cx<'_>, keys: &[&'k [u8]]) -> Result<Option<&'k [u8]>, ReplyError> {
    for &key in keys {
        if cx.keys.find_typed::<ListValue>(key)?.is_some()
            && !crate::exec::wait::must_queue(cx, BlockedOn::List, key)
        {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// Blocks the client until one of the keys has an element. If blocking is not allowed, replies immediately as if the
/// timeout had expired.
fn wait_for_any(cx: &mut Cx<'_>, keys: &[&[u8]], deadline_ms: Option<i64>) {
    if !cx.may_wait() {
        return cx.reply.null_array();
    }
    let argv = cx.argv.into();
    crate::exec::wait::wait(cx, BlockedOn::List, keys, deadline_ms, argv);
}

pub(super) fn name(end: ListEnd) -> &'static [u8] {
    if end == ListEnd::Head { b"LPOP" } else { b"RPOP" }
}

fn pop(cx: &mut Cx<'_>, args: &mut Args<'_>, end: ListEnd) -> HandlerResult {
    let mut keys: Vec<&[u8]> = args.rest().collect();
    let timeout = keys.pop().ok_or(ReplyError::SYNTAX)?;
    let deadline_ms = deadline_ms(timeout, cx.now_ms)?;
    let Some(key) = first_ready(cx, &keys)? else {
        wait_for_any(cx, &keys, deadline_ms);
        return Ok(());
    };
    let limits = &cx.settings.limits;
    let popped = cx.keys.typed_mut::<ListValue>(key)?.and_then(|mut list| list.pop(end, limits));
    cx.reply.array(2);
    cx.reply.bulk(key);
    cx.reply.bulk_or_null(popped.as_deref());
    cx.keys.changed(key, EventClasses::LIST, pop_event(end));
    cx.keys.remove_if_empty(key);
    cx.keys.rewrite(&[name(end), key]);
    Ok(())
}

fn blpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, ListEnd::Head)
}

fn brpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    pop(cx, args, ListEnd::Tail)
}

fn blmpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let timeout = args.bytes()?;
    let keys = keys_to_pop(args)?;
    let end = end(args)?;
    let count = count_to_pop(args)?;
    let deadline_ms = deadline_ms(timeout, cx.now_ms)?;
    let Some(key) = first_ready(cx, &keys)? else {
        wait_for_any(cx, &keys, deadline_ms);
        return Ok(());
    };
    let limits = &cx.settings.limits;
    let Some(mut list) = cx.keys.typed_mut::<ListValue>(key)? else { return Ok(()) };
    cx.reply.array(2);
    cx.reply.bulk(key);
    let popped = pop_many(&mut list, end, count, limits, &mut cx.reply);
    drop(list);
    cx.keys.changed_by(popped, key, EventClasses::LIST, pop_event(end));
    cx.keys.remove_if_empty(key);
    cx.keys.rewrite(&[name(end), key, popped.to_string().as_bytes()]);
    Ok(())
}

/// Moves an element, or blocks the client until there is one. Returns whether an element was moved.
fn move_or_wait(
    cx: &mut Cx<'_>,
    from: &[u8],
    to: &[u8],
    ends: (ListEnd, ListEnd),
    deadline_ms: Option<i64>,
) -> Result<bool, ReplyError> {
    if first_ready(cx, &[from])?.is_some() {
        move_element(cx, from, to, ends.0, ends.1)?;
        return Ok(true);
    }
    if cx.may_wait() {
        let argv = cx.argv.into();
        crate::exec::wait::wait(cx, BlockedOn::List, &[from], deadline_ms, argv);
    } else {
        cx.reply.null();
    }
    Ok(false)
}

fn blmove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (from, to) = (args.key()?, args.key()?);
    let from_word = args.peek().unwrap_or_default();
    let from_end = end(args)?;
    let to_word = args.peek().unwrap_or_default();
    let to_end = end(args)?;
    let deadline_ms = deadline_ms(args.bytes()?, cx.now_ms)?;
    if move_or_wait(cx, from, to, (from_end, to_end), deadline_ms)? {
        cx.keys.rewrite(&[b"LMOVE", from, to, from_word, to_word]);
    }
    Ok(())
}

fn brpoplpush(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (from, to) = (args.key()?, args.key()?);
    let deadline_ms = deadline_ms(args.bytes()?, cx.now_ms)?;
    if move_or_wait(cx, from, to, (ListEnd::Tail, ListEnd::Head), deadline_ms)? {
        cx.keys.rewrite(&[b"RPOPLPUSH", from, to]);
    }
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::list("blpop", -3, flags!(WRITE | BLOCKING), blpop)
        .keys(&[KeySpec::index(1).range(-2, 1, 0).flags(key!(RW | ACCESS | DELETE))])
        .since("2.0.0")
        .summary("Pops the head of the first non-empty list. Blocks while all lists are empty.")
        .complexity("O(K) for K keys.")
        .syntax("key:key... timeout:double"),
    row::list("brpop", -3, flags!(WRITE | BLOCKING), brpop)
        .keys(&[KeySpec::index(1).range(-2, 1, 0).flags(key!(RW | ACCESS | DELETE))])
        .since("2.0.0")
        .summary("Pops the tail of the first non-empty list. Blocks while all lists are empty.")
        .complexity("O(K) for K keys.")
        .syntax("key:key... timeout:double"),
    row::list("blmove", 6, flags!(WRITE | DENYOOM | BLOCKING), blmove)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(RW | INSERT)),
        ])
        .since("6.2.0")
        .summary("Moves an element from one list to another. Blocks while the source is empty.")
        .complexity("O(1)")
        .syntax("source:key destination:key#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) timeout:double"),
    row::list("blmpop", -5, flags!(WRITE | BLOCKING), blmpop)
        .keys(&[KeySpec::index(2).keynum(0, 1, 1).flags(key!(RW | ACCESS | DELETE))])
        .since("7.0.0")
        .summary("Pops elements from the first non-empty list. Blocks while all lists are empty.")
        .complexity("O(K+M) for K keys and M popped elements.")
        .syntax("timeout:double numkeys:integer key:key... where(LEFT|RIGHT) [COUNT=count:integer]"),
    row::list("brpoplpush", 4, flags!(WRITE | DENYOOM | BLOCKING), brpoplpush)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(RW | INSERT)),
        ])
        .since("2.2.0")
        .deprecated("6.2.0", "`BLMOVE` with `RIGHT LEFT`")
        .summary("Moves the tail of a list to the head of another. Blocks while the source is empty.")
        .complexity("O(1)")
        .syntax("source:key destination:key#1 timeout:double"),
];
