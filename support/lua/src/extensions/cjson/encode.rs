//! `cjson.encode`.

use super::{CjsonSettings, NonFinitePolicy};
use crate::extensions::{DEPTH_MAX, IntegerKeySummary};
use crate::meter::CHUNK_LEN;
use crate::{Error, Lua, MeteredVec, Result, Str, Table, Value, ValueView, number};

pub(super) fn encode(lua: &mut Lua, settings: &CjsonSettings) -> Result<usize> {
    if lua.arg_count() != 1 {
        return Err(lua.arg_error(1, "expected 1 argument"));
    }
    let value = lua.arg(1);
    let out = lua.buffer();
    let mut encoder = Encoder { lua, settings, out };
    encoder.value(value, 0)?;
    let out = encoder.out;
    lua.return_buffer(out)
}

struct Encoder<'a> {
    lua: &'a mut Lua,
    settings: &'a CjsonSettings,
    out: MeteredVec,
}

impl Encoder<'_> {
    #[cold]
    fn refuse(&mut self, value: Value, why: &str) -> Error {
        self.lua.error(format!("Cannot serialise {}: {why}", value.type_name()))
    }

    fn value(&mut self, value: Value, depth: usize) -> Result<()> {
        self.lua.charge(4)?;
        match value.view() {
            ValueView::Str(text) => self.string(text),
            ValueView::Number(n) => self.number(n),
            ValueView::Bool(true) => self.out.extend(b"true"),
            ValueView::Bool(false) => self.out.extend(b"false"),
            ValueView::Nil | ValueView::Null => self.out.extend(b"null"),
            ValueView::Table(table) => self.table(table, depth + 1),
            _ => Err(self.refuse(value, "type not supported")),
        }
    }

    fn table(&mut self, table: Table, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX.min(self.settings.encode_max_depth.get() as usize) {
            return Err(self.lua.error(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.array_len(table)? {
            0 => self.object(table, depth),
            len => self.array(table, len, depth),
        }
    }

    /// Returns the array length if all keys are positive integers and the table is not too sparse. Returns 0 if the
    /// table should be encoded as an object.
    fn array_len(&mut self, table: Table) -> Result<usize> {
        // Encode the table as an object if its highest key exceeds `i32::MAX`. This matches lua-cjson, where that key
        // overflows an `int` and becomes negative.
        let fits = |keys: &IntegerKeySummary| keys.max <= f64::from(i32::MAX);
        let Some(IntegerKeySummary { max, count }) = IntegerKeySummary::of(self.lua, table)?.filter(fits)
        else {
            return Ok(0);
        };
        let ratio = self.settings.sparse_ratio.get();
        let safe = self.settings.sparse_safe.get();
        if ratio == 0 || max <= count as f64 * f64::from(ratio) || max <= f64::from(safe) {
            Ok(max as usize)
        } else if self.settings.sparse_convert.get() {
            Ok(0)
        } else {
            Err(self.refuse(table.into(), "excessively sparse array"))
        }
    }

    fn array(&mut self, table: Table, len: usize, depth: usize) -> Result<()> {
        for index in 1..len + 1 {
            self.out.push(if index == 1 { b'[' } else { b',' })?;
            self.value(self.lua.raw_get_index(table, index), depth)?;
        }
        self.out.push(b']')
    }

    fn object(&mut self, table: Table, depth: usize) -> Result<()> {
        self.out.push(b'{')?;
        let start = self.out.len();
        let mut cursor = 0;
        while let Some((key, value)) = self.lua.next_entry(table, &mut cursor)? {
            if self.out.len() > start {
                self.out.push(b',')?;
            }
            match key.view() {
                ValueView::Str(text) => self.string(text)?,
                ValueView::Number(n) => {
                    self.out.push(b'"')?;
                    self.number(n)?;
                    self.out.push(b'"')?;
                }
                _ => return Err(self.refuse(key, "table key must be a number or string")),
            }
            self.out.push(b':')?;
            self.value(value, depth)?;
        }
        self.out.push(b'}')
    }

    fn number(&mut self, n: f64) -> Result<()> {
        self.lua.charge(16)?;
        match self.settings.encode_invalid.get() {
            NonFinitePolicy::Refused if !n.is_finite() => {
                Err(self.refuse(n.into(), "must not be NaN or Inf"))
            }
            NonFinitePolicy::Null if !n.is_finite() => self.out.extend(b"null"),
            _ if n.is_nan() => self.out.extend(b"nan"),
            _ => self.out.extend(&number::general(n, self.settings.precision.get() as usize)),
        }
    }

    /// Appends a quoted string. Like lua-cjson, escapes `/` and DEL, and passes bytes above 127 through.
    fn string(&mut self, text: Str) -> Result<()> {
        self.out.push(b'"')?;
        for mut rest in self.lua.bytes(text).chunks(CHUNK_LEN) {
            while let Some(plain) = rest.iter().position(|&byte| ESCAPES[usize::from(byte)] != 0) {
                self.out.extend(&rest[..plain])?;
                append_escape(&mut self.out, rest[plain])?;
                rest = &rest[plain + 1..];
            }
            self.out.extend(rest)?;
        }
        self.out.push(b'"')
    }
}

/// Maps each byte to the character after the backslash in its escape sequence, or to 0 if the byte needs no escaping.
const ESCAPES: [u8; 256] = {
    let mut escapes = [0; 256];
    let mut byte = 0;
    while byte < 0x80 {
        escapes[byte as usize] = match byte {
            b'"' | b'\\' | b'/' => byte,
            0x08 => b'b',
            b'\t' => b't',
            b'\n' => b'n',
            0x0c => b'f',
            b'\r' => b'r',
            ..0x20 | 0x7f => b'u',
            _ => 0,
        };
        byte += 1;
    }
    escapes
};

fn append_escape(out: &mut MeteredVec, byte: u8) -> Result<()> {
    let digit = |bits: u8| b"0123456789abcdef"[usize::from(bits)];
    match ESCAPES[usize::from(byte)] {
        b'u' => out.extend(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]),
        letter => out.extend(&[b'\\', letter]),
    }
}
