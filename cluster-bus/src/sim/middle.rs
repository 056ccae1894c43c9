//! What proxies, firewalls and slow networks between the nodes do to connections, while all processes keep running.

use super::net::{End, Host, Proxy};
use super::world::World;

/// The close of a transparent proxy reaches a node at most this much later than its peers. Safety depends on that.
const CLOSE_SKEW_MS: i64 = 200;

/// Which connections of a host a fault concerns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Which {
    Outgoing,
    Incoming,
    All,
}

impl Which {
    pub(super) fn random(rng: &mut fastrand::Rng) -> Which {
        [Which::Outgoing, Which::Incoming, Which::All][rng.usize(..3)]
    }
}

impl World {
    /// Returns the established connections of a host, each with its own end and the other one.
    fn connections_of(&self, host: Host, which: Which) -> Vec<(u64, End, End)> {
        let select = |(id, connection): (&u64, &super::net::Connection)| match connection.ends {
            [Some(own), Some(other)] if own.host == host && which != Which::Incoming => {
                Some((*id, own, other))
            }
            [Some(other), Some(own)] if own.host == host && which != Which::Outgoing => {
                Some((*id, own, other))
            }
            _ => None,
        };
        self.network.connections.iter().filter_map(select).collect()
    }

    /// A proxy in front of the host closes its connections in order. Unless it is transparent, the host learns that at any
    /// later time. With `is_late`, the peers do.
    pub(super) fn close_by_proxy(&mut self, host: Host, which: Which, is_late: bool) {
        let late_ms = self.config.node_timeout_ms;
        let is_transparent = self.config.proxies[host] == Some(Proxy::Transparent);
        for (id, own, other) in self.connections_of(host, which) {
            self.network.close(id);
            // A close that is late for a master is late for its lease too.
            let is_master = self.machine(other.host).is_some_and(crate::Machine::is_master);
            let own_ms = self.rng.i64(0..if is_transparent { CLOSE_SKEW_MS } else { late_ms * 2 });
            let other_ms = self.rng.i64(0..if is_late && !is_master { late_ms } else { CLOSE_SKEW_MS });
            self.end_link_after(own_ms, own, true);
            self.end_link_after(other_ms, other, true);
        }
    }

    /// A firewall resets the connections of a host. New ones work.
    pub(super) fn reset_connections(&mut self, host: Host, which: Which) {
        self.close_streams(host);
        for (id, own, other) in self.connections_of(host, which) {
            self.network.close(id);
            self.break_links(vec![own, other], false);
        }
    }

    /// A firewall has forgotten the connections of a host, and drops their packets. New ones work.
    pub(super) fn forget_connections(&mut self, host: Host, which: Which) {
        for (id, ..) in self.connections_of(host, which) {
            self.network.close(id);
        }
    }

    /// The host publishes `count` messages, of which each occupies a link for `each_ms`.
    pub(super) fn publish_slowly(&mut self, host: Host, count: i64, each_ms: i64) {
        for _ in 0..count {
            for (id, ..) in self.connections_of(host, Which::Outgoing) {
                if let Some(connection) = self.network.connections.get_mut(&id) {
                    connection.last_arrival_ms[0] = connection.last_arrival_ms[0].max(self.now_ms) + each_ms;
                }
            }
            self.call(host, |machine, cx| machine.publish(cx, b"news", b"long", false));
        }
    }
}
