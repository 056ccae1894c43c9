//! The keyspace: values and their encodings, hash tables per slot, expiry, eviction and snapshots.
//!
//! **Invariant:** this crate does no IO, reads no clock and creates no random numbers. Callers pass the time
//! in milliseconds since the Unix epoch, and a random generator.

pub mod access;
mod blocks;
pub mod hash;
mod linear;
mod mover;
mod dictionary;
mod prefetch;
mod partitions;
pub mod census;
pub mod table;
pub mod thin;
pub mod side;
pub mod types;
pub mod entry;
mod compressor;
pub mod db;
pub mod defrag;
pub mod compression;
pub mod evict;
pub mod expire;

pub use db::slot::{EntryMut, Replaced, SlotData, TimedMut};
pub use db::snapshot::{Change, FlushedSlot, SlotSaver, SnapshotId};
pub use db::{Db, Keyspace, SlotGuard};
pub use entry::{Entry, NewValue, Ref, RefMut, StringEncoding, ValueRef};
pub use object::{Object, SharedObject, Type, ValueType};
pub use partitions::Partitions;
pub use types::string::StringRef;
pub use types::{intset, listpack, object};
