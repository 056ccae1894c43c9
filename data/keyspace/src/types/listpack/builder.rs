//! Writes a new listpack from front to back.

use super::element::Element;
use super::encode::{EncodedEntry, write_int};
use super::{END, HEADER_LEN, Listpack, MAX_HEAD_LEN};
use crate::types::copy_text;

/// Builds a new listpack. Faster than repeated [`Listpack::push_back`] calls, because it writes the header and
/// terminator only once.
pub struct Builder {
    bytes: Vec<u8>,
    len: usize,
    count: usize,
}

impl Builder {
    /// Creates a builder with a fixed capacity. Requires: the finished listpack is at most `bytes` bytes long.
    pub fn with_capacity(bytes: usize) -> Builder {
        // Leave slack, because `write_int` may write past the end of a short integer.
        Builder { bytes: vec![0; bytes + MAX_HEAD_LEN], len: HEADER_LEN, count: 0 }
    }

    /// Returns the number of elements.
    pub fn count(&self) -> usize {
        self.count
    }

    #[inline(always)]
    pub fn push(&mut self, element: Element<'_>) {
        let out = &mut self.bytes[self.len..];
        self.count += 1;
        self.len += match element {
            Element::Int(value) => {
                let len = write_int(out, value);
                out[len] = len as u8;
                len + 1
            }
            Element::Bytes(text) if text.len() < 64 => {
                out[0] = 0x80 | text.len() as u8;
                copy_text(&mut out[1..=text.len()], text);
                out[text.len() + 1] = text.len() as u8 + 1;
                text.len() + 2
            }
            Element::Bytes(text) => {
                let entry = EncodedEntry::of_bytes(text);
                entry.write_to(&mut out[..entry.len()]);
                entry.len()
            }
        };
    }

    #[inline(always)]
    pub fn push_ints<const N: usize>(&mut self, values: [i64; N]) {
        for value in values {
            self.push(Element::Int(value));
        }
    }

    pub fn build(mut self) -> Listpack {
        self.bytes.truncate(self.len);
        self.bytes.push(END);
        let mut pack = Listpack { bytes: self.bytes.into() };
        pack.write_header(self.count as i64);
        pack
    }
}
