use std::collections::HashSet;

use super::*;
use crate::entry::{Entry, NewValue};
use crate::object::Object;
use crate::types::EncodingLimits;
use crate::types::hash::HashValue;

const SEED: u64 = 3;

fn lock<'k>(keyspace: &'k Keyspace, db: usize, key: &str) -> SlotGuard<'k> {
    keyspace.dbs()[db].lock_write(Slot::of(key.as_bytes()))
}

fn set(keyspace: &Keyspace, db: usize, key: &str, at_ms: Option<i64>) {
    lock(keyspace, db, key).upsert(key.as_bytes(), NewValue::Int(1), at_ms);
}

#[test]
fn without_expiring_keys_there_are_no_steps() {
    let keyspace = Keyspace::new(16);
    let (mut cycle, db) = (ExpireCycle::new(SEED), &keyspace.dbs()[3]);
    set(&keyspace, 3, "key", None);
    assert_eq!(cycle.databases(&keyspace).count(), 0);
    assert_eq!(cycle.step(db, i64::MAX, 10, |_, _| panic!("nothing expires")), None);
    set(&keyspace, 3, "key", Some(5));
    let step = cycle.step(db, 5, 10, |_, _| panic!("not yet")).unwrap();
    assert_eq!((step.met, step.expired), (1, 0));
}

#[test]
fn a_round_visits_all_keys_in_short_steps() {
    const BOUND: usize = 20;
    /// The keys of one bucket, including overflow buckets. A step can exceed the bound by this number.
    const BUCKET: usize = 24;
    let keyspace = Keyspace::new(4);
    let mut expected = HashSet::new();
    for n in 0..6_000 {
        let key = if n % 2 == 0 { format!("{{tag}}{n}") } else { format!("key:{n}") };
        let at_ms = [None, Some(1_000), Some(3_000)][n % 3];
        set(&keyspace, n % 4, &key, at_ms);
        if at_ms == Some(1_000) {
            expected.insert((n % 4, key.into_bytes()));
        }
    }
    let mut cycle = ExpireCycle::new(SEED);
    for db in cycle.databases(&keyspace) {
        let mut step = ExpireStepStats::default();
        while !step.is_new_lap {
            let mut in_step = 0;
            let on_expired = |guard: &mut SlotGuard<'_>, key: &[u8]| {
                in_step += 1;
                assert!(expected.remove(&(guard.db_index(), key.to_vec())), "{}", key.escape_ascii());
                assert!(guard.remove(key).is_some());
            };
            step = cycle.step(db, 2_000, BOUND, on_expired).unwrap();
            assert!(step.met <= BOUND + BUCKET && step.expired == in_step, "{step:?}");
        }
    }
    assert!(expected.is_empty(), "{} left", expected.len());
    assert_eq!((keyspace.len(), keyspace.dbs().iter().map(|db| db.expires()).sum::<usize>()), (4_000, 2_000));
}

#[test]
fn probes_find_a_slot_that_is_full_of_expired_keys() {
    let keyspace = Keyspace::new(1);
    for n in 0..3_000 {
        set(&keyspace, 0, &format!("key:{n}"), Some(3_000));
        set(&keyspace, 0, &format!("{{tag}}{n}"), Some(1_000));
    }
    let mut cycle = ExpireCycle::new(SEED);
    let probe = |_| cycle.probe(&keyspace.dbs()[0], 2_000, 20, |guard, key| drop(guard.remove(key)));
    let expired: usize = (0..100).filter_map(probe).map(|step| step.expired).sum();
    assert!(expired > 500, "{expired} with seed {SEED}");
}

fn set_timed(keyspace: &Keyspace, db: usize, key: &str, times: &[i64]) {
    let mut hash = HashValue::new();
    hash.set(b"stays", b"", &EncodingLimits::default());
    for at_ms in times {
        hash.set_expiring(at_ms.to_string().as_bytes(), b"", *at_ms, &EncodingLimits::default());
    }
    let entry = Entry::new(key.as_bytes(), NewValue::Object(Object::Hash(hash)), None);
    lock(keyspace, db, key).insert_entry(entry);
}

/// Removes the expired fields one by one, and returns their expiries.
fn expire_fields(keyspace: &Keyspace, now_ms: i64) -> Vec<i64> {
    let (mut cycle, mut removed) = (FieldExpireCycle::begin(keyspace, now_ms), Vec::new());
    while !cycle.is_done() {
        cycle.step(keyspace, now_ms, |guard, key| {
            let mut hash = guard.get_mut(key).unwrap().into_timed_mut::<HashValue>(key).unwrap();
            removed.extend(hash.first_expiry_ms());
            let overdue = hash.overdue(now_ms, 1);
            assert!(hash.remove(&overdue[0]));
            false
        });
    }
    removed
}

fn timed(keyspace: &Keyspace) -> usize {
    keyspace.dbs().iter().map(Db::timed).sum()
}

#[test]
fn fields_expire_in_the_order_of_their_deadlines_across_hashes_slots_and_databases() {
    let keyspace = Keyspace::new(3);
    set_timed(&keyspace, 0, "without", &[]);
    assert!(FieldExpireCycle::begin(&keyspace, i64::MAX).is_done());
    for n in 0..900 {
        let key = if n % 2 == 0 { format!("{{tag}}{n}") } else { format!("key:{n}") };
        set_timed(&keyspace, n as usize % 3, &key, &[n, 1_799 - n]);
    }
    assert_eq!(timed(&keyspace), 900);
    assert_eq!(expire_fields(&keyspace, 1_000), Vec::from_iter(0..1_000));
    assert_eq!(timed(&keyspace), 800);
    keyspace.swap(0, 1);
    assert_eq!(expire_fields(&keyspace, 1_500), Vec::from_iter(1_000..1_500));
    keyspace.dbs().iter().for_each(|db| drop(db.take_all()));
    assert_eq!((timed(&keyspace), expire_fields(&keyspace, i64::MAX)), (0, Vec::new()));
}

#[test]
fn each_change_of_a_key_corrects_its_deadline() {
    let keyspace = Keyspace::new(1);
    for key in ["removed", "string", "replaced", "earlier", "later", "persisted"] {
        set_timed(&keyspace, 0, key, &[50]);
    }
    lock(&keyspace, 0, "removed").remove(b"removed");
    set(&keyspace, 0, "string", None);
    set_timed(&keyspace, 0, "replaced", &[60]);
    for (key, at_ms) in [("earlier", Some(10)), ("later", Some(500)), ("persisted", None)] {
        let mut guard = lock(&keyspace, 0, key);
        let mut hash =
            guard.get_mut(key.as_bytes()).unwrap().into_timed_mut::<HashValue>(key.as_bytes()).unwrap();
        assert!(match at_ms {
            Some(at_ms) => hash.expire_at(b"50", at_ms),
            None => hash.persist(b"50"),
        });
    }
    assert_eq!(timed(&keyspace), 3);
    assert_eq!(expire_fields(&keyspace, 100), [10, 60]);
    assert_eq!(keyspace.first_timed_hash().as_deref(), Some(&b"later"[..]));
}
