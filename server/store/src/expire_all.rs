//! Removes everything that has expired, after a test has advanced the clock. The [active expire cycles](crate::expire)
//! are not enough, because they only sample keys.

use crate::Dataset;
use crate::effects::CommandEffects;
use crate::expire::{DbKey, STEP};
use keyspace::expire::IdmpExpireCycle;
use keyspace::table::TableItem;
use keyspace::{Db, Entry};
use protocol::Slot;
use std::collections::BTreeSet;
use std::time::Duration;

/// Keys ordered by their [`first_deadline_ms`]. After a key is processed, it is requeued if it has another overdue
/// deadline.
type ExpiryQueue = BTreeSet<(i64, DbKey)>;

/// Returns the earliest deadline of a key and its fields, if it has passed.
fn first_deadline_ms(entry: &Entry, now_ms: i64) -> Option<i64> {
    let deadlines = [entry.expire_at_ms(), entry.first_field_expiry_ms()];
    deadlines.into_iter().flatten().min().filter(|&at_ms| at_ms < now_ms)
}

impl Dataset {
    /// Prevents the active expire cycles from removing anything that expires after `limit_ms`, so that
    /// [`Dataset::expire_all`] can remove it in deadline order. `None` lifts the limit.
    pub fn limit_expire_cycles(&self, limit_ms: Option<i64>) {
        self.batch_clocks.set_limit(limit_ms);
    }

    /// Removes all keys and fields that have expired at `now_ms` in deadline order, and then the expired stream
    /// idempotency (IDMP) records. Works in short steps, so that the node stays responsive. Returns true
    /// if some remain, for example because writes are paused.
    ///
    /// Requires: no running command is using a cached time earlier than `now_ms`.
    pub fn expire_all(&self, now_ms: i64) -> bool {
        let effects = &mut CommandEffects::default();
        let is_complete = if self.is_replica() {
            let queue = self.own_expiries.all().into_iter().map(|key| (i64::MIN, key)).collect();
            self.expire_in_order(queue, now_ms, effects, || self.is_replica() && !self.loading.is_alone())
        } else {
            self.expire_in_order(self.find_expired(now_ms), now_ms, effects, || self.may_expire_now())
        };
        self.expire_idmp_records(&mut IdmpExpireCycle::default(), now_ms, Duration::MAX);
        !is_complete
    }

    fn find_expired(&self, now_ms: i64) -> ExpiryQueue {
        let mut queue = ExpiryQueue::new();
        for db in self.keyspace.dbs().iter() {
            for key_counts in [db.expiring_key_counts(), db.timed_key_counts()].into_iter().flatten() {
                let mut next = 0;
                while let Some(slot) = key_counts.next(next) {
                    self.find_expired_in_slot(db, slot, now_ms, &mut queue);
                    next = slot.index() + 1;
                }
            }
        }
        queue
    }

    fn find_expired_in_slot(&self, db: &Db, slot: Slot, now_ms: i64, queue: &mut ExpiryQueue) {
        let mut cursor = 0;
        while !db.is_hidden(slot) {
            let _no_exclusive = self.gate.enter_background();
            let guard = db.lock(slot);
            for _ in 0..STEP {
                cursor = guard.scan(cursor, |entry| {
                    if let Some(at_ms) = first_deadline_ms(entry, now_ms) {
                        queue.insert((at_ms, (db.index(), entry.key().into())));
                    }
                });
                if cursor == 0 {
                    return;
                }
            }
        }
    }

    /// Removes the expired keys and fields in `queue`, earliest first. Returns false if it stopped early because
    /// `may_expire` returned false.
    fn expire_in_order(
        &self,
        mut queue: ExpiryQueue,
        now_ms: i64,
        effects: &mut CommandEffects,
        may_expire: impl Fn() -> bool,
    ) -> bool {
        while let Some((queued_ms, (db_index, key))) = queue.pop_first() {
            let _no_exclusive = self.gate.enter_background();
            if !may_expire() {
                return false;
            }
            let slot = Slot::of(&key);
            let Some(db) = self.keyspace.db(db_index).filter(|db| !db.is_hidden(slot)) else { continue };
            let mut guard = db.lock(slot);
            let Some(entry) = guard.get(&key) else { continue };
            // Act as if the clock had only just passed this deadline, so that removals happen in the same order as in
            // real time.
            let step_ms = queued_ms + 1;
            if entry.is_expired(step_ms) {
                self.remove_expired_key(&mut guard, &key, effects);
            } else if first_deadline_ms(entry, step_ms).is_some() {
                self.expire_some_fields(&mut guard, &key, step_ms, effects);
            }
            if let Some(at_ms) = guard.get(&key).and_then(|entry| first_deadline_ms(entry, now_ms)) {
                queue.insert((at_ms, (db_index, key)));
            }
        }
        true
    }
}
