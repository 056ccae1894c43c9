//! Checks that a master's replicas are caught up before a failover, and that it has enough of them.

use crate::cluster::ConnectedCluster;
use client::{Address, Client, ConnectConfig};
use survey::clock::wait_for;
use survey::{Error, InSyncStatus, InterruptCounter};

/// Waits until the replicas reach the master's current replication offset. The timeout applies to each replica
/// separately.
pub fn wait_caught_up(
    master: &mut Client,
    replicas: &[Address],
    auth: &ConnectConfig,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let written = master.info()?.offset();
    for address in replicas {
        let mut replica = Client::open(address, auth)?;
        wait_for("the replicas to catch up", timeout_ms, interrupt, || {
            Ok((replica.info()?.replica_offset() >= written).then_some(()))
        })?;
    }
    Ok(())
}

/// Returns the name of the minimum-replicas directive, if any, that the shard would violate without member `leaving`.
/// `replicas` is the current replica count.
pub fn lacking(
    cluster: &mut ConnectedCluster,
    master: usize,
    leaving: usize,
    replicas: usize,
) -> Option<&'static str> {
    let in_sync = cluster.members[master].in_sync();
    let is_counted = leaving == master || in_sync.set.contains(&cluster.node(leaving).id);
    let master = &mut cluster.members[master];
    if master.replicas_to_write() >= replicas.max(1) {
        return Some("min-replicas-to-write");
    }
    let members = in_sync.set.len().saturating_sub(usize::from(is_counted));
    (in_sync.status != InSyncStatus::Off && master.setting("min-sync-replicas") > members)
        .then_some("min-sync-replicas")
}
