//! Eviction: selects the next key to delete.
//!
//! As in Redis, the order is approximate: each database is sampled, and the best candidates from all samples are kept
//! in a pool. Under load, one larger sample supplies a whole batch of victims, called a *round*. This is faster because
//! the sampled keys can be prefetched together.
//!
//! **Invariant:** a round never outlasts the millisecond in which it began, so every victim is chosen using a fresh
//! sample, however rarely keys are evicted. To avoid sampling more than necessary, a round is sized by the number of
//! evictions in the current millisecond, or in the most recent millisecond that had evictions.
//!
//! [Blessed](Entry::is_blessed) keys are left out of the counts that guide the sampling, so a database that has only such
//! keys is not searched.
//!
//! Eviction waits for a locked slot, as a command does, because that slot may hold the best or the only candidates.

mod sweep;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::str::FromStr;

use protocol::slot::Slot;

use crate::access::{LfuConfig, lfu_score, lru_idle_ms};
use crate::db::{Keyspace, SlotGuard};
use crate::entry::Entry;
use crate::hash::hash;
use crate::prefetch::PrefetchAddress;
use crate::table::TableItem;
use sweep::{EvictableKeys, SPREAD_KEYS, STEP_KEYS, SampleCursor};

/// `maxmemory-policy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EvictionPolicy {
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileTtl,
    VolatileLrm,
    AllkeysLru,
    AllkeysLfu,
    AllkeysRandom,
    AllkeysLrm,
    #[default]
    NoEviction,
}

impl EvictionPolicy {
    /// All policies, in the order in which Redis lists them.
    pub const ALL: [EvictionPolicy; 10] = [
        EvictionPolicy::VolatileLru,
        EvictionPolicy::VolatileLfu,
        EvictionPolicy::VolatileRandom,
        EvictionPolicy::VolatileTtl,
        EvictionPolicy::VolatileLrm,
        EvictionPolicy::AllkeysLru,
        EvictionPolicy::AllkeysLfu,
        EvictionPolicy::AllkeysRandom,
        EvictionPolicy::AllkeysLrm,
        EvictionPolicy::NoEviction,
    ];

    /// Returns the name in redis.conf.
    pub const fn name(self) -> &'static str {
        match self {
            EvictionPolicy::VolatileLru => "volatile-lru",
            EvictionPolicy::VolatileLfu => "volatile-lfu",
            EvictionPolicy::VolatileRandom => "volatile-random",
            EvictionPolicy::VolatileTtl => "volatile-ttl",
            EvictionPolicy::VolatileLrm => "volatile-lrm",
            EvictionPolicy::AllkeysLrm => "allkeys-lrm",
            EvictionPolicy::AllkeysLru => "allkeys-lru",
            EvictionPolicy::AllkeysLfu => "allkeys-lfu",
            EvictionPolicy::AllkeysRandom => "allkeys-random",
            EvictionPolicy::NoEviction => "noeviction",
        }
    }

    /// Returns whether the policy depends on the access bits, which record when or how often each key is used.
    pub const fn uses_access_bits(self) -> bool {
        matches!(self, EvictionPolicy::VolatileLru | EvictionPolicy::AllkeysLru)
            || self.is_lfu()
            || self.is_lrm()
    }

    /// Whether the policy evicts the least recently modified (LRM) keys, so that only writes update a key's access
    /// bits.
    pub const fn is_lrm(self) -> bool {
        matches!(self, EvictionPolicy::VolatileLrm | EvictionPolicy::AllkeysLrm)
    }

    /// Whether only keys with an expiry can be evicted.
    pub const fn is_volatile(self) -> bool {
        use EvictionPolicy::*;
        matches!(self, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl | VolatileLrm)
    }

    /// Whether the access bits contain the frequency of accesses, not the time.
    pub const fn is_lfu(self) -> bool {
        matches!(self, EvictionPolicy::VolatileLfu | EvictionPolicy::AllkeysLfu)
    }

    const fn is_random(self) -> bool {
        matches!(self, EvictionPolicy::VolatileRandom | EvictionPolicy::AllkeysRandom)
    }

    /// Returns the key's *stamp*: the access bits or expiry from which this policy computes its score.
    fn stamp(self, entry: &Entry) -> u64 {
        match self {
            EvictionPolicy::VolatileTtl => entry.expire_at_ms().map_or(u64::MAX, |at_ms| at_ms.max(0) as u64),
            EvictionPolicy::VolatileRandom | EvictionPolicy::AllkeysRandom => 0,
            _ => entry.access().into(),
        }
    }

    /// Returns the score for a [stamp](EvictionPolicy::stamp). The key with the highest score is evicted first.
    fn score(self, stamp: u64, now_ms: i64, lfu: LfuConfig) -> u64 {
        match self {
            EvictionPolicy::VolatileTtl => u64::MAX - stamp,
            EvictionPolicy::VolatileLfu | EvictionPolicy::AllkeysLfu => lfu_score(stamp as u32, now_ms, lfu),
            EvictionPolicy::VolatileRandom | EvictionPolicy::AllkeysRandom => 0,
            _ => lru_idle_ms(stamp as u32, now_ms),
        }
    }
}

/// The error returned when parsing an unknown policy name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnknownPolicy;

impl FromStr for EvictionPolicy {
    type Err = UnknownPolicy;

    /// Parses a policy name, ignoring case.
    fn from_str(name: &str) -> Result<EvictionPolicy, UnknownPolicy> {
        EvictionPolicy::ALL
            .into_iter()
            .find(|policy| policy.name().eq_ignore_ascii_case(name))
            .ok_or(UnknownPolicy)
    }
}

/// The settings for eviction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EvictionConfig {
    pub policy: EvictionPolicy,
    /// `maxmemory-samples`: the number of keys that are sampled for each evicted key.
    pub samples: usize,
    pub lfu: LfuConfig,
}

impl Default for EvictionConfig {
    fn default() -> EvictionConfig {
        EvictionConfig { policy: EvictionPolicy::default(), samples: 5, lfu: LfuConfig::default() }
    }
}

impl EvictionConfig {
    /// Returns how many keys to sample per eviction. Sampling reads adjacent keys, which often share a hash tag and
    /// have similar ages. They are less informative than independent random keys, so one extra key is sampled to
    /// compensate. LFU gets no extra key, because a larger sample makes it more likely to evict new keys before their
    /// second use.
    fn keys_per_victim(self) -> usize {
        if self.policy.is_random() { STEP_KEYS } else { self.samples + usize::from(!self.policy.is_lfu()) }
    }
}

/// The next key to evict. It exists, and its slot is locked.
pub struct EvictionVictim<'k> {
    pub slot: SlotGuard<'k>,
    pub key: Box<[u8]>,
}

/// Why no key was selected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoVictimReason {
    /// No key is eligible under the policy.
    NoneAllowed,
    /// The caller's `gives_up` callback canceled the wait for a slot lock.
    GaveUp,
}

/// Selects keys to evict, and remembers other good candidates.
#[derive(Default)]
pub struct Evictor {
    config: EvictionConfig,
    /// At most [`POOL`] candidates, sorted with the best last. May contain duplicates.
    pool: Vec<EvictionCandidate>,
    sources: BTreeMap<usize, DbSampler>,
    /// The time of the last eviction attempt. The scores in the pool were computed for this time.
    now_ms: i64,
    /// The number of keys evicted in the millisecond `now_ms`.
    victims: usize,
    /// The number of keys evicted at the previous value of `now_ms`.
    last_victims: usize,
    /// The number of evictions left in the current round.
    victims_left: usize,
    /// The number of keys to sample per database in this round.
    sample_keys: usize,
    /// A database that has had as many keys evicted as its last sample was sized for. It must be sampled again before
    /// the next eviction.
    exhausted: Option<usize>,
}

/// The sampling state of one database.
struct DbSampler {
    sweep: SampleCursor,
    /// How many more keys may be evicted from this database before it must be sampled again.
    victims_left: usize,
}

#[derive(Clone, Copy)]
struct EvictionCandidate {
    score: u64,
    /// A random tiebreaker. Among equal scores, the lowest is evicted first.
    tiebreaker: f32,
    stamp: u64,
    db: usize,
    slot: Slot,
    hash: u64,
    /// The address of the value, or of the entry that contains it, for prefetching.
    value: PrefetchAddress,
}

impl EvictionCandidate {
    fn rank(&self) -> u128 {
        u128::from(self.score) << 32 | u128::from(!self.tiebreaker.to_bits())
    }
}

const POOL: usize = 144;
/// Maximum number of keys to sample per database and round, unless `maxmemory-samples` requires more for one eviction.
const ROUND_KEYS: usize = 256;
/// A round evicts at most `1 / ROUND_FRACTION` of the evictable keys, because its sample misses any better candidates
/// written after the round began.
const ROUND_FRACTION: usize = 128;
/// The maximum number of databases that get a full-size sample. Beyond this, all samples shrink, so that the cost per
/// eviction does not grow with the number of databases.
const FULL_SAMPLES: usize = 8;

impl Evictor {
    /// Returns the next key to evict. Polls `gives_up` while waiting for a slot lock, and stops waiting if it returns
    /// true.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn pick<'k>(
        &mut self,
        keyspace: &'k Keyspace,
        config: EvictionConfig,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<EvictionVictim<'k>, NoVictimReason> {
        if self.config != config {
            *self = Evictor { config, ..Evictor::default() };
        }
        if self.now_ms != now_ms {
            self.set_time(now_ms);
        }
        let policy = config.policy;
        // Retry if every candidate has been accessed or deleted since it was sampled, or if sampling found only empty
        // buckets.
        loop {
            let exhausted = self.exhausted.take().and_then(|db| keyspace.db(db));
            if self.victims_left == 0 || self.pool.is_empty() {
                self.begin_round(keyspace, rng, gives_up)?;
            } else if let Some(population) =
                exhausted.and_then(|db| EvictableKeys::of(db, policy.is_volatile()))
            {
                self.sample(&[population], rng, gives_up)?;
            }
            while let Some(EvictionCandidate { db, slot, hash, stamp, .. }) = self.pool.pop() {
                let Some(db) = keyspace.db(db).filter(|db| !db.is_hidden(slot)) else { continue };
                let slot = db.lock_unless(slot, gives_up).ok_or(NoVictimReason::GaveUp)?;
                self.pool.last().inspect(|next| next.value.prefetch(1));
                let is_unchanged = |entry: &&Entry| {
                    policy.stamp(entry) == stamp
                        && !entry.is_blessed()
                        && (!policy.is_volatile() || entry.has_expiry())
                };
                let Some(entry) = slot.with_hash(hash).find(is_unchanged) else { continue };
                entry.prefetch_for_reuse();
                self.count_victim(db.index());
                return Ok(EvictionVictim { key: entry.key().into(), slot });
            }
        }
    }

    /// Ends the round, and rescores the pooled candidates for the new time.
    fn set_time(&mut self, now_ms: i64) {
        let EvictionConfig { policy, lfu, .. } = self.config;
        (self.now_ms, self.last_victims, self.victims, self.victims_left) = (now_ms, self.victims, 0, 0);
        for candidate in &mut self.pool {
            candidate.score = policy.score(candidate.stamp, now_ms, lfu);
        }
        self.pool.sort_by_key(EvictionCandidate::rank);
    }

    fn count_victim(&mut self, db: usize) {
        self.victims += 1;
        self.victims_left = self.victims_left.saturating_sub(1);
        if let Some(source) = self.sources.get_mut(&db) {
            source.victims_left = source.victims_left.saturating_sub(1);
            self.exhausted = (source.victims_left == 0).then_some(db);
        }
    }

    fn begin_round(
        &mut self,
        keyspace: &Keyspace,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<(), NoVictimReason> {
        let populations = populations(keyspace, self.config.policy, rng);
        let keys: usize = populations.iter().map(|population| population.keys).sum();
        if keys == 0 {
            return Err(NoVictimReason::NoneAllowed);
        }
        if self.config.policy.is_random() {
            self.pool.clear();
        }
        let keys_per_victim = self.config.keys_per_victim();
        let expected = self.victims.max(self.last_victims);
        let victims = expected.min(ROUND_KEYS / keys_per_victim).min(keys / ROUND_FRACTION).max(1);
        let victims_of_each = (victims * FULL_SAMPLES / populations.len()).clamp(1, victims);
        self.sample_keys = victims_of_each * keys_per_victim;
        self.victims_left = victims.min(self.sample(&populations, rng, gives_up)?);
        Ok(())
    }

    /// Samples the evictable keys of each database in `populations`, and adds the best candidates to the pool. Returns
    /// how many evictions the samples are sufficient for.
    fn sample(
        &mut self,
        populations: &[EvictableKeys<'_>],
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<usize, NoVictimReason> {
        let EvictionConfig { policy, lfu, .. } = self.config;
        let now_ms = self.now_ms;
        let read_keys =
            self.sample_keys.max(SPREAD_KEYS * FULL_SAMPLES / populations.len().max(FULL_SAMPLES));
        let mut found = Vec::with_capacity(POOL + read_keys * 3 / 2);
        let mut victims = 0;
        for &population in populations {
            if found.len() > 2 * POOL {
                keep_best(&mut found);
            }
            let db = population.db.index();
            let start = found.len();
            // Databases of different sizes get samples of the same size, so breaking ties uniformly would drain small
            // databases first. Scale each tiebreaker by the fraction of keys sampled, so that a large database wins
            // proportionally more ties.
            let sampled_share = self.sample_keys.min(population.keys) as f32 / population.keys as f32;
            let source = self
                .sources
                .entry(db)
                .or_insert_with(|| DbSampler { sweep: SampleCursor::new(rng), victims_left: 0 });
            source.sweep.sample(population, read_keys, gives_up, |slot, entry| {
                let stamp = policy.stamp(entry);
                found.push(EvictionCandidate {
                    score: policy.score(stamp, now_ms, lfu),
                    tiebreaker: rng.f32() * sampled_share,
                    stamp,
                    db,
                    slot,
                    hash: hash(entry.key()),
                    value: entry
                        .object_arc()
                        .map_or(entry.address(), |object| PrefetchAddress::of(&**object)),
                });
            })?;
            while policy.is_lfu() && found.len() - start > self.sample_keys {
                found.swap_remove(rng.usize(start..found.len()));
            }
            source.victims_left = (found.len() - start).div_ceil(self.config.keys_per_victim());
            victims += source.victims_left;
        }
        keep_best(&mut found);
        found.sort_unstable_by_key(EvictionCandidate::rank);
        found.append(&mut self.pool);
        // `found` consists of two sorted runs, so use the stable sort, which only has to merge them.
        found.sort_by_key(EvictionCandidate::rank);
        let best = &found[found.len().saturating_sub(POOL)..];
        self.pool.reserve_exact(best.len());
        self.pool.extend_from_slice(best);
        Ok(victims)
    }
}

/// Returns the databases to sample. A random policy does not compare keys, so it samples a single database, chosen at
/// random and weighted by key count.
fn populations<'k>(
    keyspace: &'k Keyspace,
    policy: EvictionPolicy,
    rng: &mut fastrand::Rng,
) -> Vec<EvictableKeys<'k>> {
    let all = keyspace.dbs().iter().filter_map(|db| EvictableKeys::of(db, policy.is_volatile()));
    let mut keys = 0;
    let replaces_earlier = |population: &EvictableKeys<'_>| {
        keys += population.keys;
        rng.usize(..keys) < population.keys
    };
    match policy {
        EvictionPolicy::NoEviction => Vec::new(),
        EvictionPolicy::VolatileRandom | EvictionPolicy::AllkeysRandom => {
            Vec::from_iter(all.filter(replaces_earlier).reduce(|_, later| later))
        }
        _ => all.collect(),
    }
}

fn keep_best(candidates: &mut Vec<EvictionCandidate>) {
    if candidates.len() > POOL {
        candidates.select_nth_unstable_by_key(POOL, |candidate| Reverse(candidate.rank()));
        candidates.truncate(POOL);
    }
}

#[cfg(test)]
mod quality_tests;
#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
