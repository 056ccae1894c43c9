//! Plans a new cluster: which nodes become masters, their slots, and their replicas. The submodules plan changes to
//! an existing cluster. Plans are values: nothing here talks to a node.

pub mod load;
pub mod recovery;
pub mod repair;
pub mod resize;
pub mod transfers;

use client::Address;
use client::topology::SlotRange;
use common::Error;
use common::table::plural;
use protocol::SLOT_COUNT;
use std::collections::BTreeMap;
use survey::machines::MASTERS_MIN;

/// A planned cluster. Nodes are indexes into the list of addresses that was passed to [`plan`].
#[derive(PartialEq, Eq, Debug)]
pub struct ClusterLayoutPlan {
    pub masters: Vec<PlannedMaster>,
}

#[derive(PartialEq, Eq, Debug)]
pub struct PlannedMaster {
    pub node: usize,
    pub slots: SlotRange,
    pub replicas: Vec<usize>,
}

/// Divides all slots into `masters` ranges whose lengths differ by at most 1, matching `redis-cli --cluster create`.
pub fn split_slots(masters: usize) -> Vec<SlotRange> {
    let share = SLOT_COUNT as f64 / masters as f64;
    let mut first = 0;
    (1..=masters)
        .map(|i| {
            let end = if i == masters { SLOT_COUNT } else { (share * i as f64).round() as usize };
            let range = SlotRange { first: first as u16, last: (end - 1) as u16 };
            first = end;
            range
        })
        .collect()
}

/// Plans a cluster of `nodes` whose masters have at least `replicas` replicas each. Remaining nodes become additional
/// replicas. The masters are on as many hosts as possible. If possible, a master and its replicas are all on different
/// hosts.
pub fn plan(nodes: &[Address], replicas: usize) -> Result<ClusterLayoutPlan, Error> {
    let (mut plan, replica_nodes) = choose_masters(nodes, replicas)?;
    for round in replica_nodes.chunks(plan.masters.len()) {
        for &replica in round {
            assign_replica(&mut plan.masters, replica, nodes);
        }
        // Improve the result by swapping, because greedy assignment can force the last replicas to share a host with
        // their own shard.
        plan.improve_hosts(nodes);
    }
    Ok(plan)
}

/// Returns the plan that `redis-cli` makes before it optimizes replica placement ([`ClusterLayoutPlan::improve_hosts`]). The
/// non-master nodes form a queue, with the first one moved to the back. Each master in turn takes its replicas from
/// that queue, preferring nodes that are not on its own host.
pub fn draft_like_redis_cli(nodes: &[Address], replicas: usize) -> Result<ClusterLayoutPlan, Error> {
    let (mut plan, mut free) = choose_masters(nodes, replicas)?;
    let count = plan.masters.len();
    let takers =
        (0..count).flat_map(|master| std::iter::repeat_n(master, replicas)).chain((0..count).cycle());
    if !free.is_empty() {
        free.rotate_left(1);
    }
    for master in takers.take(free.len()) {
        let master = &mut plan.masters[master];
        let elsewhere = free.iter().position(|&node| nodes[node].host != nodes[master.node].host);
        master.replicas.push(free.remove(elsewhere.unwrap_or(0)));
    }
    Ok(plan)
}

/// Returns a plan without replicas, and the nodes that remain.
fn choose_masters(nodes: &[Address], replicas: usize) -> Result<(ClusterLayoutPlan, Vec<usize>), Error> {
    let master_count = nodes.len() / (replicas + 1);
    if master_count < MASTERS_MIN {
        return Err(Error::Usage(format!(
            "a cluster needs at least {MASTERS_MIN} masters: {} with {} per master would make {master_count}; \
             specify at least {} nodes. For failover with fewer servers, use Sentinel: see docs/tasks/sentinel.md",
            plural(nodes.len(), "node"),
            plural(replicas, "replica"),
            MASTERS_MIN * (replicas + 1)
        )));
    }
    let mut order = alternate_hosts(nodes);
    let remaining = order.split_off(master_count);
    let masters = order.into_iter().zip(split_slots(master_count));
    let masters = masters.map(|(node, slots)| PlannedMaster { node, slots, replicas: Vec::new() });
    Ok((ClusterLayoutPlan { masters: masters.collect() }, remaining))
}

/// The worst kind of host sharing found within any shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AntiAffinityViolation {
    Replicas,
    MasterAndReplica,
}

impl ClusterLayoutPlan {
    pub fn shared_host(&self, nodes: &[Address]) -> Option<AntiAffinityViolation> {
        let is_with_replica = |master: &PlannedMaster| {
            master.replicas.iter().any(|&replica| nodes[replica].host == nodes[master.node].host)
        };
        if self.masters.iter().any(is_with_replica) {
            return Some(AntiAffinityViolation::MasterAndReplica);
        }
        self.masters
            .iter()
            .any(|master| host_cost(master, nodes) > 0)
            .then_some(AntiAffinityViolation::Replicas)
    }

    /// Swaps replicas between masters as long as that lowers the [`host_cost`].
    pub fn improve_hosts(&mut self, nodes: &[Address]) {
        let masters = &mut self.masters;
        let mut has_swapped = true;
        while has_swapped {
            has_swapped = false;
            for a in 0..masters.len() {
                for b in a + 1..masters.len() {
                    for i in 0..masters[a].replicas.len() {
                        for j in 0..masters[b].replicas.len() {
                            has_swapped |= swap_if_cheaper(masters, nodes, (a, i), (b, j));
                        }
                    }
                }
            }
        }
    }
}

/// Returns the first node of each host, then the second node of each host, and so on. The hosts are in the order of
/// `nodes`.
fn alternate_hosts(nodes: &[Address]) -> Vec<usize> {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut order: Vec<(usize, usize)> = Vec::with_capacity(nodes.len());
    for (i, node) in nodes.iter().enumerate() {
        let count = seen.entry(node.host.as_str()).or_default();
        order.push((*count, i));
        *count += 1;
    }
    order.sort();
    order.into_iter().map(|(_, node)| node).collect()
}

/// Scores the placement of a master's replicas; lower is better. A replica on its master's host costs far more than two
/// replicas sharing a host.
fn host_cost(master: &PlannedMaster, nodes: &[Address]) -> usize {
    let host = |node: usize| nodes[node].host.as_str();
    let on_masters_host =
        master.replicas.iter().filter(|&&replica| host(replica) == host(master.node)).count();
    let pairs_on_same_host =
        master.replicas.iter().enumerate().flat_map(|(i, &a)| {
            master.replicas[i + 1..].iter().map(move |&b| usize::from(host(a) == host(b)))
        });
    on_masters_host * nodes.len() * nodes.len() + pairs_on_same_host.sum::<usize>()
}

/// Assigns a replica to the master with the fewest replicas, breaking ties by [`host_cost`].
fn assign_replica(masters: &mut [PlannedMaster], replica: usize, nodes: &[Address]) {
    let cost_with = |master: &PlannedMaster| {
        let replicas = master.replicas.iter().copied().chain([replica]).collect();
        host_cost(&PlannedMaster { node: master.node, slots: master.slots, replicas }, nodes)
    };
    let best = masters.iter_mut().min_by_key(|master| (master.replicas.len(), cost_with(master)));
    best.expect("a plan has masters").replicas.push(replica);
}

/// Swaps replica `i` of master `a` with replica `j` of master `b` if that lowers the [`host_cost`]. Returns whether
/// it did.
fn swap_if_cheaper(
    masters: &mut [PlannedMaster],
    nodes: &[Address],
    (a, i): (usize, usize),
    (b, j): (usize, usize),
) -> bool {
    let cost = |masters: &[PlannedMaster]| host_cost(&masters[a], nodes) + host_cost(&masters[b], nodes);
    let before = cost(masters);
    let swap = |masters: &mut [PlannedMaster]| {
        let (one, other) = (masters[a].replicas[i], masters[b].replicas[j]);
        masters[a].replicas[i] = other;
        masters[b].replicas[j] = one;
    };
    swap(masters);
    let is_cheaper = cost(masters) < before;
    if !is_cheaper {
        swap(masters);
    }
    is_cheaper
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(hosts: &[&str]) -> Vec<Address> {
        hosts.iter().enumerate().map(|(i, host)| Address::new(host, 7000 + i as u16)).collect()
    }

    /// Returns the number of replicas that are on the host of their master.
    fn replicas_on_masters_host(nodes: &[Address], replicas: usize) -> usize {
        let plan = plan(nodes, replicas).unwrap();
        let on_same_host = |master: &PlannedMaster| {
            master.replicas.iter().filter(|&&replica| nodes[replica].host == nodes[master.node].host).count()
        };
        plan.masters.iter().map(on_same_host).sum()
    }

    #[test]
    fn three_masters_get_the_slots_of_redis_cli() {
        let ranges: Vec<String> = split_slots(3).iter().map(SlotRange::to_string).collect();
        assert_eq!(ranges, ["0-5460", "5461-10922", "10923-16383"]);
    }

    #[test]
    fn all_slots_are_divided_evenly() {
        for masters in (1..200).chain([1000, 16_384]) {
            let ranges = split_slots(masters);
            assert_eq!(ranges[0].first, 0);
            assert_eq!(usize::from(ranges[masters - 1].last), SLOT_COUNT - 1);
            assert!(ranges.windows(2).all(|pair| pair[0].last + 1 == pair[1].first), "{masters}");
            let lens = || ranges.iter().map(|range| range.len());
            assert!(lens().max().unwrap() - lens().min().unwrap() <= 1, "{masters}");
        }
    }

    #[test]
    fn on_one_host_the_first_nodes_become_masters() {
        let plan = plan(&addresses(&["h"; 6]), 1).unwrap();
        let pairs: Vec<_> = plan.masters.iter().map(|m| (m.node, m.replicas.clone())).collect();
        assert_eq!(pairs, [(0, vec![3]), (1, vec![4]), (2, vec![5])]);
    }

    #[test]
    fn remaining_nodes_become_additional_replicas() {
        let plan = plan(&addresses(&["h"; 8]), 1).unwrap();
        let counts: Vec<usize> = plan.masters.iter().map(|m| m.replicas.len()).collect();
        assert_eq!(counts, [1, 1, 1, 1]);
        let plan = super::plan(&addresses(&["h"; 7]), 1).unwrap();
        assert_eq!(plan.masters.iter().map(|m| m.replicas.len()).sum::<usize>(), 4);
    }

    #[test]
    fn replicas_are_on_other_hosts_than_their_masters() {
        for hosts in [
            &["a", "b", "c", "a", "b", "c"][..],
            &["a", "a", "b", "b", "c", "c"],
            &["a", "a", "a", "b", "b", "b"],
            &["a", "b", "b", "c", "c", "c"],
        ] {
            assert_eq!(replicas_on_masters_host(&addresses(hosts), 1), 0, "{hosts:?}");
        }
        let hosts = ["a", "b", "c", "a", "b", "c", "a", "b", "c"];
        assert_eq!(replicas_on_masters_host(&addresses(&hosts), 2), 0);
        assert_eq!(replicas_on_masters_host(&addresses(&["a"; 6]), 1), 3);
    }

    #[test]
    fn replicas_of_a_master_are_on_different_hosts() {
        let nodes = addresses(&["a", "a", "a", "b", "b", "b", "c", "c", "c"]);
        for master in plan(&nodes, 2).unwrap().masters {
            let mut hosts: Vec<&str> = master.replicas.iter().map(|&i| nodes[i].host.as_str()).collect();
            hosts.push(&nodes[master.node].host);
            hosts.sort();
            assert_eq!(hosts, ["a", "b", "c"]);
        }
    }

    #[test]
    fn the_draft_pairs_nodes_as_redis_cli_does() {
        let replicas = |hosts: &[&str], count| -> Vec<Vec<usize>> {
            let plan = draft_like_redis_cli(&addresses(hosts), count).unwrap();
            plan.masters.into_iter().map(|master| master.replicas).collect()
        };
        assert_eq!(replicas(&["a", "b", "c", "d", "e", "f"], 1), [[4], [5], [3]]);
        assert_eq!(replicas(&["h"; 7], 1), [vec![4, 3], vec![5], vec![6]]);
        assert_eq!(replicas(&["h"; 19], 4).concat().len(), 16);
        assert!(replicas(&["h"; 3], 0).concat().is_empty());
    }

    #[test]
    fn fewer_than_three_masters_are_an_error() {
        for (nodes, replicas) in [(0, 0), (2, 0), (5, 1), (8, 2)] {
            let error = plan(&addresses(&vec!["h"; nodes]), replicas).unwrap_err().to_string();
            assert!(error.contains("at least 3 masters"), "{error}");
        }
        assert!(plan(&addresses(&["h"; 3]), 0).is_ok());
    }
}
