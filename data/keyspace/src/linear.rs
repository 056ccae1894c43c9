//! Linear hashing: a table grows by one bucket at a time, so the number of buckets need not be a power of
//! two.
//!
//! The low bits of a hash select its bucket. While a table grows from `n` to `2n` buckets, the buckets that have
//! already been split use one more bit than those that have not.

/// Returns the bucket for a hash in a table with `count` buckets.
#[inline]
pub(crate) fn bucket_of(hash: usize, count: usize) -> usize {
    let half = 1 << count.ilog2();
    let index = hash & (2 * half - 1);
    if index < count { index } else { index & (half - 1) }
}

/// Returns how many low bits of a hash select the bucket at `index` in a table with `count` buckets.
#[inline]
pub(crate) fn depth_of(index: usize, count: usize) -> u32 {
    let level = count.ilog2();
    let is_split = index >= 1 << level || index + (1 << level) < count;
    level + u32::from(is_split)
}

/// Converts between a scan position and the cursor that clients see, in either direction, by reversing the low `bits`
/// bits. Higher bits are ignored.
///
/// Scans visit hashes in bit-reversed order, so a position has its significant bits at the top and is a huge number.
/// Reversing it yields a cursor below twice the number of buckets, as in Redis. This matters because many clients store
/// the cursor in a double or a 32-bit integer.
#[inline]
pub(crate) fn reversed(position: u64, bits: u32) -> u64 {
    position.reverse_bits() >> (64 - bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_bucket_takes_hashes_from_one_other() {
        for count in 1..70 {
            let moved: Vec<usize> =
                (0..1024).filter(|&hash| bucket_of(hash, count) != bucket_of(hash, count + 1)).collect();
            let from: std::collections::BTreeSet<_> =
                moved.iter().map(|&hash| bucket_of(hash, count)).collect();
            assert!(moved.iter().all(|&hash| bucket_of(hash, count + 1) == count) && from.len() == 1);
        }
    }

    #[test]
    fn the_depth_is_the_number_of_bits_that_all_hashes_of_a_bucket_share() {
        for count in 1..70 {
            for hash in 0..1024 {
                let index = bucket_of(hash, count);
                let mask = (1 << depth_of(index, count)) - 1;
                assert_eq!(hash & mask, index & mask, "hash {hash} of {count} buckets");
            }
        }
    }
}
