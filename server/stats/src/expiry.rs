//! Active expiry statistics, for INFO.

use keyspace::expire::ExpireStepStats;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The weight of the latest cycle in the moving average of the expired fraction, as in Redis.
const STALE_WEIGHT: f64 = 0.05;
/// The weight of the latest cycle in the moving average of the TTL.
const TTL_WEIGHT: f64 = 0.1;

/// Statistics on the volatile keys visited by one expire cycle.
#[derive(Default)]
pub struct ExpirySample {
    met: usize,
    expired: usize,
    /// For each database, the number of visited keys that had not expired, and the sum of their TTLs in milliseconds.
    alive: BTreeMap<usize, (usize, u128)>,
}

impl ExpirySample {
    pub fn add(&mut self, step: &ExpireStepStats) {
        self.met += step.met;
        self.expired += step.expired;
        if step.met > step.expired {
            let (keys, ttl_sum_ms) = self.alive.entry(step.db).or_default();
            *keys += step.met - step.expired;
            *ttl_sum_ms += step.ttl_sum_ms;
        }
    }
}

#[derive(Clone, Copy, Default)]
pub struct ExpireCycleTotals {
    /// The moving average of the fraction of visited keys that had expired.
    pub stale_share: f64,
    /// The number of cycles that hit their time limit.
    pub time_cap_reached: u64,
    pub time: Duration,
}

#[derive(Default)]
pub struct ExpiryStats {
    totals: Mutex<ExpireCycleTotals>,
    /// The moving average of the time to live, for the databases with keys that expire.
    ttl_ms: Mutex<BTreeMap<usize, f64>>,
    /// The number of keys that active expiry has removed.
    active_keys: AtomicU64,
    /// The number of expired hash fields, whether removed lazily by a command or by the expire cycle.
    fields: AtomicU64,
    /// The part of `fields` that the expire cycle has removed.
    active_fields: AtomicU64,
}

impl ExpiryStats {
    /// Records a cycle. `has_expiries` says whether a database still has keys that expire.
    pub fn note(
        &self,
        sample: &ExpirySample,
        took: Duration,
        budget: Duration,
        has_expiries: impl Fn(usize) -> bool,
    ) {
        let mut totals = self.totals.lock();
        let share = sample.expired as f64 / sample.met.max(1) as f64;
        totals.stale_share += (share - totals.stale_share) * STALE_WEIGHT;
        totals.time_cap_reached += u64::from(took > budget);
        totals.time += took;
        let mut ttl_ms = self.ttl_ms.lock();
        for (&db, &(keys, ttl_sum_ms)) in &sample.alive {
            let latest = ttl_sum_ms as f64 / keys as f64;
            let average = ttl_ms.entry(db).or_insert(latest);
            *average += (latest - *average) * TTL_WEIGHT;
        }
        ttl_ms.retain(|&db, _| has_expiries(db));
    }

    pub fn count_active_key(&self) {
        self.active_keys.fetch_add(1, Relaxed);
    }

    pub fn actively_expired_keys(&self) -> u64 {
        self.active_keys.load(Relaxed)
    }

    pub fn count_fields(&self, count: usize) {
        self.fields.fetch_add(count as u64, Relaxed);
    }

    pub fn expired_fields(&self) -> u64 {
        self.fields.load(Relaxed)
    }

    /// Records that the expire cycle has removed this many of the [counted](ExpiryStats::count_fields) fields.
    pub fn count_active_fields(&self, count: usize) {
        self.active_fields.fetch_add(count as u64, Relaxed);
    }

    pub fn actively_expired_fields(&self) -> u64 {
        self.active_fields.load(Relaxed)
    }

    pub fn totals(&self) -> ExpireCycleTotals {
        *self.totals.lock()
    }

    /// Returns the estimated average TTL of a database's volatile keys, or 0 if none has been sampled.
    pub fn average_ttl_ms(&self, db: usize) -> i64 {
        self.ttl_ms.lock().get(&db).map_or(0, |&ms| ms as i64)
    }

    pub(crate) fn reset(&self) {
        *self.totals.lock() = ExpireCycleTotals::default();
        self.active_keys.store(0, Relaxed);
        self.fields.store(0, Relaxed);
        self.active_fields.store(0, Relaxed);
    }
}
