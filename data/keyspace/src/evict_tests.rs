use protocol::slot::Slot;

use super::*;
use crate::access::{lfu_with, lru};
use crate::entry::NewValue;

const NOW_MS: i64 = 1_700_000_000_000;
const KEYS: i64 = 1_000;

/// Creates keys with numbers from 0 in two databases. Some share a slot. Key n was used n seconds ago, or n /
/// 4 times. Keys with even numbers expire, those with high numbers first.
fn filled(policy: EvictionPolicy) -> Keyspace {
    let keyspace = Keyspace::new(2);
    for n in 0..KEYS {
        let db = keyspace.db((n % 4 == 0) as usize).unwrap();
        let key = key(n);
        let mut guard = db.lock_write(Slot::of(&key));
        let at_ms = (n % 2 == 0).then_some(NOW_MS + (KEYS - n) * 1_000);
        let (mut entry, _) = guard.upsert(&key, NewValue::Int(n), at_ms);
        let counter = (n / 4) as u8;
        entry.set_access(if policy.is_lfu() { lfu_with(counter, NOW_MS) } else { lru(NOW_MS - n * 1_000) });
    }
    keyspace
}

fn key(n: i64) -> Vec<u8> {
    if n % 3 == 0 { format!("{{tag}}:{n}") } else { format!("key:{n}") }.into_bytes()
}

fn number(victim: &EvictionVictim<'_>) -> i64 {
    let digits = victim.key.rsplit(|&byte| byte == b':').next().unwrap();
    std::str::from_utf8(digits).unwrap().parse().unwrap()
}

/// Returns the numbers of the keys in the order of their eviction.
fn order(policy: EvictionPolicy, samples: usize) -> Vec<i64> {
    let keyspace = filled(policy);
    let config = EvictionConfig { policy, samples, ..EvictionConfig::default() };
    let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(1));
    let mut order = Vec::new();
    while let Ok(mut victim) = evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false) {
        assert!(victim.slot.remove(&victim.key).is_some());
        order.push(number(&victim));
    }
    let left = if policy.is_volatile() { KEYS as usize / 2 } else { 0 };
    assert_eq!(keyspace.len(), if policy == EvictionPolicy::NoEviction { KEYS as usize } else { left });
    order
}

#[test]
fn policies_have_the_names_of_redis() {
    for policy in EvictionPolicy::ALL {
        assert_eq!(policy.name().to_uppercase().parse(), Ok(policy));
    }
    assert_eq!("allkeys-lr".parse::<EvictionPolicy>(), Err(UnknownPolicy));
}

#[test]
fn only_allowed_keys_are_evicted() {
    for policy in EvictionPolicy::ALL {
        let order = order(policy, 5);
        let expected = match policy {
            EvictionPolicy::NoEviction => 0,
            policy if policy.is_volatile() => KEYS / 2,
            _ => KEYS,
        };
        assert_eq!(order.len() as i64, expected, "{}", policy.name());
        assert!(!policy.is_volatile() || order.iter().all(|n| n % 2 == 0));
    }
}

#[test]
fn idle_and_rarely_used_keys_are_evicted_first() {
    // High numbers are idle for long or expire soon. Low numbers are rarely used.
    for (policy, high_first) in [
        (EvictionPolicy::AllkeysLru, true),
        (EvictionPolicy::VolatileLru, true),
        (EvictionPolicy::VolatileTtl, true),
        (EvictionPolicy::AllkeysLfu, false),
        (EvictionPolicy::VolatileLfu, false),
    ] {
        let order = order(policy, 10);
        let half = &order[..order.len() / 2];
        let good = half.iter().filter(|&&n| (n >= KEYS / 2) == high_first).count();
        assert!(good * 100 >= half.len() * 93, "{}: {good} of {}", policy.name(), half.len());
    }
}

#[test]
fn of_popular_keys_with_one_counter_the_idle_ones_are_evicted_first() {
    let score = |counter, idle_min: i64| {
        lfu_score(lfu_with(counter, NOW_MS - 60_000 * idle_min), NOW_MS, LfuConfig::default())
    };
    let in_order = [score(5, 1), score(5, 0), score(9, 3), score(7, 1), score(6, 0), score(207, 200)];
    assert!(in_order.is_sorted_by(|earlier, later| earlier > later), "{in_order:?}");
    assert_eq!(score(6, 1), score(5, 0));
}

#[test]
fn lfu_leaves_room_for_new_keys_in_a_cache_of_any_size() {
    for keys in [100, 200, 500, 2_000] {
        let keyspace = Keyspace::new(1);
        let write = |n: i64| {
            let (key, counter) = (format!("key:{n}").into_bytes(), if n < keys { 6 } else { 5 });
            let mut guard = keyspace.dbs()[0].lock_write(Slot::of(&key));
            guard.upsert(&key, NewValue::Int(n), None).0.set_access(lfu_with(counter, NOW_MS));
        };
        (0..keys).for_each(write);
        let config = EvictionConfig { policy: EvictionPolicy::AllkeysLfu, ..EvictionConfig::default() };
        let (mut evictor, mut rng, mut new_keys) = (Evictor::default(), fastrand::Rng::with_seed(1), 0);
        for n in keys..4 * keys {
            write(n);
            let mut victim = evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap();
            victim.slot.remove(&victim.key);
            new_keys += i64::from(number(&victim) < keys);
        }
        // Popular keys are lost until each sample of five finds a new key.
        assert!((17..=40).contains(&(100 * new_keys / keys)), "{new_keys} of {keys}");
    }
}

#[test]
fn allkeys_random_ignores_the_idle_time() {
    let order = order(EvictionPolicy::AllkeysRandom, 5);
    let high = order[..500].iter().filter(|&&n| n >= KEYS / 2).count();
    assert!((200..=300).contains(&high), "{high}");
}

#[test]
fn deleted_candidates_are_skipped() {
    let keyspace = filled(EvictionPolicy::AllkeysLru);
    let config = EvictionConfig { policy: EvictionPolicy::AllkeysLru, ..EvictionConfig::default() };
    let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(2));
    evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap();
    keyspace.dbs().iter().for_each(|db| drop(db.take_all()));
    assert_eq!(
        evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).err(),
        Some(NoVictimReason::NoneAllowed)
    );
    keyspace.db(0).unwrap().lock_write(Slot::of(b"only:1")).upsert(b"only:1", NewValue::Int(1), None);
    assert_eq!(&*evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap().key, b"only:1");
}

#[test]
fn each_policy_waits_for_the_only_slot_and_finds_its_only_expiring_key() {
    let keyspace = Keyspace::new(1);
    let lock = || keyspace.dbs()[0].lock_write(Slot::of(b"tag"));
    for n in 0..KEYS {
        lock().upsert(&key(3 * n), NewValue::Int(n), (n == 7).then_some(NOW_MS));
    }
    for policy in EvictionPolicy::ALL.into_iter().filter(|policy| *policy != EvictionPolicy::NoEviction) {
        let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(2));
        let (config, held) =
            (EvictionConfig { policy, ..EvictionConfig::default() }, std::cell::Cell::new(Some(lock())));
        assert_eq!(
            evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| true).err(),
            Some(NoVictimReason::GaveUp)
        );
        let victim = evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| held.take().is_none()).unwrap();
        assert!(!policy.is_volatile() || number(&victim) == 21);
    }
}

#[test]
fn a_candidate_that_was_used_meanwhile_stays() {
    let keyspace = filled(EvictionPolicy::AllkeysLru);
    let config =
        EvictionConfig { policy: EvictionPolicy::AllkeysLru, samples: 64, ..EvictionConfig::default() };
    let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(2));
    evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap();
    for (db, key) in keyspace.dbs().iter().flat_map(|db| (KEYS / 2..KEYS).map(move |n| (db, key(n)))) {
        db.lock(Slot::of(&key)).get_and_touch(&key, |_| lru(NOW_MS));
    }
    assert!(number(&evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap()) < KEYS / 2);
}

#[test]
fn the_oldest_key_is_found_if_it_is_alone_in_its_database() {
    let keyspace = Keyspace::new(16);
    for n in 0..KEYS {
        let (db, used_ms) = if n == 0 { (0, NOW_MS - 9_000) } else { (1 + n as usize % 15, NOW_MS) };
        let mut guard = keyspace.dbs()[db].lock_write(Slot::of(&key(n)));
        guard.upsert(&key(n), NewValue::Int(n), None).0.set_access(lru(used_ms));
    }
    let (config, rng) = (
        EvictionConfig { policy: EvictionPolicy::AllkeysLru, ..EvictionConfig::default() },
        &mut fastrand::Rng::with_seed(1),
    );
    assert_eq!(number(&Evictor::default().pick(&keyspace, config, NOW_MS, rng, &|| false).unwrap()), 0);
}

/// Fills databases with keys, by their number. Returns how many of the first `victims` are not idle.
fn used_victims(keys: i64, victims: usize, describe: impl Fn(i64) -> (usize, String, bool)) -> usize {
    let keyspace = Keyspace::new(16);
    for (n, (db, name, is_idle)) in (0..keys).map(|n| (n, describe(n))) {
        let key = format!("{name}:{n}").into_bytes();
        let mut guard = keyspace.dbs()[db].lock_write(Slot::of(&key));
        guard.upsert(&key, NewValue::Int(n), None).0.set_access(lru(NOW_MS - 9_000 * i64::from(is_idle)));
    }
    let config = EvictionConfig { policy: EvictionPolicy::AllkeysLru, ..EvictionConfig::default() };
    let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(1));
    let is_used = |_: &usize| {
        let mut victim = evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap();
        victim.slot.remove(&victim.key);
        !describe(number(&victim)).2
    };
    (0..victims).filter(is_used).count()
}

#[test]
fn a_small_idle_database_is_emptied_before_a_large_one_loses_a_key() {
    assert_eq!(used_victims(5_000, 500, |n| (usize::from(n < 500), "key".into(), n < 500)), 0);
}

#[test]
fn the_keys_of_a_hash_tag_are_compared_with_those_of_other_slots() {
    for is_tag_idle in [false, true] {
        let describe = |n| (0, if n % 2 == 0 { "{tag}" } else { "key" }.into(), (n % 2 == 0) == is_tag_idle);
        assert_eq!(used_victims(10_000, 1_500, describe), 0);
    }
}

#[test]
fn few_used_keys_are_lost_if_neighbors_have_one_age() {
    for (prefix, per_tag) in [("", 1), ("", 20), ("1u", 20), ("5u", 20), ("", 200)] {
        let describe = |n: i64| (0, format!("{{{prefix}{}}}", n / per_tag), n / per_tag % 10 < 3);
        // Redis loses 20 to 80.
        let lost = used_victims(20_000, 2_000, describe);
        assert!(lost < 20, "{lost} with {per_tag} keys per tag");
    }
}

#[test]
fn among_few_keys_a_better_victim_is_found_at_once() {
    let keyspace = Keyspace::new(2);
    let write = |db: usize, n, at_ms| {
        keyspace.dbs()[db].lock_write(Slot::of(&key(n))).upsert(&key(n), NewValue::Int(n), Some(at_ms));
    };
    (0..250).for_each(|n| write(0, n, NOW_MS + 9_000));
    let config = EvictionConfig { policy: EvictionPolicy::VolatileTtl, ..EvictionConfig::default() };
    let (mut evictor, mut rng) = (Evictor::default(), fastrand::Rng::with_seed(1));
    let mut db_of_victim =
        || evictor.pick(&keyspace, config, NOW_MS, &mut rng, &|| false).unwrap().slot.db_index();
    assert_eq!(db_of_victim(), 0);
    write(1, 0, NOW_MS);
    assert_eq!(db_of_victim(), 1);
}
