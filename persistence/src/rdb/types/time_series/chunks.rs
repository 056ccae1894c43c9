//! The chunks in which Redis stores samples.
//!
//! ```text
//!  plain        first time │ count │ size │ pairs of a time and a value
//!  compressed   size │ count │ used bits │ first value │ first time │ last time │ last step │ last value
//!               │ leading zeros │ trailing zeros │ bits
//! ```
//!
//! The bits, lowest first, describe each sample after the first. The change of the time step is `0` if there is none. Otherwise,
//! one to six ones, ended by a zero unless there are six, select one of `STEP_WIDTHS`. The XOR of two values is `0` if they are
//! equal, `10` and its bits inside the previous window, or `11`, a new window and the bits.

use super::INVALID;
use crate::rdb::RdbError;
use crate::rdb::input::DynReader;
use crate::rdb::module_value::ModuleWriter;
use series::Sample;

const STEP_WIDTHS: [u32; 6] = [5, 8, 11, 15, 32, 64];
/// The leading zeros and the length of a window.
const WINDOW_WIDTHS: (u32, u32) = (5, 6);
const PAIR_BYTES: usize = 16;
/// Redis' smallest chunk.
const BYTES_MIN: usize = 48;
/// Redis' largest chunk has 8 million bits, and a sample needs at least two. Late samples can add a fraction.
const SAMPLES_MAX: u64 = 1 << 23;

pub(super) fn write_plain(items: &mut ModuleWriter<'_, '_, '_>, samples: &[Sample]) {
    let numbers = samples.iter().flat_map(|sample| [sample.time, sample.value.to_bits()]);
    let mut bytes = Vec::from_iter(numbers.flat_map(u64::to_le_bytes));
    bytes.resize(bytes.len().max(BYTES_MIN), 0);
    items.numbers([samples.first().map_or(0, |first| first.time), samples.len() as u64, bytes.len() as u64]);
    items.string(&bytes);
}

pub(super) fn read_plain(input: &mut DynReader<'_>, out: &mut Vec<Sample>) -> Result<(), RdbError> {
    let [_first_time, count, _size] = input.module_numbers()?;
    let bytes = input.module_string()?;
    let pairs =
        bytes.as_chunks::<PAIR_BYTES>().0.get(..count as usize).ok_or_else(|| input.corrupt(INVALID))?;
    let pairs = pairs.iter().map(|&pair| u128::from_le_bytes(pair));
    out.extend(pairs.map(|pair| Sample { time: pair as u64, value: f64::from_bits((pair >> 64) as u64) }));
    Ok(())
}

/// What the next sample is encoded against.
struct Previous {
    time: u64,
    step: u64,
    bits: u64,
    /// The zeros before and after the window.
    leading: u32,
    trailing: u32,
}

impl Previous {
    fn first(time: u64, bits: u64) -> Previous {
        Previous { time, step: 0, bits, leading: 32, trailing: 32 }
    }

    fn window(&self) -> u32 {
        64 - self.leading - self.trailing
    }

    fn write(&mut self, sample: Sample, out: &mut BitWriter) {
        let step = sample.time - self.time;
        let change = step.wrapping_sub(self.step);
        let fits = |&width: &u32| sign_extended(change, width) == change;
        match STEP_WIDTHS.iter().position(fits).filter(|_| change != 0) {
            None => out.put(0, 1),
            Some(index) => {
                out.put((2 << index) - 1, (index + 2).min(STEP_WIDTHS.len()) as u32);
                out.put(change, STEP_WIDTHS[index]);
            }
        }
        let xor = sample.value.to_bits() ^ self.bits;
        (self.time, self.step, self.bits) = (sample.time, step, sample.value.to_bits());
        if xor == 0 {
            return out.put(0, 1);
        }
        let (leading, trailing) = (xor.leading_zeros().min(31), xor.trailing_zeros());
        let new_bits = WINDOW_WIDTHS.0 + WINDOW_WIDTHS.1 + 64 - leading - trailing;
        if leading >= self.leading && trailing >= self.trailing && self.window() < new_bits {
            out.put(0b01, 2);
        } else {
            (self.leading, self.trailing) = (leading, trailing);
            out.put(0b11, 2);
            out.put(leading.into(), WINDOW_WIDTHS.0);
            out.put((self.window() - 1).into(), WINDOW_WIDTHS.1);
        }
        out.put(xor >> self.trailing, self.window());
    }

    fn read(&mut self, bits: &mut BitReader<'_>) -> Option<Sample> {
        let mut ones = 0;
        while ones < STEP_WIDTHS.len() && bits.take(1)? == 1 {
            ones += 1;
        }
        if let Some(&width) = STEP_WIDTHS.get(ones.wrapping_sub(1)) {
            self.step = self.step.wrapping_add(sign_extended(bits.take(width)?, width));
        }
        self.time = self.time.wrapping_add(self.step);
        if bits.take(1)? == 1 {
            if bits.take(1)? == 1 {
                self.leading = bits.take(WINDOW_WIDTHS.0)? as u32;
                self.trailing = (63 - self.leading).checked_sub(bits.take(WINDOW_WIDTHS.1)? as u32)?;
            }
            self.bits ^= bits.take(self.window())? << self.trailing;
        }
        Some(Sample { time: self.time, value: f64::from_bits(self.bits) })
    }
}

pub(super) fn write_compressed(items: &mut ModuleWriter<'_, '_, '_>, samples: &[Sample]) {
    let first = samples.first().copied().unwrap_or_default();
    let (mut last, mut bits) = (Previous::first(first.time, first.value.to_bits()), BitWriter::default());
    samples.iter().skip(1).for_each(|&sample| last.write(sample, &mut bits));
    let used_bits = bits.bytes.len() as u64 * 8 + u64::from(bits.pending_len);
    let mut bytes = bits.bytes;
    bytes.extend((bits.pending as u64).to_le_bytes());
    bytes.resize(bytes.len().max(BYTES_MIN), 0);
    items.numbers([bytes.len() as u64, samples.len() as u64, used_bits, first.value.to_bits(), first.time]);
    items.numbers([last.time, last.step, last.bits, last.leading.into(), last.trailing.into()]);
    items.incompressible(&bytes);
}

pub(super) fn read_compressed(input: &mut DynReader<'_>, out: &mut Vec<Sample>) -> Result<(), RdbError> {
    let [_size, count, _used_bits, first_value, first_time, _, _, _, _, _] = input.module_numbers()?;
    let bytes = input.module_string()?;
    if count > SAMPLES_MAX {
        return Err(input.corrupt(INVALID));
    }
    out.extend((count > 0).then(|| Sample { time: first_time, value: f64::from_bits(first_value) }));
    let mut previous = Previous::first(first_time, first_value);
    let mut bits = BitReader { rest: &bytes, pending: 0, pending_len: 0 };
    for _ in 1..count {
        out.push(previous.read(&mut bits).ok_or_else(|| input.corrupt(INVALID))?);
    }
    Ok(())
}

fn sign_extended(bits: u64, width: u32) -> u64 {
    ((bits << (64 - width)) as i64 >> (64 - width)) as u64
}

fn low_bits(bits: u128, width: u32) -> u128 {
    bits & ((1 << width) - 1)
}

#[derive(Default)]
struct BitWriter {
    /// Whole 64-bit words.
    bytes: Vec<u8>,
    pending: u128,
    pending_len: u32,
}

impl BitWriter {
    fn put(&mut self, bits: u64, width: u32) {
        self.pending |= low_bits(bits.into(), width) << self.pending_len;
        self.pending_len += width;
        if self.pending_len >= 64 {
            self.bytes.extend((self.pending as u64).to_le_bytes());
            (self.pending, self.pending_len) = (self.pending >> 64, self.pending_len - 64);
        }
    }
}

struct BitReader<'b> {
    rest: &'b [u8],
    pending: u128,
    pending_len: u32,
}

impl BitReader<'_> {
    fn take(&mut self, width: u32) -> Option<u64> {
        if self.pending_len < width {
            let (mut word, len) = ([0; 8], self.rest.len().min(8));
            word[..len].copy_from_slice(self.rest.split_off(..len)?);
            self.pending |= u128::from(u64::from_le_bytes(word)) << self.pending_len;
            self.pending_len += 8 * len as u32;
        }
        let bits = low_bits(self.pending, width) as u64;
        (self.pending, self.pending_len) = (self.pending >> width, self.pending_len.checked_sub(width)?);
        Some(bits)
    }
}
