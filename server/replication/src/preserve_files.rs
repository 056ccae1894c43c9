//! Preserves a node's data files before its master's data replaces them.
//!
//! **Invariant:** a node that started as a master never discards the files that it loaded. Even if it was demoted by
//! mistake, an operator can restore them. [`MasterLinkAttempt::keep_files`] runs before each sync.

use crate::Replication;
use crate::attempt::{MasterLinkAttempt, sync_error};
use crate::recorder::LoadedFileFlags;
use crate::target::SyncConsent;
use config::strerror;
use disk::{BACKUP_MARK, FileRetention};
use os::log;
use protocol::lineage::{FileOrigin, Lineage, LineageRelation};
use std::io::{self, ErrorKind};
use threads::ExclusiveProof;

/// The facts that decide whether a node preserves its files before a sync.
#[derive(Clone, Copy)]
struct PreSyncState {
    loaded: LoadedFileFlags,
    start: FileOrigin,
    master: DatasetComparison,
    is_master_blank: bool,
    /// This node is in a cluster, or monitored by Sentinels.
    is_member: bool,
    /// This node has keys that belong to the master's shard. False for a cluster replica that is moving to another
    /// shard: its keys need not be preserved, because its former master still has them.
    has_keys_of_shard: bool,
}

/// How the master's dataset relates to this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DatasetComparison {
    /// The datasets cannot be compared, because one side's *lineage* (its sequence of replication IDs) is unknown.
    Unknown,
    HasAllWrites,
    LacksWrites,
}

/// Why a node preserves its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PreserveReason {
    ReplacedFiles,
    /// The files match no recorded replication history. An operator may have imported them, or the node crashed before
    /// recording them.
    UnrecordedData,
    UniqueWrites,
    Superseded,
}

impl PreSyncState {
    fn reason_to_keep(self) -> Option<PreserveReason> {
        let is_continued = self.master == DatasetComparison::HasAllWrites;
        if is_continued && self.loaded.have_new_writes {
            // Nothing to preserve: the master has the writes that this node made after loading its files, so it also
            // has the data in those files.
            None
        } else if matches!(self.start, FileOrigin::Replaced | FileOrigin::Restored) {
            Some(PreserveReason::ReplacedFiles)
        } else if self.loaded.are_foreign && (self.is_member || self.is_master_blank) {
            Some(PreserveReason::UnrecordedData)
        } else if self.loaded.as_master {
            Some(if is_continued { PreserveReason::Superseded } else { PreserveReason::UniqueWrites })
        } else {
            (self.is_member && self.has_keys_of_shard && self.master == DatasetComparison::LacksWrites)
                .then_some(PreserveReason::UniqueWrites)
        }
    }
}

impl PreserveReason {
    fn text(self, master: &str) -> String {
        match self {
            PreserveReason::ReplacedFiles => format!(
                "The data files of this node were replaced, but {master} is the master, and its dataset replaces them."
            ),
            PreserveReason::UnrecordedData => {
                format!(
                    "This node cannot tell whether its master {master} has the data that it loaded at startup."
                )
            }
            PreserveReason::UniqueWrites => {
                format!("This node is discarding writes that its master {master} does not have.")
            }
            PreserveReason::Superseded => {
                format!("The master {master} has a newer version of the dataset that this node has loaded.")
            }
        }
    }
}

impl MasterLinkAttempt<'_> {
    /// Sets the data files aside if the upcoming sync would discard them. `master` is empty if the master's lineage is
    /// unknown.
    pub(crate) fn keep_files(&self, master: &Lineage, is_full_sync: bool) -> io::Result<()> {
        let replication = self.replication;
        let own = replication.lineage();
        let has_common_term = own.terms.iter().any(|term| master.find(&term.replid).is_some());
        let is_member = replication.keeps_record() || replication.recorder.last.rules.is_some();
        let target = self.lock_target()?;
        let facts = PreSyncState {
            loaded: target.loaded,
            start: own.start,
            master: match own.compare(master) {
                _ if !is_full_sync => DatasetComparison::HasAllWrites,
                _ if master.terms.is_empty() => DatasetComparison::Unknown,
                LineageRelation::Equal | LineageRelation::Behind if has_common_term => {
                    DatasetComparison::HasAllWrites
                }
                // Without a replication ID in common, the comparison proves nothing: files that have no ID compare as
                // behind every dataset, even an unrelated one.
                LineageRelation::Equal | LineageRelation::Behind => DatasetComparison::Unknown,
                _ => DatasetComparison::LacksWrites,
            },
            is_master_blank: master.is_blank,
            is_member,
            has_keys_of_shard: own.has_keys && (target.has_history() || self.master.node_id.is_none()),
        };
        let Some(reason) = facts.reason_to_keep().filter(|_| !target.has_kept_files) else { return Ok(()) };
        let has_consent = target.consent == SyncConsent::Given;
        drop(target);
        if facts.master != DatasetComparison::HasAllWrites {
            replication.disk.save_before_keeping();
        }
        let retention = if reason == PreserveReason::Superseded {
            FileRetention::Superseded
        } else {
            FileRetention::Unique
        };
        let why = reason.text(&format!("{}:{}", self.master.host, self.master.port));
        let exclusive = self.enter_exclusive()?;
        match replication.set_files_aside(exclusive.proof(), retention, &why) {
            // Do not block the sync on permission errors: if the directory is read-only, the sync cannot overwrite the
            // files either.
            Err(error)
                if !has_consent
                    && !matches!(
                        error.kind(),
                        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                    ) =>
            {
                let command = self.master.command_to_accept();
                Err(sync_error(format!(
                    "This replica will not synchronize until it can preserve its files. To discard them, run on this replica: {command}"
                )))
            }
            _ => self.lock_target().map(|mut target| target.has_kept_files = true),
        }
    }
}

impl Replication {
    /// Sets this master's data files aside before the keys in its lost slots are deleted. Applies only if this node
    /// loaded the files as a master, and either there have been no writes since or the deletion was postponed.
    pub fn keep_files_of_lost_slots(&self, proof: ExclusiveProof<'_>, was_postponed: bool) {
        if (was_postponed || !self.has_written()) && self.target.lock().loaded.as_master {
            self.keep_files_with_foreign_keys(proof);
        }
    }

    /// Sets the files of this master aside before it deletes keys in the slots of other masters.
    pub fn keep_files_with_foreign_keys(&self, proof: ExclusiveProof<'_>) {
        self.target.lock().loaded.as_master = false;
        let why = "This node has keys of slots that belong to other masters, and deletes them.";
        // Ignore the error, which has already been logged. The keys must be deleted regardless, or they would reappear
        // if this node regained the slots.
        let _ = self.set_files_aside(proof, FileRetention::Unique, why);
    }

    /// Sets the files aside, and logs how to bring them back.
    fn set_files_aside(
        &self,
        proof: ExclusiveProof<'_>,
        retention: FileRetention,
        why: &str,
    ) -> io::Result<()> {
        let kept = self.disk.keep_old_files(proof, retention);
        log::warning(&match &kept {
            Ok(Some(path)) => format!(
                "{why} Its old files are kept in {}. If they are the right ones, mark them with a file named {BACKUP_MARK}, \
                 and restart this node: touch '{}'",
                path.display(),
                path.join(BACKUP_MARK).display()
            ),
            Ok(None) => format!("{why} It has no data files to keep."),
            Err(error) => format!("{why} Its old files can't be kept: {}", strerror(error)),
        });
        // Wake the `record` thread, which deletes older preserved files that exceed the retention limits.
        self.recorder.notify();
        kept.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::PreserveReason::*;
    use super::*;

    #[test]
    fn files_are_kept_if_they_were_loaded_as_a_master_or_have_unique_data() {
        // The results are for a master that has all writes, lacks some, or does not tell.
        for (facts, expected) in [
            ("keys", [None; 3]),
            ("member", [None; 3]),
            ("member keys", [None, Some(UniqueWrites), None]),
            ("as-master", [Some(Superseded), Some(UniqueWrites), Some(UniqueWrites)]),
            ("as-master written", [None, Some(UniqueWrites), Some(UniqueWrites)]),
            ("replaced", [Some(ReplacedFiles); 3]),
            ("replaced written", [None, Some(ReplacedFiles), Some(ReplacedFiles)]),
            ("foreign", [None; 3]),
            ("foreign blank", [Some(UnrecordedData); 3]),
            ("foreign member as-master", [Some(UnrecordedData); 3]),
        ] {
            let has = |fact| facts.contains(fact);
            let before = |master| PreSyncState {
                loaded: LoadedFileFlags {
                    as_master: has("as-master"),
                    are_foreign: has("foreign"),
                    have_new_writes: has("written"),
                },
                start: if has("replaced") { FileOrigin::Replaced } else { FileOrigin::Own },
                master,
                is_master_blank: has("blank"),
                is_member: has("member"),
                has_keys_of_shard: has("keys"),
            };
            let masters =
                [DatasetComparison::HasAllWrites, DatasetComparison::LacksWrites, DatasetComparison::Unknown];
            assert_eq!(masters.map(|master| before(master).reason_to_keep()), expected, "{facts}");
        }
    }
}
