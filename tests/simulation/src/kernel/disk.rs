//! What a power failure leaves of the files. They are real ones, and the real kernel keeps what a killed process has written.

use super::{Defect, Kernel, ProcessId};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Files by their inode numbers.
#[derive(Default)]
pub(super) struct Disk {
    /// The length of each file when it was last synced.
    synced: BTreeMap<u64, u64>,
    /// The files that a process has failed to sync.
    damaged: BTreeSet<(ProcessId, u64)>,
}

impl Kernel {
    /// Stores the first `length` bytes of a file on the disk.
    pub(crate) fn sync(&mut self, process: ProcessId, inode: u64, length: u64) -> super::Result<()> {
        let result = self.check_defect(process, Defect::FailingSync);
        if result.is_err() {
            self.disk.damaged.insert((process, inode));
        }
        if !self.disk.damaged.contains(&(process, inode)) {
            let synced = self.disk.synced.entry(inode).or_default();
            *synced = length.max(*synced);
        }
        result
    }

    /// Cuts off all or a part of what was written to the files of a directory after they were synced. New names of files survive,
    /// as with the usual settings of ext4.
    pub(crate) fn lose_unsynced_data(&mut self, dir: &Path) -> io::Result<()> {
        let mut paths = fs::read_dir(dir)?
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        for path in paths {
            let file = path.metadata()?;
            if file.is_dir() {
                self.lose_unsynced_data(&path)?;
                continue;
            }
            let synced = self.disk.synced.get(&file.ino()).copied().unwrap_or(0).min(file.len());
            let left = if self.rng.bool() { synced } else { self.rng.u64(synced..=file.len()) };
            if left < file.len() {
                OpenOptions::new().write(true).open(&path)?.set_len(left)?;
            }
            self.disk.synced.insert(file.ino(), left);
        }
        Ok(())
    }
}
