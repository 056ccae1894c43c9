//! Protects a backup from pruning during a restore. The restore takes a lease: an empty file next to the manifest,
//! named `in-use-TARGET-UNTIL` after a hash of the target's address and the lease's expiration time.

use crate::manifest::{self, hex};
use crate::storage::StorageLocation;
use crate::timeout::unix_ms;
use client::Address;
use common::{Error, print_error};
use sha2::{Digest, Sha256};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

/// The lease duration, which is how long the user has to resume a failed or killed restore.
const TERM_MS: i64 = 24 * 3_600_000;
const RENEWAL: Duration = Duration::from_secs(60);

/// Parses the expiration time, in Unix milliseconds, from a lease file's name.
pub(crate) fn end_ms(name: &str) -> Option<i64> {
    name.strip_prefix("in-use-")?.split_once('-')?.1.parse().ok()
}

/// The progress of a restore, which determines the lease files that remain when it exits.
#[derive(Clone, Copy)]
pub enum RestoreStage {
    /// The target is unchanged. This run's lease is removed, but leases from earlier runs are kept.
    Planning,
    /// The restore must be rerun if it stops here, so the lease is kept.
    Writing,
    /// The restore is over, so all leases for this target are removed.
    Ended,
}

pub(crate) struct BackupLease(Option<(Sender<RestoreStage>, JoinHandle<()>)>);

impl BackupLease {
    /// Takes a lease on `backup`. If the backup is read-only, prints a warning instead.
    pub(crate) fn take(backup: StorageLocation, target: &Address) -> BackupLease {
        let holder = Sha256::digest(format!("{target} {}", manifest::machine_of(target).unwrap_or_default()));
        let prefix = format!("in-use-{}-", hex(&holder[..8]));
        match write(&backup, &prefix) {
            Ok(own) => {
                let (sender, stages) = mpsc::channel();
                BackupLease(Some((sender, std::thread::spawn(move || keep(&backup, &prefix, own, &stages)))))
            }
            Err(error) => {
                print_error!("Warning: {error}. Do not prune this backup until the restore is complete.");
                BackupLease(None)
            }
        }
    }

    pub(crate) fn reach(&self, stage: RestoreStage) {
        if let Some((sender, _)) = &self.0 {
            let _ = sender.send(stage);
        }
    }
}

impl Drop for BackupLease {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

/// Creates a lease file, and returns its name.
fn write(backup: &StorageLocation, prefix: &str) -> Result<String, Error> {
    let name = format!("{prefix}{}", unix_ms() + TERM_MS);
    backup.mark(&name).map(|()| name)
}

/// Periodically renews the lease, whose current file name is `own`. Once the `BackupLease` is dropped, cleans up according to
/// the last `RestoreStage` received.
fn keep(backup: &StorageLocation, prefix: &str, mut own: String, stages: &Receiver<RestoreStage>) {
    // Ignore errors, because a leftover lease eventually expires.
    let remove = |name: String| drop(backup.join(&name).remove());
    let mut stage = RestoreStage::Planning;
    loop {
        match stages.recv_timeout(RENEWAL) {
            Ok(next) => stage = next,
            Err(RecvTimeoutError::Timeout) => {
                if let Ok(next) = write(backup, prefix) {
                    remove(std::mem::replace(&mut own, next));
                }
            }
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    match stage {
        RestoreStage::Planning => remove(own),
        RestoreStage::Writing => {}
        RestoreStage::Ended => {
            let names = backup.list().unwrap_or_default().files.into_keys();
            names.filter(|name| name.starts_with(prefix)).for_each(remove);
        }
    }
}
