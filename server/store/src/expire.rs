//! The active expire cycles, which remove expired keys, hash fields and stream idempotency (IDMP) records in the
//! background.
//!
//! A cycle runs short steps for as long as it finds a *backlog* (a high share of expired keys) and its [`TimeBudget`]
//! lasts. If a backlog remains, the caller runs the cycles again, and writers [help](crate::ThreadExpiryState).

use crate::Dataset;
use crate::budget::TimeBudget;
use crate::effects::CommandEffects;
use keyspace::expire::{ExpireCycle, ExpireStepStats, FieldExpireCycle, IdmpExpireCycle};
use keyspace::{Db, Entry, SlotGuard};
use os::data_clock;
use stats::ExpirySample;
use stats::latency::LatencyEvent;
use std::collections::BTreeSet;
use std::time::Duration;
use threads::GateGuard;

/// The number of keys that a step checks.
pub(crate) const STEP: usize = 20;
/// The number of volatile keys that a cycle checks before deciding whether to continue.
const SAMPLE_KEYS: usize = 10 * STEP;
/// The number of random positions that a cycle probes before deciding whether to continue.
const SAMPLE_PROBES: usize = 5;

/// There is a backlog if more than this percentage of the checked keys have expired. While a cycle has time left, it
/// lowers this threshold by one point for each level of `active-expire-effort` above 1.
pub(crate) const BACKLOG_PERCENT: usize = 10;

/// The maximum number of fields that a step removes from one hash. A step also ends once its total reaches this number.
const STEP_FIELDS: usize = 256;

/// A key with its database.
pub(crate) type DbKey = (usize, Box<[u8]>);

/// The positions at which the expire cycles resume.
pub struct ExpireCycleCursors {
    keys: ExpireCycle,
    /// The databases that had a backlog of expired keys at the end of their last visit.
    behind: BTreeSet<usize>,
    own: Option<DbKey>,
}

impl ExpireCycleCursors {
    pub fn new(seed: u64) -> ExpireCycleCursors {
        ExpireCycleCursors { keys: ExpireCycle::new(seed), behind: BTreeSet::new(), own: None }
    }
}

/// Why a run of steps has ended.
#[derive(PartialEq)]
pub(crate) enum CycleStopReason {
    /// The share of expired keys in the sample was low enough to stop without checking the remaining keys.
    FewExpired,
    /// There is a backlog, but the budget is used up.
    Behind,
    /// Further steps are not worthwhile, or expiry is currently not allowed.
    Done,
}

/// Runs steps until the scan wraps around, the budget runs out, or the share of expired keys is low enough for
/// `effort`. `is_enough(steps, checked_keys)` decides when the sample is large enough to judge that share.
fn run_while_useful(
    budget: &TimeBudget,
    effort: usize,
    is_enough: impl Fn(usize, usize) -> bool,
    mut step: impl FnMut() -> Option<ExpireStepStats>,
) -> CycleStopReason {
    let mut steps = 0;
    let mut met = 0;
    let mut expired = 0;
    while let Some(step) = step() {
        steps += 1;
        met += step.met;
        expired += step.expired;
        let are_at_most = |percent: usize| expired * 100 <= met * percent;
        if !budget.allows_step() {
            return if are_at_most(BACKLOG_PERCENT) {
                CycleStopReason::Done
            } else {
                CycleStopReason::Behind
            };
        }
        if step.is_new_lap && met > 0 {
            return CycleStopReason::Done;
        }
        if is_enough(steps, met) && are_at_most(BACKLOG_PERCENT + 1 - effort) {
            return CycleStopReason::FewExpired;
        }
    }
    CycleStopReason::Done
}

/// Like [`run_while_useful`], for steps that scan all keys sequentially.
pub(crate) fn continue_round(
    budget: &TimeBudget,
    effort: usize,
    step: impl FnMut() -> Option<ExpireStepStats>,
) -> CycleStopReason {
    run_while_useful(budget, effort, |_, met| met >= SAMPLE_KEYS, step)
}

/// Combines visits to sparse slots into one step, because each step has a fixed cost.
fn join_visits(mut visit: impl FnMut() -> Option<ExpireStepStats>) -> Option<ExpireStepStats> {
    let mut step = visit()?;
    for _ in 1..STEP {
        if step.met >= STEP || step.is_new_lap {
            break;
        }
        let Some(next) = visit() else { break };
        step.met += next.met;
        step.expired += next.expired;
        step.ttl_sum_ms += next.ttl_sum_ms;
        step.is_new_lap = next.is_new_lap;
    }
    Some(step)
}

impl Dataset {
    /// Whether expired keys may be removed and their deletions propagated. `_no_exclusive` keeps other threads from
    /// getting exclusive access, which pausing writes and changing roles both need. A true result therefore remains
    /// valid while that guard is held.
    fn may_expire(&self, _no_exclusive: &GateGuard<'_, ()>) -> bool {
        self.may_expire_now()
    }

    pub(crate) fn may_expire_now(&self) -> bool {
        !self.are_writes_paused()
            && !self.history.is_replica()
            && !self.loading.is_alone()
            && !self.config.settings().import_mode
    }

    /// If expiry is allowed, calls `step` with the cutoff time for removing keys and fields. A command that needs
    /// exclusive access waits for at most one step.
    fn expiry_step<R>(&self, now_ms: i64, step: impl FnOnce(i64) -> Option<R>) -> Option<R> {
        let no_exclusive = self.gate.enter_background();
        if !self.may_expire(&no_exclusive) {
            return None;
        }
        step(self.batch_clocks.earliest(&self.gate, now_ms))
    }

    /// Runs the cycles for keys, hash fields and a writable replica's local TTLs, each for up to `length`. Returns true
    /// if time ran out before the backlog was cleared.
    pub fn expire(&self, cycles: &mut ExpireCycleCursors, length: Duration) -> bool {
        let budget = || TimeBudget::starting_now(length, self.gate.threads());
        // Start the time budget only after waiting for any exclusive access to end. Otherwise, back-to-back scripts
        // with exclusive access could consume the whole budget.
        let may_expire = self.may_expire(&self.gate.enter_background());
        let are_keys_behind = may_expire && self.expire_keys(cycles, data_clock::now_ms(), &budget());
        let are_fields_behind = self.expire_fields(data_clock::now_ms(), length);
        self.expiry_backlog.set(cycles.behind.iter().copied().filter(|_| are_keys_behind), are_fields_behind);
        let are_own_behind = self.expire_own(&mut cycles.own, data_clock::now_ms(), &budget());
        are_keys_behind || are_fields_behind || are_own_behind
    }

    /// Runs the key expire cycle on each database. Returns whether a backlog remains.
    fn expire_keys(&self, cycles: &mut ExpireCycleCursors, now_ms: i64, budget: &TimeBudget) -> bool {
        let mut sample = ExpirySample::default();
        for db in cycles.keys.databases(&self.keyspace).take_while(|_| !budget.is_used_up()) {
            match self.expire_in(db, &mut cycles.keys, now_ms, budget, &mut sample) {
                CycleStopReason::Behind => cycles.behind.insert(db.index()),
                CycleStopReason::FewExpired | CycleStopReason::Done => cycles.behind.remove(&db.index()),
            };
        }
        let took = budget.used();
        let has_expiries = |db| self.keyspace.db(db).is_some_and(|db| db.expires() > 0);
        self.stats.expiry.note(&sample, took, budget.length, has_expiries);
        let threshold_ms = self.config.settings().latency_monitor_threshold_ms;
        self.stats.latency.note(threshold_ms, LatencyEvent::ExpireCycle, took.as_micros() as u64);
        cycles.behind.retain(|&db| has_expiries(db));
        !cycles.behind.is_empty()
    }

    fn expire_in(
        &self,
        db: &Db,
        cycle: &mut ExpireCycle,
        now_ms: i64,
        budget: &TimeBudget,
        sample: &mut ExpirySample,
    ) -> CycleStopReason {
        let effects = &mut CommandEffects::default();
        let mut step = |is_probe: bool| {
            let step = self.expiry_step(now_ms, |now_ms| {
                let mut remove =
                    |slot: &mut SlotGuard<'_>, key: &[u8]| self.remove_expired_key(slot, key, effects);
                if is_probe {
                    cycle.probe(db, now_ms, STEP, remove)
                } else {
                    join_visits(|| cycle.step(db, now_ms, STEP, &mut remove))
                }
            });
            step.inspect(|step| sample.add(step))
        };
        let effort = self.config.settings().active_expire_effort;
        match continue_round(budget, effort, || step(false)) {
            // The scan found mostly live keys here. Also probe random positions, because with hash tags, other slots
            // can be full of expired keys.
            CycleStopReason::FewExpired => {
                run_while_useful(budget, effort, |steps, _| steps >= SAMPLE_PROBES, || step(true))
            }
            end => end,
        }
    }

    /// Removes an expired key, propagates the deletion to the AOF and replicas, and notifies observers such as WATCH.
    pub(crate) fn remove_expired_key(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        effects: &mut CommandEffects,
    ) {
        self.write_slot(slot, effects, |slot, effects| self.remove_expired(slot, key, effects));
        // Count it now: CLIENT PAUSE can begin before the cycle ends, and the count must not rise during the pause.
        self.stats.expiry.count_active_key();
    }

    /// Removes expired hash fields for up to `length`, starting with the hash that has the earliest expiry. Returns
    /// true if time ran out first.
    fn expire_fields(&self, now_ms: i64, length: Duration) -> bool {
        let mut cycle = FieldExpireCycle::begin(&self.keyspace, now_ms);
        let effects = &mut CommandEffects::default();
        let budget = TimeBudget::starting_now(length, self.gate.threads());
        while !cycle.is_done() {
            if !budget.allows_step() {
                return true;
            }
            let step = self.expiry_step(now_ms, |now_ms| {
                let mut hashes = 0;
                let mut fields = 0;
                let mut has_room = true;
                for _ in 0..STEP {
                    cycle.step(&self.keyspace, now_ms, |slot, key| {
                        hashes += 1;
                        fields += self.expire_some_fields(slot, key, now_ms, effects);
                        has_room = hashes < STEP && fields < STEP_FIELDS;
                        has_room
                    });
                    if !has_room {
                        break;
                    }
                }
                Some(())
            });
            if step.is_none() {
                break;
            }
        }
        false
    }

    /// Removes one step's worth of expired fields from a hash, propagates the removal and notifies observers. Returns
    /// the number of fields removed.
    pub(crate) fn expire_some_fields(
        &self,
        slot: &mut SlotGuard<'_>,
        key: &[u8],
        now_ms: i64,
        effects: &mut CommandEffects,
    ) -> usize {
        let Some(hash) = slot.get(key).and_then(Entry::timed_fields) else { return 0 };
        let mut count = hash.len();
        let is_gone = count > STEP_FIELDS && hash.live(now_ms).is_empty();
        // Drop a fully expired hash in one go, unless the keyspace notification must list every field, which would take
        // too long for one step.
        if is_gone && !self.config.settings().notify.names_fields() {
            self.write_slot(slot, effects, |slot, effects| self.remove_expired_hash(slot, key, effects));
        } else {
            let overdue = hash.overdue(now_ms, STEP_FIELDS);
            count = overdue.len();
            self.write_slot(slot, effects, |slot, effects| {
                self.remove_expired_fields(slot, key, overdue, effects)
            });
        }
        self.stats.expiry.count_active_fields(count);
        count
    }

    /// Removes expired idempotency (IDMP) records from streams. Returns whether all streams were visited. The removals
    /// are not propagated; replicas expire their own records.
    pub fn expire_idmp_records(&self, cycle: &mut IdmpExpireCycle, now_ms: i64, length: Duration) -> bool {
        /// The maximum number of records removed per lock acquisition.
        const RECORDS: usize = 1000;
        if !self.keyspace.dbs().iter().any(|db| db.has_extended_streams()) {
            return true;
        }
        let budget = TimeBudget::starting_now(length, self.gate.threads());
        while budget.allows_step() {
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
