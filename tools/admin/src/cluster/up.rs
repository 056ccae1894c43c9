//! `up`: starts the local cluster in a directory, creating it if necessary.
//!
//! 1. Find the cluster in the directory, or create the directories of a new one. Renew certificates that expire soon.
//! 2. End all faults, and start all nodes that are not running.
//! 3. Create the cluster if it is new, and wait until it is healthy and protected.
//! 4. Open the HTTP ports, and print the nodes. With `--detach`, exit here.
//! 5. Print the state until Ctrl-C, and then stop all nodes.

use super::check;
use super::create::PlannedCluster;
use super::report::ClusterReport;
use super::status;
use crate::args::UpArgs;
use crate::local_nodes::{dashboard, protection, ready};
use client::{Address, Client, ConnectConfig};
use common::approval::PlanApproval;
use common::{Error, InterruptCounter, output, print_line};
use local::dir::LocalNodeRole;
use local::options::TopologyKind;
use local::up::LocalDeployment;
use operations::plan::{ClusterLayoutPlan, PlannedMaster, split_slots};
use serde_json::json;
use survey::DeploymentSurvey;

/// How long to wait for an existing cluster to become healthy, allowing time for elections and replica resyncs.
const HEALTHY_TIMEOUT_MS: u64 = 120_000;

pub(super) fn run(args: &UpArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    output::reserve_for_json(args.json);
    let options = args.cluster.options();
    let Some(mut local) = LocalDeployment::open(&args.dir, &options, args.consent, interrupt)? else {
        return Ok(());
    };
    if TopologyKind::of(&local.dir) == TopologyKind::Server {
        return run_server(args, local);
    }
    let survey = local.bring_up(start)?;
    let LocalDeployment { dir, auth, .. } = &local;
    let dashboard = dashboard::open_all(&dir.nodes, auth);
    if args.json {
        ClusterReport::of(&survey, None).print()?;
    } else {
        print_line!("A cluster of {} nodes is ready in {}:\n", dir.nodes.len(), dir.path.display());
        print_line!("{}", status::nodes_table(&survey));
        check::print_warnings(&survey);
        print_line!("Connect: {}", dir.cli_command(&dir.nodes[0], auth));
    }
    dashboard.inspect(|line| print_line!("{line}"));
    local.keep_running(args.detach, |nodes| {
        let is_ok = |client: &mut Client| client.cluster_info().is_ok_and(|info| info.is_cluster_ok());
        let is_ok = !nodes.is_empty() && nodes.iter_mut().all(|(_, client)| is_ok(client));
        format!("state {}", if is_ok { "ok" } else { "fail" })
    })
}

fn run_server(args: &UpArgs, mut local: LocalDeployment<'_>) -> Result<(), Error> {
    local.bring_up(start_server)?;
    let LocalDeployment { dir, auth, .. } = &local;
    let Address { host, port } = dir.nodes[0].address();
    let dashboard = dashboard::open_all(&dir.nodes, auth);
    if args.json {
        output::print_json(json!({ "healthy": true, "nodes": [{ "host": host, "port": port }] }));
    } else {
        print_line!("A server is ready in {}.", dir.path.display());
        print_line!("Connect: {}", dir.cli_command(&dir.nodes[0], auth));
    }
    dashboard.inspect(|line| print_line!("{line}"));
    local.keep_running(args.detach, |_| format!("port {port}"))
}

pub(super) fn start_server(local: &mut LocalDeployment<'_>) -> Result<(), Error> {
    local.start_stopped(LocalNodeRole::Standalone)?;
    local.load_data()
}

/// Starts the nodes, and waits until their cluster is healthy and protected.
pub(super) fn start(local: &mut LocalDeployment<'_>) -> Result<DeploymentSurvey, Error> {
    local.start_stopped(LocalNodeRole::ClusterNode)?;
    form(local)?;
    let LocalDeployment { dir, auth, interrupt, .. } = &*local;
    protection::wait(dir, auth, protection::TIMEOUT_MS, interrupt)?;
    ready::wait_until_listed(local)?;
    check::wait_healthy(&dir.addresses(), auth, HEALTHY_TIMEOUT_MS, interrupt)
}

/// Creates the cluster and loads its data if the nodes do not know each other. Otherwise, waits until it is healthy.
fn form(local: &LocalDeployment<'_>) -> Result<(), Error> {
    let LocalDeployment { dir, auth, options, interrupt, .. } = local;
    let addresses = dir.addresses();
    if !dir.is_new() && !are_separate(&addresses, auth)? {
        return match check::missing_nodes(&addresses, auth)? {
            missing if missing.is_empty() => {
                check::wait_healthy(&addresses, auth, HEALTHY_TIMEOUT_MS, interrupt).map(drop)
            }
            missing => Err(Error::Unhealthy(missing.join("; "))),
        };
    }
    let nodes = addresses.len() as u16;
    let masters = match dir.record() {
        Some(record) => record.masters.clamp(1, nodes),
        None => options.cluster_counts(Some(nodes))?.masters,
    };
    if masters < nodes {
        local.check_replica_login()?;
    }
    let draft = PlannedCluster::with_layout(&addresses, layout(nodes.into(), masters.into()), auth)?;
    draft.create(&PlanApproval::without_losses(), interrupt)?;
    local.load_data()
}

/// Makes the first `masters` nodes masters, and assigns the rest to them round-robin as replicas.
fn layout(nodes: usize, masters: usize) -> ClusterLayoutPlan {
    let master = |(node, slots)| PlannedMaster {
        node,
        slots,
        replicas: (masters + node..nodes).step_by(masters).collect(),
    };
    ClusterLayoutPlan { masters: split_slots(masters).into_iter().enumerate().map(master).collect() }
}

/// Whether the nodes have yet to form a cluster, which happens if a previous `up` was killed before joining them.
fn are_separate(addresses: &[Address], auth: &ConnectConfig) -> Result<bool, Error> {
    for address in addresses {
        let info = Client::open(address, auth)?.cluster_info()?;
        let is_complete = addresses.len() == 1 && info.number("cluster_slots_assigned") > Some(0);
        if is_complete || info.number("cluster_known_nodes") > Some(1) {
            return Ok(false);
        }
    }
    Ok(true)
}
