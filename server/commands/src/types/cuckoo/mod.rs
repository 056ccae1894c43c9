//! Cuckoo filter commands. Those that create a filter or add items are in `add`.

mod add;

use crate::common::optional_types;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::cuckoo::{CuckooHeader, CuckooValue, HEADER_CURSOR};

const NOT_FOUND: ReplyError = ReplyError::of_state("ERR not found");
const EXISTS: ReplyError = ReplyError::of_state("ERR item exists");
const BAD_CURSOR: ReplyError = ReplyError::fixed("Invalid position");
const NO_MEMORY: &str = "ERR Insufficient memory to create filter";

const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const UPDATES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | UPDATE))];

const CHUNK_BYTES_MAX: usize = 16 << 20;
/// The overhead that CF.INFO adds to the size of the tables, matching Redis.
const FILTER_BYTES: u64 = 40;
const TABLE_BYTES: u64 = 16;

/// CF.EXISTS. As in CF.COUNT, a key of another type is treated as an empty filter.
fn exists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed::<CuckooValue>(args.key()?).ok().flatten();
    for item in args.rest() {
        cx.reply.boolean(filter.as_ref().is_some_and(|filter| filter.contains(item)));
    }
    Ok(())
}

fn mexists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.reply.array(args.left() - 1);
    exists(cx, args)
}

fn count(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (filter, item) = (cx.keys.typed::<CuckooValue>(args.key()?).ok().flatten(), args.bytes()?);
    cx.reply.integer(filter.map_or(0, |filter| filter.count(item)) as i64);
    Ok(())
}

fn del(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed_mut::<CuckooValue>(args.key()?).ok().flatten();
    let is_removed = filter.ok_or(ReplyError::of_state("Not found"))?.remove(args.bytes()?);
    if is_removed {
        cx.keys.count_changes(1)
    } else {
        cx.keys.unchanged()
    }
    cx.reply.boolean(is_removed);
    Ok(())
}

fn compact(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed_mut::<CuckooValue>(args.key()?).ok().flatten();
    filter.ok_or(ReplyError::of_state("Cuckoo filter was not found"))?.compact(true);
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let header = cx.keys.typed::<CuckooValue>(args.key()?)?.ok_or(NOT_FOUND)?.header();
    let fields = [
        ("Size", FILTER_BYTES + header.tables * TABLE_BYTES + header.bytes().unwrap_or(0)),
        ("Number of buckets", header.buckets),
        ("Number of filters", header.tables),
        ("Number of items inserted", header.items),
        ("Number of items deleted", header.deletions),
        ("Bucket size", header.params.bucket_size.into()),
        ("Expansion rate", header.params.expansion.into()),
        ("Max iterations", header.params.max_iterations.into()),
    ];
    crate::common::numbers_by_name(&mut cx.reply, &fields);
    Ok(())
}

fn debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let CuckooHeader { params, buckets, tables, items, deletions } =
        cx.keys.typed::<CuckooValue>(args.key()?)?.ok_or(NOT_FOUND)?.header();
    let [bucket_size, iterations, expansion] = params.numbers();
    cx.reply.text(&format!(
        "bktsize:{bucket_size} buckets:{buckets} items:{items} deletes:{deletions} filters:{tables} \
         max_iterations:{iterations} expansion:{expansion}"
    ));
    Ok(())
}

fn scandump(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = args.i64_in(0..=i64::MAX, BAD_CURSOR)? as u64;
    let filter = cx.keys.typed::<CuckooValue>(key)?.ok_or(NOT_FOUND)?;
    let next = match (filter.header(), cursor) {
        (CuckooHeader { items: 0, .. }, _) => None,
        (header, 0) => Some((HEADER_CURSOR, header.to_chunk())),
        _ => filter.chunk_after(cursor, CHUNK_BYTES_MAX),
    };
    cx.reply.array(2);
    cx.reply.integer(next.as_ref().map_or(0, |(cursor, _)| *cursor as i64));
    cx.reply.bulk_or_null(next.as_ref().map(|(_, chunk)| &chunk[..]));
    Ok(())
}

fn loadchunk(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = args.i64().ok().filter(|cursor| *cursor != 0).ok_or(BAD_CURSOR)?;
    let (cursor, chunk) = (u64::try_from(cursor).unwrap_or(0), args.bytes()?);
    if cursor == HEADER_CURSOR {
        if cx.keys.find_typed::<CuckooValue>(key)?.is_some() {
            return Err(EXISTS);
        }
        let header = CuckooHeader::parse(chunk).ok_or(ReplyError::fixed("Invalid header"))?;
        let bytes = header.bytes().ok_or(ReplyError::fixed("Couldn't create filter!"))?;
        optional_types::create(cx, key, bytes, NO_MEMORY, || CuckooValue::empty(header))?;
    } else {
        let loaded = cx.keys.typed_mut::<CuckooValue>(key)?.ok_or(NOT_FOUND)?.load_chunk(cursor, chunk);
        loaded.ok_or(ReplyError::of_state("Couldn't load chunk!"))?;
    }
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

impl TypeCommands for CuckooValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[add::COMMANDS, COMMANDS];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}

const COMMANDS: &[CommandSpec] = &[
    row::cuckoo("cf.exists", 3, flags!(READONLY | FAST), exists)
        .keys(READS)
        .since("1.0.0")
        .summary("Checks whether an item is probably in a Cuckoo filter.")
        .complexity("O(T) for T tables.")
        .syntax("key:key item"),
    row::cuckoo("cf.mexists", -3, flags!(READONLY | FAST), mexists)
        .keys(READS)
        .since("1.0.0")
        .summary("Checks which items are probably in a Cuckoo filter.")
        .complexity("O(M*T) for M items and T tables.")
        .syntax("key:key item..."),
    row::cuckoo("cf.count", 3, flags!(READONLY | FAST), count)
        .keys(READS)
        .since("1.0.0")
        .summary("Estimates how often an item is in a Cuckoo filter.")
        .complexity("O(T) for T tables.")
        .syntax("key:key item"),
    row::cuckoo("cf.del", 3, flags!(WRITE | FAST), del)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("1.0.0")
        .summary("Removes one occurrence of an item from a Cuckoo filter.")
        .complexity("O(T) for T tables, plus an occasional CF.COMPACT.")
        .syntax("key:key item"),
    row::cuckoo("cf.compact", 2, flags!(WRITE), compact)
        .keys(UPDATES)
        .since("1.0.0")
        .summary("Moves the items of a Cuckoo filter to its older tables, and frees emptied ones.")
        .complexity("O(B*T) for a filter of B bytes in T tables.")
        .syntax("key:key"),
    row::cuckoo("cf.info", 2, flags!(READONLY | FAST), info)
        .acl(acl!(CUCKOO | FAST))
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Returns the size and settings of a Cuckoo filter.")
        .complexity("O(T) for T tables.")
        .syntax("key:key"),
    row::cuckoo("cf.debug", 2, flags!(READONLY | FAST), debug)
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Describes a Cuckoo filter in one line.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::cuckoo("cf.scandump", 3, flags!(READONLY | FAST), scandump)
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Returns the next chunk of a Cuckoo filter.")
        .complexity("O(B) for a chunk of B bytes.")
        .syntax("key:key iterator:integer"),
    row::cuckoo("cf.loadchunk", 4, flags!(WRITE | DENYOOM), loadchunk)
        .keys(UPDATES)
        .since("1.0.0")
        .summary("Stores a chunk from CF.SCANDUMP.")
        .complexity("O(B) for a chunk of B bytes.")
        .syntax("key:key iterator:integer data"),
];
