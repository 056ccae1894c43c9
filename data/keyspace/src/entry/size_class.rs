//! `SizeClass`: the class in which [`KeySizes`](crate::key_sizes::KeySizes) counts an entry.

use super::block::{COMPRESSED_HASH, StoredValue};
use super::compressed::unpack_hash;
use super::{EMPTY, Entry, PACKING, unpack};
use crate::dictionary::CompressedStringRef;
use crate::object::{Packing, Type};

/// The number of types whose keys are counted by size. They are the first in [`Type::ALL`].
pub(crate) const COUNTED_TYPES: usize = 5;
const _: () = assert!(matches!(Type::ALL, [Type::String, Type::List, Type::Set, Type::ZSet, Type::Hash, ..]));

/// The index of a type, followed by a byte with the number of significant bits in the length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SizeClass(u32);

impl SizeClass {
    /// The class of a missing key, and of the types that are not counted.
    pub(crate) const NONE: SizeClass = SizeClass((COUNTED_TYPES as u32) << 8);

    /// An empty collection is not counted, because it exists only during the command that fills or removes it.
    #[inline(always)]
    pub(crate) fn of(of: Type, len: usize) -> SizeClass {
        let is_counted = (of as usize) < COUNTED_TYPES && (len > 0 || of == Type::String);
        if is_counted { SizeClass((of as u32) << 8 | (2 * len + 1).ilog2()) } else { SizeClass::NONE }
    }

    /// Returns the class of an integer's decimal text, without counting all its digits.
    #[inline]
    fn of_integer(number: i64) -> SizeClass {
        let min_len = match number {
            0..=9 => 1,
            -99..=999 => 2,
            -999_999..=9_999_999 => 4,
            -99_999_999_999_999..=999_999_999_999_999 => 8,
            _ => 16,
        };
        SizeClass::of(Type::String, min_len)
    }

    /// Returns the type's index, which is [`COUNTED_TYPES`] for [`SizeClass::NONE`].
    #[inline]
    pub(crate) fn type_index(self) -> usize {
        self.0 as usize >> 8
    }

    #[inline]
    pub(crate) fn length_bits(self) -> usize {
        self.0 as usize & 0xff
    }
}

impl Entry {
    #[inline(always)]
    pub(crate) fn size_class(&self) -> SizeClass {
        match self.0.parts().value {
            StoredValue::String { bytes, tag } if tag & PACKING == 0 => {
                SizeClass::of(Type::String, bytes.len())
            }
            StoredValue::Int(number) => SizeClass::of_integer(number),
            _ => self.size_class_of_encoded(),
        }
    }

    /// Returns the class of an object, an inline collection or an inline compressed value.
    #[inline(never)]
    fn size_class_of_encoded(&self) -> SizeClass {
        let StoredValue::String { bytes, tag } = self.0.parts().value else {
            return self
                .object_arc()
                .map_or(SizeClass::NONE, |object| SizeClass::of(object.type_of(), object.len()));
        };
        match Packing::of(tag & PACKING) {
            None if tag == COMPRESSED_HASH => SizeClass::of(Type::Hash, unpack_hash(bytes, 0).len()),
            None => SizeClass::of(Type::String, CompressedStringRef(bytes).plain_len()),
            Some(_) if tag & EMPTY != 0 => SizeClass::NONE,
            Some(packing) => {
                let len = len_in_header(packing, bytes);
                debug_assert!(len.is_none_or(|len| len == unpack(packing, bytes, 0).len()), "{packing:?}");
                SizeClass::of(packing.type_of(), len.unwrap_or_else(|| unpack(packing, bytes, 0).len()))
            }
        }
    }
}

/// Reads the length of an inline collection from its header, which saves a copy for each key that is loaded or removed.
/// Returns `None` if the header does not have it.
fn len_in_header(packing: Packing, bytes: &[u8]) -> Option<usize> {
    let count =
        || Some(u16::from_le_bytes(*bytes.get(4..)?.first_chunk()?)).filter(|count| *count < u16::MAX);
    match packing {
        Packing::List | Packing::Intset => count().map(usize::from),
        Packing::ZSet => count().map(|count| usize::from(count) / 2),
        // Flat records begin with a varint of twice their count, plus a flag.
        Packing::Set | Packing::Hash | Packing::ExpiringHash => match *bytes {
            [low @ ..0x80, ..] => Some(usize::from(low) / 2),
            [low, high @ ..0x80, ..] => Some((usize::from(low & 0x7f) | usize::from(high) << 7) / 2),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_has_the_class_of_its_text() {
        let powers = (0..19).map(|exponent| 10_i64.pow(exponent));
        for number in
            powers.flat_map(|power| [power - 1, power, 1 - power, -power]).chain([i64::MIN, i64::MAX])
        {
            let of_text = SizeClass::of(Type::String, number.to_string().len());
            assert_eq!(SizeClass::of_integer(number), of_text, "{number}");
        }
    }
}
