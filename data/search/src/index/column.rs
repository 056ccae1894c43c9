//! The index of one field.

use super::analysis::AnalyzedValue;
use super::records::DocTable;
use super::summaries::TextSummaries;
use crate::definition::{FieldKind, SchemaField};
use crate::doc_set::DocSet;
use crate::hits::SortValue;
use crate::inverted::{InvertedIndex, leading_bytes};
use crate::postings::DocId;
use crate::small_bytes::SmallBytes;
use crate::vector::{Vector, VectorId, VectorStore};
use blocks::shared::CowArc;
use blocks::slab::Slab;
use blocks::sorted::{KeyedId, SortedList};
use keyspace::types::allocated;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Maps each document to a list of values. Optimized for the common case of a single value.
#[derive(Clone, Default)]
pub(super) struct DocValues<T> {
    single: Slab<T>,
    several: Slab<Arc<[T]>>,
    heap_bytes: usize,
}

impl<T: Copy + Default> DocValues<T> {
    #[inline]
    pub(super) fn of(&self, doc: DocId) -> &[T] {
        let several = || self.several.get(doc).map_or(&[][..], |values| values);
        self.single.get(doc).map_or_else(several, std::slice::from_ref)
    }

    /// Whether no document has more than one value.
    pub(super) fn are_single(&self) -> bool {
        self.several.is_empty()
    }

    fn memory_bytes(&self) -> usize {
        self.single.memory_bytes() + self.several.memory_bytes() + self.heap_bytes
    }

    fn set(&mut self, doc: DocId, values: &[T]) {
        let bytes = |values: &[T]| {
            usize::from(values.len() > 1) * allocated(size_of::<[usize; 2]>() + size_of_val(values))
        };
        self.heap_bytes = self.heap_bytes + bytes(values) - bytes(self.of(doc));
        self.single.set(doc, (values.len() == 1).then(|| values[0]));
        self.several.set(doc, (values.len() > 1).then(|| values.into()));
    }
}

/// The index data for one schema field. Only the members that apply to the field's type are used.
#[derive(Clone, Default)]
pub(super) struct FieldIndex {
    pub terms: InvertedIndex,
    pub summaries: TextSummaries,
    /// The total word count of all entries in `summaries`.
    pub words: u64,
    distinct_terms: usize,
    sort_texts: Slab<SmallBytes>,
    sort_text_bytes: usize,
    /// NUMERIC values, or GEO coordinates encoded as GEOADD scores.
    pub numbers: DocValues<f64>,
    /// If a document's first number is an integer too large for a double, its exact value minus the double in
    /// `numbers`. Only aggregations use this, to recover the exact integer.
    pub rests: Slab<i16>,
    /// The documents sorted by number (one entry per distinct number) or by sort text, then by insertion order.
    order: SortedList<KeyedId>,
    pub vectors: Option<Box<VectorStore>>,
    pub vector_ids: DocValues<VectorId>,
    /// The documents that lack this field. `None` unless the field is declared with INDEXMISSING.
    pub missing: Option<CowArc<DocSet>>,
}

/// Maps a double to an integer that sorts the same way. 0.0 and -0.0 map to the same integer.
fn ordered(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

fn distinct_keys(numbers: &[f64]) -> Vec<u64> {
    let mut keys = Vec::from_iter(numbers.iter().copied().map(ordered));
    keys.sort_unstable();
    keys.dedup();
    keys
}

impl FieldIndex {
    pub(super) fn new(field: &SchemaField, seed: u64) -> FieldIndex {
        let vectors = match field.kind {
            FieldKind::Vector { space, hnsw } => Some(Box::new(VectorStore::new(space, hnsw, seed))),
            _ => None,
        };
        let missing = field.indexes_missing.then(|| CowArc::new(DocSet::Bitmap(Vec::new())));
        FieldIndex { vectors, missing, ..FieldIndex::default() }
    }

    /// Returns the size of the structures that look up documents by value, excluding vectors.
    pub(super) fn inverted_bytes(&self) -> usize {
        let missing = self.missing.as_deref().map_or(0, DocSet::memory_bytes);
        self.terms.memory_bytes() + self.order.memory_bytes() + missing
    }

    /// Returns the size of the structures that look up values by document.
    pub(super) fn document_bytes(&self) -> usize {
        let strings = self.summaries.memory_bytes() + self.sort_texts.memory_bytes() + self.sort_text_bytes;
        strings + self.numbers.memory_bytes() + self.rests.memory_bytes() + self.vector_ids.memory_bytes()
    }

    /// Returns the size of a document's separately allocated values: its vectors and long sort text.
    pub(super) fn block_bytes(&self, doc: DocId) -> usize {
        let vector_bytes = self.vectors.as_ref().map_or(0, |vectors| vectors.space().vector_bytes());
        self.vector_ids.of(doc).len() * vector_bytes
            + self.sort_texts.get(doc).map_or(0, SmallBytes::heap_bytes)
    }

    /// Returns the number of (document, term) and (document, number) pairs.
    pub(super) fn records(&self) -> usize {
        self.distinct_terms + self.order.len() - self.sort_texts.len()
    }

    /// Whether the document is known to have this value already, so that [`FieldIndex::put`] can be skipped.
    pub(super) fn has(&self, doc: DocId, value: &AnalyzedValue) -> bool {
        match value {
            AnalyzedValue::Unchanged => true,
            AnalyzedValue::Numbers(numbers, rest) => {
                !numbers.is_empty() && self.numbers.of(doc) == numbers && self.rests.get(doc) == rest.as_ref()
            }
            _ => false,
        }
    }

    /// Replaces a document's value. [`AnalyzedValue::Null`] removes the document. Requires: [`FieldIndex::has`] is false for this
    /// value.
    pub(super) fn put(&mut self, doc: DocId, value: AnalyzedValue, records: &DocTable) {
        if let Some(missing) = &mut self.missing {
            missing.edit(DocSet::memory_bytes).set(doc, matches!(value, AnalyzedValue::Missing));
        }
        if let Some(old) = self.summaries.get(doc) {
            self.terms.remove(doc, old.segment_bytes as usize);
            self.words -= u64::from(old.words);
            self.distinct_terms -= old.distinct_terms as usize;
        }
        self.rests.set(doc, if let AnalyzedValue::Numbers(_, rest) = value { rest } else { None });
        match value {
            AnalyzedValue::Strings { summary, segment, sort_text } => {
                self.terms.insert(doc, segment);
                self.words += u64::from(summary.words);
                self.distinct_terms += summary.distinct_terms as usize;
                self.summaries.put(doc, summary);
                self.set_ordered(doc, &[], sort_text, records);
            }
            AnalyzedValue::Numbers(numbers, _) => self.set_ordered(doc, &numbers, None, records),
            AnalyzedValue::Vectors(vectors) => self.set_vectors(doc, vectors),
            _ => {
                self.summaries.remove(doc);
                self.set_ordered(doc, &[], None, records);
                self.set_vectors(doc, Vec::new());
            }
        }
    }

    /// Returns the sort keys under which a document is stored in `order`.
    fn keys(&self, doc: DocId) -> Vec<u64> {
        self.sort_texts
            .get(doc)
            .map_or_else(|| distinct_keys(self.numbers.of(doc)), |text| vec![leading_bytes(text)])
    }

    fn set_ordered(&mut self, id: DocId, numbers: &[f64], text: Option<SmallBytes>, records: &DocTable) {
        let is_before = |texts: &Slab<SmallBytes>, other: KeyedId, key: u64| {
            let rest = |doc| (texts.get(doc).map(|text| &**text), records.slab[doc].sequence);
            other.key < key || other.key == key && rest(other.id) < rest(id)
        };
        for key in self.keys(id) {
            self.order.remove(|other| is_before(&self.sort_texts, other, key));
        }
        self.sort_text_bytes += text.as_ref().map_or(0, SmallBytes::heap_bytes);
        self.sort_text_bytes -= self.sort_texts.get(id).map_or(0, SmallBytes::heap_bytes);
        self.sort_texts.set(id, text);
        self.numbers.set(id, numbers);
        for key in self.keys(id) {
            self.order.insert(KeyedId { key, id }, |other| is_before(&self.sort_texts, other, key));
        }
    }

    /// Replaces a document's vectors by removing the old ones and adding the new ones. Graph updates are deferred, so a
    /// vector that is removed and immediately added again keeps its HNSW node.
    fn set_vectors(&mut self, doc: DocId, new: Vec<Vector>) {
        let Some(vectors) = &mut self.vectors else { return };
        self.vector_ids.of(doc).iter().for_each(|&id| vectors.remove(doc, id));
        let ids = Vec::from_iter(new.into_iter().map(|vector| vectors.put(doc, vector)));
        self.vector_ids.set(doc, &ids);
    }

    /// Returns the entries in `range`, as slices. A document appears once for each of its matching numbers.
    pub(super) fn in_range<'a>(
        &'a self,
        range: &RangeInclusive<f64>,
    ) -> impl DoubleEndedIterator<Item = &'a [KeyedId]> + use<'a> {
        self.with_keys(ordered(*range.start()), ordered(*range.end()))
    }

    fn with_keys(&self, first: u64, last: u64) -> impl DoubleEndedIterator<Item = &[KeyedId]> {
        self.order.between(move |item| item.key < first, move |item| item.key <= last)
    }

    /// Returns the documents that have a sort value, in ascending order. Documents with no number in `range` may be
    /// skipped.
    pub(super) fn sorted(
        &self,
        range: Option<RangeInclusive<f64>>,
    ) -> impl DoubleEndedIterator<Item = DocId> {
        let are_single = self.numbers.are_single();
        let (first, last) = range
            .filter(|_| are_single)
            .map_or((0, u64::MAX), |range| (ordered(*range.start()), ordered(*range.end())));
        let is_first = move |item: &&KeyedId| are_single || ordered(self.numbers.of(item.id)[0]) == item.key;
        self.with_keys(first, last).flatten().filter(is_first).map(|item| item.id)
    }

    /// Returns a document's sort value. For a string that is not SORTABLE, this is only a prefix.
    #[inline]
    pub(super) fn sort_value(&self, doc: DocId) -> SortValue<&[u8]> {
        if let Some(text) = self.sort_texts.get(doc) {
            SortValue::Text(text)
        } else if let Some(number) = self.numbers.of(doc).first() {
            SortValue::Number(number + 0.0)
        } else {
            self.summaries.head(doc).map_or(SortValue::Missing, |head| SortValue::Text(head.start()))
        }
    }
}
