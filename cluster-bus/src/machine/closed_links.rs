//! Protects a running master whose peer may have mistaken a closed link for a [process exit](super::process_end).
//!
//! A *lease* is a time-limited promise from a *voter* (a master with slots) not to vote for this master's replicas. A
//! peer that sees a link close with a FIN takes that as evidence that this process has exited. Such evidence allows a
//! *fast failover*, which does not wait for leases to expire.
//!
//! The evidence can be false. A transparent proxy closes both of its connections with a FIN, and also turns a reset
//! into a FIN. So whenever a link that appears to be direct is closed gracefully, or closed by this node, the peer may
//! believe that this process has exited.
//!
//! The peer is then *in doubt* until it answers a lease request that was sent after its links were restored. By then
//! the peer has discarded the closed link, so a late FIN has no effect.
//!
//! **Invariant:** while a replica of this master is in doubt, leases from voters in doubt do not count. A fast failover
//! requires both the replica and the voters to have seen the link close.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId};

/// The maximum time that a peer stays in doubt, in node timeouts: one for a replica's evidence of the exit to expire,
/// and one for a lease to expire.
const DOUBT_TIMEOUTS: i64 = 2;

impl BusStateMachine {
    /// Records that a link was closed gracefully, or by this node. Requires: the link has not been removed yet.
    pub(super) fn note_close(&mut self, cx: &Cx<'_>, link: LinkId) {
        // An idle link is an extra, silent connection that exists only to detect a process exit. Its closing puts the
        // peer in doubt even if the peer's PONG never arrived, because the peer relies on the link as soon as it has
        // received the PING.
        let is_idle = self.is_idle_link(link) && self.links.is_up(link);
        if let Some(idx) =
            self.links.get(link).filter(|link| link.is_direct() || is_idle).and_then(|link| link.node)
        {
            let node = &mut self.nodes[idx];
            let was_in_doubt = node.in_doubt_since_ms.replace(cx.steady_ms).is_some();
            node.has_closed_idle_link = is_idle || was_in_doubt && node.has_closed_idle_link;
            self.todo.lease = true;
        }
    }

    /// Returns when the links to an in-doubt node were restored. Only a lease request sent after that time can clear
    /// the doubt. Returns `None` if the node is not in doubt, or its links are not restored yet.
    pub(super) fn can_clear_doubt_after_ms(&self, idx: NodeIdx) -> Option<i64> {
        let node = &self.nodes[idx];
        let answered_ms = |link: Option<LinkId>| self.links.get(link?)?.answered_ms;
        let idle = (node.has_closed_idle_link && node.is_voter()).then_some(node.idle_link);
        let mut links = [node.link, node.inbound].into_iter().chain(idle);
        links.try_fold(node.in_doubt_since_ms?, |after_ms, link| Some(after_ms.max(answered_ms(link)?)))
    }

    /// Records that a node had no evidence of a process exit when it received the lease request sent at `sent_ms`.
    pub(super) fn clear_doubt(&mut self, idx: NodeIdx, sent_ms: i64) {
        if self.can_clear_doubt_after_ms(idx).is_some_and(|after_ms| sent_ms > after_ms) {
            self.nodes[idx].in_doubt_since_ms = None;
        }
    }

    pub(super) fn expire_doubt(&mut self, cx: &Cx<'_>, idx: NodeIdx) {
        let lasts_ms = DOUBT_TIMEOUTS * self.config.node_timeout_ms + self.config.promise_margin_ms();
        self.nodes[idx].in_doubt_since_ms.take_if(|since_ms| cx.steady_ms - *since_ms > lasts_ms);
    }

    /// Whether a replica of this master might start a fast failover.
    pub(super) fn has_replica_in_doubt(&self) -> bool {
        self.me().replicas.iter().any(|idx| self.nodes[*idx].in_doubt_since_ms.is_some())
    }
}
