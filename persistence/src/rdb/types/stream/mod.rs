//! Streams. In the layout below, `N:` marks the fields added in RDB type N.
//!
//! ```text
//! | nodes | (ID, listpack) … | entries | last ID | 19: first ID, max deleted ID, entries added |
//! | groups | (name, last ID, 19: entries read, pending, consumers, 27: released) … | 26: IDMP |
//!
//! pending:   | count | (raw ID, delivery time, deliveries) … |
//! consumers: | count | (name, seen time, 21: active time, count, raw ID …) … |
//! ```
//!
//! An ID is encoded as two RDB lengths. A raw ID or node ID is two big-endian 64-bit integers. An unknown "entries
//! read" or "active time" is stored as -1. [`state`] handles the fields added in types 26 and 27: IDMP (idempotency)
//! records, and pending entries released by XNACK.

pub(crate) mod rebuild;
mod state;
mod wrapped;

use super::prelude::*;
use crate::rdb::encode::put_len;
use crate::rdb::input::DynReader;
use keyspace::types::EncodingLimits;
use keyspace::types::stream::{
    Consumer, ConsumerGroup, GroupLoadError, GroupLoader, StreamId, StreamMetadata, StreamNode, StreamValue,
};
use keyspace::{Keyspace, Type};
use state::{put_idempotency, put_released, read_idempotency};

/// IDMP and XNACK state. RDB formats older than Redis 8.8 cannot represent this state, so those files carry it in a
/// *supplement*, an extra field that only Balas reads.
const EXTENDED: DialectFeature = DialectFeature {
    of: Some(Type::Stream),
    capability: None,
    what: "state of IDMP and XNACK",
    dialects: &[Dialect::Redis88],
    is_essential: false,
    first_key: Keyspace::first_extended_stream,
};

const UNKNOWN: i64 = -1;

impl ValueCodec for StreamValue {
    const FEATURES: &'static [DialectFeature] = &[EXTENDED];

    fn feature(&self) -> Option<&'static DialectFeature> {
        self.is_extended().then_some(&EXTENDED)
    }

    fn kind(&self, dialect: Dialect) -> u8 {
        match dialect {
            Dialect::Redis70 => kind::STREAM_LISTPACKS_2,
            _ if self.is_extended() && EXTENDED.is_in(dialect) => kind::STREAM_LISTPACKS_5,
            _ => kind::STREAM_LISTPACKS_3,
        }
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        put_stream(encoder, out, self);
    }

    fn decodes(form: RdbType) -> bool {
        matches!(
            form.kind,
            kind::STREAM_LISTPACKS
                | kind::STREAM_LISTPACKS_2
                | kind::STREAM_LISTPACKS_3
                | kind::STREAM_LISTPACKS_4
                | kind::STREAM_LISTPACKS_5
        )
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        Ok(Some(DecodedValue::of(stream(decoder, form.kind)?)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild::stream(out, key, self);
    }

    fn supplement(&self, encoder: &Encoder) -> Option<Vec<u8>> {
        let is_incomplete = self.is_extended() && !EXTENDED.is_in(encoder.options().dialect);
        is_incomplete.then(|| state::supplement(encoder, self))
    }

    fn read_supplement(
        &mut self,
        input: &mut DynReader<'_>,
        limits: &EncodingLimits,
    ) -> Result<(), RdbError> {
        state::read_supplement(input, self, limits)
    }

    /// Removes expired IDMP records.
    fn drop_expired_state(&mut self, now_ms: i64) {
        if self.idempotency().is_some() {
            self.idempotency_mut().expire(now_ms, usize::MAX);
        }
    }
}

// ---- Encoding --------------------------------------------------------------------------------------------

fn put_stream(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, stream: &StreamValue) {
    let kind = stream.kind(encoder.options().dialect);
    put_len(out, stream.stored_node_count() as u64);
    for (id, pack) in stream.nodes() {
        encoder.string(out, &id.to_bytes());
        encoder.pack(out, &pack);
        out.flush_if_full();
    }
    let metadata = stream.metadata();
    put_len(out, metadata.len);
    put_id(out, metadata.last_id);
    put_id(out, metadata.first_id);
    put_id(out, metadata.max_deleted_id);
    put_len(out, metadata.entries_added);
    put_len(out, stream.group_count() as u64);
    for (name, group) in stream.groups() {
        encoder.string(out, name);
        put_group(encoder, out, kind, group);
    }
    if kind == kind::STREAM_LISTPACKS_5 {
        put_idempotency(encoder, out, stream);
    }
}

fn put_group(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, kind: u8, group: &ConsumerGroup) {
    put_id(out, group.last_id());
    put_len(out, group.entries_read().unwrap_or(UNKNOWN) as u64);
    put_len(out, group.pending_len() as u64);
    for (id, pending) in group.pending_in(StreamId::MIN..=StreamId::MAX) {
        out.extend_from_slice(&id.to_bytes());
        out.extend_from_slice(&pending.delivery_time_ms.to_le_bytes());
        put_len(out, pending.delivery_count);
        out.flush_if_full();
    }
    // Older RDB types require an owner for every pending entry. Entries released by XNACK have none, so assign them to
    // a consumer with an empty name, adding that consumer if necessary. The empty name sorts first, so the loop below
    // gives these entries to the first consumer.
    let mut orphans = if kind < kind::STREAM_LISTPACKS_5 { group.released_len() } else { 0 };
    let stand_in = (orphans > 0 && group.consumer(b"").is_none()).then(Consumer::default);
    put_len(out, (group.consumer_count() + usize::from(stand_in.is_some())) as u64);
    for consumer in stand_in.iter().chain(group.consumers()) {
        put_consumer(encoder, out, kind, consumer);
        let orphans = std::mem::take(&mut orphans);
        put_len(out, (consumer.pending_len() + orphans) as u64);
        for id in consumer.pending_ids().chain(group.released().take(orphans).map(|(id, _)| id)) {
            out.extend_from_slice(&id.to_bytes());
        }
        out.flush_if_full();
    }
    if kind == kind::STREAM_LISTPACKS_5 {
        put_released(out, group);
    }
}

/// Appends a consumer's name, seen time and, if the RDB type has the field, active time.
fn put_consumer(encoder: &Encoder, out: &mut Vec<u8>, kind: u8, consumer: &Consumer) {
    encoder.string(out, consumer.name());
    out.extend_from_slice(&consumer.seen_time_ms.to_le_bytes());
    if kind >= kind::STREAM_LISTPACKS_3 {
        out.extend_from_slice(&consumer.active_time_ms.unwrap_or(UNKNOWN).to_le_bytes());
    }
}

fn put_id(out: &mut Vec<u8>, id: StreamId) {
    put_len(out, id.ms);
    put_len(out, id.seq);
}

// ---- Decoding --------------------------------------------------------------------------------------------

fn stream_id(input: &mut DynReader<'_>) -> Result<StreamId, RdbError> {
    Ok(StreamId { ms: input.len()?, seq: input.len()? })
}

fn raw_stream_id(input: &mut DynReader<'_>) -> Result<StreamId, RdbError> {
    input.array().map(StreamId::from_bytes)
}

fn stream(decoder: &mut Decoder<'_>, kind: u8) -> Result<StreamValue, RdbError> {
    let nodes = stream_nodes(decoder)?;
    let (len, last_id) = (decoder.input.len()?, stream_id(decoder.input)?);
    let metadata = match kind {
        kind::STREAM_LISTPACKS => None,
        _ => Some(StreamMetadata {
            len,
            last_id,
            first_id: stream_id(decoder.input)?,
            max_deleted_id: stream_id(decoder.input)?,
            entries_added: decoder.input.len()?,
        }),
    };
    if len > 0 && nodes.is_empty() {
        return decoder.corrupt("Stream length inconsistent with rax entries");
    }
    let Ok(mut stream) = StreamValue::from_nodes(nodes, last_id, metadata) else {
        return decoder.corrupt("Listpack re-added with existing key");
    };
    for _ in 0..decoder.input.len()? {
        let name = decoder.input.string()?;
        let group = stream_group(decoder, kind, &stream)?;
        if !stream.insert_group(&name, group) {
            return decoder.corrupt("Duplicated consumer group name");
        }
    }
    match kind {
        kind::STREAM_LISTPACKS_4.. => read_idempotency(decoder.input, &mut stream, decoder.limits)?,
        _ => stream.inherit_idmp_limits(decoder.limits),
    }
    Ok(stream)
}

fn stream_nodes(decoder: &mut Decoder<'_>) -> Result<Vec<(StreamId, StreamNode)>, RdbError> {
    let mut nodes = Vec::new();
    let count = decoder.input.len()?;
    for index in 0..count {
        let id = decoder.input.string()?;
        let Ok(id) = <[u8; 16]>::try_from(id) else {
            return decoder.corrupt("Stream node key entry is not the size of a stream ID");
        };
        let bytes = decoder.input.string()?;
        let Ok(node) = StreamNode::from_bytes(bytes) else {
            return decoder.corrupt("Stream listpack integrity check failed.");
        };
        // Compress each node as it arrives, because the stream may fit in memory only when compressed.
        let compresses = decoder.limits.compresses_streams && (1..count - 1).contains(&index);
        nodes.push((
            StreamId::from_bytes(id),
            compresses.then(|| node.compressed()).flatten().unwrap_or(node),
        ));
    }
    Ok(nodes)
}

fn stream_group(
    decoder: &mut Decoder<'_>,
    kind: u8,
    stream: &StreamValue,
) -> Result<ConsumerGroup, RdbError> {
    let last_id = stream_id(decoder.input)?;
    let entries_read = match kind {
        kind::STREAM_LISTPACKS => stream.entries_added_up_to(last_id),
        _ => Some(decoder.input.len()? as i64).filter(|&read| read != UNKNOWN),
    };
    let mut loader = GroupLoader::new(last_id, entries_read);
    for _ in 0..decoder.input.len()? {
        let id = raw_stream_id(decoder.input)?;
        let time_ms = decoder.input.milliseconds()?;
        let count = decoder.input.len()?;
        loader.pending(id, time_ms, count).map_err(|what| group_corrupt(decoder, what))?;
    }
    for _ in 0..decoder.input.len()? {
        stream_consumer(decoder, kind, &mut loader)?;
    }
    let released = if kind >= kind::STREAM_LISTPACKS_5 { decoder.input.len()? } else { 0 };
    for _ in 0..released {
        let id = raw_stream_id(decoder.input)?;
        loader.released(id).map_err(|what| group_corrupt(decoder, what))?;
    }
    loader.finish().map_err(|what| group_corrupt(decoder, what))
}

fn stream_consumer(decoder: &mut Decoder<'_>, kind: u8, loader: &mut GroupLoader) -> Result<(), RdbError> {
    let name = decoder.input.string()?;
    let seen_time_ms = decoder.input.milliseconds()?;
    // Older formats do not store the consumer's active time, so use the seen time as the best estimate.
    let active_time_ms =
        if kind >= kind::STREAM_LISTPACKS_3 { decoder.input.milliseconds()? } else { seen_time_ms };
    let active_time_ms = Some(active_time_ms).filter(|&time_ms| time_ms != UNKNOWN);
    let consumer =
        loader.consumer(&name, seen_time_ms, active_time_ms).map_err(|what| group_corrupt(decoder, what))?;
    for _ in 0..decoder.input.len()? {
        let id = raw_stream_id(decoder.input)?;
        loader.owned(consumer, id).map_err(|what| group_corrupt(decoder, what))?;
    }
    Ok(())
}

fn group_corrupt(decoder: &Decoder<'_>, what: GroupLoadError) -> RdbError {
    decoder.input.corrupt(match what {
        GroupLoadError::DuplicateEntry => "Duplicated PEL entry loading a stream consumer group",
        GroupLoadError::DuplicateConsumer => "Duplicate stream consumer detected.",
        GroupLoadError::UnknownEntry => "Consumer entry not found in group global PEL",
        GroupLoadError::Unowned => "Stream CG PEL entry without consumer",
    })
}
