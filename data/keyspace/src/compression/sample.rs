//! Draws random strings from a keyspace, and compares two dictionaries on them. Strings are processed one at a time, so a
//! large sample needs little memory.

use crate::compressor::{DictionaryCodec, LENGTH_CLASSES, length_class};
use crate::db::Keyspace;
use crate::dictionary::{Dictionary, DictionaryContent};
use crate::entry::KeyLayout;
use crate::hash::hash;
use crate::table::TableItem;
use std::collections::BTreeSet;
use std::time::Duration;

const COMPARED_BYTES: usize = 8 << 20;
/// Maximum number of random keys to examine. The limit is generous because strings may be a small fraction of the
/// keyspace.
const MAX_DRAWS: usize = 32 * 1024;
/// When favoring long strings, a string shorter than this is sampled with a probability roughly proportional to its
/// length. The first [`UNWEIGHTED_STRINGS`] strings are exempt.
const LONG_BYTES: usize = 8 * 1024;
const UNWEIGHTED_STRINGS: usize = 1000;
/// Writes stop compressing a *length class* (the lengths between two powers of two) if the sample has at least this
/// many strings in that class and none is compressible.
const SKIPPED_MIN_STRINGS: usize = 64;
/// Writes always try to compress strings of at least this length, because even a few successes save a lot of memory.
const SKIPPED_MAX_BYTES: usize = 16 * 1024;
/// The approximate memory usage of [`StringSampler`].
pub(super) const WORK_BYTES: usize = 128 * 1024;
/// The approximate memory usage of the encoder for a [`DictionaryComparison`].
pub(super) const ENCODER_BYTES: usize = 256 * 1024;
/// How long to wait for a slot lock before giving up. The wait is bounded because a script may hold the lock for a long
/// time.
pub(super) const SLOT_TIMEOUT: Duration = Duration::from_millis(1);
/// After this many lock timeouts, locked slots are skipped without waiting.
const MAX_BLOCKED: usize = 20;

pub(super) struct SampledString {
    pub text: Vec<u8>,
    shape: KeyLayout,
    stored_len: usize,
    /// Whether the string is already compressed with the current dictionary.
    is_converted: bool,
    /// The number of strings that this one stands for, to compensate for the short strings that were skipped.
    weight: usize,
}

/// Samples string values from all databases without repetition, including keys in slots that are still being imported.
pub(super) struct StringSampler<'k> {
    keyspace: &'k Keyspace,
    rng: fastrand::Rng,
    /// Cumulative key counts, one per database.
    ends: Vec<usize>,
    draws_left: usize,
    seen: BTreeSet<u64>,
    blocked: usize,
    favors_long: bool,
}

impl<'k> StringSampler<'k> {
    pub(super) fn new(keyspace: &'k Keyspace, rng: fastrand::Rng) -> Self {
        let mut keys = 0;
        let ends = Vec::from_iter(keyspace.dbs().iter().map(|db| {
            keys += db.len();
            keys
        }));
        let draws_left = MAX_DRAWS.min(4 * keys);
        StringSampler {
            keyspace,
            rng,
            ends,
            draws_left,
            seen: BTreeSet::new(),
            blocked: 0,
            favors_long: false,
        }
    }

    /// Skips most short strings, so that a sample of limited size finds rare long ones.
    pub(super) fn favoring_long(self) -> Self {
        StringSampler { favors_long: true, ..self }
    }

    /// Returns the next sampled string. Calls `pace` before each draw, with no slot locked, so that the caller can
    /// throttle the work.
    pub(super) fn next(
        &mut self,
        current: &DictionaryCodec,
        pace: &mut dyn FnMut(),
    ) -> Option<SampledString> {
        loop {
            self.draws_left = self.draws_left.checked_sub(1)?;
            pace();
            if let Some(string) = self.draw(current) {
                return Some(string);
            }
        }
    }

    fn draw(&mut self, current: &DictionaryCodec) -> Option<SampledString> {
        let rank = self.rng.usize(..*self.ends.last()?);
        let index = self.ends.partition_point(|end| *end <= rank);
        let db = &self.keyspace.dbs()[index];
        let before = self.ends[..index].last().unwrap_or(&0);
        let (slot, _) = db.key_counts()?.locate_key(rank - before)?;
        let guard =
            if self.blocked < MAX_BLOCKED { db.try_lock_for(slot, SLOT_TIMEOUT) } else { db.try_lock(slot) };
        self.blocked += usize::from(guard.is_none());
        let entry = guard.as_ref()?.random(&mut self.rng)?;
        let string = self.keyspace.compression().text_of(entry)?;
        let id = hash(entry.key()).wrapping_add(index as u64);
        let is_weighted = self.favors_long && self.seen.len() >= UNWEIGHTED_STRINGS;
        let weight = if is_weighted { LONG_BYTES.div_ceil(string.len()) } else { 1 };
        // Select by key hash instead of at random, so that a rejected key is also rejected if it is drawn again.
        (id.is_multiple_of(weight as u64) && self.seen.insert(id)).then(|| SampledString {
            text: string.to_bytes().into_owned(),
            shape: KeyLayout::of(entry),
            stored_len: string.stored_len(),
            is_converted: string
                .as_compressed()
                .is_some_and(|string| current.dictionary.has_compressed(string)),
            weight,
        })
    }
}

/// Estimates from a small sample how much memory the strings that would shrink with `current` would free.
pub(super) fn possible_gain_bytes(keyspace: &Keyspace, current: &DictionaryCodec, rng: fastrand::Rng) -> u64 {
    const DRAWS: usize = 128;
    let mut strings = StringSampler::new(keyspace, rng);
    let draws = DRAWS.min(keyspace.len());
    let sampled = (0..draws).filter_map(|_| strings.draw(current)).filter(|string| !string.is_converted);
    let gain_bytes = sampled.map(|SampledString { text, shape, stored_len, .. }| {
        shape.memory_bytes(stored_len).saturating_sub(current.memory_bytes(shape, &text)) as u64
    });
    gain_bytes.sum::<u64>() * keyspace.len() as u64 / draws.max(1) as u64
}

/// The total size of the sampled strings: as stored now, with the current dictionary, and with a candidate dictionary.
#[derive(Default)]
pub(super) struct DictionaryComparison {
    pub stored_bytes: usize,
    pub old: DictionaryScore,
    pub new: DictionaryScore,
}

impl DictionaryComparison {
    pub(super) fn of(
        mut strings: StringSampler<'_>,
        current: &DictionaryCodec,
        candidate: &DictionaryContent,
        pace: &mut dyn FnMut(),
    ) -> DictionaryComparison {
        let candidate = DictionaryCodec::new(Dictionary::for_measuring(candidate.clone()));
        let mut result = DictionaryComparison::default();
        let mut compared_bytes = 0;
        while compared_bytes < COMPARED_BYTES
            && let Some(string) = strings.next(current, pace)
        {
            let stored_bytes = string.shape.memory_bytes(string.stored_len);
            let bytes_with = |codec: &DictionaryCodec| codec.memory_bytes(string.shape, &string.text);
            compared_bytes += string.text.len();
            result.stored_bytes += stored_bytes * string.weight;
            result.old.add(&string, if string.is_converted { stored_bytes } else { bytes_with(current) });
            result.new.add(&string, bytes_with(&candidate));
        }
        result
    }
}

/// How well one dictionary compresses the sample.
#[derive(Default)]
pub(super) struct DictionaryScore {
    pub bytes: usize,
    /// Omits the strings that writes always try to compress.
    strings_by_class: [usize; LENGTH_CLASSES],
    /// A bitmask of the length classes that contain at least one compressible string.
    compressible: u32,
}

impl DictionaryScore {
    fn add(&mut self, string: &SampledString, bytes: usize) {
        let class = length_class(string.shape.of, string.text.len());
        self.bytes += bytes * string.weight;
        self.strings_by_class[class] += usize::from(string.text.len() < SKIPPED_MAX_BYTES);
        self.compressible |= u32::from(bytes < string.shape.memory_bytes(string.text.len())) << class;
    }

    /// Returns a bitmask of the length classes that writes should not try to compress.
    pub(super) fn incompressible(&self) -> u32 {
        let sampled =
            (0..LENGTH_CLASSES).filter(|class| self.strings_by_class[*class] >= SKIPPED_MIN_STRINGS);
        sampled.fold(0, |bits, class| bits | 1 << class) & !self.compressible
    }
}
