//! The master's side of a synchronous shard: proposes in-sync sets, and determines which replicas the server waits for
//! and how long it may serve.
//!
//! The *in-sync set* lists the nodes that may be elected, called its *members*. Sets are ordered by their *stamp*
//! (epoch and version), and a set takes effect once a quorum of *voters* (masters with slots) has stored it. The
//! *roster* tracks the members, and the replicas that are joining or leaving the set.
//!
//! Replicas send periodic *echo* messages, and the master responds with timestamped *beats*. By echoing a beat's
//! timestamp, a member grants the master a *lease*: a period in which that member will not run for election.
//!
//! A node is *intact* if it has every acknowledged write. A restarted master is *in doubt* until it has compared its
//! data with that of its *witnesses*, the replicas on its roster.
//!
//! ```text
//!  start ─▶ in doubt ─ a member accepts its data ─▶ proposing ─ a quorum has stored the set ─▶ serving
//!                             promotion, CONFIG SET ────╯
//! ```

use super::LATE_MS;
use super::member::{ReplacedMaster, SILENCE_MS};
use crate::flags::NodeFlags;
use crate::id::NodeId;
use crate::in_sync::{InSyncSet, InSyncSetVersion};
use crate::machine::node::{Node, NodeIdx};
use crate::machine::{BusStateMachine, Cx, LinkId, LogLevel, log, notice};
use crate::wire::{HeartbeatKind, PingExtension, ShortMessage};
use roster::{ReplicaObservation, ReplicaRoster, RosterChange, RosterReviewContext};

/// The duration of the lease that a member's echo grants this master, measured from the echoed beat. To allow for clock
/// drift, it is shorter than the time that the member waits before running for election.
const LEASE_MS: i64 = SILENCE_MS - 100;
/// The minimum remaining lease for an echo to count as timely. With less, the lease would expire before the next echo.
const USEFUL_LEASE_MS: i64 = 150;
/// Echoes within this interval get a single beat, because each echo is sent on both links.
const SAME_ECHO_MS: i64 = 20;
/// The initial interval for resending a proposal. It backs off to `REPEAT_MS`, so that slow nodes can catch up.
const URGENT_REPEAT_MS: i64 = 200;
const REPEAT_MS: i64 = 2000;
/// How long the master must hold its lease without interruption before the count of unnecessary failovers is reset.
const STABLE_PERIOD_MS: i64 = 15_000;
/// How long a running replica gets to connect to its restarted master. After that, it is assumed to be unable to
/// continue from the master's data.
const ACCEPT_MS: i64 = 2000;

/// The conditions under which a synchronous master may send a reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CommitRule {
    /// The replicas that must acknowledge the writes that a reply depends on.
    pub awaited: Vec<NodeId>,
    /// Whether the voters have stored an in-sync set from this master. Until then, no write is committed.
    pub is_stored: bool,
}

/// The status reported in a replica's latest echo.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaEchoStatus {
    run: Option<u64>,
    is_intact: bool,
    is_leaving: bool,
    is_applying: bool,
}

/// The state of a synchronous shard's master.
pub(super) struct InSyncMasterState {
    pub roster: ReplicaRoster<NodeId>,
    pub proposal: Option<InSyncSetProposal>,
    pub has_changed: bool,
    /// Whether it is established that no witness has more data than this master. Even then, the master does not count
    /// as intact until its set is stored.
    has_newest_remaining_data: bool,
    /// While this master is in doubt: when it found that its only intact witness is outside the in-sync set.
    outsider_since_ms: Option<i64>,
    /// The replicas in the most recently stored set, or `None` if no set has been stored.
    pub stored: Option<Vec<NodeId>>,
    false_failovers: u8,
    /// The previous master, and a deadline. If it reappears before the deadline, the failover was unnecessary.
    suspect: Option<(ReplacedMaster, i64)>,
    began_unix_ms: i64,
    calm_since_ms: i64,
}

#[derive(Clone, Copy)]
pub(super) struct InSyncSetProposal {
    pub stamp: InSyncSetVersion,
    /// The proposal is in nodes.conf once `saved_changes` reaches this value.
    pub changes: u64,
    /// When the proposal was made, or `None` once a quorum has stored it.
    pub open_since_ms: Option<i64>,
}

/// When a proposal was sent to one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProposalSent {
    stamp: InSyncSetVersion,
    first_ms: i64,
    last_ms: i64,
}

impl BusStateMachine {
    /// Returns the conditions for sending replies, or `None` if this master does not wait for replicas.
    pub fn commit_rule(&self) -> Option<&CommitRule> {
        self.in_sync.rule.as_ref()
    }

    /// Returns the monotonic time until which this master may read or write keys.
    pub fn serves_until_ms(&self) -> i64 {
        self.in_sync.serves_until_ms.unwrap_or(i64::MAX)
    }

    /// Decides which replicas join or leave the in-sync set. `acked` contains the offsets acknowledged by the connected
    /// replicas. A synchronous master must call this about ten times per second.
    ///
    /// Requires: the server applied the current [`BusStateMachine::commit_rule`] before it sampled the offsets in `round`.
    pub fn review_replicas(&mut self, cx: &mut Cx<'_>, round: RosterReviewContext, acked: &[(NodeId, u64)]) {
        let start = cx.out.len();
        if self.is_in_doubt() {
            self.resolve_doubt(cx, acked);
        }
        if self.in_sync.as_master.is_some() && !self.is_in_doubt() {
            self.give_up_lost_successor(cx);
            let peers: Vec<ReplicaObservation<NodeId>> =
                self.nodes.indices().into_iter().filter_map(|idx| self.peer(cx, idx, acked)).collect();
            let changes = self.in_sync.as_master.as_mut().map(|master| master.roster.review(round, &peers));
            for (id, change) in changes.unwrap_or_default() {
                let label = self.nodes.find(&id).map_or_else(|| id.to_string(), |idx| self.label(idx));
                let level = if change == RosterChange::Listed { LogLevel::Notice } else { LogLevel::Warning };
                log(cx, level, change.describe(&label));
                if let Some(master) = &mut self.in_sync.as_master {
                    master.has_changed = true;
                }
            }
        }
        self.finish_call(cx, start);
    }

    /// Returns a node's status as input for `review_replicas`, or `None` if the node is neither on the roster nor a
    /// replica of this master.
    fn peer(
        &mut self,
        cx: &Cx<'_>,
        idx: NodeIdx,
        acked: &[(NodeId, u64)],
    ) -> Option<ReplicaObservation<NodeId>> {
        let has_answered = std::mem::take(&mut self.nodes[idx].in_sync.has_answered);
        let node = &self.nodes[idx];
        let is_awaited = self.in_sync.as_master.as_ref()?.roster.awaited().any(|id| *id == node.id);
        let state = &node.in_sync;
        let echo = self.echo_of(idx);
        let acked_offset = acked.iter().find(|(id, _)| *id == node.id).map(|(_, offset)| *offset);
        let is_linked = acked_offset.is_some() || self.answered_links(idx).next().is_some();
        (is_awaited || node.master == Some(self.me)).then(|| ReplicaObservation {
            id: node.id,
            acked_offset,
            has_answered,
            is_applying: echo.is_some_and(|echo| echo.is_applying),
            is_eligible: !node.abilities.is_stock
                && !node.has(NodeFlags::NOFAILOVER)
                && !echo.is_some_and(|echo| echo.is_leaving),
            is_ready: echo.is_some_and(|echo| echo.is_intact) && state.lease_until_ms > Some(cx.steady_ms),
            must_stay: self.failover_replica() == Some(idx)
                || state.promised_until_ms > Some(cx.steady_ms)
                || is_linked && self.may_be_unable_to_receive(cx, node),
        })
    }

    /// Whether the voters went silent at the same time as `replica`, which suggests that this master can send but not
    /// receive. The replica must then stay in the set: if the voters stored a set without it, no node could replace
    /// this master.
    fn may_be_unable_to_receive(&self, cx: &Cx<'_>, replica: &Node) -> bool {
        // Count silence only from this node's promotion, because the replica had no reason to send echoes here before
        // that.
        let began_ms = self.in_sync.as_master.as_ref().map_or(0, |master| master.began_unix_ms);
        let since_ms = replica.data_received_ms.max(began_ms) + LATE_MS;
        since_ms < cx.now_ms && self.has_voters_for_sets() && !self.hears_voters_after(since_ms)
    }

    /// Returns a replica's latest echo, or `None` if the replica has restarted since sending it.
    fn echo_of(&self, idx: NodeIdx) -> Option<ReplicaEchoStatus> {
        let mut runs =
            self.answered_links(idx).filter_map(|link| self.links.get(link)).map(|link| link.peer_run);
        self.nodes[idx].in_sync.echo.filter(|echo| runs.all(|run| run == echo.run))
    }

    /// Whether this master has restarted, and may lack acknowledged writes that a member still has.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_sync.as_master.as_ref().is_some_and(|master| !master.has_newest_remaining_data)
            && !self.in_sync.is_intact
    }

    /// Returns the replicas that an in-doubt master waits for: current and departing members that could return with
    /// their data. After a clean shutdown of a shard without persistence, a replica that has failed has no data left.
    pub(super) fn witnesses(&self) -> impl Iterator<Item = NodeIdx> {
        let awaited = self.in_sync.as_master.iter().flat_map(|master| master.roster.awaited());
        let may_have_data = |node: &Node| {
            let is_empty = self.replication.is_stopped_cache && node.is_failed();
            !node.has(NodeFlags::NOADDR) && node.shard == self.me().shard && !is_empty
        };
        awaited.filter_map(|id| self.nodes.find(id)).filter(move |idx| may_have_data(&self.nodes[*idx]))
    }

    /// Checks whether this restarted master has the newest remaining data. A witness with more data refuses to connect,
    /// so the check passes once an intact member has connected, or all witnesses have.
    fn resolve_doubt(&mut self, cx: &mut Cx<'_>, acked: &[(NodeId, u64)]) {
        let has_accepted = |idx: NodeIdx| acked.iter().any(|(id, _)| *id == self.nodes[idx].id);
        let is_confirmed = self.witnesses().any(|idx| has_accepted(idx) && self.is_intact_member(idx));
        let has_newest_remaining_data =
            self.witnesses().all(|idx| has_accepted(idx) && self.says_intact(idx).is_some());
        if self.in_sync.has_started && (is_confirmed || has_newest_remaining_data) {
            if !is_confirmed {
                let text = "No member of the in-sync set is guaranteed to have all acknowledged writes. This \
                            master has the newest remaining data and continues with it.";
                log(cx, LogLevel::Warning, text.to_owned());
            }
            if let Some(master) = &mut self.in_sync.as_master {
                master.has_newest_remaining_data = true;
            }
            self.in_sync.is_confirmed = is_confirmed;
            self.todo.update_state = true;
        } else {
            self.list_only_intact_witness(cx);
        }
    }

    /// Adds a dropped replica back to the set if it is the only intact witness, so that it can be elected.
    ///
    /// This breaks a deadlock that arises if the replica needs a full sync. The master refuses full syncs while it is
    /// in doubt, and stays in doubt until the replica connects. The replica cannot take over either, because it is not
    /// a member.
    ///
    /// This is safe because the witnesses include every replica in the last stored set. Either this replica is in that
    /// set, or the set has no intact member.
    fn list_only_intact_witness(&mut self, cx: &Cx<'_>) {
        let may_be_intact: Vec<NodeIdx> =
            self.witnesses().filter(|idx| self.says_intact(*idx) != Some(false)).collect();
        let outsider = match may_be_intact[..] {
            [idx] if self.says_intact(idx) == Some(true) && !self.is_intact_member(idx) => Some(idx),
            _ => None,
        };
        let members = self.my_set().map(|set| set.members.clone());
        let Some(master) = &mut self.in_sync.as_master else { return };
        master.outsider_since_ms = outsider.and(master.outsider_since_ms.or(Some(cx.steady_ms)));
        let is_due = master.outsider_since_ms.is_some_and(|since_ms| cx.steady_ms - since_ms >= ACCEPT_MS);
        if let Some((idx, mut members)) = outsider.zip(members).filter(|_| is_due) {
            members.push(self.nodes[idx].id);
            self.propose(cx, members);
        }
    }

    fn says_intact(&self, idx: NodeIdx) -> Option<bool> {
        self.echo_of(idx).map(|echo| echo.is_intact)
    }

    fn is_intact_member(&self, idx: NodeIdx) -> bool {
        self.membership(self.me, idx) == Some(true) && self.says_intact(idx) == Some(true)
    }

    /// Whether a full sync of `replica` could destroy the only copy of acknowledged writes.
    ///
    /// That is possible until this master's first set is stored. After a restart, the replica may have writes that this
    /// master has lost. After a promotion, the previous master may still be [re-elected](crate::machine::reelection),
    /// and relies on the replica to have the writes that it acknowledged.
    pub fn must_refuse_full_sync(&self, replica: &NodeId) -> bool {
        let may_be_intact = |idx| self.says_intact(idx) != Some(false);
        self.awaits_first_set()
            && (self.in_sync.is_intact
                || self.me().is_voter()
                || self.slots.has_open()
                || self.transfers.has_prepared())
            && self.nodes.find(replica).is_some_and(may_be_intact)
    }

    fn awaits_first_set(&self) -> bool {
        self.in_sync.as_master.as_ref().is_some_and(|master| master.stored.is_none())
    }

    /// Aborts a manual failover whose replica has restarted or gone silent, so that writes can resume.
    fn give_up_lost_successor(&mut self, cx: &mut Cx<'_>) {
        let (Some(idx), Some(master)) = (self.failover_replica(), &self.in_sync.as_master) else { return };
        let node = &self.nodes[idx];
        // The roster treats a high-latency replica as silent even though its echoes still arrive, so also check when
        // the last echo arrived.
        let is_silent = master.roster.is_silent(&node.id) && cx.steady_ms - node.in_sync.echoed_ms > LATE_MS;
        if is_silent || self.echo_of(idx).is_some_and(|echo| echo.run != self.manual.replica_run) {
            let text = "Manual failover aborted: the replica has restarted or does not answer.";
            log(cx, LogLevel::Warning, text.to_owned());
            self.reset_manual_failover(cx);
        }
    }

    /// Returns whether a replica may begin a manual failover. Unless this master is in doubt, it also starts waiting
    /// for that replica's acknowledgments before replying to clients.
    pub(crate) fn admit_successor(&mut self, replica: NodeIdx) -> bool {
        if self.is_in_doubt() {
            let is_no_better = |idx| match self.says_intact(idx) {
                Some(true) => !self.is_intact_member(idx) && self.says_intact(replica) == Some(true),
                said => said.is_some(),
            };
            return self.is_intact_member(replica) || self.witnesses().all(is_no_better);
        }
        let node = &self.nodes[replica];
        if let Some(master) = self.in_sync.as_master.as_mut().filter(|_| node.abilities.is_balas) {
            master.roster.admit(node.id);
        }
        true
    }

    pub(crate) fn process_echo(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        beat_ms: Option<u32>,
        [is_intact, is_leaving, is_applying]: [bool; 3],
    ) {
        if !self.me().is_master() || !self.in_sync.has_started {
            return;
        }
        let run = self.links.get(link).and_then(|link| link.peer_run);
        let id = self.nodes[sender].id;
        let now_ms = cx.steady_ms as u32;
        let peer = &mut self.nodes[sender].in_sync;
        // The sender is a replica, so any lease that this node granted it is obsolete.
        peer.echo = Some(ReplicaEchoStatus { run, is_intact, is_leaving, is_applying });
        peer.promised_until_ms = None;
        let until_ms =
            beat_ms.map(|beat_ms| cx.steady_ms - i64::from(now_ms.wrapping_sub(beat_ms)) + LEASE_MS);
        peer.has_answered |= until_ms > peer.lease_until_ms.max(Some(cx.steady_ms + USEFUL_LEASE_MS));
        if until_ms > peer.lease_until_ms {
            peer.lease_until_ms = until_ms;
            peer.echoed_ms = cx.steady_ms;
        }
        if beat_ms.is_none() || peer.beat_sent_ms.is_none_or(|sent_ms| cx.steady_ms - sent_ms >= SAME_ECHO_MS)
        {
            peer.beat_sent_ms = Some(cx.steady_ms);
            // A replica becomes intact by reaching the offset in a beat. Withhold the offset from a non-intact replica
            // until this master's first set is stored: before that, the previous master may still be re-elected, so
            // this master's data is not yet authoritative.
            let may_tell = !self.awaits_first_set() || self.says_intact(sender) == Some(true);
            let log_end = (self.in_sync.is_intact && may_tell).then_some(self.replication.repl_offset);
            for link in self.answered_links(sender) {
                self.send_short(cx, link, ShortMessage::Beat { sent_ms: now_ms, log_end });
            }
            if self.in_sync.as_master.is_none() {
                // Send the current set, because the replica has not yet learned that the shard is asynchronous.
                self.send_set(cx, sender, self.me);
            }
        }
        if let Some(master) = &mut self.in_sync.as_master
            && let Some((old, until_ms)) = master.suspect.take_if(|(old, _)| old.id == id)
            && old.silent_run == run
            && cx.steady_ms < until_ms
        {
            master.false_failovers = master.false_failovers.saturating_add(1);
            master.has_changed = true;
        }
    }

    /// Applies the configured replication mode, gets this master's in-sync set stored, and updates the commit rule.
    pub(super) fn advance_as_master(&mut self, cx: &mut Cx<'_>) {
        let is_wanted = self.config.is_synchronous || self.my_set().is_some();
        if self.in_sync.as_master.is_none() && is_wanted {
            self.begin_as_master(cx);
        }
        if self.in_sync.has_started && !self.is_in_doubt() {
            self.propose_if_due(cx);
        }
        self.send_proposal(cx);
        if !self.is_in_doubt() {
            self.count_answers(cx);
        }
        let Some(master) = &self.in_sync.as_master else {
            self.in_sync.rule = None;
            self.in_sync.serves_until_ms = None;
            return;
        };
        let lease_of = |id| self.nodes.find(id).and_then(|idx| self.nodes[idx].in_sync.lease_until_ms);
        let lease_ms = master.roster.electable().map(|id| lease_of(id).unwrap_or(i64::MIN)).min();
        self.in_sync.serves_until_ms = if master.stored.is_some() { lease_ms } else { Some(i64::MIN) };
        let awaited = master.roster.awaited().copied().collect();
        self.in_sync.rule = Some(CommitRule { awaited, is_stored: master.stored.is_some() });
    }

    fn begin_as_master(&mut self, cx: &Cx<'_>) {
        let predecessor = self.in_sync.watch.predecessor.take();
        let has_stopped = |id: &NodeId| {
            let promised_ms = self.nodes.find(id).and_then(|idx| self.nodes[idx].in_sync.promised_until_ms);
            predecessor.is_some_and(|old| old.id == *id) && promised_ms <= Some(cx.steady_ms)
        };
        let mut members = self.my_set().map_or(Vec::new(), |set| set.members.clone());
        members.retain(|id| *id != self.me().id && !has_stopped(id));
        let listed = members.clone();
        let mut roster = ReplicaRoster::new(members);
        let leaving = std::mem::take(&mut self.in_sync.were_leaving);
        leaving
            .into_iter()
            .filter(|id| predecessor.is_none() && !listed.contains(id))
            .for_each(|id| roster.admit(id));
        let has_newest_remaining_data = roster.awaited().next().is_none();
        for idx in self.nodes.indices() {
            let peer = &mut self.nodes[idx].in_sync;
            peer.echo = None;
            peer.stored = None;
        }
        self.in_sync.as_master = Some(InSyncMasterState {
            roster,
            proposal: None,
            has_changed: true,
            has_newest_remaining_data,
            outsider_since_ms: None,
            stored: None,
            false_failovers: self.my_set().map_or(0, |set| set.false_failovers),
            suspect: predecessor.map(|old| (old, cx.steady_ms + 2 * self.timeout_ms())),
            began_unix_ms: cx.now_ms,
            calm_since_ms: cx.steady_ms,
        });
    }

    fn propose_if_due(&mut self, cx: &mut Cx<'_>) {
        let id = self.me().id;
        let shard = self.me().shard;
        let epoch = self.me().config_epoch;
        let known = self.in_sync.sets.get(&shard).map(|set| (set.stamp, !set.members.is_empty()));
        let has_lease = cx.steady_ms < self.serves_until_ms();
        let Some(master) = &mut self.in_sync.as_master else { return };
        if !has_lease {
            master.calm_since_ms = cx.steady_ms;
        } else if master.false_failovers > 0 && cx.steady_ms - master.calm_since_ms > STABLE_PERIOD_MS {
            master.false_failovers = 0;
            master.has_changed = true;
        }
        let is_current = |proposal: InSyncSetProposal| {
            let has_old_epoch = proposal.open_since_ms.is_some() && proposal.stamp.epoch != epoch;
            known == Some((proposal.stamp, self.config.is_synchronous)) && !has_old_epoch
        };
        if std::mem::take(&mut master.has_changed) || !master.proposal.is_some_and(is_current) {
            let members = [id].into_iter().chain(master.roster.listed().copied());
            let members = members.filter(|_| self.config.is_synchronous).collect();
            self.propose(cx, members);
        }
    }

    /// Proposes a new set, unless a successor has already proposed one.
    fn propose(&mut self, cx: &Cx<'_>, members: Vec<NodeId>) {
        let shard = self.me().shard;
        let epoch = self.me().config_epoch;
        let last = self.in_sync.sets.get(&shard).map_or(InSyncSetVersion::default(), |set| set.stamp);
        let Some(master) = &mut self.in_sync.as_master else { return };
        if last.epoch > epoch {
            master.proposal = None;
            return;
        }
        let stamp = InSyncSetVersion { epoch, version: last.version.saturating_add(1) };
        let open_since_ms = master.proposal.and_then(|old| old.open_since_ms).or(Some(cx.steady_ms));
        master.proposal = Some(InSyncSetProposal { stamp, changes: self.in_sync.changes + 1, open_since_ms });
        let set = InSyncSet { shard, stamp, false_failovers: master.false_failovers, members };
        self.adopt_set(&set);
    }

    /// Repeats the proposal with the next stamp if another node has a different set with the same stamp. This happens
    /// if this master used the stamp before its nodes.conf was rolled back.
    pub(super) fn outbid_forgotten_set(&mut self, cx: &Cx<'_>, other: &InSyncSet) {
        let proposal = self.in_sync.as_master.as_ref().and_then(|master| master.proposal);
        let conflicts = |mine: &&InSyncSet| mine.stamp == other.stamp && *mine != other;
        if other.shard == self.me().shard
            && proposal.is_some_and(|proposal| proposal.stamp == other.stamp)
            && let Some(mine) = self.in_sync.sets.get(&other.shard).filter(conflicts)
        {
            self.propose(cx, mine.members.clone());
        }
    }

    /// Returns the newest proposal if it is saved in nodes.conf. An unsaved proposal must not be sent, because its
    /// stamp could be reused after a restart.
    fn saved_proposal(&self) -> Option<InSyncSetProposal> {
        self.in_sync
            .as_master
            .as_ref()?
            .proposal
            .filter(|proposal| proposal.changes <= self.in_sync.saved_changes)
    }

    /// Sends the proposal to the voters and replicas that have not confirmed it, on both links.
    fn send_proposal(&mut self, cx: &mut Cx<'_>) {
        let Some(InSyncSetProposal { stamp, open_since_ms, .. }) = self.saved_proposal() else { return };
        // The backoff starts with the first copy for each node, which may have been unreachable for a while.
        let is_repeat_due = |ProposalSent { first_ms, last_ms, .. }| {
            let waited_ms = if open_since_ms.is_some() { last_ms - first_ms } else { REPEAT_MS };
            cx.steady_ms - last_ms >= waited_ms.clamp(URGENT_REPEAT_MS, REPEAT_MS)
        };
        let is_due = |(idx, node): &(NodeIdx, &Node)| {
            let peer = &node.in_sync;
            // Until there is a quorum, also resend to voters that have confirmed. Each confirmation lists the masters
            // that its sender recognizes as voters, and confirmations count only if their senders recognize each other.
            // An updated list may therefore complete the quorum.
            (open_since_ms.is_some() || peer.stored != Some(stamp))
                && node.abilities.is_balas
                && (node.is_voter() || node.master == Some(self.me))
                && peer.proposed.filter(|sent| sent.stamp == stamp).is_none_or(is_repeat_due)
                && self.answered_links(*idx).next().is_some()
        };
        let due: Vec<NodeIdx> = self.nodes.iter().filter(is_due).map(|(idx, _)| idx).collect();
        for idx in due {
            let Some(set) = self.in_sync.sets.get(&self.me().shard).cloned() else { return };
            let proposed = &mut self.nodes[idx].in_sync.proposed;
            let first_ms =
                proposed.filter(|sent| sent.stamp == stamp).map_or(cx.steady_ms, |sent| sent.first_ms);
            *proposed = Some(ProposalSent { stamp, first_ms, last_ms: cx.steady_ms });
            for link in self.answered_links(idx) {
                self.send_heartbeat_with(
                    cx,
                    link,
                    HeartbeatKind::Pong,
                    vec![PingExtension::Proposal(set.clone())],
                );
            }
        }
    }

    /// Whether sets must be stored by the voters: there is a voter other than this node, and a majority of the voters
    /// support sets. A master without slots consults even a single voter, because a successor may have replaced this
    /// master and migrated the slots away.
    pub(crate) fn has_voters_for_sets(&self) -> bool {
        let voters = || self.nodes.iter().map(|(_, node)| node).filter(|node| node.is_voter());
        let count = voters().count();
        (count >= 2 || !self.me().is_voter())
            && voters().filter(|node| !node.abilities.is_stock).count() > count / 2
    }

    fn count_answers(&mut self, cx: &mut Cx<'_>) {
        let Some(proposal) = self.saved_proposal().filter(|proposal| proposal.open_since_ms.is_some()) else {
            return;
        };
        let has_stored = |(idx, node): &(NodeIdx, &Node)| {
            node.is_voter() && (*idx == self.me || node.in_sync.stored == Some(proposal.stamp))
        };
        let voters: Vec<NodeIdx> = self.nodes.iter().filter(has_stored).map(|(idx, _)| idx).collect();
        let has_quorum = self.count_backed(&voters, |peer| &peer.store_backing) > self.count_masters().0 / 2;
        if self.is_superseded(self.me, proposal.stamp.epoch, None)
            || self.has_voters_for_sets() && !has_quorum
        {
            return;
        }
        let Some(master) = &mut self.in_sync.as_master else { return };
        master.proposal = Some(InSyncSetProposal { open_since_ms: None, ..proposal });
        master.stored = Some(master.roster.listed().copied().collect());
        master.roster.set_stored();
        self.in_sync.is_intact = true;
        // Remove the departed replicas from nodes.conf.
        self.todo.save();
        if !self.config.is_synchronous {
            self.in_sync.as_master = None;
            notice(
                cx,
                "This shard has left replication-mode sync, so any of its replicas can be elected."
                    .to_owned(),
            );
        }
    }

    /// Returns the replicas that are leaving the set ([`ReplicaRoster::leaving`]), to be saved in nodes.conf.
    pub(crate) fn leaving_members(&self) -> Vec<NodeId> {
        match &self.in_sync.as_master {
            Some(master) => master.roster.leaving().copied().collect(),
            None => self.in_sync.were_leaving.clone(),
        }
    }
}
