//! The directory of a new backup. Its files get their names only when all are complete, and the manifest is the last.

use crate::backup::manifest::{self, Manifest};
use crate::error::Error;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const UNFINISHED: &str = ".partial";

pub struct Directory {
    path: PathBuf,
    /// Keeps a second backup out. `None` if the file system has no locks for directories, like NFS.
    _lock: Option<Flock<File>>,
}

pub fn file_name(number: usize) -> String {
    format!("shard-{}.rdb", number + 1)
}

fn is_of_backup(name: &str) -> bool {
    name == manifest::NAME || name.starts_with("shard-") && name.ends_with(".rdb")
}

fn names_in(path: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

impl Directory {
    /// Creates the directory if it is missing, and removes the unfinished files of an earlier attempt.
    pub fn claim(path: &Path) -> Result<Directory, Error> {
        let failed = |error| Error::file("write to", path, error);
        let handle = fs::create_dir_all(path).and_then(|()| File::open(path)).map_err(failed)?;
        let lock = match Flock::lock(handle, FlockArg::LockExclusiveNonblock) {
            Err((_, Errno::EWOULDBLOCK)) => {
                return Err(Error::Usage(format!("another backup is writing to {}", path.display())));
            }
            lock => lock.ok(),
        };
        if let Some(name) =
            names_in(path).map_err(failed)?.into_iter().filter(|name| is_of_backup(name)).min()
        {
            let path = path.display();
            return Err(Error::Usage(format!(
                "{path} already has {name}. Give each backup its own directory"
            )));
        }
        let directory = Directory { path: path.to_owned(), _lock: lock };
        directory.remove_unfinished().map_err(failed)?;
        // Fails before the nodes do any work.
        directory.create(manifest::NAME)?;
        Ok(directory)
    }

    pub fn unfinished(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{UNFINISHED}"))
    }

    /// Creates an unfinished file that only its owner can read.
    pub fn create(&self, name: &str) -> Result<File, Error> {
        let path = self.unfinished(name);
        let _ = fs::remove_file(&path);
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        created.map_err(|error| Error::file("create", path, error))
    }

    /// Requires: the files of the manifest are synced.
    pub fn commit(&self, manifest: &Manifest) -> Result<(), Error> {
        let mut file = self.create(manifest::NAME)?;
        let finish = |name: &str| fs::rename(self.unfinished(name), self.path.join(name));
        let mut commit = || {
            file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
            file.write_all(b"\n")?;
            file.sync_all()?;
            manifest.files.iter().try_for_each(|file| finish(&file.name))?;
            sync(&self.path)?;
            finish(manifest::NAME)?;
            sync(&self.path)
        };
        commit().map_err(|error| Error::file("write to", &self.path, error))?;
        // The directory may be new. Its parent need not be readable.
        let _ = sync(&self.path.join(".."));
        Ok(())
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        let names = names_in(&self.path)?;
        let mut unfinished =
            names.iter().filter(|name| name.strip_suffix(UNFINISHED).is_some_and(is_of_backup));
        unfinished.try_for_each(|name| fs::remove_file(self.path.join(name)))
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = self.remove_unfinished();
    }
}
