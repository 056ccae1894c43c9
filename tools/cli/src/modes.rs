//! The modes in which the CLI chooses the commands itself.

pub mod pipe;
pub mod replication;
pub mod scan;
pub mod big_keys;
pub mod hot_keys;
mod sampling;
pub mod stat;
pub mod key_stats;
pub mod latency;
pub mod lru;
