//! `Entry`: a key and its value in one block of memory, behind one pointer.
//!
//! ```text
//!  ptr ──▶ ┌────────┬────────────┬───────────┬────────┬────────────┬────────┬─────────┐
//!          │ header │ key length │ expire at │ word   │ key        │ string │ padding │
//!          │ 8      │ 8 if WIDE  │ 8 if      │ 8 if   │ key length │ length │ to 8    │
//!          │        │            │ EXPIRES   │ WORD   │            │        │         │
//!          └────────┴────────────┴───────────┴────────┴────────────┴────────┴─────────┘
//!
//!  header  ┌───────┬──────────────┬──────────────────────────────────────────┐
//!          │ flags │ access       │ key length (22 bits), string length (10) │
//!          │ 1     │ 3            │ 4                                        │
//!          └───────┴──────────────┴──────────────────────────────────────────┘
//! ```
//!
//! There are four kinds of values: a string of up to [`INLINE_MAX`] bytes after the key; a collection in the same
//! place, if it is one block of this size; an integer in the word, for a string that is the decimal text
//! of an `i64`; and a `SharedObject` in the word, for everything else. If a key has [`WIDE_KEY`] bytes or more, its
//! length is in a separate word. The size of the block follows from the lengths, so no capacity is stored. A new value
//! is written in place if the size of the block stays the same.
#![allow(unsafe_code)]

mod refs;

pub use refs::{Ref, RefMut};

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::fmt;
use std::mem;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::slice;

use protocol::number::parse_i64;

use crate::object::{Object, PatchedString, SharedObject, Type, TypedValue};
use crate::prefetch::prefetch;
use crate::table::Item;
use crate::types::allocated;
use crate::types::bytes::{PackBytes, Packing};
use crate::types::string::{extend_with_zeros, reserve};

/// The maximum length of a string in the entry itself. Longer ones are an [`Object::Str`], which a snapshot
/// can share without copying.
pub const INLINE_MAX: usize = (1 << STRING_BITS) - 1;
/// The maximum length of a string that Redis encodes as `embstr`.
pub const EMBSTR_MAX: usize = 44;
/// From this length on, the length of a key does not fit into the header.
const WIDE_KEY: usize = 1 << (32 - STRING_BITS);
const STRING_BITS: u32 = 10;
const WORD_BYTES: usize = 8;
/// The number of blocks of a [`PatchedString`] that a change moves back.
const SETTLED_PER_CHANGE: usize = 32;
/// The same for [`Entry::settle_string`].
const SETTLED_PER_STEP: usize = 256;

/// The value is a word: an integer, or with [`OBJECT`] a `SharedObject`.
const WORD: u8 = 1;
const EXPIRES: u8 = 2;
const WIDE: u8 = 4;
const OBJECT: u8 = 8;
/// The string was modified in place, so its encoding is `raw`, even if it is short.
const RAW: u8 = 16;
/// The value is a small collection. The highest bits are the number of its encoding.
const PACKING: u8 = 0xE0;
const FIRST_PACKING: u8 = 0x20;

/// A key with its value, expiry and access information.
pub struct Entry(NonNull<u8>);

const _: () = assert!(size_of::<Option<Entry>>() == WORD_BYTES);
const _: () = assert!(Shape { flags: 0, key_len: 16, string_len: 32 }.size() == 56);

// SAFETY: an entry is the only owner of its block, and the contents, bytes and a `SharedObject`, are Send
// (asserted below).
unsafe impl Send for Entry {}
// SAFETY: shared access only reads; `SharedObject` is Sync (asserted below).
unsafe impl Sync for Entry {}

const _: () = {
    const fn is_send_and_sync<T: Send + Sync>() {}
    is_send_and_sync::<SharedObject>();
};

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
    /// An object to which others refer, too.
    Shared(SharedObject),
}

impl<'a> NewValue<'a> {
    /// Creates a [`NewValue::Raw`] from a string that a command has built. A large string is moved, not
    /// copied.
    pub fn made(text: &'a mut Vec<u8>) -> NewValue<'a> {
        if text.len() <= INLINE_MAX {
            NewValue::Raw(text)
        } else {
            NewValue::Object(Object::Str(mem::take(text)))
        }
    }
}

/// A reference to a stored value.
#[derive(Debug)]
pub enum ValueRef<'a> {
    Int(i64),
    Bytes(&'a [u8]),
    Object(Ref<'a, Object>),
}

impl ValueRef<'_> {
    /// Returns the object, if it is not a short string.
    pub fn object(&self) -> Option<&Object> {
        match self {
            ValueRef::Object(object) => Some(object),
            _ => None,
        }
    }

    /// Whether the value is a collection without elements.
    pub fn is_empty_collection(&self) -> bool {
        matches!(self, ValueRef::Object(object) if object.type_of() != Type::String && object.is_empty())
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
    /// `expire_at_ms` is in milliseconds since the Unix epoch.
    pub fn new(key: &[u8], value: NewValue<'_>, expire_at_ms: Option<i64>) -> Entry {
        Entry::build(key, Stored::from(value), expire_at_ms, 0)
    }

    #[inline]
    pub fn expire_at_ms(&self) -> Option<i64> {
        let shape = self.shape();
        shape.has(EXPIRES).then(|| self.word(shape.expire_at()))
    }

    /// Whether the key has expired. As in Redis, this is only the case after the millisecond of the expiry.
    #[inline]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expire_at_ms().is_some_and(|at_ms| now_ms > at_ms)
    }

    #[inline]
    pub fn value(&self) -> ValueRef<'_> {
        let shape = self.shape();
        if let Some(object) = self.object_arc() {
            return ValueRef::Object(Ref::outside(object));
        }
        if shape.has(WORD) {
            return ValueRef::Int(self.word(shape.word_at()));
        }
        match shape.packing() {
            Some(packing) => ValueRef::Object(Ref::inside(self.packed(packing))),
            None => ValueRef::Bytes(self.string_bytes()),
        }
    }

    /// Returns the collection, if the value has this type.
    #[inline]
    pub fn collection<T: TypedValue>(&self) -> Option<Ref<'_, T>> {
        match self.value() {
            ValueRef::Object(object) => object.typed(),
            _ => None,
        }
    }

    /// Returns the collection for a change, if the value has this type. Copies it first if others refer to it.
    #[inline]
    pub fn collection_mut<T: TypedValue>(&mut self) -> Option<RefMut<'_, T>> {
        match self.shape().packing() {
            Some(packing) => {
                let value = T::take_object(self.packed(packing))?;
                Some(RefMut::inside(self, value))
            }
            None => self.object_mut().and_then(T::from_object_mut).map(RefMut::outside),
        }
    }

    /// Returns the collection in the entry. It borrows the bytes of the entry, so only [`Ref`] and [`RefMut`] may
    /// contain it, and nobody may change it.
    #[inline]
    fn packed(&self, packing: Packing) -> Object {
        // SAFETY: `Ref` and `RefMut` borrow the entry, and only give shared references to the object. By these, nobody
        // gets its bytes for longer, or a copy that still borrows them (see `PackBytes`).
        let bytes: &'static [u8] = unsafe { &*ptr::from_ref(self.string_bytes()) };
        Object::from_pack(packing, PackBytes::borrowed(bytes))
    }

    /// Returns a copy of the collection in the entry, with memory for another element.
    fn copy_of_packed<T: TypedValue>(&self) -> Option<T> {
        const ROOM_BYTES: usize = 48;
        let bytes = self.string_bytes();
        let mut copy = Vec::with_capacity(allocated(bytes.len() + ROOM_BYTES));
        copy.extend_from_slice(bytes);
        T::take_object(Object::from_pack(self.shape().packing()?, copy.into()))
    }

    /// Returns the object, if it is outside of the entry. A clone of the reference keeps the current value, for snapshots,
    /// copies and replies.
    #[inline]
    pub fn object_arc(&self) -> Option<&SharedObject> {
        let shape = self.shape();
        // SAFETY: with OBJECT set, the word holds an initialised, aligned `SharedObject`.
        shape.has(OBJECT).then(|| unsafe { &*self.object_place(shape) })
    }

    /// Returns the object for changes in place, if it is outside of the entry. Copies it first if others refer
    /// to it. The caller must not change its type.
    #[inline]
    pub fn object_mut(&mut self) -> Option<&mut Object> {
        self.object_arc_mut().map(SharedObject::make_mut)
    }

    #[inline]
    fn object_arc_mut(&mut self) -> Option<&mut SharedObject> {
        let shape = self.shape();
        // SAFETY: as in `object_arc`, and `self` is borrowed mutably.
        shape.has(OBJECT).then(|| unsafe { &mut *self.object_place(shape) })
    }

    #[inline]
    pub fn type_of(&self) -> Type {
        match self.value() {
            ValueRef::Int(_) | ValueRef::Bytes(_) => Type::String,
            ValueRef::Object(object) => object.type_of(),
        }
    }

    /// Returns `None` if the value is not a string.
    pub fn string_encoding(&self) -> Option<StringEncoding> {
        let embeds = |bytes: &[u8]| bytes.len() <= EMBSTR_MAX && !self.shape().has(RAW);
        match self.value() {
            ValueRef::Int(_) => Some(StringEncoding::Int),
            ValueRef::Bytes(bytes) if embeds(bytes) => Some(StringEncoding::Embstr),
            ValueRef::Bytes(_) => Some(StringEncoding::Raw),
            ValueRef::Object(object) => (object.type_of() == Type::String).then_some(StringEncoding::Raw),
        }
    }

    /// Returns the 24 access bits, see [`crate::access`].
    #[inline]
    pub fn access(&self) -> u32 {
        let header = self.header();
        u32::from_le_bytes([header.access[0], header.access[1], header.access[2], 0])
    }

    /// Sets the access bits. Only the low 24 bits are used.
    #[inline]
    pub fn set_access(&mut self, access: u32) {
        let [low, middle, high, _] = access.to_le_bytes();
        self.set_header(Header { access: [low, middle, high], ..self.header() });
    }

    /// Replaces the value, and keeps expiry and access bits. Allocates only if the size of the block changes.
    pub fn set_value(&mut self, value: NewValue<'_>) {
        self.replace(value, self.expire_at_ms());
    }

    /// Replaces value and expiry, and keeps the access bits. Allocates only if the size of the block changes.
    pub fn replace(&mut self, value: NewValue<'_>, expire_at_ms: Option<i64>) {
        let stored = Stored::from(value);
        let old = self.shape();
        let new = stored.shape(old.key_len, expire_at_ms.is_some());
        if (new.size(), new.key_at()) != (old.size(), old.key_at()) || (new.has(EXPIRES) != old.has(EXPIRES))
        {
            *self = Entry::build(self.key(), stored, expire_at_ms, self.access());
            return;
        }
        // SAFETY: the word holds a `SharedObject`, which is overwritten before anything can read it.
        let replaced = old.has(OBJECT).then(|| unsafe { ptr::read(self.object_place(old)) });
        self.set_header(new.header(self.header().access));
        if let Some(at_ms) = expire_at_ms {
            self.set_word(new.expire_at(), at_ms);
        }
        self.write_value(new, stored);
        drop(replaced);
    }

    /// Sets the expiry in milliseconds since the Unix epoch. Allocates a new block only if an expiry is added
    /// or removed.
    pub fn set_expire(&mut self, at_ms: Option<i64>) {
        let old = self.shape();
        let new = Shape { flags: old.flags & !EXPIRES | if at_ms.is_some() { EXPIRES } else { 0 }, ..old };
        if new.flags != old.flags {
            let fresh = Entry::allocate(new, self.header().access);
            let tail = old.string_at() + old.string_len - old.word_at();
            // SAFETY: word, key and string follow each other in both blocks, `tail` bytes in all. The value
            // has moved after this, so the old block is freed without dropping it.
            unsafe {
                ptr::copy_nonoverlapping(self.at(old.word_at()), fresh.at(new.word_at()), tail);
            }
            mem::replace(self, fresh).free();
        }
        if let Some(at_ms) = at_ms {
            self.set_word(new.expire_at(), at_ms);
        }
    }

    /// Changes a string as a `Vec`. Its encoding is `raw` afterwards. Returns `None` if the value is not a string.
    /// Long strings are changed in place, so repeated APPENDs are efficient.
    pub fn string_mut<R>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> R) -> Option<R> {
        let mut text = match self.value() {
            ValueRef::Int(n) => n.to_string().into_bytes(),
            ValueRef::Bytes(bytes) => bytes.to_vec(),
            ValueRef::Object(object) if object.type_of() == Type::String => {
                return self.object_mut().and_then(as_string).map(edit);
            }
            ValueRef::Object(_) => return None,
        };
        let result = edit(&mut text);
        self.set_value(NewValue::made(&mut text));
        Some(result)
    }

    /// Changes the bytes in `range` of a string. If the string is shorter, it is first extended with zeros. Like
    /// [`Entry::string_mut`], but copies only a part of a long string if others refer to it.
    pub fn edit_string<R>(&mut self, range: Range<usize>, edit: impl FnOnce(&mut [u8]) -> R) -> Option<R> {
        if let Some(object) = self.patched_mut()
            && let Object::Patched(string) = object
        {
            let result = string.edit(range, edit);
            if let Some(whole) = string.settle(SETTLED_PER_CHANGE) {
                *object = Object::Str(whole);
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
        if let Some(Object::Patched(string)) = self.patched_mut() {
            let len = string.len();
            return self.edit_string(len..len + more.len(), |end| end.copy_from_slice(more));
        }
        self.string_mut(|bytes| {
            reserve(bytes, more.len());
            bytes.extend_from_slice(more);
        })
    }

    /// Returns the object if it is a [`PatchedString`], or a long shared string, which becomes one.
    fn patched_mut(&mut self) -> Option<&mut Object> {
        let object = self.object_arc_mut()?;
        PatchedString::replace_shared(object);
        matches!(**object, Object::Patched(_)).then(|| SharedObject::make_mut(object))
    }

    /// Moves a part of a [`PatchedString`] back to its original string, if nobody else refers to that any more.
    /// Returns false if there is nothing left to do now.
    pub fn settle_string(&mut self) -> bool {
        let Some(object) = self.object_arc_mut().and_then(SharedObject::get_mut) else { return false };
        let Object::Patched(string) = object else { return false };
        let left = string.changed_blocks();
        if let Some(whole) = string.settle(SETTLED_PER_STEP) {
            *object = Object::Str(whole);
            return false;
        }
        string.changed_blocks() < left
    }

    /// Returns the entry with another key. Large values are moved, not copied.
    pub fn renamed(self, key: &[u8]) -> Entry {
        let old = self.shape();
        let new = Shape { key_len: key.len(), ..old }.with_width();
        let mut fresh = Entry::allocate(new, self.header().access);
        fresh.write_bytes(new.key_at(), key);
        if let Some(at_ms) = self.expire_at_ms() {
            fresh.set_word(new.expire_at(), at_ms);
        }
        // SAFETY: both shapes have the same flags but WIDE, hence the same value: a word or `string_len`
        // bytes. The value has moved after this, so the old block is freed without dropping it.
        unsafe {
            if old.has(WORD) {
                ptr::copy_nonoverlapping(self.at(old.word_at()), fresh.at(new.word_at()), WORD_BYTES);
            }
            ptr::copy_nonoverlapping(self.at(old.string_at()), fresh.at(new.string_at()), old.string_len);
        }
        self.free();
        fresh
    }

    /// Returns a copy with another key, for COPY. A large value is shared until one of them changes.
    pub fn copied(&self, key: &[u8]) -> Entry {
        let shape = self.shape();
        let value = match self.object_arc() {
            Some(object) => Stored::Object(object.clone()),
            None if shape.has(WORD) => Stored::Int(self.word(shape.word_at())),
            None => Stored::Inline { bytes: self.string_bytes(), flags: shape.flags & (RAW | PACKING) },
        };
        Entry::build(key, value, self.expire_at_ms(), self.access())
    }

    /// Returns the object, so that it can be freed in the background. `None` if the value was part of the
    /// block.
    pub fn into_object(self) -> Option<SharedObject> {
        let shape = self.shape();
        // SAFETY: the Arc is read out of the word once, and the block is freed without dropping it there.
        let object = shape.has(OBJECT).then(|| unsafe { ptr::read(self.object_place(shape)) });
        self.free();
        object
    }

    /// Returns the memory of the entry, including its object.
    pub fn memory_bytes(&self) -> usize {
        self.shape().size() + self.object_arc().map_or(0, |object| object_bytes(object))
    }
}

impl Item for Entry {
    #[inline]
    fn key(&self) -> &[u8] {
        let shape = self.shape();
        self.bytes(shape.key_at(), shape.key_len)
    }

    #[inline]
    fn prefetch(&self) {
        prefetch(self.0.as_ptr());
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let shape = self.shape();
        // SAFETY: the word holds a `SharedObject` where OBJECT says so, and neither it nor the block is used
        // again.
        unsafe {
            if shape.has(OBJECT) {
                ptr::drop_in_place(self.object_place(shape));
            }
            dealloc(self.0.as_ptr(), shape.layout());
        }
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" = {:?}", self.key().escape_ascii(), self.value())?;
        self.expire_at_ms().map_or(Ok(()), |at_ms| write!(f, " until {at_ms}"))
    }
}

/// The first word of a block.
#[derive(Clone, Copy)]
#[repr(C, align(8))]
struct Header {
    flags: u8,
    access: [u8; 3],
    /// Key length in the high bits, string length in the low [`STRING_BITS`].
    lengths: u32,
}

const _: () = assert!(size_of::<Header>() == WORD_BYTES);

/// The properties that determine the layout and size of a block.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Shape {
    flags: u8,
    key_len: usize,
    string_len: usize,
}

impl Shape {
    #[inline]
    const fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    const fn with_width(self) -> Shape {
        let wide = if self.key_len >= WIDE_KEY { WIDE } else { 0 };
        Shape { flags: self.flags & !WIDE | wide, ..self }
    }

    #[inline]
    const fn packing(self) -> Option<Packing> {
        Packing::of(self.flags / FIRST_PACKING)
    }

    #[inline]
    const fn expire_at(self) -> usize {
        WORD_BYTES + WORD_BYTES * self.has(WIDE) as usize
    }

    #[inline]
    const fn word_at(self) -> usize {
        self.expire_at() + WORD_BYTES * self.has(EXPIRES) as usize
    }

    #[inline]
    const fn key_at(self) -> usize {
        self.word_at() + WORD_BYTES * self.has(WORD) as usize
    }

    #[inline]
    const fn string_at(self) -> usize {
        self.key_at() + self.key_len
    }

    /// Returns the size of the block. The allocator would round it up anyway, so a longer value can often use the same
    /// block.
    #[inline]
    const fn size(self) -> usize {
        const ROUNDED_MAX: usize = 2048;
        match self.string_at() + self.string_len {
            bytes @ 0..=ROUNDED_MAX => allocated(bytes),
            bytes => bytes.next_multiple_of(WORD_BYTES),
        }
    }

    fn layout(self) -> Layout {
        Layout::from_size_align(self.size(), WORD_BYTES).expect("a key that is in memory fits memory")
    }

    fn header(self, access: [u8; 3]) -> Header {
        let key_len = if self.has(WIDE) { 0 } else { self.key_len as u32 };
        Header { flags: self.flags, access, lengths: key_len << STRING_BITS | self.string_len as u32 }
    }
}

/// A value in the format in which it is stored.
enum Stored<'a> {
    /// Bytes after the key. The flags are [`RAW`] or [`PACKING`].
    Inline {
        bytes: &'a [u8],
        flags: u8,
    },
    /// The same, for the bytes of a small collection.
    Small(Object),
    Int(i64),
    Object(SharedObject),
}

impl<'a> From<NewValue<'a>> for Stored<'a> {
    fn from(value: NewValue<'a>) -> Stored<'a> {
        let string = |bytes: &'a [u8], flags| match bytes.len() {
            0..=INLINE_MAX => Stored::Inline { bytes, flags },
            _ => Stored::Object(SharedObject::new(Object::Str(bytes.to_vec()))),
        };
        match value {
            NewValue::Str(text) => parse_i64(text).map_or_else(|| string(text, 0), Stored::Int),
            NewValue::Plain(bytes) => string(bytes, 0),
            NewValue::Raw(bytes) => string(bytes, RAW),
            NewValue::Int(n) => Stored::Int(n),
            NewValue::Object(object) if object.pack().is_some_and(|(_, bytes)| bytes.len() <= INLINE_MAX) => {
                Stored::Small(object)
            }
            NewValue::Object(object) => Stored::Object(SharedObject::new(object)),
            NewValue::Shared(object) => Stored::Object(object),
        }
    }
}

impl Stored<'_> {
    fn shape(&self, key_len: usize, expires: bool) -> Shape {
        let (value_flags, string_len) = match self {
            Stored::Inline { bytes, flags } => (*flags, bytes.len()),
            Stored::Small(object) => {
                object.pack().map_or((0, 0), |(packing, bytes)| (packing as u8 * FIRST_PACKING, bytes.len()))
            }
            Stored::Int(_) => (WORD, 0),
            Stored::Object(_) => (WORD | OBJECT, 0),
        };
        let flags = value_flags | if expires { EXPIRES } else { 0 };
        Shape { flags, key_len, string_len }.with_width()
    }
}

/// The operations on the bytes of the block. `at` is always an offset inside it.
impl Entry {
    fn build(key: &[u8], value: Stored<'_>, expire_at_ms: Option<i64>, access: u32) -> Entry {
        let shape = value.shape(key.len(), expire_at_ms.is_some());
        let [low, middle, high, _] = access.to_le_bytes();
        let mut entry = Entry::allocate(shape, [low, middle, high]);
        if let Some(at_ms) = expire_at_ms {
            entry.set_word(shape.expire_at(), at_ms);
        }
        entry.write_bytes(shape.key_at(), key);
        entry.write_value(shape, value);
        entry
    }

    /// Allocates a block and writes the header and the length of the key. The caller must write the rest
    /// before the entry is used or dropped.
    fn allocate(shape: Shape, access: [u8; 3]) -> Entry {
        let layout = shape.layout();
        // SAFETY: a block is at least a header long.
        let Some(block) = NonNull::new(unsafe { alloc(layout) }) else { handle_alloc_error(layout) };
        let mut entry = Entry(block);
        entry.set_header(shape.header(access));
        if shape.has(WIDE) {
            entry.set_word(WORD_BYTES, shape.key_len as i64);
        }
        entry
    }

    /// Frees the block without dropping the value in it.
    fn free(self) {
        // SAFETY: the block came from `alloc` with this layout, and `mem::forget` keeps `drop` from using it.
        unsafe { dealloc(self.0.as_ptr(), self.shape().layout()) };
        mem::forget(self);
    }

    /// Writes the word or string of `shape`. Overwrites the old contents without dropping them.
    fn write_value(&mut self, shape: Shape, value: Stored<'_>) {
        match value {
            Stored::Inline { bytes, .. } => self.write_bytes(shape.string_at(), bytes),
            Stored::Small(object) => {
                if let Some((_, bytes)) = object.pack() {
                    self.write_bytes(shape.string_at(), bytes);
                }
            }
            Stored::Int(n) => self.set_word(shape.word_at(), n),
            // SAFETY: the shape has a word, aligned as all words, that holds nothing to be dropped.
            Stored::Object(object) => unsafe { self.object_place(shape).write(object) },
        }
    }

    #[inline]
    fn shape(&self) -> Shape {
        let header = self.header();
        let narrow = (header.lengths >> STRING_BITS) as usize;
        let key_len = if header.flags & WIDE == 0 { narrow } else { self.word(WORD_BYTES) as usize };
        Shape { flags: header.flags, key_len, string_len: header.lengths as usize & INLINE_MAX }
    }

    #[inline]
    fn header(&self) -> Header {
        // SAFETY: every block begins with an aligned header, written when it was allocated.
        unsafe { self.0.cast::<Header>().read() }
    }

    #[inline]
    fn set_header(&mut self, header: Header) {
        // SAFETY: every block has room for an aligned header.
        unsafe { self.0.cast::<Header>().write(header) }
    }

    #[inline]
    fn at(&self, offset: usize) -> *mut u8 {
        // SAFETY: offsets come from the shape of this very block, at most its size.
        unsafe { self.0.as_ptr().add(offset) }
    }

    #[inline]
    fn word(&self, at: usize) -> i64 {
        // SAFETY: words are aligned, inside the block and written before they are read.
        unsafe { self.at(at).cast::<i64>().read() }
    }

    #[inline]
    fn set_word(&mut self, at: usize, word: i64) {
        // SAFETY: words are aligned and inside the block.
        unsafe { self.at(at).cast::<i64>().write(word) }
    }

    #[inline]
    fn object_place(&self, shape: Shape) -> *mut SharedObject {
        debug_assert!(shape.has(WORD));
        self.at(shape.word_at()).cast()
    }

    #[inline]
    fn bytes(&self, at: usize, len: usize) -> &[u8] {
        // SAFETY: key and string lie inside the block and were written when the entry was built.
        unsafe { slice::from_raw_parts(self.at(at), len) }
    }

    /// Returns the string, or the bytes of a small collection.
    #[inline]
    fn string_bytes(&self) -> &[u8] {
        let shape = self.shape();
        self.bytes(shape.string_at(), shape.string_len)
    }

    #[inline]
    fn write_bytes(&mut self, at: usize, bytes: &[u8]) {
        // SAFETY: the block has room for the key or string of its shape at this offset, and nothing that is
        // borrowed from it can be the source while it is borrowed mutably.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.at(at), bytes.len()) }
    }
}

/// Returns the memory of a `SharedObject`: the reference count, the object, and its own allocations.
fn object_bytes(object: &Object) -> usize {
    WORD_BYTES + size_of::<Object>() + object.memory_bytes()
}

fn as_string(object: &mut Object) -> Option<&mut Vec<u8>> {
    if let Object::Patched(string) = object {
        *object = Object::Str(string.to_bytes().into_owned());
    }
    match object {
        Object::Str(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
#[path = "entry_tests.rs"]
mod tests;
