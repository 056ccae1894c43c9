//! The vectors of one field, with a graph if the field is HNSW.

use super::points::{BATCH, IndexedVector, PointStore};
use super::saved;
use super::space::{Vector, VectorSpace};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::postings::{DocId, SmallDocSet};
use blocks::slab::Slab;
use blocks::sorted::{KeyedId, SortedList};
use foldhash::fast::FixedState;
use hnsw::{HnswGraph, Points, SearchParams};
use keyspace::types::allocated;
use roaring::RoaringBitmap;
use std::hash::BuildHasher;

/// Identifies a distinct vector within its field.
pub(crate) type VectorId = u32;

/// The minimum beam width (EF) with which a range search looks for the first nodes inside its radius.
const RANGE_WIDTH: usize = 64;

/// The parameters of an HNSW field.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct HnswParams {
    pub m: usize,
    pub ef_construction: usize,
    pub ef_runtime: usize,
    /// A range search also traverses nodes up to `radius * (1 + epsilon)` away.
    pub epsilon: f64,
}

impl Default for HnswParams {
    fn default() -> HnswParams {
        HnswParams { m: 16, ef_construction: 200, ef_runtime: 10, epsilon: 0.01 }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Neighbor {
    pub doc: DocId,
    pub distance: f64,
}

#[derive(Clone)]
pub(crate) struct VectorStore {
    points: PointStore,
    graph: Option<(HnswGraph, HnswParams)>,
    /// The vectors that are not in the graph yet. Every search checks them by brute force.
    unlinked: RoaringBitmap,
    /// The vectors that no document contains any more, but that are still in the graph. Searches traverse them without
    /// returning them.
    orphans: RoaringBitmap,
    /// The vectors sorted by content hash, for finding duplicates.
    by_hash: SortedList<KeyedId>,
    hasher: FixedState,
    /// The total size of the document lists, and of the vectors that the index had to copy.
    owned_bytes: usize,
    /// The number of vectors that share their memory with a hash value in the keyspace.
    shared: usize,
}

impl VectorStore {
    pub(crate) fn new(space: VectorSpace, hnsw: Option<HnswParams>, seed: u64) -> VectorStore {
        VectorStore {
            points: PointStore { space, slab: Slab::default() },
            graph: hnsw.map(|hnsw| (HnswGraph::new(hnsw.m, hnsw.ef_construction, seed), hnsw)),
            by_hash: SortedList::default(),
            hasher: FixedState::with_seed(seed),
            unlinked: RoaringBitmap::new(),
            orphans: RoaringBitmap::new(),
            owned_bytes: 0,
            shared: 0,
        }
    }

    pub(crate) fn space(&self) -> VectorSpace {
        self.points.space
    }

    pub(crate) fn bytes(&self, id: VectorId) -> &[u8] {
        &self.points.slab[id].vector.bytes
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let graph = self.graph.as_ref().map_or(0, |(graph, _)| graph.memory_bytes());
        self.points.slab.memory_bytes() + graph + self.by_hash.memory_bytes() + self.owned_bytes
    }

    pub(crate) fn shared_bytes(&self) -> usize {
        self.shared * self.points.space.vector_bytes()
    }

    pub(crate) fn unlinked(&self) -> usize {
        self.unlinked.len() as usize
    }

    fn node_bytes(&self) -> usize {
        self.graph.as_ref().map_or(0, |(graph, _)| graph.node_bytes())
    }

    pub(crate) fn orphan_bytes(&self) -> usize {
        self.orphans.len() as usize * (self.points.space.vector_bytes() + self.node_bytes())
    }

    /// Applies one pending graph update: removes an orphan if there is one, and otherwise inserts an unlinked vector.
    /// Returns false if no update is pending.
    pub(crate) fn update_graph(&mut self) -> bool {
        let Some((graph, _)) = &mut self.graph else { return false };
        if let Some(id) = self.orphans.min() {
            graph.remove(&self.points, id, || {
                self.points.find(|other| other != id && !self.unlinked.contains(other))
            });
            self.free(id);
            return self.orphans.remove(id);
        }
        let Some(id) = self.unlinked.min() else { return false };
        graph.insert(&self.points, id);
        self.unlinked.remove(id)
    }

    /// Serializes the graph for a snapshot.
    pub(crate) fn save(&self, name: u64) -> impl Iterator<Item = Vec<u8>> {
        self.graph.iter().flat_map(move |(graph, _)| saved::save(name, graph, &self.points, &self.unlinked))
    }

    fn has_links(&self) -> bool {
        self.unlinked() < self.points.slab.len()
    }

    /// Rebuilds the graph from the output of `save`. This is slow, so it needs only read access, and returns a closure
    /// that installs the result in the current store. The closure accounts for vectors added or removed in the
    /// meantime.
    pub(crate) fn restore(
        &self,
        name: u64,
        parts: &[Vec<u8>],
    ) -> Option<impl FnOnce(&mut VectorStore) + use<>> {
        let (graph, hnsw) = self.graph.clone().filter(|_| !self.has_links())?;
        let (mut graph, mut linked) = saved::restore(name, parts, graph, &self.points)?;
        let earlier = self.points.clone();
        Some(move |later: &mut VectorStore| {
            if later.has_links() {
                return;
            }
            let is_kept = |id| {
                let bytes = [&earlier, &later.points]
                    .map(|points| points.slab.get(id).map(|point| &*point.vector.bytes));
                matches!(bytes, [Some(a), Some(b)] if std::ptr::eq(a, b) || a == b)
            };
            for (id, _) in earlier.slab.iter().filter(|(id, _)| !is_kept(*id)) {
                if linked.remove(id) {
                    graph.remove(&earlier, id, || earlier.find(|other| linked.contains(other)));
                } else {
                    graph.release(id);
                }
            }
            later.unlinked -= linked;
            later.unlinked.iter().filter(|&id| !is_kept(id)).for_each(|id| graph.reserve(id));
            later.graph = Some((graph, hnsw));
        })
    }

    /// Adds a vector for a document. If an equal vector is already stored, its ID and graph node are reused, even if it
    /// is in `orphans`.
    pub(crate) fn put(&mut self, doc: DocId, vector: Vector) -> VectorId {
        let is_equal = |id: &VectorId| *self.points.slab[*id].vector.bytes == *vector.bytes;
        let key = self.hash(&vector);
        let equal = self
            .by_hash
            .at(|other| other.key < key)
            .filter(|other| other.key == key)
            .map(|other| other.id)
            .filter(is_equal);
        self.owned_bytes += copied_bytes(&vector);
        self.shared += usize::from(!vector.bytes.is_copy());
        if let Some(id) = equal {
            // The stored vector may share its allocation with a hash value that has since been overwritten. Switch to
            // the new, equal bytes, so that the old allocation can be freed.
            let point = &mut self.points.slab[id];
            let replaced = std::mem::replace(&mut point.vector, vector);
            self.owned_bytes -= copied_bytes(&replaced);
            self.shared -= usize::from(!replaced.bytes.is_copy());
            self.owned_bytes += point.docs.insert(doc);
            self.orphans.remove(id);
            return id;
        }
        let id = self.points.slab.insert(IndexedVector { vector, docs: SmallDocSet::One(doc) });
        self.by_hash.insert(KeyedId { key, id }, |other| other < KeyedId { key, id });
        if let Some((graph, _)) = &mut self.graph {
            graph.reserve(id);
            self.unlinked.insert(id);
        }
        id
    }

    pub(crate) fn remove(&mut self, doc: DocId, id: VectorId) {
        let docs = &mut self.points.slab[id].docs;
        self.owned_bytes -= docs.remove(doc);
        if !docs.is_empty() {
            return;
        }
        if self.graph.is_some() && !self.unlinked.remove(id) {
            self.orphans.insert(id);
        } else {
            if let Some((graph, _)) = &mut self.graph {
                graph.release(id);
            }
            self.free(id);
        }
    }

    fn free(&mut self, id: VectorId) {
        let vector = self.points.slab.remove(id).expect("the number is in use").vector;
        self.owned_bytes -= copied_bytes(&vector);
        self.shared -= usize::from(!vector.bytes.is_copy());
        let key = self.hash(&vector);
        self.by_hash.remove(|other| other < KeyedId { key, id });
    }

    fn hash(&self, vector: &Vector) -> u64 {
        self.hasher.hash_one(&*vector.bytes)
    }

    /// Returns the beam width for finding `k` neighbors, and the candidate count below which brute force is cheaper.
    /// Returns `None` if brute force is always cheaper.
    ///
    /// An unfiltered graph search computes about `cost` distances. If only `c` of the `n` vectors are candidates, it
    /// computes about `cost * n / c`, whereas brute force computes `c`. The break-even point is therefore `c =
    /// sqrt(cost * n)`.
    pub(crate) fn graph_plan(&self, k: usize, ef_runtime: Option<usize>) -> Option<(usize, usize)> {
        let (_, hnsw) = self.graph.as_ref()?;
        let width = ef_runtime.unwrap_or(hnsw.ef_runtime).max(k);
        let cost = width.saturating_add(16).saturating_mul(hnsw.m);
        let len = self.points.slab.len() - self.unlinked() - self.orphans.len() as usize;
        (cost < len).then(|| (width, cost.saturating_mul(len).isqrt()))
    }

    /// Searches the graph for `width` vectors near `query`, and returns them along with all unlinked vectors. `filter`
    /// holds a document predicate and a limit on distance computations. Returns `None` if the search exceeds that limit
    /// or finds too few vectors.
    pub(crate) fn approximate(
        &self,
        query: &Vector,
        width: usize,
        filter: Option<(&dyn Fn(DocId) -> bool, usize)>,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<Option<Vec<VectorId>>, Error> {
        let Some((graph, _)) = &self.graph else { return Ok(None) };
        let accepts = |id: VectorId| {
            self.points.slab[id].docs.any(|doc| filter.is_none_or(|(accepts, _)| accepts(doc)))
        };
        let accepts =
            (filter.is_some() || !self.orphans.is_empty()).then_some(&accepts as &dyn Fn(VectorId) -> bool);
        let budget = filter.map_or(usize::MAX, |(_, budget)| budget);
        let found = graph.search(
            &self.points,
            &SearchParams {
                query,
                width,
                radius: None,
                accepts,
                budget,
                spend: &|work| deadline.spend(work),
            },
        )?;
        Ok((found.is_complete && found.nodes.len() >= width).then(|| self.with_unlinked(found.nodes)))
    }

    fn with_unlinked(&self, mut ids: Vec<VectorId>) -> Vec<VectorId> {
        ids.extend(&self.unlinked);
        ids
    }

    /// Returns the documents whose distance is at most `radius`.
    pub(crate) fn within(
        &self,
        query: &Vector,
        radius: f64,
        epsilon: Option<f64>,
        deadline: &TimeoutChecker<'_>,
    ) -> Result<Vec<Neighbor>, Error> {
        let mut found = None;
        if let (Some((graph, hnsw)), Some((width, _))) = (&self.graph, self.graph_plan(RANGE_WIDTH, None)) {
            let radius = Some(radius * (1.0 + epsilon.unwrap_or(hnsw.epsilon)));
            let budget = self.points.slab.len() / 2;
            let spend = &|work| deadline.spend(work);
            let beam = SearchParams { query, width, radius, accepts: None, budget, spend };
            found = Some(graph.search(&self.points, &beam)?).filter(|found| found.is_complete);
        }
        let mut neighbors = Vec::new();
        let ids = found.map_or_else(|| self.all(), |found| self.with_unlinked(found.nodes));
        self.measure(query, &ids, deadline, |docs, distance| {
            if distance <= radius {
                docs.for_each(|doc| neighbors.push(Neighbor { doc, distance }));
            }
        })?;
        Ok(neighbors)
    }

    pub(crate) fn all(&self) -> Vec<VectorId> {
        self.points.slab.iter().map(|(id, _)| id).collect()
    }

    /// Calls `visit` for each vector in `ids`, passing its documents and its distance from `query`.
    pub(crate) fn measure(
        &self,
        query: &Vector,
        ids: &[VectorId],
        deadline: &TimeoutChecker<'_>,
        mut visit: impl FnMut(&SmallDocSet, f64),
    ) -> Result<(), Error> {
        for batch in ids.chunks(BATCH) {
            deadline.spend(batch.len())?;
            self.points.measure(query, batch, |id, distance| visit(&self.points.slab[id].docs, distance));
        }
        Ok(())
    }
}

fn copied_bytes(vector: &Vector) -> usize {
    if vector.bytes.is_copy() { allocated(vector.bytes.len() + 3) } else { 0 }
}
