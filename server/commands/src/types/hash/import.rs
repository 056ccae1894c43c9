//! HIMPORT, which creates many hashes with the same fields without repeating the fields in each command.

use crate::common::prelude::*;
use keyspace::types::hash::HashValue;
use persistence::rdb;
use session::FieldSet;

fn prepare(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    let set = FieldSet::new(args.rest()).ok_or(ReplyError::fixed("ERR duplicate field name in fieldset"))?;
    cx.session.field_sets.get_or_insert_default().insert(name, set);
    cx.reply.ok();
    Ok(())
}

fn set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    if cx.keys.find(key).is_some_and(|entry| entry.type_of() != Type::Hash) {
        return Err(ReplyError::WRONG_TYPE);
    }
    let fields = cx.session.field_sets.as_ref().and_then(|sets| sets.get(name));
    let fields = fields.ok_or(ReplyError::fixed("ERR no such fieldset"))?;
    let values = args.argv().tail(args.position());
    if values.len() != fields.iter().len() {
        return Err(ReplyError::fixed("ERR value count does not match fieldset field count"));
    }
    let mut hash = HashValue::new();
    hash.set_all(
        &Vec::from_iter(fields.iter().map(|(field, at)| (field, values.get(at)))),
        &cx.settings.limits,
    );
    let hash = Object::Hash(hash);
    // Replicas do not know the field set. Unlike DEL and HSET, RESTORE is one command, and keeps the flag of BLESS.
    let payload = cx.keys.is_logged().then(|| rdb::dump(ValueRef::of(&hash), false));
    cx.keys.insert(key, NewValue::Object(hash), None);
    cx.keys.changed_fields(1, key, "hset", fields.iter().map(|(field, _)| field));
    if let Some(payload) = payload {
        cx.keys.rewrite(&[b"RESTORE", key, b"0", &payload, b"REPLACE"]);
    }
    cx.reply.ok();
    Ok(())
}

fn discard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    let was_found = cx.session.field_sets.as_mut().is_some_and(|sets| sets.remove(name));
    cx.reply.integer(was_found.into());
    Ok(())
}

fn discardall(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let count = cx.session.field_sets.take().map_or(0, |sets| sets.count());
    cx.reply.integer(count as i64);
    Ok(())
}

const HIMPORT: &[CommandSpec] = &[
    row::hash("prepare", -4, flags!(DENYOOM), prepare)
        .since("8.10.0")
        .summary("Names a list of hash fields for this connection.")
        .complexity("O(F log F) for F fields.")
        .syntax("fieldset-name field...")
        .tips(&[CommandTip::ToAllShards]),
    row::hash("set", -5, flags!(WRITE | DENYOOM), set)
        .keys(&[KeySpec::index(2).flags(key!(OW | UPDATE))])
        .since("8.10.0")
        .summary("Creates or replaces a hash, with one value for each field of a prepared list.")
        .complexity("O(F) for F fields.")
        .syntax("key:key fieldset-name value..."),
    row::hash("discard", 3, flags!(), discard)
        .since("8.10.0")
        .summary("Forgets a list of fields that this connection has prepared.")
        .complexity("O(F) for F fields.")
        .syntax("fieldset-name")
        .tips(&[CommandTip::ToAllShards]),
    row::hash("discardall", 2, flags!(), discardall)
        .since("8.10.0")
        .summary("Forgets all lists of fields that this connection has prepared.")
        .complexity("O(F) for F fields in all lists.")
        .tips(&[CommandTip::ToAllShards]),
];

pub(super) const COMMANDS: &[CommandSpec] = &[row::container("himport", flags!(), HIMPORT)
    .acl(acl!(HASH))
    .since("8.10.0")
    .summary("Creates many hashes that have the same fields.")];
