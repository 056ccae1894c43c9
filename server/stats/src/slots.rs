//! The counters of each slot, for CLUSTER SLOT-STATS.

use crate::{Counter, Stats, ThreadStats};
use protocol::{SLOT_COUNT, Slot};

/// One thread's CPU time and traffic for one slot.
#[derive(Default)]
pub struct SlotCounters {
    pub nanos: Counter,
    pub in_bytes: Counter,
    pub out_bytes: Counter,
}

impl SlotCounters {
    #[inline]
    pub fn add_traffic(&self, in_bytes: usize, out_bytes: usize) {
        self.in_bytes.add(in_bytes as u64);
        self.out_bytes.add(out_bytes as u64);
    }
}

pub(crate) type CountersBySlot = [SlotCounters; SLOT_COUNT];

impl ThreadStats {
    /// Returns the counters of all slots. They are created when they are first used.
    #[inline]
    pub fn slots(&self) -> &CountersBySlot {
        self.slots.get_or_init(|| {
            let counters: Box<[SlotCounters]> = Slot::all().map(|_| SlotCounters::default()).collect();
            counters.try_into().unwrap_or_else(|_| unreachable!("there is one for each slot"))
        })
    }
}

impl Stats {
    /// Returns the sum of a counter over all threads, for each of the slots.
    pub fn of_slots(&self, slots: &[Slot], counter: fn(&SlotCounters) -> &Counter) -> Vec<u64> {
        let threads = self.threads.lock();
        let tables: Vec<_> = threads.iter().filter_map(|thread| thread.slots.get()).collect();
        let sum = |slot: &Slot| tables.iter().map(|table| counter(&table[slot.index()]).get()).sum();
        slots.iter().map(sum).collect()
    }

    /// Resets the counters of the slots for which `is_reset` returns true.
    pub fn reset_slots(&self, is_reset: impl Fn(Slot) -> bool) {
        for table in self.threads.lock().iter().filter_map(|thread| thread.slots.get()) {
            for slot in Slot::all().filter(|slot| is_reset(*slot)).map(|slot| &table[slot.index()]) {
                Counter::reset_all(&[&slot.nanos, &slot.in_bytes, &slot.out_bytes]);
            }
        }
    }
}
