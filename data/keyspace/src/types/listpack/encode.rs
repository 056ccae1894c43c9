//! Encodes one entry.

use super::MAX_HEAD_LEN;
use super::backlen::{backlen_len, write_backlen};
use super::element::Element;
use crate::types::copy_text;

/// An entry that is ready to be written. The string data is borrowed and kept apart from its prefix, so that it is
/// copied only once.
pub(super) struct EncodedEntry<'a> {
    head: [u8; MAX_HEAD_LEN],
    head_len: usize,
    body: &'a [u8],
}

impl<'a> EncodedEntry<'a> {
    #[inline(always)]
    pub(super) fn of(element: Element<'a>) -> Self {
        match element {
            Element::Int(value) => Self::of_int(value),
            Element::Bytes(bytes) => Self::of_bytes(bytes),
        }
    }

    #[inline(always)]
    fn of_int(value: i64) -> Self {
        let mut head = [0; MAX_HEAD_LEN];
        let head_len = write_int(&mut head, value);
        EncodedEntry { head, head_len, body: &[] }
    }

    #[inline(always)]
    pub(super) fn of_bytes(body: &'a [u8]) -> Self {
        let len = body.len();
        let mut head = [0; MAX_HEAD_LEN];
        let head_len = match len {
            0..=63 => {
                head[0] = 0x80 | len as u8;
                1
            }
            64..=4095 => {
                head[0] = 0xE0 | (len >> 8) as u8;
                head[1] = len as u8;
                2
            }
            _ => {
                head[0] = 0xF0;
                head[1..5].copy_from_slice(&(len as u32).to_le_bytes());
                5
            }
        };
        EncodedEntry { head, head_len, body }
    }

    pub(super) fn encoded_len(&self) -> usize {
        self.head_len + self.body.len()
    }

    pub(super) fn len(&self) -> usize {
        self.encoded_len() + backlen_len(self.encoded_len())
    }

    pub(super) fn write_to(&self, out: &mut [u8]) {
        let (head, rest) = out.split_at_mut(self.head_len);
        let (body, backlen) = rest.split_at_mut(self.body.len());
        head.copy_from_slice(&self.head[..self.head_len]);
        copy_text(body, self.body);
        write_backlen(backlen, self.encoded_len());
    }
}

/// Writes an integer entry without its backlen, and returns the encoded length. May overwrite up to [`MAX_HEAD_LEN`]
/// bytes of `out`, even if the encoding is shorter.
#[inline(always)]
pub(super) fn write_int(out: &mut [u8], value: i64) -> usize {
    let le = value.to_le_bytes();
    match value {
        0..=127 => {
            out[0] = le[0];
            1
        }
        -4096..=4095 => {
            out[..2].copy_from_slice(&[0xC0 | (le[1] & 0x1F), le[0]]);
            2
        }
        _ => {
            let (tag, width) = int_encoding(value);
            out[0] = tag;
            out[1..MAX_HEAD_LEN].copy_from_slice(&le);
            1 + width
        }
    }
}

/// Returns the encoding byte and the data width in bytes for an integer that needs more than 13 bits.
#[inline]
fn int_encoding(value: i64) -> (u8, usize) {
    match value {
        -0x8000..=0x7FFF => (0xF1, 2),
        -0x80_0000..=0x7F_FFFF => (0xF2, 3),
        -0x8000_0000..=0x7FFF_FFFF => (0xF3, 4),
        _ => (0xF4, 8),
    }
}

/// Returns the size in bytes of the entry for `value`, including its backlen.
#[inline]
pub fn int_entry_len(value: i64) -> usize {
    match value {
        0..=127 => 2,
        -4096..=4095 => 3,
        _ => 2 + int_encoding(value).1,
    }
}

/// Returns the size in bytes of the entry for `element`, including its backlen.
#[inline(always)]
pub fn element_len(element: Element<'_>) -> usize {
    match element {
        Element::Int(value) => int_entry_len(value),
        Element::Bytes(text) if text.len() < 64 => text.len() + 2,
        Element::Bytes(text) => EncodedEntry::of_bytes(text).len(),
    }
}
