//! Splits text into words, and finds their stems.

use rust_stemmers::{Algorithm, Stemmer};
use std::collections::BTreeSet;

/// The stop words of an index without STOPWORDS.
const DEFAULT_STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no",
    "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these", "they", "this", "to",
    "was", "will", "with",
];

/// A shorter word of a document is only found as it is written.
pub const MIN_STEMMED_BYTES: usize = 4;

/// The words that are neither indexed nor searched for.
#[derive(Clone, Debug, Default)]
pub enum StopWords {
    #[default]
    English,
    Custom(BTreeSet<Vec<u8>>),
}

impl StopWords {
    pub fn contains(&self, word: &[u8]) -> bool {
        match self {
            StopWords::English => {
                DEFAULT_STOP_WORDS.binary_search_by(|stop| stop.as_bytes().cmp(word)).is_ok()
            }
            StopWords::Custom(words) => words.contains(word),
        }
    }
}

pub fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Returns the words of a text in lower case. A backslash makes the next byte a part of the word.
pub fn split(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut bytes = text.iter().copied();
    std::iter::from_fn(move || {
        let mut word = Vec::new();
        while let Some(byte) = bytes.next() {
            if byte == b'\\' {
                word.extend(bytes.next());
            } else if is_word_byte(byte) {
                word.push(byte);
            } else if !word.is_empty() {
                break;
            }
        }
        (!word.is_empty()).then(|| lower_case(word))
    })
}

/// Converts each character on its own, so that the result for a prefix is a prefix. Outside UTF-8, only ASCII changes.
pub fn lower_case(mut text: Vec<u8>) -> Vec<u8> {
    if !text.is_ascii()
        && let Ok(text) = str::from_utf8(&text)
    {
        return text.chars().flat_map(char::to_lowercase).collect::<String>().into_bytes();
    }
    text.make_ascii_lowercase();
    text
}

/// Returns the English stem of a word in lower case.
pub fn stem(word: &[u8]) -> Vec<u8> {
    const MAX_BYTES: usize = 256;
    match str::from_utf8(word) {
        Ok(text) if word.len() <= MAX_BYTES => {
            Stemmer::create(Algorithm::English).stem(text).as_bytes().to_vec()
        }
        _ => word.to_vec(),
    }
}

/// Whether at most `edits` insertions, deletions and replacements turn `word` into `other`.
pub fn is_within_edits(word: &[char], other: &[u8], edits: usize) -> bool {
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
