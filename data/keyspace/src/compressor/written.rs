//! `WrittenKeys`: an approximate set of the keys that have recently received a string.

use crate::hash::hash;

const BITS_PER_KEY: usize = 8;
const MIN_WORDS: usize = 512;

/// A bitmap of key hashes. It contains every key that was inserted, and some others.
pub struct WrittenKeys(Box<[u64]>);

impl WrittenKeys {
    /// Creates an empty set for a keyspace of this many keys. In such a keyspace, it finds about one extra key for every
    /// eight that were inserted.
    pub(super) fn new(keys: usize) -> WrittenKeys {
        WrittenKeys(vec![0; (keys * BITS_PER_KEY / 64).max(MIN_WORDS)].into())
    }

    pub(super) fn insert(&mut self, key: &[u8]) {
        let (word, bit) = self.locate(key);
        self.0[word] |= bit;
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let (word, bit) = self.locate(key);
        self.0[word] & bit != 0
    }

    fn locate(&self, key: &[u8]) -> (usize, u64) {
        let hash = hash(key);
        ((hash / 64) as usize % self.0.len(), 1 << (hash % 64))
    }
}
