//! A field of a schema.

use super::KeyType;
use super::vector::{self, VamanaParams};
use crate::arguments::{ArgCursor, keyword};
use crate::error::Error;
use crate::limits;
use crate::vector::{HnswParams, VectorSpace};
use std::sync::Arc;

/// A bit set of TEXT fields.
pub(crate) type TextFieldMask = u128;

/// The location of a value within a key: a hash field or a JSON path.
#[derive(Clone, Debug)]
pub(crate) struct FieldPath {
    /// The hash field's name, or the JSON path's source text.
    pub identifier: Vec<u8>,
    pub path: Option<Arc<json::Path>>,
}

impl PartialEq for FieldPath {
    fn eq(&self, other: &FieldPath) -> bool {
        self.identifier == other.identifier
    }
}

impl FieldPath {
    pub(crate) fn parse(identifier: &[u8], key_type: KeyType) -> Result<FieldPath, Error> {
        let path = match key_type {
            KeyType::Hash => None,
            KeyType::Json => Some(json::Path::parse(identifier).map_err(|_| Error::Path(identifier.into()))?),
        };
        Ok(FieldPath { identifier: identifier.to_vec(), path: path.map(Arc::new) })
    }

    pub(crate) fn select<'a>(&self, document: &'a json::Value) -> Vec<json::JsonValueView<'a>> {
        self.path.as_ref().map_or(Vec::new(), |path| path.select(document))
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum FieldKind {
    /// A TEXT field. `number` is its zero-based index among the schema's TEXT fields.
    Text {
        number: u8,
        weight: f64,
        is_stemmed: bool,
    },
    Tag {
        separator: Option<u8>,
        is_case_sensitive: bool,
    },
    Numeric,
    Geo,
    Vector {
        space: VectorSpace,
        hnsw: Option<HnswParams>,
    },
}

impl FieldKind {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector { .. } => "VECTOR",
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct SchemaField {
    pub location: FieldPath,
    /// The name by which queries refer to the field: its AS alias, or else its identifier.
    pub name: Vec<u8>,
    pub kind: FieldKind,
    pub is_sortable: bool,
    /// UNF: SORTBY compares the original values instead of lowercased ones.
    pub is_unnormalized: bool,
    /// Whether the field is searchable. NOINDEX sets this to false.
    pub is_indexed: bool,
    pub indexes_missing: bool,
    pub indexes_empty: bool,
    /// WITHSUFFIXTRIE. This affects only FT.INFO, because suffix queries work without a trie.
    pub has_suffix_trie: bool,
    pub is_phonetic: bool,
    pub vamana: Option<VamanaParams>,
}

impl SchemaField {
    /// Parses the alias, type and options that follow a field's identifier. `texts` is the number of TEXT fields
    /// already in the schema.
    pub(crate) fn parse(
        identifier: &[u8],
        cursor: &mut ArgCursor<'_>,
        key_type: KeyType,
        texts: usize,
    ) -> Result<SchemaField, Error> {
        let name = if cursor.flag("AS") { cursor.value("AS")? } else { identifier };
        let mut vamana = None;
        let kind = match keyword(cursor.next().ok_or_else(|| Error::NoFieldType(name.into()))?).as_str() {
            "TEXT" if texts == limits::TEXT_FIELDS => {
                return Err(Error::Limit { what: "TEXT fields", limit: limits::TEXT_FIELDS });
            }
            "TEXT" => FieldKind::Text { number: texts as u8, weight: 1.0, is_stemmed: true },
            "TAG" => FieldKind::Tag {
                separator: (key_type == KeyType::Hash).then_some(b','),
                is_case_sensitive: false,
            },
            "NUMERIC" => FieldKind::Numeric,
            "GEO" => FieldKind::Geo,
            "VECTOR" => vector::parse(cursor).inspect(|parsed| vamana = parsed.1)?.0,
            "GEOSHAPE" => return Err(Error::Unsupported("GEOSHAPE".into())),
            _ => return Err(Error::FieldType(name.into())),
        };
        let mut field = SchemaField {
            location: FieldPath::parse(identifier, key_type)?,
            name: name.to_vec(),
            kind,
            is_sortable: false,
            is_unnormalized: false,
            is_indexed: true,
            indexes_missing: false,
            indexes_empty: false,
            has_suffix_trie: false,
            is_phonetic: false,
            vamana,
        };
        while field.parse_option(cursor)? {}
        field.is_unnormalized |= field.is_sortable
            && (key_type == KeyType::Json
                || matches!(field.kind, FieldKind::Numeric | FieldKind::Tag { is_case_sensitive: true, .. }));
        Ok(field)
    }

    /// Returns this field's bit in a [`TextFieldMask`] set, or 0 if it is not a TEXT field.
    pub(crate) fn text_bit(&self) -> TextFieldMask {
        if let FieldKind::Text { number, .. } = self.kind { 1 << number } else { 0 }
    }

    /// Parses one field option. Returns false, consuming nothing, if the next argument is not an option of this field.
    fn parse_option(&mut self, cursor: &mut ArgCursor<'_>) -> Result<bool, Error> {
        let mut rest = ArgCursor(cursor.0);
        let Some(option) = rest.next() else { return Ok(false) };
        match (keyword(option).as_str(), &mut self.kind) {
            ("WEIGHT", FieldKind::Text { weight, .. }) => {
                *weight = rest.number_in("weight", 0.0..=f32::MAX.into())?
            }
            ("NOSTEM", FieldKind::Text { is_stemmed, .. }) => *is_stemmed = false,
            ("PHONETIC", FieldKind::Text { .. }) => {
                rest.one_of("PHONETIC", &["dm:en", "dm:fr", "dm:pt", "dm:es"], |name| name)?;
                self.is_phonetic = true;
            }
            ("SEPARATOR", FieldKind::Tag { separator, .. }) => match rest.value("SEPARATOR")? {
                &[byte] => *separator = Some(byte),
                other => return Err(Error::Separator(other.into())),
            },
            ("CASESENSITIVE", FieldKind::Tag { is_case_sensitive, .. }) => *is_case_sensitive = true,
            ("WITHSUFFIXTRIE", FieldKind::Text { .. } | FieldKind::Tag { .. }) => self.has_suffix_trie = true,
            ("INDEXEMPTY", FieldKind::Text { .. } | FieldKind::Tag { .. }) => self.indexes_empty = true,
            ("INDEXMISSING", _) => self.indexes_missing = true,
            (_, FieldKind::Vector { .. }) => return Ok(false),
            ("SORTABLE", _) => self.is_sortable = true,
            ("UNF", _) if self.is_sortable => self.is_unnormalized = true,
            ("NOINDEX", _) => self.is_indexed = false,
            _ => return Ok(false),
        }
        *cursor = rest;
        Ok(true)
    }
}
