//! Decompresses gzipped dumps for the command-line tools.

use flate2::bufread::GzDecoder;
use std::io::{self, BufRead, BufReader, Read};

pub const MAGIC: &[u8] = b"\x1f\x8b";

/// Reads all members of a gzip file. Like `gzip`, and unlike flate2's `MultiGzDecoder`, it accepts zero padding at the end.
pub struct GzipDecoder<R> {
    /// The decoder for the current gzip member, or `None` at the end of the file.
    member: Option<GzDecoder<BufReader<R>>>,
}

impl<R: Read> GzipDecoder<R> {
    pub fn new(file: R) -> GzipDecoder<R> {
        GzipDecoder { member: Some(GzDecoder::new(BufReader::new(file))) }
    }
}

impl<R: Read> Read for GzipDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let len = member.read(buffer)?;
            if len > 0 || buffer.is_empty() {
                return Ok(len);
            }
            let has_next = skip_padding(member.get_mut())?;
            self.member =
                self.member.take().filter(|_| has_next).map(|last| GzDecoder::new(last.into_inner()));
        }
        Ok(0)
    }
}

/// Skips zero bytes. Returns whether other data follows them.
pub fn skip_padding(input: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = input.fill_buf()?;
        match bytes.iter().take_while(|&&byte| byte == 0).count() {
            0 => return Ok(!bytes.is_empty()),
            zeros => input.consume(zeros),
        }
    }
}
