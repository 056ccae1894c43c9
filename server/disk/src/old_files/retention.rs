//! Decides when to delete *sets*: the directories in which a node has preserved old data files.
//!
//! **Invariant:** a [unique](FileRetention::Unique) set, which may be the only copy of its data, is deleted in only two
//! cases: there are too many unique sets, or a write has run out of disk space and the deletion makes room for a
//! snapshot. If the disk is merely expected to fill up, only a superseded set (one for which the master has newer data)
//! is deleted.

use super::{Sets, all_sets, families, metadata, sets_of};
use crate::Disk;
use crate::snapshot::{SnapshotFormat, SnapshotService};
use crate::space::{ByteCounter, missing_bytes};
use config::Settings;
use os::{clock, log};
use persistence::file_sets::{FileRetention, FileSet, SUPERSEDED_MARK};
use persistence::storage::LinkStorage;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::Ordering;

const UNIQUE_SETS_MAX: usize = 3;
const SUPERSEDED_SECONDS: i64 = 7 * 24 * 3600;

impl Disk {
    /// Deletes the sets that exceed the count, age or disk space limits.
    pub fn expire_old_files(&self) {
        let settings = &self.config.settings_shared();
        for sets in &families(settings) {
            if self.preserved().sets > 0 || settings.dir.join(sets.temporary()).exists() {
                self.change_sets(|| self.expire(sets, settings));
            }
        }
    }

    fn expire(&self, sets: &Sets, settings: &Settings) {
        // Remove any temporary directory left by a failure during the creation or deletion of a set.
        let _ = sets.storage.remove_dir(&sets.temporary());
        let (mut superseded, unique): (Vec<_>, Vec<_>) = sets
            .list()
            .into_iter()
            .flatten()
            .filter(|set| !set.is_marked)
            .partition(|set| set.retention == FileRetention::Superseded);
        for set in unique.iter().rev().skip(UNIQUE_SETS_MAX) {
            delete(sets, set, &format!("there are {UNIQUE_SETS_MAX} newer sets with unique data"));
        }
        let Some(newest) = superseded.pop() else { return };
        for set in &superseded {
            delete(sets, set, "there is a newer superseded set");
        }
        if age_seconds(sets, &newest) > SUPERSEDED_SECONDS {
            delete(sets, &newest, "it is more than a week old");
        } else if self.is_nearly_full(settings) && freed_bytes(sets, [&newest]) > 0 {
            delete(sets, &newest, "the disk is nearly full");
        }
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
        let settings = &self.config.settings_shared();
        let sets = &sets_of(settings);
        if !is_complete() || freed_bytes(sets, &unmarked_sets(settings)) == 0 {
            return;
        }
        // The dataset may have grown since the last save, so take a trial snapshot that only counts bytes.
        let measured = self.snapshots.take(format, is_complete, |()| Ok(ByteCounter(0)), |_| Ok(()));
        let Ok(ByteCounter(needed_bytes)) = measured else { return };
        self.change_sets(|| {
            for set in sets_to_free(sets, unmarked_sets(settings), missing_bytes(settings, needed_bytes)) {
                delete(sets, &set, "the disk is full, and saving the dataset needs its space");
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

/// Returns the sets that no operator has marked for restoring, the least valuable first.
fn unmarked_sets(settings: &Settings) -> Vec<FileSet> {
    all_sets(settings).into_iter().filter(|set| !set.is_marked).collect()
}

/// Chooses sets to delete in order to free at least `bytes`. Returns no sets if even deleting all of them is not
/// enough.
fn sets_to_free(sets: &Sets, mut chosen: Vec<FileSet>, bytes: u64) -> Vec<FileSet> {
    if freed_bytes(sets, &chosen) < bytes {
        return Vec::new();
    }
    for index in (0..chosen.len()).rev() {
        if freed_bytes(sets, chosen[..index].iter().chain(&chosen[index + 1..])) >= bytes {
            chosen.remove(index);
        }
    }
    chosen
}

/// Returns the disk space that deleting `chosen` would free: the size of the files that have no hard links elsewhere.
fn freed_bytes<'a>(sets: &Sets, chosen: impl IntoIterator<Item = &'a FileSet>) -> u64 {
    let mut links = BTreeMap::new();
    let mut bytes = 0;
    for file in chosen.into_iter().flat_map(|set| metadata(sets, set)) {
        let count = links.entry((file.dev(), file.ino())).or_insert(0);
        *count += 1;
        if *count == file.nlink() {
            bytes += file.len();
        }
    }
    bytes
}

fn age_seconds(sets: &Sets, superseded: &FileSet) -> i64 {
    let since =
        fs::read_to_string(sets.storage.path(&superseded.dir).join(SUPERSEDED_MARK)).unwrap_or_default();
    since.trim().parse().map_or(0, |since| (clock::now_ms() / 1000).saturating_sub(since))
}

pub(super) fn delete(sets: &Sets, set: &FileSet, reason: &str) {
    if sets.remove(&set.dir).is_ok() {
        log::warning(&format!("{} was removed, because {reason}", sets.storage.path(&set.dir).display()));
    }
}
