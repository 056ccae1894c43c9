//! The restore marker: a file that an operator creates to declare the data files in the same directory authoritative.
//!
//! The marker can be in `dir`, or in a *set*: a directory of data files that the node preserved earlier. Returning to
//! the files of a set is called a *revert*.
//!
//! **Invariant:** a marker is removed before its files are loaded, so it applies to only one startup. A marked set is
//! restored in full, and is deleted only after it has loaded successfully.

use super::{
    BACKUP_MARK, FileId, FileRetention, data_files, files_of_set, id_of, link_all, number_newest, old_sets,
    remove_set, set_aside,
};
use crate::{Disk, LoadError};
use config::{Settings, strerror};
use os::{clock, log};
use persistence::storage::sync_dir;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// A marker that was found and removed.
#[derive(Clone, Copy)]
pub struct RestoreMarker {
    /// When the operator created it, by [`clock::steady_ms`].
    pub created_ms: i64,
}

/// The two sets involved in a revert. They are identified by inode, because they are renamed if loading preserves
/// another set.
struct RevertDirs {
    chosen: Option<FileId>,
    /// The set that preserves the node's data files from before the revert.
    replaced: Option<FileId>,
}

impl Disk {
    /// Applies the restore marker, if there is one, and calls `load`, passing that marker. If `load`
    /// fails after a revert, the previous data files are put back.
    ///
    /// `marker` is the result of [`take_marker`] at startup.
    ///
    /// Requires: no file is loaded yet.
    pub fn load_with_marker<T>(
        &self,
        marker: Option<RestoreMarker>,
        load: impl FnOnce(Option<RestoreMarker>) -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let settings = self.config.settings_shared();
        let revert = self.change_sets(begin_revert).map_err(LoadError::OldFiles)?;
        let marker = revert.as_ref().and_then(|_| take_marker(&settings.dir)).or(marker);
        let result = if marker.is_some() {
            load_marked(&settings, || load(marker)).inspect_err(|_| {
                log::warning(&format!(
                    "The restore has failed, and {BACKUP_MARK} was removed. To try again, create it again."
                ));
            })
        } else {
            load(None)
        };
        if let Some(revert) = revert
            && let Err(error) = self.change_sets(|settings| end_revert(settings, &revert, result.is_ok()))
        {
            log::warning(&format!("Can't clean up after the revert: {}", strerror(&error)));
        }
        result
    }
}

/// Calls `load`. If loading an RDB file fails, deletes any AOF that the attempt created, because the next startup would
/// load that AOF instead of the RDB file.
fn load_marked<T>(settings: &Settings, load: impl FnOnce() -> Result<T, LoadError>) -> Result<T, LoadError> {
    require_data_files(settings)?;
    let dump = Path::new(&settings.dbfilename);
    let had_aof = data_files(settings, &settings.dir)?.iter().any(|name| name != dump);
    let result = load();
    if result.is_err() && settings.appendonly && !had_aof {
        for name in data_files(settings, &settings.dir)?.iter().filter(|name| *name != dump) {
            fs::remove_file(settings.dir.join(name))?;
        }
        // Remove the directory too, so that an operator who moves an old AOF directory back does not nest it inside
        // this one. Ignore errors: other servers may have files in it.
        let _ = fs::remove_dir(settings.dir.join(&settings.appenddirname));
    }
    result
}

/// Fails if `dir` has no data file to restore. Continuing would create an empty AOF, which would take precedence over
/// an RDB file added later.
pub fn require_data_files(settings: &Settings) -> Result<(), LoadError> {
    if data_files(settings, &settings.dir)?.is_empty() {
        return Err(LoadError::EmptyRestore("there is no data file"));
    }
    Ok(())
}

/// Returns the set in which an operator has created [`BACKUP_MARK`]. Fails if several sets are marked, if the set is
/// empty, or if `settings` would not load all of its files.
pub fn marked_old_files(settings: &Settings) -> io::Result<Option<PathBuf>> {
    let sets = old_sets(settings).into_iter().map(|set| set.path);
    let mut marked = sets.filter(|path| path.join(BACKUP_MARK).exists());
    let Some(set) = marked.next() else { return Ok(None) };
    let restored = data_files(settings, &set)?;
    let problem = if let Some(other) = marked.next() {
        format!("both {} and {} have {BACKUP_MARK}. Remove one of them", set.display(), other.display())
    } else if let Some(name) = files_of_set(&set)?.iter().find(|name| !restored.contains(name)) {
        format!(
            "{} would not be loaded. Start with {}, or move that file elsewhere. To cancel the revert, remove {}",
            set.join(name).display(),
            directive_for(settings, name),
            set.join(BACKUP_MARK).display()
        )
    } else if restored.is_empty() {
        format!("{} has no data files. Remove its {BACKUP_MARK}", set.display())
    } else {
        return Ok(Some(set));
    };
    Err(io::Error::other(problem))
}

/// Returns the configuration directive that is needed to load the file `name`, for an error message.
fn directive_for(settings: &Settings, name: &Path) -> String {
    match name.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        None if name != Path::new(&settings.appendfilename) => format!("'dbfilename {}'", name.display()),
        _ if !settings.appendonly => "'appendonly yes'".to_owned(),
        Some(dir) if dir != Path::new(&settings.appenddirname) => {
            format!("'appenddirname {}'", dir.display())
        }
        _ => "the 'appendfilename' that it was written with".to_owned(),
    }
}

/// Preserves the current data files, and replaces them with those of the marked set. The marker is moved to `dir` last,
/// so that an interrupted revert is retried at the next startup.
fn begin_revert(settings: &Settings) -> io::Result<Option<RevertDirs>> {
    let Some(set) = marked_old_files(settings)? else { return Ok(None) };
    log::warning(&format!("Found {BACKUP_MARK} in {}: loading these files", set.display()));
    let chosen = id_of(&set);
    // Loading may need to preserve the data files, and reuses the newest set if it already links to them. That must not
    // be the chosen set, which is deleted after loading. Give the newest set a numeric suffix, so that it cannot be
    // reused.
    number_newest(settings)?;
    let replaced = set_aside(settings, FileRetention::Unique)?;
    if let Some(path) = &replaced {
        log::warning(&format!("The files that they replace are kept in {}", path.display()));
    }
    let set = find_set(settings, chosen).ok_or(io::ErrorKind::NotFound)?;
    remove_data_files(settings)?;
    link_all(&files_of_set(&set)?, &set, &settings.dir)?;
    fs::rename(set.join(BACKUP_MARK), settings.dir.join(BACKUP_MARK))?;
    sync_dir(&set)?;
    Ok(Some(RevertDirs { chosen, replaced: replaced.as_deref().and_then(id_of) }))
}

/// Finishes a revert. If the chosen files have loaded, deletes their set. Otherwise, puts the previous files back and
/// deletes the set that preserved them.
fn end_revert(settings: &Settings, revert: &RevertDirs, is_loaded: bool) -> io::Result<()> {
    let Some(chosen) = find_set(settings, revert.chosen) else { return Ok(()) };
    if is_loaded {
        return remove_set(settings, &chosen);
    }
    remove_data_files(settings)?;
    if let Some(replaced) = find_set(settings, revert.replaced) {
        link_all(&files_of_set(&replaced)?, &replaced, &settings.dir)?;
        remove_set(settings, &replaced)?;
    }
    log::warning(&format!(
        "The revert was undone. The files that failed to load are in {}",
        chosen.display()
    ));
    Ok(())
}

fn find_set(settings: &Settings, id: Option<FileId>) -> Option<PathBuf> {
    let id = id?;
    old_sets(settings).into_iter().map(|set| set.path).find(|path| id_of(path) == Some(id))
}

fn remove_data_files(settings: &Settings) -> io::Result<()> {
    data_files(settings, &settings.dir)?.iter().try_for_each(|name| fs::remove_file(settings.dir.join(name)))
}

/// Removes [`BACKUP_MARK`], and returns it if it was there. A marker that cannot be removed is ignored, because it
/// would apply at every restart and undo the writes of any newer master.
pub fn take_marker(dir: &Path) -> Option<RestoreMarker> {
    let marker = dir.join(BACKUP_MARK);
    let file = marker.metadata().ok()?;
    // Copying can preserve an old modification time, but not the creation time. The inode's change time is only a
    // fallback, because `chown` in a container's entrypoint renews it.
    let changed = UNIX_EPOCH + Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec() as u32);
    let touched = file.created().unwrap_or(changed).max(file.modified().unwrap_or(changed));
    let age = touched.elapsed().unwrap_or_default();
    let created_ms = clock::steady_ms() - age.as_millis() as i64;
    let result = fs::remove_file(marker).and_then(|()| sync_dir(dir));
    log::warning(&match &result {
        Ok(()) => format!(
            "Found {BACKUP_MARK}: this dataset replaces the data on the other nodes in the shard, if it loads"
        ),
        Err(error) => format!("{BACKUP_MARK} is ignored, because it can't be removed: {}", strerror(error)),
    });
    result.is_ok().then_some(RestoreMarker { created_ms })
}
