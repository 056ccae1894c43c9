//! Scans the keys of an RDB file without decoding their values, using little memory even for large values.

use std::io::Read;
use std::ops::Range;

use keyspace::Type;
use keyspace::compression::{CompressedType, CompressionMode, KeyLayout, LENGTHS};

use super::decode::{DecodedValue, RdbType};
use super::encode::{EncodeOptions, Encoder};
use super::error::RdbError;
use super::format::kind;
use super::input::ChecksumReader;
use super::raw::{PART_BYTES, RawEncoding, ValueSummary};
use super::reader::{AccessInfo, KeyAttributes, RdbReadEvent, ReadOptions, Reader, RecordStart};
use super::types::hash::TEMPLATE_KINDS;
use super::walk::{ItemLayout, ValueLayout, ValueWalker};

/// Values larger than this are not buffered, provided that they can be reread from the file.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// A collection that contains an item larger than this is not split into parts.
const ITEM_BYTES_MAX: u64 = 4 << 20;
/// Module values larger than this are not decoded during a scan. A JSON document can need several times the memory of its
/// text.
const MODULE_BYTES_MAX: u64 = 16 << 20;

pub struct RdbScanner<'r> {
    reader: Reader<'r>,
    pass: LargeValueMode<'r>,
    value: Vec<u8>,
    /// The validation result for the current value. Set only for a large collection, which [`LargeValueMode::Checking`]
    /// decodes if it can do so with bounded memory.
    checked: Option<ValueCheckResult>,
}

type ValueCheckResult = Result<Option<ValueSummary>, RdbError>;

/// How a scanner handles large values.
#[derive(Clone, Copy)]
pub enum LargeValueMode<'r> {
    Skipping,
    /// Decode large values during the scan, so that [`RawKeyRecord::check`] can report the result.
    Checking,
    /// Rescan a file without reading its large values. The caller must cut the bytes of those values out of the input.
    /// The scanner takes their metadata from this list, which an earlier scan recorded in file order.
    Without(&'r [LargeValueInfo]),
}

/// The location and metadata of a large value, recorded for a later scan of the same file.
pub struct LargeValueInfo {
    pub range: Range<u64>,
    form: RawEncoding,
    body: ValueBody<'static>,
    bytes: u64,
    facts: Option<ValueSummary>,
}

pub enum ScannedRecord<'s> {
    Key(RawKeyRecord<'s>),
    /// A record other than a key.
    Other(RdbReadEvent),
}

pub struct RawKeyRecord<'s> {
    pub key: Vec<u8>,
    pub expire_at_ms: Option<i64>,
    pub usage: AccessInfo,
    pub form: RawEncoding,
    pub body: ValueBody<'s>,
    /// The value's byte range in the file.
    pub range: Range<u64>,
    /// The size of the value, with strings at their uncompressed length.
    pub bytes: u64,
    /// Extra value state that only Balas reads (see [supplement](super::supplement)). Empty if there is none.
    pub supplement: Vec<u8>,
    checked: Option<&'s ValueCheckResult>,
}

impl RawKeyRecord<'_> {
    /// Validates the value, unless its type is unsupported or it is too large to decode. Returns `None` for an empty
    /// collection, which servers skip when loading. `damaged` maps a decoding error to the caller's error type.
    pub fn check<E>(&self, damaged: impl FnOnce(&RdbError) -> E) -> Result<Option<ValueSummary>, E> {
        match (self.body, self.checked) {
            (ValueBody::Small(value), _) if self.form.is_supported() => {
                self.form.check(&self.key, value, &self.supplement).map_err(|error| damaged(&error))
            }
            (_, Some(checked)) => checked.as_ref().copied().map_err(damaged),
            _ => Ok(Some(ValueSummary::of_size(self.bytes))),
        }
    }

    /// Whether the scan has not decoded the value, although its size in a file says little about its size in memory.
    pub fn needs_second_read(&self) -> bool {
        matches!((self.body, self.checked), (ValueBody::Whole, None))
            && matches!(self.form.value_type(), Some(Type::TimeSeries | Type::VectorSet))
    }

    /// Like [`RawKeyRecord::check`], but decodes the value from `value`, a reader for its range of the file.
    pub fn check_from(&self, value: &mut dyn Read) -> ValueCheckResult {
        let value = self.form.decode_from(&mut ChecksumReader::new(value))?;
        Ok(value.map(|value| ValueSummary::of(&self.key, value)))
    }

    /// Calls `visit` with the key's layout and text, if it is a string or hash that `mode` applies to.
    pub fn with_compressible(
        &self,
        mode: CompressionMode,
        visit: impl FnOnce(KeyLayout, &[u8]),
    ) -> Result<(), RdbError> {
        let may_apply = match self.form.value_type() {
            Some(Type::String) => {
                mode.compresses(CompressedType::String) && self.bytes >= *LENGTHS.start() as u64
            }
            of => of == Some(Type::Hash) && mode.compresses(CompressedType::Hash),
        };
        if let (ValueBody::Small(value), true) = (self.body, may_apply)
            && let Some(entry) = self.form.entry(&self.key, value, &self.supplement)?
            && let Some(text) = entry.compressible_text()
        {
            visit(
                KeyLayout { expires: self.expire_at_ms.is_some(), ..KeyLayout::of(&entry) },
                &text.to_bytes(),
            );
        }
        Ok(())
    }

    pub fn large(&self) -> Option<LargeValueInfo> {
        let body = match self.body {
            ValueBody::Small(_) => return None,
            ValueBody::Parts => ValueBody::Parts,
            ValueBody::Stream { tail_at } => ValueBody::Stream { tail_at },
            ValueBody::Whole => ValueBody::Whole,
        };
        let facts = self.checked.and_then(|checked| *checked.as_ref().ok()?);
        Some(LargeValueInfo { range: self.range.clone(), form: self.form, body, bytes: self.bytes, facts })
    }
}

#[derive(Clone, Copy)]
pub enum ValueBody<'s> {
    Small(&'s [u8]),
    /// A large collection. It is not buffered: use [`raw_parts`](crate::rebuild::raw_parts) to reread it from the file
    /// in parts.
    Parts,
    /// A large stream, which `raw_parts` can also read. Its nodes end at the file offset `tail_at`.
    Stream {
        tail_at: u64,
    },
    /// A large value that cannot be split into parts.
    Whole,
}

impl<'r> RdbScanner<'r> {
    pub fn new(file: &'r mut dyn Read, pass: LargeValueMode<'r>) -> RdbScanner<'r> {
        let verify_checksum = !matches!(pass, LargeValueMode::Without([_, ..]));
        let options = ReadOptions { skip_unsupported: true, verify_checksum, ..ReadOptions::default() };
        RdbScanner { reader: Reader::new(file, options), pass, value: Vec::new(), checked: None }
    }

    /// Returns the number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// Returns the next record. Must not be called after an error or [`RdbReadEvent::Eof`].
    pub fn scan(&mut self) -> Result<ScannedRecord<'_>, RdbError> {
        let (kind, KeyAttributes { expire_at_ms, usage, supplement }) = match self.reader.head()? {
            RecordStart::Key { kind, attributes } => (kind, attributes),
            RecordStart::Other(event) => return Ok(ScannedRecord::Other(event)),
        };
        let (dialect, key) = (self.reader.dialect(), self.reader.input.string()?);
        let supplement = supplement.and_then(|field| supplement_of(&key, &field)).unwrap_or_default();
        let start = self.reader.input.offset();
        self.value.clear();
        self.checked = None;
        let mut form = RawEncoding { form: RdbType { kind, module_id: None }, dialect };
        let (large, bytes) = if let LargeValueMode::Without([next, rest @ ..]) = self.pass
            && next.range.start == start
        {
            self.reader.input.note_gap(next.range.end - start);
            self.pass = LargeValueMode::Without(rest);
            form = next.form;
            self.checked = next.facts.map(|facts| Ok(Some(facts)));
            (Some(next.body), next.bytes)
        } else if TEMPLATE_KINDS.contains(&kind) {
            form.form.kind = self.copy_without_template(kind)?;
            (None, self.value.len() as u64)
        } else {
            // The oldest stream encoding cannot be split, because its consumer groups cannot be decoded without the
            // entries.
            let has_parts = !self.reader.is_compressed() && kind != kind::STREAM_LISTPACKS;
            match ValueLayout::of(kind, dialect).and_then(ValueLayout::items).filter(|_| has_parts) {
                Some(layout) => self.walk_items(form, layout, &supplement)?,
                None => self.walk_whole(&mut form, &supplement)?,
            }
        };
        let body = large.unwrap_or(ValueBody::Small(&self.value));
        let checked = self.checked.as_ref();
        let range = start..self.reader.input.offset();
        Ok(ScannedRecord::Key(RawKeyRecord {
            key,
            expire_at_ms,
            usage,
            form,
            body,
            range,
            bytes,
            supplement,
            checked,
        }))
    }

    /// Reads a value that cannot be split. Returns its body (`None` for a small value) and its size.
    fn walk_whole(
        &mut self,
        form: &mut RawEncoding,
        supplement: &[u8],
    ) -> Result<(Option<ValueBody<'static>>, u64), RdbError> {
        let small_bytes_max = if self.reader.is_compressed() { u64::MAX } else { SMALL_BYTES_MAX };
        let is_decoded = form.form.kind == kind::MODULE_2 && matches!(self.pass, LargeValueMode::Checking);
        let copied_bytes_max = small_bytes_max.max(if is_decoded { MODULE_BYTES_MAX } else { 0 });
        let mut walk = ValueWalker::new(&mut self.reader.input, &mut self.value, copied_bytes_max);
        walk.value(form.form.kind, form.dialect)?;
        form.form.module_id = walk.module_id;
        let bytes = walk.bytes;
        let is_large = walk.bytes > small_bytes_max;
        if is_large && walk.is_copied() && form.is_supported() {
            self.check(|value| form.decode(value, supplement));
        }
        Ok((is_large.then_some(ValueBody::Whole), bytes))
    }

    /// Reads a collection item by item. Returns its body (`None` for a small value) and its size. For a large value,
    /// `self.value` buffers only the items that have not been validated yet.
    fn walk_items(
        &mut self,
        form: RawEncoding,
        layout: ItemLayout,
        supplement: &[u8],
    ) -> Result<(Option<ValueBody<'static>>, u64), RdbError> {
        let mut walk = ValueWalker::new(&mut self.reader.input, &mut self.value, u64::MAX);
        let (head, total) = walk.head(layout)?;
        let items_at = walk.copy.len();
        let mut bytes = walk.bytes;
        let part = |value: &[u8], count| form.decode_part(&head, count, &value[items_at..]);
        let mut count = 0;
        let mut part_end = SMALL_BYTES_MAX;
        let mut has_small_items = true;
        for _ in 0..total {
            if bytes > part_end {
                if has_small_items {
                    self.check(|value| part(value, count));
                }
                self.value.truncate(items_at);
                (count, part_end) = (0, bytes.saturating_add(PART_BYTES));
            }
            let mut walk = ValueWalker::new(&mut self.reader.input, &mut self.value, ITEM_BYTES_MAX);
            walk.fields(layout.item)?;
            (count, bytes) = (count + 1, bytes.saturating_add(walk.bytes));
            has_small_items &= walk.is_copied();
        }
        let items_end = self.value.len();
        let tail_at = self.reader.input.offset();
        let is_stream = matches!(ValueLayout::of(form.form.kind, form.dialect), Some(ValueLayout::Stream));
        if is_stream {
            let mut walk = ValueWalker::new(&mut self.reader.input, &mut self.value, ITEM_BYTES_MAX);
            walk.stream_tail(form.form.kind)?;
            bytes = bytes.saturating_add(walk.bytes);
            has_small_items &= walk.is_copied();
        }
        if bytes <= SMALL_BYTES_MAX || !has_small_items {
            // A value with a huge item is not decoded, so only its size and the number of its items are known.
            let facts = ValueSummary { elements: total, ..ValueSummary::of_size(bytes) };
            self.checked = (!has_small_items).then_some(Ok(Some(facts)));
            return Ok(((!has_small_items).then_some(ValueBody::Whole), bytes));
        }
        self.check(|value| part(&value[..items_end], count));
        if is_stream {
            self.check(|value| Ok(form.decode_tail(&value[items_end..], supplement)?.1));
        }
        Ok((Some(if is_stream { ValueBody::Stream { tail_at } } else { ValueBody::Parts }), bytes))
    }

    /// Decodes one part, and adds its facts to `checked`. An error is stored instead of returned, because the
    /// caller may skip this key.
    fn check(&mut self, decode: impl FnOnce(&[u8]) -> Result<Option<DecodedValue>, RdbError>) {
        if matches!(self.pass, LargeValueMode::Checking)
            && let Ok(sum) = self.checked.get_or_insert(Ok(None))
        {
            match decode(&self.value) {
                Ok(Some(part)) => sum.get_or_insert_default().include(ValueSummary::of(&[], part)),
                Ok(None) => {}
                Err(error) => self.checked = Some(Err(error)),
            }
        }
    }

    /// Reads a hash whose field names come from a template, and re-encodes it into `self.value` as a plain hash that
    /// does not depend on the file's templates. Returns the new type byte.
    fn copy_without_template(&mut self, kind: u8) -> Result<u8, RdbError> {
        let value = self.reader.decoder().value(kind)?;
        let entry = value.ok_or_else(|| self.reader.input.corrupt("Empty collection"))?.into_entry(&[], None);
        let encoder = Encoder::new(EncodeOptions { compress: false, ..EncodeOptions::default() });
        encoder.value(&mut self.value, entry.value());
        Ok(encoder.kind_of(&entry.value()))
    }
}

/// Extracts the supplement from an AUX field. Returns `None` if the field belongs to another key.
fn supplement_of(key: &[u8], field: &[u8]) -> Option<Vec<u8>> {
    let mut input = ChecksumReader::with_buffer(field, field.len());
    (input.string().ok()? == key).then(|| field[input.offset() as usize..].to_vec())
}
