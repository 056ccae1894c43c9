//! JSON arrays. A short array is a single leaf and a long array is a tree of leaves, so any change takes logarithmic
//! time.
//!
//! A leaf either holds `Value`s or is *packed*, meaning that it stores numbers of a single type as raw bytes. A change
//! within one leaf is made in place, and a leaf that has grown keeps some spare capacity. Nodes are split when full,
//! and removed when empty. Small leaves are merged with their neighbors.

use super::block::{self, ContainerSize, SharedAllocation};
use super::packed::PackedElementType;
use super::{JsonValueView, Value, ValueRepr};
use blocks::shrink::with_room;
use std::ops::Range;
use std::{iter, mem, slice};
use triomphe::Arc;

/// Maximum number of values in a leaf, chosen so that a full leaf takes 1024 bytes.
const MAX_ITEMS: usize = 63;
/// Maximum number of elements in a packed leaf, chosen so that a vector embedding fits in one allocation.
const MAX_PACKED: usize = 4096;
const MAX_PARTS: usize = 64;

/// A non-empty child of a branch node.
#[derive(Clone)]
pub(super) struct BranchChild {
    /// The total number of elements in this child and its preceding siblings.
    end: usize,
    pub array: Value,
}

/// A borrowed array.
#[derive(Clone, Copy)]
pub struct ArrayRef<'a>(pub(super) &'a Value);

impl<'a> ArrayRef<'a> {
    #[inline]
    pub fn len(self) -> usize {
        match &self.0.0 {
            ValueRepr::Items(len, ..) => usize::from(*len),
            ValueRepr::Packed(_, len, _) => usize::from(*len),
            ValueRepr::Branch(_, parts) => parts.last().map_or(0, |part| part.end),
            _ => 0,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub fn get(self, index: usize) -> Option<JsonValueView<'a>> {
        self.leaf_from(index).next()
    }

    #[inline]
    pub fn iter(self) -> ElementIter<'a> {
        self.range(0..self.len())
    }

    /// Calls `visit` for each element. This is faster than [`ArrayRef::iter`].
    #[inline]
    pub fn for_each(self, mut visit: impl FnMut(JsonValueView<'a>)) {
        let mut index = 0;
        let len = self.len();
        while index < len {
            for element in self.leaf_from(index) {
                visit(element);
                index += 1;
            }
        }
    }

    /// Returns the elements of the array that are in `range`.
    #[inline]
    pub fn range(self, range: Range<usize>) -> ElementIter<'a> {
        ElementIter {
            array: self,
            leaf: self.leaf_from(range.start),
            rest: range.start..range.end.min(self.len()),
        }
    }

    /// Returns the elements from `index` to the end of its leaf.
    #[inline]
    fn leaf_from(self, mut index: usize) -> ArrayLeaf<'a> {
        let mut node = self.0;
        loop {
            match &node.0 {
                ValueRepr::Items(len, _, items) => {
                    return ArrayLeaf::Items(items.slice.get(index..usize::from(*len)).unwrap_or(&[]).iter());
                }
                ValueRepr::Packed(kind, len, bytes) => {
                    let width = kind.width();
                    let rest = bytes.slice.get(index.saturating_mul(width)..usize::from(*len) * width);
                    return ArrayLeaf::Packed(*kind, rest.unwrap_or(&[]));
                }
                ValueRepr::Branch(_, parts) => {
                    let (at, start) = locate(parts, index);
                    node = &parts[at].array;
                    index -= start;
                }
                _ => return ArrayLeaf::Items([].iter()),
            }
        }
    }
}

/// Finds the child that contains element `index`, or the last child if `index` is out of range. Returns the child's
/// position in `parts` and the index of its first element.
fn locate(parts: &[BranchChild], index: usize) -> (usize, usize) {
    let at = parts.partition_point(|part| part.end <= index).min(parts.len() - 1);
    (at, at.checked_sub(1).map_or(0, |before| parts[before].end))
}

#[derive(Clone)]
enum ArrayLeaf<'a> {
    Items(slice::Iter<'a, Value>),
    Packed(PackedElementType, &'a [u8]),
}

impl<'a> Iterator for ArrayLeaf<'a> {
    type Item = JsonValueView<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<JsonValueView<'a>> {
        match self {
            ArrayLeaf::Items(items) => items.next().map(Value::view),
            ArrayLeaf::Packed(kind, bytes) => {
                let number = kind.read(bytes)?;
                *bytes = &bytes[kind.width()..];
                Some(JsonValueView::Number(number))
            }
        }
    }
}

/// An iterator over the elements of an array.
#[derive(Clone)]
pub struct ElementIter<'a> {
    array: ArrayRef<'a>,
    leaf: ArrayLeaf<'a>,
    rest: Range<usize>,
}

impl<'a> Iterator for ElementIter<'a> {
    type Item = JsonValueView<'a>;

    #[inline]
    fn next(&mut self) -> Option<JsonValueView<'a>> {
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

impl ExactSizeIterator for ElementIter<'_> {}

impl Value {
    /// Creates an array by moving the values out of `items`, leaving nulls behind. Numbers that go into a packed leaf
    /// are copied instead.
    pub fn array(items: &mut [Value]) -> Value {
        let kind = PackedElementType::of(items);
        match items.len() {
            0 => Value::EMPTY_ARRAY,
            len if len <= kind.map_or(MAX_ITEMS, |_| MAX_PACKED) => leaf(items, kind),
            _ => join(leaves(items)),
        }
    }

    /// Replaces a range of elements.
    ///
    /// Requires: `self` is an array, and `range` is within its bounds.
    pub fn splice(&mut self, range: Range<usize>, new: &[Value]) {
        debug_assert!(matches!(self.view(), JsonValueView::Array(array) if range.end <= array.len()));
        if !splice_in_place(self, range.clone(), new) {
            *self = join(splice(mem::take(self), range, new));
        }
    }

    /// Applies `change` to an element. Returns `None` if there is no such element.
    pub fn update_element<R>(&mut self, index: usize, change: impl FnOnce(&mut Value) -> R) -> Option<R> {
        let mut misfit = None;
        let result = update(self, index, &mut misfit, change);
        // If the new value does not fit the packed leaf's number type, the leaf may have to be split. Splice the value
        // in from the root, so that the tree stays balanced.
        if let Some(element) = misfit {
            self.splice(index..index + 1, &[element]);
        }
        result
    }
}

/// Applies `change` to an element. If the result does not fit a packed leaf's number type, the leaf is left unchanged
/// and the result is stored in `misfit`.
fn update<R>(
    node: &mut Value,
    index: usize,
    misfit: &mut Option<Value>,
    change: impl FnOnce(&mut Value) -> R,
) -> Option<R> {
    match &mut node.0 {
        ValueRepr::Items(len, size, items) if index < usize::from(*len) => {
            block::modify(items, |items| Some(resized(size, &mut items[index], change)))
        }
        ValueRepr::Packed(kind, len, bytes) if index < usize::from(*len) => {
            let place = index * kind.width()..(index + 1) * kind.width();
            let mut element = Value::from(kind.read(&bytes.slice[place.clone()])?);
            let result = change(&mut element);
            if kind.holds(&element) {
                block::modify(bytes, |bytes| kind.pack(&[element], &mut bytes[place]));
            } else {
                *misfit = Some(element);
            }
            Some(result)
        }
        ValueRepr::Branch(size, parts) => {
            let (at, start) = locate(parts, index);
            let part = &mut Arc::make_mut(parts)[at].array;
            resized(size, part, |part| update(part, index - start, misfit, change))
        }
        _ => None,
    }
}

/// Tries to replace a range without restructuring the tree. Returns false if the range spans several leaves, the new
/// elements do not fit the leaf, or the leaf would become empty.
fn splice_in_place(node: &mut Value, range: Range<usize>, new: &[Value]) -> bool {
    let old_len = ArrayRef(node).len();
    let new_len = old_len - range.len() + new.len();
    match &mut node.0 {
        ValueRepr::Items(len, size, items) if (1..=MAX_ITEMS).contains(&new_len) => {
            let before = block::bytes(items) + memory_bytes(&items.slice[range.clone()]);
            block::splice(items, old_len, MAX_ITEMS, range, new.len(), |gap| gap.clone_from_slice(new));
            size.adjust(before, block::bytes(items) + memory_bytes(new));
            *len = new_len as u8;
        }
        ValueRepr::Packed(kind, len, bytes)
            if (1..=MAX_PACKED).contains(&new_len) && new.iter().all(|item| kind.holds(item)) =>
        {
            let [start, end, used, max, added] =
                [range.start, range.end, old_len, MAX_PACKED, new.len()].map(|count| count * kind.width());
            block::splice(bytes, used, max, start..end, added, |gap| kind.pack(new, gap));
            *len = new_len as u16;
        }
        ValueRepr::Branch(size, parts) => {
            let (at, start) = locate(parts, range.start);
            let parts = &mut Arc::make_mut(parts)[at..];
            let inner = range.start - start..range.end - start;
            if range.end > parts[0].end
                || !resized(size, &mut parts[0].array, |part| splice_in_place(part, inner, new))
            {
                return false;
            }
            parts.iter_mut().for_each(|part| part.end = part.end + new_len - old_len);
            if new_len < old_len {
                merge_leaves(node, at);
            }
        }
        _ => return false,
    }
    true
}

/// Merges the child at `at` with a neighbor, if their elements fit in one leaf. A branch that is left with one child is
/// replaced by it.
fn merge_leaves(node: &mut Value, at: usize) {
    let ValueRepr::Branch(_, parts) = &mut node.0 else { return };
    let fits = |&left: &usize| {
        let start = left.checked_sub(1).map_or(0, |before| parts[before].end);
        parts.get(left + 1).is_some_and(|right| with_room(right.end - start) <= MAX_ITEMS)
    };
    if let Some(left) = at.checked_sub(1).into_iter().chain([at]).find(fits) {
        let mut parts = mem::take(Arc::make_mut(parts));
        let right = parts.remove(left + 1);
        let mut elements = into_elements(mem::take(&mut parts[left].array));
        elements.extend(into_elements(right.array));
        parts[left].array = Value::array(&mut elements);
        *node = branch(parts);
    }
    if let ValueRepr::Branch(_, parts) = &node.0
        && let [only] = &parts[..]
    {
        *node = only.array.clone();
    }
}

/// Returns the elements of an array, without copying their strings.
pub(super) fn into_elements(mut array: Value) -> Vec<Value> {
    match &mut array.0 {
        ValueRepr::Items(len, _, items) => block::take(items, *len),
        ValueRepr::Branch(_, parts) => {
            parts.iter().flat_map(|part| into_elements(part.array.clone())).collect()
        }
        _ => ArrayRef(&array).iter().map(JsonValueView::to_value).collect(),
    }
}

#[inline]
pub(super) fn memory_bytes(values: &[Value]) -> usize {
    values.iter().map(Value::memory_bytes).sum()
}

/// Applies `change` to a child, and updates the parent's cached size.
pub(super) fn resized<R>(
    parent: &mut ContainerSize,
    child: &mut Value,
    change: impl FnOnce(&mut Value) -> R,
) -> R {
    let before = child.memory_bytes();
    let result = change(child);
    parent.adjust(before, child.memory_bytes());
    result
}

fn leaf(items: &mut [Value], kind: Option<PackedElementType>) -> Value {
    if let Some(kind) = kind {
        let mut bytes =
            SharedAllocation::from_header_and_iter((), iter::repeat_n(0, items.len() * kind.width()));
        block::modify(&mut bytes, |bytes| kind.pack(items, bytes));
        return Value(ValueRepr::Packed(kind, items.len() as u16, bytes));
    }
    let inner = memory_bytes(items);
    let items = SharedAllocation::from_header_and_iter((), items.iter_mut().map(mem::take));
    Value(ValueRepr::Items(items.slice.len() as u8, ContainerSize::new(inner + block::bytes(&items)), items))
}

/// Returns the piece length that splits `len` items evenly into as few pieces as possible, each at most `max` long.
fn piece_len(len: usize, max: usize) -> usize {
    len.div_ceil(len.div_ceil(max).max(1)).max(1)
}

fn leaves(items: &mut [Value]) -> Vec<Value> {
    let mut leaves = Vec::new();
    let is_packed = items.len() > MAX_ITEMS && PackedElementType::of(items).is_some();
    // Long inputs produce full leaves, which waste no memory. An overfull leaf is split in half, to leave room for
    // insertions.
    let len = match items.len() {
        len if is_packed => piece_len(len, MAX_PACKED),
        len if len <= 2 * MAX_ITEMS => piece_len(len, MAX_ITEMS),
        _ => MAX_ITEMS,
    };
    for piece in items.chunks_mut(len) {
        let kind = PackedElementType::of(piece);
        leaves.push(leaf(piece, kind));
    }
    leaves
}

fn branch(mut parts: Vec<BranchChild>) -> Value {
    parts.shrink_to_fit();
    let mut end = 0;
    let mut bytes = branch_bytes(&parts);
    for part in &mut parts {
        end += ArrayRef(&part.array).len();
        bytes += part.array.memory_bytes();
        part.end = end;
    }
    Value(ValueRepr::Branch(ContainerSize::new(bytes), Arc::new(parts)))
}

/// Returns the size of a branch node in bytes, excluding its children.
pub(super) fn branch_bytes(parts: &[BranchChild]) -> usize {
    size_of::<usize>() + size_of::<Vec<BranchChild>>() + size_of_val(parts)
}

fn branches(mut nodes: Vec<Value>) -> Vec<Value> {
    let len = piece_len(nodes.len(), MAX_PARTS);
    let parts = |piece: &mut [Value]| {
        piece.iter_mut().map(|node| BranchChild { end: 0, array: mem::take(node) }).collect()
    };
    nodes.chunks_mut(len).map(|piece| branch(parts(piece))).collect()
}

/// Concatenates non-empty arrays by building a tree over them.
fn join(mut nodes: Vec<Value>) -> Value {
    while nodes.len() > 1 {
        nodes = branches(nodes);
    }
    let mut root = nodes.pop().unwrap_or(Value::EMPTY_ARRAY);
    while let ValueRepr::Branch(_, parts) = &root.0
        && let [only] = &parts[..]
    {
        root = only.array.clone();
    }
    root
}

/// Replaces a range of elements in the subtree `node`. Returns zero or more replacement nodes, none taller than `node`.
fn splice(mut node: Value, range: Range<usize>, mut new: &[Value]) -> Vec<Value> {
    let mut items = match &mut node.0 {
        ValueRepr::Branch(_, parts) => {
            let (first, _) = locate(parts, range.start);
            let mut nodes = Vec::with_capacity(parts.len() + 1);
            let mut start = 0;
            for (at, BranchChild { end, array }) in mem::take(Arc::make_mut(parts)).into_iter().enumerate() {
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
        _ => into_elements(node),
    };
    items.splice(range, new.iter().cloned());
    leaves(&mut items)
}
