//! The values that are compressed with the keyspace's dictionary, and the size of their entries.
//!
//! The *text* of such a value is a string, or the packed bytes of a flat hash without field expiries. A compressed hash
//! is always stored inline.

use super::block::{COMPRESSED, COMPRESSED_HASH, StoredValue, WORD_BYTES};
use super::{Entry, INLINE_MAX, ValueRef, head_bytes, is_smaller_as_object, with_object_bytes};
use crate::dictionary::{CompressedString, CompressedStringRef, CompressedType, HASH_LENGTHS, LENGTHS};
use crate::object::{Object, Packing, SharedObject, Type};
use crate::table::TableItem;
use crate::types::string::{StringRef, StringValue};
use crate::types::{allocated, usable};

/// The properties of a key that, together with the stored length of its text, determine the size of its entry.
#[derive(Clone, Copy)]
pub struct KeyLayout {
    pub of: CompressedType,
    pub key_len: usize,
    pub expires: bool,
}

impl KeyLayout {
    /// Requires: the entry has a [text](Entry::compressible_text).
    pub fn of(entry: &Entry) -> KeyLayout {
        let of = if entry.type_of() == Type::Hash { CompressedType::Hash } else { CompressedType::String };
        KeyLayout { of, key_len: entry.key().len(), expires: entry.has_expiry() }
    }

    /// Returns the total size in bytes of an entry whose text has the stored length `len`.
    pub fn memory_bytes(self, len: usize) -> usize {
        let head = head_bytes(self.key_len, self.expires);
        if self.is_inline(len) { allocated(head + len) } else { with_object_bytes(head, len) }
    }

    fn is_inline(self, len: usize) -> bool {
        let prefers_object = || is_smaller_as_object(len, self.key_len, self.expires);
        len <= INLINE_MAX && (self.of == CompressedType::Hash || !prefers_object())
    }

    /// Whether an entry can store a compressed text of this length.
    pub(crate) fn can_store(self, len: usize) -> bool {
        self.of == CompressedType::String || self.is_inline(len)
    }

    /// Returns the number of bytes that compression saves for an inline text.
    fn saved_inline_bytes(self, text: CompressedStringRef<'_>) -> usize {
        let stored_bytes = allocated(head_bytes(self.key_len, self.expires) + text.0.len());
        self.memory_bytes(text.plain_len()).saturating_sub(stored_bytes)
    }

    /// Adds the dictionary reference of an inline text.
    pub(super) fn retain(self, text: CompressedStringRef<'_>) {
        text.retain(self.of.into(), self.saved_inline_bytes(text));
    }

    /// Undoes [`KeyLayout::retain`].
    pub(super) fn release(self, text: CompressedStringRef<'_>) {
        text.release(self.of.into(), self.saved_inline_bytes(text));
    }

    /// Returns the form in which a block stores a compressed text.
    #[inline(never)]
    pub(super) fn store(self, text: CompressedStringRef<'_>) -> StoredValue<'_, SharedObject> {
        if self.of == CompressedType::String && !self.is_inline(text.0.len()) {
            let string = StringValue::Compressed(CompressedString::new(text));
            return StoredValue::Object(SharedObject::new(Object::String(string)));
        }
        self.retain(text);
        let tag = if self.of == CompressedType::Hash { COMPRESSED_HASH } else { COMPRESSED };
        StoredValue::String { bytes: text.0, tag }
    }
}

/// Returns the type of an inline value if its tag marks it as compressed.
#[inline(always)]
pub(super) fn type_of_tag(tag: u8) -> Option<CompressedType> {
    match tag {
        COMPRESSED => Some(CompressedType::String),
        COMPRESSED_HASH => Some(CompressedType::Hash),
        _ => None,
    }
}

/// Decodes a compressed hash into a new object with `extra_bytes` of spare capacity.
#[inline(never)]
pub(super) fn unpack_hash(bytes: &[u8], extra_bytes: usize) -> Object {
    let text = CompressedStringRef(bytes);
    let mut packed = Vec::with_capacity(usable(text.plain_len() + extra_bytes));
    text.write_to(&mut packed);
    Object::from_pack(Packing::Hash, packed.into())
}

impl Entry {
    /// Returns the value if it is a string whose length is in [`LENGTHS`]. Never copies an inline collection.
    pub fn compressible(&self) -> Option<StringRef<'_>> {
        match (self.type_of() == Type::String).then(|| self.value())? {
            ValueRef::String(string) if LENGTHS.contains(&string.len()) => Some(string),
            _ => None,
        }
    }

    /// Returns the text of a string or hash that is eligible for compression. Does not decode it.
    pub fn compressible_text(&self) -> Option<StringRef<'_>> {
        let packed = match self.0.parts().value {
            StoredValue::String { bytes, tag: COMPRESSED_HASH } => {
                return Some(CompressedStringRef(bytes).into());
            }
            StoredValue::String { bytes, tag } if tag == Packing::Hash as u8 => bytes,
            _ => match self.object_arc().map(|object| &**object) {
                Some(Object::Hash(hash)) => hash.flat_bytes()?,
                _ => return self.compressible(),
            },
        };
        HASH_LENGTHS.contains(&packed.len()).then(|| packed.into())
    }

    /// Whether the value is a compressed string or hash.
    #[inline]
    pub fn is_compressed(&self) -> bool {
        match self.0.parts().value {
            StoredValue::String { tag, .. } => type_of_tag(tag).is_some(),
            _ => matches!(
                self.object_arc().map(|object| &**object),
                Some(Object::String(StringValue::Compressed(_)))
            ),
        }
    }

    /// Returns the stored bytes of a compressed hash.
    #[inline]
    pub(crate) fn compressed_hash(&self) -> Option<CompressedStringRef<'_>> {
        match self.0.parts().value {
            StoredValue::String { bytes, tag: COMPRESSED_HASH } => Some(CompressedStringRef(bytes)),
            _ => None,
        }
    }

    /// Returns a compressed string as a shared object that later writes to the key do not affect. Does not decompress
    /// it.
    pub fn share_compressed(&self) -> Option<SharedObject> {
        let string = self.compressible()?.as_compressed()?;
        let copy =
            || SharedObject::new(Object::String(StringValue::Compressed(CompressedString::new(string))));
        Some(self.object_arc().cloned().unwrap_or_else(copy))
    }

    /// Like [`Entry::memory_bytes`], but as if `value-compression` were off.
    pub fn plain_memory_bytes(&self) -> usize {
        match self.compressible_text().filter(|text| text.as_compressed().is_some()) {
            Some(text) => KeyLayout::of(self).memory_bytes(text.len()),
            None => match self.object_arc().map(|object| &**object) {
                Some(Object::Stream(stream)) => {
                    self.0.size() + WORD_BYTES + size_of::<Object>() + stream.plain_memory_bytes()
                }
                _ => self.memory_bytes(),
            },
        }
    }

    /// Estimates the additional memory that a list would need without `list-compress-depth`.
    pub fn saved_list_bytes(&self) -> usize {
        match self.object_arc().map(|object| &**object) {
            Some(Object::List(list)) => list.saved_bytes(),
            _ => 0,
        }
    }
}
