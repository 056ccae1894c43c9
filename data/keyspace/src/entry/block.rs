//! `EntryAllocation`: the raw allocation behind an entry, wrapped in a safe API.
//!
//! ```text
//!  ptr ──▶ ┌────────┬────────────┬───────────┬────────┬────────────┬────────┬─────────┐
//!          │ header │ key length │ expire at │ object │ key        │ string │ padding │
//!          │ 8      │ 8 if WIDE  │ 8 if      │ 8 if   │ key length │ length │ to 8    │
//!          │        │            │ EXPIRES   │ OBJECT │            │        │         │
//!          └────────┴────────────┴───────────┴────────┴────────────┴────────┴─────────┘
//!
//!  header  ┌───────┬────────┬──────────────────────────────────────────────────────────────┐
//!          │ flags │ access │ key length (20 bits), two access bits, string length (10)    │
//!          │ 1     │ 3      │ 4                                                            │
//!          └───────┴────────┴──────────────────────────────────────────────────────────────┘
//! ```
//!
//! An integer takes the place of the string: little-endian, and in as few bytes as it needs.
//!
//! The 26 *access bits* hold what eviction needs: the key's LRU or LFU data, and the [`BLESSED`] flag. The size of the
//! block follows from the flags and lengths, so no capacity is stored.
//!
//! **Invariant:** apart from its [`EXPIRES`] tag bit, the pointer was returned by `alloc` for the layout that the
//! header describes, and every field in that layout is initialized.
#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{self, NonNull};
use std::slice;

use super::compressed::{KeyLayout, type_of_tag};
use crate::dictionary::CompressedStringRef;
use crate::object::SharedObject;
use crate::types::allocated;
use crate::types::bytes::INLINE_MAX;

/// Key lengths of at least this value do not fit in the header, and are stored in a separate word.
pub(super) const WIDE_KEY: usize = 1 << (32 - KEY_SHIFT);
pub(super) const WORD_BYTES: usize = 8;
const STRING_BITS: u32 = INLINE_MAX.trailing_ones();
const _: () = assert!(INLINE_MAX >> STRING_BITS == 0);
/// The bits of `EntryHeader::lengths` that hold the two highest access bits.
const ACCESS_HIGH: u32 = 3 << STRING_BITS;
const KEY_SHIFT: u32 = STRING_BITS + 2;
/// The access bit that protects the key from eviction.
pub(super) const BLESSED: u32 = 1 << 25;

/// Flag: the string is an integer of one to eight bytes.
const INT: u8 = 1;
/// Flag: the key has an expiry. This bit is also set in the pointer, so a search for expiring keys can skip persistent
/// keys without dereferencing them.
const EXPIRES: u8 = 2;
const WIDE: u8 = 4;
/// Flag: the value is an `Option<SharedObject>`.
const OBJECT: u8 = 8;
/// The upper four flag bits hold the tag of an inline value.
const TAG_SHIFT: u32 = 4;
/// The tag of a compressed string. Each stored string holds a reference to its compression dictionary. The caller must
/// [add that reference](CompressedStringRef::retain) before storing the string, and the block releases it when the string is
/// overwritten or freed.
pub(super) const COMPRESSED: u8 = 7;
/// The tag of a compressed hash, which holds the same kind of reference.
pub(super) const COMPRESSED_HASH: u8 = 15;

pub(super) struct EntryAllocation(NonNull<u8>);

const _: () = assert!(size_of::<Option<EntryAllocation>>() == WORD_BYTES);
const _: () = assert!(size_of::<Option<SharedObject>>() == WORD_BYTES);
const _: () = assert!(size_of::<EntryHeader>() == WORD_BYTES);
const _: () = assert!(EntryLayout { flags: 0, key_len: 16, string_len: 32 }.size() == 56);

// SAFETY: a block has one owner, and its contents, bytes and a `SharedObject`, are Send (asserted below).
unsafe impl Send for EntryAllocation {}
// SAFETY: shared access only reads, and `SharedObject` is Sync (asserted below).
unsafe impl Sync for EntryAllocation {}

const _: () = {
    const fn is_send_and_sync<T: Send + Sync>() {}
    is_send_and_sync::<SharedObject>();
};

/// The value in a block. `O` is an owned or borrowed object.
pub(super) enum StoredValue<'a, O> {
    /// Up to [`INLINE_MAX`] bytes stored after the key, with a 4-bit tag that identifies their encoding.
    String {
        bytes: &'a [u8],
        tag: u8,
    },
    Int(i64),
    Object(O),
}

/// The decoded fields of a block. Reads of fields that the caller ignores are optimized away.
pub(super) struct EntryFields<'a> {
    pub access: u32,
    pub expire_at_ms: Option<i64>,
    pub key: &'a [u8],
    pub value: StoredValue<'a, &'a Option<SharedObject>>,
}

/// The fields of a block that can be modified without changing its layout.
pub(super) struct EntryFieldsMut<'a> {
    header: &'a mut EntryHeader,
    pub expire_at_ms: Option<&'a mut i64>,
    /// The object, if the value is stored as one. The inner `Option` lets the caller take ownership of it.
    pub object: Option<&'a mut Option<SharedObject>>,
}

impl EntryFieldsMut<'_> {
    /// Replaces the access bits that `mask` selects.
    #[inline(always)]
    pub(super) fn set_access(self, mask: u32, access: u32) {
        self.header.set_access(self.header.access() & !mask | access & mask);
    }
}

impl EntryAllocation {
    #[inline]
    pub(super) fn new(
        key: &[u8],
        value: StoredValue<'_, SharedObject>,
        expire_at_ms: Option<i64>,
        access: u32,
    ) -> EntryAllocation {
        let shape = EntryLayout::of(key.len(), &value, expire_at_ms.is_some());
        let layout = shape.layout();
        // SAFETY: the layout's size is nonzero, because every block has a header.
        let Some(memory) = NonNull::new(unsafe { alloc(layout) }) else { handle_alloc_error(layout) };
        let mut block = EntryAllocation(memory);
        // SAFETY: the memory was just allocated for `shape`, which was computed from these contents. Nothing here
        // panics, so the block is not dropped before it is fully initialized.
        unsafe {
            if shape.has(WIDE) {
                block.at::<usize>(WORD_BYTES).write(key.len());
            }
            ptr::copy_nonoverlapping(key.as_ptr(), block.at(shape.key_at()), key.len());
            block.write(shape, value, expire_at_ms, access);
        }
        block
    }

    /// Replaces the value and expiry. Allocates only if the block size or the key's offset changes.
    #[inline]
    pub(super) fn replace(&mut self, value: StoredValue<'_, SharedObject>, expire_at_ms: Option<i64>) {
        let old = self.shape();
        let access = self.parts().access;
        let new = EntryLayout::of(old.key_len, &value, expire_at_ms.is_some());
        if (new.size(), new.key_at()) != (old.size(), old.key_at()) {
            *self = EntryAllocation::new(self.parts().key, value, expire_at_ms, access);
            return;
        }
        self.release_string();
        let replaced = self.take_object();
        // SAFETY: `new` was computed from these contents, and has the same size and key offset as `old`.
        unsafe { self.write(new, value, expire_at_ms, access) };
        drop(replaced);
    }

    /// Writes every field except the key and the separate key length word. Does not drop any object that it overwrites.
    ///
    /// # Safety
    ///
    /// The allocation must have the layout of `shape`, and `shape` must match `value` and `expire_at_ms`.
    #[inline(always)]
    unsafe fn write(
        &mut self,
        shape: EntryLayout,
        value: StoredValue<'_, SharedObject>,
        expire_at_ms: Option<i64>,
        access: u32,
    ) {
        let tagged = self.at::<u8>(usize::from(shape.flags & EXPIRES));
        self.0 = NonNull::new(tagged).unwrap_or(self.0);
        // SAFETY: `shape` has room for each field, and its words are aligned. `bytes` cannot overlap the block, because
        // `self` is borrowed mutably.
        unsafe {
            self.at::<EntryHeader>(0).write(shape.header(access));
            if let Some(at_ms) = expire_at_ms {
                self.at::<i64>(shape.expire_at()).write(at_ms);
            }
            match value {
                StoredValue::String { bytes, .. } => {
                    ptr::copy_nonoverlapping(bytes.as_ptr(), self.at(shape.string_at()), bytes.len());
                }
                StoredValue::Int(n) => {
                    ptr::copy_nonoverlapping(
                        n.to_le_bytes().as_ptr(),
                        self.at(shape.string_at()),
                        shape.string_len,
                    );
                }
                StoredValue::Object(object) => {
                    self.at::<Option<SharedObject>>(shape.object_at()).write(Some(object))
                }
            }
        }
    }

    #[inline(always)]
    pub(super) fn parts(&self) -> EntryFields<'_> {
        let shape = self.shape();
        // SAFETY: by the module invariant, every field in `shape` is initialized. None changes while `self` is
        // borrowed.
        unsafe {
            let value = if shape.has(OBJECT) {
                StoredValue::Object(&*self.at(shape.object_at()))
            } else if shape.has(INT) {
                // The word that ends with the integer. Its other bytes are in earlier fields, which have no gaps.
                let word = *self.at::<[u8; WORD_BYTES]>(shape.string_at() + shape.string_len - WORD_BYTES);
                StoredValue::Int(i64::from_le_bytes(word) >> (8 * (WORD_BYTES - shape.string_len)))
            } else {
                let bytes = slice::from_raw_parts(self.at(shape.string_at()), shape.string_len);
                StoredValue::String { bytes, tag: shape.flags >> TAG_SHIFT }
            };
            EntryFields {
                access: (*self.at::<EntryHeader>(0)).access(),
                expire_at_ms: shape.has(EXPIRES).then(|| *self.at(shape.expire_at())),
                key: slice::from_raw_parts(self.at(shape.key_at()), shape.key_len),
                value,
            }
        }
    }

    #[inline(always)]
    pub(super) fn parts_mut(&mut self) -> EntryFieldsMut<'_> {
        let shape = self.shape();
        // SAFETY: as in `parts`. The parts do not overlap, and `self` is borrowed mutably.
        unsafe {
            EntryFieldsMut {
                header: &mut *self.at(0),
                expire_at_ms: shape.has(EXPIRES).then(|| &mut *self.at(shape.expire_at())),
                object: shape.has(OBJECT).then(|| &mut *self.at(shape.object_at())),
            }
        }
    }

    #[inline]
    pub(super) fn take_object(&mut self) -> Option<SharedObject> {
        self.parts_mut().object?.take()
    }

    /// Releases a compressed value's dictionary. Must be called exactly once before the value is overwritten or freed.
    #[inline(always)]
    fn release_string(&self) {
        #[inline(never)]
        fn release(block: &EntryAllocation) {
            if let EntryFields { key, value: StoredValue::String { bytes, tag }, .. } = block.parts()
                && let Some(of) = type_of_tag(tag)
            {
                KeyLayout { of, key_len: key.len(), expires: block.has_expiry() }
                    .release(CompressedStringRef(bytes));
            }
        }
        if type_of_tag(self.shape().flags >> TAG_SHIFT).is_some() {
            release(self);
        }
    }

    /// Returns the size of the block in bytes, excluding any object that it points to.
    #[inline]
    pub(super) fn size(&self) -> usize {
        self.shape().size()
    }

    #[inline]
    pub(super) fn as_ptr(&self) -> *const u8 {
        self.at(0)
    }

    #[inline]
    pub(super) fn has_expiry(&self) -> bool {
        self.0.addr().get() & usize::from(EXPIRES) != 0
    }

    #[inline(always)]
    fn shape(&self) -> EntryLayout {
        // SAFETY: every block begins with an aligned header. If `WIDE` is set, the key length follows it.
        let (header, key_len) = unsafe {
            let header = *self.at::<EntryHeader>(0);
            let narrow = (header.lengths >> KEY_SHIFT) as usize;
            (header, if header.flags & WIDE == 0 { narrow } else { *self.at(WORD_BYTES) })
        };
        EntryLayout { flags: header.flags, key_len, string_len: header.lengths as usize & INLINE_MAX }
    }

    #[inline(always)]
    fn at<T>(&self, offset: usize) -> *mut T {
        self.0.as_ptr().map_addr(|address| address & !usize::from(EXPIRES)).wrapping_add(offset).cast()
    }
}

impl Drop for EntryAllocation {
    fn drop(&mut self) {
        self.release_string();
        drop(self.take_object());
        // SAFETY: the memory came from `alloc` with this layout, and is not used again.
        unsafe { dealloc(self.at(0), self.shape().layout()) }
    }
}

/// The first word of a block.
#[derive(Clone, Copy)]
#[repr(C, align(8))]
struct EntryHeader {
    flags: u8,
    access: [u8; 3],
    /// Key length in the high bits, then [`ACCESS_HIGH`], and string length in the low [`STRING_BITS`].
    lengths: u32,
}

impl EntryHeader {
    #[inline(always)]
    fn access(&self) -> u32 {
        let [low, middle, high] = self.access;
        u32::from_le_bytes([low, middle, high, 0]) | (self.lengths & ACCESS_HIGH) << (24 - STRING_BITS)
    }

    /// Sets the access bits, preserving both lengths.
    #[inline(always)]
    fn set_access(&mut self, access: u32) {
        let [low, middle, high, _] = access.to_le_bytes();
        self.access = [low, middle, high];
        self.lengths = self.lengths & !ACCESS_HIGH | access >> (24 - STRING_BITS) & ACCESS_HIGH;
    }
}

/// The properties that determine the layout and size of a block.
#[derive(Clone, Copy)]
struct EntryLayout {
    flags: u8,
    key_len: usize,
    string_len: usize,
}

impl EntryLayout {
    #[inline]
    fn of(key_len: usize, value: &StoredValue<'_, SharedObject>, expires: bool) -> EntryLayout {
        let (value_flags, string_len) = match value {
            StoredValue::String { bytes, tag } => (tag << TAG_SHIFT, bytes.len()),
            StoredValue::Int(n) => (INT, WORD_BYTES - ((n ^ n >> 63).leading_zeros() as usize - 1) / 8),
            StoredValue::Object(_) => (OBJECT, 0),
        };
        assert!(string_len <= INLINE_MAX, "a longer string is an object");
        let expires = if expires { EXPIRES } else { 0 };
        let wide = if key_len >= WIDE_KEY { WIDE } else { 0 };
        EntryLayout { flags: value_flags | expires | wide, key_len, string_len }
    }

    #[inline(always)]
    const fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    #[inline(always)]
    const fn expire_at(self) -> usize {
        WORD_BYTES + WORD_BYTES * self.has(WIDE) as usize
    }

    #[inline(always)]
    const fn object_at(self) -> usize {
        self.expire_at() + WORD_BYTES * self.has(EXPIRES) as usize
    }

    #[inline(always)]
    const fn key_at(self) -> usize {
        self.object_at() + WORD_BYTES * self.has(OBJECT) as usize
    }

    #[inline(always)]
    const fn string_at(self) -> usize {
        self.key_at() + self.key_len
    }

    /// Returns the block size, rounded up as the allocator would round it, so a longer value can often reuse the block.
    #[inline]
    const fn size(self) -> usize {
        const ROUNDED_MAX: usize = 2048;
        match self.string_at() + self.string_len {
            bytes @ 0..=ROUNDED_MAX => allocated(bytes),
            bytes => bytes.next_multiple_of(WORD_BYTES),
        }
    }

    #[inline]
    fn layout(self) -> Layout {
        Layout::from_size_align(self.size(), WORD_BYTES).expect("a key that is in memory fits memory")
    }

    #[inline]
    fn header(self, access: u32) -> EntryHeader {
        let key_len = if self.has(WIDE) { 0 } else { self.key_len as u32 };
        let lengths = key_len << KEY_SHIFT | self.string_len as u32;
        let mut header = EntryHeader { flags: self.flags, access: [0; 3], lengths };
        header.set_access(access);
        header
    }
}
