//! Read-only JSON commands with Valkey's semantics.

use super::super::{ROOT, budget, get as in_redis, inspect, values};
use super::{NO_KEY, SYNTAX, WRONG_TYPE, error, finish, integer};
use crate::common::prelude::*;
use json::valkey::{Error, LimitMode, Path};
use json::{ArrayRef, EvaluationBudget, JsonValueView, Number, PrintOptions, SelectedValues, Value};
use keyspace::types::json::JsonValue;
use protocol::ReplyWriter;

/// Returns all matches, or only the first for a legacy path (one that does not start with `$`).
fn selection<'a>(
    root: &'a Value,
    path: &Path,
    budget: &mut EvaluationBudget,
) -> Result<SelectedValues<'a>, Error> {
    let matches = path.select(root, budget)?;
    Ok(match matches.first() {
        Some(&first) if path.is_legacy() => SelectedValues::One(first),
        _ => SelectedValues::Array(matches),
    })
}

pub(crate) fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut format = PrintOptions::default();
    let mut texts = Vec::new();
    while !args.is_empty() {
        if args.flag("INDENT") {
            format.indent = args.next_opt().ok_or(SYNTAX)?;
        } else if args.flag("NEWLINE") {
            format.newline = args.next_opt().ok_or(SYNTAX)?;
        } else if args.flag("SPACE") {
            format.space = args.next_opt().ok_or(SYNTAX)?;
        } else if args.left() > 1 && cx.reply.resp == protocol::RespVersion::V3 && args.flag("FORMAT") {
            return in_redis::get(cx, &mut Args::new(args.argv(), 1));
        } else if !args.flag("NOESCAPE") {
            texts.push(args.bytes()?);
        }
    }
    let mut budget = budget::of(cx);
    let Some(document) = cx.keys.typed::<JsonValue>(key).map_err(|_| WRONG_TYPE)? else {
        cx.reply.null();
        return Ok(());
    };
    let root = document.root();
    let is_modern = texts.iter().any(|text| text.starts_with(b"$"));
    budget.with(root);
    let mut select = |text| {
        let path = Path::parse(text);
        selection(root, &if is_modern { path.modernized() } else { path }, &mut budget).map_err(error)
    };
    let selection = match texts[..] {
        [] => select(ROOT)?,
        [text] => select(text)?,
        _ => {
            let members = texts.iter().map(|&text| Ok((text, select(text)?)));
            SelectedValues::Object(members.collect::<Result<_, ReplyError>>()?)
        }
    };
    budget.spend_bytes(format.added_bytes(&selection)).map_err(super::super::error)?;
    values::text(&mut cx.reply, &selection, &format);
    Ok(())
}

pub(crate) fn mget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let last = args.argv().len() - 1;
    let path = Path::parse(args.argv().get(last));
    let mut budget = budget::MultiKeyBudget::new(cx);
    cx.reply.array(last - 1);
    for key in args.argv().head(last).tail(1).iter() {
        let document = cx.keys.typed::<JsonValue>(key).map_err(|_| WRONG_TYPE)?;
        let root = document.as_deref().map(JsonValue::root);
        match root.map(|root| selection(root, &path, budget.with(key, root))) {
            Some(Ok(selection)) => values::text(&mut cx.reply, &selection, &PrintOptions::default()),
            None | Some(Err(Error::InvalidPath | Error::NoPath)) => cx.reply.null(),
            Some(Err(failure)) => return Err(error(failure)),
        }
    }
    Ok(())
}

/// Calls `write_reply` with a path's matches and whether it is a legacy path. Replies with null for a missing key, and also
/// for a missing or invalid path if `is_lenient` is set.
fn with_matches(
    cx: &mut Cx<'_>,
    (key, path): (&[u8], &[u8]),
    is_lenient: bool,
    write_reply: impl FnOnce(&mut ReplyWriter<'_>, Vec<JsonValueView<'_>>, bool) -> Result<(), Error>,
) -> HandlerResult {
    let path = Path::parse(path);
    let mut budget = budget::of(cx);
    let document = cx.keys.typed::<JsonValue>(key).map_err(|_| WRONG_TYPE)?;
    let root = document.as_deref().map(JsonValue::root);
    match root.map(|root| path.select(root, budget.with(root))) {
        Some(Ok(matches)) => return write_reply(&mut cx.reply, matches, path.is_legacy()).map_err(error),
        Some(Err(Error::InvalidPath | Error::NoPath)) if is_lenient => cx.reply.null(),
        Some(Err(failure)) => return Err(error(failure)),
        None => cx.reply.null(),
    }
    Ok(())
}

fn key_and_path<'a>(args: &mut Args<'a>) -> Result<(&'a [u8], &'a [u8]), ReplyError> {
    let both = (args.key()?, args.next_opt().unwrap_or(ROOT));
    finish(args).map(|()| both)
}

/// Replies with a number for each match, or only the first number for a legacy path. `all` yields `None` for a match of
/// the wrong type.
fn numbers(
    reply: &mut ReplyWriter<'_>,
    all: impl ExactSizeIterator<Item = Option<i64>>,
    is_legacy: bool,
    other_type: Error,
) -> Result<(), Error> {
    if is_legacy {
        reply.integer(all.flatten().next().ok_or(other_type)?);
        return Ok(());
    }
    reply.array(all.len());
    all.for_each(|number| match number {
        Some(number) => reply.integer(number),
        None => reply.null(),
    });
    Ok(())
}

fn lengths(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    other_type: Error,
    length: fn(JsonValueView<'_>) -> Option<usize>,
) -> HandlerResult {
    with_matches(cx, key_and_path(args)?, false, |reply, matches, is_legacy| {
        numbers(reply, matches.into_iter().map(|value| Some(length(value)? as i64)), is_legacy, other_type)
    })
}

pub(crate) fn strlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    lengths(cx, args, Error::NotString, |value| {
        if let JsonValueView::String(text) = value { Some(text.len()) } else { None }
    })
}

pub(crate) fn arrlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    lengths(cx, args, Error::NotArray, |value| Some(value.as_array()?.len()))
}

pub(crate) fn objlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    lengths(cx, args, Error::NotObject, |value| Some(value.as_object()?.len()))
}

/// JSON.OBJKEYS. For a legacy path, replies with the keys of the first non-empty object.
pub(crate) fn objkeys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    with_matches(cx, key_and_path(args)?, true, |reply, matches, is_legacy| {
        let mut objects: Vec<_> = matches.into_iter().map(JsonValueView::as_object).collect();
        if is_legacy {
            let first = objects.into_iter().flatten().min_by_key(|object| object.is_empty());
            objects = vec![Some(first.ok_or(Error::NotObject)?)];
        } else {
            reply.array(objects.len());
        }
        for object in objects {
            reply.array(object.map_or(0, json::ObjectRef::len));
            object.into_iter().flat_map(json::ObjectRef::iter).for_each(|(name, _)| reply.bulk(name));
        }
        Ok(())
    })
}

/// Calls `write_reply` to write the reply for each match, or only the first for a legacy path.
fn each(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    is_lenient: bool,
    write_reply: fn(&mut ReplyWriter<'_>, JsonValueView<'_>),
) -> HandlerResult {
    with_matches(cx, key_and_path(args)?, is_lenient, |reply, mut matches, is_legacy| {
        if is_legacy {
            matches.truncate(1);
        } else {
            reply.array(matches.len());
        }
        matches.into_iter().for_each(|value| write_reply(reply, value));
        Ok(())
    })
}

pub(crate) fn type_of(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    each(cx, args, true, |reply, value| {
        reply.simple(if let JsonValueView::Number(Number::UInt(_)) = value {
            "number"
        } else {
            inspect::type_name(value)
        });
    })
}

pub(crate) fn resp(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    each(cx, args, false, bracketed)
}

/// Writes a value in the format of Valkey's JSON.RESP. Unlike in Redis, an object member is an array of its name and
/// value, and a double is a string.
fn bracketed(reply: &mut ReplyWriter<'_>, value: JsonValueView<'_>) {
    match value {
        _ if reply.overflow.is_some() => {}
        JsonValueView::Number(Number::Float(_) | Number::UInt(_)) => {
            values::text(reply, &SelectedValues::One(value), &PrintOptions::default());
        }
        JsonValueView::Array(array) => {
            reply.array(1 + array.len());
            reply.simple("[");
            array.iter().for_each(|element| bracketed(reply, element));
        }
        JsonValueView::Object(object) => {
            reply.array(1 + object.len());
            reply.simple("{");
            for (name, value) in object.iter() {
                reply.array(2);
                reply.bulk(name);
                bracketed(reply, value);
            }
        }
        _ => values::bracketed(reply, value),
    }
}

pub(crate) fn arrindex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = args.bytes()?;
    let wanted = args.bytes()?;
    let start = args.next_opt().map_or(Ok(0), integer)?;
    let end = args.next_opt().map_or(Ok(0), integer)?;
    finish(args)?;
    if cx.keys.find(key).is_none() {
        return Err(NO_KEY);
    }
    with_matches(cx, (key, path), false, |reply, matches, is_legacy| {
        let wanted = LimitMode::OfClients.parse(wanted, 0)?;
        let positions =
            matches.into_iter().map(|value| Some(position(value.as_array()?, wanted.view(), start, end)));
        numbers(reply, positions, is_legacy, Error::NotArray)
    })
}

/// Returns the first index of `wanted` in `start..end`, or -1. An `end` of 0 or -1 means the end of the array.
fn position(array: ArrayRef<'_>, wanted: JsonValueView<'_>, start: i64, end: i64) -> i64 {
    let start = start.max(0);
    let end = if matches!(end, -1 | 0) { array.len() as i64 } else { end.max(0) };
    let found = array.range(start as usize..end as usize).position(|element| is_equal(element, wanted));
    found.map_or(-1, |offset| start + offset as i64)
}

/// Compares two values for JSON.ARRINDEX. Unlike in Redis, 2 equals 2.0.
fn is_equal(left: JsonValueView<'_>, right: JsonValueView<'_>) -> bool {
    match (left, right) {
        (JsonValueView::Number(left), JsonValueView::Number(right)) => {
            left.compare(right).is_some_and(|order| order.is_eq())
        }
        (JsonValueView::Array(left), JsonValueView::Array(right)) => {
            left.len() == right.len()
                && left.iter().zip(right.iter()).all(|(left, right)| is_equal(left, right))
        }
        (JsonValueView::Object(left), JsonValueView::Object(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .all(|(name, value)| right.get(name).is_some_and(|other| is_equal(value, other)))
        }
        _ => left == right,
    }
}
