//! `up`: starts a master, replicas and Sentinels on this machine, which are new or already exist in the folder.
//!
//! 1. Find the nodes in the folder, or create the folders of new ones. Renew certificates that expire soon.
//! 2. Start the servers that do not run, and wait until the master knows its replicas. Sentinels find replicas there.
//! 3. Start the Sentinels that do not run, and wait until a failover would succeed.
//! 4. Print the nodes. With `--detach`, end here.
//! 5. Print the state until Ctrl-C, and then stop the Sentinels and the servers.

use super::writer::master_address;
use super::{check, status};
use crate::args::local::SentinelUp;
use client::{Auth, Client};
use common::print_line;
use local::conf;
use local::folder::{Deployment, DeploymentFolder, NewNode, Role};
use local::process::{self, Launcher};
use local::up::{self, LocalDeployment, Nodes};
use survey::clock::{POLL_MS, wait_for, wait_until_solved};
use survey::rules::sentinel::{Findings, SENTINELS_MIN};
use survey::sentinel::View;
use survey::{Error, Interrupt, Logins, SentinelGroup};

pub const DEFAULT_REPLICAS: u16 = 2;
const DEFAULT_SENTINELS: u16 = 3;
const DEFAULT_PORT: u16 = 6379;
/// The default distance from the master's port to that of the first Sentinel.
const SENTINEL_PORT_OFFSET: u16 = 20_000;

/// The timeout for the replicas to connect to the master, and for the Sentinels to agree. They may need a failover.
const HEALTHY_TIMEOUT_MS: u64 = 120_000;

pub fn run(options: &SentinelUp, interrupt: &Interrupt) -> Result<(), Error> {
    let servers = Launcher::new(Role::Server, options.server.as_deref())?;
    let sentinels = Launcher::new(Role::Sentinel, options.sentinel.as_deref())?;
    let nodes = match DeploymentFolder::find(&options.dir, Deployment::Sentinel)? {
        Some(folder) => Nodes::Existing(check_options(options, folder)?),
        None => Nodes::New { dir: &options.dir, nodes: new_nodes(options)?, has_tls: options.tls },
    };
    let Some((folder, _)) = nodes.approve(options.consent)? else { return Ok(()) };
    let password = options.password.or(folder.password());
    let mut local = LocalDeployment::new(folder, password, interrupt)?;
    let group = local.bring_up(|local| {
        local.start_stopped(&servers, Role::Server)?;
        if local.folder.is_new() {
            wait_for_replicas(&local.folder, &local.auth, interrupt)?;
        }
        local.start_stopped(&sentinels, Role::Sentinel)?;
        wait_healthy(&local.folder, &local.auth, interrupt)
    })?;
    print_ready(&group, &local.folder, &local.auth);
    let name = group.first.views.first().map_or("", View::name);
    local.keep_running(options.detach, |nodes| {
        let mut sentinels = nodes.iter_mut().filter(|(role, _)| *role == Role::Sentinel);
        let master = sentinels.find_map(|(_, client)| master_address(client, name).ok());
        format!("master {}", master.map_or("unknown".to_owned(), |master| master.to_string()))
    })
}

/// Returns the existing nodes in `folder`, or an error if the options contradict them.
fn check_options(options: &SentinelUp, folder: DeploymentFolder) -> Result<DeploymentFolder, Error> {
    let differs = |wanted: Option<u16>, have: usize| wanted.is_some_and(|wanted| usize::from(wanted) != have);
    let first_port = |role| folder.with_role(role).next().map_or(0, |node| usize::from(node.port));
    let (servers, sentinels) =
        (folder.with_role(Role::Server).count(), folder.with_role(Role::Sentinel).count());
    let (port, sentinel_port) = (first_port(Role::Server), first_port(Role::Sentinel));
    let is_other = differs(options.replicas, servers.saturating_sub(1))
        || differs(options.sentinels, sentinels)
        || differs(options.port, port)
        || differs(options.sentinel_port, sentinel_port);
    let nodes = format!(
        "{servers} servers from port {port} on, and {sentinels} Sentinels from port {sentinel_port} on"
    );
    up::resume(folder, is_other.then_some(nodes), options.config.is_some(), &options.password, options.tls)
}

/// Checks the options and the ports, and returns the nodes to create.
fn new_nodes(options: &SentinelUp) -> Result<Vec<NewNode>, Error> {
    let replicas = options.replicas.unwrap_or(DEFAULT_REPLICAS);
    let sentinels = options.sentinels.unwrap_or(DEFAULT_SENTINELS);
    check_counts(replicas, sentinels)?;
    let master = options.port.unwrap_or(DEFAULT_PORT);
    let servers = ports(master, replicas.saturating_add(1))?;
    let first_sentinel = options.sentinel_port.unwrap_or(master.saturating_add(SENTINEL_PORT_OFFSET));
    let sentinel_ports = ports(first_sentinel, sentinels)?;
    if let Some(port) = sentinel_ports.iter().find(|port| servers.contains(port)) {
        return Err(Error::Usage(format!(
            "port {port} is for a server and for a Sentinel: give --sentinel-port"
        )));
    }
    servers.iter().chain(&sentinel_ports).try_for_each(|&port| process::check_port_free(port))?;

    let settings = conf::Options::read(options.config.as_deref(), options.password.given(), options.tls)?;
    Ok(nodes_on(&settings, &servers, &sentinel_ports))
}

pub fn check_counts(replicas: u16, sentinels: u16) -> Result<(), Error> {
    if replicas == 0 {
        return Err(Error::Usage("without a replica, there can be no failover".into()));
    }
    if usize::from(sentinels) < SENTINELS_MIN || sentinels.is_multiple_of(2) {
        return Err(Error::Usage(format!(
            "{sentinels} Sentinels: an odd number is necessary, and at least {SENTINELS_MIN}"
        )));
    }
    Ok(())
}

/// Returns the nodes on these ports. The first server is the master.
pub fn nodes_on(settings: &conf::Options<'_>, servers: &[u16], sentinels: &[u16]) -> Vec<NewNode> {
    let (master, replicas) = (servers[0], servers.len() as u16 - 1);
    let server = |&port| {
        let master = Some(master).filter(|master| *master != port);
        NewNode { role: Role::Server, port, conf: conf::monitored_server(settings, port, master, replicas) }
    };
    let quorum = sentinels.len() as u16 / 2 + 1;
    let sentinel =
        |&port| NewNode { role: Role::Sentinel, port, conf: conf::sentinel(settings, port, master, quorum) };
    servers.iter().map(server).chain(sentinels.iter().map(sentinel)).collect()
}

/// Returns `count` consecutive ports.
fn ports(first: u16, count: u16) -> Result<Vec<u16>, Error> {
    let last = first.checked_add(count - 1).filter(|_| first > 0);
    let last =
        last.ok_or_else(|| Error::Usage(format!("{count} ports from {first} on: ports go from 1 to 65535")))?;
    Ok((first..=last).collect())
}

/// Waits until a failover would succeed.
pub fn wait_healthy(
    folder: &DeploymentFolder,
    auth: &Auth,
    interrupt: &Interrupt,
) -> Result<SentinelGroup, Error> {
    let seed =
        folder.with_role(Role::Sentinel).next().expect("this kind of deployment has a Sentinel").address();
    wait_until_solved("a possible failover", HEALTHY_TIMEOUT_MS, POLL_MS, interrupt, || {
        let group = check::survey(&seed, &Logins::same(auth)).map_err(|error| error.to_string())?;
        let problem = Findings::of(&group).problems.into_iter().next();
        problem.or_else(|| still_discovering(&group, folder)).map_or(Ok(group), Err)
    })
}

/// Describes a new Sentinel that has not found all nodes yet. A failover can be possible before that.
fn still_discovering(group: &SentinelGroup, folder: &DeploymentFolder) -> Option<String> {
    let (servers, sentinels) =
        (folder.with_role(Role::Server).count(), folder.with_role(Role::Sentinel).count());
    let lacks_nodes = |view: &View| view.replicas.len() + 1 < servers || view.sentinel_count() < sentinels;
    let (address, _) =
        group.answers().find(|(_, answer)| folder.is_new() && answer.views.iter().any(lacks_nodes))?;
    Some(format!("Sentinel {address} does not know all replicas and Sentinels"))
}

/// Waits until the master of new servers knows all replicas. It lists them before their first sync ends.
pub fn wait_for_replicas(folder: &DeploymentFolder, auth: &Auth, interrupt: &Interrupt) -> Result<(), Error> {
    let master = folder.nodes[0].address();
    let replicas = folder.with_role(Role::Server).count() as u64 - 1;
    wait_for("the replicas to connect", HEALTHY_TIMEOUT_MS, interrupt, || {
        Ok((Client::open(&master, auth)?.info()?.number("connected_slaves") == Some(replicas)).then_some(()))
    })
}

fn print_ready(group: &SentinelGroup, folder: &DeploymentFolder, auth: &Auth) {
    let Some(view) = group.first.views.first() else { return };
    print_line!(
        "A master, {} replicas and {} Sentinels are ready in {}:\n",
        view.replicas.len(),
        view.sentinel_count(),
        folder.path.display()
    );
    print_line!("{}", status::view_table(view, group));
    let sentinels: Vec<String> =
        folder.with_role(Role::Sentinel).map(|node| node.address().to_string()).collect();
    print_line!("Clients need the Sentinels {}, and the name '{}'.", sentinels.join(", "), view.name());
    if let Some(sentinel) = folder.with_role(Role::Sentinel).next() {
        let command = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {}", view.name());
        print_line!("Ask for the master: {} {command}", folder.cli_command(sentinel, auth));
    }
    let master = view.master_address();
    if let Some(master) = folder.nodes.iter().find(|node| node.port == master.port) {
        print_line!("Connect to it: {}", folder.cli_command(master, auth));
    }
}
