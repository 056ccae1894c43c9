//! Converts a script's return value to a RESP reply.
//!
//! A small table can expand to a huge reply by referencing another table many times. The reply size is therefore
//! limited, and writing it can be interrupted.

use super::errors::{before_nul, shown};
use super::state::{InternedNames, check_size, tick};
use crate::engine::ScriptHost;
use keyspace::types::number::append_double;
use lua::number::to_integer;
use lua::{Error, Lua, Result, Str, Table, Value, ValueView};
use protocol::{ReplyError, RespVersion};

/// The maximum nesting of tables.
const DEPTH_MAX: usize = 1000;

/// The number of bytes written between checks for interruption.
const BYTES_PER_TICK: usize = 256 << 10;

/// The fixed cost of one value in bytes, which approximates both its processing time and its RESP header.
const BYTES_PER_VALUE: usize = 16;

/// Writes `value` as the reply. On failure, discards any partial output.
pub(super) fn write(
    lua: &mut Lua,
    names: &InternedNames,
    host: &mut dyn ScriptHost,
    value: Value,
) -> Result<()> {
    let start = host.writer().out.len();
    let mut writer = LuaToRespConverter {
        lua,
        names,
        host,
        start,
        unticked_bytes: 0,
        uncounted: Vec::new(),
        has_error: false,
    };
    let result = writer.value(value, 0);
    let LuaToRespConverter { uncounted, has_error, .. } = writer;
    if result.is_err() {
        host.writer().out.truncate(start);
    } else if has_error {
        host.count_errors(uncounted);
    }
    result
}

struct LuaToRespConverter<'a> {
    lua: &'a Lua,
    names: &'a InternedNames,
    host: &'a mut dyn ScriptHost,
    /// Where the reply begins in the host's buffer.
    start: usize,
    unticked_bytes: usize,
    /// Errors in the reply that have yet to be counted in the error statistics.
    uncounted: Vec<ReplyError>,
    has_error: bool,
}

impl<'a> LuaToRespConverter<'a> {
    /// Accounts for `bytes` about to be written. Periodically enforces the size limits and checks for interruption.
    #[inline]
    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.unticked_bytes += bytes;
        if self.unticked_bytes < BYTES_PER_TICK {
            return Ok(());
        }
        self.unticked_bytes = 0;
        let errors_bytes = self.uncounted.len() * (size_of::<ReplyError>() + BYTES_PER_VALUE);
        let reply_bytes = self.host.writer().out.len() - self.start;
        check_size(reply_bytes + bytes + errors_bytes)?;
        self.reserve(0)?;
        tick(self.host)
    }

    fn reserve(&mut self, bytes: usize) -> Result<()> {
        if self.host.has_room_for(bytes) { Ok(()) } else { Err(Error::Memory) }
    }

    fn bytes(&mut self, text: Str) -> Result<&'a [u8]> {
        let bytes = self.lua.bytes(text);
        self.spend(bytes.len()).map(|()| bytes)
    }

    fn value(&mut self, value: Value, depth: usize) -> Result<()> {
        self.spend(BYTES_PER_VALUE)?;
        match value.view() {
            _ if depth > DEPTH_MAX => {
                self.host.writer().error(&ReplyError::fixed("ERR reached lua stack limit"))
            }
            ValueView::Str(text) => return self.string(self.lua.bytes(text)),
            ValueView::Number(n) => self.host.writer().integer(to_integer(n)),
            // The protocol version that the script has set decides how booleans are written.
            ValueView::Bool(is_true) if self.host.resp() == RespVersion::V3 => {
                self.host.writer().boolean(is_true)
            }
            ValueView::Bool(true) => self.host.writer().integer(1),
            ValueView::Table(table) => return self.table(table, depth + 1),
            _ => self.host.writer().null(),
        }
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.len() <= BYTES_PER_TICK {
            return self.spend(bytes.len()).map(|()| self.host.writer().bulk(bytes));
        }
        check_size(self.host.writer().out.len() - self.start + bytes.len())?;
        self.host.writer().bulk_head(bytes.len());
        self.reserve(bytes.len())?;
        for piece in bytes.chunks(BYTES_PER_TICK).chain([&b"\r\n"[..]]) {
            self.spend(piece.len())?;
            self.host.writer().out.extend_from_slice(piece);
        }
        Ok(())
    }

    fn table(&mut self, table: Table, depth: usize) -> Result<()> {
        if self.scalar_table(table)? {
            Ok(())
        } else if let Some(map) = self.lua.raw_get(table, self.names.map).as_table() {
            self.map(map, depth)
        } else if let Some(set) = self.lua.raw_get(table, self.names.set).as_table() {
            self.set(set, depth)
        } else {
            self.array(table, depth)
        }
    }

    /// Writes a table that represents an error, a status or a RESP3 scalar. Returns false for any other table.
    #[inline(never)]
    fn scalar_table(&mut self, table: Table) -> Result<bool> {
        let lua = self.lua;
        let names = self.names;
        if let Some(text) = lua.raw_get(table, names.err).as_str() {
            let error = ReplyError::new(shown(self.bytes(text)?));
            self.host.writer().error(&error);
            self.has_error = true;
            if lua.raw_get(table, names.counted) != Value::TRUE {
                self.uncounted.push(error);
            }
        } else if let Some(text) = lua.raw_get(table, names.ok).as_str() {
            let text = before_nul(self.bytes(text)?);
            self.host.writer().simple_bytes(text);
        } else if let Some(n) = lua.raw_get(table, names.double).as_number() {
            self.double(n);
        } else if let Some(digits) = lua.raw_get(table, names.big_number).as_str() {
            let without_line_break = |&byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte };
            let digits: Vec<u8> = self.bytes(digits)?.iter().map(without_line_break).collect();
            self.host.writer().big_number(&digits);
        } else if let Some(verbatim) = lua.raw_get(table, names.verbatim).as_table()
            && let Some(format) = lua.field(verbatim, "format").as_str()
            && let Some(text) = lua.field(verbatim, "string").as_str()
        {
            let format: Vec<u8> = lua.bytes(format).iter().chain(b"   ").take(3).copied().collect();
            let text = self.bytes(text)?;
            self.host.writer().verbatim(&String::from_utf8_lossy(&format), text);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn double(&mut self, n: f64) {
        let mut text = Vec::new();
        if n.is_nan() {
            text.extend_from_slice(b"nan");
        } else {
            append_double(&mut text, n);
        }
        self.host.writer().double_text(&text);
    }

    /// Returns a table's next entry. Every slot scanned, even an empty one, counts toward the next check for
    /// interruption.
    fn next_entry(&mut self, table: Table, cursor: &mut usize) -> Result<Option<(Value, Value)>> {
        let before = *cursor;
        let entry = self.lua.next_entry(table, cursor)?;
        self.spend(4 * (*cursor - before)).map(|()| entry)
    }

    fn count_entries(&mut self, table: Table) -> Result<usize> {
        let mut count = 0;
        let mut cursor = 0;
        while self.next_entry(table, &mut cursor)?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    fn map(&mut self, map: Table, depth: usize) -> Result<()> {
        let count = self.count_entries(map)?;
        let mut cursor = 0;
        self.host.writer().map(count);
        while let Some((key, value)) = self.next_entry(map, &mut cursor)? {
            self.value(key, depth)?;
            self.value(value, depth)?;
        }
        Ok(())
    }

    fn set(&mut self, set: Table, depth: usize) -> Result<()> {
        let count = self.count_entries(set)?;
        let mut cursor = 0;
        self.host.writer().set(count);
        while let Some((member, _)) = self.next_entry(set, &mut cursor)? {
            self.value(member, depth)?;
        }
        Ok(())
    }

    /// Writes the values from index 1 up to the first nil.
    fn array(&mut self, table: Table, depth: usize) -> Result<()> {
        let mut len = 0;
        while !self.lua.raw_get_index(table, len + 1).is_nil() {
            self.spend(4)?;
            len += 1;
        }
        self.host.writer().array(len);
        for index in 1..len + 1 {
            self.value(self.lua.raw_get_index(table, index), depth)?;
        }
        Ok(())
    }
}
