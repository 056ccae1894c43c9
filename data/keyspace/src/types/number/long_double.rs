//! The 80-bit floats used by INCRBYFLOAT, HINCRBYFLOAT and AROP: C's `long double` on x86, with a
//! mantissa of 64 bits and an exponent of 15 bits.
//!
//! Parsing, addition and printing round exactly like the x87 FPU and glibc (to nearest, ties to even), so results match
//! Redis digit for digit.

use super::{
    HexNumber, general_layout, hex_mantissa, special, split_digits, split_exponent, split_sign,
    strip_hex_prefix,
};
use num_bigint::BigUint;

/// The exponent of the lowest bit of the smallest subnormal number.
const MIN_EXPONENT: i32 = -16_445;
/// The exponent of the lowest mantissa bit of the largest finite number.
const MAX_EXPONENT: i32 = 16_383 - 63;
/// The maximum input length in bytes. Longer inputs are rejected, as in Redis.
const MAX_TEXT_LEN: usize = 5 * 1024 - 1;
/// The maximum number of printed digits after the point.
const FRACTION_DIGITS: u32 = 17;
/// The number of significant digits in [`LongDouble::general_text`].
const GENERAL_DIGITS: usize = 17;
const FRACTION_SCALE: u64 = 10u64.pow(FRACTION_DIGITS);

/// The number ± `mantissa` × 2^`exponent`, or infinity. There is no NaN: it cannot be parsed, and the sum of
/// opposite infinities is an error.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LongDouble {
    negative: bool,
    magnitude: Magnitude,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Magnitude {
    Finite { mantissa: u64, exponent: i32 },
    Infinite,
}

impl LongDouble {
    pub const ZERO: LongDouble =
        LongDouble { negative: false, magnitude: Magnitude::Finite { mantissa: 0, exponent: 0 } };

    /// The greatest finite number.
    pub const MAX: LongDouble = LongDouble {
        negative: false,
        magnitude: Magnitude::Finite { mantissa: u64::MAX, exponent: MAX_EXPONENT },
    };

    pub fn from_i64(value: i64) -> Self {
        let magnitude = Magnitude::Finite { mantissa: value.unsigned_abs(), exponent: 0 };
        LongDouble { negative: value < 0, magnitude }
    }

    /// Converts a double. NaN becomes infinity.
    pub fn from_f64(value: f64) -> Self {
        const MANTISSA_BITS: u32 = 52;
        let bits = value.abs().to_bits();
        let biased = (bits >> MANTISSA_BITS) as i32;
        let fraction = bits & ((1 << MANTISSA_BITS) - 1);
        let magnitude = match biased {
            0x7ff => Magnitude::Infinite,
            0 => Magnitude::Finite { mantissa: fraction, exponent: -1074 },
            _ => Magnitude::Finite { mantissa: fraction | 1 << MANTISSA_BITS, exponent: biased - 1075 },
        };
        LongDouble { negative: value.is_sign_negative(), magnitude }
    }

    pub fn is_finite(&self) -> bool {
        self.magnitude != Magnitude::Infinite
    }

    /// Whether the number is negative, and not -0.
    pub fn is_below_zero(&self) -> bool {
        self.negative && !matches!(self.magnitude, Magnitude::Finite { mantissa: 0, .. })
    }

    pub const fn negated(self) -> Self {
        LongDouble { negative: !self.negative, ..self }
    }

    /// Parses the same syntax as Redis: decimal or hexadecimal numbers, and `inf`. Returns `None` on whitespace, NaN,
    /// overflow or underflow.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > MAX_TEXT_LEN {
            return None;
        }
        let (negative, text) = split_sign(text);
        let magnitude = if let Some(value) = special(text) {
            if value.is_nan() {
                return None;
            }
            Magnitude::Infinite
        } else if let Some(hex) = strip_hex_prefix(text) {
            parse_hex(hex)?
        } else {
            parse_decimal(text)?
        };
        Some(LongDouble { negative, magnitude })
    }

    /// Returns the rounded sum; `None` if it is NaN.
    pub fn checked_add(self, other: Self) -> Option<Self> {
        match (self.magnitude, other.magnitude) {
            (Magnitude::Infinite, Magnitude::Infinite) => (self.negative == other.negative).then_some(self),
            (Magnitude::Infinite, _) => Some(self),
            (_, Magnitude::Infinite) => Some(other),
            (
                Magnitude::Finite { mantissa: m1, exponent: e1 },
                Magnitude::Finite { mantissa: m2, exponent: e2 },
            ) => Some(add_finite((self.negative, m1, e1), (other.negative, m2, e2))),
        }
    }

    /// Rounds toward zero. Returns `None` if the result is not an `i64`.
    pub fn truncated(&self) -> Option<i64> {
        let Magnitude::Finite { mantissa, exponent } = self.magnitude else { return None };
        let magnitude = match u32::try_from(exponent) {
            Ok(shift) => i128::from(mantissa).checked_mul(1 << shift.min(64))?,
            Err(_) => mantissa.checked_shr(exponent.unsigned_abs()).unwrap_or(0).into(),
        };
        i64::try_from(if self.negative { -magnitude } else { magnitude }).ok()
    }

    /// Formats the number like C's `%.17Lg`.
    pub fn general_text(&self) -> String {
        let sign = if self.negative { "-" } else { "" };
        let Magnitude::Finite { mantissa: mantissa @ 1.., exponent } = self.magnitude else {
            return [sign, if self.is_finite() { "0" } else { "inf" }].concat();
        };
        // The exact decimal digits. Dividing by 2 is multiplying by 5 and moving the point.
        let fives = BigUint::from(5u8).pow(exponent.min(0).unsigned_abs());
        let mut digits = ((fives * mantissa) << exponent.max(0)).to_string().into_bytes();
        let mut exponent = digits.len() as i32 - 1 + exponent.min(0);
        digits.resize(digits.len().max(GENERAL_DIGITS + 1), b'0');
        let (kept, dropped) = digits.split_at(GENERAL_DIGITS);
        let mut kept = kept.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
        let is_tie = dropped[0] == b'5' && dropped[1..].iter().all(|&digit| digit == b'0');
        kept += u64::from(dropped[0] >= b'5' && (!is_tie || kept % 2 == 1));
        let mut kept = kept.to_string();
        exponent += i32::from(kept.len() > GENERAL_DIGITS);
        kept.truncate(GENERAL_DIGITS);
        general_layout(&format!("{sign}{}.{}", &kept[..1], &kept[1..]), exponent, GENERAL_DIGITS as i32)
    }

    /// Returns the text for replies and stored values: up to 17 digits after the point, without trailing
    /// zeros.
    pub fn text(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self.magnitude {
            Magnitude::Infinite => out.extend_from_slice(b"inf"),
            Magnitude::Finite { mantissa, exponent } if exponent >= 0 => {
                out = (BigUint::from(mantissa) << exponent).to_string().into_bytes();
            }
            Magnitude::Finite { mantissa, exponent } => append_fixed(&mut out, mantissa, -exponent as u32),
        }
        if self.negative && out != b"0" {
            out.insert(0, b'-');
        }
        out
    }
}

/// Appends `mantissa` / 2^`shift`, rounded to 17 decimal places. Requires: `shift` is nonzero.
fn append_fixed(out: &mut Vec<u8>, mantissa: u64, shift: u32) {
    let mut integer = mantissa.checked_shr(shift).unwrap_or(0);
    let rest = mantissa - integer.checked_shl(shift).unwrap_or(0);
    let mut fraction = round_shift(u128::from(rest) * u128::from(FRACTION_SCALE), false, shift) as u64;
    if fraction == FRACTION_SCALE {
        integer += 1;
        fraction = 0;
    }
    out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes());
    if fraction > 0 {
        // Print an extra leading 1 to preserve the fraction's leading zeros, then overwrite it with the decimal point.
        let point_at = out.len();
        out.extend_from_slice(itoa::Buffer::new().format(FRACTION_SCALE + fraction).as_bytes());
        out[point_at] = b'.';
        while out.last() == Some(&b'0') {
            out.pop();
        }
    }
}

/// Returns `value` / 2^`shift`, rounded to the nearest integer, ties to even. `sticky` means that nonzero low bits were
/// already dropped from `value`, so an apparent tie rounds up.
#[inline]
fn round_shift(value: u128, sticky: bool, shift: u32) -> u128 {
    match shift {
        0 => value,
        1..=127 => {
            let (kept, dropped, half) = (value >> shift, value & ((1 << shift) - 1), 1 << (shift - 1));
            let up = dropped > half || (dropped == half && (sticky || kept & 1 == 1));
            kept + u128::from(up)
        }
        _ => 0,
    }
}

/// Rounds `value` × 2^`exponent` to the 80-bit format.
#[inline]
fn round(value: u128, sticky: bool, exponent: i32) -> Magnitude {
    let top = 128 - value.leading_zeros() as i32;
    let shift = (top - 64).max(MIN_EXPONENT.saturating_sub(exponent)).max(0);
    let mut mantissa = round_shift(value, sticky, shift as u32);
    let mut exponent = exponent.saturating_add(shift);
    if mantissa >> 64 != 0 {
        mantissa >>= 1;
        exponent += 1;
    }
    // Check for overflow using the exponent of the highest set bit, because the mantissa may have leading zeros.
    if mantissa != 0 && exponent - mantissa.leading_zeros() as i32 + 64 > MAX_EXPONENT {
        return Magnitude::Infinite;
    }
    Magnitude::Finite { mantissa: mantissa as u64, exponent }
}

fn add_finite(left: (bool, u64, i32), right: (bool, u64, i32)) -> LongDouble {
    let normalize = |(negative, mantissa, exponent): (bool, u64, i32)| {
        let shift = mantissa.leading_zeros() % 64;
        (negative, mantissa << shift, exponent - shift as i32)
    };
    let (left, right) = (normalize(left), normalize(right));
    // A zero's exponent is meaningless, so use the other operand's.
    let larger_first = right.1 == 0 || (left.1 != 0 && left.2 >= right.2);
    let (large, small) = if larger_first { (left, right) } else { (right, left) };

    // Align the operands with 62 guard bits below the larger one. Any bits of the smaller one that are shifted out are
    // folded into a sticky bit.
    const ROOM: i32 = 62;
    let exponent = large.2 - ROOM;
    let high = u128::from(large.1) << ROOM;
    let down = if small.1 == 0 { 0 } else { large.2 - small.2 };
    let low = u128::from(small.1) << ROOM;
    let low = if down > 126 {
        u128::from(low != 0)
    } else {
        low >> down | u128::from(low & ((1 << down) - 1) != 0)
    };

    let (negative, value) = if large.0 == small.0 {
        (large.0, high + low)
    } else if high >= low {
        (large.0, high - low)
    } else {
        (small.0, low - high)
    };
    // Exact cancellation gives +0. The result is -0 only if both operands are -0.
    let negative = if value == 0 { left.0 && right.0 } else { negative };
    LongDouble { negative, magnitude: round(value, false, exponent) }
}

fn parse_decimal(text: &[u8]) -> Option<Magnitude> {
    let digits = split_digits(text, |byte| byte.is_ascii_digit())?;
    let exponent = split_exponent(digits.rest, *b"eE")? - digits.fraction.len() as i32;
    if let Some(magnitude) = parse_short(digits.integer.iter().chain(digits.fraction), exponent) {
        return Some(magnitude);
    }
    let dividend = BigUint::parse_bytes(&[digits.integer, digits.fraction].concat(), 10)?;
    if dividend == BigUint::ZERO {
        return Some(Magnitude::Finite { mantissa: 0, exponent: 0 });
    }
    // Reject numbers that are far out of range. Borderline cases are checked after rounding.
    let magnitude = dividend.bits() as i32 * 30 / 100 + exponent;
    if !(-6000..6000).contains(&magnitude) {
        return None;
    }
    let power = BigUint::from(10u8).pow(exponent.unsigned_abs());
    in_range(if exponent >= 0 { divide(dividend * power, 1u8.into()) } else { divide(dividend, power) })
}

/// Fast path: computes `digits` × 10^`exponent` without `BigUint`. Returns `None` unless the digits form a nonzero
/// `u128` (about 38 digits) and there are 0 to 18 decimal places, which covers typical counters.
fn parse_short<'a>(mut digits: impl Iterator<Item = &'a u8>, exponent: i32) -> Option<Magnitude> {
    let dividend =
        digits.try_fold(0u128, |n, digit| (n < u128::MAX / 10).then(|| n * 10 + u128::from(digit - b'0')))?;
    if dividend == 0 || !(-18..=0).contains(&exponent) {
        return None;
    }
    // The scaled dividend has 128 bits and the divisor at most 60, so the quotient has enough bits to round correctly
    // to a 64-bit mantissa.
    let divisor = u128::from(10u64.pow(exponent.unsigned_abs()));
    let shift = dividend.leading_zeros();
    let scaled = dividend << shift;
    let quotient = scaled / divisor;
    Some(round(quotient, quotient * divisor != scaled, -(shift as i32)))
}

/// Returns the rounded quotient of two nonzero numbers.
fn divide(dividend: BigUint, divisor: BigUint) -> Magnitude {
    // Scale the numbers so that the quotient has 66 or 67 bits.
    let shift = 66 + divisor.bits() as i32 - dividend.bits() as i32;
    let (dividend, divisor) = (dividend << shift.max(0), divisor << (-shift).max(0));
    let sticky = &dividend % &divisor != BigUint::ZERO;
    let quotient = u128::try_from(dividend / divisor).expect("it has at most 67 bits");
    round(quotient << 1 | u128::from(sticky), false, -shift - 1)
}

fn parse_hex(text: &[u8]) -> Option<Magnitude> {
    let digits = split_digits(text, |byte| byte.is_ascii_hexdigit())?;
    let shift = split_exponent(digits.rest, *b"pP")?;
    let HexNumber { mantissa, sticky, exponent } = hex_mantissa(&digits);
    if mantissa == 0 {
        return Some(Magnitude::Finite { mantissa: 0, exponent: 0 });
    }
    in_range(round(mantissa, sticky, exponent.saturating_add(shift)))
}

/// Returns `None` if `magnitude` overflowed to infinity or underflowed to zero.
fn in_range(magnitude: Magnitude) -> Option<Magnitude> {
    match magnitude {
        Magnitude::Infinite | Magnitude::Finite { mantissa: 0, .. } => None,
        finite => Some(finite),
    }
}
