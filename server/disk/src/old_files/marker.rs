//! The restore marker: a file that an operator creates to declare the data files in the same directory authoritative.
//!
//! The marker can be in `dir`, or in a *set*: a directory of data files that the node preserved earlier. Returning to
//! the files of a set is called a *revert*.
//!
//! **Invariant:** a marker is removed before its files are loaded, so it applies to only one startup. A set is loaded in
//! place, and replaces the node's data files only after it has loaded successfully.

use super::{all_sets, families, sets_of};
use crate::file_names::journal_names;
use crate::{BACKUP_MARK, Disk, LoadError};
use config::{Settings, strerror};
use os::{clock, log};
use persistence::storage::sync_dir;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// A marker that was found and removed.
#[derive(Clone, Copy)]
pub struct RestoreMarker {
    /// When the operator created it, by [`clock::steady_ms`].
    pub created_ms: i64,
}

impl Disk {
    /// Removes the marker from a marked set. Returns that marker and the directory from which to load the dataset.
    pub fn begin_revert(&self) -> Result<Option<(RestoreMarker, String)>, LoadError> {
        let settings = self.config.settings_shared();
        let marked = self.change_sets(|| marked_old_files(&settings)).map_err(LoadError::OldFiles)?;
        let Some(set) = marked else { return Ok(None) };
        let path = settings.dir.join(&set);
        log::warning(&format!("Found {BACKUP_MARK} in {}: loading these files", path.display()));
        Ok(take_marker(&path).map(|marker| (marker, set)))
    }

    /// Preserves the current data files, and replaces them with those of `set`.
    ///
    /// Requires: the set is loaded, and no data file is open for writing.
    pub fn finish_revert(&self, set: &str) -> Result<(), LoadError> {
        let [by_port, unloaded] = families(&self.config.settings_shared());
        let sets = if set.starts_with(&unloaded.newest) { unloaded } else { by_port };
        self.change_sets(|| {
            if sets.revert(set).map_err(LoadError::OldFiles)? {
                let path = sets.storage.path(&sets.newest);
                log::warning(&format!("The files that they replace are kept in {}", path.display()));
            }
            Ok(())
        })
    }
}

/// Fails if `dir` has no data file to restore. Continuing would create an empty AOF, which would take precedence over
/// an RDB file added later.
pub fn require_data_files(settings: &Settings) -> Result<(), LoadError> {
    if sets_of(settings).data_files("")?.is_empty() {
        return Err(LoadError::EmptyRestore("there is no data file"));
    }
    Ok(())
}

/// Returns the set in which an operator has created [`BACKUP_MARK`]. Fails if several sets are marked, if the set is
/// empty, or if `settings` would not load all of its files.
pub fn marked_old_files(settings: &Settings) -> io::Result<Option<String>> {
    let sets = sets_of(settings);
    let mut marked = all_sets(settings).into_iter().filter(|set| set.is_marked);
    let Some(set) = marked.next().map(|set| set.dir) else { return Ok(None) };
    let (path, restored) = (settings.dir.join(&set), sets.data_files(&set)?);
    let problem = if let Some(other) = marked.next() {
        format!("both {set} and {} have {BACKUP_MARK}. Remove one of them", other.dir)
    } else if let Some(name) = sets.files_of(&set)?.iter().find(|name| !restored.contains(name)) {
        format!(
            "{} would not be loaded. Start with {}, or move that file elsewhere. To cancel the revert, remove {}",
            path.join(name).display(),
            directive_for(settings, Path::new(name)),
            path.join(BACKUP_MARK).display()
        )
    } else if restored.is_empty() {
        format!("{} has no data files. Remove its {BACKUP_MARK}", path.display())
    } else {
        return Ok(Some(set));
    };
    Err(io::Error::other(problem))
}

/// Returns the configuration directive that is needed to load the file `name`, for an error message.
fn directive_for(settings: &Settings, name: &Path) -> String {
    match name.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        None if name != Path::new(&settings.appendfilename) => format!("'dbfilename {}'", name.display()),
        Some(dir) if dir == Path::new(&journal_names(settings).dir) => {
            "neither 'save' nor 'appendonly'".to_owned()
        }
        _ if !settings.aof_enabled => "'appendonly yes'".to_owned(),
        Some(dir) if dir != Path::new(&settings.appenddirname) => {
            format!("'appenddirname {}'", dir.display())
        }
        _ => "the 'appendfilename' that it was written with".to_owned(),
    }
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
