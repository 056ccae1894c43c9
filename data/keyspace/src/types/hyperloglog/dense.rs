//! The dense HyperLogLog encoding, with six bits per register. The first register is in the low bits of the first byte.
//!
//! ```text
//!  ┌────────┬────────┬────────┬────────┬─
//!  │11000000│22221111│33333322│55444444│    high bits on the left; each digit is a register index
//!  └────────┴────────┴────────┴────────┴─
//! ```
//!
//! Every three bytes hold a *group* of four registers. Bulk operations unpack the registers to one byte each, in four
//! arrays (one per position in the group), so that SIMD instructions can process many groups at a time.

use super::REGISTERS;
use super::estimate::RegisterHistogram;
use multiversion::multiversion;

const BITS: usize = 6;
const MASK: u16 = (1 << BITS) - 1;
pub(super) const REGISTER_BYTES: usize = REGISTERS * BITS / 8;
const GROUPS: usize = REGISTERS / 4;

/// The registers unpacked to one byte each, indexed by [`place_of`].
pub(super) type UnpackedRegisters = [u8; REGISTERS];

/// Returns a register's index in [`UnpackedRegisters`], which holds the first register of every group, then the second, and so
/// on.
#[inline]
pub(super) fn place_of(index: usize) -> usize {
    index % 4 * GROUPS + index / 4
}

/// Raises the register at `index` to `rank`. Returns false if its value is already `rank` or higher.
pub(super) fn raise(registers: &mut [u8], index: usize, rank: u8) -> bool {
    let (at, shift) = (index * BITS / 8, index * BITS % 8);
    let low = registers[at];
    // The last register lies entirely in the last byte, so there may be no next byte.
    let high = registers.get(at + 1).copied().unwrap_or(0);
    let pair = u16::from_le_bytes([low, high]);
    if pair >> shift & MASK >= u16::from(rank) {
        return false;
    }
    let [low, high] = (pair & !(MASK << shift) | u16::from(rank) << shift).to_le_bytes();
    registers[at] = low;
    if let Some(byte) = registers.get_mut(at + 1) {
        *byte = high;
    }
    true
}

/// Merges the dense `registers` into `raised`, keeping the maximum for each register.
#[multiversion(targets("x86_64+avx512f+avx512bw+avx512vbmi", "x86_64+avx2"))]
pub fn merge(raised: &mut UnpackedRegisters, registers: &[u8]) {
    let groups: &[[u8; 3]] = &registers.as_chunks().0[..GROUPS];
    for group in 0..GROUPS {
        let [a, b, c] = groups[group];
        let mut raise =
            |nth: usize, rank: u8| raised[nth * GROUPS + group] = rank.max(raised[nth * GROUPS + group]);
        raise(0, a & 0x3f);
        raise(1, a >> 6 | b << 2 & 0x3c);
        raise(2, b >> 4 | c << 4 & 0x30);
        raise(3, c >> 2);
    }
}

/// Adds the dense `registers` to a histogram.
pub(super) fn count(registers: &[u8], histogram: &mut RegisterHistogram) {
    let mut ranks = [0; REGISTERS];
    merge(&mut ranks, registers);
    histogram.add_each(&ranks);
}

/// Writes registers in the dense format.
#[multiversion(targets("x86_64+avx512f+avx512bw+avx512vbmi", "x86_64+avx2"))]
pub fn pack(ranks: &UnpackedRegisters, registers: &mut [u8]) {
    let groups: &mut [[u8; 3]] = &mut registers.as_chunks_mut().0[..GROUPS];
    for group in 0..GROUPS {
        let rank = |nth: usize| ranks[nth * GROUPS + group];
        groups[group] = [rank(0) | rank(1) << 6, rank(1) >> 2 | rank(2) << 4, rank(2) >> 4 | rank(3) << 2];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_operations_use_the_same_format() {
        let mut rng = fastrand::Rng::with_seed(3);
        let ranks: [u8; REGISTERS] = std::array::from_fn(|_| rng.u8(..64));
        let mut one_by_one = vec![0; REGISTER_BYTES];
        for index in 0..REGISTERS {
            let rank = ranks[place_of(index)];
            assert_eq!(raise(&mut one_by_one, index, rank), rank > 0);
            assert!(!raise(&mut one_by_one, index, rank));
        }
        let mut packed = vec![0; REGISTER_BYTES];
        pack(&ranks, &mut packed);
        assert!(packed == one_by_one);
        let mut merged = [0; REGISTERS];
        merge(&mut merged, &packed);
        assert!(merged == ranks);
    }
}
