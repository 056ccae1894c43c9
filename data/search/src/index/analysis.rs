//! Converts a document's values to numbers, vectors and single-document segments of the inverted index. Analysis does
//! not modify the index, so it can fail safely and needs no lock.

use super::Index;
use super::summaries::{GAP, TextFingerprint, TextSummary};
use crate::definition::{FieldKind, SchemaField};
use crate::document::{Document, RawFieldValue};
use crate::error::DocumentError;
use crate::expression;
use crate::inverted::{Segment, SegmentWriter, Term, WordForm};
use crate::limits;
use crate::postings::DocId;
use crate::query::FieldSet;
use crate::small_bytes::SmallBytes;
use crate::vector::{Vector, VectorSpace};
use crate::words::{self, Language, MIN_STEMMED_BYTES, lower_case};
use blocks::shared::TransientMemoryGuard;
use keyspace::thin::SharedBytes;
use keyspace::types::geo::Point;
use keyspace::types::number::parse_double;
use std::hash::{BuildHasher, Hash, Hasher};

/// The approximate memory needed to analyze a text, as a multiple of its size.
const MEMORY_FACTOR: usize = 12;

pub(super) enum AnalyzedValue {
    Missing,
    /// JSON's null, or an empty array.
    Null,
    /// The field needs no reindexing: the same strings are already indexed, or the analysis skipped the field.
    Unchanged,
    Strings {
        summary: TextSummary,
        segment: Segment,
        sort_text: Option<SmallBytes>,
    },
    /// The field's numbers as doubles. If the first is an integer too large for a double, the second member holds its
    /// [rounding error](expression::Value::rest), so that the exact value can be recovered.
    Numbers(Vec<f64>, Option<i16>),
    /// The field's distinct vectors.
    Vectors(Vec<Vector>),
}

pub(super) struct AnalyzedValues {
    /// One value per field, in schema order.
    pub values: Vec<AnalyzedValue>,
    pub score: f64,
    pub payload: Option<SmallBytes>,
}

/// A document that is ready for [`Index::apply`].
pub struct AnalyzedDocument {
    /// The document's existing ID, or the ID that it will be assigned.
    pub(super) doc: DocId,
    /// `None` if the definition's FILTER rejects the document.
    pub(super) content: Result<Option<AnalyzedValues>, DocumentError>,
}

impl Index {
    /// Prepares a document for indexing. This is the slow, read-only part of [`Index::put`].
    pub fn analyze(&self, key: &[u8], document: Document) -> AnalyzedDocument {
        self.analyze_only(key, document, None)
    }

    /// Like [`Index::analyze`], but if `fields` is set, skips the TEXT and TAG fields that are not in it.
    pub(super) fn analyze_only(
        &self,
        key: &[u8],
        document: Document,
        fields: Option<&FieldSet>,
    ) -> AnalyzedDocument {
        let doc = self.records.find(key).unwrap_or_else(|| self.records.next_number());
        let content = document.properties(&self.definition, key).map(|properties| {
            let analyzer = Analyzer { index: self, doc, language: properties.language, fields };
            let raws = document.into_values(&self.definition)?.into_iter().enumerate();
            Ok(AnalyzedValues {
                values: raws.map(|(place, raw)| analyzer.value(place, raw)).collect::<Result<_, _>>()?,
                score: properties.score,
                payload: properties.payload.as_deref().map(SmallBytes::new),
            })
        });
        AnalyzedDocument { doc, content: content.transpose() }
    }
}

struct Analyzer<'a> {
    index: &'a Index,
    doc: DocId,
    language: Language,
    fields: Option<&'a FieldSet>,
}

impl Analyzer<'_> {
    fn value(&self, place: usize, raw: RawFieldValue) -> Result<AnalyzedValue, DocumentError> {
        let field = &self.index.definition.fields[place];
        let strings = match raw {
            RawFieldValue::Missing => return Ok(AnalyzedValue::Missing),
            RawFieldValue::Numbers(numbers, rest) if field.kind == FieldKind::Numeric => {
                return Ok(AnalyzedValue::Numbers(numbers, rest));
            }
            RawFieldValue::Numbers(..) => return Err(DocumentError::JsonType((&field.name).into())),
            RawFieldValue::Strings(strings) if strings.is_empty() => return Ok(AnalyzedValue::Null),
            RawFieldValue::Strings(strings) => strings,
        };
        match field.kind {
            // Numbers arrive as strings only from hashes, where a field has exactly one value.
            FieldKind::Numeric => {
                let value = expression::Value::parse_number(&strings[0]);
                let value = value.ok_or_else(|| DocumentError::Number((&*strings[0]).into()))?;
                Ok(AnalyzedValue::Numbers(Vec::from_iter(value.number()), value.rest()))
            }
            FieldKind::Geo => {
                let scores = strings
                    .iter()
                    .map(|text| geo_score(text).ok_or_else(|| DocumentError::Geo((&**text).into())));
                Ok(AnalyzedValue::Numbers(scores.collect::<Result<_, _>>()?, None))
            }
            FieldKind::Vector { space, .. } => vectors(&space, strings),
            _ if self.fields.is_some_and(|fields| !fields.contains(&place)) => Ok(AnalyzedValue::Unchanged),
            FieldKind::Tag { .. } | FieldKind::Text { .. } => {
                self.strings(place, &strings).ok_or_else(|| DocumentError::Words((&field.name).into()))
            }
        }
    }

    /// Analyzes a TEXT or TAG value. Returns `None` if it exceeds a limit. Requires: `strings` is not empty.
    fn strings(&self, place: usize, strings: &[SharedBytes]) -> Option<AnalyzedValue> {
        let field = &self.index.definition.fields[place];
        let mut hasher = self.index.hasher.build_hasher();
        strings.iter().for_each(|text| (self.language, &**text).hash(&mut hasher));
        let mut summary = TextSummary {
            head: TextFingerprint::new(hasher.finish(), &strings[0]),
            ..TextSummary::default()
        };
        if self.index.columns[place]
            .summaries
            .head(self.doc)
            .is_some_and(|known| known.hash == summary.head.hash)
        {
            return Some(AnalyzedValue::Unchanged);
        }
        let bytes = Some(strings.iter().map(|text| text.len()).sum::<usize>())
            .filter(|&bytes| bytes <= limits::FIELD_BYTES)?;
        let _memory = TransientMemoryGuard::new(bytes * MEMORY_FACTOR);
        let segment = match field.kind {
            _ if !field.is_indexed => Segment::default(),
            FieldKind::Tag { separator, is_case_sensitive } => {
                self.invert_tags(&tags(field, strings, separator, is_case_sensitive))?
            }
            _ => self.invert_words(field, self.words(field, strings)?, &mut summary),
        };
        let first = &strings[0];
        summary.gaps = (strings.len() - 1).min(limits::WORDS as usize) as u32;
        summary.distinct_terms = segment.len() as u32;
        summary.segment_bytes = u32::try_from(segment.memory_bytes()).ok()?;
        let sort_text = field.is_sortable.then(|| {
            if field.is_unnormalized {
                SmallBytes::new(first)
            } else {
                SmallBytes::new(&lower_case(first.to_vec()))
            }
        });
        Some(AnalyzedValue::Strings { summary, segment, sort_text })
    }

    /// Returns the words with their positions, or `None` if there are too many.
    fn words(&self, field: &SchemaField, strings: &[SharedBytes]) -> Option<Vec<(Vec<u8>, u32)>> {
        let stop_words = &self.index.definition.stop_words;
        let mut all = Vec::new();
        for (gaps, text) in strings.iter().enumerate() {
            let empty = (text.is_empty() && field.indexes_empty).then(Vec::new);
            for word in words::split(text).filter(|word| !stop_words.contains(word)).chain(empty) {
                if all.len() + gaps >= limits::WORDS as usize {
                    return None;
                }
                all.push((word, all.len() as u32 + gaps as u32 * GAP));
            }
        }
        Some(all)
    }

    fn invert_words(
        &self,
        field: &SchemaField,
        mut words: Vec<(Vec<u8>, u32)>,
        summary: &mut TextSummary,
    ) -> Segment {
        words.sort_unstable_by(|a, b| a.0.iter().cmp(&b.0).then(a.1.cmp(&b.1)));
        summary.words = words.len() as u32;
        let is_stemmed = matches!(field.kind, FieldKind::Text { is_stemmed: true, .. });
        let mut writer = SegmentWriter::default();
        for equal in words.chunk_by(|a, b| a.0 == b.0) {
            let text = &equal[0].0;
            summary.max_frequency = summary.max_frequency.max(equal.len() as u32);
            writer.list.push(self.doc, equal.iter().map(|&(_, position)| position));
            let term = writer.add_term(Term { text, language: self.language.0 });
            let stem = (is_stemmed && text.len() >= MIN_STEMMED_BYTES).then(|| self.language.stem(text));
            if let Some(stem) = stem.filter(|stem| stem != text) {
                writer.add_form(WordForm::Stem(&stem).key(), term);
            }
            if field.is_phonetic
                && let Some(sound) = words::sound(text)
            {
                writer.add_form(WordForm::Sound(&sound).key(), term);
            }
        }
        writer.finish()
    }

    fn invert_tags(&self, tags: &[Vec<u8>]) -> Option<Segment> {
        let mut writer = (tags.len() <= limits::WORDS as usize).then(SegmentWriter::default)?;
        for text in tags {
            writer.list.push(self.doc, std::iter::once(0));
            writer.add_term(Term { text, language: 0 });
        }
        Some(writer.finish())
    }
}

fn tags(
    field: &SchemaField,
    strings: &[SharedBytes],
    separator: Option<u8>,
    is_case_sensitive: bool,
) -> Vec<Vec<u8>> {
    let pieces = strings.iter().flat_map(|text| text.split(move |&byte| Some(byte) == separator));
    let mut tags: Vec<Vec<u8>> = pieces
        .map(|piece| if separator.is_some() { piece.trim_ascii() } else { piece })
        .filter(|tag| !tag.is_empty() || field.indexes_empty)
        .map(|tag| if is_case_sensitive { tag.to_vec() } else { lower_case(tag.to_vec()) })
        .collect();
    tags.sort_unstable();
    tags.dedup();
    tags
}

/// Parses `longitude,latitude` or `longitude latitude` into a geohash score, as used by GEOADD.
fn geo_score(text: &[u8]) -> Option<f64> {
    let text = text.trim_ascii();
    let at = memchr::memchr(b',', text).or_else(|| memchr::memchr(b' ', text))?;
    let degrees = |text: &[u8]| parse_double(text.trim_ascii());
    Some(Point::new(degrees(&text[..at])?, degrees(&text[at + 1..])?)?.score())
}

fn vectors(space: &VectorSpace, all: Vec<SharedBytes>) -> Result<AnalyzedValue, DocumentError> {
    let mut all = all.into_iter().map(|bytes| vector(space, bytes)).collect::<Result<Vec<_>, _>>()?;
    all.sort_unstable_by(|a, b| a.bytes[..].cmp(&b.bytes[..]));
    all.dedup_by(|a, b| *a.bytes == *b.bytes);
    Ok(AnalyzedValue::Vectors(all))
}

fn vector(space: &VectorSpace, bytes: SharedBytes) -> Result<Vector, DocumentError> {
    if bytes.len() != space.vector_bytes() {
        return Err(DocumentError::VectorSize(bytes.len(), space.vector_bytes()));
    }
    space.vector(bytes).ok_or(DocumentError::VectorNotFinite)
}
