//! An archive is a set of RDB files to verify or restore: either a backup with its manifest, or individual files.

use crate::gzip;
use crate::lease::{BackupLease, RestoreStage};
use crate::manifest::{self, Manifest, ManifestFile, SCANNED};
use crate::storage::{OpenFile, SectionReader, StorageLocation, if_found};
use client::{Address, printable};
use common::progress::counted;
use common::table::plural;
use common::{Error, table};
use persistence::gzip::skip_padding;
use persistence::rdb::{LargeValueInfo, LargeValueMode};
use protocol::SLOT_COUNT;
use protocol::slot_set::SlotSet;
use records::{DatabaseMap, RdbRecord, ReadError, ReadSummary};
use std::collections::VecDeque;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

/// The length of the full-sync EOF marker that `redis-cli --rdb -` leaves at the end of a file.
const EOF_MARK_BYTES: u64 = 40;

pub struct BackupArchive {
    pub manifest: Option<Manifest>,
    pub files: Vec<RdbFile>,
    leases: Vec<BackupLease>,
}

/// An RDB file. It is kept open, so that a server cannot replace it between verification and restore.
pub struct RdbFile {
    pub path: PathBuf,
    pub(crate) location: StorageLocation,
    pub bytes: u64,
    pub listed: Option<ManifestFile>,
    /// The directory of the backup that this file belongs to, if any.
    backup: Option<StorageLocation>,
    /// Whether a manifest reliably states which slots the file covers.
    has_certain_slots: bool,
    is_of_cluster: bool,
    /// The name of another file in the backup, if this file is an accidental second copy of that file's shard. Older
    /// releases could save one shard twice when connected through a load balancer.
    original: Option<String>,
    map: Option<DatabaseMap>,
    expiry_delay_ms: i64,
    file: OpenFile,
}

impl BackupArchive {
    pub fn open(sources: &[StorageLocation]) -> Result<BackupArchive, Error> {
        match sources {
            [one] if one.is_directory().map_err(|error| one.error("read", error))? => {
                BackupArchive::of_backup(one)
            }
            _ => Ok(BackupArchive {
                manifest: None,
                leases: Vec::new(),
                files: sources.iter().map(RdbFile::named).collect::<Result<_, _>>()?,
            }),
        }
    }

    pub fn of_backup(directory: &StorageLocation) -> Result<BackupArchive, Error> {
        let manifest = Manifest::read(directory)?;
        let files = manifest.files.iter().map(|listed| {
            RdbFile::open(&directory.join(&listed.name))?.listed_in(directory, &manifest, listed)
        });
        Ok(BackupArchive {
            files: files.collect::<Result<_, _>>()?,
            manifest: Some(manifest),
            leases: Vec::new(),
        })
    }

    /// Applies `--map-db FROM:TO` to later reads: the two database numbers are swapped, so keys saved in database FROM
    /// appear in database TO.
    pub fn map(&mut self, map: Option<DatabaseMap>) {
        self.files.iter_mut().for_each(|file| file.map = map);
    }

    /// Adds `delay_ms` to the keys' expiry times in later reads.
    pub(crate) fn postpone_expiry(&mut self, delay_ms: i64) {
        self.files.iter_mut().for_each(|file| file.expiry_delay_ms = delay_ms);
    }

    /// Takes a lease (an "in use" marker file) on each backup that the files belong to, so that the backup is not
    /// pruned while being restored to `target`.
    pub fn lease_for(&mut self, target: &Address) {
        let mut backups: Vec<StorageLocation> =
            self.files.iter().filter_map(|file| file.backup.clone()).collect();
        backups.dedup_by(|one, other| one.path == other.path);
        self.leases.extend(backups.into_iter().map(|backup| BackupLease::take(backup, target)));
    }

    pub fn tell_leases(&self, stage: RestoreStage) {
        self.leases.iter().for_each(|lease| lease.reach(stage));
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the slots that the files claim to cover. A file without a manifest is assumed to cover all slots.
    pub fn slots(&self) -> SlotSet {
        self.files.iter().fold(SlotSet::default(), |all, file| all.or(&file.slots()))
    }

    /// Returns the slots that the files are known to cover, according to a manifest.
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
        let is_scanned =
            self.files.iter().any(|file| file.listed.as_ref().is_some_and(|listed| listed.scanned));
        let Some(manifest) = &self.manifest else {
            return format!("{files}.{}", if is_scanned { format!(" It {SCANNED}.") } else { String::new() });
        };
        let at = manifest.created();
        let mut text = format!("A backup of {} from {at}: {files}.", printable(&manifest.source));
        if let Some(remark) = manifest.scan_remark() {
            text += &format!(" It {remark}.");
        } else if !manifest.one_moment {
            text += " It is not consistent across shards.";
        }
        if manifest.is_during_restore() {
            text += " It was taken during a restore and may be missing keys.";
        }
        if manifest.slot_count < SLOT_COUNT {
            text += &format!(" It has only {} of the {SLOT_COUNT} slots.", manifest.slot_count);
        }
        text
    }
}

impl RdbFile {
    /// Opens a file named by the user. The file is treated as part of a backup if a manifest in the same directory
    /// lists a file with that name and size.
    fn named(location: &StorageLocation) -> Result<RdbFile, Error> {
        let named = RdbFile::with_manifest(location)?;
        // Skip gzip detection for a backup's files. They are never compressed, and must not be read until a lease
        // protects them from pruning.
        if named.listed.is_some() {
            return Ok(named);
        }
        let file = gzip::unpacked(named.file, location)?;
        Ok(RdbFile { bytes: file.bytes, file, ..named })
    }

    fn with_manifest(location: &StorageLocation) -> Result<RdbFile, Error> {
        let file = RdbFile::open(location)?;
        let Some((directory, name)) = location.split() else { return Ok(file) };
        let text = match if_found(manifest::text_in(&directory)) {
            // Fail on S3 errors, which may be transient. Continuing without the manifest would make one shard's file
            // appear to cover all slots.
            Err(error) if !directory.is_local() => return Err(directory.error("read the manifest in", error)),
            text => text.ok().flatten(),
        };
        let Some(manifest) = text.and_then(|text| Manifest::parse(&text).ok()) else { return Ok(file) };
        match manifest.files.iter().find(|listed| listed.name == name && listed.bytes == file.bytes) {
            Some(listed) => file.listed_in(&directory, &manifest, listed),
            None => Ok(file),
        }
    }

    fn open(location: &StorageLocation) -> Result<RdbFile, Error> {
        let file = location.open().map_err(|error| location.error("read", error))?;
        let path = location.path.clone();
        let bytes = file.bytes;
        Ok(RdbFile {
            path,
            location: location.clone(),
            bytes,
            listed: None,
            backup: None,
            has_certain_slots: false,
            is_of_cluster: false,
            original: None,
            map: None,
            expiry_delay_ms: 0,
            file,
        })
    }

    fn listed_in(
        self,
        backup: &StorageLocation,
        manifest: &Manifest,
        listed: &ManifestFile,
    ) -> Result<RdbFile, Error> {
        if listed.bytes != self.bytes {
            return Err(
                self.fault(format!("it has {} bytes, but the manifest says {}", self.bytes, listed.bytes))
            );
        }
        Ok(RdbFile {
            listed: Some(listed.clone()),
            backup: Some(backup.clone()),
            has_certain_slots: manifest.has_certain_slots(),
            is_of_cluster: manifest.is_of_cluster(),
            original: manifest.original_of(listed).map(|other| other.name.clone()),
            ..self
        })
    }

    fn slots(&self) -> SlotSet {
        self.listed.as_ref().map_or_else(SlotSet::all, |listed| SlotSet::of(listed.ranges()))
    }

    /// Fails if the file should cover some of the `wanted` slots but comes from a different shard than the manifest
    /// says. `keys` and `other_keys` are the numbers of keys found inside and outside the slots listed for the file.
    pub fn check_shard(&self, wanted: &SlotSet, keys: u64, other_keys: u64) -> Result<(), Error> {
        let Some(listed) = self.listed.as_ref().filter(|_| self.slots().count_common(wanted) > 0) else {
            return Ok(());
        };
        let evidence = match (&self.original, listed.other_keys) {
            (Some(original), _) => format!("it comes from the same shard as {}", printable(original)),
            (None, Some(listed)) if listed != other_keys => {
                format!(
                    "it has {} from other slots, but the manifest says {listed}",
                    plural(other_keys, "key")
                )
            }
            (None, None) if keys == 0 && other_keys > 0 => "it has only keys from other slots".to_owned(),
            _ => return Ok(()),
        };
        let slots = Vec::from_iter(listed.ranges().map(|range| range.to_string())).join(" ");
        Err(self.fault(format!(
            "{evidence}, so the backup is incomplete: it is missing the keys in slots {slots}. Take a new backup. \
             To restore the other slots, pass them with --slots"
        )))
    }

    /// Fails if more data follows the end of the RDB file, such as the commands of an AOF. Zero padding is accepted,
    /// because Azure rounds the size of its exports up to whole pages.
    pub fn check_end(&self, end: &ReadSummary) -> Result<(), Error> {
        if [0, EOF_MARK_BYTES].contains(&(self.bytes - end.offset)) {
            return Ok(());
        }
        let mut rest = BufReader::new(self.section(end.offset..self.bytes));
        if !skip_padding(&mut rest).map_err(|error| Error::file("read", &self.path, error))? {
            return Ok(());
        }
        Err(self.fault(format!("unexpected data follows the end of the RDB file at offset {}", end.offset)))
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

    pub fn section(&self, range: Range<u64>) -> SectionReader<'_> {
        self.file.section(range)
    }

    pub fn whole(&self) -> SectionReader<'_> {
        self.section(0..self.bytes)
    }

    /// Calls `visit` for each record, skipping keys outside the file's slots. `input` must read the
    /// [whole](RdbFile::whole) file.
    pub fn read(
        &self,
        input: &mut dyn Read,
        visit: impl FnMut(RdbRecord<'_>) -> Result<(), ReadError>,
    ) -> Result<ReadSummary, Error> {
        self.scan(input, LargeValueMode::Checking, visit)
    }

    /// Like [`RdbFile::read`], but skips the byte ranges of the `large` values, which were located by an earlier read
    /// of the file.
    pub fn read_without(
        &self,
        large: &[LargeValueInfo],
        visit: impl FnMut(RdbRecord<'_>) -> Result<(), ReadError>,
    ) -> Result<ReadSummary, Error> {
        let starts = [0].into_iter().chain(large.iter().map(|value| value.range.end));
        let ends = large.iter().map(|value| value.range.start).chain([self.bytes]);
        let sections = starts.zip(ends).map(|(start, end)| self.section(start..end));
        self.scan(&mut ChainedSectionReader(sections.collect()), LargeValueMode::Without(large), visit)
    }

    pub(crate) fn scan(
        &self,
        input: &mut dyn Read,
        pass: LargeValueMode<'_>,
        mut visit: impl FnMut(RdbRecord<'_>) -> Result<(), ReadError>,
    ) -> Result<ReadSummary, Error> {
        let mut visit = |record: RdbRecord<'_>| {
            record.postponed(self.expiry_delay_ms).mapped(self.map).map_or(Ok(()), &mut visit)
        };
        records::read(input, pass, self.slots(), &mut visit).map_err(|error| self.error(error))
    }
}

struct ChainedSectionReader<'f>(VecDeque<SectionReader<'f>>);

impl Read for ChainedSectionReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(section) = self.0.front_mut() {
            match section.read(buffer)? {
                0 if !buffer.is_empty() => self.0.pop_front(),
                len => return Ok(len),
            };
        }
        Ok(0)
    }
}
