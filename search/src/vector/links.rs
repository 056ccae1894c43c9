//! The links of a graph with several levels. Each link is also known at its target, so that a node can be removed.

use crate::slab::{Renumbering, grow};

/// The links of a node on one of the upper levels.
#[derive(Default)]
struct Upper {
    targets: Vec<u32>,
    sources: Vec<u32>,
}

/// What searches on level 0 do not read.
#[derive(Default)]
struct Node {
    sources: Vec<u32>,
    upper: Box<[Upper]>,
}

/// **Invariant:** `b` is among the targets of `a` if and only if `a` is among the sources of `b`, and at most once.
pub struct Links {
    /// The maximum number of targets on an upper level. Level 0 has twice as many.
    m: usize,
    /// For each node: the number of its targets on level 0, and room for all of them.
    base: Vec<u32>,
    nodes: Vec<Node>,
    /// The memory that `nodes` points to.
    list_bytes: usize,
}

impl Links {
    pub fn new(m: usize) -> Links {
        Links { m, base: Vec::new(), nodes: Vec::new(), list_bytes: 0 }
    }

    /// Returns a number above those of all nodes.
    pub fn end(&self) -> usize {
        self.nodes.len()
    }

    pub fn capacity(&self, level: usize) -> usize {
        if level == 0 { 2 * self.m } else { self.m }
    }

    pub fn memory_bytes(&self) -> usize {
        self.base.capacity() * size_of::<u32>() + self.nodes.capacity() * size_of::<Node>() + self.list_bytes
    }

    /// Returns the memory that each number of a node takes.
    pub fn node_bytes(&self) -> usize {
        self.row(1) * size_of::<u32>() + size_of::<Node>()
    }

    pub fn renumber(&mut self, new: &Renumbering) {
        let (end, mut len) = (self.nodes.len(), 0);
        for old in new.kept().take_while(|&old| (old as usize) < end) {
            let (from, to) = (self.row(old)..self.row(old + 1), self.row(len));
            self.base.copy_within(from, to);
            self.nodes.swap(old as usize, len as usize);
            let (count, targets) = self.base[to..].split_first_mut().expect("a row has a count");
            let Node { sources, upper } = &mut self.nodes[len as usize];
            let upper = upper.iter_mut().flat_map(|level| level.targets.iter_mut().chain(&mut level.sources));
            targets[..*count as usize]
                .iter_mut()
                .chain(sources)
                .chain(upper)
                .for_each(|node| new.apply(node));
            len += 1;
        }
        self.base.truncate(self.row(len));
        self.base.shrink_to_fit();
        self.nodes.truncate(len as usize);
        self.nodes.shrink_to_fit();
    }

    /// Adds a node on level 0, with the memory for a usual number of links.
    pub fn add_node(&mut self, node: u32) {
        if node as usize >= self.nodes.len() {
            let end = self.row(node + 1);
            grow(&mut self.nodes, node as usize + 1, Node::default);
            grow(&mut self.base, end, || 0);
        }
        let sources = Vec::with_capacity(self.m * 3 / 2);
        self.list_bytes += sources.capacity() * size_of::<u32>();
        self.nodes[node as usize].sources = sources;
    }

    /// Requires: the node is only on level 0.
    pub fn raise_node(&mut self, node: u32, top_level: usize) {
        self.nodes[node as usize].upper = (0..top_level)
            .map(|_| Upper { targets: Vec::with_capacity(self.m), sources: Vec::new() })
            .collect();
        self.list_bytes += top_level * self.upper_bytes();
    }

    /// Requires: the node has no links.
    pub fn remove_node(&mut self, node: u32) {
        let Node { sources, upper } = std::mem::take(&mut self.nodes[node as usize]);
        let room = sources.capacity() + upper.iter().map(|level| level.sources.capacity()).sum::<usize>();
        self.list_bytes -= room * size_of::<u32>() + upper.len() * self.upper_bytes();
    }

    pub fn top_level(&self, node: u32) -> usize {
        self.nodes[node as usize].upper.len()
    }

    #[inline]
    pub fn targets(&self, node: u32, level: usize) -> &[u32] {
        if level > 0 {
            return &self.nodes[node as usize].upper[level - 1].targets;
        }
        let row = self.row(node);
        &self.base[row + 1..][..self.base[row] as usize]
    }

    pub fn sources(&self, node: u32, level: usize) -> &[u32] {
        let node = &self.nodes[node as usize];
        if level == 0 { &node.sources } else { &node.upper[level - 1].sources }
    }

    /// Requires: the link does not exist, and `from` has room for it.
    pub fn link(&mut self, from: u32, to: u32, level: usize) {
        debug_assert!(from != to && !self.targets(from, level).contains(&to));
        let len = self.targets(from, level).len();
        assert!(len < self.capacity(level));
        if level == 0 {
            let row = self.row(from);
            self.base[row] += 1;
            self.base[row + 1 + len] = to;
        } else {
            self.nodes[from as usize].upper[level - 1].targets.push(to);
        }
        let sources = self.sources_mut(to, level);
        let room = sources.capacity();
        sources.push(from);
        self.list_bytes += (sources.capacity() - room) * size_of::<u32>();
    }

    /// Requires: the link exists.
    pub fn unlink(&mut self, from: u32, to: u32, level: usize) {
        let place_of =
            |node, list: &[u32]| list.iter().position(|&held| held == node).expect("the link exists");
        let place = place_of(to, self.targets(from, level));
        if level == 0 {
            let row = self.row(from);
            self.base[row + 1 + place] = self.base[row + self.base[row] as usize];
            self.base[row] -= 1;
        } else {
            self.nodes[from as usize].upper[level - 1].targets.swap_remove(place);
        }
        let sources = self.sources_mut(to, level);
        sources.swap_remove(place_of(from, sources));
    }

    fn sources_mut(&mut self, node: u32, level: usize) -> &mut Vec<u32> {
        let node = &mut self.nodes[node as usize];
        if level == 0 { &mut node.sources } else { &mut node.upper[level - 1].sources }
    }

    #[inline]
    fn row(&self, node: u32) -> usize {
        node as usize * (2 * self.m + 1)
    }

    fn upper_bytes(&self) -> usize {
        size_of::<Upper>() + self.m * size_of::<u32>()
    }
}
