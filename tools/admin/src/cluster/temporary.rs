//! A deployment in a temporary directory, removed when the process that started it exits.
//!
//! On Linux, the kernel kills the nodes when this process exits. The [cleaner](super::cleaner) kills any remaining
//! nodes and removes the directory.

use super::cleaner::{CleanupProcess, PREFIX};
use super::up;
use crate::sentinel;
use common::{Error, InterruptCounter};
use local::dir::{self, DeploymentDir, NodeSpec};
use local::options::TopologyKind;
use local::ports::ReservedPorts;
use local::template::DeploymentTemplate;
use local::up::LocalDeployment;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// The maximum number of startup attempts. Each uses new ports, because another program can take a free port before the
/// node binds it.
const ATTEMPTS_MAX: usize = 3;

pub(super) struct TempDeployment<'a> {
    pub local: LocalDeployment<'a>,
    pub blueprint: &'a DeploymentTemplate<'a>,
    nodes: Vec<NodeSpec>,
    _cleaner: CleanupProcess,
}

impl<'a> TempDeployment<'a> {
    /// Starts the nodes, and waits until the deployment is healthy.
    pub(super) fn start(
        blueprint: &'a DeploymentTemplate<'a>,
        interrupt: &'a InterruptCounter,
    ) -> Result<Self, Error> {
        blueprint.print_notes();
        for _ in 1..ATTEMPTS_MAX {
            match TempDeployment::try_start(blueprint, interrupt) {
                Err(Error::PortTaken { .. }) => {}
                result => return result,
            }
        }
        TempDeployment::try_start(blueprint, interrupt)
    }

    fn try_start(
        blueprint: &'a DeploymentTemplate<'a>,
        interrupt: &'a InterruptCounter,
    ) -> Result<Self, Error> {
        let mut ports = ReservedPorts::default();
        let nodes = blueprint.nodes(&mut ports)?;
        let path =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
        let path = path.map_err(|error| Error::file("create a directory in", std::env::temp_dir(), error))?;
        let cleaner = CleanupProcess::start(path.path())?;
        let dir = DeploymentDir::create(&path.keep(), &nodes, &blueprint.record, blueprint.options.tls)?;
        let local = LocalDeployment::new(dir, ports, blueprint.options, interrupt)?;
        let mut temporary = TempDeployment { local, blueprint, nodes, _cleaner: cleaner };
        temporary.start_new_nodes()?;
        Ok(temporary)
    }

    /// Replaces all nodes with new ones that use the same ports and certificates.
    pub(super) fn renew(&mut self) -> Result<(), Error> {
        self.local.kill(|_| true);
        self.local.dir.nodes.iter().try_for_each(|node| dir::remove(&node.path))?;
        let DeploymentTemplate { record, options, .. } = self.blueprint;
        self.local.dir = DeploymentDir::create(&self.local.dir.path, &self.nodes, record, options.tls)?;
        self.start_new_nodes()
    }

    fn start_new_nodes(&mut self) -> Result<(), Error> {
        match self.blueprint.options.shape {
            TopologyKind::Server => self.local.bring_up(up::start_server),
            TopologyKind::Cluster => self.local.bring_up(up::start).map(drop),
            TopologyKind::SentinelGroup | TopologyKind::Group => {
                self.local.bring_up(sentinel::up::start).map(drop)
            }
        }
    }
}

impl Drop for TempDeployment<'_> {
    /// Kills and reaps the nodes, because PID 1 in a container may never reap zombies.
    fn drop(&mut self) {
        self.local.kill(|_| true);
    }
}
