//! A search index over the documents stored on this node.

mod lengths;
mod records;
mod summaries;
mod analysis;
mod column;
mod graphs;
mod merges;
mod batch;
mod ranges;
mod term;
mod plan;
mod scores;
mod dictionary;
mod planner;
mod matches;
mod top;
mod nearest;
mod search;
mod changes;
mod report;

pub use analysis::AnalyzedDocument;
pub(crate) use matches::DocMatch;
pub use merges::MergeScheduler;
pub use search::DocumentReader;

use crate::definition::{FieldKind, IndexDefinition};
use crate::document::Document;
use crate::hits::SortValue;
use crate::inverted::count_terms;
use crate::postings::DocId;
use crate::stats::IndexStats;
use crate::vector::VectorStore;
use analysis::{AnalyzedValue, AnalyzedValues};
use column::FieldIndex;
use foldhash::quality::FixedState;
use protocol::Slot;
use records::DocTable;
use std::sync::Arc;

/// An optional filter that decides, by key name, whether the client may see a document.
pub type VisibilityFilter<'a> = Option<&'a dyn Fn(&[u8]) -> bool>;

/// A search index. Cloning it takes a copy-on-write snapshot.
#[derive(Clone)]
pub struct Index {
    definition: Arc<IndexDefinition>,
    seed: u64,
    hasher: FixedState,
    records: DocTable,
    /// One column per field, in schema order.
    columns: Vec<Arc<FieldIndex>>,
    /// The cumulative counters for additions and failures.
    history: IndexStats,
    released_bytes: u64,
}

struct TextField<'a> {
    column: &'a FieldIndex,
    /// The field's position in the schema.
    place: usize,
    number: u8,
    weight: f64,
}

impl Index {
    pub fn new(definition: Arc<IndexDefinition>, seed: u64) -> Index {
        Index {
            seed,
            hasher: FixedState::with_seed(seed),
            records: DocTable::new(),
            columns: definition.fields.iter().map(|field| Arc::new(FieldIndex::new(field, seed))).collect(),
            history: IndexStats::default(),
            released_bytes: 0,
            definition,
        }
    }

    /// Adds the new fields as empty columns. Every document must then be reindexed.
    ///
    /// Requires: `definition` [extends](IndexDefinition::extends) the current one.
    pub fn alter(&mut self, definition: Arc<IndexDefinition>) {
        let added = &definition.fields[self.columns.len()..];
        self.columns.extend(added.iter().map(|field| Arc::new(FieldIndex::new(field, self.seed))));
        self.definition = definition;
        self.history.failures = 0;
    }

    /// Inserts or replaces a document, and runs any due merges. If a value is invalid for its field, the whole document
    /// is left out and counted as a failure.
    pub fn put(&mut self, key: &[u8], document: Document) {
        self.apply(key, self.analyze(key, document));
        self.merge();
    }

    /// Stores an analyzed document. This is the fast part of [`Index::put`].
    ///
    /// Requires: no document has changed since the analysis.
    pub fn apply(&mut self, key: &[u8], AnalyzedDocument { doc, content }: AnalyzedDocument) {
        if let Err(error) = &content {
            self.history.failures += 1;
            self.history.last_failure = Some((error.to_string().into_bytes(), key.to_vec()));
        }
        let Ok(Some(AnalyzedValues { values, score, payload })) = content else { return self.remove(key) };
        let length = self.weigh(|field| match values.get(field.place) {
            Some(AnalyzedValue::Strings { summary, .. }) => summary.words.into(),
            Some(AnalyzedValue::Unchanged) => {
                field.column.summaries.get(doc).map_or(0, |known| known.words.into())
            }
            _ => 0,
        });
        if self.records.all.contains(doc) {
            self.records.set_length(doc, length);
        } else {
            self.records.insert(doc, key, self.history.additions, length);
            self.history.additions += 1;
        }
        self.set_values(doc, values);
        self.records.set_properties(
            doc,
            Some(score).filter(|&score| score != self.definition.score),
            payload,
        );
    }

    pub fn remove(&mut self, key: &[u8]) {
        let Some(doc) = self.records.find(key) else { return };
        self.set_values(doc, std::iter::repeat_with(|| AnalyzedValue::Null));
        let heap_bytes = self.records.heap_bytes;
        self.records.remove(doc);
        self.released_bytes += (heap_bytes - self.records.heap_bytes) as u64;
    }

    fn set_values(&mut self, doc: DocId, values: impl IntoIterator<Item = AnalyzedValue>) {
        for (column, value) in self.columns.iter_mut().zip(values) {
            if !column.has(doc, &value) {
                self.released_bytes += column.block_bytes(doc) as u64;
                Arc::make_mut(column).put(doc, value, &self.records);
            }
        }
    }

    fn text_fields(&self) -> impl Iterator<Item = TextField<'_>> {
        self.definition.fields.iter().zip(&self.columns).enumerate().filter_map(|(place, (field, column))| {
            match field.kind {
                FieldKind::Text { number, weight, .. } => Some(TextField { column, place, number, weight }),
                _ => None,
            }
        })
    }

    /// Returns the sum of `count` over all TEXT fields, weighted by each field's WEIGHT.
    fn weigh(&self, count: impl Fn(&TextField<'_>) -> u64) -> f64 {
        self.text_fields().fold(0.0, |sum, field| sum + count(&field) as f64 * field.weight)
    }

    fn all_vectors(&self) -> impl Iterator<Item = &VectorStore> {
        self.columns.iter().filter_map(|column| column.vectors.as_deref())
    }

    fn all_vectors_mut(&mut self) -> impl Iterator<Item = &mut VectorStore> {
        let columns = self.columns.iter_mut().filter(|column| column.vectors.is_some());
        columns.filter_map(|column| Arc::make_mut(column).vectors.as_deref_mut())
    }

    /// Applies one pending HNSW insertion or removal, which takes far longer than [`Index::put`]. Searches are correct
    /// even while updates are pending. Returns false if none was pending.
    pub fn update_graph(&mut self) -> bool {
        self.all_vectors_mut().any(VectorStore::update_graph)
    }

    /// Returns the number of bytes that [`Index::update_graph`] will free by dropping removed vectors, including
    /// vectors that shared their memory with a hash value.
    pub fn orphan_bytes(&self) -> usize {
        self.all_vectors().map(VectorStore::orphan_bytes).sum()
    }

    /// Returns the number of bytes that removed documents still occupy in the inverted indexes.
    pub fn dead_bytes(&self) -> usize {
        self.columns.iter().map(|column| column.terms.dead_bytes()).sum()
    }

    /// Returns the part of [`Index::dead_bytes`] that [`Index::merge`] will free.
    pub fn wasted_bytes(&self) -> usize {
        self.columns.iter().map(|column| column.terms.wasted_bytes()).sum()
    }

    /// Returns the cumulative size of the vectors and long strings that were replaced or removed. Values released after
    /// a snapshot was taken may stay in memory until that snapshot is dropped.
    pub fn released_bytes(&self) -> u64 {
        self.released_bytes
    }

    /// Returns the number of vectors waiting for [`Index::update_graph`]. Searches check these by brute force.
    pub fn unlinked_vectors(&self) -> usize {
        self.all_vectors().map(VectorStore::unlinked).sum()
    }

    /// Returns the total size of the vectors that share their memory with a hash value in the keyspace.
    pub fn shared_bytes(&self) -> usize {
        self.all_vectors().map(VectorStore::shared_bytes).sum()
    }

    pub fn len(&self) -> usize {
        self.records.slab.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.records.slab.iter().map(|(_, record)| &*record.key)
    }

    /// Returns a range that covers all document IDs. A document keeps its ID when it is updated.
    pub fn document_numbers(&self) -> std::ops::Range<u32> {
        0..self.records.slab.end() as u32
    }

    pub fn key_of(&self, number: u32) -> Option<&[u8]> {
        self.records.slab.get(number).map(|record| &*record.key)
    }

    pub(crate) fn number_of(&self, key: &[u8]) -> Option<DocId> {
        self.records.find(key)
    }

    /// Returns a document's sort value. For a string that is not SORTABLE, this is only a prefix.
    #[inline]
    pub(crate) fn sort_value(&self, doc: DocId, field: usize) -> SortValue<&[u8]> {
        self.columns.get(field).map_or(SortValue::Missing, |column| column.sort_value(doc))
    }

    /// If the field's value is an integer too large for a double, returns its exact value minus the rounded
    /// [`Index::sort_value`].
    #[inline]
    pub(crate) fn rest(&self, doc: DocId, field: usize) -> Option<i16> {
        self.columns.get(field)?.rests.get(doc).copied()
    }

    /// Whether `has_slot` is true for every document's slot. The cost does not depend on the number of documents.
    pub fn is_within(&self, has_slot: impl Fn(Slot) -> bool) -> bool {
        let mut from = 0;
        loop {
            let outside = (from..).map_while(Slot::new).find(|&slot| !has_slot(slot));
            match outside.and_then(|slot| self.records.next_slot(slot)) {
                Some(used) if has_slot(used) => from = used.get(),
                used => return used.is_none(),
            }
        }
    }

    /// Estimates the index's memory usage, excluding vectors that share their memory with a hash value in the keyspace.
    pub fn memory_bytes(&self) -> usize {
        self.document_bytes() + self.inverted_bytes() + self.vector_bytes()
    }

    fn document_bytes(&self) -> usize {
        self.records.memory_bytes() + self.columns.iter().map(|column| column.document_bytes()).sum::<usize>()
    }

    fn inverted_bytes(&self) -> usize {
        self.columns.iter().map(|column| column.inverted_bytes()).sum()
    }

    pub fn vector_bytes(&self) -> usize {
        self.all_vectors().map(VectorStore::memory_bytes).sum()
    }

    /// Returns the number of times a document was rejected because a field had an invalid value.
    pub fn failures(&self) -> u64 {
        self.history.failures
    }

    pub fn stats(&self) -> IndexStats {
        IndexStats {
            documents: self.len() as u64,
            words: count_terms(self.text_fields().map(|field| &field.column.terms)) as u64,
            records: self.columns.iter().map(|column| column.records() as u64).sum(),
            document_bytes: self.document_bytes() as u64,
            inverted_bytes: self.inverted_bytes() as u64,
            vector_bytes: self.vector_bytes() as u64,
            ..self.history.clone()
        }
    }
}
