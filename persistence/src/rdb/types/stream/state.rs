//! Stream state that only RDB type 27 can fully represent: pending entries *released* by XNACK, and IDMP (idempotency)
//! records.
//!
//! In older RDB types, released entries are assigned to a consumer with an empty name, and the remaining state is saved
//! in a [supplement](crate::rdb::supplement), an extra field that only Balas reads.
//!
//! ```text
//! released:   | count | raw ID … |
//! IDMP:       | duration | maximum size | count | (producer, count, (idempotent ID, ID) …) … | added | duplicates |
//! supplement: | (released, 1 if the consumer without a name is a real one) for each group | 1 and IDMP, or 0 |
//! ```

use super::{put_id, raw_stream_id, stream_id};
use crate::rdb::encode::put_len;
use crate::rdb::input::DynReader;
use crate::rdb::types::prelude::*;
use keyspace::types::EncodingLimits;
use keyspace::types::stream::{ConsumerGroup, IdmpCounters, IdmpKey, IdmpLimits, IdmpState, StreamValue};

// ---- Encoding --------------------------------------------------------------------------------------------

pub(super) fn put_released(out: &mut StreamingBuffer<'_, '_>, group: &ConsumerGroup) {
    put_len(out, group.released_len() as u64);
    for (id, _) in group.released() {
        out.extend_from_slice(&id.to_bytes());
        out.flush_if_full();
    }
}

pub(super) fn put_idempotency(encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>, stream: &StreamValue) {
    let (limits, records) = (stream.idmp_limits(), stream.idempotency());
    put_len(out, limits.duration_seconds);
    put_len(out, limits.max_size);
    put_len(out, records.map_or(0, |records| records.producers().len() as u64));
    for (name, producer) in records.into_iter().flat_map(IdmpState::producers) {
        encoder.string(out, name);
        put_len(out, producer.records().len() as u64);
        for (idempotent_id, entry) in producer.records() {
            encoder.string(out, idempotent_id);
            put_id(out, entry);
            out.flush_if_full();
        }
    }
    let counters = records.map(IdmpState::counters).unwrap_or_default();
    put_len(out, counters.added);
    put_len(out, counters.duplicates);
}

pub(super) fn supplement(encoder: &Encoder, stream: &StreamValue) -> Vec<u8> {
    let mut bytes = Vec::new();
    let out = &mut StreamingBuffer::whole(&mut bytes);
    for (_, group) in stream.groups() {
        put_released(out, group);
        put_len(out, group.consumer(b"").is_some().into());
    }
    put_len(out, stream.idempotency().is_some().into());
    if stream.idempotency().is_some() {
        put_idempotency(encoder, out, stream);
    }
    bytes
}

// ---- Decoding --------------------------------------------------------------------------------------------

pub(super) fn read_idempotency(
    input: &mut DynReader<'_>,
    stream: &mut StreamValue,
    directives: &EncodingLimits,
) -> Result<(), RdbError> {
    let limits = IdmpLimits { duration_seconds: input.len()?, max_size: input.len()? };
    if !IdmpLimits::DURATIONS.contains(&limits.duration_seconds)
        || !IdmpLimits::SIZES.contains(&limits.max_size)
    {
        return Err(input.corrupt("Stream IDMP limits out of range"));
    }
    stream.inherit_idmp_limits(directives);
    if stream.idmp_limits() != limits {
        stream.idempotency_mut().set_limits(limits);
    }
    for _ in 0..input.len()? {
        read_producer(input, stream)?;
    }
    let counters = IdmpCounters { added: input.len()?, duplicates: input.len()? };
    if counters != IdmpCounters::default() || stream.idempotency().is_some() {
        stream.idempotency_mut().set_counters(counters);
    }
    Ok(())
}

fn read_producer(input: &mut DynReader<'_>, stream: &mut StreamValue) -> Result<(), RdbError> {
    let (producer, count) = (input.string()?, input.len()?);
    if count > stream.idmp_limits().max_size {
        return Err(input.corrupt("Stream IDMP producer has too many entries"));
    }
    for _ in 0..count {
        let idempotent_id = input.string()?;
        let entry = stream_id(input)?;
        let message = IdmpKey { producer: &producer, idempotent_id: &idempotent_id };
        let records = stream.idempotency_mut();
        if producer.is_empty() || idempotent_id.is_empty() || records.find(message).is_some() {
            return Err(input.corrupt("Invalid or duplicated stream IDMP entry"));
        }
        records.load(message, entry);
    }
    Ok(())
}

pub(super) fn read_supplement(
    input: &mut DynReader<'_>,
    stream: &mut StreamValue,
    limits: &EncodingLimits,
) -> Result<(), RdbError> {
    for group in stream.groups_mut() {
        for _ in 0..input.len()? {
            let id = raw_stream_id(input)?;
            let Some(&pending) = group.pending(id) else {
                return Err(input.corrupt("Released entry not found in group global PEL"));
            };
            group.release(id, pending.delivery_count);
        }
        if input.len()? == 0 {
            group.remove_consumer(b"");
        }
    }
    if input.len()? == 0 { Ok(()) } else { read_idempotency(input, stream, limits) }
}
