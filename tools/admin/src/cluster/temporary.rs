//! A cluster on free ports in a temporary folder, which disappears with the process that has started it.
//!
//! The kernel kills the nodes when this process ends. The [cleaner](super::cleaner) does the rest.

use super::cleaner::{Cleaner, PREFIX};
use super::create::Draft;
use super::up;
use crate::approval::Approval;
use crate::args::NewCluster;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::node::folder::{DeploymentFolder, Role};
use crate::node::ports::ReservedPorts;
use crate::node::process::Launcher;
use crate::node::up::LocalDeployment;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// Another program can take a free port before its node listens on it. Then the start is repeated with other ports.
const ATTEMPTS_MAX: usize = 3;

pub struct TemporaryCluster<'a> {
    pub local: LocalDeployment<'a>,
    _cleaner: Cleaner,
    _ports: ReservedPorts,
}

impl<'a> TemporaryCluster<'a> {
    /// Starts the nodes, and waits until the cluster is healthy.
    pub fn start(options: &NewCluster, interrupt: &'a Interrupt) -> Result<Self, Error> {
        for _ in 1..ATTEMPTS_MAX {
            match TemporaryCluster::try_start(options, interrupt) {
                Err(Error::PortTaken(_) | Error::DidNotStart { .. }) => {}
                result => return result,
            }
        }
        TemporaryCluster::try_start(options, interrupt)
    }

    fn try_start(options: &NewCluster, interrupt: &'a Interrupt) -> Result<Self, Error> {
        let launcher =
            Launcher::new(Role::ClusterNode, options.program.server.as_deref())?.tied_to_this_thread()?;
        let ports = ReservedPorts::choose(options.nodes())?;
        let path =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
        let path = path.map_err(|error| Error::file("create a folder in", std::env::temp_dir(), error))?;
        let cleaner = Cleaner::start(path.path())?;
        let folder =
            DeploymentFolder::create(&path.keep(), &up::nodes_on(options, &ports.ports)?, options.tls)?;
        let password = folder.password();
        let mut local = LocalDeployment::new(folder, password, interrupt)?;
        local.start_stopped(&launcher, Role::ClusterNode)?;
        Draft::new(&local.folder.addresses(), options.replicas(), &local.auth)?
            .create(&Approval::without_losses(), interrupt)?;
        Ok(TemporaryCluster { local, _cleaner: cleaner, _ports: ports })
    }
}
