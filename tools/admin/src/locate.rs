//! Finds the first node of a command: in its arguments, in a folder of `up`, in the environment, or at the usual port.
//!
//! If nothing names a node, the default folders of `up` count as follows:
//!
//! - The commands of `balas cluster` use `./balas-cluster`.
//! - The others prefer a server at the usual port. Without one, those that only read use the folder whose nodes run.
//!   Those that can write only mention it: a server that is down must not turn a FLUSHALL against another deployment.
//!   So do `backup` and `sentinel check`, whose success must not hide that the server is down.

use crate::args::local::DEFAULT_SENTINEL_DIR;
use crate::args::resize::ResizeCommand;
use crate::args::{ClusterCommand, Command, DEFAULT_DIR, Login, Place, Seed, SentinelCommand, SentinelSeed};
use client::{Access, Address, Auth};
use common::connection::{environment_has_address, member_address};
use common::print_error;
use local::folder::{Deployment, DeploymentFolder, NodeFolder, Role};
use local::process;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;
use survey::{Error, Logins, Scope, Survey};

const SENTINEL_PORT: u16 = 26379;
const SERVER_PORT: u16 = 6379;
const DEFAULT_DIRS: [&str; 2] = [DEFAULT_DIR, DEFAULT_SENTINEL_DIR];

/// What a command can do to a deployment or its backups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    /// Only reads, but scripts take its success to mean that the server is healthy or backed up.
    Confirms,
    Writes,
}

/// Sets the address of the first node in the arguments, and the defaults of its login.
pub(crate) fn first_node(mut command: Command) -> Result<Command, Error> {
    match &mut command {
        Command::Cluster(command) => of_cluster_command(command)?,
        Command::Sentinel(SentinelCommand::Status(args)) => sentinel(&mut args.seed, Effect::Reads)?,
        Command::Sentinel(SentinelCommand::Check(args)) => sentinel(&mut args.seed, Effect::Confirms)?,
        Command::Sentinel(SentinelCommand::Failover(args)) => sentinel(&mut args.seed, Effect::Writes)?,
        Command::Sentinel(SentinelCommand::Recover(args)) => sentinel(&mut args.seed, Effect::Writes)?,
        Command::Sentinel(SentinelCommand::FailoverTest(args)) => {
            sentinel(&mut args.failover.seed, Effect::Writes)?
        }
        Command::Memory(args) => {
            let place = Place::instead_of(&args.sources, args.place.clone())?;
            args.node =
                place.map(|place| any_node(&place, &mut args.login.servers, Effect::Reads)).transpose()?;
        }
        Command::Top(args) => args.node = any_node(&args.place, &mut args.login.servers, Effect::Reads)?,
        Command::Change(command) => {
            let target = command.target();
            target.node = any_node(&target.place, &mut target.login.servers, Effect::Writes)?;
        }
        Command::CheckMove(args) => {
            args.node = any_node(&args.place, &mut args.login.servers, Effect::Reads)?
        }
        Command::Backup(args) => {
            let place = args.read_words()?;
            // A series must not get a backup of another deployment.
            let effect = if args.dated { Effect::Writes } else { Effect::Confirms };
            if args.saves() {
                args.access.node = any_node(&place, &mut args.access.login.servers, effect)?;
            }
        }
        Command::Restore(args) => {
            let place = if args.abandon {
                Place::instead_of(&args.sources, args.place.clone())?
                    .ok_or_else(|| Error::Usage("--abandon takes only an address".into()))?
            } else {
                Place::after(&mut args.sources, args.place.clone())?
            };
            args.access.node = any_node(&place, &mut args.access.login.servers, Effect::Writes)?;
            // An empty variable of a script must not send a restore to the usual port.
            if !is_named(&place) {
                return Err(Error::Usage("specify the target address after the files".into()));
            }
        }
        Command::Sentinel(SentinelCommand::Up(_) | SentinelCommand::Down(_))
        | Command::CopyIndexes(_)
        | Command::Diff(_)
        | Command::Man { .. }
        | Command::Completions { .. } => {}
    }
    Ok(command)
}

fn of_cluster_command(command: &mut ClusterCommand) -> Result<(), Error> {
    use ClusterCommand::{Announce, Control, Run, Status, Test, TiedNode, Up};
    use ClusterCommand::{Check, CleanUp, Create, Down, Failover, FailoverTest, Recover, Resize, Restart};
    let seed = match command {
        Check(args) | Status(args) => {
            args.folder = cluster_node(&mut args.seed, Effect::Reads)?;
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
        | FailoverTest(_) => {
            return Ok(());
        }
    };
    cluster_node(seed, Effect::Writes).map(drop)
}

fn is_named(place: &Place) -> bool {
    place.is_given() || environment_has_address()
}

/// For a command about one node, whose address also names its cluster.
fn cluster_of(node: &str, seed: &mut Seed) -> Result<(), Error> {
    if let Ok(address) = node.parse()
        && !seed.place.is_given()
    {
        seed.node = address;
        return Ok(());
    }
    cluster_node(seed, Effect::Writes)?;
    // A number can also be the beginning of an ID, so it counts as a port only if there is no other cluster to ask.
    if let Ok(address) = member_address(node)
        && !is_named(&seed.place)
        && seed.node == Address::local(SERVER_PORT)
        && is_unused(SERVER_PORT)
    {
        seed.node = address;
    }
    Ok(())
}

/// Returns the local deployment, if the node was found in one.
fn cluster_node(seed: &mut Seed, effect: Effect) -> Result<Option<DeploymentFolder>, Error> {
    let folder = match &seed.place.options.nodes_dir {
        Some(dir) => Some(DeploymentFolder::open(dir, Deployment::Cluster)?),
        None if is_named(&seed.place) => None,
        None => DeploymentFolder::find(Path::new(DEFAULT_DIR), Deployment::Cluster)?.inspect(|_| {
            if effect == Effect::Writes {
                announce(DEFAULT_DIR);
            }
        }),
    };
    seed.node = match &folder {
        Some(folder) => in_folder(folder, &mut seed.login)?,
        None => at_address(&seed.place, &mut seed.login)?,
    };
    Ok(folder)
}

/// The usual address in the environment is that of a server, so only the Sentinels of `cluster run` count.
fn sentinel(seed: &mut SentinelSeed, effect: Effect) -> Result<(), Error> {
    let login = &mut seed.login.servers;
    seed.sentinel = match &seed.place.options.nodes_dir {
        Some(dir) => in_folder(&DeploymentFolder::open(dir, Deployment::Sentinel)?, login)?,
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

/// Returns the cluster of the enclosing `cluster run`, unless its command has chosen another default port.
pub(crate) fn cluster_of_run() -> Option<DeploymentFolder> {
    let folder = open_any(Path::new(&std::env::var_os("BALAS_DIR")?)).ok()?;
    let port: u16 = std::env::var("BALASCLI_PORT").ok()?.parse().ok()?;
    let is_member = folder.with_role(Role::ClusterNode).any(|node| node.port == port);
    is_member.then_some(folder)
}

fn sentinel_of_run() -> Option<Address> {
    std::env::var("BALAS_SENTINELS").ok()?.split(',').next()?.parse().ok()
}

/// Returns the node of a command that works with any deployment.
fn any_node(place: &Place, login: &mut Login, effect: Effect) -> Result<Address, Error> {
    match &place.options.nodes_dir {
        Some(dir) => in_folder(&open_any(dir)?, login),
        None if is_named(place) => at_address(place, login),
        None => by_default(&DEFAULT_DIRS, SERVER_PORT, login, effect),
    }
}

fn at_address(place: &Place, login: &mut Login) -> Result<Address, Error> {
    login.defaults = place.access();
    login.defaults.add_environment().map_err(|error| Error::Usage(error.to_string()))?;
    Ok(login.defaults.address())
}

/// Chooses between the usual port and the default folders.
fn by_default(dirs: &[&'static str], port: u16, login: &mut Login, effect: Effect) -> Result<Address, Error> {
    let folders = running(dirs);
    let is_at_port = |node: &NodeFolder| node.port == port && process::pid_of(node).is_some();
    if let Some((_, folder)) = folders.iter().find(|(_, folder)| folder.nodes.iter().any(is_at_port)) {
        if effect != Effect::Writes && Access::password_of_environment().is_none() {
            in_folder(folder, login)?;
        }
    } else if let [(dir, folder)] = &folders[..]
        && effect == Effect::Reads
        && is_unused(port)
    {
        announce(dir);
        return in_folder(folder, login);
    } else {
        mention(&folders, port);
    }
    Ok(Address::local(port))
}

/// For a client without an address, which can write.
pub(crate) fn mention_default_folders() {
    if !environment_has_address() {
        mention(&running(&DEFAULT_DIRS), SERVER_PORT);
    }
}

fn mention(folders: &[(&str, DeploymentFolder)], port: u16) {
    for (dir, _) in folders.iter().filter(|_| is_unused(port)) {
        print_error!("To use the nodes running in {dir}, pass --dir {dir}");
    }
}

fn announce(dir: &str) {
    print_error!("Using the nodes in {dir}.");
}

/// Returns the folders in which a node runs.
fn running(dirs: &[&'static str]) -> Vec<(&'static str, DeploymentFolder)> {
    let folders = dirs.iter().filter_map(|dir| Some((*dir, open_any(Path::new(dir)).ok()?)));
    folders.filter(|(_, folder)| folder.nodes.iter().any(|node| process::pid_of(node).is_some())).collect()
}

/// Whether nothing listens on a port of this machine. A server that hangs still uses its port.
fn is_unused(port: u16) -> bool {
    TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), Duration::from_secs(1))
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

pub(crate) fn open_any(dir: &Path) -> Result<DeploymentFolder, Error> {
    DeploymentFolder::open(dir, Deployment::Sentinel)
        .or_else(|_| DeploymentFolder::open(dir, Deployment::Cluster))
}

/// Returns the first node of a folder, and makes its login the default.
fn in_folder(folder: &DeploymentFolder, login: &mut Login) -> Result<Address, Error> {
    let Auth { password, socket, wants_internal_addresses, .. } = folder.auth()?;
    login.defaults.password = password;
    login.defaults.has_tls = Some(folder.has_tls());
    login.folder_tls = socket.tls;
    login.wants_internal_addresses = wants_internal_addresses;
    Ok(first_in(folder).address())
}

/// Returns a node that knows the others, if possible one that runs.
fn first_in(folder: &DeploymentFolder) -> &NodeFolder {
    let first =
        folder.nodes.iter().min_by_key(|node| (node.role == Role::Server, process::pid_of(node).is_none()));
    first.expect("a deployment has a node")
}

/// Returns the node to which a client sends its commands. Under Sentinels, this is the present master.
pub(crate) fn server_in(folder: &DeploymentFolder) -> Result<Address, Error> {
    let first = first_in(folder);
    // Another deployment can have the ports by now.
    if process::pid_of(first).is_none() {
        let nodes = if first.role == Role::Sentinel { "Sentinel" } else { "node" };
        return Err(Error::Usage(format!("no {nodes} is running in {}", folder.path.display())));
    }
    if first.role != Role::Sentinel {
        return Ok(first.address());
    }
    let logins = Logins::same(&folder.auth()?);
    let group = Survey::of_sentinels(&first.address(), &logins, Scope::FirstSentinel)?;
    match &group.first.views[..] {
        [view] => Ok(view.master_address()),
        _ => Err(Error::refused(&group.seed, "does not monitor exactly one master: pass an address")),
    }
}
