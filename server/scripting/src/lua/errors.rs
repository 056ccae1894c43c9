//! Converts between Lua error tables (`{err = …}`) and error replies.

use super::state::InternedNames;
use lua::{Error, FrameKind, Lua, Result, StringBytes, Table, Value, ValueView, extensions};
use std::fmt;

/// The maximum length of an error message.
const TEXT_MAX_BYTES: usize = 1 << 20;

/// Returns the bytes before the first NUL, as C would see them.
pub(crate) fn before_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Truncates text for an error message, at the first NUL or the length limit.
pub(super) fn shown(text: &[u8]) -> &[u8] {
    before_nul(&text[..text.len().min(TEXT_MAX_BYTES)])
}

/// Ensures that a message starts with an error code, as Redis does. A message of the form `-CODE text` keeps its own
/// code; any other message is prefixed with `ERR`.
fn with_code(text: &[u8]) -> Vec<u8> {
    let (code, mut message) = match text {
        [b'-', rest @ ..] => {
            memchr::memchr(b' ', rest).map_or((&b"ERR"[..], rest), |at| (&rest[..at], &rest[at + 1..]))
        }
        _ => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    [code, b" ", message].concat()
}

/// Creates an error table.
pub(super) fn table(lua: &mut Lua, text: &[u8]) -> Result<Table> {
    let table = lua.table(0, 0)?;
    extensions::set_text(lua, table, "err", with_code(text))?;
    Ok(table)
}

/// Creates an error table, marked as already counted in the error statistics.
pub(crate) fn counted_table(lua: &mut Lua, names: &InternedNames, text: &[u8]) -> Result<Table> {
    let table = table(lua, text)?;
    lua.raw_set(table, names.counted, true)?;
    Ok(table)
}

/// Returns an error whose value is an error table.
#[cold]
pub(super) fn raise(lua: &mut Lua, text: &str) -> Error {
    table(lua, text.as_bytes()).map_or_else(|error| error, |table| Error::Raised(table.into()))
}

/// Returns the message of an error whose value is a string, such as a syntax error.
pub(crate) fn plain_text(lua: &mut Lua, error: Error) -> Vec<u8> {
    let Error::Raised(value) = error else { return error.to_string().into_bytes() };
    match lua.to_str(value) {
        Ok(Some(text)) => shown(lua.bytes(text)).to_vec(),
        _ => b"execution failure".to_vec(),
    }
}

/// Formats a non-table error value like `tostring`, prefixed with `ERR`.
fn text_of_plain(lua: &mut Lua, value: Value) -> Result<Vec<u8>> {
    if let Some(text) = lua.to_str(value)? {
        return Ok([b"ERR ", shown(lua.bytes(text))].concat());
    }
    let text = match value.view() {
        ValueView::Nil => "ERR nil".to_owned(),
        ValueView::Bool(is_true) => format!("ERR {is_true}"),
        ValueView::Null => "ERR userdata: (nil)".to_owned(),
        _ => format!("ERR {}: {:#x}", value.type_name(), value.address()),
    };
    Ok(text.into_bytes())
}

/// An error that a script has returned or raised.
pub(super) struct ScriptErrorReply {
    /// The message, including the error code.
    pub text: Vec<u8>,
    /// Whether the error has already been counted in the error statistics.
    pub counted: bool,
}

impl ScriptErrorReply {
    /// Converts a raised Lua error, which may run metamethods. Other errors, such as an interruption, are returned as
    /// `Err`.
    pub(super) fn of(lua: &mut Lua, names: &InternedNames, error: Error) -> Result<ScriptErrorReply> {
        let Error::Raised(value) = error else { return Err(error) };
        let Some(table) = value.as_table() else {
            return Ok(ScriptErrorReply { text: text_of_plain(lua, value)?, counted: false });
        };
        let counted = lua.raw_get(table, names.counted) == Value::TRUE;
        let text = lua.index(value, names.err)?;
        let text = lua.to_str(text)?.map_or(&b"ERR unknown error"[..], |text| shown(lua.bytes(text)));
        Ok(ScriptErrorReply { text: text.to_vec(), counted })
    }
}

/// A chunk name and line number.
pub(super) struct SourceLocation {
    pub source: StringBytes,
    /// -1 if the function is not written in Lua.
    pub line: i64,
}

impl SourceLocation {
    fn at(lua: &Lua, level: usize) -> Option<SourceLocation> {
        lua.frame(level)
            .map(|frame| SourceLocation { source: frame.source, line: frame.line.map_or(-1, i64::from) })
    }

    /// Returns the location that Redis reports for an error at this stack level. For a native function such as `error`,
    /// that is its caller.
    pub(crate) fn of_error(lua: &Lua, level: usize) -> Option<SourceLocation> {
        let is_native = matches!(lua.frame(level)?.kind, FrameKind::Native);
        SourceLocation::at(lua, level + usize::from(is_native))
    }

    /// Returns the location of the innermost Lua function.
    pub(super) fn of_script(lua: &Lua) -> Option<SourceLocation> {
        (0..).map_while(|level| SourceLocation::at(lua, level)).find(|place| place.line >= 0)
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", String::from_utf8_lossy(shown(&self.source)), self.line)
    }
}

/// `__redis__err__handler`, for `xpcall`: returns an error table with `source` and `line`.
pub(super) fn handler(lua: &mut Lua) -> Result<usize> {
    let error = match lua.arg(1).as_table() {
        Some(table) => table,
        None => {
            let text = text_of_plain(lua, lua.arg(1))?;
            let table = lua.table(0, 1)?;
            extensions::set_text(lua, table, "err", text)?;
            table
        }
    };
    if let Some(place) = SourceLocation::of_error(lua, 1) {
        extensions::set_text(lua, error, "source", &*place.source)?;
        lua.set_field(error, "line", place.line as f64)?;
    }
    lua.return_value(error)
}
