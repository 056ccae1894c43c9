//! An element of a listpack: a string or an integer.

use crate::types::number::parse_i64;
use std::borrow::Cow;

/// An element. The canonical text of an `i64` is stored as an integer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Element<'a> {
    Int(i64),
    Bytes(&'a [u8]),
}

impl<'a> Element<'a> {
    /// Converts `text` to an element: `Int` if it is the canonical form of an `i64`, and `Bytes` otherwise.
    pub fn of(text: &'a [u8]) -> Self {
        parse_i64(text).map_or(Element::Bytes(text), Element::Int)
    }

    /// Returns the element as text. An integer is formatted into `buffer`.
    #[inline]
    pub fn text<'b>(&self, buffer: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match *self {
            Element::Int(value) => buffer.format(value).as_bytes(),
            Element::Bytes(bytes) => bytes,
        }
    }

    /// Returns the element as text. Allocates only for an integer.
    pub fn to_text(&self) -> Cow<'a, [u8]> {
        match *self {
            Element::Int(value) => Cow::Owned(itoa::Buffer::new().format(value).as_bytes().to_vec()),
            Element::Bytes(bytes) => Cow::Borrowed(bytes),
        }
    }

    pub fn to_vec(&self) -> Vec<u8> {
        self.to_text().into_owned()
    }

    pub fn append_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.text(&mut itoa::Buffer::new()));
    }

    /// Returns the length of the text in bytes.
    pub fn text_len(&self) -> usize {
        self.text(&mut itoa::Buffer::new()).len()
    }

    #[inline]
    pub fn is(&self, text: &[u8]) -> bool {
        match *self {
            Element::Int(value) => parse_i64(text) == Some(value),
            // Similar strings usually differ at the end, so comparing the last byte first avoids most `memcmp` calls.
            Element::Bytes(bytes) => bytes.last() == text.last() && bytes == text,
        }
    }

    /// Returns the integer, even if it is stored as text.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Element::Int(value) => Some(value),
            Element::Bytes(bytes) => parse_i64(bytes),
        }
    }
}
