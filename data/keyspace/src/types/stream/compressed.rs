//! `CompressedChunk`: the entries of a stream node, compressed for `value-compression all`.
//!
//! The block uses the empty dictionary, because the entries of a node resemble each other. It never changes: deleted
//! entries are marked in a bitmap beside it. Its size therefore depends only on the entries, and is the same on a
//! replica and after a restart.

use super::node::DELETED;
use crate::defragmenter::Defragmenter;
use crate::dictionary::{CompressedString, LENGTHS};
use crate::types::chunk::ElementChunk;
use crate::types::{allocated, max_compressed_bytes};
use std::borrow::Cow;

#[derive(Clone, Debug)]
pub(super) struct CompressedChunk {
    /// The chunk, without [`DELETED`] flags.
    block: CompressedString<true>,
    /// Boxed, so that a node is no larger for being compressible.
    deleted: Option<Box<DeletedEntries>>,
}

/// A bitmap with a bit for each entry of a node.
#[derive(Clone, Default, Debug)]
struct DeletedEntries(Box<[u8]>);

impl DeletedEntries {
    fn new(entries: usize) -> Box<DeletedEntries> {
        Box::new(DeletedEntries(vec![0; entries.div_ceil(8)].into()))
    }

    fn set(&mut self, index: usize, is_deleted: bool) {
        self.0[index / 8] |= u8::from(is_deleted) << (index % 8);
    }

    fn contains(&self, index: usize) -> bool {
        self.0[index / 8] & 1 << (index % 8) != 0
    }
}

/// Calls `edit` with the index and the flags of each entry.
fn edit_flags(chunk: &mut ElementChunk, mut edit: impl FnMut(usize, &mut u8)) {
    // The first element is the master entry.
    let mut index = None;
    chunk.edit_each(|element| {
        index.inspect(|&index| edit(index, &mut element[0]));
        index = Some(index.map_or(0, |index| index + 1));
    });
}

impl CompressedChunk {
    /// Compresses a chunk of `entries` entries, of which `deleted` are marked as deleted. Returns `None` if the chunk is
    /// too large, or would not shrink enough.
    pub(super) fn new(chunk: &ElementChunk, entries: usize, deleted: usize) -> Option<CompressedChunk> {
        if !LENGTHS.contains(&chunk.byte_len()) {
            return None;
        }
        let mut chunk = Cow::Borrowed(chunk);
        let mut deleted = (deleted > 0).then(|| DeletedEntries::new(entries));
        if let Some(deleted) = &mut deleted {
            edit_flags(chunk.to_mut(), |index, flags| {
                deleted.set(index, *flags & DELETED != 0);
                *flags &= !DELETED;
            });
        }
        let max_bytes = max_compressed_bytes(allocated(chunk.byte_len()));
        let block = CompressedString::without_dictionary(&chunk.to_bytes(), max_bytes)?;
        Some(CompressedChunk { block, deleted })
    }

    #[inline(never)]
    pub(super) fn to_plain(&self) -> ElementChunk {
        let mut chunk = ElementChunk::from_bytes(self.block.get().to_vec());
        if let Some(deleted) = &self.deleted {
            edit_flags(&mut chunk, |index, flags| *flags |= DELETED * u8::from(deleted.contains(index)));
        }
        chunk
    }

    /// Marks the entry at `index` as deleted, in a chunk of `entries` entries.
    pub(super) fn mark_deleted(&mut self, index: usize, entries: usize) {
        self.deleted.get_or_insert_with(|| DeletedEntries::new(entries)).set(index, true);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let of_bitmap = self.deleted.as_ref().map(|it| size_of::<DeletedEntries>() + allocated(it.0.len()));
        allocated(self.block.get().0.len()) + of_bitmap.unwrap_or(0)
    }

    /// Returns the memory that the chunk would need without compression.
    pub(super) fn plain_memory_bytes(&self) -> usize {
        allocated(self.block.get().plain_len())
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.block.defragment(defragmenter);
        if let Some(deleted) = &mut self.deleted {
            let DeletedEntries(bits) = defragmenter.boxed(deleted);
            defragmenter.bytes(bits);
        }
    }

    #[cfg(test)]
    pub(super) fn stored(&self) -> &[u8] {
        self.block.get().0
    }
}
