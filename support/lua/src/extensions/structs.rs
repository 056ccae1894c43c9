//! `struct`: packs values into strings like C structs. Formats, sizes and errors match Roberto Ierusalimschy's library
//! (0.2).

use crate::meter::{BYTES_PER_STEP, CHUNK_LEN};
use crate::number::to_integer;
use crate::{Lua, MeteredVec, Result, StringBytes, Table, Value};

/// The maximum size of an integer in bytes.
const INTEGER_MAX: usize = 32;
const NATIVE_ALIGN: usize = 8;

pub(super) fn library(lua: &mut Lua) -> Result<Table> {
    let library = lua.table(0, 0)?;
    lua.register(library, "pack", pack)?;
    lua.register(library, "unpack", unpack)?;
    lua.register(library, "size", size)?;
    Ok(library)
}

/// A format string that is being parsed.
struct FormatParser {
    text: StringBytes,
    at: usize,
    big_endian: bool,
    align: usize,
}

impl FormatParser {
    /// Reads the format from the first argument.
    fn new(lua: &mut Lua) -> Result<FormatParser> {
        Ok(FormatParser { text: lua.check_text(1)?, at: 0, big_endian: false, align: 1 })
    }

    /// Returns the next option and its size. A NUL ends the format.
    fn next(&mut self, lua: &mut Lua) -> Result<Option<(u8, usize)>> {
        lua.charge(4)?;
        let Some(&option) = self.text.get(self.at).filter(|&&option| option != 0) else { return Ok(None) };
        self.at += 1;
        Ok(Some((option, self.size(lua, option)?)))
    }

    fn number(&mut self, lua: &mut Lua, default: usize) -> Result<usize> {
        let mut number = None;
        while let Some(digit) = self.text.get(self.at).filter(|byte| byte.is_ascii_digit()) {
            lua.charge(1)?;
            let longer = number.unwrap_or(0) * 10 + usize::from(digit - b'0');
            if longer > i32::MAX as usize {
                return Err(lua.error("integral size overflow"));
            }
            number = Some(longer);
            self.at += 1;
        }
        Ok(number.unwrap_or(default))
    }

    /// Returns the size in bytes of the value that a format option describes, or 0 if there is no fixed size.
    fn size(&mut self, lua: &mut Lua, option: u8) -> Result<usize> {
        Ok(match option {
            b'B' | b'b' | b'x' => 1,
            b'H' | b'h' => 2,
            b'L' | b'l' | b'T' | b'd' => 8,
            b'f' => 4,
            b'c' => self.number(lua, 1)?,
            b'i' | b'I' => {
                let size = self.number(lua, 4)?;
                if size > INTEGER_MAX {
                    let text = format!("integral size {size} is larger than limit of {INTEGER_MAX}");
                    return Err(lua.error(text));
                }
                size
            }
            _ => 0,
        })
    }

    /// Returns the number of padding bytes before a value of `size` at `position`.
    fn padding(&self, position: usize, option: u8, size: usize) -> usize {
        if size == 0 || option == b'c' {
            return 0;
        }
        let size = size.min(self.align);
        (size - (position & (size - 1))) & (size - 1)
    }

    fn control(&mut self, lua: &mut Lua, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'>' => self.big_endian = true,
            b'<' => self.big_endian = false,
            b'!' => {
                let align = self.number(lua, NATIVE_ALIGN)?;
                if !align.is_power_of_two() {
                    return Err(lua.error(format!("alignment {align} is not a power of 2")));
                }
                self.align = align;
            }
            _ => {
                return Err(lua.arg_error_with(1, &[b"invalid format option '", &[option], b"'"]));
            }
        }
        Ok(())
    }

    fn ordered<const N: usize>(&self, mut little: [u8; N]) -> [u8; N] {
        if self.big_endian {
            little.reverse();
        }
        little
    }
}

fn is_integer(option: u8) -> bool {
    matches!(option, b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I')
}

fn pack(lua: &mut Lua) -> Result<usize> {
    let mut format = FormatParser::new(lua)?;
    let mut out = lua.buffer();
    let mut arg = 1;
    while let Some((option, size)) = format.next(lua)? {
        out.fill(0, format.padding(out.len(), option, size))?;
        arg += usize::from(is_integer(option) || matches!(option, b'f' | b'd' | b'c' | b's'));
        if arg > lua.arg_count() {
            // Report "got nil" rather than "got no value" to match the C library, which pushes a nil after the
            // arguments.
            let expected = if matches!(option, b'c' | b's') { "string" } else { "number" };
            return Err(lua.arg_error(arg, &format!("{expected} expected, got nil")));
        }
        match option {
            _ if is_integer(option) => {
                put_integer(&mut out, lua.check_number(arg)?, size, format.big_endian)?
            }
            b'x' => out.push(0)?,
            b'f' => out.extend(&format.ordered((lua.check_number(arg)? as f32).to_le_bytes()))?,
            b'd' => out.extend(&format.ordered(lua.check_number(arg)?.to_le_bytes()))?,
            b'c' | b's' => {
                let text = lua.check_text(arg)?;
                let len = if size == 0 { text.len() } else { size };
                // `arg + 1` is deliberate: the C library's error message has the same off-by-one argument number.
                out.extend(text.get(..len).ok_or_else(|| lua.arg_error(arg + 1, "string too short"))?)?;
                out.fill(0, usize::from(option == b's'))?;
            }
            _ => format.control(lua, option)?,
        }
    }
    lua.return_buffer(out)
}

/// Converts a number to `u64` as a C cast does on x86-64. Negative numbers wrap around, and numbers of 2^64 or more
/// become 0.
fn to_unsigned(n: f64) -> u64 {
    const HIGHEST_BIT: u64 = 1 << 63;
    if n >= HIGHEST_BIT as f64 {
        to_integer(n - HIGHEST_BIT as f64) as u64 ^ HIGHEST_BIT
    } else {
        to_integer(n) as u64
    }
}

/// Appends a number as an integer of `size` bytes. The integer is zero-extended if `size` is more than 8.
fn put_integer(out: &mut MeteredVec, number: f64, size: usize, big_endian: bool) -> Result<()> {
    let mut bytes = [0; INTEGER_MAX];
    bytes[..8].copy_from_slice(&to_unsigned(number).to_le_bytes());
    if big_endian {
        bytes[..size].reverse();
    }
    out.extend(&bytes[..size])
}

/// Decodes `bytes` as an unsigned integer, keeping only the low 64 bits.
fn get_bits(bytes: &[u8], big_endian: bool) -> u64 {
    let append = |bits: u64, &byte: &u8| bits << 8 | u64::from(byte);
    if big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) }
}

fn get_float(bytes: &[u8], big_endian: bool) -> f64 {
    let bits = get_bits(bytes, big_endian);
    if bytes.len() == size_of::<f32>() { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) }
}

fn get_integer(bytes: &[u8], is_signed: bool, big_endian: bool) -> f64 {
    let mut bits = get_bits(bytes, big_endian);
    if !is_signed {
        return bits as f64;
    }
    // Sign-extend the value. The shift count wraps modulo 64 to match the C library on x86-64.
    let mask = u64::MAX.wrapping_shl((bytes.len() as u32 * 8).wrapping_sub(1));
    if bits & mask != 0 {
        bits |= mask;
    }
    bits as i64 as f64
}

/// Returns the `len` bytes at `position`, or an error if `data` is too short.
fn take<'a>(lua: &mut Lua, data: &'a [u8], position: usize, len: usize) -> Result<&'a [u8]> {
    let bytes = data.get(position..).and_then(|rest| rest.get(..len));
    bytes.ok_or_else(|| lua.arg_error(2, "data string too short"))
}

/// Returns the length of the text before the first NUL.
fn terminated_len(lua: &mut Lua, text: &[u8]) -> Result<usize> {
    for (n, piece) in text.chunks(CHUNK_LEN).enumerate() {
        if let Some(len) = memchr::memchr(0, piece) {
            return Ok(n * CHUNK_LEN + len);
        }
        lua.charge(piece.len() / BYTES_PER_STEP)?;
    }
    Err(lua.error("unfinished string in data"))
}

fn unpack(lua: &mut Lua) -> Result<usize> {
    let mut format = FormatParser::new(lua)?;
    let data = lua.check_text(2)?;
    let start = lua.opt_integer(3, 1)?;
    if start == 0 {
        return Err(lua.arg_error(3, "offset must be 1 or greater"));
    }
    // A negative offset wraps around to a huge position, which fails the bounds check in `take`.
    let mut position = start.wrapping_sub(1) as usize;
    let mut results = lua.buffer_of::<Value>();
    while let Some((option, mut size)) = format.next(lua)? {
        position = position.wrapping_add(format.padding(position, option, size));
        let bytes = take(lua, &data, position, size)?;
        if !lua.check_stack(results.len() + 2) {
            return Err(lua.error("stack overflow (too many results)"));
        }
        match option {
            _ if is_integer(option) => {
                results.push(get_integer(bytes, option.is_ascii_lowercase(), format.big_endian).into())?
            }
            b'x' => {}
            b'f' | b'd' => results.push(get_float(bytes, format.big_endian).into())?,
            b'c' if size == 0 => {
                let count = results.pop().and_then(|value| lua.to_number(value));
                let count = count.ok_or_else(|| lua.error("format 'c0' needs a previous size"))?;
                size = if count < 0.0 { usize::MAX } else { count as usize };
                let bytes = take(lua, &data, position, size)?;
                results.push(lua.string(bytes)?.into())?;
            }
            b'c' => results.push(lua.string(bytes)?.into())?,
            b's' => {
                let len = terminated_len(lua, &data[position..])?;
                results.push(lua.string(&data[position..][..len])?.into())?;
                size = len + 1;
            }
            _ => format.control(lua, option)?,
        }
        position += size;
    }
    results.push((position as f64 + 1.0).into())?;
    results.iter().try_for_each(|&value| lua.push(value))?;
    Ok(results.len())
}

fn size(lua: &mut Lua) -> Result<usize> {
    let mut format = FormatParser::new(lua)?;
    let mut total: usize = 0;
    while let Some((option, size)) = format.next(lua)? {
        total = total.saturating_add(format.padding(total, option, size));
        match option {
            b's' => return Err(lua.arg_error(1, "option 's' has no fixed size")),
            b'c' if size == 0 => return Err(lua.arg_error(1, "option 'c0' has no fixed size")),
            _ if !option.is_ascii_alphanumeric() => format.control(lua, option)?,
            _ => {}
        }
        total = total.saturating_add(size);
    }
    lua.return_value(total)
}
