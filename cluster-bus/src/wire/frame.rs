//! Splits a byte stream into frames of one message each.

use super::header::{HEADER_LEN, SIGNATURE};
use super::short::SHORT_LEN;
use super::{WireError, u32_at};

/// The default maximum frame length: the size of the largest message that a client can publish, plus room for the other
/// fields.
pub const DEFAULT_MAX_FRAME_BYTES: usize = 512 * 1024 * 1024 + 64 * 1024;

/// Returns the length of the frame at the start of `stream`, or `None` if fewer than eight bytes are available. On
/// error, the caller must close the connection.
pub fn frame_len(stream: &[u8], max: usize) -> Result<Option<usize>, WireError> {
    let signature = stream.get(..4).unwrap_or(stream);
    if !SIGNATURE.starts_with(signature) {
        return Err(WireError::BadSignature);
    }
    if stream.len() < 8 {
        return Ok(None);
    }
    let len = u32_at(stream, 4)?;
    match len as usize {
        short if short < HEADER_LEN && short != SHORT_LEN => Err(WireError::TooShort { len }),
        long if long > max => Err(WireError::TooLong { len, max }),
        fits => Ok(Some(fits)),
    }
}

/// Buffers received bytes and returns complete frames. The buffer grows only as bytes arrive, so a header that claims a
/// huge length cannot force a large allocation.
#[derive(Debug)]
pub struct Deframer {
    buffer: Vec<u8>,
    consumed: usize,
    max_frame_bytes: usize,
}

impl Default for Deframer {
    fn default() -> Deframer {
        Deframer::new(DEFAULT_MAX_FRAME_BYTES)
    }
}

impl Deframer {
    pub fn new(max_frame_bytes: usize) -> Deframer {
        Deframer { buffer: Vec::new(), consumed: 0, max_frame_bytes }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.consumed > 0 {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete frame, or `None` if more bytes are needed. After an error, close the connection.
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, WireError> {
        let waiting = &self.buffer[self.consumed..];
        match frame_len(waiting, self.max_frame_bytes)? {
            Some(len) if waiting.len() >= len => {
                let start = self.consumed;
                self.consumed += len;
                Ok(Some(&self.buffer[start..start + len]))
            }
            _ => Ok(None),
        }
    }

    /// Shrinks the buffer if its capacity exceeds `keep_bytes` and is mostly unused. Returns the resulting capacity.
    pub fn trim(&mut self, keep_bytes: usize) -> usize {
        if self.buffer.capacity() > keep_bytes.max(4 * self.buffered()) {
            self.buffer = self.buffer[self.consumed..].to_vec();
            self.consumed = 0;
        }
        self.buffer.capacity()
    }

    /// Returns the number of buffered bytes not yet returned as frames.
    pub fn buffered(&self) -> usize {
        self.buffer.len() - self.consumed
    }
}
