use super::*;
use crate::defragmenter::DefragResumePoint;
use std::collections::BTreeMap;

fn addresses(map: &OrderedMap<u32, u32>) -> Vec<*const u32> {
    map.iter().map(|(_, value)| std::ptr::from_ref(value)).collect()
}

fn moved(before: &[*const u32], map: &OrderedMap<u32, u32>) -> usize {
    before.iter().zip(addresses(map)).filter(|(old, new)| **old != *new).count()
}

#[test]
fn behaves_like_a_sorted_map_and_clones_keep_their_items() {
    const SEED: u64 = 11;
    let mut rng = fastrand::Rng::with_seed(SEED);
    let (mut map, mut model, mut clones) = (OrderedMap::default(), BTreeMap::new(), Vec::new());
    for round in 0..90_000u32 {
        // Random keys, then ascending ones, then mostly removals.
        let key = if (20_000..30_000).contains(&round) { round - 10_000 } else { rng.u32(..20_000) };
        if rng.u8(..20) < if round < 30_000 { 17 } else { 1 } {
            assert_eq!(map.insert(key, round), model.insert(key, round), "seed {SEED}");
        } else {
            assert_eq!(map.remove(key), model.remove(&key), "seed {SEED}");
        }
        assert_eq!((map.get(key), map.len()), (model.get(&key), model.len()), "seed {SEED}");
        if round % 3_000 == 0 {
            assert_eq!(map.rank(key), model.range(..key).count(), "seed {SEED}");
            assert!(
                map.range(key..=key + 999).eq(model.range(key..=key + 999).map(|(key, value)| (*key, value)))
            );
            clones.push((map.clone(), model.clone()));
        }
    }
    for (map, model) in clones {
        assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))), "seed {SEED}");
        assert_eq!(
            (map.first_key(), map.last_key()),
            (model.keys().min().copied(), model.keys().max().copied())
        );
    }
    assert!(model.into_iter().all(|(key, value)| map.remove(key) == Some(value)));
    assert_eq!((map.len(), map.first_key(), map.last_key()), (0, None, None));
}

#[test]
fn equal_keys_are_counted_and_removed_one_by_one() {
    let mut map = OrderedMap::default();
    (0..3_000).for_each(|number| map.add(number % 3, ()));
    assert_eq!([0, 1, 2, 3].map(|key| map.rank(key)), [0, 1_000, 2_000, 3_000]);
    assert_eq!(std::iter::from_fn(|| map.remove(1)).count(), 1_000);
    assert_eq!((map.rank(2), map.len()), (1_000, 2_000));
}

#[test]
fn a_change_copies_only_its_leaf() {
    let mut map = OrderedMap::<u32, u32>::from_sorted(&Vec::from_iter((0..10_000).map(|key| (key, key))));
    let clone = map.clone();
    map.insert(5_000, 0);
    assert_eq!(moved(&addresses(&clone), &map), WIDTH);
}

#[test]
fn defragmentation_moves_in_steps_what_no_clone_shares() {
    let mut map = OrderedMap::<u32, u32>::from_sorted(&Vec::from_iter((0..10_000).map(|key| (key, key))));
    let pass = |map: &mut OrderedMap<u32, u32>| {
        let (before, mut from, mut steps) = (addresses(map), Some(DefragResumePoint::default()), 0);
        while let Some(bookmark) = from {
            from =
                Defragmenter::new(|_| true, 20).value(bookmark, |defragmenter| map.defragment(defragmenter));
            steps += 1;
        }
        (moved(&before, map), steps > 10)
    };
    assert_eq!(pass(&mut map), (10_000, true));
    let _snapshot = map.clone();
    assert_eq!(pass(&mut map), (0, false));
}
