//! Lists and deletes sets of preserved files for an operator.

use super::retention::delete;
use super::{all_sets, metadata, sets_of};
use crate::Disk;
use config::Settings;
use persistence::file_sets::FileSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

pub struct PreservedSet {
    /// Identifies the set. Its name cannot, because a newer set takes that name.
    pub id: String,
    pub path: PathBuf,
    pub bytes: u64,
    /// When the set was created, as a Unix time.
    pub created_s: i64,
    pub set: FileSet,
}

impl Disk {
    pub fn preserved_sets(&self) -> Vec<PreservedSet> {
        list(&self.config.settings_shared())
    }

    /// Deletes a set on the `snapshot` thread, unless an operator has marked it for restoring.
    pub fn delete_preserved_set(&self, id: String) {
        self.snapshots.submit(move |disk| {
            let settings = &disk.config.settings_shared();
            disk.change_sets(|| {
                for found in list(settings).iter().filter(|found| found.id == id && !found.set.is_marked) {
                    delete(&sets_of(settings), &found.set, "a client asked for it");
                }
            });
        });
    }
}

fn list(settings: &Settings) -> Vec<PreservedSet> {
    let sets = sets_of(settings);
    let describe = |set: FileSet| {
        let path = sets.storage.path(&set.dir);
        let dir = path.metadata().ok()?;
        let id = format!("{}-{}-{}", dir.ino(), dir.mtime(), dir.mtime_nsec());
        let bytes = metadata(&sets, &set).map(|file| file.len()).sum();
        Some(PreservedSet { id, path, bytes, created_s: dir.mtime(), set })
    };
    all_sets(settings).into_iter().filter_map(describe).collect()
}
