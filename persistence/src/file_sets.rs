//! Creates, restores and removes *sets*: the directories in which a node preserves its data files.
//!
//! The newest set has a name such as `replaced-data-PORT`, and older sets have a numeric suffix. The files are hard links, so they
//! use no space until the node replaces the originals.
//!
//! **Invariant:** after a crash at any moment, each set is complete, and no data file is lost. An interrupted
//! [revert](FileSets::revert) leaves its set marked.

use crate::aof::AofFileNames;
use crate::storage::{LinkStorage, StorageFile, dir_of};
use std::io::{self, Write};

/// The marker file that an operator creates to declare the data files in the same directory authoritative.
pub const BACKUP_MARK: &str = "this-backup-is-right";
/// The marker file of a [`FileRetention::Superseded`] set. It contains the Unix time at which the files were set aside.
pub const SUPERSEDED_MARK: &str = "superseded";

/// How important it is to keep a set of files. The least important set is removed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileRetention {
    /// The master has a later state of the same dataset. Such a set usually results from an ordinary restart, but is
    /// kept in case an operator meant to roll back to it.
    Superseded,
    /// Nothing proves that another node has the data.
    Unique,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileSet {
    pub retention: FileRetention,
    /// The directory's numeric suffix. `u64::MAX` for the newest set, which has no suffix.
    number: u64,
    pub dir: String,
    /// Whether the set contains [`BACKUP_MARK`].
    pub is_marked: bool,
}

/// The sets of one node.
pub struct FileSets<S> {
    pub storage: S,
    /// The directory of the newest set. Its name tells apart servers that share a directory.
    pub newest: String,
    pub dump: String,
    /// `None` if the AOF is disabled.
    pub aof: Option<AofFileNames>,
}

fn join(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}

impl<S: LinkStorage> FileSets<S> {
    /// Returns the sets, the least valuable first.
    pub fn list(&self) -> io::Result<Vec<FileSet>> {
        let mut sets = Vec::new();
        for dir in self.storage.list_dirs("")? {
            let number = match dir.strip_prefix(&self.newest) {
                Some("") => Some(u64::MAX),
                suffix => suffix.and_then(|suffix| suffix.strip_prefix('.')?.parse().ok()),
            };
            let Some(number) = number else { continue };
            let has = |name| matches!(self.storage.size(&join(&dir, name)), Ok(Some(_)));
            let retention =
                if has(SUPERSEDED_MARK) { FileRetention::Superseded } else { FileRetention::Unique };
            sets.push(FileSet { retention, number, is_marked: has(BACKUP_MARK), dir });
        }
        sets.sort();
        Ok(sets)
    }

    /// Returns the RDB and AOF files that the node would use in `dir`, relative to that directory.
    pub fn data_files(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = self.storage.list(dir)?;
        // Also look for a single-file AOF, as written by Redis 6.
        names.retain(|name| *name == self.dump || self.aof.as_ref().is_some_and(|aof| *name == aof.file));
        if let Some(aof) = &self.aof {
            // Select only this server's files, because servers can share the directory.
            let is_own = |name: &&String| **name == aof.file || name.starts_with(&format!("{}.", aof.file));
            let found = self.storage.list(&join(dir, &aof.dir))?;
            names.extend(found.iter().filter(is_own).map(|name| aof.path(name)));
        }
        Ok(names)
    }

    /// Returns all files in a set except its markers, regardless of the configured file names.
    pub fn files_of(&self, set: &str) -> io::Result<Vec<String>> {
        let mut names = self.storage.list(set)?;
        names.retain(|name| name != BACKUP_MARK && name != SUPERSEDED_MARK);
        for dir in self.storage.list_dirs(set)? {
            names.extend(self.storage.list(&join(set, &dir))?.iter().map(|name| join(&dir, name)));
        }
        Ok(names)
    }

    /// Makes the files `names` in the directory `from` the newest set. `superseded_at` is the Unix time for a
    /// [`FileRetention::Superseded`] set.
    pub fn add(&self, from: &str, names: &[String], superseded_at: Option<i64>) -> io::Result<()> {
        let mut older = self.list()?;
        let newest = older.iter().position(|set| set.dir == self.newest).map(|at| older.remove(at));
        // Reuse an identical set. Otherwise, repeated restarts from the same files would exceed the limit on sets and
        // cause others to be deleted.
        let is_kept = |set: &FileSet| superseded_at.is_some() || set.retention == FileRetention::Unique;
        if newest.as_ref().is_some_and(is_kept) && self.has_links(&self.newest, from, names) {
            return self.storage.sync_dir("");
        }
        let temporary = self.temporary();
        self.storage.remove_dir(&temporary)?;
        self.link_all(names, from, &temporary)?;
        if let Some(seconds) = superseded_at {
            self.write(&temporary, SUPERSEDED_MARK, &format!("{seconds}\n"))?;
        }
        if newest.is_some() {
            let number = older.iter().map(|set| set.number).max().unwrap_or(0).saturating_add(1);
            self.storage.rename(&self.newest, &format!("{}.{number}", self.newest))?;
        }
        self.storage.rename(&temporary, &self.newest)?;
        self.storage.sync_dir("")
    }

    /// Replaces the data files with those of `set`, and removes that set. Returns whether the previous files became the
    /// newest set.
    ///
    /// Requires: no other set is marked.
    pub fn revert(&self, set: &str) -> io::Result<bool> {
        self.write(set, BACKUP_MARK, "")?;
        let current = self.data_files("")?;
        let are_replaced = !self.has_links(set, "", &current);
        if are_replaced {
            self.add("", &current, None)?;
        }
        // The new set may have taken the name of the marked one.
        let set = self.list()?.into_iter().find(|set| set.is_marked).ok_or(io::ErrorKind::NotFound)?.dir;
        for name in &current {
            self.storage.remove(name)?;
            self.storage.sync_dir(dir_of(name))?;
        }
        self.link_all(&self.files_of(&set)?, &set, "")?;
        self.storage.remove(&join(&set, BACKUP_MARK))?;
        self.storage.sync_dir(&set)?;
        self.remove(&set).map(|()| are_replaced)
    }

    pub fn remove(&self, set: &str) -> io::Result<()> {
        let temporary = self.temporary();
        self.storage.remove_dir(&temporary)?;
        // Renaming can fail on a full disk. In that case, delete the set in place.
        self.storage.remove_dir(if self.storage.rename(set, &temporary).is_ok() { &temporary } else { set })
    }

    /// Returns the name that a set has while it is being created or deleted.
    pub fn temporary(&self) -> String {
        format!("{}.tmp", self.newest)
    }

    /// Whether `set` has hard links to all the files `names` in the directory `from`.
    pub fn has_links(&self, set: &str, from: &str, names: &[String]) -> bool {
        names.iter().all(|name| self.storage.is_same_file(&join(from, name), &join(set, name)))
    }

    fn link_all(&self, names: &[String], from: &str, to: &str) -> io::Result<()> {
        self.storage.create_dir(to)?;
        for name in names {
            let target = join(to, name);
            self.storage.create_dir(dir_of(&target))?;
            self.storage.link(&join(from, name), &target)?;
            self.storage.sync_dir(dir_of(&target))?;
        }
        self.storage.sync_dir(to)
    }

    fn write(&self, dir: &str, name: &str, text: &str) -> io::Result<()> {
        let mut file = self.storage.create(&join(dir, name))?;
        file.write_all(text.as_bytes())?;
        file.sync()?;
        self.storage.sync_dir(dir)
    }
}
