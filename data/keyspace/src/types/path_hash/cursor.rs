//! `PathCursor`: visits the paths of a path hash in lexicographic order.

use super::node::Node;
use crate::types::hash::HashValue;
use std::slice;

/// A position among the paths. It is not an [`Iterator`], because each path borrows the cursor's buffer.
pub struct PathCursor<'a> {
    path: Vec<u8>,
    /// For each level of the tree, its unvisited nodes and the length of their parent's path.
    levels: Vec<(slice::Iter<'a, Node>, usize)>,
}

impl<'a> PathCursor<'a> {
    pub(super) fn new(root: &'a Node, start: &[u8]) -> PathCursor<'a> {
        let mut cursor = PathCursor { path: start.to_vec(), levels: Vec::new() };
        let (mut siblings, mut rest) = (slice::from_ref(root), start);
        loop {
            let parent_len = start.len() - rest.len();
            let is_before = |node: &Node| *node.label < *rest && !rest.starts_with(&node.label);
            let unvisited = &siblings[siblings.partition_point(is_before)..];
            if let [node, later @ ..] = unvisited
                && let Some(below @ [_, ..]) = node.label.strip_from(rest)
            {
                cursor.levels.push((later.iter(), parent_len));
                (siblings, rest) = (node.children(), below);
            } else {
                cursor.levels.push((unvisited.iter(), parent_len));
                return cursor;
            }
        }
    }

    /// Returns the next path and its fields.
    pub fn advance(&mut self) -> Option<(&[u8], &'a HashValue)> {
        loop {
            let (siblings, parent_len) = self.levels.last_mut()?;
            let Some(node) = siblings.next() else {
                self.levels.pop();
                continue;
            };
            self.path.truncate(*parent_len);
            self.path.extend_from_slice(&node.label);
            if node.children.is_some() {
                self.levels.push((node.children().iter(), self.path.len()));
            }
            if let Some(fields) = node.fields.get() {
                return Some((&self.path, fields));
            }
        }
    }
}
