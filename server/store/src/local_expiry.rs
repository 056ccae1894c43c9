//! Keys and hash fields that expire on a writable replica.
//!
//! A replica normally leaves the removal of expired keys to its master. However, the master does not know about
//! expiries set by the replica's own clients. The replica therefore tracks those keys here and removes them itself.

use crate::Dataset;
use crate::budget::TimeBudget;
use crate::effects::CommandEffects;
use crate::expire::{CycleStopReason, DbKey, STEP, continue_round};
use keyspace::expire::ExpireStepStats;
use parking_lot::Mutex;
use protocol::Slot;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct LocalExpiries {
    keys: Mutex<BTreeSet<DbKey>>,
}

impl LocalExpiries {
    /// Records that a client has set an expiry on `key` in database `db`, or on one of its fields.
    pub fn note(&self, db: usize, key: &[u8]) {
        self.keys.lock().insert((db, key.into()));
    }

    /// Returns the number of tracked keys (`slave_expires_tracked_keys` in INFO).
    pub fn count(&self) -> usize {
        self.keys.lock().len()
    }

    /// Stops tracking all keys. Tracking is unnecessary once this node is a master, which removes every expired key
    /// itself.
    pub fn forget(&self) {
        self.keys.lock().clear();
    }

    pub(crate) fn all(&self) -> BTreeSet<DbKey> {
        self.keys.lock().clone()
    }

    /// Returns up to [`STEP`] keys after `last`, in order.
    fn next(&self, last: Option<&DbKey>) -> Vec<DbKey> {
        use std::ops::Bound::{Excluded, Unbounded};
        let keys = self.keys.lock();
        let from = last.map_or(Unbounded, Excluded);
        keys.range((from, Unbounded)).take(STEP).cloned().collect()
    }

    fn remove(&self, place: &DbKey) {
        self.keys.lock().remove(place);
    }
}

impl Dataset {
    /// Checks the tracked keys after the cursor `last`, and continues for as long as many of them have expired. Like
    /// all local writes on a replica, the deletions are not propagated. Returns whether a backlog remains.
    pub(crate) fn expire_own(&self, last: &mut Option<DbKey>, now_ms: i64, budget: &TimeBudget) -> bool {
        let mut effects = CommandEffects::default();
        let effort = self.config.settings().active_expire_effort;
        let end = continue_round(budget, effort, || {
            let noted = self.own_expiries.next(last.as_ref());
            *last = noted.last().filter(|_| noted.len() == STEP).cloned();
            noted.first()?;
            let _no_exclusive = self.gate.enter_background();
            if !self.is_replica() || self.loading.is_alone() {
                return None;
            }
            let now_ms = self.batch_clocks.earliest(&self.gate, now_ms);
            let expired =
                noted.iter().filter(|noted| self.expire_if_due(noted, now_ms, budget, &mut effects)).count();
            Some(ExpireStepStats {
                met: noted.len(),
                expired,
                is_new_lap: last.is_none(),
                ..ExpireStepStats::default()
            })
        });
        end == CycleStopReason::Behind
    }

    /// Removes a tracked key or its fields if they have expired, and stops tracking a key with no expiry left. Returns
    /// whether it did either.
    fn expire_if_due(
        &self,
        noted: &DbKey,
        now_ms: i64,
        budget: &TimeBudget,
        effects: &mut CommandEffects,
    ) -> bool {
        let (db, key) = (noted.0, &*noted.1);
        let Some(database) = self.keyspace.db(db) else { return false };
        let mut has_removed = false;
        loop {
            let mut slot = database.lock_write(Slot::of(key));
            let entry = slot.get(key);
            let key_ms = entry.and_then(|entry| entry.expire_at_ms());
            let field_ms = entry.and_then(|entry| entry.first_field_expiry_ms());
            if key_ms.is_none() && field_ms.is_none() {
                self.own_expiries.remove(noted);
                return true;
            }
            if entry.is_some_and(|entry| entry.is_expired(now_ms)) {
                self.remove_expired_key(&mut slot, key, effects);
            } else if field_ms.is_some_and(|at_ms| at_ms < now_ms) && !(has_removed && budget.is_used_up()) {
                self.expire_some_fields(&mut slot, key, now_ms, effects);
            } else {
                return has_removed;
            }
            has_removed = true;
        }
    }
}
