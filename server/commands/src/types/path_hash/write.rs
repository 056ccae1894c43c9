//! The commands that change a path hash.

use super::{field_list, path_groups};
use crate::common::optional_types;
use crate::common::prelude::*;
use keyspace::ValueType;
use keyspace::object::{SharedObject, TypedValue};
use keyspace::types::hash::HashValue;
use keyspace::types::path_hash::PathHashValue;
use protocol::Argv;

const UPDATES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | UPDATE))];

/// Sets the fields of each group, which has a path and pairs of a field and a value. `count` is the number of pairs.
/// Does nothing and replies with null unless `is_allowed` holds for the present value.
#[inline]
fn store<'a>(
    cx: &mut Cx<'_>,
    key: &[u8],
    (count, groups): (usize, impl Iterator<Item = (&'a [u8], Argv<'a>)>),
    is_allowed: impl Fn(Option<&PathHashValue>) -> bool,
) -> HandlerResult {
    let limits = &cx.settings.limits;
    let write = |value: &mut PathHashValue| {
        for (path, list) in groups {
            value.change(path, |fields| {
                list.pairs().for_each(|(name, text)| _ = fields.set(name, text, limits))
            });
        }
    };
    let is_written = 'written: {
        if let Some(mut value) = cx.keys.typed_mut::<PathHashValue>(key)? {
            break 'written is_allowed(Some(&value)).then(|| write(&mut value)).is_some();
        }
        if !is_allowed(None) {
            break 'written false;
        }
        optional_types::admit(cx, key, Type::PathHash)?;
        write(&mut *cx.keys.get_or_create::<PathHashValue>(key)?);
        true
    };
    if is_written {
        cx.keys.changed_by(count, key, EventClasses::PATH_HASH, &cx.command.name);
        cx.reply.ok();
    } else {
        cx.keys.unchanged();
        cx.reply.null();
    }
    Ok(())
}

fn phset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path) = (args.key()?, args.bytes()?);
    let must_exist = if args.flag("FNX") { Some(false) } else { args.flag("FXX").then_some(true) };
    let list = field_list(args, 2)?;
    args.finish()?;
    store(cx, key, (list.len() / 2, std::iter::once((path, list))), |value| {
        let Some(must_exist) = must_exist else { return true };
        let fields = value.and_then(|value| value.get(path));
        list.pairs().all(|(name, _)| fields.is_some_and(|fields| fields.contains(name)) == must_exist)
    })
}

fn phmset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    store(cx, key, path_groups(args, 2)?, |_| true)
}

/// Calls `remove` with the path hash, and replies with the number of things that it has removed.
fn delete(cx: &mut Cx<'_>, key: &[u8], remove: impl FnOnce(&mut PathHashValue) -> usize) -> HandlerResult {
    let value = cx.keys.typed_mut::<PathHashValue>(key)?;
    let (removed, is_emptied) = value.map_or((0, false), |mut value| (remove(&mut value), value.is_empty()));
    cx.keys.changed_by(removed, key, EventClasses::PATH_HASH, &cx.command.name);
    if is_emptied {
        cx.keys.remove_if_empty(key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

fn phdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path, names) = (args.key()?, args.bytes()?, args.argv().tail(3));
    delete(cx, key, |value| {
        if names.is_empty() {
            return value.remove(path).into();
        }
        let remove = |fields: &mut HashValue| names.iter().filter(|name| fields.remove(name)).count();
        if value.get(path).is_some() { value.change(path, remove) } else { 0 }
    })
}

fn phpathdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path, with_subpaths) = (args.key()?, args.bytes()?, args.flag("WITHSUBPATHS"));
    args.finish()?;
    delete(cx, key, |value| {
        if !with_subpaths {
            return value.remove(path).into();
        }
        let Some(removed) = value.split_off(path) else { return 0 };
        let count = removed.len();
        ::store::lazyfree::drop_object(SharedObject::new(removed.into_object()));
        count
    })
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::path_hash("phset", -7, flags!(WRITE | DENYOOM | FAST), phset)
        .keys(UPDATES)
        .since("9.2.0")
        .summary("Stores fields under one path of a path hash.")
        .complexity("O(L+F) for a path of L bytes and F fields.")
        .syntax("key:key path [condition(FNX|FXX)] FIELDS=fields{numfields:integer data{field value}...}"),
    row::path_hash("phmset", -7, flags!(WRITE | DENYOOM | FAST), phmset)
        .keys(UPDATES)
        .since("9.2.0")
        .summary("Stores fields under several paths of a path hash.")
        .complexity("O(L+F) for each path of L bytes and its F fields.")
        .syntax("key:key data{path FIELDS=fields{numfields:integer data{field value}...}}..."),
    row::path_hash("phdel", -3, flags!(WRITE), phdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE))])
        .since("9.2.0")
        .summary("Removes some or all fields of one path from a path hash.")
        .complexity("O(L+F) for a path of L bytes and F removed fields.")
        .syntax("key:key path [field...]"),
    row::path_hash("phpathdel", -3, flags!(WRITE), phpathdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("9.2.0")
        .summary("Removes one path, or all paths with a prefix, from a path hash.")
        .complexity("O(L+N) for a path of L bytes and N removed paths and fields.")
        .syntax("key:key path [WITHSUBPATHS]"),
];
