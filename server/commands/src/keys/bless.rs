//! BLESS, which protects keys from eviction.
//!
//! The flag stays when a command overwrites the key's value. RENAME, COPY and MOVE give the destination the source's flag.

use super::scan::VisibleKeys;
use crate::common::prelude::*;
use crate::common::{bounded, optional_types, reply_cursor, scan_cursor};
use keyspace::table::TableItem;
use persistence::rdb::BLESSED;
use protocol::{ReplyWriter, RespVersion};

const FLAG: &str = "NO-EVICT";
const DEFAULT_COUNT: i64 = 1024;

fn expect_flag(args: &mut Args<'_>) -> HandlerResult {
    if args.flag(FLAG) { Ok(()) } else { Err(ReplyError::SYNTAX) }
}

fn change(cx: &mut Cx<'_>, args: &mut Args<'_>, is_blessed: bool) -> HandlerResult {
    let key = args.key()?;
    expect_flag(args)?;
    let is_change = cx.keys.find(key).ok_or(ReplyError::NO_SUCH_KEY)?.is_blessed() != is_blessed;
    if is_change {
        if is_blessed {
            optional_types::admit_feature(cx, key, &BLESSED)?;
        }
        cx.keys.set_blessed(key, is_blessed);
        cx.keys.changed(key, EventClasses::GENERIC, if is_blessed { "bless" } else { "unbless" });
    }
    cx.reply.integer(is_change.into());
    Ok(())
}

fn set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    change(cx, args, true)
}

fn clear(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    change(cx, args, false)
}

fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let is_blessed = cx.keys.look(args.key()?).ok_or(ReplyError::NO_SUCH_KEY)?.is_blessed();
    cx.reply.array(is_blessed.into());
    if is_blessed {
        cx.reply.bulk(FLAG.as_bytes());
    }
    Ok(())
}

fn scan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cursor = scan_cursor(args)?;
    expect_flag(args)?;
    let count =
        if args.left() == 2 && args.flag("COUNT") { bounded(args, 1, i64::MAX)? } else { DEFAULT_COUNT };
    args.finish()?;
    if cursor == 0 {
        // As with SCAN, a reply that is complete after one call must be a point-in-time view.
        cx.stop_other_threads()?;
    }
    cx.keys.unlock();
    let (visible, rules) = (VisibleKeys::of(cx), *cx.keys.rules());
    let db = cx.server.data.keyspace().db(cx.keys.db()).ok_or(ReplyError::INVALID_DB)?;
    let (mut found, mut items) = (Vec::new(), 0);
    let next = db.scan_blessed(cursor, count as usize, |entry| {
        if (rules.ignores_expiry || !entry.is_expired(rules.now_ms)) && visible.contains(entry.key()) {
            ReplyWriter::new(&mut found, RespVersion::V2).bulk(entry.key());
            items += 1;
        }
    });
    reply_cursor(&mut cx.reply, next, items, &found);
    Ok(())
}

const CHANGES: &[KeySpec] = &[KeySpec::index(2).flags(key!(RW | UPDATE))];

/// Unlike in Redis, GET and SCAN are `READONLY`, so that they get the checks of other reads.
const BLESS: &[CommandSpec] = &[
    row::generic("set", 4, flags!(WRITE | DENYOOM | FAST), set)
        .acl(acl!(DANGEROUS))
        .keys(CHANGES)
        .since("8.12.0")
        .summary("Protects a key from eviction.")
        .complexity("O(log B) for B blessed keys.")
        .syntax("key:key NO-EVICT"),
    row::generic("clear", 4, flags!(WRITE | FAST), clear)
        .acl(acl!(DANGEROUS))
        .keys(CHANGES)
        .since("8.12.0")
        .summary("Allows a key to be evicted again.")
        .complexity("O(log B) for B blessed keys.")
        .syntax("key:key NO-EVICT"),
    row::generic("get", 3, flags!(READONLY | FAST), get)
        .keys(&[KeySpec::index(2).flags(key!(RO))])
        .since("8.12.0")
        .summary("Returns whether a key is protected from eviction.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::generic("scan", -4, flags!(READONLY | WALKS), scan)
        .since("8.12.0")
        .summary("Iterates over the keys that are protected from eviction.")
        .complexity("O(COUNT) per call. Other keys are not read.")
        .syntax("cursor:integer NO-EVICT [COUNT=count:integer]")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::SpecialRequest, CommandTip::SpecialResponse]),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("bless", flags!(), BLESS).since("8.12.0").summary("Protects keys from eviction.")];
