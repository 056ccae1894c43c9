//! [`Storage`] backed by the file system.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{LinkStorage, Storage, StorageFile};

static FINISHED_SYNCS: AtomicU64 = AtomicU64::new(0);

/// Returns how many syncs this process has completed through [`DiskStorage`]. Used to distinguish a slow disk from a hung one.
pub fn finished_syncs() -> u64 {
    FINISHED_SYNCS.load(Relaxed)
}

fn count_sync(_: &()) {
    FINISHED_SYNCS.fetch_add(1, Relaxed);
}

/// The mode of every new file that can contain data, key names, node IDs or secrets. The umask restricts it further.
pub const PRIVATE_MODE: u32 = 0o660;

/// Returns the options for writing a file that is created with [`PRIVATE_MODE`] if it does not exist.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(PRIVATE_MODE);
    options
}

/// Storage rooted at a file system directory.
#[derive(Clone, Debug)]
pub struct DiskStorage {
    root: PathBuf,
}

impl DiskStorage {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        DiskStorage { root: root.into() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.root.clone() } else { self.root.join(name) }
    }

    fn entries(&self, dir: &str, is_wanted: fn(&Path) -> bool) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.path(dir)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Skip names that are not UTF-8: the server never creates such files.
            names.extend(entry.file_name().into_string().ok().filter(|_| is_wanted(&entry.path())));
        }
        names.sort();
        Ok(names)
    }
}

impl Storage for DiskStorage {
    type File = Arc<File>;

    fn create(&self, name: &str) -> io::Result<Arc<File>> {
        private_file().truncate(true).open(self.path(name)).map(Arc::new)
    }

    fn append(&self, name: &str) -> io::Result<Arc<File>> {
        private_file().append(true).open(self.path(name)).map(Arc::new)
    }

    fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        match fs::metadata(self.path(name)) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn truncate(&self, name: &str, size: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(self.path(name))?;
        file.set_len(size)?;
        file.sync_all()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.entries(dir, Path::is_file)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        match fs::create_dir(self.path(dir)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            result => result,
        }
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        sync_dir(&self.path(dir)).inspect(count_sync)
    }
}

impl LinkStorage for DiskStorage {
    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (fs::canonicalize(self.path(from))?, self.path(to));
        fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).and_then(|_| File::open(&to)?.sync_all()))
    }

    fn is_same_file(&self, one: &str, other: &str) -> bool {
        let id = |name| fs::metadata(self.path(name)).ok().map(|file| (file.dev(), file.ino()));
        id(one).is_some_and(|one| id(other) == Some(one))
    }

    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>> {
        self.entries(dir, Path::is_dir)
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.path(dir)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

impl StorageFile for Arc<File> {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_data().inspect(count_sync)
    }

    fn duplicate(&self) -> Arc<File> {
        self.clone()
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        self.set_len(size)?;
        (&**self).seek(SeekFrom::End(0)).map(drop)
    }
}

/// Returns a function that adds a file's name to an error.
pub fn naming(path: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Returns the directory that contains a file.
pub fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes a directory's entries durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Ignore these errors: some file systems do not support syncing directories.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}
