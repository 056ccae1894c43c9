//! Decides when to delete *sets*: the directories in which a node has preserved old data files.
//!
//! **Invariant:** a [unique](FileRetention::Unique) set, which may be the only copy of its data, is deleted in only two
//! cases: there are too many unique sets, or a write has run out of disk space and the deletion makes room for a
//! snapshot. If the disk is merely expected to fill up, only a superseded set (one for which the master has newer data)
//! is deleted.

use super::{
    BACKUP_MARK, FileRetention, OldFileSet, SUPERSEDED_MARK, file_id, old_sets, remove, remove_set, temporary,
};
use crate::Disk;
use crate::snapshot::{SnapshotFormat, SnapshotService};
use config::Settings;
use os::{clock, log};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::Ordering;

const UNIQUE_SETS_MAX: usize = 3;
const SUPERSEDED_SECONDS: i64 = 7 * 24 * 3600;

impl Disk {
    /// Deletes the sets that exceed the count, age or disk space limits.
    pub fn expire_old_files(&self) {
        if self.preserved().sets == 0 && !temporary(&self.config.settings_shared()).exists() {
            return;
        }
        self.change_sets(|settings| {
            // Remove any temporary directory left by a crash during the creation or deletion of a set.
            let _ = remove(&temporary(settings));
            let (mut superseded, unique): (Vec<_>, Vec<_>) = unmarked_sets(settings)
                .into_iter()
                .partition(|set| set.retention == FileRetention::Superseded);
            for set in unique.iter().rev().skip(UNIQUE_SETS_MAX) {
                delete(settings, set, &format!("there are {UNIQUE_SETS_MAX} newer sets with unique data"));
            }
            let Some(newest) = superseded.pop() else { return };
            for set in &superseded {
                delete(settings, set, "there is a newer superseded set");
            }
            if age_seconds(&newest) > SUPERSEDED_SECONDS {
                delete(settings, &newest, "it is more than a week old");
            } else if self.is_nearly_full(settings) && freed_bytes([&newest]) > 0 {
                delete(settings, &newest, "the disk is nearly full");
            }
        });
    }

    /// Whether the disk may lack space for the next save or AOF rewrite. Assumes that an AOF grows to twice the size of
    /// its base before it is rewritten.
    fn is_nearly_full(&self, settings: &Settings) -> bool {
        let dump_bytes = fs::metadata(&settings.dbfilename).map_or(0, |file| file.len());
        let aof_bytes = self.aof.base_bytes.load(Ordering::Relaxed).saturating_mul(2);
        missing_bytes(settings, aof_bytes.max(dump_bytes + dump_bytes / 4)) > 0
    }

    /// Deletes sets if that makes room for a snapshot in this format. Runs on the `snapshot` thread.
    fn make_room(&self, format: &SnapshotFormat) {
        let is_complete = || !self.data.is_incomplete();
        if !is_complete() || freed_bytes(&unmarked_sets(&self.config.settings_shared())) == 0 {
            return;
        }
        // The dataset may have grown since the last save, so take a trial snapshot that only counts bytes.
        let measured = self.snapshots.take(format, is_complete, |()| Ok(ByteCounter(0)), |_| Ok(()));
        let Ok(ByteCounter(needed_bytes)) = measured else { return };
        self.change_sets(|settings| {
            for set in sets_to_free(unmarked_sets(settings), missing_bytes(settings, needed_bytes)) {
                delete(settings, &set, "the disk is full, and saving the dataset needs its space");
            }
        });
    }
}

impl SnapshotService {
    /// Tries to free disk space for a snapshot in `format` if `error` was caused by a full disk.
    pub(crate) fn make_room_after(&self, error: &io::Error, format: SnapshotFormat) {
        if error.kind() == ErrorKind::StorageFull {
            self.submit(move |disk| disk.make_room(&format));
        }
    }
}

struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the sets that no operator has marked for restoring, the least valuable first.
fn unmarked_sets(settings: &Settings) -> Vec<OldFileSet> {
    old_sets(settings).into_iter().filter(|set| !set.path.join(BACKUP_MARK).exists()).collect()
}

/// Chooses sets to delete in order to free at least `bytes`. Returns no sets if even deleting all of them is not
/// enough.
///
/// Requires: `sets` is sorted from least to most valuable.
fn sets_to_free(mut sets: Vec<OldFileSet>, bytes: u64) -> Vec<OldFileSet> {
    if freed_bytes(&sets) < bytes {
        return Vec::new();
    }
    for index in (0..sets.len()).rev() {
        if freed_bytes(sets[..index].iter().chain(&sets[index + 1..])) >= bytes {
            sets.remove(index);
        }
    }
    sets
}

/// Returns the disk space that deleting `sets` would free: the size of the files that have no hard links elsewhere.
fn freed_bytes<'a>(sets: impl IntoIterator<Item = &'a OldFileSet>) -> u64 {
    let mut links = BTreeMap::new();
    let mut bytes = 0;
    for file in sets.into_iter().flat_map(OldFileSet::metadata) {
        let count = links.entry(file_id(&file)).or_insert(0);
        *count += 1;
        if *count == file.nlink() {
            bytes += file.len();
        }
    }
    bytes
}

/// Returns the amount by which `needed_bytes` exceeds the free disk space, or 0 if the free space is unknown.
fn missing_bytes(settings: &Settings, needed_bytes: u64) -> u64 {
    let Ok(disk) = nix::sys::statvfs::statvfs(&settings.dir) else { return 0 };
    let free_bytes = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());
    needed_bytes.saturating_sub(free_bytes.try_into().unwrap_or(u64::MAX))
}

fn age_seconds(superseded: &OldFileSet) -> i64 {
    let since = fs::read_to_string(superseded.path.join(SUPERSEDED_MARK)).unwrap_or_default();
    since.trim().parse().map_or(0, |since| (clock::now_ms() / 1000).saturating_sub(since))
}

fn delete(settings: &Settings, set: &OldFileSet, reason: &str) {
    if remove_set(settings, &set.path).is_ok() {
        log::warning(&format!("{} was removed, because {reason}", set.path.display()));
    }
}
