//! The adjacency lists of an HNSW graph. Incoming links are stored too, so that nodes can be removed.

use blocks::slab::Slab;

/// Lists begin with room for the links of at most this M, so that a huge M costs memory only for links that exist.
const RESERVED_M_MAX: usize = 64;
/// The minimum number of entries by which a list grows.
const GROWTH: usize = 8;

/// A node's outgoing links (`targets`) and incoming links (`sources`) on one level.
#[derive(Default)]
struct LevelLinks {
    targets: Vec<u32>,
    sources: Vec<u32>,
}

impl LevelLinks {
    fn with_capacity(targets: usize, sources: usize) -> LevelLinks {
        LevelLinks { targets: Vec::with_capacity(targets), sources: Vec::with_capacity(sources) }
    }

    fn heap_bytes(&self) -> usize {
        (self.targets.capacity() + self.sources.capacity()) * size_of::<u32>()
    }
}

/// Unlike a derived `Clone`, this preserves the capacities, which the memory accounting in `AdjacencyLists` relies on.
impl Clone for LevelLinks {
    fn clone(&self) -> LevelLinks {
        let mut copy = LevelLinks::with_capacity(self.targets.capacity(), self.sources.capacity());
        copy.targets.extend(&self.targets);
        copy.sources.extend(&self.sources);
        copy
    }
}

#[derive(Clone, Default)]
struct NodeLinks {
    base: LevelLinks,
    upper: Box<[LevelLinks]>,
}

/// The links of all nodes, on all levels.
///
/// **Invariant:** `b` is a target of `a` if and only if `a` is a source of `b`. Neither list contains duplicates.
#[derive(Clone)]
pub(crate) struct AdjacencyLists {
    /// The maximum number of targets on an upper level. Level 0 has twice as many.
    m: usize,
    nodes: Slab<NodeLinks>,
    /// The memory allocated for nodes beyond their initial size.
    grown_bytes: usize,
}

/// Returns level 0 of a new node, with capacity for a typical number of links.
fn base_level(m: usize) -> LevelLinks {
    let m = m.min(RESERVED_M_MAX);
    LevelLinks::with_capacity(2 * m, m * 3 / 2)
}

/// Appends to a list, and returns by how many bytes it has grown.
fn push(list: &mut Vec<u32>, node: u32) -> usize {
    let growth = if list.len() == list.capacity() { GROWTH.max(list.len() / 4) } else { 0 };
    list.reserve_exact(growth);
    list.push(node);
    growth * size_of::<u32>()
}

/// Requires: the list contains the node.
fn remove(list: &mut Vec<u32>, node: u32) {
    list.swap_remove(list.iter().position(|&held| held == node).expect("the link exists"));
}

impl AdjacencyLists {
    pub(crate) fn new(m: usize) -> AdjacencyLists {
        AdjacencyLists { m, nodes: Slab::with_heap_bytes(base_level(m).heap_bytes()), grown_bytes: 0 }
    }

    /// Returns an exclusive upper bound on node IDs.
    pub(crate) fn end(&self) -> usize {
        self.nodes.end()
    }

    pub(crate) fn capacity(&self, level: usize) -> usize {
        if level == 0 { 2 * self.m } else { self.m }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.nodes.memory_bytes() + self.grown_bytes
    }

    pub(crate) fn unshared_bytes(&self) -> usize {
        self.nodes.unshared().count() * self.node_bytes()
    }

    /// Returns the size of a new node in bytes.
    pub(crate) fn node_bytes(&self) -> usize {
        self.nodes.item_bytes()
    }

    /// Adds a node on level 0.
    pub(crate) fn add_node(&mut self, node: u32) {
        self.nodes.put(node, NodeLinks { base: base_level(self.m), upper: Box::default() });
    }

    /// Adds the node to levels 1 through `top_level`. Requires: the node is currently only on level 0.
    pub(crate) fn raise_node(&mut self, node: u32, top_level: usize) {
        let room = self.m.min(RESERVED_M_MAX);
        self.nodes[node].upper = (0..top_level).map(|_| LevelLinks::with_capacity(room, 0)).collect();
        self.grown_bytes += top_level * (size_of::<LevelLinks>() + room * size_of::<u32>());
    }

    /// Removes the node from all levels. Requires: the node has no links.
    pub(crate) fn remove_node(&mut self, node: u32) {
        let NodeLinks { base, upper } = self.nodes.remove(node).expect("the node exists");
        let lists = base.heap_bytes() + upper.iter().map(LevelLinks::heap_bytes).sum::<usize>();
        self.grown_bytes -= size_of::<NodeLinks>() + size_of_val(&*upper) + lists - self.node_bytes();
    }

    pub(crate) fn top_level(&self, node: u32) -> usize {
        self.nodes[node].upper.len()
    }

    #[inline]
    pub(crate) fn targets(&self, node: u32, level: usize) -> &[u32] {
        &self.level(node, level).targets
    }

    pub(crate) fn sources(&self, node: u32, level: usize) -> &[u32] {
        &self.level(node, level).sources
    }

    /// Adds a directed link. Requires: the link does not exist, and `from` has room for it.
    pub(crate) fn link(&mut self, from: u32, to: u32, level: usize) {
        debug_assert!(from != to && !self.targets(from, level).contains(&to));
        assert!(self.targets(from, level).len() < self.capacity(level));
        self.grown_bytes += push(&mut self.level_mut(from, level).targets, to);
        self.grown_bytes += push(&mut self.level_mut(to, level).sources, from);
    }

    /// Changes a node's ID from `old` to `new`. Requires: `new` is unused.
    pub(crate) fn rename(&mut self, old: u32, new: u32) {
        self.prefetch_neighbors(old, 0);
        let node = self.nodes.remove(old).expect("the node exists");
        let rename_in =
            |list: &mut Vec<u32>| *list.iter_mut().find(|held| **held == old).expect("the link exists") = new;
        for (level, links) in std::iter::once(&node.base).chain(&node.upper).enumerate() {
            links.targets.iter().for_each(|&target| rename_in(&mut self.level_mut(target, level).sources));
            links.sources.iter().for_each(|&source| rename_in(&mut self.level_mut(source, level).targets));
        }
        self.nodes.put(new, node);
    }

    pub(crate) fn lists_mut(&mut self, node: u32) -> impl Iterator<Item = &mut Vec<u32>> {
        let NodeLinks { base, upper } = &mut self.nodes[node];
        std::iter::once(base).chain(upper).flat_map(|links| [&mut links.targets, &mut links.sources])
    }

    /// Removes a directed link. Requires: the link exists.
    pub(crate) fn unlink(&mut self, from: u32, to: u32, level: usize) {
        remove(&mut self.level_mut(from, level).targets, to);
        remove(&mut self.level_mut(to, level).sources, from);
    }

    /// Removes all links from and to a node on one level. Returns its former sources and targets.
    pub(crate) fn isolate(&mut self, node: u32, level: usize) -> (Vec<u32>, Vec<u32>) {
        self.prefetch_neighbors(node, level);
        let LevelLinks { targets, sources } = self.level_mut(node, level);
        let (sources, targets) = (Vec::from_iter(sources.drain(..)), Vec::from_iter(targets.drain(..)));
        sources.iter().for_each(|&source| remove(&mut self.level_mut(source, level).targets, node));
        targets.iter().for_each(|&target| remove(&mut self.level_mut(target, level).sources, node));
        (sources, targets)
    }

    /// Loads the lists that name a node. Their cache misses overlap here, but not in a loop that searches each list.
    fn prefetch_neighbors(&self, node: u32, level: usize) {
        let LevelLinks { targets, sources } = self.level(node, level);
        let lists = sources.iter().map(|&source| self.targets(source, level));
        let lists = lists.chain(targets.iter().map(|&target| self.sources(target, level)));
        std::hint::black_box(lists.fold(0, |all, list| all ^ list[0] ^ list[list.len() - 1]));
    }

    #[inline]
    fn level(&self, node: u32, level: usize) -> &LevelLinks {
        let node = &self.nodes[node];
        if level == 0 { &node.base } else { &node.upper[level - 1] }
    }

    fn level_mut(&mut self, node: u32, level: usize) -> &mut LevelLinks {
        let node = &mut self.nodes[node];
        if level == 0 { &mut node.base } else { &mut node.upper[level - 1] }
    }
}
