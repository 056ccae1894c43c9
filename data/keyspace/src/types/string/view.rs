//! `StringRef`: uniform read access to a string, whether it is contiguous, compressed, or *patched* (stored as an
//! unchanged original plus copies of the modified blocks).

use super::{PatchedString, StringValue};
use crate::dictionary::CompressedStringRef;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

/// A reference to a string that is not stored as an integer. Reads return the original, uncompressed bytes.
#[derive(Clone, Copy)]
pub struct StringRef<'a>(StringRepr<'a>);

#[derive(Clone, Copy)]
enum StringRepr<'a> {
    Plain(&'a [u8]),
    Patched(&'a PatchedString),
    Compressed(CompressedStringRef<'a>),
}

impl<'a> StringRef<'a> {
    #[inline]
    pub fn len(self) -> usize {
        match self.0 {
            StringRepr::Plain(bytes) => bytes.len(),
            StringRepr::Patched(string) => string.len(),
            StringRepr::Compressed(string) => string.plain_len(),
        }
    }

    pub(crate) fn stored_len(self) -> usize {
        self.as_compressed().map_or(self.len(), |string| string.0.len())
    }

    pub(crate) fn as_compressed(self) -> Option<CompressedStringRef<'a>> {
        match self.0 {
            StringRepr::Compressed(string) => Some(string),
            _ => None,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes if the string is contiguous and uncompressed.
    #[inline]
    pub fn as_plain(self) -> Option<&'a [u8]> {
        match self.0 {
            StringRepr::Plain(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the underlying `PatchedString`, if any, so that the caller can read it piece by piece without copying.
    #[inline]
    pub fn as_patched(self) -> Option<&'a PatchedString> {
        match self.0 {
            StringRepr::Patched(string) => Some(string),
            _ => None,
        }
    }

    #[inline]
    pub fn to_bytes(self) -> Cow<'a, [u8]> {
        self.range(0..self.len())
    }

    /// Returns the bytes in `range`, which must be within the string.
    #[inline]
    pub fn range(self, range: Range<usize>) -> Cow<'a, [u8]> {
        match self.0 {
            StringRepr::Plain(bytes) => Cow::Borrowed(&bytes[range]),
            StringRepr::Patched(string) => string.bytes(range),
            StringRepr::Compressed(string) => {
                let mut bytes = string.to_vec();
                bytes.truncate(range.end);
                bytes.drain(..range.start);
                Cow::Owned(bytes)
            }
        }
    }

    /// Appends the bytes to `out`.
    pub fn write_to(self, out: &mut Vec<u8>) {
        match self.0 {
            StringRepr::Plain(bytes) => out.extend_from_slice(bytes),
            StringRepr::Compressed(string) => string.write_to(out),
            StringRepr::Patched(string) => {
                string.pieces(0..string.len()).for_each(|piece| out.extend_from_slice(piece))
            }
        }
    }
}

impl<'a> From<&'a [u8]> for StringRef<'a> {
    #[inline]
    fn from(bytes: &'a [u8]) -> Self {
        StringRef(StringRepr::Plain(bytes))
    }
}

impl<'a> From<CompressedStringRef<'a>> for StringRef<'a> {
    #[inline]
    fn from(string: CompressedStringRef<'a>) -> Self {
        StringRef(StringRepr::Compressed(string))
    }
}

impl<'a> From<&'a StringValue> for StringRef<'a> {
    #[inline]
    fn from(string: &'a StringValue) -> Self {
        StringRef(match string {
            StringValue::Whole(bytes) => StringRepr::Plain(bytes),
            StringValue::Patched(string) => StringRepr::Patched(string),
            StringValue::Compressed(string) => StringRepr::Compressed(string.get()),
        })
    }
}

impl fmt::Debug for StringRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().fmt(f)
    }
}
