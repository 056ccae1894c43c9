//! `Entry`: a key and its value in one block of memory, behind one pointer.
//!
//! A value is stored in one of four ways:
//!
//! - A string of up to [`INLINE_MAX`] bytes is stored inline, after the key, unless a separate object takes less
//!   memory. For a [compressed](crate::compression) string, the limit applies to the compressed length.
//! - A collection that packs into [`INLINE_MAX`] bytes is also stored inline, and so is a compressed hash.
//! - A string that is the decimal form of an `i64` is stored as an integer.
//! - Everything else is a reference-counted `SharedObject`. It is *shared* while it has another owner, such as a
//!   snapshot, a pending reply or a key created by COPY.
//!
//! Inline bytes carry a 4-bit *tag* that identifies their encoding. Each entry also has *access bits*, which hold the
//! key's LRU or LFU data.
//!
//! A new value is written in place if the block size stays the same. `entry/block.rs` shows the layout.

mod block;
mod compressed;
mod refs;
pub(crate) mod size_class;

pub use crate::types::bytes::INLINE_MAX;
pub use compressed::KeyLayout;
pub use refs::{Ref, RefMut};

use std::fmt;
use std::mem;
use std::ops::Range;

use blocks::shrink::Buffer;
use protocol::number::parse_i64;

use crate::defragmenter::Defragmenter;
use crate::dictionary::{CompressedStringRef, CompressedType};
use crate::object::{Object, Packing, SharedObject, Type, TypedValue};
use crate::prefetch::{CACHE_LINE, PrefetchAddress, prefetch};
use crate::table::TableItem;
use crate::types::string::{PatchedString, StringRef, StringValue, extend_with_zeros};
use crate::types::{allocated, usable};
use block::{BLESSED, COMPRESSED, COMPRESSED_HASH, EntryAllocation, StoredValue, WORD_BYTES};
use compressed::{type_of_tag, unpack_hash};

/// The maximum length of a string that Redis encodes as `embstr`.
pub const EMBSTR_MAX: usize = 44;
/// A long string that is modified while shared becomes a [`PatchedString`]: the original, plus copies of the changed
/// blocks. Once the original is no longer shared, each write merges at least this many blocks back into it.
const SETTLED_PER_CHANGE: usize = 32;
/// Number of changed blocks merged back per call to [`Entry::settle_string`].
const SETTLED_PER_STEP: usize = 256;

/// The tag bits that hold an inline collection's [`Packing`]. They are 0 for a plain string, and [`COMPRESSED`] for
/// a compressed string or hash.
const PACKING: u8 = 7;
const _: () = assert!(Packing::MAX < COMPRESSED);
/// The tag of a string that was modified in place. Its encoding is `raw`, even if it is short.
const RAW: u8 = 8;
/// The tag bit for an inline collection with no elements.
const EMPTY: u8 = 8;

/// A key with its value, expiry and LRU/LFU data.
pub struct Entry(EntryAllocation);

/// A new value for an entry.
#[derive(Clone, Debug)]
pub enum NewValue<'a> {
    /// A string from a client. It is stored as an integer if it is the canonical text of one.
    Str(&'a [u8]),
    /// A string that is never stored as an integer, like the result of INCRBYFLOAT.
    Plain(&'a [u8]),
    /// A modified string (APPEND, SETRANGE). Its encoding is `raw`, even if it is short.
    Raw(&'a [u8]),
    Int(i64),
    Object(Object),
    /// A reference-counted object, which may have other owners.
    Shared(SharedObject),
    /// A compressed string or hash. Only the [`StringCompressor`](crate::compression::StringCompressor) creates this variant.
    Compressed(CompressedType, CompressedStringRef<'a>),
}

impl<'a> NewValue<'a> {
    /// Creates a [`NewValue::Raw`] from a string that a command has built. A large string is moved, not
    /// copied.
    pub fn made(text: &'a mut Vec<u8>) -> NewValue<'a> {
        if text.len() <= INLINE_MAX {
            NewValue::Raw(text)
        } else {
            NewValue::Object(Object::string(mem::take(text)))
        }
    }

    /// Calls `write` with the value in the form in which a block stores it.
    #[inline]
    fn store<R>(
        self,
        key_len: usize,
        expires: bool,
        write: impl FnOnce(StoredValue<'_, SharedObject>) -> R,
    ) -> R {
        let string = |bytes: &'a [u8], tag| match bytes.len() {
            len @ 0..=INLINE_MAX if !is_smaller_as_object(len, key_len, expires) => {
                StoredValue::String { bytes, tag }
            }
            _ => StoredValue::Object(SharedObject::new(Object::string(bytes.to_vec()))),
        };
        let stored = match self {
            NewValue::Str(text) => parse_i64(text).map_or_else(|| string(text, 0), StoredValue::Int),
            NewValue::Plain(bytes) => string(bytes, 0),
            NewValue::Raw(bytes) => string(bytes, RAW),
            NewValue::Int(n) => StoredValue::Int(n),
            NewValue::Object(mut object) => {
                if let Some((packing, bytes)) = object.pack()
                    && bytes.len() <= INLINE_MAX
                {
                    let tag = packing as u8 | if object.is_empty() { EMPTY } else { 0 };
                    return write(StoredValue::String { bytes: &bytes, tag });
                }
                object.shrink();
                StoredValue::Object(SharedObject::new(object))
            }
            NewValue::Shared(object) => StoredValue::Object(object),
            NewValue::Compressed(of, text) => KeyLayout { of, key_len, expires }.store(text),
        };
        write(stored)
    }
}

#[inline]
fn head_bytes(key_len: usize, expires: bool) -> usize {
    WORD_BYTES * (1 + usize::from(expires)) + key_len
}

#[inline]
fn with_object_bytes(head: usize, len: usize) -> usize {
    const OBJECT_BYTES: usize = allocated(WORD_BYTES + size_of::<Object>());
    allocated(head + WORD_BYTES) + OBJECT_BYTES + allocated(len)
}

/// Returns whether a string takes less memory as a separate object than inline. For example, a 1000-byte string fits a
/// 1024-byte allocation on its own, but may need a 1280-byte allocation together with its key.
#[inline]
fn is_smaller_as_object(len: usize, key_len: usize, expires: bool) -> bool {
    /// Up to this length, a separate object saves too little to justify two extra allocations.
    const SHORT: usize = 448;
    let head = head_bytes(key_len, expires);
    len > SHORT && with_object_bytes(head, len) < allocated(head + len)
}

/// A reference to a stored value.
#[derive(Debug)]
pub enum ValueRef<'a> {
    Int(i64),
    /// A string that is not stored as an integer.
    String(StringRef<'a>),
    /// A value of any type other than string.
    Object(Ref<'a, Object>),
}

impl<'a> ValueRef<'a> {
    #[inline]
    pub fn of(object: &'a Object) -> ValueRef<'a> {
        match object {
            Object::String(string) => ValueRef::String(string.into()),
            _ => ValueRef::Object(Ref::outside(object)),
        }
    }

    /// Returns the object, if the value is not a string.
    pub fn object(&self) -> Option<&Object> {
        match self {
            ValueRef::Object(object) => Some(object),
            _ => None,
        }
    }
}

/// The encodings of strings in OBJECT ENCODING.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StringEncoding {
    Int,
    Embstr,
    Raw,
}

impl StringEncoding {
    pub const fn name(self) -> &'static str {
        match self {
            StringEncoding::Int => "int",
            StringEncoding::Embstr => "embstr",
            StringEncoding::Raw => "raw",
        }
    }
}

impl Entry {
    /// Creates an entry. `expire_at_ms` is in milliseconds since the Unix epoch.
    pub fn new(key: &[u8], value: NewValue<'_>, expire_at_ms: Option<i64>) -> Entry {
        value.store(key.len(), expire_at_ms.is_some(), |stored| {
            Entry(EntryAllocation::new(key, stored, expire_at_ms, 0))
        })
    }

    #[inline]
    pub fn expire_at_ms(&self) -> Option<i64> {
        self.0.parts().expire_at_ms
    }

    /// Returns whether the key has an expiry. Checks a tag in the pointer, without dereferencing it.
    #[inline]
    pub fn has_expiry(&self) -> bool {
        self.0.has_expiry()
    }

    /// Returns whether the key has expired. As in Redis, a key is still live when `now_ms` equals its expiry time.
    #[inline]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expire_at_ms().is_some_and(|at_ms| now_ms > at_ms)
    }

    /// Returns the value. An inline collection is unpacked into a temporary copy.
    #[inline]
    pub fn value(&self) -> ValueRef<'_> {
        match self.0.parts().value {
            StoredValue::Object(object) => ValueRef::of(object.as_ref().expect("not taken out")),
            StoredValue::Int(n) => ValueRef::Int(n),
            StoredValue::String { bytes, tag } if tag & PACKING == 0 => ValueRef::String(bytes.into()),
            StoredValue::String { bytes, tag } => match Packing::of(tag & PACKING) {
                Some(packing) => ValueRef::Object(Ref::copied(unpack(packing, bytes, 0))),
                None if tag == COMPRESSED_HASH => ValueRef::Object(Ref::copied(unpack_hash(bytes, 0))),
                None => ValueRef::String(CompressedStringRef(bytes).into()),
            },
        }
    }

    /// Returns the collection, if the value is a `T`.
    #[inline]
    pub fn collection<T: TypedValue>(&self) -> Option<Ref<'_, T>> {
        const { assert!(!matches!(T::TYPE, Type::String), "short strings are no objects") };
        match self.value() {
            ValueRef::Object(object) => object.typed(),
            _ => None,
        }
    }

    /// Returns mutable access to the collection, if the value is a `T`. A shared collection is copied first.
    #[inline]
    pub fn collection_mut<T: TypedValue>(&mut self) -> Option<RefMut<'_, T>> {
        /// Spare capacity for one more element.
        const ROOM_BYTES: usize = 48;
        const { assert!(!matches!(T::TYPE, Type::String), "short strings are no objects") };
        match self.packed() {
            Some((packing, bytes)) => {
                let copy = T::take_object(unpack(packing, bytes, ROOM_BYTES))?;
                Some(RefMut::copied(self, copy))
            }
            None if T::TYPE == Type::Hash && self.object_arc().is_none() => {
                let copy = T::take_object(unpack_hash(self.compressed_hash()?.0, ROOM_BYTES))?;
                Some(RefMut::copied(self, copy))
            }
            // Check the type first, so that a shared value of another type is not copied.
            None if self.object_arc()?.type_of() != T::TYPE => None,
            None if T::CAN_PACK => {
                let value = std::mem::replace(T::from_object_mut(self.object_mut()?)?, T::new());
                Some(RefMut::copied(self, value))
            }
            None => self.object_mut().and_then(T::from_object_mut).map(RefMut::outside),
        }
    }

    /// Returns the encoding and the bytes of an uncompressed collection that is stored in the entry.
    #[inline]
    pub(crate) fn packed(&self) -> Option<(Packing, &[u8])> {
        let StoredValue::String { bytes, tag } = self.0.parts().value else { return None };
        Some((Packing::of(tag & PACKING)?, bytes))
    }

    /// Whether the value is a collection without elements.
    pub fn is_empty_collection(&self) -> bool {
        match self.0.parts().value {
            StoredValue::String { tag, .. } => {
                tag & PACKING != 0 && tag & EMPTY != 0 && tag != COMPRESSED_HASH
            }
            _ => {
                self.object_arc().is_some_and(|object| object.type_of() != Type::String && object.is_empty())
            }
        }
    }

    /// Returns the object, unless the value is stored inline. Cloning the reference preserves the current value, for
    /// snapshots, copies and replies.
    #[inline]
    pub fn object_arc(&self) -> Option<&SharedObject> {
        match self.0.parts().value {
            StoredValue::Object(object) => object.as_ref(),
            _ => None,
        }
    }

    /// Returns mutable access to the object, unless the value is stored inline. A shared object is copied first. The
    /// caller must not change its type.
    #[inline]
    pub fn object_mut(&mut self) -> Option<&mut Object> {
        self.object_arc_mut().map(SharedObject::make_mut)
    }

    #[inline]
    pub(crate) fn object_arc_mut(&mut self) -> Option<&mut SharedObject> {
        self.0.parts_mut().object?.as_mut()
    }

    #[inline]
    pub fn type_of(&self) -> Type {
        match self.packed() {
            Some((packing, _)) => packing.type_of(),
            None if self.compressed_hash().is_some() => Type::Hash,
            None => self.object_arc().map_or(Type::String, |object| object.type_of()),
        }
    }

    /// Returns `None` if the value is not a string.
    pub fn string_encoding(&self) -> Option<StringEncoding> {
        match self.0.parts().value {
            StoredValue::Int(_) => Some(StringEncoding::Int),
            StoredValue::String { bytes, tag: 0 } if bytes.len() <= EMBSTR_MAX => {
                Some(StringEncoding::Embstr)
            }
            _ => (self.type_of() == Type::String).then_some(StringEncoding::Raw),
        }
    }

    /// Returns the 25 access bits, which hold the key's LRU or LFU data. See [`crate::access`].
    #[inline]
    pub fn access(&self) -> u32 {
        self.0.parts().access & !BLESSED
    }

    /// Sets the access bits. Only the low 25 bits are used.
    #[inline]
    pub fn set_access(&mut self, access: u32) {
        self.0.parts_mut().set_access(!BLESSED, access);
    }

    /// Whether BLESS protects the key from eviction. The flag stays when the value, expiry or name changes.
    #[inline]
    pub fn is_blessed(&self) -> bool {
        self.0.parts().access & BLESSED != 0
    }

    /// Sets the flag of an entry that is not in a slot yet.
    #[inline]
    pub fn set_blessed(&mut self, is_blessed: bool) {
        self.0.parts_mut().set_access(BLESSED, if is_blessed { BLESSED } else { 0 });
    }

    /// Replaces the value, and keeps expiry and access bits. Allocates only if the size of the block changes.
    pub fn set_value(&mut self, value: NewValue<'_>) {
        self.replace(value, self.expire_at_ms());
    }

    /// Replaces value and expiry, and keeps the access bits. Allocates only if the size of the block changes.
    pub fn replace(&mut self, value: NewValue<'_>, expire_at_ms: Option<i64>) {
        value.store(self.key().len(), expire_at_ms.is_some(), |stored| self.0.replace(stored, expire_at_ms));
    }

    /// Sets the expiry in milliseconds since the Unix epoch. Allocates a new block only if an expiry is added
    /// or removed.
    pub fn set_expire(&mut self, at_ms: Option<i64>) {
        match (self.0.parts_mut().expire_at_ms, at_ms) {
            (Some(place), Some(at_ms)) => *place = at_ms,
            (None, None) => {}
            _ => *self = self.with(self.key(), at_ms),
        }
    }

    /// Calls `edit` to modify a string as a `Vec`, and sets its encoding to `raw`. Returns `None` if the value is not a
    /// string. Long strings are modified in place, so repeated APPENDs are efficient.
    pub fn string_mut<R>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> R) -> Option<R> {
        let mut text = match self.value() {
            ValueRef::Int(n) => n.to_string().into_bytes(),
            ValueRef::String(_) if self.object_arc().is_some() && !self.is_compressed() => {
                return self
                    .object_mut()
                    .and_then(StringValue::from_object_mut)
                    .map(|string| edit(string.whole_mut()));
            }
            ValueRef::String(string) => string.to_bytes().into_owned(),
            ValueRef::Object(_) => return None,
        };
        let result = edit(&mut text);
        self.set_value(NewValue::made(&mut text));
        Some(result)
    }

    /// Calls `edit` to modify the bytes in `range` of a string, first padding the string with zeros if it is too short.
    /// Unlike [`Entry::string_mut`], this copies only the affected part of a long shared string.
    pub fn edit_string<R>(&mut self, range: Range<usize>, edit: impl FnOnce(&mut [u8]) -> R) -> Option<R> {
        if let Some(object) = self.patched_mut()
            && let Object::String(StringValue::Patched(string)) = object
        {
            let before = string.changed_blocks();
            let result = string.edit(range, edit);
            // Merge back more blocks than this write added. Otherwise, repeated long writes would keep two copies of
            // the string forever.
            let count = SETTLED_PER_CHANGE + 4 * (string.changed_blocks() - before);
            if let Some(whole) = string.settle(count) {
                *object = Object::string(whole);
            }
            return Some(result);
        }
        self.string_mut(|bytes| {
            extend_with_zeros(bytes, range.end);
            edit(&mut bytes[range])
        })
    }

    /// Appends to a string. Like [`Entry::edit_string`], copies only a part of a long shared string.
    pub fn append(&mut self, more: &[u8]) -> Option<()> {
        if let Some(Object::String(StringValue::Patched(string))) = self.patched_mut() {
            let len = string.len();
            return self.edit_string(len..len + more.len(), |end| end.copy_from_slice(more));
        }
        self.string_mut(|bytes| {
            bytes.grow_for(more.len());
            bytes.extend_from_slice(more);
        })
    }

    /// Returns the object if it is a [`PatchedString`]. A long shared string is converted to one first.
    fn patched_mut(&mut self) -> Option<&mut Object> {
        let object = self.object_arc_mut()?;
        PatchedString::replace_shared(object);
        object.is_unsettled().then(|| SharedObject::make_mut(object))
    }

    /// Merges some of a [`PatchedString`]'s changes back into the original string, provided that the original is no
    /// longer shared. Returns true if it made progress and more changes remain.
    pub fn settle_string(&mut self) -> bool {
        let Some(object) = self.object_arc_mut().and_then(SharedObject::get_mut) else { return false };
        let Object::String(StringValue::Patched(string)) = object else { return false };
        let left = string.changed_blocks();
        if let Some(whole) = string.settle(SETTLED_PER_STEP) {
            *object = Object::string(whole);
            return false;
        }
        string.changed_blocks() < left
    }

    /// Returns the entry renamed to `key`. Large values are moved, not copied.
    pub fn renamed(self, key: &[u8]) -> Entry {
        self.copied(key)
    }

    /// Calls [`ValueType::detach`](crate::ValueType::detach), if the value has a name.
    pub fn detach(&mut self) {
        if self.object_arc().is_some_and(|object| object.name_and_labels().is_some()) {
            let key = self.key().to_vec();
            self.object_mut().expect("a value with a name is an object").detach(&key);
        }
    }

    /// Returns a copy of the entry under `key`, for COPY. A large value is shared until either entry modifies it.
    pub fn copied(&self, key: &[u8]) -> Entry {
        self.with(key, self.expire_at_ms())
    }

    /// Returns a new entry with the given key and expiry, and this entry's value and access bits.
    pub(crate) fn with(&self, key: &[u8], expire_at_ms: Option<i64>) -> Entry {
        let parts = self.0.parts();
        let value = match parts.value {
            StoredValue::String { bytes, tag } => {
                if let Some(of) = type_of_tag(tag) {
                    KeyLayout { of, key_len: key.len(), expires: expire_at_ms.is_some() }
                        .retain(CompressedStringRef(bytes));
                }
                StoredValue::String { bytes, tag }
            }
            StoredValue::Int(n) => StoredValue::Int(n),
            StoredValue::Object(object) => StoredValue::Object(object.clone().expect("not taken out")),
        };
        Entry(EntryAllocation::new(key, value, expire_at_ms, parts.access))
    }

    /// Extracts the object, so that it can be freed in the background. Returns `None` if the value is stored inline.
    pub fn into_object(mut self) -> Option<SharedObject> {
        self.0.take_object()
    }

    /// Returns the size of the entry in bytes, including its object.
    pub fn memory_bytes(&self) -> usize {
        self.0.size() + self.object_arc().map_or(0, |object| object_bytes(object))
    }

    /// Returns the exact size of the entry in bytes, excluding any parts of the value that [have other
    /// owners](Object::unshared_bytes).
    pub fn unshared_bytes(&self) -> usize {
        let of_object = |object: &SharedObject| WORD_BYTES + size_of::<Object>() + object.unshared_bytes();
        self.0.size() + self.object_arc().map_or(0, of_object)
    }
}

/// Defragmentation.
impl Entry {
    /// Reallocates the entry's block if the defragmenter asks for it to be moved.
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        let key = self.key();
        if key.first().is_some_and(|first| defragmenter.must_move(first, self.0.size())) {
            *self = self.copied(key);
        }
    }

    /// Defragments the entry's object, unless the object is shared.
    pub(crate) fn defragment_object(&mut self, defragmenter: &mut Defragmenter) {
        if let Some(object) = self.object_arc_mut().and_then(|object| defragmenter.shared(object)) {
            object.defragment(defragmenter);
        }
    }
}

impl Entry {
    /// Prefetches the entry's first two cache lines, which typically cover the key and a short string value.
    #[inline]
    pub(crate) fn prefetch_with_value(&self) {
        self.address().prefetch(2);
    }

    /// Prefetches the first kilobyte of a value that is about to be evicted. The allocator is likely to reuse that
    /// memory for the next write, which then finds it in the CPU cache.
    pub(crate) fn prefetch_for_reuse(&self) {
        let (address, bytes) = match self.object_arc().and_then(|object| object.as_contiguous()) {
            Some(string) => (PrefetchAddress::of(string.as_ptr()), string.len()),
            None => (self.address(), self.0.size()),
        };
        address.prefetch(bytes.min(1024).div_ceil(CACHE_LINE));
    }

    #[inline]
    pub(crate) fn address(&self) -> PrefetchAddress {
        PrefetchAddress::of(self.0.as_ptr())
    }
}

impl TableItem for Entry {
    #[inline]
    fn key(&self) -> &[u8] {
        self.0.parts().key
    }

    #[inline]
    fn prefetch(&self) {
        prefetch(self.0.as_ptr());
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" = {:?}", self.key().escape_ascii(), self.value())?;
        self.expire_at_ms().map_or(Ok(()), |at_ms| write!(f, " until {at_ms}"))
    }
}

/// Copies an inline collection into a new object with `extra_bytes` of spare capacity.
#[inline]
fn unpack(packing: Packing, bytes: &[u8], extra_bytes: usize) -> Object {
    let mut copy = Vec::with_capacity(usable(bytes.len() + extra_bytes));
    copy.extend_from_slice(bytes);
    Object::from_pack(packing, copy.into())
}

/// Returns the size of a `SharedObject` in bytes: the reference count, the object, and the object's allocations.
fn object_bytes(object: &Object) -> usize {
    WORD_BYTES + size_of::<Object>() + object.memory_bytes()
}

#[cfg(test)]
#[path = "entry_tests.rs"]
mod tests;
