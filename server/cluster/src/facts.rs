//! Collects the replication and dataset status for the bus state machine.

use crate::Cluster;
use cluster_bus::{BusEvent, ReplicationStatus};
use replication::LinkState;
use std::sync::atomic::Ordering;

impl Cluster {
    /// Tells the state machine which replicas are connected, and the replication link which process its master is.
    pub(crate) fn exchange_peers(&self) {
        self.event(BusEvent::Replicas(&self.replication.replica_ids()));
        if let Some((master, run)) = self.view(|machine| machine.master_run()) {
            self.replication.master_runs_as(Some(&master.to_string()), run);
        }
    }

    /// Returns the replication state, which elections depend on.
    pub(crate) fn facts(&self) -> ReplicationStatus {
        // Read `is_starting` first, because the values below are valid only once startup has finished.
        let is_starting = self.is_starting.load(Ordering::Acquire);
        let replication = &self.replication;
        let status = replication.recovery_status();
        let eligibility = replication.eligibility();
        // Report offset 0 during a full sync. As in Redis, CLUSTER SLOTS omits a replica with that offset, which keeps
        // clients away while its data is being replaced.
        let is_syncing = replication.is_replica() && replication.link_state() == LinkState::Sync;
        // A synchronous shard counts only applied writes, because its members must also keep them in a restart.
        let offset =
            if self.is_synchronous() { self.data.log().end() } else { replication.reported_offset() };
        ReplicationStatus {
            repl_offset: if is_syncing { 0 } else { offset },
            acknowledged_offset: replication.sent_offset(),
            master_link: replication.master_link(),
            connected_replicas: replication.replica_count(),
            is_starting,
            syncs_each_write: self.config.settings_shared().syncs_each_write(),
            has_failed_disk: self.disk.saves().refuses_writes(&self.config.settings_shared()),
            has_unapplied_writes: !eligibility.was_in_sync,
            master_has_shut_down: eligibility.master_has_shut_down,
            is_applying: replication.is_applying(),
            has_skipped_writes: eligibility.has_failed,
            is_replacing_data: is_syncing || self.data.history().is_unknown(),
            ..status
        }
    }
}
