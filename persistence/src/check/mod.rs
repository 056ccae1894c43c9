//! `redis-check-rdb` and `redis-check-aof`, with the same output and exit codes as in Redis.

mod aof;
mod compatibility;
mod mapped;
mod rdb;

pub use aof::{AofCheckAction, check_aof, check_aof_command, is_manifest_file};
pub use rdb::{RdbCheckScope, check_rdb, check_rdb_command};

/// The file is valid, or was repaired.
pub const EXIT_OK: i32 = 0;
pub const EXIT_FAILURE: i32 = 1;
