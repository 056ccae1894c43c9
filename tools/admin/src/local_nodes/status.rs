//! Reports the state and role of each node. The process state is checked before connecting, to avoid blocking on a
//! paused node.

use client::topology::SlotRange;
use client::{Client, ConnectConfig};
use common::Error;
use local::dir::{DeploymentDir, LocalNodeRole, NodeDir};
use local::faults;
use local::process::{self, ProcessState};
use local::up::LocalDeployment;
use nix::unistd::Pid;
use operations::cluster::view_of;
use serde::Serialize;
use std::time::Duration;

/// A node that does not reply within this time is assumed to be blocked by the test, with a script or CLIENT PAUSE.
pub(crate) const TIMEOUT_MS: u64 = 2000;

/// Returns `auth` with a timeout of [`TIMEOUT_MS`].
pub(crate) fn with_short_timeout(auth: &ConnectConfig) -> ConnectConfig {
    auth.with_timeout(Duration::from_millis(TIMEOUT_MS))
}

#[derive(Serialize)]
pub(crate) struct ProcessStatus {
    state: &'static str,
    pid: Option<i32>,
}

impl ProcessStatus {
    pub(crate) fn of(node: &NodeDir) -> ProcessStatus {
        ProcessStatus { state: ProcessState::of(node).name(), pid: process::pid_of(node).map(Pid::as_raw) }
    }
}

#[derive(Serialize)]
pub(crate) struct ServerRoleStatus {
    pub port: u16,
    /// The master's port, if this server is a replica.
    pub master: Option<u64>,
    /// The slots that this server owns, or `None` outside a cluster.
    slots: Option<Vec<SlotRange>>,
}

impl ServerRoleStatus {
    /// Whether this is the master of a slot. Outside a cluster, the master has all slots.
    pub(crate) fn owns(&self, slot: u16) -> bool {
        let has_slot =
            |slots: &[SlotRange]| slots.iter().any(|range| (range.first..=range.last).contains(&slot));
        self.master.is_none() && self.slots.as_deref().is_none_or(has_slot)
    }
}

/// Returns the nodes that are running and not isolated.
pub(crate) fn reachable<'a>(local: &'a LocalDeployment<'_>) -> impl Iterator<Item = &'a NodeDir> {
    local.dir.nodes.iter().filter(|node| faults::is_reachable(node))
}

pub(crate) fn are_all_reachable(local: &LocalDeployment<'_>) -> bool {
    reachable(local).count() == local.dir.nodes.len()
}

/// Returns the node with this port. A voter's port stands for its member.
pub(crate) fn node_at(dir: &DeploymentDir, port: u16) -> Result<NodeDir, Error> {
    let node = dir.nodes.iter().find(|node| node.serves(port));
    node.cloned().ok_or_else(|| Error::Usage(format!("no node in this deployment uses port {port}")))
}

/// Asks the reachable servers for their roles.
pub(crate) fn roles(local: &LocalDeployment<'_>) -> Result<Vec<ServerRoleStatus>, Error> {
    let ask = |node: &NodeDir| {
        let mut client = Client::open(&node.address(), &local.auth)?;
        let master = client.info()?.number("master_port");
        let slots = if node.role == LocalNodeRole::ClusterNode {
            Some(view_of(&mut client)?.myself().map(|node| node.slots.clone()).unwrap_or_default())
        } else {
            None
        };
        Ok(ServerRoleStatus { port: node.port, master, slots })
    };
    reachable(local).filter(|node| node.role != LocalNodeRole::Sentinel).map(ask).collect()
}

/// Returns the port that a new client should connect to. Prefers the first reachable master, then any reachable server.
pub(crate) fn entry(local: &LocalDeployment<'_>) -> u16 {
    let servers: Vec<_> = reachable(local).filter(|node| node.role != LocalNodeRole::Sentinel).collect();
    let auth = with_short_timeout(&local.auth);
    let is_master = |node: &NodeDir| {
        Client::open(&node.address(), &auth)
            .is_ok_and(|mut client| client.info().is_ok_and(|info| info.is_master()))
    };
    let master = servers.iter().find(|node| servers.len() == 1 || is_master(node));
    master.or(servers.first()).map_or(local.dir.nodes[0].port, |node| node.port)
}

/// Returns the port of the reachable master of a slot.
pub(crate) fn master_of(local: &LocalDeployment<'_>, slot: u16) -> Result<u16, Error> {
    let mut masters = roles(local)?;
    masters.retain(|server| server.owns(slot));
    match masters.as_slice() {
        [master] => Ok(master.port),
        [] if local.dir.nodes.iter().any(|node| faults::of(node).is_isolated) => Err(Error::Unhealthy(
            "the master is isolated or not running, and no replica has replaced it yet".into(),
        )),
        [] => Err(Error::Unhealthy("the master is not running, and no replica has replaced it yet".into())),
        _ => Err(Error::Unhealthy("there are several masters: wait for the failover to finish".into())),
    }
}
