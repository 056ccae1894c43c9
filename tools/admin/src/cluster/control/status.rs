//! Reports the state and role of each node. The process state is checked before connecting, to avoid blocking on a
//! paused node.

use super::baseline::with_short_timeout;
use client::Client;
use client::topology::SlotRange;
use local::dir::{LocalNodeRole, NodeDir};
use local::process;
use local::up::LocalDeployment;
use nix::unistd::Pid;
use operations::cluster::ConnectedNode;
use serde::Serialize;
use survey::Error;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ProcessState {
    Running,
    Paused,
    Stopped,
}

impl ProcessState {
    pub(super) fn of(node: &NodeDir) -> ProcessState {
        match process::pid_of(node) {
            Some(pid) if process::is_paused(pid) => ProcessState::Paused,
            Some(_) => ProcessState::Running,
            None => ProcessState::Stopped,
        }
    }
}

#[derive(Serialize)]
pub(super) struct ProcessStatus {
    state: ProcessState,
    pid: Option<i32>,
}

impl ProcessStatus {
    pub(super) fn of(node: &NodeDir) -> ProcessStatus {
        ProcessStatus { state: ProcessState::of(node), pid: process::pid_of(node).map(Pid::as_raw) }
    }
}

#[derive(Serialize)]
pub(super) struct ServerRoleStatus {
    pub port: u16,
    /// The master's port, if this server is a replica.
    pub master: Option<u64>,
    /// The slots that this server owns, or `None` outside a cluster.
    slots: Option<Vec<SlotRange>>,
}

pub(super) fn running<'a>(local: &'a LocalDeployment<'_>) -> impl Iterator<Item = &'a NodeDir> {
    local.dir.nodes.iter().filter(|node| ProcessState::of(node) == ProcessState::Running)
}

/// Asks the running servers for their roles.
pub(super) fn roles(local: &LocalDeployment<'_>) -> Result<Vec<ServerRoleStatus>, Error> {
    let ask = |node: &NodeDir| {
        let mut client = Client::open(&node.address(), &local.auth)?;
        let master = client.info()?.number("master_port");
        let slots = if node.role == LocalNodeRole::ClusterNode {
            Some(ConnectedNode::of(client)?.node.slots)
        } else {
            None
        };
        Ok(ServerRoleStatus { port: node.port, master, slots })
    };
    running(local).filter(|node| node.role != LocalNodeRole::Sentinel).map(ask).collect()
}

/// Returns the port that a new client should connect to. Prefers the first running master, then any running server.
pub(super) fn entry(local: &LocalDeployment<'_>) -> u16 {
    let servers: Vec<_> = running(local).filter(|node| node.role != LocalNodeRole::Sentinel).collect();
    let auth = with_short_timeout(&local.auth);
    let is_master = |node: &NodeDir| {
        Client::open(&node.address(), &auth)
            .is_ok_and(|mut client| client.info().is_ok_and(|info| info.is_master()))
    };
    let master = servers.iter().find(|node| servers.len() == 1 || is_master(node));
    master.or(servers.first()).map_or(local.dir.nodes[0].port, |node| node.port)
}

/// Returns the port of the running master of a slot. Outside a cluster, the master has all slots.
pub(super) fn master_of(local: &LocalDeployment<'_>, slot: u16) -> Result<u16, Error> {
    let has_slot = |slots: &[SlotRange]| slots.iter().any(|range| (range.first..=range.last).contains(&slot));
    let mut masters = roles(local)?;
    masters.retain(|server| server.master.is_none() && server.slots.as_deref().is_none_or(has_slot));
    match masters.as_slice() {
        [master] => Ok(master.port),
        [] => Err(Error::Unhealthy("the master is not running, and no replica has replaced it yet".into())),
        _ => Err(Error::Unhealthy("there are several masters: wait for the failover to finish".into())),
    }
}
