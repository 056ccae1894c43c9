//! The FT commands.

mod rights;
mod common;
mod change;
pub mod definitions;
pub mod documents;
pub mod word_lists;
pub mod suggestions;
pub mod queries;
pub mod aggregations;
pub mod between_nodes;
