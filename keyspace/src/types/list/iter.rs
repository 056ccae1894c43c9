//! Iterators over lists, in both directions.

use super::quicklist::{Cursor, Node, Quicklist, seek_in};
use crate::types::listpack::{self, Element, Listpack};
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

/// An iterator over a part of a node.
#[derive(Clone)]
enum NodeIter<'a> {
    Packed(listpack::Iter<'a>),
    Plain(Option<&'a [u8]>),
}

impl<'a> NodeIter<'a> {
    const EMPTY: NodeIter<'static> = NodeIter::Plain(None);

    fn whole(node: &'a Node) -> Self {
        match node.pack() {
            Some(pack) => NodeIter::Packed(pack.iter()),
            None => NodeIter::Plain(Some(node.as_bytes())),
        }
    }

    /// Returns the elements from `offset` to the end.
    fn from(node: &'a Node, offset: usize) -> Self {
        match seek_in(node, offset) {
            Some((pack, pos)) => NodeIter::Packed(pack.iter_from(pos)),
            None => Self::whole(node),
        }
    }

    /// Returns the elements from the beginning to `offset`, inclusive.
    fn through(node: &'a Node, offset: usize) -> Self {
        match seek_in(node, offset) {
            Some((pack, pos)) => NodeIter::Packed(pack.iter_through(pos)),
            None => Self::whole(node),
        }
    }
}

impl<'a> Iterator for NodeIter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            NodeIter::Packed(iter) => iter.next(),
            NodeIter::Plain(element) => element.take().map(Element::Bytes),
        }
    }
}

impl DoubleEndedIterator for NodeIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            NodeIter::Packed(iter) => iter.next_back(),
            NodeIter::Plain(element) => element.take().map(Element::Bytes),
        }
    }
}

impl<'a> Iter<'a> {
    pub(super) fn over_pack(pack: &'a Listpack, indices: Range<usize>) -> Self {
        let rest = indices.len();
        let front = match (pack.seek(indices.start as i64), pack.seek(indices.end as i64 - 1)) {
            (Some(first), Some(last)) if rest > 0 => NodeIter::Packed(pack.iter_between(first, last)),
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
            let node = &nodes[first.node];
            let front = match seek_in(node, first.offset) {
                Some((pack, from)) => {
                    let to = (1..rest).try_fold(from, |pos, _| pack.next(pos));
                    NodeIter::Packed(pack.iter_between(from, to.unwrap_or(from)))
                }
                None => NodeIter::whole(node),
            };
            return Iter { front, middle: vec_deque::Iter::default(), back: NodeIter::EMPTY, rest };
        }
        let front = NodeIter::from(&nodes[first.node], first.offset);
        let middle = nodes.range(first.node + 1..last.node);
        Iter { front, middle, back: NodeIter::through(&nodes[last.node], last.offset), rest }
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
                Some(node) => self.front = NodeIter::whole(node),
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
                Some(node) => self.back = NodeIter::whole(node),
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
