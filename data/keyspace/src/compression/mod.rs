//! Compression of strings and hashes, using LZ4 and a dictionary trained on the keyspace's own values. Reviews and
//! conversions treat the packed bytes of a hash as another string.
//!
//! ```text
//!  a write ──▶ Compression::store ──▶ Codec ──▶ an entry ──▶ StringRef ──▶ plain bytes
//!                                       ▲          │
//!                Compression::review: sample, train, test ──▶ RecompressionPass over all keys
//! ```
//!
//! A *review* trains a new dictionary and adopts it if it beats the current one. The caller decides when to run a
//! review. All strings are eventually recompressed with the same dictionary, so another node that loads the same keys
//! and dictionary uses the same amount of memory.
//!
//! **Invariant:** compressed bytes never leave this crate, and none are accepted from outside.

mod estimate;
mod pass;
mod sample;
mod streams;
mod train;

pub use crate::compressor::{CompressionMode, StringCompressor, WrittenKeys, for_each_block};
pub use crate::dictionary::{
    CompressedString, CompressedStringRef, CompressedType, CompressionTotals, DICTIONARIES_MAX,
    DictionaryContent, HASH_LENGTHS, LENGTHS,
};
pub use crate::entry::KeyLayout;
pub use estimate::{
    CompressedSizeCalculator, NODE_OVERHEAD_BYTES, ReservoirSample, SavingsEstimator, StringMetadata,
    text_of_hash,
};
pub use pass::{RecompressionPass, convert_key};
pub use train::{TRAINING_BYTES, train};

use crate::compressor::DictionaryCodec;
use crate::db::Keyspace;
use crate::dictionary::Dictionary;
use sample::{DictionaryComparison, StringSampler};
use std::sync::Arc;
use train::DictionaryTrainer;

/// Recompressing all keys is worthwhile only if it saves more than `1 / MIN_GAIN_DIVISOR` of their memory.
const MIN_GAIN_DIVISOR: usize = 32;

/// Which dictionary [`StringCompressor::review`] prefers if both are about equally good.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DictionaryPreference {
    /// Keep the current dictionary, because a small gain does not justify recompressing all keys.
    Current,
    /// Use the new dictionary, because the current one may contain fragments of values deleted long ago.
    New,
}

/// The result of [`StringCompressor::review`].
pub enum DictionaryReviewOutcome {
    Unchanged,
    /// The dictionary stays, but a [`RecompressionPass`] would save memory.
    Convert,
    /// A new dictionary was adopted. The caller must run this pass to recompress the existing strings.
    Replaced(RecompressionPass),
}

impl StringCompressor {
    /// Trains a dictionary on a sample of `keyspace`, and adopts it if it beats the current one. Calls `pace`
    /// frequently with the review's memory usage in bytes, so that the caller can throttle the work.
    ///
    /// Requires: `self` belongs to `keyspace`, and the caller holds no slot lock.
    pub fn review(
        &self,
        keyspace: &Keyspace,
        preference: DictionaryPreference,
        rng: &mut fastrand::Rng,
        pace: &mut dyn FnMut(usize),
    ) -> DictionaryReviewOutcome {
        let current = self.codec.load_full();
        let mut strings = StringSampler::new(keyspace, rng.fork());
        let mut trainer = DictionaryTrainer::default();
        let mut pace = |bytes| pace(bytes + sample::WORK_BYTES);
        while !trainer.is_full()
            && let Some(string) = strings.next(&current, &mut || pace(trainer.memory_bytes()))
        {
            trainer.add(&string.text, &mut pace);
        }
        drop(strings);
        if trainer.is_empty() {
            // An empty sample does not prove that there are no strings, so drop the dictionary only if it is unused.
            if current.dictionary.is_unused() {
                self.codec.compare_and_swap(&current, Arc::default());
            }
            return DictionaryReviewOutcome::Unchanged;
        }
        let candidate = trainer.finish(&mut pace);
        let strings = StringSampler::new(keyspace, rng.fork()).favoring_long();
        let DictionaryComparison { stored_bytes, old, new } =
            DictionaryComparison::of(strings, &current, &candidate, &mut || pace(sample::ENCODER_BYTES));
        let is_better = match preference {
            DictionaryPreference::Current => new.bytes + old.bytes / MIN_GAIN_DIVISOR < old.bytes,
            DictionaryPreference::New => new.bytes <= old.bytes,
        };
        if is_better && let Some(conversion) = self.begin_trial(&current, candidate, new.incompressible()) {
            return DictionaryReviewOutcome::Replaced(conversion);
        }
        let has_skipped = current.set_skipped(old.incompressible());
        let gains = old.bytes + stored_bytes / MIN_GAIN_DIVISOR < stored_bytes;
        if has_skipped || gains {
            DictionaryReviewOutcome::Convert
        } else {
            DictionaryReviewOutcome::Unchanged
        }
    }

    /// Estimates how much memory [`RecompressionPass::shrinking`] would free. Takes about a millisecond.
    ///
    /// Requires: `self` belongs to `keyspace`, and the caller holds no slot lock.
    pub fn possible_gain_bytes(&self, keyspace: &Keyspace, rng: &mut fastrand::Rng) -> u64 {
        sample::possible_gain_bytes(keyspace, &self.codec.load(), rng.fork())
    }

    /// Adopts a dictionary, and returns the recompression pass that the caller must run. Returns `None` if the
    /// dictionary was not adopted.
    pub fn try_dictionary(&self, content: DictionaryContent) -> Option<RecompressionPass> {
        self.begin_trial(&self.codec.load_full(), content, 0)
    }

    fn begin_trial(
        &self,
        current: &Arc<DictionaryCodec>,
        content: DictionaryContent,
        skipped: u32,
    ) -> Option<RecompressionPass> {
        if content == current.dictionary.shared_content() {
            return None;
        }
        let candidate = Arc::new(DictionaryCodec::new(Dictionary::new(content)?));
        candidate.set_skipped(skipped);
        // FLUSHALL resets the codec, so that no fragments of the flushed values survive in the dictionary. Adopt the
        // candidate only if the codec is still `current`, because the candidate may have been trained on those values.
        let is_stored = Arc::ptr_eq(&self.codec.compare_and_swap(current, candidate.clone()), current);
        current.free_encoders();
        is_stored.then(|| RecompressionPass::with_trial(current.clone(), candidate))
    }
}

#[cfg(test)]
mod tests;
