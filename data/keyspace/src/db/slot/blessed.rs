//! A per-slot index of the [blessed](Entry::is_blessed) keys, which are never evicted.
//!
//! **Invariant:** `OptionalSlotState::blessed` counts exactly the entries of the slot that have the flag.

use std::collections::BTreeSet;

use protocol::Slot;

use super::{OptionalSlotState, SlotData};
use crate::db::{Db, Keyspace, SlotGuard};
use crate::defragmenter::Defragmenter;
use crate::entry::Entry;
use crate::hash::hash;
use crate::key_counts::{KeyCounts, VisibleKeyCounts};
use crate::table::TableItem;

/// A scan position is a hash without this many low bits, so that a cursor fits the integers of JavaScript and Lua.
const POSITION_SHIFT: u32 = 32;

#[derive(Default)]
pub(super) struct BlessedKeys {
    /// The hashes of the keys. Several keys can have the same hash.
    hashes: BTreeSet<u64>,
    keys: u32,
    /// How many of the keys have an expiry.
    expiring: u32,
}

impl BlessedKeys {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys == 0
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        let len = self.hashes.len();
        defragmenter
            .tree(&mut self.hashes, len, |hashes, is_sparse| hashes.iter().any(|hash| is_sparse(hash)));
    }
}

/// Records that a blessed key has gained or lost its expiry.
#[cold]
pub(super) fn count_expiry(extras: &mut Option<Box<OptionalSlotState>>, has_expiry: bool) {
    let expiring = &mut extras.get_or_insert_default().blessed.expiring;
    *expiring = if has_expiry { *expiring + 1 } else { *expiring - 1 };
}

impl SlotData {
    /// Returns the number of blessed keys, or of those among them that have an expiry.
    #[inline]
    pub(crate) fn blessed(&self, only_expiring: bool) -> usize {
        let Some(OptionalSlotState { blessed, .. }) = self.extras.as_deref() else { return 0 };
        (if only_expiring { blessed.expiring } else { blessed.keys }) as usize
    }

    #[cold]
    pub(super) fn note_blessed(&mut self, hash: u64, has_expiry: bool) {
        let blessed = &mut self.extras.get_or_insert_default().blessed;
        blessed.hashes.insert(hash);
        blessed.keys += 1;
        blessed.expiring += u32::from(has_expiry);
    }

    /// Requires: the key has left the table, or lost its flag.
    #[cold]
    pub(super) fn forget_blessed(&mut self, hash: u64, had_expiry: bool) {
        let blessed = &mut self.extras.get_or_insert_default().blessed;
        if !self.table.with_hash(hash).any(Entry::is_blessed) {
            blessed.hashes.remove(&hash);
        }
        blessed.keys -= 1;
        blessed.expiring -= u32::from(had_expiry);
        self.trim();
    }

    /// Returns the blessed keys from the scan position `from`, each with its position, in order.
    fn blessed_from(&self, from: u64) -> impl Iterator<Item = (u64, &Entry)> {
        let hashes =
            self.extras.iter().flat_map(move |extras| extras.blessed.hashes.range(from << POSITION_SHIFT..));
        hashes.flat_map(|&hash| {
            let entries = self.table.with_hash(hash).filter(|entry| entry.is_blessed());
            entries.map(move |entry| (hash >> POSITION_SHIFT, entry))
        })
    }
}

impl SlotGuard<'_> {
    pub fn first_blessed(&self) -> Option<Box<[u8]>> {
        self.blessed_from(0).next().map(|(_, entry)| entry.key().into())
    }

    /// Sets or clears the flag of a key. Does nothing if the key does not exist.
    pub fn set_blessed(&mut self, key: &[u8], is_blessed: bool) {
        let Some(found) = self.get_mut(key).filter(|found| found.is_blessed() != is_blessed) else { return };
        found.entry.set_blessed(is_blessed);
        let has_expiry = found.has_expiry();
        if is_blessed {
            self.note_blessed(hash(key), has_expiry);
        } else {
            self.forget_blessed(hash(key), has_expiry);
        }
    }
}

impl Db {
    /// Like [`Db::key_counts`], but counts only blessed keys, or those among them that have an expiry.
    pub(crate) fn blessed_key_counts(&self, only_expiring: bool) -> Option<&KeyCounts> {
        self.db_counts.get().map(|db_counts| &db_counts.blessed[usize::from(only_expiring)])
    }

    fn visible_blessed(&self) -> Option<VisibleKeyCounts<'_>> {
        self.blessed_key_counts(false).map(|key_counts| VisibleKeyCounts::new(key_counts, &self.hidden))
    }

    /// Visits about `count` blessed keys, and returns the next cursor, or 0 at the end. A key that stays blessed during a
    /// whole scan is visited exactly once. The low bits of a cursor hold the partition index.
    pub fn scan_blessed(&self, cursor: u64, count: usize, mut visit: impl FnMut(&Entry)) -> u64 {
        let (partitions, bits) = (self.partitions, self.partitions.count().ilog2());
        let first = partitions.slot_at(cursor as usize & (partitions.count() - 1)).expect("a partition");
        let next = |from: usize| self.visible_blessed()?.next(from);
        let mut seen = 0;
        for slot in std::iter::successors(next(first.index()), |slot: &Slot| next(slot.index() + 1)) {
            let from = if slot == first { (cursor >> bits).min(u64::MAX >> POSITION_SHIFT) } else { 0 };
            let (guard, mut previous) = (self.lock(slot), None);
            for (position, entry) in guard.blessed_from(from) {
                if previous.replace(position) != Some(position) && seen >= count.max(1) {
                    return position << bits | partitions.index(slot) as u64;
                }
                seen += 1;
                visit(entry);
            }
        }
        0
    }
}

impl Keyspace {
    /// Returns the number of blessed keys that clients can see.
    pub fn blessed_keys(&self) -> usize {
        self.dbs.stored().iter().filter_map(Db::visible_blessed).map(VisibleKeyCounts::total).sum()
    }

    /// Returns a blessed key, if there is one. Requires: the caller holds no slot lock.
    pub fn first_blessed(&self) -> Option<Box<[u8]>> {
        self.first_key(
            |db| db.blessed_key_counts(false),
            |slot| slot.blessed_from(0).next().map(|(_, entry)| entry.key().into()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evict::{EvictionConfig, EvictionPolicy, Evictor};
    use crate::{NewValue, PartitionLayout};

    /// Returns a keyspace after random changes.
    fn changed_keyspace(rng: &mut fastrand::Rng) -> Keyspace {
        let keyspace = Keyspace::with_partitions(1, PartitionLayout::standalone(1000, 1));
        for _ in 0..20_000 {
            let (key, at_ms) = (&rng.u16(..3000).to_le_bytes(), (rng.u8(..20) == 0).then_some(5));
            let mut slot = keyspace.dbs()[0].lock_write(Slot::of(key));
            match rng.u8(..8) {
                0 => drop(slot.remove(key)),
                1 => _ = slot.set_expire(key, at_ms),
                2 | 3 => _ = slot.upsert(key, NewValue::Plain(&[7; 90][..rng.usize(..90)]), at_ms),
                4 | 5 => slot.set_blessed(key, rng.u8(..4) > 0),
                _ => {
                    let mut entry = Entry::new(key, NewValue::Int(1), at_ms);
                    entry.set_blessed(rng.bool());
                    entry.set_access(rng.u32(..));
                    slot.insert_entry(entry);
                }
            }
        }
        keyspace
    }

    fn keys_where(db: &Db, is_wanted: impl Fn(&Entry) -> bool) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        db.scan(0, &(Slot::FIRST..=Slot::LAST), usize::MAX / 2, |entry| {
            keys.extend(is_wanted(entry).then(|| entry.key().to_vec()));
        });
        keys.sort();
        keys
    }

    #[test]
    fn a_scan_visits_each_blessed_key_once() {
        let keyspace = changed_keyspace(&mut fastrand::Rng::with_seed(1));
        let (db, mut found) = (&keyspace.dbs()[0], Vec::new());
        let mut step = |cursor| db.scan_blessed(cursor, 7, |entry| found.push(entry.key().to_vec()));
        let mut cursor = step(0);
        while cursor != 0 {
            cursor = step(cursor);
        }
        found.sort();
        assert!(found.len() > 500);
        assert_eq!(keyspace.blessed_keys(), found.len());
        assert_eq!(found, keys_where(db, Entry::is_blessed));
        db.take_all();
        assert_eq!((keyspace.blessed_keys(), keyspace.first_blessed()), (0, None));
    }

    #[test]
    fn each_policy_evicts_all_of_its_keys_except_the_blessed_ones() {
        let rng = &mut fastrand::Rng::with_seed(2);
        for policy in EvictionPolicy::ALL.into_iter().filter(|&policy| policy != EvictionPolicy::NoEviction) {
            let (keyspace, mut evictor) = (changed_keyspace(rng), Evictor::default());
            let db = &keyspace.dbs()[0];
            let kept =
                keys_where(db, |entry| entry.is_blessed() || policy.is_volatile() && !entry.has_expiry());
            let config = EvictionConfig { policy, ..EvictionConfig::default() };
            while let Ok(mut victim) = evictor.pick(&keyspace, config, 1, rng, &|| false) {
                victim.slot.remove(&victim.key);
            }
            assert_eq!(keys_where(db, |_| true), kept, "{policy:?}");
        }
    }
}
