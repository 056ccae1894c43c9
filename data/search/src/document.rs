//! The values that an index needs from a key. They are extracted while the key's slot is locked, and analyzed
//! (tokenized or parsed) after the lock is released.

use crate::definition::{DocumentProperties, FieldKind, IndexDefinition, SchemaField};
use crate::error::DocumentError;
use crate::expression::Value;
use crate::vector::VectorSpace;
use keyspace::thin::SharedBytes;
use keyspace::types::hash::HashValue;

/// Pessimistic estimates of how many bytes a document adds to the index: per field, and per byte of text (assuming that
/// every word is new).
const GROWTH_PER_FIELD: usize = 256;
const GROWTH_PER_BYTE: usize = 24;

/// The value of a key.
#[derive(Clone, Copy)]
pub enum SourceValue<'a> {
    /// A hash. Fields that have expired by `now_ms` are treated as missing.
    Hash {
        hash: &'a HashValue,
        now_ms: i64,
    },
    Json(&'a json::Value),
}

/// A field's value before analysis.
#[derive(Clone, Debug)]
pub(crate) enum RawFieldValue {
    Missing,
    /// A hash field's value, or the strings or vectors at a JSON path. Empty for JSON null.
    Strings(Vec<SharedBytes>),
    /// JSON numbers as doubles, plus the [rounding error](Value::rest) of the first number if it is an integer too
    /// large for a double.
    Numbers(Vec<f64>, Option<i16>),
}

#[derive(Clone, Debug)]
pub struct Document {
    content: ExtractedValues,
    growth_bytes: usize,
}

#[derive(Clone, Debug)]
enum ExtractedValues {
    /// A hash's values: the schema fields in order, and the inputs for options such as FILTER.
    Fields(Vec<RawFieldValue>, Vec<Option<SharedBytes>>),
    /// A JSON document that shares memory with the key. Paths are evaluated after the slot lock is released, because a
    /// path with many matches can be slow.
    Json(json::Value),
}

impl Document {
    /// Extracts the values to index. For a hash, shares or copies the fields that `definition` uses. For JSON, shares
    /// the whole document.
    pub fn extract(definition: &IndexDefinition, source: SourceValue<'_>) -> Document {
        let mut growth_bytes = GROWTH_PER_FIELD * (1 + definition.fields.len());
        let content = match source {
            SourceValue::Hash { hash, now_ms } => {
                let value_of = |field: &SchemaField| {
                    let Some(value) = hash.live(now_ms).share(&field.location.identifier) else {
                        return RawFieldValue::Missing;
                    };
                    growth_bytes += match field.kind {
                        FieldKind::Tag { .. } | FieldKind::Text { .. } => GROWTH_PER_BYTE * value.len(),
                        _ => value.len(),
                    };
                    RawFieldValue::Strings(vec![value])
                };
                let values = definition.fields.iter().map(value_of).collect();
                let inputs = definition.rules.inputs.iter();
                let inputs =
                    Vec::from_iter(inputs.map(|input| hash.live(now_ms).share(&input.location.identifier)));
                growth_bytes += inputs.iter().flatten().map(|value| value.len()).sum::<usize>();
                ExtractedValues::Fields(values, inputs)
            }
            SourceValue::Json(root) => {
                growth_bytes += GROWTH_PER_BYTE * root.memory_bytes();
                ExtractedValues::Json(root.clone())
            }
        };
        Document { content, growth_bytes }
    }

    /// Returns an upper estimate of the index memory needed for this document.
    pub fn growth_bytes(&self) -> usize {
        self.growth_bytes
    }

    /// Returns the document's language, score and payload, or `None` if the index's FILTER rejects it.
    pub(crate) fn properties(&self, definition: &IndexDefinition, key: &[u8]) -> Option<DocumentProperties> {
        let row = definition.rules.inputs.iter().enumerate().map(|(place, input)| match &self.content {
            ExtractedValues::Fields(_, inputs) => Some(Value::Text(inputs.get(place)?.as_ref()?.to_vec())),
            ExtractedValues::Json(root) => input.location.select(root).first().map(|&value| value.into()),
        });
        definition.properties(key, row.map(|value| value.unwrap_or(Value::Missing)).collect())
    }

    /// Returns the values in the order of the schema.
    pub(crate) fn into_values(
        self,
        definition: &IndexDefinition,
    ) -> Result<Vec<RawFieldValue>, DocumentError> {
        match self.content {
            ExtractedValues::Fields(values, _) => Ok(values),
            ExtractedValues::Json(root) => definition
                .fields
                .iter()
                .map(|field| from_json(field, &field.location.select(&root)))
                .collect(),
        }
    }
}

fn from_json(
    field: &SchemaField,
    matches: &[json::JsonValueView<'_>],
) -> Result<RawFieldValue, DocumentError> {
    if matches.is_empty() {
        return Ok(RawFieldValue::Missing);
    }
    let mut values = Vec::new();
    for &value in matches {
        match value.elements() {
            Some(elements) => values.extend(elements),
            None => values.push(value),
        }
    }
    if let FieldKind::Vector { space, .. } = &field.kind {
        let arrays =
            matches.iter().filter(|value| !value.is_null()).map(|value| value.elements().map(Vec::from_iter));
        // If the matches are not all arrays, treat them as the components of a single vector.
        let vectors = arrays.collect::<Option<Vec<_>>>().unwrap_or_else(|| vec![values]);
        let vectors = vectors.iter().map(|components| vector_from_json(field, space, components));
        return vectors.collect::<Result<_, _>>().map(RawFieldValue::Strings);
    }
    let values = values.iter().copied().filter(|value| !value.is_null());
    let raw = match field.kind {
        FieldKind::Numeric => {
            let numbers = values.clone().map(json::JsonValueView::as_f64).collect::<Option<_>>();
            numbers.map(|numbers| {
                RawFieldValue::Numbers(numbers, values.take(1).find_map(|first| Value::from(first).rest()))
            })
        }
        _ => values
            .map(|value| string_from_json(field, value))
            .collect::<Option<_>>()
            .map(RawFieldValue::Strings),
    };
    raw.ok_or_else(|| DocumentError::JsonType((&field.name).into()))
}

fn string_from_json(field: &SchemaField, value: json::JsonValueView<'_>) -> Option<SharedBytes> {
    let text = match (value.as_bool(), field.kind) {
        (Some(true), FieldKind::Tag { .. }) => "true",
        (Some(false), FieldKind::Tag { .. }) => "false",
        _ => value.as_str()?,
    };
    Some(SharedBytes::copy_of(text.as_bytes()))
}

fn vector_from_json(
    field: &SchemaField,
    space: &VectorSpace,
    components: &[json::JsonValueView<'_>],
) -> Result<SharedBytes, DocumentError> {
    if components.len() != space.dimensions {
        return Err(DocumentError::VectorLength(components.len(), space.dimensions));
    }
    let mut bytes = Vec::with_capacity(space.vector_bytes());
    for component in components {
        let number = component.as_f64().ok_or_else(|| DocumentError::JsonType((&field.name).into()))?;
        space.element.append(number, &mut bytes);
    }
    Ok(SharedBytes::copy_of(&bytes))
}
