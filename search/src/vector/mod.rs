//! Vectors: their distances, and the search for the nearest ones.

mod space;
mod links;
mod graph;
mod saved;
mod store;

pub use saved::hash as stable_hash;
pub use space::{Element, Metric, Space, Vector};
pub use store::{Hnsw, Neighbor, VectorId, Vectors};
