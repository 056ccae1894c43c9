//! The output buffer of a connection.

use keyspace::{SharedObject, ValueRef};
use os::work_memory::QUEUED;
use os::write_some;
use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};
use std::mem;
use std::ops::Range;

/// The maximum number of slices in one vectored write: 32 strings, plus the RESP framing around them.
const MAX_PARTS: usize = 65;
/// The size of the blocks into which a large output buffer is split.
const BLOCK_BYTES: usize = 32 * 1024;
/// Decompression for one socket write stops once this many bytes are buffered.
const DECODED_BYTES: usize = 64 * 1024;
/// The largest reply buffer that is reused. An [`OutputBuffer`] takes ownership of larger ones instead of copying them.
pub(crate) const REUSED_BYTES_MAX: usize = 1 << 20;

/// Replies waiting to be written to the socket. `pieces` are sent first, then `tail`.
///
/// **Invariant:** a buffer larger than one block never grows, because a growing `Vec` could use twice the memory, and
/// would keep it until the last byte is sent. More output goes into new blocks instead. A long reply stays in its
/// original buffer, shrunk to fit, until [`OutputBuffer::trim`] splits it into blocks.
#[derive(Default)]
pub struct OutputBuffer {
    /// Non-empty pieces, each freed as soon as it is sent.
    pieces: VecDeque<OutputChunk>,
    /// The total length of `pieces` in bytes.
    piece_bytes: usize,
    tail: Vec<u8>,
    /// The number of bytes already sent from the first piece, or from `tail` if there are no pieces.
    sent: usize,
    /// Some of the `pieces` may be compressed strings.
    has_compressed: bool,
}

/// A slice of a published message or a string value. If a command modifies the string before it is sent, the keyspace
/// copies it first.
#[derive(Clone)]
pub struct SharedString {
    pub object: SharedObject,
    pub range: Range<usize>,
}

enum OutputChunk {
    Block(Box<[u8]>),
    /// A large string, which is sent without a copy, or a compressed one, which is decoded when it is sent.
    Shared(SharedString),
}

impl SharedString {
    fn bytes(&self) -> &[u8] {
        self.object.as_contiguous().map_or(&[], |bytes| &bytes[self.range.clone()])
    }
}

impl OutputChunk {
    fn len(&self) -> usize {
        match self {
            OutputChunk::Block(bytes) => bytes.len(),
            OutputChunk::Shared(string) => string.range.len(),
        }
    }

    /// Appends this piece to `out`, omitting its first `skipped` bytes. Copies the whole remainder of a compressed
    /// string, but at most [`DECODED_BYTES`] of any other piece.
    fn copy_to(&self, out: &mut Vec<u8>, skipped: usize) {
        if let OutputChunk::Shared(SharedString { object, range }) = self
            && let ValueRef::String(string) = ValueRef::of(object)
            && string.as_plain().is_none()
        {
            let start = out.len();
            string.write_to(out);
            out.truncate(start + range.end);
            out.drain(start..start + range.start + skipped);
        } else {
            out.extend_from_slice(&self.bytes()[skipped..self.len().min(skipped + DECODED_BYTES)]);
        }
    }

    /// Requires: the piece is not compressed.
    fn bytes(&self) -> &[u8] {
        match self {
            OutputChunk::Block(bytes) => bytes,
            OutputChunk::Shared(string) => string.bytes(),
        }
    }
}

impl OutputBuffer {
    /// Returns a buffer to append replies to. The caller must not modify its existing contents.
    pub fn for_appending(&mut self) -> &mut Vec<u8> {
        self.limit_tail();
        &mut self.tail
    }

    /// Moves all bytes of `replies` to the end of the buffer.
    #[inline]
    pub fn append(&mut self, replies: &mut Vec<u8>) {
        if replies.capacity() > REUSED_BYTES_MAX {
            return self.adopt(mem::take(replies));
        }
        self.extend_from_slice(replies);
        replies.clear();
    }

    /// Takes ownership of a large buffer. Copying it into blocks would briefly double its memory, and most clients read
    /// it immediately anyway.
    #[cold]
    fn adopt(&mut self, replies: Vec<u8>) {
        self.close_tail();
        self.push(OutputChunk::Block(replies.into_boxed_slice()));
    }

    /// Splits a long reply into blocks once an eighth of it has been sent, so that a slow client retains only the
    /// unsent part.
    pub fn trim(&mut self) {
        let Some(OutputChunk::Block(first)) = self.pieces.front_mut() else { return };
        if first.len() <= BLOCK_BYTES || self.sent < first.len() / 8 {
            return;
        }
        let reply = mem::take(first);
        let sent = mem::take(&mut self.sent);
        self.pieces.pop_front();
        self.piece_bytes -= sent;
        reply[sent..]
            .rchunks(BLOCK_BYTES)
            .for_each(|block| self.pieces.push_front(OutputChunk::Block(block.into())));
    }

    #[inline]
    pub fn extend_from_slice(&mut self, replies: &[u8]) {
        if self.tail.len() + replies.len() <= BLOCK_BYTES {
            self.tail.extend_from_slice(replies);
        } else {
            self.extend_in_blocks(replies);
        }
    }

    #[cold]
    fn extend_in_blocks(&mut self, replies: &[u8]) {
        self.limit_tail();
        let room = BLOCK_BYTES - self.tail.len();
        let (filling, rest) = replies.split_at(room.min(replies.len()));
        self.tail.reserve_exact(filling.len());
        self.tail.extend_from_slice(filling);
        if !rest.is_empty() {
            self.close_tail();
            self.tail = self.push_blocks(rest).to_vec();
        }
    }

    pub fn append_string(&mut self, string: SharedString) {
        if string.object.as_contiguous().is_none() {
            self.has_compressed = true;
        } else if string.range.len() <= string.object.len() - string.object.len().div_ceil(8) {
            // Copy a partial slice. Sharing it would keep the whole string in memory, even after its key is deleted.
            return self.extend_from_slice(string.bytes());
        }
        self.close_tail();
        self.push(OutputChunk::Shared(string));
    }

    fn push(&mut self, piece: OutputChunk) {
        let len = piece.len();
        if len > 0 {
            self.piece_bytes += len;
            self.pieces.push_back(piece);
        }
    }

    /// Appends as many full blocks as `bytes` contains, and returns the remainder. Requires: `tail` is empty.
    fn push_blocks<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
        for block in blocks {
            self.push(OutputChunk::Block(block.as_slice().into()));
        }
        rest
    }

    /// Turns `tail` into pieces.
    fn close_tail(&mut self) {
        let tail = mem::take(&mut self.tail);
        let sent = if self.pieces.is_empty() { mem::take(&mut self.sent) } else { 0 };
        if sent == 0 && tail.len() == tail.capacity() && tail.len() <= BLOCK_BYTES {
            return self.push(OutputChunk::Block(tail.into_boxed_slice()));
        }
        let rest = self.push_blocks(&tail[sent..]);
        self.push(OutputChunk::Block(rest.into()));
    }

    /// Ensures that `tail` is not longer than a block.
    #[inline]
    fn limit_tail(&mut self) {
        if self.tail.len() > BLOCK_BYTES {
            self.close_tail();
        }
    }

    /// Returns the number of unsent bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.piece_bytes + self.tail.len() - self.sent
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.tail.is_empty() && self.pieces.is_empty()
    }

    /// Returns the number of bytes in the buffer. A shared string counts in full until it has been sent completely.
    pub fn held_bytes(&self) -> usize {
        self.len() + if matches!(self.pieces.front(), Some(OutputChunk::Shared(_))) { self.sent } else { 0 }
    }

    /// Returns the unsent bytes as non-empty slices.
    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut sent = self.sent;
        let parts = self.pieces.iter().map(OutputChunk::bytes).chain([&self.tail[..]]);
        parts.map(move |part| &part[mem::take(&mut sent)..]).filter(|part| !part.is_empty())
    }

    /// Removes the first `len` bytes, which were sent.
    fn remove_sent(&mut self, len: usize) {
        self.sent += len;
        while let Some(piece_len) = self.pieces.front().map(OutputChunk::len) {
            if self.sent < piece_len {
                return;
            }
            self.sent -= piece_len;
            self.piece_bytes -= piece_len;
            self.pieces.pop_front();
        }
        if self.sent == self.tail.len() {
            // Everything has been sent. Free the buffers, so that an idle client uses no memory for them.
            *self = OutputBuffer::default();
        } else {
            self.limit_tail();
        }
    }

    /// Writes up to `max_bytes`, stopping when the socket would block. Returns the number of bytes written.
    pub(crate) fn write_to(&mut self, socket: &mut impl Write, max_bytes: usize) -> io::Result<usize> {
        if self.has_compressed {
            return self.write_decoded(socket, max_bytes);
        }
        let mut written = 0;
        while !self.is_empty() && written < max_bytes {
            let mut left = max_bytes - written;
            if self.pieces.is_empty() {
                let unsent = &self.tail[self.sent..];
                let taken = write_some(socket, &unsent[..unsent.len().min(left)])?;
                self.remove_sent(taken);
                return Ok(written + taken);
            }
            let mut parts = [IoSlice::new(&[]); MAX_PARTS];
            let mut count = 0;
            for (slice, part) in parts.iter_mut().zip(self.parts()) {
                *slice = IoSlice::new(&part[..part.len().min(left)]);
                left -= slice.len();
                count += 1;
            }
            match socket.write_vectored(&parts[..count]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(taken) => {
                    self.remove_sent(taken);
                    written += taken;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(written)
    }

    /// Like [`OutputBuffer::write_to`], but decompresses strings into a temporary buffer, so that no decompressed data is
    /// retained for a slow client.
    #[inline(never)]
    fn write_decoded(&mut self, socket: &mut impl Write, max_bytes: usize) -> io::Result<usize> {
        self.close_tail();
        let capacity = DECODED_BYTES + keyspace::compression::LENGTHS.end() - 1;
        let _charge = QUEUED.charge(capacity);
        let mut buffer = Vec::with_capacity(capacity);
        let mut written = 0;
        while !self.is_empty() && written < max_bytes {
            let mut pieces = self.pieces.iter();
            let mut skipped = self.sent;
            buffer.clear();
            while buffer.len() < DECODED_BYTES
                && let Some(piece) = pieces.next()
            {
                piece.copy_to(&mut buffer, mem::take(&mut skipped));
            }
            let taken = write_some(socket, &buffer[..buffer.len().min(max_bytes - written)])?;
            self.remove_sent(taken);
            written += taken;
            if taken < buffer.len() {
                break;
            }
        }
        Ok(written)
    }

    pub fn shrink_to_fit(&mut self) {
        self.limit_tail();
        self.tail.shrink_to_fit();
    }
}

/// Creates an output buffer from a reply whose first `sent` bytes have already been written.
impl From<(Vec<u8>, usize)> for OutputBuffer {
    fn from((bytes, sent): (Vec<u8>, usize)) -> OutputBuffer {
        let mut output = OutputBuffer::default();
        if sent < bytes.len() {
            output.adopt(bytes);
            output.sent = sent;
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Accepts a few bytes each time.
    struct Slow(Vec<u8>, usize);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let len = bytes.len().min(std::mem::take(&mut self.1));
            self.0.extend_from_slice(&bytes[..len]);
            if len == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(len) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn everything_is_sent_once_and_in_order() {
        let mut rng = fastrand::Rng::with_seed(5);
        let (mut output, mut expected) = (OutputBuffer::default(), Vec::new());
        let mut socket = Slow(Vec::new(), 0);
        for _ in 0..3000 {
            let scale = if rng.u8(..30) == 0 { 1000 } else { 1 };
            let new: Vec<u8> = (0..rng.usize(..100 * scale)).map(|_| rng.u8(..)).collect();
            expected.extend_from_slice(&new);
            if rng.u8(..4) == 0 && !new.is_empty() {
                let object = SharedObject::new(keyspace::Object::string([b"<", &new[..], b">"].concat()));
                output.append_string(SharedString { object, range: 1..1 + new.len() });
            } else if rng.u8(..4) == 0 {
                output.adopt(new);
                output.trim();
            } else if rng.bool() {
                output.extend_from_slice(&new);
            } else {
                output.for_appending().extend_from_slice(&new);
            }
            let scale = if rng.u8(..30) == 0 { 1000 } else { 1 };
            socket.1 = rng.usize(..140 * scale);
            let max_bytes = rng.usize(..600 * scale);
            assert!(output.write_to(&mut socket, max_bytes).unwrap() <= max_bytes);
            let unsent = expected.len() - socket.0.len();
            assert_eq!((output.len(), output.is_empty()), (unsent, unsent == 0));
        }
        while !output.is_empty() {
            socket.1 = 5000;
            output.write_to(&mut socket, usize::MAX).unwrap();
        }
        assert!(socket.0 == expected);
        assert_eq!((output.held_bytes(), output.tail.capacity(), output.pieces.capacity()), (0, 0, 0));
    }
}
