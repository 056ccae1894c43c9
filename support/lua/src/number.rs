//! Number formatting and parsing, matching glibc.

use std::io::Write;
use std::ops::Deref;

/// The maximum length of a numeric string. Parsing cannot be interrupted, so this limit keeps it to about a
/// millisecond.
const NUMERAL_MAX_BYTES: usize = 1 << 20;

/// The maximum precision that [`general`] supports.
const PRECISION_MAX: usize = 24;

/// A formatted number, stored inline.
pub struct FormattedNumber {
    bytes: [u8; 32],
    len: usize,
}

impl FormattedNumber {
    #[inline]
    fn new(text: &[u8]) -> FormattedNumber {
        let mut digits = FormattedNumber { bytes: [0; 32], len: text.len() };
        digits.bytes[..text.len()].copy_from_slice(text);
        digits
    }
}

impl Deref for FormattedNumber {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Formats a number like `tostring`, which is `%.14g`.
#[inline]
pub fn format(number: f64) -> FormattedNumber {
    general(number, 14)
}

/// Formats a number like `%.{precision}g`, with at most 24 digits.
pub fn general(number: f64, precision: usize) -> FormattedNumber {
    let integer = number as i64;
    if (integer as f64).to_bits() == number.to_bits() && integer != i64::MAX {
        let mut buffer = itoa::Buffer::new();
        let text = buffer.format(integer);
        if text.len() - usize::from(integer < 0) <= precision {
            return FormattedNumber::new(text.as_bytes());
        }
    }
    if let Some(digits) = short_decimal(number, precision) {
        return digits;
    }
    let mut text = Vec::with_capacity(48);
    if number.is_sign_negative() {
        text.push(b'-');
    }
    append_float(&mut text, number.abs(), FloatNotation::General, precision.min(PRECISION_MAX), false);
    FormattedNumber::new(&text)
}

/// A formatting fast path for numbers with few decimal places, such as 19.99. Applies only if `number` is the double
/// closest to such a decimal.
fn short_decimal(number: f64, precision: usize) -> Option<FormattedNumber> {
    const DECIMALS: usize = 6;
    const SCALE: f64 = 1e6;
    let scaled = (number.abs() * SCALE + 0.5) as u64;
    // Fall back for numbers below 0.0001, which need exponent notation, and for those with more than 15 digits, which
    // may not round-trip.
    if !(100..1_000_000_000_000_000).contains(&scaled) || scaled as f64 / SCALE != number.abs() {
        return None;
    }
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(scaled);
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(DECIMALS));
    let decimals = fraction.trim_end_matches('0');
    if precision > 15 || whole.len() + decimals.len() > precision || decimals.is_empty() {
        return None;
    }
    let mut text = FormattedNumber::new(if number < 0.0 { b"-" } else { b"" });
    for part in
        [if whole.is_empty() { "0" } else { whole }, &".000"[..1 + DECIMALS - fraction.len()], decimals]
    {
        text.bytes[text.len..][..part.len()].copy_from_slice(part.as_bytes());
        text.len += part.len();
    }
    Some(text)
}

/// The conversions `%f`, `%e` and `%g`.
#[derive(Clone, Copy)]
pub(crate) enum FloatNotation {
    Fixed,
    Exponent,
    General,
}

/// Formats a non-negative number and appends it to `out`. `is_alternate` corresponds to the `#` flag of `printf`.
pub(crate) fn append_float(
    out: &mut Vec<u8>,
    number: f64,
    notation: FloatNotation,
    precision: usize,
    is_alternate: bool,
) {
    if !number.is_finite() {
        return out.extend_from_slice(if number.is_nan() { b"nan" } else { b"inf" });
    }
    let start = out.len();
    let exponent = match notation {
        FloatNotation::Fixed => {
            // Writing to a vector cannot fail.
            let _ = write!(out, "{number:.precision$}");
            None
        }
        FloatNotation::Exponent => Some(append_mantissa(out, number, precision)),
        FloatNotation::General => append_general(out, number, precision.max(1), is_alternate),
    };
    if is_alternate && !out[start..].contains(&b'.') {
        out.push(b'.');
    }
    if let Some(exponent) = exponent {
        let _ = write!(out, "e{exponent:+03}");
    }
}

/// Appends the part of `%e` before the `e`, and returns the exponent.
fn append_mantissa(out: &mut Vec<u8>, number: f64, decimals: usize) -> i32 {
    let _ = write!(out, "{number:.decimals$e}");
    let end = out.iter().rposition(|&byte| byte == b'e').unwrap_or(0);
    let exponent = str::from_utf8(&out[end + 1..]).ok().and_then(|text| text.parse().ok());
    out.truncate(end);
    exponent.unwrap_or(0)
}

/// Appends the part of `%g` before the `e`, and returns the exponent if there is one.
fn append_general(out: &mut Vec<u8>, number: f64, precision: usize, keeps_zeros: bool) -> Option<i32> {
    let start = out.len();
    let exponent = append_mantissa(out, number, precision - 1);
    let is_fixed = (-4..precision as i32).contains(&exponent);
    if is_fixed {
        if precision > 1 {
            out.remove(start + 1);
        }
        match usize::try_from(exponent) {
            Ok(exponent) => out.insert(start + 1 + exponent, b'.'),
            Err(_) => drop(out.splice(start..start, b"0.000"[..(1 - exponent) as usize].iter().copied())),
        }
    }
    if !keeps_zeros && out[start..].contains(&b'.') {
        while out.pop_if(|byte| *byte == b'0').is_some() {}
        out.pop_if(|byte| *byte == b'.');
    }
    (!is_fixed).then_some(exponent)
}

/// Converts a number to `i64` as a C cast does on x86-64: NaN and out-of-range numbers become `i64::MIN`.
#[inline]
pub fn to_integer(number: f64) -> i64 {
    if number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

/// Whether `isspace` accepts a byte.
#[inline]
pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b'\t'..=b'\r' | b' ')
}

/// Returns the text after its leading white space.
pub(crate) fn skip_spaces(text: &[u8]) -> &[u8] {
    &text[count_while(text, |&byte| is_space(byte))..]
}

fn count_while(text: &[u8], accepts: impl Fn(&u8) -> bool) -> usize {
    text.iter().take(NUMERAL_MAX_BYTES).take_while(|byte| accepts(byte)).count()
}

/// Parses a string like Lua's `tonumber`. A NUL byte is treated as the end of the string.
pub fn parse(text: &[u8]) -> Option<f64> {
    if (1..=15).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        return Some(text.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')) as f64);
    }
    let (number, len) = parse_prefix(text)?;
    matches!(skip_spaces(&text[len..]), [] | [0, ..]).then_some(number)
}

/// Parses a leading number, like `strtod`. Returns the number and the count of bytes consumed.
pub fn parse_prefix(text: &[u8]) -> Option<(f64, usize)> {
    let text = &text[..text.len().min(NUMERAL_MAX_BYTES)];
    let (is_negative, rest) = split_sign(skip_spaces(text));
    let (number, len) = parse_hex(rest).or_else(|| parse_decimal(rest)).or_else(|| parse_word(rest))?;
    Some((if is_negative { -number } else { number }, text.len() - rest.len() + len))
}

/// Returns whether the text begins with a minus, and the text after its sign.
pub(crate) fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

/// Returns the length of the leading digits and optional decimal point, or `None` if there are no digits.
fn mantissa_len(text: &[u8], is_digit: impl Fn(&u8) -> bool) -> Option<usize> {
    let whole = count_while(text, &is_digit);
    if text.get(whole) != Some(&b'.') {
        return (whole > 0).then_some(whole);
    }
    let fraction = count_while(&text[whole + 1..], &is_digit);
    (whole + fraction > 0).then_some(whole + 1 + fraction)
}

/// Parses a leading exponent introduced by `letter`. Returns its value and length, or `(0, 0)` if there is none.
fn parse_exponent(text: &[u8], letter: u8) -> (i64, usize) {
    if text.first().map(u8::to_ascii_lowercase) != Some(letter) {
        return (0, 0);
    }
    let (is_negative, rest) = split_sign(&text[1..]);
    let digits = &rest[..count_while(rest, u8::is_ascii_digit)];
    if digits.is_empty() {
        return (0, 0);
    }
    let value = digits.iter().fold(0, |sum, digit| (sum * 10 + i64::from(digit - b'0')).min(1 << 40));
    (if is_negative { -value } else { value }, text.len() - rest.len() + digits.len())
}

fn parse_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let mantissa = mantissa_len(text, u8::is_ascii_digit)?;
    let len = mantissa + parse_exponent(&text[mantissa..], b'e').1;
    Some((str::from_utf8(&text[..len]).ok()?.parse().ok()?, len))
}

fn parse_hex(text: &[u8]) -> Option<(f64, usize)> {
    let [b'0', b'x' | b'X', text @ ..] = text else { return None };
    let len = mantissa_len(text, u8::is_ascii_hexdigit)?;
    let (mut exponent, exponent_len) = parse_exponent(&text[len..], b'p');
    let mut bits = 0u64;
    let mut is_fraction = false;
    for &byte in &text[..len] {
        let Some(digit) = char::from(byte).to_digit(16) else {
            is_fraction = true;
            continue;
        };
        if bits >> 60 == 0 {
            bits = bits << 4 | u64::from(digit);
        } else {
            // `bits` is full, so further digits only affect rounding. Fold them into a sticky bit.
            bits |= u64::from(digit != 0);
            exponent += 4;
        }
        exponent -= 4 * i64::from(is_fraction);
    }
    Some((scale(bits as f64, exponent), 2 + len + exponent_len))
}

/// Returns `number * 2^exponent`.
pub(crate) fn scale(mut number: f64, exponent: i64) -> f64 {
    let power = |exponent: i64| f64::from_bits(((exponent + 1023) as u64) << 52);
    let exponent = exponent.clamp(-2200, 2200);
    // Scale in steps, because `2^exponent` may not fit in a double. Apply the smallest step first, so that only the
    // last multiplication rounds.
    number *= power(exponent % 1000);
    for _ in 0..exponent.abs() / 1000 {
        number *= power(1000 * exponent.signum());
    }
    number
}

fn parse_word(text: &[u8]) -> Option<(f64, usize)> {
    let starts_with =
        |word: &[u8]| text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    if starts_with(b"inf") {
        return Some((f64::INFINITY, if starts_with(b"infinity") { 8 } else { 3 }));
    }
    if starts_with(b"nan(") {
        let end = 4 + count_while(&text[4..], |&byte| byte.is_ascii_alphanumeric() || byte == b'_');
        return Some((f64::NAN, if text.get(end) == Some(&b')') { end + 1 } else { 3 }));
    }
    starts_with(b"nan").then_some((f64::NAN, 3))
}
