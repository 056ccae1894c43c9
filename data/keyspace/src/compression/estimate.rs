//! Lets the command-line tools estimate how much memory the compression of strings and hashes would save, without running a server.

use super::train::{TRAINING_BYTES, TRAINING_STRINGS, train};
use crate::compressor::DictionaryCodec;
use crate::dictionary::{Dictionary, DictionaryContent, HASH_LENGTHS};
use crate::entry::KeyLayout;
use crate::types::EncodingLimits;
use crate::types::hash::HashValue;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash, Hasher};

const MEASURED_BYTES: usize = 48 << 20;
/// The typical memory that compression itself needs on a node: the dictionary, and an encoder with its tables and buffer.
pub const NODE_OVERHEAD_BYTES: u64 = 224 << 10;

/// Computes the exact size that strings would have in a server using a given dictionary.
pub struct CompressedSizeCalculator(DictionaryCodec);

impl CompressedSizeCalculator {
    pub fn new(dictionary: DictionaryContent) -> CompressedSizeCalculator {
        CompressedSizeCalculator(DictionaryCodec::new(Dictionary::for_measuring(dictionary)))
    }

    /// Returns the size in bytes of a key and its stored text, including allocator rounding.
    pub fn memory_bytes(&self, layout: KeyLayout, text: &[u8]) -> usize {
        self.0.memory_bytes(layout, text)
    }
}

/// Returns the text that a server with default limits would compress for a hash with these fields, if there is one.
pub fn text_of_hash(fields: &[(&[u8], &[u8])]) -> Option<Vec<u8>> {
    let mut hash = HashValue::new();
    hash.set_all(fields, &EncodingLimits::default());
    hash.flat_bytes().filter(|text| HASH_LENGTHS.contains(&text.len())).map(<[u8]>::to_vec)
}

/// A weighted random sample of limited size (Efraimidis-Spirakis).
pub struct ReservoirSample<T> {
    /// The items and their sizes, keyed by a random rank. Heavier items tend to get lower ranks, and the lowest ranks
    /// are kept.
    items: BTreeMap<u64, (T, usize)>,
    bytes: usize,
    max_bytes: usize,
    /// The lowest rank dropped so far for lack of space. Items at or above this rank are rejected.
    cutoff: f64,
}

impl<T> ReservoirSample<T> {
    pub fn new(max_bytes: usize) -> Self {
        ReservoirSample { items: BTreeMap::new(), bytes: 0, max_bytes, cutoff: f64::INFINITY }
    }

    /// Considers an item for the sample. Its rank is derived from the hash of `id`, so the same keys always yield the
    /// same sample.
    pub fn add(&mut self, id: impl Hash, weight: f64, bytes: usize, item: impl FnOnce() -> T) {
        let mut hasher = DefaultHasher::new();
        id.hash(&mut hasher);
        let rank = (u64::MAX as f64 / hasher.finish() as f64).ln() / weight;
        if rank >= self.cutoff {
            return;
        }
        self.bytes += bytes;
        // Use the rank's bits as the map key: positive floats sort in the same order as their bit patterns.
        self.bytes -= self.items.insert(rank.to_bits(), (item(), bytes)).map_or(0, |(_, bytes)| bytes);
        while (self.bytes > self.max_bytes || self.items.len() > TRAINING_STRINGS)
            && let Some((rank, (_, bytes))) = self.items.pop_last()
        {
            self.bytes -= bytes;
            self.cutoff = f64::from_bits(rank);
        }
    }

    /// Returns the items in random order.
    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.items.values().map(|(item, _)| item)
    }

    /// Returns the probability that an item of this weight is in the sample.
    pub fn probability(&self, weight: f64) -> f64 {
        -(-self.cutoff * weight).exp_m1()
    }
}

/// The metadata that a [`SavingsEstimator`] needs to sample a string without reading its contents.
#[derive(Clone, Copy)]
pub struct StringMetadata {
    pub layout: KeyLayout,
    /// The approximate size of the string in bytes.
    pub bytes: usize,
    /// The number of keys that this string represents, if the input is itself a sample.
    pub weight: f64,
}

impl StringMetadata {
    fn weighted_bytes(self) -> f64 {
        self.weight * self.bytes as f64
    }
}

/// Estimates how much memory compression would save. Trains a dictionary on a uniform sample of the strings, then
/// evaluates the dictionary on a second sample weighted by size. `T` is either a string or a handle for reading the
/// string later.
pub struct SavingsEstimator<T> {
    training: ReservoirSample<T>,
    measured: ReservoirSample<(StringMetadata, T)>,
    total_bytes: f64,
}

impl<T> Default for SavingsEstimator<T> {
    fn default() -> Self {
        SavingsEstimator {
            training: ReservoirSample::new(TRAINING_BYTES),
            measured: ReservoirSample::new(MEASURED_BYTES),
            total_bytes: 0.0,
        }
    }
}

impl<T> SavingsEstimator<T> {
    /// Considers a string for both samples. `id` must uniquely identify the string's key.
    pub fn add(&mut self, id: impl Hash, string: StringMetadata, item: impl Fn() -> T) {
        self.total_bytes += string.weighted_bytes();
        self.training.add((&id, 0), string.weight, string.bytes, &item);
        self.measured.add((&id, 1), string.weighted_bytes(), string.bytes, || (string, item()));
    }

    /// Returns the estimated savings in bytes, before [`NODE_OVERHEAD_BYTES`].
    ///
    /// `read` receives a list of items and a callback, and must call the callback with each item's index and string, in
    /// any order. It skips items that are not eligible for compression, which count as saving nothing.
    pub fn read_saved_bytes<E>(
        &self,
        mut read: impl FnMut(&[&T], &mut dyn FnMut(usize, &[u8])) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut texts = BTreeMap::new();
        read(&Vec::from_iter(self.training.items()), &mut |index, text| {
            texts.insert(index, text.to_vec());
        })?;
        let meter = CompressedSizeCalculator::new(train(texts.into_values()));
        let mut saved_bytes = 0.0;
        let (strings, items): (Vec<_>, Vec<_>) =
            self.measured.items().map(|(string, item)| (*string, item)).unzip();
        let keys_like =
            |string: StringMetadata| string.weight / self.measured.probability(string.weighted_bytes());
        read(&items, &mut |index, text| {
            let string @ StringMetadata { layout, .. } = strings[index];
            let gain_bytes = layout.memory_bytes(text.len()) - meter.memory_bytes(layout, text);
            saved_bytes += keys_like(string) * gain_bytes as f64;
        })?;
        // The total size of all strings is known, so apply the sample's savings ratio to that total.
        let sampled_bytes: f64 = strings.iter().map(|string| keys_like(*string) * string.bytes as f64).sum();
        Ok((saved_bytes * self.total_bytes / sampled_bytes.max(1.0)) as u64)
    }
}

impl SavingsEstimator<Vec<u8>> {
    pub fn add_text(&mut self, id: impl Hash, layout: KeyLayout, text: &[u8]) {
        let bytes = layout.memory_bytes(text.len());
        self.add(id, StringMetadata { layout, bytes, weight: 1.0 }, || text.to_vec());
    }

    /// Returns the estimated savings in bytes, before [`NODE_OVERHEAD_BYTES`].
    pub fn saved_bytes(&self) -> u64 {
        let Ok(bytes) = self.read_saved_bytes::<Infallible>(|texts, take| {
            texts.iter().enumerate().for_each(|(index, text)| take(index, text));
            Ok(())
        });
        bytes
    }
}
