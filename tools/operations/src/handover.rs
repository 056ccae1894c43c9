//! Replaces a running master with one of its replicas. The master pauses writes until the replica has caught up.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::{replicas, steady};
use client::InfoReply;
use survey::clock::{POLL_MS, wait_until_solved};
use survey::{Error, InSyncStatus, InterruptCounter, SyncReplicationInfo};

/// How long to wait for a manual failover, which nodes abandon after 5 seconds.
const FAILOVER_MS: u64 = 6000;

/// Returns the reason, if any, why it is currently unsafe to fail over or to take a node out of service.
pub fn obstacle(cluster: &mut ConnectedCluster) -> Option<String> {
    obstacle_without(cluster, None)
}

/// Runs the same checks as [`obstacle`], but does not require the replica with ID `leaving` to be in sync. That
/// replica is about to be taken out of service. During an upgrade it may be unable to sync at all, because its master
/// already runs a newer version.
pub fn obstacle_without(cluster: &mut ConnectedCluster, leaving: Option<&str>) -> Option<String> {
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
    let mut infos = Vec::new();
    for member in &mut cluster.members {
        if leaving == Some(&member.node.id) {
            infos.push(InfoReply::default());
            continue;
        }
        match ready(member, &signature) {
            Ok(info) => infos.push(info),
            Err(error) => return Some(error.to_string()),
        }
    }
    outsider(cluster, &infos)
}

/// Returns a node's INFO, or an error unless the node is available and fully connected.
fn ready(member: &mut ConnectedNode, signature: &str) -> Result<InfoReply, Error> {
    let info = member.client.info()?;
    let unreached = member.view.members().find(|node| node.is_suspected() || !node.is_connected);
    let reason = if info.is_loading() {
        "is loading its data".to_owned()
    } else if let Some(node) = unreached.filter(|node| !node.is("myself")) {
        format!("cannot reach {}", node.address)
    } else if member.view.signature() != signature {
        "has a different view of nodes, roles or slots".to_owned()
    } else if !member.node.is_master() && !info.is_linked() {
        "has no link to its master".to_owned()
    } else if !member.is_state_ok()? {
        "reports that the cluster is down".to_owned()
    } else {
        return Ok(info);
    };
    Err(Error::not_ready(&member.node.address, reason))
}

/// Describes a replica, if any, that is eligible for its master's in-sync set (the synchronous replicas) but has not
/// joined it. `infos` holds each member's INFO; members with an empty entry are skipped.
fn outsider(cluster: &ConnectedCluster, infos: &[InfoReply]) -> Option<String> {
    if !cluster.masters().into_iter().all(|master| SyncReplicationInfo::is_supported(&infos[master])) {
        return None;
    }
    cluster.members.iter().zip(infos).find_map(|(ConnectedNode { node, .. }, info)| {
        let master = cluster.find(node.master.as_ref()?)?;
        let of_master = SyncReplicationInfo::of(&infos[master]);
        let can_join = of_master.status != InSyncStatus::Off
            && SyncReplicationInfo::is_supported(info)
            && !node.is("nofailover");
        let is_member =
            SyncReplicationInfo::of(info).status == InSyncStatus::Member && of_master.set.contains(&node.id);
        (can_join && !is_member).then(|| {
            format!("{} is outside the in-sync set of {}", node.address, cluster.node(master).address)
        })
    })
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
