//! Selects the replica to promote.

use super::event::Cx;
use super::instance::{MonitoredMaster, MonitoredReplica};
use crate::info::{InfoReply, ReportedRole};
use crate::watch::FAILOVER_MS;
use recovery::Address;
use std::cmp::{Ordering, Reverse};
use std::collections::VecDeque;

/// The number of replication IDs remembered per master. A master gets a new ID on every restart.
const HISTORIES_MAX: usize = 8;

/// The replication IDs under which the current master has accepted writes, newest first.
#[derive(Default, Debug)]
pub(super) struct RecentReplIds(VecDeque<String>);

impl RecentReplIds {
    /// Makes `replid` the newest ID.
    pub(super) fn add(&mut self, replid: &String) {
        if self.0.front() != Some(replid) {
            self.0.retain(|other| other != replid);
            self.0.push_front(replid.clone());
            self.0.truncate(HISTORIES_MAX);
        }
    }

    pub(super) fn contains(&self, replid: Option<&String>) -> bool {
        replid.is_some_and(|replid| self.0.contains(replid))
    }
}

/// The position of a server's replication ID among the master's. Smaller is newer. Offsets are comparable only within a
/// history, because a master that restarts may continue from a lower one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum HistoryAge {
    /// `index` is a position in [`RecentReplIds`]. `has_moved_on` means that the server continued that history under
    /// an ID that this Sentinel has missed.
    Known {
        index: usize,
        has_moved_on: Reverse<bool>,
    },
    Unknown,
}

impl HistoryAge {
    fn at(index: usize) -> HistoryAge {
        HistoryAge::Known { index, has_moved_on: Reverse(false) }
    }
}

impl MonitoredMaster {
    /// Records the replication ID of a replica that is connected to the master. The master may fail before it reports
    /// that ID itself.
    pub(super) fn note_history_of(&mut self, cx: &Cx<'_>, address: &Address) {
        let Some(replica) = self.replicas.get(address) else { return };
        let is_writable = self.server.role == Some(ReportedRole::Master)
            && !self.server.info.watch_state.is_some_and(|state| state.is_holding);
        if is_writable
            && self.is_linked(cx, replica)
            && let Some(replid) = &replica.server.info.replid
            && !self.histories.contains(Some(replid))
        {
            self.histories.add(replid);
        }
    }

    fn is_linked(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> bool {
        replica.master_link_up && replica.follows(cx, &self.profile.address)
    }

    /// Returns a key that sorts replicas from newest to oldest history. One that refuses to sync comes first, because it
    /// has writes that the master has lost.
    pub(super) fn history_rank(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> impl Ord + use<> {
        let refuses = replica.server.info.master_lost_data && replica.follows(cx, &self.profile.address);
        (Reverse(refuses), self.history_age(cx, replica))
    }

    fn history_age(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> HistoryAge {
        let info = &replica.server.info;
        let follows = replica.follows(cx, &self.profile.address);
        // The replica's last INFO may predate the master's ID. If the master is down, the link may be a dead one.
        if self.is_linked(cx, replica) && !self.server.down.is_down {
            return HistoryAge::at(0);
        }
        // A replica also gets a new ID if it is promoted by mistake, and then branches off a history that continues.
        let has_branched =
            replica.server.was_master() || self.run.as_ref().is_some_and(|run| run.is_past_branch(info));
        self.age_of(info, follows && !has_branched && replica.offset > info.previous_offset)
    }

    /// Looks up a server's replication ID, or else its previous one. `has_moved_on` applies to the latter.
    fn age_of(&self, info: &InfoReply, has_moved_on: bool) -> HistoryAge {
        let index_of = |replid: &Option<String>| {
            self.histories.0.iter().position(|known| Some(known) == replid.as_ref())
        };
        if let Some(index) = index_of(&info.replid) {
            HistoryAge::at(index)
        } else if let Some(index) = index_of(&info.previous_replid) {
            HistoryAge::Known { index, has_moved_on: Reverse(has_moved_on) }
        } else if info.replid.is_some() && info.replid == self.server.info.previous_replid {
            // The history of the master's predecessor.
            HistoryAge::at(HISTORIES_MAX)
        } else {
            HistoryAge::Unknown
        }
    }

    /// Compares a replica's data with that of the configured master, which runs as a replica. `Greater` means that the
    /// replica's data is newer. Offsets decide if a history is unknown, or if the master has lost data.
    pub(super) fn compare_with_master(&self, replica: &MonitoredReplica) -> Ordering {
        if self.has_foreign_data() && replica.server.info.has_keys {
            return Ordering::Greater;
        }
        let by_offset = replica.offset.cmp(&self.server.info.offset);
        if !self.server.info.has_keys || replica.server.info.master_lost_data {
            return by_offset;
        }
        match [&self.server, &replica.server].map(|server| self.age_of(&server.info, false)) {
            [HistoryAge::Unknown, _] | [_, HistoryAge::Unknown] => by_offset,
            [master_age, replica_age] => master_age.cmp(&replica_age).then(by_offset),
        }
    }

    /// Returns the best `eligible` replica to promote, ranked by newest history, then lowest priority value, then
    /// highest replication offset, then smallest run ID. Replicas that are down or too stale are excluded. If a master
    /// that waits for its replicas has failed, the offset comes before the priority.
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
        // Only the longest copy is sure to have every acknowledged write. Awaited replicas are usually equally long.
        let has_failed = self.waits_for_replicas() && !self.server.answers();
        let rank = |replica: &MonitoredReplica| {
            let run_id = replica.server.run_id.clone();
            (
                self.history_rank(cx, replica),
                Reverse(if has_failed { replica.offset } else { 0 }),
                replica.priority,
                Reverse(replica.offset),
                run_id.is_none(),
                run_id,
            )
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

    /// Returns whether a replica was stopped while the master served for longer than a failover takes, and has not caught
    /// up. Its own report of how long its link has been down begins only at its restart.
    fn has_missed_writes(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> bool {
        let limit_ms = self.profile.options.down_after_ms.saturating_add(FAILOVER_MS + cx.timing.info_ms);
        let synced_ms = replica.synced_ms.unwrap_or(replica.known_since_ms);
        replica.synced_ms < replica.server.new_run_ms
            && self
                .run
                .as_ref()
                .is_some_and(|run| run.is_past(replica.offset, synced_ms.saturating_add(limit_ms)))
    }

    /// Returns whether a replica has a copy of the master's data. Redis skips this check and can promote an empty
    /// replica, which wipes the other servers' data when they sync from it.
    pub(super) fn has_synchronized(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> bool {
        let info = &replica.server.info;
        if self.has_data_of(replica) || self.has_missed_writes(cx, replica) {
            return false;
        }
        if self.histories.contains(info.replid.as_ref())
            || self.was_replaced_early(replica) && !self.would_erase_data(cx, &replica.server)
        {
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
