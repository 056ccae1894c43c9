//! The layout of a cluster, from CLUSTER NODES.

use super::{DeploymentLayout, DiscoveredNode};
use crate::cluster_view::ClusterView;
use crate::diagnosis::Fault;
use crate::facts::Needs;
use crate::overview::{NodeRole, ShardOverview};
use crate::target::PollTargetsByAddress;
use client::Address;
use client::topology::{ClusterNode, TopologyView};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct ClusterDiscovery {
    /// The view from which the layout is built.
    chosen: Option<Arc<ClusterView>>,
    /// Each master's last known shard, by node ID. After a failover, CLUSTER NODES lists the old master without slots
    /// until it becomes a replica. This map lets us keep showing it in its shard during that time.
    former_shards: HashMap<String, FormerShard>,
}

/// The shard that a master belonged to when it last owned slots.
struct FormerShard {
    slot: u16,
    replicas: Vec<String>,
}

impl ClusterDiscovery {
    /// Returns the current layout, or `None` if no node has ever reported its view of the cluster.
    pub(super) fn update(
        &mut self,
        seed: &Address,
        needs: Needs,
        targets: &PollTargetsByAddress,
    ) -> Option<DeploymentLayout> {
        // A check trusts the seed, unless that seems to be partitioned, and so may have missed a failover.
        let is_doubtful = |own: &Arc<ClusterView>| {
            let suspects = own.view.members().filter(|node| node.is("fail?")).count();
            needs.contains(Needs::HEALTH) && 2 * suspects >= own.view.members().count()
        };
        if needs.contains(Needs::OVERVIEW) || self.chosen.as_ref().is_none_or(is_doubtful) {
            self.choose(targets);
        }
        let chosen = Arc::clone(self.chosen.as_ref()?);
        self.remember_shards(&chosen.view);
        let shards =
            self.shards(&chosen, (!needs.contains(Needs::CLUSTER | Needs::HEALTH)).then_some(seed), targets);
        let mut layout =
            DeploymentLayout { shards, view: Arc::clone(&chosen), ..DeploymentLayout::default() };
        if targets.values().all(|target| target.current().is_none()) {
            // No node is responding, so the link states in the view are stale.
            layout
                .shards
                .iter_mut()
                .flat_map(|shard| &mut shard.nodes)
                .for_each(|member| member.is_linked = false);
        }
        layout.is_changing = is_changing(&layout, &chosen, targets);
        // Keep former masters' shards until the cluster is stable, because a stale view can still show a demoted node
        // as a master.
        if !layout.is_changing {
            self.former_shards.retain(|id, _| chosen.view.by_id(id).is_some_and(ClusterNode::is_master));
        }
        Some(layout)
    }

    fn remember_shards(&mut self, view: &TopologyView) {
        self.former_shards.retain(|id, _| view.by_id(id).is_some());
        for master in &view.nodes {
            let Some(range) = master.slots.first() else { continue };
            let replicas = view.replicas_of(&master.id).map(|replica| replica.id.clone()).collect();
            self.former_shards.insert(master.id.clone(), FormerShard { slot: range.first, replicas });
        }
    }

    /// Chooses the most common view. A node that has left the cluster, or an unrelated node at a member's address,
    /// counts only if no member answers.
    fn choose(&mut self, targets: &PollTargetsByAddress) {
        let mut views: Vec<&Arc<ClusterView>> =
            targets.values().filter_map(|target| target.current()?.view.as_ref()).collect();
        if let Some(chosen) = &self.chosen {
            let is_member = |view: &&Arc<ClusterView>| {
                view.view.myself().is_some_and(|myself| chosen.view.by_id(&myself.id).is_some())
            };
            if views.iter().any(is_member) {
                views.retain(is_member);
            }
        }
        let mut votes: HashMap<&str, usize> = HashMap::new();
        views.iter().for_each(|view| *votes.entry(&view.signature).or_default() += 1);
        let mut address_votes: HashMap<&str, usize> = HashMap::new();
        views.iter().for_each(|view| *address_votes.entry(&view.addresses).or_default() += 1);
        // Also vote on the number of failed nodes, because a recently paused node may not know about failures yet.
        let failed = |view: &ClusterView| view.view.nodes.iter().filter(|node| node.is("fail")).count();
        let mut failure_votes: HashMap<usize, usize> = HashMap::new();
        views.iter().for_each(|view| *failure_votes.entry(failed(view)).or_default() += 1);
        let rank = |view: &&Arc<ClusterView>| {
            let nodes = &view.view.nodes;
            let epoch = nodes.iter().map(|node| node.config_epoch).max();
            let suspects = nodes.iter().filter(|node| node.is("fail?")).count();
            let flags = (failure_votes[&failed(view)], Reverse(suspects));
            (
                votes[view.signature.as_str()],
                nodes.len(),
                epoch,
                address_votes[view.addresses.as_str()],
                flags,
                view.at_ms,
            )
        };
        if let Some(best) = views.iter().copied().max_by_key(rank) {
            self.chosen = Some(Arc::clone(best));
        }
    }

    /// Groups the nodes into shards. If `seed` is set, the node that answers there continues to be queried at that
    /// address, because the address that it announces may be unreachable from here.
    fn shards(
        &self,
        chosen: &ClusterView,
        seed: Option<&Address>,
        targets: &PollTargetsByAddress,
    ) -> Vec<ShardOverview<DiscoveredNode>> {
        let mut shards: BTreeMap<(u16, &Address, &str), ShardOverview<DiscoveredNode>> = BTreeMap::new();
        let view = &chosen.view;
        let agreeing = targets.values().filter_map(|target| target.current()?.view.as_deref());
        let agreeing = agreeing.filter(|own| own.signature == chosen.signature);
        let agreeing: HashSet<&str> =
            agreeing.filter_map(|own| Some(own.view.myself()?.id.as_str())).collect();
        for node in view.nodes.iter().filter(|node| !node.is("handshake")) {
            let head = self.head_of(node, view, &agreeing);
            // If this master was replaced before polling began, find its shard through CLUSTER SHARDS.
            let is_replaced = head.is("fail") && head.slots.is_empty();
            let head = is_replaced.then(|| chosen.owner_in_shard_of(head)).flatten().unwrap_or(head);
            let first_slot = head.slots.first().map_or(u16::MAX, |range| range.first);
            let shard = shards.entry((first_slot, &head.address, &head.id)).or_default();
            if head.id == node.id {
                shard.slots.clone_from(&node.slots);
                let role = if node.is_master() { NodeRole::Master } else { NodeRole::Replica };
                shard.nodes.insert(0, member(node, role, seed, targets));
            } else {
                shard.nodes.push(member(node, NodeRole::Replica, seed, targets));
            }
        }
        shards.into_values().collect()
    }

    /// Returns the node that heads `node`'s shard, normally its master. `agreeing` holds the IDs of the nodes whose own
    /// view matches `view`.
    fn head_of<'a>(
        &self,
        node: &'a ClusterNode,
        view: &'a TopologyView,
        agreeing: &HashSet<&str>,
    ) -> &'a ClusterNode {
        // Follow the chain of masters, because a replica can briefly replicate from a node that was just demoted.
        let head =
            std::iter::successors(Some(node), |node| view.master_of(node)).take(4).last().unwrap_or(node);
        if head.master.is_some() {
            return node;
        }
        let Some(former) = self.former_shards.get(&head.id).filter(|_| head.slots.is_empty()) else {
            return head;
        };
        // This master has lost its slots. After a failover it belongs in the new owner's shard, but after a migration
        // it remains a shard of its own. Assume a failover if the new owner was its replica, or if the master itself
        // does not confirm `view`, for example because it is down.
        let has_replaced =
            |heir: &&ClusterNode| former.replicas.contains(&heir.id) || !agreeing.contains(head.id.as_str());
        view.nodes.iter().find(|node| node.owns(former.slot)).filter(has_replaced).unwrap_or(head)
    }
}

fn member(
    node: &ClusterNode,
    role: NodeRole,
    seed: Option<&Address>,
    targets: &PollTargetsByAddress,
) -> DiscoveredNode {
    let id_at = |address| Some(&targets.get(address)?.current()?.view.as_ref()?.view.myself()?.id);
    let seed = seed.filter(|seed| id_at(*seed) == Some(&node.id));
    let target = seed.or((!node.is("noaddr")).then_some(&node.address));
    let fault = match target {
        None => Some("its address is unknown"),
        Some(target) if id_at(target).is_some_and(|id| *id != node.id) => {
            Some("another node has its address")
        }
        Some(_) => None,
    };
    DiscoveredNode {
        id: node.id.clone(),
        target: target.cloned(),
        absence: fault.map(|reason| (Fault::Displaced, reason.to_owned())),
        has_failed: node.is("fail"),
        is_linked: node.is_connected && !node.is_suspected() && !node.is("myself"),
        ..DiscoveredNode::at(&node.address, role)
    }
}

/// Whether the nodes disagree, are migrating slots, or have yet to notice that a node failed or recovered.
fn is_changing(layout: &DeploymentLayout, chosen: &ClusterView, targets: &PollTargetsByAddress) -> bool {
    let is_unsettled = |own: &ClusterView| {
        own.signature != chosen.signature
            || own.addresses != chosen.addresses
            || own
                .view
                .nodes
                .iter()
                .any(|node| node.is("fail?") || node.is("handshake") || !node.open_slots.is_empty())
    };
    layout.members().any(|member| match member.sample(targets) {
        Some(sample) => member.has_failed || sample.view.as_deref().is_some_and(is_unsettled),
        None => !member.has_failed && !member.is_up_for_others(targets),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the shard of `a` after it has lost its slots to `heir`. `b` was its replica, and `c` another master.
    fn shard_after(heir: &str, answers: bool) -> String {
        let view = |lines: [(&str, &str, &str); 3]| {
            let line = |(id, role, slots)| format!("{id} {id}:1@2 {role} 0 0 1 connected {slots}\n");
            TopologyView::parse(&lines.map(line).concat(), &Address::local(1)).unwrap()
        };
        let mut cluster = ClusterDiscovery::default();
        cluster.remember_shards(&view([
            ("a", "master -", "0-9"),
            ("b", "slave a", ""),
            ("c", "master -", ""),
        ]));
        // Some nodes know already that it has become a replica.
        cluster.remember_shards(&view([
            ("a", "slave b", ""),
            ("b", "master -", "0-9"),
            ("c", "master -", ""),
        ]));
        let slots = |id| if id == heir { "0-9" } else { "" };
        let after = view(["a", "b", "c"].map(|id| (id, "master -", slots(id))));
        cluster.remember_shards(&after);
        let agreeing = answers.then_some("a").into_iter().collect();
        cluster.head_of(&after.nodes[0], &after, &agreeing).id.clone()
    }

    #[test]
    fn a_replaced_master_stays_in_its_shard_and_an_emptied_one_does_not_follow_its_slots() {
        assert_eq!(
            [shard_after("b", true), shard_after("b", false), shard_after("c", true)],
            ["b", "b", "a"]
        );
    }
}
