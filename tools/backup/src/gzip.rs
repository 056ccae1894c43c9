//! Unpacks an RDB file that is compressed with gzip, as the exports of managed services can be.
//!
//! Its readers make several passes and jump to large values, so it goes to a temporary file.

use crate::storage::{Location, OpenFile};
use common::progress;
use flate2::read::MultiGzDecoder;
use std::io::{self, Read, Write};
use survey::Error;

const MAGIC: &[u8] = b"\x1f\x8b";
const PIECE_BYTES: u64 = 256 << 10;

/// Returns any other file as it is.
pub(crate) fn unpacked(file: OpenFile, location: &Location) -> Result<OpenFile, Error> {
    let mut piece = Vec::new();
    let head = file.section(0..file.bytes.min(MAGIC.len() as u64)).read_to_end(&mut piece);
    head.map_err(|error| location.error("read", error))?;
    if piece != MAGIC {
        return Ok(file);
    }
    let unwritable = |error| Error::file("use a temporary file in (TMPDIR)", std::env::temp_dir(), error);
    let bar = progress::of_bytes("unpacking", file.bytes);
    let mut input = MultiGzDecoder::new(bar.wrap_read(file.section(0..file.bytes)));
    let mut copy = tempfile::tempfile().map_err(unwritable)?;
    for number in 0.. {
        piece.clear();
        (&mut input)
            .take(PIECE_BYTES)
            .read_to_end(&mut piece)
            .map_err(|error| location.error("unpack", error))?;
        if number == 0 && !persistence::rdb::has_magic(&piece) {
            return Err(
                location.error("use", io::Error::other("it is gzipped but does not contain an RDB file"))
            );
        }
        if piece.is_empty() {
            break;
        }
        copy.write_all(&piece).map_err(unwritable)?;
    }
    OpenFile::local(copy).map_err(unwritable)
}
