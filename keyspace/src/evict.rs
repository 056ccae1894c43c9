//! Eviction: selects the next key to delete.
//!
//! As in Redis, the order is approximate: a few random keys are sampled, and the best candidates of all
//! samples are kept in a small pool. Slots are selected in proportion to their number of keys. Each database
//! also gets a sample of its own, because one with few keys may have the oldest.
//!
//! Eviction waits for a locked slot as a command does. That slot may have the best keys, or the only ones.

use std::str::FromStr;

use protocol::slot::Slot;

use crate::access::{LfuKnobs, lfu_counter, lru_idle_ms};
use crate::census::Visible;
use crate::db::{Db, Keyspace, SlotGuard};
use crate::entry::Entry;
use crate::table::Item;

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

    const fn is_random(self) -> bool {
        matches!(self, Policy::VolatileRandom | Policy::AllkeysRandom)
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
            _ => lru_idle_ms(entry.access(), now_ms),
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

/// Selects keys to evict, and remembers other good candidates.
#[derive(Default)]
pub struct Evictor {
    policy: Policy,
    /// At most [`POOL`] candidates, with the highest score at the end.
    pool: Vec<Candidate>,
    /// The next buckets to sample. As one moves to the front, its slot is prefetched, then the bucket, and then its keys.
    ahead: [Option<Bucket>; 3],
}

#[derive(Clone, Copy)]
struct Bucket {
    db: usize,
    slot: Slot,
    hash: u64,
}

struct Candidate {
    score: u64,
    db: usize,
    slot: Slot,
    key: Box<[u8]>,
}

const POOL: usize = 16;

impl Evictor {
    /// Returns the next key to evict. For `gives_up`, see [`Db::lock_unless`].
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
        let policy = knobs.policy;
        if self.policy != policy {
            // Scores of different policies cannot be compared.
            self.pool.clear();
            self.policy = policy;
        }
        // A round finds nothing only if other threads have removed or used the sampled keys.
        loop {
            let population = Population::new(keyspace, policy.is_volatile());
            if policy == Policy::NoEviction || population.total == 0 {
                return Err(NoVictim::NoneAllowed);
            }
            self.add_samples(&population, knobs, now_ms, rng, gives_up)?;
            if !policy.is_random() && population.has_several_dbs() {
                self.sample_each_db(&population, knobs, now_ms, rng, gives_up)?;
            }
            while let Some(Candidate { score, db, slot, key }) = self.pool.pop() {
                let Some(db) = keyspace.db(db).filter(|db| !db.is_hidden(slot)) else { continue };
                let slot = db.lock_unless(slot, gives_up).ok_or(NoVictim::GaveUp)?;
                let entry =
                    slot.get(&key).filter(|entry| !policy.is_volatile() || entry.expire_at_ms().is_some());
                if entry.is_some_and(|entry| {
                    policy.is_random() || policy.score(entry, now_ms, knobs.lfu) >= score
                }) {
                    return Ok(Victim { slot, key });
                }
            }
        }
    }

    /// Samples at least `knobs.samples` keys, if there are as many. A random policy gets one candidate.
    fn add_samples(
        &mut self,
        population: &Population<'_>,
        knobs: Knobs,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<(), NoVictim> {
        let (dbs, mut sampled) = (population.keyspace.dbs(), 0);
        // The slots that were drawn earlier may be empty by now.
        for _ in 0..knobs.samples.max(1) + self.ahead.len() {
            let Some((db, slot)) = population.draw(rng) else { break };
            let drawn = Bucket { db: db.index(), slot, hash: rng.u64(..) };
            let Some(Bucket { db, slot, hash }) = self.advance(dbs, drawn) else { continue };
            let mut guard = dbs[db].lock_unless(slot, gives_up).ok_or(NoVictim::GaveUp)?;
            if knobs.policy.is_random() {
                // Taking more than one key would prefer the slots with full buckets.
                guard.sample(population.is_volatile, hash, |entry| {
                    sampled += 1;
                    if rng.usize(..sampled) == 0 {
                        self.pool.clear();
                        self.add_candidate(0, db, slot, entry);
                    }
                });
                break;
            }
            sampled += guard.sample(population.is_volatile, hash, |entry| {
                self.add_candidate(knobs.policy.score(entry, now_ms, knobs.lfu), db, slot, entry);
            });
            if sampled >= knobs.samples {
                break;
            }
        }
        Ok(())
    }

    /// Samples one bucket of each database that has keys.
    fn sample_each_db(
        &mut self,
        population: &Population<'_>,
        knobs: Knobs,
        now_ms: i64,
        rng: &mut fastrand::Rng,
        gives_up: &dyn Fn() -> bool,
    ) -> Result<(), NoVictim> {
        for (db, census, keys) in population.censuses(0).filter(|(.., keys)| *keys > 0) {
            let Some(slot) = census.slot_of_key(rng.u64(..keys as u64)) else { continue };
            let mut guard = db.lock_unless(slot, gives_up).ok_or(NoVictim::GaveUp)?;
            guard.sample(population.is_volatile, rng.u64(..), |entry| {
                self.add_candidate(knobs.policy.score(entry, now_ms, knobs.lfu), db.index(), slot, entry);
            });
        }
        Ok(())
    }

    /// Adds a bucket to those ahead, and returns the first one.
    fn advance(&mut self, dbs: &[Db], drawn: Bucket) -> Option<Bucket> {
        let [first, second, third] = self.ahead;
        self.ahead = [second, third, Some(drawn)];
        dbs[drawn.db].prefetch_slot(drawn.slot);
        if let Some(Bucket { db, slot, hash }) = third {
            dbs[db].prefetch_bucket(slot, hash);
        }
        if let Some(Bucket { db, slot, hash }) = second
            && let Some(guard) = dbs[db].try_lock(slot)
        {
            guard.prefetch_sample(hash);
        }
        first
    }

    fn add_candidate(&mut self, score: u64, db: usize, slot: Slot, entry: &Entry) {
        let is_full = self.pool.len() == POOL;
        if is_full && self.pool[0].score >= score {
            return;
        }
        let is_same = |known: &Candidate| known.slot == slot && known.db == db && *known.key == *entry.key();
        if self.pool.iter().any(is_same) {
            return;
        }
        if is_full {
            self.pool.remove(0);
        }
        let at = self.pool.partition_point(|candidate| candidate.score < score);
        self.pool.insert(at, Candidate { score, db, slot, key: entry.key().into() });
    }
}

/// The keys from which samples are taken: all, or those with an expiry.
struct Population<'a> {
    keyspace: &'a Keyspace,
    is_volatile: bool,
    total: usize,
    /// The first database with keys, and their number. Usually, it is the only one.
    first: Option<(&'a Db, Visible<'a>, usize)>,
}

impl<'a> Population<'a> {
    fn new(keyspace: &'a Keyspace, is_volatile: bool) -> Population<'a> {
        let mut population = Population { keyspace, is_volatile, total: 0, first: None };
        let mut used = population.censuses(0).filter(|(.., keys)| *keys > 0);
        population.first = used.next();
        population.total = population.first.into_iter().chain(used).map(|(.., keys)| keys).sum();
        population
    }

    fn has_several_dbs(&self) -> bool {
        self.first.is_some_and(|(.., keys)| keys < self.total)
    }

    /// Returns the databases from `from` on that were used, with their numbers of keys.
    fn censuses(&self, from: usize) -> impl Iterator<Item = (&'a Db, Visible<'a>, usize)> + use<'a> {
        let is_volatile = self.is_volatile;
        self.keyspace.dbs()[from..].iter().filter_map(move |db| {
            let census = if is_volatile { db.visible_expires() } else { db.visible_keys() };
            census.map(|census| (db, census, census.total()))
        })
    }

    /// Returns the slot of a random key.
    fn draw(&self, rng: &mut fastrand::Rng) -> Option<(&'a Db, Slot)> {
        let first = self.first?;
        let mut left = rng.usize(..self.total);
        for (db, census, keys) in std::iter::once(first).chain(self.censuses(first.0.index() + 1)) {
            if left < keys {
                return census.slot_of_key(left as u64).map(|slot| (db, slot));
            }
            left -= keys;
        }
        // Keys were removed meanwhile.
        None
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
