//! Enumerates the items in a value, regardless of its encoding, for DEBUG DIGEST and `balas diff` to hash.
//!
//! Hashing is left to the callers, because their needs differ. DEBUG DIGEST must match Redis. `balas diff` instead sums
//! the hashes of individual items, so that it can process a value in parts and subtract expired fields.

use super::ExpiringFields;
use super::hash::HashField;
use super::json::JsonValue;
use super::list::ListEnd;
use super::listpack::Element;
use super::object::Object;
use super::stream;
use super::t_digest::{Centroid, DigestTotals};
use super::top_k::TopKParams;
use series::{Direction, Sample, SeriesSettings};

/// One item of a value. Members and fields are visited in unspecified order, and all other items in sequence.
pub enum ContentItem<'a> {
    /// A whole string.
    String(&'a [u8]),
    /// The next piece of an opaque value, such as a Bloom filter.
    Bytes(&'a [u8]),
    /// Like `Bytes`, for a type whose content Redis leaves out of DEBUG DIGEST.
    Sketch(&'a [u8]),
    /// Like `Sketch`, for the state that Redis does not keep equal between a master and its replicas.
    Estimate(&'a [u8]),
    ListElement(Element<'a>),
    Member {
        name: Element<'a>,
        expires_at_ms: Option<i64>,
    },
    ScoredMember {
        name: Element<'a>,
        score: f64,
    },
    Field(HashField<'a>),
    StreamEntry(stream::StreamEntry<'a>),
    Json(&'a JsonValue),
    /// An element of an array, with the number of unused indexes before it.
    ArrayElement {
        index: u64,
        gap: u64,
        value: Element<'a>,
    },
    /// A field at one path of a path hash.
    PathField {
        path: &'a [u8],
        name: Element<'a>,
        value: Element<'a>,
    },
}

impl Object {
    /// Calls `visit` for each item. A stream's groups and counters, and an array's cursor, are not included.
    pub fn visit_content(&self, mut visit: impl FnMut(ContentItem<'_>)) {
        match self {
            Object::String(string) => visit(ContentItem::String(&string.to_bytes())),
            Object::List(list) => {
                list.visit(0..list.len(), ListEnd::Head, |element| visit(ContentItem::ListElement(element)));
            }
            Object::Set(set) => match set.timed_fields() {
                Some(timed) => {
                    for HashField { name, expires_at_ms, .. } in timed.fields() {
                        visit(ContentItem::Member { name, expires_at_ms });
                    }
                }
                None => set.iter().for_each(|name| visit(ContentItem::Member { name, expires_at_ms: None })),
            },
            Object::ZSet(zset) => {
                zset.iter().for_each(|(name, score)| visit(ContentItem::ScoredMember { name, score }))
            }
            Object::Hash(hash) => hash.fields().for_each(|field| visit(ContentItem::Field(field))),
            Object::Stream(stream) => {
                stream.visit_all(|entry| visit(ContentItem::StreamEntry(entry.clone())))
            }
            Object::Bloom(filter) => {
                visit(ContentItem::Bytes(&filter.header()));
                for layer in filter.layers() {
                    layer.bitmap().parts_from(0).for_each(|part| visit(ContentItem::Bytes(&part)));
                }
            }
            Object::Array(array) => {
                let mut next = 0;
                for (index, value) in array.iter() {
                    visit(ContentItem::ArrayElement { index, gap: index - next, value });
                    next = index + 1;
                }
            }
            Object::PathHash(path_hash) => {
                let mut paths = path_hash.paths_from(b"");
                while let Some((path, fields)) = paths.advance() {
                    fields
                        .iter()
                        .for_each(|(name, value)| visit(ContentItem::PathField { path, name, value }));
                }
            }
            Object::VectorSet(set) => {
                let (format, input) = (set.format(), set.projection().map_or(0, |it| it.input_dimensions()));
                let numbers = [format.dimensions, format.quantization as usize, set.m(), input];
                visit(ContentItem::Bytes(numbers.map(|number| (number as u64).to_le_bytes()).as_flattened()));
                for member in set.iter() {
                    let (vector, attributes) = (member.vector(), member.attributes().unwrap_or_default());
                    let numbers =
                        [member.name().len() as u32, attributes.len() as u32, vector.length.to_bits()];
                    for part in [
                        numbers.map(u32::to_le_bytes).as_flattened(),
                        member.name(),
                        attributes,
                        vector.components,
                    ] {
                        visit(ContentItem::Bytes(part));
                    }
                }
            }
            Object::TimeSeries(series) => {
                // Compaction rules are left out, because Redis' DUMP omits them. `balas diff` reads them separately.
                let SeriesSettings { retention, ignored_time, ignored_value, duplicates, .. } =
                    series.settings;
                let (policy, labels) =
                    (duplicates.map_or(0, |policy| policy as u64 + 1), series.labels.as_bytes());
                let numbers = [retention, ignored_time, ignored_value.to_bits(), policy, labels.len() as u64];
                visit(ContentItem::Sketch(numbers.map(u64::to_le_bytes).as_flattened()));
                visit(ContentItem::Sketch(labels));
                for Sample { time, value } in series.iter(0..=u64::MAX, Direction::Forward) {
                    // The sign of a computed NaN depends on the processor.
                    let bits = if value.is_nan() { f64::NAN } else { value }.to_bits();
                    visit(ContentItem::Sketch([time, bits].map(u64::to_le_bytes).as_flattened()));
                }
            }
            Object::Json(document) => visit(ContentItem::Json(document)),
            Object::Cuckoo(filter) => {
                visit(ContentItem::Sketch(&filter.header().to_chunk()));
                for table in filter.tables() {
                    table.parts_from(0).for_each(|part| visit(ContentItem::Sketch(&part)));
                }
            }
            Object::CountMin(sketch) => {
                let numbers = [sketch.shape().width.into(), sketch.shape().cell_size as u64, sketch.total()];
                visit(ContentItem::Sketch(numbers.map(u64::to_le_bytes).as_flattened()));
                sketch.cells().parts_from(0).for_each(|part| visit(ContentItem::Sketch(&part)));
            }
            Object::TopK(list) => {
                let TopKParams { k, width, depth, decay } = list.params();
                let numbers = [k.into(), width.into(), depth.into(), decay.to_bits()];
                visit(ContentItem::Sketch(numbers.map(u64::to_le_bytes).as_flattened()));
                list.cells().parts_from(0).for_each(|part| visit(ContentItem::Estimate(&part)));
                for (name, count) in list.top() {
                    visit(ContentItem::Estimate(
                        [count, name.len() as u32].map(u32::to_le_bytes).as_flattened(),
                    ));
                    visit(ContentItem::Estimate(name));
                }
            }
            Object::TDigest(digest) => {
                let DigestTotals { compression, min, max, weight, .. } = *digest.totals();
                visit(ContentItem::Sketch(
                    [compression.into(), min, max, weight].map(f64::to_le_bytes).as_flattened(),
                ));
                for Centroid { mean, weight } in digest.centroids() {
                    visit(ContentItem::Estimate([mean, weight].map(f64::to_le_bytes).as_flattened()));
                }
            }
        }
    }
}
