//! The warnings of a start about its choice of a data file.

use super::{FoundFiles, has_own_writes};
use crate::current::aof_files;
use crate::current::choice::FoundAof;
use crate::current::record::Current;
use crate::locks::StartLocks;
use crate::{DataFile, digest_of, has_data};
use config::Settings;

/// Explains a choice that Redis would not make, and names the files that are passed over.
pub(super) fn explain(
    settings: &Settings,
    locks: &StartLocks,
    found: &FoundFiles,
    loads: DataFile,
) -> Vec<String> {
    let (dump, aof_dir, journal) = (&settings.dbfilename, &locks.aof.names.dir, &locks.journal.names.dir);
    let record = locks.aof.file.read().unwrap_or_default();
    let was_saved = || {
        matches!(record.current, Current::Both | Current::Dump)
            && record.describes(aof_files::id_of(&locks.aof.names).as_ref())
            || found.aof.is_some_and(FoundAof::is_covered_by_dump)
    };
    let of_aof = match (loads, settings.aof_enabled) {
        (DataFile::Aof, true) if found.passes_over_dump(settings, loads) && !found.is_aof_foreign => {
            Some(format!(
                "{dump} was not saved together with the AOF, which is loaded instead. To restore {dump}, move {aof_dir} \
             elsewhere."
            ))
        }
        (DataFile::Aof, true) => None,
        (DataFile::Aof, false) => Some(format!(
            "The AOF is newer than {dump}, so it is loaded. To do without it, move {aof_dir} elsewhere."
        )),
        (DataFile::Dump, true) if found.aof.is_some() => {
            Some(format!("{dump} is newer than the AOF, so it is loaded."))
        }
        (DataFile::Dump, true) if has_data(dump) => {
            Some(format!("appendonly is set, but there is no append only file: loading {dump} instead."))
        }
        (DataFile::Dump, true) if matches!(record.current, Current::OpenAof | Current::Aof) => {
            Some(format!("The AOF had the newest data, but is missing from {aof_dir}."))
        }
        (_, false) if found.aof.is_some() && settings.persists() && !was_saved() => Some(format!(
            "{aof_dir} has an AOF that may be newer than {dump}, but is not loaded. If it is this server's, start with \
             'appendonly yes'."
        )),
        _ => None,
    };
    let is_passed_over = || {
        found.journal.is_some()
            && settings.persists()
            && has_own_writes(&locks.journal.names, &locks.journal.file, digest_of(dump).as_deref())
    };
    let of_journal = match loads {
        DataFile::Journal => Some(format!(
            "The last run has not stopped cleanly, so {journal} is loaded, which is newer than {dump}. To load {dump} \
             instead, delete {journal} before the start, or run SHUTDOWN NOSAVE now."
        )),
        DataFile::Aof if is_passed_over() => Some(format!("{journal} has data too, but the AOF is loaded.")),
        DataFile::Dump if is_passed_over() => Some(format!(
            "{dump} has changed or is missing, so {journal} is not loaded, although it may be newer."
        )),
        DataFile::Aof | DataFile::Dump => None,
    };
    of_aof.into_iter().chain(of_journal).collect()
}
