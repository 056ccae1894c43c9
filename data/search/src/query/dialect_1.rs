//! Parses the legacy query syntax, `DIALECT 1`. The table lists its operators from lowest to highest precedence, with
//! example queries and how they are grouped:
//!
//! ```text
//!  ~ …        reaches to the next ~            ~a -b ~c      ~(a -b) ~c
//!  - …        reaches to the next ~, - or "    -a b* -c      -(a b*) -c
//!  AND
//!  @field: …                                   @f:a | b c*   @f:(a | b) c*
//!  |                                           a* b | c      a* (b | c)
//!  AND of plain words                          a b | c       (a b) | c
//! ```

use super::QueryNode;
use super::parser::{ParseResult, Parser, combine};

impl Parser<'_> {
    /// Parses an AND of clauses. Stops at the end of the group, or before a clause that starts with a byte in `ends`.
    pub(super) fn intersection(&mut self, ends: &[u8]) -> ParseResult {
        let mut parts = Vec::new();
        loop {
            let is_list = self.is_at_plain_word();
            match self.alternatives(false)? {
                Some(QueryNode::And(words)) if is_list => parts.extend(words),
                part => parts.extend(part),
            }
            if self.is_at_end_of_group() || self.input.peek().is_some_and(|byte| ends.contains(&byte)) {
                return Ok(combine(parts, QueryNode::And));
            }
        }
    }

    /// Parses clauses separated by `|`.
    ///
    /// If the clauses follow a field modifier (`are_of_field`), stops before `| @other`, so that `@a:x | @b:y` is not
    /// read as `@a:(x | @b:y)`. Nested modifiers search only the fields that they have in common, so `y` could never
    /// match there.
    pub(super) fn alternatives(&mut self, are_of_field: bool) -> ParseResult {
        let mut parts = Vec::new();
        loop {
            parts.extend(self.unary()?);
            self.input.skip_separators();
            let mut ahead = self.input;
            if !ahead.eat("|") || are_of_field && { ahead }.token("@") {
                return Ok(combine(parts, QueryNode::Or));
            }
            self.input = ahead;
        }
    }

    pub(super) fn plain_words(&mut self) -> ParseResult {
        let mut words = Vec::from_iter(self.words()?);
        while self.is_at_plain_word() {
            self.count_clause()?;
            words.extend(self.words()?);
        }
        Ok(combine(words, QueryNode::And))
    }

    pub(super) fn is_at_plain_word(&mut self) -> bool {
        self.input.skip_separators();
        let mut ahead = self.input;
        !ahead.word().is_empty() && ahead.peek() != Some(b'*') && !{ self.input }.call("ismissing")
    }
}
