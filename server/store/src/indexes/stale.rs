//! Stale keys: keys that replication or a migration changed while an index was too far behind to queue their values.
//! The index rereads them later.

use super::queue::{SharedKeyName, memory_bytes_of};
use foldhash::HashMap;
use os::ShrinkIfSparse;
use os::work_memory::{MemoryCharge, QUEUED};
use protocol::Slot;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The approximate B-tree overhead per key.
const TREE_BYTES: usize = 64;

/// The number of keys that have become stale, in all indexes.
static COUNT: AtomicU64 = AtomicU64::new(0);

/// Returns a sequence number that separates the currently stale keys from those that become stale later.
pub fn stale_mark() -> u64 {
    COUNT.load(Relaxed)
}

/// The set of an index's stale keys. They are grouped by slot, because a search does not wait for slots that are being
/// imported.
pub(super) struct StaleKeys {
    /// The [`stale_mark`] at which each key became stale.
    numbers: HashMap<SharedKeyName, u64>,
    by_slot: BTreeMap<(Slot, u64), SharedKeyName>,
    key_bytes: usize,
    memory: MemoryCharge,
}

impl Default for StaleKeys {
    fn default() -> StaleKeys {
        StaleKeys {
            numbers: HashMap::default(),
            by_slot: BTreeMap::new(),
            key_bytes: 0,
            memory: QUEUED.charge(0),
        }
    }
}

impl StaleKeys {
    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.numbers.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: &[u8]) {
        if self.contains(key) {
            return;
        }
        let key = SharedKeyName::from(key);
        let number = COUNT.fetch_add(1, Relaxed) + 1;
        self.key_bytes += memory_bytes_of(&key);
        self.by_slot.insert((Slot::of(&key), number), key.clone());
        self.numbers.insert(key, number);
        self.count_memory();
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let Some(number) = self.numbers.remove(key) else { return };
        self.key_bytes -= memory_bytes_of(key);
        self.by_slot.remove(&(Slot::of(key), number));
        self.numbers.shrink_if_sparse();
        self.count_memory();
    }

    fn count_memory(&mut self) {
        let table_bytes =
            self.numbers.capacity().next_power_of_two() * (size_of::<(SharedKeyName, u64)>() + 1);
        self.memory.set(self.key_bytes + self.len() * TREE_BYTES + table_bytes);
    }

    /// Returns the oldest stale key in the first eligible slot at or after `from`. A slot is eligible if `is_wanted`
    /// accepts it and it has a key that was stale as of `mark`.
    pub(super) fn first(
        &self,
        mut from: usize,
        mark: u64,
        is_wanted: &dyn Fn(Slot) -> bool,
    ) -> Option<(Slot, SharedKeyName)> {
        let (&(last, _), _) = self.by_slot.last_key_value()?;
        loop {
            let mut slots = (from..=last.index()).filter_map(|index| Slot::new(index as u16));
            let wanted = slots.find(|&slot| is_wanted(slot))?;
            let (&(slot, number), key) = self.by_slot.range((wanted, 0)..).next()?;
            if number <= mark && is_wanted(slot) {
                return Some((slot, key.clone()));
            }
            from = slot.index() + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_changes_of_wanted_slots_are_found() {
        let mut stale = StaleKeys::default();
        // The slots of these tags are in the order b, c, a.
        ["{a}1", "{b}1", "{c}1", "{a}1", "{a}2"].iter().for_each(|key| stale.insert(key.as_bytes()));
        let mark = stale_mark();
        ["{b}2", "{a}3", "{a}2"].iter().for_each(|key| stale.insert(key.as_bytes()));
        let mut found = Vec::new();
        while let Some((_, key)) = stale.first(0, mark, &|slot| slot != Slot::of(b"c")) {
            stale.remove(&key);
            found.push(String::from_utf8_lossy(&key).into_owned());
        }
        assert_eq!(found, ["{b}1", "{a}1", "{a}2"]);
        assert_eq!(stale.len(), 3);
    }
}
