//! HNSW, the hierarchical navigable small world graph of Malkov and Yashunin, for search indexes and vector sets.
//!
//! When a node is removed, its neighbors are linked to each other. This preserves the graph's quality, and lets the
//! next node reuse the ID and the memory. A clone of a graph shares all nodes that have not changed since.
//!
//! Copies of one vector would spend all their links on each other, and fill the beam of every search that passes by. So only one of them
//! is a regular node. The others form a chain behind it, which a search follows only if it has a filter.

#![forbid(unsafe_code)]

mod links;
mod points;
mod visited;
mod graph;
#[cfg(test)]
mod tests;

pub use graph::{FoundNodes, HnswGraph, MAX_LEVEL, SearchParams};
pub use points::Points;
