//! Tracking the addresses of this node and its peers.

use super::links::Link;
use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId, notice};
use crate::flags::NodeFlags;
use crate::id::NodeAddress;
use crate::wire::MessageHeader;

impl BusStateMachine {
    /// Returns `(port, second_port)` for messages. The first is the client port for the transport that the bus uses.
    pub(super) fn ports_for_wire(&self, tcp_port: u16, tls_port: u16) -> (u16, u16) {
        if self.config.tls_cluster { (tls_port, tcp_port) } else { (tcp_port, tls_port) }
    }

    /// Returns `(tcp_port, tls_port)` for the `(port, second_port)` of a message.
    pub(super) fn ports_from_wire(&self, port: u16, second_port: u16) -> (u16, u16) {
        if self.config.tls_cluster { (second_port, port) } else { (port, second_port) }
    }

    /// Returns the client port for the transport that the bus uses (TLS or plain TCP).
    pub(super) fn client_port(&self, address: &NodeAddress) -> u16 {
        if self.config.tls_cluster { address.tls_port } else { address.tcp_port }
    }

    /// Returns the address that the sender of a message announces. The IP defaults to the connection's peer address.
    pub(super) fn announced_address(&self, link: LinkId, header: &MessageHeader<'_>) -> Option<NodeAddress> {
        let seen = self.links.get(link)?.peer_ip;
        let ip = if header.ip.is_empty() { seen } else { header.ip };
        let (tcp_port, tls_port) = self.ports_from_wire(header.port, header.second_port);
        let address = NodeAddress { ip, tcp_port, tls_port, bus_port: header.bus_port };
        (!ip.is_empty() && address.bus_port != 0).then_some(address)
    }

    /// Updates a node's address from its message. Ignores messages on the outgoing link to that node, because they show
    /// that the known address works.
    pub(super) fn update_address(
        &mut self,
        cx: &mut Cx<'_>,
        idx: NodeIdx,
        link: LinkId,
        header: &MessageHeader<'_>,
    ) {
        if self.nodes[idx].link == Some(link) || idx == self.me {
            return;
        }
        if let Some(address) = self.announced_address(link, header) {
            self.set_address(cx, idx, address);
        }
    }

    /// Records that the sender is alive, and updates its address unless it is reachable at its known address. Called
    /// when a node replies on a link that was not opened to reach that node.
    pub(super) fn locate_sender(&mut self, cx: &mut Cx<'_>, link: LinkId, header: &MessageHeader<'_>) {
        let Some(idx) = self.nodes.find(&header.sender) else { return };
        self.nodes[idx].data_received_ms = cx.now_ms;
        if self.answered_link_to(idx).is_none() {
            self.update_address(cx, idx, link, header);
        }
    }

    pub(super) fn set_address(&mut self, cx: &mut Cx<'_>, idx: NodeIdx, address: NodeAddress) {
        if self.nodes[idx].address == address {
            return;
        }
        if let Some(old) = self.nodes[idx].link {
            self.close_link(cx, old);
        }
        let node = &mut self.nodes[idx];
        node.address = address;
        node.flags.remove(NodeFlags::NOADDR);
        let label = self.label(idx);
        let port = self.client_port(&address);
        notice(cx, format!("Address updated for node {label}, now {}:{port}", address.ip));
        self.todo.save_and_update();
    }

    /// Clears a node's address, because a different node has replied there. The node then times out like any other
    /// unresponsive node.
    pub(super) fn remove_address(&mut self, idx: NodeIdx) {
        let node = &mut self.nodes[idx];
        node.flags.insert(NodeFlags::NOADDR);
        node.former_address = std::mem::take(&mut node.address);
        self.todo.save();
        self.todo.routing = true;
    }

    /// Learns this node's IP from the local address of a link that received a PING or MEET, unless
    /// `cluster-announce-ip` is set.
    ///
    /// A MEET always sets the IP, and makes it the preferred IP. A PING replaces a known IP in only two cases: it
    /// arrived at the preferred IP, or it came from a cluster member and no member is still connected to the old IP.
    pub(super) fn learn_own_ip(&mut self, cx: &mut Cx<'_>, link: LinkId, is_meet: bool) {
        let Some(&Link { local_ip, node: sender, .. }) = self.links.get(link) else { return };
        if self.config.announce_ip.is_some() || local_ip.is_empty() {
            return;
        }
        if is_meet {
            self.preferred_ip = local_ip;
        }
        let own_ip = self.me().address.ip;
        if own_ip == local_ip {
            return;
        }
        let inbound = || self.nodes.iter().filter_map(|(_, node)| self.links.get(node.inbound?));
        let is_outdated = sender.is_some() && inbound().all(|link| link.local_ip != own_ip);
        if own_ip.is_empty() || local_ip == self.preferred_ip || is_outdated {
            self.me_mut().address.ip = local_ip;
            notice(cx, format!("IP address for this node updated to {local_ip}"));
            self.todo.save();
            self.todo.routing = true;
        }
    }
}
