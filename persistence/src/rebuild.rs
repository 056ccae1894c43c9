//! Encodes a key as the commands that create it, for the base of an AOF with `aof-use-rdb-preamble no`.

use std::io::Read;
use std::ops::Range;

use keyspace::table::TableItem;
use keyspace::{Entry, Object, ValueRef, with_value};
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};

use crate::aof::commands::command;
use crate::rdb::types::stream::rebuild::StreamRebuilder;
use crate::rdb::types::{ValueCodec, string};
use crate::rdb::{DecodedValue, RawKeyRecord, RdbError, ValueBody};
use crate::streaming_buffer::StreamingBuffer;

/// Appends the commands that create an entry.
pub fn entry(out: &mut Vec<u8>, entry: &Entry) {
    parts_in_pieces(&mut StreamingBuffer::whole(out), entry.key(), entry.expire_at_ms(), entry.value());
    if entry.is_blessed() {
        command(out, &blessing(entry.key()));
    }
}

/// Returns the command that protects a key from eviction.
pub fn blessing(key: &[u8]) -> [&[u8]; 4] {
    [b"BLESS", b"SET", key, b"NO-EVICT"]
}

/// Generates the commands that recreate a large collection or stream, and passes them to `send` in batches, each with
/// its command count. `open` reads a byte range of the RDB file. Returns the number of elements that have not expired
/// by `at_ms`.
pub fn raw_parts<R: Read, E: From<RdbError>>(
    raw: &RawKeyRecord<'_>,
    open: impl Fn(Range<u64>) -> R,
    at_ms: i64,
    mut send: impl FnMut(&[u8], usize) -> Result<(), E>,
) -> Result<usize, E> {
    let mut items = raw.range.clone();
    let mut tail = (0, None);
    if let ValueBody::Stream { tail_at } = raw.body {
        let mut bytes = Vec::new();
        open(tail_at..items.end)
            .read_to_end(&mut bytes)
            .map_err(|source| RdbError::Io { offset: tail_at, source })?;
        (items.end, tail) = (tail_at, raw.form.decode_tail(&bytes, &raw.supplement)?);
    }
    let mut stream = match &tail {
        (len, Some(DecodedValue::Object(Object::Stream(groups)))) => {
            Some(StreamRebuilder::new(&raw.key, groups, *len))
        }
        _ => None,
    };
    let mut send = |mut out: Vec<u8>| {
        // Set the expiry in every batch, so that a partially restored key also expires.
        if let Some(at_ms) = raw.expire_at_ms {
            command(&mut out, &[b"PEXPIREAT", &raw.key, at_ms.to_string().as_bytes()]);
        }
        send(&out, count_commands(&out))
    };
    let mut elements = 0;
    raw.form.for_each_part(&mut open(items), &mut |part| {
        let mut out = Vec::new();
        elements += raw_part(&mut out, &raw.key, part, stream.as_mut(), at_ms);
        send(out)
    })?;
    if let Some(stream) = stream {
        let mut out = Vec::new();
        stream.finish(&mut StreamingBuffer::whole(&mut out));
        send(out)?;
    }
    Ok(elements)
}

fn count_commands(mut bytes: &[u8]) -> usize {
    let limits = RequestLimits { bulk_max: bytes.len() as i64, unauthenticated: false };
    let mut progress = RequestParser::default();
    let mut count = 0;
    while let Ok(ParseOutcome::Command { consumed }) = progress.advance(bytes, &limits) {
        bytes = &bytes[consumed..];
        count += 1;
        progress.reset();
    }
    count
}

fn raw_part(
    out: &mut Vec<u8>,
    key: &[u8],
    part: DecodedValue,
    stream: Option<&mut StreamRebuilder<'_>>,
    at_ms: i64,
) -> usize {
    if let (Some(stream), DecodedValue::Object(Object::Stream(entries))) = (stream, &part) {
        stream.entries(&mut StreamingBuffer::whole(out), entries);
        return entries.metadata().len as usize;
    }
    let made = part.into_entry(key, None);
    entry(out, &made);
    let expired = made.timed_fields().map_or(0, |fields| fields.overdue_len(at_ms));
    made.value().object().map_or(0, |object| object.len() - expired)
}

/// Appends the commands that create a key. Takes the key, expire time and value instead of a borrowed `Entry`, so that
/// a large value can be streamed after the lock on its slot has been released.
pub fn parts_in_pieces(
    out: &mut StreamingBuffer<'_, '_>,
    key: &[u8],
    expire_at_ms: Option<i64>,
    value: ValueRef<'_>,
) {
    match value {
        ValueRef::Int(n) => string::rebuild(out, key, n.to_string().as_bytes()),
        ValueRef::String(value) => string::rebuild(out, key, &value.to_bytes()),
        ValueRef::Object(object) => with_value!(&*object, value => value.rebuild(out, key)),
    }
    if let Some(at_ms) = expire_at_ms {
        command(out, &[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
    }
}
