//! Encodes a dataset as commands, for the base of an AOF with `aof-use-rdb-preamble no`. The elements of a large
//! value are divided among several commands.

use std::collections::BTreeSet;

use keyspace::listpack::Element;
use keyspace::table::Item;
use keyspace::types::hash::HashValue;
use keyspace::types::number::double_text;
use keyspace::types::stream::{StreamId, StreamValue};
use keyspace::{Entry, Object, ValueRef};

use super::guarded::Guarded;
use crate::pieces::Pieces;

/// The maximum number of elements in one command, as in Redis.
const ELEMENTS_MAX: usize = 64;

type Text = Vec<u8>;

/// Appends the commands that create an entry.
pub fn entry(out: &mut Vec<u8>, entry: &Entry) {
    parts(out, entry.key(), entry.expire_at_ms(), entry.value());
}

/// Like [`entry`], for the parts of an entry whose slot is no longer locked.
pub fn parts(out: &mut Vec<u8>, key: &[u8], expire_at_ms: Option<i64>, value: ValueRef<'_>) {
    parts_in_pieces(&mut Pieces::whole(out), key, expire_at_ms, value);
}

/// Like [`parts`], for a large value.
pub fn parts_in_pieces(out: &mut Pieces<'_, '_>, key: &[u8], expire_at_ms: Option<i64>, value: ValueRef<'_>) {
    match value {
        ValueRef::Int(n) => command(out, &[b"SET", key, n.to_string().as_bytes()]),
        ValueRef::Bytes(bytes) => command(out, &[b"SET", key, bytes]),
        ValueRef::Object(object) => self::object(out, key, &object),
    }
    if let Some(at_ms) = expire_at_ms {
        command(out, &[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
    }
}

pub fn select_db(out: &mut Vec<u8>, db: u64) {
    command(out, &[b"SELECT", db.to_string().as_bytes()]);
}

/// Appends the command that loads a function library.
pub fn function(out: &mut Vec<u8>, code: &[u8]) {
    command(out, &[b"FUNCTION", b"LOAD", code]);
}

fn object(out: &mut Pieces<'_, '_>, key: &[u8], object: &Object) {
    let one = |element: Element<'_>| [element.to_vec()];
    match object {
        Object::Str(bytes) => command(out, &[b"SET", key, bytes]),
        Object::Patched(string) => command(out, &[b"SET", key, &string.to_bytes()]),
        Object::List(list) => batches(out, b"RPUSH", key, list.iter().map(one)),
        Object::Set(set) => batches(out, b"SADD", key, set.iter().map(one)),
        Object::ZSet(zset) => {
            batches(
                out,
                b"ZADD",
                key,
                zset.iter().map(|(member, score)| [double_text(score), member.to_vec()]),
            );
        }
        Object::Hash(hash) => self::hash(out, key, hash),
        Object::Stream(stream) => self::stream(out, key, stream),
    }
}

fn hash(out: &mut Pieces<'_, '_>, key: &[u8], hash: &HashValue) {
    batches(out, b"HSET", key, hash.iter().map(|(field, value)| [field.to_vec(), value.to_vec()]));
    if !hash.expires() {
        return;
    }
    for field in hash.fields() {
        if let Some(at_ms) = field.expires_at_ms {
            let field = field.name.to_text();
            command(out, &[b"HPEXPIREAT", key, at_ms.to_string().as_bytes(), b"FIELDS", b"1", &field]);
            out.pass_on();
        }
    }
}

/// XCLAIM ignores IDs that are not in the stream. So pending entries that were deleted or trimmed get a
/// placeholder, which is removed after they are claimed.
fn stream(out: &mut Pieces<'_, '_>, key: &[u8], stream: &StreamValue) {
    let placeholders = removed_but_pending(stream);
    stream_entries(out, key, stream, &placeholders);
    stream_groups(out, key, stream);
    stream_state(out, key, stream);
    let (trimmed, deleted): (Vec<_>, Vec<_>) = placeholders.iter().partition(|&&id| is_trimmed(stream, id));
    batches(out, b"XDEL", key, deleted.iter().map(|id: &StreamId| [id.to_string().into_bytes()]));
    if !trimmed.is_empty() {
        command(out, &[b"XTRIM", key, b"MAXLEN", stream.len().to_string().as_bytes()]);
    }
}

/// Whether an ID is before all entries.
fn is_trimmed(stream: &StreamValue, id: StreamId) -> bool {
    stream.is_empty() || id < stream.marks().first_id
}

/// Returns the IDs that are pending, but not in the stream, in order. Leaves out those that the stream cannot
/// have had according to its metadata, which XSETID can change.
fn removed_but_pending(stream: &StreamValue) -> Vec<StreamId> {
    let marks = stream.marks();
    let mut ids = BTreeSet::new();
    for (_, group) in stream.groups() {
        let mut entries = stream.finder();
        let pending = group.pending_in(StreamId::MIN..=marks.last_id).map(|(id, _)| id);
        ids.extend(pending.filter(|&id| id != StreamId::MIN && entries.find(id).is_none()));
    }
    let removed = marks.entries_added.saturating_sub(marks.len) as usize;
    ids.into_iter().filter(|&id| is_trimmed(stream, id) || id <= marks.max_deleted_id).take(removed).collect()
}

/// Appends the commands that create the entries and the metadata of a stream.
fn stream_entries(out: &mut Pieces<'_, '_>, key: &[u8], stream: &StreamValue, placeholders: &[StreamId]) {
    let add_placeholder = |out: &mut Pieces<'_, '_>, id: &StreamId| {
        command(out, &[b"XADD", key, id.to_string().as_bytes(), b"x", b"y"]);
        out.pass_on();
    };
    let mut placeholders = placeholders.iter().peekable();
    if stream.is_empty() && placeholders.peek().is_none() {
        // XADD with MAXLEN 0 creates an empty stream.
        command(out, &[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"x", b"y"]);
    }
    for entry in stream.range(StreamId::MIN, StreamId::MAX) {
        while let Some(id) = placeholders.next_if(|&&id| id < entry.id) {
            add_placeholder(out, id);
        }
        let mut words = vec![b"XADD".to_vec(), key.to_vec(), entry.id.to_string().into_bytes()];
        words.extend(entry.fields().flat_map(|(field, value)| [field.to_vec(), value.to_vec()]));
        owned_command(out, &words);
        out.pass_on();
    }
    placeholders.for_each(|id| add_placeholder(out, id));
    let marks = stream.marks();
    let (last, added, deleted) =
        (marks.last_id.to_string(), marks.entries_added.to_string(), marks.max_deleted_id.to_string());
    let [last, added, deleted] = [&last, &added, &deleted].map(|text| text.as_bytes());
    command(out, &[b"XSETID", key, last, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted]);
}

fn stream_groups(out: &mut Pieces<'_, '_>, key: &[u8], stream: &StreamValue) {
    for (name, group) in stream.groups() {
        let (last, read) = (group.last_id().to_string(), group.entries_read().unwrap_or(-1).to_string());
        let (last, read) = (last.as_bytes(), read.as_bytes());
        command(out, &[b"XGROUP", b"CREATE", key, name, last, b"ENTRIESREAD", read]);
        for consumer in group.consumers() {
            command(out, &[b"XGROUP", b"CREATECONSUMER", key, name, consumer.name()]);
            for (id, pending) in group.pending_of(consumer, StreamId::MIN..=StreamId::MAX) {
                let [id, time, count] = [
                    id.to_string(),
                    pending.delivery_time_ms.to_string(),
                    pending.delivery_count.to_string(),
                ];
                let (id, time, count) = (id.as_bytes(), time.as_bytes(), count.as_bytes());
                let head: [&[u8]; 6] = [b"XCLAIM", key, name, consumer.name(), b"0", id];
                let tail: [&[u8]; 6] = [b"TIME", time, b"RETRYCOUNT", count, b"JUSTID", b"FORCE"];
                command(out, &[head, tail].concat());
                out.pass_on();
            }
        }
    }
}

/// Appends the commands that release entries and make the records of IDMP.
fn stream_state(out: &mut Pieces<'_, '_>, key: &[u8], stream: &StreamValue) {
    let emit = |words: &[&[u8]]| {
        command(out, words);
        out.pass_on();
    };
    Guarded { key, emit }.whole_state(stream, true);
}

/// Appends `name` with `key` and `items`, in commands of at most [`ELEMENTS_MAX`] items each.
fn batches<const N: usize>(
    out: &mut Pieces<'_, '_>,
    name: &[u8],
    key: &[u8],
    items: impl Iterator<Item = [Text; N]>,
) {
    let mut words: Vec<Text> = Vec::new();
    let mut count = 0;
    let finish_batch = |words: &mut Vec<Text>, out: &mut Pieces<'_, '_>| {
        let all: Vec<&[u8]> = [name, key].into_iter().chain(words.iter().map(Vec::as_slice)).collect();
        command(out, &all);
        out.pass_on();
        words.clear();
    };
    for item in items {
        words.extend(item);
        count += 1;
        if count == ELEMENTS_MAX {
            finish_batch(&mut words, out);
            count = 0;
        }
    }
    if count > 0 {
        finish_batch(&mut words, out);
    }
}

fn owned_command(out: &mut Vec<u8>, words: &[Text]) {
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    command(out, &words);
}

fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}
