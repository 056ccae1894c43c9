//! The files to verify or restore: those of a backup, or plain RDB files.

use super::manifest::{Listed, Manifest};
use super::progress::counted;
use super::records::{self, End, ReadError, Record, SlotSet};
use crate::error::Error;
use crate::table;
use client::printable;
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
    file: File,
}

impl Archive {
    pub fn open(sources: &[PathBuf]) -> Result<Archive, Error> {
        match sources {
            [directory] if directory.is_dir() => Archive::of_backup(directory),
            paths => {
                let files = paths.iter().map(|path| RdbFile::open(path.clone(), None));
                Ok(Archive { manifest: None, files: files.collect::<Result<_, _>>()? })
            }
        }
    }

    pub fn of_backup(directory: &Path) -> Result<Archive, Error> {
        let manifest = Manifest::read(directory)?;
        let files =
            manifest.files.iter().map(|file| RdbFile::open(directory.join(&file.name), Some(file.clone())));
        Ok(Archive { files: files.collect::<Result<_, _>>()?, manifest: Some(manifest) })
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the slots whose keys the files claim to have.
    pub fn slots(&self) -> SlotSet {
        let of_backup = |manifest: &Manifest| SlotSet::of(manifest.files.iter().flat_map(Listed::ranges));
        self.manifest.as_ref().map_or_else(SlotSet::all, of_backup)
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
    fn open(path: PathBuf, listed: Option<Listed>) -> Result<RdbFile, Error> {
        let failed = |error| Error::file("read", &path, error);
        // Opening a pipe would wait for its writer.
        if !std::fs::metadata(&path).map_err(failed)?.is_file() {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        let file = File::open(&path).map_err(failed)?;
        let file = RdbFile { bytes: file.metadata().map_err(failed)?.len(), path, listed, file };
        match &file.listed {
            Some(listed) if listed.bytes != file.bytes => {
                Err(file
                    .fault(format!("it has {} bytes, and the manifest says {}", file.bytes, listed.bytes)))
            }
            _ => Ok(file),
        }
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
        let slots = self.listed.as_ref().map_or_else(SlotSet::all, |listed| SlotSet::of(listed.ranges()));
        records::read(input, slots, visit).map_err(|error| self.error(error))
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
