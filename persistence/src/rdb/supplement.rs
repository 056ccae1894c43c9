//! A *supplement* holds value state that the target RDB version cannot represent. Redis and Valkey ignore supplements.
//!
//! ```text
//! file, before the key: | AUX | "balas-stream" | key, supplement |
//! DUMP payload:         | value | "balas-stream" | supplement |
//! ```

use keyspace::types::EncodingLimits;
use keyspace::{ValueRef, with_value};

use super::decode::DecodedValue;
use super::encode::{Encoder, put_len};
use super::error::RdbError;
use super::format::opcode;
use super::input::{ChecksumReader, DynReader};
use super::types::ValueCodec;
use crate::streaming_buffer::StreamingBuffer;

/// The name of the AUX field, also used as the marker in a DUMP payload.
pub(super) const SUPPLEMENT: &[u8; 12] = b"balas-stream";

impl Encoder {
    /// Returns the supplement, if the value needs one.
    #[inline]
    pub(super) fn supplement(&self, value: &ValueRef<'_>) -> Option<Vec<u8>> {
        with_value!(value.object()?, value => value.supplement(self))
    }

    /// Appends the AUX field with the supplement, if the value needs one.
    #[inline]
    pub(super) fn supplement_field(
        &self,
        out: &mut StreamingBuffer<'_, '_>,
        key: &[u8],
        value: &ValueRef<'_>,
    ) {
        let Some(supplement) = self.supplement(value) else { return };
        let mut name = Vec::new();
        self.string(&mut name, key);
        out.push(opcode::AUX);
        self.string(out, SUPPLEMENT);
        put_len(out, (name.len() + supplement.len()) as u64);
        out.extend_from_slice(&name);
        out.extend_in_pieces(&supplement);
    }
}

/// Reads a supplement from `input`, and applies it to `value`.
pub(super) fn apply(
    input: &mut DynReader<'_>,
    value: &mut DecodedValue,
    limits: &EncodingLimits,
) -> Result<(), RdbError> {
    let DecodedValue::Object(object) = value else { return Ok(()) };
    with_value!(object, value => value.read_supplement(input, limits))
}

/// Applies the supplement in the AUX field that precedes a key. Ignores a field that names another key, which a
/// key-filtering tool may have left behind. Returns false if the field is corrupt.
pub(super) fn apply_field(
    field: &[u8],
    key: &[u8],
    value: &mut DecodedValue,
    limits: &EncodingLimits,
) -> bool {
    let mut input = ChecksumReader::with_buffer(field, field.len().clamp(1, 4096));
    input.string().is_ok_and(|own| own != key || apply(&mut input, value, limits).is_ok())
}
