//! Measures the disk space that a snapshot needs.

use config::Settings;
use std::io::{self, Write};

/// The writer of a trial snapshot.
pub(crate) struct ByteCounter(pub u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the amount by which `needed_bytes` exceeds the free disk space, or 0 if the free space is unknown.
pub(crate) fn missing_bytes(settings: &Settings, needed_bytes: u64) -> u64 {
    let Ok(disk) = nix::sys::statvfs::statvfs(&settings.dir) else { return 0 };
    let free_bytes = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());
    needed_bytes.saturating_sub(free_bytes.try_into().unwrap_or(u64::MAX))
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
