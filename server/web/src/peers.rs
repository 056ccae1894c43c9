//! Limits the total number of connections, and the request rate per address. The caller passes in the time.
//!
//! A new connection is never refused, because it may be a health probe. At the limit, the address with the most
//! connections loses its longest-idle one.

use acl::network;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

const CONNECTIONS_MAX: usize = 256;
/// The sustained rate per address is one request per interval. Faster requests are delayed.
const INTERVAL_MS: i64 = 5;
/// The burst allowance: `BURST_MS / INTERVAL_MS` requests can be served without delay.
const BURST_MS: i64 = 500;
/// The maximum rate-limiting delay. A request that would have to wait longer is rejected.
const WAIT_MAX_MS: i64 = 1000;

/// The open connections. `H` is a handle that can close one.
pub(crate) struct ConnectionLimiter<H> {
    connections: HashMap<u64, TrackedConnection<H>>,
    /// For each recently active address, the time at which its leaky bucket will be empty.
    busy_until_ms: HashMap<IpAddr, i64>,
}

struct TrackedConnection<H> {
    network: IpAddr,
    /// The time of the last request, or when the connection was accepted.
    active_ms: i64,
    handle: H,
}

impl<H> ConnectionLimiter<H> {
    pub(crate) fn new() -> ConnectionLimiter<H> {
        ConnectionLimiter { connections: HashMap::new(), busy_until_ms: HashMap::new() }
    }

    /// Adds a connection. Returns the one that must be closed to make room, if any.
    pub(crate) fn open(&mut self, id: u64, address: IpAddr, handle: H, now_ms: i64) -> Option<H> {
        let evicted = if self.connections.len() >= CONNECTIONS_MAX { self.evict() } else { None };
        self.connections
            .insert(id, TrackedConnection { network: network(address), active_ms: now_ms, handle });
        self.busy_until_ms.retain(|_, until_ms| *until_ms > now_ms);
        evicted
    }

    /// Removes the longest-idle connection of the address with the most connections.
    pub(crate) fn evict(&mut self) -> Option<H> {
        let mut counts = HashMap::<IpAddr, usize>::new();
        self.connections.values().for_each(|open| *counts.entry(open.network).or_default() += 1);
        let ranks =
            self.connections.iter().map(|(&id, open)| (Reverse(counts[&open.network]), open.active_ms, id));
        let (_, _, id) = ranks.min()?;
        self.close(id)
    }

    pub(crate) fn close(&mut self, id: u64) -> Option<H> {
        self.connections.remove(&id).map(|open| open.handle)
    }

    pub(crate) fn close_all(&mut self) -> Vec<H> {
        self.connections.drain().map(|(_, open)| open.handle).collect()
    }

    /// Counts a request. Returns how long it must wait, or `None` if it must be refused.
    pub(crate) fn request(&mut self, id: u64, now_ms: i64) -> Option<Duration> {
        let connection = self.connections.get_mut(&id)?;
        connection.active_ms = now_ms;
        let until_ms = self.busy_until_ms.entry(connection.network).or_default();
        let wait_ms = (*until_ms - now_ms - BURST_MS).max(0);
        if wait_ms > WAIT_MAX_MS {
            return None;
        }
        *until_ms = now_ms.max(*until_ms) + INTERVAL_MS;
        Some(Duration::from_millis(wait_ms as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CROWDED: [u8; 4] = [10, 0, 0, 1];
    const QUIET: [u8; 4] = [10, 0, 0, 2];

    #[test]
    fn the_address_with_most_connections_loses_its_idlest_one() {
        let mut peers = ConnectionLimiter::new();
        assert_eq!(peers.open(0, QUIET.into(), 0, 0), None);
        for id in 1..CONNECTIONS_MAX as u64 {
            assert_eq!(peers.open(id, CROWDED.into(), id, id as i64), None);
        }
        peers.request(1, 1000);
        assert_eq!(peers.open(900, QUIET.into(), 900, 1001), Some(2));
        assert_eq!(peers.open(901, CROWDED.into(), 901, 1002), Some(3));
        assert_eq!(peers.close_all().len(), CONNECTIONS_MAX);
    }

    #[test]
    fn requests_of_an_address_wait_after_a_burst_and_are_then_refused() {
        let mut peers = ConnectionLimiter::new();
        peers.open(1, CROWDED.into(), (), 0);
        peers.open(2, QUIET.into(), (), 0);
        let waits: Vec<_> =
            (0..400).map_while(|_| peers.request(1, 0)).map(|wait| wait.as_millis()).collect();
        assert_eq!((waits.len(), waits[100], waits[101], waits[300]), (301, 0, 5, 1000));
        assert_eq!(peers.request(2, 0), Some(Duration::ZERO));
        // Another connection does not end the wait, but time does.
        peers.close(1);
        peers.open(3, CROWDED.into(), (), 1);
        assert_eq!(peers.request(3, 1), None);
        assert_eq!(peers.request(3, 1005), Some(Duration::ZERO));
    }
}
