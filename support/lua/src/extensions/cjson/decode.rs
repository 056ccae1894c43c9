//! `cjson.decode`.

use super::CjsonSettings;
use crate::extensions::{DEPTH_MAX, list_for};
use crate::meter::{BYTES_PER_STEP, CHUNK_LEN};
use crate::{Error, Lua, MeteredVec, Result, Str, Value, number};

pub(super) fn decode(lua: &mut Lua, settings: &CjsonSettings) -> Result<usize> {
    if lua.arg_count() != 1 {
        return Err(lua.arg_error(1, "expected 1 argument"));
    }
    let text = lua.check_text(1)?;
    if matches!(*text, [0, _, ..] | [_, 0, ..]) {
        return Err(lua.error("JSON parser does not support UTF-16 or UTF-32"));
    }
    let unescaped = lua.buffer();
    let elements = lua.buffer_of();
    let mut decoder = Decoder { lua, settings, text: &text, at: 0, token_at: 0, unescaped, elements };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => lua.return_value(value),
        other => Err(decoder.unexpected("the end", other)),
    }
}

#[derive(Clone, Copy)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    String(Str),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Token {
    fn name(self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::String(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(text) => text,
        }
    }
}

struct Decoder<'a> {
    lua: &'a mut Lua,
    settings: &'a CjsonSettings,
    text: &'a [u8],
    at: usize,
    /// The byte offset of the last token read.
    token_at: usize,
    /// A scratch buffer for unescaping strings.
    unescaped: MeteredVec,
    /// A stack holding the elements of all arrays that are still being parsed.
    elements: MeteredVec<Value>,
}

impl Decoder<'_> {
    #[cold]
    fn unexpected(&mut self, expected: &str, found: Token) -> Error {
        // An error inside a string is reported at its exact position, not at the start of the token.
        let at = 1 + if matches!(found, Token::Error(_)) { self.at } else { self.token_at };
        self.lua.error(format!("Expected {expected} but found {} at character {at}", found.name()))
    }

    #[inline]
    fn value(&mut self, token: Token, depth: usize) -> Result<Value> {
        match token {
            Token::String(text) => Ok(text.into()),
            Token::Number(n) => Ok(n.into()),
            Token::Boolean(is_true) => Ok(is_true.into()),
            Token::Null => Ok(Value::NULL),
            Token::ArrayBegin => self.array(depth + 1),
            Token::ObjectBegin => self.object(depth + 1),
            _ => Err(self.unexpected("value", token)),
        }
    }

    fn check_depth(&mut self, depth: usize) -> Result<()> {
        if depth <= DEPTH_MAX.min(self.settings.decode_max_depth.get() as usize) {
            return Ok(());
        }
        Err(self
            .lua
            .error(format!("Found too many nested data structures ({depth}) at character {}", self.at)))
    }

    fn array(&mut self, depth: usize) -> Result<Value> {
        self.check_depth(depth)?;
        let start = self.elements.len();
        let mut token = self.token()?;
        if !matches!(token, Token::ArrayEnd) {
            loop {
                let value = self.value(token, depth)?;
                self.elements.push(value)?;
                match self.token()? {
                    Token::Comma => token = self.token()?,
                    Token::ArrayEnd => break,
                    other => return Err(self.unexpected("comma or array end", other)),
                }
            }
        }
        let table = list_for(self.lua, self.elements.len() - start)?;
        for (position, &value) in self.elements[start..].iter().enumerate() {
            self.lua.charge(1)?;
            self.lua.raw_set_index(table, position + 1, value)?;
        }
        self.elements.truncate(start);
        Ok(table.into())
    }

    fn object(&mut self, depth: usize) -> Result<Value> {
        self.check_depth(depth)?;
        // Do not presize the table. Its capacity affects the order in which `pairs` visits the keys, and that order
        // must match lua-cjson's.
        let table = self.lua.table(0, 0)?;
        let mut token = self.token()?;
        if matches!(token, Token::ObjectEnd) {
            return Ok(table.into());
        }
        loop {
            let Token::String(key) = token else { return Err(self.unexpected("object key string", token)) };
            match self.token()? {
                Token::Colon => token = self.token()?,
                other => return Err(self.unexpected("colon", other)),
            }
            let value = self.value(token, depth)?;
            self.lua.raw_set(table, key, value)?;
            match self.token()? {
                Token::Comma => token = self.token()?,
                Token::ObjectEnd => return Ok(table.into()),
                other => return Err(self.unexpected("comma or object end", other)),
            }
        }
    }

    /// Reads the next token. Colons and commas, which make up half of all tokens, are handled inline.
    #[inline]
    fn token(&mut self) -> Result<Token> {
        self.token_at = self.at;
        match self.text.get(self.at) {
            Some(b',') => Ok(self.single(Token::Comma)),
            Some(b':') => Ok(self.single(Token::Colon)),
            _ => self.any_token(),
        }
    }

    /// Skips whitespace and reads a token of any kind. A NUL byte is treated as the end of the input.
    fn any_token(&mut self) -> Result<Token> {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.lua.charge(1)?;
            self.at += 1;
        }
        self.token_at = self.at;
        let kind = match self.text.get(self.at).copied().unwrap_or(0) {
            0 => Token::End,
            b'{' => self.single(Token::ObjectBegin),
            b'}' => self.single(Token::ObjectEnd),
            b'[' => self.single(Token::ArrayBegin),
            b']' => self.single(Token::ArrayEnd),
            b',' => self.single(Token::Comma),
            b':' => self.single(Token::Colon),
            b'"' => return self.string(),
            b'-' | b'0'..=b'9' if !self.settings.decode_invalid.get() && self.is_invalid_number() => {
                Token::Error("invalid number")
            }
            b'-' | b'0'..=b'9' => self.number(),
            b'f' | b'i' | b'I' | b'n' | b'N' | b't' | b'+' => self.word(),
            _ => Token::Error("invalid token"),
        };
        self.lua.charge(4 + self.at - self.token_at)?;
        Ok(kind)
    }

    #[inline]
    fn single(&mut self, kind: Token) -> Token {
        self.at += 1;
        kind
    }

    fn word(&mut self) -> Token {
        let (kind, len) = match self.text[self.at..] {
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            _ if self.settings.decode_invalid.get() && self.is_invalid_number() => return self.number(),
            _ => (Token::Error("invalid token"), 0),
        };
        self.at += len;
        kind
    }

    fn number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        match short_decimal(rest).or_else(|| number::parse_prefix(rest)) {
            Some((n, len)) => {
                self.at += len;
                Token::Number(n)
            }
            None => Token::Error("invalid number"),
        }
    }

    /// Whether the next token is a number that `strtod` accepts but JSON forbids: hexadecimal, infinity, NaN, or a
    /// number with a plus sign or leading zeros.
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

    fn string(&mut self) -> Result<Token> {
        self.at += 1;
        self.unescaped.truncate(0);
        loop {
            let rest = &self.text[self.at..];
            let piece = &rest[..rest.len().min(CHUNK_LEN)];
            let len = piece.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0)).unwrap_or(piece.len());
            self.lua.charge(4 + 4 * len / BYTES_PER_STEP)?;
            self.at += len;
            if rest.get(len) == Some(&b'"') && self.unescaped.is_empty() {
                self.at += 1;
                return self.lua.string(&rest[..len]).map(Token::String);
            }
            self.unescaped.extend(&rest[..len])?;
            match rest.get(len) {
                Some(b'"') => {
                    self.at += 1;
                    return self.lua.string(&self.unescaped).map(Token::String);
                }
                Some(b'\\') => match self.escape() {
                    Ok(character) => self.unescaped.extend(character.encode_utf8(&mut [0; 4]).as_bytes())?,
                    Err(why) => return Ok(Token::Error(why)),
                },
                Some(0) | None => return Ok(Token::Error("unexpected end of string")),
                Some(_) => {}
            }
        }
    }

    /// Reads a backslash escape.
    fn escape(&mut self) -> std::result::Result<char, &'static str> {
        let character = match self.text.get(self.at + 1).copied().unwrap_or(0) {
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            b'b' => '\x08',
            b't' => '\t',
            b'n' => '\n',
            b'f' => '\x0c',
            b'r' => '\r',
            b'u' => return self.unicode().ok_or("invalid unicode escape code"),
            _ => return Err("invalid escape code"),
        };
        self.at += 2;
        Ok(character)
    }

    fn hex4(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 4)?;
        digits.iter().try_fold(0, |n, &b| Some(n << 4 | char::from(b).to_digit(16)?))
    }

    /// Reads one `\uXXXX` escape, or two if they form a surrogate pair.
    fn unicode(&mut self) -> Option<char> {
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
        self.at += len;
        char::from_u32(code)
    }
}

/// A fast path for numbers with at most 15 digits and no sign or exponent. Returns the number and its length in bytes.
/// Both the digits and the power of ten are exactly representable as doubles, so dividing them gives a correctly
/// rounded result.
#[inline]
fn short_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let mut digits = 0i64;
    let mut scale = 1i64;
    let mut has_point = false;
    for (len, &byte) in text.iter().enumerate().take(16) {
        match byte {
            b'0'..=b'9' => {
                digits = digits * 10 + i64::from(byte - b'0');
                scale *= if has_point { 10 } else { 1 };
            }
            b'.' if !has_point && len > 0 => has_point = true,
            b',' | b'}' | b']' if len > 0 => return Some((digits as f64 / scale as f64, len)),
            _ => return None,
        }
    }
    None
}
