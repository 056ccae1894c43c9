//! Hashes a value's logical content, independently of its encoding and of how it is split into parts.
//!
//! The 128-bit hashes of all elements are summed. Where order matters, an element's hash includes its position.

use crate::replies::DumpReply;
use crate::rules::CompactionRule;
use crate::summary::{KeySummary, KeySummaryDetails, ValueKind};
use json::{JsonValueView, Number};
use keyspace::listpack::Element;
use keyspace::types::content::ContentItem;
use keyspace::types::hyperloglog;
use keyspace::types::stream::{StreamId, StreamValue};
use keyspace::{Object, Type};
use persistence::rdb::{
    DecodedValue, DumpPayload, RawEncoding, RawKeyRecord, RdbError, ValueBody, ValuePart,
};
use std::io::Read;
use std::ops::Range;
use twox_hash::XxHash3_128;

/// The maximum length of a valid HyperLogLog string, in bytes.
const HYPERLOGLOG_BYTES_MAX: usize = 16 + 2 * hyperloglog::REGISTERS;

/// Hashes a sequence of strings.
#[derive(Default)]
struct TupleHasher(Vec<u8>);

impl TupleHasher {
    fn bytes(&mut self, bytes: &[u8]) -> &mut TupleHasher {
        self.0.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.0.extend_from_slice(bytes);
        self
    }

    fn number(&mut self, number: u64) -> &mut TupleHasher {
        self.bytes(&number.to_le_bytes())
    }

    fn element(&mut self, element: Element<'_>) -> &mut TupleHasher {
        self.bytes(element.text(&mut itoa::Buffer::new()))
    }

    fn id(&mut self, id: StreamId) -> &mut TupleHasher {
        self.bytes(&id.to_bytes())
    }

    /// Returns the hash, and resets the hasher for the next sequence.
    fn finish(&mut self) -> u128 {
        let hash = XxHash3_128::oneshot(&self.0);
        self.0.clear();
        hash
    }

    fn add_to(&mut self, sum: &mut u128) {
        *sum = sum.wrapping_add(self.finish());
    }
}

#[derive(Default)]
struct ValueHasher {
    tuple: TupleHasher,
    content: u128,
    elements: u64,
    /// The streaming hasher for a string or a sketch that arrives in pieces.
    text: Option<Box<XxHash3_128>>,
    estimates: Option<Box<XxHash3_128>>,
    details: KeySummaryDetails,
}

/// Hashes a string. A HyperLogLog is hashed by its registers, because its encoding and cached cardinality can differ
/// between servers.
fn of_string(text: &[u8]) -> u128 {
    if text.len() <= HYPERLOGLOG_BYTES_MAX && hyperloglog::encoding(text).is_some() {
        let mut dense = text.to_vec();
        if hyperloglog::make_dense(&mut dense).is_ok() {
            hyperloglog::cache_cardinality(&mut dense, 0);
            return XxHash3_128::oneshot(&dense);
        }
    }
    XxHash3_128::oneshot(text)
}

impl ValueHasher {
    fn add(&mut self, part: ValuePart<'_>) {
        match part {
            ValuePart::Text(piece) => self.text.get_or_insert_default().write(piece),
            ValuePart::Elements(value) => self.add_elements(&value),
            ValuePart::StreamState(value) => self.add_state(&value),
            ValuePart::Whole(value) => {
                self.add_elements(&value);
                self.add_state(&value);
            }
        }
    }

    fn add_elements(&mut self, value: &DecodedValue) {
        match value {
            DecodedValue::Int(number) => {
                self.add_item(ContentItem::String(itoa::Buffer::new().format(*number).as_bytes()))
            }
            DecodedValue::Str(text) => self.add_item(ContentItem::String(text)),
            DecodedValue::Object(object) => self.add_object(object),
        }
    }

    fn add_object(&mut self, object: &Object) {
        // Each part of an array repeats the cursor, so it is hashed with the first.
        if let (Object::Array(array), 0) = (object, self.elements) {
            self.tuple.number(array.next_index()).add_to(&mut self.content);
        }
        if let Object::TimeSeries(series) = object {
            self.details.groups = of_rules(series.rules().iter().map(|rule| CompactionRule {
                destination: rule.destination.to_vec(),
                duration: rule.buckets.duration,
                aggregator: rule.aggregator.name().to_ascii_lowercase(),
                alignment: rule.buckets.alignment,
            }));
        }
        object.visit_content(|item| self.add_item(item));
    }

    fn add_item(&mut self, item: ContentItem<'_>) {
        let tuple = &mut self.tuple;
        let (hash, expires_at_ms) = match item {
            ContentItem::String(text) => (of_string(text), None),
            ContentItem::Bytes(piece) | ContentItem::Sketch(piece) => {
                return self.text.get_or_insert_default().write(piece);
            }
            ContentItem::Estimate(piece) => return self.estimates.get_or_insert_default().write(piece),
            ContentItem::ListElement(element) => {
                (tuple.number(self.elements).element(element).finish(), None)
            }
            ContentItem::Member { name, expires_at_ms } => (tuple.element(name).finish(), expires_at_ms),
            // Adding 0.0 normalizes -0 to 0, as some sorted set encodings do.
            ContentItem::ScoredMember { name, score } => {
                (tuple.element(name).number((score + 0.0).to_bits()).finish(), None)
            }
            ContentItem::Field(field) => {
                (tuple.element(field.name).element(field.value).finish(), field.expires_at_ms)
            }
            ContentItem::StreamEntry(entry) => {
                for (name, value) in entry.fields() {
                    tuple.element(name).element(value);
                }
                (tuple.id(entry.id).finish(), None)
            }
            ContentItem::ArrayElement { index, value, .. } => {
                (tuple.number(index).element(value).finish(), None)
            }
            ContentItem::PathField { path, name, value } => {
                (tuple.bytes(path).element(name).element(value).finish(), None)
            }
            ContentItem::Json(document) => (of_json(document.root().view(), tuple), None),
        };
        self.content = self.content.wrapping_add(hash);
        self.details.timed.extend(expires_at_ms.map(|at_ms| (hash, at_ms)));
        self.elements += 1;
    }

    fn add_state(&mut self, value: &DecodedValue) {
        if let DecodedValue::Object(Object::Stream(stream)) = value {
            self.add_stream_state(stream);
        }
    }

    /// Hashes a stream's metadata and consumer groups. Omits consumer timestamps, delivery times and idempotent
    /// producer (IDMP) records, which depend on each server's clock.
    fn add_stream_state(&mut self, stream: &StreamValue) {
        let ValueHasher {
            tuple,
            content,
            details: KeySummaryDetails { groups, counters, bookkeeping, .. },
            ..
        } = self;
        let metadata = stream.metadata();
        tuple.id(metadata.last_id).add_to(content);
        tuple.id(metadata.max_deleted_id).number(metadata.entries_added).add_to(counters);
        for (name, group) in stream.groups() {
            tuple.bytes(name).id(group.last_id()).add_to(groups);
            tuple
                .bytes(b"read")
                .bytes(name)
                .number(group.entries_read().unwrap_or(-1) as u64)
                .add_to(bookkeeping);
            for (id, pending) in group.pending_in(StreamId::MIN..=StreamId::MAX) {
                tuple.bytes(name).id(id).bytes(group.owner(pending)).add_to(groups);
                tuple
                    .bytes(b"deliveries")
                    .bytes(name)
                    .id(id)
                    .number(pending.delivery_count)
                    .add_to(bookkeeping);
            }
            // Skip the consumer with an empty name, which is only a placeholder. XNACK leaves pending entries without
            // an owner. Older RDB formats cannot represent that, so such entries are saved under this consumer.
            for consumer in group.consumers().filter(|consumer| !consumer.name().is_empty()) {
                tuple.bytes(b"consumer").bytes(name).bytes(consumer.name()).add_to(bookkeeping);
            }
        }
    }

    /// Builds the value's summary. Returns `None` for an empty collection, because servers skip those when loading.
    fn finish(mut self, known: Type, expire_at_ms: Option<i64>) -> Option<KeySummary> {
        if self.elements == 0
            && matches!(
                known,
                Type::List | Type::Set | Type::ZSet | Type::Hash | Type::Array | Type::PathHash
            )
        {
            return None;
        }
        self.details.counters =
            self.estimates.map_or(self.details.counters, |estimates| estimates.finish_128());
        self.details.timed.sort_unstable();
        self.details.are_all_timed = self.elements > 0 && self.details.timed.len() as u64 == self.elements;
        let content = self.text.map_or(self.content, |text| text.finish_128());
        Some(KeySummary { kind: ValueKind::Known(known), content, expire_at_ms, details: self.details })
    }
}

/// Hashes the definitions of a series' compaction rules, in any order.
pub(crate) fn of_rules(rules: impl IntoIterator<Item = CompactionRule>) -> u128 {
    let (mut tuple, mut sum) = (TupleHasher::default(), 0);
    for CompactionRule { destination, duration, aggregator, alignment } in rules {
        tuple
            .bytes(&destination)
            .number(duration)
            .bytes(aggregator.as_bytes())
            .number(alignment)
            .add_to(&mut sum);
    }
    sum
}

/// Hashes a JSON document, ignoring member order and number representation, which vary between servers.
fn of_json(root: JsonValueView<'_>, tuple: &mut TupleHasher) -> u128 {
    let mut sum = 0;
    let mut open = vec![(0_u128, root)];
    while let Some((path, value)) = open.pop() {
        let path = path.to_le_bytes();
        match value {
            JsonValueView::Null => tuple.bytes(b"null"),
            JsonValueView::Bool(is_true) => tuple.bytes(b"boolean").number(is_true.into()),
            JsonValueView::String(text) => tuple.bytes(b"string").bytes(text),
            JsonValueView::Number(Number::Int(number)) => {
                tuple.bytes(b"integer").bytes(&i128::from(number).to_le_bytes())
            }
            JsonValueView::Number(Number::UInt(number)) => {
                tuple.bytes(b"integer").bytes(&i128::from(number).to_le_bytes())
            }
            JsonValueView::Number(Number::Float(number))
                if number.fract() == 0.0 && number.abs() <= u64::MAX as f64 =>
            {
                tuple.bytes(b"integer").bytes(&(number as i128).to_le_bytes())
            }
            JsonValueView::Number(Number::Float(number)) => tuple.bytes(b"double").number(number.to_bits()),
            JsonValueView::Array(_) => {
                let elements = value.elements().into_iter().flatten().zip(0..);
                open.extend(elements.map(|(element, at)| (tuple.bytes(&path).number(at).finish(), element)));
                tuple.bytes(b"array")
            }
            JsonValueView::Object(object) => {
                object.for_each(|name, member| open.push((tuple.bytes(&path).bytes(name).finish(), member)));
                tuple.bytes(b"object")
            }
        };
        tuple.bytes(&path).add_to(&mut sum);
    }
    sum
}

type DigestResult = Result<Option<KeySummary>, RdbError>;

fn of_small(
    form: RawEncoding,
    mut value: &[u8],
    supplement: &[u8],
    expire_at_ms: Option<i64>,
) -> DigestResult {
    if let Some(text) = form.plain_string(value) {
        let kind = ValueKind::Known(Type::String);
        let details = KeySummaryDetails::default();
        return Ok(Some(KeySummary { kind, content: of_string(text), expire_at_ms, details }));
    }
    let Some(known) = form.value_type() else { return of_large(form, &mut value, supplement, expire_at_ms) };
    let mut digest = ValueHasher::default();
    form.decode(value, supplement)?.into_iter().for_each(|value| digest.add(ValuePart::Whole(value)));
    Ok(digest.finish(known, expire_at_ms))
}

fn of_large(
    form: RawEncoding,
    value: &mut dyn Read,
    supplement: &[u8],
    expire_at_ms: Option<i64>,
) -> DigestResult {
    if let Some(known) = form.value_type() {
        let mut digest = ValueHasher::default();
        form.read_parts(value, supplement, &mut |part| digest.add(part))?;
        return Ok(digest.finish(known, expire_at_ms));
    }
    let mut hash = XxHash3_128::new();
    let mut piece = [0; 4096];
    while let len @ 1.. = value.read(&mut piece).map_err(|source| RdbError::Io { offset: 0, source })? {
        hash.write(&piece[..len]);
    }
    let details = KeySummaryDetails {
        text: form.unsupported_type().unwrap_or_default(),
        ..KeySummaryDetails::default()
    };
    Ok(Some(KeySummary { kind: ValueKind::Opaque, content: hash.finish_128(), expire_at_ms, details }))
}

fn or_unreadable(outcome: DigestResult) -> Option<KeySummary> {
    outcome.unwrap_or_else(|error| {
        // Omit the offset, so that keys with the same problem share one message.
        let reason = match error {
            RdbError::Corrupt { what, .. } => what.to_owned(),
            RdbError::UnknownType { kind, .. } => format!("unknown type {kind}"),
            RdbError::Eof { .. } => "it is truncated".to_owned(),
            error => error.to_string(),
        };
        Some(KeySummary::unreadable(format!("the value cannot be decoded ({reason})")))
    })
}

/// A callback that opens a reader for a byte range of an RDB file.
pub(crate) type OpenSectionFn<'s> = &'s dyn Fn(Range<u64>) -> Box<dyn Read + 's>;

/// Summarizes a key from an RDB file. A large value is reread from the file through `sections`.
pub(crate) fn of_saved(raw: &RawKeyRecord<'_>, sections: OpenSectionFn<'_>) -> Option<KeySummary> {
    let mut summary = or_unreadable(match raw.body {
        ValueBody::Small(value) => of_small(raw.form, value, &raw.supplement, raw.expire_at_ms),
        _ => of_large(raw.form, &mut sections(raw.range.clone()), &raw.supplement, raw.expire_at_ms),
    })?;
    summary.details.is_blessed = raw.usage.is_blessed;
    Some(summary)
}

pub(crate) fn of_dump(dump: DumpReply<'_>) -> Option<KeySummary> {
    or_unreadable(match dump {
        DumpReply::Absent => Ok(None),
        DumpReply::Unreadable(reason) => Ok(Some(KeySummary::unreadable(reason))),
        DumpReply::Small { expire_at_ms, payload } => {
            DumpPayload::parse(payload).and_then(|DumpPayload { form, value, supplement }| {
                of_small(form, value, supplement, expire_at_ms)
            })
        }
        DumpReply::Large { expire_at_ms, payload, len } => {
            let mut summary = None;
            let mut take =
                |form, value: &mut dyn Read| of_large(form, value, &[], expire_at_ms).map(|it| summary = it);
            DumpPayload::read(payload, len, &mut take).map(|()| summary)
        }
    })
}

/// Summarizes a decoded value. Returns `None` for an empty collection.
pub(crate) fn of_object(object: &Object) -> Option<KeySummary> {
    let mut digest = ValueHasher::default();
    digest.add_object(object);
    if let Object::Stream(stream) = object {
        digest.add_stream_state(stream);
    }
    digest.finish(object.type_of(), None)
}
