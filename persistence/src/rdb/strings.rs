//! Decodes the lengths, strings and numbers of an RDB file.

use std::io::Read;

use keyspace::types::number::parse_double;

use super::error::RdbError;
use super::format::{encoding, length};
use super::input::ChecksumReader;
use keyspace::types::lzf;

/// A decoded length prefix: either a length, or the tag of a special string encoding (integer or LZF).
pub(super) enum LenOrEncoding {
    Len(u64),
    Encoding(u8),
}

/// A string as it is stored in the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoredString {
    Int(i64),
    Bytes(Vec<u8>),
}

impl StoredString {
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        match self {
            StoredString::Int(value) => value.to_string().into_bytes(),
            StoredString::Bytes(bytes) => bytes,
        }
    }
}

impl<R: Read + ?Sized> ChecksumReader<R> {
    #[inline]
    pub(super) fn len_or_encoding(&mut self) -> Result<LenOrEncoding, RdbError> {
        let first = self.u8()?;
        let low = first & 0x3F;
        Ok(match first >> 6 {
            length::BITS_6 => LenOrEncoding::Len(u64::from(low)),
            length::BITS_14 => LenOrEncoding::Len(u64::from(low) << 8 | u64::from(self.u8()?)),
            length::ENCODED => LenOrEncoding::Encoding(low),
            _ => match first {
                length::BITS_32 => LenOrEncoding::Len(u64::from(u32::from_be_bytes(self.array()?))),
                length::BITS_64 => LenOrEncoding::Len(u64::from_be_bytes(self.array()?)),
                _ => return Err(self.corrupt("Unknown length encoding")),
            },
        })
    }

    pub(crate) fn len(&mut self) -> Result<u64, RdbError> {
        match self.len_or_encoding()? {
            LenOrEncoding::Len(len) => Ok(len),
            LenOrEncoding::Encoding(_) => Err(self.corrupt("Unknown length encoding")),
        }
    }

    /// Reads a string. If it is stored as an integer, returns the integer.
    pub(crate) fn stored(&mut self) -> Result<StoredString, RdbError> {
        match self.len_or_encoding()? {
            LenOrEncoding::Len(len) => self.bytes(len).map(StoredString::Bytes),
            LenOrEncoding::Encoding(encoding) => self.encoded(encoding),
        }
    }

    /// Streams a string to `take` in pieces, without buffering the whole decoded string.
    pub(crate) fn string_in_pieces(&mut self, mut take: impl FnMut(&[u8])) -> Result<(), RdbError> {
        match self.len_or_encoding()? {
            LenOrEncoding::Len(len) => self.pass(len, take),
            LenOrEncoding::Encoding(encoding::LZF) => {
                let (compressed_len, len) = (self.len()?, self.len()?);
                let decompressed = lzf::decompress_in_pieces(&self.bytes(compressed_len)?, len, take);
                decompressed.map_err(|_| self.corrupt("Invalid LZF compressed string"))
            }
            LenOrEncoding::Encoding(encoding) => {
                self.encoded(encoding).map(|number| take(&number.into_bytes()))
            }
        }
    }

    #[inline]
    fn encoded(&mut self, encoding: u8) -> Result<StoredString, RdbError> {
        Ok(match encoding {
            encoding::INT8 => StoredString::Int(i64::from(i8::from_le_bytes(self.array()?))),
            encoding::INT16 => StoredString::Int(i64::from(i16::from_le_bytes(self.array()?))),
            encoding::INT32 => StoredString::Int(i64::from(i32::from_le_bytes(self.array()?))),
            encoding::LZF => StoredString::Bytes(self.compressed()?),
            _ => return Err(self.corrupt("Unknown RDB string encoding type")),
        })
    }

    fn compressed(&mut self) -> Result<Vec<u8>, RdbError> {
        let (compressed_len, len) = (self.len()?, self.len()?);
        let decompress = |compressed: &[u8]| lzf::decompress(compressed, usize::try_from(len).ok()?).ok();
        let text = match self.buffered(compressed_len) {
            Some(compressed) => decompress(compressed),
            None => decompress(&self.bytes(compressed_len)?),
        };
        text.ok_or_else(|| self.corrupt("Invalid LZF compressed string"))
    }

    pub(crate) fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        self.stored().map(StoredString::into_bytes)
    }

    /// Reads a score in the `ZSET` encoding: a length byte and decimal text. Lengths 253 to 255 encode NaN and the
    /// infinities.
    pub(crate) fn text_double(&mut self) -> Result<f64, RdbError> {
        match self.u8()? {
            255 => Ok(f64::NEG_INFINITY),
            254 => Ok(f64::INFINITY),
            253 => Ok(f64::NAN),
            len => {
                let text = self.bytes(u64::from(len))?;
                parse_double(&text).ok_or_else(|| self.corrupt("Invalid score"))
            }
        }
    }

    pub(crate) fn double(&mut self) -> Result<f64, RdbError> {
        Ok(f64::from_le_bytes(self.array()?))
    }

    pub(crate) fn milliseconds(&mut self) -> Result<i64, RdbError> {
        Ok(i64::from_le_bytes(self.array()?))
    }
}
