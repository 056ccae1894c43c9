//! Commands for keys of any type, and for whole databases.

pub(crate) mod migrate;
pub(crate) mod bless;
pub(crate) mod database;
pub(crate) mod expire;
pub(crate) mod object;
pub(crate) mod payload;
pub(crate) mod restore_parts;
pub(crate) mod scan;
pub(crate) mod sort;

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::with_type;

fn del(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    remove_all(cx, args, cx.settings.lazyfree_user_del)
}

fn unlink(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    remove_all(cx, args, true)
}

fn remove_all(cx: &mut Cx<'_>, args: &mut Args<'_>, lazily: bool) -> HandlerResult {
    let mut removed = 0;
    for key in args.rest() {
        cx.keys.focus_on(key);
        if let Some(entry) = cx.keys.remove(key) {
            if lazily {
                store::lazyfree::drop_entry(entry);
            }
            cx.keys.changed(key, EventClasses::GENERIC, "del");
            removed += 1;
        }
    }
    cx.keys.focus(None);
    cx.reply.integer(removed);
    Ok(())
}

fn exists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut found = 0;
    for key in args.rest() {
        cx.keys.focus_on(key);
        found += i64::from(cx.keys.is_found(key));
    }
    cx.keys.focus(None);
    cx.reply.integer(found);
    Ok(())
}

fn touch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // TOUCH updates the keys' LRU/LFU data even after CLIENT NO-TOUCH.
    let rules = cx.keys.replace_rules(store::LookupRules { touches: true, ..*cx.keys.rules() });
    let found = args.rest().filter(|key| cx.keys.get(key).is_some()).count();
    cx.keys.replace_rules(rules);
    cx.reply.integer(found as i64);
    Ok(())
}

fn type_of(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = cx.keys.look(args.key()?).map_or("none", |entry| entry.type_of().name());
    cx.reply.simple(name);
    Ok(())
}

/// Renames a key. Returns false if the two names are equal, or if the destination exists and `may_replace` is false.
fn rename_key(cx: &mut Cx<'_>, args: &mut Args<'_>, may_replace: bool) -> Result<bool, ReplyError> {
    let (from, to) = (args.key()?, args.key()?);
    let new_type = cx.keys.find(from).ok_or(ReplyError::NO_SUCH_KEY)?.type_of();
    if from == to {
        return Ok(false);
    }
    let old_type = cx.keys.find(to).map(Entry::type_of);
    if old_type.is_some() && !may_replace {
        return Ok(false);
    }
    with_type!(new_type, T => T::prepare_rename(cx, from, to))?;
    if let Some(entry) = cx.keys.remove(from) {
        if let Some(old) = cx.keys.remove(to) {
            store::lazyfree::drop_entry(old);
        }
        let db = cx.keys.db();
        cx.keys.insert_as_new(db, entry.renamed(to));
    }
    cx.keys.event(EventClasses::NEW, "new", to);
    cx.keys.changed(from, EventClasses::GENERIC, "rename_from");
    cx.keys.event(EventClasses::GENERIC, "rename_to", to);
    cx.keys.replaced(cx.keys.db(), to, old_type, new_type);
    Ok(true)
}

fn rename(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    rename_key(cx, args, true)?;
    cx.reply.ok();
    Ok(())
}

fn renamenx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let renamed = rename_key(cx, args, false)?;
    cx.reply.integer(i64::from(renamed));
    Ok(())
}

fn move_key(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, db) = (args.key()?, args.bytes()?);
    let replaces = args.flag("REPLACE");
    if cx.settings.is_redis_cluster() {
        return Err(ReplyError::of(ErrorKind::Database, "ERR MOVE is not allowed in cluster mode"));
    }
    let from = cx.keys.db();
    let to = crate::common::database(db, cx.settings.databases)?;
    if from == to {
        return Err(ReplyError::SAME_OBJECT);
    }
    let exists = cx.keys.find(key).is_some();
    let is_taken = exists && cx.keys.in_database(to, |keys| keys.find(key).is_some());
    if !exists || is_taken && !replaces {
        cx.reply.integer(0);
        return Ok(());
    }
    if replaces {
        // Propagate UNLINK and a plain MOVE, because Redis replicas and Valkey replicas before 9.2 do not support
        // REPLACE.
        if let Some(old) = cx.keys.in_database(to, |keys| keys.remove(key)) {
            store::lazyfree::drop_entry(old);
            cx.keys.effects().rewrite(to, &[b"UNLINK", key]);
        }
        cx.keys.effects().rewrite(from, &[b"MOVE", key, db]);
    }
    if let Some(entry) = cx.keys.remove(key) {
        cx.keys.insert_as_new(to, entry);
    }
    if !is_taken {
        cx.keys.event_in(to, EventClasses::NEW, "new", key);
    }
    cx.keys.changed(key, EventClasses::GENERIC, "move_from");
    cx.keys.event_in(to, EventClasses::GENERIC, "move_to", key);
    cx.reply.integer(1);
    Ok(())
}

fn copy(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (from_key, to_key) = (args.key()?, args.key()?);
    let from = cx.keys.db();
    let mut to = from;
    let mut replaces = false;
    while !args.is_empty() {
        if args.flag("REPLACE") {
            replaces = true;
        } else if args.left() >= 2 && args.flag("DB") {
            to = crate::common::database(args.bytes()?, cx.settings.databases)?;
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    if cx.settings.is_redis_cluster() && to != 0 {
        return Err(ReplyError::of(
            ErrorKind::Database,
            "ERR Copying to another database is not allowed in cluster mode",
        ));
    }
    if from == to && from_key == to_key {
        return Err(ReplyError::SAME_OBJECT);
    }
    let Some(copied) = cx.keys.get(from_key).map(|entry| entry.copied(to_key)) else {
        cx.reply.integer(0);
        return Ok(());
    };
    let old_type = cx.keys.in_database(to, |keys| keys.find(to_key).map(Entry::type_of));
    if old_type.is_some() && !replaces {
        cx.reply.integer(0);
        return Ok(());
    }
    if let Some(old) = cx.keys.in_database(to, |keys| keys.remove(to_key)) {
        store::lazyfree::drop_entry(old);
    }
    let new_type = copied.type_of();
    let mut copied = payload::separate(cx, to_key, &copied).unwrap_or(copied);
    copied.detach();
    cx.keys.insert_as_new(to, copied);
    // A Redis replica would skip the command.
    if !new_type.data_type().info().has_stock_copy {
        cx.keys.select(to);
        crate::common::portable::log_contents(cx, to_key);
        cx.keys.select(from);
    }
    cx.keys.count_changes(1);
    cx.keys.event_in(to, EventClasses::NEW, "new", to_key);
    cx.keys.event_in(to, EventClasses::GENERIC, "copy_to", to_key);
    cx.keys.replaced(to, to_key, old_type, new_type);
    cx.reply.integer(1);
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::generic("del", -2, flags!(WRITE), del)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RM | DELETE))])
        .since("1.0.0")
        .summary("Deletes keys.")
        .complexity(
            "O(K) for K keys, plus the time to free their elements. lazyfree-lazy-user-del moves that to a \
             background thread.",
        )
        .syntax("key:key...")
        .tips(&[CommandTip::ToShardsOfKeys, CommandTip::SumOfReplies]),
    row::generic("unlink", -2, flags!(WRITE | FAST), unlink)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RM | DELETE))])
        .since("4.0.0")
        .summary("Deletes keys, and frees large values in the background.")
        .complexity("O(K) for K keys, whatever their size.")
        .syntax("key:key...")
        .tips(&[CommandTip::ToShardsOfKeys, CommandTip::SumOfReplies]),
    row::generic("exists", -2, flags!(READONLY | FAST), exists)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO))])
        .since("1.0.0")
        .summary("Returns how many of the keys exist.")
        .complexity("O(K) for K keys.")
        .syntax("key:key...")
        .tips(&[CommandTip::ToShardsOfKeys, CommandTip::SumOfReplies]),
    row::generic("type", 2, flags!(READONLY | FAST), type_of)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("1.0.0")
        .summary("Returns the type of a key's value.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::generic("rename", 3, flags!(WRITE), rename)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(OW | UPDATE)),
        ])
        .since("1.0.0")
        .summary("Renames a key, replacing any key with the new name.")
        .complexity("O(1). A large value that it overwrites is freed in the background.")
        .syntax("key:key newkey:key#1"),
    row::generic("renamenx", 3, flags!(WRITE | FAST), renamenx)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::index(2).flags(key!(OW | INSERT)),
        ])
        .since("1.0.0")
        .summary("Renames a key if the new name does not exist.")
        .complexity("O(1)")
        .syntax("key:key newkey:key#1"),
    row::generic("touch", -2, flags!(READONLY | FAST), touch)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO))])
        .since("3.2.1")
        .summary("Updates the access time of keys, and returns how many exist.")
        .complexity("O(K) for K keys.")
        .syntax("key:key...")
        .tips(&[CommandTip::ToShardsOfKeys, CommandTip::SumOfReplies]),
    row::generic("move", 3, flags!(WRITE | FAST | TWO_DATABASES | EXCLUSIVE), move_key)
        .extra_option("REPLACE")
        .databases(DatabaseSpec::Arguments(&[2]))
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("1.0.0")
        .summary("Moves a key to another database.")
        .complexity("O(1)")
        .syntax("key:key db:integer [REPLACE]"),
    row::generic("copy", -3, flags!(WRITE | DENYOOM | TWO_DATABASES | EXCLUSIVE), copy)
        .databases(DatabaseSpec::Keyword("DB", 3))
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS)), KeySpec::index(2).flags(key!(OW | UPDATE))])
        .since("6.2.0")
        .summary("Copies a value to another key.")
        .complexity(
            "O(1): both keys share the value until one of them changes. With maxmemory, O(B) to copy B bytes \
             immediately.",
        )
        .syntax("source:key destination:key#1 [DB=destination-db:integer] [REPLACE]"),
];
