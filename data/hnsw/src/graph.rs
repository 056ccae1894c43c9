//! Searches, insertions and removals.

use crate::links::AdjacencyLists;
use crate::points::{NeighborCandidate, NeighborSelection, Points};
use crate::visited::VisitedNodes;
use blocks::sorted::SortedList;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::convert::Infallible;

pub const MAX_LEVEL: usize = 16;

/// The parameters of a graph search.
pub struct SearchParams<'a, V: ?Sized, E> {
    pub query: &'a V,
    /// The beam width (EF): the number of nearest nodes to keep. At least 1.
    pub width: usize,
    /// For a range search: all nodes within this distance are kept, even if there are more than `width`.
    pub radius: Option<f64>,
    /// An optional filter. Rejected nodes are traversed, but not returned.
    pub accepts: Option<&'a dyn Fn(u32) -> bool>,
    /// The maximum number of distance computations before the search gives up.
    pub budget: usize,
    /// Is called with the number of distances that are about to be computed. An error ends the search.
    pub spend: &'a dyn Fn(usize) -> Result<(), E>,
}

/// The result of a search.
pub struct FoundNodes {
    /// Sorted by distance.
    pub nodes: Vec<u32>,
    /// False if the search has exceeded its budget. `nodes` then has the best so far.
    pub is_complete: bool,
}

#[derive(Clone)]
pub struct HnswGraph {
    links: AdjacencyLists,
    /// The nodes above level 0, sorted by their top level.
    tall: SortedList<(usize, u32)>,
    /// The entry point for searches, which is a node on the highest level.
    entry: Option<u32>,
    ef_construction: usize,
    rng: fastrand::Rng,
}

impl HnswGraph {
    pub fn new(m: usize, ef_construction: usize, seed: u64) -> HnswGraph {
        HnswGraph {
            links: AdjacencyLists::new(m),
            tall: SortedList::default(),
            entry: None,
            ef_construction: ef_construction.max(m),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.links.memory_bytes() + self.tall.memory_bytes()
    }

    /// Returns about how much of the memory no clone shares.
    pub fn unshared_bytes(&self) -> usize {
        self.links.unshared_bytes()
    }

    /// Returns the maximum number of outgoing links on an upper level.
    pub fn m(&self) -> usize {
        self.links.capacity(1)
    }

    pub fn top_level(&self) -> usize {
        self.entry.map_or(0, |entry| self.links.top_level(entry))
    }

    /// Sets the beam width with which later insertions search for neighbors.
    pub fn set_ef_construction(&mut self, ef_construction: usize) {
        self.ef_construction = ef_construction.max(self.m());
    }

    pub fn node_bytes(&self) -> usize {
        self.links.node_bytes()
    }

    /// Allocates a node before [`HnswGraph::insert`], so that it counts toward `maxmemory` while its insertion is pending.
    pub fn reserve(&mut self, node: u32) {
        self.links.add_node(node);
    }

    /// Frees a node that was reserved, but not inserted.
    pub fn release(&mut self, node: u32) {
        self.links.remove_node(node);
    }

    /// Searches for the nodes nearest to the query.
    pub fn search<P: Points, E>(
        &self,
        points: &P,
        beam: &SearchParams<'_, P::Vector, E>,
    ) -> Result<FoundNodes, E> {
        let Some(entry) = self.entry else { return Ok(FoundNodes { nodes: Vec::new(), is_complete: true }) };
        let start = self.descend(points, beam.query, entry, 0);
        let (found, is_complete) = self.search_level(points, beam, &[start], 0)?;
        Ok(FoundNodes { nodes: found.into_iter().map(NeighborCandidate::node).collect(), is_complete })
    }

    /// Walks greedily toward the query on the levels above `level`, and returns the nearest node found.
    fn descend<P: Points>(
        &self,
        points: &P,
        query: &P::Vector,
        entry: u32,
        level: usize,
    ) -> NeighborCandidate {
        let mut best = points.near(query, entry);
        for level in (level + 1..=self.links.top_level(entry)).rev() {
            loop {
                let before = best;
                let targets = self.links.targets(best.node(), level);
                points.measure(query, targets, |node, distance| {
                    best = best.min(NeighborCandidate::new(distance, node))
                });
                if best == before {
                    break;
                }
            }
        }
        best
    }

    /// Searches one level. Returns the nodes sorted by distance, and whether the budget was enough.
    fn search_level<P: Points, E>(
        &self,
        points: &P,
        beam: &SearchParams<'_, P::Vector, E>,
        starts: &[NeighborCandidate],
        level: usize,
    ) -> Result<(Vec<NeighborCandidate>, bool), E> {
        let mut visited =
            VisitedNodes::new(self.links.end(), beam.width.min(1024) * self.links.capacity(level));
        let mut frontier = SearchFrontier::new(beam);
        for &start in starts {
            visited.add(&[start.node()]);
            frontier.offer(start);
        }
        let mut nearer = Vec::new();
        let mut spent = 0;
        while let Some(current) = frontier.next() {
            let node = current.node();
            // Prefetch the links of the likely next node.
            std::hint::black_box(
                frontier
                    .open
                    .peek()
                    .and_then(|next| self.links.targets(next.0.node(), level).first().copied()),
            );
            let fresh = visited.add(self.links.targets(node, level));
            spent += fresh.len();
            if spent > beam.budget {
                break;
            }
            (beam.spend)(fresh.len())?;
            // The CPU cannot predict which nodes are near enough, so they are collected without a branch.
            nearer.resize(nearer.len().max(fresh.len()), current);
            let (bound, mut len) = (frontier.bound, 0);
            points.measure(beam.query, fresh, |target, distance| {
                let near = NeighborCandidate::new(distance, target);
                nearer[len] = near;
                len += usize::from(near <= bound);
            });
            for &near in &nearer[..len] {
                if near.rank() != current.rank()
                    || beam.accepts.is_some()
                    || !points.are_copies(node, near.node())
                {
                    frontier.offer(near);
                }
            }
        }
        let mut nearest = frontier.kept.into_vec();
        nearest.sort_unstable();
        Ok((nearest, spent <= beam.budget))
    }

    fn raise(&mut self, node: u32, top_level: usize) {
        self.links.raise_node(node, top_level);
        if top_level > 0 {
            self.tall.insert((top_level, node), |other| other < (top_level, node));
        }
    }

    pub fn insert(&mut self, points: &impl Points, node: u32) {
        let m = self.links.capacity(1);
        let top_level = (0..MAX_LEVEL).take_while(|_| self.rng.usize(..m) == 0).count();
        let Some(entry) = self.entry else { return self.restore_node(node, top_level) };
        let beam = SearchParams {
            query: points.vector(node),
            width: self.ef_construction,
            radius: None,
            accepts: None,
            budget: usize::MAX,
            spend: &|_| Ok::<(), Infallible>(()),
        };
        let start = [self.descend(points, beam.query, entry, top_level)];
        let mut by_level: Vec<Vec<NeighborCandidate>> = Vec::new();
        for level in (0..=top_level.min(self.links.top_level(entry))).rev() {
            let Ok((found, _)) =
                self.search_level(points, &beam, by_level.last().map_or(&start, Vec::as_slice), level);
            by_level.push(found);
        }
        by_level.reverse();
        let original = by_level[0].iter().take(m).find(|near| points.are_copies(node, near.node())).copied();
        original.inspect(|&original| self.chain(points, original, node));
        // A copy stays on level 0. If its original is only there, that gets the copy's other levels.
        let (node, first_level) = original.map_or((node, 0), |original| (original.node(), 1));
        if original.is_some() && (top_level == 0 || self.links.top_level(node) > 0) {
            return;
        }
        self.raise(node, top_level);
        for (level, nearest) in by_level.iter().enumerate().skip(first_level) {
            for neighbor in points.diverse(nearest, m) {
                self.links.link(node, neighbor, level);
                self.connect(points, neighbor, node, level);
            }
            self.keep_reachable(node, nearest, level);
        }
        if top_level > self.links.top_level(entry) {
            self.entry = Some(node);
        }
    }

    /// Returns the copies of a node's vector that it links to.
    pub fn linked_copies(&self, points: &impl Points, node: u32) -> impl Iterator<Item = u32> {
        self.links.targets(node, 0).iter().copied().filter(move |&target| points.are_copies(node, target))
    }

    /// Inserts a node into the chain of copies, just behind `original`.
    fn chain(&mut self, points: &impl Points, original: NeighborCandidate, node: u32) {
        let (previous, next) = (original.node(), self.linked_copies(points, original.node()).next());
        if let Some(next) = next {
            self.links.unlink(previous, next, 0);
            if self.links.targets(next, 0).contains(&previous) {
                self.links.unlink(next, previous, 0);
            }
            self.links.link(node, next, 0);
            self.restore_link(next, node, 0);
        }
        self.links.link(node, previous, 0);
        self.connect(points, previous, node, 0);
        self.keep_reachable(node, &[original], 0);
    }

    /// Tries to link `from` to `to`. If `from` has no room for another link, its neighbors are reselected, and `to`
    /// might not be chosen.
    fn connect(&mut self, points: &impl Points, from: u32, to: u32, level: usize) {
        let targets = self.links.targets(from, level);
        let capacity = self.links.capacity(level);
        if targets.len() < capacity {
            return self.links.link(from, to, level);
        }
        let candidates = points.sorted(from, &[targets, &[to]].concat());
        let chosen = points.diverse(&candidates, capacity);
        for target in candidates.iter().map(|near| near.node()) {
            // Keep a node's last incoming link, or the node would become unreachable.
            if target != to && !chosen.contains(&target) && self.links.sources(target, level).len() > 1 {
                self.links.unlink(from, target, level);
            }
        }
        if chosen.contains(&to) && self.links.targets(from, level).len() < capacity {
            self.links.link(from, to, level);
        }
    }

    /// If no link leads to `node`, adds one from the nearest candidate that has room or can spare a link.
    fn keep_reachable(&mut self, node: u32, candidates: &[NeighborCandidate], level: usize) {
        if !self.links.sources(node, level).is_empty() {
            return;
        }
        for from in candidates.iter().map(|near| near.node()) {
            let targets = self.links.targets(from, level);
            if targets.len() == self.links.capacity(level) {
                let source_count = |target: &u32| self.links.sources(*target, level).len();
                match targets.iter().copied().max_by_key(source_count) {
                    Some(spare) if source_count(&spare) > 1 => self.links.unlink(from, spare, level),
                    _ => continue,
                }
            }
            return self.links.link(from, node, level);
        }
    }

    /// Removes a node. `any_other` returns another node of the graph, if there is one.
    pub fn remove(&mut self, points: &impl Points, node: u32, any_other: impl FnOnce() -> Option<u32>) {
        let link_count = |node| self.links.targets(node, 0).len() + self.links.top_level(node);
        let heir = self.linked_copies(points, node).find(|&copy| link_count(copy) < link_count(node));
        let Some(heir) = heir else { return self.detach(points, node, any_other) };
        // The copy takes over the node's place in the graph.
        self.detach(points, heir, || Some(node));
        self.rename(node, heir);
    }

    fn detach(&mut self, points: &impl Points, node: u32, any_other: impl FnOnce() -> Option<u32>) {
        let top_level = self.links.top_level(node);
        for level in 0..=top_level {
            let (sources, targets) = self.links.isolate(node, level);
            self.repair(points, node, &sources, &targets, level);
        }
        self.links.remove_node(node);
        if top_level > 0 {
            self.tall.remove(|other| other < (top_level, node));
        }
        if self.entry == Some(node) {
            self.entry = self.tall.iter().next_back().map(|(_, tallest)| tallest).or_else(any_other);
        }
    }

    /// Replaces a link from `source` to a removed node with a link to one of that node's neighbors, `targets`.
    pub fn bridge(&mut self, points: &impl Points, source: u32, targets: &[u32], level: usize) {
        let own = self.links.targets(source, level);
        let candidates = points.sorted(source, &others_than(targets, source, own));
        let is_uncovered = |candidate: &&NeighborCandidate| {
            let vector = points.vector(candidate.node());
            own.iter().all(|&other| points.near(vector, other).rank() >= candidate.rank())
        };
        if let Some(chosen) = candidates.iter().find(is_uncovered).or(candidates.first()) {
            self.connect(points, source, chosen.node(), level);
        }
    }

    /// Returns the nearest of a removed node's `targets` that is closer to that node than to `source`, and not linked yet. A link to
    /// it leads in the direction of the lost one. Each target stores its distance from the removed node.
    fn nearest_beyond(
        &self,
        points: &impl Points,
        source: u32,
        targets: &[NeighborCandidate],
        level: usize,
    ) -> Option<u32> {
        let (own, vector) = (self.links.targets(source, level), points.vector(source));
        let beyond = targets.iter().filter(|target| !own.contains(&target.node())).filter_map(|target| {
            Some(points.near(vector, target.node()))
                .filter(|near| target.rank() < near.rank() && near.node() != source)
        });
        beyond.min().map(NeighborCandidate::node)
    }

    /// Returns a node's outgoing links on each of its levels.
    pub fn levels(&self, node: u32) -> impl Iterator<Item = &[u32]> {
        (0..=self.links.top_level(node)).map(move |level| self.links.targets(node, level))
    }

    /// Returns the nodes that link to `node` on a level.
    pub fn sources(&self, node: u32, level: usize) -> &[u32] {
        self.links.sources(node, level)
    }

    /// Changes a node's ID from `old` to `new`. Requires: `new` is unused.
    pub fn rename(&mut self, old: u32, new: u32) {
        let top_level = self.links.top_level(old);
        self.links.rename(old, new);
        if top_level > 0 {
            self.tall.remove(|other| other < (top_level, old));
            self.tall.insert((top_level, new), |other| other < (top_level, new));
        }
        if self.entry == Some(old) {
            self.entry = Some(new);
        }
    }

    /// Lets `relocate` move each list of a node to another allocation. Requires: it keeps the contents and the capacity.
    pub fn relocate(&mut self, node: u32, relocate: impl FnMut(&mut Vec<u32>)) {
        self.links.lists_mut(node).for_each(relocate);
    }

    /// Inserts a node from a saved graph, without its links.
    pub fn restore_node(&mut self, node: u32, top_level: usize) {
        self.raise(node, top_level);
        if self.entry.is_none_or(|entry| top_level > self.links.top_level(entry)) {
            self.entry = Some(node);
        }
    }

    /// Adds a link from a saved graph, unless it is a self-link or a duplicate, or `from` has no room for it.
    pub fn restore_link(&mut self, from: u32, to: u32, level: usize) {
        let targets = self.links.targets(from, level);
        if from != to && targets.len() < self.links.capacity(level) && !targets.contains(&to) {
            self.links.link(from, to, level);
        }
    }

    /// If `node` has no incoming link on level 0, adds one from a node that it links to.
    pub fn ensure_incoming_link(&mut self, points: &impl Points, node: u32) {
        if self.links.sources(node, 0).is_empty() {
            self.keep_reachable(node, &points.sorted(node, self.links.targets(node, 0)), 0);
        }
    }

    /// Reconnects the graph around a removed node. The nodes that linked to it (`sources`) get new outgoing links, and
    /// the nodes that it linked to (`targets`) get new incoming links.
    fn repair(&mut self, points: &impl Points, removed: u32, sources: &[u32], targets: &[u32], level: usize) {
        // Each target is used once before any is used again, so that the long links between clusters survive.
        let all = points.sorted(removed, targets);
        let mut unused = all.clone();
        for &source in sources {
            let beyond = |targets| self.nearest_beyond(points, source, targets, level);
            match beyond(&unused).or_else(|| beyond(&all)) {
                Some(chosen) => {
                    self.connect(points, source, chosen, level);
                    unused.retain(|target| target.node() != chosen);
                }
                None => self.bridge(points, source, targets, level),
            }
        }
        let has_room =
            |graph: &Self, node| graph.links.targets(node, level).len() < graph.links.capacity(level);
        // There can be more targets than sources. Each of the rest must be reachable from some source, too.
        for target in unused.into_iter().map(NeighborCandidate::node) {
            if self.links.sources(target, level).iter().any(|linked| sources.contains(linked)) {
                continue;
            }
            let mut others = others_than(sources, target, &[]);
            if others.iter().any(|&node| has_room(self, node)) {
                others.retain(|&node| has_room(self, node));
            }
            if let Some(nearest) = points.nearest(target, &others) {
                self.connect(points, nearest, target, level);
            }
        }
        let mut around = [sources, targets].concat();
        around.sort_unstable();
        around.dedup();
        let mut with_room = Vec::from_iter(around.iter().copied().filter(|&node| has_room(self, node)));
        for &target in targets {
            let linked = self.links.sources(target, level);
            if linked.len() >= self.m() {
                continue;
            }
            if let Some(nearest) = points.nearest(target, &others_than(&with_room, target, linked)) {
                self.connect(points, nearest, target, level);
                with_room.retain(|&node| node != nearest || has_room(self, node));
            }
            if self.links.sources(target, level).is_empty() {
                self.keep_reachable(
                    target,
                    &points.sorted(target, &others_than(&around, target, &[])),
                    level,
                );
            }
        }
    }
}

/// Returns the nodes that are neither `own` nor in `linked`.
fn others_than(nodes: &[u32], own: u32, linked: &[u32]) -> Vec<u32> {
    // Without an early exit, the comparisons are vectorized.
    let is_known = |node: u32| linked.iter().fold(node == own, |is_known, &other| is_known | (other == node));
    let mut others = nodes.to_vec();
    others.retain(|&node| !is_known(node));
    others
}

/// The state of a search on one level.
struct SearchFrontier<'a, V: ?Sized, E> {
    beam: &'a SearchParams<'a, V, E>,
    /// The nodes whose links have not been followed.
    open: BinaryHeap<Reverse<NeighborCandidate>>,
    kept: BinaryHeap<NeighborCandidate>,
    radius: NeighborCandidate,
    /// Nodes farther away than this are discarded.
    bound: NeighborCandidate,
}

impl<'a, V: ?Sized, E> SearchFrontier<'a, V, E> {
    fn new(beam: &'a SearchParams<'a, V, E>) -> Self {
        let room = beam.width.min(1024) + 1;
        SearchFrontier {
            beam,
            open: BinaryHeap::with_capacity(2 * room),
            kept: BinaryHeap::with_capacity(room),
            radius: beam
                .radius
                .map_or(NeighborCandidate(0), |radius| NeighborCandidate::new(radius, u32::MAX)),
            bound: NeighborCandidate(u64::MAX),
        }
    }

    #[inline]
    fn offer(&mut self, near: NeighborCandidate) {
        if near > self.bound {
            return;
        }
        self.open.push(Reverse(near));
        if self.beam.accepts.is_some_and(|accepts| !accepts(near.node())) {
            return;
        }
        let is_full = self.kept.len() >= self.beam.width;
        if let Some(mut last) = self.kept.peek_mut().filter(|last| is_full && **last > self.radius) {
            *last = near;
        } else {
            self.kept.push(near);
        }
        if self.kept.len() >= self.beam.width {
            self.bound = self.kept.peek().map_or(self.radius, |&last| last.max(self.radius));
        }
    }

    fn next(&mut self) -> Option<NeighborCandidate> {
        self.open.pop().filter(|nearest| nearest.0 <= self.bound).map(|nearest| nearest.0)
    }
}
