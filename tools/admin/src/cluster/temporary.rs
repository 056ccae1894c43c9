//! A deployment on free ports in a temporary folder, which disappears with the process that has started it.
//!
//! The kernel kills the nodes when this process ends. The [cleaner](super::cleaner) does the rest.

use super::cleaner::{Cleaner, PREFIX};
use super::create::Draft;
use super::up;
use crate::args::local::NewCluster;
use crate::sentinel;
use client::Client;
use common::approval::Approval;
use local::conf;
use local::folder::{DeploymentFolder, NewNode, Role};
use local::ports::ReservedPorts;
use local::process::Launcher;
use local::up::LocalDeployment;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use survey::{Error, Interrupt};

/// Another program can take a free port before its node listens on it. Then the start is repeated with other ports.
const ATTEMPTS_MAX: usize = 3;

/// Sentinels find each other by hello messages. They send them more often until they have.
const FIRST_HELLOS_MS: u64 = 50;
const USUAL_HELLOS_MS: u64 = 2000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Server,
    Cluster,
    SentinelGroup { replicas: u16, sentinels: u16 },
}

/// The name and the contents of a file that each new node gets in its folder.
pub type NodeFile = (&'static str, Vec<u8>);

pub struct Temporary<'a> {
    pub local: LocalDeployment<'a>,
    pub shape: Shape,
    pub interrupt: &'a Interrupt,
    options: &'a NewCluster,
    nodes: Vec<NewNode>,
    files: Vec<NodeFile>,
    _cleaner: Cleaner,
    _ports: ReservedPorts,
}

impl<'a> Temporary<'a> {
    /// Starts the nodes, and waits until the deployment is healthy.
    pub fn start(
        shape: Shape,
        options: &'a NewCluster,
        settings: &conf::Options<'_>,
        files: &[NodeFile],
        interrupt: &'a Interrupt,
    ) -> Result<Self, Error> {
        for _ in 1..ATTEMPTS_MAX {
            match Temporary::try_start(shape, options, settings, files, interrupt) {
                Err(Error::PortTaken(_) | Error::DidNotStart { .. }) => {}
                result => return result,
            }
        }
        Temporary::try_start(shape, options, settings, files, interrupt)
    }

    fn try_start(
        shape: Shape,
        options: &'a NewCluster,
        settings: &conf::Options<'_>,
        files: &[NodeFile],
        interrupt: &'a Interrupt,
    ) -> Result<Self, Error> {
        let (servers, sentinels) = match shape {
            Shape::Server => (1, 0),
            Shape::Cluster => (options.nodes(), 0),
            Shape::SentinelGroup { replicas, sentinels } => {
                sentinel::up::check_counts(replicas, sentinels)?;
                (replicas.saturating_add(1), sentinels)
            }
        };
        let ports = ReservedPorts::choose(servers.saturating_add(sentinels))?;
        let (servers, sentinels) = ports.ports.split_at(servers.into());
        let nodes = if shape == Shape::Cluster {
            up::nodes_on(options, settings, servers)?
        } else {
            sentinel::up::nodes_on(settings, servers, sentinels)
        };
        let path =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
        let path = path.map_err(|error| Error::file("create a folder in", std::env::temp_dir(), error))?;
        let cleaner = Cleaner::start(path.path())?;
        let folder = DeploymentFolder::create(&path.keep(), &nodes, options.tls)?;
        let password = folder.password();
        let local = LocalDeployment::new(folder, password, interrupt)?;
        let files = files.to_vec();
        let mut temporary =
            Temporary { local, shape, interrupt, options, nodes, files, _cleaner: cleaner, _ports: ports };
        temporary.start_new_nodes()?;
        Ok(temporary)
    }

    /// Replaces all nodes by new ones, with the same ports and certificates.
    pub fn renew(&mut self) -> Result<(), Error> {
        self.local.kill(|_| true);
        for node in &self.local.folder.nodes {
            if let Err(error) = fs::remove_dir_all(&node.path)
                && error.kind() != ErrorKind::NotFound
            {
                return Err(Error::file("remove", &node.path, error));
            }
        }
        self.local.folder = DeploymentFolder::create(&self.local.folder.path, &self.nodes, self.options.tls)?;
        self.start_new_nodes()
    }

    pub fn launcher(&self, role: Role) -> Result<Launcher, Error> {
        let program = self.options.program.server.as_deref().filter(|_| role != Role::Sentinel);
        Launcher::new(role, program)?.tied_to_this_thread()
    }

    fn start_new_nodes(&mut self) -> Result<(), Error> {
        for (name, contents) in &self.files {
            for path in self.local.folder.nodes.iter().map(|node| node.path.join(name)) {
                fs::write(&path, contents).map_err(|error| Error::file("write", &path, error))?;
            }
        }
        let role = self.nodes[0].role;
        self.local.start_stopped(&self.launcher(role)?, role)?;
        match self.shape {
            Shape::Server => Ok(()),
            Shape::Cluster => {
                Draft::new(&self.local.folder.addresses(), self.options.replicas(), &self.local.auth)?
                    .create(&Approval::without_losses(), self.interrupt)
                    .map(drop)
            }
            Shape::SentinelGroup { .. } => {
                sentinel::up::wait_for_replicas(&self.local.folder, &self.local.auth, self.interrupt)?;
                self.local.start_stopped(&self.launcher(Role::Sentinel)?, Role::Sentinel)?;
                self.set_hello_period(FIRST_HELLOS_MS)?;
                sentinel::up::wait_healthy(&self.local.folder, &self.local.auth, self.interrupt)?;
                self.set_hello_period(USUAL_HELLOS_MS)
            }
        }
    }

    fn set_hello_period(&self, ms: u64) -> Result<(), Error> {
        for sentinel in self.local.folder.with_role(Role::Sentinel) {
            let mut client = Client::open(&sentinel.address(), &self.local.auth)?;
            client.request(&["SENTINEL", "DEBUG", "publish-period", &ms.to_string()])?;
        }
        Ok(())
    }
}

impl Drop for Temporary<'_> {
    /// Leaves no zombies, which the first process of a container may never collect.
    fn drop(&mut self) {
        self.local.kill(|_| true);
    }
}
