//! Ranks each victim against the exact policy, beside a model of the eviction in Redis.

use std::collections::BTreeMap;

use protocol::Slot;

use super::{EvictionConfig, EvictionPolicy, Evictor};
use crate::access::{LfuConfig, lfu_with, lru};
use crate::{Keyspace, NewValue, PartitionLayout};

const START_MS: i64 = 1_700_000_000_000;
const KEYS: usize = 2_000;
const BURSTS: usize = 20;

#[derive(Debug)]
struct Scenario {
    policy: EvictionPolicy,
    /// The share of each database in the keys.
    db_percents: &'static [usize],
    /// So many consecutive keys have one hash tag, and are used together.
    keys_per_tag: usize,
    burst: usize,
    idle_ms: i64,
    /// The share of the tags that are used, or get a new expiry, between two bursts.
    renewed_percent: u32,
    /// All keys are equally good victims.
    is_tied: bool,
    is_cluster: bool,
}

impl Scenario {
    fn draw(rng: &mut fastrand::Rng) -> Scenario {
        fn one_of<T: Copy>(rng: &mut fastrand::Rng, values: &[T]) -> T {
            values[rng.usize(..values.len())]
        }
        let ranking = EvictionPolicy::ALL.into_iter().filter(|policy| policy.uses_access_bits());
        Scenario {
            policy: one_of(rng, &Vec::from_iter(ranking.chain([EvictionPolicy::VolatileTtl; 3]))),
            db_percents: one_of(rng, &[&[100][..], &[100], &[97, 3], &[5, 95], &[2, 70, 20, 8]]),
            keys_per_tag: one_of(rng, &[1, 1, 10, 50]),
            burst: one_of(rng, &[1, 3, 10, 40]),
            idle_ms: one_of(rng, &[1, 1_000, 90_000]),
            renewed_percent: one_of(rng, &[5, 40, 90]),
            is_tied: rng.u32(..5) == 0,
            is_cluster: rng.bool(),
        }
    }

    fn db_of(&self, key: usize) -> usize {
        let ends = self.db_percents.iter().scan(0, |sum, percent| {
            *sum += percent;
            Some(*sum)
        });
        ends.take_while(|&end| end <= key * 100 / KEYS).count()
    }

    /// Returns the counter, the second of the last use or the expiry. The exact policy evicts the lowest first.
    fn draw_worth(&self, now_ms: i64, is_first: bool, rng: &mut fastrand::Rng) -> i64 {
        let spread = |most: i64, rng: &mut fastrand::Rng| if self.is_tied { 0 } else { rng.i64(0..most) };
        match self.policy {
            policy if policy.is_lfu() => 5 + spread(4, rng),
            EvictionPolicy::VolatileTtl if self.is_tied => 2 * START_MS,
            EvictionPolicy::VolatileTtl => now_ms + [2_000, 86_400_000][rng.usize(..2)],
            _ if is_first || self.is_tied => START_MS / 1_000 - spread(100, rng),
            _ => now_ms / 1_000,
        }
    }
}

trait Cache {
    fn write(&mut self, key: usize, worth: i64);
    fn evict(&mut self, now_ms: i64, rng: &mut fastrand::Rng) -> usize;
}

struct Balas<'s> {
    scenario: &'s Scenario,
    keyspace: Keyspace,
    evictor: Evictor,
}

impl Balas<'_> {
    fn new(scenario: &Scenario) -> Balas<'_> {
        let partitions =
            if scenario.is_cluster { PartitionLayout::PER_SLOT } else { PartitionLayout::standalone(16, 1) };
        Balas { scenario, keyspace: Keyspace::with_partitions(4, partitions), evictor: Evictor::default() }
    }
}

impl Cache for Balas<'_> {
    fn write(&mut self, key: usize, worth: i64) {
        let (name, policy) =
            (format!("{{{}}}:{key}", key / self.scenario.keys_per_tag), self.scenario.policy);
        let mut slot = self.keyspace.dbs()[self.scenario.db_of(key)].lock_write(Slot::of(name.as_bytes()));
        let (expiry_ms, access) = match policy {
            EvictionPolicy::VolatileTtl => (worth, 0),
            _ if policy.is_lfu() => (2 * START_MS, lfu_with(worth as u8, START_MS)),
            _ => (2 * START_MS, lru(worth * 1_000)),
        };
        slot.upsert(name.as_bytes(), NewValue::Int(1), Some(expiry_ms)).0.set_access(access);
    }

    fn evict(&mut self, now_ms: i64, rng: &mut fastrand::Rng) -> usize {
        let lfu = LfuConfig { decay_time_min: 0, ..LfuConfig::default() };
        let config = EvictionConfig { policy: self.scenario.policy, lfu, ..EvictionConfig::default() };
        let mut victim = self.evictor.pick(&self.keyspace, config, now_ms, rng, &|| false).unwrap();
        victim.slot.remove(&victim.key).unwrap();
        str::from_utf8(&victim.key).unwrap().rsplit(':').next().unwrap().parse().unwrap()
    }
}

/// Adds five random keys of each database to a pool of 16. Unlike Redis, it knows when a candidate has changed.
struct Stock<'s> {
    scenario: &'s Scenario,
    worths: Vec<Option<i64>>,
    pool: Vec<usize>,
}

impl Cache for Stock<'_> {
    fn write(&mut self, key: usize, worth: i64) {
        self.worths[key] = Some(worth);
    }

    fn evict(&mut self, _: i64, rng: &mut fastrand::Rng) -> usize {
        let mut first = 0;
        for percent in self.scenario.db_percents {
            let keys = first..first + KEYS * percent / 100;
            let drawn = (0..1_000).map(|_| rng.usize(keys.clone()));
            self.pool.extend(drawn.filter(|&key| self.worths[key].is_some()).take(5));
            first = keys.end;
        }
        self.pool.retain(|&key| self.worths[key].is_some());
        self.pool.sort_by_key(|&key| (self.worths[key], key));
        self.pool.dedup();
        self.pool.truncate(16);
        self.worths[self.pool[0]] = None;
        self.pool[0]
    }
}

struct Victim {
    db: usize,
    /// The share of all keys that the exact policy would have evicted before it.
    rank: f64,
}

/// Runs a scenario. After each burst, the victims are written again.
fn victims(scenario: &Scenario, cache: &mut dyn Cache, seed: u64) -> Vec<Victim> {
    let [mut load_rng, mut own_rng] = [seed, !seed].map(fastrand::Rng::with_seed);
    let (mut worths, mut counts) = (vec![None; KEYS], BTreeMap::<i64, usize>::new());
    let (mut now_ms, mut victims) = (START_MS, Vec::new());
    for burst in 0..BURSTS {
        for first in (0..KEYS).step_by(scenario.keys_per_tag) {
            let worth = scenario.draw_worth(now_ms, burst == 0, &mut load_rng);
            let is_renewed = load_rng.u32(..100) < scenario.renewed_percent;
            for (key, known) in worths.iter_mut().enumerate().skip(first).take(scenario.keys_per_tag) {
                if known.is_none() || is_renewed && *known != Some(worth) {
                    known.replace(worth).inspect(|old| *counts.entry(*old).or_default() -= 1);
                    *counts.entry(worth).or_default() += 1;
                    cache.write(key, worth);
                }
            }
        }
        for _ in 0..scenario.burst {
            let key = cache.evict(now_ms, &mut own_rng);
            let worth = worths[key].take().unwrap();
            *counts.entry(worth).or_default() -= 1;
            let better: usize = counts.range(..worth).map(|(_, count)| count).sum();
            victims.push(Victim { db: scenario.db_of(key), rank: better as f64 / KEYS as f64 });
        }
        now_ms += scenario.idle_ms;
    }
    victims
}

/// Returns the mean rank, and the square of its standard error.
fn mean_rank(victims: &[Victim]) -> (f64, f64) {
    let count = victims.len() as f64;
    let mean = victims.iter().map(|victim| victim.rank).sum::<f64>() / count;
    (mean, victims.iter().map(|victim| (victim.rank - mean).powi(2)).sum::<f64>() / count / count)
}

#[test]
fn victims_are_at_least_as_good_as_with_five_samples_in_redis() {
    let (mut failures, mut sums) = (Vec::new(), [0.0; 2]);
    for seed in 0..40 {
        let scenario = &Scenario::draw(&mut fastrand::Rng::with_seed(seed));
        let own = victims(scenario, &mut Balas::new(scenario), seed);
        let stock =
            victims(scenario, &mut Stock { scenario, worths: vec![None; KEYS], pool: Vec::new() }, seed);
        let [(own_rank, own_variance), (stock_rank, stock_variance)] =
            [&own, &stock].map(|all| mean_rank(all));
        sums = [sums[0] + own_rank, sums[1] + stock_rank];
        // Both are samples, so a single scenario must only be within the noise.
        if own_rank > stock_rank + 0.01 + 3.0 * (own_variance + stock_variance).sqrt() {
            failures.push(format!("seed {seed}: rank {own_rank:.3} against {stock_rank:.3} in {scenario:?}"));
        }
        for (db, &percent) in scenario.db_percents.iter().enumerate().filter(|_| scenario.is_tied) {
            let lost = own.iter().filter(|victim| victim.db == db).count() as f64;
            let share = (own.len() * percent) as f64 / 100.0;
            if lost > share + 2.0 + 4.0 * share.sqrt() {
                failures.push(format!(
                    "seed {seed}: database {db} loses {lost} keys, not {share}, in {scenario:?}"
                ));
            }
        }
    }
    println!("The sums of the mean ranks of Balas and Redis are {sums:.3?}.");
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(sums[0] <= sums[1], "{sums:?}");
}
