//! Exchanges the nodes' [client-facing addresses](ClientFacingInfo) and replica priorities.
//!
//! They travel in Valkey's heartbeat extensions. Redis 8 would misread the IPv4 extension as its internal secret, so
//! the extensions are sent only to peers that have identified themselves as Valkey or Balas. This is tracked per link,
//! because a node can restart with different server software.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId};
use crate::for_clients::ClientFacingInfo;
use crate::id::NodeIp;
use crate::wire::{HeartbeatKind, MessageHeader, PingExtension};

impl BusStateMachine {
    /// Records which extensions a link's peer supports.
    pub(super) fn note_valkey_extensions(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        header: &MessageHeader<'_>,
    ) {
        let Some(entry) = self.links.get_mut(link) else { return };
        let was_known = std::mem::replace(&mut entry.has_valkey_extensions, header.has_valkey_extensions());
        // Send the extensions right away. The first ping on this link omitted them, which made the peer clear its
        // stored values.
        if !was_known && !link.is_incoming() && !self.valkey_extensions(link).is_empty() {
            self.send_heartbeat(cx, link, HeartbeatKind::Pong);
        }
    }

    /// Returns the extensions that carry this node's client-facing addresses, zone and priority in a heartbeat on `link`.
    pub(super) fn valkey_extensions(&self, link: LinkId) -> Vec<PingExtension<'_>> {
        if !self.links.get(link).is_some_and(|link| link.has_valkey_extensions) {
            return Vec::new();
        }
        let ClientFacingInfo { ipv4, ipv6, tcp_port, tls_port, zone } = &self.me().for_clients;
        let priority = self.me().priority;
        let extensions = [
            (!ipv4.is_empty()).then_some(PingExtension::ClientIpv4(ipv4.as_str().as_bytes())),
            (!ipv6.is_empty()).then_some(PingExtension::ClientIpv6(ipv6.as_str().as_bytes())),
            (*tcp_port != 0).then_some(PingExtension::ClientTcpPort(*tcp_port)),
            (*tls_port != 0).then_some(PingExtension::ClientTlsPort(*tls_port)),
            (!zone.is_empty()).then_some(PingExtension::Zone(zone.as_bytes())),
            (priority != 0).then_some(PingExtension::ReplicaPriority(priority)),
        ];
        extensions.into_iter().flatten().collect()
    }

    /// Stores the client-facing addresses, zone and priority from a heartbeat.
    pub(super) fn process_valkey_extensions(
        &mut self,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
        extensions: &[PingExtension<'_>],
    ) {
        self.nodes[sender].priority = header.balas.map_or(0, |fields| fields.priority);
        let mut announced = ClientFacingInfo::default();
        for extension in extensions {
            match extension {
                PingExtension::ClientIpv4(ip) => announced.ipv4 = NodeIp::from_bytes(ip).unwrap_or_default(),
                PingExtension::ClientIpv6(ip) => announced.ipv6 = NodeIp::from_bytes(ip).unwrap_or_default(),
                PingExtension::ClientTcpPort(port) => announced.tcp_port = *port,
                PingExtension::ClientTlsPort(port) => announced.tls_port = *port,
                PingExtension::Zone(zone) => announced.zone = String::from_utf8_lossy(zone).into_owned(),
                PingExtension::ReplicaPriority(priority) => self.nodes[sender].priority = *priority,
                _ => {}
            }
        }
        if self.nodes[sender].for_clients != announced {
            self.nodes[sender].for_clients = announced;
            self.todo.routing = true;
        }
    }
}
