//! The changes of roles and slots that a test can request. Each function blocks until all nodes agree on the result.

use crate::local_nodes::ready;
use crate::local_nodes::status::{self, reachable, with_short_timeout};
use client::{Address, Client};
use common::Error;
use common::approval::PlanApproval;
use common::clock::{POLL_MS, wait_until_solved};
use local::dir::{LocalNodeRole, NodeDir};
use local::faults;
use local::options::TopologyKind;
use local::process::ProcessState;
use local::up::LocalDeployment;
use operations::cluster::ConnectedCluster;
use operations::job::{self, SlotAssignment};
use operations::keys::KeyMigrationOptions;
use operations::slot_mover::SlotMover;
use operations::{handover, steady};
use survey::sentinel::{address_of, has_flag, master_entry};

/// Fails over without losing writes, and returns the new master's port. In a cluster, `port` identifies either the
/// master to replace or the replica to promote.
pub(super) fn failover(port: Option<u16>, local: &LocalDeployment<'_>) -> Result<u16, Error> {
    faults::require_none(&local.dir)?;
    let promoted = match (TopologyKind::of(&local.dir), port) {
        (TopologyKind::Cluster, Some(port)) => promote(port, local),
        (TopologyKind::Cluster, None) => Err(Error::Usage("specify the port of a master or replica".into())),
        (TopologyKind::SentinelGroup | TopologyKind::Group, None) => order_failover(local),
        (TopologyKind::SentinelGroup | TopologyKind::Group, Some(_)) => {
            Err(Error::Usage("omit the port: the Sentinels choose the replica".into()))
        }
        (TopologyKind::Server, _) => Err(Error::Usage("a single server cannot fail over".into())),
    }?;
    ready::wait(local, None).map(|()| promoted)
}

fn promote(port: u16, local: &LocalDeployment<'_>) -> Result<u16, Error> {
    let mut cluster = ready_cluster(local)?;
    let member = member_at(&cluster, port)?;
    let node = cluster.node(member);
    let replica =
        if node.is_master() { cluster.replicas_of(&node.id).first().copied() } else { Some(member) };
    let replica = replica.ok_or_else(|| Error::refused(&node.address, "has no running replica"))?;
    let promoted = cluster.node(replica).address.port;
    handover::promote(&mut cluster, replica, steady::TIMEOUT_MS, local.interrupt).map(|()| promoted)
}

fn order_failover(local: &LocalDeployment<'_>) -> Result<u16, Error> {
    let sentinels = Vec::from_iter(reachable(local).filter_map(NodeDir::sentinel_address));
    let servers = reachable(local).filter(|node| node.role != LocalNodeRole::Sentinel);
    if servers.count() < 2 || 2 * sentinels.len() <= local.dir.sentinels().count() {
        return Err(Error::Usage(
            "a failover requires a running replica and a majority of the Sentinels".into(),
        ));
    }
    ready::wait(local, None)?;
    let old = status::master_of(local, 0)?;
    let mut sentinel = Client::open(&sentinels[0], &local.auth)?;
    let name = local.dir.master_name();
    wait_until_solved("a new master", steady::TIMEOUT_MS, POLL_MS, local.interrupt, || {
        advance_failover(&mut sentinel, &name, old).map_err(|error| error.to_string())
    })
}

/// Returns the new master's port if the failover has finished. Otherwise, requests a failover unless one is in
/// progress, and returns an error. The caller must retry, because a Sentinel rejects the request until it has polled a
/// new replica, and may also lose the leader election.
fn advance_failover(sentinel: &mut Client, name: &str, old: u16) -> Result<u16, Error> {
    let entry = master_entry(sentinel, name)?;
    let port = address_of(&entry).port;
    if port != old {
        return Ok(port);
    }
    if !has_flag(&entry, "failover_in_progress") {
        sentinel.request(&["SENTINEL", "FAILOVER", name, "COORDINATED"])?;
    }
    Err(Error::refused(sentinel.address(), "still reports the old master"))
}

/// Moves a slot and its keys to the master on `port`, or to any other master if `port` is `None`. Returns the new
/// owner's port.
pub(super) fn move_slot(slot: u16, port: Option<u16>, local: &LocalDeployment<'_>) -> Result<u16, Error> {
    faults::require_none(&local.dir)?;
    let mut cluster = ready_cluster(local)?;
    let other = cluster.masters().into_iter().find(|&master| !cluster.node(master).owns(slot));
    let member = match port {
        Some(port) => member_at(&cluster, port)?,
        None => other.ok_or_else(|| Error::Usage("there is no other master".into()))?,
    };
    let target = cluster.node(member);
    if !target.is_master() {
        return Err(Error::refused(&target.address, "is a replica, so it cannot own a slot"));
    }
    let port = target.address.port;
    let goal = SlotAssignment { target: target.id.clone(), slots: vec![slot] };
    let running_replicas = cluster.replicas_of(&goal.target).len() as u64;
    let client = &mut cluster.members[member].client;
    if client.info()?.number("connected_slaves") > Some(running_replicas) {
        // One of the target's replicas is connected but paused, and the migration would wait for it to acknowledge the
        // imported keys. Disconnect all replicas: only the running ones will reconnect.
        client.request(&["CLIENT", "KILL", "TYPE", "replica"])?;
        ready::wait(local, None)?;
    }
    let mut mover = SlotMover {
        approval: &PlanApproval::without_losses(),
        options: KeyMigrationOptions::default(),
        interrupt: local.interrupt,
        observer: &mut |_| (),
    };
    job::reach(&mut cluster, &[goal], &mut mover)?;
    ready::wait(local, None).map(|()| port)
}

fn ready_cluster(local: &LocalDeployment<'_>) -> Result<ConnectedCluster, Error> {
    if TopologyKind::of(&local.dir) != TopologyKind::Cluster {
        return Err(Error::Usage("only a cluster has slots".into()));
    }
    ready::wait(local, None)?;
    let mut cluster = ready::cluster(local)?;
    cluster.is_disposable = true;
    if local.dir.nodes.iter().any(|node| ProcessState::of(node) == ProcessState::Paused) {
        // Use a short timeout: every refresh of the topology contacts the paused node, which never replies.
        cluster.auth = with_short_timeout(&cluster.auth);
    }
    Ok(cluster)
}

fn member_at(cluster: &ConnectedCluster, port: u16) -> Result<usize, Error> {
    let member = cluster.members.iter().position(|member| member.node.address.port == port);
    member.ok_or_else(|| Error::refused(&Address::local(port), "is not a running node in this cluster"))
}
