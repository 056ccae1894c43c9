//! A sample of strings, and what a dictionary that is trained with it would gain.

use super::train::train;
use crate::compressor::{Codec, Shape, length_class};
use crate::db::Keyspace;
use crate::dictionary::{Dictionary, LENGTHS};
use crate::entry::ValueRef;
use crate::hash::hash;
use crate::table::Item;
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_BYTES: usize = 1280 * 1024;
const MAX_STRINGS: usize = 5000;
/// Of a longer string, only so much is used. Otherwise, a few strings would fill the sample.
const MAX_STRING_BYTES: usize = 16 * 1024;
/// Strings can be rare among the keys.
const MAX_DRAWS: usize = 32 * 1024;
/// One string in so many is left out of the training. Only those can show what a dictionary gains for other keys.
const TESTED_ONE_IN: usize = 5;
/// A class of lengths is skipped if the sample has at least so many of its strings, and none is compressible.
const SKIPPED_MIN_STRINGS: usize = 64;
/// The longest wait for a slot. A script may hold it for long.
pub(super) const SLOT_PATIENCE: Duration = Duration::from_millis(1);

pub(super) struct Drawn {
    pub shape: Shape,
    pub text: Vec<u8>,
    /// The length in which `text` is stored, unless the current codec has compressed it.
    pub unconverted_len: Option<usize>,
}

impl Drawn {
    pub(super) fn new(shape: Shape, text: &[u8], unconverted_len: Option<usize>) -> Drawn {
        let len = text.len().min(MAX_STRING_BYTES);
        let unconverted_len = unconverted_len.map(|stored_len| stored_len * len / text.len());
        Drawn { shape, text: text[..len].to_vec(), unconverted_len }
    }
}

/// Strings of distinct keys, in random order.
#[derive(Default)]
pub(super) struct Sample {
    strings: Vec<Drawn>,
    bytes: usize,
}

/// The memory that the tested strings of a sample take.
#[derive(Default, Debug)]
pub(super) struct Trial {
    pub plain_bytes: usize,
    pub stored_bytes: usize,
    /// If one codec had compressed all of them.
    pub converted_bytes: usize,
    /// A bit for each class of lengths in which this codec gains nothing.
    pub incompressible: u32,
}

impl Sample {
    /// Gives each key of all databases the same chance, also the hidden ones of an import. Calls `pace` between locks, with the
    /// memory of the sample.
    pub(super) fn draw(
        keyspace: &Keyspace,
        codec: &Codec,
        rng: &mut fastrand::Rng,
        pace: &mut dyn FnMut(usize),
    ) -> Sample {
        const MAX_BLOCKED: usize = 20;
        let (mut sample, mut seen, mut blocked) = (Sample::default(), BTreeSet::new(), 0);
        let mut keys = 0;
        let ends = Vec::from_iter(keyspace.dbs().iter().map(|db| {
            keys += db.len();
            keys
        }));
        for _ in 0..MAX_DRAWS.min(4 * keys) {
            if sample.is_full() {
                break;
            }
            pace(sample.memory_bytes());
            let rank = rng.usize(..keys);
            let index = ends.partition_point(|end| *end <= rank);
            let (db, before) = (&keyspace.dbs()[index], ends[..index].last().unwrap_or(&0));
            let Some((slot, _)) = db.keys_census().and_then(|census| census.place_of_key(rank - before))
            else {
                continue;
            };
            let guard =
                if blocked < MAX_BLOCKED { db.try_lock_for(slot, SLOT_PATIENCE) } else { db.try_lock(slot) };
            blocked += usize::from(guard.is_none());
            if let Some(entry) = guard.as_ref().and_then(|guard| guard.random(rng))
                && let Some(string) = entry.compressible()
                && seen.insert((index, hash(entry.key())))
            {
                let is_converted =
                    string.as_compressed().is_some_and(|of| codec.dictionary.has_compressed(of));
                let unconverted_len = (!is_converted).then(|| string.stored_len());
                sample.push(Drawn::new(Shape::of(entry), &string.to_bytes(), unconverted_len));
            }
        }
        sample
    }

    fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.strings.len() >= MAX_STRINGS
    }

    fn push(&mut self, string: Drawn) {
        self.bytes += string.text.len();
        self.strings.push(string);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.strings.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + self.bytes / 8 + self.strings.capacity() * size_of::<Drawn>()
    }

    /// Returns `None` if there is no number for another dictionary.
    pub(super) fn train(&self, pace: &mut dyn FnMut(usize)) -> Option<Codec> {
        let trained = self.strings.iter().enumerate().filter(|(index, _)| index % TESTED_ONE_IN != 0);
        let texts = Vec::from_iter(trained.map(|(_, string)| &string.text[..]));
        Dictionary::new(train(&texts, &mut |bytes| pace(self.memory_bytes() + bytes))).map(Codec::new)
    }

    pub(super) fn test(&self, codec: &Codec, pace: &mut dyn FnMut(usize)) -> Trial {
        let mut trial = Trial::default();
        for Drawn { shape, text, unconverted_len } in self.strings.iter().step_by(TESTED_ONE_IN) {
            pace(self.memory_bytes());
            let converted_bytes = codec.memory_bytes(*shape, text);
            trial.plain_bytes += shape.memory_bytes(text.len());
            trial.stored_bytes += unconverted_len.map_or(converted_bytes, |len| shape.memory_bytes(len));
            trial.converted_bytes += converted_bytes;
        }
        for class in length_class(*LENGTHS.start())..length_class(MAX_STRING_BYTES) {
            let strings = self.strings.iter().filter(|string| length_class(string.text.len()) == class);
            let is_skipped = strings.clone().count() >= SKIPPED_MIN_STRINGS
                && strings.clone().all(|Drawn { shape, text, .. }| {
                    pace(self.memory_bytes());
                    codec.compress(*shape, text, |stored| stored.is_none())
                });
            trial.incompressible |= u32::from(is_skipped) << class;
        }
        trial
    }
}

/// Estimates what compression would save for keys that are read one after the other, such as those of a dump.
pub struct Estimator {
    rng: fastrand::Rng,
    /// The strings with the lowest random numbers so far.
    lowest: std::collections::BTreeMap<u64, Drawn>,
    lowest_bytes: usize,
    compressible_bytes: u64,
}

impl Estimator {
    pub fn new(seed: u64) -> Estimator {
        let rng = fastrand::Rng::with_seed(seed);
        Estimator { rng, lowest: Default::default(), lowest_bytes: 0, compressible_bytes: 0 }
    }

    pub fn add(&mut self, key: &[u8], expires: bool, value: &ValueRef<'_>) {
        let ValueRef::String(string) = value else { return };
        if !LENGTHS.contains(&string.len()) {
            return;
        }
        let (shape, number) = (Shape { key_len: key.len(), expires }, self.rng.u64(..));
        self.compressible_bytes += shape.memory_bytes(string.len()) as u64;
        let is_full = |this: &Self| this.lowest_bytes > MAX_BYTES || this.lowest.len() > MAX_STRINGS;
        if is_full(self) && self.lowest.last_key_value().is_some_and(|(highest, _)| *highest < number) {
            return;
        }
        while is_full(self)
            && let Some((_, dropped)) = self.lowest.pop_last()
        {
            self.lowest_bytes -= dropped.text.len();
        }
        let drawn = Drawn::new(shape, &string.to_bytes(), None);
        self.lowest_bytes += drawn.text.len();
        self.lowest.insert(number, drawn);
    }

    pub fn finish(self) -> Estimate {
        let mut sample = Sample::default();
        self.lowest.into_values().for_each(|string| sample.push(string));
        let trial = sample.test(&sample.train(&mut |_| ()).unwrap_or_default(), &mut |_| ());
        let ratio =
            if sample.is_empty() { 1.0 } else { trial.converted_bytes as f64 / trial.plain_bytes as f64 };
        let compressed_bytes = (self.compressible_bytes as f64 * ratio) as u64;
        Estimate { plain_bytes: self.compressible_bytes, compressed_bytes }
    }
}

/// The memory of the keys whose strings have one of the [`LENGTHS`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Estimate {
    pub plain_bytes: u64,
    pub compressed_bytes: u64,
}

impl Estimate {
    pub fn saved_bytes(self) -> u64 {
        self.plain_bytes.saturating_sub(self.compressed_bytes)
    }
}
