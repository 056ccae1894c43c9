//! The directory of a new backup. Files get their final names only once all are complete, with the manifest last.

use crate::manifest::{self, Manifest};
use crate::storage::{PendingFile, StorageLocation, UNFINISHED};
use crate::timeout;
use common::Error;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;

pub(super) struct BackupDirectory {
    pub location: StorageLocation,
    exclusion: OverwriteProtection,
}

/// Keeps a second backup from overwriting the files of this one.
enum OverwriteProtection {
    /// A lock on a local directory. `None` if the file system cannot lock directories, as with NFS.
    Lock { _lock: Option<Flock<File>> },
    /// A random tag that makes the file names unique. Used for S3 buckets, which have no locks.
    Tag(u32),
}

fn is_of_backup(name: &str) -> bool {
    name == manifest::NAME || manifest::is_of_shard(name)
}

fn lock(location: &StorageLocation) -> Result<OverwriteProtection, Error> {
    let path = &location.path;
    let handle = fs::create_dir_all(path).and_then(|()| File::open(path));
    match Flock::lock(
        handle.map_err(|error| location.error("write to", error))?,
        FlockArg::LockExclusiveNonblock,
    ) {
        Err((_, Errno::EWOULDBLOCK)) => {
            Err(Error::Usage(format!("another backup is writing to {}", path.display())))
        }
        lock => Ok(OverwriteProtection::Lock { _lock: lock.ok() }),
    }
}

impl BackupDirectory {
    /// Creates the directory if it is missing, and removes the unfinished files of an earlier attempt.
    pub(super) fn claim(location: &StorageLocation) -> Result<BackupDirectory, Error> {
        let exclusion = match location.is_local() {
            true => lock(location)?,
            false => OverwriteProtection::Tag(RandomState::new().hash_one(0) as u32),
        };
        remove_uncommitted(location).map_err(|error| location.error("write to", error))?;
        check_is_free(location)?;
        let directory = BackupDirectory { location: location.clone(), exclusion };
        directory.remove_unfinished().map_err(|error| location.error("write to", error))?;
        // Test write access before the nodes do any work.
        directory.create(manifest::NAME, 0)?;
        Ok(directory)
    }

    pub(super) fn file_name(&self, number: usize) -> String {
        match self.exclusion {
            OverwriteProtection::Lock { .. } => format!("shard-{}.rdb", number + 1),
            OverwriteProtection::Tag(tag) => format!("shard-{}-{tag:08x}.rdb", number + 1),
        }
    }

    pub(super) fn create(&self, name: &str, expected_bytes: u64) -> Result<PendingFile, Error> {
        let file = self.location.join(name);
        file.create(expected_bytes).map_err(|error| file.error("create", error))
    }

    /// Publishes the files and then the manifest. Requires: `files` match the manifest and are fully written.
    pub(super) fn commit(&self, manifest: &Manifest, files: Vec<PendingFile>) -> Result<(), Error> {
        let location = &self.location;
        check_is_free(location)?;
        timeout::check_signal()?;
        let commit = || {
            let text = serde_json::to_string_pretty(manifest)? + "\n";
            let publish =
                || files.into_iter().try_for_each(PendingFile::publish).and_then(|()| location.sync());
            location.join(manifest::NAME).write_after(publish, text.as_bytes())?;
            location.sync()
        };
        commit().map_err(|error| location.error("write to", error))?;
        let stored = location.list().map_err(|error| location.error("list", error))?.files;
        let missing = manifest.files.iter().find(|file| stored.get(&file.name) != Some(&file.bytes));
        if let Some(name) = missing
            .map(|file| &*file.name)
            .or((!stored.contains_key(manifest::NAME)).then_some(manifest::NAME))
        {
            return Err(location.join(name).error(
                "write",
                io::Error::other("it is missing or has the wrong size after being written"),
            ));
        }
        // Sync the parent, because the directory may be new. Ignore errors, because the parent may not be readable.
        let _ = location.split().map(|(parent, _)| parent.sync());
        Ok(())
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        if !self.location.is_local() {
            return Ok(());
        }
        let names = self.location.list()?.files.into_keys();
        let mut unfinished = names.filter(|name| name.strip_suffix(UNFINISHED).is_some_and(is_of_backup));
        unfinished.try_for_each(|name| self.location.join(&name).remove())
    }
}

/// Cleans up after a backup process that was killed while giving its files their final names. Removes the files listed
/// in its unfinished manifest.
fn remove_uncommitted(location: &StorageLocation) -> io::Result<()> {
    if location.is_local()
        && !location.path.join(manifest::NAME).try_exists()?
        && let Ok(text) = location.join(&[manifest::NAME, UNFINISHED].concat()).read(manifest::BYTES_MAX)
        && let Ok(manifest) = Manifest::parse(&text)
    {
        manifest.files.iter().try_for_each(|file| location.join(&file.name).remove())?;
    }
    Ok(())
}

/// Fails if a backup would overwrite a file.
fn check_is_free(location: &StorageLocation) -> Result<(), Error> {
    let files = location.list().map_err(|error| location.error("write to", error))?.files;
    match files.keys().find(|name| *name == manifest::NAME || location.is_local() && is_of_backup(name)) {
        Some(name) => Err(Error::Usage(format!(
            "{} already has {name}. Each backup needs its own directory",
            location.path.display()
        ))),
        None => Ok(()),
    }
}

impl Drop for BackupDirectory {
    fn drop(&mut self) {
        let _ = self.remove_unfinished();
    }
}
