//! The active expire cycles: find expired keys and hash fields that no command reads.
//!
//! A cycle works in short steps that lock one slot each. The caller keeps track of time and decides how many steps to
//! run.
//!
//! | cycle | finds its work |
//! |---|---|
//! | [`ExpireCycle`] | by scanning each database in turn, and by probing random positions |
//! | [`FieldExpireCycle`] | by deadline |
//! | [`IdmpExpireCycle`] | by visiting each stream that has IDMP (idempotency) records |

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use protocol::slot::Slot;

use crate::EntryMut;
use crate::db::{Db, Keyspace, SlotGuard};
use crate::table::TableItem;
use crate::types::stream::StreamValue;

/// The maximum time to wait for a slot. If it is locked for longer, probably by a slow script, the cycle
/// skips it.
const TIMEOUT: Duration = Duration::from_millis(1);

/// The cycle that removes expired keys. Each database has its own cursor, so one with many long-lived keys does not
/// delay the others.
pub struct ExpireCycle {
    rounds: BTreeMap<usize, ExpireCursor>,
    /// The database of the last step.
    last_db: usize,
    rng: fastrand::Rng,
}

#[derive(Default)]
struct ExpireCursor {
    slot: usize,
    /// The position in the slot's table, see [`Table::scan`](crate::table::Table::scan).
    cursor: u64,
}

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ExpireStepStats {
    /// The number of visited keys with an expiry.
    pub met: usize,
    /// The number of expired keys.
    pub expired: usize,
    /// The database of the visited keys.
    pub db: usize,
    /// The total time to live of the visited keys that have not expired.
    pub ttl_sum_ms: u128,
    /// Whether the cursor wrapped around to the first slot in this step.
    pub is_new_lap: bool,
}

impl ExpireCycle {
    pub fn new(seed: u64) -> ExpireCycle {
        ExpireCycle { rounds: BTreeMap::new(), last_db: 0, rng: fastrand::Rng::with_seed(seed) }
    }

    /// Returns the databases with expiring keys in round-robin order, starting after the most recently visited
    /// database.
    pub fn databases<'k>(&self, keyspace: &'k Keyspace) -> impl Iterator<Item = &'k Db> + use<'k> {
        let (all, first) = (keyspace.dbs().iter(), self.last_db + 1);
        all.clone().skip(first).chain(all.take(first)).filter(|db| db.expires() > 0)
    }

    /// Visits about `entries` keys in the next slot that has expiring keys. Returns `None` if no key has an expiry.
    ///
    /// `on_expired` must delete each expired key, and propagate the deletion to the AOF and replicas. It runs with the
    /// slot locked, and need not call [`SlotGuard::ensure_saved`] before modifying the slot.
    pub fn step(
        &mut self,
        db: &Db,
        now_ms: i64,
        entries: usize,
        on_expired: impl FnMut(&mut SlotGuard<'_>, &[u8]),
    ) -> Option<ExpireStepStats> {
        self.last_db = db.index();
        let position = self.rounds.entry(db.index()).or_default();
        let (guard, is_new_lap) = position.next_slot(db)?;
        Some(ExpireStepStats { is_new_lap, ..position.visit(guard, now_ms, entries, on_expired) })
    }

    /// Like [`ExpireCycle::step`], but starts at a random position among the expiring keys.
    pub fn probe(
        &mut self,
        db: &Db,
        now_ms: i64,
        entries: usize,
        on_expired: impl FnMut(&mut SlotGuard<'_>, &[u8]),
    ) -> Option<ExpireStepStats> {
        let slot = db.visible_expires()?.pick(&mut self.rng)?;
        let mut position = ExpireCursor { slot: slot.index(), cursor: self.rng.u64(..) };
        Some(position.visit(db.try_lock_for(slot, TIMEOUT)?, now_ms, entries, on_expired))
    }
}

impl ExpireCursor {
    fn visit(
        &mut self,
        mut guard: SlotGuard<'_>,
        now_ms: i64,
        entries: usize,
        mut on_expired: impl FnMut(&mut SlotGuard<'_>, &[u8]),
    ) -> ExpireStepStats {
        let mut step = ExpireStepStats { db: guard.db_index(), ..ExpireStepStats::default() };
        let mut expired: Vec<Box<[u8]>> = Vec::new();
        self.cursor = guard.scan_expiring(self.cursor, entries, |entry| {
            step.met += 1;
            step.ttl_sum_ms +=
                entry.expire_at_ms().map_or(0, |at_ms| at_ms.saturating_sub(now_ms).max(0)) as u128;
            if entry.is_expired(now_ms) {
                expired.push(entry.key().into());
            }
        });
        if self.cursor == 0 {
            self.slot += 1;
        }
        step.expired = expired.len();
        if !expired.is_empty() {
            guard.ensure_saved();
        }
        for key in &expired {
            on_expired(&mut guard, key);
        }
        guard.unlock_fairly();
        step
    }

    /// Locks the current slot, or the next one with expiring keys. Also returns whether the cursor wrapped around.
    fn next_slot<'k>(&mut self, db: &'k Db) -> Option<(SlotGuard<'k>, bool)> {
        let key_counts = db.visible_expires()?;
        for is_new_lap in [false, true] {
            while let Some(slot) = key_counts.next(self.slot) {
                if slot.index() != self.slot {
                    *self = ExpireCursor { slot: slot.index(), cursor: 0 };
                }
                if let Some(guard) = db.try_lock_for(slot, TIMEOUT) {
                    return Some((guard, is_new_lap));
                }
                *self = ExpireCursor { slot: self.slot + 1, cursor: 0 };
            }
            *self = ExpireCursor::default();
        }
        None
    }
}

/// One run of the cycle that removes expired hash fields.
pub struct FieldExpireCycle {
    /// A min-heap of the slots with expired fields, as `(earliest expiry, database, slot)`.
    due: BinaryHeap<Reverse<(i64, usize, Slot)>>,
}

impl FieldExpireCycle {
    /// Finds the slots with expired fields, without locking any.
    pub fn begin(keyspace: &Keyspace, now_ms: i64) -> FieldExpireCycle {
        let due = keyspace.dbs().iter().flat_map(|db| {
            db.slots_with_overdue_fields(now_ms).map(|(first_ms, slot)| Reverse((first_ms, db.index(), slot)))
        });
        FieldExpireCycle { due: due.collect() }
    }

    pub fn is_done(&self) -> bool {
        self.due.is_empty()
    }

    /// Calls `on_overdue`, with the slot locked, for the hash or set with the earliest expired field. The callback must
    /// remove at least that field, and propagate the removal to the AOF and replicas. As long as it returns true, it is
    /// called again until the slot has no expired fields.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        now_ms: i64,
        mut on_overdue: impl FnMut(&mut SlotGuard<'_>, &[u8]) -> bool,
    ) {
        let Some(Reverse((_, db, slot))) = self.due.pop() else { return };
        let Some(mut guard) = keyspace.db(db).and_then(|db| db.try_lock_for(slot, TIMEOUT)) else { return };
        let overdue_ms =
            |guard: &SlotGuard<'_>| guard.first_field_expiry_ms().filter(|&first_ms| first_ms < now_ms);
        while overdue_ms(&guard).is_some() {
            let Some(entry) = guard.first_due() else { return };
            let key: Box<[u8]> = entry.key().into();
            if !on_overdue(&mut guard, &key) {
                break;
            }
        }
        self.due.extend(overdue_ms(&guard).map(|first_ms| Reverse((first_ms, db, slot))));
        guard.unlock_fairly();
    }
}

/// The cycle that removes expired IDMP (idempotency) records from streams.
#[derive(Default)]
pub struct IdmpExpireCycle {
    db: usize,
    slot: usize,
    /// The key of the last fully processed stream in the current slot.
    key: Option<Box<[u8]>>,
}

impl IdmpExpireCycle {
    /// Visits one stream, and removes up to roughly `records` expired records. Returns false once all streams have been
    /// visited, in which case the next step starts over.
    pub fn step(&mut self, keyspace: &Keyspace, now_ms: i64, records: usize) -> bool {
        let Some(mut guard) = self.next_slot(keyspace) else {
            *self = IdmpExpireCycle::default();
            return false;
        };
        let Some((key, stream)) = guard.next_extended_stream(self.key.as_deref()) else {
            self.slot += 1;
            self.key = None;
            return true;
        };
        if !stream.and_then(StreamValue::idempotency).is_some_and(|records| records.is_due(now_ms)) {
            self.key = Some(key);
            return true;
        }
        guard.ensure_saved();
        if let Some(stream) = guard.get_mut(&key).and_then(EntryMut::into_stream_mut) {
            stream.idempotency_mut().expire(now_ms, records);
        }
        true
    }

    fn next_slot<'k>(&mut self, keyspace: &'k Keyspace) -> Option<SlotGuard<'k>> {
        loop {
            let db = keyspace.db(self.db)?;
            let Some(slot) = db.extended_stream_counts().and_then(|key_counts| key_counts.next(self.slot))
            else {
                self.db += 1;
                self.slot = 0;
                self.key = None;
                continue;
            };
            if slot.index() != self.slot {
                self.slot = slot.index();
                self.key = None;
            }
            if let Some(guard) = db.try_lock_for(slot, TIMEOUT) {
                return Some(guard);
            }
            self.slot += 1;
            self.key = None;
        }
    }
}

#[cfg(test)]
#[path = "expire_tests.rs"]
mod tests;
