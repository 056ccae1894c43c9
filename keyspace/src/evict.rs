//! Eviction: selects the next key to delete.
//!
//! As in Redis, the order is approximate: a victim is the best of `maxmemory-samples` keys of each database. But one larger
//! sample serves many victims, because its keys can be loaded from memory together.
//!
//! Eviction waits for a locked slot as a command does. That slot may have the best keys, or the only ones.

mod sweep;

use std::cmp::Reverse;
use std::str::FromStr;

use protocol::slot::Slot;

use crate::access::{LfuKnobs, lfu_counter, lru_idle_ms};
use crate::db::{Keyspace, SlotGuard};
use crate::entry::Entry;
use crate::hash::hash;
use crate::prefetch::Address;
use crate::table::Item;
use sweep::{MIN_STEP_KEYS, Population, Sweep};

/// `maxmemory-policy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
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

impl Policy {
    /// All policies, in the order of Redis.
    pub const ALL: [Policy; 10] = [
        Policy::VolatileLru,
        Policy::VolatileLfu,
        Policy::VolatileRandom,
        Policy::VolatileTtl,
        Policy::VolatileLrm,
        Policy::AllkeysLru,
        Policy::AllkeysLfu,
        Policy::AllkeysRandom,
        Policy::AllkeysLrm,
        Policy::NoEviction,
    ];

    /// Returns the name in redis.conf.
    pub const fn name(self) -> &'static str {
        match self {
            Policy::VolatileLru => "volatile-lru",
            Policy::VolatileLfu => "volatile-lfu",
            Policy::VolatileRandom => "volatile-random",
            Policy::VolatileTtl => "volatile-ttl",
            Policy::VolatileLrm => "volatile-lrm",
            Policy::AllkeysLrm => "allkeys-lrm",
            Policy::AllkeysLru => "allkeys-lru",
            Policy::AllkeysLfu => "allkeys-lfu",
            Policy::AllkeysRandom => "allkeys-random",
            Policy::NoEviction => "noeviction",
        }
    }

    /// Whether the policy depends on the access bits.
    pub const fn goes_by_access(self) -> bool {
        matches!(self, Policy::VolatileLru | Policy::AllkeysLru) || self.is_lfu() || self.is_lrm()
    }

    /// Whether the access bits contain the time of the last change (least recently modified).
    pub const fn is_lrm(self) -> bool {
        matches!(self, Policy::VolatileLrm | Policy::AllkeysLrm)
    }

    /// Whether only keys with an expiry can be evicted.
    pub const fn is_volatile(self) -> bool {
        use Policy::*;
        matches!(self, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl | VolatileLrm)
    }

    /// Whether the access bits contain the frequency of accesses, not the time.
    pub const fn is_lfu(self) -> bool {
        matches!(self, Policy::VolatileLfu | Policy::AllkeysLfu)
    }

    /// Returns the score of a key. The key with the highest score is evicted first.
    fn score(self, entry: &Entry, now_ms: i64, lfu: LfuKnobs) -> u64 {
        match self {
            Policy::VolatileTtl => {
                u64::MAX - entry.expire_at_ms().map_or(u64::MAX, |at_ms| at_ms.max(0) as u64)
            }
            Policy::VolatileLfu | Policy::AllkeysLfu => {
                (u8::MAX - lfu_counter(entry.access(), now_ms, lfu)) as u64
            }
            Policy::VolatileRandom | Policy::AllkeysRandom => 0,
            _ => lru_idle_ms(entry.access(), now_ms),
        }
    }

    /// Returns a number that changes when a command changes the score of a key.
    fn stamp(self, entry: &Entry) -> u32 {
        match self {
            Policy::VolatileTtl => entry.expire_at_ms().unwrap_or(0) as u32,
            Policy::VolatileRandom | Policy::AllkeysRandom => 0,
            _ => entry.access(),
        }
    }
}

/// There is no policy with this name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnknownPolicy;

impl FromStr for Policy {
    type Err = UnknownPolicy;

    /// Parses the name of a policy. Upper and lower case are equal.
    fn from_str(name: &str) -> Result<Policy, UnknownPolicy> {
        Policy::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name)).ok_or(UnknownPolicy)
    }
}

/// The settings for eviction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Knobs {
    pub policy: Policy,
    /// `maxmemory-samples`: the number of keys that are sampled for each evicted key.
    pub samples: usize,
    pub lfu: LfuKnobs,
}

impl Default for Knobs {
    fn default() -> Knobs {
        Knobs { policy: Policy::default(), samples: 5, lfu: LfuKnobs::default() }
    }
}

/// The next key to evict. It exists, and its slot is locked.
pub struct Victim<'k> {
    pub slot: SlotGuard<'k>,
    pub key: Box<[u8]>,
}

/// Why no key was selected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoVictim {
    /// The policy allows none of the keys.
    NoneAllowed,
    /// The caller did not want to wait for a slot any longer.
    GaveUp,
}

/// Selects keys to evict, and remembers the next ones.
#[derive(Default)]
pub struct Evictor {
    knobs: Knobs,
    sweep: Sweep,
    /// At most [`MAX_CANDIDATES`], with the best one at the end.
    candidates: Vec<Candidate>,
}

#[derive(Clone, Copy)]
struct Candidate {
    score: u64,
    /// Random. It decides between equal scores.
    lot: u16,
    stamp: u32,
    db: usize,
    slot: Slot,
    hash: u64,
    /// The value, or the entry that contains it.
    value: Address,
}

impl Candidate {
    fn rank(&self) -> u128 {
        u128::from(self.score) << 16 | u128::from(self.lot)
    }
}

/// The size of the samples of all databases together, unless there are many. Reading so many keys takes about 30 µs.
const SAMPLE_KEYS: usize = 256;
/// Keys that are written after a sample wait for at most this many victims before they can be evicted.
const MAX_CANDIDATES: usize = 64;

impl Evictor {
    /// Returns the next key to evict. For `gives_up`, see [`Db::lock_unless`](crate::Db::lock_unless).
    ///
    /// Requires: this thread has locked no slot.
    pub fn pick<'k>(
        &mut self,
        keyspace: &'k Keyspace,
        knobs: Knobs,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<Victim<'k>, NoVictim> {
        if std::mem::replace(&mut self.knobs, knobs) != knobs {
            self.candidates.clear();
        }
        let policy = knobs.policy;
        loop {
            while let Some(Candidate { db, slot, hash, stamp, .. }) = self.candidates.pop() {
                let Some(db) = keyspace.db(db).filter(|db| !db.is_hidden(slot)) else { continue };
                let slot = db.lock_unless(slot, gives_up).ok_or(NoVictim::GaveUp)?;
                self.candidates.last().inspect(|next| next.value.prefetch(1));
                let is_unchanged = |entry: &&Entry| {
                    policy.stamp(entry) == stamp && (!policy.is_volatile() || entry.has_expiry())
                };
                let Some(entry) = slot.with_hash(hash).find(is_unchanged) else { continue };
                entry.prefetch_for_reuse();
                return Ok(Victim { key: entry.key().into(), slot });
            }
            self.find_candidates(keyspace, now_ms, rng, gives_up)?;
        }
    }

    /// Samples each database, because one with few keys may have the oldest. It can find nothing, if it reads only empty buckets.
    #[inline(never)]
    fn find_candidates(
        &mut self,
        keyspace: &Keyspace,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<(), NoVictim> {
        let Knobs { policy, samples, lfu } = self.knobs;
        let populations = populations(keyspace, policy, rng);
        let share = SAMPLE_KEYS.checked_div(populations.len()).ok_or(NoVictim::NoneAllowed)?;
        let wanted = share.max(samples * MIN_STEP_KEYS);
        let (mut found, mut min_score) = (Vec::with_capacity(SAMPLE_KEYS * 3 / 2), 0);
        for population in populations {
            let (db, start) = (population.db.index(), found.len());
            self.sweep.sample(population, wanted, rng.usize(..), gives_up, |slot, entry| {
                found.push(Candidate {
                    score: policy.score(entry, now_ms, lfu),
                    lot: rng.u16(..),
                    stamp: policy.stamp(entry),
                    db,
                    slot,
                    hash: hash(entry.key()),
                    value: entry.object_arc().map_or(entry.address(), |object| Address::of(&**object)),
                });
            })?;
            let quota = (found.len() - start) / samples.max(1);
            // When these are evicted, the database may have more such keys. Worse ones must wait for the next sample.
            min_score = min_score.max(keep_best(&mut found, start, quota));
            keep_best(&mut found, 0, MAX_CANDIDATES);
        }
        self.candidates.extend(found.iter().filter(|candidate| candidate.score >= min_score));
        self.candidates.sort_unstable_by_key(Candidate::rank);
        Ok(())
    }
}

/// Returns the databases to sample. A random policy has nothing to compare, so it gets the database of one random key.
fn populations<'k>(keyspace: &'k Keyspace, policy: Policy, rng: &mut fastrand::Rng) -> Vec<Population<'k>> {
    let all = keyspace.dbs().iter().filter_map(|db| Population::of(db, policy.is_volatile()));
    let mut keys = 0;
    let replaces_earlier = |population: &Population<'_>| {
        keys += population.keys;
        rng.usize(..keys) < population.keys
    };
    match policy {
        Policy::NoEviction => Vec::new(),
        Policy::VolatileRandom | Policy::AllkeysRandom => {
            Vec::from_iter(all.filter(replaces_earlier).reduce(|_, later| later))
        }
        _ => all.collect(),
    }
}

/// Of the candidates from `start` on, keeps the best `count`, and at least one. Returns their lowest score, or 0 without any.
fn keep_best(candidates: &mut Vec<Candidate>, start: usize, count: usize) -> u64 {
    let Some(last) = count.max(1).min(candidates.len() - start).checked_sub(1) else { return 0 };
    let score =
        candidates[start..].select_nth_unstable_by_key(last, |candidate| Reverse(candidate.rank())).1.score;
    candidates.truncate(start + last + 1);
    score
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
