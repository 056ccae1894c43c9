//! How Sentinels agree that a master is down, and which of them performs the failover.
//!
//! `quorum` Sentinels must agree that the master is down. The failover also needs the votes of a majority of all known
//! Sentinels. Each Sentinel has one vote per epoch and master, and persists that vote before sending it.

use super::event::{Cx, LogLevel};
use super::failover::{FailoverAttempt, FailoverKind, FailoverStage};
use super::fast_failover::{ELECTION_MS, VOTE_BINDS_MS};
use super::instance::{LeaderVote, MonitoredMaster, MonitoredReplica, PeerMasterView};
use super::link::ExpectedReply;
use super::profile::{EventSubject, MasterProfile};
use super::{PeerSentinel, SentinelGlobals};
use crate::info::ReportedRole;
use crate::settings::{Epoch, SentinelId};
use std::collections::BTreeMap;

/// The maximum random delay before a failover, so that Sentinels do not request votes at the same time.
pub(super) const MAX_DELAY_MS: i64 = 1000;
/// The maximum random delay for the first candidate after a split vote.
pub(super) const MAX_RETRY_DELAY_MS: i64 = 200;
/// The head start given to Sentinels with a smaller ID. All Sentinels notice at the same time that a master has exited
/// or has asked for a coordinated failover, so without it they would all become candidates and split the vote.
const PRECEDENCE_MS: i64 = 300;

impl MonitoredMaster {
    /// Updates the master's objectively down (ODOWN) state.
    pub(super) fn check_objectively_down(&mut self, cx: &mut Cx<'_>) {
        // In a fast failover (before `down-after-milliseconds`), only votes from Sentinels that consider the master
        // down count. ODOWN therefore requires enough such Sentinels to win the election.
        let quorum = if self.is_overdue { self.profile.options.quorum } else { self.votes_needed() };
        let agree = self.down_reports();
        let is_down = self.server.down.is_down && agree >= quorum;
        if is_down && !self.objectively_down.is_down {
            self.objectively_down.mark(cx.steady_ms);
            let details = format!("#quorum {agree}/{quorum}");
            self.profile.emit(cx, LogLevel::Warning, "+odown", EventSubject::Master, &details);
        } else if !is_down && self.objectively_down.is_down {
            self.objectively_down.is_down = false;
            self.profile.warn(cx, "-odown", EventSubject::Master);
        }
    }

    /// Returns the number of Sentinels that consider the master down, or 0 if this one does not.
    pub(super) fn down_reports(&self) -> usize {
        let others = self.sentinels.values().filter(|watcher| watcher.says_down);
        if self.server.down.is_down { 1 + others.count() } else { 0 }
    }

    /// Asks the other Sentinels whether the master is down. A candidate also requests their votes. `now` bypasses the
    /// rate limit.
    pub(super) fn ask_sentinels(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals, now: bool) {
        let needs_agreement = self.needs_agreement();
        let vote_epoch = self.failover.as_ref().and_then(|failover| match failover.stage {
            FailoverStage::WaitStart => Some(shared.current_epoch),
            // Keep the voters bound until the promotion.
            FailoverStage::SelectReplica if needs_agreement => Some(failover.epoch),
            _ => None,
        });
        let is_candidate = vote_epoch.is_some();
        let candidate = if is_candidate { shared.my_id.as_str() } else { "*" };
        let has_question = self.server.down.is_down || is_candidate && self.is_coordinated();
        // If the master has just exited, ask on every tick. The other Sentinels notice the exit at almost the same
        // time, so an answer of "not down" is likely to change within milliseconds.
        let is_early = !self.is_overdue && self.is_alert(cx.steady_ms);
        let ask_ms = if is_early && (is_candidate || self.failover.is_none()) {
            1
        } else if is_candidate && needs_agreement {
            cx.timing.ask_ms.min(ELECTION_MS / 4)
        } else {
            cx.timing.ask_ms
        };
        let epoch = vote_epoch.unwrap_or(shared.current_epoch).to_string();
        let port = self.profile.address.port.to_string();
        for (id, watcher) in &mut self.sentinels {
            if cx.steady_ms - watcher.answered_ms > 5 * cx.timing.ask_ms {
                watcher.says_down = false;
                watcher.vote.leader = None;
            }
            let is_due = now || watcher.asked_ms.is_none_or(|at_ms| cx.steady_ms - at_ms >= ask_ms);
            let Some(PeerSentinel { link, .. }) = shared.peers.get_mut(id) else { continue };
            if !has_question || !is_due || !link.is_connected() {
                continue;
            }
            let host = cx.hosts.shown(&self.profile.address.host);
            let command = ["SENTINEL", "is-master-down-by-addr", host, &port, &epoch, candidate];
            let expected =
                ExpectedReply::Opinion { master: self.profile.name.clone(), asked_ms: cx.steady_ms };
            if link.send(cx, expected, &command) {
                watcher.asked_ms = Some(cx.steady_ms);
            }
        }
    }

    /// Votes for a candidate, unless this Sentinel has already voted in this epoch or has seen a later epoch.
    pub(super) fn vote_for(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        epoch: Epoch,
        candidate: &str,
    ) {
        shared.adopt_epoch(cx, &self.profile, epoch);
        if self.vote.epoch >= epoch || shared.current_epoch > epoch {
            return;
        }
        self.vote = LeaderVote { epoch, leader: Some(candidate.to_owned()) };
        shared.save = true;
        let details = format!("{candidate} {epoch}");
        self.profile.emit(cx, LogLevel::Warning, "+vote-for-leader", EventSubject::Unnamed, &details);
        self.voted_ms = Some(cx.steady_ms);
        if candidate == shared.my_id {
            return;
        }
        // Delay this Sentinel's own failover, to give the candidate time to finish.
        let later_ms = cx.steady_ms + cx.rng.i64(0..MAX_DELAY_MS);
        let is_gone =
            self.early_reason.is_some() || !self.server.link.is_connected() || self.is_alert(cx.steady_ms);
        if (is_gone || self.server.is_leaving()) && !self.is_overdue {
            self.next_election_ms = Some(later_ms + VOTE_BINDS_MS);
        } else {
            self.failover_started_ms = Some(later_ms);
        }
    }

    /// Returns the winner of this epoch's election, if any. If this Sentinel has not voted yet, it first votes for the
    /// leading candidate, or for itself if there is none.
    pub(super) fn find_leader(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        epoch: Epoch,
    ) -> Option<SentinelId> {
        let mut votes: BTreeMap<SentinelId, usize> = BTreeMap::new();
        let given = self.sentinels.values().map(|watcher| &watcher.vote).filter(|vote| vote.epoch == epoch);
        for leader in given.filter_map(|vote| vote.leader.clone()) {
            *votes.entry(leader).or_default() += 1;
        }
        let most = |votes: &BTreeMap<SentinelId, usize>| {
            votes.iter().max_by_key(|(_, count)| **count).map(|(id, count)| (id.clone(), *count))
        };
        let favourite = most(&votes).map_or_else(|| shared.my_id.clone(), |(id, _)| id);
        self.vote_for(cx, shared, epoch, &favourite);
        if let Some(own) = self.vote.leader.clone().filter(|_| self.vote.epoch == epoch) {
            *votes.entry(own).or_default() += 1;
        }
        most(&votes).filter(|(_, count)| *count >= self.votes_needed()).map(|(id, _)| id)
    }

    /// Returns the number of votes that a leader needs: a majority of all known Sentinels, and at least `quorum`.
    pub(super) fn votes_needed(&self) -> usize {
        let voters = self.sentinels.len() + 1;
        (voters / 2 + 1).max(self.profile.options.quorum)
    }

    /// Returns whether this Sentinel is connected to enough other Sentinels to win an election.
    pub(super) fn can_elect(&self, shared: &SentinelGlobals) -> bool {
        1 + self.connected_sentinels(shared).count() >= self.votes_needed()
    }

    fn connected_sentinels(&self, shared: &SentinelGlobals) -> impl Iterator<Item = &SentinelId> {
        self.sentinels.keys().filter(|id| shared.peers.get(*id).is_some_and(|peer| peer.link.is_connected()))
    }

    /// Returns whether enough of the Sentinels that voted for this one have just reported the master down. A vote alone
    /// does not imply that, because Sentinels vote for any candidate.
    pub(super) fn voters_agree(&self, cx: &Cx<'_>, shared: &SentinelGlobals, epoch: Epoch) -> bool {
        let vote = LeaderVote { epoch, leader: Some(shared.my_id.clone()) };
        let others = self.sentinels.values().filter(|watcher| {
            let is_fresh = watcher.agreed_ms.is_some_and(|at_ms| cx.steady_ms - at_ms <= ELECTION_MS);
            watcher.vote == vote && watcher.says_down && is_fresh
        });
        usize::from(self.vote == vote) + others.count() >= self.votes_needed()
    }

    /// Returns whether enough Sentinels consider the master down, and have not voted for another candidate.
    pub(super) fn voters_may_agree(&self, shared: &SentinelGlobals, epoch: Epoch) -> bool {
        let is_free = |vote: &LeaderVote| vote.epoch < epoch || vote.leader.as_ref() == Some(&shared.my_id);
        let others = self.sentinels.values().filter(|watcher| watcher.says_down && is_free(&watcher.vote));
        usize::from(is_free(&self.vote)) + others.count() >= self.votes_needed()
    }

    /// Returns whether no candidate can still win this epoch, assuming that disconnected Sentinels will not vote.
    pub(super) fn is_vote_split(&self, shared: &SentinelGlobals, epoch: Epoch) -> bool {
        let mut counts: BTreeMap<&SentinelId, usize> = BTreeMap::new();
        let mut missing = 0;
        let own = std::iter::once(&self.vote);
        for vote in own.chain(self.sentinels.values().map(|watcher| &watcher.vote)) {
            match &vote.leader {
                Some(leader) if vote.epoch == epoch => *counts.entry(leader).or_default() += 1,
                _ => missing += 1,
            }
        }
        let cannot_vote = |(id, watcher): &(&SentinelId, &PeerMasterView)| {
            let is_connected = shared.peers.get(*id).is_some_and(|peer| peer.link.is_connected());
            watcher.vote.epoch != epoch && !is_connected
        };
        missing -= self.sentinels.iter().filter(cannot_vote).count();
        counts.values().max().is_some_and(|most| most + missing < self.votes_needed())
    }

    /// Returns the delay before retrying an election that had no winner. The candidate with the smallest ID goes first,
    /// because purely random delays would split the vote again if persisting a vote is slow.
    pub(super) fn retry_delay_ms(&self, cx: &mut Cx<'_>, shared: &SentinelGlobals, epoch: Epoch) -> i64 {
        let goes_first = |(id, watcher): (&SentinelId, &PeerMasterView)| {
            *id < shared.my_id && watcher.vote.epoch == epoch && watcher.vote.leader.as_ref() == Some(id)
        };
        let waits = self.sentinels.iter().any(goes_first) || !self.can_elect(shared);
        cx.rng.i64(if waits { MAX_DELAY_MS / 2..MAX_DELAY_MS } else { 0..MAX_RETRY_DELAY_MS })
    }

    /// Starts a failover if the master is objectively down, and enough time has passed since the last attempt.
    pub(super) fn start_failover_if_needed(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) -> bool {
        let awaits_start =
            self.objectively_down.is_down && self.is_overdue && self.awaits_start_of_master(cx);
        if !std::mem::replace(&mut self.awaits_start, awaits_start) && awaits_start {
            let MasterProfile { name, address, .. } = &self.profile;
            let text = format!(
                "Start {address}, the master of {name}: it may have writes that no other server has. A replica \
                 replaces it after a minute, or immediately with SENTINEL FAILOVER {name}"
            );
            cx.out.push(super::SentinelAction::Log { level: LogLevel::Warning, text });
        }
        if !self.objectively_down.is_down || self.failover.is_some() || awaits_start {
            return false;
        }
        // An election that cannot be won would only bind the Sentinels that can confirm the master.
        if self.waits_for_replicas() && self.down_reports() < self.votes_needed() {
            return false;
        }
        if self.next_election_ms.is_some_and(|at_ms| cx.steady_ms < at_ms) {
            return false;
        }
        let comes_later = self.sentinels.iter().any(|(id, watcher)| watcher.says_down && *id < shared.my_id);
        let is_new = self.objectively_down.last_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < PRECEDENCE_MS);
        if !self.is_overdue && comes_later && is_new {
            return false;
        }
        if self.lacks_replica && (self.early_reason.is_some() || self.may_repeat_failover(cx)) {
            self.failover_started_ms = None;
        }
        let pause_ms = self.profile.options.failover_timeout_ms.saturating_mul(2);
        if let Some(started_ms) = self.failover_started_ms.filter(|at_ms| cx.steady_ms - at_ms < pause_ms) {
            if self.delay_logged_for_ms != Some(started_ms) {
                self.delay_logged_for_ms = Some(started_ms);
                let left_ms = pause_ms.saturating_sub(cx.steady_ms - started_ms);
                let text =
                    format!("Next failover delay: I will not start a failover for {} s", left_ms / 1000);
                cx.out.push(super::SentinelAction::Log { level: LogLevel::Notice, text });
            }
            return false;
        }
        let kind = if self.is_overdue { FailoverKind::Automatic } else { FailoverKind::Early };
        self.start_failover(cx, shared, kind);
        true
    }

    /// Returns whether a failover that found no suitable replica may be retried early.
    ///
    /// A master that is merely partitioned may still accept writes, which a failover would lose. An early retry must
    /// not lose writes that Redis Sentinels would have kept. So if the master may be partitioned, a retry is allowed in
    /// only two cases:
    ///
    /// * An unsynced replica was passed over. Redis Sentinels would already have promoted it.
    /// * The replica to promote is the previous master. Redis Sentinels, which fail over later, would have kept it.
    fn may_repeat_failover(&self, cx: &Cx<'_>) -> bool {
        let link = &self.server.link;
        let may_be_cut_off =
            link.ended_ms().is_none() && link.silence_ms(cx.steady_ms) > self.profile.options.down_after_ms;
        let has_refused = self.best_replica(cx, |replica| !self.has_synchronized(cx, replica)).is_some();
        self.best_replica(cx, |replica| self.has_synchronized(cx, replica)).is_some_and(|address| {
            !may_be_cut_off || has_refused || self.replicas[address].served_ms.is_some()
        })
    }

    /// Starts a coordinated failover if the master is about to shut down, and has asked for one. If an earlier candidate
    /// has stopped, as when it shares the master's machine, this completes its work.
    pub(super) fn start_handover_if_asked(&mut self, cx: &mut Cx<'_>, shared: &mut SentinelGlobals) -> bool {
        let is_asked = self.server.is_leaving() && self.server.is_current() && self.failover.is_none();
        if !is_asked {
            return false;
        }
        let has_stopped =
            |id: &SentinelId| shared.peers.get(id).is_some_and(|peer| !peer.link.is_connected());
        if self.next_election_ms.is_none() || self.vote.leader.as_ref().is_some_and(has_stopped) {
            // The voter that is about to exit with the master goes last.
            let leaving = self.own_voter(shared);
            let rank = |id| (Some(id) == leaving.as_ref(), id);
            let earlier =
                self.connected_sentinels(shared).filter(|id| rank(id) < rank(&shared.my_id)).count();
            let turn_ms = cx.steady_ms + earlier as i64 * PRECEDENCE_MS;
            self.next_election_ms = Some(self.next_election_ms.map_or(turn_ms, |at_ms| at_ms.min(turn_ms)));
        }
        let successor = match self.server.role {
            Some(ReportedRole::Master) => self.best_replica(cx, MonitoredReplica::can_take_over),
            _ => self.handed_over_to(cx),
        };
        if successor.is_none() || self.next_election_ms > Some(cx.steady_ms) {
            return false;
        }
        self.next_election_ms = Some(cx.steady_ms + VOTE_BINDS_MS);
        self.start_failover(cx, shared, FailoverKind::Coordinated);
        true
    }

    pub(super) fn start_failover(
        &mut self,
        cx: &mut Cx<'_>,
        shared: &mut SentinelGlobals,
        kind: FailoverKind,
    ) {
        let epoch = shared.current_epoch.saturating_add(1);
        shared.adopt_epoch(cx, &self.profile, epoch);
        self.failover = Some(FailoverAttempt::new(cx.steady_ms, epoch, kind));
        self.profile.warn(cx, "+try-failover", EventSubject::Master);
        self.lacks_replica = false;
        if kind == FailoverKind::Coordinated {
            // Refresh the replicas' status, so that the master is not left waiting for a replica that has just stopped
            // responding.
            for replica in self.replicas.values_mut() {
                replica.server.request_info(cx, self.profile.options.command("INFO"));
            }
        }
        // A failed fast failover must not delay the regular one after `down-after-milliseconds`.
        let is_early =
            kind == FailoverKind::Early || kind == FailoverKind::Coordinated && self.server.is_leaving();
        if !is_early {
            self.failover_started_ms = Some(cx.steady_ms + cx.rng.i64(0..MAX_DELAY_MS));
        }
    }
}
