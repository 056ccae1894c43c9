//! Resets running nodes to their initial state (the baseline), provided that flushing can undo all of a test's changes.
//!
//! Other changes are detected but not undone, and the caller then replaces the nodes. A node counts as changed if its
//! connection is closed, if its [fingerprint](NodeBaseline::fingerprint) differs, or if it has run an `@admin` command
//! that is not listed as harmless. With this allowlist, commands added in the future cannot leak state into the next
//! test.

use crate::local_nodes::status::{TIMEOUT_MS, with_short_timeout};
use crate::local_nodes::test_clients::{CONNECTION_NAME, wait_until_idle};
use client::{Client, ClientError, ConnectConfig, InfoReply, ReplicationPosition, Value};
use common::clock::wait_for;
use common::parallel::in_parallel;
use common::{Error, InterruptCounter};
use local::dir::{LocalNodeRole, NodeDir};
use local::process::{self, ProcessState};
use local::up::LocalDeployment;
use operations::cluster::view_of;
use std::collections::{BTreeMap, BTreeSet};

/// The `@admin` commands that have no lasting effects.
#[rustfmt::skip]
const HARMLESS: &[&str] = &[
    "acl|digest", "acl|dryrun", "acl|getrole", "acl|getuser", "acl|list", "acl|log", "acl|roles", "acl|users",
    "client|kill", "client|list", "client|no-evict", "client|unblock", "cluster|count-failure-reports",
    "cluster|getslotmigrations", "cluster|replicas", "cluster|slaves", "commandlog|get", "commandlog|len",
    "commandlog|reset", "config|get", "config|resetstat", "ft._list", "ft._shard", "lastsave", "latency|doctor",
    "latency|graph", "latency|histogram", "latency|history", "latency|latest", "latency|reset", "module|list",
    "monitor", "replconf", "restore-state|get", "role", "slowlog|get", "slowlog|len", "slowlog|reset",
];

/// Commands whose effects survive a flush in a cluster, where FLUSHALL keeps search indexes and dictionaries.
const LASTING_IN_CLUSTER: [&str; 2] = ["ft.create", "ft.dictadd"];

/// The commands that clear non-replicated state. MODULE HELP is run only to leave an entry in INFO commandstats,
/// [`MARK`], which disappears if a test runs CONFIG RESETSTAT.
///
/// The script cache is not flushed, because clients such as ioredis send each script only once per connection.
const CLEAR: [&str; 7] = [
    "ACL LOG RESET",
    "LATENCY RESET",
    "COMMANDLOG RESET large-request",
    "COMMANDLOG RESET large-reply",
    "SLOWLOG RESET",
    "CONFIG RESETSTAT",
    "MODULE HELP",
];

/// An INFO commandstats field used to detect CONFIG RESETSTAT. If the field is missing, the test has reset the
/// statistics, and we can no longer tell which commands the test ran.
const MARK: &str = "cmdstat_module|help";

pub(super) struct DeploymentBaseline(Vec<NodeBaseline>);

/// A connection to a node, and the node's initial state.
struct NodeBaseline {
    node: NodeDir,
    auth: ConnectConfig,
    client: Client,
    first_fingerprint: String,
    /// The master's port, if this node is a replica.
    master: Option<u64>,
    /// The commands whose effects survive a flush.
    lasting: BTreeSet<String>,
}

impl DeploymentBaseline {
    pub(super) fn take(local: &LocalDeployment<'_>) -> Result<DeploymentBaseline, Error> {
        let auth = with_short_timeout(&local.auth);
        in_parallel(&local.dir.nodes, |node| NodeBaseline::open(node, &auth)).map(DeploymentBaseline)
    }

    /// Empties all nodes. Fails if that is not enough to restore their initial state.
    pub(super) fn restore(&mut self) -> Result<(), Error> {
        let positions = in_parallel(&mut self.0, |link| {
            link.release_clients()?;
            link.require_unchanged()?;
            Ok((u64::from(link.node.port), link.flush()?))
        })?;
        let positions = BTreeMap::from_iter(positions);
        in_parallel(self.0.iter_mut().filter(|link| link.node.role != LocalNodeRole::Sentinel), |link| {
            if let Some(Some(flushed)) = link.master.and_then(|master| positions.get(&master)) {
                wait_for("the replica to be empty", TIMEOUT_MS, &InterruptCounter::default(), || {
                    Ok(link.client.info_section("replication")?.position().includes(flushed).then_some(()))
                })?;
            }
            if link.client.info_section("keyspace")?.prefixed("db").next().is_some() {
                return Err(Error::refused(&link.node.address(), "is still receiving writes"));
            }
            link.run(&CLEAR)
        })
        .map(drop)
    }
}

impl NodeBaseline {
    fn open(node: &NodeDir, auth: &ConnectConfig) -> Result<NodeBaseline, Error> {
        let (node, client) = (node.clone(), Client::open(&node.address(), auth)?);
        let mut link = NodeBaseline {
            node,
            auth: auth.clone(),
            client,
            first_fingerprint: String::new(),
            master: None,
            lasting: BTreeSet::new(),
        };
        link.run(&[&format!("CLIENT SETNAME {CONNECTION_NAME}")])?;
        link.first_fingerprint = link.fingerprint()?;
        if link.node.role != LocalNodeRole::Sentinel {
            link.master = link.client.info_section("replication")?.number("master_port");
            let admin = link.run(&["COMMAND LIST FILTERBY ACLCAT admin"])?;
            link.lasting = admin
                .items()
                .iter()
                .map(Value::text)
                .filter(|name| !HARMLESS.contains(&name.as_str()))
                .collect();
            link.run(&CLEAR)?;
        }
        if link.node.role == LocalNodeRole::ClusterNode {
            link.lasting.extend(LASTING_IN_CLUSTER.map(String::from));
        }
        Ok(link)
    }

    /// Pipelines the commands and returns the last reply.
    fn run(&mut self, commands: &[&str]) -> Result<Value, Error> {
        let lines = commands.join("\r\n") + "\r\n";
        let address = self.node.address();
        let mut replies =
            self.client.pipeline(lines.as_bytes(), commands.len()).map_err(|error| error.at(&address))?;
        match replies.iter().find_map(Value::error) {
            Some(text) => Err(ClientError::Reply(text).at(&address).into()),
            None => Ok(replies.pop().unwrap_or(Value::Null)),
        }
    }

    /// Returns a summary of the state that can change without a command, for example through a failover or an edit to
    /// the node's files. For a Sentinel, it also includes the settings, because a Sentinel has no command statistics to
    /// reveal a change.
    fn fingerprint(&mut self) -> Result<String, Error> {
        let conf = process::read_from(&self.node.conf_path(), 0);
        if self.node.role == LocalNodeRole::Sentinel {
            let replies = [self.run(&["ACL LIST"])?, self.run(&["ACL LOG"])?, self.run(&["SENTINEL DEBUG"])?];
            let info = self.client.info_section("sentinel")?;
            let fields =
                ["master0", "sentinel_tilt", "sentinel_simulate_failure_flags"].map(|name| info.text(name));
            return Ok(format!("{replies:?} {fields:?} {conf}"));
        }
        let info = self.client.info_section("replication")?;
        let mut text =
            ["master_port", "master_link_status", "connected_slaves"].map(|name| info.text(name)).join(" ");
        if self.node.role == LocalNodeRole::ClusterNode {
            let mut view = view_of(&mut self.client)?;
            view.nodes.retain(|node| !node.is_suspected());
            text += &view.signature();
        }
        let has_aof = self.node.path.join("appendonlydir").exists();
        Ok(format!("{text} {has_aof} {conf}"))
    }

    fn require_unchanged(&mut self) -> Result<(), Error> {
        let mut is_changed = self.fingerprint()? != self.first_fingerprint;
        if self.node.role != LocalNodeRole::Sentinel {
            let calls = self.client.info_section("commandstats")?;
            is_changed |= calls.text(MARK).is_empty()
                || calls.prefixed("cmdstat_").any(|(name, _)| self.lasting.contains(name));
        }
        if is_changed { Err(Error::refused(&self.node.address(), "has changed")) } else { Ok(()) }
    }

    /// Unblocks blocked clients with an error instead of disconnecting them, because client libraries would retry the
    /// command after a disconnect. Then closes the connections that are still blocked, subscribed, monitoring or in a
    /// transaction.
    fn release_clients(&mut self) -> Result<(), Error> {
        if ProcessState::of(&self.node) != ProcessState::Running {
            return Err(Error::refused(&self.node.address(), "is not running"));
        }
        // CLIENT LIST omits connections that have not been accepted yet. They are accepted in order, so once a new
        // connection gets a reply, all of the test's connections are listed.
        Client::open(&self.node.address(), &self.auth)?.request(&["PING"])?;
        let waiting = wait_until_idle(&mut self.client)?;
        if waiting.is_empty() {
            return Ok(());
        }
        for id in waiting {
            self.client.request(&["CLIENT", "UNBLOCK", &id, "ERROR"])?;
        }
        for id in wait_until_idle(&mut self.client)? {
            self.client.request(&["CLIENT", "KILL", "ID", &id])?;
        }
        Ok(())
    }

    /// Deletes a master's keys and functions, and returns the resulting replication position. Returns `None` for other
    /// nodes.
    fn flush(&mut self) -> Result<Option<ReplicationPosition>, Error> {
        if self.node.role == LocalNodeRole::Sentinel || self.master.is_some() {
            return Ok(None);
        }
        // Flush the functions first: if save points are configured, FLUSHALL writes an RDB file, which must not contain
        // them.
        let info = self.run(&["FUNCTION FLUSH SYNC", "FLUSHALL SYNC", "INFO replication"])?;
        Ok(Some(InfoReply::parse(&info.text()).position()))
    }
}
