//! Compression of strings, with LZ4 and a dictionary that is trained with the keyspace's own strings.
//!
//! ```text
//!  a write ──▶ Compression::store ──▶ Codec ──▶ an entry ──▶ StringRef ──▶ plain bytes
//!                                       ▲          │
//!                Compression::review: sample, train, test ──▶ Conversion of all keys
//! ```
//!
//! A keyspace tends to one dictionary, which is trained with a sample of all its keys. So the memory depends on the data, and
//! not on its history: another node that loads the same keys needs about as much. The caller decides when to review.
//!
//! **Invariant:** compressed bytes and dictionaries never leave this crate, and none are accepted from outside.

mod pass;
mod sample;
mod train;

pub use crate::compressor::{Compression, for_each_block};
pub use crate::dictionary::{Compressed, CompressedString, LENGTHS, Totals};
pub use pass::Conversion;
pub use sample::{Estimate, Estimator};

use crate::db::Keyspace;
use sample::Sample;
use std::sync::Arc;

/// All keys are converted only if this saves one part in so many.
const WORTH_DIVISOR: usize = 32;

/// Which dictionary [`Compression::review`] prefers if both are about equally good.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Preference {
    /// A change is not worth a conversion of all keys.
    Current,
    /// The one that is better at all.
    Better,
    /// The current one may contain parts of keys that were deleted long ago.
    New,
}

/// The result of [`Compression::review`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Unchanged,
    /// The dictionary stays, but a [`Conversion`] would save memory.
    Convert,
    /// There is a new dictionary, so a [`Conversion`] must follow.
    Replaced,
}

impl Compression {
    /// Trains a dictionary with a sample of `keyspace`, and takes it if it is better than the current one. Calls `pace` often,
    /// with the memory that the review uses.
    ///
    /// Requires: this is the compression of `keyspace`, and the caller holds no lock of a slot.
    pub fn review(
        &self,
        keyspace: &Keyspace,
        preference: Preference,
        rng: &mut fastrand::Rng,
        pace: &mut dyn FnMut(usize),
    ) -> Verdict {
        let current = self.codec.load_full();
        let sample = Sample::draw(keyspace, &current, rng, pace);
        if sample.is_empty() {
            // The sample can have missed a few strings, so only an unused dictionary goes.
            if current.dictionary.is_unused() {
                self.codec.compare_and_swap(&current, Arc::default());
            }
            return Verdict::Unchanged;
        }
        let old = sample.test(&current, pace);
        if let Some(candidate) = sample.train(pace) {
            let (new, margin) = (sample.test(&candidate, pace), old.converted_bytes / WORTH_DIVISOR);
            let is_taken = match preference {
                Preference::Current => new.converted_bytes + margin < old.converted_bytes,
                Preference::Better => new.converted_bytes < old.converted_bytes,
                Preference::New => new.converted_bytes <= old.converted_bytes + margin,
            };
            if is_taken {
                candidate.set_skipped(new.incompressible);
                // After a reset, the sample is of keys that were flushed.
                let is_stored =
                    Arc::ptr_eq(&self.codec.compare_and_swap(&current, Arc::new(candidate)), &current);
                return if is_stored { Verdict::Replaced } else { Verdict::Unchanged };
            }
        }
        let has_skipped = current.set_skipped(old.incompressible);
        let gains = old.converted_bytes + old.stored_bytes / WORTH_DIVISOR < old.stored_bytes;
        if has_skipped || gains { Verdict::Convert } else { Verdict::Unchanged }
    }
}

#[cfg(test)]
mod tests;
