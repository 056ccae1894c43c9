//! The query tokenizer.

use crate::error::{Error, InputExcerpt};
use crate::words::is_word_byte;

#[derive(Clone, Copy)]
pub(super) struct QueryScanner<'a> {
    text: &'a [u8],
    pub at: usize,
    /// Whether the query uses `DIALECT 1`, which treats single quotes around words as separators.
    is_dialect_1: bool,
}

impl<'a> QueryScanner<'a> {
    pub(super) fn new(text: &'a [u8], is_dialect_1: bool) -> QueryScanner<'a> {
        QueryScanner { text, at: 0, is_dialect_1 }
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    pub(super) fn peek(&self) -> Option<u8> {
        self.rest().first().copied()
    }

    pub(super) fn follows_word(&self) -> bool {
        self.text[..self.at].last().is_some_and(|&byte| is_word_byte(byte))
    }

    /// Consumes `token` if it comes next, ignoring case.
    pub(super) fn eat(&mut self, token: &str) -> bool {
        let is_next =
            self.rest().get(..token.len()).is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Like [`QueryScanner::eat`], but first skips whitespace, even if the token does not match.
    pub(super) fn token(&mut self, token: &str) -> bool {
        self.skip_space();
        self.eat(token)
    }

    /// Consumes `name(` if it comes next. Otherwise consumes nothing.
    pub(super) fn call(&mut self, name: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.eat(name) && ahead.token("(");
        if is_next {
            *self = ahead;
        }
        is_next
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), Error> {
        if self.token(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    pub(super) fn take_while(&mut self, test: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = self.rest();
        let len = rest.iter().position(|&byte| !test(byte)).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    pub(super) fn skip_space(&mut self) {
        self.take_while(|byte| byte <= b' ');
    }

    /// Skips whitespace and any punctuation that only separates words.
    pub(super) fn skip_separators(&mut self) {
        loop {
            let is_separator = match *self.rest() {
                [] | [b'=', b'>', ..] => false,
                [b'\\', ..] => self.escaped().is_none(),
                [b'\'', ..] => { *self }.quoted().is_none_or(|text| self.is_dialect_1 && !text.is_empty()),
                [byte, ..] => byte <= b' ' || b"#=+<>!^.,&/?`\x7f".contains(&byte),
            };
            if !is_separator {
                return;
            }
            self.at += 1;
        }
    }

    /// Returns the escaped byte, if a backslash escape comes next.
    pub(super) fn escaped(&self) -> Option<u8> {
        match *self.rest() {
            [b'\\', byte, ..] if is_escapable(byte) => Some(byte),
            _ => None,
        }
    }

    /// Reads and unescapes a word. The result is empty if no word comes next.
    pub(super) fn word(&mut self) -> Vec<u8> {
        let mut word = self.take_while(is_word_byte).to_vec();
        while let Some(byte) = self.escaped() {
            self.at += 2;
            word.push(byte);
            word.extend(self.take_while(is_word_byte));
        }
        word
    }

    /// Reads a single- or double-quoted string, and returns its contents without unescaping them.
    pub(super) fn quoted(&mut self) -> Option<&'a [u8]> {
        let (&quote @ (b'"' | b'\''), inside) = self.rest().split_first()? else { return None };
        let mut len = 0;
        while *inside.get(len)? != quote {
            len += if inside[len] == b'\\' { 2 } else { 1 };
        }
        self.at += len + 2;
        Some(&inside[..len])
    }

    /// Returns the word to quote in a syntax error: the word at the current position, or else the previous word.
    fn near(&self) -> InputExcerpt {
        let next = { *self }.take_while(is_word_byte);
        let mut before = self.text[..self.at].rsplit(|&byte| !is_word_byte(byte));
        if next.is_empty() { before.find(|word| !word.is_empty()).unwrap_or_default() } else { next }.into()
    }

    pub(super) fn syntax_error(&self) -> Error {
        Error::Syntax(self.at, self.near())
    }
}

fn is_escapable(byte: u8) -> bool {
    byte.is_ascii_punctuation() || byte.is_ascii_whitespace()
}

/// Removes the backslash from each escape sequence in `text`.
pub(super) fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied().peekable();
    let mut plain = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        plain.push(bytes.next_if(|&next| byte == b'\\' && is_escapable(next)).unwrap_or(byte));
    }
    plain
}
