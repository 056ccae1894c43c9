//! Chooses the data file at startup, and keeps the other one from being lost.

use crate::claim::warning_of_unused_aof;
use crate::current::choice::{Decision, Persistence, decide};
use crate::current::survey::{Finding, examine, format_9_note};
use crate::current::{Current, FileRecord};
use crate::{BACKUP_MARK, DataFile, Discarded, Disk, LoadError, aof_names, has_data};
use config::{Settings, strerror};
use os::log;
use std::fs;
use std::io::{self, ErrorKind};
use threads::ExclusiveProof;

/// What a start does with the data files.
pub struct StartPlan {
    pub loads: DataFile,
    /// Whether the other file may have writes of its own.
    preserves: bool,
    /// The RDB file has been put there since the server last ran.
    pub is_dump_replaced: bool,
    /// What an operator should know about the choice.
    pub warning: Option<String>,
    record: Option<FileRecord>,
}

impl StartPlan {
    /// Returns the plan of a check that reads only the AOF.
    pub fn of_aof() -> StartPlan {
        StartPlan {
            loads: DataFile::Aof,
            preserves: false,
            is_dump_replaced: false,
            warning: None,
            record: None,
        }
    }
}

/// Why an operator's choice may override the usual one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StartKind {
    Plain,
    /// The shard has never had data, so an RDB file replaces an empty AOF.
    FirstImport,
    /// The data directory has a restore marker.
    Restore,
    /// Preserved files replace those in the data directory.
    Revert,
}

impl Disk {
    /// Decides which file to load. This can change `appendfilename`, and turn the implied AOF off.
    pub fn plan_start(&self, proof: ExclusiveProof<'_>, kind: StartKind) -> Result<StartPlan, LoadError> {
        let record = self.claim_aof(proof)?;
        let settings = &*self.config.settings_shared();
        let persistence = Persistence::of(settings);
        let is_own = record.is_some() || persistence == Persistence::Aof;
        let finding = if is_own { examine(settings, record.as_ref()) } else { Finding::NoAof };
        let (dump, aof_dir) = (settings.dbfilename.clone(), settings.appenddirname.clone());
        let is_copied =
            matches!(finding, Finding::DumpCopied { .. } | Finding::Unknown { may_be_copied: true });
        let is_foreign = is_copied || finding == Finding::DumpSavedLater && record.is_some();
        let decision = match (kind, decide(finding, persistence)) {
            (StartKind::Revert, _) if settings.appendonly => Decision::Load(DataFile::Aof),
            (StartKind::Revert, _) => Decision::Load(DataFile::Dump),
            (StartKind::Restore, _) if is_foreign && persistence == Persistence::Aof => {
                return Err(LoadError::CopiedDump { dump, aof_dir });
            }
            (
                StartKind::Restore,
                Decision::Load(DataFile::Aof) | Decision::LoadAndPreserve(DataFile::Aof),
            ) if !settings.appendonly => Decision::LoadAndPreserve(DataFile::Dump),
            // An operator has edited the AOF on purpose, as in a point-in-time recovery.
            (StartKind::Restore, _) if finding == Finding::AofDamaged && settings.appendonly => {
                Decision::LoadAndPreserve(DataFile::Aof)
            }
            (_, Decision::Refuse) if is_copied && !has_data(&dump) => Decision::Load(DataFile::Aof),
            (StartKind::FirstImport, Decision::Refuse) if is_copied => {
                Decision::LoadAndPreserve(DataFile::Aof)
            }
            (_, decision) => decision,
        };
        let (loads, preserves) = match decision {
            Decision::Load(file) => (file, false),
            Decision::LoadAndPreserve(file) => (file, true),
            Decision::Refuse if is_copied => return Err(LoadError::CopiedDump { dump, aof_dir }),
            Decision::Refuse => return Err(LoadError::NoManifest(aof_names(settings))),
        };
        let warning = match kind {
            StartKind::Revert => None,
            StartKind::FirstImport if is_copied => None,
            _ if record.is_none() && finding == Finding::NoAof => {
                warning_of_unused_aof(settings, None).or_else(|| explain(finding, loads, settings, None))
            }
            _ => explain(finding, loads, settings, record.as_ref())
                .or_else(|| warning_of_unused_aof(settings, Some(record.as_ref()?))),
        };
        let is_dump_replaced = loads == DataFile::Dump && matches!(finding, Finding::DumpCopied { .. });
        Ok(StartPlan { loads, preserves, is_dump_replaced, warning, record })
    }

    /// Preserves the file that was not loaded, if necessary, and records the one that was. Removes the AOF if a new one
    /// must replace it.
    ///
    /// Requires: the dataset is loaded, and the AOF is not open.
    pub fn accept_start(
        &self,
        proof: ExclusiveProof<'_>,
        plan: &StartPlan,
        loaded: DataFile,
    ) -> Result<(), LoadError> {
        let settings = &*self.config.settings_shared();
        if self.config.is_check {
            return Ok(());
        }
        match self.set_aside(settings, plan, loaded) {
            Err(error)
                if settings.appendonly
                    && settings.is_aof_implied
                    && loaded == DataFile::Dump
                    && !plan.preserves =>
            {
                self.give_up_implied_aof(proof, &strerror(&error))
            }
            // Nothing can be overwritten in a read-only directory.
            Err(error)
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
                    && Persistence::of(settings) != Persistence::Aof =>
            {
                if settings.appendonly {
                    self.give_up_implied_aof(proof, &strerror(&error));
                }
            }
            result => result.map_err(LoadError::Preserve)?,
        }
        // Ignore errors: there is usually no such file.
        let _ = fs::remove_file(format_9_note(settings));
        Ok(())
    }

    fn set_aside(&self, settings: &Settings, plan: &StartPlan, loaded: DataFile) -> io::Result<()> {
        let other = if loaded == DataFile::Aof { DataFile::Dump } else { DataFile::Aof };
        let is_unique = plan.preserves && loaded == plan.loads;
        let preserved =
            self.preserve(if is_unique { Discarded::Unloaded(other) } else { Discarded::Expendable })?;
        if let Some(dir) = preserved.dir() {
            log::warning(&format!(
                "The data that was not loaded is kept in {}. To load it instead, create the file {BACKUP_MARK} there, and \
                 restart the server{}.",
                dir.display(),
                if other == DataFile::Aof && !settings.appendonly { " with 'appendonly yes'" } else { "" }
            ));
        }
        self.current.note_loaded(settings, loaded, plan.record.as_ref());
        if settings.appendonly && loaded == DataFile::Dump { self.remove_aof(&preserved) } else { Ok(()) }
    }

    /// Records the AOF that the start has opened or created.
    pub fn note_open_aof(&self) {
        self.current.note_new_aof(&self.config.settings_shared(), None);
    }
}

/// Explains a choice that Redis would not make, or that may lose writes.
fn explain(
    finding: Finding,
    loads: DataFile,
    settings: &Settings,
    record: Option<&FileRecord>,
) -> Option<String> {
    let (dump, aof_dir) = (&settings.dbfilename, &settings.appenddirname);
    let is_explicit = Persistence::of(settings) == Persistence::Aof;
    Some(match (finding, loads) {
        (Finding::NoAof, _)
            if record.is_some_and(|record| !matches!(record.current, Current::Dump | Current::Both)) =>
        {
            format!("The AOF had the newest data, but is missing from {aof_dir}.")
        }
        (Finding::NoAof, _) if is_explicit && fs::metadata(dump).is_ok() => {
            format!("appendonly is set, but there is no append only file: loading {dump} instead.")
        }
        (Finding::DumpOfOtherServer, DataFile::Aof) => format!(
            "{dump} was saved by another server in the directory, so this one loads its own AOF. If that server was its \
             predecessor, stop this one with SHUTDOWN NOSAVE, and move {aof_dir} elsewhere."
        ),
        (_, DataFile::Aof) if !settings.appendonly => {
            format!(
                "The AOF is newer than {dump}, so it is loaded. To do without it, move {aof_dir} elsewhere."
            )
        }
        (Finding::DumpCopied { .. }, DataFile::Dump) => {
            format!("{dump} was replaced, so it is loaded instead of the AOF.")
        }
        (Finding::DumpRemoved, DataFile::Dump) => {
            format!("{dump} was removed, so the AOF is not loaded either.")
        }
        (Finding::DumpRemoved, DataFile::Aof)
            if record.is_some_and(|record| record.current == Current::Dump) =>
        {
            format!("{dump} had the newest data, but is missing. The older AOF is loaded.")
        }
        (Finding::DumpSavedLater, _) => {
            format!("{dump} was saved after the last write to the AOF, so it is loaded.")
        }
        (Finding::Recorded(Current::Dump), _) if is_explicit => {
            format!("{dump} is newer than the AOF, so it is loaded.")
        }
        (Finding::AofDamaged, DataFile::Dump) => {
            format!("The AOF is damaged, so {dump} is loaded, which has all writes.")
        }
        (Finding::AofChanged | Finding::AofDamaged, DataFile::Aof) => {
            format!("The AOF has changed since {dump} was saved, so it is loaded.")
        }
        (Finding::Unknown { may_be_copied: true }, DataFile::Aof) => {
            format!("{dump} was not saved together with the AOF, which is loaded instead.")
        }
        (Finding::Recorded(Current::ClosedAof), DataFile::Aof) => {
            "The AOF was turned off, and the later writes were not saved.".to_owned()
        }
        (Finding::NoAof | Finding::Recorded(Current::Dump | Current::Both), _) | (_, DataFile::Aof) => {
            return None;
        }
        (_, DataFile::Dump) => {
            format!("{aof_dir} has an AOF that may be newer than {dump}, but is not loaded.")
        }
    })
}
