//! Preserves a node's data files before it discards their data, and restores them on request.
//!
//! The files preserved on one occasion form a *set*. The newest set is in the directory `replaced-data-PORT`, and older
//! sets have a numeric suffix. The files are hard links, so they use no space until the node replaces the originals.

mod marker;
mod retention;

pub use marker::{RestoreMarker, marked_old_files, require_data_files, take_marker};

use crate::{Disk, aof_names};
use config::Settings;
use os::{clock, log};
use parking_lot::Mutex;
use persistence::storage::sync_dir;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::ExclusiveProof;

/// The marker file that an operator creates to declare the data files in the same directory authoritative.
pub const BACKUP_MARK: &str = "this-backup-is-right";
/// The marker file of a [`FileRetention::Superseded`] set. It contains the Unix time at which the files were set aside.
const SUPERSEDED_MARK: &str = "superseded";
const SAVE_POLL: Duration = Duration::from_millis(10);

/// How important it is to keep a set of files. The least important set is removed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileRetention {
    /// The master has a later state of the same dataset. Such a set usually results from an ordinary restart, but is
    /// kept in case an operator meant to roll back to it.
    Superseded,
    /// This may be the only copy of the data.
    Unique,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OldFileSet {
    retention: FileRetention,
    /// The directory's numeric suffix. `u64::MAX` for the newest set, which has no suffix.
    number: u64,
    path: PathBuf,
}

impl OldFileSet {
    /// Returns the metadata of the data files.
    fn metadata(&self) -> impl Iterator<Item = Metadata> {
        let names = files_of_set(&self.path).unwrap_or_default();
        names.into_iter().filter_map(|name| fs::symlink_metadata(self.path.join(name)).ok())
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
    fn change_sets<R>(&self, change: impl FnOnce(&Settings) -> R) -> R {
        let settings = self.config.settings_shared();
        let _changing = self.old_files.changing.lock();
        let result = change(&settings);
        let sets = old_sets(&settings);
        let totals = OldFileTotals {
            sets: sets.len() as u64,
            unique_sets: sets.iter().filter(|set| set.retention == FileRetention::Unique).count() as u64,
            bytes: sets.iter().flat_map(OldFileSet::metadata).map(|file| file.len()).sum(),
        };
        *self.old_files.totals.lock() = totals;
        result
    }

    /// Brings the RDB file up to date before it is preserved, blocking until the save finishes. Does nothing unless
    /// there are unsaved changes and the node persists only through save points.
    pub fn save_before_keeping(&self) {
        let settings = self.config.settings_shared();
        let is_saved = self.data.changes() == self.saves.changes_at_save.load(Ordering::Relaxed);
        if !is_saved && !settings.appendonly && !settings.save.is_empty() {
            self.wait_for_save();
            self.snapshots.start_save();
            self.wait_for_save();
        }
    }

    fn wait_for_save(&self) {
        while self.saves.saving.load(Ordering::Acquire) {
            std::thread::sleep(SAVE_POLL);
        }
    }

    /// Preserves the current data files as a set. Returns the set's directory, or `None` if there are no data files.
    pub fn keep_old_files(
        &self,
        proof: ExclusiveProof<'_>,
        retention: FileRetention,
    ) -> io::Result<Option<PathBuf>> {
        // Reuse an identical set. Otherwise, repeated restarts from the same files would exceed the limit on sets and
        // cause others to be deleted.
        let keep = |settings: &Settings| match set_with_current_files(settings, retention)? {
            Some(path) => Ok(Some(path)),
            None => set_aside(settings, retention),
        };
        self.aof.freeze_files(proof, || self.change_sets(keep))
    }

    /// Removes the RDB file if it is still a hard link to the preserved copy. This happens after a diskless sync, which
    /// replaces the dataset but not the file. The file's data is then obsolete, and an operator who ran `cp` onto it
    /// would overwrite the preserved copy too.
    pub fn remove_dump_if_kept(&self) {
        let settings = self.config.settings_shared();
        let own = settings.dir.join(&settings.dbfilename);
        let kept = newest(&settings).join(&settings.dbfilename);
        if is_same_file(&own, &kept) {
            // Ignore errors: the next save replaces the file anyway.
            let _ = fs::remove_file(own);
        }
    }
}

/// Returns the newest set if it has hard links to all current data files, and its retention level is at least
/// `retention`.
fn set_with_current_files(settings: &Settings, retention: FileRetention) -> io::Result<Option<PathBuf>> {
    let names = data_files(settings, &settings.dir)?;
    let set = newest(settings);
    let has_all = names.iter().all(|name| is_same_file(&settings.dir.join(name), &set.join(name)));
    Ok((has_all && !names.is_empty() && worth_of(&set) >= retention).then_some(set))
}

fn set_aside(settings: &Settings, retention: FileRetention) -> io::Result<Option<PathBuf>> {
    let names = data_files(settings, &settings.dir)?;
    if names.is_empty() {
        return Ok(None);
    }
    let (newest, temporary) = (newest(settings), temporary(settings));
    remove(&temporary)?;
    link_all(&names, &settings.dir, &temporary).inspect_err(|_| drop(remove(&temporary)))?;
    if retention == FileRetention::Superseded {
        fs::write(temporary.join(SUPERSEDED_MARK), format!("{}\n", clock::now_ms() / 1000))?;
    }
    number_newest(settings)?;
    fs::rename(&temporary, &newest)?;
    sync_dir(&settings.dir).map(|()| Some(newest))
}

/// Renames the newest set by adding a numeric suffix, so that a new set can take its name.
fn number_newest(settings: &Settings) -> io::Result<()> {
    let newest = newest(settings);
    if newest.exists() {
        let last = old_sets(settings).iter().filter(|set| set.path != newest).map(|set| set.number).max();
        let older = newest.with_extension(last.map_or(1, |number| number.saturating_add(1)).to_string());
        fs::rename(&newest, &older)?;
        log::notice(&format!("The files in {} were moved to {}", newest.display(), older.display()));
    }
    Ok(())
}

/// Returns the paths of the existing RDB and AOF files, relative to `dir`.
fn data_files(settings: &Settings, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = vec![PathBuf::from(&settings.dbfilename)];
    let aof = aof_names(settings);
    if settings.appendonly {
        // Also look for a single-file AOF, as written by Redis 6.
        names.push(PathBuf::from(&aof.file));
    }
    if settings.appendonly && dir.join(&aof.dir).exists() {
        for entry in fs::read_dir(dir.join(&aof.dir))? {
            let name = entry?.file_name();
            // Select only this server's files, because servers can share the directory.
            if name
                .as_encoded_bytes()
                .strip_prefix(aof.file.as_bytes())
                .is_some_and(|rest| matches!(rest, [] | [b'.', ..]))
            {
                names.push(Path::new(&aof.dir).join(name));
            }
        }
    }
    names.retain(|name| dir.join(name).is_file());
    Ok(names)
}

/// Returns the relative paths of all files in a set except its markers, regardless of the currently configured file
/// names.
fn files_of_set(set: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(set)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.path().is_dir() {
            for file in fs::read_dir(entry.path())? {
                names.push(Path::new(&name).join(file?.file_name()));
            }
        } else if name != BACKUP_MARK && name != SUPERSEDED_MARK {
            names.push(name.into());
        }
    }
    names.sort();
    Ok(names)
}

/// The device and inode numbers.
type FileId = (u64, u64);

fn file_id(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

fn id_of(path: &Path) -> Option<FileId> {
    fs::symlink_metadata(path).ok().as_ref().map(file_id)
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    id_of(one).is_some_and(|id| id_of(other) == Some(id))
}

/// Hard-links the files into `to`, or copies them if the file system does not support hard links.
fn link_all(names: &[PathBuf], from: &Path, to: &Path) -> io::Result<()> {
    for name in names {
        let source = fs::canonicalize(from.join(name))?;
        let target = to.join(name);
        let dir = target.parent().unwrap_or(to);
        fs::create_dir_all(dir)?;
        fs::hard_link(&source, &target)
            .or_else(|_| fs::copy(&source, &target).and_then(|_| File::open(&target)?.sync_all()))?;
        sync_dir(dir)?;
    }
    Ok(())
}

/// Returns the sets of this node, the least valuable first.
fn old_sets(settings: &Settings) -> Vec<OldFileSet> {
    let newest = newest(settings);
    let of_path = |path: PathBuf| {
        let number = match path.extension() {
            _ if path.with_extension("") != newest => return None,
            None => u64::MAX,
            Some(number) => number.to_str()?.parse().ok()?,
        };
        Some(OldFileSet { retention: worth_of(&path), number, path })
    };
    let entries = fs::read_dir(&settings.dir).into_iter().flatten().flatten();
    let mut sets = Vec::from_iter(entries.filter_map(|entry| of_path(entry.path())));
    sets.sort();
    sets
}

fn worth_of(set: &Path) -> FileRetention {
    if set.join(SUPERSEDED_MARK).exists() { FileRetention::Superseded } else { FileRetention::Unique }
}

/// Returns the path of the newest set. The name includes the port, because servers can share a directory.
fn newest(settings: &Settings) -> PathBuf {
    settings.dir.join(format!("replaced-data-{}", settings.own_port()))
}

/// Returns the temporary path that a set has while it is being created or deleted, so that a crash never leaves a
/// partial set under a regular name.
fn temporary(settings: &Settings) -> PathBuf {
    newest(settings).with_extension("tmp")
}

fn remove_set(settings: &Settings, set: &Path) -> io::Result<()> {
    let temporary = temporary(settings);
    remove(&temporary)?;
    // Renaming can fail on a full disk. In that case, delete the set in place.
    remove(if fs::rename(set, &temporary).is_ok() { &temporary } else { set })
}

fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
