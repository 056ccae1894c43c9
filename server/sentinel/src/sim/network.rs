//! What stands between a server and the other hosts: firewalls, proxies, and the network of a container.

use super::server::Link;
use super::world::{Host, World};
use protocol::link::{CloseKind, EndpointsDigest};
use std::collections::BTreeMap;

/// What the connections to a server pass through.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Proxy {
    #[default]
    None,
    /// The server sees another address or port than the client.
    Changing,
    Transparent,
}

impl Proxy {
    /// Returns how the client and the server see the connection with this number.
    pub(super) fn endpoints(self, number: u64) -> (EndpointsDigest, EndpointsDigest) {
        let seen = |bits| EndpointsDigest::from_bits(bits).expect("numbers begin at 1");
        (seen(number), seen(if self == Proxy::Changing { !number } else { number }))
    }

    /// Returns how one side sees the end that the other side has caused. Proxies do not pass resets on.
    pub(super) fn passes_on(self, end: CloseKind) -> CloseKind {
        if self == Proxy::None { end } else { CloseKind::Closed }
    }
}

/// What happens to new connections to a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Barrier {
    Refuses,
    /// Nothing answers, as at the address of a container that has ended.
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
    /// Puts a proxy in front of a server, or removes it. The Sentinels must connect again.
    pub(super) fn set_proxy(&mut self, host: Host, proxy: Proxy) {
        self.network.proxies.insert(host, proxy);
        self.cut(host, &self.sentinels().collect::<Vec<Host>>(), CloseKind::Broken);
    }

    pub(super) fn random_barrier(&mut self) -> Barrier {
        if self.rng.bool() { Barrier::Refuses } else { Barrier::Drops }
    }

    /// Ends the connections of Sentinels and replicas to a running server, and prevents new ones. Without a proxy, a
    /// firewall resets them. A proxy ends, and so closes them in order.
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
