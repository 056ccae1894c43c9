//! Finds the seed node, which is the first node that a command contacts. It comes from the arguments, a directory
//! created by `up`, the environment, or the default port.
//!
//! If no node is specified, the default directories of `up` are used as follows:
//!
//! - The commands of `balas cluster` use `./balas-cluster`.
//! - Other commands prefer a server on the default port. If there is none, read-only commands use the directory whose
//!   nodes are running.
//! - Commands that can write suggest the directory but never fall back to it, so that an outage cannot redirect a
//!   FLUSHALL to another deployment. The same goes for `backup` and `sentinel check`, whose success would hide the
//!   outage.

use crate::args::local::DEFAULT_SENTINEL_DIR;
use crate::args::resize::ResizeCommand;
use crate::args::{
    AdminCommand, ClusterCommand, DEFAULT_DIR, LoginArgs, SeedAddressArgs, SeedArgs, SentinelCommand,
    SentinelSeedArgs,
};
use client::{Address, ConnectConfig, ConnectionSettings};
use common::connection::{environment_has_address, member_address};
use common::{DeploymentCredentials, Error, print_error};
use local::dir::{DeploymentDir, DeploymentKind, LocalNodeRole, NodeDir};
use local::options::TopologyKind;
use local::{faults, process};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;
use survey::{DeploymentSurvey, Needs};

const SENTINEL_PORT: u16 = 26379;
const SERVER_PORT: u16 = 6379;
const DEFAULT_DIRS: [&str; 2] = [DEFAULT_DIR, DEFAULT_SENTINEL_DIR];

/// What a command can do to a deployment or its backups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandEffect {
    Reads,
    /// Only reads, but scripts take its success to mean that the server is healthy or backed up.
    Confirms,
    Writes,
}

/// Fills in the seed node's address and default credentials in the parsed arguments.
pub(crate) fn first_node(mut command: AdminCommand) -> Result<AdminCommand, Error> {
    match &mut command {
        AdminCommand::Cluster(command) => of_cluster_command(command)?,
        AdminCommand::Sentinel(SentinelCommand::Status(args)) => {
            sentinel(&mut args.seed, CommandEffect::Reads)?
        }
        AdminCommand::Sentinel(SentinelCommand::Check(args)) => {
            sentinel(&mut args.seed, CommandEffect::Confirms)?
        }
        AdminCommand::Sentinel(SentinelCommand::Failover(args)) => {
            sentinel(&mut args.seed, CommandEffect::Writes)?
        }
        AdminCommand::Sentinel(SentinelCommand::Restart(args)) => {
            sentinel(&mut args.seed, CommandEffect::Writes)?
        }
        AdminCommand::Sentinel(SentinelCommand::Recover(args)) => {
            sentinel(&mut args.seed, CommandEffect::Writes)?
        }
        AdminCommand::Sentinel(SentinelCommand::FailoverTest(args)) => {
            sentinel(&mut args.failover.seed, CommandEffect::Writes)?
        }
        AdminCommand::Memory(args) => {
            let place = SeedAddressArgs::instead_of(&args.sources, args.place.clone())?;
            args.node = place
                .map(|place| any_node(&place, &mut args.login.servers, CommandEffect::Reads))
                .transpose()?;
        }
        AdminCommand::Top(args) => {
            args.node = any_node(&args.place, &mut args.login.servers, CommandEffect::Reads)?
        }
        AdminCommand::Change(command) => {
            let target = command.target();
            target.node = any_node(&target.place, &mut target.login.servers, CommandEffect::Writes)?;
        }
        AdminCommand::CheckMove(args) => {
            args.node = any_node(&args.place, &mut args.login.servers, CommandEffect::Reads)?
        }
        AdminCommand::Record(args) => {
            args.node = any_node(&args.read_words()?, &mut args.login.servers, CommandEffect::Confirms)?
        }
        AdminCommand::Backup(args) => {
            let place = args.read_words()?;
            // `--dated` adds to an existing series of backups. Treat it as a write, so that it never borrows a local
            // deployment's credentials and adds that deployment's data to the series by accident.
            let effect = if args.dated { CommandEffect::Writes } else { CommandEffect::Confirms };
            if args.saves() {
                args.access.node = any_node(&place, &mut args.access.login.servers, effect)?;
            }
        }
        AdminCommand::Restore(args) => {
            let place = if args.abandon {
                SeedAddressArgs::instead_of(&args.sources, args.place.clone())?
                    .ok_or_else(|| Error::Usage("--abandon takes only an address".into()))?
            } else {
                SeedAddressArgs::after(&mut args.sources, args.place.clone())?
            };
            args.access.node = any_node(&place, &mut args.access.login.servers, CommandEffect::Writes)?;
            // Require an explicit target, so that an unset variable in a script cannot cause a restore to the default
            // port.
            if !is_named(&place) {
                return Err(Error::Usage("specify the target address after the files".into()));
            }
        }
        AdminCommand::Sentinel(
            SentinelCommand::Up(_) | SentinelCommand::Down(_) | SentinelCommand::Fault(_),
        )
        | AdminCommand::CopyIndexes(_)
        | AdminCommand::Diff(_)
        | AdminCommand::Replay(_)
        | AdminCommand::Man { .. }
        | AdminCommand::Completions { .. } => {}
    }
    Ok(command)
}

fn of_cluster_command(command: &mut ClusterCommand) -> Result<(), Error> {
    use ClusterCommand::{Announce, Control, Fault, Run, Status, Test, TiedNode, Up};
    use ClusterCommand::{Check, CleanUp, Create, Down, Failover, FailoverTest, Recover, Resize, Restart};
    let seed = match command {
        Check(args) | Status(args) => {
            args.dir = cluster_node(&mut args.seed, CommandEffect::Reads)?;
            if args.dir.is_none() && !args.seed.place.is_given() {
                args.dir = deployment_of_run(TopologyKind::Server);
            }
            return Ok(());
        }
        Resize(ResizeCommand::RemoveNode(args)) => return cluster_of(&args.node, &mut args.change.seed),
        Failover(args) => return cluster_of(&args.node, &mut args.seed),
        Resize(ResizeCommand::AddNode(args)) => &mut args.change.seed,
        Resize(ResizeCommand::Rebalance(args)) => &mut args.change.seed,
        Resize(ResizeCommand::Fix(args)) => &mut args.change.seed,
        Recover(args) => &mut args.seed,
        Restart(args) => &mut args.seed,
        Test(args) => &mut args.seed,
        Up(_)
        | Run(_)
        | Control(_)
        | Announce(_)
        | CleanUp { .. }
        | TiedNode { .. }
        | Down(_)
        | Create(_)
        | Fault(_)
        | FailoverTest(_) => {
            return Ok(());
        }
    };
    cluster_node(seed, CommandEffect::Writes).map(drop)
}

fn is_named(place: &SeedAddressArgs) -> bool {
    place.is_given() || environment_has_address()
}

/// Finds the seed for a command that acts on one node. By default, that node's address is the seed.
fn cluster_of(node: &str, seed: &mut SeedArgs) -> Result<(), Error> {
    if let Ok(address) = node.parse()
        && !seed.place.is_given()
    {
        seed.node = address;
        return Ok(());
    }
    cluster_node(seed, CommandEffect::Writes)?;
    // A bare number can also be a node ID prefix, so use it as the seed's port only if no other seed is available.
    if let Ok(address) = member_address(node)
        && !is_named(&seed.place)
        && seed.node == Address::local(SERVER_PORT)
        && is_unused(SERVER_PORT)
    {
        seed.node = address;
    }
    Ok(())
}

/// Finds the seed for a cluster command. Returns the local deployment if the seed was found in one.
fn cluster_node(seed: &mut SeedArgs, effect: CommandEffect) -> Result<Option<DeploymentDir>, Error> {
    let dir = match &seed.place.options.nodes_dir {
        Some(dir) => Some(DeploymentDir::open(dir, DeploymentKind::Cluster)?),
        None if is_named(&seed.place) => None,
        None => DeploymentDir::find(Path::new(DEFAULT_DIR), DeploymentKind::Cluster)?.inspect(|_| {
            if effect == CommandEffect::Writes {
                announce(DEFAULT_DIR);
            }
        }),
    };
    seed.node = match &dir {
        Some(dir) => in_dir(dir, &mut seed.login)?,
        None => at_address(&seed.place, &mut seed.login)?,
    };
    Ok(dir)
}

/// Finds the seed Sentinel. The default address in the environment is ignored because it refers to a server.
/// `BALAS_SENTINELS`, which `cluster run` exports, is used instead.
fn sentinel(seed: &mut SentinelSeedArgs, effect: CommandEffect) -> Result<(), Error> {
    let login = &mut seed.login.servers;
    seed.sentinel = match &seed.place.options.nodes_dir {
        Some(dir) => in_dir(&DeploymentDir::open(dir, DeploymentKind::Sentinel)?, login)?,
        None if seed.place.is_given() => {
            login.defaults = seed.place.access();
            login.defaults.port.get_or_insert(SENTINEL_PORT);
            login.defaults.address()
        }
        None => match sentinel_of_run() {
            Some(address) => address,
            None => by_default(&[DEFAULT_SENTINEL_DIR], SENTINEL_PORT, login, effect)?,
        },
    };
    Ok(())
}

/// If this process was started under `cluster run`, returns that deployment. Returns `None` if its topology differs, or
/// if `BALASCLI_PORT` has been changed to a port outside the deployment.
pub(crate) fn deployment_of_run(topology: TopologyKind) -> Option<DeploymentDir> {
    let dir = open_any(Path::new(&std::env::var_os("BALAS_DIR")?)).ok()?;
    let port: u16 = std::env::var("BALASCLI_PORT").ok()?.parse().ok()?;
    let is_member = dir.nodes.iter().any(|node| node.port == port);
    (is_member && TopologyKind::of(&dir) == topology).then_some(dir)
}

fn sentinel_of_run() -> Option<Address> {
    std::env::var("BALAS_SENTINELS").ok()?.split(',').next()?.parse().ok()
}

/// Finds the seed for a command that works with any kind of deployment.
fn any_node(place: &SeedAddressArgs, login: &mut LoginArgs, effect: CommandEffect) -> Result<Address, Error> {
    match &place.options.nodes_dir {
        Some(dir) => in_dir(&open_any(dir)?, login),
        None if is_named(place) => at_address(place, login),
        None => by_default(&DEFAULT_DIRS, SERVER_PORT, login, effect),
    }
}

fn at_address(place: &SeedAddressArgs, login: &mut LoginArgs) -> Result<Address, Error> {
    login.defaults = place.access();
    login.defaults.add_environment().map_err(|error| Error::Usage(error.to_string()))?;
    Ok(login.defaults.address())
}

/// Chooses between the default port and the default directories.
fn by_default(
    dirs: &[&'static str],
    port: u16,
    login: &mut LoginArgs,
    effect: CommandEffect,
) -> Result<Address, Error> {
    let dirs = running(dirs);
    let is_at_port = |node: &NodeDir| node.serves(port) && process::pid_of(node).is_some();
    if let Some((_, dir)) = dirs.iter().find(|(_, dir)| dir.nodes.iter().any(is_at_port)) {
        if effect != CommandEffect::Writes && ConnectionSettings::password_of_environment().is_none() {
            in_dir(dir, login)?;
        }
    } else if let [(path, dir)] = &dirs[..]
        && effect == CommandEffect::Reads
        && is_unused(port)
    {
        announce(path);
        return in_dir(dir, login);
    } else {
        mention(&dirs, port);
    }
    Ok(Address::local(port))
}

/// Prints a `--dir` hint for each running local deployment when `cli` or `benchmark` is given no address. These tools
/// can write, so they never fall back to such a deployment automatically.
pub(crate) fn mention_default_dirs() {
    if !environment_has_address() {
        mention(&running(&DEFAULT_DIRS), SERVER_PORT);
    }
}

fn mention(dirs: &[(&str, DeploymentDir)], port: u16) {
    for (dir, _) in dirs.iter().filter(|_| is_unused(port)) {
        print_error!("To use the nodes running in {dir}, pass --dir {dir}");
    }
}

fn announce(dir: &str) {
    print_error!("Using the nodes in {dir}.");
}

/// Returns the directories that have at least one running node.
fn running(dirs: &[&'static str]) -> Vec<(&'static str, DeploymentDir)> {
    let dirs = dirs.iter().filter_map(|dir| Some((*dir, open_any(Path::new(dir)).ok()?)));
    dirs.filter(|(_, dir)| dir.nodes.iter().any(|node| process::pid_of(node).is_some())).collect()
}

/// Whether connections to `port` on localhost are refused. A port held by a hung server counts as in use.
fn is_unused(port: u16) -> bool {
    TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), Duration::from_secs(1))
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

pub(crate) fn open_any(dir: &Path) -> Result<DeploymentDir, Error> {
    DeploymentDir::open(dir, DeploymentKind::Sentinel)
        .or_else(|_| DeploymentDir::open(dir, DeploymentKind::Cluster))
}

/// Returns the seed node of a local deployment, and uses its credentials as the defaults in `login`.
fn in_dir(dir: &DeploymentDir, login: &mut LoginArgs) -> Result<Address, Error> {
    let ConnectConfig { password, socket, wants_internal_addresses, .. } = dir.auth()?;
    // If all nodes are stopped, another program may be using their ports.
    login.defaults.password =
        password.filter(|_| dir.nodes.iter().any(|node| process::pid_of(node).is_some()));
    login.defaults.has_tls = Some(dir.has_tls());
    login.dir_tls = socket.tls;
    login.wants_internal_addresses = wants_internal_addresses;
    let first = first_in(dir);
    Ok(first.sentinel_address().unwrap_or_else(|| first.address()))
}

/// Picks the seed node of a local deployment. Prefers Sentinels to the servers they monitor, then reachable nodes, and then
/// running ones.
fn first_in(dir: &DeploymentDir) -> &NodeDir {
    let first = dir.nodes.iter().min_by_key(|node| {
        (node.role == LocalNodeRole::Server, !faults::is_reachable(node), process::pid_of(node).is_none())
    });
    first.expect("a deployment has a node")
}

/// Returns the node that a client should send commands to. With Sentinels or voters, this is the current master.
pub(crate) fn server_in(dir: &DeploymentDir) -> Result<Address, Error> {
    let first = first_in(dir);
    // Fail if the node is not running, because another deployment may now be using its port.
    if process::pid_of(first).is_none() {
        let nodes = if first.role == LocalNodeRole::Sentinel { "Sentinel" } else { "node" };
        return Err(Error::Usage(format!("no {nodes} is running in {}", dir.path.display())));
    }
    let Some(sentinel) = first.sentinel_address() else { return Ok(first.address()) };
    let logins = DeploymentCredentials::same(&dir.auth()?);
    let group = DeploymentSurvey::read(&sentinel, &logins, Needs::empty())?.into_sentinels()?;
    match &group.first.views[..] {
        [view] => Ok(view.master_address()),
        _ => Err(Error::refused(&group.seed, "does not monitor exactly one master: pass an address")),
    }
}
