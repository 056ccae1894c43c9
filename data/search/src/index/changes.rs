//! Detects whether a key has changed in a way that affects a query.

use super::Index;
use super::analysis::AnalyzedValue;
use super::column::FieldIndex;
use crate::document::Document;
use crate::error::Error;
use crate::hits::{Hit, SortValue};
use crate::postings::DocId;
use crate::query::FieldSet;
use crate::request::{SearchRequest, SortKey};
use std::hash::{BuildHasher, Hash, Hasher};

impl FieldIndex {
    fn vectors_of(&self, doc: DocId) -> impl Iterator<Item = &[u8]> {
        self.vector_ids.of(doc).iter().filter_map(|&id| Some(self.vectors.as_ref()?.bytes(id)))
    }

    fn is_missing(&self, doc: DocId) -> Option<bool> {
        self.missing.as_ref().map(|missing| missing.contains(doc))
    }

    /// Whether `value` and the document's indexed value are indistinguishable to queries.
    fn agrees(&self, doc: DocId, value: &AnalyzedValue) -> bool {
        match value {
            AnalyzedValue::Missing | AnalyzedValue::Null => {
                self.summaries.head(doc).is_none()
                    && self.numbers.of(doc).is_empty()
                    && self.vector_ids.of(doc).is_empty()
                    && self
                        .is_missing(doc)
                        .is_none_or(|is_missing| is_missing == matches!(value, AnalyzedValue::Missing))
            }
            AnalyzedValue::Vectors(vectors) => {
                self.vectors_of(doc).eq(vectors.iter().map(|vector| &*vector.bytes))
            }
            _ => self.has(doc, value),
        }
    }
}

impl Index {
    /// Whether `document` is indexable, and its values for `fields` equal those already indexed for the key.
    pub(crate) fn is_current(&self, key: &[u8], document: &Document, fields: &FieldSet) -> bool {
        let analysis = self.analyze_only(key, document.clone(), Some(fields));
        let Ok(Some(content)) = analysis.content else { return false };
        let mut values = self.columns.iter().zip(&content.values).enumerate();
        values.all(|(place, (column, value))| !fields.contains(&place) || column.agrees(analysis.doc, value))
    }

    /// Builds a temporary index that contains only this key, for a query that reads only `fields`.
    pub(crate) fn of_one(&self, key: &[u8], document: Document, fields: &FieldSet) -> Index {
        let mut alone = Index::new(self.definition.clone(), self.seed);
        alone.apply(key, alone.analyze_only(key, document, Some(fields)));
        alone
    }

    /// Hashes the given fields of a document. Results are comparable only between snapshots of the same index.
    pub(crate) fn fingerprint(&self, doc: DocId, fields: &FieldSet) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        for column in fields.iter().filter_map(|&place| self.columns.get(place)) {
            let numbers = column.numbers.of(doc);
            (column.summaries.head(doc).map(|head| head.hash), column.is_missing(doc)).hash(&mut hasher);
            (numbers.len(), column.vector_ids.of(doc).len()).hash(&mut hasher);
            numbers.iter().for_each(|number| number.to_bits().hash(&mut hasher));
            column.vectors_of(doc).for_each(|bytes| bytes.hash(&mut hasher));
        }
        hasher.finish()
    }

    /// Updates a hit's sort value and distances from a newer version of its key. Returns false if that version does not
    /// match.
    pub fn update_hit(
        &self,
        request: &SearchRequest,
        hit: &mut Hit,
        later: &Document,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<bool, Error> {
        let fields = request.fields(&self.definition);
        // The index holds only a prefix of a text field that is not SORTABLE, so sorting by such a field reads the full
        // text from the key. The key may have changed before that read and changed back since. Refresh such a sort
        // value even if `later` agrees with the index.
        let is_stored = |field: usize| !self.definition.fields[field].is_sortable;
        let has_stored_text = matches!((&hit.sort_value, request.sort_key), (SortValue::Text(_), Some(SortKey::Field(field))) if is_stored(field));
        if !has_stored_text && self.is_current(hit.key(), later, &fields) {
            return Ok(true);
        }
        let alone = self.of_one(hit.key(), later.clone(), &fields);
        let found = alone.search(request, None, &|_| Some(later.clone()), is_timed_out)?.hits.pop();
        Ok(found.map(|found| hit.update(found)).is_some())
    }
}
