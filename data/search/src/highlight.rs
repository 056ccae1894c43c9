//! HIGHLIGHT and SUMMARIZE. Both tokenize the returned text again, so they need no data in the index.

use crate::arguments::{ArgCursor, Args};
use crate::deadline::TimeoutChecker;
use crate::definition::IndexDefinition;
use crate::error::Error;
use crate::query::{QueryNode, TermPattern, TextFieldMask};
use crate::words::{self, Language, MIN_STEMMED_BYTES, StopWords, is_word_byte};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The assumed bytes per word, for converting SUMMARIZE's LEN option from words to bytes. Redis uses the same value.
const WORD_BYTES: usize = 6;
/// The maximum distance, in words, between consecutive matches in one fragment.
const FRAGMENT_GAP: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct HighlightOptions {
    highlighted: TextFieldMask,
    tags: [Vec<u8>; 2],
    summarized: TextFieldMask,
    fragments: usize,
    context_words: usize,
    separator: Vec<u8>,
    stop_words: StopWords,
    stemmed: TextFieldMask,
}

/// The query terms to highlight, each with an ID for the clause that it came from. Negated terms are excluded.
#[derive(Default)]
pub(crate) struct QueryTerms<'a> {
    language: Language,
    words: BTreeMap<&'a [u8], usize>,
    stems: BTreeMap<&'a [u8], usize>,
    sounds: BTreeMap<&'a [u8], usize>,
    phonetic: TextFieldMask,
    patterns: Vec<(&'a TermPattern, usize)>,
    clauses: usize,
}

/// A word in the field's text that matches a query clause.
struct WordMatch {
    bytes: Range<usize>,
    position: usize,
    clause: usize,
}

impl<'a> QueryTerms<'a> {
    pub(crate) fn new(root: &'a QueryNode, language: Language) -> QueryTerms<'a> {
        let mut query_terms = QueryTerms { language, ..QueryTerms::default() };
        query_terms.add(root);
        query_terms
    }

    fn add(&mut self, node: &'a QueryNode) {
        self.clauses += 1;
        let clause = self.clauses;
        match node {
            QueryNode::Not(_) => {}
            QueryNode::Words { pattern: TermPattern::Exact(word), .. } => _ = self.words.insert(word, clause),
            QueryNode::Words { pattern, .. } => self.patterns.push((pattern, clause)),
            QueryNode::Stemmed { word, stem, .. } => {
                self.words.extend([(&word[..], clause), (stem, clause)]);
                self.stems.insert(stem, clause);
            }
            QueryNode::Sounds { fields, sound } => {
                self.sounds.insert(sound, clause);
                self.phonetic |= fields;
            }
            QueryNode::Phrase { words, .. } => {
                self.words.extend(words.iter().map(Vec::as_slice).zip(clause..));
                self.clauses += words.len();
            }
            _ => node.parts().iter().for_each(|part| self.add(part)),
        }
    }

    pub(crate) fn clause_of(&self, word: &[u8], is_stemmed: bool, is_phonetic: bool) -> Option<usize> {
        let is_stemmed = is_stemmed && !self.stems.is_empty() && word.len() >= MIN_STEMMED_BYTES;
        if let Some(&clause) = self.words.get(word) {
            return Some(clause);
        }
        if is_stemmed && let Some(&clause) = self.stems.get(&self.language.stem(word)[..]) {
            return Some(clause);
        }
        if is_phonetic && let Some(&clause) = words::sound(word).and_then(|sound| self.sounds.get(&sound[..]))
        {
            return Some(clause);
        }
        self.patterns.iter().find(|(pattern, _)| pattern.matches(word)).map(|&(_, clause)| clause)
    }
}

fn parse_fields(definition: &IndexDefinition, cursor: &mut ArgCursor<'_>) -> Result<TextFieldMask, Error> {
    if definition.has_option("NOHL") || definition.has_option("NOOFFSETS") {
        return Err(Error::NoHighlighting);
    }
    let names: Args<'_> = if cursor.flag("FIELDS") { cursor.list("FIELDS")? } else { &[] };
    match names.iter().find(|name| definition.field(name).is_none()) {
        Some(name) => Err(Error::UnknownProperty(name.into())),
        None => Ok(definition.text_fields_named(names).unwrap_or(TextFieldMask::MAX)),
    }
}

impl HighlightOptions {
    pub(crate) fn new(definition: &IndexDefinition) -> HighlightOptions {
        HighlightOptions {
            highlighted: 0,
            tags: [b"<b>".to_vec(), b"</b>".to_vec()],
            summarized: 0,
            fragments: 3,
            context_words: 20,
            separator: b"... ".to_vec(),
            stop_words: definition.stop_words.clone(),
            stemmed: definition.stemmed_fields(),
        }
    }

    pub(crate) fn parse_highlight(
        &mut self,
        definition: &IndexDefinition,
        cursor: &mut ArgCursor<'_>,
    ) -> Result<(), Error> {
        self.highlighted |= parse_fields(definition, cursor)?;
        if cursor.flag("TAGS") {
            self.tags = [cursor.value("TAGS")?.to_vec(), cursor.value("TAGS")?.to_vec()];
        }
        Ok(())
    }

    pub(crate) fn parse_summarize(
        &mut self,
        definition: &IndexDefinition,
        cursor: &mut ArgCursor<'_>,
    ) -> Result<(), Error> {
        self.summarized |= parse_fields(definition, cursor)?;
        loop {
            if cursor.flag("FRAGS") {
                self.fragments = cursor.count_in("FRAGS", 0..=u16::MAX.into())?;
            } else if cursor.flag("LEN") {
                self.context_words = cursor.count_in("LEN", 0..=u32::MAX as usize)?;
            } else if cursor.flag("SEPARATOR") {
                self.separator = cursor.value("SEPARATOR")?.to_vec();
            } else {
                return Ok(());
            }
        }
    }

    /// Highlights and summarizes a field's text in place.
    pub(crate) fn apply(
        &self,
        field: TextFieldMask,
        text: &mut Vec<u8>,
        query_terms: &QueryTerms<'_>,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<(), Error> {
        if field & (self.highlighted | self.summarized) == 0 {
            return Ok(());
        }
        let marks = self.find(field, text, query_terms, deadline)?;
        let mut out = Vec::new();
        let tagged = |bytes, marks| {
            self.tagged(text, bytes, if field & self.highlighted == 0 { &[] } else { marks }, deadline)
        };
        if field & self.summarized == 0 {
            out = tagged(0..text.len(), &marks[..])?;
        } else if marks.is_empty() {
            let len = (self.context_words * self.fragments + 1) * WORD_BYTES;
            append_line(
                &mut out,
                if len < text.len() { &text[..end_of_context(text, 0..len + 1)] } else { text },
            );
        } else {
            for (bytes, marks) in self.best_fragments(text, &marks) {
                deadline.spend(self.separator.len())?;
                append_line(&mut out, &tagged(bytes, marks)?);
                out.extend(&self.separator);
            }
        }
        *text = out;
        Ok(())
    }

    fn find(
        &self,
        field: TextFieldMask,
        text: &[u8],
        query_terms: &QueryTerms<'_>,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<Vec<WordMatch>, Error> {
        let mut marks = Vec::new();
        let mut position = 0;
        for bytes in words::spans(text) {
            deadline.spend(1 + query_terms.patterns.len() * bytes.len())?;
            let word = words::normalized(&text[bytes.clone()]);
            if !self.stop_words.contains(&word) {
                let clause = query_terms.clause_of(
                    &word,
                    field & self.stemmed != 0,
                    field & query_terms.phonetic != 0,
                );
                marks.extend(clause.map(|clause| WordMatch { bytes, position, clause }));
                position += 1;
            }
        }
        Ok(marks)
    }

    fn tagged(
        &self,
        text: &[u8],
        bytes: Range<usize>,
        marks: &[WordMatch],
        deadline: &TimeoutChecker<'_>,
    ) -> Result<Vec<u8>, Error> {
        debug_assert!(marks.is_sorted_by(|a, b| a.bytes.end <= b.bytes.start && a.position < b.position));
        debug_assert!(
            marks.iter().all(|mark| bytes.start <= mark.bytes.start && mark.bytes.end <= bytes.end)
        );
        let mut out = Vec::new();
        let mut at = bytes.start;
        let [open, close] = &self.tags;
        for mark in marks {
            deadline.spend(open.len() + close.len())?;
            for piece in [&text[at..mark.bytes.start], open, &text[mark.bytes.clone()], close] {
                out.extend(piece);
            }
            at = mark.bytes.end;
        }
        out.extend(&text[at..bytes.end]);
        Ok(out)
    }

    /// Returns the fragments that match the most distinct clauses, in text order. Each range includes the surrounding
    /// context.
    fn best_fragments<'m>(
        &self,
        text: &[u8],
        marks: &'m [WordMatch],
    ) -> Vec<(Range<usize>, &'m [WordMatch])> {
        let mut best = Vec::from_iter(marks.chunk_by(|a, b| b.position - a.position <= FRAGMENT_GAP));
        best.sort_by_cached_key(|marks| {
            Reverse(BTreeSet::from_iter(marks.iter().map(|mark| mark.clause)).len())
        });
        best.truncate(self.fragments);
        best.sort_by_key(|marks| marks[0].position);
        let with_context = |(at, &marks): (usize, &&'m [WordMatch])| {
            let first = &marks[0];
            let last = &marks[marks.len() - 1];
            let others = last.position + 1 - first.position - marks.len();
            let reach = self.context_words.saturating_sub(others) / 2 * WORD_BYTES;
            let floor = best[..at].last().and_then(|marks| marks.last()).map_or(0, |mark| mark.bytes.end);
            let ceiling = best.get(at + 1).map_or(text.len(), |marks| marks[0].bytes.start);
            let before = first.bytes.start.saturating_sub(reach).max(floor)..first.bytes.start;
            let behind = last.bytes.end..(last.bytes.end + reach + 1).min(ceiling);
            let end = if reach == 0 { behind.start } else { end_of_context(text, behind) };
            (start_of_context(text, before)..end, marks)
        };
        best.iter().enumerate().map(with_context).collect()
    }
}

/// Returns where the context starts, skipping the possibly partial first word in `range` and the separators after it.
fn start_of_context(text: &[u8], range: Range<usize>) -> usize {
    range
        .clone()
        .skip_while(|&at| is_word_byte(text[at]))
        .find(|&at| is_word_byte(text[at]))
        .unwrap_or(range.end)
}

/// Returns where a fragment's context ends, dropping the possibly partial last word in `range` and the separators
/// before it. As in Redis, one separator is kept if no whole word fits.
fn end_of_context(text: &[u8], range: Range<usize>) -> usize {
    let mut rest = range.clone().rev().skip_while(|&at| is_word_byte(text[at]));
    rest.find(|&at| is_word_byte(text[at]) || at == range.start).map_or(range.start, |at| at + 1)
}

/// Appends `text`, collapsing each run of whitespace into a single space.
fn append_line(out: &mut Vec<u8>, text: &[u8]) {
    let runs = text.chunk_by(|a, b| a.is_ascii_whitespace() && b.is_ascii_whitespace());
    out.extend(runs.map(|run| if run[0].is_ascii_whitespace() { b' ' } else { run[0] }));
}
