//! Chooses free ports for a temporary cluster.

use crate::dir::LocalNodeRole;
use common::Error;
use common::table::plural;
use platform::tools::is_port_free;
use std::ops::Range;
use std::os::fd::OwnedFd;

/// The client ports to choose from. This range does not overlap the corresponding bus port range, and both lie below
/// Linux's ephemeral ports.
const CANDIDATES: Range<u16> = 10_000..20_000;

/// A reservation of free ports. No other `balas cluster run` picks them until this value is dropped.
#[derive(Default)]
pub struct ReservedPorts {
    /// One advisory lock per port. The test suite (`tests/src/ports.rs`) uses the same locks.
    locks: Vec<OwnedFd>,
}

impl ReservedPorts {
    /// Reserves `count` more ports, and returns them in ascending order. Neither they nor their bus ports are in
    /// `taken`.
    pub fn choose(&mut self, count: u16, taken: &[u16]) -> Result<Vec<u16>, Error> {
        let mut candidates: Vec<u16> = CANDIDATES.collect();
        candidates.rotate_left(fastrand::Rng::with_seed(std::process::id().into()).usize(..CANDIDATES.len()));
        let is_unused =
            |&port: &u16| !LocalNodeRole::ClusterNode.ports(port).iter().any(|port| taken.contains(port));
        let free = candidates.into_iter().filter(is_unused).filter_map(|port| Some((port, reserve(port)?)));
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

fn reserve(port: u16) -> Option<OwnedFd> {
    let lock = platform::tools::lock_port(port)?;
    LocalNodeRole::ClusterNode.ports(port).into_iter().all(is_port_free).then_some(lock)
}
