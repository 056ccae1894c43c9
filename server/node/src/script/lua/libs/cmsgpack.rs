//! `cmsgpack`: MessagePack with the behaviour of lua-cmsgpack 0.4, which decides what tables are arrays, what
//! numbers are integers, how deep tables can be nested, and what a stream of several objects returns.

use super::CheckedArgs;
use crate::script::lua::convert::to_integer;
use crate::script::lua::errors;
use crate::script::lua::stack::{Indices, Order, Part, Parts, Place, Scalar, Visitor, build, visit};
use mlua::{Lua, MultiValue, Result, Table, Value};

/// Tables that are nested deeper are packed as nil.
const NESTING_MAX: usize = 16;
/// The maximum nesting when unpacking. In the original, the size of Lua's stack limits it.
const DEPTH_MAX: usize = 1000;

pub fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    library.set("pack", lua.create_function(pack)?)?;
    library.set("unpack", lua.create_function(|lua, args| unpack(lua, &args))?)?;
    library.set("unpack_one", lua.create_function(|lua, args| unpack_one(lua, &args))?)?;
    library.set("unpack_limit", lua.create_function(|lua, args| unpack_limit(lua, &args))?)?;
    library.set("_NAME", "cmsgpack")?;
    library.set("_VERSION", "lua-cmsgpack 0.4.0")?;
    library.set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    library.set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(library)
}

fn pack(lua: &Lua, args: MultiValue) -> Result<Value> {
    if args.is_empty() {
        return Err(errors::argument(lua, 0, "pack", "MessagePack pack needs input."));
    }
    let mut writer = Writer { out: Vec::with_capacity(256), tables: Vec::new() };
    for value in &args {
        if !visit(lua, value, &mut writer)? {
            return Err(errors::text(lua, "internal error"));
        }
    }
    lua.create_string(writer.out).map(Value::String)
}

struct Writer {
    out: Vec<u8>,
    /// The tables that have begun and not ended. Arrays are `None`.
    tables: Vec<Option<Map>>,
}

/// A map that is being written. Its header is inserted at `start` when its length is known.
struct Map {
    start: usize,
    len: usize,
}

impl Writer {
    fn count_key(&mut self, place: Place) {
        if let (Place::Key { .. }, Some(Some(map))) = (place, self.tables.last_mut()) {
            map.len += 1;
        }
    }
}

impl Visitor for Writer {
    fn scalar(&mut self, place: Place, value: Scalar<'_>) -> bool {
        self.count_key(place);
        match value {
            Scalar::Text(text) => encode_bytes(&mut self.out, text),
            Scalar::Number(n) => encode_number(&mut self.out, n),
            Scalar::Boolean(value) => self.out.push(if value { 0xc3 } else { 0xc2 }),
            Scalar::Nil | Scalar::Null | Scalar::Other(_) => self.out.push(0xc0),
        }
        true
    }

    /// Encodes a table as an array if its keys are the numbers from 1 to the number of keys, or if it is empty.
    fn begin(&mut self, place: Place, indices: Option<Indices>) -> Option<Order> {
        self.count_key(place);
        let Some(array) = indices.filter(|indices| indices.are_ints && indices.max == indices.count) else {
            self.tables.push(Some(Map { start: self.out.len(), len: 0 }));
            return Some(Order::Pairs);
        };
        encode_head(&mut self.out, array.count as usize, 0x90, 0xdc);
        self.tables.push(None);
        Some(Order::Elements(array.count))
    }

    fn enters_table(&self) -> bool {
        self.tables.len() < NESTING_MAX
    }

    fn end(&mut self) {
        if let Some(Some(Map { start, len })) = self.tables.pop() {
            let end = self.out.len();
            encode_head(&mut self.out, len, 0x80, 0xde);
            self.out[start..].rotate_left(end - start);
        }
    }
}

/// Appends the header of an array or map. Its length has 4, 16 or 32 bits.
fn encode_head(out: &mut Vec<u8>, len: usize, small: u8, wide: u8) {
    match len {
        0..=15 => out.push(small | len as u8),
        16..=0xffff => {
            out.push(wide);
            out.extend((len as u16).to_be_bytes());
        }
        _ => {
            out.push(wide + 1);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn encode_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        len @ 0..=31 => out.push(0xa0 | len as u8),
        len @ 32..=0xff => out.extend([0xd9, len as u8]),
        len @ 0x100..=0xffff => {
            out.push(0xda);
            out.extend((len as u16).to_be_bytes());
        }
        len => {
            out.push(0xdb);
            out.extend((len as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(bytes);
}

fn encode_number(out: &mut Vec<u8>, n: f64) {
    // A number that a 64-bit integer holds exactly is packed as an integer. The cast saturates, so 2^63 would
    // look like one too.
    if n as i64 as f64 == n && n < -(i64::MIN as f64) {
        return encode_integer(out, n as i64);
    }
    let short = n as f32;
    if f64::from(short) == n {
        out.push(0xca);
        out.extend(short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(n.to_be_bytes());
    }
}

fn encode_integer(out: &mut Vec<u8>, n: i64) {
    match n {
        0..=127 => out.push(n as u8),
        128..=0xff => out.extend([0xcc, n as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((n as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((n as u32).to_be_bytes());
        }
        0x1_0000_0000.. => {
            out.push(0xcf);
            out.extend((n as u64).to_be_bytes());
        }
        -32..=-1 => out.push(n as i8 as u8),
        -128..=-33 => out.extend([0xd0, n as i8 as u8]),
        -32768..=-129 => {
            out.push(0xd1);
            out.extend((n as i16).to_be_bytes());
        }
        -2_147_483_648..=-32769 => {
            out.push(0xd2);
            out.extend((n as i32).to_be_bytes());
        }
        _ => {
            out.push(0xd3);
            out.extend(n.to_be_bytes());
        }
    }
}

fn unpack(lua: &Lua, args: &MultiValue) -> Result<MultiValue> {
    unpack_some(lua, args, "unpack", 0, 0)
}

fn unpack_one(lua: &Lua, args: &MultiValue) -> Result<MultiValue> {
    let checked = CheckedArgs { lua, args, function: "unpack_one" };
    unpack_some(lua, args, "unpack_one", 1, to_integer(checked.optional_number(2, 0.0)?))
}

fn unpack_limit(lua: &Lua, args: &MultiValue) -> Result<MultiValue> {
    let checked = CheckedArgs { lua, args, function: "unpack_limit" };
    let (limit, offset) = (to_integer(checked.number(2)?), to_integer(checked.optional_number(3, 0.0)?));
    unpack_some(lua, args, "unpack_limit", limit, offset)
}

/// Unpacks the objects of a stream: all of them if limit and offset are 0. Otherwise, up to `limit`, preceded
/// by the offset of the next one, which is -1 at the end.
fn unpack_some(
    lua: &Lua,
    args: &MultiValue,
    function: &'static str,
    limit: i64,
    offset: i64,
) -> Result<MultiValue> {
    let text = CheckedArgs { lua, args, function }.string(1)?;
    let text = text.as_bytes();
    // Errors show the offset as an `int` in C.
    let shown = offset as i32;
    if offset < 0 || limit < 0 {
        let len = text.len();
        let what = format!("Invalid request to unpack with offset of {shown} and limit of {len}.");
        return Err(errors::text(lua, what));
    }
    if offset as usize > text.len() {
        let len = text.len();
        return Err(errors::text(lua, format!("Start offset {shown} greater than input length {len}.")));
    }
    let all = limit == 0 && offset == 0;
    let mut reader = Reader { rest: &text[offset as usize..], left: Vec::new(), error: "internal error" };
    let mut values = Vec::new();
    while !reader.rest.is_empty() && (all || (values.len() as i64) < limit) {
        if values.len() >= RESULTS_MAX {
            return Err(errors::text(
                lua,
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
            ));
        }
        values.push(build(lua, &mut reader)?.ok_or_else(|| errors::text(lua, reader.error))?);
    }
    if !all {
        let next = if reader.rest.is_empty() { -1 } else { (text.len() - reader.rest.len()) as i64 };
        values.insert(0, Value::Number(next as f64));
    }
    Ok(values.into())
}

/// The maximum number of values that fit on Lua's stack.
const RESULTS_MAX: usize = 7900;

/// The error is the text for the script.
type Read<T> = std::result::Result<T, &'static str>;

struct Reader<'a> {
    rest: &'a [u8],
    /// For each table that has begun and not ended, the number of elements, or of keys and values, that follow.
    left: Vec<u64>,
    /// The reason for [`Part::Failed`].
    error: &'static str,
}

impl Parts for Reader<'_> {
    fn next(&mut self) -> Part<'_> {
        if self.left.pop_if(|left| *left == 0).is_some() {
            return Part::End;
        }
        if let Some(left) = self.left.last_mut() {
            *left -= 1;
        }
        self.value().unwrap_or_else(|error| {
            self.error = error;
            Part::Failed
        })
    }
}

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Read<&'a [u8]> {
        self.rest.split_off(..len).ok_or("Missing bytes in input.")
    }

    fn unsigned(&mut self, bytes: usize) -> Read<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |n, &b| n << 8 | u64::from(b)))
    }

    /// Reads a value, or the header of a table.
    fn value(&mut self) -> Read<Part<'a>> {
        let kind = self.take(1)?[0];
        let number = |n: f64| Ok(Part::Number(n));
        match kind {
            0x00..=0x7f => number(kind.into()),
            0xe0..=0xff => number((kind as i8).into()),
            0xcc => number(self.unsigned(1)? as f64),
            0xcd => number(self.unsigned(2)? as f64),
            0xce => number(self.unsigned(4)? as f64),
            0xcf => number(self.unsigned(8)? as f64),
            0xd0 => number((self.unsigned(1)? as i8).into()),
            0xd1 => number((self.unsigned(2)? as i16).into()),
            0xd2 => number((self.unsigned(4)? as i32).into()),
            0xd3 => number(self.unsigned(8)? as i64 as f64),
            0xc0 => Ok(Part::Nil),
            0xc2 | 0xc3 => Ok(Part::Boolean(kind == 0xc3)),
            0xca => number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => number(f64::from_bits(self.unsigned(8)?)),
            0xa0..=0xbf => self.text(u64::from(kind & 0x1f)),
            0xd9 => self.sized(1, Self::text),
            0xda => self.sized(2, Self::text),
            0xdb => self.sized(4, Self::text),
            0x90..=0x9f => self.array(u64::from(kind & 15)),
            0xdc => self.sized(2, Self::array),
            0xdd => self.sized(4, Self::array),
            0x80..=0x8f => self.map(u64::from(kind & 15)),
            0xde => self.sized(2, Self::map),
            0xdf => self.sized(4, Self::map),
            _ => Err("Bad data format in input."),
        }
    }

    fn sized(&mut self, bytes: usize, f: impl FnOnce(&mut Self, u64) -> Read<Part<'a>>) -> Read<Part<'a>> {
        let len = self.unsigned(bytes)?;
        f(self, len)
    }

    fn text(&mut self, len: u64) -> Read<Part<'a>> {
        self.take(len as usize).map(Part::Text)
    }

    fn array(&mut self, len: u64) -> Read<Part<'a>> {
        self.begin(len).map(|()| Part::Array)
    }

    fn map(&mut self, len: u64) -> Read<Part<'a>> {
        self.begin(2 * len).map(|()| Part::Object)
    }

    fn begin(&mut self, values: u64) -> Read<()> {
        if self.left.len() >= DEPTH_MAX {
            return Err("stack overflow (too deeply nested)");
        }
        self.left.push(values);
        Ok(())
    }
}
