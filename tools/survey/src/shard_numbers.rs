//! Gives each shard a number that failovers and migrations do not change.

use super::layout::DiscoveredNode;
use super::overview::ShardOverview;
use std::collections::{BTreeSet, HashMap};

/// The most recent shard number of each node, by node ID.
#[derive(Default)]
pub(crate) struct ShardNumbers(HashMap<String, usize>);

impl ShardNumbers {
    /// Numbers the shards. A shard keeps the number that its nodes had before. New shards take free numbers in order of
    /// their lowest address, so that independent surveys agree.
    pub(crate) fn assign(&mut self, shards: &mut [ShardOverview<DiscoveredNode>]) {
        let mut shards: Vec<&mut ShardOverview<DiscoveredNode>> = shards.iter_mut().collect();
        shards.sort_by_cached_key(|shard| {
            let lowest = shard.nodes.iter().map(|member| member.address.clone()).min();
            (shard.slots.is_empty(), shard.name.clone(), lowest)
        });
        let mut taken = BTreeSet::new();
        for shard in &mut shards {
            let mut earlier = shard.nodes.iter().filter_map(|member| self.0.get(&member.id).copied());
            shard.number = earlier.find(|number| taken.insert(*number)).unwrap_or(0);
        }
        let free = (1..).filter(|number| !taken.contains(number));
        for (shard, number) in shards.iter_mut().filter(|shard| shard.number == 0).zip(free) {
            shard.number = number;
        }
        let members =
            shards.iter().flat_map(|shard| shard.nodes.iter().map(|node| (node.id.clone(), shard.number)));
        self.0 = members.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::Address;
    use client::topology::SlotRange;

    /// The shards are in the order of their slots, and have nodes with these ports.
    fn assign(numbers: &mut ShardNumbers, ports: &[&[u16]]) -> Vec<usize> {
        let member = |port: &u16| DiscoveredNode {
            id: port.to_string(),
            address: Address::local(*port),
            ..DiscoveredNode::default()
        };
        let slots = vec![SlotRange { first: 0, last: 0 }];
        let shard = |ports: &&[u16]| ShardOverview {
            slots: slots.clone(),
            nodes: ports.iter().map(member).collect(),
            ..ShardOverview::default()
        };
        let mut shards: Vec<_> = ports.iter().map(shard).collect();
        numbers.assign(&mut shards);
        shards.iter().map(|shard| shard.number).collect()
    }

    #[test]
    fn a_shard_keeps_its_number() {
        let mut numbers = ShardNumbers::default();
        assert_eq!(assign(&mut numbers, &[&[2, 5], &[3, 6], &[4, 7]]), [1, 2, 3]);
        // A new shard has got the first slots, and another one has failed over.
        let later: [&[u16]; 4] = [&[8], &[5, 2], &[3, 6], &[4, 7]];
        assert_eq!(assign(&mut numbers, &later), [4, 1, 2, 3]);
        assert_eq!(assign(&mut ShardNumbers::default(), &later), [4, 1, 2, 3]);
        // A replica has changed its shard, a node with a low address has come, and the second shard is gone.
        assert_eq!(assign(&mut numbers, &[&[8, 2], &[5], &[4, 7, 1]]), [4, 1, 3]);
    }
}
