//! Heap allocations (*blocks*): their real sizes, the rule by which values [`shrink`], and containers whose clones share them.

#![forbid(unsafe_code)]

mod size;
pub mod shrink;
pub mod shared;
pub mod slab;
pub mod sorted;

pub use size::{LARGE_BYTES, LARGE_OFFSET, MAPPED_BYTES, allocated, counted, growing, is_mapped, usable};
