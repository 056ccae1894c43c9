//! Bloom filters, bit-for-bit compatible with Redis 8.
//!
//! A filter is a list of fixed-size sub-filters, called layers. Items are added to the last layer. When that layer is
//! full, a larger layer with half the error rate is appended, so that the sum of all layers' error rates stays below
//! the requested rate.

mod chunks;
mod layer;
#[cfg(test)]
mod tests;

pub use chunks::{BloomHeader, HEADER_CURSOR, LoadChunkError};
pub use layer::{BloomLayer, LayerParams};

use super::allocated;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use layer::ItemHash;

/// The maximum capacity of a new filter.
pub const CAPACITY_MAX: i64 = 1 << 30;
pub const EXPANSION_MAX: i64 = 1 << 15;
/// A new filter's error rate is capped at this value.
pub const ERROR_RATE_MAX: f64 = 0.25;
/// Maximum number of layers. Each layer halves the error rate, which underflows to 0 before this limit.
const LAYERS_MAX: usize = 1100;

/// What happens when a filter is full.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct GrowthPolicy {
    /// The ratio of a new layer's capacity to the previous layer's.
    pub expansion: u32,
    /// Whether a full filter grows by adding a layer.
    pub is_scaling: bool,
}

impl GrowthPolicy {
    /// The serialized option flags for 64-bit hashes and sizes that are not rounded to a power of two. Only RedisBloom
    /// 1 uses other flags.
    const OPTIONS: u32 = 5;
    const NON_SCALING: u32 = 8;

    /// Returns the option flags, as serialized in RDB files and BF.SCANDUMP headers.
    pub fn options(self) -> u32 {
        if self.is_scaling {
            GrowthPolicy::OPTIONS
        } else {
            GrowthPolicy::OPTIONS | GrowthPolicy::NON_SCALING
        }
    }

    pub fn from_options(options: u64, expansion: u64) -> Option<GrowthPolicy> {
        let is_scaling = options & u64::from(GrowthPolicy::NON_SCALING) == 0;
        let growth = GrowthPolicy { expansion: expansion.try_into().ok()?, is_scaling };
        (u64::from(growth.options()) == options && (expansion > 0 || !is_scaling)).then_some(growth)
    }

    /// Returns the dimensions of the first layer.
    pub fn first_shape(self, capacity: u64, error_rate: f64) -> Option<LayerParams> {
        LayerParams::new(capacity, error_rate.min(ERROR_RATE_MAX) * if self.is_scaling { 0.5 } else { 1.0 })
    }
}

/// Why an item was not added.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum FilterFull {
    NonScaling,
    /// The item can be added after calling [`BloomValue::grow`] with these parameters.
    NeedsLayer(LayerParams),
    /// The next layer would be too large, or its error rate would underflow to 0.
    Exhausted,
}

/// A scalable Bloom filter.
///
/// **Invariant:** a filter in the keyspace has at least one layer.
#[derive(Clone, Default, Debug)]
pub struct BloomValue {
    layers: Box<[BloomLayer]>,
    growth: GrowthPolicy,
}

/// Returns whether the number of layers is valid, and their item counts add up to `count`.
fn are_consistent(count: u64, mut layers: impl ExactSizeIterator<Item = u64>) -> bool {
    (1..=LAYERS_MAX).contains(&layers.len())
        && count <= i64::MAX as u64
        && layers.try_fold(0, u64::checked_add) == Some(count)
}

impl BloomValue {
    pub fn empty(first: LayerParams, growth: GrowthPolicy) -> BloomValue {
        BloomValue { layers: Box::new([BloomLayer::zeroed(first, 0)]), growth }
    }

    /// Builds a filter from its layers. Returns `None` if the number of layers is invalid, or if their item counts do
    /// not add up to `count`.
    pub fn from_layers(layers: Vec<BloomLayer>, count: u64, growth: GrowthPolicy) -> Option<BloomValue> {
        are_consistent(count, layers.iter().map(BloomLayer::count))
            .then(|| BloomValue { layers: layers.into(), growth })
    }

    pub fn layers(&self) -> &[BloomLayer] {
        &self.layers
    }

    pub fn growth(&self) -> GrowthPolicy {
        self.growth
    }

    /// Returns the number of items that were added.
    pub fn count(&self) -> u64 {
        self.layers.iter().map(BloomLayer::count).sum()
    }

    pub fn capacity(&self) -> u64 {
        self.layers.iter().map(|layer| layer.shape.capacity).fold(0, u64::saturating_add)
    }

    /// Returns the total size of all bitmaps in bytes.
    pub fn bytes(&self) -> u64 {
        self.layers.iter().map(|layer| layer.shape.bytes()).sum()
    }

    /// Whether the item was probably added.
    #[inline]
    pub fn contains(&self, item: &[u8]) -> bool {
        let hash = ItemHash::of(item);
        self.layers.iter().rev().any(|layer| layer.contains(hash))
    }

    /// Adds an item. Returns false if it was probably added before.
    #[inline]
    pub fn insert(&mut self, item: &[u8]) -> Result<bool, FilterFull> {
        let hash = ItemHash::of(item);
        let (last, earlier) = self.layers.split_last_mut().ok_or(FilterFull::Exhausted)?;
        if earlier.iter().rev().any(|layer| layer.contains(hash)) {
            return Ok(false);
        }
        if !last.is_full() {
            return Ok(last.insert(hash));
        }
        if last.contains(hash) {
            return Ok(false);
        }
        if !self.growth.is_scaling {
            return Err(FilterFull::NonScaling);
        }
        let capacity = last.shape.capacity.saturating_mul(self.growth.expansion.into());
        let next = LayerParams::new(capacity, last.shape.error_rate * 0.5)
            .filter(|_| earlier.len() + 1 < LAYERS_MAX);
        Err(next.map_or(FilterFull::Exhausted, FilterFull::NeedsLayer))
    }

    /// Adds the layer that [`FilterFull::NeedsLayer`] has asked for.
    pub fn grow(&mut self, shape: LayerParams) {
        self.layers =
            std::mem::take(&mut self.layers).into_iter().chain([BloomLayer::zeroed(shape, 0)]).collect();
    }
}

impl ValueType for BloomValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    fn len(&self) -> usize {
        self.count() as usize
    }

    /// A filter with no items does not count as empty, so that its key is not deleted.
    fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    fn memory_bytes(&self) -> usize {
        let bitmaps: usize = self.layers.iter().map(|layer| layer.bitmap.memory_bytes()).sum();
        allocated(size_of_val(&*self.layers)) + bitmaps
    }

    fn unshared_bytes(&self) -> usize {
        self.memory_bytes() - self.layers.iter().map(|layer| layer.bitmap.shared_bytes()).sum::<usize>()
    }

    fn free_effort(&self) -> usize {
        self.layers.iter().map(|layer| layer.bitmap.free_effort()).sum()
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| defragmenter.slice(&mut self.layers));
        defragmenter.indices(self.layers.len(), |defragmenter, index| {
            self.layers[index].bitmap.defragment(defragmenter)
        });
    }
}
