//! `PackedBytes`: the bytes of a small collection.
//!
//! A small collection is stored inline in its entry (see `entry.rs`). Commands operate on a temporary copy, using the
//! same Rust types as for larger collections.

use super::usable;
use crate::defragmenter::Defragmenter;
use blocks::shrink::Buffer;
use std::borrow::Cow;
use std::ops::Deref;

/// The maximum size in bytes of a string or collection stored inline in its entry. A larger value is stored as an
/// [`Object`](crate::Object), which a snapshot can share without copying.
pub const INLINE_MAX: usize = 1023;

/// The encoded bytes of a small collection. An empty collection borrows a constant, so it does not allocate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PackedBytes(Cow<'static, [u8]>);

impl PackedBytes {
    pub(crate) const fn borrowed(bytes: &'static [u8]) -> Self {
        PackedBytes(Cow::Borrowed(bytes))
    }

    /// Returns the buffer for writing, with spare capacity for `extra_bytes`. Borrowed bytes are copied first.
    #[inline]
    pub(crate) fn edit(&mut self, extra_bytes: usize) -> &mut Vec<u8> {
        if let Cow::Borrowed(bytes) = self.0 {
            let mut copy = Vec::with_capacity(usable(bytes.len() + extra_bytes));
            copy.extend_from_slice(bytes);
            self.0 = Cow::Owned(copy);
        }
        let bytes = self.0.to_mut();
        bytes.grow_for(extra_bytes);
        bytes
    }

    #[inline]
    pub(crate) fn shrink(&mut self) {
        if let Cow::Owned(bytes) = &mut self.0 {
            bytes.shrink();
        }
    }

    /// Returns the allocated capacity, which is 0 for borrowed bytes.
    pub(crate) fn capacity(&self) -> usize {
        match &self.0 {
            Cow::Borrowed(_) => 0,
            Cow::Owned(bytes) => bytes.capacity(),
        }
    }

    pub(crate) fn into_vec(self) -> Vec<u8> {
        self.0.into_owned()
    }
}

impl From<Vec<u8>> for PackedBytes {
    fn from(bytes: Vec<u8>) -> Self {
        PackedBytes(Cow::Owned(bytes))
    }
}

impl Deref for PackedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl PackedBytes {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        if let Cow::Owned(bytes) = &mut self.0 {
            defragmenter.vec(bytes);
        }
    }
}
