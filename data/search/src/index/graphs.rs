//! Saves and restores an index's HNSW graphs.

use super::Index;
use crate::definition::FieldKind;
use crate::vector::{VectorStore, stable_hash};
use std::sync::Arc;

impl Index {
    /// Returns the schema position, graph ID and vectors of each HNSW field. The ID hashes the parameters that the
    /// graph depends on, so a saved graph is not reused if a command in the AOF redefines the index with other
    /// parameters.
    fn graphs(&self) -> impl Iterator<Item = (usize, u64, &VectorStore)> {
        self.definition.fields.iter().enumerate().filter_map(|(at, field)| {
            let FieldKind::Vector { space, hnsw: Some(hnsw), .. } = &field.kind else { return None };
            let element = space.element.name();
            let metric = space.metric.name();
            let shape = format!("{at} {element} {metric} {} {} ", hnsw.m, hnsw.ef_construction);
            Some((
                at,
                stable_hash(&[shape.as_bytes(), self.definition.name()].concat()),
                self.columns[at].vectors.as_deref()?,
            ))
        })
    }

    /// Serializes the graphs in chunks of bounded size.
    pub fn save_graphs(&self) -> impl Iterator<Item = Vec<u8>> {
        self.graphs().flat_map(|(_, name, vectors)| vectors.save(name))
    }

    /// Restores this index's graphs from `parts`, which holds the saved chunks of all indexes. Returns a closure that
    /// installs the graphs. The slow decoding thus needs only read access, and the index may change before it is passed
    /// to the closure.
    pub fn restore_graphs(&self, parts: &[Vec<u8>]) -> impl FnOnce(&mut Index) + use<> {
        let restored = Vec::from_iter(
            self.graphs().filter_map(|(at, name, vectors)| Some((at, vectors.restore(name, parts)?))),
        );
        |later| {
            for (at, complete) in restored {
                complete(
                    Arc::make_mut(&mut later.columns[at])
                        .vectors
                        .as_deref_mut()
                        .expect("a field keeps its kind"),
                );
            }
        }
    }
}
