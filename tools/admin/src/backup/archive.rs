//! The files to verify or restore: those of a backup, or plain RDB files.

use super::manifest::{Listed, Manifest};
use super::progress::counted;
use super::records::{self, End, ReadError, Record, SlotSet};
use crate::error::Error;
use crate::table;
use client::{Uri, UriError, printable};
use protocol::SLOT_COUNT;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use time::OffsetDateTime;

pub struct Archive {
    pub manifest: Option<Manifest>,
    pub files: Vec<RdbFile>,
}

/// The file stays open, so that the one that is restored is the one that was verified, even if a server replaces it.
pub struct RdbFile {
    pub path: PathBuf,
    pub bytes: u64,
    pub listed: Option<Listed>,
    /// A manifest tells reliably which slots the file stands for.
    has_certain_slots: bool,
    is_of_cluster: bool,
    file: File,
}

/// Refuses a URL, which the file system would take for a directory with a name such as `s3:`.
pub fn check_is_local(path: &Path) -> Result<(), Error> {
    let text = path.to_string_lossy();
    let Some((scheme, _)) = text.split_once(":/").filter(|(scheme, _)| !scheme.contains('/')) else {
        return Ok(());
    };
    Err(Error::Usage(match text.parse::<Uri>() {
        Ok(_) | Err(UriError::Scheme) => format!(
            "a backup must be on a local or mounted file system, and {}:// begins a URL. Copy the directory with the tool of \
             that storage",
            printable(scheme)
        ),
        Err(error) => error.to_string(),
    }))
}

impl Archive {
    pub fn open(sources: &[PathBuf]) -> Result<Archive, Error> {
        sources.iter().try_for_each(|path| check_is_local(path))?;
        match sources {
            [directory] if directory.is_dir() => Archive::of_backup(directory),
            paths => {
                let files = paths.iter().map(|path| RdbFile::named(path));
                Ok(Archive { manifest: None, files: files.collect::<Result<_, _>>()? })
            }
        }
    }

    pub fn of_backup(directory: &Path) -> Result<Archive, Error> {
        let manifest = Manifest::read(directory)?;
        let files = manifest
            .files
            .iter()
            .map(|file| RdbFile::open(directory.join(&file.name), Some((&manifest, file))));
        Ok(Archive { files: files.collect::<Result<_, _>>()?, manifest: Some(manifest) })
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the slots whose keys the files claim to have.
    pub fn slots(&self) -> SlotSet {
        self.files.iter().fold(SlotSet::default(), |all, file| all.or(&file.slots()))
    }

    /// Returns the slots for which a manifest vouches.
    pub fn certain_slots(&self) -> SlotSet {
        let certain = self.files.iter().filter(|file| file.has_certain_slots);
        certain.fold(SlotSet::default(), |all, file| all.or(&file.slots()))
    }

    pub fn is_of_cluster(&self) -> bool {
        self.files.iter().all(|file| file.is_of_cluster)
    }

    pub fn description(&self) -> String {
        let files = counted(self.files.len() as u64, "RDB file", "RDB files");
        let files = format!("{files}, {}", table::bytes(self.bytes()));
        let Some(manifest) = &self.manifest else { return format!("{files}.") };
        let at = OffsetDateTime::from_unix_timestamp(manifest.created_unix_ms / 1000)
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let at = format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second());
        let mut text = format!("A backup of {} from {at}: {files}.", printable(&manifest.source));
        if !manifest.one_moment {
            text += " Its shards are not of one moment.";
        }
        if manifest.slot_count < SLOT_COUNT {
            text += &format!(" It has only {} of the {SLOT_COUNT} slots.", manifest.slot_count);
        }
        text
    }
}

impl RdbFile {
    /// Opens a file that the user has named. It belongs to a backup if a manifest beside it has its name and length.
    fn named(path: &Path) -> Result<RdbFile, Error> {
        let real = path.canonicalize().map_err(|error| Error::file("read", path, error))?;
        let manifest = real.parent().and_then(|directory| Manifest::read(directory).ok());
        let is_it = |listed: &&Listed| {
            real.ends_with(&listed.name) && real.metadata().is_ok_and(|file| file.len() == listed.bytes)
        };
        let listed = manifest.iter().flat_map(|manifest| &manifest.files).find(is_it);
        RdbFile::open(path.to_owned(), manifest.as_ref().zip(listed))
    }

    fn open(path: PathBuf, backup: Option<(&Manifest, &Listed)>) -> Result<RdbFile, Error> {
        let failed = |error| Error::file("read", &path, error);
        // Opening a pipe would wait for its writer.
        if !std::fs::metadata(&path).map_err(failed)?.is_file() {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        let file = File::open(&path).map_err(failed)?;
        let file = RdbFile {
            bytes: file.metadata().map_err(failed)?.len(),
            path,
            listed: backup.map(|(_, listed)| listed.clone()),
            has_certain_slots: backup.is_some_and(|(manifest, _)| manifest.has_certain_slots()),
            is_of_cluster: backup.is_some_and(|(manifest, _)| manifest.is_of_cluster()),
            file,
        };
        match &file.listed {
            Some(listed) if listed.bytes != file.bytes => {
                Err(file
                    .fault(format!("it has {} bytes, and the manifest says {}", file.bytes, listed.bytes)))
            }
            _ => Ok(file),
        }
    }

    fn slots(&self) -> SlotSet {
        self.listed.as_ref().map_or_else(SlotSet::all, |listed| SlotSet::of(listed.ranges()))
    }

    pub fn fault(&self, reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::file("use", &self.path, io::Error::other(reason))
    }

    pub fn error(&self, error: ReadError) -> Error {
        match error {
            ReadError::File(error) => self.fault(error),
            ReadError::Visitor(error) => error,
        }
    }

    pub fn section(&self, range: Range<u64>) -> Section<'_> {
        Section { file: &self.file, range }
    }

    pub fn whole(&self) -> Section<'_> {
        self.section(0..self.bytes)
    }

    /// Passes the records that belong to the backup to `visit`. `input` reads the [whole](RdbFile::whole) file.
    pub fn read(
        &self,
        input: &mut dyn Read,
        visit: impl FnMut(Record<'_>) -> Result<(), ReadError>,
    ) -> Result<End, Error> {
        records::read(input, self.slots(), visit).map_err(|error| self.error(error))
    }
}

/// Reads a part of a file, independently of other readers.
pub struct Section<'f> {
    file: &'f File,
    range: Range<u64>,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = (self.range.end - self.range.start).min(buffer.len() as u64) as usize;
        let len = self.file.read_at(&mut buffer[..most], self.range.start)?;
        self.range.start += len as u64;
        Ok(len)
    }
}
