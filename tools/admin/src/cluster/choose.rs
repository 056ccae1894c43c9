//! `recover --data-from`: makes one node the master of its shard, regardless of the shard's state, and resyncs the
//! shard's other nodes from that node.

use super::change::ClusterOperation;
use crate::chosen_data::{self, COPY_TIMEOUT_MS, POLL_MAX_MS, ShardNodeInfo};
use client::Address;
use client::topology::ClusterNode;
use common::clock::wait_until_solved;
use common::{Error, print_line};
use operations::cluster::{ConnectedCluster, ConnectedNode};
use operations::steady;
use operations::takeover::ClusterOutage;

pub(super) fn run(operation: &mut ClusterOperation<'_>, name: &str) -> Result<(), Error> {
    let ClusterNode { id, address, .. } = operation.require(name)?.clone();
    operation.print_absent();
    let cluster = &mut operation.cluster;
    let silent = || Error::refused(&address, "is unreachable or still loading its data");
    let winner = cluster.find(&id).ok_or_else(silent)?;
    let peers = peers_of(cluster, &id);
    let others = holders(cluster, &peers);
    let info = &cluster.members[winner].facts.info;
    warn_of_missed_changes(cluster, &address, info.is_balas());
    let Some(_approval) = chosen_data::approve((&address, info), &others, operation.consent)? else {
        return Ok(());
    };
    take_over(&mut cluster.members[winner])?;
    wait_until_solved("the cluster", COPY_TIMEOUT_MS, POLL_MAX_MS, operation.interrupt, || {
        let cluster = &mut operation.cluster;
        cluster
            .reload()
            .and_then(|()| override_refusals(cluster, &id, &peers))
            .map_err(|error| error.to_string())?;
        unsettled(cluster, &id, &peers).map_or(Ok(()), Err)
    })?;
    let is_other_shard_lost = !ClusterOutage::of(&mut operation.cluster)?.shards.is_empty();
    if !is_other_shard_lost {
        operation.wait_at_most(steady::TIMEOUT_MS, |cluster| {
            steady::not_serving(cluster, cluster.find_master(&id))
        })?;
    }
    let cluster = &operation.cluster;
    let others = holders(cluster, &peers);
    let winner =
        cluster.find_master(&id).ok_or_else(|| Error::refused(&address, "is no longer the master"))?;
    let member = &cluster.members[winner];
    if member.node.slots.is_empty() {
        return Err(Error::refused(&address, "is not in a shard with slots, so no data was replaced"));
    }
    chosen_data::report(&address, &member.facts.info, &others);
    if member.lacks_replicas() {
        print_line!("It rejects writes until it has enough replicas.");
    }
    if is_other_shard_lost || !cluster.uncovered().is_empty() {
        return Err(Error::Unhealthy(
            "other slots have no running master. 'balas cluster check' shows what to do".into(),
        ));
    }
    Ok(())
}

/// Prints a warning if at least half of the masters are unreachable, because the running nodes may then have missed the
/// last failover or resharding.
fn warn_of_missed_changes(cluster: &ConnectedCluster, winner: &Address, is_balas: bool) {
    let has_slots = |node: &&ClusterNode| node.slot_count() > 0;
    let absent = cluster.absent.iter().map(|absent| &absent.node).filter(has_slots).count();
    if 2 * absent < cluster.nodes().filter(has_slots).count() {
        return;
    }
    let risk = if is_balas {
        format!(
            "If they moved slots away from {winner} while it was down, these move back, and the other masters delete their keys"
        )
    } else {
        format!(
            "If they replaced {winner} while it was down, its successor replaces its data again, because it does not run Balas"
        )
    };
    print_line!("Warning: at least half of the masters are unreachable. {risk} when they return.");
}

/// Returns the other nodes in a shard, even if its replicas follow different masters or each other.
fn peers_of(cluster: &ConnectedCluster, id: &str) -> Vec<ClusterNode> {
    let mut shard = Vec::from_iter(cluster.nodes().filter(|node| node.id == id).cloned());
    let follows = |replica: &ClusterNode, master: &ClusterNode| replica.master.as_ref() == Some(&master.id);
    let is_new_peer = |shard: &[ClusterNode], node: &ClusterNode| {
        shard.iter().all(|known| known.id != node.id)
            && shard.iter().any(|known| follows(known, node) || follows(node, known))
    };
    while let Some(node) = cluster.nodes().find(|node| is_new_peer(&shard, node)) {
        shard.push(node.clone());
    }
    shard.retain(|node| node.id != id);
    shard
}

fn holders(cluster: &ConnectedCluster, nodes: &[ClusterNode]) -> Vec<ShardNodeInfo> {
    let info = |node: &ClusterNode| cluster.find(&node.id).map(|at| cluster.members[at].facts.info.clone());
    nodes.iter().map(|node| (node.address.clone(), info(node))).collect()
}

/// Forces `member` to become a master with CLUSTER FAILOVER RECOVER. Falls back to TAKEOVER on Redis and Valkey, which
/// lack RECOVER.
fn take_over(member: &mut ConnectedNode) -> Result<(), Error> {
    match member.client.request(&["CLUSTER", "FAILOVER", "RECOVER"]) {
        Err(error)
            if error.cause.code() == "ERR" && member.client.info()?.text("restart_wait").is_empty() =>
        {
            member.refresh()?;
            if !member.node.is_master() {
                member.request(&["CLUSTER", "FAILOVER", "TAKEOVER"])?;
            }
            Ok(())
        }
        result => Ok(result.map(drop)?),
    }
}

/// Sends CLUSTER REPLICATE to the peers that refuse to sync from the new master, because it appears to have lost data.
fn override_refusals(cluster: &mut ConnectedCluster, id: &str, peers: &[ClusterNode]) -> Result<(), Error> {
    for member in
        cluster.members.iter_mut().filter(|member| peers.iter().any(|peer| peer.id == member.node.id))
    {
        if member.facts.info.refuses_master() && member.knows_master(id) {
            member.request(&["CLUSTER", "REPLICATE", id])?;
        }
    }
    Ok(())
}

/// Describes a node that has not yet learned of the new master or synced from it.
fn unsettled(cluster: &ConnectedCluster, id: &str, peers: &[ClusterNode]) -> Option<String> {
    let Some(winner) = cluster.find_master(id).map(|winner| &cluster.members[winner]) else {
        return Some("the chosen node is not a master".into());
    };
    let is_peer = |node: &ClusterNode| peers.iter().any(|peer| peer.id == node.id);
    let lagging = cluster.members.iter().find_map(|ConnectedNode { node, view, facts, .. }| {
        if !view.by_id(id).is_some_and(|line| line.is_master() && line.slots == winner.node.slots) {
            return Some(format!("{} does not know the new master", node.address));
        }
        chosen_data::lacks_copy(&node.address, &facts.info, &winner.facts.info).filter(|_| is_peer(node))
    });
    let loading = cluster.absent.iter().find(|absent| absent.is_loading() && is_peer(&absent.node));
    lagging.or(loading.map(|absent| format!("{} is loading", absent.node.address)))
}
