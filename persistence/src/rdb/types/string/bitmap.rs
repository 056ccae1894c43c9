//! Decodes Redis 8.12 Roaring bitmaps. Each is loaded as a plain string with the same bits set.

use crate::rdb::UnsupportedData;
use crate::rdb::types::prelude::*;
use roaring::RoaringBitmap;

/// The longest string that SETBIT can create by default. Its bit offsets fit in 32 bits.
pub(crate) const BITMAP_BYTES_MAX: u64 = 512 << 20;

#[cold]
pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Vec<u8>, RdbError> {
    let (len, portable) = (decoder.input.len()?, decoder.input.string()?);
    if len > BITMAP_BYTES_MAX {
        return Err(RdbError::Unsupported {
            offset: decoder.input.offset(),
            key: None,
            what: UnsupportedData::LongBitmap,
        });
    }
    let string = low_bits(&portable).and_then(|bits| to_string(&bits, len as usize));
    string.map_or_else(|| decoder.corrupt("Roaring bitmap integrity check failed."), Ok)
}

/// Reads the portable 64-bit Roaring format: a count, then a prefix and a bitmap for each bucket. The prefix holds the
/// high 32 bits of the bucket's bit offsets. Returns `None` if any prefix is nonzero, because such offsets exceed the
/// maximum string length.
fn low_bits(portable: &[u8]) -> Option<RoaringBitmap> {
    let (count, mut rest) = portable.split_first_chunk()?;
    let bits = match u64::from_le_bytes(*count) {
        0 => RoaringBitmap::new(),
        1 if rest.split_off(..4)? == [0; 4] => RoaringBitmap::deserialize_from(&mut rest).ok()?,
        _ => return None,
    };
    rest.is_empty().then_some(bits)
}

/// Expands the bitmap into a string of `len` bytes. Returns `None` if a set bit is out of range.
fn to_string(bits: &RoaringBitmap, len: usize) -> Option<Vec<u8>> {
    let mut string = vec![0; len];
    let mut runs = bits.iter();
    while let Some(run) = runs.next_range() {
        let (first, last) = (*run.start() as usize, *run.end() as usize);
        let (from_first, up_to_last) = (u8::MAX >> (first % 8), u8::MAX << (7 - last % 8));
        match string.get_mut(first / 8..=last / 8)? {
            [head, middle @ .., tail] => {
                *head |= from_first;
                middle.fill(u8::MAX);
                *tail |= up_to_last;
            }
            only => *only.first_mut()? |= from_first & up_to_last,
        }
    }
    Some(string)
}
