//! Which data files a node sets aside before its master's data replaces them.
//!
//! **Invariant:** a node that has started as a master never discards the files that it has loaded. Whichever rule has made it a
//! replica, and however wrong that was, an operator can bring them back. [`LinkAttempt::keep_files`] runs before each sync.

use crate::Replication;
use crate::attempt::{LinkAttempt, fault};
use crate::target::Consent;
use config::strerror;
use disk::{BACKUP_MARK, Worth};
use os::log;
use protocol::lineage::{Lineage, Relation, Start};
use std::io::{self, ErrorKind};
use threads::ExclusiveProof;

impl LinkAttempt<'_> {
    /// Sets the files aside if the sync that follows would discard them. `master` has no terms if it is unknown.
    pub(crate) fn keep_files(&self, master: &Lineage, is_full_sync: bool) -> io::Result<()> {
        let (replication, own) = (self.replication, self.replication.lineage());
        let target = self.lock_target()?;
        let (loaded, has_history, has_consent) =
            (target.loaded, target.has_history(), target.consent == Consent::Given);
        let has_kept_files = target.has_kept_files;
        drop(target);
        let is_known = !master.terms.is_empty();
        let is_continued =
            !is_full_sync || is_known && matches!(own.compare(master), Relation::Equal | Relation::Behind);
        let is_member = replication.keeps_record() || replication.recorder.last.rules.is_some();
        let is_backup = matches!(own.start, Start::Replaced | Start::Restored)
            || loaded.are_foreign && (is_member || master.is_blank);
        // A master that has this node's own writes has also accepted the data that it had loaded.
        let has_loaded = (loaded.as_master || is_backup) && !(is_continued && loaded.have_new_writes);
        // A replica of a cluster that moves to another shard leaves its data with its former master.
        let is_of_shard = has_history || self.master.node_id.is_none();
        let gives_up_writes = is_member && is_of_shard && is_known && !is_continued && own.has_keys;
        if has_kept_files || !has_loaded && !gives_up_writes {
            return Ok(());
        }
        if !is_continued {
            replication.disk.save_before_keeping();
        }
        let name = format!("{}:{}", self.master.host, self.master.port);
        let (worth, why) = if is_backup {
            (
                Worth::Unique,
                format!(
                    "The data files of this node were replaced, but {name} is the master, and its dataset replaces them."
                ),
            )
        } else if is_continued {
            (
                Worth::Superseded,
                format!("The master {name} has a newer version of the dataset that this node has loaded."),
            )
        } else {
            (Worth::Unique, format!("This node is discarding writes that its master {name} does not have."))
        };
        let exclusive = self.enter_exclusive()?;
        match replication.set_files_aside(exclusive.proof(), worth, &why) {
            // No sync can change the files in a read-only directory.
            Err(error)
                if !has_consent
                    && !matches!(
                        error.kind(),
                        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                    ) =>
            {
                let command = self.master.command_to_accept();
                Err(fault(format!(
                    "This replica will not synchronize until it can preserve its files. To discard them, run on this replica: {command}"
                )))
            }
            _ => self.lock_target().map(|mut target| target.has_kept_files = true),
        }
    }
}

impl Replication {
    /// Sets the files of this master aside before it deletes the keys of slots that it has lost. That needs files which it
    /// loaded as a master, and either no write since or a postponed deletion.
    pub fn keep_files_of_lost_slots(&self, proof: ExclusiveProof<'_>, was_postponed: bool) {
        if (was_postponed || !self.has_written()) && std::mem::take(&mut self.target.lock().loaded.as_master)
        {
            let why = "This node has keys of slots that belong to other masters, and deletes them.";
            // The error is logged. The keys must go anyway, because the slots could return.
            let _ = self.set_files_aside(proof, Worth::Unique, why);
        }
    }

    /// Sets the files aside, and logs how to bring them back.
    fn set_files_aside(&self, proof: ExclusiveProof<'_>, worth: Worth, why: &str) -> io::Result<()> {
        let kept = self.disk.keep_old_files(proof, worth);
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
        kept.map(drop)
    }
}
