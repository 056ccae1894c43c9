//! The distribution of a database's values by type and length, for INFO keysizes.
//!
//! Each key is counted in one *size class*: its type, and its length rounded down to a power of two. The length is in
//! bytes for a string, and in elements for a list, set, sorted set or hash. Other types are not counted.
//!
//! **Invariant:** only [`SlotGuard`](crate::SlotGuard) can add, remove or resize a key, and it updates the counts when
//! it does. Most writes keep a key in its class, and so touch no counter.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::entry::size_class::{COUNTED_TYPES, SizeClass};
use crate::object::Type;
use crate::per_thread::{STRIPES, stripe};

/// The number of classes per type: length 0, and the powers of two up to 256 G.
const CLASSES: usize = 40;
/// A sum above this is negative: one thread's decrement was read, but not another's earlier increment.
const KEYS_MAX: u32 = u32::MAX - (1 << 24);

/// The counters of one thread. Those of a type are allocated with its first key. They wrap around, because one thread
/// can remove the keys that another has added.
type SizeCounters = [OnceLock<Box<[AtomicU32; CLASSES]>>; COUNTED_TYPES];

/// The number of keys in each size class. The counts are exact while no thread writes.
pub struct KeySizes {
    /// The number of stripes is a power of two.
    stripes: Box<[SizeCounters]>,
}

impl KeySizes {
    /// Creates the counters for a database. Only database 0 has separate ones for each thread, because there can be
    /// thousands of small databases.
    pub(crate) fn new(db: usize) -> KeySizes {
        let stripes = if db == 0 { STRIPES } else { 1 };
        KeySizes { stripes: (0..stripes).map(|_| SizeCounters::default()).collect() }
    }

    #[inline]
    pub(crate) fn add(&self, class: SizeClass, keys: i32) {
        if let Some(counters) = self.stripes[stripe() & (self.stripes.len() - 1)].get(class.type_index()) {
            let counters = counters.get_or_init(new_counters);
            counters[class.length_bits().min(CLASSES - 1)].fetch_add(keys as u32, Relaxed);
        }
    }

    /// Returns the smallest length and the number of keys for each class of a type that has keys, in ascending order.
    pub fn of_type(&self, of: Type) -> Vec<(u64, u64)> {
        let lengths = (0..CLASSES).map(|bits| (1_u64 << bits) / 2);
        let classes = lengths.zip(self.sums(of as usize)).filter(|(_, keys)| (1..=KEYS_MAX).contains(keys));
        classes.map(|(length, keys)| (length, keys.into())).collect()
    }

    fn sums(&self, type_index: usize) -> [u32; CLASSES] {
        let mut sums = [0_u32; CLASSES];
        for counters in self.stripes.iter().filter_map(|stripe| stripe.get(type_index)?.get()) {
            for (sum, counter) in sums.iter_mut().zip(counters.iter()) {
                *sum = sum.wrapping_add(counter.load(Relaxed));
            }
        }
        sums
    }

    /// Requires: no other thread changes the database.
    pub(crate) fn clear(&self) {
        let counters = self.stripes.iter().flatten().filter_map(OnceLock::get);
        counters.flat_map(|counters| counters.iter()).for_each(|counter| counter.store(0, Relaxed));
    }

    /// Requires: no other thread changes either database.
    pub(crate) fn swap(&self, other: &KeySizes) {
        let all_sums = |sizes: &KeySizes| -> [_; COUNTED_TYPES] { std::array::from_fn(|at| sizes.sums(at)) };
        for (sizes, all_sums) in [(self, all_sums(other)), (other, all_sums(self))] {
            sizes.clear();
            for (counters, sums) in sizes.stripes[0].iter().zip(all_sums) {
                for (bits, keys) in sums.into_iter().enumerate().filter(|(_, keys)| *keys > 0) {
                    counters.get_or_init(new_counters)[bits].store(keys, Relaxed);
                }
            }
        }
    }
}

fn new_counters() -> Box<[AtomicU32; CLASSES]> {
    Box::new([const { AtomicU32::new(0) }; CLASSES])
}
