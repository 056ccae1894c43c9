//! Determines which server has the newest data after restarts, and which servers to wait for before deciding.
//!
//! A restarted Balas master is *unconfirmed* until Sentinels tell it that it is still the master. The *configured
//! master* is the server that this Sentinel has on record as master, regardless of the role that the server reports.
//!
//! Balas servers compare their replication histories themselves, and a replica with newer data refuses to sync from its
//! master. A Sentinel therefore neither confirms a restarted master nor chooses a replica until all servers have
//! compared their data.

use super::event::Cx;
use super::instance::{MonitoredMaster, MonitoredReplica, MonitoredServer};
use crate::info::ReportedRole;
use crate::notice::{MasterConfirmation, MonitoredServerStatus};
use recovery::{Address, Run};

/// The time allowed for a running server to answer the first INFO.
const FIRST_INFO_MS: i64 = 500;

/// Why this Sentinel is waiting for a server that may have newer data than the master.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum NewerDataWaitReason {
    FirstInfo,
    Comparing,
    Absent,
    /// The server is loading its data. This wait has no time limit.
    Loading,
}

impl MonitoredServer {
    /// Returns whether the server answers, and has loaded its data.
    fn is_ready(&self) -> bool {
        self.is_current() && !self.info.is_loading
    }

    /// Returns whether the server is a master, or a former master that has not accepted another master's data.
    pub(super) fn was_master(&self) -> bool {
        self.role == Some(ReportedRole::Master) || self.info.watch_state.is_some_and(|state| state.was_master)
    }

    /// Returns the server's process, if it answers.
    pub(super) fn run(&self) -> Option<Run> {
        Run::of(self.run_id.as_deref().filter(|_| self.is_current())?)
    }

    /// Returns whether the server has compared its data with the current process of `master`, and has accepted it.
    fn has_accepted(&self, master: &MonitoredServer) -> bool {
        master.run().is_some() && self.info.watch_state.is_some_and(|state| state.accepted == master.run())
    }

    /// Returns how long this Sentinel has seen both servers running with their data loaded.
    fn ready_with_ms(&self, other: &MonitoredServer, now_ms: i64) -> i64 {
        now_ms - self.new_run_ms.max(other.new_run_ms).unwrap_or(now_ms)
    }
}

impl MonitoredMaster {
    /// While the master's role is unconfirmed, returns the longest-lasting reason to wait for another server.
    pub(super) fn awaited_copy(&self, cx: &Cx<'_>) -> Option<NewerDataWaitReason> {
        let state = self.server.info.watch_state.filter(|state| state.role != MasterConfirmation::Settled)?;
        // The master reports how many replicas it had before its restart, and any of them may have been promoted since.
        // If sentinel.conf was regenerated, this Sentinel has no record of past failovers. It then counts a replica as
        // known only once its INFO has arrived, which shows whether it used to be a master.
        let remembers = self.has_saved_state || self.config_epoch > 0;
        let known = self.replicas.values().filter(|replica| remembers || replica.server.info_ms.is_some());
        let unknown = (known.count() < state.awaited_replicas).then_some(NewerDataWaitReason::Absent);
        let is_linked =
            |address| self.server.info.replicas.iter().any(|linked| cx.hosts.are_same(linked, address));
        let others = self.replicas.iter().filter(|(address, replica)| {
            !is_linked(address) && !replica.server.is_same_process(&self.server)
        });
        others.filter_map(|(_, replica)| self.awaited(cx, &state, replica)).chain(unknown).max()
    }

    fn awaited(
        &self,
        cx: &Cx<'_>,
        master: &MonitoredServerStatus,
        replica: &MonitoredReplica,
    ) -> Option<NewerDataWaitReason> {
        let server = &replica.server;
        let now_ms = cx.steady_ms;
        let unchanged_ms =
            server.ready_with_ms(&self.server, now_ms).min(now_ms - replica.reported_master_since_ms);
        if server.link.commands.is_some()
            && server.info_ms < self.server.new_run_ms
            && unchanged_ms < FIRST_INFO_MS
        {
            return Some(NewerDataWaitReason::FirstInfo);
        }
        let has_forgotten_failover = self.has_forgotten_failover(cx);
        let may_be_much_newer = master.may_lack_data || has_forgotten_failover;
        let may_be_newer = may_be_much_newer || master.may_lack_latest && replica.priority != 0;
        if !server.is_current() {
            // A disconnected server can still be worth waiting for. Sentinels send CLIENT KILL with every role change,
            // so a healthy server may have only just dropped this Sentinel's connection.
            // If the master has all its replicas back, this is an old address, or a server that was down before the crash.
            let is_missed = may_be_much_newer || master.awaited_replicas > 0;
            let may_have_more =
                may_be_newer && is_missed && !master.is_stopped_cache || server.info.master_lost_data;
            let may_return = !server.down.is_down || master.awaited_replicas > 0 && has_forgotten_failover;
            return (may_have_more && may_return).then_some(NewerDataWaitReason::Absent);
        }
        if server.info.is_loading {
            let reason =
                if may_be_much_newer { NewerDataWaitReason::Loading } else { NewerDataWaitReason::Comparing };
            return may_be_newer.then_some(reason);
        }
        if server.info.master_lost_data {
            // A server that has just come back stays marked down until the next tick, so wait until it can be promoted.
            return server.down.is_down.then_some(NewerDataWaitReason::Comparing);
        }
        // The state of the link proves nothing: if the master's machine has rebooted, the link still seems to be up.
        let may_refuse = replica.priority != 0
            && !server.down.is_down
            && (replica.follows(cx, &self.profile.address)
                || has_forgotten_failover && !replica.master_link_up)
            && (self.may_be_ahead(replica) || may_be_newer && server.info_ms < self.server.new_run_ms);
        let will_compare =
            may_be_much_newer && server.was_master() || may_refuse && !server.has_accepted(&self.server);
        (will_compare && server.info.watch_state.is_some()).then_some(NewerDataWaitReason::Comparing)
    }

    /// Returns whether the replicas show signs of a past failover of which this Sentinel has no record.
    pub(super) fn has_forgotten_failover(&self, cx: &Cx<'_>) -> bool {
        let shows_failover = |replica: &MonitoredReplica| {
            replica.server.was_master()
                || replica.reported_master.is_some() && !replica.follows(cx, &self.profile.address)
        };
        self.config_epoch == 0 && self.replicas.values().any(shows_failover)
    }

    /// Returns whether the configured master started as a replica, and has at least as much data as `replica`.
    pub(super) fn has_data_of(&self, replica: &MonitoredReplica) -> bool {
        self.has_started_as_replica()
            && self.server.is_ready()
            && !self.server.info.master_link_up
            && if replica.server.role == Some(ReportedRole::Master) {
                self.server.info.master_lost_data
            } else {
                self.compare_with_master(replica).is_le()
            }
    }

    /// Returns whether a replica may have writes that are missing from the files that the master loaded.
    fn may_be_ahead(&self, replica: &MonitoredReplica) -> bool {
        let master = &self.server.info;
        let info = &replica.server.info;
        let is_continued = info.replid == master.previous_replid && replica.offset <= master.previous_offset;
        (info.has_keys || master.has_keys && replica.offset > 1)
            && info.replid != master.replid
            && !is_continued
    }

    /// Returns the eligible replica with the highest offset in the newest history. Replica priority only breaks ties.
    fn longest_copy(&self, cx: &Cx<'_>, eligible: impl Fn(&MonitoredReplica) -> bool) -> Option<&Address> {
        let longer = |address: &&Address| {
            self.best_replica(cx, |replica| {
                let best = &self.replicas[*address];
                eligible(replica)
                    && self.history_rank(cx, replica) == self.history_rank(cx, best)
                    && replica.offset > best.offset
            })
        };
        std::iter::successors(self.best_replica(cx, &eligible), longer).last()
    }

    /// Returns the replica to promote, if any has newer data than the running master.
    pub(super) fn newer_copy(&self, cx: &Cx<'_>) -> Option<&Address> {
        if !self.server.is_ready() || self.server.role != Some(ReportedRole::Master) {
            return None;
        }
        let address = self.longest_copy(cx, |replica| self.is_newer(cx, replica))?;
        (self.has_kept_running(address) || self.awaited_copy(cx).is_none()).then_some(address)
    }

    /// Returns whether a replica has synced with the master since the replica started. If so, it can be promoted
    /// without waiting for other restarted servers.
    fn has_kept_running(&self, address: &Address) -> bool {
        let replica = &self.replicas[address];
        self.histories.contains(replica.server.info.replid.as_ref())
            && replica.synced_ms >= replica.server.new_run_ms
    }

    /// Returns whether the configured master is a Balas server that has been a replica ever since it started.
    fn has_started_as_replica(&self) -> bool {
        let server = &self.server;
        server.role == Some(ReportedRole::Replica)
            && Some(server.role_since_ms) <= server.new_run_ms
            && server.info.watch_state.is_some()
    }

    /// Returns when the configured master began reporting itself as a replica. Time spent loading data is excluded.
    pub(super) fn wrong_role_since_ms(&self) -> Option<i64> {
        let servers = self.replicas.values().map(|replica| &replica.server).chain([&self.server]);
        let loaded = servers.filter_map(|server| server.new_run_ms).filter(|_| self.has_started_as_replica());
        (self.server.role == Some(ReportedRole::Replica))
            .then(|| loaded.fold(self.server.role_since_ms, i64::max))
    }

    /// Returns whether the master is unconfirmed, and a promotable replica has newer data.
    pub(super) fn is_refused(&self, cx: &Cx<'_>) -> bool {
        let refuses = |replica: &MonitoredReplica| {
            replica.server.is_current() && replica.priority != 0 && self.is_newer(cx, replica)
        };
        self.server.is_unconfirmed() && self.replicas.values().any(refuses)
    }

    fn is_newer(&self, cx: &Cx<'_>, replica: &MonitoredReplica) -> bool {
        let info = &replica.server.info;
        if !replica.follows(cx, &self.profile.address) {
            return false;
        }
        if info.master_lost_data || info.watch_state.is_some() {
            return info.master_lost_data;
        }
        // Redis and Valkey replicas do not compare data, so the master is known to be behind only if it started empty.
        self.server.info.watch_state.is_some_and(|state| {
            state.role != MasterConfirmation::Settled
                && state.started_empty
                && (state.is_holding || self.histories.contains(info.replid.as_ref()))
        }) && !info.master_link_up
            && self.may_be_ahead(replica)
            && self.has_synchronized(cx, replica)
    }

    /// Handles a configured master that started as a replica, because its own configuration or this Sentinel's predates
    /// a failover. Returns the server with the newest data, which can be that master itself.
    pub(super) fn newest_after_wrong_role(&self, cx: &Cx<'_>) -> Option<&Address> {
        let server = &self.server;
        let info = &server.info;
        let state = info.watch_state.filter(|_| self.has_started_as_replica() && server.is_ready())?;
        let longer = self.longest_copy(cx, |replica| {
            let has_claim = replica.server.info.master_lost_data
                || replica.follows(cx, &self.profile.address) && self.has_synchronized(cx, replica);
            // If the data is equal, prefer a former master.
            let order = self.compare_with_master(replica);
            let has_more = if state.was_master { order.is_gt() } else { order.is_ge() };
            has_claim && has_more && !replica.master_link_up
        });
        let newest = longer.or(Some(&self.profile.address));
        let was_elected = state.was_master && self.config_epoch > 0;
        let is_awaited = |replica: &MonitoredReplica| match replica.server.is_current() {
            true => {
                // Such a link leads to an earlier process, because this one serves no replica before it has synced.
                let is_half_open = replica.master_link_up
                    && !info.master_link_up
                    && replica.follows(cx, &self.profile.address);
                replica.server.info.is_loading || replica.server.info_ms < server.new_run_ms || is_half_open
            }
            false => !replica.server.down.is_down,
        };
        let has_all_writes = !state.may_lack_data && !state.may_lack_latest;
        if was_elected && has_all_writes || longer.is_some_and(|address| self.has_kept_running(address)) {
            return newest;
        }
        if self.replicas.values().any(is_awaited) {
            return None;
        }
        let Some((address, followed)) = self.followed_by(cx, server).filter(|(_, other)| other.is_ready())
        else {
            // A replica ends up following itself if it was assigned its master's old address.
            let follows_itself =
                info.master.as_ref().is_some_and(|master| cx.hosts.are_same(master, &self.profile.address));
            let is_any_master =
                self.replicas.values().any(|replica| replica.server.role == Some(ReportedRole::Master));
            return newest.filter(|_| was_elected || follows_itself && !is_any_master);
        };
        if followed.role != Some(ReportedRole::Master) {
            return newest.filter(|_| !followed.info.master_link_up);
        }
        // A Sentinel that has just started may not know its peers yet, which can have a later configuration.
        let has_met_peers = cx.steady_ms - self.replicas[address].known_since_ms >= cx.timing.hello_ms;
        let has_compared =
            has_met_peers && (info.master_lost_data || info.master_link_up || server.has_accepted(followed));
        let has_accepted = !info.master_lost_data && !state.was_master;
        if !has_accepted {
            return newest.filter(|_| has_compared);
        }
        // The configured master only has a copy of `followed`'s data, so prefer a server that refuses to sync from
        // `followed`, regardless of offsets.
        let refuses =
            |replica: &MonitoredReplica| replica.server.info.master_lost_data && replica.follows(cx, address);
        let will_compare = |(other, replica): (&Address, &MonitoredReplica)| {
            let server = &replica.server;
            other != address
                && server.is_current()
                && server.info.watch_state.is_some()
                && (server.role == Some(ReportedRole::Master)
                    || replica.follows(cx, address) && server.was_master() && !refuses(replica))
        };
        let is_open = self.restarted_source(cx).is_some() && self.replicas.iter().any(will_compare);
        self.longest_copy(cx, refuses).or(longer).or(Some(address)).filter(|_| has_compared && !is_open)
    }

    /// Returns the address of the server that the configured master replicates from, if:
    ///
    /// * the configured master started as a replica, and has accepted that source's data; and
    /// * the source is a restarted, unconfirmed master.
    ///
    /// Any other server running as a master may have newer data than the source. It must compare its data with the
    /// source's before the source is promoted, because no comparison takes place afterward.
    pub(super) fn restarted_source(&self, cx: &Cx<'_>) -> Option<&Address> {
        let (address, source) = self.followed_by(cx, &self.server)?;
        let is_restarted =
            source.is_ready() && source.role == Some(ReportedRole::Master) && source.is_unconfirmed();
        let has_accepted = !self.server.info.master_lost_data && !self.server.was_master();
        (is_restarted && has_accepted && self.has_started_as_replica() && self.server.is_ready())
            .then_some(address)
    }

    /// Returns the replication source of `server`, if this Sentinel lists that source as a replica.
    pub(super) fn followed_by(
        &self,
        cx: &Cx<'_>,
        server: &MonitoredServer,
    ) -> Option<(&Address, &MonitoredServer)> {
        let followed = server.info.master.as_ref().filter(|_| server.role == Some(ReportedRole::Replica))?;
        let (address, replica) =
            self.replicas.iter().find(|(address, _)| cx.hosts.are_same(address, followed))?;
        Some((address, &replica.server))
    }

    /// Returns whether a failover should wait for the master to start after a planned shutdown of the whole group. The
    /// master may have been promoted during that shutdown, in which case its last writes exist only in its own files.
    ///
    /// This stays true until a replica has synced, because a master that has just started counts as down until the next
    /// tick, and must not be replaced in that time.
    pub(super) fn awaits_start_of_master(&self, cx: &Cx<'_>) -> bool {
        let is_starting = |replica: &MonitoredReplica| {
            replica.server.info.watch_state.is_some_and(|state| state.is_planned_start)
                && replica.synced_ms < replica.server.new_run_ms
        };
        let mut running = self.replicas.values().filter(|replica| replica.server.is_current());
        self.config_epoch > 0
            && (!self.server.is_current() || self.server.role == Some(ReportedRole::Master))
            && self.replicas.values().any(|replica| !replica.follows(cx, &self.profile.address))
            && running.clone().any(is_starting)
            && running.all(|replica| replica.synced_ms < replica.server.new_run_ms)
    }
}
