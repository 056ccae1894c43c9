//! The vectors of one field, as the nodes of a graph.

use super::space::{Vector, VectorSpace};
use crate::postings::SmallDocSet;
use blocks::slab::Slab;
use hnsw::Points;

/// How many vectors ahead to prefetch while computing a distance.
const LOOKAHEAD: usize = 2;
/// The number of vectors that are looked up and prefetched together.
pub(super) const BATCH: usize = 32;
/// The maximum number of bytes to prefetch up front for each of the first `LOOKAHEAD` vectors in a batch.
const PREFETCH_BYTES: usize = 2048;

/// A vector and all documents that contain it. Duplicates share a node, because separate nodes would spend all their
/// links on each other.
#[derive(Clone, Default)]
pub(super) struct IndexedVector {
    pub vector: Vector,
    pub docs: SmallDocSet,
}

/// The nodes of a graph.
#[derive(Clone)]
pub(super) struct PointStore {
    pub space: VectorSpace,
    pub slab: Slab<IndexedVector>,
}

impl Points for PointStore {
    type Vector = Vector;

    #[inline]
    fn vector(&self, node: u32) -> &Vector {
        &self.slab[node].vector
    }

    #[inline]
    fn between(&self, a: &Vector, b: &Vector) -> f64 {
        self.space.distance(a, b, None)
    }

    #[inline]
    fn measure(&self, query: &Vector, nodes: &[u32], mut visit: impl FnMut(u32, f64)) {
        let len = self.space.vector_bytes();
        for nodes in nodes.chunks(BATCH) {
            let mut vectors = [query; BATCH];
            for (vector, &node) in vectors.iter_mut().zip(nodes) {
                *vector = &self.slab[node].vector;
            }
            let vectors = &vectors[..nodes.len()];
            for vector in vectors {
                vector.bytes.prefetch_header();
                // The vector may end on another memory page, so prefetch its last byte to warm the TLB.
                vector.bytes.prefetch(len - 1, 1);
            }
            vectors
                .iter()
                .take(LOOKAHEAD)
                .for_each(|vector| vector.bytes.prefetch(0, len.min(PREFETCH_BYTES)));
            for (at, &node) in nodes.iter().enumerate() {
                let later = vectors.get(at + LOOKAHEAD).map(|vector| &vector.bytes);
                visit(node, self.space.distance(query, vectors[at], later));
            }
        }
    }
}

impl PointStore {
    /// Returns any node that satisfies `is_wanted`.
    pub(super) fn find(&self, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        self.slab.iter().map(|(node, _)| node).find(|&node| is_wanted(node))
    }
}
