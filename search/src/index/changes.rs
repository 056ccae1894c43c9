//! Tells whether a key has changed in a way that matters to a query.

use super::Index;
use super::analysis::Value;
use super::column::Column;
use crate::document::Document;
use crate::error::Error;
use crate::hits::{Hit, SortValue};
use crate::postings::DocId;
use crate::query::FieldSet;
use crate::request::{Request, SortKey};
use std::hash::{BuildHasher, Hash, Hasher};

impl Column {
    fn vectors_of(&self, doc: DocId) -> impl Iterator<Item = &[u8]> {
        self.vector_ids.of(doc).iter().filter_map(|&id| Some(self.vectors.as_ref()?.bytes(id)))
    }

    fn is_missing(&self, doc: DocId) -> Option<bool> {
        self.missing.as_ref().map(|missing| missing.contains(doc))
    }

    /// Whether no query can tell a value from that of a document.
    fn agrees(&self, doc: DocId, value: &Value) -> bool {
        match value {
            Value::Missing | Value::Null => {
                self.summaries.head(doc).is_none()
                    && self.numbers.of(doc).is_empty()
                    && self.vector_ids.of(doc).is_empty()
                    && self
                        .is_missing(doc)
                        .is_none_or(|is_missing| is_missing == matches!(value, Value::Missing))
            }
            Value::Vectors(vectors) => self.vectors_of(doc).eq(vectors.iter().map(|vector| &*vector.bytes)),
            _ => self.has(doc, value),
        }
    }
}

impl Index {
    /// Whether the index would keep the key with this content, and already has its values of these fields.
    pub(crate) fn is_current(&self, key: &[u8], document: &Document, fields: &FieldSet) -> bool {
        let analysis = self.analyze_only(key, document.clone(), Some(fields));
        let Ok(Some(content)) = analysis.content else { return false };
        let mut values = self.columns.iter().zip(&content.values).enumerate();
        values.all(|(place, (column, value))| !fields.contains(&place) || column.agrees(analysis.doc, value))
    }

    /// Returns an index of only this key, for a query that reads only these fields.
    pub(crate) fn of_one(&self, key: &[u8], document: Document, fields: &FieldSet) -> Index {
        let mut alone = Index::new(self.definition.clone(), self.seed);
        alone.apply(key, alone.analyze_only(key, document, Some(fields)));
        alone
    }

    /// Returns a hash of some fields of a document. Only snapshots of the same index agree on it.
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

    /// Gives a hit of this index the order of a later content of its key. Returns false if that does not match.
    pub fn update_hit(
        &self,
        request: &Request,
        hit: &mut Hit,
        later: &Document,
        is_late: &dyn Fn() -> bool,
    ) -> Result<bool, Error> {
        let fields = request.fields(&self.definition);
        // The text for SORTBY may have been read from the key, in a state between the two.
        let is_stored = |field: usize| !self.definition.fields[field].is_sortable;
        let has_stored_text = matches!((&hit.sort_value, request.sort_key), (SortValue::Text(_), Some(SortKey::Field(field))) if is_stored(field));
        if !has_stored_text && self.is_current(hit.key(), later, &fields) {
            return Ok(true);
        }
        let alone = self.of_one(hit.key(), later.clone(), &fields);
        let found = alone.search(request, None, &|_| Some(later.clone()), is_late)?.hits.pop();
        Ok(found.map(|found| hit.update(found)).is_some())
    }
}
