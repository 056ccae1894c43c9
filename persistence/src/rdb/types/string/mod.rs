//! Strings. When saving an entry, the encoder bypasses this codec and reads the `StringRef` directly.

mod bitmap;

pub(crate) use bitmap::BITMAP_BYTES_MAX;

use super::prelude::*;
use crate::aof::commands::command;
use crate::rdb::strings::StoredString;
use keyspace::types::string::StringValue;

impl ValueCodec for StringValue {
    const FEATURES: &'static [DialectFeature] = &[];

    fn feature(&self) -> Option<&'static DialectFeature> {
        None
    }

    fn kind(&self, _: Dialect) -> u8 {
        kind::STRING
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        encoder.long_string(out, &self.to_bytes());
    }

    fn decodes(form: RdbType) -> bool {
        matches!(form.kind, kind::STRING | kind::BITMAP)
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        if form.kind == kind::BITMAP {
            return Ok(Some(DecodedValue::Str(bitmap::decode(decoder)?)));
        }
        Ok(Some(match decoder.input.stored()? {
            StoredString::Int(value) => DecodedValue::Int(value),
            StoredString::Bytes(text) => DecodedValue::Str(text),
        }))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        rebuild(out, key, &self.to_bytes());
    }
}

pub(crate) fn rebuild(out: &mut Vec<u8>, key: &[u8], bytes: &[u8]) {
    command(out, &[b"SET", key, bytes]);
}
