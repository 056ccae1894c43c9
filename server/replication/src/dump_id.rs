//! Fingerprints the RDB file, so that a restarted node can tell whether it is the file that the [restart
//! record](recovery::RestartRecord) describes.

use config::Settings;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};

const TAIL_BYTES: u64 = 4096;

/// The property that, together with the size, identifies an RDB file.
#[derive(Clone, Copy)]
pub(crate) enum RdbFingerprint {
    /// A checksum of the file's last bytes, which include its own CRC. A copy counts as the same file.
    Content,
    /// The file's modification time. After `touch`, it counts as a different file.
    Modified,
}

impl RdbFingerprint {
    /// Returns the ID of the current RDB file, in the restart record's format.
    pub(crate) fn read(self, settings: &Settings) -> Option<String> {
        let file = File::open(settings.dir.join(&settings.dbfilename)).ok()?;
        let metadata = file.metadata().ok()?;
        let len = metadata.len();
        match self {
            RdbFingerprint::Modified => Some(format!("{len}:{}.{}", metadata.mtime(), metadata.mtime_nsec())),
            RdbFingerprint::Content => {
                let mut tail = vec![0; len.min(TAIL_BYTES) as usize];
                file.read_exact_at(&mut tail, len.saturating_sub(TAIL_BYTES)).ok()?;
                // Reverse the bytes first. An RDB file ends with its own CRC, and the CRC of any data followed by its
                // CRC is 0, so every file of up to `TAIL_BYTES` would otherwise get the same checksum.
                tail.reverse();
                Some(format!("{len}:{:x}", persistence::crc64::crc64(0, &tail)))
            }
        }
    }
}
