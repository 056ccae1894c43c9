//! `StreamingBuffer`: an output buffer that can be flushed while a value is being encoded, so that a large value's encoding is
//! never fully in memory.

use std::ops::{Deref, DerefMut};

/// The buffer is flushed once it holds this many bytes. The data of one flush is a *piece*.
const PIECE_BYTES: usize = 64 * 1024;

/// A callback that drains the buffer and writes its contents. It may pause briefly, and must accept an empty buffer.
pub type FlushCallback<'a> = dyn FnMut(&mut Vec<u8>) + 'a;

/// An output buffer with an optional flush callback.
pub struct StreamingBuffer<'b, 't> {
    bytes: &'b mut Vec<u8>,
    take: Option<&'t mut FlushCallback<'t>>,
}

impl<'b, 't> StreamingBuffer<'b, 't> {
    /// Creates a buffer that passes each full piece to `take`. Any remainder is left in `bytes` for the caller to
    /// write.
    pub fn new(bytes: &'b mut Vec<u8>, take: &'t mut FlushCallback<'t>) -> Self {
        StreamingBuffer { bytes, take: Some(take) }
    }

    /// Creates a buffer that never flushes, so all output accumulates in `bytes`.
    pub fn whole(bytes: &'b mut Vec<u8>) -> Self {
        StreamingBuffer { bytes, take: None }
    }

    /// Flushes the buffer if it holds a full piece. Encoders must call this regularly, between elements.
    #[inline]
    pub fn flush_if_full(&mut self) {
        if self.bytes.len() >= PIECE_BYTES
            && let Some(take) = &mut self.take
        {
            take(self.bytes);
        }
    }

    /// Invokes the callback with no data, giving it a chance to pause during a long computation.
    pub fn pause(&mut self) {
        if let Some(take) = &mut self.take {
            take(&mut Vec::new());
        }
    }

    /// Appends a long slice, flushing after each piece.
    pub fn extend_in_pieces(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(PIECE_BYTES) {
            self.bytes.extend_from_slice(piece);
            self.flush_if_full();
        }
    }
}

impl Deref for StreamingBuffer<'_, '_> {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        self.bytes
    }
}

impl DerefMut for StreamingBuffer<'_, '_> {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        self.bytes
    }
}
