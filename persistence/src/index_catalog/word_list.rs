//! Search dictionaries and synonyms. Each is a set of word pairs, split into *parts* by the hash of each pair's first
//! word. Every part is a separate catalog record, so a change rewrites little data.
//!
//! ```text
//! record name:      the list's name, then the part number as one byte
//! record words:     the index name (synonyms) or a placeholder (dictionary), then the sorted pairs
//! dictionary pair:  (term, "")
//! synonym pairs:    ("t" + term, group) and ("g" + group, term)
//! ```

use super::{CatalogEdit, CatalogRecord, FIRST_RESERVED_ALIAS, IndexCatalog, RecordKind};
use protocol::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PARTS: u8 = 64;
/// Maximum size of one part, which caps a list at 16 MB. The cap is needed because nodes exchange whole catalogs.
const PART_BYTES_MAX: usize = 256 << 10;
/// Approximate encoding overhead per word.
const WORD_OVERHEAD_BYTES: usize = 6;
const TERM: &[u8] = b"t";
const GROUP: &[u8] = b"g";

type WordPair = [Vec<u8>; 2];

pub struct WordPairSet {
    kind: RecordKind,
    name: Vec<u8>,
    parts: BTreeMap<u8, Arc<CatalogRecord>>,
}

fn part_of(word: &[u8]) -> u8 {
    Slot::of(word).get() as u8 % PARTS
}

impl IndexCatalog {
    /// Returns a dictionary, or the synonyms of an index.
    pub fn list(&self, kind: RecordKind, name: &[u8]) -> WordPairSet {
        let [first, end] = [0, PARTS].map(|part| (kind, [name, &[part]].concat()));
        let parts = self
            .records
            .range(first..end)
            .filter(|((_, own), record)| own.len() == name.len() + 1 && !record.words.is_empty());
        let parts = parts.map(|((_, own), record)| (own[name.len()], record.clone())).collect();
        WordPairSet { kind, name: name.to_vec(), parts }
    }

    pub fn dictionary_names(&self) -> BTreeSet<&[u8]> {
        self.iter(RecordKind::Dictionary).filter_map(|(name, _)| Some(name.split_last()?.1)).collect()
    }
}

impl WordPairSet {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    fn part(&self, part: u8) -> &[WordPair] {
        self.parts.get(&part).map_or(&[], |record| record.words[1..].as_chunks().0)
    }

    fn pairs(&self) -> impl Iterator<Item = &WordPair> {
        self.parts.keys().flat_map(|&part| self.part(part))
    }

    fn pairs_of(&self, word: &[u8]) -> &[WordPair] {
        let pairs = self.part(part_of(word));
        let pairs = &pairs[pairs.partition_point(|[first, _]| **first < *word)..];
        &pairs[..pairs.partition_point(|[first, _]| first == word)]
    }

    /// Whether a dictionary has a term.
    pub fn contains(&self, term: &[u8]) -> bool {
        !self.pairs_of(term).is_empty()
    }

    /// Returns a dictionary's terms, in arbitrary order.
    pub fn terms(&self) -> impl Iterator<Item = &[u8]> {
        self.pairs().map(|[term, _]| &term[..])
    }

    /// Returns the other terms in every synonym group that contains `term`.
    pub fn synonyms_of(&self, term: &[u8]) -> Vec<Vec<u8>> {
        let groups = self.pairs_of(&[TERM, term].concat()).iter();
        let terms =
            groups.flat_map(|[_, group]| self.pairs_of(&[GROUP, group].concat())).map(|[_, other]| other);
        BTreeSet::from_iter(terms).into_iter().filter(|other| *other != term).cloned().collect()
    }

    pub fn groups_by_term(&self) -> BTreeMap<&[u8], Vec<&[u8]>> {
        self.grouped(TERM)
    }

    pub fn terms_by_group(&self) -> BTreeMap<&[u8], Vec<&[u8]>> {
        self.grouped(GROUP)
    }

    fn grouped(&self, mark: &[u8]) -> BTreeMap<&[u8], Vec<&[u8]>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for [first, second] in self.pairs() {
            if let Some(first) = first.strip_prefix(mark) {
                all.entry(first).or_default().push(&second[..]);
            }
        }
        all
    }

    /// Returns the edits that add terms to a group of synonyms, or `None` if the list is full.
    pub fn adding_synonyms(&self, group: &[u8], terms: &[Vec<u8>]) -> Option<Vec<CatalogEdit>> {
        if group.len().saturating_mul(terms.len()) > PART_BYTES_MAX {
            return None;
        }
        let both = |term: &Vec<u8>| {
            [[[TERM, term].concat(), group.to_vec()], [[GROUP, group].concat(), term.clone()]]
        };
        Some(self.changing(terms.iter().flat_map(both), true)?.0)
    }

    /// Returns the edits that add or remove dictionary terms, and how many terms change. Returns `None` if the
    /// dictionary is full.
    pub fn changing_terms(&self, terms: &[Vec<u8>], adds: bool) -> Option<(Vec<CatalogEdit>, usize)> {
        self.changing(terms.iter().map(|term| [term.clone(), Vec::new()]), adds)
    }

    /// Returns the edits that add or remove `pairs`, and the number of pairs changed. Each affected part gets a new
    /// version even if its contents stay the same, because the current version may not have reached a majority of nodes
    /// and could still be overwritten by a concurrent edit.
    fn changing(
        &self,
        pairs: impl Iterator<Item = WordPair>,
        adds: bool,
    ) -> Option<(Vec<CatalogEdit>, usize)> {
        let mut parts = BTreeMap::new();
        let mut count = 0;
        for pair in pairs.filter(|pair| adds || self.parts.contains_key(&part_of(&pair[0]))) {
            let part = parts
                .entry(part_of(&pair[0]))
                .or_insert_with_key(|&part| BTreeSet::from_iter(self.part(part).to_vec()));
            count += usize::from(if adds { part.insert(pair) } else { part.remove(&pair) });
        }
        let head = if self.kind == RecordKind::Synonyms { &self.name } else { FIRST_RESERVED_ALIAS };
        let edit = |(part, pairs): (u8, BTreeSet<WordPair>)| {
            let head = (!pairs.is_empty()).then(|| head.to_vec());
            let words: Vec<_> = head.into_iter().chain(pairs.into_iter().flatten()).collect();
            let bytes: usize = words.iter().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum();
            (bytes <= PART_BYTES_MAX).then(|| (self.kind, [&self.name[..], &[part]].concat(), words))
        };
        Some((parts.into_iter().map(edit).collect::<Option<_>>()?, count))
    }
}
