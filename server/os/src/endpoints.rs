//! Disables fast failover on systems where a TCP reset can look like an orderly close.
//!
//! Fast failover treats an orderly close as proof that the peer has exited, instead of waiting for a timeout. That is
//! only valid on a direct connection, because a proxy can also close one. To detect a proxy, both ends compute a digest
//! of the connection's addresses, and trust a close only if the digests match.

use protocol::link::EndpointsDigest;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

/// Returns the endpoint digest for a connection opened by `from`.
///
/// If the system does not report resets reliably, returns a digest that deliberately differs from the peer's, as
/// happens behind a proxy. Neither end then treats a close as [evidence](protocol::link) of an exit, even if the peer
/// runs on Linux.
pub fn link_endpoints(from: SocketAddr, to: SocketAddr) -> EndpointsDigest {
    static OWN_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    if platform::server::REPORTS_RESETS {
        return EndpointsDigest::new(from, to);
    }
    EndpointsDigest::from_bits(OWN_HASHER.hash_one((from, to)).max(1)).expect("not 0")
}
