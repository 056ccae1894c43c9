//! `up`: starts a local master, replicas and Sentinels, or a group, from a directory, creating them if necessary.
//!
//! 1. Find the nodes in the directory, or create the directories of new ones. Renew certificates that expire soon.
//! 2. Start the stopped servers, and wait until the master lists its replicas, which is how Sentinels discover them.
//! 3. Start the stopped Sentinels, and wait until a failover would succeed and the master is protected.
//! 4. Open the Sentinels' HTTP ports, and print the nodes. With `--detach`, exit here.
//! 5. Print the state until Ctrl-C, and then stop the Sentinels and the servers.
//!
//! The members of a group start together, and choose their roles themselves.

use super::writer::master_address;
use super::{check, report, status};
use crate::args::local::SentinelUpArgs;
use crate::local_nodes::{dashboard, protection};
use client::{Client, ConnectConfig};
use common::clock::{POLL_MS, wait_for, wait_until_solved};
use common::table::plural;
use common::{DeploymentCredentials, Error, InterruptCounter, output, print_line};
use local::dir::{DeploymentDir, LocalNodeRole};
use local::options::TopologyKind;
use local::up::LocalDeployment;
use survey::SentinelGroup;
use survey::rules::sentinel::SentinelFindings;
use survey::sentinel::MonitoredMasterView;

/// A short hello interval for startup, so that new Sentinels discover each other quickly.
const FIRST_HELLOS_MS: u64 = 50;
const USUAL_HELLOS_MS: u64 = 2000;

/// How long to wait for the replicas to connect to the master and for the Sentinels to agree, allowing time for a
/// failover.
const HEALTHY_TIMEOUT_MS: u64 = 120_000;

pub(crate) fn run(args: &SentinelUpArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    output::reserve_for_json(args.json);
    let options = args.options();
    let Some(mut local) = LocalDeployment::open(&args.dir, &options, args.consent, interrupt)? else {
        return Ok(());
    };
    let group = local.bring_up(start)?;
    let dashboard = dashboard::open_all(&local.dir.nodes, &local.auth);
    if args.json {
        report::print(&group, &[], &[], &[])?;
    } else {
        print_ready(&group, &local.dir, &local.auth);
    }
    dashboard.inspect(|line| print_line!("{line}"));
    let name = group.first.views.first().map_or("", MonitoredMasterView::name);
    local.keep_running(args.detach, |nodes| {
        let master = nodes.iter_mut().find_map(|(role, client)| match *role {
            LocalNodeRole::Sentinel => master_address(client, name).ok(),
            LocalNodeRole::Member => client.info().ok()?.is_master().then(|| client.address().clone()),
            _ => None,
        });
        format!("master {}", master.map_or("unknown".to_owned(), |master| master.to_string()))
    })
}

/// Starts the servers and then the Sentinels, and waits until a failover would succeed and the master is protected.
pub(crate) fn start(local: &mut LocalDeployment<'_>) -> Result<SentinelGroup, Error> {
    let role = TopologyKind::of(&local.dir).role();
    local.start_stopped(role)?;
    if local.dir.is_new() {
        local.check_replica_login()?;
    }
    if local.dir.is_new() && role == LocalNodeRole::Server {
        wait_for_replicas(&local.dir, &local.auth, local.interrupt)?;
    }
    local.start_stopped(LocalNodeRole::Sentinel)?;
    set_hello_period(local, FIRST_HELLOS_MS)?;
    wait_healthy(&local.dir, &local.auth, local.interrupt)?;
    protection::wait(&local.dir, &local.auth, protection::TIMEOUT_MS, local.interrupt)?;
    let group = wait_healthy(&local.dir, &local.auth, local.interrupt)?;
    set_hello_period(local, USUAL_HELLOS_MS)?;
    local.load_data().map(|()| group)
}

/// Sets the interval between Sentinel hello messages. Does nothing in an existing deployment, whose Sentinels already
/// know each other.
fn set_hello_period(local: &LocalDeployment<'_>, ms: u64) -> Result<(), Error> {
    for sentinel in local.dir.with_role(LocalNodeRole::Sentinel).filter(|_| local.dir.is_new()) {
        let mut client = Client::open(&sentinel.address(), &local.auth)?;
        client.request(&["SENTINEL", "DEBUG", "publish-period", &ms.to_string()])?;
    }
    Ok(())
}

/// Waits until a failover would succeed.
fn wait_healthy(
    dir: &DeploymentDir,
    auth: &ConnectConfig,
    interrupt: &InterruptCounter,
) -> Result<SentinelGroup, Error> {
    let seed = dir.sentinels().next().expect("this kind of deployment has a Sentinel");
    wait_until_solved("failover to become possible", HEALTHY_TIMEOUT_MS, POLL_MS, interrupt, || {
        let group =
            check::survey(&seed, &DeploymentCredentials::same(auth)).map_err(|error| error.to_string())?;
        let problem = SentinelFindings::of(&group).problems.into_iter().next();
        problem.or_else(|| still_discovering(&group, dir)).map_or(Ok(group), Err)
    })
}

/// Returns a reason to keep waiting if a new Sentinel has not yet discovered all nodes. This is a separate check
/// because a failover can become possible before discovery is complete.
fn still_discovering(group: &SentinelGroup, dir: &DeploymentDir) -> Option<String> {
    let servers = dir.with_role(LocalNodeRole::Server).count();
    let sentinels = dir.with_role(LocalNodeRole::Sentinel).count();
    let lacks_nodes =
        |view: &MonitoredMasterView| view.replicas.len() + 1 < servers || view.sentinel_count() < sentinels;
    let (address, _) =
        group.answers().find(|(_, answer)| dir.is_new() && answer.views.iter().any(lacks_nodes))?;
    Some(format!("Sentinel {address} does not know all replicas and Sentinels"))
}

/// Waits until a new deployment's master lists all replicas. Their initial sync may still be running.
fn wait_for_replicas(
    dir: &DeploymentDir,
    auth: &ConnectConfig,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let master = dir.nodes[0].address();
    let replicas = dir.with_role(LocalNodeRole::Server).count() as u64 - 1;
    wait_for("the replicas to connect", HEALTHY_TIMEOUT_MS, interrupt, || {
        Ok((Client::open(&master, auth)?.info()?.number("connected_slaves") == Some(replicas)).then_some(()))
    })
}

fn print_ready(group: &SentinelGroup, dir: &DeploymentDir, auth: &ConnectConfig) {
    let Some(view) = group.first.views.first() else { return };
    let (count, path) = (view.sentinel_count(), dir.path.display());
    if TopologyKind::of(dir) == TopologyKind::Group {
        print_line!("A group of {count} members is ready in {path}:\n");
    } else {
        let replicas = plural(view.replicas.len(), "replica");
        print_line!("A master, {replicas} and {count} Sentinels are ready in {path}:\n");
    }
    print_line!("{}", status::view_table(view, group));
    let sentinels = Vec::from_iter(dir.sentinels().map(|address| address.to_string())).join(", ");
    let name = view.name();
    print_line!("Configure clients with the Sentinels {sentinels} and the master name '{name}'.");
    if let Some(sentinel) = dir.sentinels().next() {
        let cli = dir.cli_command_at(&format!("-p {}", sentinel.port), auth);
        print_line!("Ask for the master: {cli} SENTINEL GET-MASTER-ADDR-BY-NAME {name}");
    }
    let master = view.master_address();
    if let Some(master) = dir.nodes.iter().find(|node| node.port == master.port) {
        print_line!("Connect to it: {}", dir.cli_command(master, auth));
    }
}
