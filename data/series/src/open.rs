//! The newest samples of a series, in an encoding that is cheap to append to.
//!
//! ```text
//!  sample   tag │ change of the time step, 0 to 8 bytes │ value
//!  tag      the length of that change (4 bits) │ the form of the value (4 bits)
//! ```
//!
//! A [decimal](crate::decimal) is stored as the change of its integer, in up to 4 bytes. Its form also says if it is the next double
//! above or below, as a sum of decimals often is. Any other value is stored whole, with a new scale.

use crate::Sample;
use crate::decimal::{integer_of, scales, value_of};

/// The forms below `WHOLE` are `LENGTHS * offset + length`, where `offset` is an index into `OFFSETS`.
const LENGTHS: u8 = 5;
const OFFSETS: [u64; 3] = [0, 1, u64::MAX];
const REPEATED: u8 = 0;
const WHOLE: u8 = 15;
const SAMPLE_BYTES_MAX: usize = 18;

/// What the next sample is encoded against.
#[derive(Clone, Copy, Default, Debug)]
struct Predictor {
    previous: Sample,
    step: u64,
    integer: i64,
    scale: u8,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct OpenChunk {
    /// All samples but the last, which is often replaced.
    pub(crate) bytes: Vec<u8>,
    predictor: Predictor,
    first_time: u64,
    last: Sample,
    len: usize,
}

/// The state after the first `len` samples of a chunk.
pub(crate) struct OpenPosition {
    predictor: Predictor,
    bytes: usize,
    len: usize,
}

impl OpenChunk {
    pub(crate) fn of(samples: &[Sample]) -> OpenChunk {
        let mut chunk = OpenChunk::default();
        chunk.bytes.reserve_exact(samples.len().saturating_sub(1) * SAMPLE_BYTES_MAX);
        samples.iter().for_each(|&sample| chunk.push(sample));
        chunk.bytes = chunk.bytes.clone();
        chunk
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn first_time(&self) -> Option<u64> {
        (self.len > 0).then_some(self.first_time)
    }

    pub(crate) fn last(&self) -> Option<Sample> {
        (self.len > 0).then_some(self.last)
    }

    /// Requires: the chunk is not empty.
    pub(crate) fn set_last_value(&mut self, value: f64) {
        self.last.value = value;
    }

    /// Returns the most capacity to keep for later samples.
    fn spare_bytes(&self) -> usize {
        2 * SAMPLE_BYTES_MAX + self.bytes.len() / 8
    }

    /// Requires: the sample is later than all others.
    pub(crate) fn push(&mut self, sample: Sample) {
        if self.len == 0 {
            self.first_time = sample.time;
        } else {
            if self.bytes.capacity() - self.bytes.len() < SAMPLE_BYTES_MAX {
                self.bytes.reserve_exact(self.spare_bytes());
            }
            self.predictor.encode(self.last, &mut self.bytes);
        }
        self.last = sample;
        self.len += 1;
    }

    /// Returns the position of the first sample at `time` or later, and the samples from there on.
    ///
    /// Requires: `time` is not after the last sample.
    pub(crate) fn split(&self, time: u64) -> (OpenPosition, Vec<Sample>) {
        let (mut predictor, mut rest) = (Predictor::default(), &self.bytes[..]);
        let mut position = OpenPosition { predictor, bytes: 0, len: 0 };
        let mut later = Vec::new();
        for _ in 1..self.len {
            let sample = predictor.decode(&mut rest);
            if sample.time < time {
                position =
                    OpenPosition { predictor, bytes: self.bytes.len() - rest.len(), len: position.len + 1 };
            } else {
                later.push(sample);
            }
        }
        later.extend(self.last());
        (position, later)
    }

    /// Replaces the samples from `position` on. The earlier ones are not encoded again.
    pub(crate) fn replace_after<'s>(
        &mut self,
        position: OpenPosition,
        mut samples: impl Iterator<Item = &'s Sample>,
    ) {
        let first = *samples.next().expect("at least one sample");
        self.bytes.truncate(position.bytes);
        self.first_time = if position.len == 0 { first.time } else { self.first_time };
        (self.predictor, self.last, self.len) = (position.predictor, first, position.len + 1);
        samples.for_each(|&sample| self.push(sample));
        self.bytes.shrink_to(self.bytes.len() + self.spare_bytes());
    }

    /// Appends all samples to `out`.
    pub(crate) fn decode(&self, out: &mut Vec<Sample>) {
        let (mut predictor, mut rest) = (Predictor::default(), &self.bytes[..]);
        out.reserve(self.len);
        out.extend((1..self.len).map(|_| predictor.decode(&mut rest)));
        out.extend(self.last());
    }
}

impl Predictor {
    fn encode(&mut self, sample: Sample, out: &mut Vec<u8>) {
        let step = sample.time - self.previous.time;
        let change = zigzag(step.wrapping_sub(self.step) as i64);
        let tag_at = out.len();
        out.push(byte_len(change) << 4);
        put(out, change, byte_len(change));
        out[tag_at] |= self.encode_value(sample.value, out);
        (self.previous, self.step) = (sample, step);
    }

    /// Returns the form.
    fn encode_value(&mut self, value: f64, out: &mut Vec<u8>) -> u8 {
        if value.to_bits() == self.previous.value.to_bits() {
            return REPEATED;
        }
        if let Some((integer, offset)) = as_decimal(value, self.scale) {
            let change = zigzag(integer.wrapping_sub(self.integer));
            let len = byte_len(change).max(1);
            if len < LENGTHS {
                put(out, change, len);
                self.integer = integer;
                return LENGTHS * offset + len;
            }
        }
        let scale = scales().find(|&scale| as_decimal(value, scale).is_some());
        self.rescale(value, scale.unwrap_or(self.scale));
        out.push(self.scale);
        out.extend_from_slice(&value.to_le_bytes());
        WHOLE
    }

    fn rescale(&mut self, value: f64, scale: u8) {
        (self.integer, self.scale) = (integer_of(value, scale), scale);
    }

    #[inline]
    fn decode(&mut self, rest: &mut &[u8]) -> Sample {
        let tag = take(rest, 1) as u8;
        if tag >> 4 != 0 {
            self.step = self.step.wrapping_add(unzigzag(take(rest, tag >> 4)) as u64);
        }
        self.previous.time += self.step;
        match tag & 15 {
            REPEATED => {}
            WHOLE => {
                let scale = take(rest, 1) as u8;
                self.previous.value = f64::from_bits(take(rest, 8));
                self.rescale(self.previous.value, scale);
            }
            form => {
                self.integer = self.integer.wrapping_add(unzigzag(take(rest, form % LENGTHS)));
                let offset = OFFSETS[usize::from(form / LENGTHS)];
                self.previous.value =
                    f64::from_bits(value_of(self.integer, self.scale).to_bits().wrapping_add(offset));
            }
        }
        self.previous
    }
}

/// Returns the integer and the index into [`OFFSETS`] that reproduce every bit of `value`.
fn as_decimal(value: f64, scale: u8) -> Option<(i64, u8)> {
    let integer = integer_of(value, scale);
    let offset = value.to_bits().wrapping_sub(value_of(integer, scale).to_bits());
    OFFSETS.iter().position(|&known| known == offset).map(|index| (integer, index as u8))
}

fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

#[inline]
fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

fn byte_len(number: u64) -> u8 {
    (u64::BITS - number.leading_zeros()).div_ceil(8) as u8
}

/// Writes a number of 0 to 8 bytes. A copy of a fixed length needs no function call.
#[inline]
fn put(out: &mut Vec<u8>, number: u64, len: u8) {
    let end = out.len() + usize::from(len);
    out.extend_from_slice(&number.to_le_bytes());
    out.truncate(end);
}

/// Reads a number of 1 to 8 bytes.
#[inline]
fn take(rest: &mut &[u8], len: u8) -> u64 {
    let number = match rest.first_chunk() {
        Some(&word) => u64::from_le_bytes(word) & u64::MAX >> (64 - 8 * len),
        None => rest[..len.into()].iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte)),
    };
    *rest = &rest[len.into()..];
    number
}
