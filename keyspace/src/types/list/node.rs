//! The nodes of a quicklist. In memory, a node is a [`Chunk`]. In RDB files, it is a listpack.

use crate::mover::Mover;
use crate::types::chunk::{self, Chunk, Pos};
use crate::types::listpack::{self, Element, Listpack};
use std::borrow::Cow;
use std::ops::Range;
use triomphe::Arc;

/// A clone shares the contents until one of them changes. So a list is copied node by node while a snapshot needs
/// its old contents.
#[derive(Clone, Debug)]
pub struct Node(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Packed(PackedNode),
    /// A single large element.
    Plain(Arc<Box<[u8]>>),
}

const _: () = assert!(size_of::<Node>() == 16);

impl Node {
    pub fn packed(pack: &Listpack) -> Self {
        PackedNode::of(pack.iter(), pack.byte_len() - listpack::EMPTY_BYTES - pack.len()).into()
    }

    pub fn plain(element: &[u8]) -> Self {
        Node(Repr::Plain(Arc::new(element.into())))
    }

    pub fn is_plain(&self) -> bool {
        self.as_packed().is_none()
    }

    /// Returns the number of elements.
    pub fn len(&self) -> usize {
        self.as_packed().map_or(1, PackedNode::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes for RDB files: a listpack, or the element of a plain node.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        match &self.0 {
            Repr::Packed(packed) => Cow::Owned(packed.to_listpack().into_bytes()),
            Repr::Plain(element) => Cow::Borrowed(element),
        }
    }

    pub(super) fn as_packed(&self) -> Option<&PackedNode> {
        match &self.0 {
            Repr::Packed(packed) => Some(packed),
            Repr::Plain(_) => None,
        }
    }

    pub(super) fn as_packed_mut(&mut self) -> Option<&mut PackedNode> {
        match &mut self.0 {
            Repr::Packed(packed) => Some(packed),
            Repr::Plain(_) => None,
        }
    }

    pub(super) fn iter(&self) -> NodeIter<'_> {
        self.range(0..self.len())
    }

    /// Requires: `indices` is not empty, and within the node.
    pub(super) fn range(&self, indices: Range<usize>) -> NodeIter<'_> {
        match &self.0 {
            Repr::Packed(packed) => NodeIter::Chunk(packed.chunk.range(packed.positions(indices))),
            Repr::Plain(element) => NodeIter::Plain(Some(element)),
        }
    }

    /// Returns the index of the first element that equals `text`.
    pub(super) fn find(&self, text: &[u8]) -> Option<usize> {
        match &self.0 {
            Repr::Packed(packed) => packed.iter().position(|element| element.is(text)),
            Repr::Plain(element) => (***element == *text).then_some(0),
        }
    }

    /// Returns the memory in use.
    pub(super) fn memory_bytes(&self) -> usize {
        const HEAD: usize = size_of::<usize>() + size_of::<Chunk>();
        match &self.0 {
            Repr::Packed(packed) => HEAD + packed.chunk.capacity(),
            Repr::Plain(element) => HEAD + element.len(),
        }
    }

    /// Returns the memory of the node itself, and of its contents if no clone shares them.
    pub(super) fn unshared_bytes(&self) -> usize {
        let is_unique = match &self.0 {
            Repr::Packed(packed) => packed.chunk.is_unique(),
            Repr::Plain(element) => element.is_unique(),
        };
        size_of::<Node>() + if is_unique { self.memory_bytes() } else { 0 }
    }
}

impl From<PackedNode> for Node {
    fn from(packed: PackedNode) -> Node {
        Node(Repr::Packed(packed))
    }
}

/// A node that can have several elements.
#[derive(Clone, Debug)]
pub struct PackedNode {
    chunk: Arc<Chunk>,
    /// The number of elements. It is not in the chunk, so that a search by index reads only one chunk.
    len: u32,
    /// The size as a listpack, to which `list-max-listpack-size` refers.
    listpack_bytes: u32,
}

impl PackedNode {
    pub fn with_capacity(bytes: usize) -> PackedNode {
        let chunk = Arc::new(Chunk::with_capacity(bytes));
        PackedNode { chunk, len: 0, listpack_bytes: listpack::EMPTY_BYTES as u32 }
    }

    /// `expected_bytes` is an estimate of the memory that the elements need.
    pub fn of<'a>(elements: impl Iterator<Item = Element<'a>>, expected_bytes: usize) -> PackedNode {
        let (mut chunk, mut len, mut listpack_bytes) =
            (Chunk::with_capacity(expected_bytes), 0, listpack::EMPTY_BYTES);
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

    /// Returns the bytes that the elements need in memory.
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

    /// Returns the position `count` elements after `from`. Searches backwards if `rest`, the number of elements after it,
    /// is smaller.
    #[inline]
    fn seek(&self, from: Pos, count: usize, rest: usize) -> Pos {
        if count <= rest { self.chunk.after(from, count) } else { self.chunk.before(self.chunk.end(), rest) }
    }

    #[inline]
    fn positions(&self, indices: Range<usize>) -> Range<Pos> {
        let start = self.seek(self.chunk.start(), indices.start, self.len() - indices.start);
        start..self.seek(start, indices.len(), self.len() - indices.end)
    }

    pub fn insert(&mut self, index: usize, element: Element<'_>) {
        let pos = self.seek(self.chunk.start(), index, self.len() - index);
        Arc::make_mut(&mut self.chunk).insert(pos, element);
        self.len += 1;
        self.listpack_bytes += listpack::element_len(element) as u32;
    }

    /// Removes elements, after it has passed each of them to `visit`.
    pub fn drain(&mut self, indices: Range<usize>, mut visit: impl FnMut(Element<'_>)) {
        let positions = self.positions(indices);
        let chunk = Arc::make_mut(&mut self.chunk);
        for element in chunk.range(positions.clone()) {
            self.len -= 1;
            self.listpack_bytes -= listpack::element_len(element) as u32;
            visit(element);
        }
        chunk.remove(positions);
        if chunk.capacity() > 2 * chunk.byte_len() + 256 {
            chunk.shrink_to_fit();
        }
    }

    pub fn remove(&mut self, indices: Range<usize>) {
        self.drain(indices, |_| ());
    }

    /// Keeps the first `index` elements, and returns the others.
    pub fn split_off(&mut self, index: usize) -> PackedNode {
        let tail = PackedNode::of(self.chunk.range(self.positions(index..self.len())), self.byte_len());
        self.remove(index..self.len());
        self.shrink_to_fit();
        tail
    }

    /// Frees unused memory, unless a snapshot shares it.
    pub fn shrink_to_fit(&mut self) {
        if let Some(chunk) = Arc::get_mut(&mut self.chunk) {
            chunk.shrink_to_fit();
        }
    }
}

/// An iterator over a part of a node, or of a list that is one listpack.
#[derive(Clone)]
pub enum NodeIter<'a> {
    Chunk(chunk::Iter<'a>),
    Listpack(listpack::Iter<'a>),
    Plain(Option<&'a [u8]>),
}

impl NodeIter<'_> {
    pub const EMPTY: NodeIter<'static> = NodeIter::Plain(None);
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
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.0 {
            Repr::Packed(packed) => {
                if let Some(chunk) = mover.shared(&mut packed.chunk) {
                    chunk.defragment(mover);
                }
            }
            Repr::Plain(element) => {
                if let Some(bytes) = mover.shared(element) {
                    mover.bytes(bytes);
                }
            }
        }
    }
}
