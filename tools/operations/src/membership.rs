//! Adds nodes to a cluster and removes them.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::{losses, restarted, steady};
use client::topology::BUS_PORT_OFFSET;
use client::topology::ClusterNode;
use client::{Address, Value};
use common::approval::{AllowedDataLoss, PlanApproval};
use common::clock::{Stopwatch, pause, wait_for};
use common::{Error, InterruptCounter, print_error};
use std::net::IpAddr;

pub const JOIN_TIMEOUT_MS: u64 = 60_000;
/// How often CLUSTER MEET is resent. A node abandons a handshake after `cluster-node-timeout`, or one second if that is
/// longer.
const MEET_AGAIN_MS: u64 = 2000;
const POLL_MS: u64 = 10;
/// How long to wait for a replica to load its new master's dataset. It rejects CLUSTER commands until then.
const LOADING_TIMEOUT_MS: u64 = 600_000;
/// How long a node that is being removed must send no MOVED redirects before we assume that its clients have switched
/// to other nodes.
const QUIET_MS: u64 = 500;
const LEAVE_TIMEOUT_MS: u64 = 10_000;
/// The timeout for each wait while a reset node finishes any running snapshot and then saves its empty dataset.
const SAVE_TIMEOUT_MS: u64 = 60_000;

/// The data loss allowed when removing a node from its shard: none.
pub const KEEP_ALL_KEYS: AllowedDataLoss = AllowedDataLoss {
    allowed: Vec::new(),
    advice: "No reachable master has these keys. Start their master, or run 'balas cluster recover' or 'fix' first",
};

/// Describes why a node is not empty. Returns `None` for an empty node.
pub fn content(member: &ConnectedNode) -> Option<&'static str> {
    if member.view.nodes.len() > 1 { Some("knows other nodes") } else { own_data(member) }
}

pub fn own_data(member: &ConnectedNode) -> Option<&'static str> {
    if member.node.slot_count() > 0 {
        Some("owns slots")
    } else {
        (member.facts.info.keys() > 0).then_some("holds keys")
    }
}

/// Gives an empty node a new ID if it has belonged to a cluster, and returns whether it did. Reusing the old ID is
/// unsafe: CLUSTER FORGET spreads through gossip for a minute, so the node could be forgotten again after rejoining and
/// receiving keys.
pub fn renew_id(member: &mut ConnectedNode) -> Result<bool, Error> {
    let has_past =
        member.client.cluster_info()?.number("cluster_current_epoch").is_some_and(|epoch| epoch > 0);
    if !has_past || !member.node.is_master() || member.node.slot_count() > 0 {
        return Ok(false);
    }
    member.request(&["CLUSTER", "RESET", "HARD"])?;
    member.refresh()?;
    Ok(true)
}

/// Builds CLUSTER MEET for a node. The command needs an IP address, so a hostname is replaced by `reached`, the IP that
/// we connected to.
fn meet_command(node: &ClusterNode, reached: Option<IpAddr>) -> Vec<String> {
    let Address { host, port } = &node.address;
    let ip = host.parse().ok().or(reached).map_or(host.clone(), |ip: IpAddr| ip.to_string());
    let bus_port = node.bus_port.filter(|&port| port != 0).unwrap_or(port.saturating_add(BUS_PORT_OFFSET));
    vec!["CLUSTER".into(), "MEET".into(), ip, port.to_string(), bus_port.to_string()]
}

/// Introduces each member in `new` to every other member, and waits until they all know each other. Sending CLUSTER
/// MEET for each pair is faster than relying on gossip. Calls `on_second` once per second while waiting.
pub fn introduce(
    cluster: &mut ConnectedCluster,
    new: &[usize],
    interrupt: &InterruptCounter,
    on_second: &mut dyn FnMut(&ConnectedCluster, u64),
) -> Result<(), Error> {
    let mut commands = Vec::new();
    for member in 0..cluster.members.len() {
        let reached = cluster.members[member].client.connection().socket().peer_ip();
        commands.push(meet_command(cluster.as_known(member), reached));
    }
    let watch = Stopwatch::start();
    let mut meet_at_ms = 0;
    let mut seconds = 0;
    loop {
        let knows = |a: usize, b: usize| cluster.members[a].view.by_id(&cluster.node(b).id).is_some();
        let pairs = new.iter().flat_map(|&a| (0..cluster.members.len()).map(move |b| (a, b)));
        let pairs = pairs.filter(|(a, b)| b < a || new.binary_search(b).is_err());
        let strangers: Vec<(usize, usize)> =
            pairs.filter(|&(new, old)| !knows(new, old) || !knows(old, new)).collect();
        let Some(&(a, b)) = strangers.first() else { return Ok(()) };
        if watch.elapsed_ms() >= JOIN_TIMEOUT_MS {
            let (new, old) = (&cluster.node(a).address, &cluster.node(b).address);
            let waited_for = format!(
                "{new} and {old} to meet: each must reach the bus port of the other, and both need the same cluster-secret and tls-cluster. A Redis or Valkey node needs 'cluster-auth optional' on the others"
            );
            return Err(Error::TimedOut { waited_for, waited_s: JOIN_TIMEOUT_MS / 1000 });
        }
        if watch.elapsed_ms() >= meet_at_ms {
            for (new, old) in strangers {
                cluster.members[new].request(&commands[old])?;
                // A Balas node with a password refuses a Redis or Valkey node until a client introduces it. Do this only
                // when needed, because the others may reach the new node at another address than we do.
                if meet_at_ms > 0 {
                    cluster.members[old].request(&commands[new])?;
                }
            }
            meet_at_ms += MEET_AGAIN_MS;
        }
        if watch.elapsed_ms() / 1000 > seconds {
            seconds += 1;
            on_second(cluster, seconds);
        }
        pause(POLL_MS, interrupt)?;
        cluster.refresh()?;
    }
}

/// Returns a node's FUNCTION DUMP payload, for use with FUNCTION RESTORE.
pub fn dump_functions(member: &mut ConnectedNode) -> Result<Vec<u8>, Error> {
    Ok(member.request(&["FUNCTION", "DUMP"])?.bytes().unwrap_or_default().to_vec())
}

pub fn list_functions(member: &mut ConnectedNode) -> Result<Vec<Value>, Error> {
    Ok(member.request(&["FUNCTION", "LIST"])?.into_items())
}

/// Copies all function libraries, replacing any that have the same name.
pub fn copy_functions(
    from: &mut ConnectedNode,
    to: &mut ConnectedNode,
    approval: &PlanApproval,
) -> Result<(), Error> {
    // Skip the restore if there is nothing to copy, because an older node rejects even an empty dump from a newer one.
    if list_functions(from)?.is_empty() {
        return Ok(());
    }
    approval.require(&losses::of_libraries(to, from, false)?)?;
    to.request(&[&b"FUNCTION"[..], b"RESTORE", &dump_functions(from)?, b"REPLACE"]).map(drop)
}

/// Returns the master with the fewest running replicas. Masters with slots are preferred. Ties go to the shard with
/// the fewest nodes, including unreachable replicas and a replaced master, which will be a replica when it returns.
pub fn least_replicated(cluster: &ConnectedCluster, except: &str) -> Option<usize> {
    let masters = cluster.masters().into_iter().filter(|&master| cluster.node(master).id != except);
    masters.min_by_key(|&master| {
        let node = cluster.node(master);
        let is_in_shard = |other: &&ClusterNode| {
            other.master.as_ref() == Some(&node.id) || cluster.successor(&other.id) == Some(master)
        };
        let known = cluster.nodes().filter(|other| other.id != except).filter(is_in_shard).count();
        (node.slots.is_empty(), cluster.replicas_of(&node.id).len(), known)
    })
}

pub fn replicate(
    cluster: &mut ConnectedCluster,
    replica: usize,
    master: usize,
    approval: &PlanApproval,
) -> Result<(), Error> {
    let id = cluster.node(master).id.clone();
    require_dataset_loss(cluster, replica, approval, &InterruptCounter::default())?;
    cluster.members[replica].request(&["CLUSTER", "REPLICATE", &id])?;
    cluster.members[replica].node.master = Some(id);
    Ok(())
}

/// Reads a member and its master again, and fails unless the member may drop its dataset.
fn require_dataset_loss(
    cluster: &mut ConnectedCluster,
    member: usize,
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    when_loaded(&mut cluster.members[member], interrupt, ConnectedNode::reread)?;
    if let Some(master) = cluster.node(member).master.as_ref().and_then(|id| cluster.successor(id)) {
        cluster.members[master].reread()?;
    }
    approval.require(losses::of_dataset(cluster, member).as_slice())
}

/// Waits until no node is loading. A loading node would miss CLUSTER FORGET, and reintroduce the removed node through
/// gossip.
pub fn wait_loaded(cluster: &mut ConnectedCluster, interrupt: &InterruptCounter) -> Result<(), Error> {
    let loading = |cluster: &ConnectedCluster| {
        cluster.absent.iter().find(|absent| absent.is_loading()).map(|absent| absent.error.to_string())
    };
    if loading(cluster).is_none() {
        Ok(())
    } else {
        steady::wait_until(cluster, LOADING_TIMEOUT_MS, interrupt, loading)
    }
}

/// Reassigns the replicas of node `id` to other masters, then makes all members forget that node. Calls `on_replica`
/// with each replica and its new master.
pub fn forget(
    cluster: &mut ConnectedCluster,
    id: &str,
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
    on_replica: &mut dyn FnMut(&Address, &Address),
) -> Result<(), Error> {
    cluster
        .members
        .iter_mut()
        .try_for_each(|member| when_loaded(member, interrupt, ConnectedNode::reread))?;
    restarted::require_not_awaited(cluster, id)?;
    approval.require(&losses::of_removal(cluster, id))?;
    for replica in cluster.replicas_of(id) {
        let master =
            least_replicated(cluster, id).ok_or_else(|| Error::Usage("there is no other master".into()))?;
        on_replica(&cluster.node(replica).address, &cluster.node(master).address);
        replicate(cluster, replica, master, approval)?;
    }
    // Iterate in reverse, so that the seed (the node whose address the user passed) forgets last. If we fail partway,
    // the seed still lists the node, so the user can rerun the command.
    for member in cluster.members.iter_mut().rev().filter(|member| member.node.id != id) {
        // Ignore the error if the member has already forgotten the node through gossip.
        if let Err(error) =
            when_loaded(member, interrupt, |member| member.request(&["CLUSTER", "FORGET", id]))
            && (member.refresh().is_err() || member.view.by_id(id).is_some())
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Waits briefly until a node that no longer serves slots stops sending MOVED redirects, which indicates that its
/// clients have updated their slot maps. After CLUSTER RESET, it would reply CLUSTERDOWN instead of redirecting them.
pub fn wait_for_clients_to_leave(
    member: &mut ConnectedNode,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let watch = Stopwatch::start();
    let mut quiet = Stopwatch::start();
    let mut redirects = String::new();
    while quiet.elapsed_ms() < QUIET_MS && watch.elapsed_ms() < LEAVE_TIMEOUT_MS {
        let info = member.client.info()?;
        // Exclude our own connection and, on a replica, the master's.
        let own = 1 + u64::from(info.is_linked());
        if info.number("connected_clients").is_none_or(|clients| clients <= own) {
            break;
        }
        if info.text("errorstat_MOVED") != redirects {
            (quiet, redirects) = (Stopwatch::start(), info.text("errorstat_MOVED").to_owned());
        }
        pause(QUIET_MS / 10, interrupt)?;
    }
    Ok(())
}

/// Chooses the CLUSTER RESET mode for a removed node: HARD, which assigns a new ID, if any node is unreachable.
///
/// An unreachable node misses the removal, and when it returns it may reintroduce the removed node through gossip. By
/// then the removed node may own slots in another cluster. If it still had its old ID, its claims could override those
/// of this cluster's masters, which would then delete their keys in those slots.
pub fn reset_option(cluster: &ConnectedCluster) -> &'static str {
    if cluster.absent.is_empty() { "SOFT" } else { "HARD" }
}

/// Makes a removed member forget the cluster and its keys.
pub fn reset(
    cluster: &mut ConnectedCluster,
    member: usize,
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    require_dataset_loss(cluster, member, approval, interrupt)?;
    let option = reset_option(cluster);
    let member = &mut cluster.members[member];
    when_loaded(member, interrupt, |member| member.request(&["CLUSTER", "RESET", option]))?;
    if let Err(error) = rewrite_files(member, interrupt) {
        print_error!("Warning: delete the removed node's data files before it starts again ({error})");
    }
    Ok(())
}

/// Rewrites the data files, which can still contain keys after CLUSTER RESET. Without this, the node would load those
/// keys on restart and claim their slots.
fn rewrite_files(member: &mut ConnectedNode, interrupt: &InterruptCounter) -> Result<(), Error> {
    let wait_until_idle = |member: &mut ConnectedNode| {
        wait_for("its files to be written", SAVE_TIMEOUT_MS, interrupt, || {
            let info = member.client.info()?;
            let jobs = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];
            Ok(jobs.iter().all(|job| info.text(job) != "1").then_some(info))
        })
    };
    if !wait_until_idle(member)?.has_aof() {
        // Save even if no save points are configured, because a full sync may have left an RDB file.
        return wait_for("its snapshot to finish", SAVE_TIMEOUT_MS, interrupt, || {
            match member.request(&["SAVE"]) {
                // Retry if the node has just started a snapshot on its own.
                Err(error) if error.is_reply() && error.to_string().contains("already in progress") => {
                    Ok(None)
                }
                reply => reply.map(|_| Some(())),
            }
        });
    }
    member.request(&["BGREWRITEAOF"])?;
    if wait_until_idle(member)?.text("aof_last_bgrewrite_status") == "err" {
        return Err(Error::refused(&member.node.address, "cannot rewrite its AOF"));
    }
    Ok(())
}

/// Repeats `work` while the node replies with LOADING.
fn when_loaded<T>(
    member: &mut ConnectedNode,
    interrupt: &InterruptCounter,
    work: impl Fn(&mut ConnectedNode) -> Result<T, Error>,
) -> Result<T, Error> {
    let condition = format!("{} to load its dataset", member.node.address);
    wait_for(&condition, LOADING_TIMEOUT_MS, interrupt, || match work(member) {
        Err(Error::Node(error)) if error.cause.code() == "LOADING" => Ok(None),
        result => result.map(Some),
    })
}
