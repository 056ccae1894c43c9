//! The RDB and AOF formats, crash-safe file operations, `redis-check-rdb` and `redis-check-aof`.
//!
//! Start with [`rdb`]: [`rdb::Encoder`] and [`rdb::Writer`] write a file, and [`rdb::Reader`] reads one. A [`Dialect`]
//! selects the formats that a given Redis or Valkey version can read. [`aof::AofWriter`] and [`aof::AofReader`] handle
//! the append-only file, on top of the [`storage::Storage`] trait.
//!
//! This example round-trips a value through the DUMP format:
//!
//! ```
//! use balas_persistence::rdb::{self, DecodedValue};
//! use keyspace::types::EncodingLimits;
//! use keyspace::{Entry, NewValue};
//!
//! let entry = Entry::new(b"greeting", NewValue::Str(b"hello"), None);
//! let payload = rdb::dump(entry.value(), true);
//! let restored = rdb::restore(&payload, &EncodingLimits::default()).unwrap();
//! assert!(matches!(restored, DecodedValue::Str(text) if text == b"hello"));
//! ```
//!
//! **Invariant:** this crate opens no sockets, reads no clock and starts no threads.

pub mod crc64;
pub mod gzip;
pub mod streaming_buffer;
pub mod index_catalog;
pub mod storage;
pub mod aof;
pub mod file_sets;
pub mod rdb;
pub mod json_writers;
pub mod rebuild;
pub mod migration;
pub mod check;

pub use rdb::{Dialect, DialectFeature, FeatureSummary, ServerFamily};
