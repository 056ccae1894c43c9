//! Preserves a node's data files before its master's data replaces them.

use crate::attempt::{MasterLinkAttempt, sync_error};
use config::strerror;
use disk::{BACKUP_MARK, Discarded, FileRetention, Preserved};
use os::log;
use recovery::{Lineage, PreserveReason};
use std::io::{self, ErrorKind};
use std::path::Path;

fn describe(reason: PreserveReason, master: &str) -> String {
    match reason {
        PreserveReason::ReplacedFiles => format!(
            "The data files of this node were replaced, but {master} is the master, and its dataset replaces them."
        ),
        PreserveReason::UnrecordedData | PreserveReason::Unverified => {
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

/// Logs where the files are, and what an operator can do with them.
pub(crate) fn advise(reason: PreserveReason, why: &str, dir: &Path) {
    let kept = format!("{why} Its old files are kept in {}.", dir.display());
    if reason == PreserveReason::Unverified {
        log::notice(&format!(
            "{kept} This is normal after replacing a Redis or Valkey replica. If the master has the data that you \
             expect, delete them: rm -r '{}'",
            dir.display()
        ));
    } else {
        log::warning(&format!(
            "{kept} To revert the whole shard to them, which undoes all writes that they lack, mark them with a file \
             named {BACKUP_MARK}, and restart this node: touch '{}'",
            dir.join(BACKUP_MARK).display()
        ));
    }
}

impl MasterLinkAttempt<'_> {
    /// Sets the data files aside if the upcoming sync would discard them. `master` is empty if the master's lineage is
    /// unknown. `offset` is that of the snapshot, or `None` for a partial resync.
    pub(crate) fn preserve_files(&self, master: &Lineage, offset: Option<u64>) -> io::Result<Preserved> {
        let (replication, disk) = (self.replication, &self.replication.disk);
        let target = self.lock_target()?;
        if let Some(preserved) = &target.preserved {
            return Ok(preserved.clone());
        }
        let plan = replication.ask(|recovery, facts| recovery.preserve_plan(facts, master, offset));
        drop(target);
        let Some(plan) = plan else { return disk.preserve(Discarded::Expendable) };
        let saved = if plan.saves_first { disk.save_before_keeping() } else { Ok(()) };
        let is_superseded = plan.reason == PreserveReason::Superseded;
        let retention = if is_superseded { FileRetention::Superseded } else { FileRetention::Unique };
        let mut why = describe(plan.reason, &format!("{}:{}", self.master.host, self.master.port));
        if !replication.settings().persists() && replication.data.changes() > disk.saves().changes_at_save() {
            why.push_str(" It has no persistence, so its latest writes are in no file.");
        }
        let exclusive = self.enter_exclusive()?;
        let kept = disk.preserve(Discarded::Files(exclusive.proof(), retention));
        // Wake the `record` thread, which deletes older preserved files that exceed the retention limits.
        replication.recorder.notify();
        let preserved = match kept.and_then(|kept| saved.map(|()| kept)) {
            Ok(preserved) => {
                match preserved.dir() {
                    Some(dir) => advise(plan.reason, &why, dir),
                    None => log::warning(&format!("{why} It has no data files to keep.")),
                }
                preserved
            }
            Err(error) => {
                log::warning(&format!("{why} Its old files can't be kept: {}", strerror(&error)));
                // If the directory is read-only, the sync cannot overwrite the files either.
                let is_read_only =
                    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem);
                if !plan.is_optional && !is_read_only {
                    let command = self.master.command_to_accept();
                    return Err(sync_error(format!(
                        "This replica will not synchronize until it can preserve its files. To discard them, run on this replica: {command}"
                    )));
                }
                disk.preserve(Discarded::Expendable)?
            }
        };
        Ok(self.lock_target()?.preserved.insert(preserved).clone())
    }
}
