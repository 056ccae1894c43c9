//! The client-facing addresses and the availability zone that a node announces.

use crate::id::{NodeAddress, NodeIp};

/// A node's `cluster-announce-client-*` and `availability-zone` settings. Unset values are empty or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFacingInfo {
    pub ipv4: NodeIp,
    pub ipv6: NodeIp,
    pub tcp_port: u16,
    pub tls_port: u16,
    pub zone: String,
}

/// How a client is connected, which determines the node addresses that it receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientConnectionKind {
    pub uses_tls: bool,
    pub uses_ipv6: bool,
    /// The client is on the nodes' network, and has asked for their internal addresses.
    pub is_internal: bool,
}

impl ClientFacingInfo {
    /// Returns the address to report to `client`. `own` is the node's internal address, which other nodes use.
    pub fn address(&self, own: NodeAddress, client: ClientConnectionKind) -> NodeAddress {
        if client.is_internal {
            return own;
        }
        let ip = if client.uses_ipv6 { self.ipv6 } else { self.ipv4 };
        let or = |announced: u16, own: u16| if announced == 0 { own } else { announced };
        NodeAddress {
            ip: if ip.is_empty() { own.ip } else { ip },
            tcp_port: or(self.tcp_port, own.tcp_port),
            tls_port: or(self.tls_port, own.tls_port),
            bus_port: own.bus_port,
        }
    }
}
