//! `DecompressingReader`: the bytes of an RDB file, with transparent support for Valkey 9.2's whole-file compression.
//!
//! ```text
//! | "VCS" | version: 1 | codec: 1 LZ4, 2 Zstandard | 0 | contents: 1 RDB | one frame of the codec |
//! ```
//!
//! The decoders reject LZ4 blocks over 8 MB and Zstandard windows over 128 MB before allocating them.

use std::io::{self, Chain, Cursor, Read, Take};

use lz4_flex::frame::FrameDecoder as Lz4Decoder;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

/// The already buffered start of the file, chained with the rest. `Take` serves only as a counter: the number of bytes
/// read is `u64::MAX` minus its limit.
type CompressedInput<R> = Take<Chain<Cursor<Vec<u8>>, R>>;

pub(super) enum DecompressingReader<R: Read> {
    Plain(R),
    Lz4(Box<Lz4Decoder<CompressedInput<R>>>),
    Zstd(Box<StreamingDecoder<CompressedInput<R>, FrameDecoder>>),
    /// The state after a failed call to [`DecompressingReader::decompress`].
    Invalid,
}

impl<R: Read> DecompressingReader<R> {
    /// Switches to decompressing the file. `start` must hold all bytes read from the file so far.
    pub(super) fn decompress(&mut self, start: Vec<u8>) -> io::Result<()> {
        let unknown = || io::Error::other("unknown kind of compressed file (VCS)");
        let DecompressingReader::Plain(rest) = std::mem::replace(self, DecompressingReader::Invalid) else {
            return Err(unknown());
        };
        let mut file = Cursor::new(start).chain(rest).take(u64::MAX);
        let mut envelope = [0; 7];
        file.read_exact(&mut envelope)?;
        *self = match envelope {
            [.., 1, 1, 0, 1] => DecompressingReader::Lz4(Box::new(Lz4Decoder::new(file))),
            [.., 1, 2, 0, 1] => {
                DecompressingReader::Zstd(Box::new(StreamingDecoder::new(file).map_err(io::Error::other)?))
            }
            _ => return Err(unknown()),
        };
        Ok(())
    }

    /// Returns the number of compressed bytes read so far, or `None` if the file is not compressed.
    #[inline]
    pub(super) fn compressed_offset(&self) -> Option<u64> {
        match self {
            DecompressingReader::Lz4(frame) => Some(u64::MAX - frame.get_ref().limit()),
            DecompressingReader::Zstd(frame) => Some(u64::MAX - frame.get_ref().limit()),
            DecompressingReader::Plain(_) | DecompressingReader::Invalid => None,
        }
    }

    /// Returns a reader for the data after the compressed frame. Any bytes already buffered past the frame are appended
    /// to `unread`.
    pub(super) fn into_rest(self, unread: &mut Vec<u8>) -> DecompressingReader<R> {
        let file = match self {
            DecompressingReader::Lz4(frame) => frame.into_inner(),
            DecompressingReader::Zstd(frame) => frame.into_inner(),
            DecompressingReader::Plain(_) | DecompressingReader::Invalid => return self,
        };
        let (start, rest) = file.into_inner().into_inner();
        unread.extend_from_slice(&start.get_ref()[start.position() as usize..]);
        DecompressingReader::Plain(rest)
    }
}

impl<R: Read> Read for DecompressingReader<R> {
    /// Reads RDB data, decompressing it if needed. Verifies a compressed frame's checksum on reaching the end of the
    /// frame.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            DecompressingReader::Plain(file) => file.read(buffer),
            DecompressingReader::Lz4(frame) => frame.read(buffer),
            DecompressingReader::Zstd(frame) => {
                let len = frame.read(buffer)?;
                let stated =
                    frame.decoder.get_checksum_from_data().filter(|_| len == 0 && !buffer.is_empty());
                if stated.is_some() && stated != frame.decoder.get_calculated_checksum() {
                    return Err(io::Error::other("wrong checksum of the Zstandard frame"));
                }
                Ok(len)
            }
            DecompressingReader::Invalid => Ok(0),
        }
    }
}
