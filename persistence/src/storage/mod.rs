//! The file operations of the AOF, as a trait. [`Disk`] uses the file system, [`OverlayStorage`] only reads it, and
//! `tests/support/memory.rs` simulates crashes.
//!
//! File names are relative to the data directory, with at most one subdirectory: `appendonlydir/x.aof`.
//!
//! **Invariant:** a crash can undo every change that is not synced. [`StorageFile::sync`] syncs the bytes of a file,
//! and [`Storage::sync_dir`] syncs a directory's entries: files that were created, renamed or removed.

mod disk;
mod replace;
mod view;

pub use disk::{Disk, finished_syncs, parent_dir, sync_dir};
pub use replace::{TemporaryFile, write_atomically};
pub(crate) use view::grows_beyond;
pub use view::{OverlayFile, OverlayStorage};

use std::io::{self, Read, Write};

pub trait Storage: Send + Sync {
    type File: StorageFile;

    /// Creates an empty file. If the file exists, removes its contents.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file to write at its end. Creates it if it does not exist.
    fn append(&self, name: &str) -> io::Result<Self::File>;

    fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;

    /// Returns `None` if the file does not exist.
    fn size(&self, name: &str) -> io::Result<Option<u64>>;

    /// Whether another process is appending to a file, beyond what [`Storage::read`] returns. May wait for a moment.
    fn is_being_written(&self, _name: &str) -> bool {
        false
    }

    fn truncate(&self, name: &str, size: u64) -> io::Result<()>;

    /// Renames a file, and replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the bare file names in a directory, or an empty list if it does not exist. `""` is the data directory.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Creates a directory if it does not exist.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    fn sync_dir(&self, dir: &str) -> io::Result<()>;
}

pub trait StorageFile: Write + Send + Sized {
    /// Syncs all written bytes. After an error, it is unknown which bytes are on disk.
    fn sync(&mut self) -> io::Result<()>;

    /// Returns another handle to the same file, for a thread that syncs the file while this one writes.
    fn duplicate(&self) -> Self;

    /// Shortens the file. Further writes begin at its new end.
    fn truncate(&mut self, size: u64) -> io::Result<()>;
}

/// Returns the directory part of a name, or `""`.
pub fn dir_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}
