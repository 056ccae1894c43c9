//! BF.SCANDUMP and BF.LOADCHUNK, which copy a Bloom filter in pieces.

use super::{NOT_FOUND, READS};
use crate::common::memory_check::MemoryCheck;
use crate::common::optional_types;
use crate::common::prelude::*;
use keyspace::object::TypedValue;
use keyspace::types::bloom::{BloomHeader, BloomValue, HEADER_CURSOR, LoadChunkError};

const CHUNK_BYTES_MAX: usize = 16 << 20;
const BAD_DATA: ReplyError = ReplyError::fixed("ERR received bad data");

fn scandump(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed::<BloomValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let cursor = args.i64().map_err(|_| ReplyError::fixed("Second argument must be numeric"))?;
    let (cursor, chunk) = match u64::try_from(cursor) {
        Ok(0) => (HEADER_CURSOR, filter.header()),
        cursor => {
            cursor.ok().and_then(|cursor| filter.chunk_after(cursor, CHUNK_BYTES_MAX)).unwrap_or_default()
        }
    };
    cx.reply.array(2);
    cx.reply.integer(cursor as i64);
    cx.reply.bulk(&chunk);
    Ok(())
}

fn loadchunk(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let cursor = args.i64().map_err(|_| ReplyError::fixed("ERR Second argument must be numeric"))?;
    let cursor = u64::try_from(cursor).unwrap_or(0);
    let chunk = args.bytes()?;
    let loaded = cx.keys.typed_mut::<BloomValue>(key)?.map(|mut filter| filter.load_chunk(cursor, chunk));
    match loaded {
        Some(Ok(())) => {}
        Some(Err(LoadChunkError::Cursor)) => return Err(BAD_DATA),
        Some(Err(LoadChunkError::Position)) => {
            return Err(ReplyError::of_state("ERR invalid offset - no link found"));
        }
        Some(Err(LoadChunkError::Length)) => {
            return Err(ReplyError::of_state("ERR invalid chunk - Too big for current filter"));
        }
        None if cursor == HEADER_CURSOR => {
            let header = BloomHeader::parse(chunk).ok_or(BAD_DATA)?;
            optional_types::admit(cx, key, Type::Bloom)?;
            MemoryCheck::of(cx).check(header.bytes())?;
            cx.keys.insert(key, NewValue::Object(header.allocate().into_object()), None);
        }
        None => return Err(NOT_FOUND),
    }
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::bloom("bf.scandump", 3, flags!(READONLY | FAST), scandump)
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Returns the next chunk of a Bloom filter.")
        .complexity("O(B) for a chunk of B bytes.")
        .syntax("key:key iterator:integer"),
    row::bloom("bf.loadchunk", 4, flags!(WRITE | DENYOOM), loadchunk)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("1.0.0")
        .summary("Stores a chunk from BF.SCANDUMP.")
        .complexity("O(B) for a chunk of B bytes.")
        .syntax("key:key iterator:integer data"),
];
