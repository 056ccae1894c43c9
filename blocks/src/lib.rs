//! Heap allocations (*blocks*): their real sizes, and the rule by which values [`shrink`].

#![forbid(unsafe_code)]

mod size;
pub mod shrink;

pub use size::{LARGE_BYTES, LARGE_OFFSET, MAPPED_BYTES, allocated, counted, growing, is_mapped, usable};
