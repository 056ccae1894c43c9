//! Compares the RDB file and the AOF in the working directory with the file record.

use super::record::{AofId, Current, FileRecord, SUFFIX};
use crate::{FileId, aof_names};
use config::Settings;
use persistence::aof::Manifest;
use persistence::rdb::{RdbReadEvent, ReadOptions, Reader};
use persistence::storage::{DiskStorage, Storage};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How far apart two file times of the same moment can be.
const SAME_MOMENT: Duration = Duration::from_secs(2);

/// How the RDB file relates to the AOF.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Finding {
    NoAof,
    /// The AOF has files with data, but no manifest. `has_equal_dump` if the RDB file has all writes.
    NoManifest {
        has_equal_dump: bool,
    },
    /// The files are as the server has left them.
    Recorded(Current),
    /// An operator has put an RDB file beside the server's own AOF. `is_seed` if the server has found it there before.
    DumpCopied {
        is_seed: bool,
    },
    /// An operator has removed the RDB file, which had the newest data.
    DumpRemoved,
    /// Another server has saved the RDB file after the last write to the AOF.
    DumpSavedLater,
    /// The AOF was written after the RDB file was saved.
    AofWrittenLater,
    /// The RDB file belongs to another server in the directory.
    DumpOfOtherServer,
    /// Another server has continued the AOF, or it was replaced. The RDB file may have writes that it lacks.
    AofChanged,
    /// The AOF was truncated or has lost a file, and the RDB file has all writes.
    AofDamaged,
    /// No record describes the files. `may_be_copied` if their times suggest that the RDB file was put there later.
    Unknown {
        may_be_copied: bool,
    },
}

/// The files of an AOF.
pub(crate) struct AofFiles {
    first: String,
    last: String,
    pub id: AofId,
}

impl AofFiles {
    /// Returns `None` if there is no AOF, or if it is damaged.
    pub(crate) fn read(settings: &Settings) -> Option<AofFiles> {
        let names = aof_names(settings);
        let (first, last, seq) = match fs::read(names.path(&names.manifest())) {
            Ok(text) => {
                let manifest = Manifest::parse(&text).ok()?;
                let mut entries = manifest.base.iter().chain(&manifest.incrs);
                let first = entries.next()?;
                let last = entries.next_back().unwrap_or(first);
                (names.path(&first.name), names.path(&last.name), last.seq)
            }
            // Redis 6 writes a single file.
            Err(_) => (names.file.clone(), names.file, 0),
        };
        let id = AofId { first: FileId::of(&first)?, end: (seq, fs::metadata(&last).ok()?.len()) };
        Some(AofFiles { first, last, id })
    }

    /// Whether the record's writer can have left these files behind.
    fn are_recorded(&self, record: &FileRecord) -> bool {
        record.aof.as_ref().is_some_and(|AofId { first, end }| {
            first.digest() == self.id.first.digest()
                && (self.id.end == *end || record.current == Current::OpenAof && self.id.end > *end)
        })
    }

    /// Returns when the last file was written, or copied here.
    pub(crate) fn written(&self) -> Option<SystemTime> {
        written(&self.last)
    }
}

/// Returns when a file was written, or copied here.
pub(crate) fn written(path: &str) -> Option<SystemTime> {
    let file = fs::metadata(path).ok()?;
    file.modified().ok().max(file.created().ok())
}

/// Returns 0 for `None`, so that an unknown time is the oldest.
pub(crate) fn unix_ms(time: Option<SystemTime>) -> i64 {
    time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(0, |since| since.as_millis() as i64)
}

/// Returns the Unix time at which the data of the record's server last changed. `settings` name its AOF.
pub(crate) fn last_change_ms(settings: &Settings, record: &FileRecord) -> i64 {
    let has_writes =
        |aof: &AofFiles| !record.is_idle && record.aof.as_ref().is_none_or(|id| id.end != aof.id.end);
    let grown = AofFiles::read(settings).filter(has_writes);
    let appended = grown.and_then(|aof| fs::metadata(aof.last).ok()?.modified().ok());
    record.changed_ms.unwrap_or(unix_ms(record.written)).max(unix_ms(appended))
}

/// Whether any file belongs to the AOF with these settings.
pub(crate) fn has_aof_files(settings: &Settings) -> bool {
    has_manifest(settings) || !numbered_files(settings).is_empty()
}

/// Whether there is a manifest, or a single file that needs none.
fn has_manifest(settings: &Settings) -> bool {
    let names = aof_names(settings);
    [names.path(&names.manifest()), names.file].iter().any(|path| fs::metadata(path).is_ok())
}

/// Returns the paths of the bases and increments.
fn numbered_files(settings: &Settings) -> Vec<String> {
    let names = aof_names(settings);
    let all = DiskStorage::new(".").list(&names.dir).unwrap_or_default();
    all.iter().filter(|name| names.number_of(name).is_some()).map(|name| names.path(name)).collect()
}

/// Examines the files. `record` is the server's own.
pub(crate) fn examine(settings: &Settings, record: Option<&FileRecord>) -> Finding {
    let (aof, dump) = (AofFiles::read(settings), FileId::of(&settings.dbfilename));
    let known =
        record.and_then(|record| Some((record, record.own_dump(&settings.dbfilename, dump.as_ref())?)));
    let is_own =
        known.is_some_and(|(_, (own, _))| own.map(FileId::digest) == dump.as_ref().map(FileId::digest));
    let had_dump = matches!(known, Some((_, (Some(_), Current::Both | Current::Dump))));
    if !has_manifest(settings) {
        // A crash while the AOF is created leaves files without a manifest, too.
        let is_obsolete = record.is_some_and(|record| record.current == Current::Dump);
        let has_data = |path: &String| match path.ends_with(".rdb") {
            true => crate::has_data(path),
            false => fs::metadata(path).is_ok_and(|file| file.len() > 0),
        };
        return match !is_obsolete && numbered_files(settings).iter().any(has_data) {
            true => Finding::NoManifest { has_equal_dump: had_dump && is_own },
            false => Finding::NoAof,
        };
    }
    let Some((record, (own, current))) = known else { return judge_by_times(settings, aof.as_ref()) };
    if dump.is_none() && had_dump {
        return Finding::DumpRemoved;
    }
    if !is_own
        && dump.as_ref().is_some_and(|dump| is_of_other_server(settings, dump))
        && current != Current::Dump
    {
        return Finding::DumpOfOtherServer;
    }
    let Some(aof) = aof.as_ref().filter(|aof| aof.are_recorded(record)) else {
        let is_shorter = |(aof, id): (&AofFiles, &AofId)| {
            aof.id.first.digest() == id.first.digest() && aof.id.end < id.end
        };
        let is_damaged = aof.is_none() || aof.as_ref().zip(record.aof.as_ref()).is_some_and(is_shorter);
        return match () {
            () if dump.is_some() && !is_own => judge_by_times(settings, aof.as_ref()),
            () if !had_dump => Finding::AofWrittenLater,
            () if !is_damaged => Finding::AofChanged,
            () if current == Current::Dump => Finding::Recorded(current),
            () => Finding::AofDamaged,
        };
    };
    let Some(dump) = &dump else {
        return if current == Current::Dump { Finding::DumpRemoved } else { Finding::Recorded(current) };
    };
    // In a copy of the whole directory, the AOF has a new time too.
    let is_put_back = (own != Some(dump) || is_copy_with_old_time(settings, record, aof))
        && record.aof.as_ref().is_some_and(|id| id.first == aof.id.first);
    if is_own && (had_dump || !is_put_back) {
        return Finding::Recorded(current);
    }
    let copied = Finding::DumpCopied { is_seed: record.seed.as_deref() == Some(dump.digest()) };
    match saved_at(&settings.dbfilename).filter(|at| !is_own && Some(*at) >= record.written) {
        // `mv` keeps the creation time, so this may still be a backup. Equal times are a save right after the last write,
        // as at a shutdown.
        Some(at) if current == Current::OpenAof && aof.written() > Some(at) => {
            if changed(&settings.dbfilename) >= changed(&aof.last) { copied } else { Finding::AofChanged }
        }
        Some(_) => Finding::DumpSavedLater,
        None => copied,
    }
}

/// Whether the RDB file was created after the record was written, as by `cp -p`, and neither the record nor the AOF was
/// copied with it.
fn is_copy_with_old_time(settings: &Settings, record: &FileRecord, aof: &AofFiles) -> bool {
    let is_untouched =
        |file: fs::Metadata| (file.ctime(), file.ctime_nsec()) == (file.mtime(), file.mtime_nsec());
    let is_new = |path: &str| {
        fs::metadata(path).is_ok_and(|file| file.created().ok() > file.modified().ok().max(record.written))
    };
    is_new(&settings.dbfilename)
        && !is_new(&aof.first)
        && fs::metadata(format!("{}{SUFFIX}", settings.appendfilename)).is_ok_and(is_untouched)
}

/// Whether the record of another AOF in the directory claims this version of the RDB file. A running server with the same
/// port does not count. It is the one that this process replaces, as in a rolling update of containers that share a volume.
fn is_of_other_server(settings: &Settings, dump: &FileId) -> bool {
    FileRecord::read_all().iter().any(|(name, record)| {
        *name != settings.appendfilename
            && record.own_dump(&settings.dbfilename, Some(dump)).is_some_and(|(own, _)| own == Some(dump))
            && !(record.port == settings.own_port() && FileRecord::is_locked(name))
    })
}

/// Returns when a file's inode last changed, in seconds and nanoseconds. Unlike the other times, `mv` and `cp -p` renew it.
fn changed(path: &str) -> Option<(i64, i64)> {
    fs::metadata(path).ok().map(|file| (file.ctime(), file.ctime_nsec()))
}

/// Judges the files of a server that keeps no record, such as Redis.
fn judge_by_times(settings: &Settings, aof: Option<&AofFiles>) -> Finding {
    let dump = &settings.dbfilename;
    let Some(aof) = aof else { return Finding::Unknown { may_be_copied: false } };
    match saved_at(dump).zip(aof.written()) {
        Some((saved, written)) if saved <= written => Finding::AofWrittenLater,
        // A shutdown saves the RDB file right after it has completed the AOF.
        Some((saved, written)) if saved > written + SAME_MOMENT && crate::has_data(dump) => {
            if is_in_format_9_note(settings) {
                Finding::AofWrittenLater
            } else {
                Finding::DumpSavedLater
            }
        }
        Some(_) => Finding::Unknown { may_be_copied: false },
        None => {
            let later_s = changed(dump).zip(changed(&aof.last)).map(|(dump, aof)| dump.0 - aof.0);
            let is_later = later_s >= Some(SAME_MOMENT.as_secs() as i64);
            Finding::Unknown { may_be_copied: is_later && saved_at(&aof.first).is_some() }
        }
    }
}

/// Returns the name of the file in which data format 9 identifies an RDB file that was saved while the AOF was on.
pub(crate) fn format_9_note(settings: &Settings) -> String {
    format!("{}.dump-id", settings.appendfilename)
}

fn is_in_format_9_note(settings: &Settings) -> bool {
    let note = fs::read_to_string(format_9_note(settings)).unwrap_or_default();
    note.split(' ').next().and_then(FileId::parse) == FileId::of(&settings.dbfilename)
}

/// Returns when the snapshot in an RDB file began, if the file was created at that time, so that it is not a copy.
pub fn saved_at(path: &str) -> Option<SystemTime> {
    let created = fs::metadata(path).ok().filter(fs::Metadata::is_file)?.created().ok()?;
    let created_s = created.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let mut reader = Reader::new(File::open(path).ok()?, ReadOptions::default());
    loop {
        let RdbReadEvent::Aux { name, value } = reader.next().ok()? else { return None };
        if name == b"ctime" {
            // A server creates the file before it writes the header.
            let apart_s = protocol::number::parse_u64(&value)?.checked_sub(created_s)?;
            return (apart_s <= SAME_MOMENT.as_secs()).then_some(created);
        }
    }
}
