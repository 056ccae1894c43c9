//! `cjson`: JSON with the behaviour, settings and errors of lua-cjson 2.1.

use super::CheckedArgs;
use super::json_text::{append_g, append_quoted, strtod};
use crate::script::lua::convert::to_integer;
use crate::script::lua::errors;
use crate::script::lua::stack::{Indices, Order, Part, Parts, Place, Scalar, Visitor, build, visit};
use mlua::{LightUserData, Lua, MultiValue, Result, Table, Value};
use std::cell::Cell;
use std::rc::Rc;

/// The maximum nesting for any settings. In the original, the size of Lua's stack limits it.
const DEPTH_MAX: i32 = 1000;

/// The settings of one `cjson` table.
struct Settings {
    sparse_convert: Cell<bool>,
    sparse_ratio: Cell<i32>,
    sparse_safe: Cell<i32>,
    encode_max_depth: Cell<i32>,
    decode_max_depth: Cell<i32>,
    precision: Cell<i32>,
    keep_buffer: Cell<bool>,
    /// How to encode infinity and NaN: 0 fails, 1 writes them as numbers, 2 writes null.
    encode_invalid: Cell<i32>,
    decode_invalid: Cell<bool>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            sparse_convert: Cell::new(false),
            sparse_ratio: Cell::new(2),
            sparse_safe: Cell::new(10),
            encode_max_depth: Cell::new(DEPTH_MAX),
            decode_max_depth: Cell::new(DEPTH_MAX),
            precision: Cell::new(14),
            keep_buffer: Cell::new(true),
            encode_invalid: Cell::new(0),
            decode_invalid: Cell::new(true),
        }
    }
}

pub fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    let settings = Rc::new(Settings::default());
    library.set("encode", with(lua, &settings, encode)?)?;
    library.set("decode", with(lua, &settings, decode)?)?;
    library.set("encode_sparse_array", with(lua, &settings, encode_sparse_array)?)?;
    library.set(
        "encode_max_depth",
        with(lua, &settings, |lua, s, args| {
            integer_setting(lua, args, "encode_max_depth", &s.encode_max_depth, 1, i32::MAX)
        })?,
    )?;
    library.set(
        "decode_max_depth",
        with(lua, &settings, |lua, s, args| {
            integer_setting(lua, args, "decode_max_depth", &s.decode_max_depth, 1, i32::MAX)
        })?,
    )?;
    library.set(
        "encode_number_precision",
        with(lua, &settings, |lua, s, args| {
            integer_setting(lua, args, "encode_number_precision", &s.precision, 1, 14)
        })?,
    )?;
    library.set(
        "encode_keep_buffer",
        with(lua, &settings, |lua, s, args| switch(lua, args, "encode_keep_buffer", 1, &s.keep_buffer))?,
    )?;
    library.set(
        "decode_invalid_numbers",
        with(lua, &settings, |lua, s, args| {
            switch(lua, args, "decode_invalid_numbers", 1, &s.decode_invalid)
        })?,
    )?;
    library.set("encode_invalid_numbers", with(lua, &settings, encode_invalid_numbers)?)?;
    library.set("new", lua.create_function(|lua, _: MultiValue| self::library(lua))?)?;
    library.set("null", Value::LightUserData(LightUserData(std::ptr::null_mut())))?;
    library.set("_NAME", "cjson")?;
    library.set("_VERSION", "2.1.0")?;
    Ok(library)
}

fn with<R: mlua::IntoLuaMulti>(
    lua: &Lua,
    settings: &Rc<Settings>,
    f: impl Fn(&Lua, &Settings, &MultiValue) -> Result<R> + 'static,
) -> Result<mlua::Function> {
    let settings = settings.clone();
    lua.create_function(move |lua, args: MultiValue| f(lua, &settings, &args))
}

fn at_most(lua: &Lua, args: &MultiValue, function: &str, most: usize) -> Result<()> {
    if args.len() > most {
        return Err(errors::argument(lua, most + 1, function, "found too many arguments"));
    }
    Ok(())
}

fn integer_setting(
    lua: &Lua,
    args: &MultiValue,
    function: &'static str,
    setting: &Cell<i32>,
    min: i32,
    max: i32,
) -> Result<i32> {
    at_most(lua, args, function, 1)?;
    set_integer(lua, args, function, 1, setting, (min, max))
}

fn set_integer(
    lua: &Lua,
    args: &MultiValue,
    function: &'static str,
    n: usize,
    setting: &Cell<i32>,
    (min, max): (i32, i32),
) -> Result<i32> {
    if args.get(n - 1).is_some_and(|value| !value.is_nil()) {
        let value = CheckedArgs { lua, args, function }.number(n)?;
        let value = to_integer(value) as i32;
        if !(min..=max).contains(&value) {
            let what = format!("expected integer between {min} and {max}");
            return Err(errors::argument(lua, 1, function, what));
        }
        setting.set(value);
    }
    Ok(setting.get())
}

fn switch(
    lua: &Lua,
    args: &MultiValue,
    function: &'static str,
    most: usize,
    setting: &Cell<bool>,
) -> Result<bool> {
    at_most(lua, args, function, most)?;
    match args.front() {
        None | Some(Value::Nil) => {}
        Some(Value::Boolean(value)) => setting.set(*value),
        Some(_) => setting.set(option(lua, args, function, &["off", "on"])? == 1),
    }
    Ok(setting.get())
}

/// As `luaL_checkoption`: returns the index of the first argument in `options`.
fn option(lua: &Lua, args: &MultiValue, function: &'static str, options: &[&str]) -> Result<usize> {
    let text = CheckedArgs { lua, args, function }.string(1)?.to_string_lossy();
    let found = options.iter().position(|option| *option == text);
    found.ok_or_else(|| errors::argument(lua, 1, function, format!("invalid option '{text}'")))
}

fn encode_sparse_array(lua: &Lua, s: &Settings, args: &MultiValue) -> Result<(bool, i32, i32)> {
    const NAME: &str = "encode_sparse_array";
    let convert = switch(lua, args, NAME, 3, &s.sparse_convert)?;
    let ratio = set_integer(lua, args, NAME, 2, &s.sparse_ratio, (0, i32::MAX))?;
    let safe = set_integer(lua, args, NAME, 3, &s.sparse_safe, (0, i32::MAX))?;
    Ok((convert, ratio, safe))
}

fn encode_invalid_numbers(lua: &Lua, s: &Settings, args: &MultiValue) -> Result<Value> {
    const NAME: &str = "encode_invalid_numbers";
    at_most(lua, args, NAME, 1)?;
    match args.front() {
        None | Some(Value::Nil) => {}
        Some(Value::Boolean(value)) => s.encode_invalid.set(i32::from(*value)),
        Some(_) => s.encode_invalid.set(option(lua, args, NAME, &["off", "on", "null"])? as i32),
    }
    match s.encode_invalid.get() {
        2 => lua.create_string("null").map(Value::String),
        on => Ok(Value::Boolean(on == 1)),
    }
}

fn encode(lua: &Lua, settings: &Settings, args: &MultiValue) -> Result<Value> {
    if args.len() != 1 {
        return Err(errors::argument(lua, 1, "encode", "expected 1 argument"));
    }
    let mut encoder = Encoder { settings, out: Vec::new(), ends: Vec::new(), refusal: None };
    if visit(lua, &args[0], &mut encoder)? {
        return lua.create_string(encoder.out).map(Value::String);
    }
    Err(errors::text(lua, encoder.refusal.unwrap_or_else(|| "internal error".to_owned())))
}

struct Encoder<'a> {
    settings: &'a Settings,
    out: Vec<u8>,
    /// The last characters of the tables that have begun.
    ends: Vec<u8>,
    /// Why the value cannot be encoded.
    refusal: Option<String>,
}

impl Encoder<'_> {
    /// Stops because of a value of this type.
    #[cold]
    fn refuse(&mut self, type_name: &str, why: &str) -> bool {
        self.refusal = Some(format!("Cannot serialise {type_name}: {why}"));
        false
    }

    fn separate(&mut self, place: Place) {
        if let Place::Element { is_first: false } | Place::Key { is_first: false } = place {
            self.out.push(b',');
        }
    }

    fn key(&mut self, key: Scalar<'_>) -> bool {
        match key {
            Scalar::Text(text) => append_quoted(&mut self.out, text),
            Scalar::Number(n) => {
                self.out.push(b'"');
                if !self.number(n) {
                    return false;
                }
                self.out.push(b'"');
            }
            Scalar::Boolean(_) => return self.refuse("boolean", BAD_KEY),
            Scalar::Other(type_name) => return self.refuse(type_name, BAD_KEY),
            Scalar::Nil | Scalar::Null => return self.refuse("userdata", BAD_KEY),
        }
        self.out.push(b':');
        true
    }

    fn number(&mut self, n: f64) -> bool {
        if !n.is_finite() {
            match self.settings.encode_invalid.get() {
                0 => return self.refuse("number", "must not be NaN or Inf"),
                1 if n.is_nan() => self.out.extend_from_slice(b"nan"),
                1 => append_g(&mut self.out, n, 14),
                _ => self.out.extend_from_slice(b"null"),
            }
            return true;
        }
        if n.fract() == 0.0
            && n.abs() < 1e9
            && (n != 0.0 || n.is_sign_positive())
            && self.settings.precision.get() >= 9
        {
            self.out.extend_from_slice(itoa::Buffer::new().format(n as i64).as_bytes());
        } else {
            append_g(&mut self.out, n, self.settings.precision.get() as usize);
        }
        true
    }
}

const BAD_KEY: &str = "table key must be a number or string";

impl Visitor for Encoder<'_> {
    fn scalar(&mut self, place: Place, value: Scalar<'_>) -> bool {
        self.separate(place);
        if let Place::Key { .. } = place {
            return self.key(value);
        }
        match value {
            Scalar::Text(text) => append_quoted(&mut self.out, text),
            Scalar::Number(n) => return self.number(n),
            Scalar::Boolean(value) => self.out.extend_from_slice(if value { b"true" } else { b"false" }),
            Scalar::Nil | Scalar::Null => self.out.extend_from_slice(b"null"),
            Scalar::Other(type_name) => return self.refuse(type_name, "type not supported"),
        }
        true
    }

    /// Encodes a table as an array if its keys are positive integers and few are missing.
    fn begin(&mut self, place: Place, indices: Option<Indices>) -> Option<Order> {
        if let Place::Key { .. } = place {
            self.key(Scalar::Other("table"));
            return None;
        }
        self.separate(place);
        let (s, depth) = (self.settings, self.ends.len() as i32 + 1);
        if depth > s.encode_max_depth.get().min(DEPTH_MAX) {
            self.refusal = Some(format!("Cannot serialise, excessive nesting ({depth})"));
            return None;
        }
        let ratio = i64::from(s.sparse_ratio.get());
        let is_sparse = |Indices { max, count, .. }: &Indices| {
            ratio > 0 && *max > count.saturating_mul(ratio) && *max > i64::from(s.sparse_safe.get())
        };
        if indices.as_ref().is_some_and(is_sparse) && !s.sparse_convert.get() {
            self.refuse("table", "excessively sparse array");
            return None;
        }
        // An empty table is an object.
        let array = indices.filter(|indices| indices.max > 0 && !is_sparse(indices));
        self.out.push(if array.is_some() { b'[' } else { b'{' });
        self.ends.push(if array.is_some() { b']' } else { b'}' });
        Some(array.map_or(Order::Pairs, |indices| Order::Elements(indices.max)))
    }

    fn end(&mut self) {
        self.out.extend(self.ends.pop());
    }
}

fn decode(lua: &Lua, settings: &Settings, args: &MultiValue) -> Result<Value> {
    if args.len() != 1 {
        return Err(errors::argument(lua, 1, "decode", "expected 1 argument"));
    }
    let text = CheckedArgs { lua, args, function: "decode" }.string(1)?;
    let text = text.as_bytes();
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(errors::text(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut decoder = Decoder {
        settings,
        text: &text,
        at: 0,
        string: Vec::new(),
        expected: Expected::Value,
        tables: Vec::new(),
        refusal: None,
    };
    if let Some(value) = build(lua, &mut decoder)? {
        match decoder.token() {
            Token { kind: Kind::End, .. } => return Ok(value),
            other => decoder.refuse("the end", &other),
        };
    }
    Err(errors::text(lua, decoder.refusal.unwrap_or_else(|| "internal error".to_owned())))
}

struct Token {
    kind: Kind,
    at: usize,
}

enum Kind {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// The text is in [`Decoder::string`].
    String,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Kind {
    fn name(&self) -> &'static str {
        match self {
            Kind::ObjectBegin => "T_OBJ_BEGIN",
            Kind::ObjectEnd => "T_OBJ_END",
            Kind::ArrayBegin => "T_ARR_BEGIN",
            Kind::ArrayEnd => "T_ARR_END",
            Kind::String => "T_STRING",
            Kind::Number(_) => "T_NUMBER",
            Kind::Boolean(_) => "T_BOOLEAN",
            Kind::Null => "T_NULL",
            Kind::Colon => "T_COLON",
            Kind::Comma => "T_COMMA",
            Kind::End => "T_END",
            Kind::Error(text) => text,
        }
    }
}

/// What may follow in the text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Value,
    ValueOrEnd,
    KeyOrEnd,
    /// A colon and a value.
    Field,
    CommaOrEnd,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TableKind {
    Array,
    Object,
}

/// Parses the text while [`build`] creates the value.
struct Decoder<'a> {
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// The last string.
    string: Vec<u8>,
    expected: Expected,
    /// The tables that have begun.
    tables: Vec<TableKind>,
    /// Why the text is invalid.
    refusal: Option<String>,
}

impl Parts for Decoder<'_> {
    fn next(&mut self) -> Part<'_> {
        let token = self.token();
        match (self.expected, &token.kind, self.tables.last().copied()) {
            (Expected::Value, ..) => self.value(&token),
            (Expected::ValueOrEnd, Kind::ArrayEnd, _) | (Expected::KeyOrEnd, Kind::ObjectEnd, _) => {
                self.end()
            }
            (Expected::ValueOrEnd, ..) => self.value(&token),
            (Expected::KeyOrEnd, ..) => self.key(&token),
            (Expected::Field, Kind::Colon, _) => {
                let value = self.token();
                self.value(&value)
            }
            (Expected::Field, ..) => self.refuse("colon", &token),
            (Expected::CommaOrEnd, Kind::ArrayEnd, Some(TableKind::Array)) => self.end(),
            (Expected::CommaOrEnd, Kind::ObjectEnd, Some(TableKind::Object)) => self.end(),
            (Expected::CommaOrEnd, Kind::Comma, Some(TableKind::Array)) => {
                let value = self.token();
                self.value(&value)
            }
            (Expected::CommaOrEnd, Kind::Comma, _) => {
                let key = self.token();
                self.key(&key)
            }
            (Expected::CommaOrEnd, _, Some(TableKind::Array)) => self.refuse("comma or array end", &token),
            (Expected::CommaOrEnd, ..) => self.refuse("comma or object end", &token),
        }
    }
}

impl Decoder<'_> {
    #[cold]
    fn refuse(&mut self, expected: &str, found: &Token) -> Part<'static> {
        let (found, at) = (found.kind.name(), found.at + 1);
        self.refusal = Some(format!("Expected {expected} but found {found} at character {at}"));
        Part::Failed
    }

    fn key(&mut self, token: &Token) -> Part<'_> {
        if !matches!(token.kind, Kind::String) {
            return self.refuse("object key string", token);
        }
        self.expected = Expected::Field;
        Part::Text(&self.string)
    }

    fn value(&mut self, token: &Token) -> Part<'_> {
        self.expected = Expected::CommaOrEnd;
        match token.kind {
            Kind::String => Part::Text(&self.string),
            Kind::Number(n) => Part::Number(n),
            Kind::Boolean(value) => Part::Boolean(value),
            Kind::Null => Part::Null,
            Kind::ArrayBegin => self.begin(TableKind::Array, Expected::ValueOrEnd, Part::Array),
            Kind::ObjectBegin => self.begin(TableKind::Object, Expected::KeyOrEnd, Part::Object),
            _ => self.refuse("value", token),
        }
    }

    fn begin(&mut self, kind: TableKind, expected: Expected, part: Part<'static>) -> Part<'static> {
        self.tables.push(kind);
        let depth = self.tables.len() as i32;
        if depth > self.settings.decode_max_depth.get().min(DEPTH_MAX) {
            let at = self.at;
            self.refusal = Some(format!("Found too many nested data structures ({depth}) at character {at}"));
            return Part::Failed;
        }
        self.expected = expected;
        part
    }

    fn end(&mut self) -> Part<'static> {
        self.tables.pop();
        self.expected = Expected::CommaOrEnd;
        Part::End
    }

    /// Reads the next token. A NUL ends the text.
    fn token(&mut self) -> Token {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        let at = self.at;
        let kind = match self.text.get(at).copied().unwrap_or(0) {
            0 => Kind::End,
            b'{' => self.single(Kind::ObjectBegin),
            b'}' => self.single(Kind::ObjectEnd),
            b'[' => self.single(Kind::ArrayBegin),
            b']' => self.single(Kind::ArrayEnd),
            b',' => self.single(Kind::Comma),
            b':' => self.single(Kind::Colon),
            b'"' => self.string().unwrap_or_else(Kind::Error),
            b'-' | b'0'..=b'9' if !self.settings.decode_invalid.get() && self.is_invalid_number() => {
                Kind::Error("invalid number")
            }
            b'-' | b'0'..=b'9' => self.number(),
            b'f' | b'i' | b'I' | b'n' | b'N' | b't' | b'+' => self.word(),
            _ => Kind::Error("invalid token"),
        };
        // An error in a string has the position where it was found.
        let at = if matches!(kind, Kind::Error(_)) { self.at } else { at };
        Token { kind, at }
    }

    fn single(&mut self, kind: Kind) -> Kind {
        self.at += 1;
        kind
    }

    fn word(&mut self) -> Kind {
        let rest = &self.text[self.at..];
        for (word, kind) in
            [(&b"true"[..], Kind::Boolean(true)), (b"false", Kind::Boolean(false)), (b"null", Kind::Null)]
        {
            if rest.starts_with(word) {
                self.at += word.len();
                return kind;
            }
        }
        if self.settings.decode_invalid.get() && self.is_invalid_number() {
            return self.number();
        }
        Kind::Error("invalid token")
    }

    fn number(&mut self) -> Kind {
        match strtod(&self.text[self.at..]) {
            Some((n, len)) => {
                self.at += len;
                Kind::Number(n)
            }
            None => Kind::Error("invalid number"),
        }
    }

    /// Whether this is a number that `strtod` accepts and JSON does not allow: with a plus sign or leading
    /// zeros, hexadecimal, infinity or NaN.
    fn is_invalid_number(&self) -> bool {
        let text = &self.text[self.at..];
        let digits = match text {
            [b'+', ..] => return true,
            [b'-', rest @ ..] => rest,
            _ => text,
        };
        match digits {
            [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
            [first, ..] if *first <= b'9' => false,
            _ => digits
                .get(..3)
                .is_some_and(|word| word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan")),
        }
    }

    fn string(&mut self) -> std::result::Result<Kind, &'static str> {
        self.at += 1;
        self.string.clear();
        loop {
            let rest = &self.text[self.at..];
            let plain = rest.iter().position(|b| matches!(b, b'"' | b'\\' | 0)).unwrap_or(rest.len());
            self.string.extend_from_slice(&rest[..plain]);
            self.at += plain;
            match rest.get(plain) {
                Some(b'"') => break,
                Some(b'\\') => {}
                _ => return Err("unexpected end of string"),
            }
            let escaped = match rest.get(plain + 1).copied().unwrap_or(0) {
                b @ (b'"' | b'\\' | b'/') => b,
                b'b' => 0x08,
                b't' => b'\t',
                b'n' => b'\n',
                b'f' => 0x0c,
                b'r' => b'\r',
                b'u' => {
                    self.unicode().ok_or("invalid unicode escape code")?;
                    continue;
                }
                _ => return Err("invalid escape code"),
            };
            self.string.push(escaped);
            self.at += 2;
        }
        self.at += 1;
        Ok(Kind::String)
    }

    fn hex4(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 4)?;
        digits.iter().try_fold(0, |n, &b| Some(n << 4 | char::from(b).to_digit(16)?))
    }

    /// Parses `\uXXXX`, or a surrogate pair of two of them.
    fn unicode(&mut self) -> Option<()> {
        let mut code = self.hex4(self.at + 2)?;
        let mut len = 6;
        if code & 0xf800 == 0xd800 {
            let low = self.hex4(self.at + 8).filter(|low| low & 0xfc00 == 0xdc00)?;
            if code & 0x400 != 0 || self.text.get(self.at + 6..self.at + 8) != Some(b"\\u") {
                return None;
            }
            code = ((code & 0x3ff) << 10 | low & 0x3ff) + 0x1_0000;
            len = 12;
        }
        let mut utf8 = [0; 4];
        self.string.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut utf8).as_bytes());
        self.at += len;
        Some(())
    }
}
