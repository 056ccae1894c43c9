//! Preserves a node's data files before its master's data replaces them.

use crate::Replication;
use crate::attempt::{MasterLinkAttempt, sync_error};
use config::strerror;
use disk::{BACKUP_MARK, FileRetention};
use os::log;
use recovery::{Event, Lineage, PreserveReason};
use std::io::{self, ErrorKind};
use threads::ExclusiveProof;

fn describe(reason: PreserveReason, master: &str) -> String {
    match reason {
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

impl MasterLinkAttempt<'_> {
    /// Sets the data files aside if the upcoming sync would discard them. `master` is empty if the master's lineage is
    /// unknown.
    pub(crate) fn keep_files(&self, master: &Lineage, is_full_sync: bool) -> io::Result<()> {
        let replication = self.replication;
        let target = self.lock_target()?;
        let plan = replication.ask(|recovery, facts| recovery.preserve_plan(facts, master, is_full_sync));
        drop(target);
        let Some(plan) = plan else { return Ok(()) };
        if plan.saves_first {
            replication.disk.save_before_keeping();
        }
        let retention = if plan.reason == PreserveReason::Superseded {
            FileRetention::Superseded
        } else {
            FileRetention::Unique
        };
        let why = describe(plan.reason, &format!("{}:{}", self.master.host, self.master.port));
        let exclusive = self.enter_exclusive()?;
        match replication.set_files_aside(exclusive.proof(), retention, &why) {
            // Do not block the sync on permission errors: if the directory is read-only, the sync cannot overwrite the
            // files either.
            Err(error)
                if !plan.is_optional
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
            _ => self.lock_target().map(|_| replication.note(exclusive.proof(), Event::Preserved)),
        }
    }
}

impl Replication {
    /// Sets this master's data files aside before the keys in its lost slots are deleted. Applies only if this node
    /// loaded the files as a master, and either there have been no writes since or the deletion was postponed.
    pub fn keep_files_of_lost_slots(&self, proof: ExclusiveProof<'_>, was_postponed: bool) {
        if (was_postponed || !self.has_written()) && self.recovery().has_files_of_master() {
            self.keep_files_with_foreign_keys(proof);
        }
    }

    /// Sets the files of this master aside before it deletes keys in the slots of other masters.
    pub fn keep_files_with_foreign_keys(&self, proof: ExclusiveProof<'_>) {
        self.note(proof, Event::ForeignKeysPreserved);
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
