//! The commands that change numbers, strings and booleans.

use super::matches::{MatchUpdate, reply_length};
use super::valkey::syntax;
use super::{EXPECTED_STRING, READS_AND_WRITES, ROOT, WRITES, error, operand, rules, values};
use crate::common::prelude::*;
use json::{
    ArithmeticError, ArithmeticOperator, JsonValueView, PrintOptions, SelectedValues, Value, ValueLocation,
};
use keyspace::types::json::JsonValue;
use protocol::RespVersion;

/// Applies an arithmetic operator to the numbers at a path. As in Redis, an invalid operand is an error only if the
/// path matches a number.
fn calculate(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    operator: ArithmeticOperator,
    event: &str,
) -> HandlerResult {
    let key = args.key()?;
    let path = args.bytes()?;
    let operand = operand(args.bytes()?);
    let change = MatchUpdate::new(key, path, |value| matches!(value, JsonValueView::Number(_)));
    let mut failed_at = None;
    let results = change.run(cx, |value, location, _| {
        let operand = operand.as_ref().map_err(Clone::clone)?;
        let (JsonValueView::Number(old), JsonValueView::Number(operand)) = (value.view(), operand.view())
        else {
            return Err(ReplyError::fixed("bad input number"));
        };
        let new = old
            .apply(operator, operand)
            .inspect_err(|_| failed_at = Some(location.clone()))
            .map_err(|reason| error(reason).with_kind(ErrorKind::State))?;
        *value = new.into();
        Ok(new)
    });
    if failed_at.is_some_and(|location| is_overflow(cx, key, &location)) {
        return Err(error(ArithmeticError::Overflow).with_kind(ErrorKind::State));
    }
    let results = results?;
    change.announce(cx, &results, event);
    if cx.reply.resp == RespVersion::V3 {
        results.reply_all(&mut cx.reply, |reply, number| values::number(reply, *number));
        return Ok(());
    }
    let shown = if results.is_legacy {
        let last = results
            .last()
            .ok_or(ReplyError::of_state("ERR Path does not exist or does not contains a number"))?;
        Value::from(*last)
    } else {
        let all = results.all.iter().map(|result| result.map_or(Value::NULL, Value::from));
        Value::array(&mut all.collect::<Vec<_>>())
    };
    values::text(&mut cx.reply, &SelectedValues::One(shown.view()), &PrintOptions::default());
    Ok(())
}

/// Whether a non-finite result must be reported as an overflow. Redis stores some all-numeric arrays as packed doubles,
/// and returns its overflow error instead of the usual one for a number in such an array.
fn is_overflow(cx: &mut Cx<'_>, key: &[u8], location: &ValueLocation) -> bool {
    let document = cx.keys.find_typed::<JsonValue>(key).ok().flatten();
    document.is_some_and(|document| document.root().is_among_doubles(location))
}

fn numincrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    calculate(cx, args, ArithmeticOperator::Add, "json.numincrby")
}

fn nummultby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    calculate(cx, args, ArithmeticOperator::Multiply, "json.nummultby")
}

fn numpowby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    calculate(cx, args, ArithmeticOperator::Power, "json.numpowby")
}

fn strappend(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = if args.left() > 1 { args.bytes()? } else { ROOT };
    let text = args.bytes()?;
    let suffix = operand(text);
    let change = MatchUpdate {
        added_bytes: text.len(),
        appends_text: true,
        ..MatchUpdate::new(key, path, |value| matches!(value, JsonValueView::String(_)))
    };
    let results = change.run(cx, |value, _, _| {
        let suffix = suffix.as_ref().map_err(Clone::clone)?.as_str();
        suffix.and_then(|suffix| value.push_str(suffix)).ok_or(EXPECTED_STRING)
    })?;
    change.announce(cx, &results, "json.strappend");
    results.reply(
        &mut cx.reply,
        ReplyError::of_state("ERR Path does not exist or not a string"),
        reply_length,
    )
}

fn toggle(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // Require the path. The declared arity allows omitting it only because it is optional in Valkey.
    if args.left() != 2 {
        return Err(ReplyError::arity("json.toggle"));
    }
    let (key, path) = (args.key()?, args.bytes()?);
    let change = MatchUpdate::new(key, path, |value| value.as_bool().is_some());
    let results = change.run(cx, |value, _, _| {
        let new = value.as_bool() == Some(false);
        *value = new.into();
        Ok(new)
    })?;
    change.announce(cx, &results, "json.toggle");
    results.reply(
        &mut cx.reply,
        ReplyError::of_state("ERR Path does not exist or not a bool"),
        |reply, &new| {
            if results.is_legacy {
                reply.text(if new { "true" } else { "false" })
            } else {
                reply.integer(new.into())
            }
        },
    )
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::json("json.numincrby", 4, flags!(WRITE), |cx, args| {
        rules::write(cx, args, numincrby, syntax::numincrby)
    })
    .keys(READS_AND_WRITES)
    .since("1.0.0")
    .summary("Increments the JSON numbers at a path.")
    .complexity("O(V) for V values that the path visits.")
    .syntax("key:key path value:double"),
    row::json("json.nummultby", 4, flags!(WRITE), |cx, args| {
        rules::write(cx, args, nummultby, syntax::nummultby)
    })
    .keys(READS_AND_WRITES)
    .since("1.0.0")
    .summary("Multiplies the JSON numbers at a path.")
    .complexity("O(V) for V values that the path visits.")
    .syntax("key:key path value:double"),
    row::json("json.numpowby", 4, flags!(WRITE), |cx, args| {
        rules::write(cx, args, numpowby, syntax::only_in_redis)
    })
    .keys(READS_AND_WRITES)
    .since("1.0.0")
    .summary("Raises the JSON numbers at a path to a power.")
    .complexity("O(V) for V values that the path visits.")
    .syntax("key:key path value:double"),
    row::json("json.strappend", -3, flags!(WRITE | DENYOOM), |cx, args| {
        rules::write(cx, args, strappend, syntax::strappend)
    })
    .keys(WRITES)
    .since("1.0.0")
    .summary("Appends to the JSON strings at a path.")
    .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
    .syntax("key:key [path] value"),
    row::json("json.toggle", -2, flags!(WRITE), |cx, args| rules::write(cx, args, toggle, syntax::toggle))
        .keys(READS_AND_WRITES)
        .since("2.0.0")
        .summary("Negates the JSON booleans at a path.")
        .complexity("O(V) for V values that the path visits.")
        .syntax("key:key [path]"),
];
