//! `Label`: the bytes that a node adds to the path of its parent.

use crate::defragmenter::Defragmenter;
use crate::thin::ThinBytes;
use crate::types::counted;
use std::ops::Deref;

const SHORT_BYTES_MAX: usize = 14;

#[derive(Clone)]
pub(super) enum Label {
    Short {
        len: u8,
        bytes: [u8; SHORT_BYTES_MAX],
    },
    /// `first` repeats the first byte, so that a search among siblings reads no other block.
    Long {
        first: u8,
        bytes: ThinBytes,
    },
}

impl Default for Label {
    fn default() -> Label {
        Label::joined(&[], &[])
    }
}

impl Deref for Label {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Label::Short { len, bytes } => &bytes[..usize::from(*len)],
            Label::Long { bytes, .. } => bytes,
        }
    }
}

impl Label {
    pub(super) fn of(bytes: &[u8]) -> Label {
        Label::joined(bytes, &[])
    }

    pub(super) fn joined(head: &[u8], tail: &[u8]) -> Label {
        let len = head.len() + tail.len();
        if len > SHORT_BYTES_MAX {
            let bytes = ThinBytes::from_parts(&[head, tail]);
            return Label::Long { first: bytes[0], bytes };
        }
        let mut bytes = [0; SHORT_BYTES_MAX];
        bytes[..head.len()].copy_from_slice(head);
        bytes[head.len()..len].copy_from_slice(tail);
        Label::Short { len: len as u8, bytes }
    }

    /// Requires: the label is not empty.
    #[inline]
    pub(super) fn first_byte(&self) -> u8 {
        match self {
            Label::Short { bytes: [first, ..], .. } | Label::Long { first, .. } => *first,
        }
    }

    /// Returns the rest of `path`, if it starts with this label.
    #[inline]
    pub(super) fn strip_from<'p>(&self, path: &'p [u8]) -> Option<&'p [u8]> {
        match self {
            // Most labels have one byte, and comparing it needs no call of `memcmp`.
            Label::Short { len: 1, bytes: [only, ..] } => {
                path.split_first().filter(|(first, _)| *first == only).map(|(_, rest)| rest)
            }
            _ => path.strip_prefix(&**self),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        if let Label::Long { bytes, .. } = self { counted(bytes.memory_bytes()) } else { 0 }
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        if let Label::Long { bytes, .. } = self { counted(bytes.unshared_bytes()) } else { 0 }
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        if let Label::Long { bytes, .. } = self {
            bytes.defragment(defragmenter);
        }
    }
}
