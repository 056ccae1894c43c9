//! The backlen at the end of each entry, and the two ways in which servers encode it.

use super::decode::{decode, encoded_len, total_bytes};
use super::element::Element;
use super::encode::EncodedEntry;
use super::{END, HEADER_LEN, Listpack};
use std::borrow::Cow;

/// Returns the size of a backlen in bytes. As in Redis 7, each threshold after the first is off by one, so a length
/// such as 16,383 takes one byte more than necessary.
pub(super) fn backlen_len(encoded_len: usize) -> usize {
    match encoded_len {
        0..=127 => 1,
        128..=16_382 => 2,
        16_383..=2_097_150 => 3,
        2_097_151..=268_435_454 => 4,
        _ => 5,
    }
}

/// The length of the shortest [ambiguous](is_ambiguous) element.
pub const AMBIGUOUS_LEN_MIN: usize = 16_378;

/// Returns whether the element is *ambiguous*: its backlen encoding depends on the Redis or Valkey version. This is the
/// case if its encoding and data total exactly 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes.
pub fn is_ambiguous(element: Element<'_>) -> bool {
    matches!(element, Element::Bytes(text) if is_ambiguous_len(EncodedEntry::of_bytes(text).encoded_len()))
}

fn is_ambiguous_len(encoded_len: usize) -> bool {
    matches!(encoded_len, 16_383 | 2_097_151 | 268_435_455)
}

/// How the backlen of an [ambiguous](is_ambiguous) element is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BacklenEncoding {
    /// With a leading zero byte, as in Redis 7. A [`Listpack`] always uses this format in memory.
    Long,
    /// Without the leading zero, as written since Redis 8.8 and Valkey 9.1.
    Short,
}

impl BacklenEncoding {
    /// Detects the backlen format of an untrusted listpack. Returns `None` if it has no ambiguous element.
    pub fn of(bytes: &[u8]) -> Option<BacklenEncoding> {
        let mut rest = bytes.get(HEADER_LEN..)?;
        while rest.len() > 1 {
            let len = encoded_len(rest)?;
            if is_ambiguous_len(len) {
                return Some(if *rest.get(len)? == 0 {
                    BacklenEncoding::Long
                } else {
                    BacklenEncoding::Short
                });
            }
            rest = rest.get(len + backlen_len(len)..)?;
        }
        None
    }
}

impl Listpack {
    pub fn has_ambiguous_element(&self) -> bool {
        self.byte_len() > AMBIGUOUS_LEN_MIN && self.iter().any(is_ambiguous)
    }

    /// Like [`Listpack::as_bytes`], but with the given backlen format.
    pub fn to_bytes_with(&self, backlens: BacklenEncoding) -> Cow<'_, [u8]> {
        if backlens == BacklenEncoding::Long || !self.has_ambiguous_element() {
            return Cow::Borrowed(&self.bytes);
        }
        let mut out = self.bytes[..HEADER_LEN].to_vec();
        let mut at = HEADER_LEN;
        while self.bytes[at] != END {
            let len = decode(&self.bytes, at).1;
            let start = out.len();
            let end = at + len + backlen_len(len);
            out.extend_from_slice(&self.bytes[at..end - usize::from(is_ambiguous_len(len))]);
            write_backlen(&mut out[start + len..], len);
            at = end;
        }
        out.push(END);
        let total = out.len() as u32;
        out[..4].copy_from_slice(&total.to_le_bytes());
        Cow::Owned(out)
    }
}

/// Writes a backlen to `out`, which must be exactly the size of that backlen.
pub(super) fn write_backlen(out: &mut [u8], encoded_len: usize) {
    let mut rest = encoded_len;
    for (index, byte) in out.iter_mut().enumerate().rev() {
        *byte = (rest & 127) as u8 | if index > 0 { 128 } else { 0 };
        rest >>= 7;
    }
}

/// Converts an untrusted listpack from `BacklenEncoding::Short` to `BacklenEncoding::Long`. Redis 8.8 and Valkey 9.1 omit the
/// backlen's leading zero for lengths that fall exactly on one of the off-by-one thresholds in [`backlen_len`].
#[cold]
pub(super) fn with_long_backlens(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = bytes.split_at_checked(HEADER_LEN)?;
    let mut converted = (total_bytes(header) == bytes.len()).then(|| header.to_vec())?;
    while rest.len() > 1 {
        let len = encoded_len(rest)?;
        converted.extend_from_slice(rest.split_off(..len)?);
        let mut backlen_bytes = backlen_len(len);
        if len + 1 == 1 << (7 * (backlen_bytes - 1)) && rest.first() == Some(&127) {
            converted.extend([0, 255]);
            (rest, backlen_bytes) = (&rest[1..], backlen_bytes.checked_sub(2)?);
        }
        converted.extend_from_slice(rest.split_off(..backlen_bytes)?);
    }
    converted.extend_from_slice(rest);
    let total = u32::try_from(converted.len()).ok()?;
    converted[..4].copy_from_slice(&total.to_le_bytes());
    Some(converted)
}
