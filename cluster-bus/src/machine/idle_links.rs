//! Idle links: a third connection between two masters, which stays silent after one PING and PONG.
//!
//! A connection that closes with a FIN is [evidence that the peer's process has exited](super::process_end). However,
//! when a process dies, the kernel resets any of its connections that have unread data, and both regular links are
//! usually busy. An idle link has no unread data, so it always closes with a FIN. The master with the smaller ID opens
//! the link.

use super::node::NodeIdx;
use super::{BusAction, BusStateMachine, Cx, LinkId};
use crate::wire::MessageHeader;
use std::ops::RangeInclusive;

/// Idle links are used only if the number of masters is in this range. Failover needs at least three masters. With more
/// than 16, a quorum is likely to see a FIN even without the extra connections.
const MASTERS: RangeInclusive<usize> = 3..=16;

impl BusStateMachine {
    /// Opens the idle link to a node. Replaces a link that gets no reply, or that predates the node's restart.
    pub(super) fn keep_idle_link(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let node = &self.nodes[idx];
        let is_wanted = MASTERS.contains(&self.state.size)
            && node.abilities.is_balas
            && self.exchanges_leases_with(node)
            && self.me().id < node.id;
        let outgoing = node.link.filter(|_| is_wanted).and_then(|link| self.links.get(link));
        let Some(outgoing) = outgoing.filter(|link| link.is_direct()) else { return };
        let ip = node.address.ip;
        let bus_port = node.address.bus_port;
        if let Some(old) = node.idle_link {
            let is_usable = self.links.get(old).is_some_and(|old| match old.answered_ms {
                Some(_) => old.peer_run == outgoing.peer_run,
                None => cx.now_ms - old.created_ms <= self.config.node_timeout_ms,
            });
            if is_usable {
                return;
            }
            self.close_link(cx, old);
        }
        let link = self.links.open_outgoing(Some(idx), ip, cx.now_ms);
        self.nodes[idx].idle_link = Some(link);
        cx.out.push(BusAction::Connect { link, ip, bus_port });
    }

    /// Returns the number of idle links. CLUSTER LINKS leaves them out, because tools expect two links for each node.
    pub fn idle_links(&self) -> usize {
        self.nodes.iter().filter(|(_, node)| node.idle_link.is_some()).count()
    }

    pub(super) fn is_idle_link(&self, link: LinkId) -> bool {
        self.links
            .get(link)
            .and_then(|entry| entry.node)
            .is_some_and(|idx| self.nodes[idx].idle_link == Some(link))
    }

    /// Processes the PING or the PONG of an idle link.
    pub(super) fn process_on_idle_link(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) {
        let Some(idx) = self.nodes.find(&header.sender).filter(|idx| *idx != self.me) else { return };
        let Some((entry, fields)) = self.links.get_mut(link).zip(header.balas) else { return };
        let is_new = entry.node.is_none();
        if !is_new && self.nodes[idx].idle_link != Some(link) {
            return;
        }
        entry.node = Some(idx);
        entry.answered_ms = Some(cx.steady_ms);
        entry.peer_run = Some(fields.run_id);
        entry.peer_endpoints = fields.endpoints;
        self.nodes[idx].data_received_ms = cx.now_ms;
        if is_new {
            if let Some(old) = self.nodes[idx].idle_link {
                self.close_link(cx, old);
            }
            self.nodes[idx].idle_link = Some(link);
            self.answer_ping(cx, link);
        }
    }
}
