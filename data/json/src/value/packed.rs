//! Packs all-integer and all-float arrays into the narrowest number type that is lossless.

use super::{Number, Value, ValueRepr};
use half::{bf16, f16};
use std::slice;

/// A precision to which arrays of floats can be rounded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FloatType {
    F16,
    Bf16,
    F32,
    F64,
}

impl FloatType {
    /// Rounds `value` to this precision. The result is infinite if `value` is out of range.
    #[inline]
    pub fn round(self, value: f64) -> f64 {
        match self {
            FloatType::F16 => f16::from_f64(value).to_f64(),
            FloatType::Bf16 => bf16::from_f64(value).to_f64(),
            FloatType::F32 => f64::from(value as f32),
            FloatType::F64 => value,
        }
    }
}

/// The element type of a packed array. Elements are little-endian.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PackedElementType {
    I8,
    U8,
    I16,
    U16,
    I32,
    U32,
    I64,
    F16,
    Bf16,
    F32,
    F64,
}

impl PackedElementType {
    /// Returns the narrowest type that represents every item exactly, or `None` if the items cannot be packed.
    pub(crate) fn of(items: &[Value]) -> Option<PackedElementType> {
        match items.first()?.0 {
            ValueRepr::Int(_) => PackedElementType::of_integers(items),
            ValueRepr::Float(_) => PackedElementType::of_floats(items),
            _ => None,
        }
    }

    fn of_integers(items: &[Value]) -> Option<PackedElementType> {
        let (mut min, mut max) = (0, 0);
        for item in items {
            let ValueRepr::Int(value) = item.0 else { return None };
            (min, max) = (value.min(min), value.max(max));
        }
        let fits = |kind: &PackedElementType| match 8 * kind.width() {
            bits if matches!(
                kind,
                PackedElementType::U8 | PackedElementType::U16 | PackedElementType::U32
            ) =>
            {
                min == 0 && max < 1 << bits
            }
            bits => min >= -1 << (bits - 1) && max < 1 << (bits - 1),
        };
        let narrow = [
            PackedElementType::I8,
            PackedElementType::U8,
            PackedElementType::I16,
            PackedElementType::U16,
            PackedElementType::I32,
            PackedElementType::U32,
        ];
        Some(narrow.into_iter().find(fits).unwrap_or(PackedElementType::I64))
    }

    fn of_floats(items: &[Value]) -> Option<PackedElementType> {
        if !items.iter().all(|item| matches!(item.0, ValueRepr::Float(_))) {
            return None;
        }
        let holds = |float: FloatType| items.iter().filter_map(Value::as_f64).all(|x| float.round(x) == x);
        Some(if !holds(FloatType::F32) {
            PackedElementType::F64
        } else if holds(FloatType::F16) {
            PackedElementType::F16
        } else if holds(FloatType::Bf16) {
            PackedElementType::Bf16
        } else {
            PackedElementType::F32
        })
    }

    #[inline]
    pub(crate) fn width(self) -> usize {
        match self {
            PackedElementType::I8 | PackedElementType::U8 => 1,
            PackedElementType::I16
            | PackedElementType::U16
            | PackedElementType::F16
            | PackedElementType::Bf16 => 2,
            PackedElementType::I32 | PackedElementType::U32 | PackedElementType::F32 => 4,
            PackedElementType::I64 | PackedElementType::F64 => 8,
        }
    }

    /// Returns whether this type can represent `item` exactly.
    pub(crate) fn holds(self, item: &Value) -> bool {
        let number = match item.0 {
            ValueRepr::Int(value) => Number::Int(value),
            ValueRepr::Float(value) => Number::Float(value),
            _ => return false,
        };
        let mut bytes = [0; 8];
        self.pack(slice::from_ref(item), &mut bytes);
        self.read(&bytes) == Some(number)
    }

    /// Encodes `items` into `out`. Requires: this type can represent every item.
    pub(crate) fn pack(self, items: &[Value], out: &mut [u8]) {
        let bits = |item: &Value| match (self, &item.0) {
            (PackedElementType::F16, ValueRepr::Float(value)) => u64::from(f16::from_f64(*value).to_bits()),
            (PackedElementType::Bf16, ValueRepr::Float(value)) => u64::from(bf16::from_f64(*value).to_bits()),
            (PackedElementType::F32, ValueRepr::Float(value)) => u64::from((*value as f32).to_bits()),
            (_, ValueRepr::Float(value)) => value.to_bits(),
            (_, ValueRepr::Int(value)) => *value as u64,
            _ => unreachable!("only numbers are packed"),
        };
        fn fill<const WIDTH: usize>(out: &mut [u8], elements: impl Iterator<Item = u64>) {
            for (place, bits) in out.as_chunks_mut::<WIDTH>().0.iter_mut().zip(elements) {
                place.copy_from_slice(&bits.to_le_bytes()[..WIDTH]);
            }
        }
        match self.width() {
            1 => fill::<1>(out, items.iter().map(bits)),
            2 => fill::<2>(out, items.iter().map(bits)),
            4 => fill::<4>(out, items.iter().map(bits)),
            _ => fill::<8>(out, items.iter().map(bits)),
        }
    }

    /// Decodes the first element in `bytes`, or returns `None` if `bytes` is too short.
    #[inline]
    pub(crate) fn read(self, bytes: &[u8]) -> Option<Number> {
        Some(match self {
            PackedElementType::I8 => Number::Int(i8::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::U8 => Number::Int((*bytes.first()?).into()),
            PackedElementType::I16 => Number::Int(i16::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::U16 => Number::Int(u16::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::I32 => Number::Int(i32::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::U32 => Number::Int(u32::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::I64 => Number::Int(i64::from_le_bytes(*bytes.first_chunk()?)),
            PackedElementType::F16 => Number::Float(f16::from_le_bytes(*bytes.first_chunk()?).to_f64()),
            PackedElementType::Bf16 => Number::Float(bf16::from_le_bytes(*bytes.first_chunk()?).to_f64()),
            PackedElementType::F32 => Number::Float(f32::from_le_bytes(*bytes.first_chunk()?).into()),
            PackedElementType::F64 => Number::Float(f64::from_le_bytes(*bytes.first_chunk()?)),
        })
    }
}
