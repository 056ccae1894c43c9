//! CLUSTER SYNCSLOTS and TRIMSLOTS, which a Redis or Valkey master sends to its replicas during an atomic slot
//! migration.

use super::cluster::arguments::slot;
use crate::common::prelude::*;
use keyspace::table::TableItem;
use protocol::Slot;
use protocol::number::parse_u64;
use std::collections::BTreeSet;

/// CLUSTER SYNCSLOTS. Messages from other masters are passed on to `cluster::migrations`.
///
/// If the command comes from this node's master or the AOF, only the start and end of a slot import are recorded. The
/// imported keys arrive separately, as ordinary commands, and the remaining messages concern only the source and target
/// masters.
pub(super) fn syncslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if !cx.session.must_obey() {
        return super::cluster::migrations::syncslots(cx, args);
    }
    let words: Vec<&[u8]> = args.rest().collect();
    let is = |name: &str| words.first().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let after = |name: &str| {
        let at = words.iter().position(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        at.map_or(&[][..], |at| &words[at + 1..])
    };
    let imports = cx.server.data.imports();
    match (after("NAME").first(), after("ASM-TASK").first()) {
        (Some(name), _) if is("ESTABLISH") => {
            let ranges = after("SLOTSRANGE")
                .as_chunks::<2>()
                .0
                .iter()
                .map_while(|pair| parse_u64(pair[0]).zip(parse_u64(pair[1])));
            imports.begin(name, ranges.collect());
        }
        (Some(name), _) if is("FINISH") => imports.end(name),
        (_, Some(task)) if is("CONF") => imports.note_redis_task(task),
        _ => {}
    }
    cx.reply.ok();
    Ok(())
}

/// Deletes the keys in `slots` in standalone mode. Each key must be checked, because several slots share one hash table
/// in that mode.
fn trim_partitions(cx: &mut Cx<'_>, slots: &BTreeSet<Slot>) {
    let keyspace = cx.server.data.keyspace();
    let selected = cx.keys.db();
    for db in keyspace.dbs().iter() {
        cx.keys.select(db.index());
        for first in keyspace.used_slots(&[db.index()]) {
            let is_trimmed = |key: &&[u8]| slots.contains(&Slot::of(key));
            let keys: Vec<Box<[u8]>> =
                db.lock(first).iter().map(TableItem::key).filter(is_trimmed).map(Box::from).collect();
            keys.iter().for_each(|key| drop(cx.keys.remove(key)));
            cx.keys.unlock();
        }
    }
    cx.keys.select(selected);
}

/// TRIMSLOTS: deletes the keys of slots that this node neither serves nor imports.
fn trimslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let must_obey = cx.session.must_obey();
    if !cx.settings.cluster_enabled && !must_obey {
        return Err(ReplyError::CLUSTER_DISABLED);
    }
    let slots = slot_ranges(args)?;
    if let Some(routing) = cx.batch.routing.as_ref().filter(|_| !must_obey)
        && let Some(slot) =
            slots.iter().find(|&&slot| routing.is_mine(slot) || routing.importing_from(slot).is_some())
    {
        return Err(ReplyError::new(format!("ERR the slot {slot} is served by this node")));
    }
    // The deletions are propagated as DEL rather than TRIMSLOTS, which not every replica supports.
    cx.keys.unlock();
    let keys_before = cx.server.data.keyspace().len();
    if cx.settings.cluster_enabled {
        for slot in slots {
            if let Some(migrations) = &cx.server.migrations {
                migrations.note_flush(Some(slot));
            }
            cx.server.data.delete_slot(slot);
        }
    } else {
        trim_partitions(cx, &slots);
    }
    cx.keys.count_changes(keys_before.saturating_sub(cx.server.data.keyspace().len()) as u64);
    cx.keys.effects().keep_out_of_log();
    cx.reply.ok();
    Ok(())
}

/// Reads `RANGES count first last …`.
fn slot_ranges(args: &mut Args<'_>) -> Result<BTreeSet<Slot>, ReplyError> {
    if !args.flag("RANGES") {
        return Err(ReplyError::fixed("ERR missing ranges argument"));
    }
    if args.i64()?.checked_mul(2) != Some(args.left() as i64) {
        return Err(ReplyError::fixed("ERR invalid number of ranges"));
    }
    let mut slots = BTreeSet::new();
    while !args.is_empty() {
        let (first, last) = (slot(args.bytes()?)?, slot(args.bytes()?)?);
        if first > last {
            let text = format!("ERR start slot number {first} is greater than end slot number {last}");
            return Err(ReplyError::new(text));
        }
        if let Some(twice) =
            (first.get()..=last.get()).filter_map(Slot::new).find(|&slot| !slots.insert(slot))
        {
            return Err(ReplyError::new(format!("ERR Slot {twice} specified multiple times")));
        }
    }
    Ok(slots)
}

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::server("trimslots", -5, flags!(WRITE | EXCLUSIVE), trimslots)
        .databases(DatabaseSpec::All)
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("8.4.0")
        .summary("Deletes the keys of slots that this node does not serve.")
        .complexity("O(N) for N keys in those slots.")
        .syntax("RANGES=ranges{numranges:integer slots{startslot:integer endslot:integer}...}")];
