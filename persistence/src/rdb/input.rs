//! A buffered reader for RDB data from a file or socket. It tracks the current offset and a running checksum.

use std::io::{ErrorKind, Read};

use super::error::RdbError;
use crate::crc64::crc64;

const BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of bytes to allocate for a string before reading it. The declared length cannot be trusted, because
/// the file may be corrupt.
const PREALLOCATED_BYTES_MAX: usize = 1 << 20;

/// Any [`ChecksumReader`]. The decoders take this type, so that they are compiled only once. Only filling the buffer
/// needs an indirect call.
pub(crate) type DynReader<'r> = ChecksumReader<dyn Read + 'r>;

pub(crate) struct ChecksumReader<R: ?Sized> {
    buffer: Vec<u8>,
    /// The position of the next byte in the buffer.
    at: usize,
    /// The position in the buffer up to which `crc` has been computed.
    summed: usize,
    /// The offset of the buffer in the file.
    base: u64,
    crc: u64,
    inner: R,
}

impl<R: Read> ChecksumReader<R> {
    pub(crate) fn new(inner: R) -> Self {
        ChecksumReader::with_buffer(inner, BUFFER_BYTES)
    }

    pub(crate) fn with_buffer(inner: R, buffer_bytes: usize) -> Self {
        let buffer = Vec::with_capacity(buffer_bytes.clamp(64, BUFFER_BYTES));
        ChecksumReader { inner, buffer, at: 0, summed: 0, base: 0, crc: 0 }
    }

    /// Returns the bytes that are still in the buffer, and the reader.
    pub(crate) fn into_parts(self) -> (Vec<u8>, R) {
        (self.buffer[self.at..].to_vec(), self.inner)
    }
}

impl<R: Read + ?Sized> ChecksumReader<R> {
    /// Returns the offset of the next byte in the file.
    pub(crate) fn offset(&self) -> u64 {
        self.base + self.at as u64
    }

    /// Returns the checksum of all bytes before the current offset.
    pub(crate) fn checksum(&mut self) -> u64 {
        self.crc = crc64(self.crc, &self.buffer[self.summed..self.at]);
        self.summed = self.at;
        self.crc
    }

    /// Advances the offset by `len`, to account for file bytes that the underlying reader omits.
    pub(crate) fn note_gap(&mut self, len: u64) {
        self.base += len;
    }

    pub(crate) fn corrupt(&self, what: &'static str) -> RdbError {
        RdbError::Corrupt { offset: self.offset(), what }
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, RdbError> {
        if self.at == self.buffer.len() {
            self.fill()?;
        }
        self.at += 1;
        Ok(self.buffer[self.at - 1])
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let mut bytes = [0; N];
        if let Some(ready) = self.buffer.get(self.at..self.at + N) {
            bytes.copy_from_slice(ready);
            self.at += N;
            return Ok(bytes);
        }
        let offset = self.offset();
        for byte in &mut bytes {
            *byte = self.u8().map_err(|error| error.with_eof_offset(offset))?;
        }
        Ok(bytes)
    }

    /// Consumes and returns the next `len` bytes, if all of them are already buffered.
    #[inline]
    pub(crate) fn buffered(&mut self, len: u64) -> Option<&[u8]> {
        let bytes = self.buffer[self.at..].get(..usize::try_from(len).ok()?)?;
        self.at += bytes.len();
        Some(bytes)
    }

    /// Reads the next `len` bytes. The allocation grows as the data arrives, so a corrupt length cannot exhaust memory.
    #[inline]
    pub(crate) fn bytes(&mut self, len: u64) -> Result<Vec<u8>, RdbError> {
        self.buffered(len).map(<[u8]>::to_vec).map_or_else(|| self.unbuffered_bytes(len), Ok)
    }

    fn unbuffered_bytes(&mut self, len: u64) -> Result<Vec<u8>, RdbError> {
        let Ok(len) = usize::try_from(len) else { return Err(self.corrupt("length out of range")) };
        let offset = self.offset();
        let mut bytes = Vec::new();
        self.reserve(&mut bytes, len.min(PREALLOCATED_BYTES_MAX))?;
        let ready = len.min(self.buffer.len() - self.at);
        bytes.extend_from_slice(&self.buffer[self.at..self.at + ready]);
        self.at += ready;
        while bytes.len() < len {
            let count = (len - bytes.len()).min(bytes.len().max(PREALLOCATED_BYTES_MAX));
            self.reserve(&mut bytes, count)?;
            self.read_unbuffered(&mut bytes, count).map_err(|error| error.with_eof_offset(offset))?;
        }
        Ok(bytes)
    }

    /// Passes the next `len` bytes to `take`, in pieces.
    pub(crate) fn pass(&mut self, mut len: u64, mut take: impl FnMut(&[u8])) -> Result<(), RdbError> {
        while len > 0 {
            if self.at == self.buffer.len() {
                self.fill()?;
            }
            let count = len.min((self.buffer.len() - self.at) as u64) as usize;
            take(&self.buffer[self.at..self.at + count]);
            self.at += count;
            len -= count as u64;
        }
        Ok(())
    }

    fn reserve(&self, bytes: &mut Vec<u8>, extra: usize) -> Result<(), RdbError> {
        bytes.try_reserve_exact(extra).map_err(|_| self.corrupt("length out of range"))
    }

    /// Reads `count` bytes directly into `bytes`.
    ///
    /// Requires: the buffer has been fully consumed.
    fn read_unbuffered(&mut self, bytes: &mut Vec<u8>, count: usize) -> Result<(), RdbError> {
        self.clear_buffer();
        let start = bytes.len();
        let result = (&mut self.inner).take(count as u64).read_to_end(bytes);
        let read = &bytes[start..];
        self.crc = crc64(self.crc, read);
        self.base += read.len() as u64;
        match result {
            Ok(_) if read.len() == count => Ok(()),
            Ok(_) => Err(RdbError::Eof { offset: self.base }),
            Err(source) => Err(RdbError::Io { offset: self.base, source }),
        }
    }

    /// Updates the checksum with the buffered bytes, then empties the buffer.
    ///
    /// Requires: the buffer has been fully consumed.
    fn clear_buffer(&mut self) {
        self.checksum();
        self.base += self.at as u64;
        self.buffer.clear();
        self.at = 0;
        self.summed = 0;
    }

    #[cold]
    fn fill(&mut self) -> Result<(), RdbError> {
        self.clear_buffer();
        let capacity = self.buffer.capacity();
        self.buffer.resize(capacity, 0);
        let result = loop {
            match self.inner.read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        self.buffer.truncate(*result.as_ref().unwrap_or(&0));
        match result {
            Ok(0) => Err(RdbError::Eof { offset: self.base }),
            Ok(_) => Ok(()),
            Err(source) => Err(RdbError::Io { offset: self.base, source }),
        }
    }

    pub(crate) fn inner(&self) -> &R {
        &self.inner
    }

    /// Resets the offset and checksum, so that a new file can be read from the same reader. Returns the unconsumed
    /// bytes and the reader, like [`ChecksumReader::into_parts`].
    pub(crate) fn restart(&mut self) -> (Vec<u8>, &mut R) {
        let unread = self.buffer.drain(..).skip(self.at).collect();
        self.at = 0;
        self.summed = 0;
        self.base = 0;
        self.crc = 0;
        (unread, &mut self.inner)
    }
}
