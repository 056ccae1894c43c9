//! `cmsgpack`: MessagePack encoding and decoding. It matches lua-cmsgpack 0.4, including which tables are encoded as
//! arrays, which numbers are encoded as integers, the nesting limit, and how multi-object streams are returned.

use super::{DEPTH_MAX, IntegerKeySummary, list_for, set_text};
use crate::{Lua, MeteredVec, Result, Table, Value, ValueView};

/// The maximum nesting depth when packing. More deeply nested tables are packed as nil.
const NESTING_MAX: usize = 16;

pub(super) fn library(lua: &mut Lua) -> Result<Table> {
    let library = lua.table(0, 0)?;
    lua.register(library, "pack", pack)?;
    lua.register(library, "unpack", |lua| unpack(lua, 0, 0))?;
    lua.register(library, "unpack_one", |lua| {
        let offset = lua.opt_integer(2, 0)?;
        unpack(lua, 1, offset)
    })?;
    lua.register(library, "unpack_limit", |lua| {
        let limit = lua.check_integer(2)?;
        let offset = lua.opt_integer(3, 0)?;
        unpack(lua, limit, offset)
    })?;
    set_text(lua, library, "_NAME", "cmsgpack")?;
    set_text(lua, library, "_VERSION", "lua-cmsgpack 0.4.0")?;
    set_text(lua, library, "_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    set_text(lua, library, "_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(library)
}

fn pack(lua: &mut Lua) -> Result<usize> {
    if lua.arg_count() == 0 {
        return Err(lua.arg_error(0, "MessagePack pack needs input."));
    }
    if !lua.check_stack(lua.arg_count()) {
        return Err(lua.arg_error(0, "Too many arguments for MessagePack pack."));
    }
    let mut out = lua.buffer();
    for &value in lua.args() {
        encode(lua, &mut out, value, 0)?;
    }
    lua.return_buffer(out)
}

fn encode(lua: &Lua, out: &mut MeteredVec, value: Value, depth: usize) -> Result<()> {
    lua.charge(4)?;
    match value.view() {
        ValueView::Str(text) => encode_bytes(out, lua.bytes(text)),
        ValueView::Number(n) => encode_number(out, n),
        ValueView::Bool(is_true) => out.push(if is_true { 0xc3 } else { 0xc2 }),
        ValueView::Table(table) if depth < NESTING_MAX => encode_table(lua, out, table, depth + 1),
        _ => out.push(0xc0),
    }
}

/// Encodes a table as an array if it is empty or its keys are exactly 1 to n, and as a map otherwise.
fn encode_table(lua: &Lua, out: &mut MeteredVec, table: Table, depth: usize) -> Result<()> {
    if let Some(IntegerKeySummary { count, .. }) =
        IntegerKeySummary::of(lua, table)?.filter(|keys| keys.max == keys.count as f64)
    {
        encode_head(out, count, 0x90, 0xdc)?;
        return (1..count + 1).try_for_each(|index| encode(lua, out, lua.raw_get_index(table, index), depth));
    }
    let mut count = 0;
    let mut cursor = 0;
    while lua.next_entry(table, &mut cursor)?.is_some() {
        count += 1;
    }
    encode_head(out, count, 0x80, 0xde)?;
    cursor = 0;
    while let Some((key, value)) = lua.next_entry(table, &mut cursor)? {
        encode(lua, out, key, depth)?;
        encode(lua, out, value, depth)?;
    }
    Ok(())
}

/// Appends a type tag, followed by `bytes`.
#[inline]
fn tagged<const N: usize>(out: &mut MeteredVec, tag: u8, bytes: [u8; N]) -> Result<()> {
    out.push(tag)?;
    out.extend(&bytes)
}

/// Appends the header of an array or map, encoding `len` in 4, 16 or 32 bits. `small` and `wide` are the type tags for
/// the 4-bit and 16-bit forms.
fn encode_head(out: &mut MeteredVec, len: usize, small: u8, wide: u8) -> Result<()> {
    match len {
        0..=15 => out.push(small | len as u8),
        16..=0xffff => tagged(out, wide, (len as u16).to_be_bytes()),
        _ => tagged(out, wide + 1, (len as u32).to_be_bytes()),
    }
}

fn encode_bytes(out: &mut MeteredVec, bytes: &[u8]) -> Result<()> {
    match bytes.len() {
        len @ 0..=31 => out.push(0xa0 | len as u8)?,
        len @ 32..=0xff => tagged(out, 0xd9, [len as u8])?,
        len @ 0x100..=0xffff => tagged(out, 0xda, (len as u16).to_be_bytes())?,
        len => tagged(out, 0xdb, (len as u32).to_be_bytes())?,
    }
    out.extend(bytes)
}

fn encode_number(out: &mut MeteredVec, n: f64) -> Result<()> {
    // Pack the number as an integer if an `i64` represents it exactly. 2^63 must be excluded explicitly, because the
    // saturating cast lets it pass the round-trip check.
    if n as i64 as f64 == n && n < -(i64::MIN as f64) {
        return encode_integer(out, n as i64);
    }
    let short = n as f32;
    if f64::from(short) == n {
        tagged(out, 0xca, short.to_be_bytes())
    } else {
        tagged(out, 0xcb, n.to_be_bytes())
    }
}

fn encode_integer(out: &mut MeteredVec, n: i64) -> Result<()> {
    match n {
        -32..=127 => out.push(n as u8),
        128..=0xff => tagged(out, 0xcc, [n as u8]),
        0x100..=0xffff => tagged(out, 0xcd, (n as u16).to_be_bytes()),
        0x1_0000..=0xffff_ffff => tagged(out, 0xce, (n as u32).to_be_bytes()),
        0x1_0000_0000.. => tagged(out, 0xcf, n.to_be_bytes()),
        -128..=-33 => tagged(out, 0xd0, [n as u8]),
        -32768..=-129 => tagged(out, 0xd1, (n as i16).to_be_bytes()),
        -2_147_483_648..=-32769 => tagged(out, 0xd2, (n as i32).to_be_bytes()),
        _ => tagged(out, 0xd3, n.to_be_bytes()),
    }
}

/// Unpacks a sequence of MessagePack objects. If `limit` and `offset` are both 0, returns all of them to Lua.
/// Otherwise, returns the offset of the next object (-1 at the end of the input), followed by up to `limit` objects.
fn unpack(lua: &mut Lua, limit: i64, offset: i64) -> Result<usize> {
    let text = lua.check_text(1)?;
    // Truncate the offset for error messages, because lua-cmsgpack prints it as a C `int`.
    let shown = offset as i32;
    let len = text.len();
    if offset < 0 || limit < 0 {
        return Err(
            lua.error(format!("Invalid request to unpack with offset of {shown} and limit of {len}."))
        );
    }
    let Some(rest) = text.get(offset as usize..) else {
        return Err(lua.error(format!("Start offset {shown} greater than input length {len}.")));
    };
    let is_all = limit == 0 && offset == 0;
    let mut values = lua.buffer_of::<Value>();
    let mut reader = MsgpackDecoder { lua, rest };
    while !reader.rest.is_empty() && (is_all || (values.len() as i64) < limit) {
        if !reader.lua.check_stack(values.len() + 1) {
            return Err(lua.error(
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
            ));
        }
        values.push(reader.value(0)?)?;
    }
    if !is_all {
        let next = if reader.rest.is_empty() { -1.0 } else { (len - reader.rest.len()) as f64 };
        lua.push(next)?;
    }
    values.iter().try_for_each(|&value| lua.push(value))?;
    Ok(values.len() + usize::from(!is_all))
}

struct MsgpackDecoder<'a> {
    lua: &'a mut Lua,
    rest: &'a [u8],
}

impl<'a> MsgpackDecoder<'a> {
    #[inline]
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or_else(|| self.lua.error("Missing bytes in input."))
    }

    #[inline]
    fn unsigned(&mut self, bytes: usize) -> Result<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |n, &b| n << 8 | u64::from(b)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.lua.charge(4)?;
        let kind = self.take(1)?[0];
        match kind {
            0xc0 => Ok(Value::NIL),
            0xc2 | 0xc3 => Ok((kind == 0xc3).into()),
            0xa0..=0xbf => self.text((kind & 0x1f).into()),
            0xd9..=0xdb => self.unsigned(1 << (kind - 0xd9)).and_then(|len| self.text(len as usize)),
            0x90..=0x9f => self.array((kind & 15).into(), depth + 1),
            0xdc | 0xdd => {
                self.unsigned(2 << (kind - 0xdc)).and_then(|len| self.array(len as usize, depth + 1))
            }
            0x80..=0x8f => self.map((kind & 15).into(), depth + 1),
            0xde | 0xdf => {
                self.unsigned(2 << (kind - 0xde)).and_then(|len| self.map(len as usize, depth + 1))
            }
            _ => self.number(kind).map(Value::from),
        }
    }

    #[inline]
    fn number(&mut self, kind: u8) -> Result<f64> {
        Ok(match kind {
            0x00..=0x7f | 0xe0..=0xff => (kind as i8).into(),
            0xcc..=0xcf => self.unsigned(1 << (kind - 0xcc))? as f64,
            0xd0 => (self.unsigned(1)? as i8).into(),
            0xd1 => (self.unsigned(2)? as i16).into(),
            0xd2 => (self.unsigned(4)? as i32).into(),
            0xd3 => self.unsigned(8)? as i64 as f64,
            0xca => f32::from_bits(self.unsigned(4)? as u32).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            _ => return Err(self.lua.error("Bad data format in input.")),
        })
    }

    #[inline]
    fn text(&mut self, len: usize) -> Result<Value> {
        let bytes = self.take(len)?;
        self.lua.string(bytes).map(Value::from)
    }

    fn check_depth(&mut self, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX { Err(self.lua.error("stack overflow (too deeply nested)")) } else { Ok(()) }
    }

    fn array(&mut self, len: usize, depth: usize) -> Result<Value> {
        self.check_depth(depth)?;
        // Do not preallocate, because the length in the header is untrusted.
        let mut values = self.lua.buffer_of::<Value>();
        let mut has_holes = false;
        for _ in 0..len {
            let value = self.value(depth)?;
            has_holes |= value.is_nil();
            values.push(value)?;
        }
        let table = list_for(self.lua, if has_holes { 0 } else { len })?;
        for (position, &value) in values.iter().enumerate() {
            self.lua.charge(1)?;
            self.lua.raw_set_index(table, position + 1, value)?;
        }
        Ok(table.into())
    }

    fn map(&mut self, len: usize, depth: usize) -> Result<Value> {
        self.check_depth(depth)?;
        // Do not presize the table. Its capacity affects the order in which `pairs` visits the keys, and that order
        // must match lua-cmsgpack's.
        let table = self.lua.table(0, 0)?;
        for _ in 0..len {
            let (key, value) = (self.value(depth)?, self.value(depth)?);
            self.lua.raw_set(table, key, value)?;
        }
        Ok(table.into())
    }
}
