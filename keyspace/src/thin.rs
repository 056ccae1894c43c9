//! `ThinBytes`: a byte string behind one pointer of one word.
//!
//! `Box<[u8]>` has two words. There are many set members and hash fields, and most are short. So their length
//! is stored in their block, and `Option<ThinBytes>` has only one word:
//!
//! ```text
//!  ptr ──▶ ┌────────┬─────────────┬──────────────────┐
//!          │ owners │ length      │ bytes            │   one allocation, aligned to 1
//!          │ 1      │ 1 2 4 or 8  │ length           │
//!          └────────┴─────────────┴──────────────────┘
//!  0xxxxxxx                      7 bits
//!  10xxxxxx + 1 byte            14 bits
//!  110xxxxx + 3 bytes           29 bits        big-endian, the highest bits in the first byte
//!  111xxxxx + 7 bytes           61 bits
//! ```
//!
//! Clones share the block until one of them changes it, as with `Arc::make_mut`. The number of owners has only one byte. If
//! that is not enough, a clone is a copy.
#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::borrow::Borrow;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::prefetch::{CACHE_LINE, prefetch};
use crate::table::Item;

const OWNERS_BYTES: usize = size_of::<AtomicU8>();

/// A byte string behind one pointer of one word.
pub struct ThinBytes(NonNull<u8>);

const _: () = assert!(size_of::<Option<ThinBytes>>() == 8);

// SAFETY: the number of owners is atomic, and the bytes change only while there is one owner.
unsafe impl Send for ThinBytes {}
// SAFETY: as above: shared access only reads.
unsafe impl Sync for ThinBytes {}

impl ThinBytes {
    pub fn new(bytes: &[u8]) -> ThinBytes {
        ThinBytes::from_parts(&[bytes])
    }

    /// Concatenates the parts in one allocation.
    pub fn from_parts(parts: &[&[u8]]) -> ThinBytes {
        let len = parts.iter().map(|part| part.len()).sum();
        let prefix = Prefix::of(len);
        let layout = prefix.layout();
        // SAFETY: the layout is never empty: a prefix is at least one byte.
        let Some(block) = NonNull::new(unsafe { alloc(layout) }) else { handle_alloc_error(layout) };
        let encoded = prefix.encode();
        // SAFETY: the block has room for exactly the byte for the owners, the prefix and the parts, and
        // nothing else points into fresh memory.
        unsafe {
            block.write(1);
            let mut at = block.as_ptr().add(OWNERS_BYTES);
            ptr::copy_nonoverlapping(encoded[8 - prefix.width..].as_ptr(), at, prefix.width);
            at = at.add(prefix.width);
            for part in parts {
                ptr::copy_nonoverlapping(part.as_ptr(), at, part.len());
                at = at.add(part.len());
            }
        }
        ThinBytes(block)
    }

    /// Prefetches the beginning of the bytes.
    #[inline]
    pub(crate) fn prefetch(&self, cache_lines: usize) {
        (0..cache_lines).for_each(|line| prefetch(self.0.as_ptr().wrapping_add(line * CACHE_LINE)));
    }

    /// Returns the allocated memory.
    pub fn memory_bytes(&self) -> usize {
        self.prefix().layout().size()
    }

    #[inline]
    fn owners(&self) -> &AtomicU8 {
        // SAFETY: every block begins with this number, which is accessed only here after its initialisation.
        unsafe { AtomicU8::from_ptr(self.0.as_ptr()) }
    }

    /// Whether there is no other owner. If so, all accesses of former owners have ended.
    #[inline]
    fn is_unique(&self) -> bool {
        self.owners().load(Ordering::Acquire) == 1
    }

    #[inline]
    fn prefix_ptr(&self) -> *mut u8 {
        self.0.as_ptr().wrapping_add(OWNERS_BYTES)
    }

    #[inline]
    fn prefix(&self) -> Prefix {
        // SAFETY: every block has a prefix, whose first byte tells its width.
        let first = unsafe { *self.prefix_ptr() };
        if first < 0x80 {
            return Prefix { width: 1, len: first as usize };
        }
        if first < 0xc0 {
            // SAFETY: this prefix has two bytes.
            return Prefix::decode(&[first, unsafe { *self.prefix_ptr().add(1) }]);
        }
        let width = if first < 0xe0 { 4 } else { 8 };
        // SAFETY: the prefix has `width` initialised bytes.
        let encoded = unsafe { slice::from_raw_parts(self.prefix_ptr(), width) };
        Prefix::decode(encoded)
    }
}

/// The length of the bytes, and the width of its encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Prefix {
    width: usize,
    len: usize,
}

impl Prefix {
    fn of(len: usize) -> Prefix {
        let width = match len {
            0..0x80 => 1,
            0x80..0x4000 => 2,
            0x4000..0x2000_0000 => 4,
            _ => 8,
        };
        Prefix { width, len }
    }

    /// Returns the encoding, aligned to the right: only the last `width` bytes are used.
    fn encode(self) -> [u8; 8] {
        let mark: u64 = match self.width {
            1 => 0,
            2 => 0x8000,
            4 => 0xc000_0000,
            _ => 0xe000_0000_0000_0000,
        };
        (self.len as u64 | mark).to_be_bytes()
    }

    #[inline]
    fn decode(encoded: &[u8]) -> Prefix {
        let mask = match encoded.len() {
            2 => 0x3f,
            4 | 8 => 0x1f,
            _ => 0x7f,
        };
        let high = (encoded[0] & mask) as usize;
        let len = encoded[1..].iter().fold(high, |len, &byte| len << 8 | byte as usize);
        Prefix { width: encoded.len(), len }
    }

    fn layout(self) -> Layout {
        let size = (OWNERS_BYTES + self.width).checked_add(self.len).expect("a length that was allocated");
        Layout::array::<u8>(size).expect("a length that was allocated")
    }
}

impl Drop for ThinBytes {
    fn drop(&mut self) {
        if self.is_unique() || self.owners().fetch_sub(1, Ordering::AcqRel) == 1 {
            // SAFETY: this was the last owner. The block came from `alloc` with the layout its prefix tells.
            unsafe { dealloc(self.0.as_ptr(), self.prefix().layout()) }
        }
    }
}

impl Deref for ThinBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        let Prefix { width, len } = self.prefix();
        // SAFETY: `len` initialised bytes follow the prefix, and live as long as `self`.
        unsafe { slice::from_raw_parts(self.prefix_ptr().add(width), len) }
    }
}

impl DerefMut for ThinBytes {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        if !self.is_unique() {
            *self = ThinBytes::new(self);
        }
        let Prefix { width, len } = self.prefix();
        // SAFETY: as in `deref`, and `self` is the only owner, so there is no other reference to the
        // block. The prefix, which contains the length, is not accessible.
        unsafe { slice::from_raw_parts_mut(self.prefix_ptr().add(width), len) }
    }
}

impl Clone for ThinBytes {
    fn clone(&self) -> ThinBytes {
        match self.owners().fetch_update(Ordering::Relaxed, Ordering::Relaxed, |owners| owners.checked_add(1))
        {
            Ok(_) => ThinBytes(self.0),
            Err(_) => ThinBytes::new(self),
        }
    }
}

impl Item for ThinBytes {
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

/// The hash must be that of the bytes, because of `Borrow<[u8]>`.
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
        for len in [0, 1, 127, 128, 129, 16_383, 16_384, 70_000] {
            let bytes: Vec<u8> = (0..len).map(|i| (i * 31 % 251) as u8).collect();
            let thin = ThinBytes::new(&bytes);
            assert_eq!(*thin, bytes, "{len} bytes");
            assert_eq!(thin.clone(), thin);
            let width = if len < 128 {
                1
            } else if len < 16_384 {
                2
            } else {
                4
            };
            assert_eq!(thin.memory_bytes(), 1 + width + len);
        }
    }

    #[test]
    fn lengths_are_encoded_and_decoded() {
        for bits in 0..61 {
            for len in [(1usize << bits) - 1, 1 << bits] {
                let prefix = Prefix::of(len);
                assert_eq!(Prefix::decode(&prefix.encode()[8 - prefix.width..]), prefix, "{len}");
            }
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
