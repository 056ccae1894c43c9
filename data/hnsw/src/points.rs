//! What a graph needs from the vectors of its nodes, and the choice of neighbors by their distances.

/// The vectors of a graph's nodes.
pub trait Points {
    type Vector: ?Sized;

    fn vector(&self, node: u32) -> &Self::Vector;

    /// Returns the distance of two vectors, which is never NaN.
    fn between(&self, a: &Self::Vector, b: &Self::Vector) -> f64;

    #[inline]
    fn distance(&self, query: &Self::Vector, node: u32) -> f64 {
        self.between(query, self.vector(node))
    }

    /// Visits each node with its distance from `query`. Memory latency dominates, so this should prefetch the vectors.
    fn measure(&self, query: &Self::Vector, nodes: &[u32], visit: impl FnMut(u32, f64));

    /// Whether two nodes have the same vector. The default suits stores in which equal vectors share a node.
    #[inline]
    fn are_copies(&self, _: u32, _: u32) -> bool {
        false
    }
}

impl<P: Points> NeighborSelection for P {}

pub(crate) trait NeighborSelection: Points {
    #[inline]
    fn near(&self, query: &Self::Vector, node: u32) -> NeighborCandidate {
        NeighborCandidate::new(self.distance(query, node), node)
    }

    /// Returns the nodes in the order of their distance from `base`.
    fn sorted(&self, base: u32, nodes: &[u32]) -> Vec<NeighborCandidate> {
        let mut sorted = Vec::with_capacity(nodes.len());
        self.measure(self.vector(base), nodes, |node, distance| {
            sorted.push(NeighborCandidate::new(distance, node))
        });
        sorted.sort_unstable();
        sorted
    }

    fn nearest(&self, base: u32, nodes: &[u32]) -> Option<u32> {
        let mut nearest = NeighborCandidate(u64::MAX);
        self.measure(self.vector(base), nodes, |node, distance| {
            nearest = nearest.min(NeighborCandidate::new(distance, node))
        });
        (!nodes.is_empty()).then_some(nearest.node())
    }

    /// Applies the HNSW neighbor selection heuristic: chooses up to `most` nodes that lie in different directions. A link to a
    /// candidate is redundant if a chosen node is closer to it than the link's source is.
    ///
    /// Requires: `candidates` is sorted by the distance from that source.
    fn diverse(&self, candidates: &[NeighborCandidate], most: usize) -> Vec<u32> {
        if candidates.len() <= most {
            return candidates.iter().map(|near| near.node()).collect();
        }
        let (mut chosen, mut vectors) = (Vec::with_capacity(most), Vec::with_capacity(most));
        for &candidate in candidates {
            let vector = self.vector(candidate.node());
            let covers =
                |other| NeighborCandidate::new(self.between(vector, other), 0).rank() < candidate.rank();
            if let Some(at) = vectors.iter().copied().position(covers) {
                // A node that covers one candidate tends to cover more, so it is tried earlier next time.
                vectors.swap(at / 2, at);
                continue;
            }
            chosen.push(candidate.node());
            vectors.push(vector);
            if chosen.len() == most {
                break;
            }
        }
        chosen
    }
}

/// A single-precision distance and a node ID, packed into one integer that sorts by distance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NeighborCandidate(pub u64);

impl NeighborCandidate {
    #[inline]
    pub(crate) fn new(distance: f64, node: u32) -> NeighborCandidate {
        let bits = (distance as f32).to_bits();
        let rank = bits ^ ((bits as i32 >> 31) as u32 | 1 << 31);
        NeighborCandidate(u64::from(rank) << 32 | u64::from(node))
    }

    #[inline]
    pub(crate) fn rank(self) -> u32 {
        (self.0 >> 32) as u32
    }

    #[inline]
    pub(crate) fn node(self) -> u32 {
        self.0 as u32
    }
}
