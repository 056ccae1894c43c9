//! The hash function for keys, set members and hash fields. Its seeds are fixed for the lifetime of the process.

use std::hash::Hasher;
use std::sync::OnceLock;

use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;

/// The seeds used by tests and offline tools, which do not call `set_hash_seed`.
const DEFAULT_SEEDS: [u64; 2] = [0x6261_6c61_732d_7263; 2];

/// The two hash seeds. For keys of up to 16 bytes, the first half of the key is combined with `start`, and the second
/// half with `shared`. Both must be secret: an attacker who knew either seed could craft colliding keys.
struct HashSeeds {
    start: u64,
    shared: SharedSeed,
}

impl HashSeeds {
    fn new([start, shared]: [u64; 2]) -> HashSeeds {
        HashSeeds { start, shared: SharedSeed::from_u64(shared) }
    }

    #[inline]
    fn hash(&self, key: &[u8]) -> u64 {
        let mut hasher = FoldHasher::with_seed(self.start, &self.shared);
        hasher.write(key);
        hasher.finish()
    }
}

static SEEDS: OnceLock<HashSeeds> = OnceLock::new();

/// Sets the seeds. With random seeds, clients cannot create colliding keys. Returns false and has no effect
/// if a key was hashed already.
pub fn set_hash_seed(seeds: [u64; 2]) -> bool {
    SEEDS.set(HashSeeds::new(seeds)).is_ok()
}

/// Returns the hash of a key in a [`Table`](crate::table::Table).
#[inline]
pub fn hash(key: &[u8]) -> u64 {
    SEEDS.get_or_init(|| HashSeeds::new(DEFAULT_SEEDS)).hash(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_is_set_at_most_once() {
        let before = hash(b"key");
        assert!(!set_hash_seed([7, 8]), "the seeds are in use");
        assert_eq!(hash(b"key"), before);
    }

    /// If the first half of a key cancels a seed, the hash does not depend on the second half.
    #[test]
    fn keys_that_collide_need_both_seeds() {
        let different = |seeds: [u64; 2]| {
            let key = |i: u64| [DEFAULT_SEEDS[0].rotate_right(16).to_ne_bytes(), i.to_ne_bytes()].concat();
            let seeds = HashSeeds::new(seeds);
            (0..1000).map(|i| seeds.hash(&key(i))).collect::<std::collections::HashSet<_>>().len()
        };
        assert_eq!(different(DEFAULT_SEEDS), 1);
        assert_eq!(different([7, DEFAULT_SEEDS[1]]), 1000);
    }

    #[test]
    fn low_and_high_bits_are_spread() {
        // Tables use the low bits for the bucket, and the high bits for the fingerprint.
        let (mut low, mut high) = ([0u32; 256], [0u32; 256]);
        for i in 0..256 * 100 {
            let h = hash(format!("user:{i}").as_bytes());
            low[h as usize & 255] += 1;
            high[(h >> 56) as usize] += 1;
        }
        for count in low.into_iter().chain(high) {
            assert!((40..=170).contains(&count), "{count} of an expected 100");
        }
    }
}
