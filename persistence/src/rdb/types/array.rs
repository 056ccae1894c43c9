//! The RDB codec for the arrays of Redis 8.8.
//!
//! ```text
//!  count │ 0, or 1 and the index of the latest insertion │ index · tag · value │ …
//! ```

use super::prelude::*;
use crate::aof::commands::{batches, command};
use crate::rdb::encode::put_len;
use crate::rdb::format::array;
use keyspace::listpack::Element;
use keyspace::types::array::numbers::text_of_double;
use keyspace::types::array::{ArrayValue, INDEX_MAX, VALUE_BYTES_MAX};
use keyspace::{Type, ValueType};

const ELEMENTS: DialectFeature = DialectFeature {
    of: Some(Type::Array),
    capability: None,
    what: "indexed elements",
    dialects: &[Dialect::Redis88],
    is_essential: true,
    first_key: |keyspace| keyspace.first_of(Type::Array.data_type()),
};

/// Redis stores integers of up to 62 bits, and strings of up to 7 bytes, without an allocation.
const INLINE_INTS: std::ops::Range<i64> = -(1 << 61)..1 << 61;
const SHORT_BYTES_MAX: usize = 7;
const INVALID: &str = "Invalid array element";

impl ValueCodec for ArrayValue {
    const FEATURES: &'static [DialectFeature] = &[ELEMENTS];

    fn feature(&self) -> Option<&'static DialectFeature> {
        Some(&ELEMENTS)
    }

    fn kind(&self, _: Dialect) -> u8 {
        kind::ARRAY
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        put_len(out, self.len() as u64);
        put_len(out, u64::from(self.next_index() > 0));
        if let Some(latest) = self.next_index().checked_sub(1) {
            put_len(out, latest);
        }
        for (index, value) in self.iter() {
            put_len(out, index);
            match value {
                Element::Int(number) if INLINE_INTS.contains(&number) => {
                    put_len(out, array::INT);
                    out.extend_from_slice(&number.to_le_bytes());
                }
                _ => {
                    let text = value.to_text();
                    put_len(
                        out,
                        if text.len() <= SHORT_BYTES_MAX { array::SHORT_STRING } else { array::STRING },
                    );
                    encoder.long_string(out, &text);
                }
            }
            out.flush_if_full();
        }
    }

    fn decodes(form: RdbType) -> bool {
        form.kind == kind::ARRAY
    }

    fn decode(decoder: &mut Decoder<'_>, _: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let (count, mut value) = (decoder.input.len()?, ArrayValue::default());
        match decoder.input.len()? {
            0 => {}
            1 => value.seek(index(decoder)? + 1),
            _ => return decoder.corrupt("Invalid array header"),
        }
        for _ in 0..count {
            let index = index(decoder)?;
            let text = match decoder.input.len()? {
                array::INT => {
                    value.set(index, Element::Int(i64::from_le_bytes(decoder.input.array()?)));
                    continue;
                }
                array::DOUBLE => text_of_double(decoder.input.double()?),
                array::STRING | array::SHORT_STRING => decoder.input.string()?,
                _ => return decoder.corrupt(INVALID),
            };
            if text.len() > VALUE_BYTES_MAX {
                return decoder.corrupt(INVALID);
            }
            value.set(index, Element::of(&text));
        }
        Ok((count > 0).then(|| DecodedValue::of(value)))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        batches(
            out,
            b"ARMSET",
            key,
            self.iter().map(|(index, value)| [index.to_string().into(), value.to_vec()]),
        );
        if self.next_index() > 0 {
            command(out, &[b"ARSEEK", key, self.next_index().to_string().as_bytes()]);
        }
    }
}

fn index(decoder: &mut Decoder<'_>) -> Result<u64, RdbError> {
    match decoder.input.len()? {
        index @ ..=INDEX_MAX => Ok(index),
        _ => decoder.corrupt("Invalid array index"),
    }
}
