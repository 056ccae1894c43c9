//! The options for a local deployment, and the check that an existing deployment matches them.

use crate::dir::{DeploymentDir, DeploymentKind, DeploymentWording, LocalNodeRole};
use crate::directives::{Directive, DirectiveList};
use common::Error;
use common::table::plural;
use config::quoted;
use std::net::IpAddr;
use std::path::PathBuf;
use survey::machines::MASTERS_MIN;
use survey::rules::sentinel::SENTINELS_MIN;

const DEFAULT_NODES: u16 = 6;
const DEFAULT_SHARDS: u16 = MASTERS_MIN as u16;
const DEFAULT_MONITORED_REPLICAS: u16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum TopologyKind {
    Server,
    #[default]
    Cluster,
    /// A master and replicas, with separate Sentinels.
    SentinelGroup,
    /// Servers that each run a voter.
    Group,
}

impl TopologyKind {
    pub fn of(dir: &DeploymentDir) -> TopologyKind {
        match dir.nodes[0].role {
            LocalNodeRole::Standalone => TopologyKind::Server,
            LocalNodeRole::ClusterNode => TopologyKind::Cluster,
            LocalNodeRole::Server | LocalNodeRole::Sentinel => TopologyKind::SentinelGroup,
            LocalNodeRole::Member => TopologyKind::Group,
        }
    }

    /// Returns the role of this topology's data nodes (all nodes except Sentinels).
    pub fn role(self) -> LocalNodeRole {
        match self {
            TopologyKind::Server => LocalNodeRole::Standalone,
            TopologyKind::Cluster => LocalNodeRole::ClusterNode,
            TopologyKind::SentinelGroup => LocalNodeRole::Server,
            TopologyKind::Group => LocalNodeRole::Member,
        }
    }

    pub fn deployment(self) -> DeploymentKind {
        match self {
            TopologyKind::Server | TopologyKind::Cluster => DeploymentKind::Cluster,
            TopologyKind::SentinelGroup | TopologyKind::Group => DeploymentKind::Sentinel,
        }
    }
}

/// The command that starts the nodes. It decides their default ports and settings.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum StartCommand {
    #[default]
    Up,
    Run,
    Control,
}

/// The options for a local deployment. Fields are named after the command-line options.
#[derive(Default)]
pub struct DeploymentOptions {
    pub starter: StartCommand,
    pub shape: TopologyKind,
    pub nodes: Option<u16>,
    pub shards: Option<u16>,
    pub replicas: Option<u16>,
    pub sentinels: Option<u16>,
    pub port: Option<u16>,
    pub sentinel_port: Option<u16>,
    pub config: Option<PathBuf>,
    /// Extra directives, each written as a config file line.
    pub set: Vec<String>,
    pub data: Vec<PathBuf>,
    pub bind: Option<IpAddr>,
    pub announce: Option<String>,
    pub password: Option<String>,
    pub tls: bool,
    pub sync: bool,
    pub min_sync_replicas: Option<u16>,
    pub server: Option<PathBuf>,
    pub sentinel: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeCounts {
    pub servers: u16,
    pub masters: u16,
    pub sentinels: u16,
}

impl DeploymentOptions {
    /// Returns the node counts, deriving any unspecified ones from the rest.
    pub fn counts(&self) -> Result<NodeCounts, Error> {
        match self.shape {
            TopologyKind::Server => Ok(NodeCounts { servers: 1, masters: 1, sentinels: 0 }),
            TopologyKind::Cluster => self.cluster_counts(self.nodes),
            TopologyKind::SentinelGroup => self.sentinel_counts(),
            TopologyKind::Group => self.group_counts(),
        }
    }

    /// Returns the node counts for a cluster, given its total size if known.
    pub fn cluster_counts(&self, nodes: Option<u16>) -> Result<NodeCounts, Error> {
        let per_shard = match (self.replicas, nodes, self.shards) {
            (Some(replicas), ..) => replicas.saturating_add(1),
            (None, Some(nodes), Some(shards)) => nodes.checked_div(shards).unwrap_or(0).max(1),
            (None, Some(..DEFAULT_NODES), None) => 1,
            (None, ..) => 2,
        };
        let servers = nodes.unwrap_or(match self.shards {
            Some(shards) => shards.saturating_mul(per_shard),
            None => DEFAULT_SHARDS.saturating_mul(per_shard).max(DEFAULT_NODES),
        });
        let masters = self.shards.unwrap_or(servers / per_shard);
        if masters == 0 || servers / masters < per_shard {
            return Err(Error::Usage(format!(
                "too few nodes ({servers}) for {} with {} each",
                plural(masters.max(1), "master"),
                plural(per_shard - 1, "replica")
            )));
        }
        if let Some(count) = self.min_sync_replicas.filter(|&count| count >= per_shard) {
            return Err(Error::Usage(format!(
                "--min-sync-replicas {count} requires at least --replicas {count}"
            )));
        }
        Ok(NodeCounts { servers, masters, sentinels: 0 })
    }

    fn group_counts(&self) -> Result<NodeCounts, Error> {
        match self.replicas.unwrap_or(DEFAULT_MONITORED_REPLICAS) {
            replicas @ (2 | 4) => Ok(NodeCounts { servers: replicas + 1, masters: 1, sentinels: 0 }),
            _ => Err(Error::Usage("a group has three or five members, so --replicas must be 2 or 4".into())),
        }
    }

    fn sentinel_counts(&self) -> Result<NodeCounts, Error> {
        let replicas = self.replicas.unwrap_or(DEFAULT_MONITORED_REPLICAS);
        let sentinels = self.sentinels.unwrap_or(SENTINELS_MIN as u16);
        if replicas == 0 {
            return Err(Error::Usage("failover requires at least one replica".into()));
        }
        if usize::from(sentinels) < SENTINELS_MIN || sentinels.is_multiple_of(2) {
            return Err(Error::Usage(format!(
                "the number of Sentinels must be odd and at least {SENTINELS_MIN}, not {sentinels}"
            )));
        }
        Ok(NodeCounts { servers: replicas.saturating_add(1), masters: 1, sentinels })
    }

    /// Returns the directives of `--config`, `--set`, `--bind` and `--announce`.
    pub(crate) fn directives(&self) -> Result<DirectiveList, Error> {
        let mut lines: Vec<_> = self.set.iter().map(|line| ("--set", line.clone())).collect();
        lines.extend(self.bind.map(|address| ("--bind", format!("bind {address}"))));
        if let Some(host) = &self.announce {
            lines.push(("--announce", format!("cluster-announce-hostname {}", quoted(host, false))));
            lines.push(("--announce", "cluster-preferred-endpoint-type hostname".into()));
        }
        DirectiveList::of_user(self.config.as_deref(), &lines)
    }

    /// Fails if the options conflict with an existing deployment. The options that created it always match.
    pub(crate) fn require_match(&self, dir: &DeploymentDir) -> Result<(), Error> {
        let DeploymentWording { content, has_its, pronoun, .. } = dir.words();
        let first = dir.nodes[0].directives();
        let given = self.directives()?;
        let minimum = first.value("min-sync-replicas").and_then(|count| count.parse().ok()).unwrap_or(0);
        let given: Vec<String> = given.list.iter().map(Directive::text).collect();
        let has_settings = self.config.is_some() || !given.is_empty();
        let conflict = if let Some(nodes) = self.other_nodes(dir) {
            nodes
        } else if self.sync && !first.is("replication-mode", "sync") {
            format!("{content} without synchronous replication")
        } else if self.min_sync_replicas.is_some_and(|wanted| wanted != minimum) {
            format!("{content} with min-sync-replicas {minimum}")
        } else if has_settings && dir.record().is_none_or(|record| record.settings != given) {
            format!("{content} that already {has_its} settings")
        } else if self.password.is_some() && self.password != dir.password() {
            format!("{content} with a different password")
        } else if self.tls && !dir.has_tls() {
            format!("{content} without TLS")
        } else {
            return Ok(());
        };
        Err(Error::Usage(format!(
            "{} holds {conflict}; omit the option to resume {pronoun}, pass a different --dir, or run 'down --remove'",
            dir.path.display()
        )))
    }

    /// Describes the existing nodes if they differ from what the options request.
    fn other_nodes(&self, dir: &DeploymentDir) -> Option<String> {
        let differs = |wanted: Option<u16>, have: u16| wanted.is_some_and(|wanted| wanted != have);
        let ports = |role| {
            (dir.with_role(role).count() as u16, dir.with_role(role).next().map_or(0, |node| node.port))
        };
        let shape = TopologyKind::of(dir);
        let ((servers, port), (sentinels, sentinel_port)) =
            (ports(shape.role()), ports(LocalNodeRole::Sentinel));
        let has_layout = self.shards.is_some() || self.replicas.is_some();
        let has_other_counts = differs(self.replicas, servers.saturating_sub(1))
            || differs(self.sentinels, sentinels)
            || differs(self.sentinel_port.filter(|&port| port != 0), sentinel_port);
        let (is_other, text) = match shape {
            TopologyKind::Server => (has_layout, format!("one server on port {port}")),
            TopologyKind::Cluster => {
                let wanted = self.cluster_counts(Some(servers)).map_or(0, |counts| counts.masters);
                let masters = dir.record().map(|record| record.masters);
                let shards =
                    masters.map(|masters| format!(", in {}", plural(masters, "shard"))).unwrap_or_default();
                (
                    self.shape == TopologyKind::Server || has_layout && differs(masters, wanted),
                    format!("a cluster of {} starting at port {port}{shards}", plural(servers, "node")),
                )
            }
            TopologyKind::Group => {
                (has_other_counts, format!("a group of {servers} members starting at port {port}"))
            }
            TopologyKind::SentinelGroup => (
                has_other_counts || self.shape == TopologyKind::Group,
                format!(
                    "{servers} servers starting at port {port} and {sentinels} Sentinels starting at port {sentinel_port}"
                ),
            ),
        };
        (is_other || differs(self.nodes, servers) || differs(self.port.filter(|&port| port != 0), port))
            .then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_numbers_follow_from_the_given_ones() {
        for ([nodes, shards, replicas], expected) in [
            ([None, None, None], Some((6, 3))),
            ([Some(3), None, None], Some((3, 3))),
            ([Some(9), None, None], Some((9, 4))),
            ([None, None, Some(0)], Some((6, 6))),
            ([None, None, Some(2)], Some((9, 3))),
            ([None, Some(1), None], Some((2, 1))),
            ([Some(6), Some(2), None], Some((6, 2))),
            ([Some(2), None, Some(2)], None),
            ([Some(2), Some(3), None], None),
            ([Some(2), Some(0), None], None),
            ([Some(0), None, None], None),
        ] {
            let counts =
                DeploymentOptions { nodes, shards, replicas, ..DeploymentOptions::default() }.counts().ok();
            assert_eq!(counts.map(|counts| (counts.servers, counts.masters)), expected);
        }
    }
}
