//! The memory that a server uses, reports and returns.

mod container;
mod defragmentation;
mod eviction;
mod loading;
pub mod usage;
mod snapshots;
