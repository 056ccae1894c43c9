//! `string.format`, matching glibc's output.

use crate::Lua;
use crate::meter::{CHUNK_LEN, MeteredVec};
use crate::number::{FloatNotation, append_float, to_integer};
use crate::patterns::find_byte;
use crate::value::Result;
use std::io::Write;

const FLAGS: &[u8] = b"-+ #0";

/// The flags, width and precision of a `%` conversion.
struct ConversionSpec<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
}

pub(super) fn format(lua: &mut Lua) -> Result<usize> {
    let template = lua.check_text(1)?;
    let mut rest = &*template;
    let mut out = lua.buffer();
    let mut number = 1;
    while let Some(percent) = find_byte(&lua.meter, b'%', rest)? {
        out.extend(&rest[..percent])?;
        rest = &rest[percent + 1..];
        if let [b'%', after @ ..] = rest {
            out.push(b'%')?;
            rest = after;
            continue;
        }
        number += 1;
        if number > lua.arg_count() {
            return Err(lua.arg_error(number, "no value"));
        }
        let spec = ConversionSpec::parse(&mut rest).map_err(|problem| lua.error(problem))?;
        let letter = rest.split_off_first().copied().unwrap_or(0);
        convert(lua, &mut out, &spec, letter, number)?;
    }
    out.extend(rest)?;
    lua.return_buffer(out)
}

/// Formats argument `number`, and appends it to `out`.
fn convert(
    lua: &mut Lua,
    out: &mut MeteredVec,
    spec: &ConversionSpec<'_>,
    letter: u8,
    number: usize,
) -> Result<()> {
    match letter {
        b's' => spec.append_text(out, &lua.check_text(number)?),
        b'q' => append_quoted(out, &lua.check_text(number)?),
        b'c' => {
            let byte = i32::try_from(lua.check_integer(number)?).unwrap_or(0) as u8;
            match byte {
                // Emit only the leading padding for a NUL, because Lua 5.1 truncates the formatted item at its first
                // NUL.
                0 => out.fill(b' ', if spec.has(b'-') { 0 } else { spec.width.saturating_sub(1) }),
                _ => spec.pad(out, b"", 0, &[byte]),
            }
        }
        b'd' | b'i' => {
            let integer = lua.check_integer(number)?;
            let mut digits = itoa::Buffer::new();
            spec.append_integer(out, spec.sign(integer < 0), digits.format(integer.unsigned_abs()).as_bytes())
        }
        b'o' | b'u' | b'x' | b'X' => {
            spec.append_unsigned(out, letter, to_unsigned(lua.check_number(number)?))
        }
        b'e' | b'E' | b'f' | b'g' | b'G' => {
            lua.charge(128)?;
            spec.append_float(out, letter, lua.check_number(number)?)
        }
        _ => {
            let letter: &[u8] = if letter == 0 { b"" } else { &[letter] };
            Err(lua.error([b"invalid option '%", letter, b"' to 'format'"].concat()))
        }
    }
}

/// Converts a number to `u64` as a C cast does on x86-64.
fn to_unsigned(number: f64) -> u64 {
    const HALF: f64 = (1u64 << 63) as f64;
    if number >= HALF { to_integer(number - HALF) as u64 ^ 1 << 63 } else { to_integer(number) as u64 }
}

fn append_quoted(out: &mut MeteredVec, text: &[u8]) -> Result<()> {
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | b'\n' | b'\r' | 0);
    out.push(b'"')?;
    for run in text.chunks(CHUNK_LEN).flat_map(|piece| piece.split_inclusive(is_special)) {
        let Some((&last, plain)) = run.split_last() else { continue };
        out.extend(plain)?;
        match last {
            b'\r' => out.extend(b"\\r")?,
            0 => out.extend(b"\\000")?,
            _ if is_special(&last) => out.extend(&[b'\\', last])?,
            _ => out.push(last)?,
        }
    }
    out.push(b'"')
}

impl<'a> ConversionSpec<'a> {
    fn parse(text: &mut &'a [u8]) -> std::result::Result<ConversionSpec<'a>, &'static str> {
        fn take<'a>(text: &mut &'a [u8], max: usize, accepts: impl Fn(&u8) -> bool) -> &'a [u8] {
            let taken;
            (taken, *text) = text.split_at(text.iter().take(max).take_while(|byte| accepts(byte)).count());
            taken
        }
        let take_number = |text: &mut &'a [u8]| {
            take(text, 2, u8::is_ascii_digit)
                .iter()
                .fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'))
        };
        let flags = take(text, FLAGS.len() + 1, |byte| FLAGS.contains(byte));
        if flags.len() > FLAGS.len() {
            return Err("invalid format (repeated flags)");
        }
        let width = take_number(text);
        let precision =
            if take(text, 1, |&byte| byte == b'.').is_empty() { None } else { Some(take_number(text)) };
        if text.first().is_some_and(u8::is_ascii_digit) {
            return Err("invalid format (width or precision too long)");
        }
        Ok(ConversionSpec { flags, width, precision })
    }

    fn has(&self, flag: u8) -> bool {
        !self.flags.is_empty() && self.flags.contains(&flag)
    }

    fn sign(&self, is_negative: bool) -> &'static [u8] {
        match () {
            _ if is_negative => b"-",
            _ if self.has(b'+') => b"+",
            _ if self.has(b' ') => b" ",
            _ => b"",
        }
    }

    /// Returns the number of zeros that the `0` flag adds to a number of length `len`.
    fn leading_zeros(&self, len: usize) -> usize {
        if self.has(b'0') && !self.has(b'-') { self.width.saturating_sub(len) } else { 0 }
    }

    /// Appends `prefix`, the given number of zeros, and `body`, padded with spaces to the field width.
    fn pad(&self, out: &mut MeteredVec, prefix: &[u8], zeros: usize, body: &[u8]) -> Result<()> {
        let spaces = self.width.saturating_sub(prefix.len() + zeros + body.len());
        if spaces + prefix.len() + zeros == 0 {
            return out.extend(body);
        }
        let (before, after) = if self.has(b'-') { (0, spaces) } else { (spaces, 0) };
        out.fill(b' ', before)?;
        out.extend(prefix)?;
        out.fill(b'0', zeros)?;
        out.extend(body)?;
        out.fill(b' ', after)
    }

    fn append_text(&self, out: &mut MeteredVec, text: &[u8]) -> Result<()> {
        /// Strings of at least this length are copied verbatim unless a precision is given. Lua 5.1 formats all other
        /// strings with `sprintf`, which truncates them at a NUL.
        const VERBATIM_MIN_BYTES: usize = 100;
        if self.precision.is_none() && text.len() >= VERBATIM_MIN_BYTES {
            return out.extend(text);
        }
        let len =
            text.iter().take(self.precision.unwrap_or(usize::MAX)).take_while(|&&byte| byte != 0).count();
        self.pad(out, b"", 0, &text[..len])
    }

    fn append_integer(&self, out: &mut MeteredVec, prefix: &[u8], digits: &[u8]) -> Result<()> {
        match self.precision {
            Some(0) if digits == b"0" => self.pad(out, prefix, 0, b""),
            Some(precision) => self.pad(out, prefix, precision.saturating_sub(digits.len()), digits),
            None => self.pad(out, prefix, self.leading_zeros(prefix.len() + digits.len()), digits),
        }
    }

    fn append_unsigned(&self, out: &mut MeteredVec, letter: u8, integer: u64) -> Result<()> {
        let mut digits = Vec::with_capacity(24);
        // Writing to a vector cannot fail.
        let _ = match letter {
            b'o' => write!(digits, "{integer:o}"),
            b'x' => write!(digits, "{integer:x}"),
            b'X' => write!(digits, "{integer:X}"),
            _ => write!(digits, "{integer}"),
        };
        let prefix: &[u8] = match letter {
            _ if !self.has(b'#') => b"",
            b'x' if integer != 0 => b"0x",
            b'X' if integer != 0 => b"0X",
            b'o' if integer != 0 && self.precision.is_none_or(|precision| precision <= digits.len()) => b"0",
            b'o' if integer == 0 && self.precision == Some(0) => b"0",
            _ => b"",
        };
        self.append_integer(out, prefix, &digits)
    }

    fn append_float(&self, out: &mut MeteredVec, letter: u8, number: f64) -> Result<()> {
        let notation = match letter.to_ascii_lowercase() {
            b'e' => FloatNotation::Exponent,
            b'f' => FloatNotation::Fixed,
            _ => FloatNotation::General,
        };
        let mut digits = Vec::with_capacity(32);
        append_float(&mut digits, number.abs(), notation, self.precision.unwrap_or(6), self.has(b'#'));
        if letter.is_ascii_uppercase() {
            digits.make_ascii_uppercase();
        }
        let sign = self.sign(number.is_sign_negative());
        let zeros = if number.is_finite() { self.leading_zeros(sign.len() + digits.len()) } else { 0 };
        self.pad(out, sign, zeros, &digits)
    }
}
