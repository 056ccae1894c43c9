//! Validates the encoded values that a [`RdbScanner`](super::RdbScanner) returns, and converts them for another server: into
//! a RESTORE payload, or into commands that rebuild a large collection. A `supplement` is extra value state that only
//! Balas reads, and is usually empty. A *dialect* is the RDB format of a particular Redis or Valkey release.

use std::io::{self, Read, Write};

use keyspace::listpack::BacklenEncoding;
use keyspace::types::EncodingLimits;
use keyspace::{Entry, Object, Type};
use protocol::Slot;

use super::backlens::backlens_in;
use super::decode::{DecodedValue, Decoder, RdbType};
use super::dialect::{Dialect, ServerFamily};
use super::dump::dump_as;
use super::encode::put_len;
use super::error::RdbError;
use super::feature::{DialectFeature, FeatureSummary};
use super::format::{FOOTER_BYTES, kind};
use super::input::{ChecksumReader, DynReader};
use super::supplement::{self, SUPPLEMENT};
use super::types::hash::{FIELD_EXPIRY, HashTemplateTable};
use super::types::set::MEMBER_EXPIRY;
use super::walk::{FieldEncoding, ItemsHead, ValueLayout, ValueWalker};
use crate::crc64::crc64;

/// Large collections are split into parts of about this size.
pub(super) const PART_BYTES: u64 = 128 << 10;
const COPY_BYTES: usize = 64 << 10;

/// The kind of server that a value is sent to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetServer {
    /// A Balas node, which reads all dialects.
    Balas,
    Stock(Dialect),
}

impl TargetServer {
    /// Returns the RESTORE payload of an entry, or `None` if the server's dialect cannot represent it.
    pub fn payload(self, entry: &Entry) -> Option<Vec<u8>> {
        let features = FeatureSummary::of(&entry.value());
        let dialect = match self {
            TargetServer::Balas => Dialect::Redis72.or_newer(features, ServerFamily::Redis),
            TargetServer::Stock(to) => to.form_for(features)?.safe_for(to, &entry.value()),
        };
        Some(dump_as(entry.value(), dialect, true))
    }
}

/// How a value is encoded in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RawEncoding {
    pub(super) form: RdbType,
    /// The dialect of the file.
    pub(super) dialect: Dialect,
}

/// What decoding a value has shown.
#[derive(Clone, Copy, Default, Debug)]
pub struct ValueSummary {
    /// The key's size when stored in Balas with the default settings.
    pub memory_bytes: u64,
    /// The number of elements of a collection, or 0.
    pub elements: u64,
    /// When the last element expires, and the key with it. `i64::MAX` if an element has no expiry.
    pub emptied_at_ms: i64,
    /// Whether writes to the value also change a key in another slot, as a compaction rule does.
    pub has_cross_slot_rule: bool,
    pub(super) stream_nodes: u64,
    /// The estimated memory that compressing all of `stream_nodes` would save.
    pub(super) node_saving_bytes: u64,
}

impl ValueSummary {
    pub(super) fn of(key: &[u8], value: DecodedValue) -> ValueSummary {
        let elements = match &value {
            DecodedValue::Object(object) if object.type_of() != Type::String => object.len() as u64,
            _ => 0,
        };
        let has_cross_slot_rule = matches!(&value, DecodedValue::Object(object)
            if object.dependent_keys().iter().any(|other| Slot::of(other) != Slot::of(key)));
        let (stream_nodes, per_node_bytes) = match &value {
            DecodedValue::Object(Object::Stream(stream)) if stream.node_count() > 2 => {
                (stream.node_count() as u64, stream.possible_saving_per_node_bytes() as u64)
            }
            _ => (0, 0),
        };
        let entry = value.into_entry(key, None);
        let last_ms = entry
            .timed_fields()
            .and_then(|timed| timed.fields().map(|field| field.expires_at_ms.unwrap_or(i64::MAX)).max());
        ValueSummary {
            memory_bytes: entry.memory_bytes() as u64,
            elements,
            emptied_at_ms: last_ms.unwrap_or(i64::MAX),
            has_cross_slot_rule,
            stream_nodes,
            node_saving_bytes: stream_nodes * per_node_bytes,
        }
    }

    /// Estimates the memory that `value-compression all` would save on a stream. Its first and last node stay plain.
    pub fn stream_saving_bytes(&self) -> u64 {
        self.node_saving_bytes / self.stream_nodes.max(1) * self.stream_nodes.saturating_sub(2)
    }

    /// Describes a value that was not decoded, by its size in the file with strings uncompressed.
    pub(super) fn of_size(bytes: u64) -> ValueSummary {
        ValueSummary { memory_bytes: bytes, emptied_at_ms: i64::MAX, ..ValueSummary::default() }
    }

    /// Adds another part of the same value.
    pub(super) fn include(&mut self, part: ValueSummary) {
        self.memory_bytes = self.memory_bytes.saturating_add(part.memory_bytes);
        self.elements = self.elements.saturating_add(part.elements);
        self.emptied_at_ms = self.emptied_at_ms.max(part.emptied_at_ms);
        self.has_cross_slot_rule |= part.has_cross_slot_rule;
        self.stream_nodes += part.stream_nodes;
        self.node_saving_bytes += part.node_saving_bytes;
    }
}

impl RawEncoding {
    /// Returns the oldest dialect that supports this encoding.
    pub fn oldest_dialect(self) -> Dialect {
        match self.form.kind {
            _ if super::types::count_min::has_cell_size(self.form) => Dialect::Redis812,
            ..kind::SET_LISTPACK => Dialect::Redis70,
            kind::SET_LISTPACK | kind::STREAM_LISTPACKS_3 => Dialect::Redis72,
            kind::HASH_2 if self.dialect.reads(Dialect::Valkey9) => Dialect::Valkey9,
            kind::PATH_HASH if self.dialect == Dialect::Valkey92 => Dialect::Valkey92,
            kind::HASH_METADATA_PRE_GA..=kind::HASH_LISTPACK_EX => Dialect::Redis74,
            kind::STREAM_LISTPACKS_4..=kind::ARRAY => Dialect::Redis88,
            _ => Dialect::Redis812,
        }
    }

    pub fn value_type(self) -> Option<Type> {
        self.form.value_type(self.dialect)
    }

    /// Returns whether Balas supports the value's type.
    pub fn is_supported(self) -> bool {
        self.value_type().is_some()
    }

    /// Returns the value's type if Balas supports it, but not every server does.
    pub fn optional_type(self) -> Option<protocol::DataType> {
        self.value_type()?.optional()
    }

    /// Returns whether RESTORE-PARTS accepts the value.
    pub fn can_be_staged(self) -> bool {
        self.form.kind == kind::MODULE_2 && self.is_supported()
    }

    /// Returns whether this is a hash or set with expiring fields. Such a key is deleted when its last field expires.
    pub fn has_expiring_fields(self) -> bool {
        self.expiry().is_some()
    }

    /// Returns the feature of a hash or set with expiring fields.
    pub fn expiry(self) -> Option<&'static DialectFeature> {
        match self.form.kind {
            kind::HASH_METADATA_PRE_GA..=kind::HASH_LISTPACK_EX if self.value_type() == Some(Type::Hash) => {
                Some(&FIELD_EXPIRY)
            }
            kind::SET_LISTPACK_EX | kind::SET_METADATA => Some(&MEMBER_EXPIRY),
            _ => None,
        }
    }

    /// Returns the reason why `recipient` cannot store this value, such as "has fields that expire, which need …". Does
    /// not check whether a Redis or Valkey server has the required modules.
    pub fn refusal(self, recipient: TargetServer) -> Option<String> {
        let is_read = |dialect: Dialect| dialect.reads(self.oldest_dialect());
        match (recipient, self.expiry()) {
            (TargetServer::Stock(dialect), Some(feature)) if !feature.fits(dialect) => {
                Some(format!("has {}, which need {}", feature.what, feature.servers()))
            }
            (TargetServer::Stock(dialect), _) if is_read(dialect) => None,
            (TargetServer::Stock(_), _) if self.form.kind == kind::ARRAY => {
                Some(format!("is an array, which needs {}", Dialect::Redis88.server()))
            }
            (TargetServer::Stock(_), _) if self.value_type() == Some(Type::PathHash) => {
                Some(format!("is a path hash, which needs {}", Dialect::Valkey92.server()))
            }
            _ if self.is_supported() => None,
            _ => Some(format!("has the type '{}'", self.form.unsupported()?.type_name()?)),
        }
    }

    /// Decodes and validates a value. Returns `None` for an empty collection.
    pub fn decode(self, value: &[u8], supplement: &[u8]) -> Result<Option<DecodedValue>, RdbError> {
        let limits = &EncodingLimits::default();
        let mut input = ChecksumReader::with_buffer(value, value.len());
        let dialect = self.dialect;
        let templates = &HashTemplateTable::default();
        let mut value = Decoder { input: &mut input, limits, dialect, templates }.value(self.form.kind)?;
        if let Some(value) = value.as_mut().filter(|_| !supplement.is_empty()) {
            supplement::apply(&mut ChecksumReader::with_buffer(supplement, supplement.len()), value, limits)?;
        }
        Ok(value)
    }

    /// Decodes a value into a keyspace entry. Returns `None` for an empty collection.
    pub fn entry(self, key: &[u8], value: &[u8], supplement: &[u8]) -> Result<Option<Entry>, RdbError> {
        Ok(self.decode(value, supplement)?.map(|value| value.into_entry(key, None)))
    }

    /// Validates a value. Returns `None` for an empty collection, which servers skip when loading.
    ///
    /// Requires: the encoding [is supported](RawEncoding::is_supported).
    pub(super) fn check(
        self,
        key: &[u8],
        value: &[u8],
        supplement: &[u8],
    ) -> Result<Option<ValueSummary>, RdbError> {
        Ok(self.decode(value, supplement)?.map(|value| ValueSummary::of(key, value)))
    }

    /// Decodes `count` items of a large value as a standalone value.
    pub(super) fn decode_part(
        self,
        head: &ItemsHead,
        count: u64,
        items: &[u8],
    ) -> Result<Option<DecodedValue>, RdbError> {
        let mut part = head.with_items(count, items);
        if self.value_type() != Some(Type::Stream) {
            return self.decode(&part, &[]);
        }
        // A stream's items are its listpack nodes, but the decoder also expects the metadata that follows them. Append
        // the minimal metadata of the oldest stream encoding: a length (ignored), a last ID, and zero groups.
        [0, u64::MAX, u64::MAX, 0].into_iter().for_each(|number| put_len(&mut part, number));
        RawEncoding { form: RdbType { kind: kind::STREAM_LISTPACKS, ..self.form }, ..self }.decode(&part, &[])
    }

    /// Decodes the metadata after a stream's nodes. Returns the stream's length, and the stream without its entries.
    pub(crate) fn decode_tail(
        self,
        tail: &[u8],
        supplement: &[u8],
    ) -> Result<(u64, Option<DecodedValue>), RdbError> {
        let mut input = ChecksumReader::with_buffer(tail, 0);
        let len = input.len()?;
        Ok((len, self.decode(&[&[0, 0], &tail[input.offset() as usize..]].concat(), supplement)?))
    }

    /// Reads a large collection or the nodes of a stream, and passes the contents to `take` as a series of small
    /// values.
    pub(crate) fn for_each_part<E: From<RdbError>>(
        self,
        value: &mut dyn Read,
        take: &mut dyn FnMut(DecodedValue) -> Result<(), E>,
    ) -> Result<(), E> {
        self.parts_of(&mut ChecksumReader::new(value), take)
    }

    /// Decodes the first elements of a collection, which take about `bytes` in the file. Returns `None` if the value
    /// cannot be split or read.
    pub fn first_part(self, value: &mut dyn Read, bytes: u64) -> Option<Entry> {
        let layout = ValueLayout::of(self.form.kind, self.dialect)?.items()?;
        let (input, mut items) = (&mut ChecksumReader::new(value), Vec::new());
        let (head, len) = ValueWalker::new(input, &mut Vec::new(), u64::MAX).head(layout).ok()?;
        let count = copy_items(input, layout.item, len, bytes, &mut items).ok()?;
        Some(self.decode_part(&head, count, &items).ok()??.into_entry(&[], None))
    }

    pub(super) fn parts_of<E: From<RdbError>>(
        self,
        input: &mut DynReader<'_>,
        take: &mut dyn FnMut(DecodedValue) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(layout) = ValueLayout::of(self.form.kind, self.dialect).and_then(ValueLayout::items) else {
            return Err(input.corrupt("The value has no parts").into());
        };
        let (head, mut left) = ValueWalker::new(input, &mut Vec::new(), u64::MAX).head(layout)?;
        let mut items = Vec::new();
        while left > 0 {
            items.clear();
            let count = copy_items(input, layout.item, left, PART_BYTES, &mut items)?;
            left -= count;
            self.decode_part(&head, count, &items)?.map_or(Ok(()), &mut *take)?;
        }
        Ok(())
    }

    /// Returns the dialect to convert the value to before sending it to `recipient`, or `None` if it can be sent
    /// unchanged.
    pub fn conversion(self, recipient: TargetServer, value: impl Read, supplement: &[u8]) -> Option<Dialect> {
        let TargetServer::Stock(dialect) = recipient else { return None };
        let has_better_form = !supplement.is_empty()
            && self.value_type() == Some(Type::Stream)
            && dialect.reads(Dialect::Redis88);
        let backlens =
            backlens_in(self.form.kind, || ChecksumReader::with_buffer(value, 1024)).ok().flatten();
        // The short form is converted for every server, because its payload needs that server's RDB version.
        let would_crash =
            backlens.is_some_and(|form| [form, dialect.backlens()].contains(&BacklenEncoding::Short));
        (has_better_form || would_crash || !dialect.reads(self.oldest_dialect())).then_some(dialect)
    }

    /// Re-encodes a value as a RESTORE payload for a server whose dialect is `to`.
    pub fn converted_payload(
        self,
        value: &[u8],
        supplement: &[u8],
        to: Dialect,
    ) -> Result<Vec<u8>, RdbError> {
        let entry = self.decode(value, supplement)?.map(|value| value.into_entry(&[], None));
        entry.and_then(|entry| TargetServer::Stock(to).payload(&entry)).ok_or(RdbError::Corrupt {
            offset: 0,
            what: "The value cannot be represented in the server's RDB dialect",
        })
    }

    /// Appends the RESTORE payload that `recipient` needs for an encoded value.
    pub fn append_payload_for(
        self,
        recipient: TargetServer,
        out: &mut Vec<u8>,
        value: &[u8],
        supplement: &[u8],
    ) -> Result<(), RdbError> {
        match self.conversion(recipient, value, supplement) {
            Some(dialect) => out.extend(self.converted_payload(value, supplement, dialect)?),
            None => self.append_payload(out, value, supplement),
        }
        Ok(())
    }

    /// Appends the RESTORE payload for an encoded value.
    pub fn append_payload(self, out: &mut Vec<u8>, value: &[u8], supplement: &[u8]) {
        let start = out.len();
        out.push(self.form.kind);
        out.extend_from_slice(value);
        self.append_tail(out, supplement);
        let crc = crc64(0, &out[start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    /// Appends the payload fields between the value and the checksum: the supplement, if any, and the RDB version.
    fn append_tail(self, out: &mut Vec<u8>, supplement: &[u8]) {
        if !supplement.is_empty() {
            out.extend_from_slice(SUPPLEMENT);
            out.extend_from_slice(supplement);
        }
        out.extend_from_slice(&self.oldest_dialect().version().to_le_bytes());
    }

    /// Returns the length of the RESTORE payload for an encoded value of `value_len` bytes.
    pub fn payload_len(value_len: u64, supplement: &[u8]) -> u64 {
        let supplement_len = if supplement.is_empty() { 0 } else { SUPPLEMENT.len() + supplement.len() };
        1 + value_len + (supplement_len + FOOTER_BYTES) as u64
    }

    /// Writes the RESTORE payload for an encoded value, streaming it from `value` instead of holding it in memory.
    pub fn write_payload(
        self,
        out: &mut dyn Write,
        value: &mut dyn Read,
        supplement: &[u8],
    ) -> io::Result<()> {
        let kind = [self.form.kind];
        let mut tail = Vec::new();
        self.append_tail(&mut tail, supplement);
        let mut all = kind.as_slice().chain(value).chain(tail.as_slice());
        let mut piece = vec![0; COPY_BYTES];
        let mut crc = 0;
        loop {
            let len = all.read(&mut piece)?;
            if len == 0 {
                return out.write_all(&u64::to_le_bytes(crc));
            }
            crc = crc64(crc, &piece[..len]);
            out.write_all(&piece[..len])?;
        }
    }
}

/// Copies up to `most` items of a collection, until they have `bytes`. Returns their number.
fn copy_items(
    input: &mut DynReader<'_>,
    item: &[FieldEncoding],
    most: u64,
    bytes: u64,
    out: &mut Vec<u8>,
) -> Result<u64, RdbError> {
    let mut walk = ValueWalker::new(input, out, u64::MAX);
    let mut count = 0;
    while count < most && walk.bytes < bytes {
        walk.fields(item)?;
        count += 1;
    }
    Ok(count)
}
