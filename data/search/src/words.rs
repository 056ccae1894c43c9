//! Tokenization, stemming and phonetic encoding.

use crate::arguments::unsupported;
use crate::error::Error;
use rphonetic::{DoubleMetaphone, Encoder};
use rust_stemmers::{Algorithm, Stemmer};
use std::collections::BTreeSet;
use std::ops::Range;

/// The stop words used if FT.CREATE has no STOPWORDS option.
const DEFAULT_STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no",
    "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these", "they", "this", "to",
    "was", "will", "with",
];

/// The minimum length at which a word in a document is stemmed.
pub(crate) const MIN_STEMMED_BYTES: usize = 4;
/// The maximum length of a word that is stemmed or phonetically encoded.
const MAX_ANALYZED_BYTES: usize = 256;
const MIN_PHONETIC_BYTES: usize = 3;

/// The words that are neither indexed nor searched for.
#[derive(Clone, Debug, Default)]
pub(crate) enum StopWords {
    #[default]
    English,
    Custom(BTreeSet<Vec<u8>>),
}

impl StopWords {
    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        match self {
            StopWords::English => {
                DEFAULT_STOP_WORDS.binary_search_by(|stop| stop.as_bytes().cmp(word)).is_ok()
            }
            StopWords::Custom(words) => words.contains(word),
        }
    }
}

pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Returns the byte range of each word. A backslash makes the next byte part of the word.
pub(crate) fn spans(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let mut start = at;
        loop {
            match text[at..] {
                [byte, ..] if is_word_byte(byte) => at += 1,
                [b'\\', _, ..] => at += 2,
                [_, ..] if start == at => (start, at) = (at + 1, at + 1),
                _ => return (start < at).then_some(start..at),
            }
        }
    })
}

/// Unescapes and lowercases a word found by [`spans`].
pub(crate) fn normalized(span: &[u8]) -> Vec<u8> {
    let mut word = span.to_vec();
    let mut is_escape = false;
    word.retain(|&byte| {
        is_escape = !is_escape && byte == b'\\';
        !is_escape
    });
    lower_case(word)
}

/// Splits `text` into unescaped, lowercase words.
pub(crate) fn split(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    spans(text).map(|span| normalized(&text[span]))
}

/// Lowercases each character independently. `str::to_lowercase` treats a word-final sigma specially, so a lowercased
/// prefix might no longer match the lowercased word. In invalid UTF-8, only ASCII letters change.
pub fn lower_case(mut text: Vec<u8>) -> Vec<u8> {
    if !text.is_ascii()
        && let Ok(text) = str::from_utf8(&text)
    {
        return text.chars().flat_map(char::to_lowercase).collect::<String>().into_bytes();
    }
    text.make_ascii_lowercase();
    text
}

const LANGUAGES: [(&str, Algorithm); 18] = [
    ("english", Algorithm::English),
    ("arabic", Algorithm::Arabic),
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::Dutch),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
];

/// An index into [`LANGUAGES`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Language(pub u8);

impl Language {
    pub(crate) fn named(name: &[u8]) -> Result<Language, Error> {
        let place = LANGUAGES.iter().position(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()));
        place.map(|place| Language(place as u8)).ok_or_else(|| unsupported("LANGUAGE", name))
    }

    pub(crate) fn name(self) -> &'static str {
        LANGUAGES[usize::from(self.0)].0
    }

    /// Returns the stem of `word`, which must already be lowercase.
    pub(crate) fn stem(self, word: &[u8]) -> Vec<u8> {
        match str::from_utf8(word) {
            Ok(text) if word.len() <= MAX_ANALYZED_BYTES => {
                let algorithm = LANGUAGES[usize::from(self.0)].1;
                // The generated stemmers slice words at computed offsets. If one panics, leave the word
                // unstemmed. The server's panic hook lets this panic unwind.
                std::panic::catch_unwind(|| Stemmer::create(algorithm).stem(text).as_bytes().to_vec())
                    .unwrap_or_else(|_| word.to_vec())
            }
            _ => word.to_vec(),
        }
    }
}

/// Returns the Double Metaphone code of a word, if it has one.
pub(crate) fn sound(word: &[u8]) -> Option<Vec<u8>> {
    if !(MIN_PHONETIC_BYTES..=MAX_ANALYZED_BYTES).contains(&word.len()) {
        return None;
    }
    // Replace everything but ASCII letters with `_`. The encoder slices its input at byte offsets, which could split a
    // multibyte character, and it expects at least three bytes to remain after trimming whitespace.
    let text = String::from_iter(
        word.iter().map(|&byte| if byte.is_ascii_alphabetic() { char::from(byte) } else { '_' }),
    );
    Some(DoubleMetaphone::default().encode(&text).into_bytes()).filter(|code| !code.is_empty())
}

/// Whether at most `edits` insertions, deletions and replacements turn `word` into `other`.
pub(crate) fn is_within_edits(word: &[char], other: &[u8], edits: usize) -> bool {
    let other = String::from_utf8_lossy(other);
    if other.chars().count().abs_diff(word.len()) > edits {
        return false;
    }
    let mut row: Vec<usize> = (0..=word.len()).collect();
    for letter in other.chars() {
        let mut diagonal = row[0];
        row[0] += 1;
        for (at, &own) in word.iter().enumerate() {
            let cost = (diagonal + usize::from(own != letter)).min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = std::mem::replace(&mut row[at + 1], cost);
        }
        if row.iter().all(|&cost| cost > edits) {
            return false;
        }
    }
    row[word.len()] <= edits
}

#[cfg(test)]
mod tests {
    use super::sound;

    #[test]
    fn any_word_can_be_encoded() {
        let mut rng = fastrand::Rng::with_seed(1);
        let letters = "abcdefghijklmnopqrstuvwxyzchsgei 1é".as_bytes();
        for _ in 0..100_000 {
            let word = Vec::from_iter((0..rng.usize(..9)).map(|_| letters[rng.usize(..letters.len())]));
            assert!(sound(&word).is_none_or(|code| code.len() <= 4));
        }
    }
}
