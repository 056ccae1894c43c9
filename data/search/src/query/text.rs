//! Parses the words, phrases and patterns in a query.

use super::parser::{ParseResult, Parser, combine};
use super::{QueryNode, TermPattern, TextFieldMask};
use crate::error::Error;
use crate::limits;
use crate::words::{self, lower_case};

impl<'a> Parser<'a> {
    pub(super) fn words(&mut self) -> ParseResult {
        let fields =
            self.scope.unwrap_or(TextFieldMask::MAX) & self.context.fields.unwrap_or(TextFieldMask::MAX);
        // An apostrophe inside a word must not start a quoted phrase.
        if self.input.peek() == Some(b'\'') && self.input.follows_word() {
            return Err(self.input.syntax_error());
        }
        if let Some(text) = self.input.quoted() {
            return self.phrase(fields, text);
        }
        if self.input.peek() == Some(b'%') {
            return Ok(Some(QueryNode::Words { fields, pattern: self.fuzzy()? }));
        }
        if let Some(text) = self.wildcard()? {
            return Ok(Some(QueryNode::Words {
                fields,
                pattern: TermPattern::Wildcard(lower_case(text.to_vec())),
            }));
        }
        let is_open_before = self.input.eat("*");
        let word = match self.word()? {
            Some(word) => word,
            None if is_open_before && self.allows_asterisk() => return Ok(Some(QueryNode::All)),
            None => return Err(self.input.syntax_error()),
        };
        let pattern = match (is_open_before, self.input.eat("*")) {
            (false, false) if word.is_empty() => return self.phrase(fields, b""),
            (false, false) if self.is_stop_word(&word) => return Ok(None),
            (false, false) if !self.context.is_verbatim => return self.expanded(fields, word),
            (before, behind) => TermPattern::affix(word, before, behind, self.context.node.min_affix_bytes),
        };
        Ok(Some(QueryNode::Words { fields, pattern }))
    }

    /// Reads a word or a parameter's value, and converts it to lowercase.
    fn word(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let word = match self.parameter()? {
            Some(value) => Some(value.to_vec()),
            None => Some(self.input.word()).filter(|word| !word.is_empty()),
        };
        Ok(word.map(lower_case))
    }

    /// Expands a word to also match its synonyms and any words with the same stem or phonetic code.
    fn expanded(&mut self, fields: TextFieldMask, word: Vec<u8>) -> ParseResult {
        let exact = |word| QueryNode::Words { fields, pattern: TermPattern::Exact(word) };
        let mut parts = Vec::new();
        if fields & self.phonetic != 0 {
            parts.extend(
                words::sound(&word).map(|sound| QueryNode::Sounds { fields: fields & self.phonetic, sound }),
            );
        }
        let synonyms =
            self.synonyms.get(&word).cloned().unwrap_or_else(|| self.definition.synonyms.of(&word));
        if !synonyms.is_empty() {
            self.synonyms.insert(word.clone(), synonyms.clone());
        }
        for synonym in synonyms {
            self.count_clause()?;
            self.count_copy(&synonym)?;
            parts.push(exact(synonym));
        }
        let language = self.context.language.unwrap_or(self.definition.language);
        let own = if fields & self.stemmed == 0 {
            exact(word)
        } else {
            QueryNode::Stemmed { fields, stem: language.stem(&word), word }
        };
        parts.insert(0, own);
        Ok(combine(parts, QueryNode::Or))
    }

    /// Consumes a `w'…'` or `w'$name'` wildcard if one comes next, and returns its pattern.
    pub(super) fn wildcard(&mut self) -> Result<Option<&'a [u8]>, Error> {
        let mut ahead = self.input;
        if self.context.is_dialect_1 || !ahead.eat("w") || ahead.peek() != Some(b'\'') {
            return Ok(None);
        }
        let Some(mut text) = ahead.quoted() else { return Ok(None) };
        self.input = ahead;
        if let [b'$', name @ ..] = text
            && !name.is_empty()
            && name.iter().copied().all(words::is_word_byte)
        {
            text = self.parameter_named(name)?;
        }
        if text.len() > limits::WILDCARD_BYTES {
            return Err(Error::Limit { what: "bytes in a wildcard pattern", limit: limits::WILDCARD_BYTES });
        }
        Ok(Some(text))
    }

    fn phrase(&mut self, fields: TextFieldMask, text: &[u8]) -> ParseResult {
        if text.is_empty() {
            if self.scope.is_some() && fields & self.definition.text_fields(|field| field.indexes_empty) == 0
            {
                return Err(Error::NoIndexEmpty);
            }
            return Ok(Some(QueryNode::Words { fields, pattern: TermPattern::Exact(Vec::new()) }));
        }
        let mut words = Vec::new();
        for word in words::split(text) {
            self.count_clause()?;
            if !self.is_stop_word(&word) {
                words.push(word);
            }
        }
        Ok((!words.is_empty()).then_some(QueryNode::Phrase { fields, words }))
    }

    fn fuzzy(&mut self) -> Result<TermPattern, Error> {
        let edits = (0..3).take_while(|_| self.input.eat("%")).count();
        let word = self.word()?.ok_or_else(|| self.input.syntax_error())?;
        (0..edits).try_for_each(|_| self.input.expect("%"))?;
        TermPattern::fuzzy(&word, edits)
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        !self.context.keeps_stop_words && self.definition.stop_words.contains(word)
    }
}
