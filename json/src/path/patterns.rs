//! `Patterns`: the regular expressions of one search. Each is compiled when it is first needed.

use super::select::{TooComplex, spend};
use foldhash::HashMap;
use regex::{Error, Regex, RegexBuilder};

/// The limits for an automaton, which are tried in turn to learn its size. The last one is that of Redis.
const LIMITS_BYTES: [usize; 3] = [16 << 10, 256 << 10, 10 << 20];
/// The limits do not cover parsing, in which a few bytes can stand for a class with thousands of ranges.
const MAX_PATTERN_BYTES: usize = 64 << 10;
const MAX_KEPT_BYTES: usize = 32 << 20;
/// Compiling this many bytes of an automaton counts as one visit.
const BYTES_PER_VISIT: usize = 16;

#[derive(Default)]
pub struct Patterns {
    /// `None` stands for an invalid pattern.
    compiled: HashMap<Box<str>, Option<Regex>>,
    /// An upper bound of the size of the patterns and their automata.
    kept_bytes: usize,
}

impl Patterns {
    /// An invalid pattern matches nothing. Matching takes time in proportion to the text and to the size of the automaton.
    pub fn is_match(&mut self, pattern: &str, text: &str, work: &mut usize) -> Result<bool, TooComplex> {
        spend(work, pattern.len() + text.len())?;
        let matches = |regex: &Option<Regex>| regex.as_ref().is_some_and(|regex| regex.is_match(text));
        if let Some(regex) = self.compiled.get(pattern) {
            return Ok(matches(regex));
        }
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(TooComplex);
        }
        let (regex, bytes) = compile(pattern);
        spend(work, bytes / BYTES_PER_VISIT)?;
        if self.kept_bytes > MAX_KEPT_BYTES {
            *self = Patterns::default();
        }
        self.kept_bytes += pattern.len() + bytes;
        Ok(matches(self.compiled.entry(pattern.into()).or_insert(regex)))
    }
}

/// Also returns the last limit that was tried.
fn compile(pattern: &str) -> (Option<Regex>, usize) {
    for limit in LIMITS_BYTES {
        match RegexBuilder::new(pattern).size_limit(limit).build() {
            Err(Error::CompiledTooBig(_)) => {}
            result => return (result.ok(), limit),
        }
    }
    (None, LIMITS_BYTES[LIMITS_BYTES.len() - 1])
}
