//! The write pause during which `balas backup` starts the snapshots of all shards, so that they capture the same point
//! in time.
//!
//! **Invariant:** the pause ends when the client that requested it disconnects, and never lasts longer than
//! [`BACKUP_PAUSE_MAX_MS`].

use crate::Replication;
use os::clock;
use session::{PauseOwner, PauseScope};
use threads::ExclusiveProof;

pub const BACKUP_PAUSE_MAX_MS: i64 = 10_000;

pub(crate) struct BackupPause {
    client: u64,
    /// When the pause times out, as a [`clock::steady_ms`] timestamp.
    until_ms: i64,
}

impl Replication {
    /// Pauses writes on behalf of a client. Returns false if a backup pause is already active.
    pub fn begin_backup_pause(&self, _: ExclusiveProof<'_>, client: u64, timeout_ms: i64) -> bool {
        let mut pause = self.backup_pause.lock();
        let now_ms = clock::steady_ms();
        if pause.as_ref().is_some_and(|pause| now_ms < pause.until_ms) {
            return false;
        }
        let until_ms = now_ms + timeout_ms;
        *pause = Some(BackupPause { client, until_ms });
        self.data.holds().hold(PauseOwner::Backup, PauseScope::Writes, until_ms);
        true
    }

    /// Ends a client's pause. Returns whether the pause was still in effect.
    pub fn end_backup_pause(&self, client: u64) -> bool {
        if !self.data.holds().has(PauseOwner::Backup) {
            return false;
        }
        let mut pause = self.backup_pause.lock();
        let Some(BackupPause { until_ms, .. }) = pause.take_if(|pause| pause.client == client) else {
            return false;
        };
        let has_lasted = clock::steady_ms() < until_ms;
        self.data.holds().release(PauseOwner::Backup);
        has_lasted
    }
}
