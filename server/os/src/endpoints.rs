//! Turns early failover off on systems where a reset can look like an orderly close.

use protocol::link::Endpoints;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

/// Returns the digest of a connection that `from` has opened.
///
/// If the system does not report resets reliably, the digest differs from the peer's, as it does behind a proxy. Then neither
/// end takes a close as [evidence](protocol::link), even if the peer runs on Linux.
pub fn link_endpoints(from: SocketAddr, to: SocketAddr) -> Endpoints {
    static OWN_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    if platform::server::REPORTS_RESETS {
        return Endpoints::new(from, to);
    }
    Endpoints::from_bits(OWN_HASHER.hash_one((from, to)).max(1)).expect("not 0")
}
