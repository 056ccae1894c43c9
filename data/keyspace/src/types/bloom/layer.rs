//! `BloomLayer`: one fixed-size sub-filter of a scalable Bloom filter. BF.INFO refers to layers as "filters".

use crate::types::cells::{BYTES_MAX, CellArray};
use crate::types::murmur::murmur64a;
use std::f64::consts::LN_2;

/// (ln 2)², rounded as in Redis. With the exact value, bitmap sizes could differ from Redis'.
const LN_2_SQUARED: f64 = 0.480453013918201;
const SEED: u64 = 0xc6a4_a793_5bd1_e995;
/// Maximum number of hash functions, which exceeds what the smallest possible error rate needs.
const HASHES_MAX: u32 = 1100;

/// The two hashes of an item, from which its bit positions in all layers are derived.
#[derive(Clone, Copy)]
pub(super) struct ItemHash(u64, u64);

impl ItemHash {
    #[inline]
    pub(super) fn of(item: &[u8]) -> ItemHash {
        let first = murmur64a(item, SEED);
        ItemHash(first, murmur64a(item, first))
    }

    #[inline]
    fn positions(self, shape: &LayerParams) -> impl Iterator<Item = u64> + Clone + use<> {
        let bits = BarrettDivisor::new(shape.bits);
        (0..u64::from(shape.hashes))
            .map(move |index| bits.remainder(self.0.wrapping_add(index.wrapping_mul(self.1))))
    }
}

/// Calculates remainders with multiplications, which are much faster than a division (Barrett reduction).
#[derive(Clone, Copy)]
pub(super) struct BarrettDivisor {
    value: u64,
    reciprocal: u64,
}

impl BarrettDivisor {
    #[inline]
    pub(super) fn new(value: u64) -> BarrettDivisor {
        BarrettDivisor { value, reciprocal: u64::MAX / value }
    }

    #[inline]
    pub(super) fn remainder(self, dividend: u64) -> u64 {
        // The estimated quotient is at most 1 too small, so one conditional subtraction corrects the remainder.
        let quotient = ((u128::from(dividend) * u128::from(self.reciprocal)) >> 64) as u64;
        let rest = dividend - quotient * self.value;
        rest.checked_sub(self.value).unwrap_or(rest)
    }
}

/// The dimensions of a layer.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LayerParams {
    /// The number of items that the layer can hold.
    pub capacity: u64,
    /// The false positive rate when the layer is full.
    pub error_rate: f64,
    pub bits_per_item: f64,
    /// The number of bits that an item sets.
    pub hashes: u32,
    pub bits: u64,
}

impl LayerParams {
    /// Computes the dimensions for the given capacity and error rate. Returns `None` if they are out of range.
    pub fn new(capacity: u64, error_rate: f64) -> Option<LayerParams> {
        let bits_per_item = -error_rate.ln() / LN_2_SQUARED;
        let bits = ((capacity as f64 * bits_per_item) as u64).max(1).checked_next_multiple_of(64)?;
        let hashes = (LN_2 * bits_per_item).ceil() as u32;
        Some(LayerParams { capacity, error_rate, bits_per_item, hashes, bits }).filter(LayerParams::is_valid)
    }

    pub fn bytes(&self) -> u64 {
        self.bits / 8
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=i64::MAX as u64).contains(&self.capacity)
            && (self.error_rate > 0.0 && self.error_rate < 1.0)
            && (1..=HASHES_MAX).contains(&self.hashes)
            && (LN_2 * self.bits_per_item).ceil() == f64::from(self.hashes)
            && self.bits.is_multiple_of(8)
            && (1..=BYTES_MAX).contains(&self.bytes())
    }
}

#[derive(Clone, Debug)]
pub struct BloomLayer {
    pub(super) shape: LayerParams,
    /// The number of items that were added.
    pub(super) count: u64,
    pub(super) bitmap: CellArray,
}

impl BloomLayer {
    /// Returns `None` if `shape` is invalid or does not match the bitmap's size.
    pub fn from_parts(shape: LayerParams, count: u64, bitmap: CellArray) -> Option<BloomLayer> {
        (shape.is_valid() && bitmap.len() as u64 == shape.bytes()).then_some(BloomLayer {
            shape,
            count,
            bitmap,
        })
    }

    pub(super) fn zeroed(shape: LayerParams, count: u64) -> BloomLayer {
        BloomLayer { shape, count, bitmap: CellArray::zeroed(shape.bytes() as usize) }
    }

    pub fn shape(&self) -> &LayerParams {
        &self.shape
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn bitmap(&self) -> &CellArray {
        &self.bitmap
    }

    pub(super) fn is_full(&self) -> bool {
        self.count >= self.shape.capacity
    }

    #[inline]
    pub(super) fn contains(&self, hash: ItemHash) -> bool {
        hash.positions(&self.shape)
            .all(|bit| self.bitmap.get::<1>((bit / 8) as usize)[0] & 1 << (bit % 8) != 0)
    }

    /// Sets the item's bits. Returns true if any of them was clear, which means that the item is new.
    #[inline]
    pub(super) fn insert(&mut self, hash: ItemHash) -> bool {
        let positions = hash.positions(&self.shape);
        self.bitmap.prefetch(positions.clone().map(|bit| (bit / 8) as usize));
        let is_new = positions.fold(false, |is_new, bit| {
            let mask = 1 << (bit % 8);
            let [old] = self.bitmap.update((bit / 8) as usize, |[byte]| [byte | mask]);
            is_new | (old & mask == 0)
        });
        self.count += u64::from(is_new);
        is_new
    }
}
