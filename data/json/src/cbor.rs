//! Decodes CBOR, the format in which Redis 8.8 saves JSON documents. Numeric arrays may be encoded as RFC 8746 typed
//! arrays.

use crate::parse::MAX_STORED_DEPTH;
use crate::value::{Number, PackedElementType, ShapeBuilder, Value};
use ciborium_ll::{Decoder, Header, simple};

/// CBOR tags for little-endian typed arrays. The BF16 tag is specific to Redis.
const TYPED_ARRAYS: [(u64, PackedElementType); 12] = [
    (64, PackedElementType::U8),
    (69, PackedElementType::U16),
    (70, PackedElementType::U32),
    (TAG_U64, PackedElementType::I64),
    (72, PackedElementType::I8),
    (77, PackedElementType::I16),
    (78, PackedElementType::I32),
    (79, PackedElementType::I64),
    (84, PackedElementType::F16),
    (85, PackedElementType::F32),
    (86, PackedElementType::F64),
    (65536, PackedElementType::Bf16),
];
const TAG_U64: u64 = 71;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid CBOR")]
pub struct InvalidCbor;

impl Value {
    pub fn from_cbor(bytes: &[u8]) -> Result<Value, InvalidCbor> {
        let mut reader = CborReader(bytes);
        reader.value(MAX_STORED_DEPTH).filter(|_| reader.0.is_empty()).ok_or(InvalidCbor)
    }
}

/// A cursor over the unread input. Declared lengths are not trusted: containers grow as their elements are read.
struct CborReader<'a>(&'a [u8]);

impl<'a> CborReader<'a> {
    fn header(&mut self) -> Option<Header> {
        Decoder::from(&mut self.0).pull().ok()
    }

    fn text(&mut self, len: usize) -> Option<&'a str> {
        str::from_utf8(self.0.split_off(..len)?).ok()
    }

    fn value(&mut self, levels_left: usize) -> Option<Value> {
        Some(match self.header()? {
            Header::Simple(simple::NULL) => Value::NULL,
            Header::Simple(simple::FALSE) => false.into(),
            Header::Simple(simple::TRUE) => true.into(),
            Header::Positive(value) => Number::from(value).into(),
            Header::Negative(inverted) => Number::Int(!i64::try_from(inverted).ok()?).into(),
            Header::Float(value) if value.is_finite() => Number::Float(value).into(),
            Header::Text(Some(len)) => self.text(len)?.into(),
            Header::Array(Some(len)) => {
                let levels_left = levels_left.checked_sub(1)?;
                Value::array(&mut (0..len).map(|_| self.value(levels_left)).collect::<Option<Vec<_>>>()?)
            }
            Header::Map(Some(len)) => self.object(len, levels_left.checked_sub(1)?)?,
            Header::Tag(tag) if levels_left > 0 => self.typed_array(tag)?,
            _ => return None,
        })
    }

    fn object(&mut self, len: usize, levels_left: usize) -> Option<Value> {
        let mut names = ShapeBuilder::default();
        let mut values = Vec::new();
        for _ in 0..len {
            let Header::Text(Some(name_len)) = self.header()? else { return None };
            names.push(self.text(name_len)?.as_bytes());
            values.push(self.value(levels_left)?);
        }
        Some(Value::object(&names.0, &mut values))
    }

    fn typed_array(&mut self, tag: u64) -> Option<Value> {
        let (_, kind) = TYPED_ARRAYS.into_iter().find(|(other, _)| *other == tag)?;
        let Header::Bytes(Some(len)) = self.header()? else { return None };
        let element = |bytes| match kind.read(bytes)? {
            Number::Int(bits) if tag == TAG_U64 => Some(Number::from(bits as u64).into()),
            number => number.as_f64().is_finite().then(|| number.into()),
        };
        let elements = self.0.split_off(..len)?.chunks(kind.width()).map(element);
        Some(Value::array(&mut elements.collect::<Option<Vec<_>>>()?))
    }
}
