//! Finds nodes whose addresses have changed, by resolving their host names and the names in `cluster-seeds`.
//!
//! A node that moves announces its new address when it connects to the others. That fails if all nodes have moved.
//! While a node is missing, names are therefore resolved, and each new address gets a *probe*: a link that closes after
//! one PING and PONG. Both nodes learn the other's address from these messages.
//!
//! **Invariant:** a probe never adds a node, because the address may belong to another cluster.

use super::node::{Node, NodeIdx};
use super::{BusAction, BusStateMachine, Cx, LinkId};
use crate::flags::NodeFlags;
use crate::id::{NodeId, NodeIp};
use crate::wire::MessageHeader;
use protocol::SeedHost;
use std::net::IpAddr;

/// A node counts as missing if it has not replied on a new link within this time.
pub(super) const MISSING_AFTER_MS: i64 = 500;
/// Bounds for the interval between name lookups, which is a tenth of the time that a node has been missing.
const MIN_INTERVAL_MS: i64 = 1000;
const MAX_INTERVAL_MS: i64 = 10_000;
const PROBE_TIMEOUT_MS: i64 = 3000;
/// How long the result of a successful probe is cached.
const ANSWER_VALID_MS: i64 = 60_000;
/// The maximum number of probes, counting both running probes and cached results.
const PROBES_MAX: usize = 2048;

#[derive(Default)]
pub(crate) struct AddressDiscovery {
    last_search_ms: i64,
    probes: Vec<AddressProbe>,
}

struct AddressProbe {
    address: (NodeIp, u16),
    link: LinkId,
    started_ms: i64,
    answered_by: Option<NodeId>,
}

impl BusStateMachine {
    /// Returns how long a node has been unreachable, or `None` if it is not missing.
    pub(super) fn missing_for_ms(&self, cx: &Cx<'_>, idx: NodeIdx) -> Option<i64> {
        let node = &self.nodes[idx];
        let is_awaited = idx != self.me && !node.in_handshake() && node.ping_sent_ms != 0;
        let missing_ms = cx.now_ms - node.ping_sent_ms;
        (is_awaited && self.answered_link_to(idx).is_none() && missing_ms >= MISSING_AFTER_MS)
            .then_some(missing_ms)
    }

    /// Expires old probes, and periodically resolves the names of the seeds and the missing nodes.
    pub(super) fn search_missing_nodes(&mut self, cx: &mut Cx<'_>) {
        let now_ms = cx.now_ms;
        let is_over = |probe: &mut AddressProbe| {
            now_ms - probe.started_ms
                > if probe.answered_by.is_some() { ANSWER_VALID_MS } else { PROBE_TIMEOUT_MS }
        };
        for probe in self.discovery.probes.extract_if(.., is_over).collect::<Vec<_>>() {
            self.close_link(cx, probe.link);
        }
        let missing =
            || self.nodes.iter().filter_map(|(idx, node)| Some((node, self.missing_for_ms(cx, idx)?)));
        let Some(shortest_ms) = missing().map(|(_, missing_ms)| missing_ms).min() else { return };
        if now_ms - self.discovery.last_search_ms < (shortest_ms / 10).clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS)
        {
            return;
        }
        let mut seeds = self.config.seeds.clone();
        seeds.extend(missing().filter_map(|(node, _)| seed_of(node)));
        seeds.sort();
        seeds.dedup();
        self.discovery.last_search_ms = now_ms;
        for SeedHost { host, bus_port } in seeds {
            cx.out.push(BusAction::Resolve { host, bus_port: bus_port.unwrap_or(self.config.bus_port) });
        }
    }

    /// Starts a probe, unless the node at this address is already known or being probed.
    pub(super) fn probe(&mut self, cx: &mut Cx<'_>, ip: NodeIp, bus_port: u16) {
        let address = (ip, bus_port);
        let is_reached = |idx: NodeIdx| idx == self.me || self.answered_link_to(idx).is_some();
        let is_there = |(idx, node): (NodeIdx, &Node)| {
            // Do not probe while the regular link is still being opened. The peer keeps only one incoming link per
            // node, so the probe would displace the regular link.
            let is_connecting = node
                .link
                .and_then(|link| self.links.get(link))
                .is_some_and(|link| cx.now_ms - link.created_ms < MISSING_AFTER_MS);
            idx != self.me
                && (node.address.ip, node.address.bus_port) == address
                && (is_reached(idx) || is_connecting)
        };
        let settles_it = |probe: &AddressProbe| match probe.answered_by {
            Some(id) => self.nodes.find(&id).is_some_and(is_reached),
            None => self.links.get(probe.link).is_some(),
        };
        let is_known = self.nodes.iter().any(is_there)
            || self.discovery.probes.iter().any(|probe| probe.address == address && settles_it(probe));
        if is_known {
            return;
        }
        self.discovery.probes.retain(|probe| probe.address != address);
        if self.discovery.probes.len() < PROBES_MAX {
            let link = self.links.open_outgoing(None, ip, cx.now_ms);
            self.discovery.probes.push(AddressProbe {
                address,
                link,
                started_ms: cx.now_ms,
                answered_by: None,
            });
            cx.out.push(BusAction::Connect { link, ip, bus_port });
        }
    }

    /// Processes the reply to a probe, and closes its link.
    pub(super) fn finish_probe(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) {
        if let Some(probe) = self.discovery.probes.iter_mut().find(|probe| probe.link == link) {
            probe.answered_by = Some(header.sender);
        }
        self.locate_sender(cx, link, header);
        self.close_link(cx, link);
    }
}

/// Returns the host name and port at which to look for a missing node.
fn seed_of(node: &Node) -> Option<SeedHost> {
    let address = if node.has(NodeFlags::NOADDR) { node.former_address } else { node.address };
    let ip = address.ip.as_str();
    // A host name in the IP field is resolved on every connection attempt, so it needs a lookup here only after the
    // address has been cleared.
    let is_former_name = node.has(NodeFlags::NOADDR) && ip.parse::<IpAddr>().is_err();
    let host = if node.hostname.is_empty() && is_former_name { ip } else { &node.hostname };
    let bus_port = Some(address.bus_port).filter(|port| *port != 0);
    (!host.is_empty()).then(|| SeedHost { host: host.to_owned(), bus_port })
}
