//! Checks that a master's replicas are caught up before a failover, and that it has enough of them.

use crate::observed::ObservedCluster;
use client::{Address, Client, ConnectConfig};
use common::clock::wait_for;
use common::{Error, InterruptCounter};
use survey::InSyncStatus;

/// Waits until the replicas reach the master's current position. The timeout applies to each replica
/// separately.
pub fn wait_caught_up(
    master: &mut Client,
    replicas: &[Address],
    auth: &ConnectConfig,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let mut written = master.info_section("replication")?.position();
    for address in replicas {
        let mut replica = Client::open(address, auth)?;
        wait_for("the replicas to catch up", timeout_ms, interrupt, || {
            let reached = replica.info_section("replication")?.position();
            // A master starts a new history when its first replica connects.
            if reached.id != written.id {
                written = master.info_section("replication")?.position();
            }
            Ok(reached.includes(&written).then_some(()))
        })?;
    }
    Ok(())
}

/// Returns the name of the minimum-replicas directive, if any, that the shard would violate without member `leaving`.
/// Fails if the master does not report its limits.
pub fn lacking<C>(
    cluster: &ObservedCluster<C>,
    master: usize,
    leaving: usize,
) -> Result<Option<&'static str>, Error> {
    let replicas = cluster.replicas_of(&cluster.node(master).id).len();
    let in_sync = cluster.members[master].facts.in_sync();
    let is_counted = leaving == master || in_sync.set.contains(&cluster.node(leaving).id);
    let members = in_sync.set.len().saturating_sub(usize::from(is_counted));
    let master = &cluster.members[master];
    if master.replicas_to_write() >= replicas.max(1) {
        Ok(Some("min-replicas-to-write"))
    } else if in_sync.status != InSyncStatus::Off && master.sync_replicas() > members {
        Ok(Some("min-sync-replicas"))
    } else {
        master.require_known_limits().map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::example;

    #[test]
    fn a_limit_that_a_master_does_not_tell_is_not_taken_for_zero() {
        const SYNC: &str = "in_sync_status:replicated in_sync_set:b";
        for (master, expected) in [
            (String::new(), Ok(None)),
            ("min_slaves_good_slaves:1 min-replicas-to-write:1".into(), Ok(Some("min-replicas-to-write"))),
            ("min_slaves_good_slaves:1".into(), Ok(Some("min-replicas-to-write"))),
            (format!("{SYNC} min-sync-replicas:0"), Ok(None)),
            (format!("{SYNC} min-sync-replicas:1"), Ok(Some("min-sync-replicas"))),
            (SYNC.into(), Err(())),
        ] {
            assert_eq!(
                lacking(&example::cluster([&master, "", ""]), 0, 1).map_err(drop),
                expected,
                "{master}"
            );
        }
    }
}
