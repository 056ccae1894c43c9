//! A common interface to files and directories on the local file system and in S3 buckets.

mod bucket;
mod reader;
mod retry;
mod settings;
mod upload;

use crate::args::StorageArgs;
use bucket::S3Object;
use client::{Uri, UriError, printable};
use common::Error;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use upload::S3Upload;

/// The suffix of a local file that is still being written and has not been renamed to its final name.
pub(crate) const UNFINISHED: &str = ".partial";

/// A file or a directory, which need not exist.
#[derive(Clone, Default)]
pub struct StorageLocation {
    /// The path or the URL.
    pub path: PathBuf,
    object: Option<S3Object>,
}

#[derive(Default)]
pub struct DirectoryListing {
    /// The size in bytes of each file, keyed by name.
    pub files: BTreeMap<String, u64>,
    /// The subdirectories. Symbolic links are excluded, so that no backup is counted twice.
    pub directories: Vec<String>,
}

impl DirectoryListing {
    /// Whether this is a data directory with an AOF or a journal, or the AOF's own directory.
    pub(crate) fn has_aof(&self) -> bool {
        self.files.keys().any(|name| name.ends_with(".aof") || name.ends_with(".aof.manifest"))
            || self.directories.iter().any(|name| name == "appendonlydir" || name.ends_with(".journal"))
    }
}

impl StorageLocation {
    /// Parses a path or `s3://` URL, without sending a request. Rejects other URLs, which would be mistaken for a
    /// directory such as `gs:`. Failed requests are retried for `wait_s` seconds.
    pub fn parse(path: &Path, storage: StorageArgs, wait_s: u32) -> Result<StorageLocation, Error> {
        let text = path.to_string_lossy();
        let Some((scheme, _)) = text.split_once(":/").filter(|(scheme, _)| !scheme.contains('/')) else {
            return Ok(StorageLocation { path: path.to_owned(), object: None });
        };
        if let Some(rest) = text.strip_prefix("s3://") {
            return Ok(StorageLocation {
                path: path.to_owned(),
                object: Some(S3Object::parse(rest, storage, wait_s)?),
            });
        }
        Err(Error::Usage(match text.parse::<Uri>() {
            Ok(_) | Err(UriError::Scheme) => format!(
                "a backup location must be a directory or s3://BUCKET/PREFIX, not a URL that starts with {}:/",
                printable(scheme)
            ),
            Err(error) => error.to_string(),
        }))
    }

    pub fn is_local(&self) -> bool {
        self.object.is_none()
    }

    pub fn join(&self, name: &str) -> StorageLocation {
        StorageLocation {
            path: self.path.join(name),
            object: self.object.as_ref().map(|object| object.join(name)),
        }
    }

    /// Returns a file's directory and name, resolving symbolic links.
    pub fn split(&self) -> Option<(StorageLocation, String)> {
        let (path, object) = match &self.object {
            Some(object) => (self.path.clone(), Some(object.parent()?)),
            None => (self.path.canonicalize().ok()?, None),
        };
        Some((
            StorageLocation { path: path.parent()?.to_owned(), object },
            path.file_name()?.to_str()?.to_owned(),
        ))
    }

    pub fn error(&self, action: &str, error: io::Error) -> Error {
        Error::file(action, &self.path, error)
    }

    /// Adjusts the S3 settings after a failed write. Returns whether a retry may now succeed.
    pub fn adapt_to(&self, error: &Error) -> bool {
        matches!((&self.object, error), (Some(object), Error::File { source, .. }) if object.adapt_to(source))
    }

    /// Whether this is a directory. In a bucket, anything that is not a file counts as one.
    pub fn is_directory(&self) -> io::Result<bool> {
        let Some(object) = &self.object else { return Ok(self.path.is_dir()) };
        Ok(!object.list()?.files.is_empty()
            || object.parent().is_none()
            || if_found(object.head())?.is_none())
    }

    pub fn list(&self) -> io::Result<DirectoryListing> {
        if let Some(object) = &self.object {
            return object.list();
        }
        let mut listing = DirectoryListing::default();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if entry.file_type()?.is_dir() {
                listing.directories.push(name);
            } else if let Some(file) = fs::metadata(entry.path()).ok().filter(|file| file.is_file()) {
                listing.files.insert(name, file.len());
            }
        }
        Ok(listing)
    }

    pub fn open(&self) -> io::Result<OpenFile> {
        if let Some(object) = &self.object {
            let meta = object.head()?;
            return Ok(OpenFile { bytes: meta.size, handle: FileHandle::Object(object.clone(), meta.e_tag) });
        }
        // Check the file type first, because opening a named pipe would block until it has a writer.
        if !fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        OpenFile::local(File::open(&self.path)?)
    }

    /// Reads up to `bytes_max` bytes from the start of the file.
    pub fn read(&self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let file = self.open()?;
        let mut content = Vec::new();
        file.section(0..file.bytes.min(bytes_max)).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Creates a file, using `expected_bytes` as a size hint. A local file is readable only by its owner.
    pub fn create(&self, expected_bytes: u64) -> io::Result<PendingFile> {
        if let Some(object) = &self.object {
            return Ok(PendingFile::Object(S3Upload::begin(object.clone(), expected_bytes)?));
        }
        let unfinished = unfinished(&self.path);
        let _ = fs::remove_file(&unfinished);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(unfinished)?;
        Ok(PendingFile::Local(file, self.path.clone()))
    }

    /// Writes a small new file, which appears atomically and only after `step` has succeeded.
    pub fn write_after(&self, step: impl FnOnce() -> io::Result<()>, content: &[u8]) -> io::Result<()> {
        if let Some(object) = &self.object {
            return step().and_then(|()| object.put_new(content));
        }
        let mut file = self.create(0)?;
        file.write(content)?;
        file.finish()?;
        step().and_then(|()| file.publish())
    }

    /// Creates the empty marker file `name` in this directory. Succeeds if it already exists.
    pub fn mark(&self, name: &str) -> Result<(), Error> {
        let file = self.join(name);
        match file.object.as_ref().map_or_else(|| File::create_new(&file.path).map(drop), |new| new.put(&[]))
        {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result.and_then(|()| self.sync()).map_err(|error| file.error("create", error)),
        }
    }

    /// Removes the file if it exists.
    pub fn remove(&self) -> io::Result<()> {
        if_found(self.object.as_ref().map_or_else(|| fs::remove_file(&self.path), S3Object::delete)).map(drop)
    }

    /// Removes a local directory if it is empty. Buckets have no empty directories.
    pub fn remove_if_empty(&self) {
        if self.is_local() {
            let _ = fs::remove_dir(&self.path);
        }
    }

    /// Fsyncs a local directory to make its entries durable. Does nothing in S3, where writes are already durable.
    pub fn sync(&self) -> io::Result<()> {
        if !self.is_local() {
            return Ok(());
        }
        match File::open(&self.path)?.sync_all() {
            // Ignore EINVAL: some network file systems cannot sync a directory.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }
}

pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    name.into()
}

/// An open file, pinned to one version: readers never see data from a file that replaces it.
pub struct OpenFile {
    pub bytes: u64,
    handle: FileHandle,
}

enum FileHandle {
    Local(File),
    /// An S3 object and its ETag.
    Object(S3Object, Option<String>),
}

/// A reader for a byte range of a file, with its own read position.
pub(crate) type SectionReader<'f> = Box<dyn Read + Send + 'f>;

impl OpenFile {
    pub fn local(file: File) -> io::Result<OpenFile> {
        Ok(OpenFile { bytes: file.metadata()?.len(), handle: FileHandle::Local(file) })
    }

    pub fn section(&self, range: Range<u64>) -> SectionReader<'_> {
        match &self.handle {
            FileHandle::Local(file) => Box::new(LocalReader { file, range }),
            FileHandle::Object(object, e_tag) => {
                Box::new(reader::S3ObjectReader::new(object, e_tag.as_deref(), range))
            }
        }
    }
}

struct LocalReader<'f> {
    file: &'f File,
    range: Range<u64>,
}

impl Read for LocalReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = (self.range.end - self.range.start).min(buffer.len() as u64) as usize;
        let len = self.file.read_at(&mut buffer[..most], self.range.start)?;
        self.range.start += len as u64;
        Ok(len)
    }
}

/// A file that is being written, and is not yet visible under its final name.
pub enum PendingFile {
    Local(File, PathBuf),
    Object(S3Upload),
}

impl PendingFile {
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            PendingFile::Local(file, _) => file.write_all(bytes),
            PendingFile::Object(upload) => upload.write(bytes),
        }
    }

    /// Blocks until all bytes are stored.
    pub fn finish(&mut self) -> io::Result<()> {
        match self {
            PendingFile::Local(file, _) => file.sync_all(),
            PendingFile::Object(upload) => upload.finish(),
        }
    }

    /// Makes the file visible under its final name. Requires: `finish` has succeeded.
    pub fn publish(self) -> io::Result<()> {
        match self {
            PendingFile::Local(_, path) => fs::rename(unfinished(&path), path),
            PendingFile::Object(upload) => upload.publish(),
        }
    }
}
