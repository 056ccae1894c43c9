//! Removes everything that has expired, after a test has advanced the clock. The [cycles](crate::expire) only sample.

use crate::Dataset;
use crate::effects::Effects;
use crate::expire::{STEP, Turn};
use keyspace::Db;
use keyspace::expire::{FieldCycle, StreamCycle};
use keyspace::table::Item;
use std::time::Duration;

impl Dataset {
    /// Removes all keys, fields and IDMP records that have expired at `now_ms`. Works in short steps, so that the node stays
    /// responsive. The turn is behind if some remain because writes are paused.
    ///
    /// Requires: no running command has a time before `now_ms`.
    pub fn expire_all(&self, now_ms: i64) -> Turn {
        let effects = &mut Effects::default();
        let is_complete = if self.is_replica() {
            self.expire_all_own(now_ms, effects)
        } else {
            self.keyspace.dbs().iter().all(|db| self.expire_all_keys(db, now_ms, effects))
                && self.expire_all_fields(now_ms, effects)
        };
        self.expire_idmp_records(&mut StreamCycle::default(), now_ms, Duration::MAX);
        Turn { expired_keys: effects.expired, is_behind: !is_complete }
    }

    fn expire_all_keys(&self, db: &Db, now_ms: i64, effects: &mut Effects) -> bool {
        let mut next = 0;
        while let Some(slot) = db.visible_expires().and_then(|census| census.next(next)) {
            let mut cursor = Some(0);
            while cursor.is_some() {
                let _no_exclusive = self.gate.enter_background();
                if db.is_hidden(slot) {
                    break;
                }
                let (mut guard, mut expired) = (db.lock(slot), Vec::<Vec<u8>>::new());
                for _ in 0..STEP {
                    let Some(position) = cursor else { break };
                    let following = guard.scan(position, |entry| {
                        expired.extend(entry.is_expired(now_ms).then(|| entry.key().to_vec()))
                    });
                    cursor = (following != 0).then_some(following);
                }
                if !expired.is_empty() && !self.may_expire_now() {
                    return false;
                }
                expired.iter().for_each(|key| self.remove_expired_key(&mut guard, key, effects));
            }
            next = slot.index() + 1;
        }
        true
    }

    fn expire_all_fields(&self, now_ms: i64, effects: &mut Effects) -> bool {
        // A cycle skips locked slots, so only an empty one proves that nothing is left.
        loop {
            let mut cycle = FieldCycle::begin(&self.keyspace, now_ms);
            if cycle.is_done() {
                return true;
            }
            while !cycle.is_done() {
                let _no_exclusive = self.gate.enter_background();
                if !self.may_expire_now() {
                    return false;
                }
                cycle.step(&self.keyspace, now_ms, |slot, key| {
                    self.expire_some_fields(slot, key, now_ms, effects);
                    false
                });
            }
        }
    }
}
