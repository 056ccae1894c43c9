//! The special-purpose modes, such as `--scan`, `--stat` and `--pipe`, which run instead of a normal command or the
//! REPL.

pub(crate) mod pipe;
pub(crate) mod replication;
pub(crate) mod scan;
pub(crate) mod big_keys;
pub(crate) mod hot_keys;
mod sampling;
pub(crate) mod stat;
pub(crate) mod key_stats;
pub(crate) mod latency;
pub(crate) mod lru;
