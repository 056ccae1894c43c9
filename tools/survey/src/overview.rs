//! The result of one poll by a `DeploymentSurvey`, which discovers and queries a deployment's nodes. Strings from nodes have no
//! control characters, but are not escaped for HTML.

use super::details::{ClientRow, CommandRow, DetailTable, HotKeyRow, SlotRow, SlowLogRow};
use super::in_sync::{ReplicationMode, SyncReplicationInfo};
use super::protection::FailoverProtection;
use client::Address;
use client::topology::SlotRange;
use serde::Serialize;
use std::collections::BTreeMap;

/// A deployment's state at one moment.
#[derive(Clone, Default, Debug, Serialize)]
pub struct DeploymentOverview {
    pub kind: DeploymentKind,
    pub unix_ms: u64,
    /// The shards, sorted by first slot or by name.
    pub shards: Vec<ShardOverview>,
    pub sentinels: Vec<NodeOverview>,
    /// The problems found, most severe first.
    pub problems: Vec<HealthProblem>,
    /// The changes that this survey has observed, plus earlier ones reported by the nodes, newest first.
    pub events: Vec<DeploymentEvent>,
    pub migrations: Vec<RunningMigration>,
    pub totals: MetricTotals,
    /// Command statistics, most frequent first. This and the following fields are set only if the
    /// [`DetailSelection`](super::DetailSelection) asks for them.
    pub commands: Option<DetailTable<CommandRow>>,
    /// Clients, sorted by memory usage in descending order.
    pub clients: Option<DetailTable<ClientRow>>,
    /// Slow log entries, newest first.
    pub slow_log: Option<DetailTable<SlowLogRow>>,
    /// Slots, sorted by CPU time (or else key count) in descending order.
    pub hot_slots: Option<DetailTable<SlotRow>>,
    /// Keys, sorted by CPU time in descending order.
    pub hot_keys: Option<DetailTable<HotKeyRow>>,
}

impl DeploymentOverview {
    /// Returns the masters and replicas.
    pub fn servers(&self) -> impl Iterator<Item = &NodeOverview> {
        self.shards.iter().flat_map(|shard| &shard.nodes)
    }

    /// Returns the severity of the worst problem that affects any of `nodes`, ignoring `Severity::Note`.
    pub fn worst_problem(&self, nodes: &[NodeOverview]) -> Option<Severity> {
        let concerns =
            |problem: &&HealthProblem| nodes.iter().any(|node| problem.nodes.contains(&node.address));
        let severities = self.problems.iter().filter(concerns).map(|problem| problem.severity);
        severities.filter(|severity| *severity != Severity::Note).min()
    }

    /// Returns the masters and replicas, and then the Sentinels.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeOverview> {
        self.servers().chain(&self.sentinels)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentKind {
    /// The seed (the node where discovery starts) has never answered. The overview has one shard, containing only that
    /// node.
    #[default]
    Unknown,
    Standalone,
    Cluster,
    Sentinel,
}

impl DeploymentKind {
    pub fn of(info: &client::InfoReply) -> DeploymentKind {
        if info.has_mode("cluster") {
            DeploymentKind::Cluster
        } else if info.has_mode("sentinel") {
            DeploymentKind::Sentinel
        } else {
            DeploymentKind::Standalone
        }
    }
}

/// A master with its replicas.
#[derive(Clone, Default, Debug, Serialize)]
pub struct ShardOverview<N = NodeOverview> {
    /// The shard's position in [`DeploymentOverview::shards`], starting at 1. A failover does not change it.
    pub number: usize,
    /// The name under which Sentinels monitor the master.
    pub name: Option<String>,
    /// The shard's slot ranges. Empty outside cluster mode.
    pub slots: Vec<SlotRange>,
    /// The shard's nodes, starting with the master if it is known.
    pub nodes: Vec<N>,
    /// Whether the master, a replica and enough voters are available for a planned failover.
    pub can_fail_over: bool,
}

impl ShardOverview {
    pub fn slot_count(&self) -> usize {
        self.slots.iter().map(|range| range.len()).sum()
    }
}

#[derive(Clone, Default, Debug, Serialize)]
pub struct NodeOverview {
    /// The node ID in cluster mode, or the address otherwise.
    pub id: String,
    /// `HOST:PORT`
    pub address: String,
    /// The address used to query the node, or `None` if there is no usable address. This can differ from `address` for
    /// the seed, which may be unreachable at its announced address.
    #[serde(skip)]
    pub target: Option<Address>,
    pub role: NodeRole,
    pub state: NodeState,
    /// Why the state is not `Up`, or why there are no metrics.
    pub reason: Option<String>,
    /// Whether the node has never answered the survey even though its cluster considers it healthy, for example because
    /// it is behind NAT.
    pub is_up_for_others: bool,
    /// The program and its version, such as `Redis 7.2.6`.
    pub version: Option<String>,
    /// The node's dashboard URL, if it has an HTTP port.
    pub dashboard: Option<String>,
    #[serde(rename = "figures")]
    pub metrics: NodeMetrics,
    /// The synchronous replication state, or `None` if neither the node nor its shard is known to be synchronous.
    pub in_sync: Option<SyncReplicationInfo>,
    /// The node's own setting. `None` for a Sentinel, and for a node that does not answer.
    pub replication_mode: Option<ReplicationMode>,
    /// `None` unless the node is a master that reports it.
    pub protection: Option<FailoverProtection>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    #[default]
    Master,
    Replica,
    Sentinel,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Up,
    /// The node was just discovered, and its first reply is pending but not yet overdue.
    #[default]
    Connecting,
    /// The replica is receiving a full sync.
    Syncing,
    /// The node is loading its data.
    Loading,
    /// A replica has no link to its master.
    NoLink,
    /// The node is running a slow script.
    Busy,
    /// The node rejects our credentials, or accepts no more clients.
    Refused,
    /// The node answers here, but is regarded as failed because the other nodes cannot reach it.
    Partitioned,
    /// The node is paused, overloaded or unreachable from here.
    NoAnswer,
    /// The node cannot be reached.
    Down,
    /// The cluster or the Sentinels regard the node as failed.
    Failed,
}

impl NodeState {
    /// Whether the node does not answer, or is regarded as failed.
    pub fn is_silent(self) -> bool {
        matches!(self, NodeState::NoAnswer | NodeState::Down | NodeState::Failed)
    }

    /// Returns the state in one or two words.
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Up => "up",
            NodeState::Connecting => "asking",
            NodeState::Syncing => "syncing",
            NodeState::Loading => "loading",
            NodeState::NoLink => "no link",
            NodeState::Busy => "busy",
            NodeState::Refused => "refused",
            NodeState::Partitioned => "partitioned",
            NodeState::NoAnswer => "silent",
            NodeState::Down => "down",
            NodeState::Failed => "failed",
        }
    }
}

/// A node's metrics. Unknown values are `None`, for example while the node is unreachable. Rates, the hit rate and p99
/// cover the interval between the last two replies.
#[derive(Clone, Default, PartialEq, Debug, Serialize)]
pub struct NodeMetrics {
    pub uptime_s: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// The part of `memory_bytes` that counts toward `maxmemory`.
    pub counted_memory_bytes: Option<u64>,
    /// The memory limit, or `None` if there is no limit.
    pub maxmemory_bytes: Option<u64>,
    pub maxmemory_policy: Option<String>,
    /// The bytes saved by string compression. `None` if compression is off and no compressed strings remain.
    pub compression_saved_bytes: Option<u64>,
    pub keys: Option<u64>,
    pub clients: Option<u64>,
    /// The number of clients, excluding monitoring connections and the link to the master.
    pub application_clients: Option<u64>,
    pub blocked_clients: Option<u64>,
    /// The time since the last RDB save, or since startup.
    pub last_save_age_s: Option<u64>,
    /// The rate of error replies, excluding redirects and replies to this survey.
    pub errors_per_s: Option<f64>,
    /// The error rate for each code, such as `OOM`.
    pub errors_per_s_by_code: BTreeMap<String, f64>,
    pub evictions_per_s: Option<f64>,
    pub expirations_per_s: Option<f64>,
    /// The command rate, excluding this survey's commands.
    pub ops_per_s: Option<f64>,
    pub hits_per_s: Option<f64>,
    pub misses_per_s: Option<f64>,
    /// The fraction of key lookups that were hits, from 0 to 1. `None` if no key was read.
    pub hit_rate: Option<f64>,
    pub net_in_bytes_per_s: Option<f64>,
    pub net_out_bytes_per_s: Option<f64>,
    /// CPU usage, in cores.
    pub cpu: Option<f64>,
    /// The bytes of the replication stream that a replica has not applied.
    pub lag_bytes: Option<u64>,
    /// The largest number of unacknowledged bytes among this node's replicas. Replicas acknowledge at least once a
    /// second.
    pub replica_lag_bytes: Option<u64>,
    /// The 99th percentile of command execution time. Nodes measure it in power-of-two buckets.
    pub p99_us: Option<u64>,
}

impl NodeMetrics {
    /// Returns the fraction of `maxmemory` in use.
    pub fn memory_share(&self) -> Option<f64> {
        Some(self.counted_memory_bytes? as f64 / self.maxmemory_bytes? as f64)
    }
}

/// Metrics aggregated over the responding nodes. Keys and memory are counted on masters only.
#[derive(Clone, Default, PartialEq, Debug, Serialize)]
pub struct MetricTotals {
    /// Whether any master's metrics are missing.
    pub is_partial: bool,
    pub keys: u64,
    pub memory_bytes: u64,
    pub clients: u64,
    /// The total command rate. A write is counted on the master and again on each replica.
    pub ops_per_s: f64,
    /// The replicas' share of `ops_per_s`, or `None` if no replica reports a rate.
    #[serde(skip)]
    pub replica_ops_per_s: Option<f64>,
    pub hit_rate: Option<f64>,
    pub net_in_bytes_per_s: f64,
    pub net_out_bytes_per_s: f64,
    pub errors_per_s: f64,
    pub evictions_per_s: f64,
    /// The p99 latency of the slowest node.
    pub p99_us: Option<u64>,
    /// The highest fraction of `maxmemory` in use on any master.
    pub memory_share: Option<f64>,
    /// The CPU usage of the busiest node.
    pub cpu: Option<f64>,
    /// The lag of the replica that is furthest behind.
    pub lag_bytes: Option<u64>,
}

impl MetricTotals {
    /// Returns the command rate without replicas, so that each write counts once.
    pub fn master_ops_per_s(&self) -> f64 {
        (self.ops_per_s - self.replica_ops_per_s.unwrap_or(0.0)).max(0.0)
    }
}

/// A problem in the deployment: one cause and its effects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct HealthProblem {
    pub severity: Severity,
    pub text: String,
    /// The addresses of all affected nodes. `text` may list only some of them.
    pub nodes: Vec<String>,
    #[serde(skip)]
    pub verdict: CheckVerdict,
}

/// What a problem means for `balas cluster check`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CheckVerdict {
    /// The check fails because nodes are missing or disagree. Commands that start nodes wait for such problems to
    /// clear.
    Unsettled,
    /// The check fails, although the cluster has the nodes and slots that it should have.
    Fails,
    Passes,
}

impl Severity {
    pub fn problem(self, text: String) -> HealthProblem {
        let verdict = if self == Severity::Critical { CheckVerdict::Fails } else { CheckVerdict::Passes };
        HealthProblem { severity: self, text, nodes: Vec::new(), verdict }
    }
}

impl HealthProblem {
    pub(super) fn on(self, nodes: Vec<String>) -> HealthProblem {
        HealthProblem { nodes, ..self }
    }

    pub(super) fn with(self, verdict: CheckVerdict) -> HealthProblem {
        HealthProblem { verdict, ..self }
    }

    /// Whether clients are affected by missing nodes or slots.
    pub(super) fn is_outage(&self) -> bool {
        self.severity == Severity::Critical && self.verdict == CheckVerdict::Unsettled
    }

    /// Splits the text into words without trailing punctuation, for matching addresses.
    pub(super) fn words(&self) -> impl Iterator<Item = &str> {
        self.text.split(' ').map(|word| word.trim_end_matches([':', ',', '.', ')']))
    }

    /// Returns `text`, followed by a list of the affected nodes unless `text` already names them all.
    pub fn with_all_nodes(&self) -> String {
        if self.nodes.iter().all(|node| self.words().any(|word| word == node)) {
            return self.text.clone();
        }
        format!("{} [{}]", self.text, self.nodes.join(" "))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Clients get errors, or no answer.
    Critical,
    /// Clients are served, but something needs attention.
    Warning,
    /// A setting that may be intentional, or the reason why a metric is missing.
    Note,
}

/// A running atomic migration. Only Balas reports keys and bytes. Rates are averages since the migration began.
#[derive(Clone, Default, PartialEq, Debug, Serialize)]
pub struct RunningMigration {
    /// `HOST:PORT`
    pub source: String,
    pub target: String,
    pub slots: usize,
    /// The state name, as reported by CLUSTER GETSLOTMIGRATIONS.
    pub state: String,
    pub keys: Option<u64>,
    pub keys_total: Option<u64>,
    pub keys_per_s: Option<f64>,
    pub bytes_per_s: Option<f64>,
    /// How long the slots have been unserved: released by the source, but not yet taken by the target.
    pub hand_over_s: Option<u64>,
}

impl RunningMigration {
    /// Returns the fraction of keys sent so far, from 0 to 1.
    pub fn done(&self) -> Option<f64> {
        Some((self.keys? as f64 / self.keys_total? as f64).min(1.0))
    }
}

/// A change, such as a failover or a restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct DeploymentEvent {
    pub unix_ms: u64,
    pub text: String,
}
