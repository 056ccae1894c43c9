//! The nodes of the radix tree, and the changes to one node that keep the tree's memory usage up to date.

use super::fields::Fields;
use super::label::Label;
use crate::types::counted;
use crate::types::hash::HashValue;
use blocks::shrink::Buffer;
use std::mem;
use triomphe::Arc;

/// **Invariant:** a node has fields or several children, except for the root of an empty tree. Only the root's label can be
/// empty.
#[derive(Clone, Default)]
pub(super) struct Node {
    pub label: Label,
    pub fields: Fields,
    pub children: Option<Arc<Children>>,
}

const _: () = assert!(size_of::<Node>() <= 48, "each path takes at least one node");

#[derive(Clone, Default)]
pub(super) struct Children {
    /// The number of paths in all these subtrees.
    pub paths: usize,
    /// Sorted by the first bytes of their labels, which all differ.
    pub nodes: Box<[Node]>,
}

impl Children {
    fn memory_bytes(&self) -> usize {
        size_of::<(usize, Children)>() + counted(size_of_val(&*self.nodes))
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        let mut detached = Vec::from_iter(self.nodes.iter_mut().filter_map(|node| node.children.take()));
        while let Some(mut children) = detached.pop() {
            if let Some(children) = Arc::get_mut(&mut children) {
                detached.extend(children.nodes.iter_mut().filter_map(|node| node.children.take()));
            }
        }
    }
}

/// The memory usage of the nodes of a tree.
#[derive(Clone, Copy, Default)]
pub(super) struct ByteCount(usize);

impl ByteCount {
    pub(super) fn get(self) -> usize {
        self.0
    }

    pub(super) fn replace(&mut self, old_bytes: usize, new_bytes: usize) {
        self.0 = self.0 + new_bytes - old_bytes;
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl Node {
    #[inline]
    pub(super) fn children(&self) -> &[Node] {
        self.children.as_ref().map_or(&[], |children| &children.nodes[..])
    }

    /// Returns the index of the child whose label starts with `byte`, or else the index at which it would be inserted.
    #[inline]
    pub(super) fn place(&self, byte: u8) -> Result<usize, usize> {
        /// Up to this many children are all read. Their cache misses then overlap, whereas each step of a binary search
        /// waits for the previous one.
        const SCANNED_MAX: usize = 16;
        let children = self.children();
        if children.len() > SCANNED_MAX {
            return children.binary_search_by_key(&byte, |child| child.label.first_byte());
        }
        let place = children.iter().filter(|child| child.label.first_byte() < byte).count();
        children.get(place).filter(|child| child.label.first_byte() == byte).map(|_| place).ok_or(place)
    }

    #[inline]
    pub(super) fn child(&self, byte: u8) -> Option<&Node> {
        self.children().get(self.place(byte).ok()?)
    }

    /// Returns the number of paths in this subtree.
    pub(super) fn paths(&self) -> usize {
        usize::from(self.fields.get().is_some()) + self.children.as_ref().map_or(0, |children| children.paths)
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.children.is_none() && self.fields.get().is_none()
    }

    /// Returns the size of the blocks that the node points to.
    fn own_bytes(&self) -> usize {
        let children = self.children.as_ref().map_or(0, |children| children.memory_bytes());
        self.label.memory_bytes() + self.fields.memory_bytes() + children
    }

    /// Traverses the subtree to find its memory usage.
    pub(super) fn count_bytes(&self) -> ByteCount {
        let (mut bytes, mut unvisited) = (self.own_bytes(), Vec::from_iter(self.children()));
        while let Some(node) = unvisited.pop() {
            bytes += node.own_bytes();
            unvisited.extend(node.children());
        }
        ByteCount(bytes)
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        let (mut bytes, mut unvisited) = (0, vec![self]);
        while let Some(node) = unvisited.pop() {
            bytes += node.label.unshared_bytes() + node.fields.unshared_bytes();
            if let Some(children) = node.children.as_ref().filter(|children| children.is_unique()) {
                bytes += children.memory_bytes();
                unvisited.extend(&children.nodes);
            }
        }
        bytes
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl Node {
    /// Creates a node. The caller must give it fields.
    pub(super) fn leaf(label: &[u8], bytes: &mut ByteCount) -> Node {
        let label = Label::of(label);
        bytes.replace(0, label.memory_bytes());
        Node { label, fields: Fields::default(), children: None }
    }

    /// Returns a child for a change that adds this number of paths to its subtree.
    #[inline]
    pub(super) fn child_mut(&mut self, place: usize, added: isize) -> &mut Node {
        let children = Arc::make_mut(self.children.as_mut().expect("the child exists"));
        children.paths = children.paths.strict_add_signed(added);
        &mut children.nodes[place]
    }

    pub(super) fn change_fields<R>(
        &mut self,
        bytes: &mut ByteCount,
        change: impl FnOnce(&mut HashValue) -> R,
    ) -> R {
        let old_bytes = self.fields.memory_bytes();
        let result = self.fields.change(change);
        bytes.replace(old_bytes, self.fields.memory_bytes());
        result
    }

    pub(super) fn clear_fields(&mut self, bytes: &mut ByteCount) {
        bytes.replace(mem::take(&mut self.fields).memory_bytes(), 0);
    }

    /// Returns the rest of `path` after the label. If `path` does not start with the label, first moves the node's
    /// contents and the differing part of the label to a new child.
    #[inline]
    pub(super) fn split_for<'p>(&mut self, path: &'p [u8], bytes: &mut ByteCount) -> &'p [u8] {
        if let Some(rest) = self.label.strip_from(path) {
            return rest;
        }
        let old_bytes = self.own_bytes();
        let Node { label, fields, children } = mem::take(self);
        let common = label.iter().zip(path).take_while(|(own, other)| own == other).count();
        let child = Node { label: Label::of(&label[common..]), fields, children };
        let child_bytes = child.own_bytes();
        self.label = Label::of(&label[..common]);
        self.children = Some(Arc::new(Children { paths: child.paths(), nodes: Box::new([child]) }));
        bytes.replace(old_bytes, self.own_bytes() + child_bytes);
        &path[common..]
    }

    /// Replaces a node without fields by its child, if it has exactly one.
    pub(super) fn merge_with_only_child(&mut self, bytes: &mut ByteCount) {
        let ([child], None) = (self.children(), self.fields.get()) else { return };
        let old_bytes = self.own_bytes() + child.own_bytes();
        let child = mem::take(self.child_mut(0, 0));
        *self = Node { label: Label::joined(&self.label, &child.label), ..child };
        bytes.replace(old_bytes, self.own_bytes());
    }

    /// Requires: the child has no paths yet.
    pub(super) fn insert_child(&mut self, place: usize, child: Node, bytes: &mut ByteCount) {
        let old_bytes = self.own_bytes();
        let children = Arc::make_mut(self.children.get_or_insert_default());
        let mut nodes = mem::take(&mut children.nodes).into_vec();
        nodes.reserve_exact(1);
        nodes.insert(place, child);
        children.nodes = nodes.into();
        bytes.replace(old_bytes, self.own_bytes());
    }

    /// Requires: the child has no paths left.
    pub(super) fn remove_child(&mut self, place: usize, bytes: &mut ByteCount) {
        let old_bytes = self.own_bytes() + self.children()[place].own_bytes();
        if let Some(mut shared) = self.children.take().filter(|children| children.nodes.len() > 1) {
            let children = Arc::make_mut(&mut shared);
            let mut nodes = mem::take(&mut children.nodes).into_vec();
            nodes.remove(place);
            nodes.move_to(nodes.len());
            children.nodes = nodes.into();
            self.children = Some(shared);
        }
        bytes.replace(old_bytes, self.own_bytes());
    }
}
