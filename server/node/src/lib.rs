//! The parts of a node, each with its state. Each module uses only modules above it.
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

/// Prints a line to standard output. Ignores errors.
#[macro_export]
macro_rules! say {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}

/// Prints a line to standard error. Ignores errors.
#[macro_export]
macro_rules! complain {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), $($words)*);
    }};
}

pub mod threads;
pub mod container;
pub mod config;
pub mod memory_policy;
pub mod os;
#[macro_use]
pub mod command;
pub mod log_entries;
pub mod stats;
pub mod acl;
pub mod client;
pub mod audit;
pub mod data;
pub mod script;
pub mod disk;
pub mod replication;
pub mod cluster;
pub mod migration;
pub mod search;
pub mod stall;
pub mod in_sync;
pub mod sentinel;
pub mod server;

/// The newest version of Redis whose core commands are all here. From 8.4 on, `redis-cli` would move slots with CLUSTER
/// MIGRATION, which works only between Balas nodes.
pub const REDIS_VERSION: &str = "8.2.3";
/// The version under `server-identity valkey`.
pub const VALKEY_VERSION: &str = "9.1.0";
pub const BALAS_VERSION: &str = env!("CARGO_PKG_VERSION");
