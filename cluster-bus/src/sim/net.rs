//! Simulated connections.

use crate::{LinkId, NodeIp};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

/// The index of a simulated host. It does not change when the process restarts.
pub(super) type Host = usize;

type Frame = Arc<[u8]>;

/// The minimum and maximum delay of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delays {
    pub min_ms: i64,
    pub max_ms: i64,
}

/// A proxy in front of a host. When one side of a connection ends, even with a reset, the proxy closes the other side
/// gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    ChangesPorts,
    /// Rewrites the source IP address, but not the port.
    KeepsPorts,
    /// Preserves both the source IP address and the port.
    Transparent,
}

impl Proxy {
    /// Returns the source address as seen on the far side of the proxy.
    pub(super) fn translate(self, source: SocketAddr) -> SocketAddr {
        match self {
            Proxy::ChangesPorts => SocketAddr::new(source.ip(), source.port().wrapping_add(1)),
            Proxy::KeepsPorts => SocketAddr::new([192, 0, 2, 1].into(), source.port()),
            Proxy::Transparent => source,
        }
    }
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub host: Host,
    /// The process that owns this end. See `Node::process`.
    pub process: u32,
    pub link: LinkId,
}

/// A connection, initiated by `ends[0]`.
#[derive(Debug)]
pub(super) struct Connection {
    pub ends: [Option<End>; 2],
    /// The destination address.
    pub target: (NodeIp, u16),
    /// The messages in flight and their arrival times, indexed by the sending end. A `None` frame represents a graceful
    /// close.
    pub in_flight: [VecDeque<(i64, Option<Frame>)>; 2],
    pub last_arrival_ms: [i64; 2],
}

/// All connections, addresses and network faults.
#[derive(Debug, Default)]
pub struct Network {
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) by_link: HashMap<(Host, LinkId), u64>,
    pub(super) addresses: HashMap<(NodeIp, u16), Host>,
    /// Pairs of hosts (from, to) whose messages do not arrive.
    pub(super) blocked: HashSet<(Host, Host)>,
    /// Hosts that refuse all connections although their process is running.
    pub(super) refusing: HashSet<Host>,
    /// Hosts that accept incoming connections, but cannot open outgoing ones.
    pub(super) cannot_connect: HashSet<Host>,
    next: u64,
}

impl Network {
    pub(super) fn open(&mut self, opener: End, target: (NodeIp, u16)) -> u64 {
        self.next += 1;
        let connection = Connection {
            ends: [Some(opener), None],
            target,
            in_flight: [VecDeque::new(), VecDeque::new()],
            last_arrival_ms: [0, 0],
        };
        self.connections.insert(self.next, connection);
        self.by_link.insert((opener.host, opener.link), self.next);
        self.next
    }

    pub(super) fn close(&mut self, id: u64) -> Option<Connection> {
        let connection = self.connections.remove(&id)?;
        for end in connection.ends.iter().flatten() {
            // Link IDs are reused after a restart, so remove the entry only if it still refers to this connection.
            if self.by_link.get(&(end.host, end.link)) == Some(&id) {
                self.by_link.remove(&(end.host, end.link));
            }
        }
        Some(connection)
    }

    /// Returns the IDs of the connections that have an end in the given process.
    pub(super) fn of_process(&self, host: Host, process: u32) -> Vec<u64> {
        let touches =
            |c: &Connection| c.ends.iter().flatten().any(|end| (end.host, end.process) == (host, process));
        self.connections.iter().filter(|(_, c)| touches(c)).map(|(id, _)| *id).collect()
    }

    pub(super) fn is_blocked(&self, from: Host, to: Host) -> bool {
        self.blocked.contains(&(from, to))
    }

    /// Returns whether messages arrive in both directions.
    pub(super) fn can_talk(&self, a: Host, b: Host) -> bool {
        !self.is_blocked(a, b) && !self.is_blocked(b, a)
    }
}
