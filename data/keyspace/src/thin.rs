//! `ThinBytes`: a reference-counted byte string behind a thin pointer.
//!
//! `Box<[u8]>` takes two words, which is significant for large numbers of short set members and hash fields.
//! `ThinBytes` stores the length in the heap block instead, so even `Option<ThinBytes>` takes one word:
//!
//! ```text
//!  ptr ──▶ ┌────────┬────────┬────────────────┬────────┐
//!          │ owners │ length │ long length    │ bytes  │   one allocation, aligned to 1
//!          │ 1      │ 2      │ 8 from 64 KB   │ length │
//!          └────────┴────────┴────────────────┴────────┘
//! ```
//!
//! Clones share the block until one of them changes it, as with `Arc::make_mut`. The reference count is a single byte.
//! When it is saturated, cloning makes a copy.
#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::borrow::Borrow;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicU8, Ordering};

use crate::defragmenter::Defragmenter;
use crate::prefetch::{CACHE_LINE, prefetch};
use crate::table::TableItem;

/// The beginning of a block.
#[repr(C)]
struct AllocationHeader {
    owners: AtomicU8,
    /// The length as a `u16`. If it equals [`LONG`], the real length follows as a `usize`.
    len: [u8; 2],
}

const LONG: usize = u16::MAX as usize;

/// A reference-counted byte string behind a thin pointer.
///
/// **Invariant:** the pointer was returned by `alloc` with the [`layout`] for the stored length, and the whole block is
/// initialized.
pub struct ThinBytes(NonNull<u8>);

const _: () = assert!(size_of::<Option<ThinBytes>>() == 8);

// SAFETY: the reference count is atomic, and the bytes are mutated only while the block has a single owner.
unsafe impl Send for ThinBytes {}
// SAFETY: the reference count is atomic, and the bytes cannot be mutated through a shared reference.
unsafe impl Sync for ThinBytes {}

impl ThinBytes {
    pub fn new(bytes: &[u8]) -> ThinBytes {
        ThinBytes::from_parts(&[bytes])
    }

    /// Concatenates the parts in one allocation.
    pub fn from_parts(parts: &[&[u8]]) -> ThinBytes {
        let len = parts.iter().try_fold(0, |len: usize, part| len.checked_add(part.len()));
        let len = len.expect("a length that fits memory");
        let layout = layout(len);
        // SAFETY: the layout is never empty, because it has a header.
        let Some(block) = NonNull::new(unsafe { alloc(layout) }) else { handle_alloc_error(layout) };
        let header = AllocationHeader { owners: AtomicU8::new(1), len: (len.min(LONG) as u16).to_ne_bytes() };
        // SAFETY: the block was just allocated, with room for the header, the long length if needed, and all parts.
        unsafe {
            block.cast().write(header);
            if len >= LONG {
                block.add(size_of::<AllocationHeader>()).cast().write_unaligned(len);
            }
            let mut at = block.as_ptr().add(bytes_at(len));
            for part in parts {
                ptr::copy_nonoverlapping(part.as_ptr(), at, part.len());
                at = at.add(part.len());
            }
        }
        ThinBytes(block)
    }

    /// Returns the address of the allocation, without reading it.
    #[inline]
    pub(crate) fn address(&self) -> *const u8 {
        self.0.as_ptr()
    }

    /// Prefetches the beginning of the bytes.
    #[inline]
    pub(crate) fn prefetch(&self, cache_lines: usize) {
        (0..cache_lines).for_each(|line| prefetch(self.0.as_ptr().wrapping_add(line * CACHE_LINE)));
    }

    /// Returns the size of the allocation in bytes.
    pub fn memory_bytes(&self) -> usize {
        layout(self.len()).size()
    }

    /// Returns the size of the block, or 0 if it has other owners.
    pub(crate) fn unshared_bytes(&self) -> usize {
        if self.is_unique() { self.memory_bytes() } else { 0 }
    }

    /// Reallocates the block if the defragmenter asks for it to be moved and it is not shared.
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        if self.is_unique() && defragmenter.must_move(self.owners(), self.len()) {
            *self = ThinBytes::new(self);
        }
    }

    /// Returns whether this is the only reference. The `Acquire` load synchronizes with the drops of former owners, so
    /// their accesses have completed.
    #[inline]
    fn is_unique(&self) -> bool {
        self.owners().load(Ordering::Acquire) == 1
    }

    #[inline]
    fn owners(&self) -> &AtomicU8 {
        self.parts().0
    }

    /// Returns the reference count and a pointer to the bytes.
    #[inline(always)]
    fn parts(&self) -> (&AtomicU8, *mut [u8]) {
        // SAFETY: every block begins with a header, followed by a `usize` length if its `len` is `LONG`. Only `owners`
        // is ever mutated.
        unsafe {
            let header = self.0.cast::<AllocationHeader>().as_ref();
            let len = match usize::from(u16::from_ne_bytes(header.len)) {
                LONG => self.0.add(size_of::<AllocationHeader>()).cast().read_unaligned(),
                len => len,
            };
            (&header.owners, ptr::slice_from_raw_parts_mut(self.0.as_ptr().add(bytes_at(len)), len))
        }
    }
}

/// An immutable slice of a [`ThinBytes`] that keeps the whole block alive. Other owners copy the block before writing
/// to it.
#[derive(Clone, Debug)]
pub struct SharedBytes {
    block: ThinBytes,
    start: u32,
    /// The number of bytes in the block after the end of the slice.
    behind: u32,
}

impl SharedBytes {
    /// Copies the bytes into a block of their own.
    pub fn copy_of(bytes: &[u8]) -> SharedBytes {
        SharedBytes { block: ThinBytes::new(bytes), start: 0, behind: 0 }
    }

    /// Creates a slice that shares `block`, or copies `part` if its offsets overflow a `u32`. Requires: `part` is a
    /// subslice of `block`.
    pub(crate) fn part_of(block: &ThinBytes, part: &[u8]) -> SharedBytes {
        let start = part.as_ptr().addr() - block.as_ptr().addr();
        match (u32::try_from(start), u32::try_from(block.len() - start - part.len())) {
            (Ok(start), Ok(behind)) => SharedBytes { block: block.clone(), start, behind },
            _ => SharedBytes::copy_of(part),
        }
    }

    /// Returns whether the slice covers its whole block, as it does after [`SharedBytes::copy_of`]. The block may still
    /// be shared with other owners.
    pub fn is_copy(&self) -> bool {
        self.start == 0 && self.behind == 0
    }

    /// Prefetches the header of the block, which each access reads.
    #[inline]
    pub fn prefetch_header(&self) {
        self.block.prefetch(1);
    }

    /// Prefetches about `len` bytes starting at `offset`. Does not read the header, which could itself be a cache miss.
    #[inline(always)]
    pub fn prefetch(&self, offset: usize, len: usize) {
        let first = self.block.0.as_ptr().wrapping_add(bytes_at(0) + self.start as usize + offset);
        (0..len.div_ceil(CACHE_LINE)).for_each(|line| prefetch(first.wrapping_add(line * CACHE_LINE)));
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        let block = &*self.block;
        &block[self.start as usize..block.len() - self.behind as usize]
    }
}

/// Returns the offset at which the data starts in a block that holds `len` bytes.
#[inline(always)]
const fn bytes_at(len: usize) -> usize {
    size_of::<AllocationHeader>() + if len < LONG { 0 } else { size_of::<usize>() }
}

#[inline]
fn layout(len: usize) -> Layout {
    Layout::array::<u8>(bytes_at(len).saturating_add(len)).expect("a length that fits memory")
}

impl Drop for ThinBytes {
    fn drop(&mut self) {
        if self.is_unique() || self.owners().fetch_sub(1, Ordering::AcqRel) == 1 {
            // SAFETY: this was the last owner, and the block came from `alloc` with this layout.
            unsafe { dealloc(self.0.as_ptr(), layout(self.len())) }
        }
    }
}

impl Deref for ThinBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        // SAFETY: the bytes are initialized and live as long as `self`. They are mutated only through a mutable borrow
        // of the sole owner.
        unsafe { &*self.parts().1 }
    }
}

impl DerefMut for ThinBytes {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        if !self.is_unique() {
            *self = ThinBytes::new(self);
        }
        // SAFETY: as in `deref`, and `self` is the only owner, so there is no other reference to the bytes.
        unsafe { &mut *self.parts().1 }
    }
}

impl Clone for ThinBytes {
    fn clone(&self) -> ThinBytes {
        match self.owners().try_update(Ordering::Relaxed, Ordering::Relaxed, |owners| owners.checked_add(1)) {
            Ok(_) => ThinBytes(self.0),
            Err(_) => ThinBytes::new(self),
        }
    }
}

impl TableItem for ThinBytes {
    #[inline]
    fn key(&self) -> &[u8] {
        self
    }
}

impl AsRef<[u8]> for ThinBytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for ThinBytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl From<&[u8]> for ThinBytes {
    fn from(bytes: &[u8]) -> ThinBytes {
        ThinBytes::new(bytes)
    }
}

impl PartialEq for ThinBytes {
    fn eq(&self, other: &ThinBytes) -> bool {
        **self == **other
    }
}

impl Eq for ThinBytes {}

impl PartialOrd for ThinBytes {
    fn partial_cmp(&self, other: &ThinBytes) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ThinBytes {
    fn cmp(&self, other: &ThinBytes) -> std::cmp::Ordering {
        (**self).cmp(&**other)
    }
}

/// Must hash exactly like `[u8]`, as `Borrow<[u8]>` requires.
impl std::hash::Hash for ThinBytes {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for ThinBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_are_stored() {
        for len in [0, 1, 255, 256, LONG - 1, LONG, LONG + 1, 70_000] {
            let bytes: Vec<u8> = (0..len).map(|i| (i * 31 % 251) as u8).collect();
            let thin = ThinBytes::new(&bytes);
            assert_eq!(*thin, bytes, "{len} bytes");
            assert_eq!(thin.clone(), thin);
            assert_eq!(thin.memory_bytes(), len + if len < LONG { 3 } else { 11 });
        }
    }

    #[test]
    fn clones_share_their_bytes_until_they_change() {
        let first = ThinBytes::new(b"old");
        let mut clones: Vec<_> = (0..600).map(|_| first.clone()).collect();
        assert_eq!(clones.iter().filter(|clone| clone.as_ptr() == first.as_ptr()).count(), 254);
        std::thread::scope(|scope| {
            for part in clones.chunks_mut(100) {
                scope.spawn(|| part.iter_mut().for_each(|clone| clone.copy_from_slice(b"new")));
            }
        });
        assert!(clones.iter().all(|clone| **clone == *b"new"));
        assert!(*first == *b"old" && first.is_unique());
    }

    #[test]
    fn parts_are_joined() {
        assert_eq!(*ThinBytes::from_parts(&[b"field", b"", b"=", b"value"]), *b"field=value");
        assert_eq!(*ThinBytes::from_parts(&[]), *b"");
    }

    #[test]
    fn debug_output_is_text() {
        assert_eq!(format!("{:?}", ThinBytes::new(b"a\r\n")), r#""a\r\n""#);
    }
}
