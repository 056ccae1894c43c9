//! Finds the keys with the largest totals in a sequence of (key, amount) pairs, using bounded memory.
//!
//! This is the weighted Misra-Gries algorithm. Once `KEYS_MAX` keys are tracked, the median weight is subtracted from
//! every key, and keys whose weight drops to zero are removed. A key that accounts for more than a thousandth of the
//! total is never lost.

use foldhash::HashMap;
use std::cmp::Reverse;

/// The maximum number of keys.
const KEYS_MAX: usize = 2048;
/// Longer keys are truncated.
const KEY_BYTES_MAX: usize = 1024;

struct KeyTally {
    /// The sum of the key's amounts since it was last inserted.
    sum: u64,
    /// `sum` minus the medians subtracted so far.
    weight: u64,
}

#[derive(Default)]
pub struct TopKeys {
    tallies: HashMap<Box<[u8]>, KeyTally>,
}

impl TopKeys {
    pub fn add(&mut self, key: &[u8], amount: u64) {
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        if let Some(tally) = self.tallies.get_mut(key) {
            tally.sum += amount;
            tally.weight += amount;
            return;
        }
        if self.tallies.len() >= KEYS_MAX {
            self.remove_lighter_half();
        }
        self.tallies.insert(key.into(), KeyTally { sum: amount, weight: amount });
    }

    fn remove_lighter_half(&mut self) {
        let mut weights: Vec<u64> = self.tallies.values().map(|tally| tally.weight).collect();
        let median = *weights.select_nth_unstable(KEYS_MAX / 2).1;
        self.tallies.retain(|_, tally| {
            tally.weight = tally.weight.saturating_sub(median);
            tally.weight > 0
        });
    }

    /// Returns the top `count` keys with their sums, in descending order.
    pub fn top(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut keys: Vec<_> = self.tallies.iter().map(|(key, tally)| (&**key, tally.sum)).collect();
        keys.sort_unstable_by_key(|(key, sum)| (Reverse(*sum), *key));
        keys.truncate(count);
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_becomes_hot_late_is_found_among_many() {
        let mut keys = TopKeys::default();
        for n in 0..100_000 {
            keys.add(format!("cold:{n}").as_bytes(), 10);
            if n >= 50_000 && n % 100 == 0 {
                keys.add(b"hot", 10);
            }
            assert!(keys.tallies.len() <= KEYS_MAX);
        }
        let top = keys.top(1);
        assert!(top[0].0 == b"hot" && (4900..=5000).contains(&top[0].1), "{top:?}");
    }
}
