//! A codec for each value type: its RDB encodings, the commands that rebuild it, and the dialects that support it.
//!
//! A *dialect* is the RDB format of a particular Redis or Valkey release.

mod array;
mod bloom;
pub mod count_min;
mod cuckoo;
pub mod hash;
mod json;
mod list;
mod path_hash;
pub mod set;
pub(crate) mod stream;
pub(crate) mod string;
mod t_digest;
mod time_series;
mod timed;
mod top_k;
mod vector_set;
mod zset;

/// Names that every codec imports.
mod prelude {
    pub(super) use super::ValueCodec;
    pub(super) use crate::rdb::decode::{DecodedValue, Decoder, RdbType};
    pub(super) use crate::rdb::format::kind;
    pub(super) use crate::rdb::{Dialect, DialectFeature, Encoder, RdbError};
    pub(super) use crate::streaming_buffer::StreamingBuffer;
}

use super::input::DynReader;
use keyspace::ValueType;
use keyspace::types::EncodingLimits;
use prelude::*;

/// Serializes and deserializes one value type, for files and other servers.
pub(crate) trait ValueCodec: ValueType {
    /// The features of this type that only some dialects support.
    const FEATURES: &'static [DialectFeature] = &[];

    /// Whether this is a module type whose own commands rebuild a large value piece by piece.
    const HAS_CHUNK_COMMANDS: bool = false;

    /// Returns the feature from [`ValueCodec::FEATURES`] that this value uses, if any.
    fn feature(&self) -> Option<&'static DialectFeature> {
        None
    }

    /// Returns the RDB type byte for this value in `dialect`.
    fn kind(&self, dialect: Dialect) -> u8;

    /// Appends the encoded value, without the type byte or key. Calls [`StreamingBuffer::flush_if_full`] between the
    /// parts of a large value.
    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>);

    /// Returns whether this codec decodes the given RDB type.
    fn decodes(form: RdbType) -> bool;

    /// Decodes and validates a value. Returns `None` for an empty collection, which old versions of Redis could save because
    /// of a bug.
    ///
    /// Requires: [`ValueCodec::decodes`] returns true for `form`.
    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError>;

    /// Appends the commands that create the value, for an AOF without the RDB preamble.
    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]);

    /// Encodes any state that the encoder's dialect cannot represent as a [supplement](super::supplement), an extra
    /// field that only Balas reads. Returns `None` if there is no such state.
    fn supplement(&self, _: &Encoder) -> Option<Vec<u8>> {
        None
    }

    /// Reads a supplement, and applies it to the decoded value.
    fn read_supplement(&mut self, _: &mut DynReader<'_>, _: &EncodingLimits) -> Result<(), RdbError> {
        Ok(())
    }

    /// Removes any state that has expired since the value was saved. The removal fires no keyspace event and is not
    /// propagated.
    fn drop_expired_state(&mut self, _now_ms: i64) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::decode::is_value_kind;
    use keyspace::{Type, with_type};

    #[test]
    fn each_type_byte_has_one_codec_or_is_unsupported() {
        for kind in (0..=u8::MAX).filter(|&kind| is_value_kind(kind, Dialect::Redis812)) {
            let form = RdbType { kind, module_id: None };
            let codecs = Type::ALL.iter().filter(|of| with_type!(of, T => T::decodes(form))).count();
            let is_supported = ![kind::MODULE_PRE_GA, kind::MODULE_2, kind::GCRA].contains(&kind);
            assert_eq!(codecs, usize::from(is_supported), "type {kind}");
        }
    }
}
