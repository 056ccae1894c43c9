//! A string type for keys and tags, most of which are short.

use std::ops::Deref;
use triomphe::ThinArc;

const INLINE_BYTES: usize = 14;

/// A 16-byte string that stores short values inline, and longer ones in a shared allocation.
#[derive(Clone)]
pub(crate) enum SmallBytes {
    Inline(u8, [u8; INLINE_BYTES]),
    Block(ThinArc<(), u8>),
}

impl SmallBytes {
    pub(crate) fn new(text: &[u8]) -> SmallBytes {
        let mut bytes = [0; INLINE_BYTES];
        let Some(start) = bytes.get_mut(..text.len()) else {
            return SmallBytes::Block(ThinArc::from_header_and_slice((), text));
        };
        start.copy_from_slice(text);
        SmallBytes::Inline(text.len() as u8, bytes)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            SmallBytes::Inline(..) => 0,
            SmallBytes::Block(_) => keyspace::types::allocated(2 * size_of::<usize>() + self.len()),
        }
    }
}

impl Default for SmallBytes {
    fn default() -> SmallBytes {
        SmallBytes::Inline(0, [0; INLINE_BYTES])
    }
}

impl Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            SmallBytes::Inline(len, bytes) => &bytes[..usize::from(*len)],
            SmallBytes::Block(block) => &block.slice,
        }
    }
}
