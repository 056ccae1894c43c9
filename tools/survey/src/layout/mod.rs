//! Derives a deployment's shards, roles and addresses from its nodes' replies.

mod cluster;
mod observe;
mod replication;
pub(crate) mod sentinel;

use super::cluster_view::ClusterView;
use super::details::DetailSelection;
use super::diagnosis::{Diagnosis, Fault};
use super::facts::Needs;
use super::overview::{DeploymentKind, HealthProblem, NodeRole, Severity, ShardOverview};
use super::sample::NodeSample;
use super::target::{PollTarget, PollTargetsByAddress};
use client::Address;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use common::table::listed;
use sentinel::SentinelGroup;

/// The maximum number of nodes to query. The limit is needed because clients can announce replicas and Sentinels that
/// do not exist.
const NODES_MAX: usize = 2000;

/// Multiplied by the node count to get the minimum interval between CLUSTER NODES calls. The interval scales because
/// both the reply size and the number of replies grow with the cluster.
const VIEW_PAUSE_PER_NODE_MS: u64 = 50;

/// The minimum CLUSTER NODES interval while the cluster is stable.
const VIEW_PAUSE_AT_REST_MS: u64 = 5000;

#[derive(Default)]
pub struct DeploymentLayout {
    pub kind: DeploymentKind,
    pub shards: Vec<ShardOverview<DiscoveredNode>>,
    pub sentinels: Vec<DiscoveredNode>,
    /// The CLUSTER NODES output that `shards` was derived from. Empty outside a cluster.
    pub view: Arc<ClusterView>,
    /// The Sentinel replies that `shards` was derived from, if any Sentinel answered.
    pub sentinel_group: Option<SentinelGroup>,
    /// Why the layout is incomplete or outdated.
    pub doubt: Option<HealthProblem>,
    /// Whether the nodes' CLUSTER NODES output is likely to change soon.
    is_changing: bool,
}

impl DeploymentLayout {
    pub fn members(&self) -> impl Iterator<Item = &DiscoveredNode> {
        self.shards.iter().flat_map(|shard| &shard.nodes).chain(&self.sentinels)
    }

    /// Returns how long a node's CLUSTER NODES reply is cached.
    pub fn view_pause_ms(&self) -> u64 {
        let least_ms = if self.is_changing { 0 } else { VIEW_PAUSE_AT_REST_MS };
        least_ms.max(self.members().count() as u64 * VIEW_PAUSE_PER_NODE_MS)
    }

    pub(crate) fn diagnose(&self, targets: &PollTargetsByAddress, now_ms: u64) -> Diagnosis {
        Diagnosis::of(&self.observe(targets, now_ms))
    }

    fn limit_nodes(&mut self) {
        let members = self.shards.iter_mut().flat_map(|shard| &mut shard.nodes).chain(&mut self.sentinels);
        for member in members.skip(NODES_MAX) {
            member.target = None;
            member.absence = Some((Fault::Refused, format!("only {NODES_MAX} nodes are queried")));
        }
    }
}

#[derive(Default)]
pub struct DiscoveredNode {
    pub id: String,
    pub address: Address,
    /// The address to query. For the seed (the node where discovery starts), this can differ from its announced
    /// address.
    pub target: Option<Address>,
    pub role: NodeRole,
    /// Why the node is not queried, or replies from `target` cannot be attributed to it.
    pub absence: Option<(Fault, String)>,
    /// Whether the cluster or the Sentinels consider the node failed.
    pub has_failed: bool,
    /// Whether CLUSTER NODES shows the node as connected and not suspected of failure.
    pub is_linked: bool,
    /// The master's report on a replica that is not queried directly.
    pub report: Option<ReplicaReport>,
}

#[derive(Clone, Copy)]
pub struct ReplicaReport {
    pub is_online: bool,
    /// The lag, based on the offset that the replica acknowledges once per second.
    pub lag_bytes: Option<u64>,
}

impl DiscoveredNode {
    fn at(address: &Address, role: NodeRole) -> DiscoveredNode {
        DiscoveredNode {
            id: address.to_string(),
            address: address.clone(),
            target: Some(address.clone()),
            role,
            ..DiscoveredNode::default()
        }
    }

    pub fn target<'a>(&self, targets: &'a PollTargetsByAddress) -> Option<&'a PollTarget> {
        targets.get(self.target.as_ref()?).filter(|_| self.absence.is_none())
    }

    /// Returns the last sample, if the node still answers.
    pub fn sample<'a>(&self, targets: &'a PollTargetsByAddress) -> Option<&'a NodeSample> {
        self.target(targets)?.current()
    }

    /// Whether we have never reached the node even though the rest of the cluster can.
    fn is_up_for_others(&self, targets: &PollTargetsByAddress) -> bool {
        self.is_linked
            && self
                .target(targets)
                .is_some_and(|target| target.last().is_none() && target.failure().is_some())
    }

    /// Whether the optional details in `request` should be collected from this node.
    pub fn is_chosen(&self, request: &DetailSelection) -> bool {
        self.role != NodeRole::Sentinel
            && self.absence.is_none()
            && self.report.is_none()
            && request.node.as_ref().is_none_or(|id| *id == self.id)
    }
}

/// Discovery state that is kept between polls, so that the layout remains available while nodes are unreachable.
#[derive(Default)]
pub(crate) struct DiscoveryState {
    cluster: cluster::ClusterDiscovery,
    replication: replication::ReplicationDiscovery,
    sentinels: sentinel::SentinelDiscovery,
}

impl DiscoveryState {
    pub(crate) fn distrust_replicas(&mut self) {
        self.replication.distrusts_replicas = true;
    }

    pub(crate) fn update(
        &mut self,
        seed: &Address,
        needs: Needs,
        targets: &PollTargetsByAddress,
        now_ms: u64,
    ) -> DeploymentLayout {
        let kind = targets
            .get(seed)
            .and_then(PollTarget::last)
            .map_or(DeploymentKind::Unknown, |sample| sample.kind);
        let layout = match kind {
            DeploymentKind::Cluster => self.cluster.update(seed, needs, targets),
            DeploymentKind::Sentinel => Some(self.sentinels.update(seed, needs, targets, now_ms)),
            DeploymentKind::Standalone | DeploymentKind::Unknown => None,
        };
        if !needs.contains(Needs::OVERVIEW) {
            return DeploymentLayout { kind, ..layout.unwrap_or_default() };
        }
        let is_partial = kind == DeploymentKind::Cluster && layout.is_none();
        // Fall back to INFO replication. Even in a cluster that refuses CLUSTER NODES, this finds the seed's shard.
        let mut layout = layout.unwrap_or_else(|| self.replication.update(seed, targets, now_ms));
        layout.kind = kind;
        if is_partial {
            layout.doubt =
                Some(Severity::Warning.problem("without CLUSTER NODES, only one shard is visible".into()));
        }
        layout.limit_nodes();
        layout
    }
}

/// Groups identical messages, each with the [`listed`] addresses of its nodes.
pub fn by_text<T: Ord>(found: Vec<(T, impl ToString)>) -> impl Iterator<Item = (T, String)> {
    let mut addresses: BTreeMap<T, Vec<String>> = BTreeMap::new();
    found
        .into_iter()
        .for_each(|(text, address)| addresses.entry(text).or_default().push(address.to_string()));
    addresses.into_iter().map(|(text, addresses)| (text, listed(&addresses)))
}
