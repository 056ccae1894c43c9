//! The FT commands.

mod syntax;
mod permissions;
mod common;
mod change;
pub(crate) mod definitions;
pub(crate) mod documents;
pub(crate) mod word_lists;
pub(crate) mod suggestions;
pub(crate) mod queries;
pub(crate) mod aggregations;
pub(crate) mod between_nodes;
