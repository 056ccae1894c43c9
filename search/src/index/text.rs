//! The words of all TEXT fields. The dictionary says which documents have a word, and each document says where.

use super::terms::{TREE_ENTRY_BYTES, TermId, Terms, shared_bytes};
use crate::definition::{Definition, Kind};
use crate::limits;
use crate::postings::DocId;
use crate::query::TextFields;
use crate::slab::Renumbering;
use crate::words::{Language, MIN_STEMMED_BYTES};
use std::collections::BTreeSet;

/// The number of a TEXT field, and the number of words before this one in it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Place(u32);

impl Place {
    /// Requires: `position` is below [`limits::WORDS`].
    pub fn new(field: u8, position: u32) -> Place {
        Place(u32::from(field) * limits::WORDS + position)
    }

    pub fn field(self) -> usize {
        (self.0 / limits::WORDS) as usize
    }

    pub fn is_in(self, fields: TextFields) -> bool {
        fields >> self.field() & 1 == 1
    }

    /// Returns the place that is `words` later in the same field.
    pub fn after(self, words: usize) -> Option<Place> {
        let later = Place(self.0.checked_add(u32::try_from(words).ok()?)?);
        (later.field() == self.field()).then_some(later)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Occurrence {
    pub term: TermId,
    pub place: Place,
}

/// Returns the occurrences of a term. Requires: `all` is sorted.
pub fn occurrences_of(all: &[Occurrence], term: TermId) -> &[Occurrence] {
    let from = &all[all.partition_point(|word| word.term < term)..];
    &from[..from.partition_point(|word| word.term == term)]
}

pub struct Text {
    pub terms: Terms,
    /// The words that differ from their stem, by their stem.
    stems: BTreeSet<(Box<[u8]>, TermId)>,
    stem_bytes: usize,
    /// The weight of each TEXT field.
    weights: Vec<f64>,
    pub stemmed_fields: TextFields,
    /// The number of words in each TEXT field of all documents.
    lengths: Vec<u64>,
}

impl Text {
    pub fn new(definition: &Definition) -> Text {
        let (mut weights, mut stemmed_fields) = (Vec::new(), 0);
        for field in &definition.fields {
            if let Kind::Text { number, weight, is_stemmed } = field.kind {
                weights.push(weight);
                stemmed_fields |= TextFields::from(is_stemmed) << number;
            }
        }
        let lengths = vec![0; weights.len()];
        Text {
            terms: Terms::default(),
            stems: BTreeSet::new(),
            stem_bytes: 0,
            weights,
            stemmed_fields,
            lengths,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.terms.memory_bytes() + self.stem_bytes
    }

    /// Returns the number of words, each with the weight of its field.
    pub fn weigh<'a>(&self, words: impl IntoIterator<Item = &'a Occurrence>) -> f64 {
        words.into_iter().fold(0.0, |sum, word| sum + self.weights[word.place.field()])
    }

    /// Returns the weighted number of words in all documents.
    pub fn total_length(&self) -> f64 {
        self.lengths.iter().zip(&self.weights).fold(0.0, |sum, (&len, weight)| sum + len as f64 * weight)
    }

    /// Returns the words that have this stem and differ from it.
    pub fn inflections(&self, stem: &[u8]) -> Vec<TermId> {
        self.stems.range((stem.into(), 0)..=(stem.into(), TermId::MAX)).map(|&(_, term)| term).collect()
    }

    /// Adds the words of a document, and returns them sorted.
    pub fn insert(&mut self, doc: DocId, mut words: Vec<(Vec<u8>, Place)>) -> Box<[Occurrence]> {
        words.sort_unstable();
        let mut occurrences = Vec::with_capacity(words.len());
        for equal in words.chunk_by(|a, b| a.0 == b.0) {
            let (word, known) = (&equal[0].0, self.terms.slab.len());
            let term = self.terms.insert(word, doc);
            if self.terms.slab.len() > known
                && let Some(stem) = self.other_stem(word)
            {
                self.stem_bytes += shared_bytes(&stem) + TREE_ENTRY_BYTES;
                self.stems.insert((stem, term));
            }
            occurrences.extend(equal.iter().map(|&(_, place)| Occurrence { term, place }));
        }
        occurrences.iter().for_each(|word| self.lengths[word.place.field()] += 1);
        occurrences.sort_unstable();
        occurrences.into()
    }

    pub fn remove(&mut self, doc: DocId, occurrences: &[Occurrence]) {
        occurrences.iter().for_each(|word| self.lengths[word.place.field()] -= 1);
        for term in occurrences.chunk_by(|a, b| a.term == b.term).map(|equal| equal[0].term) {
            if let Some(stem) = self.terms.remove(term, doc).and_then(|word| self.other_stem(&word)) {
                self.stem_bytes -= shared_bytes(&stem) + TREE_ENTRY_BYTES;
                self.stems.remove(&(stem, term));
            }
        }
    }

    /// Like [`Terms::compact`].
    pub fn compact(&mut self, docs: &Renumbering) -> Renumbering {
        let terms = self.terms.compact(docs);
        self.stems =
            std::mem::take(&mut self.stems).into_iter().map(|(stem, term)| (stem, terms.of(term))).collect();
        terms
    }

    fn other_stem(&self, word: &[u8]) -> Option<Box<[u8]>> {
        let stem = (self.stemmed_fields != 0 && word.len() >= MIN_STEMMED_BYTES)
            .then(|| Language::default().stem(word))?;
        (stem != word).then(|| stem.into())
    }
}
