//! Selects the replica to promote.

use super::event::Cx;
use super::instance::{MonitoredMaster, MonitoredReplica};
use crate::watch::FAILOVER_MS;
use recovery::Address;
use std::collections::VecDeque;

/// The number of replication IDs remembered per master. A master gets a new ID on every restart.
const HISTORIES_MAX: usize = 8;

/// The replication IDs under which the current master has accepted writes.
#[derive(Default, Debug)]
pub(super) struct RecentReplIds(VecDeque<String>);

impl RecentReplIds {
    pub(super) fn add(&mut self, replid: &String) {
        if !self.0.contains(replid) {
            self.0.push_front(replid.clone());
            self.0.truncate(HISTORIES_MAX);
        }
    }

    pub(super) fn contains(&self, replid: Option<&String>) -> bool {
        replid.is_some_and(|replid| self.0.contains(replid))
    }
}

impl MonitoredMaster {
    /// Returns the best `eligible` replica to promote, ranked by lowest priority value, then highest replication
    /// offset, then smallest run ID. Replicas that are down or too stale are excluded.
    pub(super) fn best_replica(
        &self,
        cx: &Cx<'_>,
        eligible: impl Fn(&MonitoredReplica) -> bool,
    ) -> Option<&Address> {
        let now_ms = cx.steady_ms;
        let timing = cx.timing;
        let down = &self.server.down;
        let down_ms = down.last_ms.filter(|_| down.is_down).map_or(0, |since_ms| now_ms - since_ms);
        let max_link_down_ms = self.max_lag_ms().saturating_add(down_ms);
        let max_info_age_ms = if down.is_down { 5 * timing.ping_ms } else { 3 * timing.info_ms };
        let is_suitable = |replica: &MonitoredReplica| {
            let server = &replica.server;
            !server.down.is_down
                && server.link.is_connected()
                && now_ms - server.link.available_ms <= 5 * timing.ping_ms
                && replica.priority != 0
                && server.info_ms.is_some_and(|at_ms| now_ms - at_ms <= max_info_age_ms)
                // Even a stale replica is better than a master that has lost its data.
                && (replica.master_link_down_ms <= max_link_down_ms || server.info.master_lost_data)
                && !server.is_same_process(&self.server)
        };
        let rank = |replica: &MonitoredReplica| {
            let run_id = replica.server.run_id.clone();
            (replica.priority, std::cmp::Reverse(replica.offset), run_id.is_none(), run_id)
        };
        let suitable = self.replicas.iter().filter(|(_, replica)| eligible(replica) && is_suitable(replica));
        suitable.min_by_key(|(_, replica)| rank(replica)).map(|(address, _)| address)
    }

    /// Returns how long a replica may have been disconnected before the master failed, and still be promoted.
    fn max_lag_ms(&self) -> i64 {
        self.profile.options.down_after_ms.saturating_mul(10)
    }

    /// Returns whether a replica is a former master whose successor failed within about `down-after-milliseconds`.
    /// Redis Sentinels would not have replaced the former master by then, so it may be promoted again even though it
    /// never synced from its successor.
    fn was_replaced_early(&self, replica: &MonitoredReplica) -> bool {
        let limit_ms = self.profile.options.down_after_ms.saturating_add(FAILOVER_MS);
        replica.served_ms.is_some_and(|served_ms| self.server.link.available_ms - served_ms <= limit_ms)
    }

    /// Returns whether a replica has a copy of the master's data. Redis skips this check and can promote an empty
    /// replica, which wipes the other servers' data when they sync from it.
    pub(super) fn has_synchronized(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> bool {
        let info = &replica.server.info;
        if self.has_data_of(replica) {
            return false;
        }
        if self.histories.contains(info.replid.as_ref()) || self.was_replaced_early(replica) {
            return true;
        }
        // Fall back to when the replica was last seen in sync. An unknown replication ID is not conclusive: some
        // servers change their ID on restart, and a newly promoted master has a different ID from its replicas.
        if let Some(synced_ms) = replica.synced_ms {
            let lag_ms = self.server.link.available_ms - synced_ms;
            return lag_ms <= self.max_lag_ms().saturating_add(cx.timing.info_ms);
        }
        // A Sentinel that started during the outage has no replication IDs to compare with, so it accepts a replica
        // that appears to have data.
        self.histories.0.is_empty() && replica.served_ms.is_none() && (info.has_keys || replica.offset > 1)
    }
}
