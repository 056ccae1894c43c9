//! `up`: starts a master, replicas and Sentinels on this machine, which are new or already exist in the folder.
//!
//! 1. Find the nodes in the folder, or create the folders of new ones. Renew certificates that expire soon.
//! 2. Start the servers that do not run, and wait until the master knows its replicas. Sentinels find replicas there.
//! 3. Start the Sentinels that do not run, and wait until a failover would succeed.
//! 4. Print the nodes. With `--detach`, end here.
//! 5. Print the state until Ctrl-C, and then stop the Sentinels and the servers.
//!
//! After an error, new nodes are stopped and removed. Existing ones keep running, so that the user can repair them.
//! Ctrl-C before step 4 stops all nodes that this command has started.

use super::findings::{Findings, SENTINELS_MIN};
use super::status;
use super::survey::{SentinelAnswer, Survey, View};
use crate::args::{Logins, SentinelUp};
use crate::clock::wait_for;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::node::conf;
use crate::node::folder::{Deployment, DeploymentFolder, NewNode, NodeFolder, Role};
use crate::node::process::{self, Launcher, Started};
use crate::node::up::{self, Load, Summary};
use crate::problems;
use client::{Address, Auth, Client};
use std::fs;

const DEFAULT_REPLICAS: u16 = 2;
const DEFAULT_SENTINELS: u16 = 3;
const DEFAULT_PORT: u16 = 6379;
/// The default distance from the master's port to that of the first Sentinel.
const SENTINEL_PORT_OFFSET: u16 = 20_000;

/// The timeout for the replicas to connect to the master, and for the Sentinels to agree. They may need a failover.
const HEALTHY_TIMEOUT_MS: u64 = 120_000;

pub fn run(options: &SentinelUp, interrupt: &Interrupt) -> Result<(), Error> {
    let launchers = Launchers {
        server: Launcher::new(Role::Server, options.server.as_deref())?,
        sentinel: Launcher::new(Role::Sentinel, options.sentinel.as_deref())?,
    };
    let mut folder = match DeploymentFolder::find(&options.dir, Deployment::Sentinel)? {
        Some(folder) => check_options(options, folder)?,
        None => new_folder(options)?,
    };
    let auth = up::prepare_auth(options.password.or(folder.password()), &folder)
        .inspect_err(|_| folder.remove_created())?;
    let mut started = Vec::new();
    let survey = match start(&launchers, &folder, &mut started, &auth, interrupt) {
        Ok(survey) => survey,
        Err(error) if folder.is_new() || started.is_empty() || matches!(error, Error::Interrupted) => {
            up::undo(&mut folder, &started, interrupt);
            return Err(error);
        }
        Err(error) => {
            print_line!("The nodes that have started keep running, so that they can be repaired.");
            print_line!("Stop them: balas sentinel down --dir {}", folder.path.display());
            return Err(error);
        }
    };
    print_ready(&survey, &folder, &auth);
    if options.detach {
        print_line!("They keep running. Stop them: balas sentinel down --dir {}", folder.path.display());
        return Ok(());
    }
    print_line!("Stop them: Ctrl-C");
    up::watch(&mut started, interrupt, || summary(&folder, &auth));
    let stopped = process::stop_all(&folder.nodes, interrupt)?;
    print_line!("Stopped {stopped} servers and Sentinels. The same command starts them again.");
    Ok(())
}

struct Launchers {
    server: Launcher,
    sentinel: Launcher,
}

fn nodes(folder: &DeploymentFolder, role: Role) -> impl Iterator<Item = &NodeFolder> {
    folder.nodes.iter().filter(move |node| node.role == role)
}

/// Returns the existing nodes in `folder`, or an error if the options contradict them.
fn check_options(options: &SentinelUp, folder: DeploymentFolder) -> Result<DeploymentFolder, Error> {
    let differs = |wanted: Option<u16>, have: usize| wanted.is_some_and(|wanted| usize::from(wanted) != have);
    let first_port = |role| nodes(&folder, role).next().map_or(0, |node| usize::from(node.port));
    let (servers, sentinels) = (nodes(&folder, Role::Server).count(), nodes(&folder, Role::Sentinel).count());
    let (port, sentinel_port) = (first_port(Role::Server), first_port(Role::Sentinel));
    let other_password =
        options.password.given().is_some_and(|given| folder.password().as_deref() != Some(given));
    let conflict = if differs(options.replicas, servers.saturating_sub(1))
        || differs(options.sentinels, sentinels)
        || differs(options.port, port)
        || differs(options.sentinel_port, sentinel_port)
    {
        format!(
            "{servers} servers from port {port} on, and {sentinels} Sentinels from port {sentinel_port} on"
        )
    } else if options.config.is_some() {
        "servers that have their settings already".to_owned()
    } else if other_password {
        "servers with another password".to_owned()
    } else if options.tls && !folder.has_tls() {
        "servers without TLS".to_owned()
    } else {
        return Ok(folder);
    };
    Err(Error::Usage(format!(
        "{} holds {conflict}; leave the option out to resume them, or give another --dir",
        folder.path.display()
    )))
}

/// Checks the options and the ports, and creates the folders of new nodes.
fn new_folder(options: &SentinelUp) -> Result<DeploymentFolder, Error> {
    let replicas = options.replicas.unwrap_or(DEFAULT_REPLICAS);
    let sentinels = options.sentinels.unwrap_or(DEFAULT_SENTINELS);
    if replicas == 0 {
        return Err(Error::Usage("without a replica, there can be no failover".into()));
    }
    if usize::from(sentinels) < SENTINELS_MIN || sentinels.is_multiple_of(2) {
        return Err(Error::Usage(format!(
            "{sentinels} Sentinels: an odd number is necessary, and at least {SENTINELS_MIN}"
        )));
    }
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

    let settings = match &options.config {
        Some(path) => Some(fs::read_to_string(path).map_err(|error| Error::file("read", path, error))?),
        None => None,
    };
    let settings = conf::Options {
        settings: settings.as_deref(),
        password: options.password.given(),
        has_tls: options.tls,
    };
    let server = |port| {
        let master = Some(master).filter(|master| *master != port);
        NewNode { role: Role::Server, port, conf: conf::monitored_server(&settings, port, master, replicas) }
    };
    let quorum = sentinels / 2 + 1;
    let sentinel =
        |port| NewNode { role: Role::Sentinel, port, conf: conf::sentinel(&settings, port, master, quorum) };
    let nodes: Vec<NewNode> =
        servers.into_iter().map(server).chain(sentinel_ports.into_iter().map(sentinel)).collect();
    DeploymentFolder::create(&options.dir, &nodes, options.tls)
}

/// Returns `count` consecutive ports.
fn ports(first: u16, count: u16) -> Result<Vec<u16>, Error> {
    let last = first.checked_add(count - 1).filter(|_| first > 0);
    let last =
        last.ok_or_else(|| Error::Usage(format!("{count} ports from {first} on: ports go from 1 to 65535")))?;
    Ok((first..=last).collect())
}

/// Starts the nodes that do not run, and waits until a failover would succeed.
fn start(
    launchers: &Launchers,
    folder: &DeploymentFolder,
    started: &mut Vec<Started>,
    auth: &Auth,
    interrupt: &Interrupt,
) -> Result<Survey, Error> {
    let running = process::count_running(&folder.nodes);
    if running > 0 {
        print_line!("{running} servers and Sentinels were running already.");
    }
    up::start_stopped(&launchers.server, nodes(folder, Role::Server), started, auth, interrupt)?;
    if folder.is_new() {
        wait_for_replicas(folder, auth, interrupt)?;
    }
    up::start_stopped(&launchers.sentinel, nodes(folder, Role::Sentinel), started, auth, interrupt)?;
    let logins = Logins { servers: auth.clone(), sentinels: auth.clone() };
    let sentinel = first_sentinel(folder);
    problems::wait_until_none("a possible failover", HEALTHY_TIMEOUT_MS, interrupt, || {
        let survey = Survey::take(&sentinel, &logins).map_err(|error| error.to_string())?;
        let problem = Findings::of(&survey).problems.into_iter().next();
        problem.or_else(|| still_discovering(&survey, folder)).map_or(Ok(survey), Err)
    })
}

/// Describes a new Sentinel that has not found all nodes yet. A failover can be possible before that.
fn still_discovering(survey: &Survey, folder: &DeploymentFolder) -> Option<String> {
    let (servers, sentinels) = (nodes(folder, Role::Server).count(), nodes(folder, Role::Sentinel).count());
    let lacks_nodes = |view: &View| view.replicas.len() + 1 < servers || view.sentinel_count() < sentinels;
    let (address, _) =
        survey.answers().find(|(_, answer)| folder.is_new() && answer.views.iter().any(lacks_nodes))?;
    Some(format!("Sentinel {address} does not know all replicas and Sentinels"))
}

/// Waits until the master of new servers knows all replicas. It lists them before their first sync ends.
fn wait_for_replicas(folder: &DeploymentFolder, auth: &Auth, interrupt: &Interrupt) -> Result<(), Error> {
    let master = folder.nodes[0].address();
    let replicas = nodes(folder, Role::Server).count() as u64 - 1;
    wait_for("the replicas to connect", HEALTHY_TIMEOUT_MS, interrupt, || {
        let mut client = Client::connect(&master, auth).map_err(|error| error.at(&master))?;
        Ok((client.info()?.number("connected_slaves") == Some(replicas)).then_some(()))
    })
}

/// Returns the address of the first Sentinel.
fn first_sentinel(folder: &DeploymentFolder) -> Address {
    let sentinel = nodes(folder, Role::Sentinel).next();
    sentinel.expect("a folder with this kind of deployment has a Sentinel").address()
}

fn print_ready(survey: &Survey, folder: &DeploymentFolder, auth: &Auth) {
    let password = if auth.password.is_some() { " -a PASSWORD" } else { "" };
    let Some(view) = survey.first.views.first() else { return };
    print_line!(
        "A master, {} replicas and {} Sentinels are ready in {}:\n",
        view.replicas.len(),
        view.sentinel_count(),
        folder.path.display()
    );
    print_line!("{}", status::view_table(view, &survey.seed, &survey.servers));
    let sentinels: Vec<String> =
        nodes(folder, Role::Sentinel).map(|node| node.address().to_string()).collect();
    print_line!("Clients need the Sentinels {}, and the name '{}'.", sentinels.join(", "), view.name());
    let redis_cli = |node: &NodeFolder| format!("balas cli {}{password}", folder.redis_cli_options(node));
    if let Some(sentinel) = nodes(folder, Role::Sentinel).next() {
        let command = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {}", view.name());
        print_line!("Ask for the master: {} {command}", redis_cli(sentinel));
    }
    let master = view.master_address();
    if let Some(master) = folder.nodes.iter().find(|node| node.port == master.port) {
        print_line!("Connect to it: {}", redis_cli(master));
    }
}

fn summary(folder: &DeploymentFolder, auth: &Auth) -> Summary {
    let (mut answering, mut load) = (0, Load::default());
    for node in nodes(folder, Role::Server) {
        let Ok(mut client) = Client::connect(&node.address(), auth) else { continue };
        let Ok(info) = client.info() else { continue };
        answering += 1;
        load.add(&info);
    }
    let sentinels = nodes(folder, Role::Sentinel).map(|node| SentinelAnswer::take(&node.address(), auth));
    let sentinels: Vec<SentinelAnswer> = sentinels.flatten().collect();
    let view = sentinels.first().and_then(|sentinel| sentinel.views.first());
    let master = view.map_or("unknown".to_owned(), |view| view.master_address().to_string());
    answering += sentinels.len();
    Summary { state: format!("master {master}, {answering} of {} nodes up", folder.nodes.len()), load }
}
