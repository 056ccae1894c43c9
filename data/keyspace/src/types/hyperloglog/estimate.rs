//! Estimates the cardinality from the registers.
//!
//! This is the improved estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
//! sketches", arXiv:1702.01284. Its only input is the number of registers with each value. The order of
//! floating-point operations matches Redis, because the last digit of the result can depend on it.

use super::{RANK_MAX, REGISTERS};
use multiversion::multiversion;

/// The number of registers with each value. Covers all 6-bit values, including those that no element can produce.
pub(super) struct RegisterHistogram([u32; 64]);

impl Default for RegisterHistogram {
    fn default() -> Self {
        RegisterHistogram([0; 64])
    }
}

impl RegisterHistogram {
    pub(super) fn add(&mut self, rank: u8, registers: usize) {
        self.0[usize::from(rank & 63)] += registers as u32;
    }

    /// Adds all registers to the histogram. Makes one pass per possible value, because comparisons can be vectorized
    /// but scattered increments cannot.
    pub(super) fn add_each(&mut self, ranks: &[u8; REGISTERS]) {
        count_each(&mut self.0, ranks);
    }

    /// Returns the estimated cardinality.
    pub(super) fn cardinality(&self) -> u64 {
        /// 0.5 / ln 2
        const ALPHA_INF: f64 = 0.721_347_520_444_481_7;
        let m = REGISTERS as f64;
        let count = |rank: usize| f64::from(self.0[rank]);
        let mut z = m * tau((m - count(RANK_MAX)) / m);
        for rank in (1..RANK_MAX).rev() {
            z += count(rank);
            z *= 0.5;
        }
        z += m * sigma(count(0) / m);
        to_integer(ALPHA_INF * m * m / z)
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn count_each(counts: &mut [u32; 64], ranks: &[u8; REGISTERS]) {
    /// Registers are counted in blocks of this size, so that each block's count fits in a byte.
    const BLOCK: usize = 128;
    let highest = ranks.iter().fold(0, |highest: u8, &rank| highest.max(rank));
    for (value, count) in (0..=highest).zip(counts) {
        let blocks = ranks.as_chunks::<BLOCK>().0.iter();
        let equal = |block: &[u8; BLOCK]| block.iter().map(|&rank| u8::from(rank == value)).sum::<u8>();
        *count += blocks.map(|block| u32::from(equal(block))).sum::<u32>();
    }
}

/// Rounds like `llround` in C. Out-of-range values become `i64::MIN`, cast to `u64`.
fn to_integer(estimate: f64) -> u64 {
    let rounded = estimate.round();
    let fits = rounded.abs() < i64::MAX as f64;
    (if fits { rounded as i64 } else { i64::MIN }) as u64
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut y = 1.0;
    let mut z = x;
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if z == before {
            return z;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let mut y = 1.0;
    let mut z = 1.0 - x;
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if z == before {
            return z / 3.0;
        }
    }
}
