//! Decompresses gzipped RDB files, which some managed services export.
//!
//! The output goes to a temporary file, because readers make several passes and seek to large values.

use crate::storage::{OpenFile, StorageLocation};
use common::{Error, progress, table};
use persistence::gzip::{GzipDecoder, MAGIC};
use std::fs::File;
use std::io::{self, Read, Write};

const PIECE_BYTES: u64 = 256 << 10;
/// The disk space to leave free for other programs. On a small file system, 5% of its size is left instead.
const RESERVE_BYTES: u128 = 64 << 20;

/// Decompresses `file` if it is gzipped, and otherwise returns it unchanged.
pub(crate) fn unpacked(file: OpenFile, location: &StorageLocation) -> Result<OpenFile, Error> {
    let mut piece = Vec::new();
    let head = file.section(0..file.bytes.min(MAGIC.len() as u64)).read_to_end(&mut piece);
    head.map_err(|error| location.error("read", error))?;
    if piece != MAGIC {
        return Ok(file);
    }
    let unwritable = |error| Error::file("use a temporary file in (TMPDIR)", std::env::temp_dir(), error);
    let bar = progress::of_bytes("unpacking", file.bytes);
    let mut input = GzipDecoder::new(bar.wrap_read(file.section(0..file.bytes)));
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
        append(&mut copy, &piece).map_err(|error| {
            let reason = format!(
                "the temporary directory {} cannot hold it, after {}: {error}. Set TMPDIR to a directory with more \
                 space, or decompress the file first",
                std::env::temp_dir().display(),
                table::bytes(number * PIECE_BYTES)
            );
            location.error("unpack", io::Error::other(reason))
        })?;
    }
    OpenFile::local(copy).map_err(unwritable)
}

/// Appends to the temporary file. Fails before the file system fills up, because a server may keep its data there. The
/// space cannot be checked up front, because gzip's size field wraps around at 4 GiB.
fn append(file: &mut File, piece: &[u8]) -> io::Result<()> {
    // Skip the free space check on file systems that do not report a size.
    if let Some(disk) = nix::sys::statvfs::fstatvfs(&*file).ok().filter(|disk| disk.blocks() > 0) {
        let [free, total] = [disk.blocks_available(), disk.blocks()]
            .map(|blocks| u128::from(blocks) * u128::from(disk.fragment_size()));
        if free < piece.len() as u128 + RESERVE_BYTES.min(total / 20) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "it would become full"));
        }
    }
    file.write_all(piece)
}
