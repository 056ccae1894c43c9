//! Reads the file records of data format 10, once. That format gave an unconfigured server an *implied* AOF in place of a
//! journal, and gave servers that shared a directory numbered AOFs, such as `appendonly-2.aof`.

use super::aof_files::{self, identify};
use super::choice::FoundAof;
use super::record::{AofId, Current, FileRecord, RecordFile, SUFFIX, fields};
use crate::digest_of;
use crate::file_names::{configured_names, journal_names};
use config::Settings;
use persistence::aof::AofFileNames;
use std::cmp::Reverse;
use std::time::UNIX_EPOCH;
use std::{fs, io};

/// An AOF with a record of format 10.
pub(crate) struct OldAof {
    pub names: AofFileNames,
    /// The record, for the RDB file with this server's `dbfilename`.
    record: FileRecord,
    pub is_implied: bool,
    /// The Unix time at which the data last changed.
    changed_ms: i64,
}

fn modified_ms(path: &str) -> Option<i64> {
    Some(fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis() as i64)
}

/// Returns the names of all AOFs that have a record of any format.
fn recorded_names(settings: &Settings) -> Vec<AofFileNames> {
    let files = fs::read_dir(".").into_iter().flatten().flatten();
    let mut names = Vec::from_iter(files.filter_map(|file| {
        let file = file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned();
        Some(AofFileNames { file, ..configured_names(settings) })
    }));
    names.sort_by_key(|names| (names.file != settings.appendfilename, names.file.clone()));
    names
}

/// Whether a server can have used this AOF. `names_aof` means that its configuration names `appendfilename`.
fn is_candidate(settings: &Settings, names_aof: bool, names: &AofFileNames) -> bool {
    let number = || names.file.strip_prefix("appendonly-")?.strip_suffix(".aof")?.parse::<u16>().ok();
    names.file == settings.appendfilename || !names_aof && number().is_some()
}

/// Returns the AOF that a server with `appendonly yes` has kept since its conversion.
pub(crate) fn kept_names(settings: &Settings, names_aof: bool) -> Option<AofFileNames> {
    recorded_names(settings).into_iter().filter(|names| is_candidate(settings, names_aof, names)).find(
        |names| {
            RecordFile::of_aof(names).read().is_some_and(|record| record.port == settings.own_port())
                && aof_files::has_manifest(names)
        },
    )
}

/// Returns the AOFs that may be this server's: those with its port, the one whose data changed last first, and then those
/// whose record describes its RDB file.
pub(crate) fn find(settings: &Settings, names_aof: bool) -> Vec<OldAof> {
    let names = recorded_names(settings).into_iter().filter(|names| is_candidate(settings, names_aof, names));
    let mut found = Vec::from_iter(names.filter_map(|names| OldAof::read(names, &settings.dbfilename)));
    let dump = digest_of(&settings.dbfilename);
    found.retain(|old| old.has_port(settings) || old.current_beside(dump.as_deref()).is_some());
    found.sort_by_key(|old| (!old.has_port(settings), Reverse(old.changed_ms)));
    found
}

impl OldAof {
    /// Returns `None` unless the record has format 10, and belongs to a server that has used this `dbfilename`.
    fn read(names: AofFileNames, dbfilename: &str) -> Option<OldAof> {
        let file = RecordFile::of_aof(&names);
        let text = file.text();
        let field = fields(&text, "balas-files 1")?;
        // A file was identified as `DIGEST@TIME`, or as `none`.
        let digest = |id: &str| Some(id.split_once('@')?.0.to_owned());
        let current = |word: &str| word.trim_start_matches("closed-").parse::<Current>().ok();
        let dump_in = |line| field(line)?.split_once(' ').filter(|(_, name)| *name == dbfilename);
        let aof = field("aof")
            .and_then(AofId::parse)
            .and_then(|id| Some(AofId { first: digest(&id.first)?, ..id }));
        let mut record = FileRecord {
            port: field("port")?.parse().ok()?,
            current: current(field("current")?)?,
            is_runtime: false,
            aof,
            dump: digest(dump_in("dump").or(dump_in("former"))?.0),
            next: field("next")
                .and_then(|text| text.split_once(' '))
                .and_then(|(id, then)| digest(id).zip(current(then))),
        };
        if dump_in("dump").is_none() && record.current == Current::Both {
            record.current = Current::Aof;
        }
        // After a kill, `changed` lacks the last writes, and only the time of the AOF shows them.
        let has_grown = |(id, _): &(AofId, String)| {
            field("idle").is_none() && record.aof.as_ref().is_none_or(|own| own.end != id.end)
        };
        let appended_ms = identify(&names).filter(has_grown).and_then(|(_, last)| modified_ms(&last));
        let recorded_ms = field("changed").and_then(|ms| ms.parse().ok()).or(modified_ms(&file.path));
        let changed_ms = recorded_ms.max(appended_ms).unwrap_or(0);
        Some(OldAof { names, record, is_implied: field("implied").is_some(), changed_ms })
    }

    pub(crate) fn has_port(&self, settings: &Settings) -> bool {
        self.record.port == settings.own_port()
    }

    pub(crate) fn is_busy(&self) -> bool {
        RecordFile::of_aof(&self.names).is_busy()
    }

    /// Like [`FileRecord::current_beside`], but a server of this format could run without an RDB file.
    fn current_beside(&self, dump: Option<&str>) -> Option<Current> {
        let has_only_aof = dump.is_none() && matches!(self.record.current, Current::OpenAof | Current::Aof);
        self.record.current_beside(dump).or(has_only_aof.then_some(self.record.current))
    }

    /// Returns what the record says. Its AOF is loaded under any configuration if it has the newest data.
    pub(crate) fn examine(&self, settings: &Settings) -> FoundAof {
        let dump = digest_of(&settings.dbfilename);
        let mut neighbors = recorded_names(settings)
            .into_iter()
            .filter(|names| *names != self.names)
            .filter_map(|names| {
                let converted = RecordFile::of_aof(&names).read();
                converted.or_else(|| Some(OldAof::read(names, &settings.dbfilename)?.record))
            })
            .chain(
                RecordFile::of_journal(&journal_names(settings))
                    .read()
                    .filter(|record| record.port != settings.own_port()),
            );
        let mut is_of_neighbor = || neighbors.any(|record| record.current_beside(dump.as_deref()).is_some());
        let beside_neighbor =
            || (self.record.current != Current::Dump && is_of_neighbor()).then_some(Current::Aof);
        FoundAof {
            current: self.current_beside(dump.as_deref()).or_else(beside_neighbor),
            is_unchanged: self.record.describes(aof_files::id_of(&self.names).as_ref()),
            is_runtime: true,
        }
    }

    /// Removes the AOF and its record, whose lock `file` holds.
    pub(crate) fn remove(&self, file: &RecordFile) -> io::Result<()> {
        aof_files::remove(&self.names)?;
        // Ignore errors: the directory may have other AOFs.
        let _ = fs::remove_dir(&self.names.dir);
        fs::remove_file(&file.path)
    }

    /// Rewrites the record in the current format.
    pub(crate) fn convert(&self, file: &RecordFile) -> io::Result<()> {
        file.write(&self.record).and_then(|()| file.sync())
    }
}
