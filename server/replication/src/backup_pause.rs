//! The pause in which `balas backup` begins the snapshots of all shards, so that they are of one moment.
//!
//! **Invariant:** the pause ends with its connection, and at the latest after [`BACKUP_PAUSE_MAX_MS`].

use crate::Replication;
use os::clock;
use session::{HoldOwner, PauseScope};
use threads::ExclusiveProof;

pub const BACKUP_PAUSE_MAX_MS: i64 = 10_000;

pub(crate) struct Pause {
    client: u64,
    /// When the pause times out, by [`clock::steady_ms`].
    until_ms: i64,
}

impl Replication {
    /// Holds writes for a client. Returns false during another such pause.
    pub fn begin_backup_pause(&self, _: ExclusiveProof<'_>, client: u64, timeout_ms: i64) -> bool {
        let (mut pause, now_ms) = (self.backup_pause.lock(), clock::steady_ms());
        if pause.as_ref().is_some_and(|pause| now_ms < pause.until_ms) {
            return false;
        }
        let until_ms = now_ms + timeout_ms;
        *pause = Some(Pause { client, until_ms });
        self.data.holds().hold(HoldOwner::Backup, PauseScope::Writes, until_ms);
        true
    }

    /// Ends the pause of a client. Returns whether writes have been held until now.
    pub fn end_backup_pause(&self, client: u64) -> bool {
        if !self.data.holds().has(HoldOwner::Backup) {
            return false;
        }
        let mut pause = self.backup_pause.lock();
        let Some(Pause { until_ms, .. }) = pause.take_if(|pause| pause.client == client) else {
            return false;
        };
        let has_lasted = clock::steady_ms() < until_ms;
        self.data.holds().release(HoldOwner::Backup);
        has_lasted
    }
}
