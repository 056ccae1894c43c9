//! Older samples, compressed with `pco`.
//!
//! ```text
//!  times, or the first time and a constant step │ values │ notes, 17 bytes each
//! ```
//!
//! If all values are [decimals](crate::decimal), their integers are stored, which `pco` handles twice as fast.
//!
//! Compressing takes ten times as long as decoding. A late sample or a deletion is therefore only noted, until there are enough
//! of them.

use crate::{Sample, decimal};
use pco::data_types::Number;
use pco::standalone::{simple_compress, simple_decompress_into};
use pco::{ChunkConfig, DeltaSpec};
use std::num::NonZeroU16;
use std::ops::{Range, RangeInclusive};
use triomphe::Arc;

pub(crate) const ALL_TIMES: RangeInclusive<u64> = 0..=u64::MAX;
/// The default of 8 saves 3% of the memory, and takes twice as long.
const LEVEL: usize = 4;
const DELTA_ORDER_MAX: usize = 4;
const NOTES_MAX: u8 = 16;
/// Deleted samples stay encoded only up to this fraction of the others.
const DELETED_SHARE: u16 = 4;
const PAIR_BYTES: usize = 16;
const NOTE_BYTES: usize = PAIR_BYTES + 1;

#[derive(Clone, Debug)]
pub(crate) struct ClosedChunk {
    pub(crate) first_time: u64,
    pub(crate) last_time: u64,
    pub(crate) bytes: Arc<[u8]>,
    len: u16,
    /// The number of samples without the notes.
    encoded_len: u16,
    /// `None` if the step is constant.
    time_bytes: Option<NonZeroU16>,
    /// The scale of decimals, [`FLOATS`] or [`PLAIN`].
    form: u8,
    notes: u8,
}

/// The values are compressed as they are.
const FLOATS: u8 = u8::MAX - 1;
/// The times and values are not compressed.
const PLAIN: u8 = u8::MAX;

/// A change since the samples were encoded.
enum Note {
    Set(Sample),
    Remove(RangeInclusive<u64>),
}

impl Note {
    fn of([pair @ .., kind]: &[u8; NOTE_BYTES]) -> Note {
        let (time, other) = pair_of(pair);
        if *kind == 0 {
            Note::Set(Sample { time, value: f64::from_bits(other) })
        } else {
            Note::Remove(time..=other)
        }
    }

    fn parts(&self) -> ([u8; PAIR_BYTES], u8) {
        match self {
            Note::Set(sample) => (pair_bytes(sample.time, sample.value.to_bits()), 0),
            Note::Remove(times) => (pair_bytes(*times.start(), *times.end()), 1),
        }
    }
}

impl ClosedChunk {
    /// Requires: there are 2 to 4,096 samples, in order.
    pub(crate) fn of(samples: &[Sample], is_plain: bool) -> ClosedChunk {
        let (first_time, step) = (samples[0].time, samples[1].time - samples[0].time);
        let is_regular = samples.windows(2).all(|pair| pair[1].time - pair[0].time == step);
        let (times, values) =
            (samples.iter().map(|sample| sample.time), samples.iter().map(|sample| sample.value));
        let form = if is_plain { PLAIN } else { decimal::common_scale(values.clone()).unwrap_or(FLOATS) };
        let values = match form {
            PLAIN => Vec::from_iter(values.map(f64::to_le_bytes)).into_flattened(),
            FLOATS => compress(values, DeltaSpec::Auto),
            scale => {
                let integers = values.map(|value| decimal::integer_of(value, scale));
                compress(integers.clone(), delta_for(integers))
            }
        };
        let mut bytes = if is_regular {
            pair_bytes(first_time, step).to_vec()
        } else if is_plain {
            Vec::from_iter(times.map(u64::to_le_bytes)).into_flattened()
        } else {
            compress(times, DeltaSpec::TryConsecutive(1))
        };
        let time_bytes = bytes.len().try_into().expect("about 8 bytes per time at most");
        bytes.extend(values);
        let (len, last_time) = (samples.len() as u16, samples[samples.len() - 1].time);
        ClosedChunk {
            first_time,
            last_time,
            bytes: Arc::from(&bytes[..]),
            len,
            encoded_len: len,
            time_bytes: NonZeroU16::new(time_bytes).filter(|_| !is_regular),
            form,
            notes: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len.into()
    }

    /// Returns the times, the values, and the notes in the order of their arrival.
    fn parts(&self) -> (&[u8], &[u8], impl Iterator<Item = Note>) {
        let (times, rest) = self.bytes.split_at(self.time_bytes.map_or(PAIR_BYTES, |len| len.get().into()));
        let (values, notes) = rest.split_at(rest.len() - NOTE_BYTES * usize::from(self.notes));
        (times, values, notes.as_chunks().0.iter().map(Note::of))
    }

    /// Returns the encoded values at some positions.
    fn values(&self, bytes: &[u8], places: Range<usize>) -> Vec<f64> {
        match self.form {
            _ if places.is_empty() => Vec::new(),
            PLAIN => bytes.as_chunks().0[places].iter().map(|&word| f64::from_le_bytes(word)).collect(),
            FLOATS => {
                let mut values = decompress(bytes, places.end);
                values.drain(..places.start);
                values
            }
            scale => {
                let integers = decompress(bytes, places.end).into_iter().skip(places.start);
                integers.map(|integer| decimal::value_of(integer, scale)).collect()
            }
        }
    }

    /// Appends the samples in `times` to `out`. If there are none, the values are not decoded. Requires: `times` is not empty.
    pub(crate) fn decode(&self, times: &RangeInclusive<u64>, out: &mut Vec<Sample>) {
        self.decode_with(times, |bytes, places| self.values(bytes, places), out);
    }

    fn decode_with(
        &self,
        wanted: &RangeInclusive<u64>,
        values_at: impl FnOnce(&[u8], Range<usize>) -> Vec<f64>,
        out: &mut Vec<Sample>,
    ) {
        let (times, values, notes) = self.parts();
        let (start, len) = (out.len(), usize::from(self.encoded_len));
        if self.time_bytes.is_none() {
            let (first, step) = pair_of(times);
            let count_to = |time: u64| {
                (time.saturating_sub(first) / step).min(len as u64 - 1) as usize + usize::from(time >= first)
            };
            let places = wanted.start().checked_sub(1).map_or(0, count_to)..count_to(*wanted.end());
            let values = values_at(values, places.clone());
            out.extend(
                places.zip(values).map(|(at, value)| Sample { time: first + at as u64 * step, value }),
            );
        } else {
            let times = match self.form {
                PLAIN => times.as_chunks().0.iter().map(|&word| u64::from_le_bytes(word)).collect(),
                _ => decompress(times, len),
            };
            let places = places_of(&times, wanted, |&time| time);
            let values = values_at(values, places.clone());
            out.extend(times[places].iter().zip(values).map(|(&time, value)| Sample { time, value }));
        }
        for note in notes {
            let (times, sample) = match note {
                Note::Set(sample) => (sample.time..=sample.time, Some(sample)),
                Note::Remove(times) => (times, None),
            };
            if times.start() <= wanted.end() && wanted.start() <= times.end() {
                let places = places_of(&out[start..], &times, |sample| sample.time);
                out.splice(start + places.start..start + places.end, sample);
            }
        }
    }

    pub(crate) fn get(&self, time: u64) -> Option<f64> {
        let mut found = Vec::new();
        self.decode(&(time..=time), &mut found);
        found.first().map(|sample| sample.value)
    }

    /// Adds a sample, or replaces the value of its time.
    pub(crate) fn put(&mut self, sample: Sample, is_new: bool) {
        self.first_time = self.first_time.min(sample.time);
        self.last_time = self.last_time.max(sample.time);
        self.len += u16::from(is_new);
        self.note(Note::Set(sample));
    }

    /// Removes the samples in `times` without decoding any value, and returns their number. Changes nothing and returns `None` if
    /// fewer than `len_min` would be left. Requires: `len_min` is at least 2.
    pub(crate) fn remove(&mut self, times: &RangeInclusive<u64>, len_min: usize) -> Option<usize> {
        let mut samples = Vec::new();
        self.decode_with(&ALL_TIMES, |_, places| vec![0.0; places.len()], &mut samples);
        let removed = samples.drain(places_of(&samples, times, |sample| sample.time)).len();
        if removed > 0 {
            let last = samples.last().filter(|_| samples.len() >= len_min)?;
            (self.first_time, self.last_time, self.len) = (samples[0].time, last.time, samples.len() as u16);
            self.note(Note::Remove(times.clone()));
        }
        Some(removed)
    }

    fn note(&mut self, note: Note) {
        let (pair, kind) = note.parts();
        self.bytes = Arc::from(&[&self.bytes[..], &pair, &[kind]].concat()[..]);
        self.notes += 1;
        if self.notes == NOTES_MAX || self.encoded_len > self.len + self.len / DELETED_SHARE {
            let mut samples = Vec::new();
            self.decode(&ALL_TIMES, &mut samples);
            *self = ClosedChunk::of(&samples, self.form == PLAIN);
        }
    }
}

/// Returns the positions of the sorted items that are in `times`. Requires: `times` is not empty.
pub(crate) fn places_of<T>(
    items: &[T],
    times: &RangeInclusive<u64>,
    time_of: impl Fn(&T) -> u64,
) -> Range<usize> {
    items.partition_point(|item| time_of(item) < *times.start())
        ..items.partition_point(|item| time_of(item) <= *times.end())
}

/// Chooses the order of differences that lie closest to their median. `pco` would compress several on trial, which takes longer
/// than the compression itself.
fn delta_for(integers: impl Iterator<Item = i64>) -> DeltaSpec {
    const RUN_LEN: usize = 128;
    let (mut run, mut best) = (Vec::from_iter(integers.take(RUN_LEN)), (f64::INFINITY, 0));
    for order in 0..run.len().min(DELTA_ORDER_MAX + 1) {
        let median = *run.clone().select_nth_unstable(run.len() / 2).1;
        let bits = run.iter().map(|it| it.abs_diff(median).bit_width()).sum::<u32>();
        let mean_bits = f64::from(bits) / run.len() as f64;
        if mean_bits >= best.0 {
            break;
        }
        best = (mean_bits, order);
        run = run.array_windows().map(|[a, b]| b.wrapping_sub(*a)).collect();
    }
    DeltaSpec::TryConsecutive(best.1)
}

fn compress<T: Number>(numbers: impl Iterator<Item = T>, delta: DeltaSpec) -> Vec<u8> {
    let config = ChunkConfig::default().with_compression_level(LEVEL).with_delta_spec(delta);
    simple_compress(&Vec::from_iter(numbers), &config).expect("a valid configuration")
}

/// Returns the first `len` numbers.
fn decompress<T: Number>(bytes: &[u8], len: usize) -> Vec<T> {
    let mut numbers = vec![T::default(); len];
    simple_decompress_into(bytes, &mut numbers).expect("compressed by this process");
    numbers
}

fn pair_bytes(first: u64, second: u64) -> [u8; PAIR_BYTES] {
    (u128::from(first) | u128::from(second) << 64).to_le_bytes()
}

fn pair_of(bytes: &[u8]) -> (u64, u64) {
    let both = u128::from_le_bytes(bytes.try_into().expect("a pair"));
    (both as u64, (both >> 64) as u64)
}
