//! The `string` library, except for pattern matching and formatting.

use super::search::{self, position};
use super::{FunctionList, format, open_library};
use crate::Lua;
use crate::meter::CHUNK_LEN;
use crate::value::Result;
use std::ops::Range;

/// The longest result of `string.rep`.
const REPEATED_MAX_BYTES: usize = 512 << 20;

const FUNCTIONS: FunctionList = &[
    ("byte", byte),
    ("char", char),
    ("dump", dump),
    ("find", search::find),
    ("format", format::format),
    ("gmatch", search::gmatch),
    ("gsub", search::gsub),
    ("len", |lua| lua.check_str(1).and_then(|string| lua.return_value(lua.bytes(string).len()))),
    ("lower", |lua| convert(lua, <[u8]>::make_ascii_lowercase)),
    ("match", search::first_match),
    ("rep", rep),
    ("reverse", reverse),
    ("sub", sub),
    ("upper", |lua| convert(lua, <[u8]>::make_ascii_uppercase)),
];

pub(super) fn open(lua: &mut Lua) -> Result<()> {
    let library = open_library(lua, "string", FUNCTIONS)?;
    lua.set_field(library, "gfind", lua.field(library, "gmatch"))?;
    lua.set_field(lua.string_metatable(), "__index", library)
}

/// Converts inclusive, 1-based positions to a byte range.
fn range(first: usize, last: usize, len: usize) -> Range<usize> {
    let end = last.min(len);
    first.saturating_sub(1).min(end)..end
}

fn sub(lua: &mut Lua) -> Result<usize> {
    let text = lua.check_text(1)?;
    let (first, last) = (lua.check_integer(2)?, lua.opt_integer(3, -1)?);
    let len = text.len();
    lua.return_bytes(&text[range(position(first, len), position(last, len), len)])
}

fn byte(lua: &mut Lua) -> Result<usize> {
    let string = lua.check_str(1)?;
    let len = lua.bytes(string).len();
    let first = position(lua.opt_integer(2, 1)?, len);
    let range = range(first, position(lua.opt_integer(3, first as i64)?, len), len);
    if !range.is_empty() && !lua.check_stack(range.len()) {
        return Err(lua.error("stack overflow (string slice too long)"));
    }
    let bytes = &lua.heap.strings.text(string)[range];
    bytes.iter().try_for_each(|&byte| lua.stack.push(usize::from(byte).into()))?;
    Ok(bytes.len())
}

fn char(lua: &mut Lua) -> Result<usize> {
    let mut text = lua.buffer();
    for number in 1..=lua.arg_count() {
        lua.charge(1)?;
        text.push(u8::try_from(lua.check_int(number)?).map_err(|_| lua.arg_error(number, "invalid value"))?)?;
    }
    lua.return_buffer(text)
}

/// A stub for `string.dump` that returns only the Lua 5.1 bytecode header. That is enough, because this interpreter
/// cannot load bytecode.
fn dump(lua: &mut Lua) -> Result<usize> {
    let function = lua.check_function(1)?;
    if lua.environment(function).is_none() {
        return Err(lua.error("unable to dump given function"));
    }
    lua.return_bytes(b"\x1bLua\x51\x00\x01\x04\x08\x04\x08\x00")
}

/// Applies `change` to each piece, and pushes their concatenation as the result.
fn from_pieces<'a>(
    lua: &mut Lua,
    len: usize,
    pieces: impl Iterator<Item = &'a [u8]>,
    change: fn(&mut [u8]),
) -> Result<usize> {
    let mut changed = lua.buffer();
    changed.reserve(len)?;
    for piece in pieces {
        let start = changed.len();
        changed.extend(piece)?;
        change(&mut changed[start..]);
    }
    lua.return_buffer(changed)
}

fn convert(lua: &mut Lua, change: fn(&mut [u8])) -> Result<usize> {
    let text = lua.check_text(1)?;
    from_pieces(lua, text.len(), text.chunks(CHUNK_LEN), change)
}

fn reverse(lua: &mut Lua) -> Result<usize> {
    let text = lua.check_text(1)?;
    from_pieces(lua, text.len(), text.rchunks(CHUNK_LEN), <[u8]>::reverse)
}

fn rep(lua: &mut Lua) -> Result<usize> {
    let text = lua.check_text(1)?;
    let len = text.len().saturating_mul(lua.check_int(2)?.max(0) as usize);
    if len > REPEATED_MAX_BYTES {
        return Err(lua.error("resulting string too large"));
    }
    let mut repeated = lua.buffer();
    if len > 0 {
        repeated.reserve(len)?;
        repeated.extend(&text)?;
        repeated.repeat_to(len)?;
    }
    lua.return_buffer(repeated)
}
