//! The context shared by all subcommands: their arguments, and helpers for connecting to nodes.

use super::console::{Console, DisplayAddress, describe};
use super::options::ManagerOptions;
use crate::cluster::{ConnectedCluster, ConnectedNode, Required};
use crate::membership;
use client::{Address, Client, ClientError, ConnectConfig, NodeError, printable};
use common::{Error, print_line};
use std::time::Duration;

/// The default connect and reply timeout.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) enum SubcommandError {
    /// The error has already been printed.
    Printed,
    /// A message to print to stderr.
    Usage(String),
    Error(Error),
}

pub(super) type SubcommandResult = Result<(), SubcommandError>;

impl SubcommandError {
    pub(super) fn usage(text: impl Into<String>) -> SubcommandError {
        SubcommandError::Usage(text.into())
    }
}

impl<E: Into<Error>> From<E> for SubcommandError {
    fn from(error: E) -> SubcommandError {
        SubcommandError::Error(error.into())
    }
}

pub(super) struct SubcommandContext {
    pub args: Vec<Vec<u8>>,
    pub options: ManagerOptions,
    pub auth: ConnectConfig,
    pub console: Console,
}

/// Parses `host:port`, and ignores a bus port after `@`.
pub(super) fn parse_address(text: &str) -> Option<Address> {
    text.split('@').next()?.parse().ok()
}

fn invalid_address() -> SubcommandError {
    SubcommandError::usage("[ERR] Invalid arguments: expected a node as host:port, or as host and port")
}

impl SubcommandContext {
    pub(super) fn new(
        args: Vec<Vec<u8>>,
        options: ManagerOptions,
        mut auth: ConnectConfig,
        console: Console,
    ) -> SubcommandContext {
        auth.socket.timeouts.connect.get_or_insert(TIMEOUT);
        auth.socket.timeouts.io.get_or_insert(TIMEOUT);
        SubcommandContext { args, options, auth: auth.verifying(), console }
    }

    pub(super) fn arg(&self, at: usize) -> String {
        printable(&self.args[at])
    }

    pub(super) fn address(&self, at: usize) -> Result<Address, SubcommandError> {
        parse_address(&self.arg(at)).ok_or_else(invalid_address)
    }

    /// Parses the seed address, given either as `host:port` or as the two arguments `host port`.
    pub(super) fn seed(&self) -> Result<Address, SubcommandError> {
        if self.args.len() == 1 {
            return self.address(0);
        }
        parse_address(&format!("{}:{}", self.arg(0), self.arg(1))).ok_or_else(invalid_address)
    }

    pub(super) fn connect(&self, address: &Address) -> Result<Client, Error> {
        Ok(Client::open(address, &self.auth)?)
    }

    /// Checks that a node runs in cluster mode.
    fn require_cluster_node(&self, client: &mut Client) -> SubcommandResult {
        let problem = match client.info() {
            Ok(info) if info.is_in_cluster() => return Ok(()),
            Ok(_) => "is not configured as a cluster node.".to_owned(),
            Err(NodeError { cause: ClientError::Reply(text), .. }) => printable(text),
            Err(error) => return Err(error.into()),
        };
        Err(self.console.fail(format_args!("[ERR] Node {} {problem}", DisplayAddress(client.address()))))
    }

    pub(super) fn empty_node(&self, mut client: Client) -> Result<ConnectedNode, SubcommandError> {
        self.require_cluster_node(&mut client)?;
        let member = ConnectedNode::of(client)?;
        if membership::content(&member).is_none() {
            return Ok(member);
        }
        Err(self.console.fail(format_args!(
            "[ERR] Node {} is not empty. Either the node already knows other nodes (check with CLUSTER NODES) or \
             contains some key in database 0.",
            DisplayAddress(&member.node.address)
        )))
    }

    /// Connects to all nodes, and prints those that do not answer.
    pub(super) fn load(
        &self,
        seed: &Address,
        required: Required,
    ) -> Result<ConnectedCluster, SubcommandError> {
        self.require_cluster_node(&mut self.connect(seed)?)?;
        let cluster = ConnectedCluster::enter(seed, &self.auth, required)?;
        for absent in cluster.absent.iter().filter(|absent| !absent.node.is("noaddr")) {
            match &absent.error {
                Error::Node(_) if !absent.is_loading() => self.console.report_error(&absent.error),
                _ => self.console.error(format_args!(
                    "[ERR] Unable to load info for node {}",
                    DisplayAddress(&absent.node.address)
                )),
            }
        }
        for ConnectedNode { node, .. } in &cluster.members {
            if let Some(id) = node.master.as_ref().filter(|id| cluster.find(id).is_none()) {
                self.console.warn(format_args!(
                    "*** WARNING: {} claims to be slave of unknown node ID {id}.",
                    DisplayAddress(&node.address)
                ));
            }
        }
        Ok(cluster)
    }
}

pub(super) fn at(cluster: &ConnectedCluster, member: usize) -> DisplayAddress<'_> {
    DisplayAddress(&cluster.node(member).address)
}

pub(super) fn print_member(cluster: &ConnectedCluster, member: usize, indent: &str) {
    let node = cluster.node(member);
    print_line!("{}", describe(node, cluster.replicas_of(&node.id).len(), indent));
}
