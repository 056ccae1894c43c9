//! The nodes of a quicklist. In memory, a node is an [`ElementChunk`]. In RDB files, it is a listpack.
//!
//! A compressed node is an LZF-compressed listpack, as in RDB files, so it can be saved as is. Readers decompress it
//! into a temporary buffer.

use super::ListEnd;
use crate::defragmenter::Defragmenter;
use crate::dictionary::add_saved_bytes;
use crate::types::chunk::{self, ChunkPosition, ElementChunk};
use crate::types::listpack::{self, Element, Listpack};
use crate::types::{allocated, counted, lzf, max_compressed_bytes};
use std::borrow::Cow;
use std::num::NonZeroU32;
use std::ops::{ControlFlow, Range};
use triomphe::Arc;

/// A quicklist node. Clones are copy-on-write, so writes during a snapshot copy only the nodes that they change.
#[derive(Clone, Debug)]
pub struct Node(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Packed(PackedNode),
    Blob(Arc<NodeBytes>),
}

const _: () = assert!(size_of::<Node>() == 16);

/// A compressed listpack, or a *plain* node: a single large element, which can be compressed.
#[derive(Default, Debug)]
struct NodeBytes {
    bytes: Box<[u8]>,
    /// The number of elements in the listpack; `None` for a plain node.
    listpack_len: Option<NonZeroU32>,
    /// The uncompressed size in bytes, or `None` if `bytes` is not compressed.
    original_bytes: Option<NonZeroU32>,
}

impl Drop for NodeBytes {
    fn drop(&mut self) {
        if let Some(saved_bytes) = self.saved_bytes() {
            add_saved_bytes(-saved_bytes);
        }
    }
}

impl NodeBytes {
    fn new(bytes: Box<[u8]>, listpack_len: Option<NonZeroU32>, original_bytes: Option<NonZeroU32>) -> Self {
        let blob = NodeBytes { bytes, listpack_len, original_bytes };
        if let Some(saved_bytes) = blob.saved_bytes() {
            add_saved_bytes(saved_bytes);
        }
        blob
    }

    /// Returns the additional memory that the original bytes would need, or `None` if they are not compressed.
    fn saved_bytes(&self) -> Option<i64> {
        Some(allocated(self.original_bytes?.get() as usize) as i64 - allocated(self.bytes.len()) as i64)
    }

    fn original(&self) -> Cow<'_, [u8]> {
        let Some(len) = self.original_bytes else { return Cow::Borrowed(&self.bytes) };
        Cow::Owned(lzf::decompress(&self.bytes, len.get() as usize).expect("the node has compressed them"))
    }

    /// Decompresses the listpack. Requires: the node is not plain.
    fn to_listpack(&self) -> Listpack {
        Listpack::from_valid(self.original().into_owned().into())
    }
}

impl Node {
    pub fn packed(pack: &Listpack) -> Self {
        PackedNode::of(pack.iter(), pack.byte_len() - listpack::EMPTY_BYTES - pack.len()).into()
    }

    pub fn plain(element: impl Into<Box<[u8]>>) -> Self {
        Node(Repr::Blob(Arc::new(NodeBytes::new(element.into(), None, None))))
    }

    pub fn is_plain(&self) -> bool {
        matches!(&self.0, Repr::Blob(blob) if blob.listpack_len.is_none())
    }

    /// Returns the number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Packed(packed) => packed.len(),
            Repr::Blob(blob) => blob.listpack_len.map_or(1, |len| len.get() as usize),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes for RDB files: a listpack, or the element of a plain node.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        match &self.0 {
            Repr::Packed(packed) => Cow::Owned(packed.to_listpack().into_bytes()),
            Repr::Blob(blob) => blob.original(),
        }
    }

    /// Returns the length of [`Node::to_bytes`].
    pub fn uncompressed_bytes(&self) -> usize {
        match &self.0 {
            Repr::Packed(packed) => packed.listpack_bytes(),
            Repr::Blob(blob) => blob.original_bytes.map_or(blob.bytes.len(), |len| len.get() as usize),
        }
    }

    /// Returns the LZF-compressed form of [`Node::to_bytes`], or `None` if the node is not compressed.
    pub fn as_compressed(&self) -> Option<&[u8]> {
        match &self.0 {
            Repr::Blob(blob) if blob.original_bytes.is_some() => Some(&blob.bytes),
            _ => None,
        }
    }

    /// Compresses the node, if this [saves enough](max_compressed_bytes).
    pub(super) fn compress(&mut self) {
        let (present_bytes, listpack_len) = match &self.0 {
            Repr::Packed(packed) => (packed.byte_len(), NonZeroU32::new(packed.len)),
            Repr::Blob(blob) if blob.original_bytes.is_none() => (blob.bytes.len(), None),
            Repr::Blob(_) => return,
        };
        let Ok(original_bytes) = u32::try_from(self.uncompressed_bytes()).map(NonZeroU32::new) else {
            return;
        };
        let mut bytes = Vec::with_capacity(present_bytes);
        if lzf::compress_tightly(&self.to_bytes(), max_compressed_bytes(present_bytes), &mut bytes) {
            // Copy instead of shrinking the vector, which could keep an oversized allocation.
            self.0 =
                Repr::Blob(Arc::new(NodeBytes::new(bytes.as_slice().into(), listpack_len, original_bytes)));
        }
    }

    #[cold]
    pub(super) fn decompress(&mut self) {
        match &self.0 {
            Repr::Blob(blob) if blob.listpack_len.is_some() => *self = Node::packed(&blob.to_listpack()),
            Repr::Blob(blob) if blob.original_bytes.is_some() => *self = Node::plain(blob.original()),
            _ => {}
        }
    }

    /// See [`PackedNode::shrink`]. Plain and compressed nodes have no unused capacity.
    pub(super) fn shrink(&mut self) {
        if let Repr::Packed(packed) = &mut self.0 {
            packed.shrink();
        }
    }

    /// Returns `None` for a plain or compressed node.
    pub(super) fn as_packed(&self) -> Option<&PackedNode> {
        match &self.0 {
            Repr::Packed(packed) => Some(packed),
            Repr::Blob(_) => None,
        }
    }

    /// Returns mutable access to the node, decompressing it if necessary. Returns `None` for a plain node.
    #[inline]
    pub(super) fn packed_mut(&mut self) -> Option<&mut PackedNode> {
        if self.as_packed().is_none() && !self.is_plain() {
            self.decompress();
        }
        match &mut self.0 {
            Repr::Packed(packed) => Some(packed),
            Repr::Blob(_) => None,
        }
    }

    /// Calls `read` with an iterator over the elements at `indices`.
    ///
    /// Requires: `indices` is not empty, and within the node.
    #[inline]
    pub(super) fn read<R>(&self, indices: Range<usize>, read: impl FnOnce(NodeIter<'_>) -> R) -> R {
        let (pack, element);
        read(match &self.0 {
            Repr::Packed(packed) => NodeIter::Chunk(packed.chunk.range(packed.positions(indices))),
            Repr::Blob(blob) if self.is_plain() => {
                element = blob.original();
                NodeIter::Plain(Some(&element))
            }
            Repr::Blob(blob) => {
                pack = blob.to_listpack();
                NodeIter::Listpack(pack.range(indices))
            }
        })
    }

    /// Finds up to `most` elements equal to `text`, searching from the end given by `from`. Returns their indices in
    /// ascending order.
    pub(super) fn matches(&self, from: ListEnd, most: usize, text: &[u8]) -> Vec<usize> {
        match &self.0 {
            // Iterating the chunk directly is faster than going through `NodeIter`.
            Repr::Packed(packed) => matches(packed.iter(), self.len(), from, most, text),
            Repr::Blob(_) => self.read(0..self.len(), |all| matches(all, self.len(), from, most, text)),
        }
    }

    /// Returns the node's heap memory usage in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<usize>()
            + match &self.0 {
                Repr::Packed(packed) => size_of::<ElementChunk>() + packed.chunk.capacity(),
                Repr::Blob(blob) => size_of::<NodeBytes>() + counted(blob.bytes.len()),
            }
    }

    /// Returns the additional memory that the node would need if it were not compressed.
    pub(super) fn saved_bytes(&self) -> usize {
        let Repr::Blob(blob) = &self.0 else { return 0 };
        blob.saved_bytes().unwrap_or(0).max(0) as usize
    }

    /// Returns the size of the node in bytes, including its contents only if no clone shares them.
    pub(super) fn unshared_bytes(&self) -> usize {
        let is_unique = match &self.0 {
            Repr::Packed(packed) => packed.chunk.is_unique(),
            Repr::Blob(blob) => blob.is_unique(),
        };
        size_of::<Node>() + if is_unique { self.memory_bytes() } else { 0 }
    }
}

/// Finds up to `most` elements equal to `text`, searching backward if `from` is the tail. Returns their indices in
/// ascending order.
pub(super) fn matches<'a>(
    elements: impl DoubleEndedIterator<Item = Element<'a>>,
    len: usize,
    from: ListEnd,
    most: usize,
    text: &[u8],
) -> Vec<usize> {
    let if_equal = |(step, element): (usize, Element<'_>)| element.is(text).then_some(step);
    if from == ListEnd::Head {
        return elements.enumerate().filter_map(if_equal).take(most).collect();
    }
    let steps: Vec<usize> = elements.rev().enumerate().filter_map(if_equal).take(most).collect();
    steps.into_iter().rev().map(|step| len - 1 - step).collect()
}

impl From<PackedNode> for Node {
    fn from(packed: PackedNode) -> Node {
        Node(Repr::Packed(packed))
    }
}

/// An uncompressed node that can hold multiple elements.
#[derive(Clone, Debug)]
pub struct PackedNode {
    chunk: Arc<ElementChunk>,
    /// The number of elements. It is stored outside the chunk, so that a search by index can skip nodes without
    /// dereferencing their chunks.
    len: u32,
    /// The size that the node would have as a listpack. `list-max-listpack-size` applies to this size.
    listpack_bytes: u32,
}

impl PackedNode {
    pub fn with_capacity(bytes: usize) -> PackedNode {
        let chunk = Arc::new(ElementChunk::with_capacity(bytes));
        PackedNode { chunk, len: 0, listpack_bytes: listpack::EMPTY_BYTES as u32 }
    }

    /// Creates a node from `elements`. `expected_bytes` is the capacity to preallocate.
    pub fn of<'a>(elements: impl Iterator<Item = Element<'a>>, expected_bytes: usize) -> PackedNode {
        let mut chunk = ElementChunk::with_capacity(expected_bytes);
        let mut len = 0;
        let mut listpack_bytes = listpack::EMPTY_BYTES;
        for element in elements {
            chunk.push_back(element);
            len += 1;
            listpack_bytes += listpack::element_len(element);
        }
        chunk.shrink_to_fit();
        PackedNode { chunk: Arc::new(chunk), len, listpack_bytes: listpack_bytes as u32 }
    }

    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns the in-memory size of the elements in bytes.
    pub fn byte_len(&self) -> usize {
        self.chunk.byte_len()
    }

    pub fn listpack_bytes(&self) -> usize {
        self.listpack_bytes as usize
    }

    pub fn to_listpack(&self) -> Listpack {
        let mut builder = listpack::Builder::with_capacity(self.listpack_bytes());
        for element in self.iter() {
            builder.push(element);
        }
        builder.build()
    }

    pub fn iter(&self) -> chunk::Iter<'_> {
        self.chunk.iter()
    }

    /// Returns the position `count` elements after `from`. `rest` is the number of elements between the target and the
    /// end of the node. If `rest` is less than `count`, walks backward from the end instead.
    #[inline]
    fn seek(&self, from: ChunkPosition, count: usize, rest: usize) -> ChunkPosition {
        if count <= rest { self.chunk.after(from, count) } else { self.chunk.before(self.chunk.end(), rest) }
    }

    #[inline]
    fn positions(&self, indices: Range<usize>) -> Range<ChunkPosition> {
        let start = self.seek(self.chunk.start(), indices.start, self.len() - indices.start);
        start..self.seek(start, indices.len(), self.len() - indices.end)
    }

    pub fn insert(&mut self, index: usize, element: Element<'_>) {
        let pos = self.seek(self.chunk.start(), index, self.len() - index);
        Arc::make_mut(&mut self.chunk).insert(pos, element);
        self.len += 1;
        self.listpack_bytes += listpack::element_len(element) as u32;
    }

    /// Passes each element at `indices` to `visit`, then removes them.
    pub fn drain(&mut self, indices: Range<usize>, mut visit: impl FnMut(Element<'_>)) {
        let positions = self.positions(indices);
        let chunk = Arc::make_mut(&mut self.chunk);
        for element in chunk.range(positions.clone()) {
            self.len -= 1;
            self.listpack_bytes -= listpack::element_len(element) as u32;
            visit(element);
        }
        chunk.remove(positions);
    }

    pub fn remove(&mut self, indices: Range<usize>) {
        self.drain(indices, |_| ());
    }

    /// Removes the elements at `indices`, which must be in ascending order.
    pub fn remove_each(&mut self, indices: &[usize]) {
        if let &[index] = indices {
            return self.remove(index..index + 1);
        }
        let kept = self.iter().enumerate().filter(|(index, _)| indices.binary_search(index).is_err());
        *self = PackedNode::of(kept.map(|(_, element)| element), self.byte_len());
    }

    /// Keeps the first `index` elements, and returns the others.
    pub fn split_off(&mut self, index: usize) -> PackedNode {
        let tail = PackedNode::of(self.chunk.range(self.positions(index..self.len())), self.byte_len());
        self.remove(index..self.len());
        self.shrink_to_fit();
        tail
    }

    /// Moves the elements to a smaller block if they fit, unless the chunk is shared with a snapshot.
    pub fn shrink(&mut self) {
        if let Some(chunk) = Arc::get_mut(&mut self.chunk) {
            chunk.shrink();
        }
    }

    /// Frees unused capacity, unless the chunk is shared with a snapshot.
    pub fn shrink_to_fit(&mut self) {
        if let Some(chunk) = Arc::get_mut(&mut self.chunk) {
            chunk.shrink_to_fit();
        }
    }
}

/// An iterator over a range of elements in a quicklist node or a listpack-encoded list.
#[derive(Clone)]
pub(super) enum NodeIter<'a> {
    Chunk(chunk::Iter<'a>),
    Listpack(listpack::Iter<'a>),
    Plain(Option<&'a [u8]>),
}

impl NodeIter<'_> {
    /// Calls `visit` for each element until `visit` returns `Break`. Iterates in reverse if `from` is the tail.
    #[inline]
    pub(super) fn visit(
        mut self,
        from: ListEnd,
        mut visit: impl FnMut(Element<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        while let Some(element) = if from == ListEnd::Head { self.next() } else { self.next_back() } {
            visit(element)?;
        }
        ControlFlow::Continue(())
    }
}

impl<'a> Iterator for NodeIter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            NodeIter::Chunk(iter) => iter.next(),
            NodeIter::Listpack(iter) => iter.next(),
            NodeIter::Plain(element) => element.take().map(Element::Bytes),
        }
    }
}

impl DoubleEndedIterator for NodeIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            NodeIter::Chunk(iter) => iter.next_back(),
            NodeIter::Listpack(iter) => iter.next_back(),
            NodeIter::Plain(element) => element.take().map(Element::Bytes),
        }
    }
}

impl Node {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.0 {
            Repr::Packed(packed) => {
                if let Some(chunk) = defragmenter.shared(&mut packed.chunk) {
                    chunk.defragment(defragmenter);
                }
            }
            Repr::Blob(blob) => {
                if let Some(blob) = defragmenter.shared(blob) {
                    defragmenter.bytes(&mut blob.bytes);
                }
            }
        }
    }
}
