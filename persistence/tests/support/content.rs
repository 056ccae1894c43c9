//! The content of a value, independent of its encoding.

use keyspace::types::stream::{ConsumerGroup, StreamEntry, StreamId, StreamMetadata, StreamValue};
use keyspace::{Object, ValueRef};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(PartialEq, Debug)]
pub(crate) enum Content {
    Str(Vec<u8>),
    List(Vec<Vec<u8>>),
    Set(BTreeSet<Vec<u8>>),
    /// Members with the bits of their scores.
    ZSet(Vec<(Vec<u8>, u64)>),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    Stream(Stream),
    /// The header and the bitmaps.
    Bloom(Vec<u8>),
    /// The payload of DUMP.
    Sketch(Vec<u8>),
    Json(Vec<u8>),
}

#[derive(PartialEq, Debug)]
pub(crate) struct Stream {
    metadata: StreamMetadata,
    entries: Vec<(StreamId, Pairs)>,
    groups: Vec<GroupContent>,
}

/// The name, last ID, entries read, pending entries and consumers of a group.
type GroupContent = (Vec<u8>, StreamId, Option<i64>, Vec<Pending>, Vec<Vec<u8>>);
/// The ID, delivery time, delivery count and consumer of a pending entry.
type Pending = (StreamId, i64, u64, Vec<u8>);
type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

fn stream(stream: &StreamValue) -> Stream {
    let fields = |entry: &StreamEntry<'_>| {
        entry.fields().map(|(name, value)| (name.to_vec(), value.to_vec())).collect()
    };
    let group = |(name, group): (&[u8], &ConsumerGroup)| {
        let pending = group.pending_in(StreamId::MIN..=StreamId::MAX);
        let owner = |pending| group.owner(pending).to_vec();
        let pending =
            pending.map(|(id, it)| (id, it.delivery_time_ms, it.delivery_count, owner(it))).collect();
        let consumers = group.consumers().map(|consumer| consumer.name().to_vec()).collect();
        (name.to_vec(), group.last_id(), group.entries_read(), pending, consumers)
    };
    let mut entries = Vec::new();
    stream.visit_all(|entry| entries.push((entry.id, fields(entry))));
    Stream { metadata: *stream.metadata(), entries, groups: stream.groups().map(group).collect() }
}

/// Formats the content as one line. Long lines are truncated, followed by the length and CRC of the whole line.
impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 200;
        let join = |texts: Vec<String>| texts.join(" ");
        let text = |bytes: &Vec<u8>| bytes.escape_ascii().to_string();
        let pair = |(left, right): (&Vec<u8>, &Vec<u8>)| format!("{}={}", text(left), text(right));
        let line = match self {
            Content::Str(bytes) | Content::Bloom(bytes) | Content::Sketch(bytes) | Content::Json(bytes) => {
                text(bytes)
            }
            Content::List(elements) => join(elements.iter().map(text).collect()),
            Content::Set(members) => join(members.iter().map(text).collect()),
            Content::ZSet(members) => join(
                members
                    .iter()
                    .map(|(member, bits)| format!("{}={}", text(member), f64::from_bits(*bits)))
                    .collect(),
            ),
            Content::Hash(fields) => join(fields.iter().map(pair).collect()),
            Content::Stream(stream) => stream.to_string(),
        };
        match line.get(..SHOWN) {
            Some(start) => {
                let crc = balas_persistence::crc64::crc64(0, line.as_bytes());
                write!(f, "{start}… {} bytes, CRC {crc:016x}", line.len())
            }
            None => f.write_str(&line),
        }
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
        let metadata = &self.metadata;
        write!(
            f,
            "last {} deleted {} added {}:",
            metadata.last_id, metadata.max_deleted_id, metadata.entries_added
        )?;
        for (id, fields) in &self.entries {
            write!(f, " {id}")?;
            fields.iter().try_for_each(|(name, value)| write!(f, " {}={}", text(name), text(value)))?;
        }
        for (name, last_id, read, pending, consumers) in &self.groups {
            let consumers: Vec<_> = consumers.iter().map(|name| text(name)).collect();
            write!(f, "; group {} last {last_id} read {read:?} of {}", text(name), consumers.join(","))?;
            for (id, _, count, owner) in pending {
                write!(f, " {id}×{count}→{}", text(owner))?;
            }
        }
        Ok(())
    }
}

pub(crate) fn content(value: ValueRef<'_>) -> Content {
    match value {
        ValueRef::Int(value) => Content::Str(value.to_string().into_bytes()),
        ValueRef::String(string) => Content::Str(string.to_bytes().into_owned()),
        ValueRef::Object(object) => match &*object {
            Object::String(string) => Content::Str(string.to_bytes().into_owned()),
            Object::List(list) => Content::List(list.texts().collect()),
            Object::Set(set) => Content::Set(set.iter().map(|e| e.to_vec()).collect()),
            Object::ZSet(zset) => {
                Content::ZSet(zset.iter().map(|(member, score)| (member.to_vec(), score.to_bits())).collect())
            }
            Object::Hash(hash) => {
                Content::Hash(hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect())
            }
            Object::Bloom(filter) => {
                let parts = filter.layers().iter().flat_map(|layer| layer.bitmap().parts_from(0));
                Content::Bloom(parts.fold(filter.header(), |all, part| [&all, &*part].concat()))
            }
            Object::Cuckoo(_)
            | Object::CountMin(_)
            | Object::TopK(_)
            | Object::TDigest(_)
            | Object::Array(_)
            | Object::PathHash(_)
            | Object::TimeSeries(_)
            | Object::VectorSet(_) => {
                Content::Sketch(balas_persistence::rdb::dump(ValueRef::Object(object), false))
            }
            Object::Json(document) => Content::Json(document.to_text()),
            Object::Stream(value) => Content::Stream(stream(value)),
        },
    }
}

pub(crate) fn encoding_name(entry: &keyspace::Entry) -> &'static str {
    match entry.value() {
        ValueRef::Object(object) => object.encoding_name(),
        _ => entry.string_encoding().map_or("?", |encoding| encoding.name()),
    }
}
