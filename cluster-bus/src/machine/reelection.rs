//! Re-election: a master runs for election itself if the replica that tried to replace it (the candidate) has
//! disappeared.
//!
//! Each *voter* (a master with slots) that voted for the candidate holds a *pledge*, which makes it assume that the
//! candidate may have won. The master's new epoch voids these pledges. Below, a *set* is an in-sync set (the electable
//! nodes of a synchronous shard), and a *lease* is the voters' time-limited permission to accept writes.
//!
//! ```text
//!  master                                   voters
//!     │◀──── an overdue pledge ───────────────│
//!     │───── vote request, greater epoch ────▶│ store no set of the candidate from now on
//!     │◀──── votes, with their newest sets ───│
//!     │ no set of a successor: takes the epoch, and proposes its set again
//! ```
//!
//! **Invariant:** the winner of an election has no effect on data until its first set is stored. It serves no keys,
//! starts no full sync of an *intact* replica (one that has all acknowledged writes), and marks no node as intact. A
//! re-elected master can therefore still rely on the acknowledgments that it has received. In an asynchronous shard, a
//! winner accepts no writes without a lease. That lease requires the consent of at least one voter that took part in
//! the re-election.

use super::node::{Node, NodeIdx};
use super::send::PongRecipients;
use super::vote::MEMBER_VOTE_MS;
use super::{BusStateMachine, Cx};
use crate::in_sync::VotePledge;

/// Why a master needs re-election. Each variant names an operation that is blocked while voters hold pledges for a
/// candidate that has disappeared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReelectionReason {
    /// The voters refuse to store this master's in-sync sets.
    StoreSet,
    /// The votes of this master do not count in the elections of synchronous shards.
    Vote,
    /// The voters would deny this master a lease for two node timeouts. Redis would have no such outage, because it
    /// would not have held the election so early.
    GetLease,
}

/// Whether a candidate that won unnoticed can be demoted without data loss. This is false for Redis and Valkey, which
/// accept writes without a lease.
///
/// A candidate that this process has never heard from passes the check. A master that has just restarted may therefore
/// get the wrong answer, so the voters run the check too.
fn can_step_down(winner: &Node) -> bool {
    winner.abilities.knows_reelection || !winner.seen_alive
}

impl BusStateMachine {
    /// Returns the newest pledge for a candidate to replace `master`, if that candidate should have won by now.
    pub(crate) fn overdue_pledge(&self, cx: &Cx<'_>, master: NodeIdx) -> Option<VotePledge> {
        let node = &self.nodes[master];
        let pledge = self.pledges_against(master, node.config_epoch).max_by_key(|pledge| pledge.epoch)?;
        let candidate = self.nodes.find(&pledge.candidate)?;
        let is_overdue = !self.obligations.has_voted_after(candidate, cx.steady_ms - MEMBER_VOTE_MS);
        let is_in_office = node.is_master() && !self.has_successor(master, node.config_epoch);
        (is_overdue && is_in_office && can_step_down(&self.nodes[candidate])).then_some(*pledge)
    }

    /// Whether this node has voted to re-elect the predecessor of `master`, recently enough that the predecessor can
    /// still win.
    pub(crate) fn votes_for_predecessor(&self, cx: &Cx<'_>, master: NodeIdx) -> bool {
        let since_ms = cx.steady_ms - self.config.manual_failover_timeout_ms;
        self.pledges_against(master, self.nodes[master].config_epoch)
            .filter_map(|pledge| self.nodes.find(&pledge.candidate))
            .any(|idx| self.nodes[idx].is_master() && self.obligations.has_voted_after(idx, since_ms))
    }

    /// Returns why this master must be re-elected, or `None` if it need not run or is not allowed to win.
    pub(super) fn needs_reelection(&self, cx: &Cx<'_>) -> Option<ReelectionReason> {
        let reason = if self.is_synchronous_master() {
            ReelectionReason::StoreSet
        } else if self.needs_backing_as_voter() {
            ReelectionReason::Vote
        } else if self.lacks_only_a_lease(cx) {
            ReelectionReason::GetLease
        } else {
            return None;
        };
        let epoch = self.me().config_epoch;
        let is_opposed = self.overdue_pledge(cx, self.me).is_some()
            || self.nodes.iter().any(|(_, node)| node.is_voter() && node.in_sync.overdue_epoch > epoch);
        let concerns_sets = reason == ReelectionReason::StoreSet || self.has_synchronous_shard();
        let may_win = is_opposed
            && !self.is_in_manual_failover()
            && !self.is_in_doubt()
            && !self.has_successor(self.me, epoch)
            && self.has_voters_for_sets()
            && (!concerns_sets || self.all_know_reelection());
        may_win.then_some(reason)
    }

    /// Whether this asynchronous master has all data of its shard, and would accept writes if it had a lease.
    fn lacks_only_a_lease(&self, cx: &Cx<'_>) -> bool {
        // Assume that any other master in this shard has newer writes. It is a predecessor that has not stepped down,
        // so it may have been re-elected and still hold its lease.
        let may_have_more = |node: &Node| node.is_master() || node.repl_offset > self.replication.repl_offset;
        self.writes_until_ms <= cx.steady_ms
            && !self.is_restart_unfinished(cx)
            && !self.state.has_lacked_data
            && !self.shard_peers().any(may_have_more)
            && self.can_outbid_winner()
    }

    /// Whether this asynchronous master can take a greater epoch without losing writes. It must not be shutting down,
    /// and all voters must enforce leases, so that a candidate that won unnoticed cannot have accepted any writes.
    fn can_outbid_winner(&self) -> bool {
        let grants_leases = |(idx, node): (NodeIdx, &Node)| {
            idx == self.me || !node.is_voter() || node.abilities.grants_leases
        };
        !self.is_synchronous()
            && !self.handover.is_leaving()
            && self.needs_lease()
            && self.nodes.iter().all(grants_leases)
            && self.shard_peers().all(can_step_down)
    }

    /// Whether this asynchronous master must be re-elected for its votes to count in the elections of synchronous
    /// shards. A candidate that won in this shard would serve immediately, so the master waits until a replica is
    /// flagged FAIL. That gives the candidate one node timeout to reappear.
    fn needs_backing_as_voter(&self) -> bool {
        self.has_synchronous_shard()
            && self.me().is_voter()
            && self.me().replicas.iter().any(|&idx| self.nodes[idx].is_failed())
    }

    /// Whether all nodes support re-election. A winner that runs Redis or Valkey would break this
    /// module's invariant.
    pub(crate) fn all_know_reelection(&self) -> bool {
        self.nodes
            .iter()
            .all(|(idx, node)| idx == self.me || node.in_handshake() || node.abilities.knows_reelection)
    }

    /// Ends a re-election, and announces the result to all nodes. Requires: this master has its new epoch.
    pub(crate) fn continue_as_master(&mut self, cx: &mut Cx<'_>) {
        self.election.forget();
        self.propose_set_again();
        self.todo.save_and_update();
        self.todo.save_and_sync();
        self.broadcast_pong(cx, PongRecipients::Everybody);
    }
}
