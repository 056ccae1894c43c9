//! A [`Storage`] that reads a file system directory, but never modifies it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{DiskStorage, Storage, StorageFile, dir_of};

/// An in-memory overlay on a directory that a running server may be using. Changes never reach the disk.
///
/// **Invariant:** a file keeps the contents and length that it had on first access, even if the server appends to it,
/// replaces it or removes it.
#[derive(Clone)]
pub struct OverlayStorage {
    disk: DiskStorage,
    /// The files accessed or changed so far. `None` marks a file that does not exist.
    files: Arc<Mutex<BTreeMap<String, Option<FileContents>>>>,
}

#[derive(Clone)]
enum FileContents {
    OnDisk { file: Arc<File>, len: u64 },
    Written(OverlayFile),
}

/// An in-memory file that exists only in an [`OverlayStorage`].
#[derive(Clone, Default)]
pub struct OverlayFile(Arc<Mutex<Vec<u8>>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OverlayStorage {
    pub fn of(disk: DiskStorage) -> OverlayStorage {
        OverlayStorage { disk, files: Arc::default() }
    }

    fn find(&self, name: &str) -> io::Result<Option<FileContents>> {
        let mut files = lock(&self.files);
        if let Some(known) = files.get(name) {
            return Ok(known.clone());
        }
        let found = match File::open(self.disk.path(name)) {
            Ok(file) => Some(FileContents::OnDisk { len: file.metadata()?.len(), file: Arc::new(file) }),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(io::Error::new(error.kind(), format!("Can't open {name}: {error}"))),
        };
        files.insert(name.to_owned(), found.clone());
        Ok(found)
    }

    fn get(&self, name: &str) -> io::Result<FileContents> {
        self.find(name)?.ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn set(&self, name: &str, contents: Option<FileContents>) {
        lock(&self.files).insert(name.to_owned(), contents);
    }
}

/// Returns whether a file exceeds `len` bytes within about half a second, which indicates that a server is still
/// writing to it.
pub(crate) fn grows_beyond(file: &File, len: u64) -> bool {
    const LOOKS: u32 = 50;
    const PAUSE: Duration = Duration::from_millis(10);
    (0..LOOKS).any(|look| {
        if look > 0 {
            std::thread::sleep(PAUSE);
        }
        file.metadata().is_ok_and(|now| now.len() > len)
    })
}

impl Storage for OverlayStorage {
    type File = OverlayFile;

    fn create(&self, name: &str) -> io::Result<OverlayFile> {
        let file = OverlayFile::default();
        self.set(name, Some(FileContents::Written(file.clone())));
        Ok(file)
    }

    fn append(&self, name: &str) -> io::Result<OverlayFile> {
        match self.find(name)? {
            None => self.create(name),
            Some(FileContents::Written(file)) => Ok(file),
            Some(FileContents::OnDisk { .. }) => Err(ErrorKind::ReadOnlyFilesystem.into()),
        }
    }

    fn read(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(match self.get(name)? {
            FileContents::OnDisk { file, len } => Box::new(ReaderAt { file, offset: 0 }.take(len)),
            FileContents::Written(file) => Box::new(io::Cursor::new(lock(&file.0).clone())),
        })
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.find(name)?.map(|contents| match contents {
            FileContents::OnDisk { len, .. } => len,
            FileContents::Written(file) => lock(&file.0).len() as u64,
        }))
    }

    fn is_being_written(&self, name: &str) -> bool {
        matches!(self.get(name), Ok(FileContents::OnDisk { file, len }) if grows_beyond(&file, len))
    }

    fn truncate(&self, name: &str, size: u64) -> io::Result<()> {
        match self.get(name)? {
            FileContents::OnDisk { file, len } => {
                self.set(name, Some(FileContents::OnDisk { file, len: len.min(size) }))
            }
            FileContents::Written(mut file) => file.truncate(size)?,
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let contents = self.get(from)?;
        self.set(from, None);
        self.set(to, Some(contents));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.set(name, None);
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = self.disk.list(dir)?;
        for (path, contents) in lock(&self.files).iter().filter(|(path, _)| dir_of(path) == dir) {
            let name = path.rsplit('/').next().unwrap_or(path);
            names.retain(|other| other != name);
            names.extend(contents.is_some().then(|| name.to_owned()));
        }
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that tracks its own offset, so that several readers can share one file handle.
struct ReaderAt {
    file: Arc<File>,
    offset: u64,
}

impl Read for ReaderAt {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buffer, self.offset).inspect(|&len| self.offset += len as u64)
    }
}

impl Write for OverlayFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.0).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl StorageFile for OverlayFile {
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn duplicate(&self) -> OverlayFile {
        self.clone()
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        lock(&self.0).truncate(usize::try_from(size).unwrap_or(usize::MAX));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balas_tests::dir::TempDir;

    #[test]
    fn a_file_stays_as_it_was_found_and_the_folder_is_not_changed() {
        let dir = TempDir::new();
        let (disk, view) = (DiskStorage::new(&*dir), OverlayStorage::of(DiskStorage::new(&*dir)));
        let text = |mut file: Box<dyn Read + Send>| io::read_to_string(&mut file).unwrap();
        for name in ["grows", "goes", "stays"] {
            disk.create(name).unwrap().write_all(b"abc").unwrap();
            assert_eq!(view.size(name).unwrap(), Some(3));
        }
        disk.append("grows").unwrap().write_all(b"def").unwrap();
        disk.remove("goes").unwrap();
        assert_eq!(["grows", "goes"].map(|name| text(view.read(name).unwrap())), ["abc", "abc"]);
        assert!(view.is_being_written("grows") && !view.is_being_written("stays"));

        view.truncate("stays", 1).unwrap();
        view.rename("stays", "moved").unwrap();
        view.remove("grows").unwrap();
        view.create("new").unwrap().write_all(b"x").unwrap();
        assert_eq!(view.list("").unwrap(), ["goes", "moved", "new"]);
        assert_eq!(["moved", "new"].map(|name| text(view.read(name).unwrap())), ["a", "x"]);
        assert_eq!(disk.list("").unwrap(), ["grows", "stays"]);
        assert_eq!(text(disk.read("stays").unwrap()), "abc");
    }
}
