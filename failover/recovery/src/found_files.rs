//! Classifies the loaded files, before startup decides anything.

use crate::event::{Facts, Startup};
use crate::lineage::{FileOrigin, LineageTerm};
use crate::record::{MissingWrites, RestartAssessment, RestartRecord, StartupFiles};

/// Whose files a process has loaded, according to the previous process's record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileKind {
    /// The previous process's, or none.
    Own,
    /// The previous process's AOF, which was truncated or edited after a crash.
    Damaged,
    /// Possibly a backup, because there is no record, or the previous process was stopped without saving.
    Unknown,
    Replaced,
    /// Those of an earlier restore or recovery that no client or replica has used yet.
    StillRestored,
    /// Files with a restore marker, whatever the record says.
    Marked,
}

/// The loaded files.
pub(crate) struct FoundFiles {
    pub kind: FileKind,
    /// Their replication position, or a lower bound on it.
    pub point: Option<LineageTerm>,
    /// They belong to a recorded term.
    pub is_known: bool,
    /// They have every write that the previous process acknowledged under synchronous replication.
    pub is_intact: bool,
    pub restart: RestartAssessment,
}

impl FoundFiles {
    pub(crate) fn classify(last: &RestartRecord, startup: &Startup, facts: &Facts) -> FoundFiles {
        let files = &startup.files;
        let restart = match startup.is_other_shard {
            true => last.restart_with_foreign_keys(files),
            false => last.restart(files, facts.has_data),
        };
        let recorded = match restart.lineage.origin {
            FileOrigin::Own if last.was_aof_changed(files) => FileKind::Damaged,
            FileOrigin::Own => FileKind::Own,
            FileOrigin::Unknown => FileKind::Unknown,
            FileOrigin::Replaced => FileKind::Replaced,
            FileOrigin::Restored => FileKind::StillRestored,
        };
        let is_unrelated_dump =
            recorded == FileKind::Replaced && *files == StartupFiles::Dump { point: None };
        let point = last.point_of(files).filter(|_| !is_unrelated_dump);
        FoundFiles {
            kind: if startup.marker_ms.is_some() { FileKind::Marked } else { recorded },
            is_known: point.as_ref().is_some_and(|point| last.lineage.find(&point.replid).is_some()),
            is_intact: recorded == FileKind::Own && last.is_intact && restart.missing != MissingWrites::Any,
            point,
            restart,
        }
    }
}

impl FileKind {
    /// Returns how the files count when datasets are compared. A replica's files matter only if they are restored.
    pub(crate) fn origin(self, is_replica: bool) -> FileOrigin {
        match self {
            FileKind::Marked | FileKind::StillRestored => FileOrigin::Restored,
            FileKind::Unknown if !is_replica => FileOrigin::Unknown,
            FileKind::Replaced if !is_replica => FileOrigin::Replaced,
            FileKind::Own | FileKind::Damaged | FileKind::Unknown | FileKind::Replaced => FileOrigin::Own,
        }
    }
}
