//! JSON.TYPE, JSON.ARRLEN and other commands that report a property of each match of a path.

use super::valkey::read;
use super::{
    EXPECTED_STRING, NO_ARRAY, NO_KEY, NO_PATH, READS, ROOT, budget, document, error, integer, operand,
    parse_path, rules, values,
};
use crate::common::prelude::*;
use json::{ArrayRef, JsonValueView, Number, ObjectRef, Path};
use protocol::{ReplyWriter, RespVersion};

const NO_OBJECT: ReplyError = ReplyError::of_state("ERR Path does not exist or not an object");

/// The errors that a command returns in each case. `None` means a null reply.
struct ErrorReplies {
    /// The key is missing. Index 0 is for a legacy path (no leading `$`), and index 1 for a `$` path.
    no_key: [Option<ReplyError>; 2],
    /// A legacy path has no match. If this is `None`, an invalid path also gets a null reply.
    no_match: Option<ReplyError>,
    /// A legacy path's first match has the wrong type.
    other_type: Option<ReplyError>,
}

/// Calls `write_reply` to write the reply for each match. `write_reply` returns `None` if the match has the wrong type.
fn inspect(
    cx: &mut Cx<'_>,
    key: &[u8],
    path: Option<&[u8]>,
    errors: ErrorReplies,
    write_reply: impl Fn(&mut ReplyWriter<'_>, JsonValueView<'_>) -> Option<()>,
) -> HandlerResult {
    let path = path.unwrap_or(ROOT);
    let mut budget = budget::of(cx);
    let reply = &mut cx.reply;
    let fail = |reply: &mut ReplyWriter<'_>, error: Option<ReplyError>| {
        error.map_or(Ok(()), Err)?;
        reply.null();
        Ok(())
    };
    let is_legacy = Path::is_legacy_text(path);
    let Some(document) = document(&mut cx.keys, key)? else {
        return fail(reply, errors.no_key[usize::from(!is_legacy)].clone());
    };
    let path = match parse_path(path) {
        Ok(path) => path,
        Err(_) if is_legacy && errors.no_match.is_none() => return fail(reply, None),
        Err(invalid) => return Err(invalid),
    };
    if is_legacy {
        let Some(first) = path.first(document.root(), budget.with(document.root())).map_err(error)? else {
            return fail(reply, errors.no_match);
        };
        return write_reply(reply, first).map_or_else(|| fail(reply, errors.other_type), Ok);
    }
    let matches = path.try_select(document.root(), budget.with(document.root())).map_err(error)?;
    reply.array(matches.len());
    for value in matches {
        write_reply(reply, value).unwrap_or_else(|| reply.null());
    }
    Ok(())
}

/// Replies with the integer that `number` computes for each match. `number` returns `None` if the match has the wrong
/// type.
fn measure(
    cx: &mut Cx<'_>,
    key: &[u8],
    path: Option<&[u8]>,
    errors: ErrorReplies,
    number: impl Fn(JsonValueView<'_>) -> Option<i64>,
) -> HandlerResult {
    inspect(cx, key, path, errors, |reply, value| number(value).map(|number| reply.integer(number)))
}

pub(super) fn type_name(value: JsonValueView<'_>) -> &'static str {
    match value {
        JsonValueView::Null => "null",
        JsonValueView::Bool(_) => "boolean",
        JsonValueView::Number(Number::Float(_)) => "number",
        JsonValueView::Number(_) => "integer",
        JsonValueView::String(_) => "string",
        JsonValueView::Array(_) => "array",
        JsonValueView::Object(_) => "object",
    }
}

fn type_of(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let errors = ErrorReplies { no_key: [None, None], no_match: None, other_type: None };
    let start = cx.reply.out.len();
    inspect(cx, args.key()?, args.next_opt(), errors, |reply, value| {
        reply.text(type_name(value));
        Some(())
    })?;
    if cx.reply.resp == RespVersion::V3 {
        cx.reply.insert_at(start, |reply| reply.array(1));
    }
    Ok(())
}

fn resp(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let errors = ErrorReplies { no_key: [None, None], no_match: Some(NO_PATH), other_type: None };
    inspect(cx, args.key()?, args.next_opt(), errors, |reply, value| {
        values::bracketed(reply, value);
        Some(())
    })
}

fn strlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let errors = ErrorReplies {
        no_key: [None, Some(NO_KEY)],
        no_match: Some(NO_PATH),
        other_type: Some(EXPECTED_STRING),
    };
    measure(cx, args.key()?, args.next_opt(), errors, |value| match value {
        JsonValueView::String(text) => Some(text.len() as i64),
        _ => None,
    })
}

fn arrlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let errors =
        ErrorReplies { no_key: [None, Some(NO_KEY)], no_match: Some(NO_PATH), other_type: Some(NO_ARRAY) };
    measure(cx, args.key()?, args.next_opt(), errors, |value| Some(value.as_array()?.len() as i64))
}

fn objlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let other_type = Some(ReplyError::of_state("WRONGTYPE wrong type of path value - expected object"));
    let errors = ErrorReplies { no_key: [None, Some(NO_OBJECT)], no_match: None, other_type };
    measure(cx, args.key()?, args.next_opt(), errors, |value| Some(value.as_object()?.len() as i64))
}

fn objkeys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let errors = ErrorReplies { no_key: [None, Some(NO_KEY)], no_match: None, other_type: Some(NO_OBJECT) };
    let names = |reply: &mut ReplyWriter<'_>, object: ObjectRef<'_>| {
        reply.array(object.len());
        object.iter().for_each(|(name, _)| reply.bulk(name));
    };
    inspect(cx, args.key()?, args.next_opt(), errors, |reply, value| {
        value.as_object().map(|object| names(reply, object))
    })
}

fn arrindex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = args.bytes()?;
    let wanted = args.bytes()?;
    let start = args.next_opt().map_or(Ok(0), integer)?;
    let end = args.next_opt().map_or(Ok(0), integer)?;
    if !args.is_empty() {
        return Err(ReplyError::arity("json.arrindex"));
    }
    let wanted = operand(wanted)?;
    let other_type = Some(ReplyError::of_state("WRONGTYPE wrong type of path value - expected array"));
    let errors = ErrorReplies { no_key: [Some(NO_PATH), Some(NO_PATH)], no_match: Some(NO_PATH), other_type };
    measure(cx, key, Some(path), errors, |value| Some(position(value.as_array()?, wanted.view(), start, end)))
}

/// Returns the first index of `wanted` in `start..end`, or -1. An `end` of 0 means the end of the array. As in Redis, a
/// `start` past the end is clamped to the last element.
fn position(array: ArrayRef<'_>, wanted: JsonValueView<'_>, start: i64, end: i64) -> i64 {
    let len = array.len() as i64;
    let start = if start < 0 { start + len } else { start.min(len - 1) }.max(0);
    let end = if end <= 0 { end + len } else { end }.max(0);
    let found = array.range(start as usize..end as usize).position(|element| element == wanted);
    found.map_or(-1, |offset| start + offset as i64)
}

fn debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.flag("HELP") {
        cx.reply.array(2);
        cx.reply.text("MEMORY <key> [path] - Returns the memory usage of the values at a path.");
        cx.reply.text("HELP - Lists the subcommands.");
        return Ok(());
    }
    if !args.flag("MEMORY") {
        return Err(ReplyError::fixed("ERR unknown subcommand - try `JSON.DEBUG HELP`"));
    }
    let key = args.next_opt().ok_or_else(|| ReplyError::arity("json.debug"))?;
    let path = args.next_opt();
    if cx.keys.exists(key) {
        let errors = ErrorReplies { no_key: [None, None], no_match: Some(NO_PATH), other_type: None };
        return measure(cx, key, path, errors, |value| Some(value.memory_bytes() as i64));
    }
    if path.is_none_or(Path::is_legacy_text) {
        cx.reply.integer(0);
    } else {
        cx.reply.array(0);
    }
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::json("json.type", -2, flags!(READONLY), |cx, args| rules::read(cx, args, type_of, read::type_of))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the types of the JSON values at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("key:key [path]"),
    row::json("json.resp", -2, flags!(READONLY), |cx, args| rules::read(cx, args, resp, read::resp))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the JSON values at a path as nested arrays.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [path]"),
    row::json("json.strlen", -2, flags!(READONLY), |cx, args| rules::read(cx, args, strlen, read::strlen))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the lengths of the JSON strings at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("key:key [path]"),
    row::json("json.arrlen", -2, flags!(READONLY), |cx, args| rules::read(cx, args, arrlen, read::arrlen))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the lengths of the JSON arrays at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("key:key [path]"),
    row::json("json.objlen", -2, flags!(READONLY), |cx, args| rules::read(cx, args, objlen, read::objlen))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the number of members in the JSON objects at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("key:key [path]"),
    row::json("json.objkeys", -2, flags!(READONLY), |cx, args| rules::read(cx, args, objkeys, read::objkeys))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the member names of the JSON objects at a path.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [path]"),
    row::json("json.arrindex", -4, flags!(READONLY), |cx, args| {
        rules::read(cx, args, arrindex, read::arrindex)
    })
    .keys(READS)
    .since("1.0.0")
    .summary("Returns the index of a value in the JSON arrays at a path.")
    .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
    .syntax("key:key path value [range{start:integer [stop:integer]}]"),
    row::json("json.debug", -2, flags!(READONLY), debug)
        // Declare the key so that it is locked, routed and checked against ACLs. Redis declares no key for this
        // command, so cluster clients written for Redis may send it to any node.
        .keys(&[KeySpec::keyword("MEMORY", 1).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the memory usage of the JSON values at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("subcommand(MEMORY=memory{key:key [path]}|HELP)"),
];
