//! Splits source code into tokens.

use super::{short_source, until_nul};
use crate::heap::Heap;
use crate::meter::{CHUNK_LEN, MeteredVec, ResourceMeter};
use crate::number;
use crate::value::{Error, Result, Str};
use std::fmt;
use std::rc::Rc;

/// The cost of reading and compiling one token, in the work steps that `ResourceMeter` counts to decide when to check for an
/// interruption.
const TOKEN_STEPS: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Keyword {
    And,
    Break,
    Do,
    Else,
    Elseif,
    End,
    False,
    For,
    Function,
    If,
    In,
    Local,
    Nil,
    Not,
    Or,
    Repeat,
    Return,
    Then,
    True,
    Until,
    While,
}

impl Keyword {
    fn of(name: &[u8]) -> Option<Keyword> {
        Some(match name {
            b"and" => Keyword::And,
            b"break" => Keyword::Break,
            b"do" => Keyword::Do,
            b"else" => Keyword::Else,
            b"elseif" => Keyword::Elseif,
            b"end" => Keyword::End,
            b"false" => Keyword::False,
            b"for" => Keyword::For,
            b"function" => Keyword::Function,
            b"if" => Keyword::If,
            b"in" => Keyword::In,
            b"local" => Keyword::Local,
            b"nil" => Keyword::Nil,
            b"not" => Keyword::Not,
            b"or" => Keyword::Or,
            b"repeat" => Keyword::Repeat,
            b"return" => Keyword::Return,
            b"then" => Keyword::Then,
            b"true" => Keyword::True,
            b"until" => Keyword::Until,
            b"while" => Keyword::While,
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Token {
    /// A single-character token.
    Sign(u8),
    /// A reserved word.
    Word(Keyword),
    /// A two-character operator ending in `=`, such as `<=`. Holds the first character.
    Comparison(u8),
    Concat,
    Dots,
    Number(f64),
    Name(Str),
    String(Str),
    /// The end of the source.
    End,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Token::Sign(byte) if byte.is_ascii_control() => write!(f, "char({byte})"),
            Token::Sign(byte) => write!(f, "{}", char::from(byte)),
            Token::Word(word) => f.write_str(&format!("{word:?}").to_lowercase()),
            Token::Comparison(byte) => write!(f, "{}=", char::from(byte)),
            Token::Concat => f.write_str(".."),
            Token::Dots => f.write_str("..."),
            Token::Number(_) => f.write_str("<number>"),
            Token::Name(_) => f.write_str("<name>"),
            Token::String(_) => f.write_str("<string>"),
            Token::End => f.write_str("<eof>"),
        }
    }
}

/// The `near` argument that makes `Lexer::error` quote a partially read token. For any number token, `error` quotes the
/// text read so far, so the value 0.0 is irrelevant.
const PARTIAL: Option<Token> = Some(Token::Number(0.0));

pub(super) struct Lexer<'a> {
    pub heap: &'a mut Heap,
    pub meter: &'a Rc<ResourceMeter>,
    pub chunk_name: Str,
    /// The source that has not been read.
    rest: &'a [u8],
    pub token: Token,
    lookahead: Option<Token>,
    /// The text of the last name, number or string. Delimiters are included, and escape sequences are decoded.
    text: MeteredVec,
    /// The line at which `rest` begins.
    pub line: u32,
    /// The line of the token before the current one.
    pub previous_line: u32,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(
        source: &'a [u8],
        chunk_name: Str,
        heap: &'a mut Heap,
        meter: &'a Rc<ResourceMeter>,
    ) -> Lexer<'a> {
        let token = Token::End;
        let text = MeteredVec::new(meter);
        Lexer {
            heap,
            meter,
            chunk_name,
            rest: source,
            token,
            lookahead: None,
            text,
            line: 1,
            previous_line: 1,
        }
    }

    pub(super) fn advance(&mut self) -> Result<()> {
        self.previous_line = self.line;
        self.token = match self.lookahead.take() {
            Some(token) => token,
            None => self.read_token()?,
        };
        Ok(())
    }

    /// Peeks at the token after the current one. Requires: at most one call per token.
    pub(super) fn look_ahead(&mut self) -> Result<Token> {
        let token = self.read_token()?;
        Ok(*self.lookahead.insert(token))
    }

    /// Builds a syntax error for the current line.
    #[cold]
    pub(super) fn error(&mut self, problem: &str, near: Option<Token>) -> Error {
        let mut message = short_source(self.heap.strings.text(self.chunk_name), true);
        message.extend_from_slice(format!(":{}: {problem}", self.line).as_bytes());
        let near = match near {
            None | Some(Token::Sign(0)) => None,
            Some(Token::Number(_) | Token::Name(_) | Token::String(_)) => {
                Some(until_nul(&self.text).to_vec())
            }
            Some(Token::Sign(byte @ 128..)) => Some(vec![byte]),
            Some(token) => Some(token.to_string().into_bytes()),
        };
        if let Some(near) = near {
            message.extend_from_slice(&[b" near '", &near[..], b"'"].concat());
        }
        self.raise(&message)
    }

    pub(super) fn raise(&mut self, message: &[u8]) -> Error {
        self.heap.strings.intern(message).map_or_else(|error| error, |message| Error::Raised(message.into()))
    }

    /// Consumes and returns bytes while `accepts` is true.
    #[inline]
    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> Result<&'a [u8]> {
        let mut len = 0;
        for piece in self.rest.chunks(CHUNK_LEN) {
            let accepted = piece.iter().take_while(|&&byte| accepts(byte)).count();
            len += accepted;
            self.meter.charge(1 + accepted / 2)?;
            if accepted < CHUNK_LEN {
                break;
            }
        }
        Ok(self.take(len))
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let taken;
        (taken, self.rest) = self.rest.split_at(len);
        taken
    }

    /// Consumes `len` bytes of source, and appends them to the token's text.
    fn keep(&mut self, len: usize) -> Result<()> {
        let taken = self.take(len);
        self.text.extend(taken)
    }

    #[inline]
    fn keep_while(&mut self, accepts: impl Fn(u8) -> bool) -> Result<()> {
        let taken = self.take_while(accepts)?;
        self.text.extend(taken)
    }

    /// Consumes a line break, if one follows.
    fn skip_newline(&mut self) -> bool {
        let len = match self.rest {
            [b'\r', b'\n', ..] | [b'\n', b'\r', ..] => 2,
            [b'\r' | b'\n', ..] => 1,
            _ => return false,
        };
        self.take(len);
        self.line = self.line.saturating_add(1);
        true
    }

    fn read_token(&mut self) -> Result<Token> {
        loop {
            self.text.truncate(0);
            self.meter.charge(TOKEN_STEPS)?;
            self.take_while(|byte| matches!(byte, b' ' | b'\t' | 0x0B | 0x0C))?;
            let (token, len) = match *self.rest {
                [] => (Token::End, 0),
                [b'\r' | b'\n', ..] => {
                    self.skip_newline();
                    continue;
                }
                [b'-', b'-', ..] => {
                    self.skip_comment()?;
                    continue;
                }
                [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => return self.read_name(),
                [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => return self.read_number(),
                [quote @ (b'"' | b'\''), ..] => return self.read_string(quote),
                [b'[', b'[' | b'=', ..] => return self.read_long_string(),
                [first @ (b'=' | b'<' | b'>' | b'~'), b'=', ..] => (Token::Comparison(first), 2),
                [b'.', b'.', b'.', ..] => (Token::Dots, 3),
                [b'.', b'.', ..] => (Token::Concat, 2),
                [sign, ..] => (Token::Sign(sign), 1),
            };
            self.take(len);
            return Ok(token);
        }
    }

    fn skip_comment(&mut self) -> Result<()> {
        self.take(2);
        if self.rest.starts_with(b"[")
            && let Some(level) = self.read_bracket()?
        {
            return self.read_long_text(level, "unfinished long comment");
        }
        self.take_while(|byte| !matches!(byte, b'\r' | b'\n')).map(drop)
    }

    fn read_name(&mut self) -> Result<Token> {
        self.keep_while(is_in_name)?;
        match Keyword::of(&self.text) {
            Some(word) => Ok(Token::Word(word)),
            None => self.heap.strings.intern(&self.text).map(Token::Name),
        }
    }

    fn read_number(&mut self) -> Result<Token> {
        self.keep_while(|byte| byte.is_ascii_digit() || byte == b'.')?;
        if let [b'e' | b'E', b'+' | b'-', ..] = self.rest {
            self.keep(2)?;
        }
        self.keep_while(is_in_name)?;
        number::parse(&self.text).map(Token::Number).ok_or_else(|| self.error("malformed number", PARTIAL))
    }

    fn read_string(&mut self, quote: u8) -> Result<Token> {
        self.keep(1)?;
        loop {
            self.keep_while(|byte| byte != quote && !matches!(byte, b'\\' | b'\r' | b'\n'))?;
            match self.rest {
                [] | [b'\\'] => return Err(self.error("unfinished string", Some(Token::End))),
                [b'\r' | b'\n', ..] => return Err(self.error("unfinished string", PARTIAL)),
                [b'\\', ..] => {
                    let byte = self.read_escape()?;
                    self.text.push(byte)?;
                }
                _ => {
                    self.keep(1)?;
                    return self.string_token(1);
                }
            }
        }
    }

    /// Reads an escape sequence, and returns the byte that it represents. Requires: the unread source starts with a
    /// backslash and at least one more byte.
    fn read_escape(&mut self) -> Result<u8> {
        self.take(1);
        if self.skip_newline() {
            return Ok(b'\n');
        }
        let digits = self.rest.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
        if digits > 0 {
            let value = self.take(digits).iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
            return u8::try_from(value).map_err(|_| self.error("escape sequence too large", PARTIAL));
        }
        Ok(match self.take(1)[0] {
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0C,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0B,
            other => other,
        })
    }

    /// Creates a string token from `self.text`, stripping the delimiters.
    fn string_token(&mut self, delimiter_len: usize) -> Result<Token> {
        self.heap
            .strings
            .intern(&self.text[delimiter_len..self.text.len() - delimiter_len])
            .map(Token::String)
    }

    /// Reads a square bracket and any `=` signs. Returns the number of `=` signs if the same bracket follows.
    fn read_bracket(&mut self) -> Result<Option<usize>> {
        let bracket = self.rest[0];
        let before = self.text.len();
        self.keep(1)?;
        self.keep_while(|byte| byte == b'=')?;
        Ok((self.rest.first() == Some(&bracket)).then_some(self.text.len() - before - 1))
    }

    fn read_long_string(&mut self) -> Result<Token> {
        let level =
            self.read_bracket()?.ok_or_else(|| self.error("invalid long string delimiter", PARTIAL))?;
        self.read_long_text(level, "unfinished long string")?;
        self.string_token(level + 2)
    }

    /// Reads from the second opening bracket of a long string or comment to its end.
    fn read_long_text(&mut self, level: usize, unfinished: &str) -> Result<()> {
        self.keep(1)?;
        self.skip_newline();
        loop {
            self.keep_while(|byte| !matches!(byte, b']' | b'\r' | b'\n'))?;
            if self.rest.is_empty() {
                return Err(self.error(unfinished, Some(Token::End)));
            } else if self.skip_newline() {
                self.text.push(b'\n')?;
            } else if self.read_bracket()? == Some(level) {
                return self.keep(1);
            }
        }
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}
