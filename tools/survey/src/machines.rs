//! Analyzes how shards are placed on machines, and plans failovers that spread the masters. Machines are identified by
//! host.

use client::Address;
use client::topology::{ClusterNode, TopologyView};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

/// The minimum number of masters for failover. With fewer, one failure leaves no majority to elect a replacement.
pub const MASTERS_MIN: usize = 3;

/// Whether `part` out of `masters` voters is enough to elect a replica.
pub fn is_majority(part: usize, masters: usize) -> bool {
    2 * part > masters
}

/// A master with slots, and its replicas that have not failed.
pub struct Shard<'a> {
    pub master: &'a ClusterNode,
    pub replicas: Vec<&'a ClusterNode>,
}

pub fn shards(view: &TopologyView) -> Vec<Shard<'_>> {
    let masters = view.members().filter(|node| node.slot_count() > 0);
    let works = |replica: &&ClusterNode| !replica.is_suspected() && !replica.is("noaddr");
    masters
        .map(|master| Shard { master, replicas: view.replicas_of(&master.id).filter(works).collect() })
        .collect()
}

fn machine(node: &ClusterNode) -> &str {
    &node.address.host
}

/// Counts the `masters` on each machine that hosts a node of `shards`.
pub fn masters_per_machine<'a>(
    shards: &[Shard<'a>],
    masters: &[&'a ClusterNode],
) -> BTreeMap<&'a str, usize> {
    let nodes = shards.iter().flat_map(|shard| shard.replicas.iter().copied().chain([shard.master]));
    let mut counts: BTreeMap<&str, usize> = nodes.map(|node| (machine(node), 0)).collect();
    masters.iter().for_each(|master| *counts.entry(machine(master)).or_default() += 1);
    counts
}

/// Chooses a master for each shard so that masters are spread as evenly as possible. A master is replaced only if
/// necessary, and never by a replica with `cluster-replica-no-failover`.
pub fn spread<'a>(shards: &[Shard<'a>]) -> Vec<&'a ClusterNode> {
    let mut masters: Vec<&ClusterNode> = shards.iter().map(|shard| shard.master).collect();
    loop {
        let counts = masters_per_machine(shards, &masters);
        let chains = counts.keys().filter_map(|from| rebalancing_chain(shards, &masters, &counts, from));
        let Some(chain) = chains.min_by_key(Vec::len) else { return masters };
        chain.into_iter().for_each(|(shard, node)| masters[shard] = node);
    }
}

/// Returns the shortest chain of failovers that shifts one master role from the machine `from` to a machine with at
/// least two fewer masters. Each intermediate machine loses one master and gains another.
fn rebalancing_chain<'a>(
    shards: &[Shard<'a>],
    masters: &[&'a ClusterNode],
    counts: &BTreeMap<&str, usize>,
    from: &str,
) -> Option<Vec<(usize, &'a ClusterNode)>> {
    let mut queue = VecDeque::from([(from, Vec::new())]);
    let mut seen = vec![from];
    while let Some((here, chain)) = queue.pop_front() {
        if counts[here] + 2 <= counts[from] {
            return Some(chain);
        }
        for (index, shard) in shards.iter().enumerate().filter(|(index, _)| machine(masters[*index]) == here)
        {
            let replicas = shard.replicas.iter().copied().filter(|replica| !replica.is("nofailover"));
            for node in [shard.master].into_iter().chain(replicas) {
                if !seen.contains(&machine(node)) {
                    seen.push(machine(node));
                    queue.push_back((machine(node), [&chain[..], &[(index, node)]].concat()));
                }
            }
        }
    }
    None
}

/// Returns a machine whose failure would leave the cluster without a majority of masters, and the number of masters on
/// that machine.
fn critical_machine<'a>(shards: &[Shard<'a>], masters: &[&'a ClusterNode]) -> Option<(&'a str, usize)> {
    let (host, count) = masters_per_machine(shards, masters).into_iter().max_by_key(|(_, count)| *count)?;
    (!is_majority(masters.len() - count, masters.len())).then_some((host, count))
}

/// Returns a warning for each way in which a single machine failure could stop the cluster or lose keys. A cluster that
/// runs entirely on one loopback address gets no warnings, because it is not meant to survive a machine failure.
pub fn warnings(view: &TopologyView) -> Vec<String> {
    let shards = shards(view);
    let masters: Vec<&ClusterNode> = shards.iter().map(|shard| shard.master).collect();
    if let [host] = masters_per_machine(&shards, &masters).into_keys().collect::<Vec<_>>()[..] {
        return Vec::from_iter(single_machine(host).filter(|_| view.members().count() > 1));
    }
    let mut warnings = Vec::new();
    if (1..MASTERS_MIN).contains(&masters.len()) {
        warnings.push(format!(
            "fewer than {MASTERS_MIN} masters have slots, so no replica can be elected if one of them fails. Add \
             masters on other machines with 'balas cluster add-node'. If one shard is enough, run a group \
             (group-members) instead of a cluster"
        ));
    } else if let Some((host, count)) = critical_machine(&shards, &masters) {
        let remedy = match critical_machine(&shards, &spread(&shards)) {
            None => "'balas cluster rebalance --roles' spreads them",
            Some(_) => "Failovers cannot fix this: add nodes on more machines",
        };
        warnings.push(format!(
            "{count} of {} masters are on {host}, so no replica can be elected if that machine fails. {remedy}",
            masters.len()
        ));
    }
    warnings.extend(without_successor(view, &shards));
    warnings
}

fn single_machine(host: &str) -> Option<String> {
    (!is_loopback(host))
        .then(|| format!("all nodes are on {host}, so none survives the loss of that machine"))
}

/// The addresses of a monitored master, its replicas and its Sentinels.
pub(crate) struct GroupPlacement<'a> {
    pub name: &'a str,
    pub master: Address,
    /// The replicas that can be promoted.
    pub replicas: Vec<Address>,
    pub sentinels: Vec<Address>,
    /// The number of Sentinels that can fail without preventing a failover.
    pub spare_sentinels: usize,
}

/// Returns a warning for each way in which a single machine failure could prevent a Sentinel failover.
pub(crate) fn sentinel_warnings(group: &GroupPlacement<'_>) -> Vec<String> {
    let GroupPlacement { name, master, replicas, sentinels, spare_sentinels } = group;
    let hosts = BTreeSet::from_iter(replicas.iter().chain(sentinels).chain([master]).map(|node| &node.host));
    if hosts.len() == 1 {
        return Vec::from_iter(single_machine(&master.host).map(|text| format!("{name}: {text}")));
    }
    let mut warnings = Vec::new();
    if !replicas.is_empty() && replicas.iter().all(|replica| replica.host == master.host) {
        warnings.push(format!(
            "{name}: all replicas that can be promoted are on the master's machine, {}, and would fail with it. Add a \
             replica on another machine",
            master.host
        ));
    }
    for host in hosts {
        let count = sentinels.iter().filter(|sentinel| sentinel.host == *host).count();
        if count > 1 && count > *spare_sentinels {
            let subject = if *host == master.host { "the master and " } else { "" };
            warnings.push(format!(
                "{name}: {subject}{count} Sentinels are on {host}, so no failover is possible if that machine fails. \
                 Spread the Sentinels over at least three machines"
            ));
        }
    }
    warnings
}

/// Describes the masters that no replica on another machine could replace. Individual masters without any replica are
/// reported by `rules::outages` instead.
fn without_successor(view: &TopologyView, shards: &[Shard<'_>]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !shards.is_empty() && view.members().all(ClusterNode::is_master) {
        warnings.push("no master has a replica, so losing a machine loses its keys".to_owned());
    }
    for Shard { master, replicas } in shards {
        let mut remote = replicas.iter().filter(|replica| machine(replica) != machine(master)).peekable();
        if remote.peek().is_some() && remote.all(|replica| replica.is("nofailover")) {
            warnings.push(format!(
                "no replica can replace {} if its machine fails: those on other machines have cluster-replica-no-failover",
                master.address
            ));
        }
    }
    let is_confined = |shard: &&Shard<'_>| {
        !shard.replicas.is_empty()
            && shard.replicas.iter().all(|replica| machine(replica) == machine(shard.master))
    };
    let confined: Vec<String> =
        shards.iter().filter(is_confined).map(|shard| shard.master.address.to_string()).collect();
    if !confined.is_empty() {
        warnings.push(format!(
            "all replicas of {} are on the same machine as their master and would fail with it. Add a replica on \
             a different machine for each such master with 'balas cluster add-node --replica-of' or CLUSTER \
             REPLICATE",
            confined.join(", ")
        ));
    }
    warnings
}

/// Whether `bind` lists only loopback addresses.
pub fn is_loopback(bind: &str) -> bool {
    let mut names = bind.split_whitespace().map(|name| name.trim_start_matches('-'));
    names.all(|name| name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a shard, and each letter the machine of one of its nodes. The master comes first.
    fn view(layout: &str) -> TopologyView {
        let mut lines = Vec::new();
        for (shard, hosts) in layout.split(' ').enumerate() {
            for (at, host) in hosts.chars().enumerate() {
                let (role, slots) = if at == 0 {
                    ("master -".to_owned(), shard.to_string())
                } else {
                    (format!("slave {shard}-0"), String::new())
                };
                lines.push(format!(
                    "{shard}-{at} {host}:{}@1 {role} 0 0 1 connected {slots}",
                    10 * shard + at + 10
                ));
            }
        }
        TopologyView::parse(&lines.join("\n"), &Address::local(1)).unwrap()
    }

    /// Returns the numbers of masters on the machines afterwards, and the number of failovers.
    fn spread_of(layout: &str) -> (Vec<usize>, usize) {
        let view = view(layout);
        let (shards, masters) = (shards(&view), spread(&shards(&view)));
        let failovers = masters.iter().filter(|node| !node.is_master()).count();
        (masters_per_machine(&shards, &masters).into_values().collect(), failovers)
    }

    #[test]
    fn masters_are_spread_with_few_failovers() {
        assert_eq!(spread_of("ab bc ca"), (vec![1, 1, 1], 0));
        assert_eq!(spread_of("ab ac bc"), (vec![1, 1, 1], 1));
        // The free machine can be reached only through another one.
        assert_eq!(spread_of("ab ab bc"), (vec![1, 1, 1], 2));
        assert_eq!(spread_of("abc abc abc abc abc abc"), (vec![2, 2, 2], 4));
        assert_eq!(spread_of("aa aa bc"), (vec![2, 1, 0], 0));
    }

    #[test]
    fn a_sentinel_group_must_survive_each_machine() {
        let warnings = |replicas: &str, sentinels: &str| {
            let on = |hosts: &str| hosts.chars().map(|host| Address::new(&host.to_string(), 1)).collect();
            sentinel_warnings(&GroupPlacement {
                name: "m",
                master: Address::new("a", 1),
                replicas: on(replicas),
                sentinels: on(sentinels),
                spare_sentinels: (sentinels.len() - 1) / 2,
            })
        };
        for (replicas, sentinels) in [("b", "abc"), ("ab", "cde"), ("b", "aabbc")] {
            assert_eq!(warnings(replicas, sentinels), [""; 0], "{replicas} {sentinels}");
        }
        for (replicas, sentinels, beginning) in [
            ("b", "aab", "m: the master and 2 Sentinels are on a,"),
            ("b", "abbbc", "m: 3 Sentinels are on b,"),
            ("aa", "abc", "m: all replicas that can be promoted are on the master's machine, a,"),
            ("a", "aaa", "m: all nodes are on a,"),
        ] {
            let found = warnings(replicas, sentinels);
            assert!(found.len() == 1 && found[0].starts_with(beginning), "{found:?}");
        }
    }

    #[test]
    fn warnings_name_the_remedy() {
        let only = |layout| match &warnings(&view(layout))[..] {
            [warning] => warning.clone(),
            other => panic!("{layout}: {other:?}"),
        };
        assert_eq!(warnings(&view("ab bc ca")), [""; 0]);
        assert_eq!(warnings(&view("aab bc ca")), [""; 0]);
        assert!(
            only("ab ac bc").starts_with("2 of 3 masters are on a,") && only("ab ac bc").contains("--roles")
        );
        assert!(
            ["ab", "ab cd", "ab ba"].map(only).iter().all(|text| text.starts_with("fewer than 3 masters"))
        );
        assert!(only("a b c").starts_with("no master has a replica"));
        let mut passive = view("ab bc ca");
        passive.nodes.iter_mut().find(|node| node.id == "0-1").unwrap().flags.push("nofailover".into());
        assert!(warnings(&passive).concat().starts_with("no replica can replace a:10 "));
        assert!(only("ab ab ba ba").ends_with("more machines"));
        assert!(only("aa bb ca").starts_with("all replicas of a:10, b:20 are"));
        assert!(only("aa aa aa").starts_with("all nodes are on a,"));
    }
}
