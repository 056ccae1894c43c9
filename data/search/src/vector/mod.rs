//! Vector storage, distance metrics and nearest-neighbor search.

mod space;
mod points;
mod saved;
mod store;

pub(crate) use saved::hash as stable_hash;
pub(crate) use space::{DistanceMetric, ElementType, Vector, VectorSpace};
pub(crate) use store::{HnswParams, Neighbor, VectorId, VectorStore};
