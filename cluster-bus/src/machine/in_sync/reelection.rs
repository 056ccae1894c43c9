//! A master whose candidate has disappeared stands for election itself. Its new epoch makes the pledges to that one void.
//!
//! ```text
//!  master                                   voters
//!     │◀──── an overdue pledge ───────────────│
//!     │───── vote request, greater epoch ────▶│ store no set of the candidate from now on
//!     │◀──── votes, with their newest sets ───│
//!     │ no set of a successor: takes the epoch, and proposes its set again
//! ```
//!
//! **Invariant:** a winner has no effect on data until its first set is stored: it serves no keys, gives an intact replica
//! no full sync, and makes no node intact. So a re-elected master can go on with the acknowledgements that it has. In an
//! asynchronous shard, a winner accepts no write without a lease, for which it needs one of these voters.

use crate::in_sync::Pledge;
use crate::machine::node::{Node, NodeIdx};
use crate::machine::send::Audience;
use crate::machine::vote::MEMBER_VOTE_MS;
use crate::machine::{Cx, Machine};

/// A stock winner needs no lease, and one of release 0.1.0 could not be elected again. Both the master and the voters check
/// this, because a node that has restarted cannot tell.
fn can_step_down(winner: &Node) -> bool {
    winner.in_sync.knows_reelection || !winner.seen_alive
}

impl Machine {
    /// Returns the newest pledge against a master, if its candidate should have won by now.
    pub(crate) fn overdue_pledge(&self, cx: &Cx<'_>, master: NodeIdx) -> Option<Pledge> {
        let node = &self.nodes[master];
        let pledge = self.pledges_against(master, node.config_epoch).max_by_key(|pledge| pledge.epoch)?;
        let candidate = &self.nodes[self.nodes.find(&pledge.candidate)?];
        let is_overdue = candidate.in_sync.pledged_ms.is_none_or(|ms| cx.steady_ms - ms >= MEMBER_VOTE_MS);
        let is_in_office = node.is_master() && !self.has_successor(master, node.config_epoch);
        (is_overdue && is_in_office && can_step_down(candidate)).then_some(*pledge)
    }

    /// Whether this master has voted for one of its replicas, which has not withdrawn.
    pub(crate) fn has_voted_for_successor(&self) -> bool {
        self.pledges_against(self.me, self.me().config_epoch).next().is_some()
    }

    /// Whether this node has voted to re-elect the predecessor of `master`, which can still win with that vote.
    pub(crate) fn votes_for_predecessor(&self, cx: &Cx<'_>, master: NodeIdx) -> bool {
        let is_recent = |pledged_ms| cx.steady_ms - pledged_ms < self.config.manual_failover_timeout_ms;
        self.pledges_against(master, self.nodes[master].config_epoch)
            .filter_map(|pledge| self.nodes.find(&pledge.candidate))
            .any(|idx| {
                self.nodes[idx].is_master() && self.nodes[idx].in_sync.pledged_ms.is_some_and(is_recent)
            })
    }

    /// Whether this master must be re-elected, and may win.
    pub(crate) fn needs_reelection(&self, cx: &Cx<'_>) -> bool {
        if self.is_in_manual_failover() {
            return self.is_outbidding_replica(cx);
        }
        let epoch = self.me().config_epoch;
        let is_opposed = || {
            self.overdue_pledge(cx, self.me).is_some()
                || self.nodes.iter().any(|(_, node)| node.is_voter() && node.in_sync.overdue_epoch > epoch)
        };
        let is_for_sets = self.in_sync.as_master.is_some() || self.needs_backing_as_voter();
        (is_for_sets && self.all_know_reelection() || self.lacks_only_a_lease(cx))
            && !self.is_in_doubt()
            && is_opposed()
            && !self.has_successor(self.me, epoch)
            && self.has_voters_for_sets()
    }

    /// Whether this asynchronous master has all data of its shard, and would accept writes if it had a lease.
    fn lacks_only_a_lease(&self, cx: &Cx<'_>) -> bool {
        // A predecessor that has not stepped down may have been re-elected, and still has its lease.
        let may_have_more = |node: &Node| node.is_master() || node.repl_offset > self.replication.repl_offset;
        self.writes_until_ms <= cx.steady_ms
            && !self.state.is_restarted_master
            && !self.state.has_lacked_data
            && !self.shard_peers().any(may_have_more)
            && self.can_outbid_winner()
    }

    /// Whether this master is asynchronous and stays, and a winner that the voters have not heard of cannot have accepted a
    /// write.
    pub(crate) fn can_outbid_winner(&self) -> bool {
        let grants_leases =
            |(idx, node): (NodeIdx, &Node)| idx == self.me || !node.is_voter() || node.lease.grants_leases;
        !self.is_synchronous()
            && !self.handover.is_leaving()
            && self.needs_lease()
            && self.nodes.iter().all(grants_leases)
            && self.shard_peers().all(can_step_down)
            && (!self.has_synchronous_shard() || self.all_know_reelection())
    }

    /// Whether this asynchronous master needs backing, for the elections of other shards. A winner in its shard serves at once, so
    /// its candidate gets the node timeout to show up.
    fn needs_backing_as_voter(&self) -> bool {
        self.has_synchronous_shard()
            && self.me().is_voter()
            && self.me().replicas.iter().any(|&idx| self.nodes[idx].is_failed())
    }

    /// An older node would not keep the invariant as a winner, nor the pledge to a master as a voter.
    pub(crate) fn all_know_reelection(&self) -> bool {
        self.nodes
            .iter()
            .all(|(idx, node)| idx == self.me || node.in_handshake() || node.in_sync.knows_reelection)
    }

    /// Requires: this master has its new epoch.
    pub(crate) fn continue_as_master(&mut self, cx: &mut Cx<'_>) {
        self.election.forget();
        self.in_sync
            .as_master
            .iter_mut()
            .for_each(|master| (master.has_changed, master.stored) = (true, None));
        self.todo.save_and_update();
        self.todo.save_and_sync();
        self.broadcast_pong(cx, Audience::Everybody);
    }
}
