//! Identifies a version of a data file.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// A file's content and modification time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileId {
    digest: String,
    modified: String,
}

impl FileId {
    /// Returns `None` unless `path` is a readable regular file.
    pub(crate) fn of(path: impl AsRef<Path>) -> Option<FileId> {
        const TAIL_BYTES: u64 = 4096;
        let file = path.as_ref().is_file().then(|| File::open(path).ok())??;
        let metadata = file.metadata().ok()?;
        let len = metadata.len();
        let mut tail = vec![0; len.min(TAIL_BYTES) as usize];
        file.read_exact_at(&mut tail, len.saturating_sub(TAIL_BYTES)).ok()?;
        // Reverse the bytes first. An RDB file ends with its own CRC, and the CRC of any data followed by its CRC is 0, so
        // every file of up to `TAIL_BYTES` would otherwise get the same checksum.
        tail.reverse();
        Some(FileId {
            digest: format!("{len}:{:x}", persistence::crc64::crc64(0, &tail)),
            modified: format!("{}.{}", metadata.mtime(), metadata.mtime_nsec()),
        })
    }

    /// Returns the length and a checksum of the last bytes, which include an RDB file's own CRC. A copy has the same digest.
    pub(crate) fn digest(&self) -> &str {
        &self.digest
    }

    /// Returns the length and the modification time, which change with `touch`.
    pub(crate) fn stamp(&self) -> String {
        format!("{}:{}", self.digest.split(':').next().unwrap_or_default(), self.modified)
    }
}

/// Returns the [digest](FileId::digest) of a file.
pub(crate) fn digest_of(path: impl AsRef<Path>) -> Option<String> {
    FileId::of(path).map(|id| id.digest)
}
