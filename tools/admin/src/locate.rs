//! Finds the first node of a command: in its arguments, in a folder of `up`, in the environment, or at the usual port.

use crate::args::resize::ResizeCommand;
use crate::args::{self, ClusterCommand, Command, Login, Place, Seed, SentinelCommand, SentinelSeed};
use client::Address;
use local::folder::{Deployment, DeploymentFolder, Role};
use local::process;
use std::path::Path;
use survey::Error;

const SENTINEL_PORT: u16 = 26379;

/// Sets the address of the first node in the arguments, and the defaults of its login.
pub fn first_node(mut command: Command) -> Result<Command, Error> {
    match &mut command {
        Command::Cluster(command) => of_cluster_command(command)?,
        Command::Sentinel(SentinelCommand::Status(seed) | SentinelCommand::Check(seed)) => sentinel(seed)?,
        Command::Sentinel(SentinelCommand::FailoverTest(args)) => sentinel(&mut args.seed)?,
        Command::Memory(args) => {
            let place = Place::instead_of(&args.sources, args.place.clone())?;
            args.node = place.map(|place| any_node(&place, &mut args.login.servers)).transpose()?;
        }
        Command::Top(args) => args.node = any_node(&args.place, &mut args.login.servers)?,
        Command::Change(command) => {
            let target = command.target();
            target.node = any_node(&target.place, &mut target.login.servers)?;
        }
        Command::CheckMove(args) => args.node = any_node(&args.place, &mut args.login.servers)?,
        Command::Backup(args) if !args.saves() => {}
        Command::Backup(args) => {
            if !args.place.is_given() && Place::address_in(&args.directory).is_some() {
                return Err(Error::Usage("give a directory after the address".into()));
            }
            if args.directory == Path::new("-") {
                return Err(Error::Usage(
                    "a backup is a directory. 'balas cli --rdb -' writes one node to stdout".into(),
                ));
            }
            args.access.node = any_node(&args.place, &mut args.access.login.servers)?;
        }
        Command::Restore(args) => {
            let place = if args.abandon {
                Place::instead_of(&args.sources, args.place.clone())?
                    .ok_or_else(|| Error::Usage("--abandon takes only an address".into()))?
            } else {
                Place::after(&mut args.sources, args.place.clone())?
            };
            args.access.node = any_node(&place, &mut args.access.login.servers)?;
            // An empty variable of a script must not send a restore to the usual port.
            let named = &args.access.login.servers.defaults;
            if !place.is_given() && named.host.is_none() && named.port.is_none() {
                return Err(Error::Usage("give the address of the target after the files".into()));
            }
        }
        Command::Sentinel(SentinelCommand::Up(_) | SentinelCommand::Down(_))
        | Command::CopyIndexes(_)
        | Command::Completions { .. } => {}
    }
    Ok(command)
}

fn of_cluster_command(command: &mut ClusterCommand) -> Result<(), Error> {
    use ClusterCommand::{Check, CleanUp, Create, Down, FailoverTest, Recover, Resize, Restart};
    use ClusterCommand::{Control, Run, Status, Test, TiedNode, Up};
    let seed = match command {
        Resize(ResizeCommand::RemoveNode(args)) => match args.node.parse() {
            Ok(address) if !args.change.seed.place.is_given() => {
                args.change.seed.node = address;
                return Ok(());
            }
            _ => &mut args.change.seed,
        },
        Resize(ResizeCommand::AddNode(args)) => &mut args.change.seed,
        Resize(ResizeCommand::Rebalance(args)) => &mut args.change.seed,
        Resize(ResizeCommand::Fix(args)) => &mut args.change.seed,
        Recover(args) => &mut args.seed,
        Restart(args) => &mut args.seed,
        Check(args) | Status(args) => &mut args.seed,
        Test(args) => &mut args.seed,
        Up(_)
        | Run(_)
        | Control(_)
        | CleanUp { .. }
        | TiedNode { .. }
        | Down(_)
        | Create(_)
        | FailoverTest(_) => {
            return Ok(());
        }
    };
    cluster_node(seed)
}

/// Without an address, takes the cluster that `up` has made in its default folder.
fn cluster_node(seed: &mut Seed) -> Result<(), Error> {
    let mut access = seed.place.access();
    access.add_environment().map_err(|error| Error::Usage(error.to_string()))?;
    let folder = match &seed.place.options.nodes_dir {
        Some(dir) => Some(DeploymentFolder::open(dir, Deployment::Cluster)?),
        None if seed.place.is_given() || access.host.is_some() || access.port.is_some() => None,
        None => DeploymentFolder::find(Path::new(args::DEFAULT_DIR), Deployment::Cluster)?,
    };
    seed.node = match folder {
        Some(folder) => in_folder(&folder, &mut seed.login)?,
        None => any_node(&seed.place, &mut seed.login)?,
    };
    Ok(())
}

/// The address in the environment is that of a server, so it is not used.
fn sentinel(seed: &mut SentinelSeed) -> Result<(), Error> {
    let login = &mut seed.login.servers;
    seed.sentinel = match &seed.place.options.nodes_dir {
        Some(dir) => in_folder(&DeploymentFolder::open(dir, Deployment::Sentinel)?, login)?,
        None => {
            login.defaults = seed.place.access();
            login.defaults.port.get_or_insert(SENTINEL_PORT);
            login.defaults.address()
        }
    };
    Ok(())
}

/// Returns the node of a command that works with any deployment.
fn any_node(place: &Place, login: &mut Login) -> Result<Address, Error> {
    if let Some(dir) = &place.options.nodes_dir {
        let sentinels = DeploymentFolder::open(dir, Deployment::Sentinel);
        return in_folder(&sentinels.or_else(|_| DeploymentFolder::open(dir, Deployment::Cluster))?, login);
    }
    login.defaults = place.access();
    login.defaults.add_environment().map_err(|error| Error::Usage(error.to_string()))?;
    Ok(login.defaults.address())
}

/// Returns the first Sentinel or node of a cluster, if possible one that runs.
fn in_folder(folder: &DeploymentFolder, login: &mut Login) -> Result<Address, Error> {
    login.defaults.password = folder.password().map(String::into_bytes);
    login.defaults.has_tls = Some(folder.has_tls());
    login.folder_tls = folder.tls()?;
    let nodes = folder.nodes.iter().filter(|node| node.role != Role::Server);
    let first = nodes.min_by_key(|node| process::pid_of(node).is_none());
    Ok(first.expect("a deployment has a Sentinel or a node of a cluster").address())
}
