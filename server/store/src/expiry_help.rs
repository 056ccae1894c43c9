//! Makes writers help with active expiry when it falls behind.
//!
//! The expire cycles run on one thread, which competes for CPU with the IO threads and other processes. So while there
//! is a backlog of expired keys or fields, an IO thread *owes* one removal for each change that it makes. The backlog
//! then cannot grow, however little CPU the cycles get, and no command pays for more than its own changes.

use crate::Dataset;
use crate::effects::CommandEffects;
use crate::expire::{BACKLOG_PERCENT, STEP};
use keyspace::expire::{ExpireCycle, FieldExpireCycle};
use keyspace::{Db, SlotGuard};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Number of changes that a thread accumulates before it helps, because finding the backlog has a fixed cost.
const CHANGES_MIN: usize = 128;
/// The maximum number of removals owed for one batch.
const CHANGES_MAX: usize = 1 << 16;
/// A lower bound on the time needed to set an expiry. Bulk operations count many changes without setting any expiry: a
/// flush counts one per key, and LTRIM one per element. To avoid overcharging them, a batch of commands owes at most
/// one removal per this much running time.
const CHANGE_MIN_NANOS: u64 = 50;
/// The minimum number of keys that a helper visits before concluding that there is no backlog.
const SAMPLE_KEYS: usize = 5 * STEP;

/// The work left over by the last run of the expire cycles: which databases still have expired keys, and whether
/// expired hash fields remain.
#[derive(Default)]
pub(crate) struct ExpiryBacklog {
    is_any: AtomicBool,
    has_fields: AtomicBool,
    dbs: Mutex<Vec<usize>>,
}

impl ExpiryBacklog {
    pub(crate) fn set(&self, dbs: impl Iterator<Item = usize>, has_fields: bool) {
        let dbs = Vec::from_iter(dbs);
        self.has_fields.store(has_fields, Relaxed);
        self.is_any.store(has_fields || !dbs.is_empty(), Relaxed);
        *self.dbs.lock() = dbs;
    }
}

/// One IO thread's state for helping with expiry.
pub struct ThreadExpiryState {
    cycle: ExpireCycle,
    /// The thread's change count when it last owed no removals.
    settled_changes: u64,
    /// A counter that rotates the starting database.
    turns: usize,
}

impl ThreadExpiryState {
    pub fn new(seed: u64) -> ThreadExpiryState {
        ThreadExpiryState { cycle: ExpireCycle::new(seed), settled_changes: 0, turns: 0 }
    }

    /// Removes expired keys if there is a backlog. Must be called at the end of each batch,
    /// with the thread's total change count and the batch's duration.
    ///
    /// Requires: the thread is still in its batch, and no slot is locked.
    #[inline]
    pub fn help(&mut self, data: &Dataset, changes: u64, took: Duration, now_ms: i64) {
        let owed = owed_for(changes - self.settled_changes, took);
        let is_behind = data.expiry_backlog.is_any.load(Relaxed);
        if is_behind && owed < CHANGES_MIN {
            return;
        }
        self.settled_changes = changes;
        if is_behind {
            self.remove(data, owed, now_ms);
        }
    }

    #[cold]
    fn remove(&mut self, data: &Dataset, owed: usize, now_ms: i64) {
        if !data.may_expire_now() || data.config.switches.expiry_paused.load(Relaxed) || data.busy.is_any() {
            return;
        }
        let now_ms = data.batch_clocks.earliest(&data.gate, now_ms);
        let effects = &mut CommandEffects::default();
        let mut dbs = data.expiry_backlog.dbs.lock().clone();
        let mut keys = 0;
        self.turns += 1;
        let first = self.turns.checked_rem(dbs.len()).unwrap_or(0);
        dbs.rotate_left(first);
        for db in dbs.into_iter().filter_map(|db| data.keyspace.db(db)) {
            keys += self.remove_keys(data, db, owed.saturating_sub(keys), now_ms, effects);
        }
        if data.expiry_backlog.has_fields.load(Relaxed) {
            remove_fields(data, owed, now_ms, effects);
        }
    }

    /// Removes about `owed` expired keys. Probes random positions, because a sequential scan could follow just behind
    /// another thread's scan and find nothing.
    fn remove_keys(
        &mut self,
        data: &Dataset,
        db: &Db,
        owed: usize,
        now_ms: i64,
        effects: &mut CommandEffects,
    ) -> usize {
        let mut met = 0;
        let mut expired = 0;
        let mut remove = |slot: &mut SlotGuard<'_>, key: &[u8]| data.remove_expired_key(slot, key, effects);
        while expired < owed && (met < SAMPLE_KEYS || expired * 100 > met * BACKLOG_PERCENT) {
            let Some(step) = self.cycle.probe(db, now_ms, STEP, &mut remove) else { break };
            met += step.met.max(1);
            expired += step.expired;
        }
        expired
    }
}

/// Returns the number of removals that a batch owes for `changes`. Up to [`CHANGES_MIN`] of those changes can be
/// carried over from earlier batches.
#[inline]
fn owed_for(changes: u64, took: Duration) -> usize {
    let possible = CHANGES_MIN as u64 + took.as_nanos() as u64 / CHANGE_MIN_NANOS;
    CHANGES_MAX.min(changes.min(possible) as usize)
}

fn remove_fields(data: &Dataset, owed: usize, now_ms: i64, effects: &mut CommandEffects) {
    let mut cycle = FieldExpireCycle::begin(&data.keyspace, now_ms);
    let mut fields = 0;
    while fields < owed && !cycle.is_done() {
        cycle.step(&data.keyspace, now_ms, |slot, key| {
            fields += data.expire_some_fields(slot, key, now_ms, effects).max(1);
            fields < owed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_command_with_many_changes_owes_few_removals() {
        let owed = |changes, micros| owed_for(changes, Duration::from_micros(micros));
        assert_eq!([owed(CHANGES_MIN as u64, 0), owed(1000, 100)], [CHANGES_MIN, 1000]);
        assert_eq!([owed(1_000_000, 10), owed(1_000_000, 1_000_000)], [CHANGES_MIN + 200, CHANGES_MAX]);
    }
}
