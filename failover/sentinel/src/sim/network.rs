//! Simulated firewalls, proxies and container networks between a server and the other hosts.

use super::server::Link;
use super::world::{Host, World};
use protocol::link::{CloseKind, EndpointsDigest};
use std::collections::BTreeMap;

/// The kind of proxy in front of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Proxy {
    #[default]
    None,
    /// Rewrites the address or port, so that the server and the client see different endpoints.
    Changing,
    Transparent,
}

impl Proxy {
    /// Returns the endpoints of the connection with ID `number`, as seen by the client and by the server.
    pub(super) fn endpoints(self, number: u64) -> (EndpointsDigest, EndpointsDigest) {
        let seen = |bits| EndpointsDigest::from_bits(bits).expect("numbers begin at 1");
        (seen(number), seen(if self == Proxy::Changing { !number } else { number }))
    }

    /// Returns the kind of close that one side sees when its peer closes with `end`. A proxy turns a reset into a
    /// graceful close.
    pub(super) fn passes_on(self, end: CloseKind) -> CloseKind {
        if self == Proxy::None { end } else { CloseKind::Closed }
    }
}

/// How connection attempts to an isolated server fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Barrier {
    Refuses,
    /// Packets are silently dropped, as when a container has been removed.
    Drops,
}

#[derive(Default)]
pub(super) struct Network {
    pub proxies: BTreeMap<Host, Proxy>,
    pub barriers: BTreeMap<Host, Barrier>,
}

impl Network {
    pub(super) fn proxy_of(&self, host: Host) -> Proxy {
        self.proxies.get(&host).copied().unwrap_or_default()
    }

    pub(super) fn refuses(&self, host: Host) -> bool {
        self.barriers.get(&host) == Some(&Barrier::Refuses)
    }

    pub(super) fn drops(&self, host: Host) -> bool {
        self.barriers.get(&host) == Some(&Barrier::Drops)
    }
}

impl World {
    /// Puts a proxy in front of a server, or removes it. This forces the Sentinels to reconnect.
    pub(super) fn set_proxy(&mut self, host: Host, proxy: Proxy) {
        self.network.proxies.insert(host, proxy);
        self.cut(host, &self.sentinels().collect::<Vec<Host>>(), CloseKind::Broken);
    }

    pub(super) fn random_barrier(&mut self) -> Barrier {
        if self.rng.bool() { Barrier::Refuses } else { Barrier::Drops }
    }

    /// Disconnects Sentinels and replicas from a running server, sometimes sparing one, and blocks new connections. If
    /// the server has a proxy, the proxy exits, which closes the connections gracefully. Otherwise, a firewall resets
    /// them.
    pub(super) fn isolate(&mut self, host: Host, barrier: Barrier) {
        self.network.barriers.insert(host, barrier);
        let end = self.network.proxy_of(host).passes_on(CloseKind::Broken);
        let spared = self.rng.usize(..3 * self.sentinels().end);
        self.cut(host, &self.sentinels().filter(|&other| other != spared).collect::<Vec<Host>>(), end);
        let link = Link::Up { host, started: self.started(host) };
        for replica in self.servers().filter(|&other| other != spared) {
            if self.server(replica).link == link {
                self.server_mut(replica).link = Link::Down { since_ms: self.now_ms, was_in_sync: true };
            }
        }
    }
}
