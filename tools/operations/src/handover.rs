//! Replaces a running master with one of its replicas. The master pauses writes until the replica has caught up.

use crate::cluster::ConnectedCluster;
use crate::observed::{ClusterMember, ObservedCluster};
use crate::{replicas, steady};
use common::clock::{POLL_MS, wait_until_solved};
use common::{Error, InterruptCounter};
use survey::{InSyncStatus, SyncReplicationInfo};

/// How long to wait for a manual failover, which nodes abandon after 5 seconds.
const FAILOVER_MS: u64 = 6000;

/// Returns the reason, if any, why it is currently unsafe to fail over or to take a node out of service.
pub fn obstacle<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    obstacle_without(cluster, None)
}

/// Runs the same checks as [`obstacle`], but does not require the replica with ID `leaving` to be in sync. That
/// replica is about to be taken out of service. During an upgrade it may be unable to sync at all, because its master
/// already runs a newer version.
pub fn obstacle_without<C>(cluster: &ObservedCluster<C>, leaving: Option<&str>) -> Option<String> {
    if let Some(absent) = cluster.absent.first() {
        return Some(absent.error.to_string());
    }
    if let Some(text) = steady::disagreement(cluster) {
        return Some(text);
    }
    if let Some(slot) = cluster.open_slots().first() {
        return Some(format!("slot {slot} is being moved or was left open: 'balas cluster fix' closes it"));
    }
    let signature = cluster.members[0].view.signature();
    let mut staying = cluster.members.iter().filter(|member| leaving != Some(&member.node.id));
    staying.find_map(|member| {
        let reason = unready(member, &signature).or_else(|| outside_set(cluster, member))?;
        Some(format!("{} {reason}", member.node.address))
    })
}

/// Returns the reason, if any, why a node is not available and fully connected.
fn unready<C>(member: &ClusterMember<C>, signature: &str) -> Option<String> {
    let info = &member.facts.info;
    let unreached = member.view.members().find(|node| node.is_suspected() || !node.is_connected);
    Some(if info.is_loading() {
        "is loading its data".to_owned()
    } else if let Some(node) = unreached.filter(|node| !node.is("myself")) {
        format!("cannot reach {}", node.address)
    } else if member.view.signature() != signature {
        "has a different view of nodes, roles or slots".to_owned()
    } else if !member.node.is_master() && !info.is_linked() {
        "has no link to its master".to_owned()
    } else if !member.facts.is_cluster_ok() {
        "reports that the cluster is down".to_owned()
    } else {
        return None;
    })
}

/// Describes a replica that is eligible for its master's in-sync set (the synchronous replicas) but has not joined it.
fn outside_set<C>(cluster: &ObservedCluster<C>, replica: &ClusterMember<C>) -> Option<String> {
    let is_supported = |member: &ClusterMember<C>| SyncReplicationInfo::is_supported(&member.facts.info);
    let master = &cluster.members[cluster.find(replica.node.master.as_ref()?)?];
    let of_master = master.facts.in_sync();
    let can_join = of_master.status != InSyncStatus::Off
        && is_supported(replica)
        && !replica.node.is("nofailover")
        && cluster.masters().into_iter().all(|master| is_supported(&cluster.members[master]));
    let is_member =
        replica.facts.in_sync().status == InSyncStatus::Member && of_master.set.contains(&replica.node.id);
    (can_join && !is_member).then(|| format!("is outside the in-sync set of {}", master.node.address))
}

/// Promotes a replica, and waits until all nodes see it as the master. Its own replicas may not have connected yet when
/// this returns.
///
/// Requires: there is no [`obstacle`].
pub fn promote(
    cluster: &mut ConnectedCluster,
    replica: usize,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let node = cluster.node(replica).clone();
    let master = node.master.as_ref().and_then(|id| cluster.find_master(id));
    let master =
        master.ok_or_else(|| Error::not_ready(&node.address, "is not a replica of a reachable master"))?;
    // Let the replica catch up first, because the failover pauses writes for as long as it lags.
    let client = &mut cluster.members[master].client;
    let address = std::slice::from_ref(&node.address);
    replicas::wait_caught_up(client, address, &cluster.auth, timeout_ms, interrupt)?;
    let member = &mut cluster.members[replica];
    member.request(&["CLUSTER", "FAILOVER"])?;
    // Make this wait uninterruptible. The failover continues even after Ctrl-C, and the caller needs to know which node
    // ends up as the master.
    let promoted =
        wait_until_solved("the failover", FAILOVER_MS, POLL_MS, &InterruptCounter::default(), || {
            member.refresh().map_err(|error| error.to_string())?;
            if member.node.is_master() { Ok(()) } else { Err(String::new()) }
        });
    let reason = "has not taken over within 5 s. Its log, or that of its master, says why";
    promoted.map_err(|_| Error::not_ready(&node.address, reason))?;
    steady::wait_until(cluster, timeout_ms, interrupt, steady::disagreement)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::example;

    #[test]
    fn a_failover_needs_an_answer_from_every_node() {
        for (states, reason) in [
            (["", "", ""], None),
            (["", "silent", ""], Some("h:2: no answer within 5 s")),
            (["", "", "refused"], Some("h:3: LOADING")),
            (["", "master_link_status:down", ""], Some("h:2 has no link to its master")),
            (["", "", "cluster_state:fail"], Some("h:3 reports that the cluster is down")),
            (["in_sync_status:waiting", "", ""], Some("h:1 serves no keys")),
            (
                ["in_sync_status:alone", "in_sync_status:outside", "in_sync_status:off"],
                Some("h:2 is outside the in-sync set of h:1"),
            ),
        ] {
            assert_eq!(obstacle(&example::cluster(states)).as_deref(), reason, "{states:?}");
        }
    }
}
