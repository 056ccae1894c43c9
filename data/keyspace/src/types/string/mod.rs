//! Strings that are too long to store inline, and buffer helpers for in-place string commands.

mod patched;
mod view;

pub use patched::PatchedString;
pub use view::StringRef;

use super::object::{Object, ValueType};
use super::{counted, growing};
use crate::defragmenter::Defragmenter;
use crate::dictionary::CompressedString;
use blocks::shrink::Buffer;
use std::borrow::Cow;

#[derive(Clone, Debug)]
pub enum StringValue {
    /// A string in one contiguous buffer.
    Whole(Vec<u8>),
    /// A string that was modified while a snapshot or pending reply still referred to it. Stored as the original plus
    /// copies of the changed blocks.
    Patched(Box<PatchedString>),
    Compressed(CompressedString),
}

impl Default for StringValue {
    fn default() -> Self {
        StringValue::Whole(Vec::new())
    }
}

impl StringValue {
    #[inline]
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        StringRef::from(self).to_bytes()
    }

    /// Returns mutable access to the bytes. A patched or compressed string is first copied into a contiguous buffer.
    pub(crate) fn whole_mut(&mut self) -> &mut Vec<u8> {
        match self {
            StringValue::Whole(bytes) => bytes,
            _ => {
                *self = StringValue::Whole(self.to_bytes().into_owned());
                self.whole_mut()
            }
        }
    }
}

impl ValueType for StringValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    fn len(&self) -> usize {
        StringRef::from(self).len()
    }

    fn memory_bytes(&self) -> usize {
        match self {
            StringValue::Whole(bytes) => bytes.capacity(),
            StringValue::Patched(string) => string.memory_bytes(),
            StringValue::Compressed(string) => string.get().0.len(),
        }
    }

    fn unshared_bytes(&self) -> usize {
        match self {
            StringValue::Whole(bytes) => counted(bytes.capacity()),
            StringValue::Patched(string) => string.unshared_bytes(),
            StringValue::Compressed(string) => counted(string.get().0.len()),
        }
    }

    fn free_effort(&self) -> usize {
        1
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match self {
            StringValue::Whole(bytes) => defragmenter.vec(bytes),
            // Not worth moving: a patched string lasts only until a snapshot or reply has been written.
            StringValue::Patched(_) => {}
            StringValue::Compressed(string) => string.defragment(defragmenter),
        }
    }
}

/// String-specific methods.
impl Object {
    #[inline]
    pub fn string(bytes: Vec<u8>) -> Object {
        Object::String(StringValue::Whole(bytes))
    }

    /// Returns the bytes if this is a contiguous, uncompressed string, which can be shared without copying.
    #[inline]
    pub fn as_contiguous(&self) -> Option<&[u8]> {
        match self {
            Object::String(StringValue::Whole(bytes)) => Some(bytes),
            _ => None,
        }
    }

    /// Returns whether this is a [`PatchedString`]. [`StringRef::to_bytes`] must copy such a string until
    /// [`Entry::settle_string`](crate::Entry::settle_string) makes it contiguous again.
    #[inline]
    pub fn is_unsettled(&self) -> bool {
        matches!(self, Object::String(StringValue::Patched(_)))
    }
}

/// Returns a string of `len` zero bytes, with spare capacity for growth.
pub fn zeros(len: usize) -> Vec<u8> {
    // Allocate with `vec![0; n]`, so that the allocator can return fresh zero pages without writing to them.
    let mut string = vec![0; growing(len)];
    string.truncate(len);
    string
}

/// Appends zeros if the string is shorter than `len`.
pub fn extend_with_zeros(string: &mut Vec<u8>, len: usize) {
    if string.is_empty() {
        *string = zeros(len);
    } else if string.len() < len {
        string.grow_for(len - string.len());
        string.resize(len, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_strings_have_little_spare_memory() {
        let mut string = Vec::<u8>::new();
        let mut blocks = 0;
        while string.len() < 20 << 20 {
            let before = string.capacity();
            string.grow_for(5000);
            string.extend_from_slice(&[7; 5000]);
            blocks += usize::from(string.capacity() != before);
            assert!(string.capacity() <= string.len() / 4 * 5 + 5000);
            assert!(string.len() < 5 << 20 || crate::types::is_mapped(string.capacity()));
        }
        assert!(blocks < 50, "{blocks} blocks");
    }

    #[test]
    fn zeros_are_appended() {
        let mut string = Vec::new();
        extend_with_zeros(&mut string, 2);
        string[0] = b'a';
        extend_with_zeros(&mut string, 4);
        extend_with_zeros(&mut string, 3);
        assert_eq!(string, b"a\0\0\0");
    }
}
