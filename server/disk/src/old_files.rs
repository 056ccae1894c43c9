//! Preserves data on disk before a node discards it, and restores it on request. The files preserved on one occasion
//! form a [*set*](persistence::file_sets).
//!
//! **Invariant:** code that discards data without a client's request needs a [`Preserved`], which only
//! [`Disk::preserve`] creates.

mod listing;
mod marker;
mod retention;

pub use listing::PreservedSet;
pub use marker::{RestoreMarker, marked_old_files, require_data_files, take_marker};

use crate::current::aof_files;
use crate::{BACKUP_MARK, Disk, FileId, aof_names, digest_of};
use config::Settings;
use nix::unistd::{AccessFlags, access};
use os::{clock, log};
use parking_lot::Mutex;
use persistence::aof::AofFileNames;
use persistence::file_sets::{FileRetention, FileSet, FileSets};
use persistence::storage::{DiskStorage, LinkStorage, Storage, StorageFile};
use protocol::slot_set::SlotSet;
use std::fs::{self, Metadata};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::ExclusiveProof;

const SAVE_POLL: Duration = Duration::from_millis(10);

type Sets = FileSets<DiskStorage>;

/// The data that a node is about to discard.
#[derive(Clone, Copy)]
pub enum Discarded<'a> {
    /// Data that another node is known to have, or that an operator has given up.
    Expendable,
    /// The contents of the RDB file and the AOF.
    Files(ExclusiveProof<'a>, FileRetention),
    /// The keys in slots that clients cannot write to. The ID is that of an RDB file that has all of these keys.
    Keys(&'a SlotSet, Option<&'a FileId>),
}

/// Proof that data may be discarded.
#[derive(Clone)]
pub struct Preserved(Option<PathBuf>);

impl Preserved {
    /// Returns the directory of the set, or `None` if there was nothing to preserve.
    pub fn dir(&self) -> Option<&PathBuf> {
        self.0.as_ref()
    }
}

/// The number and total size of the preserved sets, for INFO.
#[derive(Clone, Copy, Default)]
pub struct OldFileTotals {
    pub sets: u64,
    pub unique_sets: u64,
    pub bytes: u64,
}

#[derive(Default)]
pub(crate) struct OldFileArchive {
    /// Held while sets are created, renamed or deleted, because a new set takes the name of the previous one.
    changing: Mutex<()>,
    totals: Mutex<OldFileTotals>,
}

impl Disk {
    /// Returns the cached totals without accessing the disk. They are refreshed by [`Disk::expire_old_files`] and
    /// whenever the sets change.
    pub fn preserved(&self) -> OldFileTotals {
        *self.old_files.totals.lock()
    }

    /// Calls `change` while holding the lock on the sets, then refreshes the cached totals.
    fn change_sets<R>(&self, change: impl FnOnce() -> R) -> R {
        let settings = &self.config.settings_shared();
        let _changing = self.old_files.changing.lock();
        let result = change();
        let (sets, all) = (sets_of(settings), all_sets(settings));
        *self.old_files.totals.lock() = OldFileTotals {
            sets: all.len() as u64,
            unique_sets: all.iter().filter(|set| set.retention == FileRetention::Unique).count() as u64,
            bytes: all.iter().flat_map(|set| metadata(&sets, set)).map(|file| file.len()).sum(),
        };
        result
    }

    /// Creates a set that holds `data`. If this fails, the node must keep the data.
    pub fn preserve(&self, data: Discarded<'_>) -> io::Result<Preserved> {
        let sets = sets_of(&self.config.settings_shared());
        let dump = std::slice::from_ref(&sets.dump);
        let add = |from: &str, names: &[String], superseded_at| {
            if names.is_empty() {
                return Ok(Preserved(None));
            }
            self.change_sets(|| sets.add(from, names, superseded_at))?;
            Ok(Preserved(Some(sets.storage.path(&sets.newest))))
        };
        match data {
            _ if self.config.is_check => Ok(Preserved(None)),
            Discarded::Expendable => Ok(Preserved(None)),
            Discarded::Files(proof, retention) => {
                let superseded_at = (retention == FileRetention::Superseded).then(|| clock::now_ms() / 1000);
                // Leave out an older AOF, because a revert would load it.
                let names = || match self.current.is_dump_newer(&aof_names(&self.config.settings_shared())) {
                    true => Sets { aof: None, ..sets_of(&self.config.settings_shared()) }.data_files(""),
                    false => sets.data_files(""),
                };
                self.aof.freeze_files(proof, || add("", &names()?, superseded_at))
            }
            Discarded::Keys(_, Some(id)) if self.dump_id().as_ref() == Some(id) => add("", dump, None),
            Discarded::Keys(slots, _) => {
                // Write outside the sets, so that a large file does not hold their lock.
                let (storage, dir) = (&sets.storage, format!("temp-{}", sets.newest));
                let result = storage.remove_dir(&dir).and_then(|()| {
                    storage.create_dir(&dir)?;
                    let mut file = storage.create(&format!("{dir}/{}", sets.dump))?;
                    self.snapshots.write_slots(slots, &mut file)?;
                    file.sync()?;
                    add(&dir, dump, None)
                });
                // After an error, the next attempt removes the directory.
                let _ = storage.remove_dir(&dir);
                result
            }
        }
    }

    pub fn dump_id(&self) -> Option<FileId> {
        FileId::of(&self.config.settings_shared().dbfilename)
    }

    /// Preserves an RDB file that a start has not loaded, unless a set has the same content already.
    pub(crate) fn preserve_dump(&self, retention: FileRetention) -> io::Result<()> {
        let sets = unloaded_sets_of(&self.config.settings_shared());
        let has_copy = |set: &FileSet| {
            set.retention >= retention
                && digest_of(sets.storage.path(&set.dir).join(&sets.dump)) == digest_of(&sets.dump)
        };
        if sets.list()?.iter().any(has_copy) {
            return Ok(());
        }
        self.preserve_unloaded(&sets.dump, std::slice::from_ref(&sets.dump), retention)
    }

    /// Preserves an AOF or a journal that this process has not loaded.
    pub(crate) fn preserve_aof(&self, names: &AofFileNames) -> io::Result<()> {
        self.preserve_unloaded(&names.path(&names.file), &aof_files::paths(names), FileRetention::Unique)
    }

    fn preserve_unloaded(&self, what: &str, paths: &[String], retention: FileRetention) -> io::Result<()> {
        let sets = unloaded_sets_of(&self.config.settings_shared());
        let superseded_at = (retention == FileRetention::Superseded).then(|| clock::now_ms() / 1000);
        self.change_sets(|| sets.add("", paths, superseded_at))
            .map_err(persistence::storage::naming(&sets.newest))?;
        let dir = sets.storage.path(&sets.newest);
        match retention {
            FileRetention::Superseded => {
                log::notice(&format!("{what} is not loaded. It is kept in {} for a week.", dir.display()))
            }
            FileRetention::Unique => log::warning(&format!(
                "{what} was not loaded, and is kept in {}. To load it instead, create the file {BACKUP_MARK} there, and \
                 restart the server.",
                dir.display()
            )),
        }
        Ok(())
    }

    /// Brings the RDB file up to date before it is preserved, blocking until the save finishes. Does nothing unless
    /// there are unsaved changes, and the node has persistence but no complete AOF, in a writable directory.
    pub fn save_before_keeping(&self) -> io::Result<()> {
        let settings = self.config.settings_shared();
        let changes = self.data.changes();
        let is_saved = || self.saves.changes_at_save.load(Ordering::Relaxed) >= changes;
        let is_read_only = access(&settings.dir, AccessFlags::W_OK).is_err();
        if is_saved() || self.aof.durable_offset().is_some() || !settings.persists() || is_read_only {
            return Ok(());
        }
        self.wait_for_save();
        self.snapshots.start_save();
        self.wait_for_save();
        if is_saved() { Ok(()) } else { Err(io::Error::other("the dataset can't be saved")) }
    }

    fn wait_for_save(&self) {
        while self.saves.saving.load(Ordering::Acquire) {
            std::thread::sleep(SAVE_POLL);
        }
    }

    /// Removes the RDB file if it is still a hard link to the preserved copy. This happens after a diskless sync, which
    /// replaces the dataset but not the file. The file's data is then obsolete, and an operator who ran `cp` onto it
    /// would overwrite the preserved copy too.
    pub fn remove_dump_if_kept(&self) {
        let sets = sets_of(&self.config.settings_shared());
        if sets.has_links(&sets.newest, "", std::slice::from_ref(&sets.dump)) {
            // Ignore errors: the next save replaces the file anyway.
            let _ = sets.storage.remove(&sets.dump);
        }
    }
}

/// Returns the sets for data that replication discards.
fn sets_of(settings: &Settings) -> Sets {
    FileSets {
        storage: DiskStorage::new(&settings.dir),
        newest: format!("replaced-data-{}", settings.own_port()),
        dump: settings.dbfilename.clone(),
        aof: settings.appendonly.then(|| aof_names(settings)),
    }
}

/// Returns the sets for files that a start has not loaded. Their name has no port, because tests use a new one in each run.
fn unloaded_sets_of(settings: &Settings) -> Sets {
    Sets { newest: format!("replaced-data-{}", settings.dbfilename), ..sets_of(settings) }
}

fn families(settings: &Settings) -> [Sets; 2] {
    [sets_of(settings), unloaded_sets_of(settings)]
}

/// Returns the sets of both kinds, the least valuable first.
fn all_sets(settings: &Settings) -> Vec<FileSet> {
    let mut all = Vec::from_iter(families(settings).iter().flat_map(|sets| sets.list().unwrap_or_default()));
    all.sort();
    all
}

/// Returns the metadata of the data files in a set.
fn metadata(sets: &Sets, set: &FileSet) -> impl Iterator<Item = Metadata> + use<> {
    let (dir, names) = (sets.storage.path(&set.dir), sets.files_of(&set.dir).unwrap_or_default());
    names.into_iter().filter_map(move |name| fs::symlink_metadata(dir.join(name)).ok())
}
