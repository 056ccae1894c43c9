//! Reads the keys of an RDB file without decoding their values, with little memory whatever their size.

use std::io::Read;
use std::ops::Range;

use super::decode::Form;
use super::encode::{EncodeOptions, Encoder};
use super::error::RdbError;
use super::input::Input;
use super::raw::RawForm;
use super::reader::{Attributes, Event, Head, ReadOptions, Reader, Usage};
use super::types::hash::TEMPLATE_KINDS;
use super::walk::{Layout, Walk};

/// A larger value is not kept in memory, if it can be read again from its place in the file.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// A collection with a larger item is not read in parts.
const ITEM_BYTES_MAX: u64 = 4 << 20;

pub struct Scanner<'r> {
    reader: Reader<'r>,
    value: Vec<u8>,
}

pub enum Scanned<'s> {
    Key(RawKey<'s>),
    /// A record that is no key.
    Other(Event),
}

pub struct RawKey<'s> {
    pub key: Vec<u8>,
    pub expire_at_ms: Option<i64>,
    pub usage: Usage,
    pub form: RawForm,
    pub body: Body<'s>,
    /// Where the value is in the file.
    pub range: Range<u64>,
    /// The size of the value, with strings at their uncompressed length.
    pub bytes: u64,
    /// Empty if the value has no [supplement](super::supplement).
    pub supplement: Vec<u8>,
}

#[derive(Clone, Copy)]
pub enum Body<'s> {
    Small(&'s [u8]),
    /// A large collection, which [`RawForm::for_each_part`] can read.
    Parts,
    /// Any other large value.
    Whole,
}

impl<'r> Scanner<'r> {
    pub fn new(file: &'r mut dyn Read) -> Scanner<'r> {
        let options = ReadOptions { skip_unsupported: true, ..ReadOptions::default() };
        Scanner { reader: Reader::new(file, options), value: Vec::new() }
    }

    /// Returns the number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// Returns the next record. Must not be called after an error or [`Event::Eof`].
    pub fn scan(&mut self) -> Result<Scanned<'_>, RdbError> {
        let (kind, Attributes { expire_at_ms, usage, supplement }) = match self.reader.head()? {
            Head::Key { kind, attributes } => (kind, attributes),
            Head::Other(event) => return Ok(Scanned::Other(event)),
        };
        let (dialect, key) = (self.reader.dialect(), self.reader.input.string()?);
        let supplement = supplement.and_then(|field| supplement_of(&key, &field)).unwrap_or_default();
        let start = self.reader.input.offset();
        self.value.clear();
        if TEMPLATE_KINDS.contains(&kind) {
            let form =
                RawForm { form: Form { kind: self.copy_without_template(kind)?, module_id: None }, dialect };
            let (body, bytes) = (Body::Small(&self.value), self.value.len() as u64);
            let range = start..self.reader.input.offset();
            return Ok(Scanned::Key(RawKey {
                key,
                expire_at_ms,
                usage,
                form,
                body,
                range,
                bytes,
                supplement,
            }));
        }
        let small_bytes_max = if self.reader.is_compressed() { u64::MAX } else { SMALL_BYTES_MAX };
        let input = &mut self.reader.input;
        let mut walk = Walk::new(input, &mut self.value, small_bytes_max);
        walk.value(kind, dialect)?;
        let (is_small, bytes) = (walk.is_copied(), walk.bytes);
        let form = RawForm { form: Form { kind, module_id: walk.module_id }, dialect };
        let has_small_items = walk.item_bytes_max <= ITEM_BYTES_MAX;
        let body = match Layout::of(kind, dialect) {
            _ if is_small => Body::Small(&self.value),
            Some(Layout::Items { .. }) if has_small_items => Body::Parts,
            _ => Body::Whole,
        };
        let range = start..input.offset();
        Ok(Scanned::Key(RawKey { key, expire_at_ms, usage, form, body, range, bytes, supplement }))
    }

    /// Reads a hash with a template, and copies it as a plain one, which is valid outside its file. Returns its type byte.
    fn copy_without_template(&mut self, kind: u8) -> Result<u8, RdbError> {
        let value = self.reader.decoder().value(kind)?;
        let entry = value.ok_or_else(|| self.reader.input.corrupt("Empty collection"))?.into_entry(&[], None);
        let encoder = Encoder::new(EncodeOptions { compress: false, ..EncodeOptions::default() });
        encoder.value(&mut self.value, entry.value());
        Ok(encoder.kind_of(&entry.value()))
    }
}

/// Returns the supplement in an AUX field, unless it is for another key.
fn supplement_of(key: &[u8], field: &[u8]) -> Option<Vec<u8>> {
    let mut input = Input::with_buffer(field, field.len());
    (input.string().ok()? == key).then(|| field[input.offset() as usize..].to_vec())
}
