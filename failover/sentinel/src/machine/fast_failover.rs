//! Fast failover: replaces a master before `down-after-milliseconds` if its process has exited, or it has restarted
//! with missing data or the wrong role.
//!
//! A process that has exited may restart at any moment, so a fast failover requires all of these:
//!
//! * the Pub/Sub connection to the master closed in a way that is [evidence of an exit](protocol::link);
//! * after startup, or after seeing that connection close in the same way, the master delays writes until Sentinels
//!   confirm its role ([`SentinelWatch`](crate::SentinelWatch));
//! * the replica to be promoted was in sync until the exit;
//! * each Sentinel that votes for the leader has checked these conditions itself, and after voting does not confirm any
//!   server's master role for [`VOTE_BINDS_MS`].

use super::SentinelGlobals;
use super::event::{Cx, LogLevel, SentinelAction};
use super::instance::{MonitoredMaster, MonitoredReplica};
use super::newest_data::NewerDataWaitReason;
use crate::info::{InfoReply, ReportedRole};
use crate::notice::AssignedRole;
use crate::watch::FOLLOWS_MS;
use protocol::link::{EndpointsDigest, grace_period_ms};
use recovery::Address;

/// The deadline for promoting a replica, measured from the vote request, if only voters that see the master down count.
pub(super) const ELECTION_MS: i64 = 1000;
/// How long after voting a Sentinel refuses to confirm a master. By then, it will have learned of any new master.
pub(super) const VOTE_BINDS_MS: i64 = 2 * ELECTION_MS;
/// A master that restarts within this time keeps its role.
const RESTART_MS: i64 = 200;
/// How long the replicas are polled for INFO on every tick, after the master's connection closes.
const ALERT_MS: i64 = 5500;
/// How much earlier than this Sentinel a replica may have lost its connection to the master and still count as in sync.
const SAME_MOMENT_MS: i64 = 500;
/// How much later than this Sentinel a replica may have lost its connection to the master. A longer gap means that the
/// master was still alive and may accept writes again.
const LATER_MS: i64 = FOLLOWS_MS / 2;

/// The reason for a fast failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FastFailoverReason {
    Crashed,
    LostData,
    RestartedAsReplica,
}

/// The last known replication position of the master, from when it could still accept writes.
#[derive(Debug)]
pub(super) struct MasterPosition {
    replid: String,
    offset: u64,
    heard_ms: i64,
}

impl MasterPosition {
    /// Returns whether the master was still accepting writes after `at_ms`, and was then beyond `offset`.
    pub(super) fn is_past(&self, offset: u64, at_ms: i64) -> bool {
        offset < self.offset && at_ms < self.heard_ms
    }

    /// Returns whether a server left the master's history before this position.
    pub(super) fn is_past_branch(&self, info: &InfoReply) -> bool {
        info.previous_replid.as_ref() == Some(&self.replid) && info.previous_offset < self.offset
    }
}

impl MonitoredMaster {
    /// Records the replication ID and offset that the master has reported, if it is accepting writes.
    pub(super) fn note_run(&mut self, cx: &mut Cx<'_>) {
        let info = &self.server.info;
        let is_holding = info.watch_state.is_some_and(|state| state.is_holding);
        if info.role != Some(ReportedRole::Master) || info.is_loading || is_holding {
            return;
        }
        let Some(replid) = info.replid.clone() else { return };
        self.histories.add(&replid);
        self.run = Some(MasterPosition {
            replid,
            offset: info.watch_state.map_or(info.offset, |state| state.offset),
            heard_ms: cx.steady_ms,
        });
    }

    /// Records the Pub/Sub connection's endpoints as the master sees them. A later close is evidence of an exit only if
    /// they match this Sentinel's view, since a mismatch reveals a proxy. The master omits them if it does not allow a
    /// fast failover.
    pub(super) fn note_link(&mut self, cx: &mut Cx<'_>, endpoints: Option<EndpointsDigest>) {
        self.server.link.set_peers_endpoints(cx, endpoints);
        if std::mem::replace(&mut self.allows_fast_failover, endpoints.is_some()) != endpoints.is_some() {
            let can = if endpoints.is_some() { "can" } else { "cannot" };
            let text = format!("If the master {} crashes, it {can} be replaced early", self.profile.name);
            cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text });
        }
    }

    /// Returns whether the replicas should be polled rapidly, because the master has just disconnected, started, or
    /// used up its grace period (the time for which it keeps its role after a clean shutdown).
    pub(super) fn is_alert(&self, now_ms: i64) -> bool {
        let is_recent =
            |at_ms: Option<i64>| at_ms.is_some_and(|at_ms| (0..ALERT_MS).contains(&(now_ms - at_ms)));
        let link = &self.server.link;
        let grace_ms = grace_period_ms(self.profile.options.down_after_ms);
        is_recent(link.lost_ms)
            || is_recent(self.server.new_run_ms)
            || is_recent(link.ended_ms().map(|at_ms| at_ms.saturating_add(grace_ms)))
    }

    /// Decides whether the master must be replaced early.
    pub(super) fn check_early_reason(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        let reason = self.early_successor(cx).filter(|_| self.can_elect(shared)).map(|(reason, _)| reason);
        if reason == Some(FastFailoverReason::LostData) && self.early_reason != reason {
            let text = format!(
                "The master {} has lost data, so a replica that has it takes over",
                self.profile.name
            );
            cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        }
        self.early_reason = reason;
    }

    /// Returns why the master must be replaced early, and the server that takes over.
    pub(super) fn early_successor(&self, cx: &Cx<'_>) -> Option<(FastFailoverReason, &Address)> {
        if let Some(address) = self.newer_copy(cx) {
            return Some((FastFailoverReason::LostData, address));
        }
        if !self.profile.options.crash_detection {
            return None;
        }
        if let Some(address) = self.newest_after_wrong_role(cx) {
            let server = self.replicas.get(address).map_or(&self.server, |replica| &replica.server);
            return (!self.would_erase_data(cx, server))
                .then_some((FastFailoverReason::RestartedAsReplica, address));
        }
        let run = self.run.as_ref().filter(|_| self.unannounced_master(cx).is_none())?;
        let lost_ms = self.server.link.ended_ms().filter(|at_ms| cx.steady_ms - at_ms >= RESTART_MS)?;
        let address = self.best_replica(cx, |replica| self.was_in_sync(cx, run, lost_ms, replica))?;
        // Respect replica priorities: skip the fast failover if a regular one would promote a replica with a better
        // priority.
        let preferred = self.best_replica(cx, |replica| self.has_synchronized(cx, replica))?;
        (self.replicas[address].priority <= self.replicas[preferred].priority)
            .then_some((FastFailoverReason::Crashed, address))
    }

    /// Returns whether a replica appears to have every write that the master made before it exited at `lost_ms`.
    fn was_in_sync(
        &self,
        cx: &Cx<'_>,
        run: &MasterPosition,
        lost_ms: i64,
        replica: &MonitoredReplica,
    ) -> bool {
        let Some(info_ms) = replica.server.info_ms else { return false };
        let info = &replica.server.info;
        let ended_ms = info.watch_state.and_then(|state| state.stream_ended_ms).map(|ms| info_ms - ms);
        lost_ms - run.heard_ms <= 5 * cx.timing.ping_ms
            && ended_ms.is_some_and(|at_ms| (-SAME_MOMENT_MS..=LATER_MS).contains(&(at_ms - lost_ms)))
            && replica.follows(cx, &self.profile.address)
            && info.replid.as_ref() == Some(&run.replid)
            && replica.offset >= run.offset
    }

    /// Returns whether the election in which this Sentinel voted may have produced a new master that this Sentinel has
    /// not learned of yet.
    fn may_have_successor(&self, now_ms: i64, voted_ms: i64) -> bool {
        let may_be_promoted = |replica: &MonitoredReplica| {
            let server = &replica.server;
            let is_silent = server.info_ms.is_some_and(|at_ms| (at_ms - voted_ms).abs() < ELECTION_MS);
            // The last vote request can arrive after the promotion.
            let is_new_role = voted_ms - server.role_since_ms < ELECTION_MS;
            is_silent || server.role == Some(ReportedRole::Master) && is_new_role
        };
        let passed_ms = now_ms - voted_ms;
        passed_ms < VOTE_BINDS_MS
            || passed_ms < self.profile.options.down_after_ms.saturating_add(VOTE_BINDS_MS)
                && self.replicas.values().any(may_be_promoted)
    }

    /// Returns the role to report to the new master while this Sentinel reconfigures the other replicas. Only a vote in
    /// a later election binds this Sentinel.
    pub(super) fn verdict_for_promoted(&self, cx: &Cx<'_>) -> AssignedRole {
        if self.vote.epoch > self.config_epoch && self.is_bound(cx) {
            AssignedRole::Wait
        } else {
            AssignedRole::Master
        }
    }

    fn is_bound(&self, cx: &Cx<'_>) -> bool {
        self.voted_ms.is_some_and(|at_ms| self.may_have_successor(cx.steady_ms, at_ms))
    }

    /// Returns the role to report to the master, or `None` while this Sentinel is waiting for another server's first
    /// INFO.
    pub(super) fn verdict(&self, cx: &Cx<'_>) -> Option<AssignedRole> {
        if self.current_address() != &self.profile.address {
            return Some(AssignedRole::Replica);
        }
        let is_unfit = self.is_refused(cx) || self.early_reason.is_some();
        if self.is_bound(cx) || is_unfit || self.failover.is_some() {
            return Some(AssignedRole::Wait);
        }
        match self.awaited_copy(cx) {
            None => Some(AssignedRole::Master),
            Some(NewerDataWaitReason::FirstInfo) => None,
            Some(
                NewerDataWaitReason::Comparing | NewerDataWaitReason::Absent | NewerDataWaitReason::Loading,
            ) => Some(AssignedRole::Wait),
        }
    }
}
