//! What the state machine of the bus is told about replication and the dataset.

use crate::Cluster;
use cluster_bus::{MasterLink, NodeId, ReplicationFacts};
use os::clock;
use replication::LinkState;
use std::sync::atomic::Ordering;

impl Cluster {
    /// Returns the replication state, which elections depend on.
    pub(crate) fn facts(&self) -> ReplicationFacts {
        // First, because the other facts are valid only after the start.
        let is_starting = self.is_starting.load(Ordering::Acquire);
        let replication = &self.replication;
        let standing = replication.standing();
        // As in Redis, clients are not sent to a replica whose data is being replaced.
        let is_syncing = replication.is_replica() && replication.link_state() == LinkState::Sync;
        ReplicationFacts {
            repl_offset: if is_syncing { 0 } else { self.data.log().end() },
            acknowledged_offset: replication.sent_offset(),
            master_link: self.master_link(),
            connected_replicas: replication.replica_count(),
            is_starting,
            may_lack_data: replication.may_lack_data(),
            predecessor: replication
                .predecessor()
                .and_then(|(id, offset)| Some((NodeId::parse(id.as_bytes())?, offset))),
            syncs_each_write: self.config.settings_shared().syncs_each_write(),
            provenance: standing.provenance,
            has_unapplied_writes: !standing.was_in_sync,
            awaits_restart: standing.awaits_restart,
            is_stopped_cache: replication.is_stopped_cache(),
            is_applying: replication.is_applying(),
            master_lost_data: standing.master_lost_data,
            has_skipped_writes: standing.has_failed,
            is_replacing_data: is_syncing || self.data.history().is_unknown(),
            has_intact_files: replication.has_intact_files(),
            has_written: replication.has_written(),
        }
    }

    fn master_link(&self) -> MasterLink {
        let replication = &self.replication;
        // The state machine compares with this clock.
        let wall_ms = |steady_ms: i64| clock::stable_wall_ms() - (clock::steady_ms() - steady_ms);
        // A command can delay the end of the connection, but not the last data that came before it.
        let last_data_ms = wall_ms(replication.master_io_ms.load(Ordering::Relaxed));
        if !replication.is_replica() || !replication.ever_synced.load(Ordering::Relaxed) {
            MasterLink::Never
        } else if replication.is_link_up() {
            MasterLink::Up { last_interaction_ms: last_data_ms }
        } else {
            let down_ms = wall_ms(replication.link_down_since_ms.load(Ordering::Relaxed));
            MasterLink::Down { since_ms: down_ms.min(last_data_ms) }
        }
    }
}
