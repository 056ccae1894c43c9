//! Periodic work: reconnects, pings, failure detection and elections.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId};
use crate::flags::NodeFlags;
use crate::wire::HeartbeatKind;

/// The interval between pings to a random node.
const SAMPLE_INTERVAL_MS: i64 = 1000;
/// The number of nodes sampled for a random ping. The one with the oldest pong is chosen.
const SAMPLES: usize = 5;
/// Masters regularly exchange messages to renew their *leases* (promises not to vote for each other's replicas). A
/// master is pinged if its next such message is overdue by more than this.
const LEASE_LATE_MS: i64 = 100;

impl BusStateMachine {
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        self.blacklist.retain(|_, until_ms| *until_ms >= cx.now_ms);
        self.watch_ticks(cx);
        self.close_retired_links(cx);
        self.reconnect_all(cx);
        self.search_missing_nodes(cx);
        self.ping_random(cx);
        for idx in self.nodes.indices() {
            self.expire_doubt(cx, idx);
            self.watch_startup(cx, idx);
            self.check_node(cx, idx);
            self.keep_idle_link(cx, idx);
        }
        self.advance_votes(cx);
        self.leave_shared_shard(cx);
        self.tick_in_sync(cx);
        self.renew_lease(cx);
        self.check_lease(cx);
        self.announce_offset(cx);
        self.complete_inherited_imports(cx);
        self.expire_manual_failover(cx);
        self.advance_failback(cx);
        if self.me().is_replica() {
            self.advance_handover(cx);
            self.advance_manual_failover(cx);
            self.advance_election(cx);
            let has_sibling = self.me().master.is_some_and(|master| self.nodes[master].replicas.len() >= 2);
            if self.config.allow_replica_migration && has_sibling {
                let counts = self.count_replicas();
                if counts.orphaned_masters > 0 && counts.most >= 2 && counts.mine == counts.most {
                    self.migrate_if_needed(cx, counts.most);
                }
            }
        } else {
            self.advance_election(cx);
        }
        if !self.state.ok {
            self.todo.update_state = true;
        }
    }

    /// Connects to every node without a link, and removes nodes whose handshake has timed out.
    fn reconnect_all(&mut self, cx: &mut Cx<'_>) {
        self.pfail_nodes = 0;
        for idx in self.nodes.indices() {
            let node = &self.nodes[idx];
            if idx == self.me {
                continue;
            }
            let age_ms = cx.now_ms - node.created_ms;
            if node.in_handshake() && age_ms > self.config.handshake_timeout_ms() {
                self.delete_node(cx, idx);
                continue;
            }
            self.pfail_nodes += usize::from(node.is_pfail());
            if node.link.is_none() {
                self.connect(cx, idx);
            }
        }
    }

    fn ping_random(&mut self, cx: &mut Cx<'_>) {
        if cx.now_ms - self.last_sample_ms < SAMPLE_INTERVAL_MS {
            return;
        }
        self.last_sample_ms = cx.now_ms;
        let mut oldest: Option<NodeIdx> = None;
        for _ in 0..SAMPLES {
            let idx = self.nodes.random(cx.rng);
            let node = &self.nodes[idx];
            let is_excluded = node.has(NodeFlags::MYSELF.with(NodeFlags::HANDSHAKE));
            if is_excluded || node.ping_sent_ms != 0 || self.link_to(idx).is_none() {
                continue;
            }
            if oldest.is_none_or(|best| node.pong_received_ms < self.nodes[best].pong_received_ms) {
                oldest = Some(idx);
            }
        }
        if let Some(link) = oldest.and_then(|idx| self.link_to(idx)) {
            self.send_heartbeat(cx, link, HeartbeatKind::Ping);
        }
    }

    /// Checks one node: replaces its link if that is unresponsive, sends a ping if one is due, and flags the node as
    /// PFAIL after the node timeout.
    fn check_node(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let node = &self.nodes[idx];
        if node.has(NodeFlags::MYSELF.with(NodeFlags::HANDSHAKE)) {
            return;
        }
        let timeout_ms = self.config.node_timeout_ms;
        let ping_delay_ms = cx.now_ms - node.ping_sent_ms;
        let data_delay_ms = cx.now_ms - node.data_received_ms;
        // The node timeout is measured from the ping, so ping a master as soon as its lease traffic stops.
        let exchanges_leases = self.exchanges_leases_with(node);
        let is_late = exchanges_leases && data_delay_ms > self.lease_interval_ms() + LEASE_LATE_MS;
        let overdue = is_late || cx.now_ms - node.pong_received_ms > self.config.ping_interval_ms();
        let silent =
            node.ping_sent_ms != 0 && ping_delay_ms > timeout_ms / 2 && data_delay_ms > timeout_ms / 2;
        // Check the link only if a message is expected. Looking up every node's link would dominate the cost of a tick.
        let awaits_messages = node.ping_sent_ms != 0 || exchanges_leases;
        if let Some(link) = node.link.filter(|link| awaits_messages && self.is_stuck(cx, *link, silent)) {
            self.replace_link(cx, link);
        }
        self.repeat_meet(cx, idx);
        let node = &self.nodes[idx];
        let may_ping = node.ping_sent_ms != 0 || overdue || self.failover_replica() == Some(idx);
        if may_ping && let Some(link) = self.link_to(idx) {
            let is_unanswered =
                node.ping_sent_ms != 0 && ping_delay_ms.min(cx.now_ms - node.ping_repeated_ms) > timeout_ms;
            if is_unanswered && data_delay_ms <= timeout_ms / 2 {
                // The peer is alive, so ping it again. The earlier ping or its reply may have been dropped, because a
                // node sends nothing while it cannot save an epoch.
                return self.ping_again(cx, link, idx, HeartbeatKind::Ping);
            }
            if node.ping_sent_ms == 0 && overdue {
                return self.send_heartbeat(cx, link, HeartbeatKind::Ping);
            }
            if self.failover_replica() == Some(idx) {
                return self.ping_failover_replica(cx, idx);
            }
        }
        let is_unreachable = node.ping_sent_ms != 0 && ping_delay_ms.min(data_delay_ms) > timeout_ms;
        if is_unreachable
            || self.failed_startup_ms(idx).is_some_and(|since_ms| cx.now_ms - since_ms > timeout_ms)
        {
            self.mark_pfail(cx, idx);
        }
    }

    /// Sends a PING or MEET. If an earlier ping is still unanswered, the node timeout is still measured from that
    /// earlier ping.
    pub(super) fn ping_again(&mut self, cx: &mut Cx<'_>, link: LinkId, idx: NodeIdx, kind: HeartbeatKind) {
        let pending_since_ms = self.nodes[idx].ping_sent_ms;
        self.send_heartbeat(cx, link, kind);
        let node = &mut self.nodes[idx];
        if pending_since_ms != 0 {
            node.ping_sent_ms = pending_since_ms;
            node.ping_repeated_ms = cx.now_ms;
        }
    }

    /// Whether an outgoing link appears to be broken. `is_silent` means that the peer has not replied on any link for
    /// half the node timeout.
    fn is_stuck(&self, cx: &Cx<'_>, link: LinkId, is_silent: bool) -> bool {
        let Some(link) = self.links.get(link) else { return is_silent };
        let timeout_ms = self.config.node_timeout_ms;
        if is_silent {
            // Allow a full node timeout for the first pong on an established link.
            let awaits_first_pong = link.up && link.answered_ms.is_none();
            return cx.now_ms - link.created_ms > if awaits_first_pong { timeout_ms } else { timeout_ms / 2 };
        }
        // The peer is responding, possibly only on the incoming link. Closing the outgoing link drops its queued
        // Pub/Sub messages, so make sure that it is broken and not just slow.
        let is_quiet = cx.now_ms - link.received_ms.max(link.created_ms) > timeout_ms;
        let Some(node) = link.node.filter(|_| is_quiet).map(|idx| &self.nodes[idx]) else { return false };
        let lacks_pong =
            node.ping_sent_ms != 0 && cx.now_ms - node.ping_sent_ms > timeout_ms && !link.may_have_backlog();
        // A peer that has reported its socket addresses sends every lease renewal on this link, and sometimes a copy on
        // the other link. Pub/Sub traffic cannot delay the renewals here, because nodes publish only on their own
        // outgoing links. So if the lease is being renewed while this link stays quiet, the link is broken.
        let lacks_grants = link.peer_endpoints.is_some()
            && self.exchanges_leases_with(node)
            && node.lease.supports_at(cx.steady_ms + timeout_ms / 2);
        lacks_pong || lacks_grants
    }

    /// Resends MEET to a peer that has not connected back since CLUSTER MEET. The peer's handshake may have failed on a
    /// closed link, leaving it unaware of this node. Once the peer has connected, no more MEETs are sent, because they
    /// would undo a CLUSTER FORGET on the peer.
    fn repeat_meet(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let timeout_ms = self.config.handshake_timeout_ms();
        let node = &mut self.nodes[idx];
        let Some(sent_ms) = node.unanswered_meet_ms.filter(|sent_ms| cx.now_ms - sent_ms > timeout_ms) else {
            return;
        };
        node.unanswered_meet_ms = Some(cx.now_ms.max(sent_ms));
        if let Some(link) = self.link_to(idx) {
            self.send_heartbeat(cx, link, HeartbeatKind::Meet);
        }
    }
}
