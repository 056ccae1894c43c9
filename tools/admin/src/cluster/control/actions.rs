//! The actions that a test can perform on nodes. Each function blocks until its change has taken effect.

use super::baseline::{TIMEOUT_MS, with_short_timeout};
use super::ready;
use super::status::{self, ProcessState, running};
use super::test_clients::{CONNECTION_NAME, wait_until_idle};
use crate::cluster::temporary::TempDeployment;
use client::{Address, Client, InfoReply};
use common::approval::PlanApproval;
use common::parallel::in_parallel;
use local::conf::MASTER_NAME;
use local::dir::{LocalNodeRole, NodeDir};
use local::options::TopologyKind;
use local::process;
use nix::sys::signal::Signal;
use operations::cluster::ConnectedCluster;
use operations::job::{self, SlotAssignment};
use operations::keys::KeyMigrationOptions;
use operations::slot_mover::SlotMover;
use operations::{handover, replicas, steady};
use std::slice;
use survey::Error;
use survey::clock::{POLL_MS, wait_for, wait_until_solved};
use survey::sentinel::{address_of, has_flag};

pub(super) fn kill(node: &NodeDir, deployment: &mut TempDeployment<'_>) -> Result<(), Error> {
    let_replicas_catch_up(node, deployment);
    process::kill(node)?;
    deployment.local.kill(|other| other.port == node.port);
    Ok(())
}

pub(super) fn pause(node: &NodeDir, deployment: &TempDeployment<'_>) -> Result<(), Error> {
    let_replicas_catch_up(node, deployment);
    process::signal(node, Signal::SIGSTOP)?;
    wait_for("the node to pause", steady::TIMEOUT_MS, deployment.interrupt, || {
        Ok((ProcessState::of(node) != ProcessState::Running).then_some(()))
    })
}

/// Waits for a node's running replicas to catch up, so that a test does not randomly lose its last write.
fn let_replicas_catch_up(node: &NodeDir, deployment: &TempDeployment<'_>) {
    let auth = with_short_timeout(&deployment.local.auth);
    if ProcessState::of(node) == ProcessState::Running
        && let Ok(mut master) = Client::open(&node.address(), &auth)
        && let Ok(info) = master.info()
    {
        let ports: Vec<u16> = info.replicas().map(|replica| replica.address.port).collect();
        let replicas: Vec<Address> = running(&deployment.local)
            .filter(|other| ports.contains(&other.port))
            .map(NodeDir::address)
            .collect();
        // Ignore a timeout, because the test may be delaying a replica on purpose.
        let _ = replicas::wait_caught_up(&mut master, &replicas, &auth, TIMEOUT_MS, deployment.interrupt);
    }
}

pub(super) fn resume(node: &NodeDir, deployment: &TempDeployment<'_>) -> Result<(), Error> {
    process::signal(node, Signal::SIGCONT)?;
    wait_ready_if_complete(deployment)
}

/// Restarts a node with its existing files. A running node is shut down cleanly first, and a paused node is killed.
pub(super) fn restart(node: &NodeDir, deployment: &mut TempDeployment<'_>) -> Result<(), Error> {
    if ProcessState::of(node) == ProcessState::Running {
        process::stop_all(slice::from_ref(node), deployment.interrupt)?;
    }
    deployment.local.kill(|other| other.port == node.port);
    deployment.local.start(slice::from_ref(node))?;
    wait_ready_if_complete(deployment)
}

/// Waits for the test's pending commands, runs FLUSHALL on all masters, and waits for the replicas to catch up.
pub(super) fn flush(deployment: &TempDeployment<'_>) -> Result<(), Error> {
    let local = &deployment.local;
    let mut servers = local.dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel);
    if let Some(node) = servers.find(|node| ProcessState::of(node) != ProcessState::Running) {
        let reason = "is not running, so it would keep its keys. Restart or resume it, or use a full reset";
        return Err(Error::refused(&node.address(), reason));
    }
    ready::wait(deployment, None)?;
    let roles = status::roles(local)?;
    let auth = &local.auth;
    let interrupt = deployment.interrupt;
    in_parallel(roles.iter().filter(|server| server.master.is_none()), |master| {
        let followers = roles.iter().filter(|server| server.master == Some(master.port.into()));
        let addresses: Vec<Address> = followers.map(|server| Address::local(server.port)).collect();
        let mut client = Client::open(&Address::local(master.port), auth)?;
        // The wait is best effort: a background client shared between tests may never become idle, and the
        // configuration may forbid CLIENT.
        if client.request(&["CLIENT", "SETNAME", CONNECTION_NAME]).is_ok() {
            let _ = wait_until_idle(&mut client);
        }
        client.request(&["FLUSHALL", "SYNC"])?;
        replicas::wait_caught_up(&mut client, &addresses, auth, steady::TIMEOUT_MS, interrupt)
    })
    .map(drop)
}

/// Waits for readiness only if all nodes are running, because otherwise the deployment may never become ready.
fn wait_ready_if_complete(deployment: &TempDeployment<'_>) -> Result<(), Error> {
    let is_complete = running(&deployment.local).count() == deployment.local.dir.nodes.len();
    if is_complete { ready::wait(deployment, None) } else { Ok(()) }
}

/// Fails over without losing writes, and returns the new master's port. In a cluster, `port` identifies either the
/// master to replace or the replica to promote.
pub(super) fn failover(port: Option<u16>, deployment: &TempDeployment<'_>) -> Result<u16, Error> {
    let promoted = match (deployment.shape, port) {
        (TopologyKind::Cluster, Some(port)) => promote(port, deployment),
        (TopologyKind::Cluster, None) => Err(Error::Usage("specify the port of a master or replica".into())),
        (TopologyKind::SentinelGroup, None) => order_failover(deployment),
        (TopologyKind::SentinelGroup, Some(_)) => {
            Err(Error::Usage("omit the port: the Sentinels choose the replica".into()))
        }
        (TopologyKind::Server, _) => Err(Error::Usage("a single server cannot fail over".into())),
    }?;
    ready::wait(deployment, None).map(|()| promoted)
}

fn promote(port: u16, deployment: &TempDeployment<'_>) -> Result<u16, Error> {
    let mut cluster = ready_cluster(deployment)?;
    let member = member_at(&cluster, port)?;
    let node = cluster.node(member);
    let replica =
        if node.is_master() { cluster.replicas_of(&node.id).first().copied() } else { Some(member) };
    let replica = replica.ok_or_else(|| Error::refused(&node.address, "has no running replica"))?;
    let promoted = cluster.node(replica).address.port;
    handover::promote(&mut cluster, replica, steady::TIMEOUT_MS, deployment.interrupt).map(|()| promoted)
}

fn order_failover(deployment: &TempDeployment<'_>) -> Result<u16, Error> {
    let local = &deployment.local;
    let (sentinels, servers): (Vec<_>, Vec<_>) =
        running(local).partition(|node| node.role == LocalNodeRole::Sentinel);
    if servers.len() < 2 || 2 * sentinels.len() <= local.dir.with_role(LocalNodeRole::Sentinel).count() {
        return Err(Error::Usage(
            "a failover requires a running replica and a majority of the Sentinels".into(),
        ));
    }
    ready::wait(deployment, None)?;
    let old = status::master_of(local, 0)?;
    let mut sentinel = Client::open(&sentinels[0].address(), &local.auth)?;
    wait_until_solved("a new master", steady::TIMEOUT_MS, POLL_MS, deployment.interrupt, || {
        advance_failover(&mut sentinel, old).map_err(|error| error.to_string())
    })
}

/// Returns the new master's port if the failover has finished. Otherwise, requests a failover unless one is in
/// progress, and returns an error. The caller must retry, because a Sentinel rejects the request until it has polled a
/// new replica, and may also lose the leader election.
fn advance_failover(sentinel: &mut Client, old: u16) -> Result<u16, Error> {
    let entry = InfoReply::from_pairs(&sentinel.request(&["SENTINEL", "MASTER", MASTER_NAME])?);
    let port = address_of(&entry).port;
    if port != old {
        return Ok(port);
    }
    if !has_flag(&entry, "failover_in_progress") {
        sentinel.request(&["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"])?;
    }
    Err(Error::refused(sentinel.address(), "still reports the old master"))
}

/// Moves a slot and its keys to the master on `port`, or to any other master if `port` is `None`. Returns the new
/// owner's port.
pub(super) fn move_slot(slot: u16, port: Option<u16>, deployment: &TempDeployment<'_>) -> Result<u16, Error> {
    let mut cluster = ready_cluster(deployment)?;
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
        ready::wait(deployment, None)?;
    }
    let mut mover = SlotMover {
        approval: &PlanApproval::without_losses(),
        options: KeyMigrationOptions::default(),
        interrupt: deployment.interrupt,
        observer: &mut |_| (),
    };
    job::reach(&mut cluster, &[goal], &mut mover)?;
    ready::wait(deployment, None).map(|()| port)
}

fn ready_cluster(deployment: &TempDeployment<'_>) -> Result<ConnectedCluster, Error> {
    if deployment.shape != TopologyKind::Cluster {
        return Err(Error::Usage("only a cluster has slots".into()));
    }
    ready::wait(deployment, None)?;
    let mut cluster = ready::cluster(&deployment.local)?;
    cluster.is_disposable = true;
    if deployment.local.dir.nodes.iter().any(|node| ProcessState::of(node) == ProcessState::Paused) {
        // Use a short timeout: every refresh of the topology contacts the paused node, which never replies.
        cluster.auth = with_short_timeout(&cluster.auth);
    }
    Ok(cluster)
}

fn member_at(cluster: &ConnectedCluster, port: u16) -> Result<usize, Error> {
    let member = cluster.members.iter().position(|member| member.node.address.port == port);
    member.ok_or_else(|| Error::refused(&Address::local(port), "is not a running node in this cluster"))
}
