//! Chooses free ports for a local deployment.

use crate::dir::LocalNodeRole;
use common::Error;
use common::table::plural;
use platform::tools::is_port_free;
use std::ops::Range;
use std::os::fd::OwnedFd;

/// The client ports to choose from. This range does not overlap the corresponding bus port range, and both lie below
/// Linux's ephemeral ports.
const CANDIDATES: Range<u16> = 10_000..20_000;

/// The first of Linux's ephemeral ports. An outgoing connection could take one of them while its node is stopped.
const EPHEMERAL_START: u16 = 32_768;

/// A reservation of free ports. No other `balas cluster run` picks them until this value is dropped.
#[derive(Default)]
pub struct ReservedPorts {
    /// One advisory lock per port. The test suite (`tests/src/ports.rs`) uses the same locks.
    locks: Vec<OwnedFd>,
}

impl ReservedPorts {
    /// Reserves `count` more ports for nodes with `role`, and returns them in ascending order. Neither they nor their
    /// bus or voter ports are in `taken`.
    pub fn choose(&mut self, role: LocalNodeRole, count: u16, taken: &[u16]) -> Result<Vec<u16>, Error> {
        // A test may make a cluster node of any other server.
        let role = if role == LocalNodeRole::Member { role } else { LocalNodeRole::ClusterNode };
        let is_usable = |port: &u16| *port < EPHEMERAL_START && !taken.contains(port);
        let mut candidates =
            Vec::from_iter(CANDIDATES.filter(|&port| role.ports(port).iter().all(is_usable)));
        let start = fastrand::Rng::with_seed(std::process::id().into()).usize(..=candidates.len());
        candidates.rotate_left(start);
        let free = candidates.into_iter().filter_map(|port| Some((port, reserve(role, port)?)));
        let (mut ports, locks): (Vec<u16>, Vec<OwnedFd>) = free.take(count.into()).unzip();
        if ports.len() < count.into() {
            return Err(Error::Usage(format!(
                "there are free ports for only {}",
                plural(ports.len(), "node")
            )));
        }
        self.locks.extend(locks);
        ports.sort_unstable();
        Ok(ports)
    }
}

fn reserve(role: LocalNodeRole, port: u16) -> Option<OwnedFd> {
    let lock = platform::tools::lock_port(port)?;
    role.ports(port).into_iter().all(is_port_free).then_some(lock)
}
