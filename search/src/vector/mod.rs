//! Vectors: their distances, and the search for the nearest ones.

mod space;
mod links;
mod graph;
mod store;

pub use space::{Element, Metric, Space, Vector};
pub use store::{Hnsw, Neighbor, VectorId, Vectors};
