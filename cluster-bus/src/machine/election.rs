//! The candidate's side of elections: a replica requests votes, and replaces its master.
//!
//! ```text
//!                                      ┌─┐ another candidate has taken the epoch: asks again, in a new one
//!                                      ▼ │
//!  cause ──▶ scheduled ──delay over──▶ asking ──quorum──▶ promoted
//!               ▲                        │ 2 × node-timeout
//!               │                        ▼
//!               └───4 × node-timeout── expired
//! ```
//!
//! An election is scheduled when there is a *cause*, such as a failed master. If the cause disappears, the candidate
//! withdraws and notifies the *voters*, which are the masters with slots.
//!
//! In a synchronous shard, the candidates are *in-sync members*: replicas that hold every acknowledged write. A voter
//! keeps a *pledge*, a non-expiring record of its vote for such a candidate.

use super::node::{Node, NodeIdx};
use super::reelection::ReelectionReason;
use super::send::PongRecipients;
use super::{BusStateMachine, Cx, DatasetOrigin, MasterLinkState, notice};
use crate::flags::NodeFlags;
use crate::id::Epoch;
use crate::wire::MessageHeader;
use std::cmp::Reverse;

/// The delay that lets a master's replicas exchange their offsets.
pub(super) const EXCHANGE_DELAY_MS: i64 = 200;
/// The delay after the master's process exits. It avoids a failover if the master restarts quickly, or if the whole
/// cluster is being killed.
const RESTART_DELAY_MS: i64 = 300;
/// The election delay added for each sibling replica that has more data.
const RANK_DELAY_MS: i64 = 1000;
/// The election delay added for each sibling replica that has the same offset and wins the tie-break.
const TIE_DELAY_MS: i64 = 250;
/// The election delay added for each failed or exited master whose ID is smaller than that of this node's master. This
/// staggers the elections of different shards, so that they use different epochs.
const SHARD_DELAY_MS: i64 = 50;
/// The base delay between vote requests. It doubles every second attempt, and is multiplied by a random factor of 1 to
/// 3.
const RETRY_DELAY_MS: i64 = 100;
/// How long the master's FAIL flag may take to reach the voters.
const FAIL_SPREADS_MS: i64 = 1000;
/// The tolerance for comparing timestamps from gossip with those saved before a restart. Gossip timestamps have
/// one-second resolution.
const TIMES_DIFFER_MS: i64 = 2000;
/// How long an in-sync member waits after its election expires, which gives the master time to remove the member from
/// the in-sync set. A member also waits this long for a competing candidate.
const MEMBER_PAUSE_MS: i64 = 500;
/// The minimum interval between log lines that give the same reason for not failing over.
const RELOG_MS: i64 = 10_000;

/// Why a node runs for election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ElectionCause {
    /// The master has the FAIL flag.
    Failed,
    /// The master's [process exited](super::process_end) at `at_ms`, and this replica is in sync.
    Ended {
        at_ms: i64,
    },
    /// This replica is an [in-sync member](super::in_sync), and its master has stopped responding.
    Silent,
    /// This node is a master that must be re-elected. Some voters hold pledges for a candidate that has since
    /// disappeared, so they cannot tell whether this master was replaced. Winning in a greater epoch voids those
    /// pledges.
    Opposed(ReelectionReason),
    Manual,
}

/// The current election of this replica.
#[derive(Default)]
pub(crate) struct Election {
    /// Why this node is running for election, or `None` if there is no election.
    cause: Option<ElectionCause>,
    /// The scheduled start time, which may be in the past.
    starts_ms: i64,
    /// The part of the delay that is due to other replicas of the same master.
    rank_delay_ms: i64,
    /// Whether this election was already postponed for another replica of the same master.
    has_yielded: bool,
    /// Whether an in-sync member that should go first has requested votes while this node was doing so.
    is_outranked: bool,
    phase: ElectionPhase,
    /// The most recent reason for not failing over, kept to limit repeated log lines.
    obstacle: Option<FailoverBlocker>,
    logged_ms: i64,
}

/// The phase of an election. See the diagram in the module documentation.
#[derive(Default)]
enum ElectionPhase {
    #[default]
    Scheduled,
    Asking {
        /// One entry per epoch in which votes were requested. A late vote still counts toward its own epoch.
        attempts: Vec<EpochVotes>,
        /// When to request votes again. Set when there is a sign that the voters have refused.
        retry_ms: Option<i64>,
        /// When an in-sync member or a master requests votes again even without a sign of refusal. Earlier votes that
        /// were delayed by slow disks still count.
        repeat_ms: Option<i64>,
    },
    Expired,
}

/// The votes received in one epoch.
struct EpochVotes {
    epoch: Epoch,
    voters: Vec<NodeIdx>,
}

impl Election {
    /// Removes the votes and the start time, so that the next failure starts a new election.
    pub(super) fn forget(&mut self) {
        *self = Election::default();
    }

    pub(super) fn cause(&self) -> Option<ElectionCause> {
        self.cause
    }

    fn attempts(&self) -> &[EpochVotes] {
        if let ElectionPhase::Asking { attempts, .. } = &self.phase { attempts } else { &[] }
    }

    fn attempts_mut(&mut self) -> &mut [EpochVotes] {
        if let ElectionPhase::Asking { attempts, .. } = &mut self.phase { attempts } else { &mut [] }
    }

    /// Whether votes must be requested, for the first time or again. Requires: the election has started.
    fn is_request_due(&self, now_ms: i64) -> bool {
        match self.phase {
            ElectionPhase::Scheduled => true,
            ElectionPhase::Asking { retry_ms, repeat_ms, .. } => {
                retry_ms.into_iter().chain(repeat_ms).any(|at_ms| at_ms <= now_ms)
            }
            ElectionPhase::Expired => false,
        }
    }

    /// Records a vote request in a new epoch.
    fn ask(&mut self, epoch: Epoch, repeat_ms: Option<i64>) {
        let mut attempts = match std::mem::take(&mut self.phase) {
            ElectionPhase::Asking { attempts, .. } => attempts,
            ElectionPhase::Scheduled | ElectionPhase::Expired => Vec::new(),
        };
        attempts.push(EpochVotes { epoch, voters: Vec::new() });
        self.phase = ElectionPhase::Asking { attempts, retry_ms: None, repeat_ms };
    }

    /// Discards the votes, and delays the start until at least `until_ms`.
    fn postpone(&mut self, until_ms: i64) {
        (self.phase, self.starts_ms) = (ElectionPhase::Scheduled, self.starts_ms.max(until_ms));
    }

    pub(super) fn forget_node(&mut self, idx: NodeIdx) {
        for attempt in self.attempts_mut() {
            attempt.voters.retain(|voter| *voter != idx);
        }
    }

    /// Reschedules an in-sync member's next vote request. Called when the master is flagged FAIL, because voters that
    /// do not support in-sync sets refuse all earlier requests.
    pub(super) fn repeat_at(&mut self, at_ms: i64) {
        if let ElectionPhase::Asking { repeat_ms: Some(repeat_ms), .. } = &mut self.phase {
            *repeat_ms = at_ms;
        }
    }

    /// Whether this replica has requested votes, and can still win with them.
    pub(super) fn is_candidate(&self) -> bool {
        matches!(self.phase, ElectionPhase::Asking { .. })
    }
}

/// The reason why a replica does not replace its failed master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FailoverBlocker {
    DataAge,
    WaitingDelay,
    Expired,
    WaitingVotes,
}

impl FailoverBlocker {
    const fn text(self) -> &'static str {
        match self {
            FailoverBlocker::DataAge => {
                "Disconnected from master for longer than allowed. Its data is too old for \
                 cluster-replica-validity-factor."
            }
            FailoverBlocker::WaitingDelay => "Waiting the delay before I can start a new failover.",
            FailoverBlocker::Expired => "Failover attempt expired.",
            FailoverBlocker::WaitingVotes => "Waiting for votes, but majority still not reached.",
        }
    }
}

impl BusStateMachine {
    /// Runs the next step of the election, if it is due. Called on every tick and after relevant state changes.
    pub(super) fn advance_election(&mut self, cx: &mut Cx<'_>) {
        self.expire_manual_failover(cx);
        let Some((master, cause)) = self.master_to_replace(cx) else { return self.withdraw(cx) };
        if cause == ElectionCause::Failed && !self.data_is_fresh(cx.now_ms, master) {
            return self.log_obstacle(cx, master, FailoverBlocker::DataAge);
        }
        let timeout_ms = self.config.auth_timeout_ms();
        let pause_ms = if matches!(cause, ElectionCause::Silent | ElectionCause::Opposed(_)) {
            MEMBER_PAUSE_MS
        } else {
            timeout_ms
        };
        if self.election.cause != Some(cause) || cx.now_ms - self.election.starts_ms > timeout_ms + pause_ms {
            self.schedule_election(cx, master, cause);
        }
        self.update_rank(cx, master, cause);
        let age_ms = cx.now_ms - self.election.starts_ms;
        let quorum = self.votes_needed();
        let is_won =
            |attempt: &&EpochVotes| self.count_backed(&attempt.voters, |peer| &peer.vote_backing) >= quorum;
        let won = self.election.attempts().iter().rfind(is_won).map(|attempt| attempt.epoch);
        if won.is_none()
            && self.election.attempts().last().is_some_and(|attempt| attempt.voters.len() >= quorum)
        {
            // Enough votes arrived, but not all of them count: a concurrent election has left the voters disagreeing
            // about which nodes are voters. Yield to that election or retry.
            if self.yields_to_other_shard() {
                self.election.postpone(cx.now_ms + MEMBER_PAUSE_MS);
                return self.announce_withdrawal(cx);
            }
            self.retry_election(cx);
        }
        if age_ms < 0 {
            self.log_obstacle(cx, master, FailoverBlocker::WaitingDelay);
        } else if age_ms > timeout_ms {
            self.log_obstacle(cx, master, FailoverBlocker::Expired);
            let was_candidate = self.election.is_candidate();
            self.election.phase = ElectionPhase::Expired;
            if was_candidate && self.is_synchronous() {
                self.announce_withdrawal(cx);
            }
        } else if let Some(epoch) = won {
            self.win_election(cx, epoch);
        } else if !self.election.is_request_due(cx.now_ms) {
            self.log_obstacle(cx, master, FailoverBlocker::WaitingVotes);
        } else if std::mem::take(&mut self.election.is_outranked) {
            // The vote was split. If both candidates kept asking, each would keep the voters that it has.
            self.election.has_yielded = true;
            self.election.postpone(cx.now_ms + MEMBER_PAUSE_MS);
            self.announce_withdrawal(cx);
        } else {
            self.request_votes(cx, master);
        }
    }

    /// Returns the number of votes needed to win. A master seeking re-election needs votes from half of all voters, not
    /// counting its own vote. Any such set overlaps every quorum that could elect a successor.
    fn votes_needed(&self) -> usize {
        if self.me().is_voter() { self.state.size.div_ceil(2) } else { self.quorum() }
    }

    /// Returns the master of this node's shard and the cause for an election, or `None` if no election is needed.
    fn master_to_replace(&self, cx: &Cx<'_>) -> Option<(NodeIdx, ElectionCause)> {
        if self.me().is_master() {
            return self.needs_reelection(cx).map(|reason| (self.me, ElectionCause::Opposed(reason)));
        }
        let idx = self.me().master.filter(|_| self.me().is_replica())?;
        if self.manual.can_start() {
            return Some((idx, ElectionCause::Manual));
        }
        // A master with no keys to serve is only replaced manually.
        let is_needed =
            self.nodes[idx].is_voter() || !self.master_open_slots.is_empty() || self.transfers.has_prepared();
        if !self.may_take_over() || !is_needed {
            return None;
        }
        let is_member = self.is_electable_member();
        if is_member == Some(true) && self.is_only_master_silent() {
            return Some((idx, ElectionCause::Silent));
        }
        if self.nodes[idx].is_failed() && is_member != Some(false) {
            return Some((idx, ElectionCause::Failed));
        }
        if is_member.is_some() {
            return None;
        }
        // With `appendfsync always` and no other available replica, skip the fast failover and wait for the master,
        // which may restart soon. Once promoted, this node would hold the only copy of new writes, and they would be
        // lost if it also failed.
        let is_available = |other: &NodeIdx| *other != self.me && !self.nodes[*other].has(NodeFlags::FAILING);
        let may_return = !self.nodes[idx].has(NodeFlags::NOADDR);
        if self.replication.syncs_each_write
            && may_return
            && !self.nodes[idx].replicas.iter().any(is_available)
        {
            return None;
        }
        let at_ms = self.master_ended_while_in_sync(cx, idx)?;
        // A stock replica waits for the node timeout, so it could not use its better priority.
        let is_preferred_stock = |node: &Node| {
            !node.abilities.is_balas && !node.has(NodeFlags::FAILING) && node.priority < self.me().priority
        };
        if self.rivals(idx).any(is_preferred_stock) {
            return None;
        }
        (self.can_be_elected_early(idx) && !self.awaits_restart(cx, idx, at_ms))
            .then_some((idx, ElectionCause::Ended { at_ms }))
    }

    /// Whether this replica may replace its master without an operator's command.
    pub(super) fn may_take_over(&self) -> bool {
        !self.config.replica_no_failover
            && (!self.config.no_failover_if_empty || self.replication.repl_offset > 0)
            && !self.replication.has_skipped_writes
            && !self.handover.is_leaving()
    }

    /// Whether the master and a quorum of the voters support fast failover: an election that follows the master's
    /// process exit without waiting for the node timeout.
    fn can_be_elected_early(&self, master: NodeIdx) -> bool {
        let understands =
            |node: &Node| node.is_voter() && node.abilities.is_balas && node.abilities.grants_leases;
        let voters = self.nodes.iter().filter(|(idx, node)| *idx != master && understands(node)).count();
        understands(&self.nodes[master]) && voters >= self.quorum()
    }

    /// Cancels an election whose cause has disappeared, and notifies the voters. Until notified, they deny the master
    /// the lease that it needs to accept writes.
    fn withdraw(&mut self, cx: &mut Cx<'_>) {
        let was_candidate = self.election.is_candidate();
        self.election.forget();
        if was_candidate {
            self.announce_withdrawal(cx);
        }
    }

    /// Announces to all nodes that this node is no longer a candidate. Voters with a pledge are also notified on the
    /// link that carried the vote request.
    fn announce_withdrawal(&mut self, cx: &mut Cx<'_>) {
        if self.me().is_master() {
            // `send_set_to_voters` sends this master's newest in-sync set. Save the set first, or its version number
            // could be reused for a different set after a crash.
            self.todo.save_and_sync();
        }
        self.broadcast_pong(cx, PongRecipients::Everybody);
        self.send_set_to_voters(cx);
    }

    /// Whether this replica's data is recent enough for a failover (`cluster-replica-validity-factor`). One node
    /// timeout is subtracted, because the failure is detected only after this time.
    fn data_is_fresh(&self, now_ms: i64, master: NodeIdx) -> bool {
        let has_newest_remaining_data =
            self.replication.master_lost_data || self.has_lost_master_for_good(master);
        if self.config.replica_validity_factor == 0 || has_newest_remaining_data {
            return true;
        }
        let timeout_ms = self.config.node_timeout_ms;
        let age_ms = match (self.replication.master_link, self.replication.provenance) {
            (
                MasterLinkState::Up { last_interaction_ms: at_ms }
                | MasterLinkState::Down { since_ms: at_ms },
                _,
            )
            | (MasterLinkState::Never, DatasetOrigin::Replica { until_ms: at_ms }) => now_ms - at_ms,
            // This node is a former master that never synced with its successor, so it lacks all writes that the
            // successor accepted. It is still eligible if the successor failed within 1.5 node timeouts of this node's
            // last moment as master. Redis can take that long to detect a failure, so under Redis there would have been
            // no failover, and this node would still be the master.
            (MasterLinkState::Never, DatasetOrigin::Master { until_ms }) => {
                let served_ms = self.nodes[master].reported_alive_ms.unwrap_or(now_ms) - until_ms;
                return served_ms
                    <= timeout_ms.saturating_add(timeout_ms / 2).saturating_add(TIMES_DIFFER_MS);
            }
            (MasterLinkState::Never, DatasetOrigin::Restored) => return true,
            (
                MasterLinkState::Never,
                DatasetOrigin::Copy | DatasetOrigin::Foreign | DatasetOrigin::Unassigned,
            ) => return false,
        };
        // A loading master accepts no writes, so that time does not make the data older.
        let node = &self.nodes[master];
        let age_ms = age_ms - node.startup.map_or(0, |startup| node.data_received_ms - startup.since_ms);
        let age_ms = if age_ms > timeout_ms { age_ms - timeout_ms } else { age_ms };
        let limit_ms = timeout_ms.saturating_mul(self.config.replica_validity_factor);
        age_ms <= limit_ms.saturating_add(self.config.repl_ping_period_ms)
    }

    /// Whether there is no point in waiting for `master` to return with its data. That is the case if a different node
    /// replies at its address, which suggests that the master has lost its files.
    ///
    /// Also returns true if a different node replies at the address of an earlier master of the shard, and `master`
    /// outlived that master by less than a node timeout. Without fast failover, the earlier master would never have
    /// been replaced.
    fn has_lost_master_for_good(&self, master: NodeIdx) -> bool {
        let successor = &self.nodes[master];
        let was_replaced_early = |node: &Node| {
            let times = node.reported_alive_ms.zip(successor.reported_alive_ms);
            node.is_master()
                && node.shard == successor.shard
                && times.is_some_and(|(from_ms, to_ms)| (0..self.config.node_timeout_ms).contains(&(to_ms - from_ms)))
                // The times are reliable only if the other voters run Balas: after a restart, Redis reports the same
                // timestamp for all unreachable nodes.
                && self.nodes.iter().all(|(idx, other)| idx == master || !other.is_voter() || other.abilities.is_balas)
        };
        self.nodes
            .iter()
            .any(|(idx, node)| node.has(NodeFlags::NOADDR) && (idx == master || was_replaced_early(node)))
    }

    /// Returns the other replicas of `master` that may replace it.
    pub(super) fn rivals(&self, master: NodeIdx) -> impl Iterator<Item = &Node> {
        let others = self.nodes[master].replicas.iter().filter(|idx| **idx != self.me);
        others.map(|idx| &self.nodes[*idx]).filter(|node| !node.has(NodeFlags::NOFAILOVER))
    }

    /// Returns how many other replicas of `master` have more data.
    pub(super) fn rank(&self, master: NodeIdx) -> usize {
        self.rivals(master).filter(|node| node.repl_offset > self.replication.repl_offset).count()
    }

    /// Returns the election delay that lets better-ranked replicas of `master` go first.
    pub(super) fn rank_delay_ms(&self, master: NodeIdx) -> i64 {
        self.rank(master) as i64 * RANK_DELAY_MS + self.lost_ties(master) as i64 * TIE_DELAY_MS
    }

    /// Returns how many other replicas of `master` have the same offset and win the tie-break.
    fn lost_ties(&self, master: NodeIdx) -> usize {
        let wins_tie = |node: &&Node| {
            node.repl_offset == self.replication.repl_offset && node.tie_order() < self.me().tie_order()
        };
        self.rivals(master).filter(wins_tie).filter(|node| !node.has(NodeFlags::FAILING)).count()
    }

    fn schedule_election(&mut self, cx: &mut Cx<'_>, master: NodeIdx, cause: ElectionCause) {
        let has_rivals = self.rivals(master).next().is_some();
        let exchange_ms = if has_rivals { EXCHANGE_DELAY_MS } else { 0 };
        let goes_first = |(_, node): &(NodeIdx, &Node)| {
            let is_absent = node.is_failed() || node.process.ended_ms.is_some();
            node.is_voter() && is_absent && !node.replicas.is_empty() && node.id < self.nodes[master].id
        };
        let shards_ms = self.nodes.iter().filter(goes_first).count() as i64 * SHARD_DELAY_MS;
        let rank_delay_ms = self.rank_delay_ms(master);
        let delay_ms = match cause {
            ElectionCause::Manual | ElectionCause::Opposed(_) => 0,
            ElectionCause::Silent => self.member_delay_ms(master),
            ElectionCause::Failed => exchange_ms + shards_ms + rank_delay_ms,
            ElectionCause::Ended { at_ms } => {
                exchange_ms.max(at_ms + RESTART_DELAY_MS - cx.now_ms) + shards_ms + rank_delay_ms
            }
        };
        self.election = Election {
            cause: Some(cause),
            starts_ms: cx.now_ms + delay_ms,
            rank_delay_ms,
            ..Election::default()
        };
        let rank = self.rank(master) + self.lost_ties(master);
        let offset = self.replication.repl_offset;
        notice(
            cx,
            format!("Start of election delayed for {delay_ms} milliseconds (rank #{rank}, offset {offset})."),
        );
        // Send this node's offset to its sibling replicas, so that they can compute their ranks.
        self.broadcast_pong(cx, PongRecipients::MyShard);
    }

    /// Extends the election delay if this replica's rank has worsened.
    fn update_rank(&mut self, cx: &mut Cx<'_>, master: NodeIdx, cause: ElectionCause) {
        let added_ms = self.rank_delay_ms(master) - self.election.rank_delay_ms;
        let has_started = !matches!(self.election.phase, ElectionPhase::Scheduled);
        if has_started
            || matches!(cause, ElectionCause::Manual | ElectionCause::Silent | ElectionCause::Opposed(_))
            || added_ms <= 0
        {
            return;
        }
        self.election.starts_ms += added_ms;
        self.election.rank_delay_ms += added_ms;
        let rank = self.rank(master);
        notice(cx, format!("Replica rank updated to #{rank}, added {added_ms} milliseconds of delay."));
    }

    fn request_votes(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        if self.transfers.has_prepared() && !self.election.is_candidate() {
            // The shard is completing an atomic slot import, so the failed master may already have claimed the slots in
            // the next epoch without this replica's knowledge. Skip that epoch, so that this node wins with a greater
            // one.
            self.current_epoch = self.current_epoch.next();
        }
        self.current_epoch = self.current_epoch.next();
        let opposed_ms = (master == self.me).then(|| MEMBER_PAUSE_MS + cx.now_ms - self.election.starts_ms);
        let repeat_ms = opposed_ms.or(self.master_silent_ms()).map(|waited_ms| cx.now_ms + 2 * waited_ms);
        self.election.ask(self.current_epoch, repeat_ms);
        notice(cx, format!("Starting a failover election for epoch {}.", self.current_epoch));
        // The voters may not know of the failure yet, so send FAIL first. It uses the same links as the vote request,
        // which preserves the order.
        if self.nodes[master].is_failed() && cx.now_ms - self.nodes[master].fail_ms < FAIL_SPREADS_MS {
            self.broadcast_fail(cx, master);
        }
        self.send_set_to_voters(cx);
        self.broadcast_auth_request(cx);
        self.todo.save_and_sync();
        self.todo.update_state = true;
    }

    /// Schedules a retry if a message suggests that the voters refused the latest attempt: another node has requested
    /// votes in the same epoch or won it, or a greater epoch exists.
    pub(super) fn watch_epochs(
        &mut self,
        cx: &mut Cx<'_>,
        header: &MessageHeader<'_>,
        is_vote_request: bool,
    ) {
        let Some(epoch) = self.election.attempts().last().map(|attempt| attempt.epoch) else { return };
        let is_taken = header.config_epoch == epoch || (is_vote_request && header.current_epoch == epoch);
        if is_taken || header.current_epoch > epoch {
            self.retry_election(cx);
        }
    }

    /// Schedules a retry with randomized exponential backoff, so that competing candidates stop colliding.
    pub(super) fn retry_election(&mut self, cx: &mut Cx<'_>) {
        if let ElectionPhase::Asking { attempts, retry_ms: retry_ms @ None, .. } = &mut self.election.phase {
            let delay_ms = RETRY_DELAY_MS << ((attempts.len() - 1) / 2).min(6);
            *retry_ms = Some(cx.now_ms + cx.rng.i64(delay_ms..delay_ms * 3));
        }
    }

    /// Postpones this node's election so that `candidate`, a sibling replica with at least as much data, can finish its
    /// own. Voters may be deferring their votes for `candidate` until the master's lease expires, and a request in a
    /// greater epoch would invalidate those votes.
    ///
    /// In-sync members often start together, because each compares its own offset with an older one of its sibling. The
    /// one that is behind yields instead of retrying.
    pub(super) fn yield_to_candidate(&mut self, cx: &Cx<'_>, candidate: NodeIdx) {
        let node = &self.nodes[candidate];
        let election = &self.election;
        if election.cause.is_none() || election.has_yielded || node.master != self.me().master {
            return;
        }
        if election.is_candidate() {
            self.election.is_outranked |=
                election.cause == Some(ElectionCause::Silent) && self.goes_before_me(node);
        } else if node.repl_offset >= self.replication.repl_offset {
            self.election.has_yielded = true;
            let wait_ms = if self.is_synchronous() { MEMBER_PAUSE_MS } else { self.config.promise_ms() };
            self.election.postpone(cx.now_ms + wait_ms);
        }
    }

    /// Whether a sibling replica has more data, or the same and wins the tie-break.
    pub(super) fn goes_before_me(&self, node: &Node) -> bool {
        (node.repl_offset, Reverse(node.tie_order()))
            > (self.replication.repl_offset, Reverse(self.me().tie_order()))
    }

    /// Counts a master's vote. Ignores duplicate votes, and votes for epochs that are not part of this election.
    pub(super) fn count_vote(&mut self, sender: NodeIdx, epoch: Epoch) {
        let attempt = self.election.attempts_mut().iter_mut().find(|attempt| attempt.epoch == epoch);
        if let Some(attempt) = attempt
            && self.nodes[sender].is_voter()
            && !attempt.voters.contains(&sender)
        {
            attempt.voters.push(sender);
            self.todo.failover = true;
        }
    }

    pub(super) fn assert_election(&self) {
        let election = &self.election;
        let attempts = election.attempts();
        debug_assert!(election.cause.is_some() || !election.is_candidate(), "a candidate has no cause");
        debug_assert_eq!(election.is_candidate(), !attempts.is_empty(), "a candidate has asked in no epoch");
        debug_assert!(
            attempts.iter().map(|attempt| attempt.epoch).chain([self.current_epoch]).is_sorted(),
            "an epoch has gone back during an election"
        );
        debug_assert!(
            election
                .cause
                .is_none_or(|cause| matches!(cause, ElectionCause::Opposed(_)) == self.me().is_master()),
            "an election has outlasted the role of its candidate"
        );
    }

    fn win_election(&mut self, cx: &mut Cx<'_>, epoch: Epoch) {
        notice(cx, "Failover election won: I'm the new master.".to_owned());
        // Do not vote in any epoch up to the current one: the old master may have done so, and a shard gets only one
        // vote per epoch.
        self.obligations.abstain_until(self.current_epoch);
        if self.me().config_epoch < epoch {
            self.me_mut().config_epoch = epoch;
            notice(cx, format!("configEpoch set to {epoch} after successful failover"));
        }
        if self.me().is_master() { self.continue_as_master(cx) } else { self.replace_master(cx) }
    }

    /// Becomes a master, takes the old master's slots, and announces the change. Requires: this node already has its
    /// new configuration epoch.
    pub(super) fn replace_master(&mut self, cx: &mut Cx<'_>) {
        let Some(old) = self.me().master.filter(|_| self.me().is_replica()) else { return };
        let took_ms = self.failover_began_ms(old).map_or(0, |began_ms| (cx.now_ms - began_ms).max(0));
        let took_ms = took_ms.max(self.master_silent_ms().unwrap_or(0));
        self.stats.failovers.add(super::FailoverTiming { took_ms, ended_unix_ms: cx.now_ms });
        self.note_promotion(cx, old);
        self.become_master(cx);
        self.move_slots(old, self.me);
        self.inherit_open_slots(cx);
        self.inherit_transfers(cx);
        self.election.forget();
        self.update_state(cx);
        self.todo.save_and_update();
        self.todo.save_and_sync();
        self.broadcast_pong(cx, PongRecipients::Everybody);
        self.renew_lease(cx);
        self.reset_manual_failover(cx);
    }

    /// Returns when the failover began: the earliest of the master's process exit, its first unanswered ping, and
    /// CLUSTER FAILOVER.
    fn failover_began_ms(&self, master: NodeIdx) -> Option<i64> {
        let ended_ms = match self.election.cause {
            Some(ElectionCause::Ended { at_ms }) => Some(at_ms),
            _ => None,
        };
        let unanswered_ms = Some(self.nodes[master].ping_sent_ms).filter(|&sent_ms| sent_ms > 0);
        let asked_ms = self.manual.began_ms(self.config.manual_failover_timeout_ms);
        [ended_ms, unanswered_ms, asked_ms].into_iter().flatten().min()
    }

    /// Logs why the master is not replaced, when the reason changes and every [`RELOG_MS`]. Logs nothing in the first
    /// seconds after the failure, because waiting is normal then.
    fn log_obstacle(&mut self, cx: &mut Cx<'_>, master: NodeIdx, obstacle: FailoverBlocker) {
        if self.election.obstacle == Some(obstacle) && cx.now_ms - self.election.logged_ms < RELOG_MS {
            return;
        }
        self.election.obstacle = Some(obstacle);
        let master = &self.nodes[master];
        let since_ms = match self.election.cause {
            Some(ElectionCause::Ended { at_ms }) => Some(at_ms),
            _ => master.is_failed().then_some(master.fail_ms),
        };
        if since_ms.is_some_and(|since_ms| cx.now_ms - since_ms < self.config.node_timeout_ms + 5000) {
            return;
        }
        self.election.logged_ms = cx.now_ms;
        notice(cx, format!("Currently unable to failover: {}", obstacle.text()));
        if matches!(obstacle, FailoverBlocker::Expired | FailoverBlocker::WaitingVotes) {
            let votes = self.election.attempts().last().map_or(0, |attempt| attempt.voters.len());
            notice(
                cx,
                format!("Needed quorum: {}. Number of votes received so far: {votes}", self.votes_needed()),
            );
        }
    }
}
