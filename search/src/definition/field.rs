//! A field of a schema.

use super::KeyType;
use crate::arguments::{Cursor, keyword, unsupported};
use crate::error::Error;
use crate::limits;
use crate::vector::{Element, Hnsw, Metric, Space};
use std::sync::Arc;

/// Where a value is in a key.
#[derive(Clone, Debug)]
pub struct Location {
    /// The name of a field of a hash, or the text of a path.
    pub identifier: Vec<u8>,
    pub path: Option<Arc<json::Path>>,
}

impl PartialEq for Location {
    fn eq(&self, other: &Location) -> bool {
        self.identifier == other.identifier
    }
}

impl Location {
    pub fn parse(identifier: &[u8], key_type: KeyType) -> Result<Location, Error> {
        let path = match key_type {
            KeyType::Hash => None,
            KeyType::Json => Some(json::Path::parse(identifier).map_err(|_| Error::Path(identifier.into()))?),
        };
        Ok(Location { identifier: identifier.to_vec(), path: path.map(Arc::new) })
    }

    pub fn select<'a>(&self, document: &'a json::Value) -> Vec<json::View<'a>> {
        self.path.as_ref().map_or(Vec::new(), |path| path.select(document))
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Kind {
    /// `number` counts the TEXT fields before this one.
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
        space: Space,
        hnsw: Option<Hnsw>,
    },
}

impl Kind {
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Text { .. } => "TEXT",
            Kind::Tag { .. } => "TAG",
            Kind::Numeric => "NUMERIC",
            Kind::Geo => "GEO",
            Kind::Vector { .. } => "VECTOR",
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Field {
    pub location: Location,
    /// The name in queries.
    pub name: Vec<u8>,
    pub kind: Kind,
    pub is_sortable: bool,
    /// UNF: SORTBY compares the values as they are, not in lower case.
    pub is_unnormalized: bool,
    /// False with NOINDEX.
    pub is_indexed: bool,
    pub indexes_missing: bool,
    pub indexes_empty: bool,
    /// WITHSUFFIXTRIE, which only FT.INFO shows. Suffixes are found without it.
    pub has_suffix_trie: bool,
}

impl Field {
    /// Parses what follows the identifier. `texts` is the number of TEXT fields before this one.
    pub fn parse(
        identifier: &[u8],
        cursor: &mut Cursor<'_>,
        key_type: KeyType,
        texts: usize,
    ) -> Result<Field, Error> {
        let name = if cursor.flag("AS") { cursor.value("AS")? } else { identifier };
        let kind = match keyword(cursor.next().ok_or_else(|| Error::NoFieldType(name.into()))?).as_str() {
            "TEXT" if texts == limits::TEXT_FIELDS => {
                return Err(Error::Limit { what: "TEXT fields", limit: limits::TEXT_FIELDS });
            }
            "TEXT" => Kind::Text { number: texts as u8, weight: 1.0, is_stemmed: true },
            "TAG" => {
                Kind::Tag { separator: (key_type == KeyType::Hash).then_some(b','), is_case_sensitive: false }
            }
            "NUMERIC" => Kind::Numeric,
            "GEO" => Kind::Geo,
            "VECTOR" => parse_vector(cursor)?,
            "GEOSHAPE" => return Err(Error::Unsupported("GEOSHAPE".into())),
            _ => return Err(Error::FieldType(name.into())),
        };
        let mut field = Field {
            location: Location::parse(identifier, key_type)?,
            name: name.to_vec(),
            kind,
            is_sortable: false,
            is_unnormalized: false,
            is_indexed: true,
            indexes_missing: false,
            indexes_empty: false,
            has_suffix_trie: false,
        };
        while field.parse_option(cursor)? {}
        field.is_unnormalized |= field.is_sortable
            && matches!(field.kind, Kind::Numeric | Kind::Tag { is_case_sensitive: true, .. });
        Ok(field)
    }

    /// Returns false if the next argument is not an option of this field.
    fn parse_option(&mut self, cursor: &mut Cursor<'_>) -> Result<bool, Error> {
        let mut rest = Cursor(cursor.0);
        let Some(option) = rest.next() else { return Ok(false) };
        match (keyword(option).as_str(), &mut self.kind) {
            ("WEIGHT", Kind::Text { weight, .. }) => {
                *weight = rest.number_in("weight", 0.0..=f32::MAX.into())?
            }
            ("NOSTEM", Kind::Text { is_stemmed, .. }) => *is_stemmed = false,
            ("PHONETIC", Kind::Text { .. }) => return Err(Error::Unsupported("PHONETIC".into())),
            ("SEPARATOR", Kind::Tag { separator, .. }) => match rest.value("SEPARATOR")? {
                &[byte] => *separator = Some(byte),
                other => return Err(Error::Separator(other.into())),
            },
            ("CASESENSITIVE", Kind::Tag { is_case_sensitive, .. }) => *is_case_sensitive = true,
            ("WITHSUFFIXTRIE", Kind::Text { .. } | Kind::Tag { .. }) => self.has_suffix_trie = true,
            ("INDEXEMPTY", Kind::Text { .. } | Kind::Tag { .. }) => self.indexes_empty = true,
            ("INDEXMISSING", _) => self.indexes_missing = true,
            (_, Kind::Vector { .. }) => return Ok(false),
            ("SORTABLE", _) => self.is_sortable = true,
            ("UNF", _) if self.is_sortable => self.is_unnormalized = true,
            ("NOINDEX", _) => self.is_indexed = false,
            _ => return Ok(false),
        }
        *cursor = rest;
        Ok(true)
    }
}

fn parse_vector(cursor: &mut Cursor<'_>) -> Result<Kind, Error> {
    let algorithm = cursor.value("vector similarity algorithm")?;
    let (algorithm, mut hnsw) = match keyword(algorithm).as_str() {
        "FLAT" => ("FLAT", None),
        "HNSW" => ("HNSW", Some(Hnsw::default())),
        _ => return Err(unsupported("the vector algorithm", algorithm)),
    };
    let mut cursor = Cursor(cursor.list("vector similarity number of parameters")?);
    let (mut element, mut dimensions, mut metric) = (None, None, None);
    while let Some(parameter) = cursor.next() {
        match (keyword(parameter).as_str(), &mut hnsw) {
            ("TYPE", _) => element = Some(one_of(&mut cursor, "TYPE", &Element::ALL, Element::name)?),
            ("DISTANCE_METRIC", _) => {
                metric = Some(one_of(&mut cursor, "DISTANCE_METRIC", &Metric::ALL, Metric::name)?);
            }
            ("DIM", _) => dimensions = Some(cursor.count_in("DIM", 1..=limits::DIMENSIONS)?),
            // Hints for allocations.
            ("INITIAL_CAP", _) => _ = cursor.count("INITIAL_CAP")?,
            ("BLOCK_SIZE", _) => _ = cursor.count("BLOCK_SIZE")?,
            ("M", Some(hnsw)) => hnsw.m = cursor.count_in("M", 2..=limits::LINKS)?,
            ("EF_CONSTRUCTION", Some(hnsw)) => {
                hnsw.ef_construction = cursor.count_in("EF_CONSTRUCTION", 1..=usize::MAX)?;
            }
            ("EF_RUNTIME", Some(hnsw)) => hnsw.ef_runtime = cursor.count_in("EF_RUNTIME", 1..=usize::MAX)?,
            ("EPSILON", Some(hnsw)) => hnsw.epsilon = cursor.number_in("EPSILON", 0.0..=f64::MAX)?,
            _ => return Err(Error::VectorParameter(algorithm, parameter.into())),
        }
    }
    let missing = |parameter| Error::MissingVectorParameter(algorithm, parameter);
    let space = Space {
        element: element.ok_or(missing("TYPE"))?,
        dimensions: dimensions.ok_or(missing("DIM"))?,
        metric: metric.ok_or(missing("DISTANCE_METRIC"))?,
    };
    Ok(Kind::Vector { space, hnsw })
}

fn one_of<T: Copy>(
    cursor: &mut Cursor<'_>,
    option: &'static str,
    choices: &[T],
    name: fn(T) -> &'static str,
) -> Result<T, Error> {
    let value = cursor.value(option)?;
    let choice = choices.iter().find(|&&choice| value.eq_ignore_ascii_case(name(choice).as_bytes()));
    choice.copied().ok_or_else(|| unsupported(option, value))
}
