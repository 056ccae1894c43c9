//! Finds the shards, the roles and the addresses of a deployment in the answers of its nodes.

mod cluster;
mod replication;
pub(crate) mod sentinel;

use super::cluster_view::ClusterView;
use super::details::Request;
use super::overview::{Kind, Problem, Role, Severity, Shard};
use super::probe::{Sample, Scope};
use super::target::{Target, Targets};
use client::Address;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use crate::table::listed;
use sentinel::SentinelGroup;

/// The most nodes that are asked. Clients can announce replicas and Sentinels that do not exist.
const NODES_MAX: usize = 2000;

/// The least time between two CLUSTER NODES, for each node of the cluster. The reply grows with the cluster, and so does
/// the number of nodes that send it.
const VIEW_PAUSE_PER_NODE_MS: u64 = 50;

/// The least time between two CLUSTER NODES while nothing changes.
const VIEW_PAUSE_AT_REST_MS: u64 = 5000;

#[derive(Default)]
pub struct Layout {
    pub kind: Kind,
    pub shards: Vec<Shard<Member>>,
    pub sentinels: Vec<Member>,
    /// The CLUSTER NODES from which the shards come. Empty outside a cluster.
    pub view: Arc<ClusterView>,
    /// The answers from which the shards come, if a Sentinel answers.
    pub sentinel_group: Option<SentinelGroup>,
    /// Why the layout is incomplete or outdated.
    pub doubt: Option<Problem>,
    /// The views of the nodes of a cluster are likely to change soon.
    is_changing: bool,
}

impl Layout {
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.shards.iter().flat_map(|shard| &shard.nodes).chain(&self.sentinels)
    }

    /// Returns for how long the CLUSTER NODES of a node is kept.
    pub fn view_pause_ms(&self) -> u64 {
        let least_ms = if self.is_changing { 0 } else { VIEW_PAUSE_AT_REST_MS };
        least_ms.max(self.members().count() as u64 * VIEW_PAUSE_PER_NODE_MS)
    }

    fn limit_nodes(&mut self) {
        let members = self.shards.iter_mut().flat_map(|shard| &mut shard.nodes).chain(&mut self.sentinels);
        for member in members.skip(NODES_MAX) {
            member.target = None;
            member.fault = Some(format!("only {NODES_MAX} nodes are queried"));
        }
    }
}

#[derive(Default)]
pub struct Member {
    pub id: String,
    pub address: Address,
    /// Where the node is asked. For the seed, this can differ from the address that it announces.
    pub target: Option<Address>,
    pub role: Role,
    /// Why the answers of `target` are not those of this node.
    pub fault: Option<String>,
    /// The cluster or the Sentinels regard the node as failed.
    pub has_failed: bool,
    /// The cluster has a link to the node, and does not suspect it.
    pub is_linked: bool,
    /// What its master says about a replica that is not asked.
    pub report: Option<ReplicaReport>,
}

#[derive(Clone, Copy)]
pub struct ReplicaReport {
    pub is_online: bool,
    /// A replica confirms its offset once a second.
    pub lag_bytes: Option<u64>,
}

impl Member {
    fn at(address: &Address, role: Role) -> Member {
        Member {
            id: address.to_string(),
            address: address.clone(),
            target: Some(address.clone()),
            role,
            ..Member::default()
        }
    }

    pub fn target<'a>(&self, targets: &'a Targets) -> Option<&'a Target> {
        targets.get(self.target.as_ref()?).filter(|_| self.fault.is_none())
    }

    /// Returns the last sample, if the node still answers.
    pub fn sample<'a>(&self, targets: &'a Targets) -> Option<&'a Sample> {
        self.target(targets)?.current()
    }

    /// Whether the node seems to be unreachable only for the survey.
    pub fn is_up_for_others(&self, targets: &Targets) -> bool {
        self.is_linked
            && self
                .target(targets)
                .is_some_and(|target| target.last().is_none() && target.failure().is_some())
    }

    /// Whether the parts of `request` are collected from this node.
    pub fn is_chosen(&self, request: &Request) -> bool {
        self.role != Role::Sentinel
            && self.fault.is_none()
            && self.report.is_none()
            && request.node.as_ref().is_none_or(|id| *id == self.id)
    }
}

/// Remembers the deployment, so that it stays known while nodes do not answer.
#[derive(Default)]
pub(crate) struct Discovery {
    cluster: cluster::Cluster,
    replication: replication::Replication,
    sentinels: sentinel::Sentinels,
}

impl Discovery {
    pub(crate) fn distrust_replicas(&mut self) {
        self.replication.distrusts_replicas = true;
    }

    pub(crate) fn update(&mut self, seed: &Address, scope: Scope, targets: &Targets, now_ms: u64) -> Layout {
        let kind = targets.get(seed).and_then(Target::last).map_or(Kind::Unknown, |sample| sample.kind);
        let layout = match kind {
            Kind::Cluster => self.cluster.update(seed, scope, targets),
            Kind::Sentinel => Some(self.sentinels.update(seed, scope, targets)),
            Kind::Standalone | Kind::Unknown => None,
        };
        if scope != Scope::Live {
            return Layout { kind, ..layout.unwrap_or_default() };
        }
        let is_partial = kind == Kind::Cluster && layout.is_none();
        // Without CLUSTER NODES, at least the shard of the seed can be found.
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

/// Returns each text once, with the [`listed`] addresses of the nodes that have it.
pub fn by_text<T: Ord>(found: Vec<(T, impl ToString)>) -> impl Iterator<Item = (T, String)> {
    let mut addresses: BTreeMap<T, Vec<String>> = BTreeMap::new();
    found
        .into_iter()
        .for_each(|(text, address)| addresses.entry(text).or_default().push(address.to_string()));
    addresses.into_iter().map(|(text, addresses)| (text, listed(&addresses)))
}
