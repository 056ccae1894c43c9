//! The commands that change arrays.

use super::matches::{MatchUpdate, reply_length};
use super::valkey::syntax;
use super::values::{self, NEEDS_RESP3, ReplyFormat};
use super::{NO_ARRAY, READS_AND_WRITES, ROOT, WRITES, error, integer, rules};
use crate::common::prelude::*;
use json::{ArrayRef, CopyMode, JsonValueView, Path, PrintOptions, Value};
use protocol::RespVersion;
use protocol::number::parse_i64;

fn of_arrays<'a>(key: &'a [u8], path: &'a [u8]) -> MatchUpdate<'a> {
    MatchUpdate { moves_elements: true, ..MatchUpdate::new(key, path, |value| value.as_array().is_some()) }
}

fn length(array: &Value) -> usize {
    array.view().as_array().map_or(0, ArrayRef::len)
}

fn arrappend(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.left() < 3 {
        return Err(ReplyError::arity("json.arrappend"));
    }
    let (key, path) = (args.key()?, args.bytes()?);
    insert(cx, key, path, None, args, "json.arrappend")
}

fn arrinsert(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = args.bytes()?;
    let index = integer(args.bytes()?)?;
    insert(cx, key, path, Some(index), args, "json.arrinsert")
}

/// Inserts the remaining arguments before `index`, or appends them if `index` is `None`.
fn insert(
    cx: &mut Cx<'_>,
    key: &[u8],
    path: &[u8],
    index: Option<i64>,
    args: &mut Args<'_>,
    event: &str,
) -> HandlerResult {
    let new = args.rest().map(Value::parse).collect::<Result<Vec<_>, _>>().map_err(error)?;
    let depth = 1 + new.iter().map(|value| value.view().depth()).max().unwrap_or(0);
    let added_bytes = new.iter().map(|value| value.view().memory_bytes()).sum();
    let change = MatchUpdate { added_bytes, moves_elements: index.is_some(), ..of_arrays(key, path) };
    let results = change.run(cx, |array, location, copies| {
        let len = length(array);
        let at = index.map_or(len as i64, |index| if index < 0 { index + len as i64 } else { index });
        let at = usize::try_from(at)
            .ok()
            .filter(|&at| at <= len)
            .ok_or(ReplyError::of_state("ERR index out of bounds"))?;
        if !location.has_room_for(depth) {
            return Err(ReplyError::of_state("ERR recursion limit exceeded"));
        }
        match copies {
            CopyMode::Shared => array.splice(at..at, &new),
            CopyMode::Separate => {
                array.splice(at..at, &Vec::from_iter(new.iter().map(|value| copies.make(value.clone()))))
            }
        }
        Ok(len + new.len())
    })?;
    change.announce(cx, &results, event);
    results.reply(&mut cx.reply, NO_ARRAY, reply_length)
}

fn arrpop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut form = ReplyFormat::Text;
    if args.left() > 1 && args.flag("FORMAT") {
        form = ReplyFormat::named(args.bytes()?, "STRINGS")?;
        if cx.reply.resp == RespVersion::V2 {
            return Err(NEEDS_RESP3);
        }
    }
    let path = args.next_opt().unwrap_or(ROOT);
    if form != ReplyFormat::Text && Path::is_legacy_text(path) {
        return Err(ReplyError::fixed("Legacy paths are supported only with FORMAT STRINGS"));
    }
    // As in Redis, a non-integer index means the last element.
    let index = args.next_opt().and_then(parse_i64).unwrap_or(-1);
    let change = of_arrays(key, path);
    let results = change.run(cx, |array, _, _| {
        let at = array.view().as_array().map_or(0, |array| array.nearest(index));
        let element = array.view().as_array().and_then(|array| array.get(at)).map(JsonValueView::to_value);
        Ok(element.inspect(|_| array.splice(at..at + 1, &[])))
    })?;
    if results.is_legacy || results.all.iter().flatten().any(Option::is_some) {
        change.announce(cx, &results, "json.arrpop");
    } else {
        cx.keys.unchanged();
    }
    results.reply(&mut cx.reply, NO_ARRAY, |reply, element| match element {
        Some(element) => values::in_form(reply, element.view(), form, &PrintOptions::default()),
        None => reply.null(),
    })
}

fn arrtrim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let change = of_arrays(args.key()?, args.bytes()?);
    let (start, stop) = (integer(args.bytes()?)?, integer(args.bytes()?)?);
    let results = change.run(cx, |array, _, _| {
        let len = length(array);
        let kept = array.view().as_array().map_or(0..0, |array| array.trimmed(start, stop));
        if kept.is_empty() {
            *array = Value::EMPTY_ARRAY;
            return Ok(0);
        }
        for outside in [kept.end..len, 0..kept.start].into_iter().filter(|range| !range.is_empty()) {
            array.splice(outside, &[]);
        }
        Ok(kept.len())
    })?;
    change.announce(cx, &results, "json.arrtrim");
    results.reply(&mut cx.reply, NO_ARRAY, reply_length)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::json("json.arrappend", -3, flags!(WRITE | DENYOOM), |cx, args| {
        rules::write(cx, args, arrappend, syntax::arrappend)
    })
    .keys(WRITES)
    .since("1.0.0")
    .summary("Appends values to the JSON arrays at a path.")
    .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
    .syntax("key:key path value..."),
    row::json("json.arrinsert", -5, flags!(WRITE | DENYOOM), |cx, args| {
        rules::write(cx, args, arrinsert, syntax::arrinsert)
    })
    .keys(WRITES)
    .since("1.0.0")
    .summary("Inserts values into the JSON arrays at a path.")
    .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
    .syntax("key:key path index:integer value..."),
    row::json("json.arrpop", -2, flags!(WRITE), |cx, args| rules::write(cx, args, arrpop, syntax::arrpop))
        .keys(READS_AND_WRITES)
        .since("1.0.0")
        .summary("Removes and returns an element of the JSON arrays at a path.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [FORMAT=format(STRINGS|EXPAND1|EXPAND)] [place{path [index:integer]}]"),
    row::json("json.arrtrim", 5, flags!(WRITE), |cx, args| rules::write(cx, args, arrtrim, syntax::arrtrim))
        .keys(WRITES)
        .since("1.0.0")
        .summary("Trims the JSON arrays at a path to a range.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key path start:integer stop:integer"),
];
