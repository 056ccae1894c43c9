//! The layout of a master with replicas, from INFO replication.

use super::observe::attendance;
use super::{DeploymentLayout, DiscoveredNode, NODES_MAX, ReplicaReport};
use crate::diagnosis::Fault;
use crate::overview::{NodeRole, ShardOverview};
use crate::target::PollTargetsByAddress;
use client::{Address, ConnectedReplica, InfoReply, ServerRole};
use std::collections::BTreeMap;

/// How long an unreachable node is still shown after other nodes stop listing it.
const FORGET_MS: u64 = 5 * 60_000;

#[derive(Default)]
struct KnownNode {
    /// When the node last answered or was listed by another node.
    seen_ms: u64,
    /// The last node that listed this one as its replica.
    named_by: Option<Address>,
    /// Two addresses for the master: the one configured on this replica, and the one that we query. The former may be
    /// unreachable from here, or refer to a different server, as `127.0.0.1` does.
    master: Option<(Address, Address)>,
    report: Option<ReplicaReport>,
    /// The node that this one replicated when it last answered.
    followed: Option<Address>,
    /// For a master that does not answer: a former replica that has been promoted or has changed to the new master.
    left_by: Option<Address>,
}

#[derive(Default)]
pub(super) struct ReplicationDiscovery {
    /// If set, only the seed (the first node queried) and its masters are queried. Other replicas are shown as their
    /// master reports them. A client can pose as a replica and announce any address, which would otherwise receive
    /// our credentials.
    pub distrusts_replicas: bool,
    nodes: BTreeMap<Address, KnownNode>,
    /// Maps each alias of a node to the address that is queried, and the run ID that both reported.
    aliases: BTreeMap<Address, (Address, String)>,
}

impl ReplicationDiscovery {
    pub(super) fn update(
        &mut self,
        seed: &Address,
        targets: &PollTargetsByAddress,
        now_ms: u64,
    ) -> DeploymentLayout {
        self.note(seed.clone(), now_ms);
        self.merge_aliases(seed, targets);
        let answers = targets.iter().filter_map(|(address, target)| Some((address, &target.current()?.info)));
        let answers: Vec<_> = answers.filter(|(address, _)| self.nodes.contains_key(address)).collect();
        self.nodes.values_mut().for_each(|known| known.report = None);
        for (address, info) in &answers {
            self.note(Address::clone(address), now_ms);
            // A master that lists the seed under another address would make it appear twice.
            let lists_seed = || replicas_of(info).any(|(replica, _)| self.resolve(replica) == *seed);
            if !self.distrusts_replicas || *address == seed || lists_seed() {
                self.note_replicas(address, info, targets, now_ms);
            }
        }
        for (address, info) in &answers {
            if let Some(master) = self.master_of(address, info) {
                self.note(master, now_ms);
            }
        }
        self.nodes.retain(|address, known| {
            // Keep no history for a master that has never answered, because it may be just a wrong address in a
            // replica's settings.
            let is_real =
                known.named_by.is_some() || targets.get(address).is_some_and(|t| t.last().is_some());
            known.seen_ms == now_ms || is_real && now_ms - known.seen_ms < FORGET_MS
        });
        answers.iter().for_each(|(address, _)| self.note_failover(address, targets));
        DeploymentLayout { shards: self.shards(seed, targets), ..DeploymentLayout::default() }
    }

    /// Keeps a failed master in the shard of its former replica at `address`, which has answered.
    fn note_failover(&mut self, address: &Address, targets: &PollTargetsByAddress) {
        self.nodes.entry(address.clone()).and_modify(|known| known.left_by = None);
        let parent = self.parent(address, targets);
        let Some(known) = self.nodes.get_mut(address) else { return };
        let former = std::mem::replace(&mut known.followed, parent.clone());
        let has_failed = |node: &Address| {
            targets.get(node).is_some_and(|target| {
                target.failure().is_some() && target.last().is_none_or(|last| last.info.is_master())
            })
        };
        if let Some(former) = former.filter(|former| Some(former) != parent.as_ref() && has_failed(former)) {
            self.nodes.entry(former).and_modify(|known| _ = known.left_by.get_or_insert(address.clone()));
        }
    }

    fn shards(&self, seed: &Address, targets: &PollTargetsByAddress) -> Vec<ShardOverview<DiscoveredNode>> {
        let mut shards: BTreeMap<Address, ShardOverview<DiscoveredNode>> = BTreeMap::new();
        for address in self.nodes.keys() {
            let chain = std::iter::successors(Some(address.clone()), |node| self.parent(node, targets));
            // Bound the walk, because replicas can form a cycle.
            let head =
                chain.take(self.nodes.len()).last().filter(|head| self.parent(head, targets).is_none());
            let head = head.unwrap_or_else(|| address.clone());
            let info = targets.get(address).and_then(|target| Some(&target.last()?.info));
            let is_replica =
                head != *address || info.is_some_and(|info| info.role() == Some(ServerRole::Replica));
            let mut member =
                DiscoveredNode::at(address, if is_replica { NodeRole::Replica } else { NodeRole::Master });
            let known = &self.nodes[address];
            // Do not query untrusted replicas. Addresses that are already being queried are exempt, because they belong
            // to the seed's current or former master.
            if let Some(master) = &known.named_by
                && self.distrusts_replicas
                && address != seed
                && !targets.contains_key(address)
                && !self.is_followed(address, targets)
            {
                // Only a running master's list says anything about a replica.
                let info = targets.get(master).and_then(|target| Some(&target.current()?.info));
                if known.report.is_none() && !info.is_some_and(InfoReply::is_master) {
                    continue;
                }
                (member.target, member.report) = (None, known.report);
                member.absence = known
                    .report
                    .is_none()
                    .then(|| (Fault::Unlisted, "its master does not list it".to_owned()));
            }
            let members = &mut shards.entry(head.clone()).or_default().nodes;
            let at = if head == *address { 0 } else { members.len() };
            members.insert(at, member);
        }
        shards.into_values().collect()
    }

    /// Whether a node that is queried replicates `address`.
    fn is_followed(&self, address: &Address, targets: &PollTargetsByAddress) -> bool {
        targets.iter().any(|(replica, target)| {
            target.current().and_then(|sample| self.master_of(replica, &sample.info)).as_ref()
                == Some(address)
        })
    }

    fn note(&mut self, address: Address, now_ms: u64) -> Option<&mut KnownNode> {
        let address = self.resolve(address);
        if self.nodes.len() >= NODES_MAX && !self.nodes.contains_key(&address) {
            return None;
        }
        let known = self.nodes.entry(address).or_default();
        known.seen_ms = now_ms;
        Some(known)
    }

    fn note_replicas(
        &mut self,
        master: &Address,
        info: &InfoReply,
        targets: &PollTargetsByAddress,
        now_ms: u64,
    ) {
        for (address, report) in replicas_of(info) {
            let address = self.resolve(address);
            let own = targets.get(&address).and_then(|target| Some(&target.current()?.info));
            let Some(known) = self.note(address, now_ms) else { continue };
            known.named_by = Some(master.clone());
            known.report = Some(report);
            if let Some(own) = own.filter(|own| own.follows(info)) {
                known.master = InfoReply::master(own).map(|configured| (configured, master.clone()));
            }
        }
    }

    /// Returns the address at which to query a node's master, given the node's `address` and `info`.
    fn master_of(&self, address: &Address, info: &InfoReply) -> Option<Address> {
        let configured = InfoReply::master(info)?;
        let known = self.nodes.get(address)?.master.as_ref().filter(|(then, _)| *then == configured);
        Some(known.map_or(configured, |(_, asked)| asked.clone()))
    }

    fn resolve(&self, address: Address) -> Address {
        self.aliases.get(&address).map_or(address, |(asked, _)| asked.clone())
    }

    /// Finds addresses of the same process, such as `localhost` and `127.0.0.1`, and keeps one of them.
    fn merge_aliases(&mut self, seed: &Address, targets: &PollTargetsByAddress) {
        let run_id = |address: &Address| {
            Some(targets.get(address)?.last()?.info.text("run_id")).filter(|id| !id.is_empty())
        };
        self.aliases.retain(|_, (asked, id)| run_id(asked) == Some(id));
        let mut first_addresses: BTreeMap<&str, &Address> = BTreeMap::new();
        for address in [seed].into_iter().chain(targets.keys()) {
            let Some(id) = run_id(address) else { continue };
            let first = *first_addresses.entry(id).or_insert(address);
            if first != address {
                self.aliases.insert(address.clone(), (first.clone(), id.to_owned()));
                self.nodes.remove(address);
            }
        }
    }

    /// Returns the node that `address` replicates.
    fn parent(&self, address: &Address, targets: &PollTargetsByAddress) -> Option<Address> {
        let left_by = self.nodes.get(address)?.left_by.clone();
        let parent = match targets.get(address).and_then(|target| target.last()) {
            _ if left_by.is_some() => left_by,
            Some(sample) => {
                self.master_of(address, &sample.info).or_else(|| successor(&sample.info, targets))
            }
            None if self.distrusts_replicas && self.is_followed(address, targets) => None,
            None => self.nodes.get(address)?.named_by.clone(),
        };
        Some(self.resolve(parent?)).filter(|parent| self.nodes.contains_key(parent))
    }
}

/// Returns the server that Sentinels have promoted in place of a master that still regards itself as the master.
fn successor(master: &InfoReply, targets: &PollTargetsByAddress) -> Option<Address> {
    let history =
        Some(master.text("master_replid")).filter(|id| !id.is_empty() && attendance(master).is_some())?;
    let continues = |other: &InfoReply| other.is_master() && other.text("master_replid2") == history;
    let mut all = targets.iter();
    all.find(|(_, target)| target.current().is_some_and(|other| continues(&other.info)))
        .map(|(at, _)| at.clone())
}

fn replicas_of(info: &InfoReply) -> impl Iterator<Item = (Address, ReplicaReport)> {
    info.replicas().map(|ConnectedReplica { address, is_online, offset }| {
        let offsets = info.offset().zip(offset).filter(|_| is_online);
        (
            address,
            ReplicaReport { is_online, lag_bytes: offsets.map(|(own, replica)| own.saturating_sub(replica)) },
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::NodeSampler;
    use crate::sample::NodeSample;
    use crate::target::PollTarget;
    use client::ConnectConfig;
    use common::clock::Stopwatch;

    const MASTER: &str = "role:master\nmaster_replid:r\nmaster_repl_offset:9\nslave0:ip=127.0.0.1,port=2,state=online,offset=5";

    /// Returns the members of a layout whose nodes, on the ports 1 and up, have these INFOs.
    fn members(replication: &mut ReplicationDiscovery, infos: &[&str], now_ms: u64) -> Vec<DiscoveredNode> {
        let target = |(port, info): (u16, &&str)| {
            let probe =
                || NodeSampler::new(Address::local(port), vec![ConnectConfig::default()], Stopwatch::start());
            let mut target = PollTarget::new(probe());
            target.finish(probe(), Ok(NodeSample { info: InfoReply::parse(info), ..NodeSample::default() }));
            (Address::local(port), target)
        };
        let layout = replication.update(&Address::local(1), &(1..).zip(infos).map(target).collect(), now_ms);
        layout.shards.into_iter().flat_map(|shard| shard.nodes).collect()
    }

    #[test]
    fn a_replica_may_know_its_master_under_another_name() {
        let mut replication = ReplicationDiscovery::default();
        members(&mut replication, &[MASTER], 0);
        for (now_ms, master, link) in [(1, MASTER, "up"), (2, "role:master", "down")] {
            let replica = format!(
                "role:slave\nmaster_host:web\nmaster_port:7\nmaster_replid:r\nmaster_link_status:{link}"
            );
            let members = members(&mut replication, &[master, &replica], now_ms);
            let found: Vec<_> = members.iter().map(|member| (member.address.port, member.role)).collect();
            assert_eq!(found, [(1, NodeRole::Master), (2, NodeRole::Replica)]);
        }
    }

    #[test]
    fn a_demoted_seed_shows_the_replicas_of_its_new_master() {
        let mut replication =
            ReplicationDiscovery { distrusts_replicas: true, ..ReplicationDiscovery::default() };
        let replica = |index, port| format!("slave{index}:ip=127.0.0.1,port={port},state=online,offset=5\n");
        let master = |other| format!("role:master\n{}{}", replica(0, other), replica(1, 3));
        let mut poll = |infos: &[&str], now_ms| {
            let members = members(&mut replication, infos, now_ms).into_iter();
            Vec::from_iter(
                members
                    .map(|member| (member.address.port, member.target.is_some(), member.absence.is_some())),
            )
        };
        assert_eq!(poll(&[&master(2)], 0), [(1, true, false), (2, false, false), (3, false, false)]);
        let demoted = "role:slave\nmaster_host:127.0.0.1\nmaster_port:2\nmaster_link_status:up";
        assert!(poll(&[demoted], 1).iter().all(|(port, is_queried, _)| *port != 3 && *is_queried));
        assert_eq!(poll(&[demoted, &master(1)], 2), [(2, true, false), (1, true, false), (3, false, false)]);
    }

    #[test]
    fn a_distrusted_replica_is_shown_and_not_asked() {
        let mut replication =
            ReplicationDiscovery { distrusts_replicas: true, ..ReplicationDiscovery::default() };
        let replica = &members(&mut replication, &[MASTER], 0)[1];
        assert_eq!((&replica.target, replica.report.and_then(|report| report.lag_bytes)), (&None, Some(4)));
        let replica = &members(&mut replication, &["role:master"], 1)[1];
        assert!(replica.target.is_none() && replica.absence.is_some());
    }
}
