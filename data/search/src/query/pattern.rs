//! Patterns for words and tags.

use crate::error::Error;
use crate::limits;
use crate::words::is_within_edits;

#[derive(Clone, Debug)]
pub(crate) enum TermPattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    Fuzzy {
        word: Vec<char>,
        edits: usize,
    },
    /// The contents of a `w'…'` wildcard pattern, with escape sequences left in place.
    Wildcard(Vec<u8>),
    /// A prefix, suffix or infix below the minimum length. As in Redis, it matches nothing.
    TooShort(Box<TermPattern>),
}

impl TermPattern {
    /// Returns the pattern for `text`, `text*`, `*text` or `*text*`.
    pub(super) fn affix(
        text: Vec<u8>,
        is_open_before: bool,
        is_open_behind: bool,
        min_bytes: usize,
    ) -> TermPattern {
        let is_too_short = text.len() < min_bytes;
        let pattern = match (is_open_before, is_open_behind) {
            (false, false) => return TermPattern::Exact(text),
            (false, true) => TermPattern::Prefix(text),
            (true, false) => TermPattern::Suffix(text),
            (true, true) => TermPattern::Infix(text),
        };
        if is_too_short { TermPattern::TooShort(Box::new(pattern)) } else { pattern }
    }

    pub(crate) fn fuzzy(word: &[u8], edits: usize) -> Result<TermPattern, Error> {
        let word: Vec<char> = String::from_utf8_lossy(word).chars().take(limits::FUZZY_CHARS + 1).collect();
        if word.len() > limits::FUZZY_CHARS {
            return Err(Error::Limit { what: "characters in a fuzzy word", limit: limits::FUZZY_CHARS });
        }
        Ok(TermPattern::Fuzzy { word, edits })
    }

    /// Returns the literal prefix shared by all matching terms, which may be empty.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            TermPattern::Exact(text) | TermPattern::Prefix(text) => text,
            TermPattern::Wildcard(text) => {
                text.split(|byte| b"*?\\".contains(byte)).next().unwrap_or_default()
            }
            _ => b"",
        }
    }

    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self {
            TermPattern::TooShort(_) => false,
            TermPattern::Exact(text) => term == text,
            TermPattern::Prefix(text) => term.starts_with(text),
            TermPattern::Suffix(text) => term.ends_with(text),
            TermPattern::Infix(text) => {
                term.len() >= text.len() && memchr::memmem::find(term, text).is_some()
            }
            TermPattern::Fuzzy { word, edits } => is_within_edits(word, term, *edits),
            TermPattern::Wildcard(text) => matches_wildcard(text, term),
        }
    }
}

/// Matches a wildcard pattern. Unlike in KEYS, `?` matches one UTF-8 character, and brackets are literal.
fn matches_wildcard(mut pattern: &[u8], mut term: &[u8]) -> bool {
    fn after_char(text: &[u8]) -> &[u8] {
        &text[1 + text[1..].iter().take_while(|&&byte| byte & 0xc0 == 0x80).count()..]
    }
    // The backtracking point: the remaining pattern and term after the last `*`. On a mismatch, that `*` consumes one
    // more character.
    let mut retry = None;
    while let Some(byte) = term.first() {
        (pattern, term) = match (pattern, retry) {
            ([b'*', rest @ ..], _) => *retry.insert((rest, term)),
            ([b'?', rest @ ..], _) => (rest, after_char(term)),
            ([b'\\', own, rest @ ..], _) if own == byte => (rest, &term[1..]),
            ([own, rest @ ..], _) if own == byte && *own != b'\\' => (rest, &term[1..]),
            (_, Some((rest, from))) => *retry.insert((rest, after_char(from))),
            (_, None) => return false,
        };
    }
    pattern.iter().all(|&byte| byte == b'*')
}
