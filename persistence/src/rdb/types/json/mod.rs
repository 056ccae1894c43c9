//! JSON documents, stored as a single string, as in the Redis and Valkey JSON modules.

use super::prelude::*;
use crate::aof::commands::command;
use crate::rdb::UnsupportedData;
use crate::rdb::module_value::ModuleWriter;
use keyspace::object::TypedValue;
use keyspace::types::json::JsonValue;

/// The encoding version that stores the document as JSON text. Both Redis and Valkey can read it.
const TEXT: u64 = 3;
/// The encoding version that stores the document as CBOR, written by Redis 8.8.
const CBOR: u64 = 4;

impl ValueCodec for JsonValue {
    fn kind(&self, _: Dialect) -> u8 {
        kind::MODULE_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        let mut items = ModuleWriter::begin(encoder, out, Self::NAME, TEXT);
        items.string(&self.to_text());
        items.end();
    }

    fn decodes(form: RdbType) -> bool {
        matches!(form.module_version(Self::NAME), Some(TEXT | CBOR))
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let input = &mut *decoder.input;
        let bytes = input.module_string()?;
        input.module_end()?;
        let root = if form.module_version(Self::NAME) == Some(CBOR) {
            json::Value::from_cbor(&bytes).ok()
        } else if str::from_utf8(&bytes).is_err() {
            // Valkey allows arbitrary bytes in JSON strings, so report the value as unsupported rather than corrupt.
            let what = UnsupportedData::Type("JSON that is not UTF-8");
            return Err(RdbError::Unsupported { offset: input.offset(), key: None, what });
        } else {
            json::Value::parse_stored(&bytes).ok()
        };
        let root = root.ok_or_else(|| input.corrupt("Invalid JSON document"))?;
        Ok(Some(DecodedValue::of(JsonValue::from(root))))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        command(out, &[b"JSON.SET", key, b"$", &self.to_text()]);
    }
}
