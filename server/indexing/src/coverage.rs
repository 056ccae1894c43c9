//! Tracks which slots a node searches. A cluster-wide result is complete if the responses cover each slot exactly once.

use cluster::Routing;
use cluster_bus::SlotSet;
use parking_lot::Mutex;
use protocol::Slot;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The slots that this node searches and the nodes to query, derived from one routing table.
pub(crate) struct SlotCoverage {
    pub routing: Arc<Routing>,
    /// The slots of this node's shard, except those that it is handing over: the target may already accept writes for them.
    pub slots: SlotSet,
    pub ranges: Vec<RangeInclusive<u16>>,
    /// The routing table indexes of the nodes that own slots. `assigned` is their total slot count.
    pub owners: BTreeSet<u16>,
    assigned: usize,
}

impl SlotCoverage {
    fn of(routing: Arc<Routing>) -> SlotCoverage {
        let is_served = |&slot: &Slot| {
            routing.is_in_my_shard(slot) && !routing.held.contains(slot) && !routing.stranded.contains(slot)
        };
        let slots: SlotSet = Slot::all().filter(is_served).collect();
        let owners: Vec<u16> = Slot::all().filter_map(|slot| routing.owner_index(slot)).collect();
        let assigned = owners.len();
        let owners = BTreeSet::from_iter(owners);
        SlotCoverage { ranges: slots.ranges(), slots, owners, assigned, routing }
    }

    /// Whether the ranges are disjoint, and their total size equals the number of assigned slots.
    pub(crate) fn is_covered_by(&self, mut ranges: Vec<RangeInclusive<u16>>) -> bool {
        ranges.sort_unstable_by_key(|range| *range.start());
        ranges.windows(2).all(|pair| pair[0].end() < pair[1].start())
            && ranges.iter().map(|range| range.clone().count()).sum::<usize>() == self.assigned
    }
}

/// Caches the [`SlotCoverage`] for the most recent routing table.
#[derive(Default)]
pub(crate) struct CoverageCache(Mutex<Option<Arc<SlotCoverage>>>);

impl CoverageCache {
    pub(crate) fn of(&self, routing: Arc<Routing>) -> Arc<SlotCoverage> {
        let mut last = self.0.lock();
        last.take_if(|claim| !Arc::ptr_eq(&claim.routing, &routing));
        last.get_or_insert_with(|| Arc::new(SlotCoverage::of(routing))).clone()
    }
}
