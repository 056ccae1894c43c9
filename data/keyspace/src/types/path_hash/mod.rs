//! Path hashes: a hash at each of many byte strings, the *paths*, which can be searched by prefix.
//!
//! ```text
//!  "/a" {fields} ─┬─ "/b" ─┬─ "1" {fields}      the paths /a, /a/b1, /a/b2 and /ax
//!                 │        └─ "2" {fields}
//!                 └─ "x" {fields}
//! ```
//!
//! This is a radix tree, so a prefix that several paths share is stored once. A write during a snapshot copies the
//! nodes on its path, and their siblings. The tree can be as deep as its longest path, so no function is recursive.

mod cursor;
mod defragment;
mod fields;
mod label;
mod node;
#[cfg(test)]
mod tests;

pub use cursor::PathCursor;

use super::hash::HashValue;
use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use node::{ByteCount, Node};
use std::{fmt, mem};

/// Freeing this many bytes of fields counts as freeing one allocation.
const BYTES_PER_EFFORT: usize = 512;

#[derive(Clone, Default)]
struct Tree {
    root: Node,
    bytes: ByteCount,
}

#[derive(Clone, Default)]
pub struct PathHashValue(Box<Tree>);

// ---- Reading ---------------------------------------------------------------------------------------------

impl PathHashValue {
    /// Returns the fields at exactly this path. They are never empty.
    #[inline]
    pub fn get(&self, path: &[u8]) -> Option<&HashValue> {
        self.subtree(path).filter(|&(_, is_exact)| is_exact)?.0.fields.get()
    }

    /// Returns the number of paths that start with `prefix`.
    pub fn count(&self, prefix: &[u8]) -> usize {
        self.subtree(prefix).map_or(0, |(node, _)| node.paths())
    }

    /// Returns the node of all paths that start with `prefix`, and whether its own path equals `prefix`.
    #[inline]
    fn subtree(&self, prefix: &[u8]) -> Option<(&Node, bool)> {
        let (mut node, mut rest) = (&self.0.root, prefix);
        while rest.len() > node.label.len() {
            rest = node.label.strip_from(rest)?;
            node = node.child(rest[0])?;
        }
        node.label.starts_with(rest).then_some((node, rest.len() == node.label.len()))
    }

    /// Returns the length and the fields of each path that `query` starts with, shortest first.
    pub fn prefixes_of(&self, query: &[u8]) -> impl Iterator<Item = (usize, &HashValue)> {
        let (mut next, mut rest) = (Some(&self.0.root), query);
        let nodes = std::iter::from_fn(move || {
            let node = next.take()?;
            rest = node.label.strip_from(rest)?;
            next = rest.first().and_then(|&byte| node.child(byte));
            Some((query.len() - rest.len(), node))
        });
        nodes.filter_map(|(len, node)| Some((len, node.fields.get()?)))
    }

    /// Returns a cursor before the first path that is not less than `start`.
    pub fn paths_from(&self, start: &[u8]) -> PathCursor<'_> {
        PathCursor::new(&self.0.root, start)
    }

    /// Returns a copy of each path with its fields, in lexicographic order.
    pub fn iter(&self) -> impl Iterator<Item = (Vec<u8>, &HashValue)> {
        let mut paths = self.paths_from(b"");
        std::iter::from_fn(move || paths.advance().map(|(path, fields)| (path.to_vec(), fields)))
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl PathHashValue {
    /// Calls `change` with the fields at a path, which are empty if the path is new. A path without fields is removed.
    ///
    /// Requires: `change` gives no field an expiry.
    pub fn change<R>(&mut self, path: &[u8], change: impl FnOnce(&mut HashValue) -> R) -> R {
        let added = isize::from(self.get(path).is_none());
        let Tree { root, bytes } = &mut *self.0;
        if root.is_vacant() {
            *root = Node::leaf(path, bytes);
        }
        let (mut node, mut rest) = (root, path);
        loop {
            rest = node.split_for(rest, bytes);
            if rest.is_empty() {
                break;
            }
            let place = node.place(rest[0]).unwrap_or_else(|place| {
                node.insert_child(place, Node::leaf(rest, bytes), bytes);
                place
            });
            node = node.child_mut(place, added);
        }
        let result = node.change_fields(bytes, change);
        if node.fields.get().is_none() {
            self.cut(path, 1, |_, _| ());
        }
        result
    }

    /// Removes a path, but not the paths that start with it. Returns `false` if it does not exist.
    pub fn remove(&mut self, path: &[u8]) -> bool {
        let exists = self.get(path).is_some();
        if exists {
            self.cut(path, 1, Node::clear_fields);
        }
        exists
    }

    /// Removes all paths that start with `prefix`. Returns them, without their common start, for the caller to free.
    pub fn split_off(&mut self, prefix: &[u8]) -> Option<PathHashValue> {
        let count = Some(self.count(prefix)).filter(|&count| count > 0)?;
        if count == self.len() {
            return Some(mem::take(self));
        }
        let mut removed = Tree::default();
        self.cut(prefix, count, |node, bytes| {
            removed = Tree { bytes: node.count_bytes(), root: mem::take(node) };
            bytes.replace(removed.bytes.get(), 0);
        });
        Some(PathHashValue(Box::new(removed)))
    }

    /// Calls `clear` with the [subtree](Self::subtree) of `prefix`, which has lost `count` paths when it returns. Then
    /// removes the nodes that have become unnecessary.
    ///
    /// Requires: the subtree exists.
    fn cut(&mut self, prefix: &[u8], count: usize, clear: impl FnOnce(&mut Node, &mut ByteCount)) {
        let Tree { root, bytes } = &mut *self.0;
        if prefix.len() <= root.label.len() {
            clear(root, bytes);
            root.merge_with_only_child(bytes);
            if root.is_vacant() {
                *self.0 = Tree::default();
            }
            return;
        }
        let (mut parent, mut rest, added) = (root, prefix, -count.cast_signed());
        let place = loop {
            rest = &rest[parent.label.len()..];
            let place = parent.place(rest[0]).expect("the subtree exists");
            if rest.len() <= parent.children()[place].label.len() {
                break place;
            }
            parent = parent.child_mut(place, added);
        };
        let node = parent.child_mut(place, added);
        clear(node, bytes);
        node.merge_with_only_child(bytes);
        if node.is_vacant() {
            parent.remove_child(place, bytes);
            parent.merge_with_only_child(bytes);
        }
    }
}

impl ValueType for PathHashValue {
    fn encoding_name(&self) -> &'static str {
        "pathhash"
    }

    /// Returns the number of paths.
    fn len(&self) -> usize {
        self.0.root.paths()
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Tree>() + self.0.bytes.get()
    }

    fn unshared_bytes(&self) -> usize {
        size_of::<Tree>() + self.0.root.unshared_bytes()
    }

    fn free_effort(&self) -> usize {
        self.len() + self.0.bytes.get() / BYTES_PER_EFFORT
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.once(|defragmenter| _ = defragmenter.boxed(&mut self.0));
        defragmenter.part(|defragmenter, at| defragment::resume(&mut self.0.root, defragmenter, at));
    }
}

impl fmt::Debug for PathHashValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths = self.iter().map(|(path, fields)| (path.escape_ascii().to_string(), fields));
        f.debug_map().entries(paths).finish()
    }
}
