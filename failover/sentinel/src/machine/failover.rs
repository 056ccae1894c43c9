//! The failover of one master, performed by the elected leader Sentinel. A *handover* is a coordinated failover, in
//! which the running master transfers its role to a replica with the FAILOVER command.
//!
//! ```text
//!   WaitStart ──majority of votes──▶ SelectReplica ──▶ SendReplicaofNoOne ──command sent──▶ WaitPromotion
//!       │ not elected in time            │ none is suitable     │ not connected in time        │ not in time │
//!       ▼                                ▼                      ▼                              ▼             │
//!   (aborted)                        (aborted)              (aborted)                      (aborted)         │
//!                                                                                                            │
//!   (finished: monitor the new master) ◀── all replicas follow, or timeout ── ReconfigureReplicas ◀──────────┘
//!                                                                              the replica reports that it is a master
//! ```
//!
//! On entering `ReconfigureReplicas`, the new master is announced, and the failover can no longer be aborted.

use super::SentinelGlobals;
use super::election::MAX_RETRY_DELAY_MS;
use super::event::{Cx, LogLevel, SentinelAction};
use super::fast_failover;
use super::instance::{MonitoredMaster, MonitoredReplica, MonitoredServer, ReconfigState};
use super::link::ExpectedReply;
use super::profile::{EventSubject, MasterProfile};
use crate::info::ReportedRole;
use crate::settings::Epoch;
use recovery::Address;

/// How long replica selection waits for every replica's INFO, and for a suitable replica to appear.
const SELECTION_MS: i64 = 1000;
/// How long a handover waits for the best replica's INFO, before falling back to a replica that has responded.
const ANSWER_MS: i64 = 200;
/// How long a master may wait for the target replica to catch up during a handover. Writes are paused meanwhile.
const HANDOVER_MS: i64 = 10_000;
/// How long a forced failover waits for a handover before it promotes the replica directly.
const FORCED_HANDOVER_MS: i64 = 3000;
/// How long a forced failover pauses the master's clients at most. This also covers the direct promotion.
const FORCED_PAUSE_MS: i64 = FORCED_HANDOVER_MS + 2000;

/// A command as `(name, arguments)`. The name includes any subcommand, and `rename-command` has not been applied to it.
type OutgoingCommand<'a> = (&'static str, &'a [&'a str]);

const REWRITE: OutgoingCommand<'_> = ("CONFIG REWRITE", &[]);
const KILL_NORMAL: OutgoingCommand<'_> = ("CLIENT KILL", &["TYPE", "normal"]);
const KILL_PUBSUB: OutgoingCommand<'_> = ("CLIENT KILL", &["TYPE", "pubsub"]);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum FailoverStage {
    WaitStart,
    SelectReplica,
    SendReplicaofNoOne(Address),
    WaitPromotion(Address),
    ReconfigureReplicas(Address),
}

impl FailoverStage {
    /// Returns the stage's name as reported by SENTINEL MASTER.
    pub(super) fn name(&self) -> &'static str {
        match self {
            FailoverStage::WaitStart => "wait_start",
            FailoverStage::SelectReplica => "select_slave",
            FailoverStage::SendReplicaofNoOne(_) => "send_slaveof_noone",
            FailoverStage::WaitPromotion(_) => "wait_promotion",
            FailoverStage::ReconfigureReplicas(_) => "reconf_slaves",
        }
    }
}

/// Why and how a master is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FailoverKind {
    /// The master is down.
    Automatic,
    /// A fast failover: the master has exited, or has restarted with missing data or the wrong role. See [`fast_failover`].
    Early,
    /// SENTINEL FAILOVER: no votes are needed, and the replica is promoted even if the master cannot hand over its role.
    Forced,
    /// SENTINEL FAILOVER … COORDINATED: the master hands over its role, so no write is lost.
    Coordinated,
}

/// The progress of the handover that a forced failover tries first.
///
/// ```text
///   NotTried ──the master answers──▶ Running ──refusal, timeout, or the master fails──▶ Failed
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ForcedHandover {
    NotTried,
    Running,
    Failed,
}

#[derive(Debug)]
pub(super) struct FailoverAttempt {
    pub stage: FailoverStage,
    pub stage_since_ms: i64,
    started_ms: i64,
    /// The election epoch, which becomes the config epoch after the promotion.
    pub epoch: Epoch,
    pub kind: FailoverKind,
    forced_handover: ForcedHandover,
}

impl FailoverAttempt {
    pub(super) fn new(now_ms: i64, epoch: Epoch, kind: FailoverKind) -> FailoverAttempt {
        FailoverAttempt {
            stage: FailoverStage::WaitStart,
            stage_since_ms: now_ms,
            started_ms: now_ms,
            epoch,
            kind,
            forced_handover: ForcedHandover::NotTried,
        }
    }

    /// Returns whether the master has been told to pause its clients, and not yet to unpause them.
    pub(super) fn pauses_master(&self) -> bool {
        match self.kind {
            FailoverKind::Coordinated => matches!(self.stage, FailoverStage::WaitPromotion(_)),
            _ => self.forced_handover != ForcedHandover::NotTried && self.new_master().is_none(),
        }
    }

    /// Returns the replica that was selected to become the master.
    pub(super) fn promoted(&self) -> Option<&Address> {
        match &self.stage {
            FailoverStage::WaitStart | FailoverStage::SelectReplica => None,
            FailoverStage::SendReplicaofNoOne(address)
            | FailoverStage::WaitPromotion(address)
            | FailoverStage::ReconfigureReplicas(address) => Some(address),
        }
    }

    /// Returns the new master if it has accepted its role.
    pub(super) fn new_master(&self) -> Option<&Address> {
        match &self.stage {
            FailoverStage::ReconfigureReplicas(address) => Some(address),
            _ => None,
        }
    }
}

impl MonitoredMaster {
    /// Advances the failover through as many stages as possible without waiting.
    pub(super) fn advance_failover(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        while let Some(failover) = &self.failover {
            let before = failover.stage.clone();
            match before.clone() {
                FailoverStage::WaitStart => self.wait_for_votes(cx, shared),
                FailoverStage::SelectReplica => self.select_replica(cx, shared),
                FailoverStage::SendReplicaofNoOne(address) => self.promote(cx, address),
                FailoverStage::WaitPromotion(_) => self.wait_for_promotion(cx),
                FailoverStage::ReconfigureReplicas(address) => {
                    self.reconfigure_replicas(cx, shared, &address)
                }
            }
            if self.failover.as_ref().is_none_or(|failover| failover.stage == before) {
                return;
            }
        }
    }

    fn enter(&mut self, cx: &mut Cx<'_>, stage: FailoverStage) {
        if let Some(failover) = &mut self.failover {
            failover.stage = stage;
            failover.stage_since_ms = cx.steady_ms;
        }
    }

    fn abort_failover(&mut self, cx: &mut Cx<'_>, channel: &'static str) {
        self.profile.warn(cx, channel, EventSubject::Master);
        if self.is_coordinated() && channel != "-failover-abort-not-elected" {
            // Clear the retry delay of twice `failover-timeout`. The master is still serving, and the aborted handover
            // must not delay a failover if the master fails later.
            self.failover_started_ms = None;
        }
        self.failover = None;
    }

    /// Aborts this Sentinel's failover if the winner of a later election has announced a master. A failover that is
    /// still collecting votes can continue, because it always moves to the current epoch.
    pub(super) fn abort_outdated_failover(&mut self, cx: &mut Cx<'_>) {
        let is_outdated = |failover: &FailoverAttempt| {
            let is_pending = failover.stage != FailoverStage::WaitStart && failover.new_master().is_none();
            is_pending && failover.epoch <= self.config_epoch
        };
        if self.failover.as_ref().is_some_and(is_outdated) {
            self.abort_failover(cx, "-failover-abort-not-elected");
        }
    }

    fn wait_for_votes(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) {
        let Some(failover) = &mut self.failover else { return };
        let is_forced = failover.kind == FailoverKind::Forced;
        if !is_forced {
            // An election in an earlier epoch can no longer be won, so move to the current one.
            failover.epoch = shared.current_epoch;
        }
        let epoch = failover.epoch;
        let kind = failover.kind;
        let since_ms = failover.stage_since_ms;
        let mut leader = self.find_leader(cx, shared, epoch);
        if kind == FailoverKind::Early {
            let is_over =
                self.early_successor(cx).is_none() || cx.steady_ms - since_ms > fast_failover::ELECTION_MS;
            if is_over || self.is_vote_split(shared, epoch) {
                let delay_ms = self.retry_delay_ms(cx, shared, epoch);
                let has_winner = leader.is_some_and(|leader| leader != shared.my_id);
                let pause_ms = if has_winner { fast_failover::VOTE_BINDS_MS } else { 0 };
                self.next_election_ms = self.next_election_ms.max(Some(cx.steady_ms + pause_ms + delay_ms));
                return self.abort_failover(cx, "-failover-abort-not-elected");
            }
            if !self.voters_agree(cx, shared, epoch) {
                return;
            }
        }
        if self.needs_agreement() {
            let has_votes = leader.as_ref() == Some(&shared.my_id);
            if self.down_reports() < self.votes_needed() || has_votes && !self.voters_may_agree(shared, epoch)
            {
                return self.withdraw(cx, shared, epoch);
            }
            leader.take_if(|_| has_votes && !self.voters_agree(cx, shared, epoch));
        }
        if leader.as_ref() != Some(&shared.my_id) && !is_forced {
            let timeout_ms = cx.timing.election_ms.min(self.profile.options.failover_timeout_ms);
            let is_late =
                cx.steady_ms - self.failover_started_ms.unwrap_or(since_ms).max(since_ms) > timeout_ms;
            let has_no_winner = leader.is_none() && (is_late || self.is_vote_split(shared, epoch));
            if has_no_winner {
                // No Sentinel is performing a failover, so the next election need not wait for one to finish.
                self.next_election_ms = Some(cx.steady_ms + self.retry_delay_ms(cx, shared, epoch));
                self.failover_started_ms = None;
            }
            if is_late || has_no_winner {
                self.abort_failover(cx, "-failover-abort-not-elected");
            }
            return;
        }
        self.profile.warn(cx, "+elected-leader", EventSubject::Master);
        shared.crash_if(cx, |simulated| simulated.after_election);
        self.enter(cx, FailoverStage::SelectReplica);
        self.profile.warn(cx, "+failover-state-select-slave", EventSubject::Master);
    }

    /// Gives up an election in which too few voters see the master down. The next one may begin soon.
    fn withdraw(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals, epoch: Epoch) {
        self.next_election_ms = Some(cx.steady_ms + self.retry_delay_ms(cx, shared, epoch));
        // After a vote for another candidate, that candidate still gets time to finish.
        self.failover_started_ms.take_if(|_| self.vote.leader.as_ref() == Some(&shared.my_id));
        self.abort_failover(cx, "-failover-abort-not-elected");
    }

    fn select_replica(&mut self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        let Some(failover) = &self.failover else { return };
        if self.needs_agreement()
            && !(self.server.down.is_down && self.voters_agree(cx, shared, failover.epoch))
        {
            return self.withdraw(cx, shared, failover.epoch);
        }
        let may_wait = cx.steady_ms - failover.stage_since_ms < SELECTION_MS;
        if may_wait && failover.kind == FailoverKind::Automatic && self.awaits_final_offsets() {
            return;
        }
        let is_silent = |address| !self.has_answered(&self.replicas[address]);
        if self.is_coordinated()
            && cx.steady_ms - failover.stage_since_ms < ANSWER_MS
            && self.best_replica(cx, MonitoredReplica::can_take_over).is_some_and(is_silent)
        {
            return;
        }
        let kind = failover.kind;
        let Some(address) = self.successor(cx, shared, kind).cloned() else {
            if !may_wait || kind == FailoverKind::Early {
                self.lacks_replica = true;
                self.explain_lack_of_replica(cx, shared);
                self.restore_master(cx);
                self.abort_failover(cx, "-failover-abort-no-good-slave");
            }
            return;
        };
        if address == self.profile.address {
            self.restore_master(cx);
            return self.abort_failover(cx, "-failover-abort-no-good-slave");
        }
        self.profile.warn(cx, "+selected-slave", EventSubject::Replica(&address));
        self.profile.notice(cx, "+failover-state-send-slaveof-noone", EventSubject::Replica(&address));
        self.enter(cx, FailoverStage::SendReplicaofNoOne(address));
    }

    /// Returns the server to promote. This is the configured master itself if it is running as a replica but has the
    /// newest data.
    fn successor(&self, cx: &Cx<'_>, shared: &SentinelGlobals, kind: FailoverKind) -> Option<&Address> {
        let early = || self.early_successor(cx).map(|(_, address)| address);
        if kind == FailoverKind::Early || kind == FailoverKind::Automatic && self.awaits_start_of_master(cx) {
            return early();
        }
        if kind == FailoverKind::Coordinated {
            let answers = |replica: &MonitoredReplica| replica.can_take_over() && self.has_answered(replica);
            return (self.handed_over_to(cx).or_else(|| self.best_replica(cx, answers)))
                .or_else(|| self.best_replica(cx, MonitoredReplica::can_take_over));
        }
        let synchronized = early()
            .or_else(|| self.unannounced_master(cx))
            .or_else(|| self.best_replica(cx, |replica| self.has_synchronized(cx, replica)));
        // Only an operator may promote an unsynced replica, because that discards the data of the master that is down.
        // In a group, the operator must name it.
        let is_given_up = kind == FailoverKind::Forced && self.server.down.is_down && shared.voter.is_none();
        synchronized.or_else(|| self.best_replica(cx, |_| is_given_up))
    }

    /// Returns whether a replica has sent INFO since the failover started.
    fn has_answered(&self, replica: &MonitoredReplica) -> bool {
        replica.server.info_ms >= self.failover.as_ref().map(|failover| failover.started_ms)
    }

    /// Returns the replica that already became master in an earlier handover, if the Sentinel leading that handover
    /// never announced the result.
    pub(super) fn handed_over_to(&self, cx: &Cx<'_>) -> Option<&Address> {
        let (address, server) = self.followed_by(cx, &self.server)?;
        (server.role == Some(ReportedRole::Master) && !server.down.is_down).then_some(address)
    }

    /// Like [`Self::handed_over_to`], but only if neither server has restarted since, so that the new master has all of
    /// the old one's writes, and may have acknowledged its own.
    pub(super) fn unannounced_master(&self, cx: &Cx<'_>) -> Option<&Address> {
        let demoted_ms = Some(self.server.role_since_ms);
        self.handed_over_to(cx).filter(|address| {
            self.server.new_run_ms < demoted_ms && self.replicas[*address].server.new_run_ms < demoted_ms
        })
    }

    fn explain_lack_of_replica(&self, cx: &mut Cx<'_>, shared: &SentinelGlobals) {
        if let Some(address) = self.best_replica(cx, |replica| !self.has_synchronized(cx, replica)) {
            let name = &self.profile.name;
            let remedy = match shared.voter {
                Some(_) => "'balas sentinel recover'".to_owned(),
                None => format!("SENTINEL FAILOVER {name}"),
            };
            let text = format!(
                "The replica {address} has not synchronized with {name}, so it is not promoted. If the master is \
                 permanently lost, {remedy} promotes a replica without the master's data"
            );
            cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        }
    }

    /// Promotes the configured master if it is reachable but was restarted as a replica.
    fn restore_master(&mut self, cx: &mut Cx<'_>) {
        let link = &self.server.link;
        let answers =
            link.is_connected() && link.silence_ms(cx.steady_ms) <= self.profile.options.down_after_ms;
        if self.server.role != Some(ReportedRole::Replica) || !answers {
            return;
        }
        let MasterProfile { name, address, .. } = &self.profile;
        if self.would_erase_data(cx, &self.server) {
            let text = format!(
                "The master {address} of {name} runs as a replica and is empty, so it is not promoted while another \
                 server may have the data. Start the other servers, or choose one with 'balas sentinel recover'"
            );
            return cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        }
        let text = format!("No replica has newer data than {name}, so it becomes a master again");
        cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        self.server.send_replicaof(cx, &self.profile, None);
        // A master that reports itself as a replica for too long is marked down. Restart that timer, so that it cannot
        // expire and trigger another failover before INFO shows the new role.
        self.server.role_since_ms = cx.steady_ms;
        self.next_election_ms = Some(cx.steady_ms + MAX_RETRY_DELAY_MS);
        self.server.request_info(cx, self.profile.options.command("INFO"));
    }

    /// Returns whether a reachable replica has not sent INFO since the master failed. Its stale offset could cause the
    /// wrong replica to be selected.
    fn awaits_final_offsets(&self) -> bool {
        let failed_ms = self.server.link.available_ms;
        self.replicas.values().map(|replica| &replica.server).any(|server| {
            let is_reachable = !server.down.is_down && server.link.is_connected();
            is_reachable && server.info_ms.is_none_or(|at_ms| at_ms <= failed_ms)
        })
    }

    fn promote(&mut self, cx: &mut Cx<'_>, address: Address) {
        let is_coordinated = self.is_coordinated();
        let is_handed_over = self.handed_over_to(cx) == Some(&address);
        let (Some(replica), Some(failover)) = (self.replicas.get_mut(&address), &mut self.failover) else {
            return self.abort_after_timeout(cx);
        };
        let is_retry = failover.forced_handover == ForcedHandover::Failed;
        let is_sent = if is_coordinated {
            is_handed_over || self.server.send_failover(cx, &self.profile, &address, HANDOVER_MS)
        } else if failover.kind == FailoverKind::Forced && !is_retry && self.server.may_hand_over() {
            failover.forced_handover = ForcedHandover::Running;
            // Pause outside the transaction, so that the pause applies even if the master refuses FAILOVER.
            self.server.send_pause(cx, &self.profile, FORCED_PAUSE_MS);
            self.server.send_failover(cx, &self.profile, &address, FORCED_HANDOVER_MS)
        } else {
            replica.server.link.is_connected() && replica.server.send_replicaof(cx, &self.profile, None)
        };
        if !is_sent {
            return self.abort_after_timeout(cx);
        }
        replica.server.request_info(cx, self.profile.options.command("INFO"));
        if !is_retry {
            self.profile.notice(cx, "+failover-state-wait-promotion", EventSubject::Replica(&address));
        }
        self.enter(cx, FailoverStage::WaitPromotion(address));
    }

    fn wait_for_promotion(&mut self, cx: &mut Cx<'_>) {
        let Some(failover) = &self.failover else { return };
        if failover.forced_handover != ForcedHandover::Running {
            return self.abort_after_timeout(cx);
        }
        if cx.steady_ms - failover.stage_since_ms > FORCED_HANDOVER_MS || !self.server.answers() {
            // A master refuses SLAVEOF during a handover.
            self.server.abort_handover(cx, &self.profile);
            self.force_promotion(cx);
        }
    }

    /// Gives up the handover of a forced failover. The master's clients stay paused until it is demoted.
    fn force_promotion(&mut self, cx: &mut Cx<'_>) {
        let Some(failover) = &mut self.failover else { return };
        let FailoverStage::WaitPromotion(address) = failover.stage.clone() else { return };
        if failover.forced_handover == ForcedHandover::Running {
            failover.forced_handover = ForcedHandover::Failed;
            let text = format!(
                "The master of {} has not handed over its role, so {address} is promoted directly. Recent writes may be lost",
                self.profile.name
            );
            cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
            self.enter(cx, FailoverStage::SendReplicaofNoOne(address.clone()));
            self.promote(cx, address);
        }
    }

    pub(super) fn is_coordinated(&self) -> bool {
        self.failover.as_ref().is_some_and(|failover| failover.kind == FailoverKind::Coordinated)
    }

    /// Handles the master's refusal to hand over its role.
    pub(super) fn failover_refused(&mut self, cx: &mut Cx<'_>) {
        if self.failover.as_ref().is_some_and(|failover| failover.kind == FailoverKind::Forced) {
            return self.force_promotion(cx);
        }
        self.server.send_unpause(cx, &self.profile);
        // Abort only if there is no new master: an earlier leader's command may already have promoted the replica.
        if self.is_coordinated() && self.failover.as_ref().and_then(FailoverAttempt::new_master).is_none() {
            self.abort_failover(cx, "-failover-abort-master-timeout");
            if self.server.is_leaving() {
                self.next_election_ms = Some(cx.steady_ms + MAX_RETRY_DELAY_MS);
            }
        }
    }

    fn abort_after_timeout(&mut self, cx: &mut Cx<'_>) {
        let Some(failover) = &self.failover else { return };
        let options = &self.profile.options;
        let timeout_ms = match failover.kind {
            // Wait slightly longer than the master's own handover timeout, so that the master gives up first.
            FailoverKind::Coordinated => HANDOVER_MS + 1000,
            // Use a shorter timeout, because the master may have restarted, and pauses writes until the failover ends.
            FailoverKind::Early => {
                options.failover_timeout_ms.min(options.down_after_ms.max(fast_failover::VOTE_BINDS_MS))
            }
            FailoverKind::Automatic | FailoverKind::Forced => options.failover_timeout_ms,
        };
        if cx.steady_ms - failover.stage_since_ms <= timeout_ms {
            return;
        }
        if self.is_coordinated() && matches!(failover.stage, FailoverStage::WaitPromotion(_)) {
            // A replica can stall after acknowledging all writes. Without ABORT, the master would hold writes until the
            // replica responds.
            self.server.abort_handover(cx, &self.profile);
            self.server.request_info(cx, options.command("INFO"));
        }
        self.abort_failover(cx, "-failover-abort-slave-timeout");
    }

    /// Announces the new master, after the selected replica has reported its promotion.
    pub(super) fn promoted(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals, address: &Address) {
        let Some(failover) = &self.failover else { return };
        let forced_handover = failover.forced_handover;
        self.config_epoch = failover.epoch;
        shared.save = true;
        self.enter(cx, FailoverStage::ReconfigureReplicas(address.clone()));
        self.profile.warn(cx, "+promoted-slave", EventSubject::Replica(address));
        shared.crash_if(cx, |simulated| simulated.after_promotion);
        self.profile.warn(cx, "+failover-state-reconf-slaves", EventSubject::Master);
        // The old master is about to refuse writes, so notify clients now, before reconfiguring the other replicas.
        self.profile.announce_switch(cx, &self.profile.address, address);
        if self.is_coordinated() {
            let promoted = self.replicas.get_mut(address).map(|replica| &mut replica.server);
            for server in promoted.into_iter().chain([&mut self.server]) {
                server.end_handover(cx, &self.profile);
            }
        } else {
            // Demote the old master now. It may still accept writes, or resume after a hang, and those writes would be
            // lost.
            self.server.send_replicaof(cx, &self.profile, Some(address));
        }
        if forced_handover != ForcedHandover::NotTried {
            self.server.send_unpause(cx, &self.profile);
        }
        if let (ForcedHandover::Running, Some(replica)) = (forced_handover, self.replicas.get_mut(address)) {
            // Persist the role and disconnect the clients, as a direct promotion does.
            replica.server.send_replicaof(cx, &self.profile, None);
        }
        self.profile.run_reconfig_script(cx, "leader", &self.profile.address, address);
        self.announce_soon();
        self.contact_instances(cx, shared);
    }

    /// Points the replicas to the new master, `parallel-syncs` at a time.
    fn reconfigure_replicas(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals, new: &Address) {
        let now_ms = cx.steady_ms;
        let is_busy = |replica: &MonitoredReplica| {
            matches!(replica.reconfiguration, ReconfigState::Sent { .. } | ReconfigState::InProgress)
        };
        let mut busy = self.replicas.values().filter(|replica| is_busy(replica)).count() as i64;
        for (address, replica) in self.replicas.iter_mut().filter(|(address, _)| *address != new) {
            let subject = EventSubject::Replica(address);
            match replica.reconfiguration {
                ReconfigState::Sent { at_ms } if now_ms - at_ms > cx.timing.reconfiguration_ms => {
                    self.profile.notice(cx, "-slave-reconf-sent-timeout", subject);
                    replica.reconfiguration = ReconfigState::Done;
                    busy -= 1;
                }
                ReconfigState::NotStarted if busy < self.profile.options.parallel_syncs => {
                    let connected = replica.server.link.is_connected();
                    if connected && replica.server.send_replicaof(cx, &self.profile, Some(new)) {
                        replica.server.request_info(cx, self.profile.options.command("INFO"));
                        self.profile.notice(cx, "+slave-reconf-sent", subject);
                        replica.reconfiguration = ReconfigState::Sent { at_ms: now_ms };
                        busy += 1;
                    }
                }
                _ => {}
            }
        }
        self.finish_failover_if_possible(cx, shared, new);
    }

    fn finish_failover_if_possible(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals, new: &Address) {
        let Some(failover) = &self.failover else { return };
        let is_finished = |replica: &MonitoredReplica| {
            replica.reconfiguration == ReconfigState::Done || replica.server.down.is_down
        };
        let finished = self
            .replicas
            .iter()
            .filter(|(address, _)| *address != new)
            .all(|(_, replica)| is_finished(replica));
        let new_is_down = self.replicas.get(new).is_none_or(|replica| replica.server.down.is_down);
        let timeout_ms = self.profile.options.failover_timeout_ms;
        // If the new master is also down, finish now. It needs a failover of its own, and this Sentinel monitors it as
        // the master only once the current failover has ended.
        let timed_out = new_is_down || cx.steady_ms - failover.stage_since_ms > timeout_ms;
        if !finished && !timed_out {
            return;
        }
        if timed_out {
            self.profile.warn(cx, "+failover-end-for-timeout", EventSubject::Master);
        }
        self.profile.warn(cx, "+failover-end", EventSubject::Master);
        if timed_out {
            self.reconfigure_the_rest(cx, new);
        }
        self.switch_to(cx, shared, new.clone());
    }

    /// Points all remaining replicas to the new master in parallel, without waiting for the result.
    fn reconfigure_the_rest(&mut self, cx: &mut Cx<'_>, new: &Address) {
        for (address, replica) in self.replicas.iter_mut().filter(|(address, _)| *address != new) {
            let not_started = replica.reconfiguration == ReconfigState::NotStarted;
            if not_started && replica.server.send_replicaof(cx, &self.profile, Some(new)) {
                self.profile.notice(cx, "+slave-reconf-sent-be", EventSubject::Replica(address));
            }
        }
    }
}

impl MonitoredServer {
    /// Makes the server a replica of `master`, or promotes it if `master` is `None`. Also rewrites its configuration
    /// file, and disconnects its clients so that they ask a Sentinel for the current master. The next INFO shows the
    /// result.
    pub(super) fn send_replicaof(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        master: Option<&Address>,
    ) -> bool {
        // Skip cluster nodes, whose role is set by their cluster. They would refuse SLAVEOF, but still disconnect their
        // clients on each attempt.
        if self.info.is_cluster_node {
            return true;
        }
        let (host, port) = match master {
            Some(master) => (cx.hosts.shown(&master.host).to_owned(), master.port.to_string()),
            None => ("NO".to_owned(), "ONE".to_owned()),
        };
        let commands = [("SLAVEOF", &[&*host, &port][..]), REWRITE, KILL_NORMAL, KILL_PUBSUB];
        self.send_transaction(
            cx,
            profile,
            &commands,
            ExpectedReply::Logged("a part of the transaction with SLAVEOF"),
        )
    }

    pub(super) fn answers(&self) -> bool {
        self.is_current() && !self.down.is_down
    }

    fn may_hand_over(&self) -> bool {
        self.answers() && self.role == Some(ReportedRole::Master) && !self.info.is_cluster_node
    }

    fn send_pause(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile, pause_ms: i64) {
        let pause = [profile.options.command("CLIENT"), "PAUSE", &pause_ms.to_string(), "WRITE"];
        self.link.send(cx, ExpectedReply::Logged("CLIENT PAUSE"), &pause);
    }

    fn send_unpause(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile) {
        let unpause = [profile.options.command("CLIENT"), "UNPAUSE"];
        self.link.send(cx, ExpectedReply::Logged("CLIENT UNPAUSE"), &unpause);
    }

    fn abort_handover(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile) {
        self.link.send(cx, ExpectedReply::Abort, &[profile.options.command("FAILOVER"), "ABORT"]);
    }

    /// Tells the master to hand over its role. Clients stay paused until [`Self::end_handover`] disconnects them,
    /// because their writes would fail with READONLY once this server is a replica.
    fn send_failover(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        to: &Address,
        timeout_ms: i64,
    ) -> bool {
        // The master knows a replica only by the name or address that the replica announces.
        let announced = self.info.replicas.iter().find(|replica| cx.hosts.are_same(replica, to));
        let host = announced.map_or(cx.hosts.shown(&to.host), |replica| &replica.host).to_owned();
        let port = to.port.to_string();
        let time = timeout_ms.to_string();
        let commands: [OutgoingCommand<'_>; 2] =
            [("CLIENT PAUSE", &[&time, "WRITE"]), ("FAILOVER", &["TO", &host, &port, "TIMEOUT", &time])];
        self.send_transaction(cx, profile, &commands, ExpectedReply::Handover)
    }

    /// Completes a handover on this server: persists its new role, disconnects its clients, and lifts the write pause.
    fn end_handover(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile) {
        let commands = [REWRITE, KILL_NORMAL, KILL_PUBSUB, ("CLIENT UNPAUSE", &[])];
        self.send_transaction(
            cx,
            profile,
            &commands,
            ExpectedReply::Logged("a part of the transaction after FAILOVER"),
        );
    }

    /// Sends commands in a MULTI/EXEC transaction. Returns false if there is no connection. `expected` determines how
    /// the reply to EXEC is handled.
    fn send_transaction(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        commands: &[OutgoingCommand<'_>],
        expected: ExpectedReply,
    ) -> bool {
        let mut send = |(name, arguments): &OutgoingCommand<'_>, expected| {
            let mut words = Vec::from_iter(name.split(' ').chain(arguments.iter().copied()));
            words[0] = profile.options.command(words[0]);
            // A disabled command would abort the transaction.
            words[0].is_empty() || self.link.send(cx, expected, &words)
        };
        [("MULTI", &[][..])]
            .iter()
            .chain(commands)
            .all(|command| send(command, ExpectedReply::Logged(command.0)))
            && send(&("EXEC", &[]), expected)
    }
}
