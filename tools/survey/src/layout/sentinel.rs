//! The layout of Sentinels and the servers that they monitor.

use super::{DeploymentLayout, DiscoveredNode};
use crate::diagnosis::Diagnosis;
use crate::facts::Needs;
use crate::overview::{DeploymentKind, NodeRole, Severity, ShardOverview};
use crate::sample::NodeSample;
use crate::sentinel::{MonitoredMasterView, SentinelReplies, address_of, has_flag};
use crate::target::{PollTargetsByAddress, answer};
use client::{Address, InfoReply, printable};
use common::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of Sentinels to query. The limit is needed because any client that can publish on a master can
/// announce Sentinels that do not exist.
const SENTINELS_MAX: usize = 100;

/// The replies from one Sentinel, its peers and the servers that they monitor.
pub struct SentinelGroup {
    /// The Sentinel whose reply is `first`: the one that the user specified, or another if that one is unreachable, in
    /// doubt or without a quorum.
    pub seed: Address,
    pub first: SentinelReplies,
    /// All other Sentinels, discovered through the seed or its peers.
    pub others: Vec<PeerSentinel>,
    pub servers: BTreeMap<Address, Result<Arc<NodeSample>, Error>>,
    pub diagnosis: Diagnosis,
}

pub struct PeerSentinel {
    /// This Sentinel's ID, as reported by its peers.
    pub id: String,
    pub address: Address,
    pub answer: Result<SentinelReplies, Error>,
}

impl SentinelGroup {
    /// Returns the Sentinels that have replied, with their replies.
    pub fn answers(&self) -> impl Iterator<Item = (&Address, &SentinelReplies)> {
        let others =
            self.others.iter().filter_map(|other| Some((&other.address, other.answer.as_ref().ok()?)));
        [(&self.seed, &self.first)].into_iter().chain(others)
    }

    /// Returns the entries of all Sentinels in the first Sentinel's `view`. Its own entry comes from a peer, because the
    /// user may have named it by another address, such as localhost.
    pub fn sentinel_entries<'a>(
        &'a self,
        view: &'a MonitoredMasterView,
    ) -> impl Iterator<Item = &'a InfoReply> {
        let own = self.answers().find_map(|(_, answer)| answer.view(view.name())?.sentinel(&self.first.id));
        view.sentinels.iter().chain(own)
    }

    /// Whether the Sentinels are the voters of a group.
    pub fn has_voters(&self) -> bool {
        self.first.views.iter().any(|view| view.group().is_some())
    }

    /// Whether the diagnosis has found this server or Sentinel out of service.
    pub(crate) fn is_explained(&self, address: &Address) -> bool {
        self.diagnosis.explains(&address.to_string())
    }

    pub fn info(&self, server: &Address) -> Option<&InfoReply> {
        Some(&self.servers.get(server)?.as_ref().ok()?.info)
    }
}

#[derive(Default)]
pub(crate) struct SentinelDiscovery {
    /// The replies from the most recent poll that reached at least one Sentinel.
    answers: Vec<(Address, SentinelReplies)>,
}

impl SentinelDiscovery {
    pub(crate) fn update(
        &mut self,
        seed: &Address,
        needs: Needs,
        targets: &PollTargetsByAddress,
        now_ms: u64,
    ) -> DeploymentLayout {
        let mut answers: Vec<(Address, SentinelReplies)> = targets
            .iter()
            .filter_map(|(address, target)| Some((address.clone(), target.current()?.sentinel.clone()?)))
            .collect();
        // The seed may also have answered at its announced address, so deduplicate by ID, preferring the seed address.
        // A Sentinel in doubt or without a quorum comes last, because it may have missed a failover.
        answers.sort_by_key(|(address, answer)| {
            let lacks_quorum = answer.views.iter().any(|view| view.quorum_error.is_some());
            (answer.views.iter().any(MonitoredMasterView::is_in_doubt), lacks_quorum, address != seed)
        });
        let mut ids = BTreeSet::new();
        answers.retain(|(_, answer)| ids.insert(answer.id.clone()));
        let is_current = !answers.is_empty();
        if is_current {
            self.answers = answers;
        }
        let believed = if needs.contains(Needs::OVERVIEW) {
            &self.answers[..]
        } else {
            self.answers.get(..1).unwrap_or(&[])
        };
        let shards = latest_views(believed).into_values().map(shard).collect();
        let mut layout =
            DeploymentLayout { kind: DeploymentKind::Sentinel, shards, ..DeploymentLayout::default() };
        // Maps each Sentinel's ID to its address.
        let mut known = BTreeMap::new();
        if needs.intersects(Needs::OVERVIEW | Needs::HEALTH) {
            known.extend(self.answers.iter().flat_map(|(_, answer)| answer.others()));
            known.extend(believed.iter().map(|(address, answer)| (answer.id.clone(), address.clone())));
        }
        layout.sentinels = members(&known, seed, targets);
        if is_current {
            layout.sentinel_group = self.answers_of(&layout, known, targets, now_ms);
        } else if !self.answers.is_empty() {
            layout.doubt = Some(
                Severity::Critical.problem("no Sentinel is reachable, so the roles may be outdated".into()),
            );
        }
        layout
    }

    fn answers_of(
        &self,
        layout: &DeploymentLayout,
        mut known: BTreeMap<String, Address>,
        targets: &PollTargetsByAddress,
        now_ms: u64,
    ) -> Option<SentinelGroup> {
        let (seed, first) = self.answers.first()?.clone();
        known.retain(|id, address| *id != first.id && targets.contains_key(address));
        let other = |(id, address): (String, Address)| {
            let answer = answer(targets, &address)
                .and_then(|sample| sample.sentinel.clone().ok_or_else(|| no_sentinel(&address)));
            PeerSentinel { id, address, answer }
        };
        let mut others: Vec<PeerSentinel> = known.into_iter().map(other).collect();
        others.sort_by(|a, b| a.address.cmp(&b.address));
        let servers = layout.shards.iter().flat_map(|shard| &shard.nodes);
        let servers = servers
            .map(|member| (member.address.clone(), answer(targets, &member.address).cloned()))
            .collect();
        Some(SentinelGroup { seed, first, others, servers, diagnosis: layout.diagnose(targets, now_ms) })
    }
}

/// Returns, for each master, the Sentinel view with the highest config epoch, which reflects the latest failover.
fn latest_views(answers: &[(Address, SentinelReplies)]) -> BTreeMap<&str, &MonitoredMasterView> {
    let mut latest: BTreeMap<&str, &MonitoredMasterView> = BTreeMap::new();
    for view in answers.iter().flat_map(|(_, answer)| &answer.views) {
        let known = latest.entry(view.name()).or_insert(view);
        if view.master.number("config-epoch") > known.master.number("config-epoch") {
            *known = view;
        }
    }
    latest
}

pub(crate) fn no_sentinel(address: &Address) -> Error {
    Error::refused(address, "is not a Sentinel")
}

fn members(
    known: &BTreeMap<String, Address>,
    seed: &Address,
    targets: &PollTargetsByAddress,
) -> Vec<DiscoveredNode> {
    let seed_id = targets.get(seed).and_then(|target| Some(&target.last()?.sentinel.as_ref()?.id));
    let is_seed_known = seed_id.is_some_and(|id| known.contains_key(id));
    let addresses: BTreeSet<&Address> = known.values().chain((!is_seed_known).then_some(seed)).collect();
    addresses
        .into_iter()
        .take(SENTINELS_MAX)
        .map(|address| DiscoveredNode::at(address, NodeRole::Sentinel))
        .collect()
}

fn shard(view: &MonitoredMasterView) -> ShardOverview<DiscoveredNode> {
    let member = |entry: &InfoReply, role| DiscoveredNode {
        has_failed: has_flag(entry, "o_down"),
        ..DiscoveredNode::at(&address_of(entry), role)
    };
    let mut members: Vec<DiscoveredNode> =
        view.replicas.iter().map(|entry| member(entry, NodeRole::Replica)).collect();
    members.sort_by(|a, b| a.address.cmp(&b.address));
    members.insert(0, member(&view.master, NodeRole::Master));
    ShardOverview { name: Some(printable(view.name())), nodes: members, ..ShardOverview::default() }
}
