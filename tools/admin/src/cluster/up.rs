//! `up`: starts a local cluster, which is new or already exists in the folder.
//!
//! 1. Find the cluster in the folder, or create the folders of a new one. Renew certificates that expire soon.
//! 2. Start all nodes that do not run.
//! 3. Create the cluster if it is new, and wait until it is healthy.
//! 4. Open the HTTP ports, and print the nodes. With `--detach`, end here.
//! 5. Print the state until Ctrl-C, and then stop all nodes.

use super::check;
use super::create::Draft;
use super::report::Report;
use super::{dashboard, status};
use crate::args::local::{NewCluster, Up};
use client::topology::BUS_PORT_OFFSET;
use client::{Address, Auth, Client};
use common::approval::Approval;
use common::print_line;
use local::conf;
use local::folder::{Deployment, DeploymentFolder, NewNode, NodeFolder, Role};
use local::process::{self, Launcher};
use local::up::{self, LocalDeployment, Nodes};
use operations::plan;
use survey::{Error, Interrupt, Survey};

const DEFAULT_PORT: u16 = 7000;

/// The timeout for an existing cluster to become healthy. It may need elections, and replicas that resync.
const HEALTHY_TIMEOUT_MS: u64 = 120_000;

pub fn run(options: &Up, interrupt: &Interrupt) -> Result<(), Error> {
    let launcher = Launcher::new(Role::ClusterNode, options.cluster.program.server.as_deref())?;
    let nodes = match DeploymentFolder::find(&options.dir, Deployment::Cluster)? {
        Some(folder) => Nodes::Existing(check_options(options, folder)?),
        None => Nodes::New { dir: &options.dir, nodes: new_nodes(options)?, has_tls: options.cluster.tls },
    };
    let Some((folder, approval)) = nodes.approve(options.consent)? else { return Ok(()) };
    let password = options.cluster.password.or(folder.password());
    let mut local = LocalDeployment::new(folder, password, interrupt)?;
    local.is_json = options.json;
    let survey = local.bring_up(|local| {
        local.start_stopped(&launcher, Role::ClusterNode)?;
        create_or_wait(options, &local.folder, &local.auth, &approval, interrupt)
    })?;
    let LocalDeployment { folder, auth, .. } = &local;
    let dashboard = dashboard::open_all(&folder.nodes, auth);
    if options.json {
        Report::of(&survey, None).print()?;
    } else {
        print_line!("A cluster of {} nodes is ready in {}:\n", folder.nodes.len(), folder.path.display());
        print_line!("{}", status::nodes_table(&survey));
        check::print_warnings(&survey);
        print_line!("Connect: {}", folder.cli_command(&folder.nodes[0], auth));
    }
    dashboard.inspect(|line| local.tell(line));
    local.keep_running(options.detach, |nodes| {
        let is_ok =
            |client: &mut Client| client.cluster_info().is_ok_and(|info| info.text("cluster_state") == "ok");
        let is_ok = !nodes.is_empty() && nodes.iter_mut().all(|(_, client)| is_ok(client));
        format!("state {}", if is_ok { "ok" } else { "fail" })
    })
}

/// Returns the existing cluster in `folder`, or an error if the options contradict it.
fn check_options(options: &Up, folder: DeploymentFolder) -> Result<DeploymentFolder, Error> {
    let (nodes, port) = (folder.nodes.len(), folder.nodes[0].port);
    let NewCluster { nodes: wanted, config, password, tls, .. } = &options.cluster;
    let differs = wanted.is_some_and(|wanted| usize::from(wanted) != nodes)
        || options.port.is_some_and(|wanted| wanted != port);
    let other_nodes = differs.then(|| format!("a cluster of {nodes} nodes from port {port} on"));
    let conflict = other_nodes.or_else(|| other_replication(&options.cluster, &folder.nodes[0]));
    up::resume(folder, conflict, config.is_some(), password, *tls)
}

/// Describes the cluster of `node`, if the options ask for another kind of replication.
fn other_replication(options: &NewCluster, node: &NodeFolder) -> Option<String> {
    let is_sync = node.setting("replication-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("sync"));
    if options.sync && !is_sync {
        return Some("a cluster with asynchronous replication".to_owned());
    }
    let minimum = node.setting("min-sync-replicas").and_then(|count| count.parse().ok()).unwrap_or(0);
    let differs = options.min_sync_replicas.is_some_and(|wanted| wanted != minimum);
    differs.then(|| format!("a cluster with min-sync-replicas {minimum}"))
}

/// Checks the options and the ports, and returns the nodes of a new cluster.
fn new_nodes(options: &Up) -> Result<Vec<NewNode>, Error> {
    let nodes = options.cluster.nodes();
    let first = options.port.unwrap_or(DEFAULT_PORT);
    let highest = u16::MAX - BUS_PORT_OFFSET;
    let last = first.checked_add(nodes.saturating_sub(1)).filter(|&last| first > 0 && last <= highest);
    let last = last.ok_or_else(|| {
        Error::Usage(format!("{nodes} nodes from port {first} on: ports go from 1 to {highest}, each bus is {BUS_PORT_OFFSET} above"))
    })?;
    nodes_on(&options.cluster, &settings(&options.cluster)?, &(first..=last).collect::<Vec<_>>())
}

pub fn settings(options: &NewCluster) -> Result<conf::Options<'_>, Error> {
    Ok(conf::Options {
        is_sync: options.sync,
        min_sync_replicas: options.min_sync_replicas,
        ..conf::Options::read(options.config.as_deref(), options.password.given(), options.tls)?
    })
}

/// Returns the nodes of a new cluster, if its options are valid and its ports are free.
pub fn nodes_on(
    options: &NewCluster,
    settings: &conf::Options<'_>,
    ports: &[u16],
) -> Result<Vec<NewNode>, Error> {
    let addresses: Vec<Address> = ports.iter().map(|&port| Address::local(port)).collect();
    // Return errors of the plan before anything is created.
    plan::plan(&addresses, options.replicas())?;
    if let Some(count) = options.min_sync_replicas.filter(|&count| usize::from(count) > options.replicas()) {
        return Err(Error::Usage(format!("--min-sync-replicas {count} needs at least --replicas {count}")));
    }
    for port in ports.iter().flat_map(|&port| Role::ClusterNode.ports(port)) {
        process::check_port_free(port)?;
    }
    let node = |&port| NewNode { role: Role::ClusterNode, port, conf: conf::cluster_node(settings, port) };
    Ok(ports.iter().map(node).collect())
}

/// Creates the cluster if its nodes do not know each other, and waits until it is healthy.
fn create_or_wait(
    options: &Up,
    folder: &DeploymentFolder,
    auth: &Auth,
    approval: &Approval,
    interrupt: &Interrupt,
) -> Result<Survey, Error> {
    let addresses = folder.addresses();
    if folder.is_new() || are_separate(&addresses, auth)? {
        Draft::new(&addresses, options.cluster.replicas(), auth)?.create(approval, interrupt)
    } else {
        match check::missing_nodes(&addresses, auth)? {
            missing if missing.is_empty() => {
                check::wait_healthy(&addresses, auth, HEALTHY_TIMEOUT_MS, interrupt)
            }
            missing => Err(Error::Unhealthy(missing.join("; "))),
        }
    }
}

/// Whether no node knows another one. This happens if an earlier `up` was killed before it created the cluster.
fn are_separate(addresses: &[Address], auth: &Auth) -> Result<bool, Error> {
    for address in addresses {
        if Client::open(address, auth)?
            .cluster_info()?
            .number("cluster_known_nodes")
            .is_some_and(|nodes| nodes > 1)
        {
            return Ok(false);
        }
    }
    Ok(true)
}
