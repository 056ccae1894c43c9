//! Plans slot transfers that balance a load, such as key count or CPU time, across the masters.
//!
//! A master's *share* is its part of the total load, in proportion to its weight. Its *limit* is its share plus the
//! tolerance. A slot is *large* if its load exceeds the average share multiplied by the tolerance. The plan has three
//! steps:
//!
//! 1. Large slots are placed. Each stays with its master if it fits within that master's limit, or if no other master
//!    has more room for it.
//! 2. Slots move from the master with the largest surplus to the one with the largest deficit, until all are within the
//!    tolerance. Large slots move first, one at a time. Small slots move in consecutive runs, to keep the number of
//!    ranges in CLUSTER SLOTS low.
//! 3. Masters with weight 0 give away their remaining slots.
//!
//! No slot moves twice. Every master with a nonzero weight keeps at least one of its slots, because losing them all
//! could turn it into a replica.

use super::transfers::SlotTransfer;
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[derive(PartialEq, Eq, Debug)]
pub struct RebalancePlan {
    pub transfers: Vec<SlotTransfer>,
    /// The slots whose load alone exceeds their master's limit, each paired with its master after the transfers.
    pub too_heavy: Vec<(u16, usize)>,
    /// Whether every master is within its limit after the transfers.
    pub is_even: bool,
}

/// Returns the total load of `slots`.
pub fn sum(slots: &[u16], loads: &[u64]) -> u64 {
    slots.iter().map(|&slot| loads[usize::from(slot)]).fold(0, u64::saturating_add)
}

/// Plans transfers that balance the load. `masters` has each master's slots in ascending order, and `loads` has each
/// slot's load. `tolerance` is the fraction by which a master may deviate from its share.
///
/// Requires: no weight is negative, and at least one is positive.
pub fn even_out(masters: &[Vec<u16>], loads: &[u64], weights: &[f32], tolerance: f64) -> RebalancePlan {
    let mut planner = RebalancePlanner::new(masters, loads, weights, tolerance);
    let large_loads = planner.place_large_slots();
    let goals = planner.goals(&large_loads);
    planner.approach(&goals);
    planner.drain();
    planner.into_plan()
}

struct MasterLoad {
    /// The master's original slots that have not been moved.
    slots: Vec<u16>,
    load: f64,
    weight: f64,
    share: f64,
}

struct RebalancePlanner<'a> {
    masters: Vec<MasterLoad>,
    loads: &'a [u64],
    tolerance: f64,
    /// The load above which a slot counts as large.
    small_load_max: f64,
    /// The slots moved so far, keyed by source and target.
    moved: BTreeMap<(usize, usize), Vec<u16>>,
}

impl<'a> RebalancePlanner<'a> {
    fn new(masters: &[Vec<u16>], loads: &'a [u64], weights: &[f32], tolerance: f64) -> RebalancePlanner<'a> {
        let total: f64 = masters.iter().map(|slots| sum(slots, loads) as f64).sum();
        let total_weight: f64 = weights.iter().copied().map(f64::from).sum();
        let master = |(slots, &weight): (&Vec<u16>, &f32)| MasterLoad {
            slots: slots.clone(),
            load: sum(slots, loads) as f64,
            weight: f64::from(weight),
            share: total * f64::from(weight) / total_weight,
        };
        let takers = weights.iter().filter(|&&weight| weight > 0.0).count();
        RebalancePlanner {
            masters: masters.iter().zip(weights).map(master).collect(),
            loads,
            tolerance,
            small_load_max: total / takers as f64 * tolerance,
            moved: BTreeMap::new(),
        }
    }

    fn load(&self, slot: u16) -> f64 {
        self.loads[usize::from(slot)] as f64
    }

    fn is_large(&self, slot: u16) -> bool {
        self.load(slot) > self.small_load_max
    }

    fn limit(&self, master: usize) -> f64 {
        self.masters[master].share * (1.0 + self.tolerance)
    }

    /// Returns the masters with a nonzero weight.
    fn takers(&self) -> impl Iterator<Item = usize> {
        (0..self.masters.len()).filter(|&master| self.masters[master].weight > 0.0)
    }

    /// Returns how many slots a master can give away.
    fn spare(&self, master: usize) -> usize {
        let MasterLoad { slots, weight, .. } = &self.masters[master];
        slots.len().saturating_sub(usize::from(*weight > 0.0))
    }

    /// Records a move of `slots` from `source` to `target`.
    ///
    /// Requires: the slots are in ascending order.
    fn give(&mut self, source: usize, target: usize, slots: &[u16]) {
        let load = sum(slots, self.loads) as f64;
        self.masters[source].slots.retain(|slot| slots.binary_search(slot).is_err());
        self.masters[source].load -= load;
        self.masters[target].load += load;
        self.moved.entry((source, target)).or_default().extend(slots);
    }

    /// Places the large slots, largest first. Returns each master's total load from large slots.
    fn place_large_slots(&mut self) -> Vec<f64> {
        let owned = self
            .masters
            .iter()
            .enumerate()
            .flat_map(|(i, master)| master.slots.iter().map(move |&slot| (slot, i)));
        let mut large: Vec<(u16, usize)> = owned.filter(|&(slot, _)| self.is_large(slot)).collect();
        large.sort_by_key(|&(slot, _)| Reverse(self.loads[usize::from(slot)]));
        let mut placed = vec![0.0; self.masters.len()];
        // First place the slots that fit on their current owner, so that none of them is displaced.
        large.retain(|&(slot, owner)| {
            let fits = placed[owner] + self.load(slot) <= self.limit(owner)
                || (placed[owner] == 0.0 && self.fits_nowhere(slot, owner));
            placed[owner] += if fits { self.load(slot) } else { 0.0 };
            !fits
        });
        for (slot, owner) in large {
            let master = self.place_of(slot, owner, &placed);
            placed[master] += self.load(slot);
            if master != owner {
                self.give(owner, master, &[slot]);
            }
        }
        placed
    }

    /// Whether `slot` is too heavy for its owner, but moving it would not help: its load alone exceeds the owner's
    /// limit, and no master's share is larger than that limit.
    fn fits_nowhere(&self, slot: u16, owner: usize) -> bool {
        self.load(slot) > self.limit(owner)
            && self.takers().all(|other| self.masters[other].share <= self.limit(owner))
    }

    /// Chooses a master for a large slot that does not fit on its owner. `placed` is the load already placed on each
    /// master.
    fn place_of(&self, slot: u16, owner: usize, placed: &[f64]) -> usize {
        let load = self.load(slot);
        let room = |master: usize| self.masters[master].share - self.masters[master].load;
        let fullness = |master: usize| (placed[master] + load) / self.masters[master].weight;
        let fitting = self.takers().filter(|&master| placed[master] + load <= self.limit(master));
        let roomiest = fitting.max_by(|&a, &b| room(a).total_cmp(&room(b)));
        let emptiest = self.takers().min_by(|&a, &b| fullness(a).total_cmp(&fullness(b)));
        let better = emptiest.filter(|&master| fullness(master) * (1.0 + self.tolerance) < fullness(owner));
        roomiest.or(better).filter(|_| self.spare(owner) > 0).unwrap_or(owner)
    }

    /// Returns each master's goal load. This normally equals its share, but if large slots push some masters above
    /// their shares, the goals of the remaining masters shrink accordingly.
    fn goals(&self, large_loads: &[f64]) -> Vec<f64> {
        let mut load: f64 = self.masters.iter().map(|master| master.load).sum();
        let mut weight: f64 = self.masters.iter().map(|master| master.weight).sum();
        let mut takers: Vec<usize> = self.takers().collect();
        let fullness = |master: usize| large_loads[master] / self.masters[master].weight;
        takers.sort_by(|&a, &b| fullness(b).total_cmp(&fullness(a)));
        let mut goals = vec![0.0; self.masters.len()];
        for master in takers {
            goals[master] = large_loads[master].max(load * self.masters[master].weight / weight);
            load -= goals[master];
            weight -= self.masters[master].weight;
        }
        goals
    }

    fn approach(&mut self, goals: &[f64]) {
        let mut sources: Vec<usize> = (0..self.masters.len()).collect();
        loop {
            let surplus = |master: usize| self.masters[master].load - goals[master];
            let is_near =
                |master: usize| surplus(master).abs() <= self.masters[master].share * self.tolerance;
            let by_surplus = |a: &usize, b: &usize| surplus(*a).total_cmp(&surplus(*b));
            // Never move slots between two masters that are both within tolerance of their goals.
            let Some(target) = self.takers().min_by(by_surplus) else { return };
            let candidates = sources.iter().copied().filter(|&source| !is_near(source) || !is_near(target));
            let Some(source) = candidates.max_by(by_surplus).filter(|&source| surplus(source) > 0.0) else {
                return;
            };
            let slots = self.choose(source, surplus(source), -surplus(target));
            if slots.is_empty() {
                sources.retain(|&other| other != source);
            } else {
                self.give(source, target, &slots);
            }
        }
    }

    /// Chooses the slots to move to bring the source and target closer to their goals: either one large slot or a run
    /// of small ones.
    fn choose(&self, source: usize, surplus: f64, deficit: f64) -> Vec<u16> {
        let amount = surplus.min(deficit);
        let spare = self.spare(source);
        if amount <= 0.0 || spare == 0 {
            return Vec::new();
        }
        let (large, small): (Vec<u16>, Vec<u16>) =
            self.masters[source].slots.iter().partition(|&&slot| self.is_large(slot));
        let fitting = large.into_iter().filter(|&slot| self.load(slot) <= amount + self.small_load_max / 2.0);
        if let Some(slot) = fitting.max_by_key(|&slot| self.loads[usize::from(slot)]) {
            return vec![slot];
        }
        let run = self.shortest_run(&small, amount.min(sum(&small, self.loads) as f64));
        let mut run = &run[..run.len().min(spare)];
        while let [rest @ .., last] = run
            && (sum(run, self.loads) as f64 >= surplus + deficit || self.load(*last) == 0.0)
        {
            run = rest;
        }
        run.to_vec()
    }

    /// Returns the shortest run within `slots` whose total load is at least `amount`.
    fn shortest_run<'s>(&self, slots: &'s [u16], amount: f64) -> &'s [u16] {
        let mut best = if amount > 0.0 { slots } else { &[] };
        let mut first = 0;
        let mut load = 0.0;
        for last in 0..slots.len() {
            load += self.load(slots[last]);
            while first < last && load - self.load(slots[first]) >= amount {
                load -= self.load(slots[first]);
                first += 1;
            }
            if load >= amount && last + 1 - first < best.len() {
                best = &slots[first..=last];
            }
        }
        best
    }

    fn drain(&mut self) {
        for source in 0..self.masters.len() {
            let slots = self.masters[source].slots.clone();
            let fullness = |master: &usize| self.masters[*master].load / self.masters[*master].weight;
            let emptiest = self.takers().min_by(|a, b| fullness(a).total_cmp(&fullness(b)));
            if let Some(target) = emptiest.filter(|_| self.masters[source].weight == 0.0 && !slots.is_empty())
            {
                self.give(source, target, &slots);
            }
        }
    }

    fn into_plan(mut self) -> RebalancePlan {
        self.moved.values_mut().for_each(|slots| slots.sort_unstable());
        let kept = self.masters.iter().map(|master| &master.slots).enumerate();
        let received = self.moved.iter().map(|(&(_, target), slots)| (target, slots));
        let owned =
            kept.chain(received).flat_map(|(owner, slots)| slots.iter().map(move |&slot| (slot, owner)));
        let mut too_heavy: Vec<(u16, usize)> =
            owned.filter(|&(slot, owner)| self.load(slot) > self.limit(owner)).collect();
        too_heavy.sort_unstable();
        let is_even = self.takers().all(|master| self.masters[master].load <= self.limit(master));
        let transfers =
            self.moved.into_iter().map(|((source, target), slots)| SlotTransfer { source, target, slots });
        RebalancePlan { transfers: transfers.collect(), too_heavy, is_even }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::transfers::apply;
    use client::topology::SlotRange;

    const TOLERANCE: f64 = 0.02;

    /// Returns masters with so many consecutive slots each.
    fn masters(counts: &[usize]) -> Vec<Vec<u16>> {
        let mut slots = 0..;
        counts.iter().map(|&count| slots.by_ref().take(count).collect()).collect()
    }

    /// Returns the plan for equal weights, and the load of each master after it.
    fn plan(counts: &[usize], loads: &[u64]) -> (RebalancePlan, Vec<u64>) {
        let masters = masters(counts);
        let plan = even_out(&masters, loads, &vec![1.0; counts.len()], TOLERANCE);
        let after = apply(&masters, &plan.transfers).iter().map(|slots| sum(slots, loads)).collect();
        (plan, after)
    }

    fn moved(plan: &RebalancePlan) -> Vec<u16> {
        let mut slots: Vec<u16> = plan.transfers.iter().flat_map(|transfer| transfer.slots.clone()).collect();
        slots.sort_unstable();
        slots
    }

    #[test]
    fn a_new_master_gets_one_range_from_each_of_the_others() {
        let (plan, after) = plan(&[400, 400, 400, 0], &[10; 1200]);
        assert_eq!(after, [3000; 4]);
        assert!(plan.is_even);
        assert_eq!(SlotRange::join(moved(&plan)).len(), 3);
    }

    #[test]
    fn nothing_moves_within_the_tolerance_or_without_load() {
        assert_eq!(plan(&[101, 100, 99], &[5; 300]).0.transfers, []);
        assert_eq!(
            plan(&[300, 0], &[0; 300]).0,
            RebalancePlan { transfers: Vec::new(), too_heavy: Vec::new(), is_even: true }
        );
    }

    #[test]
    fn hot_slots_move_instead_of_many_others() {
        let mut loads = [1; 3000];
        [7, 500, 900].into_iter().for_each(|slot| loads[slot] = 301);
        let (plan, after) = plan(&[1000; 3], &loads);
        assert_eq!(after, [1298, 1301, 1301]);
        assert_eq!(moved(&plan).len(), 2);
    }

    #[test]
    fn a_slot_that_is_too_heavy_stays_and_is_named() {
        let mut loads = [1; 300];
        loads[150] = 1000;
        let (plan, after) = plan(&[100; 3], &loads);
        assert_eq!((&plan.too_heavy[..], plan.is_even), (&[(150, 1)][..], false));
        assert!(!moved(&plan).contains(&150));
        assert!(after[1] <= 1009 && after[0].abs_diff(after[2]) <= 17, "{after:?}");
    }

    #[test]
    fn two_slots_that_are_too_heavy_get_different_masters() {
        let (plan, after) = plan(&[3, 2, 2], &[100, 90, 0, 4, 0, 3, 0]);
        assert_eq!(plan.too_heavy, [(0, 0), (1, 2)]);
        assert_eq!(after[0], 100);
    }

    #[test]
    fn only_a_master_with_weight_0_gives_away_its_last_slot() {
        let masters = masters(&[1, 3, 2]);
        let plan = even_out(&masters, &[90, 0, 5, 0, 5, 0], &[1.0, 0.0, 10.0], TOLERANCE);
        let after = apply(&masters, &plan.transfers);
        assert!(after[0].contains(&0) && after[1].is_empty(), "{after:?}");
    }

    #[test]
    fn random_loads_become_even_and_stay() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let counts: Vec<usize> =
                (0..rng.usize(2..8)).map(|i| rng.usize(usize::from(i == 0)..600)).collect();
            let weights: Vec<f32> =
                (0..counts.len()).map(|i| f32::from(rng.u8(u8::from(i == 0)..4))).collect();
            let before = masters(&counts);
            let mut loads: Vec<u64> = before.concat().iter().map(|_| rng.u64(..20)).collect();
            let spikes = if seed % 2 == 0 { 0 } else { rng.usize(1..12) };
            for _ in 0..spikes {
                let slot = rng.usize(..loads.len());
                loads[slot] = rng.u64(..5000);
            }
            let plan = even_out(&before, &loads, &weights, TOLERANCE);
            assert!(moved(&plan).windows(2).all(|pair| pair[0] < pair[1]), "seed {seed}");
            let after = apply(&before, &plan.transfers);
            let peak = |masters: &[Vec<u16>]| {
                let fullness = masters.iter().zip(&weights).filter(|(slots, _)| !slots.is_empty());
                fullness.map(|(slots, &weight)| sum(slots, &loads) as f32 / weight).fold(0.0, f32::max)
            };
            assert!(peak(&after) <= peak(&before), "seed {seed}");
            assert!(plan.is_even || spikes > 0, "seed {seed}");
            assert_eq!(even_out(&after, &loads, &weights, TOLERANCE).transfers, [], "seed {seed}");
        }
    }
}
