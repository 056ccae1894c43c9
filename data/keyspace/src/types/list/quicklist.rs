//! The quicklist: a deque of [`Node`]s. A *packed* node holds many small elements, and a *plain* node holds a single
//! large one.
//!
//! Node boundaries are visible to clients: they appear in DUMP output, and determine when a list converts back to
//! `listpack`. The rules for filling, splitting and merging nodes therefore match Redis, with one exception: under the
//! default limit, nodes are kept slightly smaller to save memory (see [`NodeLimit::memory_bytes`]).

use super::node::{Node, PackedNode, matches};
use super::{InsertSide, ListEnd};
use crate::defragmenter::Defragmenter;
use crate::types::listpack::{self, Element, Listpack};
use crate::types::{EncodingLimits, chunk, part_with_rank};
use blocks::shrink::Buffer;
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

/// The maximum size of a node if `list-max-listpack-size` limits the number of elements.
const COUNTED_NODE_BYTES: usize = 8192;
/// The estimated overhead of an entry in a listpack.
const ENTRY_OVERHEAD: usize = 8;

/// The limit for a node according to `list-max-listpack-size`.
#[derive(Clone, Copy, Debug)]
pub(super) enum NodeLimit {
    Bytes(usize),
    Elements(usize),
}

impl NodeLimit {
    pub(super) fn of(limits: &EncodingLimits) -> Self {
        match limits.list_max_listpack_size {
            0 => NodeLimit::Elements(1),
            count @ 1.. => NodeLimit::Elements(count.min(0x7FFF) as usize),
            class => NodeLimit::Bytes(4096 << (class.saturating_neg() - 1).min(4)),
        }
    }

    pub(super) fn halved(self) -> Self {
        match self {
            NodeLimit::Bytes(bytes) => NodeLimit::Bytes(bytes / 2),
            NodeLimit::Elements(count) => NodeLimit::Elements(count / 2),
        }
    }

    /// Returns the in-memory size in bytes at which a node counts as full. For the default limit of 8 KiB, this is 7
    /// KiB, which wastes less memory: after its own metadata, a 64 KiB allocator page holds nine 7 KiB blocks but only
    /// seven 8 KiB blocks.
    fn memory_bytes(self) -> usize {
        match self {
            NodeLimit::Bytes(8192) => 7168,
            _ => usize::MAX,
        }
    }

    /// Whether a node of this size exceeds the limit.
    pub(super) fn is_exceeded(self, bytes: usize, count: usize) -> bool {
        match self {
            NodeLimit::Bytes(limit) => bytes > limit,
            NodeLimit::Elements(limit) => bytes > COUNTED_NODE_BYTES || count > limit,
        }
    }

    /// Returns whether a single-node list of this size may use the `listpack` encoding. Unlike `is_exceeded`, this
    /// ignores the byte size when the limit is an element count.
    pub(super) fn admits(self, bytes: usize, count: usize) -> bool {
        match self {
            NodeLimit::Bytes(limit) => bytes <= limit,
            NodeLimit::Elements(limit) => count <= limit,
        }
    }
}

/// Once a list has this many nodes, each new node is preallocated with the size of the previous one. Growing every node
/// gradually would leave free blocks of all sizes behind. The unused capacity at both ends is then about 3% of the list.
const LONG_NODES: usize = 32;
/// The maximum size to preallocate for a new node.
const MOST_ROOM_BYTES: usize = 16 * 1024;

/// Creates a node that holds one element. A packed node is preallocated with a capacity of `room_bytes`.
fn node_of(element: &[u8], limits: &EncodingLimits, room_bytes: usize) -> Node {
    if is_plain(element, limits) {
        return Node::plain(element);
    }
    let mut packed = PackedNode::with_capacity(room_bytes);
    packed.insert(0, Element::of(element));
    packed.into()
}

/// Inserts an element into a node. Returns `false` if it does not fit. If the list uses compression (`compresses`),
/// [`NodeLimit::memory_bytes`] is ignored, because compression changes the allocation size anyway.
fn try_insert(node: &mut Node, index: usize, text: &[u8], limits: &EncodingLimits, compresses: bool) -> bool {
    let Some(packed) = node.packed_mut().filter(|_| !is_plain(text, limits)) else { return false };
    let limit = NodeLimit::of(limits);
    let element = Element::of(text);
    let has_room = !limit
        .is_exceeded(packed.listpack_bytes() + text.len() + ENTRY_OVERHEAD, packed.len() + 1)
        && (packed.byte_len() + chunk::element_len(element) <= limit.memory_bytes() || compresses);
    if has_room {
        packed.insert(index, element);
    }
    has_room
}

fn is_plain(element: &[u8], limits: &EncodingLimits) -> bool {
    element.len() >= limits.list_plain_node_bytes
}

/// A list stored as a deque of nodes.
///
/// **Invariant:** no node is empty, and `len` is the sum of the nodes' lengths.
///
/// **Invariant:** a node is compressed if and only if `compress_depth` is nonzero, the node has at least that many
/// nodes on each side, and compressing it saves a quarter.
#[derive(Clone, Default, Debug)]
pub struct Quicklist {
    nodes: VecDeque<Node>,
    len: usize,
    /// The `list-compress-depth` in effect when the quicklist was created. As in Redis, later configuration changes do
    /// not affect it.
    compress_depth: usize,
}

/// The position of an element: a node index, and the element's index within that node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ElementPosition {
    node: usize,
    offset: usize,
}

// ---- Lookup ----------------------------------------------------------------------------------------------

impl Quicklist {
    pub fn new(limits: &EncodingLimits) -> Self {
        Quicklist { compress_depth: limits.list_compress_depth, ..Quicklist::default() }
    }

    pub fn compress_depth(&self) -> usize {
        self.compress_depth
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the nodes from head to tail, in the order of RDB files.
    pub fn nodes(&self) -> &VecDeque<Node> {
        &self.nodes
    }

    /// Returns the memory usage in bytes, estimated from a sample of the nodes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.nodes.capacity() * size_of::<Node>() + self.estimate(Node::memory_bytes)
    }

    /// Returns the sum of `measure` over all nodes, estimated from a sample.
    pub(super) fn estimate(&self, measure: impl Fn(&Node) -> usize) -> usize {
        const SAMPLES: usize = 16;
        let step = (self.nodes.len() / SAMPLES).max(1);
        let samples = self.nodes.iter().skip(step / 2).step_by(step).take(SAMPLES).map(measure);
        let (count, bytes) = samples.fold((0, 0), |(count, bytes), node| (count + 1, bytes + node));
        bytes * self.nodes.len() / usize::max(count, 1)
    }

    /// Returns the position of the element at `index`. Searches from the nearer end.
    fn locate(&self, index: usize) -> Option<ElementPosition> {
        let (node, offset) = part_with_rank(self.nodes.iter().map(Node::len), self.len, index)?;
        Some(ElementPosition { node, offset })
    }

    /// Calls `visit` for the elements at `indices` until it returns `Break`. Iterates in reverse if `from` is the tail.
    #[inline]
    pub(super) fn visit(
        &self,
        indices: Range<usize>,
        from: ListEnd,
        mut visit: impl FnMut(Element<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let first = if from == ListEnd::Head { indices.clone().next() } else { indices.clone().next_back() };
        let mut next = first.and_then(|first| self.locate(first));
        let mut rest = indices.len();
        while let Some(ElementPosition { node, offset }) = next {
            let part = match from {
                ListEnd::Head => offset..self.nodes[node].len().min(offset + rest),
                ListEnd::Tail => (offset + 1).saturating_sub(rest)..offset + 1,
            };
            rest -= part.len();
            self.nodes[node].read(part, |elements| elements.visit(from, &mut visit))?;
            next = (rest > 0).then(|| match from {
                ListEnd::Head => ElementPosition { node: node + 1, offset: 0 },
                ListEnd::Tail => ElementPosition { node: node - 1, offset: self.nodes[node - 1].len() - 1 },
            });
        }
        ControlFlow::Continue(())
    }
}

// ---- Compression -----------------------------------------------------------------------------------------

impl Quicklist {
    /// Frees unused capacity, and restores the compression invariant after a change. Checks the nodes in `changed`, and any nodes that moved into
    /// or out of the uncompressed region at either end. `old_count` is the number of nodes before the change.
    fn finish_change(&mut self, changed: Range<usize>, old_count: usize) {
        let depth = self.compress_depth;
        let count = self.nodes.len();
        if count != old_count {
            self.nodes.shrink();
            self.fit_outermost(ListEnd::Head);
            self.fit_outermost(ListEnd::Tail);
        }
        if depth == 0 {
            return;
        }
        (changed.start..changed.end.min(count)).for_each(|index| self.settle(index));
        let shifted = (depth + count).saturating_sub(old_count);
        for distance in depth.min(shifted)..depth.max(shifted).min(count) {
            self.settle(distance);
            self.settle(count - 1 - distance);
        }
    }

    /// Compresses the node if it has at least `compress_depth` nodes on each side, and decompresses it otherwise.
    fn settle(&mut self, index: usize) {
        if (1..=index.min(self.nodes.len() - 1 - index)).contains(&self.compress_depth) {
            self.nodes[index].compress();
        } else {
            self.nodes[index].decompress();
        }
    }
}

/// Returns the range of nodes that splitting `node` and merging its neighbors may have changed.
fn around(node: usize) -> Range<usize> {
    node.saturating_sub(2)..node + 4
}

// ---- Both ends -------------------------------------------------------------------------------------------

impl Quicklist {
    /// Adds a node, unless it is empty.
    pub fn push_node(&mut self, end: ListEnd, node: Node) {
        if node.is_empty() {
            return;
        }
        self.len += node.len();
        self.nodes.grow_for(1);
        match end {
            ListEnd::Head => self.nodes.push_front(node),
            ListEnd::Tail => self.nodes.push_back(node),
        }
        self.finish_change(0..0, self.nodes.len() - 1);
    }

    fn outermost(&mut self, end: ListEnd) -> Option<&mut Node> {
        match end {
            ListEnd::Head => self.nodes.front_mut(),
            ListEnd::Tail => self.nodes.back_mut(),
        }
    }

    fn drop_outermost(&mut self, end: ListEnd) {
        match end {
            ListEnd::Head => self.nodes.pop_front(),
            ListEnd::Tail => self.nodes.pop_back(),
        };
    }

    /// Frees unused capacity in the node at one end after a removal. Skipped for long lists, where the saving is too
    /// small to justify copying the node.
    #[inline]
    fn fit_outermost(&mut self, end: ListEnd) {
        if self.nodes.len() < LONG_NODES
            && let Some(node) = self.outermost(end)
        {
            node.shrink();
        }
    }

    pub fn push(&mut self, end: ListEnd, element: &[u8], limits: &EncodingLimits) {
        let compresses = self.compress_depth > 0;
        let is_long = self.nodes.len() >= LONG_NODES;
        let mut room_bytes = 0;
        if let Some(node) = self.outermost(end) {
            let index = if end == ListEnd::Head { 0 } else { node.len() };
            if try_insert(node, index, element, limits, compresses) {
                self.len += 1;
                return;
            }
            if let Some(full) = node.packed_mut() {
                full.shrink_to_fit();
                room_bytes = if is_long { full.byte_len().min(MOST_ROOM_BYTES) } else { 0 };
            }
        }
        self.push_node(end, node_of(element, limits, room_bytes));
    }

    /// Passes the element at one end to `visit`, then removes it.
    pub fn pop(&mut self, end: ListEnd, visit: impl FnMut(Element<'_>)) {
        let Some(node) = self.outermost(end) else { return };
        if let Some(packed) = node.packed_mut().filter(|packed| packed.len() > 1) {
            let index = if end == ListEnd::Head { 0 } else { packed.len() - 1 };
            packed.drain(index..index + 1, visit);
            self.fit_outermost(end);
        } else {
            node.read(0..1, |only| only.for_each(visit));
            self.drop_outermost(end);
            self.finish_change(0..0, self.nodes.len() + 1);
        }
        self.len -= 1;
    }

    /// Removes `count` elements at one end.
    pub fn trim(&mut self, end: ListEnd, count: usize) {
        let mut rest = count;
        let old_count = self.nodes.len();
        self.len -= count;
        while rest > 0
            && let Some(node) = self.outermost(end)
        {
            let held = node.len();
            if held <= rest {
                self.drop_outermost(end);
            } else if let Some(packed) = node.packed_mut() {
                packed.remove(if end == ListEnd::Head { 0..rest } else { held - rest..held });
                self.fit_outermost(end);
            }
            rest = rest.saturating_sub(held);
        }
        self.finish_change(0..0, old_count);
    }

    /// Returns the list as a listpack, if it consists of a single packed node within `limit`.
    pub(super) fn to_listpack(&self, limit: NodeLimit) -> Option<Listpack> {
        let only = self.nodes.front().filter(|_| self.nodes.len() == 1)?.as_packed()?;
        limit.admits(only.listpack_bytes(), only.len()).then(|| only.to_listpack())
    }
}

// ---- Any position ----------------------------------------------------------------------------------------

impl Quicklist {
    fn delete_at(&mut self, at: ElementPosition) {
        match self.nodes[at.node].packed_mut().filter(|packed| packed.len() > 1) {
            Some(packed) => {
                packed.remove(at.offset..at.offset + 1);
                packed.shrink();
            }
            None => drop(self.nodes.remove(at.node)),
        }
        self.len -= 1;
    }

    /// Replaces the element at `index`, which must exist.
    pub fn replace(&mut self, index: usize, element: &[u8], limits: &EncodingLimits) {
        let Some(at) = self.locate(index) else { return };
        let large = is_plain(element, limits);
        let old_count = self.nodes.len();
        match self.nodes[at.node].packed_mut() {
            Some(packed) if !large && packed.listpack_bytes() + element.len() <= listpack::MAX_SAFE_BYTES => {
                packed.remove(at.offset..at.offset + 1);
                packed.insert(at.offset, Element::of(element));
                packed.shrink();
                return self.settle(at.node);
            }
            Some(_) => self.replace_by_node(at, node_of(element, limits, 0), limits),
            None if large => self.nodes[at.node] = Node::plain(element),
            None => {
                self.insert_at(at, InsertSide::After, element, limits);
                self.delete_at(at);
            }
        }
        self.finish_change(around(at.node), old_count);
    }

    /// Splits a node at an element, and replaces the element with a new node.
    fn replace_by_node(&mut self, at: ElementPosition, new: Node, limits: &EncodingLimits) {
        let tail = self.nodes[at.node].packed_mut().map(|packed| Node::from(packed.split_off(at.offset + 1)));
        self.nodes.insert(at.node + 1, new);
        self.len += 1;
        if let Some(tail) = tail.filter(|tail| !tail.is_empty()) {
            self.nodes.insert(at.node + 2, tail);
        }
        let nodes_before = self.nodes.len();
        self.delete_at(at);
        if self.nodes.len() == nodes_before {
            self.merge_around(at.node + 1, limits);
        }
    }

    /// Inserts an element next to the first occurrence of `pivot`. Returns `false` if `pivot` is not found.
    pub fn insert(
        &mut self,
        pivot: &[u8],
        place: InsertSide,
        element: &[u8],
        limits: &EncodingLimits,
    ) -> bool {
        let found = self.nodes.iter().enumerate().find_map(|(node, content)| {
            let offset = content.matches(ListEnd::Head, 1, pivot).pop()?;
            Some(ElementPosition { node, offset })
        });
        let Some(at) = found else { return false };
        let old_count = self.nodes.len();
        let changed = self.insert_at(at, place, element, limits);
        self.finish_change(changed, old_count);
        true
    }

    /// Inserts an element next to `at`. Returns the range of nodes that may have changed.
    fn insert_at(
        &mut self,
        at: ElementPosition,
        place: InsertSide,
        element: &[u8],
        limits: &EncodingLimits,
    ) -> Range<usize> {
        self.len += 1;
        let compresses = self.compress_depth > 0;
        let (here, neighbour, at_edge) = match place {
            InsertSide::Before => (at.node, at.node.checked_sub(1), at.offset == 0),
            InsertSide::After => (at.node + 1, Some(at.node + 1), at.offset + 1 == self.nodes[at.node].len()),
        };
        let offset = at.offset + usize::from(place == InsertSide::After);
        if try_insert(&mut self.nodes[at.node], offset, element, limits, compresses) {
            return at.node..at.node + 1;
        }
        if !at_edge {
            self.split_and_insert(at.node, offset, place, element, limits);
            return around(at.node);
        }
        let is_inserted = neighbour.and_then(|index| self.nodes.get_mut(index)).is_some_and(|node| {
            let index = if place == InsertSide::Before { node.len() } else { 0 };
            try_insert(node, index, element, limits, compresses)
        });
        if !is_inserted {
            self.nodes.insert(here, node_of(element, limits, 0));
        }
        around(at.node)
    }

    /// Splits a full node at `offset`, and adds the element to the same half that Redis would.
    fn split_and_insert(
        &mut self,
        node: usize,
        offset: usize,
        place: InsertSide,
        element: &[u8],
        limits: &EncodingLimits,
    ) {
        let Some(head) = self.nodes[node].packed_mut() else { return };
        let mut tail = head.split_off(offset);
        if is_plain(element, limits) {
            self.nodes.insert(node + 1, Node::plain(element));
            self.nodes.insert(node + 2, tail.into());
            return;
        }
        match place {
            InsertSide::Before => head.insert(offset, Element::of(element)),
            InsertSide::After => tail.insert(0, Element::of(element)),
        }
        self.nodes.insert(node + 1, tail.into());
        self.merge_around(if place == InsertSide::Before { node + 1 } else { node }, limits);
    }

    /// Merges small nodes around `center`: the two before it, the two after it, and then `center` with its
    /// neighbors.
    fn merge_around(&mut self, center: usize, limits: &EncodingLimits) {
        let mut center = center;
        if center >= 2 && self.merge_with_next(center - 2, limits) {
            center -= 1;
        }
        self.merge_with_next(center + 1, limits);
        if center >= 1 && self.merge_with_next(center - 1, limits) {
            center -= 1;
        }
        self.merge_with_next(center, limits);
    }

    fn merge_with_next(&mut self, node: usize, limits: &EncodingLimits) -> bool {
        let mut pair = self.nodes.iter_mut().skip(node);
        let (Some(left), Some(right)) = (pair.next(), pair.next()) else { return false };
        let bytes =
            (left.uncompressed_bytes() + right.uncompressed_bytes()).saturating_sub(listpack::EMPTY_BYTES);
        if NodeLimit::of(limits).is_exceeded(bytes, left.len() + right.len()) {
            return false;
        }
        let (Some(left), Some(right)) = (left.packed_mut(), right.packed_mut()) else { return false };
        self.nodes[node] =
            PackedNode::of(left.iter().chain(right.iter()), left.byte_len() + right.byte_len()).into();
        self.nodes.remove(node + 1);
        true
    }

    /// Removes up to `most` elements equal to `text`, searching backward if `from` is the tail. Returns the number
    /// removed.
    pub fn remove(&mut self, from: ListEnd, most: usize, text: &[u8]) -> usize {
        let count = self.nodes.len();
        let index_of = |step| if from == ListEnd::Head { step } else { count - 1 - step };
        // Move the surviving nodes toward `from`, so that the emptied ones are contiguous and can be drained together.
        let mut visited = 0;
        let mut kept = 0;
        let mut removed = 0;
        while visited < count && removed < most {
            let index = index_of(visited);
            let found = self.nodes[index].matches(from, most - removed, text);
            (visited, removed) = (visited + 1, removed + found.len());
            if found.len() == self.nodes[index].len() {
                continue;
            }
            if !found.is_empty()
                && let Some(packed) = self.nodes[index].packed_mut()
            {
                packed.remove_each(&found);
                packed.shrink();
                self.settle(index);
            }
            self.nodes.swap(index_of(kept), index);
            kept += 1;
        }
        self.nodes.drain(if from == ListEnd::Head { kept..visited } else { count - visited..count - kept });
        self.len -= removed;
        self.finish_change(0..0, count);
        removed
    }
}

/// Removes up to `most` elements equal to `text` from a listpack, searching backward if `from` is the tail. Returns the
/// number removed.
pub(super) fn remove_from_pack(pack: &mut Listpack, from: ListEnd, most: usize, text: &[u8]) -> usize {
    let indices = matches(pack.iter(), pack.len(), from, most, text);
    match indices[..] {
        [] => {}
        [index] => pack.delete_range(index, 1),
        _ => pack.retain(|index, _| indices.binary_search(&index).is_err()),
    }
    indices.len()
}

impl Quicklist {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| defragmenter.deque(&mut self.nodes));
        defragmenter
            .indices(self.nodes.len(), |defragmenter, index| self.nodes[index].defragment(defragmenter));
    }
}
