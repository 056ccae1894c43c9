//! The RDB and AOF formats, safe file operations, `redis-check-rdb` and `redis-check-aof`.
//!
//! **Invariant:** this crate opens no sockets, reads no clock and starts no threads.

pub mod crc64;
pub mod gzip;
pub mod pieces;
pub mod index_catalog;
pub mod storage;
pub mod aof;
pub mod rdb;
pub mod json_writers;
pub mod rebuild;
pub mod migration;
pub mod check;

pub use rdb::{Dialect, Feature, Features, Fork};
