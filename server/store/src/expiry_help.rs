//! Writers help the expire cycles while these are behind.
//!
//! The cycles have one thread, which competes with any number of IO threads and other processes. So during a backlog, each change
//! that an IO thread makes obliges it to remove one expired key or field. The backlog then cannot grow, whatever share of the CPU the
//! cycles get, and no command pays for more than its own changes.

use crate::Dataset;
use crate::effects::Effects;
use crate::expire::{BACKLOG_PERCENT, STEP};
use keyspace::expire::{ExpireCycle, FieldCycle};
use keyspace::{Db, SlotGuard};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A thread helps after so many changes, because finding the backlog has a fixed cost.
const CHANGES_MIN: usize = 128;
/// It removes at most so many at once, because a flush counts as a change of each key.
const CHANGES_MAX: usize = 1 << 16;
/// It stops when there is no backlog among at least so many visited keys.
const SAMPLE_KEYS: usize = 5 * STEP;

/// Where the last turn of the cycles has left expired keys or fields.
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

/// The part of one IO thread.
pub struct ExpiryHelper {
    cycle: ExpireCycle,
    /// The changes of the thread up to which it has helped, or need not.
    settled_changes: u64,
    /// Lets the databases take turns.
    turns: usize,
}

impl ExpiryHelper {
    pub fn new(seed: u64) -> ExpiryHelper {
        ExpiryHelper { cycle: ExpireCycle::new(seed), settled_changes: 0, turns: 0 }
    }

    /// Must be called at the end of a batch, with the number of all changes of this thread. Returns the number of removed keys.
    ///
    /// Requires: the thread is still in its batch, and no slot is locked.
    #[inline]
    pub fn help(&mut self, data: &Dataset, changes: u64, now_ms: i64) -> u64 {
        let owed = CHANGES_MAX.min((changes - self.settled_changes) as usize);
        let is_behind = data.expiry_backlog.is_any.load(Relaxed);
        if is_behind && owed < CHANGES_MIN {
            return 0;
        }
        self.settled_changes = changes;
        if is_behind { self.remove(data, owed, now_ms) } else { 0 }
    }

    #[cold]
    fn remove(&mut self, data: &Dataset, owed: usize, now_ms: i64) -> u64 {
        if !data.may_expire_now() || data.config.switches.expiry_paused.load(Relaxed) || data.busy.is_any() {
            return 0;
        }
        let (now_ms, effects) = (data.batch_clocks.earliest(&data.gate, now_ms), &mut Effects::default());
        let (mut dbs, mut keys) = (data.expiry_backlog.dbs.lock().clone(), 0);
        self.turns += 1;
        let first = self.turns.checked_rem(dbs.len()).unwrap_or(0);
        dbs.rotate_left(first);
        for db in dbs.into_iter().filter_map(|db| data.keyspace.db(db)) {
            keys += self.remove_keys(data, db, owed.saturating_sub(keys), now_ms, effects);
        }
        if data.expiry_backlog.has_fields.load(Relaxed) {
            remove_fields(data, owed, now_ms, effects);
        }
        keys as u64
    }

    /// Visits random places, because the cycle and other helpers have left no expired keys behind their cursors.
    fn remove_keys(
        &mut self,
        data: &Dataset,
        db: &Db,
        owed: usize,
        now_ms: i64,
        effects: &mut Effects,
    ) -> usize {
        let (mut met, mut expired) = (0, 0);
        let mut remove = |slot: &mut SlotGuard<'_>, key: &[u8]| data.remove_expired_key(slot, key, effects);
        while expired < owed && (met < SAMPLE_KEYS || expired * 100 > met * BACKLOG_PERCENT) {
            let Some(step) = self.cycle.probe(db, now_ms, STEP, &mut remove) else { break };
            (met, expired) = (met + step.met.max(1), expired + step.expired);
        }
        expired
    }
}

fn remove_fields(data: &Dataset, owed: usize, now_ms: i64, effects: &mut Effects) {
    let (mut cycle, mut fields) = (FieldCycle::begin(&data.keyspace, now_ms), 0);
    while fields < owed && !cycle.is_done() {
        cycle.step(&data.keyspace, now_ms, |slot, key| {
            fields += data.expire_some_fields(slot, key, now_ms, effects).max(1);
            fields < owed
        });
    }
}
