//! Decides whether a closed connection is evidence that the peer process has exited. Used by both the cluster and
//! Sentinel.
//!
//! A running Balas process always closes peer connections with a reset. An orderly close (FIN) therefore comes either
//! from the kernel after the process has exited, or from a proxy. A reset, a refused connection or silence proves
//! nothing, because a firewall can cause them without the process knowing.
//!
//! To rule out proxies, a FIN counts as evidence only on a *direct* link, where both ends see the same addresses and
//! ports. Most proxies change at least one of these. A transparent proxy does not, so its FIN can be mistaken for an
//! exit. The mistake is safe because both ends see the close, as explained below.
//!
//! **Invariant:** both ends apply [`indicates_peer_exit`]. If a close makes peers wrongly conclude that a master has
//! exited, the master sees the same close and concludes that those peers no longer support it.

use std::net::SocketAddr;

/// Returns how long peers wait for a master to return after a clean shutdown before they start a failover. Time for an
/// election is subtracted from `timeout_ms`, so that the failover can finish at about the timeout. The result is at
/// least half the timeout.
pub fn grace_period_ms(timeout_ms: i64) -> i64 {
    const ELECTION_MS: i64 = 600;
    (timeout_ms - ELECTION_MS).max(timeout_ms / 2)
}

/// A nonzero hash of a connection's source and destination addresses and ports, as seen from one end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndpointsDigest(u64);

impl EndpointsDigest {
    /// Computes the digest. `from` is the end that opened the connection.
    pub fn new(from: SocketAddr, to: SocketAddr) -> EndpointsDigest {
        let text = |end: SocketAddr| format!("{} {} ", end.ip().to_canonical(), end.port());
        // FNV-1a. The digest must be stable across versions, which the standard library's hasher does not guarantee.
        let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        EndpointsDigest((text(from) + &text(to)).bytes().fold(0xcbf2_9ce4_8422_2325, add).max(1))
    }

    /// Decodes a digest received from a peer. Returns `None` for 0, which is sent by peers that do not compute digests.
    pub fn from_bits(bits: u64) -> Option<EndpointsDigest> {
        (bits != 0).then_some(EndpointsDigest(bits))
    }

    pub fn bits(self) -> u64 {
        self.0
    }
}

/// How a connection to a peer ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseKind {
    /// An orderly close, with a FIN.
    Closed,
    /// A reset, a timeout or another error.
    Broken,
}

/// Returns whether the way a connection ended is evidence that the peer exited. `own` is the local digest of its
/// endpoints, and `peers` is the digest that the peer reported.
pub fn indicates_peer_exit(end: CloseKind, own: EndpointsDigest, peers: Option<EndpointsDigest>) -> bool {
    end == CloseKind::Closed && peers == Some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(from: &str, to: &str) -> EndpointsDigest {
        EndpointsDigest::new(from.parse().expect("an address"), to.parse().expect("an address"))
    }

    #[test]
    fn only_an_orderly_close_of_a_direct_link_is_evidence() {
        let own = endpoints("10.0.0.1:40000", "10.0.0.2:16379");
        let mapped = endpoints("[::ffff:10.0.0.1]:40000", "[::ffff:10.0.0.2]:16379");
        assert!(indicates_peer_exit(CloseKind::Closed, own, EndpointsDigest::from_bits(mapped.bits())));
        assert!(!indicates_peer_exit(CloseKind::Broken, own, Some(own)));
        assert!(!indicates_peer_exit(CloseKind::Closed, own, EndpointsDigest::from_bits(0)));
        for (from, to) in [
            ("10.0.0.1:40001", "10.0.0.2:16379"),
            ("10.0.0.3:40000", "10.0.0.2:16379"),
            ("10.0.0.1:40000", "10.0.0.3:16379"),
            ("10.0.0.1:40000", "10.0.0.2:16380"),
        ] {
            assert!(!indicates_peer_exit(CloseKind::Closed, own, Some(endpoints(from, to))), "{from} {to}");
        }
    }
}
