//! Connection faults caused by proxies, firewalls and slow networks, while all processes keep running.

use super::net::{End, Host, Proxy};
use super::world::World;

/// When a transparent proxy closes a connection, the node behind it notices at most this long after the peer does.
/// Failover safety depends on this bound.
const CLOSE_SKEW_MS: i64 = 200;

/// Which of a host's connections a fault affects.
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
    /// Returns a host's established connections, each as (ID, local end, remote end).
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

    /// Makes the proxy in front of a host close its connections gracefully. Unless the proxy is transparent, the host
    /// may take up to two node timeouts to notice. With `is_late`, peers that are replicas may take up to one node
    /// timeout.
    pub(super) fn close_by_proxy(&mut self, host: Host, which: Which, is_late: bool) {
        let late_ms = self.config.node_timeout_ms;
        let is_transparent = self.config.proxies[host] == Some(Proxy::Transparent);
        for (id, own, other) in self.connections_of(host, which) {
            self.network.close(id);
            // Never notify a master late: it would also be late to give up its lease (its time-limited right to accept
            // writes).
            let is_master = self.machine(other.host).is_some_and(crate::BusStateMachine::is_master);
            let own_ms = self.rng.i64(0..if is_transparent { CLOSE_SKEW_MS } else { late_ms * 2 });
            let other_ms = self.rng.i64(0..if is_late && !is_master { late_ms } else { CLOSE_SKEW_MS });
            self.end_link_after(own_ms, own, true);
            self.end_link_after(other_ms, other, true);
        }
    }

    /// Simulates a firewall that resets a host's connections. New connections are unaffected.
    pub(super) fn reset_connections(&mut self, host: Host, which: Which) {
        self.close_streams(host);
        for (id, own, other) in self.connections_of(host, which) {
            self.network.close(id);
            self.break_links(vec![own, other], false);
        }
    }

    /// Simulates a firewall that loses track of a host's connections and silently drops their packets. New connections
    /// are unaffected.
    pub(super) fn forget_connections(&mut self, host: Host, which: Which) {
        for (id, ..) in self.connections_of(host, which) {
            self.network.close(id);
        }
    }

    /// Makes a host publish `count` messages, each of which occupies its outgoing links for `each_ms`.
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
