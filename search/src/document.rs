//! The values of a key that an index needs. They are taken under the lock of a slot, and analyzed after it.

use crate::definition::{Definition, Field, Kind};
use crate::error::Misfit;
use crate::vector::Space;
use keyspace::thin::SharedBytes;
use keyspace::types::hash::HashValue;

/// The value of a key.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// Fields that have expired at `now_ms` are hidden.
    Hash {
        hash: &'a HashValue,
        now_ms: i64,
    },
    Json(&'a json::Value),
}

/// The value of a field.
#[derive(Debug)]
pub(crate) enum Raw {
    Missing,
    /// The value in a hash, or the strings or the vector in JSON. JSON's null has none.
    Strings(Vec<SharedBytes>),
    Numbers(Vec<f64>),
}

#[derive(Debug)]
pub struct Document {
    /// In the order of the schema.
    pub(crate) values: Result<Vec<Raw>, Misfit>,
}

impl Document {
    /// Shares or copies the values of the definition's fields.
    pub fn extract(definition: &Definition, source: Source<'_>) -> Document {
        let value_of = |field: &Field| match source {
            Source::Hash { hash, now_ms } => {
                let value = hash.live(now_ms).share(&field.location.identifier);
                Ok(value.map_or(Raw::Missing, |value| Raw::Strings(vec![value])))
            }
            Source::Json(document) => from_json(field, &field.location.select(document)),
        };
        Document { values: definition.fields.iter().map(value_of).collect() }
    }
}

fn from_json(field: &Field, matches: &[json::View<'_>]) -> Result<Raw, Misfit> {
    if matches.is_empty() {
        return Ok(Raw::Missing);
    }
    let mut values = Vec::new();
    for &value in matches {
        match value.elements() {
            Some(elements) => values.extend(elements),
            None => values.push(value),
        }
    }
    if let Kind::Vector { space, .. } = &field.kind {
        return match matches {
            [only] if only.is_null() => Ok(Raw::Strings(Vec::new())),
            [first, _, ..] if first.elements().is_some() => Err(Misfit::SeveralVectors((&field.name).into())),
            _ => vector_from_json(field, space, &values),
        };
    }
    let values = values.into_iter().filter(|value| !value.is_null());
    let raw = match field.kind {
        Kind::Numeric => values.map(json::View::as_f64).collect::<Option<_>>().map(Raw::Numbers),
        _ => values.map(|value| string_from_json(field, value)).collect::<Option<_>>().map(Raw::Strings),
    };
    raw.ok_or_else(|| Misfit::JsonType((&field.name).into()))
}

fn string_from_json(field: &Field, value: json::View<'_>) -> Option<SharedBytes> {
    let text = match (value.as_bool(), field.kind) {
        (Some(true), Kind::Tag { .. }) => "true",
        (Some(false), Kind::Tag { .. }) => "false",
        _ => value.as_str()?,
    };
    Some(SharedBytes::copy_of(text.as_bytes()))
}

fn vector_from_json(field: &Field, space: &Space, components: &[json::View<'_>]) -> Result<Raw, Misfit> {
    if components.len() != space.dimensions {
        return Err(Misfit::VectorLength(components.len(), space.dimensions));
    }
    let mut bytes = Vec::with_capacity(space.vector_bytes());
    for component in components {
        let number = component.as_f64().ok_or_else(|| Misfit::JsonType((&field.name).into()))?;
        space.element.append(number, &mut bytes);
    }
    Ok(Raw::Strings(vec![SharedBytes::copy_of(&bytes)]))
}
