//! Decodes and validates one entry.

use super::backlen::{backlen_len, write_backlen};
use super::element::Element;

pub(super) fn total_bytes(bytes: &[u8]) -> usize {
    little_endian(&bytes[..4]) as usize
}

pub(super) fn header_count(bytes: &[u8]) -> u16 {
    u16::from_le_bytes([bytes[4], bytes[5]])
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte))
}

/// Reads `width` little-endian bytes as a signed integer.
fn signed(bytes: &[u8], width: usize) -> i64 {
    let unused_bits = 64 - 8 * width as u32;
    ((little_endian(&bytes[..width]) << unused_bits) as i64) >> unused_bits
}

/// Returns the element at `at`, and the length of its encoding and data, without the backlen.
///
/// Requires: the entry is valid. As a fallback, an unknown encoding byte decodes as an empty string that occupies one
/// byte.
#[inline(always)]
pub(super) fn decode(bytes: &[u8], at: usize) -> (Element<'_>, usize) {
    let data = &bytes[at..];
    // Test for the most common encodings first, to avoid the jump table in `decode_any`.
    match data[0] {
        byte @ 0..=0x7F => (Element::Int(i64::from(byte)), 1),
        byte @ 0x80..=0xBF => string(data, 1, usize::from(byte & 0x3F)),
        _ => decode_any(data),
    }
}

#[inline(always)]
fn decode_any(data: &[u8]) -> (Element<'_>, usize) {
    match data[0] {
        byte @ 0..=0x7F => (Element::Int(i64::from(byte)), 1),
        byte @ 0x80..=0xBF => string(data, 1, usize::from(byte & 0x3F)),
        byte @ 0xC0..=0xDF => {
            let value = i64::from(byte & 0x1F) << 8 | i64::from(data[1]);
            (Element::Int(if value >= 1 << 12 { value - (1 << 13) } else { value }), 2)
        }
        byte @ 0xE0..=0xEF => string(data, 2, usize::from(byte & 0x0F) << 8 | usize::from(data[1])),
        0xF0 => string(data, 5, little_endian(&data[1..5]) as usize),
        0xF1 => (Element::Int(signed(&data[1..], 2)), 3),
        0xF2 => (Element::Int(signed(&data[1..], 3)), 4),
        0xF3 => (Element::Int(signed(&data[1..], 4)), 5),
        0xF4 => (Element::Int(signed(&data[1..], 8)), 9),
        0xF5..=0xFF => (Element::Bytes(&[]), 1),
    }
}

#[inline]
fn string(data: &[u8], head_len: usize, len: usize) -> (Element<'_>, usize) {
    (Element::Bytes(&data[head_len..head_len + len]), head_len + len)
}

/// Returns the length of the encoding and data at the beginning of `data`. `None` if the encoding is
/// incomplete or unknown.
pub(super) fn encoded_len(data: &[u8]) -> Option<usize> {
    Some(match *data.first()? {
        0..=0x7F => 1,
        byte @ 0x80..=0xBF => 1 + usize::from(byte & 0x3F),
        0xC0..=0xDF => 2,
        byte @ 0xE0..=0xEF => 2 + (usize::from(byte & 0x0F) << 8 | usize::from(*data.get(1)?)),
        0xF0 => 5 + little_endian(data.get(1..5)?) as usize,
        0xF1 => 3,
        0xF2 => 4,
        0xF3 => 5,
        0xF4 => 9,
        0xF5..=0xFF => return None,
    })
}

/// Returns the length of the entry at `at`, including its backlen.
#[inline]
pub(super) fn entry_len(bytes: &[u8], at: usize) -> usize {
    // Fast path: a short string has a one-byte encoding and a one-byte backlen.
    if let byte @ 0x80..=0xBF = bytes[at] {
        return usize::from(byte & 0x3F) + 2;
    }
    let encoded_len = encoded_len(&bytes[at..]).unwrap_or(1);
    encoded_len + backlen_len(encoded_len)
}

/// Returns the length of the entry at the end of `bytes`, according to its backlen.
#[inline]
pub(super) fn last_entry_len(bytes: &[u8]) -> usize {
    // Fast path: the backlen has one byte.
    if let Some(&len @ ..128) = bytes.last() {
        return usize::from(len) + 1;
    }
    let mut encoded_len = 0;
    for (index, &byte) in bytes.iter().rev().take(5).enumerate() {
        encoded_len |= usize::from(byte & 127) << (7 * index);
        if byte & 128 == 0 {
            break;
        }
    }
    encoded_len + backlen_len(encoded_len)
}

/// Validates the entry at offset `at`, and returns the offset of the next entry. `bytes` is an untrusted listpack
/// without its 0xFF terminator.
pub(super) fn validate_entry(bytes: &[u8], at: usize) -> Option<usize> {
    let len = encoded_len(&bytes[at..])?;
    let backlen_at = at.checked_add(len)?;
    // Fast path: the backlen has one byte.
    if len < 128 {
        return (usize::from(*bytes.get(backlen_at)?) == len).then_some(backlen_at + 1);
    }
    let stated = bytes.get(backlen_at..backlen_at + backlen_len(len))?;
    let mut expected = [0; 5];
    let expected = &mut expected[..stated.len()];
    write_backlen(expected, len);
    (stated == expected).then_some(backlen_at + stated.len())
}
