//! Waits until failovers, gossip and atomic migrations have ended, so that the state of the cluster can be trusted.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::observed::{ClusterMember, ObservedCluster};
use crate::{losses, restarted};
use client::topology::ClusterNode;
use client::{Address, ConnectConfig};
use common::clock::wait_until_solved;
use common::table::plural;
use common::{Error, InterruptCounter};

/// How long to wait for the cluster to stabilize. Allows for a failover with the default `cluster-node-timeout`, plus a
/// second election.
pub const TIMEOUT_MS: u64 = 60_000;
const PAUSE_MAX_MS: u64 = 500;

/// Reloads the cluster until `obstacle` returns `None`. On a timeout, the error includes the last obstacle reported.
pub fn wait_until(
    cluster: &mut ConnectedCluster,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
    mut obstacle: impl FnMut(&ConnectedCluster) -> Option<String>,
) -> Result<(), Error> {
    wait_until_solved("the cluster", timeout_ms, PAUSE_MAX_MS, interrupt, || {
        cluster.reload().map_err(|error| error.to_string())?;
        obstacle(cluster).map_or(Ok(()), Err)
    })
}

/// Returns the reason, if any, why slots cannot be moved or repaired right now. Slots left in the migrating or
/// importing state are not an obstacle.
pub fn obstacle<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    missing_master(cluster)
        .or_else(|| role_in_dispute(cluster))
        .or_else(|| slot_in_dispute(cluster))
        .or_else(|| waiting_master(cluster))
        .or_else(|| atomic_migration(cluster))
}

/// Returns the reason, if any, why the slots of unreachable masters cannot be reassigned yet, even though the user has
/// agreed to lose their keys: a node that has those keys may still be running, or roles or slots are in dispute.
pub fn obstacle_to_abandoning<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    running_absent(cluster)
        .or_else(|| reached_absent(cluster))
        .or_else(|| role_in_dispute(cluster))
        .or_else(|| slot_in_dispute(cluster))
}

/// Returns the reason, if any, why the cluster has not settled: there is an [`obstacle`], or the members disagree about
/// the owner of a slot.
pub fn disagreement<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    obstacle(cluster)
        .or_else(|| (!cluster.agrees_about_slots()).then(|| "the nodes disagree about slots".into()))
}

/// Describes one of `members` that reports the cluster as down although all slots have an owner.
pub fn not_serving<C>(
    cluster: &ObservedCluster<C>,
    members: impl IntoIterator<Item = usize>,
) -> Option<String> {
    let member = members.into_iter().find(|&member| !cluster.members[member].facts.is_cluster_ok())?;
    cluster
        .uncovered()
        .is_empty()
        .then(|| format!("{} reports that the cluster is down", cluster.node(member).address))
}

/// Returns a check that reports an obstacle while the node at `address` is in a handshake with the cluster.
///
/// An interrupted `add-node` can leave a handshake in progress, and the next run may reset the node, giving it a new
/// ID. The reset must wait for the handshake to end, or the cluster could learn the old ID and keep listing it as a
/// failed node.
pub fn handshake_of(
    address: &Address,
    auth: &ConnectConfig,
) -> Result<impl FnMut(&ConnectedCluster) -> Option<String> + use<>, Error> {
    let mut new = ConnectedNode::connect_checked(address, auth)?;
    Ok(move |cluster: &ConnectedCluster| {
        let is_meeting = |member: &ConnectedNode| member.view.nodes.iter().any(|line| line.is("handshake"));
        let is_in_doubt = new.view.nodes.len() > 1 && cluster.find(&new.node.id).is_none();
        // A handshake appears first on the new node and then on the members, so we must read their views in that order,
        // or we could miss it on both sides. Refresh the new node's view now, before the caller reloads the members'
        // views for the next check.
        let must_wait = is_in_doubt && (is_meeting(&new) || cluster.members.iter().any(is_meeting));
        (must_wait && new.refresh().is_ok()).then(|| format!("{} is joining the cluster", new.node.address))
    })
}

/// Describes an unreachable node that may have the only copy of some keys.
pub fn missing_master<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    let stake = losses::stakes(cluster).into_iter().next()?;
    Some(format!("{}, and {}", cluster.absent[stake.absent].error, stake.reason))
}

/// Describes a missing master, or one of its replicas, that is running but cannot be queried because it is loading, is
/// busy or rejects our credentials.
pub fn running_absent<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    losses::stakes(cluster).iter().find_map(|stake| {
        let id = &cluster.absent[stake.absent].node.id;
        let in_shard = |node: &ClusterNode| node.id == *id || node.master.as_ref() == Some(id);
        let running = cluster.absent.iter().find(|absent| in_shard(&absent.node) && absent.has_refused())?;
        Some(format!("a node is running but cannot be queried: {}", running.error))
    })
}

/// Describes a master that we cannot reach, but that another node still can.
fn reached_absent<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    losses::stakes(cluster).iter().find_map(|stake| {
        let ClusterNode { id, address, .. } = &cluster.absent[stake.absent].node;
        cluster
            .is_reached_by_members(id)
            .then(|| format!("{address} does not answer, but other nodes still reach it"))
    })
}

/// Describes a synchronous master that is not serving keys. Such a master may have restarted without keys that a
/// replica still has.
fn waiting_master<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    cluster.members.iter().filter(|member| member.node.slot_count() > 0).find_map(|master| {
        let reason = restarted::waiting(master.facts.in_sync())?;
        Some(format!("{} {reason}", master.node.address))
    })
}

/// Describes a running atomic migration. It prevents planning, because its slots are about to change owners and their
/// keys appear on both nodes.
fn atomic_migration<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    cluster.members.iter().filter(|member| member.node.is_master()).find_map(|master| {
        if let Some(reason) = master.facts.hidden_migration() {
            return Some(format!("{} migrates slots, and does not list them: {reason}", master.node.address));
        }
        let entry = master.facts.migrations.known()?.first()?;
        let verb = if entry.is_export { "exports" } else { "imports" };
        Some(format!(
            "{} {verb} {} ({})",
            master.node.address,
            plural(entry.slot_count(), "slot"),
            entry.state
        ))
    })
}

fn role_in_dispute<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    cluster.members.iter().find_map(|ClusterMember { node, .. }| {
        let has_other_role = |observer: &&ClusterMember<C>| match observer.view.by_id(&node.id) {
            Some(line) => line.is_master() != node.is_master(),
            None => node.slot_count() > 0,
        };
        let observer = cluster.members.iter().find(has_other_role)?;
        Some(format!("{} does not know the role of {}", observer.node.address, node.address))
    })
}

/// Describes a slot that two masters claim. The cluster resolves this on its own, in favor of the higher config epoch.
fn slot_in_dispute<C>(cluster: &ObservedCluster<C>) -> Option<String> {
    let claims = cluster.claims();
    cluster.masters().into_iter().find_map(|master| {
        let slot =
            cluster.node(master).each_slot().find(|&slot| claims[usize::from(slot)] != Some(master))?;
        Some(format!("two masters claim slot {slot}"))
    })
}
