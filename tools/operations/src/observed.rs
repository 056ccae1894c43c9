//! What the nodes of a cluster answered when they were last read. Each node has answered, and is a member, or is absent,
//! because it has refused or stayed silent.
//!
//! The type parameter `C` is a member's connection. A function that is generic over it cannot do IO, so it cannot time
//! out, and must decide what an absent node means. Readiness, data losses and plans are such functions.

use client::ConnectConfig;
use client::topology::{ClusterNode, MigrationDirection, TopologyView};
use common::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use survey::{InSyncStatus, NodeSample, ReplicationMode};

/// A cluster node that has answered.
pub struct ClusterMember<C> {
    /// The node's own line in CLUSTER NODES, with the address at which it answers.
    pub node: ClusterNode,
    pub view: TopologyView,
    pub facts: Arc<NodeSample>,
    pub client: C,
    /// The configuration directives that the current operation will set on this node but has not set yet. Only a new,
    /// empty master has any. They override the node's actual values, so that the plan reflects its future
    /// configuration.
    pub planned: BTreeMap<String, String>,
    /// Extra connections over which bulk SETSLOT commands are spread.
    pub(crate) lanes: Vec<C>,
}

impl<C> ClusterMember<C> {
    /// Whether the node or its shard uses synchronous replication.
    pub fn is_synchronous(&self) -> bool {
        match self.planned.get("replication-mode") {
            Some(mode) => mode == ReplicationMode::Sync.name(),
            None => self.facts.in_sync().is_used(),
        }
    }

    /// Returns the value of a directive that requires replicas. It is 0 if the directive is unknown or has no effect.
    fn replica_limit(&self, name: &str) -> usize {
        self.planned
            .get(name)
            .map_or_else(|| self.facts.replica_limit(name), |value| value.parse().unwrap_or(0))
    }

    /// Returns `min-replicas-to-write`, or 0 if it is disabled. If CONFIG GET is refused, this is a lower bound.
    pub fn replicas_to_write(&self) -> usize {
        match self.planned.get("min-replicas-max-lag") {
            Some(lag) if lag == "0" => 0,
            Some(_) => self.replica_limit("min-replicas-to-write"),
            None => {
                let is_enabled = self.facts.replica_limits().contains(&"min-replicas-to-write");
                self.replica_limit("min-replicas-to-write").max(is_enabled.into())
            }
        }
    }

    /// Returns `min-sync-replicas`, or 0 if the shard is not synchronous or CONFIG GET is refused.
    pub fn sync_replicas(&self) -> usize {
        if self.is_synchronous() { self.replica_limit("min-sync-replicas") } else { 0 }
    }

    /// Fails if the node needs replicas to accept writes, but does not report how many.
    pub fn require_known_limits(&self) -> Result<(), Error> {
        self.facts.require_known_limits(&self.node.address)
    }

    /// Returns the least number of replicas that this node needs to accept writes as a master.
    pub fn needed_replicas(&self) -> usize {
        self.sync_replicas().max(self.replicas_to_write())
    }

    /// Whether this master is known to refuse writes because of `min-sync-replicas` or `min-replicas-to-write`.
    pub fn lacks_replicas(&self) -> bool {
        if !self.planned.is_empty() {
            return self.needed_replicas() > 0;
        }
        let good = self.facts.info.number("min_slaves_good_slaves").filter(|_| self.facts.info.is_master());
        self.facts.in_sync().status == InSyncStatus::TooFew
            || good.is_some_and(|good| good < self.replicas_to_write() as u64)
    }

    pub fn knows_master(&self, id: &str) -> bool {
        self.view.by_id(id).is_some_and(ClusterNode::is_master)
    }
}

/// A known cluster node that has refused to answer, or has stayed silent.
pub struct AbsentNode {
    /// The node's CLUSTER NODES entry, from whichever member reports the highest config epoch for it.
    pub node: ClusterNode,
    pub error: Error,
}

impl AbsentNode {
    /// Whether the node has replied with an error, and so is running: it is loading, is busy, or rejects our user.
    pub fn has_refused(&self) -> bool {
        self.error.is_reply()
    }

    pub fn is_loading(&self) -> bool {
        matches!(&self.error, Error::Node(error) if error.cause.code() == "LOADING")
    }
}

pub struct ObservedCluster<C> {
    /// The reachable nodes: first the seed, then the rest in the order of the seed's CLUSTER NODES.
    pub members: Vec<ClusterMember<C>>,
    pub absent: Vec<AbsentNode>,
    pub auth: ConnectConfig,
    /// Whether this is a test cluster whose data may be lost. If so, migrations skip the check that neither master has
    /// restarted without keys that another node in its shard still holds.
    pub is_disposable: bool,
    /// The node IDs in each shard when the cluster was first loaded. If a master later becomes unreachable, they
    /// identify the replica that has replaced it.
    pub(crate) first_shards: Vec<Vec<String>>,
    /// The slots that are migrating to an absent node, and in which a master other than their owner has keys.
    pub(crate) received_slots: BTreeSet<u16>,
}

impl<C> ObservedCluster<C> {
    /// Whether `member` knows any other node in this cluster. A node that was reset does not, and may have joined
    /// another cluster.
    pub fn is_known_to(&self, member: &ClusterMember<C>) -> bool {
        self.nodes().any(|node| node.id != member.node.id && member.view.by_id(&node.id).is_some())
    }

    /// Returns each member's CLUSTER NODES entry for node `id`.
    pub fn lines_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a ClusterNode> {
        self.members.iter().filter_map(move |member| member.view.by_id(id))
    }

    /// Builds a cluster from nodes that need not know each other yet.
    pub fn from_members(members: Vec<ClusterMember<C>>, auth: &ConnectConfig) -> ObservedCluster<C> {
        ObservedCluster {
            members,
            absent: Vec::new(),
            auth: auth.clone(),
            is_disposable: false,
            first_shards: Vec::new(),
            received_slots: BTreeSet::new(),
        }
    }

    /// Returns the members, and then the absent nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &ClusterNode> {
        self.members.iter().map(|member| &member.node).chain(self.absent.iter().map(|absent| &absent.node))
    }

    /// Borrows two members mutably. Requires: the indexes differ.
    pub fn pair(&mut self, source: usize, target: usize) -> [&mut ClusterMember<C>; 2] {
        self.members.get_disjoint_mut([source, target]).expect("source and target are different members")
    }

    pub fn node(&self, member: usize) -> &ClusterNode {
        &self.members[member].node
    }

    pub fn find(&self, id: &str) -> Option<usize> {
        self.members.iter().position(|member| member.node.id.eq_ignore_ascii_case(id))
    }

    pub fn find_master(&self, id: &str) -> Option<usize> {
        self.find(id).filter(|&member| self.node(member).is_master())
    }

    pub fn masters(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self.node(member).is_master()).collect()
    }

    pub fn slots_of(&self, masters: &[usize]) -> Vec<Vec<u16>> {
        masters.iter().map(|&master| self.node(master).each_slot().collect()).collect()
    }

    pub fn replicas_of(&self, id: &str) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self.node(member).master.as_deref() == Some(id)).collect()
    }

    /// Returns the member index of master `id`, or of the master that has replaced it.
    pub fn successor(&self, id: &str) -> Option<usize> {
        if let Some(member) = self.find(id) {
            return self.find_master(self.node(member).master.as_deref().unwrap_or(id));
        }
        let shard = self.first_shards.iter().find(|shard| shard.iter().any(|other| other == id))?;
        self.masters().into_iter().find(|&master| shard.contains(&self.node(master).id))
    }

    /// Returns, for each slot, the member index of a master that claims it.
    pub fn claims(&self) -> Vec<Option<usize>> {
        let mut claims = vec![None; protocol::SLOT_COUNT];
        for master in self.masters() {
            self.node(master).each_slot().for_each(|slot| claims[usize::from(slot)] = Some(master));
        }
        claims
    }

    pub fn uncovered(&self) -> Vec<u16> {
        (0..).zip(self.claims()).filter(|(_, claim)| claim.is_none()).map(|(slot, _)| slot).collect()
    }

    /// Returns the slots that are migrating or importing on any member, in ascending order.
    pub fn open_slots(&self) -> Vec<u16> {
        let open = self.members.iter().flat_map(|member| &member.node.open_slots).map(|open| open.slot);
        open.collect::<BTreeSet<u16>>().into_iter().collect()
    }

    pub fn agrees_about_slots(&self) -> bool {
        let owners = self.members[0].view.owners();
        self.members[1..].iter().all(|member| member.view.owners() == owners)
    }

    /// Returns a member's entry as other nodes list it in CLUSTER NODES. Use this to get an address that other nodes
    /// can reach: the address that we connected to, such as `localhost`, may work only from this host.
    pub fn as_known(&self, member: usize) -> &ClusterNode {
        let node = self.node(member);
        self.lines_of(&node.id).find(|line| !line.is("myself") && !line.is("noaddr")).unwrap_or(node)
    }

    /// Returns the slots that members are migrating key by key to node `id`.
    pub(crate) fn migrating_to(&self, id: &str) -> Vec<u16> {
        let open = self.members.iter().flat_map(|member| &member.node.open_slots);
        let open = open.filter(|open| open.direction == MigrationDirection::Migrating && open.peer == id);
        open.map(|open| open.slot).collect()
    }

    /// Whether any member is connected to node `id` and does not suspect it.
    pub fn is_reached_by_members(&self, id: &str) -> bool {
        self.lines_of(id).any(|line| line.is_connected && !line.is_suspected())
    }
}

/// Builds clusters for the table tests of this crate.
#[cfg(test)]
pub(crate) mod example {
    use super::*;
    use client::{Address, ClientError, InfoReply};

    /// The master `a` has the replica `b`, and the master `c` has none. Their ports are 1 to 3.
    const NODES: &str = "a h:1@11 master - 0 0 1 connected 0-99\nb h:2@12 slave a 0 0 1 connected\n\
        c h:3@13 master - 0 0 2 connected 100-16383";

    /// Each of `states` describes a node: `silent`, `failed` (silent, and flagged by the others), `refused`, or the
    /// fields of its INFO and settings, separated by spaces.
    pub(crate) fn cluster(states: [&str; 3]) -> ObservedCluster<()> {
        let mut view = TopologyView::parse(NODES, &Address::default()).unwrap();
        for (node, _) in view.nodes.iter_mut().zip(states).filter(|(_, state)| *state == "failed") {
            node.flags.push("fail".into());
        }
        let mut cluster = ObservedCluster::from_members(Vec::new(), &ConnectConfig::default());
        for (at, (node, state)) in view.nodes.iter().cloned().zip(states).enumerate() {
            let error = match state {
                "silent" | "failed" => ClientError::NoAnswer { waited_s: 5 },
                "refused" => ClientError::Reply("LOADING".into()),
                _ => {
                    cluster.members.push(member(view.clone(), at, state));
                    continue;
                }
            };
            cluster.absent.push(AbsentNode { error: error.at(&node.address).into(), node });
        }
        cluster
    }

    fn member(mut view: TopologyView, at: usize, state: &str) -> ClusterMember<()> {
        view.nodes[at].flags.push("myself".into());
        let node = view.nodes[at].clone();
        let role = if node.is_master() { "role:master" } else { "role:slave master_link_status:up" };
        let usual = "balas_version:1 cluster_enabled:1 cluster_state:ok sync_partial_ok:0 sync_partial_err:0";
        let info = InfoReply::parse(&format!("{usual} {role} {state}").replace(' ', "\n"));
        let settings =
            ["min-replicas-to-write", "min-sync-replicas"].map(|name| (name, info.text(name).to_owned()));
        let config =
            survey::Fact::Known(settings.into_iter().filter(|(_, value)| !value.is_empty()).collect());
        let facts =
            Arc::new(NodeSample { cluster: Some(info.clone()), config, info, ..NodeSample::default() });
        ClusterMember { node, view, facts, client: (), planned: BTreeMap::new(), lanes: Vec::new() }
    }
}
