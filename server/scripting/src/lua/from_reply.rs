//! Converts the replies of commands called by a script to Lua values.

use super::errors;
use super::state::InternedNames;
use lua::extensions::{list_for, set_text};
use lua::{Lua, Result, Str, Value, number};
use protocol::number::parse_i64;

/// Converts a reply using Redis' rules. For example, an integer becomes a number, a null bulk string becomes `false`, a
/// RESP3 null becomes `nil`, and a status becomes a table with an `ok` field.
#[inline]
pub(super) fn convert(lua: &mut Lua, names: &InternedNames, reply: &[u8]) -> Result<Value> {
    RespToLuaConverter { lua, names, rest: reply }.value()
}

struct RespToLuaConverter<'a> {
    lua: &'a mut Lua,
    names: &'a InternedNames,
    rest: &'a [u8],
}

/// Parses the length in a RESP header. Returns `None` for -1, which denotes a null.
#[inline]
fn length(digits: &[u8]) -> Option<usize> {
    digits
        .iter()
        .try_fold(0, |len, digit| digit.is_ascii_digit().then(|| len * 10 + usize::from(digit - b'0')))
}

impl<'a> RespToLuaConverter<'a> {
    /// Consumes and returns `len` bytes, then skips the trailing CRLF.
    #[inline]
    fn take(&mut self, len: usize) -> &'a [u8] {
        let (bytes, rest) = self.rest.split_at(len.min(self.rest.len()));
        self.rest = rest.get(2..).unwrap_or_default();
        bytes
    }

    #[inline]
    fn line(&mut self) -> &'a [u8] {
        self.take(self.rest.iter().position(|&byte| byte == b'\r').unwrap_or(self.rest.len()))
    }

    #[inline]
    fn value(&mut self) -> Result<Value> {
        let Some((&kind, line)) = self.line().split_first() else { return Ok(Value::NIL) };
        match kind {
            b':' => Ok((parse_i64(line).unwrap_or(0) as f64).into()),
            b'$' => match length(line) {
                Some(len) => {
                    let bytes = self.take(len);
                    self.lua.string(bytes).map(Value::from)
                }
                None => Ok(Value::FALSE),
            },
            _ => self.other(kind, line),
        }
    }

    fn other(&mut self, kind: u8, line: &[u8]) -> Result<Value> {
        let names = self.names;
        let len = || length(line);
        match kind {
            b'+' => self.lua.string(line).and_then(|text| self.only_field(names.ok, text.into())),
            b'-' => errors::counted_table(self.lua, names, &[b"-", line].concat()).map(Value::from),
            b'*' | b'>' => len().map_or(Ok(Value::FALSE), |len| self.array(len)),
            b'%' => self.entries(names.map, len().unwrap_or(0), Self::value),
            b'~' => self.entries(names.set, len().unwrap_or(0), |_| Ok(Value::TRUE)),
            b'#' => Ok((line == b"t").into()),
            b',' => self.only_field(names.double, number::parse(line).unwrap_or(0.0).into()),
            b'(' => self.lua.string(line).and_then(|text| self.only_field(names.big_number, text.into())),
            b'=' => self.verbatim(len().unwrap_or(0)),
            b'|' => {
                // Skip RESP3 attributes, which are not exposed to scripts.
                self.array(2 * len().unwrap_or(0))?;
                self.value()
            }
            _ => Ok(Value::NIL),
        }
    }

    fn only_field(&mut self, name: Str, value: Value) -> Result<Value> {
        let table = self.lua.table(0, 1)?;
        self.lua.raw_set(table, name, value)?;
        Ok(table.into())
    }

    fn array(&mut self, len: usize) -> Result<Value> {
        let mut table = list_for(self.lua, len)?;
        let mut has_holes = false;
        for index in 1..len + 1 {
            self.lua.charge(4)?;
            let value = self.value()?;
            if value.is_nil() && !std::mem::replace(&mut has_holes, true) {
                // This is the first nil. On a table with holes, the result of `#` depends on how the table grew, and
                // Redis grows it one element at a time. To get the same result, move the elements read so far to a
                // table that is sized only for them.
                let all = table;
                let so_far = index - 1;
                table = list_for(self.lua, so_far)?;
                for index in 1..=so_far {
                    self.lua.charge(1)?;
                    self.lua.raw_set_index(table, index, self.lua.raw_get_index(all, index))?;
                }
            }
            self.lua.raw_set_index(table, index, value)?;
        }
        Ok(table.into())
    }

    /// Converts a map or set. `value_of` returns the value of the key that has just been read.
    fn entries(&mut self, name: Str, len: usize, value_of: fn(&mut Self) -> Result<Value>) -> Result<Value> {
        // Do not presize the table. Its size affects key order, which must match Redis.
        let table = self.lua.table(0, 0)?;
        for _ in 0..len {
            self.lua.charge(4)?;
            let key = self.value()?;
            let value = value_of(self)?;
            self.lua.raw_set(table, key, value)?;
        }
        self.only_field(name, table.into())
    }

    fn verbatim(&mut self, len: usize) -> Result<Value> {
        let bytes = self.take(len);
        let (format, text) = bytes.split_at(bytes.len().min(4));
        let inner = self.lua.table(0, 0)?;
        set_text(self.lua, inner, "string", text)?;
        set_text(self.lua, inner, "format", &format[..format.len().min(3)])?;
        self.only_field(self.names.verbatim, inner.into())
    }
}
