//! Reads bytes from a file or socket, and computes their offset and checksum.

use std::io::{ErrorKind, Read};

use super::error::RdbError;
use crate::crc64::crc64;

const BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of bytes that are allocated for a string before they are read. A damaged file can contain a
/// length that is much too large.
const PREALLOCATED_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Input<R> {
    inner: R,
    buffer: Vec<u8>,
    /// The position of the next byte in the buffer.
    at: usize,
    /// The checksum contains the bytes of the buffer before this position.
    summed: usize,
    /// The offset of the buffer in the file.
    base: u64,
    crc: u64,
}

impl<R: Read> Input<R> {
    pub(crate) fn new(inner: R) -> Self {
        Input::with_buffer(inner, BUFFER_BYTES)
    }

    pub(crate) fn with_buffer(inner: R, buffer_bytes: usize) -> Self {
        let buffer = Vec::with_capacity(buffer_bytes.clamp(64, BUFFER_BYTES));
        Input { inner, buffer, at: 0, summed: 0, base: 0, crc: 0 }
    }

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

    /// Advances the offset past `len` file bytes that the underlying reader skips.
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

    /// Returns the next `len` bytes if they are in the buffer.
    #[inline]
    pub(crate) fn buffered(&mut self, len: u64) -> Option<&[u8]> {
        let bytes = self.buffer[self.at..].get(..usize::try_from(len).ok()?)?;
        self.at += bytes.len();
        Some(bytes)
    }

    /// Returns the next `len` bytes. Memory is allocated while they are read, so a wrong length does not exhaust it.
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

    /// Adds the buffer to the checksum and removes its bytes.
    ///
    /// Requires: the buffer has been fully consumed.
    fn clear_buffer(&mut self) {
        self.checksum();
        self.base += self.at as u64;
        self.buffer.clear();
        (self.at, self.summed) = (0, 0);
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

    /// Like [`Input::into_parts`], for a reader that will deliver another file. Offsets then count from its start.
    pub(crate) fn restart(&mut self) -> (Vec<u8>, &mut R) {
        let unread = self.buffer.drain(..).skip(self.at).collect();
        (self.at, self.summed, self.base, self.crc) = (0, 0, 0, 0);
        (unread, &mut self.inner)
    }

    /// Returns the bytes that are still in the buffer, and the reader.
    pub(crate) fn into_parts(self) -> (Vec<u8>, R) {
        (self.buffer[self.at..].to_vec(), self.inner)
    }
}
