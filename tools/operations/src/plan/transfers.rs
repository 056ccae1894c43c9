//! Plans which slots move between which masters.
//!
//! The functions take each master's slots in ascending order, and identify masters by their index in that list.

use protocol::SLOT_COUNT;
use std::cmp::Reverse;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotTransfer {
    pub source: usize,
    pub target: usize,
    /// In ascending order.
    pub slots: Vec<u16>,
}

/// Plans `redis-cli --cluster reshard`: each source contributes to `count` in proportion to its slot count. The largest
/// contribution is rounded up and the rest down, so the total can be slightly less than `count`.
pub fn reshard(masters: &[Vec<u16>], sources: &[usize], target: usize, count: usize) -> Vec<SlotTransfer> {
    let total: usize = sources.iter().map(|&source| masters[source].len()).sum();
    let mut sources = sources.to_vec();
    sources.sort_by_key(|&source| Reverse(masters[source].len()));
    let mut left = count;
    let mut transfers = Vec::new();
    for (rank, source) in sources.into_iter().enumerate() {
        // Use `f32` to match redis-cli's rounding.
        let part = count as f32 / total as f32 * masters[source].len() as f32;
        let part = if rank == 0 { part.ceil() } else { part.floor() } as usize;
        let slots: Vec<u16> = masters[source].iter().copied().take(part.min(left)).collect();
        left -= slots.len();
        if !slots.is_empty() {
            transfers.push(SlotTransfer { source, target, slots });
        }
    }
    transfers
}

/// Returns each master's share of all slots, rounded down.
///
/// Requires: no weight is negative, and at least one is positive.
pub fn whole_shares(weights: &[f32]) -> Vec<usize> {
    let per_weight = SLOT_COUNT as f32 / weights.iter().sum::<f32>();
    let mut left = SLOT_COUNT;
    let take = |weight: &f32| {
        let share = ((per_weight * weight) as usize).min(left);
        left -= share;
        share
    };
    weights.iter().map(take).collect()
}

/// Whether rebalancing would change any master's slot count by more than `percent` percent.
pub fn exceeds_threshold(masters: &[Vec<u16>], weights: &[f32], percent: f32) -> bool {
    masters.iter().zip(whole_shares(weights)).any(|(slots, share)| match slots.len() {
        0 => share > 1,
        count => (100.0 - 100.0 * share as f64 / count as f64).abs() as f32 > percent,
    })
}

/// Returns each master's slot count after `redis-cli --cluster rebalance`. Slots left over from rounding go to masters
/// that have a nonzero weight and are not giving slots away.
pub fn shares_like_redis_cli(masters: &[Vec<u16>], weights: &[f32]) -> Vec<usize> {
    let shares = whole_shares(weights);
    let weighted = (0..masters.len()).filter(|&i| weights[i] > 0.0);
    let (receivers, givers): (Vec<usize>, Vec<usize>) =
        weighted.partition(|&i| masters[i].len() <= shares[i]);
    add_remainder(shares, if receivers.is_empty() { &givers } else { &receivers })
}

/// Returns each master's target slot count, within one slot of its exact share. Slots left over from rounding stay with
/// their current owners where possible.
pub fn even_shares(masters: &[Vec<u16>], weights: &[f32]) -> Vec<usize> {
    let shares = whole_shares(weights);
    let mut takers: Vec<usize> = (0..masters.len()).filter(|&i| weights[i] > 0.0).collect();
    takers.sort_by_key(|&i| masters[i].len() <= shares[i]);
    add_remainder(shares, &takers)
}

fn add_remainder(mut shares: Vec<usize>, takers: &[usize]) -> Vec<usize> {
    let remainder = SLOT_COUNT - shares.iter().sum::<usize>();
    takers.iter().cycle().take(remainder).for_each(|&taker| shares[taker] += 1);
    shares
}

/// Returns each master's slot count after `new` has received an equal share, taken from the masters with the most
/// slots.
pub fn shares_with(masters: &[Vec<u16>], new: usize) -> Vec<usize> {
    let mut shares: Vec<usize> = masters.iter().map(Vec::len).collect();
    let owners = (0..shares.len()).filter(|&i| i == new || shares[i] > 0).count();
    while shares[new] < SLOT_COUNT / owners
        && let Some(largest) =
            (0..shares.len()).filter(|&i| shares[i] > shares[new]).max_by_key(|&i| shares[i])
    {
        shares[largest] -= 1;
        shares[new] += 1;
    }
    shares
}

/// Returns each master's slot count after the slots of `old` have gone to the smallest masters, or `None` if there is
/// no other master.
pub fn shares_without(masters: &[Vec<u16>], old: usize) -> Option<Vec<usize>> {
    let mut shares: Vec<usize> = masters.iter().map(Vec::len).collect();
    let count = std::mem::take(&mut shares[old]);
    fill(shares, count, Some(old))
}

/// Distributes unowned `slots` among the masters with the fewest slots. Returns the slots that each master gains.
pub fn spread(masters: &[Vec<u16>], slots: &[u16]) -> Vec<Vec<u16>> {
    let shares = fill(masters.iter().map(Vec::len).collect(), slots.len(), None).unwrap_or_default();
    let mut slots = slots.iter().copied();
    masters.iter().zip(shares).map(|(own, share)| slots.by_ref().take(share - own.len()).collect()).collect()
}

/// Distributes `count` slots, always adding to the smallest share. Empty masters are skipped unless all masters are
/// empty, because they may be about to become replicas or leave the cluster.
fn fill(mut shares: Vec<usize>, count: usize, except: Option<usize>) -> Option<Vec<usize>> {
    let others = (0..shares.len()).filter(|&i| Some(i) != except);
    let (owners, empty): (Vec<usize>, Vec<usize>) = others.partition(|&i| shares[i] > 0);
    let takers = if owners.is_empty() { empty } else { owners };
    for _ in 0..count {
        let smallest = *takers.iter().min_by_key(|&&i| shares[i])?;
        shares[smallest] += 1;
    }
    Some(shares)
}

/// Returns each master's slot surplus, sorted with the largest deficit first.
pub fn surpluses(masters: &[Vec<u16>], shares: &[usize]) -> Vec<(usize, isize)> {
    let surpluses = masters.iter().zip(shares).map(|(slots, &share)| slots.len() as isize - share as isize);
    let mut surpluses: Vec<(usize, isize)> = surpluses.enumerate().collect();
    surpluses.sort_by_key(|&(_, surplus)| surplus);
    surpluses
}

/// Plans the transfers that bring each master to its slot count in `shares`. Masters give away their lowest-numbered
/// slots, and the largest surplus fills the largest deficit.
pub fn reach(masters: &[Vec<u16>], shares: &[usize]) -> Vec<SlotTransfer> {
    let surpluses = surpluses(masters, shares);
    let mut offered = surpluses.iter().rev().flat_map(|&(source, surplus)| {
        masters[source].iter().take(surplus.max(0).unsigned_abs()).map(move |&slot| (source, slot))
    });
    let mut transfers: Vec<SlotTransfer> = Vec::new();
    for &(target, surplus) in &surpluses {
        for (source, slot) in offered.by_ref().take(surplus.min(0).unsigned_abs()) {
            match transfers.last_mut() {
                Some(last) if (last.source, last.target) == (source, target) => last.slots.push(slot),
                _ => transfers.push(SlotTransfer { source, target, slots: vec![slot] }),
            }
        }
    }
    transfers
}

/// Returns the slots of each master after the transfers.
pub fn apply(masters: &[Vec<u16>], transfers: &[SlotTransfer]) -> Vec<Vec<u16>> {
    let mut masters = masters.to_vec();
    for SlotTransfer { source, target, slots } in transfers {
        masters[*source].retain(|slot| slots.binary_search(slot).is_err());
        masters[*target].extend(slots);
    }
    masters.iter_mut().for_each(|slots| slots.sort_unstable());
    masters
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(counts: &[usize]) -> Vec<Vec<u16>> {
        let mut slots = 0..SLOT_COUNT as u16;
        counts.iter().map(|&count| slots.by_ref().take(count).collect()).collect()
    }

    fn sizes(transfers: &[SlotTransfer]) -> Vec<(usize, usize, usize)> {
        transfers.iter().map(|transfer| (transfer.source, transfer.target, transfer.slots.len())).collect()
    }

    #[test]
    fn reshard_takes_from_each_source_by_its_size() {
        let masters = masters(&[5461, 5462, 5461, 0]);
        let transfers = reshard(&masters, &[0, 1, 2], 3, 4096);
        assert_eq!(sizes(&transfers), [(1, 3, 1366), (0, 3, 1365), (2, 3, 1365)]);
        assert_eq!(transfers[0].slots[0], 5461);
        assert_eq!(sizes(&reshard(&masters, &[0], 1, 16_384)), [(0, 1, 5461)]);
        assert_eq!(reshard(&masters, &[3], 0, 10), []);
    }

    #[test]
    fn the_remainder_goes_to_the_receivers_or_stays() {
        let masters = masters(&[4096, 4096, 4096, 4096, 0]);
        assert_eq!(shares_like_redis_cli(&masters, &[1.0; 5]), [3276, 3276, 3276, 3276, 3280]);
        assert_eq!(even_shares(&masters, &[1.0; 5]), [3277, 3277, 3277, 3277, 3276]);
    }

    #[test]
    fn a_master_with_weight_0_ends_without_slots() {
        let weights = [0.0, 1.0, 1.0, 1.0, 0.0];
        for masters in [masters(&[4096, 4096, 4096, 4096, 0]), masters(&[0, 5462, 5461, 5461, 0])] {
            for shares in [shares_like_redis_cli(&masters, &weights), even_shares(&masters, &weights)] {
                assert_eq!((shares[0], shares[4], shares.iter().sum()), (0, 0, SLOT_COUNT));
            }
        }
    }

    #[test]
    fn the_threshold_is_a_percentage_of_the_slots_that_a_master_has() {
        assert!(!exceeds_threshold(&masters(&[5361, 5562, 5461]), &[1.0; 3], 2.0));
        assert!(exceeds_threshold(&masters(&[5361, 5562, 5461]), &[1.0; 3], 1.0));
        assert!(exceeds_threshold(&masters(&[8192, 8192, 0]), &[1.0; 3], 99.0));
    }

    #[test]
    fn a_new_master_takes_from_the_largest_and_an_old_one_gives_to_the_smallest() {
        assert_eq!(shares_with(&masters(&[10_000, 4000, 2384, 0, 0]), 3), [5904, 4000, 2384, 4096, 0]);
        assert_eq!(shares_with(&masters(&[4096; 4]), 3), [4096; 4]);
        assert_eq!(shares_without(&masters(&[10_000, 4000, 2384, 0]), 2).unwrap(), [10_000, 6384, 0, 0]);
        assert_eq!(shares_without(&masters(&[16_384, 0]), 0).unwrap(), [0, 16_384]);
        assert_eq!(shares_without(&masters(&[16_384]), 0), None);
        assert_eq!(spread(&masters(&[3, 1, 0]), &[10, 11, 12, 13]), [vec![10], vec![11, 12, 13], vec![]]);
    }

    #[test]
    fn a_balanced_cluster_needs_no_transfers() {
        for seed in 0..100 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let count = rng.usize(1..40);
            let mut masters = vec![Vec::new(); count];
            let owners = rng.usize(1..=count);
            (0..SLOT_COUNT as u16).for_each(|slot| masters[rng.usize(..owners)].push(slot));
            let weights: Vec<f32> = (0..count).map(|i| rng.u8(u8::from(i == 0)..8) as f32 / 3.0).collect();
            let shares = even_shares(&masters, &weights);
            for SlotTransfer { source, target, slots } in reach(&masters, &shares) {
                assert!(masters[source].drain(..slots.len()).eq(slots.iter().copied()), "seed {seed}");
                masters[target].extend(slots);
            }
            assert!(masters.iter().map(Vec::len).eq(shares), "seed {seed}");
            assert_eq!(reach(&masters, &even_shares(&masters, &weights)), [], "seed {seed}");
        }
    }
}
