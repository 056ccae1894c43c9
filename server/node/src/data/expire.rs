//! The active expire cycles, which remove expired keys, hash fields and records of IDMP that no command reads.
//!
//! No cycle has a fixed amount of work: it runs short steps for as long as it finds a backlog and its [`Budget`] lasts.

use super::Dataset;
use super::effects::Effects;
use super::lazyfree::drop_entry;
use super::removed::RemovalReason;
use crate::os::clock;
use crate::stats::expiry::Sample;
use crate::stats::latency::Event;
use crate::threads::ordered::Locked;
use keyspace::expire::{ExpireCycle, FieldCycle, Step, StreamCycle};
use keyspace::{Db, Entry, SlotGuard};
use std::time::{Duration, Instant};

/// Keys checked under one lock.
pub(super) const STEP: usize = 20;
/// A cycle checks this many keys with an expiry before it judges whether more steps are useful.
const SAMPLE_KEYS: usize = 10 * STEP;
/// Likewise, the number of steps at random places.
const SAMPLE_PROBES: usize = 5;

/// The time that a job may take in one tick.
#[derive(Clone, Copy)]
pub struct Budget {
    started: Instant,
    length: Duration,
}

impl Budget {
    pub fn starting_now(length: Duration) -> Budget {
        Budget { started: clock::monotonic(), length }
    }

    pub fn is_used_up(&self) -> bool {
        self.started.elapsed() > self.length
    }
}

/// Runs steps until one ends a round, or until at most a tenth of the checked keys had expired. The share counts as soon as
/// `is_enough` accepts the numbers of steps and checked keys. Returns true in the second case: other keys were not checked.
fn run_while_useful(
    budget: Budget,
    is_enough: impl Fn(usize, usize) -> bool,
    mut step: impl FnMut() -> Option<Step>,
) -> bool {
    let (mut steps, mut met, mut expired) = (0, 0, 0);
    while let Some(step) = step() {
        (steps, met, expired) = (steps + 1, met + step.met, expired + step.expired);
        if step.is_new_lap && met > 0 || budget.is_used_up() {
            return false;
        }
        if is_enough(steps, met) && expired * 10 <= met {
            return true;
        }
    }
    false
}

/// Like [`run_while_useful`], for steps that visit all keys in turn.
pub(super) fn continue_round(budget: Budget, step: impl FnMut() -> Option<Step>) -> bool {
    run_while_useful(budget, |_, met| met >= SAMPLE_KEYS, step)
}

impl Dataset {
    /// Whether expired keys may be removed and logged. This stays true while `_no_exclusive` is held, because
    /// a pause and a change of role need exclusive access.
    fn may_expire(&self, _no_exclusive: &Locked<'_, ()>) -> bool {
        !self.are_writes_paused()
            && !self.history.is_replica()
            && !self.loading.is_alone()
            && !self.config.settings().import_mode
    }

    /// Calls `step` with the time by which it may remove keys and fields, unless this is forbidden. A command that needs
    /// exclusive access waits only for one step.
    fn expiry_step<R>(
        &self,
        now_ms: i64,
        effects: &mut Effects,
        step: impl FnOnce(i64, &mut Effects) -> Option<R>,
    ) -> Option<R> {
        let no_exclusive = self.gate.enter_background();
        if !self.may_expire(&no_exclusive) {
            return None;
        }
        effects.begin(self.log.is_active());
        step(self.batch_clocks.earliest(&self.gate, now_ms), effects)
    }

    /// Runs the expire cycle in each database. Returns the number of removed keys.
    pub fn expire(&self, cycle: &mut ExpireCycle, now_ms: i64, budget: Budget) -> u64 {
        if !self.may_expire(&self.gate.enter_background()) {
            return 0;
        }
        let mut sample = Sample::default();
        for db in cycle.databases(&self.keyspace).take_while(|_| !budget.is_used_up()) {
            self.expire_in(db, cycle, now_ms, budget, &mut sample);
        }
        let took = budget.started.elapsed();
        let has_expiries = |db| self.keyspace.db(db).is_some_and(|db| db.expires() > 0);
        self.stats.expiry.note(&sample, took, budget.length, has_expiries);
        let threshold_ms = self.config.settings().latency_monitor_threshold_ms;
        self.stats.latency.note(threshold_ms, Event::ExpireCycle, took.as_micros() as u64);
        sample.expired() as u64
    }

    fn expire_in(&self, db: &Db, cycle: &mut ExpireCycle, now_ms: i64, budget: Budget, sample: &mut Sample) {
        let mut effects = Effects::default();
        let mut step = |is_probe: bool| {
            let step = self.expiry_step(now_ms, &mut effects, |now_ms, effects| {
                let remove =
                    |slot: &mut SlotGuard<'_>, key: &[u8]| self.remove_expired_key(slot, key, effects);
                if is_probe {
                    cycle.probe(db, now_ms, STEP, remove)
                } else {
                    cycle.step(db, now_ms, STEP, remove)
                }
            });
            step.inspect(|step| sample.add(step))
        };
        if continue_round(budget, || step(false)) {
            // The round is among keys that stay, but with hash tags, other slots can be full of expired ones.
            run_while_useful(budget, |steps, _| steps >= SAMPLE_PROBES, || step(true));
        }
    }

    /// Removes an expired key, and tells everybody.
    pub(super) fn remove_expired_key(&self, slot: &mut SlotGuard<'_>, key: &[u8], effects: &mut Effects) {
        let entry = slot.remove(key);
        if RemovalReason::Expired.is_lazy(&self.config.settings()) {
            entry.into_iter().for_each(drop_entry);
        }
        self.removed(slot, key, RemovalReason::Expired, effects);
        self.publish_effects(slot, effects);
    }

    /// Removes expired hash fields, beginning with the hash that has the earliest expiry.
    pub fn expire_fields(&self, now_ms: i64, budget: Budget) {
        let (mut cycle, mut effects) = (FieldCycle::begin(&self.keyspace, now_ms), Effects::default());
        while !cycle.is_done() && !budget.is_used_up() {
            let step = self.expiry_step(now_ms, &mut effects, |now_ms, effects| {
                cycle.step(&self.keyspace, now_ms, |slot, key| {
                    self.expire_some_fields(slot, key, now_ms, effects)
                });
                Some(())
            });
            if step.is_none() {
                return;
            }
        }
    }

    /// Removes as many expired fields of a hash as fit one step, and tells everybody.
    pub(super) fn expire_some_fields(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        now_ms: i64,
        effects: &mut Effects,
    ) {
        /// The maximum number of fields removed under one lock.
        const FIELDS: usize = 256;
        let Some(hash) = slot.get(key).and_then(Entry::timed_hash) else { return };
        let is_gone = hash.len() > FIELDS && hash.live(now_ms).is_empty();
        // An event that names all fields would not fit one step.
        if is_gone && !self.config.settings().notify.names_fields() {
            self.remove_expired_hash(slot, key, effects);
        } else {
            let overdue = hash.overdue(now_ms, FIELDS);
            self.remove_expired_fields(slot, key, overdue, effects);
        }
        self.publish_effects(slot, effects);
    }

    /// Removes expired records of IDMP from streams. Returns whether all streams were visited. Replicas do this too, and
    /// nothing is logged.
    pub fn expire_idmp_records(&self, cycle: &mut StreamCycle, now_ms: i64, budget: Budget) -> bool {
        /// The number of records removed under one lock.
        const RECORDS: usize = 1000;
        if !self.keyspace.dbs().iter().any(|db| db.has_extended_streams()) {
            return true;
        }
        while !budget.is_used_up() {
            let _no_exclusive = self.gate.enter_background();
            if self.loading.is_alone() {
                return false;
            }
            if !cycle.step(&self.keyspace, now_ms, RECORDS) {
                return true;
            }
        }
        false
    }
}
