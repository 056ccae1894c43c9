//! The patterns of Lua 5.1, for `string.find`, `match`, `gmatch` and `gsub`.
//!
//! The matcher never calls Lua code. Its error messages match Lua's.
//!
//! The *subject* is the text that is searched. A pattern is a sequence of *items*, such as `a`, `%d*`, `[xyz]-`
//! or `(`. In all functions, `at` is an offset in the subject, and `item` is the offset in the pattern at which
//! an item begins. Both count from 0.
//!
//! The matcher uses backtracking. Some items can match in several ways: `a*` can match three bytes, or only two.
//! The matcher tries one alternative, and pushes the remaining ones onto a stack. If a later item does not match, the
//! matcher pops the next alternative:
//!
//! ```text
//!            ┌── matches ──▶ next item; at the end of the pattern: the search has succeeded
//!  item ─────┤
//!            └── does not match ──▶ next way from the stack; if the stack is empty: no match at this position
//! ```
//!
//! The C implementation uses recursion instead, which lets a pattern overflow the native stack. This matcher also
//! reports its work to the `ResourceMeter`, so that the host can interrupt a long search.

use crate::heap::strings::compare;
use crate::meter::{BYTES_PER_STEP, CHUNK_LEN, MeteredVec, ResourceMeter};
use crate::value::Error;
use std::ops::Range;
use std::rc::Rc;

/// The maximum number of captures.
const CAPTURES_MAX: usize = 32;

/// The maximum number of entries on the backtracking stack.
const BACKTRACKS_MAX: usize = 200_000;

/// The maximum length of a pattern. The limit is needed because scanning an item cannot be interrupted, and a single
/// item can span the whole pattern.
const PATTERN_MAX_BYTES: usize = 1 << 20;

/// Why a search failed.
#[derive(Debug, PartialEq)]
pub(crate) enum MatchError {
    /// The pattern is invalid.
    Pattern(&'static str),
    /// The search was interrupted by the host, or hit the memory limit.
    Halted(Error),
}

impl From<Error> for MatchError {
    fn from(error: Error) -> MatchError {
        MatchError::Halted(error)
    }
}

/// The part of the subject that a pair of parentheses in the pattern has matched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Capture {
    /// The closing parenthesis has not been reached.
    Open {
        start: usize,
    },
    Closed {
        start: usize,
        end: usize,
    },
    /// `()` captures a position.
    Position(usize),
}

/// An entry on the backtracking stack: an alternative to try, or a change to the captures to undo.
#[derive(Clone, Copy)]
enum BacktrackEntry {
    /// `a?` matched a byte. Retry without that byte, by matching `item` (the next item) at offset `at`.
    Skip { at: usize, item: usize },
    /// `a*` or `a+` matched up to offset `at`. Retry with one byte fewer, by matching `item` (the next item) at offset
    /// `at - 1`. The repetition cannot end before `earliest`.
    Fewer { at: usize, earliest: usize, item: usize },
    /// `a-` matched as few bytes as possible. Retry after also consuming the byte at offset `at`. The repeated byte or
    /// set is `pattern[item..end]`.
    More { at: usize, item: usize, end: usize },
    /// Undo an opening parenthesis: remove the last capture.
    RemoveCapture,
    /// Undo a closing parenthesis: mark this capture as open again.
    ReopenCapture { index: usize, start: usize },
}

/// Scratch space that is reused between searches to avoid allocations.
pub(crate) struct MatchScratch {
    captures: Vec<Capture>,
    backtracks: MeteredVec<BacktrackEntry>,
}

impl MatchScratch {
    pub(crate) fn new(meter: &Rc<ResourceMeter>) -> MatchScratch {
        MatchScratch { captures: Vec::new(), backtracks: MeteredVec::new(meter) }
    }

    /// Frees the backtracking stack if a complex pattern has made it large.
    pub(crate) fn trim(&mut self) {
        if self.backtracks.capacity() > 1024 {
            self.backtracks.truncate(0);
            self.backtracks.shrink();
        }
    }

    /// Returns the captures of the last match.
    pub(crate) fn captures(&self) -> &[Capture] {
        &self.captures
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Pattern<'a> {
    /// The pattern without the anchor. It ends at the first NUL, as in Lua 5.1.
    items: &'a [u8],
    /// Whether the pattern starts with `^`, and so matches only at the start position.
    pub is_anchored: bool,
}

impl<'a> Pattern<'a> {
    /// Prepares a pattern for matching. `can_be_anchored` is false for `gmatch`, where a leading `^` is a literal.
    pub(crate) fn new(
        text: &'a [u8],
        can_be_anchored: bool,
        meter: &ResourceMeter,
    ) -> Result<Pattern<'a>, MatchError> {
        let text = &text[..find_byte(meter, 0, text)?.unwrap_or(text.len())];
        match text {
            _ if text.len() > PATTERN_MAX_BYTES => Err(MatchError::Pattern("pattern too complex")),
            [b'^', items @ ..] if can_be_anchored => Ok(Pattern { items, is_anchored: true }),
            items => Ok(Pattern { items, is_anchored: false }),
        }
    }

    /// Returns the first match that begins at `from` or later.
    pub(crate) fn find(
        self,
        subject: &[u8],
        from: usize,
        work: &mut MatchScratch,
        meter: &ResourceMeter,
    ) -> Result<Option<Range<usize>>, MatchError> {
        let mut matcher = Matcher { subject, pattern: self.items, work, meter };
        let first = matcher.first_byte().filter(|_| !self.is_anchored);
        let mut start = from;
        while start <= subject.len() {
            if let Some(first) = first {
                let Some(passed) = find_byte(meter, first, &subject[start..])? else { break };
                start += passed;
            }
            if let Some(end) = matcher.match_at(start)? {
                return Ok(Some(start..end));
            } else if self.is_anchored {
                break;
            }
            start += 1;
        }
        Ok(None)
    }
}

struct Matcher<'a> {
    subject: &'a [u8],
    pattern: &'a [u8],
    work: &'a mut MatchScratch,
    meter: &'a ResourceMeter,
}

/// The result of matching one item of the pattern.
enum ItemMatchOutcome {
    /// The item matched. Continue at pattern offset `item` and subject offset `at`.
    Next {
        at: usize,
        item: usize,
    },
    Mismatch,
    /// The whole pattern has matched.
    Matched,
}

impl Matcher<'_> {
    /// Returns the literal byte that every match must start with, if there is one.
    fn first_byte(&self) -> Option<u8> {
        let (&first, rest) = self.pattern.split_first()?;
        let is_literal = !matches!(first, b'.' | b'%' | b'[' | b'(' | b')' | b'$');
        let may_be_absent = matches!(rest.first(), Some(b'*' | b'?' | b'-'));
        (is_literal && !may_be_absent).then_some(first)
    }

    /// Matches the whole pattern at `start`. Returns the end of the match.
    fn match_at(&mut self, start: usize) -> Result<Option<usize>, MatchError> {
        self.work.captures.clear();
        self.work.backtracks.truncate(0);
        let mut at = start;
        let mut item = 0;
        loop {
            self.meter.charge(1)?;
            let step = match self.step(at, item)? {
                ItemMatchOutcome::Mismatch => self.backtrack()?,
                step => step,
            };
            match step {
                ItemMatchOutcome::Next { at: next_at, item: next_item } => (at, item) = (next_at, next_item),
                ItemMatchOutcome::Matched => return Ok(Some(at)),
                ItemMatchOutcome::Mismatch => return Ok(None),
            }
        }
    }

    /// Pushes an entry onto the backtracking stack. Fails if the stack is full.
    fn push(&mut self, entry: BacktrackEntry) -> Result<(), MatchError> {
        if self.work.backtracks.len() == BACKTRACKS_MAX {
            return Err(MatchError::Pattern("pattern too complex"));
        }
        Ok(self.work.backtracks.push(entry)?)
    }

    /// Matches one item of the pattern.
    fn step(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        let Some(&first) = self.pattern.get(item) else { return Ok(ItemMatchOutcome::Matched) };
        match first {
            b'(' => self.open(at, item),
            b')' => self.close(at, item),
            b'$' if item + 1 == self.pattern.len() => Ok(if at == self.subject.len() {
                ItemMatchOutcome::Matched
            } else {
                ItemMatchOutcome::Mismatch
            }),
            b'%' => match self.pattern.get(item + 1) {
                Some(b'b') => self.balanced(at, item),
                Some(b'f') => self.frontier(at, item),
                Some(&digit @ b'0'..=b'9') => self.back_reference(at, item, digit),
                _ => self.single_byte(at, item),
            },
            _ => self.single_byte(at, item),
        }
    }

    /// `(` begins a capture. `()` captures the current position.
    fn open(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        if self.work.captures.len() == CAPTURES_MAX {
            return Err(MatchError::Pattern("too many captures"));
        }
        let is_position = self.pattern.get(item + 1) == Some(&b')');
        self.work.captures.push(if is_position {
            Capture::Position(at)
        } else {
            Capture::Open { start: at }
        });
        self.push(BacktrackEntry::RemoveCapture)?;
        Ok(ItemMatchOutcome::Next { at, item: item + if is_position { 2 } else { 1 } })
    }

    /// `)` ends the innermost open capture.
    fn close(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        let open = self.work.captures.iter().enumerate().rev().find_map(|(index, capture)| match *capture {
            Capture::Open { start } => Some((index, start)),
            _ => None,
        });
        let Some((index, start)) = open else { return Err(MatchError::Pattern("invalid pattern capture")) };
        self.work.captures[index] = Capture::Closed { start, end: at };
        self.push(BacktrackEntry::ReopenCapture { index, start })?;
        Ok(ItemMatchOutcome::Next { at, item: item + 1 })
    }

    /// `%bxy` matches a balanced string from `x` to `y`. For example, `%b()` matches nested parentheses.
    fn balanced(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        let Some(&[open, close]) = self.pattern.get(item + 2..item + 4) else {
            return Err(MatchError::Pattern("unbalanced pattern"));
        };
        if self.subject.get(at) != Some(&open) {
            return Ok(ItemMatchOutcome::Mismatch);
        }
        let mut depth = 1;
        for (i, &byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.meter.charge(1)?;
            if byte == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(ItemMatchOutcome::Next { at: i + 1, item: item + 4 });
                }
            } else if byte == open {
                depth += 1;
            }
        }
        Ok(ItemMatchOutcome::Mismatch)
    }

    /// `%f[set]` matches the empty string between a byte that is not in the set and one that is. The subject is treated
    /// as having a NUL before its start and after its end.
    fn frontier(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        let set = item + 2;
        if self.pattern.get(set) != Some(&b'[') {
            return Err(MatchError::Pattern("missing '[' after '%f' in pattern"));
        }
        let end = self.item_end(set)?;
        let before = at.checked_sub(1).map_or(0, |before| self.subject[before]);
        let after = self.subject.get(at).copied().unwrap_or(0);
        let is_frontier = !self.fits(before, set, end) && self.fits(after, set, end);
        Ok(if is_frontier { ItemMatchOutcome::Next { at, item: end } } else { ItemMatchOutcome::Mismatch })
    }

    /// `%1` to `%9` match the same text as the capture with that number.
    fn back_reference(&mut self, at: usize, item: usize, digit: u8) -> Result<ItemMatchOutcome, MatchError> {
        let capture = digit.checked_sub(b'1').and_then(|index| self.work.captures.get(usize::from(index)));
        match capture {
            Some(&Capture::Closed { start, end }) => {
                let here = self.subject.get(at..at + end - start).unwrap_or_default();
                let matches = compare(self.meter, here, &self.subject[start..end])?.is_eq();
                Ok(if matches {
                    ItemMatchOutcome::Next { at: at + end - start, item: item + 2 }
                } else {
                    ItemMatchOutcome::Mismatch
                })
            }
            Some(Capture::Position(_)) => Ok(ItemMatchOutcome::Mismatch),
            Some(Capture::Open { .. }) | None => Err(MatchError::Pattern("invalid capture index")),
        }
    }

    /// Matches a single-byte item (a literal, `.`, `%x` or `[set]`) with its optional quantifier (`?`, `*`, `+` or
    /// `-`).
    #[inline]
    fn single_byte(&mut self, at: usize, item: usize) -> Result<ItemMatchOutcome, MatchError> {
        let end = self.item_end(item)?;
        let fits = self.subject.get(at).is_some_and(|&byte| self.fits(byte, item, end));
        // The offset of the next item, assuming that there is a quantifier at `end`.
        let next = end + 1;
        match self.pattern.get(end) {
            Some(b'?') if fits => {
                self.push(BacktrackEntry::Skip { at, item: next })?;
                Ok(ItemMatchOutcome::Next { at: at + 1, item: next })
            }
            Some(b'?') => Ok(ItemMatchOutcome::Next { at, item: next }),
            Some(b'*') if !fits => Ok(ItemMatchOutcome::Next { at, item: next }),
            Some(b'*') => self.longest(at, at, item, end),
            Some(b'+') if fits => self.longest(at, at + 1, item, end),
            Some(b'-') => {
                if fits {
                    self.push(BacktrackEntry::More { at, item, end })?;
                }
                Ok(ItemMatchOutcome::Next { at, item: next })
            }
            _ if fits => Ok(ItemMatchOutcome::Next { at: at + 1, item: end }),
            _ => Ok(ItemMatchOutcome::Mismatch),
        }
    }

    /// Greedily matches `a*` or `a+`. Backtracking cannot move the end of the match before `earliest`, which is `at`
    /// for `a*` and `at + 1` for `a+`. Requires: the byte at offset `at` matches.
    fn longest(
        &mut self,
        at: usize,
        earliest: usize,
        item: usize,
        end: usize,
    ) -> Result<ItemMatchOutcome, MatchError> {
        let longest = at + 1 + self.run_len(&self.subject[at + 1..], item, end)?;
        if longest > earliest {
            self.push(BacktrackEntry::Fewer { at: longest, earliest, item: end + 1 })?;
        }
        Ok(ItemMatchOutcome::Next { at: longest, item: end + 1 })
    }

    /// Returns how many leading bytes of `text` match the single-byte item `pattern[item..end]`.
    fn run_len(&self, text: &[u8], item: usize, end: usize) -> Result<usize, MatchError> {
        /// The maximum number of bytes to test between charges to the meter.
        const BATCH: usize = 256;
        let mut len = 0;
        for piece in text.chunks(if end - item > BATCH { 1 } else { BATCH }) {
            let mismatch = match self.pattern[item..end] {
                [b'.'] => return Ok(text.len()),
                [b'%', class] => piece.iter().position(|&byte| !is_in_class(byte, class)),
                // A fast path for sets such as `[^,]`, which are the most frequent ones.
                [b'[', b'^', delimiter, b']'] => piece.iter().position(|&byte| byte == delimiter),
                [b'[', ref set @ .., b']'] => piece.iter().position(|&byte| !is_in_set(byte, set)),
                _ => piece.iter().position(|&byte| byte != self.pattern[item]),
            };
            let matched = mismatch.unwrap_or(piece.len());
            self.meter.charge((matched + 1) * (end - item))?;
            len += matched;
            if mismatch.is_some() {
                break;
            }
        }
        Ok(len)
    }

    /// Pops the backtracking stack until it finds an untried alternative. Returns [`ItemMatchOutcome::Mismatch`] if there is none.
    fn backtrack(&mut self) -> Result<ItemMatchOutcome, MatchError> {
        while let Some(entry) = self.work.backtracks.pop() {
            match entry {
                BacktrackEntry::Skip { at, item } => return Ok(ItemMatchOutcome::Next { at, item }),
                BacktrackEntry::Fewer { at, earliest, item } => {
                    let at = at - 1;
                    if at > earliest {
                        self.work.backtracks.push(BacktrackEntry::Fewer { at, earliest, item })?;
                    }
                    return Ok(ItemMatchOutcome::Next { at, item });
                }
                BacktrackEntry::More { at, item, end } => {
                    let at = at + 1;
                    self.meter.spend(end - item);
                    if self.subject.get(at).is_some_and(|&byte| self.fits(byte, item, end)) {
                        self.work.backtracks.push(BacktrackEntry::More { at, item, end })?;
                    }
                    return Ok(ItemMatchOutcome::Next { at, item: end + 1 });
                }
                BacktrackEntry::RemoveCapture => {
                    self.work.captures.pop();
                }
                BacktrackEntry::ReopenCapture { index, start } => {
                    self.work.captures[index] = Capture::Open { start };
                }
            }
        }
        Ok(ItemMatchOutcome::Mismatch)
    }

    /// Returns the pattern offset just past a literal, `%x` or `[set]`, excluding any quantifier.
    #[inline]
    fn item_end(&self, item: usize) -> Result<usize, MatchError> {
        match self.pattern[item] {
            b'%' if item + 1 == self.pattern.len() => {
                Err(MatchError::Pattern("malformed pattern (ends with '%')"))
            }
            b'%' => Ok(item + 2),
            b'[' => self.set_end(item),
            _ => Ok(item + 1),
        }
    }

    /// Returns the end of a `[set]` in the pattern.
    fn set_end(&self, item: usize) -> Result<usize, MatchError> {
        let mut at = item + 1;
        if self.pattern.get(at) == Some(&b'^') {
            at += 1;
        }
        // A `]` in the first position is a literal, and does not close the set.
        let first = at;
        loop {
            match self.pattern.get(at) {
                None => return Err(MatchError::Pattern("malformed pattern (missing ']')")),
                Some(b']') if at > first => {
                    self.meter.spend(at - item);
                    return Ok(at + 1);
                }
                Some(b'%') if at + 1 < self.pattern.len() => at += 2,
                Some(_) => at += 1,
            }
        }
    }

    /// Whether `byte` matches the single-byte item `pattern[item..end]`.
    #[inline]
    fn fits(&self, byte: u8, item: usize, end: usize) -> bool {
        match self.pattern[item] {
            b'.' => true,
            b'%' => is_in_class(byte, self.pattern[item + 1]),
            b'[' => is_in_set(byte, &self.pattern[item + 1..end - 1]),
            literal => literal == byte,
        }
    }
}

/// Whether a byte is in a set. `set` is the text between the brackets.
fn is_in_set(byte: u8, set: &[u8]) -> bool {
    let (mut rest, is_wanted) = match set {
        [b'^', rest @ ..] => (rest, false),
        _ => (set, true),
    };
    loop {
        let found;
        (found, rest) = match rest {
            [] => return !is_wanted,
            [b'%', class, rest @ ..] => (is_in_class(byte, *class), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if found {
            return is_wanted;
        }
    }
}

/// Whether a byte is in a character class such as `%a`. An uppercase class letter selects the complement. If `class` is
/// not a class letter, it is matched literally.
#[inline]
fn is_in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

/// Whether a pattern has no special characters. As in Lua 5.1, only the part before the first NUL counts.
pub(crate) fn is_plain(meter: &ResourceMeter, pattern: &[u8]) -> Result<bool, Error> {
    let special =
        |byte: &&u8| matches!(byte, 0 | b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-');
    for piece in pattern.chunks(CHUNK_LEN) {
        meter.charge(piece.len())?;
        if let Some(&byte) = piece.iter().find(special) {
            return Ok(byte == 0);
        }
    }
    Ok(true)
}

/// Returns the offset of the first occurrence of the byte `wanted` in `text`.
#[inline]
pub(crate) fn find_byte(meter: &ResourceMeter, wanted: u8, text: &[u8]) -> Result<Option<usize>, Error> {
    // For short inputs, a plain loop is faster than `memchr`.
    if text.len() < BYTES_PER_STEP {
        return meter.charge(2).map(|()| text.iter().position(|&byte| byte == wanted));
    }
    for (number, piece) in text.chunks(CHUNK_LEN).enumerate() {
        let found = memchr::memchr(wanted, piece);
        meter.charge(2 + found.unwrap_or(piece.len()) / BYTES_PER_STEP)?;
        if let Some(at) = found {
            return Ok(Some(number * CHUNK_LEN + at));
        }
    }
    Ok(None)
}

/// Returns the offset of the first occurrence of the substring `wanted` in `text`.
pub(crate) fn find_text(meter: &ResourceMeter, wanted: &[u8], text: &[u8]) -> Result<Option<usize>, Error> {
    if let [byte] = *wanted {
        return find_byte(meter, byte, text);
    }
    // To keep the search interruptible, scan `text` in overlapping windows for a bounded prefix of `wanted`. Compare
    // the rest of `wanted` wherever that prefix is found.
    let (head, tail) = wanted.split_at(wanted.len().min(CHUNK_LEN));
    let mut from = 0;
    while from + wanted.len() <= text.len() {
        let window = &text[from..(text.len() - tail.len()).min(from + 2 * CHUNK_LEN)];
        let found = memchr::memmem::find(window, head);
        meter.charge(8 + head.len() + found.unwrap_or(window.len()) / 4)?;
        match found.map(|at| from + at) {
            Some(at) if compare(meter, &text[at + head.len()..at + wanted.len()], tail)?.is_eq() => {
                return Ok(Some(at));
            }
            Some(at) => from = at + 1,
            None => from += window.len() - head.len() + 1,
        }
    }
    Ok(None)
}

#[cfg(test)]
#[path = "patterns_tests.rs"]
mod tests;
