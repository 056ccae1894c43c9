//! Converts doubles to text, exactly like Redis 7.2.
//!
//! Redis uses Grisu2 (Florian Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with
//! Integers", PLDI 2010). Its output always parses back to the same double, but for about one value in a thousand it is
//! not the shortest possible. An algorithm that always finds the shortest output would therefore differ from Redis, so
//! this module uses Grisu2 with the same powers of ten, rounding and layout.

use super::double_as_i64;
use super::powers_of_ten::{FIRST_EXPONENT, POWERS, STEP};
use arrayvec::ArrayVec;
use std::ops::Deref;

/// The text of a double, without an allocation.
#[derive(Default)]
pub struct DoubleText(ArrayVec<u8, 32>);

impl DoubleText {
    /// Formats a double as it appears in replies and listpacks: `3`, `0.1`, `1e+21`, `-0`, `inf`, `nan`.
    pub fn of(value: f64) -> DoubleText {
        let mut text = DoubleText::default();
        match double_as_i64(value) {
            Some(integer) if integer != 0 => text.append(itoa::Buffer::new().format(integer).as_bytes()),
            _ => text.append_shortest(value),
        }
        text
    }

    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.0.try_extend_from_slice(bytes).expect("a double has at most 28 characters");
    }

    fn append_zeros(&mut self, count: u32) {
        (0..count).for_each(|_| self.0.push(b'0'));
    }

    fn append_shortest(&mut self, value: f64) {
        if value.is_nan() {
            return self.append(b"nan");
        }
        if value.is_sign_negative() {
            self.append(b"-");
        }
        if value.is_infinite() {
            self.append(b"inf");
        } else if value == 0.0 {
            self.append(b"0");
        } else {
            DecimalFloat::of(value.abs()).append_to(self, value < 0.0);
        }
    }
}

impl Deref for DoubleText {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Returns the [`DoubleText`] of a value.
pub fn double_text(value: f64) -> Vec<u8> {
    DoubleText::of(value).to_vec()
}

/// Like `double_text`, but appends to `out`.
pub fn append_double(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&DoubleText::of(value));
}

/// Like [`double_text`], but also uses scientific notation for integers with many zeros: `1.7e+9`. Used by DEBUG
/// DIGEST.
pub fn shortest_double_text(value: f64) -> Vec<u8> {
    let mut text = DoubleText::default();
    text.append_shortest(value);
    text.to_vec()
}

/// The number `d₁d₂…dₙ` × 10^`exponent`, with decimal digits.
struct DecimalFloat {
    digits: [u8; 20],
    len: usize,
    exponent: i32,
}

impl DecimalFloat {
    fn as_slice(&self) -> &[u8] {
        &self.digits[..self.len]
    }

    fn push(&mut self, digit: u8) {
        self.digits[self.len] = b'0' + digit;
        self.len += 1;
    }

    /// Appends the number to `out`. Uses scientific notation if fixed notation would need more than a few padding
    /// zeros.
    fn append_to(&self, out: &mut DoubleText, negative: bool) {
        let len = self.len as i32;
        let magnitude = (self.exponent + len - 1).abs();
        if self.exponent >= 0 && magnitude < len + 7 {
            out.append(self.as_slice());
            out.append_zeros(self.exponent.unsigned_abs());
        } else if self.exponent < 0 && (self.exponent > -7 || magnitude < 4) {
            self.append_with_point(out);
        } else {
            self.append_scientific(out, negative);
        }
    }

    fn append_with_point(&self, out: &mut DoubleText) {
        let point = self.len as i32 + self.exponent;
        if point <= 0 {
            out.append(b"0.");
            out.append_zeros(point.unsigned_abs());
            out.append(self.as_slice());
        } else {
            let (integer, fraction) = self.as_slice().split_at(point as usize);
            out.append(integer);
            out.append(b".");
            out.append(fraction);
        }
    }

    /// Appends the number as `d.ddde±x`, with at most 18 digits (17 for negative numbers).
    fn append_scientific(&self, out: &mut DoubleText, negative: bool) {
        let shown = self.len.min(18 - usize::from(negative));
        let exponent = self.exponent + self.len as i32 - 1;
        out.append(&self.digits[..1]);
        if shown > 1 {
            out.append(b".");
            out.append(&self.digits[1..shown]);
        }
        out.append(if exponent < 0 { b"e-" } else { b"e+" });
        out.append(itoa::Buffer::new().format(exponent.unsigned_abs()).as_bytes());
    }

    /// Returns the digits of a finite, positive double.
    fn of(value: f64) -> Self {
        let (fraction, exponent) = decompose(value);
        let upper = ScaledFloat::normalized(2 * fraction + 1, exponent - 1);
        let lower = ScaledFloat::lower_neighbour(fraction, exponent, upper.exponent);
        let (power, decimal_exponent) = power_for(upper.exponent);

        let value = ScaledFloat::normalized(fraction, exponent).times(power);
        let mut upper = upper.times(power);
        let mut lower = lower.times(power);
        // Any number between `lower` and `upper` must parse back to the same double. The multiplications above can each
        // be off by one unit in the last place, so narrow that interval at both ends.
        upper.mantissa -= 1;
        lower.mantissa += 1;
        Self::between(value, upper, lower.mantissa, -decimal_exponent)
    }

    /// Generates just enough digits to fall between `lower` and `upper`, then adjusts the last digit to get as close to
    /// `value` as possible.
    fn between(value: ScaledFloat, upper: ScaledFloat, lower: u64, exponent: i32) -> Self {
        let mut digits = DecimalFloat { digits: [0; 20], len: 0, exponent };
        let to_value = upper.mantissa - value.mantissa;
        let mut delta = upper.mantissa - lower;
        let shift = upper.exponent.unsigned_abs();
        let unit = 1u64 << shift;
        let mut fraction = upper.mantissa & (unit - 1);
        // The shift is from 32 to 60, so the integer part is not 0, and has at most ten digits.
        let mut integer = (upper.mantissa >> shift) as u32;
        let mut buffer = itoa::Buffer::new();
        let integer_digits = buffer.format(integer).as_bytes();
        for (digit, kappa) in integer_digits.iter().zip((0..integer_digits.len()).rev()) {
            let (digit, power) = (digit - b'0', SMALL_POWERS[kappa]);
            digits.push(digit);
            integer -= u32::from(digit) * power;
            let rest = (u64::from(integer) << shift) + fraction;
            if rest <= delta {
                digits.exponent += kappa as i32;
                digits.round(delta, rest, u64::from(power) << shift, to_value);
                return digits;
            }
        }
        let mut scale = 1u64;
        loop {
            fraction *= 10;
            delta = delta.wrapping_mul(10);
            scale = scale.wrapping_mul(10);
            digits.exponent -= 1;
            digits.push((fraction >> shift) as u8);
            fraction &= unit - 1;
            if fraction < delta {
                digits.round(delta, fraction, unit, to_value.wrapping_mul(scale));
                return digits;
            }
        }
    }

    /// Decrements the last digit as long as the result gets closer to the exact value and still parses back to the same
    /// double. `delta` is the width of the interval of such numbers. `rest` and `to_value` are the distances from its
    /// upper end to the current digits and to the exact value. `step` is one unit of the last digit.
    fn round(&mut self, delta: u64, rest: u64, step: u64, to_value: u64) {
        let mut rest = rest;
        while rest < to_value
            && delta - rest >= step
            && (rest.wrapping_add(step) < to_value
                || to_value - rest > rest.wrapping_add(step).wrapping_sub(to_value))
        {
            self.digits[self.len - 1] -= 1;
            rest += step;
        }
    }
}

/// The number `mantissa` × 2^`exponent`.
#[derive(Clone, Copy)]
struct ScaledFloat {
    mantissa: u64,
    exponent: i32,
}

impl ScaledFloat {
    /// Returns the same number with the highest bit of the mantissa set.
    fn normalized(mantissa: u64, exponent: i32) -> Self {
        let shift = mantissa.leading_zeros();
        ScaledFloat { mantissa: mantissa << shift, exponent: exponent - shift as i32 }
    }

    /// Returns the midpoint between this double and the next smaller one, scaled to `at_exponent`. Just below a power
    /// of two, doubles are half as far apart.
    fn lower_neighbour(fraction: u64, exponent: i32, at_exponent: i32) -> Self {
        let shift = if fraction == HIDDEN_BIT { 2 } else { 1 };
        let mantissa = (fraction << shift) - 1;
        ScaledFloat { mantissa: mantissa << (exponent - shift - at_exponent), exponent: at_exponent }
    }

    /// Multiplies two numbers, rounding the 128-bit product of their mantissas to its upper 64 bits.
    fn times(self, other: ScaledFloat) -> Self {
        let product = u128::from(self.mantissa) * u128::from(other.mantissa);
        let rounded = (product + (1 << 63)) >> 64;
        ScaledFloat { mantissa: rounded as u64, exponent: self.exponent + other.exponent + 64 }
    }
}

const SMALL_POWERS: [u32; 10] =
    [1, 10, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000, 1_000_000_000];

const HIDDEN_BIT: u64 = 1 << 52;

/// Splits a double into an integer mantissa and a binary exponent.
fn decompose(value: f64) -> (u64, i32) {
    let bits = value.to_bits();
    let fraction = bits & (HIDDEN_BIT - 1);
    match (bits >> 52 & 0x7FF) as i32 {
        0 => (fraction, 1 - 1075),
        biased => (fraction | HIDDEN_BIT, biased - 1075),
    }
}

/// Returns a precomputed power of ten and its decimal exponent, chosen so that multiplying it by a number with binary
/// exponent `exponent` gives a binary exponent from -60 to -32. If several qualify, picks the same one as Redis.
fn power_for(exponent: i32) -> (ScaledFloat, i32) {
    const LOG10_OF_2: f64 = 0.301_029_995_663_981_14;
    let estimate = (-f64::from(exponent + POWERS.len() as i32) * LOG10_OF_2) as i32;
    let mut index = ((estimate - FIRST_EXPONENT) / STEP) as usize;
    loop {
        let (mantissa, power_exponent) = POWERS[index];
        match exponent + power_exponent + 64 {
            -60..=-32 => {
                let power = ScaledFloat { mantissa, exponent: power_exponent };
                return (power, FIRST_EXPONENT + index as i32 * STEP);
            }
            ..-60 => index += 1,
            _ => index -= 1,
        }
    }
}
