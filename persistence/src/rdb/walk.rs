//! Finds the boundaries of an encoded value and its items without decoding them, optionally copying the bytes.

use super::dialect::Dialect;
use super::encode::put_len;
use super::error::{RdbError, UnsupportedData};
use super::format::{array, encoding, kind, length, module};
use super::input::DynReader;
use super::strings::LenOrEncoding;

#[derive(Clone, Copy)]
pub(super) enum FieldEncoding {
    Len,
    String,
    Bytes(u64),
    /// A score: a length byte and decimal text, or a single byte (253 to 255) for NaN or an infinity.
    TextDouble,
    /// A tag, and the value of an array element.
    ArrayValue,
    /// A flag, followed by a number if it is set.
    OptionalLen,
    /// A count, followed by that many pairs of strings.
    Pairs,
}

/// The structure of a value that can be read in parts.
#[derive(Clone, Copy)]
pub(super) struct ItemLayout {
    /// The fields before the count. Each part repeats them.
    pub head: &'static [FieldEncoding],
    /// The fields between the count and the items. Each part repeats them too.
    pub after_count: &'static [FieldEncoding],
    pub item: &'static [FieldEncoding],
}

/// The encoded fields before the items of a value, without the count.
pub(super) struct ItemsHead {
    before_count: Vec<u8>,
    after_count: Vec<u8>,
}

impl ItemsHead {
    /// Returns an encoded value with `count` items.
    pub(super) fn with_items(&self, count: u64, items: &[u8]) -> Vec<u8> {
        let mut value = self.before_count.clone();
        put_len(&mut value, count);
        value.extend_from_slice(&self.after_count);
        value.extend_from_slice(items);
        value
    }
}

/// The structure of an encoded value.
#[derive(Clone, Copy)]
pub(super) enum ValueLayout {
    Fields(&'static [FieldEncoding]),
    /// Any consecutive run of the items forms a valid value of the same type.
    Items(ItemLayout),
    Stream,
    Module,
}

const TIME: FieldEncoding = FieldEncoding::Bytes(8);
const RAW_STREAM_ID: FieldEncoding = FieldEncoding::Bytes(16);
const STREAM_NODE: &[FieldEncoding] = &[FieldEncoding::String; 2];

impl ValueLayout {
    /// Returns the layout of the items, if the value can be read in parts.
    pub(super) fn items(self) -> Option<ItemLayout> {
        match self {
            ValueLayout::Items(layout) => Some(layout),
            ValueLayout::Stream => Some(ItemLayout { head: &[], after_count: &[], item: STREAM_NODE }),
            _ => None,
        }
    }

    /// Returns the layout of an RDB type, or `None` for `MODULE_PRE_GA`, whose end cannot be determined.
    ///
    /// Requires: `kind` is a value type in `dialect`, other than a template hash.
    pub(super) fn of(kind: u8, dialect: Dialect) -> Option<ValueLayout> {
        use FieldEncoding::{ArrayValue, Bytes, Len, OptionalLen, Pairs, String, TextDouble};
        let framed = |head, after_count, item| ValueLayout::Items(ItemLayout { head, after_count, item });
        let items = |item| framed(&[], &[], item);
        Some(match kind {
            kind::LIST | kind::SET | kind::LIST_QUICKLIST => items(&[String]),
            kind::LIST_QUICKLIST_2 => items(&[Len, String]),
            kind::ZSET => items(&[String, TextDouble]),
            kind::ZSET_2 => items(&[String, Bytes(8)]),
            kind::HASH => items(&[String, String]),
            kind::HASH_2 if dialect.reads(Dialect::Valkey9) => items(&[String, String, TIME]),
            kind::PATH_HASH if dialect == Dialect::Valkey92 => items(&[String, Pairs]),
            kind::HASH_METADATA_PRE_GA => items(&[Len, String, String]),
            kind::HASH_METADATA => framed(&[TIME], &[], &[Len, String, String]),
            kind::SET_METADATA => framed(&[TIME], &[], &[Len, String]),
            kind::HASH_LISTPACK_EX | kind::SET_LISTPACK_EX => ValueLayout::Fields(&[TIME, String]),
            kind::BITMAP => ValueLayout::Fields(&[Len, String]),
            kind::GCRA => ValueLayout::Fields(&[Len]),
            kind::STREAM_LISTPACKS
            | kind::STREAM_LISTPACKS_2
            | kind::STREAM_LISTPACKS_3
            | kind::STREAM_LISTPACKS_4
            | kind::STREAM_LISTPACKS_5 => ValueLayout::Stream,
            kind::MODULE_2 => ValueLayout::Module,
            kind::ARRAY => framed(&[], &[OptionalLen], &[Len, ArrayValue]),
            kind::MODULE_PRE_GA => return None,
            _ => ValueLayout::Fields(&[String]),
        })
    }
}

/// Steps through an encoded value without decoding it, measuring it and optionally copying its bytes.
pub(super) struct ValueWalker<'w> {
    input: &'w mut DynReader<'w>,
    /// Receives a copy of the bytes read, until `bytes` exceeds `copied_bytes_max`.
    pub copy: &'w mut Vec<u8>,
    copied_bytes_max: u64,
    /// The approximate number of bytes read so far, counting strings at their uncompressed length.
    pub bytes: u64,
    pub module_id: Option<u64>,
}

impl<'w> ValueWalker<'w> {
    pub(super) fn new(input: &'w mut DynReader<'w>, copy: &'w mut Vec<u8>, copied_bytes_max: u64) -> Self {
        ValueWalker { input, copy, copied_bytes_max, bytes: 0, module_id: None }
    }

    pub(super) fn is_copied(&self) -> bool {
        self.bytes <= self.copied_bytes_max
    }

    pub(super) fn value(&mut self, kind: u8, dialect: Dialect) -> Result<(), RdbError> {
        match ValueLayout::of(kind, dialect) {
            Some(ValueLayout::Fields(fields)) => self.fields(fields),
            Some(ValueLayout::Items(ItemLayout { head, after_count, item })) => {
                let count = self.fields(head).and_then(|()| self.len())?;
                self.fields(after_count)?;
                (0..count).try_for_each(|_| self.fields(item))
            }
            Some(ValueLayout::Stream) => self.items(STREAM_NODE).and_then(|()| self.stream_tail(kind)),
            Some(ValueLayout::Module) => self.module(),
            None => {
                let what = UnsupportedData::ModulePreRelease;
                Err(RdbError::Unsupported { offset: self.input.offset(), key: None, what })
            }
        }
    }

    pub(super) fn fields(&mut self, fields: &[FieldEncoding]) -> Result<(), RdbError> {
        fields.iter().try_for_each(|field| match *field {
            FieldEncoding::Len => self.len().map(drop),
            FieldEncoding::String => self.string(),
            FieldEncoding::Bytes(len) => self.stored(len, len),
            FieldEncoding::TextDouble => {
                let len = self.input.u8()?;
                self.note(&[len]);
                if len < 253 { self.stored(len.into(), len.into()) } else { Ok(()) }
            }
            FieldEncoding::ArrayValue => match self.len()? {
                array::STRING | array::SHORT_STRING => self.string(),
                array::INT | array::DOUBLE => self.stored(8, 8),
                _ => Err(self.input.corrupt("Invalid array element")),
            },
            FieldEncoding::OptionalLen if self.len()? == 0 => Ok(()),
            FieldEncoding::OptionalLen => self.len().map(drop),
            FieldEncoding::Pairs => self.items(&[FieldEncoding::String; 2]),
        })
    }

    /// Reads everything before the items, and returns it with their count. Requires: the walker copies all bytes.
    pub(super) fn head(&mut self, layout: ItemLayout) -> Result<(ItemsHead, u64), RdbError> {
        let copy_of = |walk: &mut Self, fields| {
            let start = walk.copy.len();
            walk.fields(fields).map(|()| walk.copy[start..].to_vec())
        };
        let (before_count, count) = (copy_of(self, layout.head)?, self.len()?);
        Ok((ItemsHead { before_count, after_count: copy_of(self, layout.after_count)? }, count))
    }

    /// Reads a count, followed by that many items.
    fn items(&mut self, item: &[FieldEncoding]) -> Result<(), RdbError> {
        (0..self.len()?).try_for_each(|_| self.fields(item))
    }

    fn note(&mut self, bytes: &[u8]) {
        self.bytes = self.bytes.saturating_add(bytes.len() as u64);
        if self.is_copied() {
            self.copy.extend_from_slice(bytes);
        }
    }

    fn note_len(&mut self, len: u64) -> u64 {
        self.bytes = self.bytes.saturating_add(1);
        if self.is_copied() {
            put_len(self.copy, len);
        }
        len
    }

    pub(super) fn len(&mut self) -> Result<u64, RdbError> {
        let len = self.input.len()?;
        Ok(self.note_len(len))
    }

    /// Reads `len` stored bytes, which decode to `decoded_len` bytes.
    fn stored(&mut self, len: u64, decoded_len: u64) -> Result<(), RdbError> {
        self.bytes = self.bytes.saturating_add(len.max(decoded_len));
        let is_copied = self.is_copied();
        let copy = &mut *self.copy;
        self.input.pass(len, |piece| copy.extend_from_slice(if is_copied { piece } else { &[] }))
    }

    fn string(&mut self) -> Result<(), RdbError> {
        let encoding = match self.input.len_or_encoding()? {
            LenOrEncoding::Len(len) => {
                self.note_len(len);
                return self.stored(len, len);
            }
            LenOrEncoding::Encoding(encoding) => encoding,
        };
        self.note(&[length::ENCODED << 6 | encoding]);
        let (len, decoded_len) = match encoding {
            encoding::INT8 => (1, 1),
            encoding::INT16 => (2, 2),
            encoding::INT32 => (4, 4),
            encoding::LZF => (self.len()?, self.len()?),
            _ => return Err(self.input.corrupt("Unknown RDB string encoding type")),
        };
        self.stored(len, decoded_len)
    }

    /// Reads the metadata after a stream's nodes. The stream codec documents the layout.
    pub(super) fn stream_tail(&mut self, kind: u8) -> Result<(), RdbError> {
        use FieldEncoding::{Len, String};
        let has_marks = kind >= kind::STREAM_LISTPACKS_2;
        self.fields(if has_marks { &[Len; 8] } else { &[Len; 3] })?;
        for _ in 0..self.len()? {
            self.fields(if has_marks { &[String, Len, Len, Len] } else { &[String, Len, Len] })?;
            self.items(&[RAW_STREAM_ID, TIME, Len])?;
            for _ in 0..self.len()? {
                self.fields(if kind >= kind::STREAM_LISTPACKS_3 {
                    &[String, TIME, TIME]
                } else {
                    &[String, TIME]
                })?;
                self.items(&[RAW_STREAM_ID])?;
            }
            if kind >= kind::STREAM_LISTPACKS_5 {
                self.items(&[RAW_STREAM_ID])?;
            }
        }
        if kind >= kind::STREAM_LISTPACKS_4 {
            self.fields(&[Len, Len])?;
            for _ in 0..self.len()? {
                self.string()?;
                self.items(&[String, Len, Len])?;
            }
            self.fields(&[Len, Len])?;
        }
        Ok(())
    }

    fn module(&mut self) -> Result<(), RdbError> {
        self.module_id = Some(self.len()?);
        self.module_data()
    }

    /// Reads the items that follow a module ID, up to and including the EOF opcode.
    pub(super) fn module_data(&mut self) -> Result<(), RdbError> {
        loop {
            let field = match self.len()? {
                module::EOF => return Ok(()),
                module::SINT | module::UINT => FieldEncoding::Len,
                module::FLOAT => FieldEncoding::Bytes(4),
                module::DOUBLE => FieldEncoding::Bytes(8),
                module::STRING => FieldEncoding::String,
                _ => return Err(self.input.corrupt("Invalid module value")),
            };
            self.fields(&[field])?;
        }
    }
}
