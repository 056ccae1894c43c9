//! Sets of document IDs, with the set operations that queries need.

use crate::postings::DocId;
use blocks::slab::ones;

/// The density threshold: a set that holds more than `1 / SPARSENESS` of all documents uses a bitmap, because filling a
/// bitmap is then faster than sorting a list.
const SPARSENESS: usize = 512;

#[derive(Clone)]
pub(crate) enum DocSet {
    /// Sorted and distinct.
    List(Vec<DocId>),
    Bitmap(Vec<u64>),
}

impl Default for DocSet {
    fn default() -> DocSet {
        DocSet::List(Vec::new())
    }
}

impl FromIterator<DocId> for DocSet {
    fn from_iter<I: IntoIterator<Item = DocId>>(docs: I) -> DocSet {
        let mut docs = Vec::from_iter(docs);
        docs.sort();
        docs.dedup();
        DocSet::List(docs)
    }
}

#[inline]
pub(crate) fn set_bit(words: &mut [u64], doc: DocId) {
    words[doc as usize / 64] |= 1 << (doc % 64);
}

#[multiversion::multiversion(targets("x86_64+avx2+popcnt"))]
fn count_ones(words: &[u64]) -> usize {
    words.iter().map(|word| word.count_ones() as usize).sum()
}

impl DocSet {
    pub(crate) fn len(&self) -> usize {
        match self {
            DocSet::List(docs) => docs.len(),
            DocSet::Bitmap(words) => count_ones(words),
        }
    }

    /// Returns the cost of an operation on the whole set: the number of list entries or bitmap words.
    pub(crate) fn work(&self) -> usize {
        match self {
            DocSet::List(docs) => docs.len(),
            DocSet::Bitmap(words) => words.len(),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            DocSet::List(docs) => docs.capacity() * size_of::<DocId>(),
            DocSet::Bitmap(words) => words.capacity() * size_of::<u64>(),
        }
    }

    #[inline]
    pub(crate) fn contains(&self, doc: DocId) -> bool {
        match self {
            DocSet::List(docs) => docs.binary_search(&doc).is_ok(),
            DocSet::Bitmap(words) => {
                words.get(doc as usize / 64).is_some_and(|word| word >> (doc % 64) & 1 == 1)
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = DocId> {
        let (docs, words): (&[DocId], &[u64]) = match self {
            DocSet::List(docs) => (docs, &[]),
            DocSet::Bitmap(words) => (&[], words),
        };
        let bits =
            words.iter().zip(0..).flat_map(|(&word, at): (_, u32)| ones(word).map(move |bit| at * 64 + bit));
        docs.iter().copied().chain(bits)
    }

    /// Visits the documents in order, about `len` at a time.
    pub(crate) fn try_chunks<E>(
        &self,
        len: usize,
        mut visit: impl FnMut(&[DocId]) -> Result<(), E>,
    ) -> Result<(), E> {
        let words = match self {
            DocSet::List(docs) => return docs.chunks(len).try_for_each(visit),
            DocSet::Bitmap(words) => words,
        };
        let mut docs = Vec::with_capacity(len + 64);
        for (at, &word) in words.iter().enumerate() {
            ones(word).for_each(|bit| docs.push(at as u32 * 64 + bit));
            if docs.len() >= len {
                visit(&docs)?;
                docs.clear();
            }
        }
        if docs.is_empty() { Ok(()) } else { visit(&docs) }
    }

    /// Adds or removes a document.
    pub(crate) fn set(&mut self, doc: DocId, is_member: bool) {
        if self.contains(doc) == is_member {
            return;
        }
        match self {
            DocSet::List(docs) => match docs.binary_search(&doc) {
                Ok(at) => _ = docs.remove(at),
                Err(at) => docs.insert(at, doc),
            },
            DocSet::Bitmap(words) => {
                words.resize(words.len().max(doc as usize / 64 + 1), 0);
                words[doc as usize / 64] ^= 1 << (doc % 64);
            }
        }
    }

    pub(crate) fn intersection(self, other: &DocSet) -> DocSet {
        match (self, other) {
            (DocSet::List(mut docs), _) => {
                docs.retain(|&doc| other.contains(doc));
                DocSet::List(docs)
            }
            (bitmap, DocSet::List(_)) => other.clone().intersection(&bitmap),
            (DocSet::Bitmap(mut words), DocSet::Bitmap(others)) => {
                words.truncate(others.len());
                words.iter_mut().zip(others).for_each(|(word, other)| *word &= other);
                DocSet::Bitmap(words)
            }
        }
    }

    pub(crate) fn difference(mut self, other: &DocSet) -> DocSet {
        match (&mut self, other) {
            (DocSet::List(docs), _) => docs.retain(|&doc| !other.contains(doc)),
            (DocSet::Bitmap(words), DocSet::Bitmap(others)) => {
                words.iter_mut().zip(others).for_each(|(word, other)| *word &= !other);
            }
            (bitmap, DocSet::List(docs)) => docs.iter().for_each(|&doc| bitmap.set(doc, false)),
        }
        self
    }

    /// Converts the set to a list if it is a sparse bitmap.
    pub(crate) fn compact(self) -> DocSet {
        match &self {
            DocSet::Bitmap(words) if self.len() * SPARSENESS < words.len() * 64 => {
                DocSet::List(self.iter().collect())
            }
            _ => self,
        }
    }
}

/// Builds a [`DocSet`] from documents added in any order.
pub(crate) struct DocSetBuilder {
    /// An exclusive upper bound on document IDs.
    end: usize,
    list: Vec<DocId>,
    /// The bitmap. Empty while `list` is in use.
    words: Vec<u64>,
}

impl DocSetBuilder {
    pub(crate) fn new(end: usize) -> DocSetBuilder {
        DocSetBuilder { end, list: Vec::new(), words: Vec::new() }
    }

    /// Switches to a bitmap if `count` more documents would make the list too long.
    pub(crate) fn reserve(&mut self, count: usize) {
        if (self.list.len() + count).saturating_sub(16) * SPARSENESS > self.end {
            self.bitmap();
        }
    }

    pub(crate) fn bitmap(&mut self) -> &mut [u64] {
        if self.words.is_empty() {
            self.words = vec![0; self.end.div_ceil(64)];
            self.list.drain(..).for_each(|doc| set_bit(&mut self.words, doc));
        }
        &mut self.words
    }

    #[inline]
    pub(crate) fn add(&mut self, doc: DocId) {
        match self.words.get_mut(doc as usize / 64) {
            Some(word) => *word |= 1 << (doc % 64),
            None => self.list.push(doc),
        }
    }

    pub(crate) fn add_set(&mut self, set: &DocSet) {
        match set {
            DocSet::List(docs) => self.extend(docs.iter().copied()),
            DocSet::Bitmap(words) => self.bitmap().iter_mut().zip(words).for_each(|(own, word)| *own |= word),
        }
    }

    pub(crate) fn extend(&mut self, docs: impl Iterator<Item = DocId>) {
        docs.for_each(|doc| self.add(doc));
        self.reserve(0);
    }

    pub(crate) fn finish(self) -> DocSet {
        debug_assert!(self.words.is_empty() || self.list.is_empty(), "a document is beyond the end");
        if self.words.is_empty() { DocSet::from_iter(self.list) } else { DocSet::Bitmap(self.words) }
    }
}
