//! The data files that a node sets aside before it gives up their data, and how they come back.
//!
//! The newest set is the directory `replaced-data-PORT`. An older one has a number after that name. The files are hard
//! links, so they need no space until the node replaces its own.

use crate::{Disk, aof_names};
use config::Settings;
use os::{clock, log};
use persistence::storage::sync_folder;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::ExclusiveProof;

/// With a file of this name, an operator says that the data files beside it are right.
pub const BACKUP_MARK: &str = "this-backup-is-right";
/// A set with a file of this name is [`Worth::Superseded`]. The file has the Unix time at which it was set aside.
const SUPERSEDED_MARK: &str = "superseded";
const SETS_MAX: usize = 3;
const SUPERSEDED_SECONDS: i64 = 7 * 24 * 3600;
const SAVE_POLL: Duration = Duration::from_millis(10);

/// What a set of files is worth. The least valuable set is removed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Worth {
    /// The master has a later state of the same dataset. Most restarts leave such a set, but so does a rollback.
    Superseded,
    /// No other node may have this data.
    Unique,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OldSet {
    worth: Worth,
    /// The number in its name. The newest set has none, and gets the greatest.
    number: u64,
    path: PathBuf,
}

impl Disk {
    /// Saves the dataset if it has changes that only the next save point would save.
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

    /// Sets the data files aside. Returns their directory, or `None` if there are no files.
    pub fn keep_old_files(&self, proof: ExclusiveProof<'_>, worth: Worth) -> io::Result<Option<PathBuf>> {
        let settings = self.config.settings_shared();
        self.aof.freeze_files(proof, || set_aside(&settings, worth))
    }

    /// Removes the RDB file if it is the one that was set aside, as after a diskless sync. Its data is given up, and `cp` onto it
    /// would overwrite the set too.
    pub fn remove_dump_if_kept(&self) {
        let settings = self.config.settings_shared();
        let id = |path: &Path| fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let (own, kept) =
            (settings.dir.join(&settings.dbfilename), newest(&settings).join(&settings.dbfilename));
        if id(&own).is_some() && id(&own) == id(&kept) {
            // If it stays, the next save replaces it.
            let _ = fs::remove_file(own);
        }
    }

    /// Removes a set that is too old or one too many. Also removes one if the disk has no room for the next save or rewrite,
    /// because writes would fail.
    pub fn expire_old_files(&self) {
        let settings = self.config.settings_shared();
        if !newest(&settings).exists() && !self.may_have_old_files.load(Ordering::Relaxed) {
            return;
        }
        let mut sets = old_sets(&settings);
        self.may_have_old_files.store(!sets.is_empty(), Ordering::Relaxed);
        let count = sets.len();
        sets.retain(|set| !set.path.join(BACKUP_MARK).exists());
        let age_seconds = |set: &OldSet| {
            let since = fs::read_to_string(set.path.join(SUPERSEDED_MARK)).unwrap_or_default();
            since.trim().parse().map_or(0, |since| (clock::now_ms() / 1000).saturating_sub(since))
        };
        let (set, why) = if let Some(set) = sets.iter().find(|set| age_seconds(set) > SUPERSEDED_SECONDS) {
            (Some(set), "it is more than a week old")
        } else if count > SETS_MAX {
            (sets.iter().find(|set| set.path != newest(&settings)), "there are newer ones")
        } else {
            (sets.first().filter(|_| self.lacks_room(&settings)), "the disk is nearly full")
        };
        if let Some(OldSet { path, .. }) = set.filter(|set| remove(&set.path).is_ok()) {
            log::warning(&format!("{} was removed, because {why}", path.display()));
        }
    }

    /// An AOF grows to twice the size of its base before it is rewritten.
    fn lacks_room(&self, settings: &Settings) -> bool {
        let Ok(disk) = nix::sys::statvfs::statvfs(&settings.dir) else { return false };
        let dump_bytes = fs::metadata(&settings.dbfilename).map_or(0, |file| file.len());
        let aof_bytes = self.aof.base_bytes.load(Ordering::Relaxed).saturating_mul(2);
        u128::from(disk.blocks_available()) * u128::from(disk.fragment_size())
            < u128::from(aof_bytes.max(dump_bytes + dump_bytes / 4))
    }
}

/// Returns the set in which an operator has created [`BACKUP_MARK`].
pub fn marked_old_files(settings: &Settings) -> io::Result<Option<PathBuf>> {
    let sets = old_sets(settings).into_iter().map(|set| set.path);
    let mut marked = sets.filter(|path| path.join(BACKUP_MARK).exists());
    match (marked.next(), marked.next()) {
        (Some(one), Some(other)) => {
            let (one, other) = (one.display(), other.display());
            Err(io::Error::other(format!("both {one} and {other} have {BACKUP_MARK}. Remove one of them")))
        }
        (set, _) => Ok(set),
    }
}

/// Makes the [marked](marked_old_files) set the data files, and sets the present ones aside.
/// The mark moves last, so the next start repeats an attempt that was interrupted.
///
/// Requires: no file is loaded yet.
pub fn bring_back_old_files(settings: &Settings) -> io::Result<()> {
    let Some(set) = marked_old_files(settings)? else { return Ok(()) };
    log::warning(&format!("Found {BACKUP_MARK} in {}: loading these files", set.display()));
    if let Some(path) = set_aside(settings, Worth::Unique)? {
        log::warning(&format!("The files that they replace are kept in {}", path.display()));
    }
    data_files(settings, &settings.dir)?
        .iter()
        .try_for_each(|name| fs::remove_file(settings.dir.join(name)))?;
    // The set may have another name by now.
    if let Some(set) = marked_old_files(settings)? {
        link_all(&data_files(settings, &set)?, &set, &settings.dir)?;
        fs::rename(set.join(BACKUP_MARK), settings.dir.join(BACKUP_MARK))?;
        sync_folder(&settings.dir)?;
        remove(&set)?;
    }
    Ok(())
}

fn set_aside(settings: &Settings, worth: Worth) -> io::Result<Option<PathBuf>> {
    let names = data_files(settings, &settings.dir)?;
    if names.is_empty() {
        return Ok(None);
    }
    let (newest, temporary) = (newest(settings), newest(settings).with_extension("tmp"));
    remove(&temporary)?;
    link_all(&names, &settings.dir, &temporary).inspect_err(|_| drop(remove(&temporary)))?;
    if worth == Worth::Superseded {
        fs::write(temporary.join(SUPERSEDED_MARK), format!("{}\n", clock::now_ms() / 1000))?;
    }
    if newest.exists() {
        let last = old_sets(settings).iter().filter(|set| set.path != newest).map(|set| set.number).max();
        let older = newest.with_extension(last.map_or(1, |number| number.saturating_add(1)).to_string());
        fs::rename(&newest, &older)?;
        log::notice(&format!("The files in {} were moved to {}", newest.display(), older.display()));
    }
    fs::rename(&temporary, &newest)?;
    sync_folder(&settings.dir).map(|()| Some(newest))
}

/// Returns the paths of the RDB file and of the files of the AOF, relative to `folder`.
fn data_files(settings: &Settings, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = vec![PathBuf::from(&settings.dbfilename)];
    let aof = aof_names(settings);
    if settings.appendonly {
        // An AOF of Redis 6 is a single file.
        names.push(PathBuf::from(&aof.file));
    }
    if settings.appendonly && folder.join(&aof.folder).exists() {
        for entry in fs::read_dir(folder.join(&aof.folder))? {
            let name = entry?.file_name();
            // Servers can share the directory.
            if name
                .as_encoded_bytes()
                .strip_prefix(aof.file.as_bytes())
                .is_some_and(|rest| matches!(rest, [] | [b'.', ..]))
            {
                names.push(Path::new(&aof.folder).join(name));
            }
        }
    }
    names.retain(|name| folder.join(name).is_file());
    Ok(names)
}

/// Copies the files if the file system has no hard links.
fn link_all(names: &[PathBuf], from: &Path, to: &Path) -> io::Result<()> {
    for name in names {
        let (source, target) = (fs::canonicalize(from.join(name))?, to.join(name));
        let folder = target.parent().unwrap_or(to);
        fs::create_dir_all(folder)?;
        fs::hard_link(&source, &target)
            .or_else(|_| fs::copy(&source, &target).and_then(|_| File::open(&target)?.sync_all()))?;
        sync_folder(folder)?;
    }
    Ok(())
}

/// Returns the sets of this node, the least valuable first.
fn old_sets(settings: &Settings) -> Vec<OldSet> {
    let newest = newest(settings);
    let of_path = |path: PathBuf| {
        let number = match path.extension() {
            _ if path.with_extension("") != newest => return None,
            None => u64::MAX,
            Some(number) => number.to_str()?.parse().ok()?,
        };
        let worth = if path.join(SUPERSEDED_MARK).exists() { Worth::Superseded } else { Worth::Unique };
        Some(OldSet { worth, number, path })
    };
    let entries = fs::read_dir(&settings.dir).into_iter().flatten().flatten();
    let mut sets = Vec::from_iter(entries.filter_map(|entry| of_path(entry.path())));
    sets.sort();
    sets
}

/// The name contains the port, because servers can share a directory.
fn newest(settings: &Settings) -> PathBuf {
    settings.dir.join(format!("replaced-data-{}", settings.own_port()))
}

fn remove(folder: &Path) -> io::Result<()> {
    fs::remove_dir_all(folder)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
