//! Decides which of two *recoveries* wins. In a recovery, an operator declares one node's dataset authoritative for its
//! shard, either with a command or by creating a *restore marker* file before startup.
//!
//! A command gives the chosen node a new epoch, so any later epoch overrides that recovery. A restore marker has no
//! epoch. Instead, the marked node takes over from any master whose last recovery happened before the marker was
//! created. Once the node is confirmed as the master, it has the newest epoch, and the marker is used up.
//!
//! **Invariant:** a replica's dataset counts as `FileOrigin::Restored` only if this process has an unused marker.

use crate::Replication;
use disk::RestoreMarker;
use os::{clock, log};
use threads::ExclusiveProof;

/// The prefix of the field in the REPLCONF HISTORY reply that gives the age of the master's last recovery. Unlike a
/// timestamp, an age needs no synchronized clocks.
const AGE_PREFIX: &str = "recovered-ms-ago=";

/// Tracks the recoveries performed on this node since the process started. Times are [`clock::steady_ms`] timestamps.
#[derive(Clone, Copy, Default)]
pub(crate) struct RecoveryState {
    has_unused_marker: bool,
    /// When the last command ran, or else when the marker was created.
    last_ms: Option<i64>,
}

impl Replication {
    /// Records whether the loaded files had the restore marker. Requires: the dataset's replication history is
    /// initialized.
    pub(crate) fn note_marker(&self, marker: Option<RestoreMarker>) {
        self.target.lock().recoveries = RecoveryState {
            has_unused_marker: marker.is_some(),
            last_ms: marker.map(|marker| marker.created_ms),
        };
        if self.is_replica() {
            self.yield_to_later_epoch();
        }
    }

    /// Uses up the marker once this node is confirmed as the master, so that it cannot undo a later failover.
    pub fn expire_marker_if_confirmed(&self) {
        if !self.target.lock().recoveries.has_unused_marker {
            return;
        }
        // Prevents a change of role.
        let _no_exclusive = self.gate.enter_background();
        if self.is_confirmed_master() {
            self.target.lock().recoveries.has_unused_marker = false;
            log::notice("This node is confirmed as the master with the restored dataset");
        }
    }

    /// Records that an operator has forced this node to become the master.
    pub fn note_recovery(&self, _: ExclusiveProof<'_>) {
        let recoveries = &mut self.target.lock().recoveries;
        recoveries.has_unused_marker = false;
        recoveries.last_ms = Some(clock::steady_ms());
    }

    /// Stops treating the dataset as authoritative when this node becomes a replica, unless it has an unused
    /// restore marker.
    pub(crate) fn yield_to_later_epoch(&self) {
        let has_unused_marker = self.target.lock().recoveries.has_unused_marker;
        if !has_unused_marker {
            self.end_recovery();
        }
    }

    /// Stops treating the dataset as authoritative if the master's REPLCONF HISTORY reply shows a later recovery.
    pub(crate) fn yield_to_later_recovery(&self, reply: &str) {
        let age_ms = reply.split(' ').find_map(|word| word.strip_prefix(AGE_PREFIX)?.parse::<i64>().ok());
        let last_ms = self.target.lock().recoveries.last_ms;
        if age_ms.zip(last_ms).is_some_and(|(age_ms, last_ms)| age_ms <= clock::steady_ms() - last_ms) {
            self.end_recovery();
        }
    }

    /// Returns the recovery age field for the REPLCONF HISTORY reply, or an empty string if there has been no recovery.
    pub(crate) fn recovery_age_text(&self) -> String {
        let last_ms = self.target.lock().recoveries.last_ms;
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
