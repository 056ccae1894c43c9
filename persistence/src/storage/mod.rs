//! A trait for the file operations that the AOF and the preserved files need. [`DiskStorage`] uses the file system,
//! [`OverlayStorage`] reads from the file system but keeps changes in memory, and `tests/support/memory.rs` simulates
//! crashes.
//!
//! File names are relative to the data directory: `appendonlydir/x.aof`.
//!
//! **Invariant:** any change that has not been synced can be lost in a crash. [`StorageFile::sync`] makes a file's
//! contents durable, and [`Storage::sync_dir`] does the same for file creations, renames and removals.

mod disk;
mod replace;
mod overlay;

pub use disk::{DiskStorage, PRIVATE_MODE, finished_syncs, naming, parent_dir, private_file, sync_dir};
pub(crate) use overlay::grows_beyond;
pub use overlay::{OverlayFile, OverlayStorage};
pub use replace::{TemporaryFile, replace_data_file, write_atomically};

use std::io::{self, Read, Write};

pub trait Storage: Send + Sync {
    type File: StorageFile;

    /// Creates an empty file, truncating it if it already exists.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file for appending, creating it if it does not exist.
    fn append(&self, name: &str) -> io::Result<Self::File>;

    fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;

    /// Returns the file's size in bytes, or `None` if it does not exist.
    fn size(&self, name: &str) -> io::Result<Option<u64>>;

    /// Returns whether another process is appending to the file, past the data that [`Storage::read`] returns. May
    /// block briefly.
    fn is_being_written(&self, _name: &str) -> bool {
        false
    }

    fn truncate(&self, name: &str, size: u64) -> io::Result<()>;

    /// Renames a file, replacing `to` if it already exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the bare file names in a directory, or an empty list if it does not exist. `""` is the data directory.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Creates a directory if it does not exist.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    fn sync_dir(&self, dir: &str) -> io::Result<()>;
}

/// A [`Storage`] with hard links and nested directories, in which [`Storage::rename`] also renames directories.
pub trait LinkStorage: Storage {
    /// Creates a hard link, or a synced copy if the file system does not support links.
    fn link(&self, from: &str, to: &str) -> io::Result<()>;

    /// Returns whether both names are links to one file.
    fn is_same_file(&self, one: &str, other: &str) -> bool;

    /// Like [`Storage::list`], but returns the subdirectories.
    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Removes a directory and its contents, if it exists.
    fn remove_dir(&self, dir: &str) -> io::Result<()>;
}

pub trait StorageFile: Write + Send + Sized {
    /// Syncs all written bytes. After an error, it is unknown which bytes are on disk.
    fn sync(&mut self) -> io::Result<()>;

    /// Returns another handle to the same file, so that one thread can sync while another writes.
    fn duplicate(&self) -> Self;

    /// Truncates the file to `size` bytes. Subsequent writes start at the new end.
    fn truncate(&mut self, size: u64) -> io::Result<()>;
}

/// Returns the directory part of a name, or `""`.
pub fn dir_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}
