//! Iterators over lists, in both directions.

use super::node::{Node, NodeIter};
use super::quicklist::{Cursor, Quicklist};
use crate::types::listpack::{Element, Listpack};
use std::collections::vec_deque;
use std::ops::Range;

/// An iterator over elements, in both directions.
#[derive(Clone)]
pub struct Iter<'a> {
    front: NodeIter<'a>,
    /// The nodes between those of `front` and `back`.
    middle: vec_deque::Iter<'a, Node>,
    back: NodeIter<'a>,
    rest: usize,
}

impl<'a> Iter<'a> {
    pub(super) fn over_pack(pack: &'a Listpack, indices: Range<usize>) -> Self {
        let rest = indices.len();
        let front = match (pack.seek(indices.start as i64), pack.seek(indices.end as i64 - 1)) {
            (Some(first), Some(last)) if rest > 0 => NodeIter::Listpack(pack.iter_between(first, last)),
            _ => NodeIter::EMPTY,
        };
        Iter { front, middle: vec_deque::Iter::default(), back: NodeIter::EMPTY, rest }
    }

    pub(super) fn over_quicklist(quick: &'a Quicklist, indices: Range<usize>) -> Self {
        let rest = indices.len();
        let first = if rest > 0 { quick.locate(indices.start) } else { None };
        // Most ranges are short, so the end is searched from the start on.
        let ends = first.and_then(|first| Some((first, quick.locate_after(first, rest - 1)?)));
        let Some((first, last)) = ends else {
            return Iter {
                front: NodeIter::EMPTY,
                middle: vec_deque::Iter::default(),
                back: NodeIter::EMPTY,
                rest: 0,
            };
        };
        Self::between(quick, first, last, rest)
    }

    fn between(quick: &'a Quicklist, first: Cursor, last: Cursor, rest: usize) -> Self {
        let nodes = quick.nodes();
        if first.node == last.node {
            let front = nodes[first.node].range(first.offset..last.offset + 1);
            return Iter { front, middle: vec_deque::Iter::default(), back: NodeIter::EMPTY, rest };
        }
        let front = nodes[first.node].range(first.offset..nodes[first.node].len());
        let middle = nodes.range(first.node + 1..last.node);
        Iter { front, middle, back: nodes[last.node].range(0..last.offset + 1), rest }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        loop {
            if let Some(element) = self.front.next() {
                self.rest = self.rest.saturating_sub(1);
                return Some(element);
            }
            match self.middle.next() {
                Some(node) => self.front = node.iter(),
                None => {
                    let element = self.back.next()?;
                    self.rest = self.rest.saturating_sub(1);
                    return Some(element);
                }
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.rest, Some(self.rest))
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(element) = self.back.next_back() {
                self.rest = self.rest.saturating_sub(1);
                return Some(element);
            }
            match self.middle.next_back() {
                Some(node) => self.back = node.iter(),
                None => {
                    let element = self.front.next_back()?;
                    self.rest = self.rest.saturating_sub(1);
                    return Some(element);
                }
            }
        }
    }
}

impl ExactSizeIterator for Iter<'_> {}
