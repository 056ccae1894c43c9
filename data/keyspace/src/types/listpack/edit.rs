//! Changes to a listpack in place.

use super::backlen::backlen_len;
use super::decode::{decode, entry_len, header_count};
use super::element::Element;
use super::encode::EncodedEntry;
use super::{COUNT_UNKNOWN, EntryOffset, HEADER_LEN, Listpack, MARKED_END};

impl Listpack {
    pub fn push_back(&mut self, text: &[u8]) {
        self.splice(self.end(), 0, Element::of(text));
    }

    pub fn push_back_int(&mut self, value: i64) {
        self.splice(self.end(), 0, Element::Int(value));
    }

    /// Appends an element. Does not convert text to an integer.
    pub fn push_back_element(&mut self, element: Element<'_>) {
        self.splice(self.end(), 0, element);
    }

    pub fn push_front(&mut self, text: &[u8]) {
        self.splice(HEADER_LEN, 0, Element::of(text));
    }

    /// Inserts an element before `pos`, which then refers to the new element.
    pub fn insert_before(&mut self, pos: EntryOffset, element: Element<'_>) {
        self.splice(pos.offset(), 0, element);
    }

    /// Inserts an element after `pos`, and returns its position.
    pub fn insert_after(&mut self, pos: EntryOffset, element: Element<'_>) -> EntryOffset {
        let at = self.after(pos);
        self.splice(at, 0, element);
        EntryOffset::at(at)
    }

    /// Replaces the element at `pos`.
    pub fn replace(&mut self, pos: EntryOffset, element: Element<'_>) {
        let removed_len = entry_len(&self.bytes, pos.offset());
        self.splice(pos.offset(), removed_len, element);
    }

    /// Removes the element at `pos`, and returns the position of the next one.
    pub fn delete(&mut self, pos: EntryOffset) -> Option<EntryOffset> {
        self.delete_many(pos, 1)
    }

    /// Removes up to `count` elements starting at `pos`, and returns the position of the element that followed them.
    pub fn delete_many(&mut self, pos: EntryOffset, count: usize) -> Option<EntryOffset> {
        let start = pos.offset();
        let end = self.end();
        let mut stop = start;
        let mut removed = 0;
        while removed < count && stop < end {
            stop += entry_len(&self.bytes, stop);
            removed += 1;
        }
        let bytes = self.bytes.edit(0);
        bytes.copy_within(stop.., start);
        bytes.truncate(bytes.len() - (stop - start));
        self.write_header(-(removed as i64));
        self.pos(start)
    }

    /// Removes up to `count` elements starting at `index`.
    pub fn delete_range(&mut self, index: usize, count: usize) {
        if count > 0
            && let Some(pos) = self.seek(index as i64)
        {
            self.delete_many(pos, count);
        }
    }

    /// Keeps only the elements for which `keep(index, element)` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(usize, Element<'_>) -> bool) {
        let mut from = HEADER_LEN;
        let mut to = HEADER_LEN;
        let end = self.end();
        let (mut index, mut removed) = (0, 0);
        let bytes = self.bytes.edit(0);
        while from < end {
            let (element, encoded_len) = decode(bytes, from);
            let len = encoded_len + backlen_len(encoded_len);
            if keep(index, element) {
                bytes.copy_within(from..from + len, to);
                to += len;
            } else {
                removed += 1;
            }
            from += len;
            index += 1;
        }
        bytes.drain(to..end);
        self.write_header(-removed);
    }

    #[inline]
    pub(in crate::types) fn shrink(&mut self) {
        self.bytes.shrink();
    }

    /// Sets a flag that takes no memory, and whose meaning is up to the owner. A marked listpack has an invalid last
    /// byte, so it must never be saved as it is.
    pub(in crate::types) fn mark(&mut self) {
        let end = self.end();
        self.bytes.edit(0)[end] = MARKED_END;
    }

    #[inline]
    pub(in crate::types) fn is_marked(&self) -> bool {
        self.bytes[self.end()] == MARKED_END
    }

    /// Replaces `removed_len` bytes at `at` (nothing or one entry) with an entry for `element`.
    fn splice(&mut self, at: usize, removed_len: usize, element: Element<'_>) {
        let entry = EncodedEntry::of(element);
        let old_len = self.bytes.len();
        let new_len = self.bytes.len() - removed_len + entry.len();
        assert!(new_len <= u32::MAX as usize, "the length of a listpack has 32 bits");
        let bytes = self.bytes.edit(new_len.saturating_sub(old_len));
        if new_len > old_len {
            bytes.resize(new_len, 0);
        }
        bytes.copy_within(at + removed_len..old_len, at + entry.len());
        bytes.truncate(new_len);
        entry.write_to(&mut bytes[at..at + entry.len()]);
        self.write_header(i64::from(removed_len == 0));
    }

    /// Updates the total size in the header, and adds `change` to the element count.
    pub(super) fn write_header(&mut self, change: i64) {
        let bytes = self.bytes.edit(0);
        let total = bytes.len() as u32;
        bytes[..4].copy_from_slice(&total.to_le_bytes());
        let count = header_count(bytes);
        if count != COUNT_UNKNOWN {
            let count = (i64::from(count) + change).clamp(0, i64::from(COUNT_UNKNOWN)) as u16;
            bytes[4..HEADER_LEN].copy_from_slice(&count.to_le_bytes());
        }
    }
}
