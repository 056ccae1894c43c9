//! Fingerprints the RDB file, so that a restarted node can tell whether it is the file that the [restart
//! record](recovery::RestartRecord) describes.

use config::Settings;
use std::os::unix::fs::MetadataExt;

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
        match self {
            RdbFingerprint::Modified => {
                let file = settings.dir.join(&settings.dbfilename).metadata().ok()?;
                Some(format!("{}:{}.{}", file.len(), file.mtime(), file.mtime_nsec()))
            }
            RdbFingerprint::Content => disk::dump_digest(settings),
        }
    }
}
