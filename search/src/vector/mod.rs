//! Vectors: their distances, and the search for the nearest ones.

mod space;
mod links;
mod graph;
mod saved;
mod store;

pub(crate) use saved::hash as stable_hash;
pub(crate) use space::{ElementType, Metric, Vector, VectorSpace};
pub(crate) use store::{HnswParams, Neighbor, VectorId, Vectors};
