//! Waits until the running nodes serve all keys, agree on their roles, and are connected to each other. Killed,
//! paused and isolated nodes are ignored, and so are replicas that a test makes lag. Without such faults, also waits
//! until the masters are [protected](super::protection).

use super::protection;
use super::status::{are_all_reachable, reachable};
use client::{Address, Client};
use common::Error;
use common::clock::{POLL_MS, wait_until_solved};
use local::dir::{LocalNodeRole, NodeDir};
use local::faults;
use local::options::TopologyKind;
use local::up::LocalDeployment;
use operations::cluster::{ConnectedCluster, ConnectedNode};
use operations::{handover, steady};
use survey::sentinel::{address_of, entries, is_down, master_entry};

pub(crate) fn wait(local: &LocalDeployment<'_>, timeout_ms: Option<u64>) -> Result<(), Error> {
    let timeout_ms = timeout_ms.unwrap_or(steady::TIMEOUT_MS);
    wait_until_solved("the nodes to be ready", timeout_ms, POLL_MS, local.interrupt, || {
        let checked = match TopologyKind::of(&local.dir) {
            TopologyKind::Cluster => check_cluster(local),
            TopologyKind::Server => check_server(local),
            TopologyKind::SentinelGroup | TopologyKind::Group => check_monitored(local),
        };
        checked.map_err(|error| error.to_string())
    })?;
    protection::wait(&local.dir, &local.auth, timeout_ms.min(protection::TIMEOUT_MS), local.interrupt)
}

/// Waits only if all nodes are reachable, because otherwise the deployment may never become ready.
pub(crate) fn wait_if_complete(local: &LocalDeployment<'_>) -> Result<(), Error> {
    if are_all_reachable(local) { wait(local, None) } else { Ok(()) }
}

/// Connects to the nodes of a cluster that must be ready.
pub(crate) fn cluster(local: &LocalDeployment<'_>) -> Result<ConnectedCluster, Error> {
    let mut members = Vec::new();
    for node in reachable(local) {
        let member = ConnectedNode::connect(&node.address(), &local.auth)?;
        if member.node.is_master() || !faults::of(node).is_replication_paused {
            members.push(member);
        }
    }
    Ok(ConnectedCluster::from_members(members, &local.auth))
}

fn check_cluster(local: &LocalDeployment<'_>) -> Result<(), Error> {
    let mut cluster = cluster(local)?;
    if let Some(slot) = cluster.uncovered().first() {
        return Err(Error::Unhealthy(format!("slot {slot} has no running master")));
    }
    let ids: Vec<String> = cluster.nodes().map(|node| node.id.clone()).collect();
    for member in &mut cluster.members {
        member.view.nodes.retain(|node| ids.contains(&node.id));
        // A slot that the test has left migrating or importing still counts as served.
        member.node.open_slots.clear();
    }
    handover::obstacle(&cluster).map_or(Ok(()), |text| Err(Error::Unhealthy(text)))?;
    check_listed(&mut cluster)
}

/// Waits until clients can find the replicas of a healthy cluster.
pub(crate) fn wait_until_listed(local: &LocalDeployment<'_>) -> Result<(), Error> {
    wait_until_solved("the replicas to be listed", steady::TIMEOUT_MS, POLL_MS, local.interrupt, || {
        cluster(local).and_then(|mut cluster| check_listed(&mut cluster)).map_err(|error| error.to_string())
    })
}

/// Checks that each node lists the replicas in CLUSTER SLOTS. Skips clusters with Redis or Valkey nodes, in which that
/// can take 20 seconds.
fn check_listed(cluster: &mut ConnectedCluster) -> Result<(), Error> {
    if !cluster.members.iter().all(|member| member.facts.info.is_balas()) {
        return Ok(());
    }
    let has_slots = |id: &String| cluster.nodes().any(|node| node.id == *id && node.slot_count() > 0);
    let replicas: Vec<_> =
        cluster.nodes().filter(|node| node.master.as_ref().is_some_and(has_slots)).cloned().collect();
    for member in &mut cluster.members {
        let ranges = member.request(&["CLUSTER", "SLOTS"])?;
        let entries = ranges.items().iter().flat_map(|range| range.items().iter().skip(3));
        let ids: Vec<_> = entries.filter_map(|entry| entry.items().get(2)).map(|id| id.text()).collect();
        if let Some(replica) = replicas.iter().find(|replica| !ids.contains(&replica.id)) {
            let reason = format!("does not list {} in CLUSTER SLOTS", replica.address);
            return Err(Error::not_ready(&member.node.address, reason));
        }
    }
    Ok(())
}

fn check_server(local: &LocalDeployment<'_>) -> Result<(), Error> {
    let server =
        reachable(local).next().ok_or_else(|| Error::Unhealthy("the server is not running".into()))?;
    Client::open(&server.address(), &local.auth)?.request(&["PING"])?;
    Ok(())
}

fn check_monitored(local: &LocalDeployment<'_>) -> Result<(), Error> {
    let master = Address::local(super::status::master_of(local, 0)?);
    let sentinels = || reachable(local).filter_map(NodeDir::sentinel_address);
    let addresses = Vec::from_iter(reachable(local).map(NodeDir::address).chain(sentinels()));
    let name = local.dir.master_name();
    for node in
        reachable(local).filter(|node| node.port != master.port && node.role != LocalNodeRole::Sentinel)
    {
        let mut client = Client::open(&node.address(), &local.auth)?;
        let info = client.info()?;
        if info.number("master_port") != Some(master.port.into()) || !info.is_linked() {
            return Err(Error::not_ready(client.address(), format!("has no link to the master {master}")));
        }
    }
    sentinels().try_for_each(|address| {
        check_sentinel(&mut Client::open(&address, &local.auth)?, &name, &master, &addresses)
    })
}

fn check_sentinel(
    sentinel: &mut Client,
    name: &str,
    master: &Address,
    running: &[Address],
) -> Result<(), Error> {
    let entry = master_entry(sentinel, name)?;
    if address_of(&entry) != *master || entry.text("flags") != "master" {
        let reason = format!("reports {} with the flags {}", address_of(&entry), entry.text("flags"));
        return Err(Error::not_ready(sentinel.address(), reason));
    }
    for list in ["REPLICAS", "SENTINELS"] {
        let mut down = entries(sentinel.request(&["SENTINEL", list, name])?)
            .into_iter()
            .filter(is_down)
            .map(|entry| address_of(&entry));
        if let Some(address) = down.find(|address| running.contains(address)) {
            return Err(Error::not_ready(sentinel.address(), format!("cannot reach {address}")));
        }
    }
    Ok(())
}
