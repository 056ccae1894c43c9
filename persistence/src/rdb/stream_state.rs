//! The state of a stream that only type 27 has a place for: released entries, and the records of IDMP.
//!
//! In the older types, released entries belong to a consumer with an empty name, and a *supplement* has the rest. It is
//! the AUX field `balas-stream` before the key, or follows the value in a DUMP payload. Stock servers ignore both.
//!
//! ```text
//! released:   | count | raw ID … |
//! IDMP:       | duration | maximum size | count | (producer, count, (idempotent ID, ID) …) … | added | duplicates |
//! supplement: | (released, 1 if the consumer without a name is a real one) for each group | 1 and IDMP, or 0 |
//!
//! AUX field:    | key | supplement |
//! DUMP payload: | value | "balas-stream" | supplement |
//! ```

use std::io::Read;

use keyspace::types::Limits;
use keyspace::types::stream::{Group, Idempotency, IdmpCounters, IdmpLimits, Message, StreamValue};
use keyspace::{Object, ValueRef};

use super::decode::Value;
use super::encode::{Encoder, put_len};
use super::error::RdbError;
use super::format::{kind, opcode};
use super::input::Input;
use super::stream::put_id;
use crate::pieces::Pieces;

/// The name of the AUX field, and the mark in a payload.
pub const SUPPLEMENT: &[u8; 12] = b"balas-stream";

// ---- Encoding --------------------------------------------------------------------------------------------

pub(super) fn put_released(out: &mut Pieces<'_, '_>, group: &Group) {
    put_len(out, group.released_len() as u64);
    for (id, _) in group.released() {
        out.extend_from_slice(&id.to_bytes());
        out.pass_on();
    }
}

impl Encoder {
    pub(super) fn idempotency(&self, out: &mut Pieces<'_, '_>, stream: &StreamValue) {
        let (limits, records) = (stream.idmp_limits(), stream.idempotency());
        put_len(out, limits.duration_seconds);
        put_len(out, limits.max_size);
        put_len(out, records.map_or(0, |records| records.producers().len() as u64));
        for (name, producer) in records.into_iter().flat_map(Idempotency::producers) {
            self.string(out, name);
            put_len(out, producer.records().len() as u64);
            for (idempotent_id, entry) in producer.records() {
                self.string(out, idempotent_id);
                put_id(out, entry);
                out.pass_on();
            }
        }
        let counters = records.map(Idempotency::counters).unwrap_or_default();
        put_len(out, counters.added);
        put_len(out, counters.duplicates);
    }

    /// Returns the stream if it needs a supplement.
    #[inline]
    fn incomplete<'v>(&self, value: &'v ValueRef<'_>) -> Option<&'v StreamValue> {
        let Object::Stream(stream) = value.object()? else { return None };
        (self.options().dialect.stream_kind() < kind::STREAM_LISTPACKS_5 && stream.is_extended())
            .then_some(stream)
    }

    /// Appends the AUX field with the supplement, if the value needs one.
    #[inline]
    pub(super) fn supplement_field(&self, out: &mut Pieces<'_, '_>, key: &[u8], value: &ValueRef<'_>) {
        let Some(stream) = self.incomplete(value) else { return };
        let mut field = Vec::new();
        self.string(&mut field, key);
        self.supplement(&mut Pieces::whole(&mut field), stream);
        out.push(opcode::AUX);
        self.string(out, SUPPLEMENT);
        put_len(out, field.len() as u64);
        out.extend_in_pieces(&field);
    }

    /// Returns what must follow the value in a DUMP payload. It is empty if the value needs no supplement.
    pub(super) fn payload_supplement(&self, value: &ValueRef<'_>) -> Vec<u8> {
        let Some(stream) = self.incomplete(value) else { return Vec::new() };
        let mut rest = SUPPLEMENT.to_vec();
        self.supplement(&mut Pieces::whole(&mut rest), stream);
        rest
    }

    fn supplement(&self, out: &mut Pieces<'_, '_>, stream: &StreamValue) {
        for (_, group) in stream.groups() {
            put_released(out, group);
            put_len(out, group.consumer(b"").is_some().into());
        }
        put_len(out, stream.idempotency().is_some().into());
        if stream.idempotency().is_some() {
            self.idempotency(out, stream);
        }
    }
}

// ---- Decoding --------------------------------------------------------------------------------------------

impl<R: Read> Input<R> {
    pub(super) fn idempotency(
        &mut self,
        stream: &mut StreamValue,
        directives: &Limits,
    ) -> Result<(), RdbError> {
        let limits = IdmpLimits { duration_seconds: self.len()?, max_size: self.len()? };
        if !IdmpLimits::DURATIONS.contains(&limits.duration_seconds)
            || !IdmpLimits::SIZES.contains(&limits.max_size)
        {
            return Err(self.corrupt("Stream IDMP limits out of range"));
        }
        stream.inherit_idmp_limits(directives);
        if stream.idmp_limits() != limits {
            stream.idempotency_mut().set_limits(limits);
        }
        for _ in 0..self.len()? {
            self.producer(stream)?;
        }
        let counters = IdmpCounters { added: self.len()?, duplicates: self.len()? };
        if counters != IdmpCounters::default() || stream.idempotency().is_some() {
            stream.idempotency_mut().set_counters(counters);
        }
        Ok(())
    }

    fn producer(&mut self, stream: &mut StreamValue) -> Result<(), RdbError> {
        let (producer, count) = (self.string()?, self.len()?);
        if count > stream.idmp_limits().max_size {
            return Err(self.corrupt("Stream IDMP producer has too many entries"));
        }
        for _ in 0..count {
            let (idempotent_id, entry) = (self.string()?, self.stream_id()?);
            let (message, records) =
                (Message { producer: &producer, idempotent_id: &idempotent_id }, stream.idempotency_mut());
            if producer.is_empty() || idempotent_id.is_empty() || records.find(message).is_some() {
                return Err(self.corrupt("Invalid or duplicated stream IDMP entry"));
            }
            records.load(message, entry);
        }
        Ok(())
    }

    /// Reads the supplement behind the value of a DUMP payload, if there is one.
    pub(super) fn payload_supplement(&mut self, value: &mut Value, limits: &Limits) -> Result<(), RdbError> {
        let Value::Object(Object::Stream(stream)) = value else { return Ok(()) };
        if self.array().is_ok_and(|mark| mark == *SUPPLEMENT) {
            self.supplement(stream, limits)
        } else {
            Ok(())
        }
    }

    fn supplement(&mut self, stream: &mut StreamValue, limits: &Limits) -> Result<(), RdbError> {
        for group in stream.groups_mut() {
            for _ in 0..self.len()? {
                let id = self.raw_stream_id()?;
                let Some(&pending) = group.pending(id) else {
                    return Err(self.corrupt("Released entry not found in group global PEL"));
                };
                group.release(id, pending.delivery_count);
            }
            if self.len()? == 0 {
                group.remove_consumer(b"");
            }
        }
        if self.len()? == 0 { Ok(()) } else { self.idempotency(stream, limits) }
    }
}

/// Completes the value of a key with the AUX field before it. Ignores a field that is for another key, which a tool that
/// filters keys can have left behind. Returns false if the field is damaged.
pub(super) fn apply_field(field: &[u8], key: &[u8], value: &mut Value, limits: &Limits) -> bool {
    let mut input = Input::with_buffer(field, field.len().clamp(1, 4096));
    match (input.string(), value) {
        (Ok(own), Value::Object(Object::Stream(stream))) if own == key => {
            input.supplement(stream, limits).is_ok()
        }
        (own, _) => own.is_ok(),
    }
}
