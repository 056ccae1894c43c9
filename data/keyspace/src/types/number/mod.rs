//! Conversion between numbers and text, with the same input and output formats as Redis.

mod double_text;
mod long_double;
mod powers_of_ten;

pub use double_text::{DoubleText, append_double, double_text, shortest_double_text};
pub use long_double::LongDouble;
/// Parses an integer in canonical form only: `7`, but not `07` or `+7`. Formatting the result reproduces the original
/// text, so a collection can store the integer instead.
pub use protocol::number::parse_i64;

/// The maximum length of an `i64` in decimal, including the sign.
pub const MAX_I64_TEXT: usize = 20;

/// Returns the length of `value` in decimal, including any minus sign.
pub fn i64_text_len(value: i64) -> usize {
    let digits = value.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1;
    digits + usize::from(value < 0)
}

/// Converts a double to an integer. Returns `None` if the conversion is inexact or the magnitude exceeds 2^62. Negative
/// zero becomes 0.
pub fn double_as_i64(value: f64) -> Option<i64> {
    const LIMIT: f64 = (i64::MAX / 2) as f64;
    if !(-LIMIT..=LIMIT).contains(&value) {
        return None;
    }
    let integer = value as i64;
    (integer as f64 == value).then_some(integer)
}

/// The result of parsing an entire string as C's `strtod` would.
#[derive(Clone, Copy, PartialEq, Debug)]
struct StrtodResult {
    value: f64,
    /// Whether the value overflowed or underflowed.
    out_of_range: bool,
}

/// Formats a number like C's `%g`, with `digits` significant digits.
///
/// Requires: `value` is not NaN.
pub fn general_text(value: f64, digits: i32) -> String {
    if value.is_infinite() || value == 0.0 {
        return value.to_string();
    }
    if let Some(integer) = double_as_i64(value).filter(|integer| integer.abs().ilog10() < digits as u32) {
        return itoa::Buffer::new().format(integer).to_owned();
    }
    let scientific = format!("{value:.*e}", digits as usize - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("that is the format");
    general_layout(mantissa, exponent.parse().expect("a small number"), digits)
}

/// Writes a rounded mantissa, such as `-1.50`, and its exponent in the notation that `%g` chooses.
fn general_layout(mantissa: &str, exponent: i32, digits: i32) -> String {
    if (-4..digits).contains(&exponent) {
        // Fixed notation has the same significant digits, so reuse them and move the decimal point.
        let (first, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (sign, first) = first.split_at(first.len() - 1);
        let mut text = match usize::try_from(exponent) {
            Ok(places) => [sign, first, &rest[..places], ".", &rest[places..]].concat(),
            Err(_) => [sign, &"0.000"[..(1 - exponent) as usize], first, rest].concat(),
        };
        text.truncate(without_trailing_zeros(&text).len());
        return text;
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", without_trailing_zeros(mantissa), exponent.abs())
}

/// Removes zeros from the end of a fraction.
fn without_trailing_zeros(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

/// Parses a double in an argument or a stored value: a decimal or hexadecimal number, or `inf` or `infinity`
/// in upper or lower case, with an optional sign. Spaces, NaN, overflow and underflow are errors.
pub fn parse_double(text: &[u8]) -> Option<f64> {
    strtod(text).filter(|number| !number.out_of_range && !number.value.is_nan()).map(|number| number.value)
}

/// Parses a bound of a score range. Leading whitespace is ignored, an empty string parses as 0, and overflow yields
/// infinity. NaN is an error.
pub fn parse_double_bound(text: &[u8]) -> Option<f64> {
    lenient(text).map(|number| number.value).filter(|value| !value.is_nan())
}

/// Parses a SORT weight. Like [`parse_double_bound`], but overflow and underflow are errors.
pub fn parse_double_weight(text: &[u8]) -> Option<f64> {
    lenient(text).filter(|number| !number.out_of_range && !number.value.is_nan()).map(|number| number.value)
}

fn lenient(text: &[u8]) -> Option<StrtodResult> {
    // Ignore everything from the first NUL onward, because Redis parses the input as a C string.
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(StrtodResult { value: 0.0, out_of_range: false });
    }
    let number = text.iter().position(|byte| !is_c_space(*byte)).map_or(&[][..], |start| &text[start..]);
    strtod(number)
}

/// Parses a score that is stored as text. Returns 0 if it is invalid.
pub fn parse_stored_double(text: &[u8]) -> f64 {
    strtod(text).map_or(0.0, |number| number.value)
}

fn is_c_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn strtod(text: &[u8]) -> Option<StrtodResult> {
    let (negative, magnitude) = split_sign(text);
    let parsed = if let Some(value) = short_decimal(magnitude) {
        StrtodResult { value, out_of_range: false }
    } else if let Some(value) = special(magnitude) {
        StrtodResult { value, out_of_range: false }
    } else if let Some(hex) = strip_hex_prefix(magnitude) {
        parse_hex(hex)?
    } else {
        parse_decimal(magnitude)?
    };
    Some(StrtodResult { value: if negative { -parsed.value } else { parsed.value }, ..parsed })
}

/// Fast path for most scores: parses up to 15 bytes of digits with at most one decimal point. At this length, an `f64`
/// represents both the digits and the power of ten exactly, so their quotient is correctly rounded.
fn short_decimal(text: &[u8]) -> Option<f64> {
    const LEN_MAX: usize = 15;
    if text.len() > LEN_MAX || !text.first()?.is_ascii_digit() {
        return None;
    }
    // `divisor` stays 0 until the decimal point is seen.
    let (mut digits, mut divisor) = (0i64, 0i64);
    for &byte in text {
        match byte {
            b'0'..=b'9' => (digits, divisor) = (digits * 10 + i64::from(byte - b'0'), divisor * 10),
            b'.' if divisor == 0 => divisor = 1,
            _ => return None,
        }
    }
    Some(if divisor == 0 { digits as f64 } else { digits as f64 / divisor as f64 })
}

fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    }
}

fn strip_hex_prefix(text: &[u8]) -> Option<&[u8]> {
    match text {
        [b'0', b'x' | b'X', rest @ ..] => Some(rest),
        _ => None,
    }
}

/// Parses C's spellings of infinity and NaN.
fn special(text: &[u8]) -> Option<f64> {
    if text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity") {
        Some(f64::INFINITY)
    } else if text.len() >= 3 && text[..3].eq_ignore_ascii_case(b"nan") && is_nan_suffix(&text[3..]) {
        Some(f64::NAN)
    } else {
        None
    }
}

/// Returns whether `text` may follow `nan`: it must be empty, or a payload in parentheses.
fn is_nan_suffix(text: &[u8]) -> bool {
    match text {
        [] => true,
        [b'(', payload @ .., b')'] => {
            payload.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
        }
        _ => false,
    }
}

/// The digits before and after an optional point, and the text after them.
struct MantissaDigits<'a> {
    integer: &'a [u8],
    fraction: &'a [u8],
    rest: &'a [u8],
}

/// Splits `text` into integer digits, fraction digits and the remainder. Returns `None` if there are no digits.
fn split_digits(text: &[u8], is_digit: impl Fn(u8) -> bool) -> Option<MantissaDigits<'_>> {
    let run = |text: &[u8]| text.iter().position(|&byte| !is_digit(byte)).unwrap_or(text.len());
    let (integer, rest) = text.split_at(run(text));
    let (fraction, rest) = match rest {
        [b'.', rest @ ..] => rest.split_at(run(rest)),
        rest => (&rest[..0], rest),
    };
    (!integer.is_empty() || !fraction.is_empty()).then_some(MantissaDigits { integer, fraction, rest })
}

/// Parses an exponent (`e+12`) that begins with one of `marks`. Its magnitude saturates at one million.
fn split_exponent(text: &[u8], marks: [u8; 2]) -> Option<i32> {
    let [mark, rest @ ..] = text else { return Some(0) };
    let (negative, digits) = split_sign(rest);
    if !marks.contains(mark) || digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let magnitude =
        digits.iter().fold(0i32, |value, byte| (value * 10 + i32::from(byte - b'0')).min(1_000_000));
    Some(if negative { -magnitude } else { magnitude })
}

fn parse_decimal(text: &[u8]) -> Option<StrtodResult> {
    let digits = split_digits(text, |byte| byte.is_ascii_digit())?;
    split_exponent(digits.rest, *b"eE")?;
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let nonzero = digits.integer.iter().chain(digits.fraction).any(|&digit| digit != b'0');
    Some(StrtodResult { value, out_of_range: value.is_infinite() || (nonzero && value == 0.0) })
}

/// Parses the text after `0x`: hexadecimal digits with an optional point and a binary exponent (`1.8p3`).
fn parse_hex(text: &[u8]) -> Option<StrtodResult> {
    let digits = split_digits(text, |byte| byte.is_ascii_hexdigit())?;
    let exponent = split_exponent(digits.rest, *b"pP")?;
    let number = hex_mantissa(&digits);
    let value = scale_to_double(number.mantissa, number.sticky, number.exponent.saturating_add(exponent));
    Some(StrtodResult { value, out_of_range: value.is_infinite() || (number.mantissa != 0 && value == 0.0) })
}

/// The number `mantissa` × 2^`exponent`. `sticky` means that nonzero bits below it were dropped.
struct HexNumber {
    mantissa: u128,
    sticky: bool,
    exponent: i32,
}

fn hex_mantissa(digits: &MantissaDigits<'_>) -> HexNumber {
    let mut number = HexNumber { mantissa: 0, sticky: false, exponent: -4 * digits.fraction.len() as i32 };
    for &byte in digits.integer.iter().chain(digits.fraction) {
        let digit = char::from(byte).to_digit(16).unwrap_or(0);
        if number.mantissa >> 120 == 0 {
            number.mantissa = number.mantissa << 4 | u128::from(digit);
        } else {
            number.sticky |= digit != 0;
            number.exponent += 4;
        }
    }
    number
}

/// Rounds `mantissa` × 2^`exponent` to the nearest double, ties to even.
fn scale_to_double(mantissa: u128, sticky: bool, exponent: i32) -> f64 {
    if mantissa == 0 {
        return 0.0;
    }
    // Find the lowest mantissa bit to keep. A normal double keeps 53 significant bits, and a subnormal keeps none below
    // 2^-1074.
    let top = 127 - mantissa.leading_zeros() as i32;
    let lowest = (top - 52).max((-1074i32).saturating_sub(exponent));
    if lowest <= 0 {
        return ldexp(mantissa as f64, exponent);
    }
    if lowest > 127 {
        return 0.0;
    }
    let kept = mantissa >> lowest;
    let dropped = mantissa & ((1 << lowest) - 1);
    let half = 1u128 << (lowest - 1);
    let up = dropped > half || (dropped == half && (sticky || kept & 1 == 1));
    ldexp((kept + u128::from(up)) as f64, exponent.saturating_add(lowest))
}

/// Returns `value` × 2^`exponent`. The value must have at most 53 bits, and the result must need no rounding.
fn ldexp(value: f64, exponent: i32) -> f64 {
    let mut value = value;
    let mut exponent = exponent.clamp(-2200, 2200);
    while exponent != 0 {
        let step = exponent.clamp(-1000, 1000);
        value *= 2f64.powi(step);
        exponent -= step;
    }
    value
}

#[cfg(test)]
mod tests;
