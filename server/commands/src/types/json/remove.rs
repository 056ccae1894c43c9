//! JSON.DEL and JSON.CLEAR.

use super::valkey::syntax;
use super::{NO_KEY, ROOT, WRITES, budget, document_mut, error, parse_path, rules};
use crate::common::prelude::*;
use json::{JsonValueView, Value, ValueLocation};
use protocol::json_rules::JsonWriteOrigin;
use store::lazyfree;

const MAY_BE_KEPT: ReplyError = ReplyError::fixed(
    "ERR this JSON.DEL empties a document, and it is unknown whether the server that logged it kept or deleted the key",
);

/// Implements JSON.DEL. As in Redis 8.8, removing the root's last child deletes the key.
fn del(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = args.next_opt().unwrap_or(ROOT);
    let mut budget = budget::of(cx);
    let is_in_doubt = matches!(
        rules::writer(cx, args.argv().name()),
        JsonWriteOrigin::EarlierRedis | JsonWriteOrigin::Unknown
    );
    let is_from_file = rules::is_from_file(cx);
    let mut removed = 0;
    let mut is_gone = false;
    if let Some(mut document) = document_mut(&mut cx.keys, key)? {
        let root = document.root_mut();
        let path = parse_path(path)?;
        if path.is_root() {
            removed = 1;
            is_gone = true;
        } else {
            let mut locations = path.locate(root, budget.with(root)).map_err(error)?;
            ValueLocation::keep_outermost(&mut locations);
            if is_in_doubt && ValueLocation::empty_the_root(&locations, root) {
                // This command empties the document. Redis 8.8 then deletes the key, but some servers keep it, and it
                // is unknown which kind first ran the command. On a replica, fail the command, so that a full sync can
                // fetch the correct result. AOF replay has no such fallback, so it only records the ambiguity for a
                // warning.
                if !is_from_file {
                    return Err(MAY_BE_KEPT);
                }
                cx.session.json_evidence.is_ambiguous = true;
            }
            removed = locations.iter().filter(|location| root.remove(location)).count();
            is_gone = removed > 0 && root.view().cleared().is_none();
        }
    }
    if is_gone && let Some(entry) = cx.keys.remove(key) {
        lazyfree::drop_entry(entry);
    }
    cx.keys.changed_by(removed.min(1), key, EventClasses::MODULE, "json.del");
    cx.reply.integer(removed as i64);
    Ok(())
}

/// JSON.CLEAR. A match nested inside another match is not counted. Redis fails in that case, after clearing some of the
/// matches.
fn clear(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let path = args.next_opt().unwrap_or(ROOT);
    let mut budget = budget::of(cx);
    if !args.is_empty() {
        return Err(ReplyError::arity("json.clear"));
    }
    let count = {
        let mut document = document_mut(&mut cx.keys, key)?.ok_or(NO_KEY)?;
        let root = document.root_mut();
        let mut locations = parse_path(path)?.locate(root, budget.with(root)).map_err(error)?;
        locations.retain(|location| root.at(location).and_then(JsonValueView::cleared).is_some());
        let clear = |value: &mut Value| value.view().cleared().map(|empty| *value = empty);
        locations.iter().filter_map(|location| root.update(location, clear)).count()
    };
    cx.keys.changed_by(count.min(1), key, EventClasses::MODULE, "json.clear");
    cx.reply.integer(count as i64);
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::json("json.del", -2, flags!(WRITE), |cx, args| rules::write(cx, args, del, syntax::del))
        .keys(WRITES)
        .since("1.0.0")
        .summary("Deletes the JSON values at a path.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [path]"),
    row::json("json.forget", -2, flags!(WRITE), |cx, args| rules::write(cx, args, del, syntax::del))
        .keys(WRITES)
        .since("1.0.0")
        .summary("Deletes the JSON values at a path, like JSON.DEL.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [path]"),
    row::json("json.clear", -2, flags!(WRITE), |cx, args| rules::write(cx, args, clear, syntax::clear))
        .keys(WRITES)
        .since("2.0.0")
        .summary("Empties the JSON containers at a path, and sets numbers to 0.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key [path]"),
];
