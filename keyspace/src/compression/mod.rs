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

mod codec;
mod dictionary;
mod pass;
mod sample;
mod train;

pub use codec::for_each_block;
pub use dictionary::{Compressed, CompressedString, Totals};
pub use pass::Conversion;
pub use sample::{Estimate, Estimator};

use crate::db::Keyspace;
use crate::entry::{Entry, NewValue, string_memory_bytes};
use crate::table::Item;
use crate::types::string::StringRef;
use arc_swap::ArcSwap;
use codec::Codec;
use sample::Sample;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The lengths of the strings that are compressed. A shorter one saves too little. A longer one would take too long to decode
/// for a command that reads a small part.
pub const LENGTHS: RangeInclusive<usize> = 100..=64 * 1024;
/// All keys are converted only if this saves one part in so many.
const WORTH_DIVISOR: usize = 32;

/// What the memory of a key with a string depends on, besides the length of the string.
#[derive(Clone, Copy)]
struct Shape {
    key_len: usize,
    expires: bool,
}

impl Shape {
    fn of(entry: &Entry) -> Shape {
        Shape { key_len: entry.key().len(), expires: entry.has_expiry() }
    }

    fn memory_bytes(self, len: usize) -> usize {
        string_memory_bytes(len, self.key_len, self.expires)
    }
}

/// How a keyspace compresses its strings.
pub struct Compression {
    is_on: AtomicBool,
    codec: ArcSwap<Codec>,
    generation: AtomicU64,
}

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

fn next_generation() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Relaxed) + 1
}

impl Default for Compression {
    fn default() -> Self {
        let generation = AtomicU64::new(next_generation());
        Compression { is_on: AtomicBool::new(false), codec: ArcSwap::default(), generation }
    }
}

impl Compression {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Strings that are compressed stay so when it is turned off.
    pub fn set_on(&self, is_on: bool) {
        if self.is_on.swap(is_on, Relaxed) != is_on {
            self.generation.store(next_generation(), Relaxed);
            self.codec.load().free_encoders();
        }
    }

    /// Returns a number that changes when earlier reviews lose their meaning. No other keyspace has the same.
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Gives up the dictionary, also one that is being trained. It is freed with the last string that needs it.
    pub(crate) fn reset(&self) {
        self.codec.store(Arc::default());
        self.generation.store(next_generation(), Relaxed);
    }

    /// Gives up the dictionary if no string needs it.
    pub fn drop_unused_dictionary(&self) {
        if self.codec.load().dictionary.is_unused() {
            self.reset();
        }
    }

    /// Exchanges the dictionaries, when two keyspaces exchange their keys.
    pub(crate) fn swap(&self, other: &Compression) {
        other.codec.store(self.codec.swap(other.codec.load_full()));
        [self, other].iter().for_each(|each| each.generation.store(next_generation(), Relaxed));
    }

    /// Calls `store` with a value in the form in which it should be stored at `key`. Requires: compression is on.
    pub fn store<R>(
        &self,
        key: &[u8],
        value: NewValue<'_>,
        expires: bool,
        store: impl FnOnce(NewValue<'_>) -> R,
    ) -> R {
        let (NewValue::Str(text) | NewValue::Plain(text)) = value else { return store(value) };
        let Some(codec) = LENGTHS.contains(&text.len()).then(|| self.codec.load()) else {
            return store(value);
        };
        if codec.skips(text.len()) {
            return store(value);
        }
        let shape = Shape { key_len: key.len(), expires };
        codec.compress(shape, text, |stored| store(stored.map_or(value, NewValue::Compressed)))
    }

    /// Returns the string of an entry, if [`Compression::convert`] has something to try.
    fn unconverted<'e>(&self, entry: &'e Entry) -> Option<StringRef<'e>> {
        let string = entry.compressible()?;
        let codec = self.codec.load();
        let is_converted = match string.as_compressed() {
            Some(compressed) => codec.dictionary.has_compressed(compressed),
            None => codec.skips(string.len()) || string.as_plain().is_none(),
        };
        (!is_converted).then_some(string)
    }

    /// Gives the string of an entry the form that a write would give it. Does nothing if compression is off.
    #[inline]
    pub fn convert(&self, entry: &mut Entry) {
        if self.is_on()
            && let Some(converted) = self.converted(entry)
        {
            *entry = converted;
        }
    }

    #[inline(never)]
    fn converted(&self, entry: &Entry) -> Option<Entry> {
        let string = self.unconverted(entry)?;
        let text = string.to_bytes();
        let mut converted = self.codec.load().compress(Shape::of(entry), &text, |stored| {
            let plain = || string.as_compressed().map(|_| NewValue::Plain(&text));
            Some(Entry::new(
                entry.key(),
                stored.map(NewValue::Compressed).or_else(plain)?,
                entry.expire_at_ms(),
            ))
        })?;
        converted.set_access(entry.access());
        Some(converted)
    }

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
