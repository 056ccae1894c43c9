//! Eviction: selects the next key to delete.
//!
//! As in Redis, the order is approximate: a few random keys are sampled, and the best candidates of all
//! samples are kept in a small pool. Slots are selected in proportion to their number of keys.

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

/// A key that can be evicted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Victim {
    pub db: usize,
    pub slot: Slot,
    pub key: Box<[u8]>,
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

impl Bucket {
    fn try_lock(self, keyspace: &Keyspace) -> Option<(Bucket, SlotGuard<'_>)> {
        Some((self, keyspace.db(self.db)?.try_lock(self.slot)?))
    }
}

struct Candidate {
    score: u64,
    victim: Victim,
}

const POOL: usize = 16;
/// The maximum number of attempts if all candidates were deleted meanwhile.
const ROUNDS: usize = 16;

impl Evictor {
    /// Returns the next key to evict; `None` if the policy does not allow any.
    ///
    /// Keys in locked slots are skipped, because a slow script may hold the lock. If the key was deleted
    /// before the caller locks its slot, the caller must call this again.
    ///
    /// Requires: this thread has locked no slot.
    pub fn pick(
        &mut self,
        keyspace: &Keyspace,
        knobs: Knobs,
        now_ms: i64,
        rng: &mut fastrand::Rng,
    ) -> Option<Victim> {
        if knobs.policy == Policy::NoEviction {
            return None;
        }
        if self.policy != knobs.policy {
            // Scores of different policies cannot be compared.
            self.pool.clear();
            self.policy = knobs.policy;
        }
        let population = Population::new(keyspace, knobs.policy.is_volatile());
        for _ in 0..ROUNDS {
            if knobs.policy.is_random() {
                match population.pick(rng) {
                    None => continue,
                    victim => return victim,
                }
            }
            self.add_samples(&population, knobs, now_ms, rng);
            while let Some(Candidate { victim, .. }) = self.pool.pop() {
                if victim.exists(keyspace, knobs.policy) {
                    return Some(victim);
                }
            }
        }
        None
    }

    /// Samples at least `knobs.samples` keys, if there are as many.
    fn add_samples(
        &mut self,
        population: &Population<'_>,
        knobs: Knobs,
        now_ms: i64,
        rng: &mut fastrand::Rng,
    ) {
        let mut sampled = 0;
        // The slots that were drawn earlier may be empty by now.
        for _ in 0..knobs.samples.max(1) + self.ahead.len() {
            let Some((db, slot)) = population.draw(rng) else { return };
            db.prefetch_slot(slot);
            let drawn = Bucket { db: db.index(), slot, hash: rng.u64(..) };
            let Some((Bucket { db, slot, hash }, guard)) = self.advance(population.keyspace, drawn) else {
                continue;
            };
            sampled += guard.sample(population.is_volatile, hash, |entry| {
                self.add_candidate(knobs.policy.score(entry, now_ms, knobs.lfu), db, slot, entry);
            });
            if sampled >= knobs.samples {
                return;
            }
        }
    }

    /// Adds a bucket to those ahead, and locks the first one.
    fn advance<'k>(&mut self, keyspace: &'k Keyspace, drawn: Bucket) -> Option<(Bucket, SlotGuard<'k>)> {
        let [first, second, third] = self.ahead;
        self.ahead = [second, third, Some(drawn)];
        if let Some((bucket, guard)) = third.and_then(|bucket| bucket.try_lock(keyspace)) {
            guard.prefetch_bucket(bucket.hash);
        }
        if let Some((bucket, guard)) = second.and_then(|bucket| bucket.try_lock(keyspace)) {
            guard.prefetch_sample(bucket.hash);
        }
        first?.try_lock(keyspace)
    }

    fn add_candidate(&mut self, score: u64, db: usize, slot: Slot, entry: &Entry) {
        let is_full = self.pool.len() == POOL;
        if is_full && self.pool[0].score >= score {
            return;
        }
        let is_same = |known: &Victim| known.slot == slot && known.db == db && *known.key == *entry.key();
        if self.pool.iter().any(|known| is_same(&known.victim)) {
            return;
        }
        if is_full {
            self.pool.remove(0);
        }
        let at = self.pool.partition_point(|candidate| candidate.score < score);
        self.pool.insert(at, Candidate { score, victim: Victim::of(db, slot, entry) });
    }
}

impl Victim {
    fn of(db: usize, slot: Slot, entry: &Entry) -> Victim {
        Victim { db, slot, key: entry.key().into() }
    }

    fn exists(&self, keyspace: &Keyspace, policy: Policy) -> bool {
        let Some(db) = keyspace.db(self.db) else { return false };
        let Some(guard) = db.try_lock(self.slot).filter(|_| !db.is_hidden(self.slot)) else { return false };
        let is_allowed = |entry: &Entry| !policy.is_volatile() || entry.expire_at_ms().is_some();
        guard.get(&self.key).is_some_and(is_allowed)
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

    /// Returns a random key.
    fn pick(&self, rng: &mut fastrand::Rng) -> Option<Victim> {
        let (db, slot) = self.draw(rng)?;
        let guard = db.try_lock(slot)?;
        let entry = if self.is_volatile { guard.random_expiring(rng) } else { guard.random(rng) }?;
        Some(Victim::of(db.index(), slot, entry))
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
