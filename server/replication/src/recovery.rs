//! Decides which of two *recoveries* wins. In a recovery, an operator declares one node's dataset authoritative for its
//! shard, either with a command or by creating a *restore marker* file before startup.
//!
//! A command gives the chosen node a new epoch, so any later epoch overrides that recovery. A restore marker has no
//! epoch. Instead, the marked node takes over from any master whose last recovery happened before the marked node
//! started.
//!
//! **Invariant:** a replica's dataset counts as `FileOrigin::Restored` only if this process found the marker.

use crate::Replication;
use os::{clock, log};
use threads::ExclusiveProof;

/// The prefix of the field in the REPLCONF HISTORY reply that gives the age of the master's last recovery. Unlike a
/// timestamp, an age needs no synchronized clocks.
const AGE_PREFIX: &str = "recovered-ms-ago=";

/// The recoveries of this process. Times are from [`clock::steady_ms`].
#[derive(Clone, Copy, Default)]
pub(crate) struct RecoveryState {
    started_ms: i64,
    has_marker: bool,
    last_command_ms: Option<i64>,
}

impl RecoveryState {
    pub(crate) fn at_startup() -> RecoveryState {
        RecoveryState { started_ms: clock::steady_ms(), ..RecoveryState::default() }
    }
}

impl Replication {
    /// Records whether the loaded files had the restore marker. Requires: the dataset's replication history is
    /// initialized.
    pub(crate) fn note_marker(&self, has_marker: bool) {
        self.target.lock().recoveries.has_marker = has_marker;
        if self.is_replica() {
            self.yield_to_later_epoch();
        }
    }

    /// Records that an operator has forced this node to become the master.
    pub fn note_recovery(&self, _: ExclusiveProof<'_>) {
        let recoveries = &mut self.target.lock().recoveries;
        recoveries.has_marker = false;
        recoveries.last_command_ms = Some(clock::steady_ms());
    }

    /// Stops treating the dataset as authoritative when this node becomes a replica, unless this process found the
    /// restore marker.
    pub(crate) fn yield_to_later_epoch(&self) {
        let has_marker = self.target.lock().recoveries.has_marker;
        if !has_marker {
            self.end_recovery();
        }
    }

    /// Stops treating the dataset as authoritative if the master's REPLCONF HISTORY reply shows a recovery since this
    /// process started.
    pub(crate) fn yield_to_later_recovery(&self, reply: &str) {
        let age_ms = reply.split(' ').find_map(|word| word.strip_prefix(AGE_PREFIX)?.parse::<i64>().ok());
        let uptime_ms = clock::steady_ms() - self.target.lock().recoveries.started_ms;
        if age_ms.is_some_and(|age_ms| age_ms <= uptime_ms) {
            self.end_recovery();
        }
    }

    /// Returns the text that this node appends to its reply to REPLCONF HISTORY.
    pub(crate) fn recovery_age_text(&self) -> String {
        let RecoveryState { started_ms, has_marker, last_command_ms } = self.target.lock().recoveries;
        let last_ms = last_command_ms.or(has_marker.then_some(started_ms));
        last_ms.map_or(String::new(), |at_ms| format!(" {AGE_PREFIX}{}", clock::steady_ms() - at_ms))
    }

    fn end_recovery(&self) {
        if self.data.history().unmark_restored() {
            log::warning(
                "The earlier restore or recovery of this node no longer overrides the data of its master",
            );
        }
    }
}
