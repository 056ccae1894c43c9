//! The FT commands.

mod rights;
mod common;
pub mod definitions;
pub mod queries;
pub mod between_nodes;
