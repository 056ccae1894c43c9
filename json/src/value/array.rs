//! Arrays. A short one is one leaf, and a long one is a tree of leaves, so a change anywhere takes logarithmic time.
//!
//! Leaves have no spare room: a change of the length builds a new one. Nodes are split when they are full, and removed when
//! they are empty.

use super::block::{self, Block, Size};
use super::packed::Kind;
use super::{Node, Value, View};
use std::ops::Range;
use std::{iter, mem, slice};
use triomphe::Arc;

/// The block of a full leaf has 1024 bytes.
const MAX_ITEMS: usize = 63;
/// The most numbers in a leaf of a new array. An embedding is one block.
const MAX_NEW_PACKED: usize = 4096;
/// The most numbers in a leaf that a change has built. Further changes are cheap.
const MAX_CHANGED_PACKED: usize = 240;
const MAX_PARTS: usize = 64;

/// A child of a branch. It is not empty.
#[derive(Clone)]
pub struct Part {
    /// The number of elements in this part and those before it.
    end: usize,
    pub array: Value,
}

/// A borrowed array.
#[derive(Clone, Copy)]
pub struct Array<'a>(pub(super) &'a Value);

impl<'a> Array<'a> {
    #[inline]
    pub fn len(self) -> usize {
        match &self.0.0 {
            Node::Items(_, items) => items.slice.len(),
            Node::Packed(kind, bytes) => bytes.slice.len() >> kind.width().trailing_zeros(),
            Node::Branch(_, parts) => parts.last().map_or(0, |part| part.end),
            _ => 0,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub fn get(self, index: usize) -> Option<View<'a>> {
        self.leaf_from(index).next()
    }

    #[inline]
    pub fn iter(self) -> Elements<'a> {
        self.range(0..self.len())
    }

    /// Returns the elements of the array that are in `range`.
    #[inline]
    pub fn range(self, range: Range<usize>) -> Elements<'a> {
        Elements {
            array: self,
            leaf: self.leaf_from(range.start),
            rest: range.start..range.end.min(self.len()),
        }
    }

    /// Returns the elements from `index` to the end of its leaf.
    #[inline]
    fn leaf_from(self, mut index: usize) -> Leaf<'a> {
        let mut node = self.0;
        loop {
            match &node.0 {
                Node::Items(_, items) => return Leaf::Items(items.slice.get(index..).unwrap_or(&[]).iter()),
                Node::Packed(kind, bytes) => {
                    let rest = bytes.slice.get(index.saturating_mul(kind.width())..);
                    return Leaf::Packed(*kind, rest.unwrap_or(&[]));
                }
                Node::Branch(_, parts) => {
                    let (at, start) = locate(parts, index);
                    (node, index) = (&parts[at].array, index - start);
                }
                _ => return Leaf::Items([].iter()),
            }
        }
    }
}

/// Returns the part that contains `index`, or else the last one, and the index of its first element.
fn locate(parts: &[Part], index: usize) -> (usize, usize) {
    let at = parts.partition_point(|part| part.end <= index).min(parts.len() - 1);
    (at, at.checked_sub(1).map_or(0, |before| parts[before].end))
}

#[derive(Clone)]
enum Leaf<'a> {
    Items(slice::Iter<'a, Value>),
    Packed(Kind, &'a [u8]),
}

impl<'a> Iterator for Leaf<'a> {
    type Item = View<'a>;

    #[inline]
    fn next(&mut self) -> Option<View<'a>> {
        match self {
            Leaf::Items(items) => items.next().map(Value::view),
            Leaf::Packed(kind, bytes) => {
                let number = kind.read(bytes)?;
                *bytes = &bytes[kind.width()..];
                Some(View::Number(number))
            }
        }
    }
}

/// The elements of an array.
#[derive(Clone)]
pub struct Elements<'a> {
    array: Array<'a>,
    leaf: Leaf<'a>,
    rest: Range<usize>,
}

impl<'a> Iterator for Elements<'a> {
    type Item = View<'a>;

    #[inline]
    fn next(&mut self) -> Option<View<'a>> {
        let index = self.rest.next()?;
        self.leaf.next().or_else(|| {
            self.leaf = self.array.leaf_from(index);
            self.leaf.next()
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.rest.size_hint()
    }
}

impl ExactSizeIterator for Elements<'_> {}

impl Value {
    /// Creates an array, and leaves nulls or numbers in `items`.
    pub fn array(items: &mut [Value]) -> Value {
        let kind = Kind::of(items);
        match items.len() {
            0 => Value::EMPTY_ARRAY,
            len if len <= kind.map_or(MAX_ITEMS, |_| MAX_NEW_PACKED) => leaf(items, kind),
            _ => join(leaves(items, MAX_NEW_PACKED)),
        }
    }

    /// Replaces a range of elements.
    ///
    /// Requires: this is an array, which contains `range`.
    pub fn splice(&mut self, range: Range<usize>, new: &[Value]) {
        debug_assert!(matches!(self.view(), View::Array(array) if range.end <= array.len()));
        *self = join(splice(mem::take(self), range, new));
    }

    /// Lets `change` change an element. Returns `None` if there is no such element.
    pub fn update_element<R>(&mut self, index: usize, change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        update(self, index, change)
    }
}

fn update<R>(node: &mut Value, index: usize, change: impl FnOnce(&mut Value) -> R) -> Option<R> {
    match &mut node.0 {
        Node::Items(size, items) if index < items.slice.len() => {
            block::modify(items, |items| Some(resized(size, &mut items[index], change)))
        }
        Node::Packed(..) => {
            let mut element = Array(node).get(index)?.to_value();
            let result = change(&mut element);
            node.splice(index..index + 1, &[element]);
            Some(result)
        }
        Node::Branch(size, parts) => {
            let (at, start) = locate(parts, index);
            let part = &mut Arc::make_mut(parts)[at].array;
            let before = part.memory_bytes();
            let result = update(part, index - start, change);
            size.adjust(before, part.memory_bytes());
            result
        }
        _ => None,
    }
}

/// Lets `change` change a child, and adjusts the size of its parent.
pub fn resized<R>(parent: &mut Size, child: &mut Value, change: impl FnOnce(&mut Value) -> R) -> R {
    let before = child.memory_bytes();
    let result = change(child);
    parent.adjust(before, child.memory_bytes());
    result
}

fn leaf(items: &mut [Value], kind: Option<Kind>) -> Value {
    if let Some(kind) = kind {
        let mut bytes = Block::from_header_and_iter((), iter::repeat_n(0, items.len() * kind.width()));
        block::modify(&mut bytes, |bytes| kind.pack(items, bytes));
        return Value(Node::Packed(kind, bytes));
    }
    let inner: usize = items.iter().map(Value::memory_bytes).sum();
    let items = Block::from_header_and_iter((), items.iter_mut().map(mem::take));
    Value(Node::Items(Size::new(inner + block::bytes(&items)), items))
}

/// Returns the length of the fewest equal pieces of at most `max`.
fn piece_len(len: usize, max: usize) -> usize {
    len.div_ceil(len.div_ceil(max).max(1)).max(1)
}

fn leaves(items: &mut [Value], max_packed: usize) -> Vec<Value> {
    let mut leaves = Vec::new();
    let is_packed = items.len() > MAX_ITEMS && Kind::of(items).is_some();
    // Full leaves fill their blocks. Two halves leave room for the next insertion.
    let len = match items.len() {
        len if is_packed => piece_len(len, max_packed),
        len if len <= 2 * MAX_ITEMS => piece_len(len, MAX_ITEMS),
        _ => MAX_ITEMS,
    };
    for piece in items.chunks_mut(len) {
        let kind = Kind::of(piece);
        leaves.push(leaf(piece, kind));
    }
    leaves
}

fn branch(mut parts: Vec<Part>) -> Value {
    parts.shrink_to_fit();
    let (mut end, mut bytes) = (0, branch_bytes(&parts));
    for part in &mut parts {
        end += Array(&part.array).len();
        bytes += part.array.memory_bytes();
        part.end = end;
    }
    Value(Node::Branch(Size::new(bytes), Arc::new(parts)))
}

/// Returns the memory of a branch without its children.
pub fn branch_bytes(parts: &[Part]) -> usize {
    size_of::<usize>() + size_of::<Vec<Part>>() + size_of_val(parts)
}

fn branches(mut nodes: Vec<Value>) -> Vec<Value> {
    let len = piece_len(nodes.len(), MAX_PARTS);
    let parts =
        |piece: &mut [Value]| piece.iter_mut().map(|node| Part { end: 0, array: mem::take(node) }).collect();
    nodes.chunks_mut(len).map(|piece| branch(parts(piece))).collect()
}

/// Concatenates arrays that are not empty.
fn join(mut nodes: Vec<Value>) -> Value {
    while nodes.len() > 1 {
        nodes = branches(nodes);
    }
    let mut root = nodes.pop().unwrap_or(Value::EMPTY_ARRAY);
    while let Node::Branch(_, parts) = &root.0
        && let [only] = &parts[..]
    {
        root = only.array.clone();
    }
    root
}

/// Returns the nodes that replace `node`. None of them is higher.
fn splice(mut node: Value, range: Range<usize>, mut new: &[Value]) -> Vec<Value> {
    let mut items = match &mut node.0 {
        Node::Items(_, items) => block::take(items),
        Node::Branch(_, parts) => {
            let (first, _) = locate(parts, range.start);
            let mut nodes = Vec::with_capacity(parts.len() + 1);
            let mut start = 0;
            for (at, Part { end, array }) in mem::take(Arc::make_mut(parts)).into_iter().enumerate() {
                let inner = range.start.clamp(start, end) - start..range.end.clamp(start, end) - start;
                if at == first {
                    nodes.extend(splice(array, inner, mem::take(&mut new)));
                } else if inner.is_empty() {
                    nodes.push(array);
                } else if inner.len() < end - start {
                    nodes.extend(splice(array, inner, &[]));
                }
                start = end;
            }
            return branches(nodes);
        }
        _ => Array(&node).iter().map(View::to_value).collect(),
    };
    items.splice(range, new.iter().cloned());
    leaves(&mut items, MAX_CHANGED_PACKED)
}
