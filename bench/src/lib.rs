//! Compares the speed and memory of Balas with those of Redis servers.
//!
//! All servers run on the same machine, and each round measures all of them, in a different order each time. The
//! results are medians of all rounds, and ratios to the first Redis server. CPU time per command varies less than
//! throughput, which also depends on the client and on the load of the machine.

#![forbid(unsafe_code)]

pub mod clock;
pub mod error;
pub mod stats;
pub mod metrics;
pub mod table;
pub mod chart;
pub mod proc;
pub mod server;
pub mod cluster;
pub mod interface;
pub mod script;
pub mod memory;
pub mod fragmentation;
pub mod bgsave;
pub mod failover;
pub mod one_address;
pub mod sync;
pub mod migration;
pub mod lua;
mod documents;
mod records;
pub mod operations;
pub mod types;
pub mod data;
pub mod shapes;
pub mod churn;
pub mod restart;
pub mod instructions;
pub mod serving;
pub mod speed;
pub mod deployed;
pub mod latency;
pub mod threads;
pub mod vectors;

pub use error::BenchError;
