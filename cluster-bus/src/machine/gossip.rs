//! Gossip: which nodes a heartbeat describes, and how received entries are processed.

use super::node::{Node, NodeIdx};
use super::{BusStateMachine, Cx, LogLevel, log};
use crate::flags::NodeFlags;
use crate::id::{NodeAddress, ShardId};
use crate::wire::GossipEntry;

/// The minimum number of entries per heartbeat, if the cluster has enough nodes.
const MIN_ENTRIES: usize = 3;

/// How far in the future a gossiped pong time may be. A later time is ignored, because the sender's clock is wrong.
const CLOCK_TOLERANCE_MS: i64 = 500;

impl BusStateMachine {
    /// Returns entries for a random tenth of the nodes, plus all PFAIL nodes. A tenth is enough for a majority of the
    /// masters to learn of a failure within twice the node timeout.
    pub(super) fn pick_gossip(&mut self, cx: &mut Cx<'_>) -> Vec<GossipEntry> {
        self.heartbeats_sent += 1;
        let serial = self.heartbeats_sent;
        // Do not count this node or the receiver.
        let mut fresh = self.nodes.len().saturating_sub(2);
        let wanted = (self.nodes.len() / 10).max(MIN_ENTRIES).min(fresh);
        let mut entries = Vec::with_capacity(wanted + self.pfail_nodes);
        for _ in 0..wanted * 3 {
            if entries.len() >= wanted || fresh == 0 {
                break;
            }
            let idx = self.nodes.random(cx.rng);
            let node = &self.nodes[idx];
            if idx == self.me || node.is_pfail() || node.gossiped_in == serial {
                continue;
            }
            fresh -= 1;
            let is_excluded = node.in_handshake() || (node.has(NodeFlags::NOADDR) && !node.is_failed());
            if is_excluded || (node.link.is_none() && node.slots.is_empty()) {
                continue;
            }
            entries.push(self.gossip_about(node));
            self.nodes[idx].gossiped_in = serial;
        }
        if self.pfail_nodes > 0 {
            let pfail = self.nodes.iter().filter(|(_, node)| is_gossiped_pfail(node));
            entries.extend(pfail.map(|(_, node)| self.gossip_about(node)));
        }
        entries
    }

    fn gossip_about(&self, node: &Node) -> GossipEntry {
        let (port, second_port) = self.ports_for_wire(node.address.tcp_port, node.address.tls_port);
        // If the node has been unreachable since before this process started, report the saved time at which contact
        // was lost. If that node had replaced a master, the former master uses this time to work out how long its
        // successor served, and thus whether its own data is recent enough for a failover.
        let missed_ms = node.missed_before_ms.filter(|_| !node.seen_alive);
        GossipEntry {
            node: node.id,
            ping_sent_s: (missed_ms.unwrap_or(node.ping_sent_ms) / 1000) as u32,
            pong_received_s: (missed_ms.unwrap_or(node.pong_received_ms) / 1000) as u32,
            ip: node.address.ip,
            port,
            bus_port: node.address.bus_port,
            flags: node.flags,
            second_port,
        }
    }

    /// Processes the gossip entries received from a known node.
    pub(super) fn process_gossip(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, entries: &[GossipEntry]) {
        for entry in entries {
            match self.nodes.find(&entry.node) {
                Some(idx) => self.process_gossip_about_known_node(cx, sender, idx, entry),
                None => self.process_gossip_about_unknown_node(cx, entry),
            }
        }
    }

    fn process_gossip_about_known_node(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        idx: NodeIdx,
        entry: &GossipEntry,
    ) {
        let failing = entry.flags.any(NodeFlags::FAILING);
        if self.reports_failures(sender) && idx != self.me {
            self.process_failure_report(cx, sender, idx, failing);
        }
        let alive_ms = i64::from(entry.ping_sent_s.max(entry.pong_received_s)) * 1000;
        if self.nodes[sender].is_voter() && (1..=cx.now_ms + CLOCK_TOLERANCE_MS).contains(&alive_ms) {
            self.nodes[idx].reported_alive_ms = self.nodes[idx].reported_alive_ms.max(Some(alive_ms));
        }
        if failing {
            return;
        }
        self.use_gossiped_pong_time(cx, idx, entry);
        // If this node has lost contact with the gossiped node but the sender has not, try the address that the sender
        // uses.
        let address = self.gossiped_address(entry);
        let node = &self.nodes[idx];
        let reachable_there = !entry.flags.any(NodeFlags::NOADDR) && address.bus_port != 0;
        // Before the node timeout, switch only if the sender received a pong after this node's unanswered ping.
        let is_newer = entry.ping_sent_s == 0 && i64::from(entry.pong_received_s) * 1000 > node.ping_sent_ms;
        let is_lost = node.has(NodeFlags::FAILING) || (is_newer && self.missing_for_ms(cx, idx).is_some());
        if idx != self.me && is_lost && reachable_there {
            self.set_address(cx, idx, address);
        }
    }

    /// Adopts a newer pong time from a gossip entry, which saves this node a ping.
    fn use_gossiped_pong_time(&mut self, cx: &Cx<'_>, idx: NodeIdx, entry: &GossipEntry) {
        let pong_ms = i64::from(entry.pong_received_s) * 1000;
        let believable = pong_ms <= cx.now_ms + CLOCK_TOLERANCE_MS;
        if believable
            && self.nodes[idx].ping_sent_ms == 0
            && pong_ms > self.nodes[idx].pong_received_ms
            && self.count_reports(cx.now_ms, idx) == 0
        {
            self.nodes[idx].pong_received_ms = pong_ms;
        }
    }

    /// Adds an unknown node with the ID from the gossip. There is no handshake: the address may now belong to a node
    /// of another cluster, and a handshake would join the two clusters.
    fn process_gossip_about_unknown_node(&mut self, cx: &mut Cx<'_>, entry: &GossipEntry) {
        let address = self.gossiped_address(entry);
        if entry.flags.any(NodeFlags::NOADDR.with(NodeFlags::HANDSHAKE))
            || address.ip.is_empty()
            || address.bus_port == 0
            || self.is_blacklisted(&entry.node, cx.now_ms)
            || self.nodes.is_full()
        {
            return;
        }
        let flags = entry.flags.only(NodeFlags::GOSSIPED);
        let mut node = Node::new(entry.node, ShardId::random(cx.rng), flags, cx.now_ms);
        node.address = address;
        if flags.any(NodeFlags::FAIL) {
            node.fail_ms = cx.now_ms;
        }
        // Re-electing a master can require that all known nodes support re-election. A failing node may never report
        // its capabilities, and would then block it forever, so assume that the node has this support. That is safe,
        // because any vote from the node also reports its real capabilities.
        node.abilities.knows_reelection = flags.any(NodeFlags::FAILING);
        log(cx, LogLevel::Debug, format!("Learned of node {} at {}", entry.node, address.ip));
        self.nodes.add(node);
        self.todo.save();
        self.todo.routing = true;
    }

    fn gossiped_address(&self, entry: &GossipEntry) -> NodeAddress {
        let (tcp_port, tls_port) = self.ports_from_wire(entry.port, entry.second_port);
        NodeAddress { ip: entry.ip, tcp_port, tls_port, bus_port: entry.bus_port }
    }
}

fn is_gossiped_pfail(node: &Node) -> bool {
    node.is_pfail() && !node.in_handshake()
}
