//! The keyspace: values and their encodings, hash tables per slot, expiry, eviction and snapshots.
//!
//! A [`Keyspace`] holds the numbered databases. [`Db::lock`] and [`Db::lock_write`] lock a hash slot and return a
//! [`SlotGuard`], which dereferences to the slot's [`SlotData`]. Each key is an [`Entry`], and collections are
//! [`Object`]s. Start with [`db`] for locking, [`entry`] for the key layout, and [`types`] for the data types.
//!
//! ```
//! use balas_keyspace::{Keyspace, NewValue, ValueRef};
//! use protocol::Slot;
//!
//! let keyspace = Keyspace::new(16);
//! let db = keyspace.db(0).unwrap();
//! let slot = Slot::of(b"visits");
//! db.lock_write(slot).upsert(b"visits", NewValue::Str(b"42"), None);
//!
//! let guard = db.lock(slot);
//! let entry = guard.get(b"visits").unwrap();
//! assert!(matches!(entry.value(), ValueRef::Int(42)));
//! ```
//!
//! **Invariant:** this crate does no IO and has no clock or entropy source of its own. Callers pass in a random number
//! generator and the time, in milliseconds since the Unix epoch.

pub mod access;
pub mod hash;
mod linear;
mod per_thread;
mod defragmenter;
mod dictionary;
mod prefetch;
mod partitions;
pub mod key_counts;
pub mod table;
pub mod thin;
pub mod side;
pub mod types;
pub mod entry;
pub mod key_sizes;
pub mod label_index;
mod compressor;
pub mod db;
pub mod defrag;
pub mod compression;
pub mod evict;
pub mod expire;

pub use db::slot::{CollectionMut, EntryMut, ExpiringFieldsMut, OldValue, SlotData};
pub use db::snapshot::{FlushedSlot, KeyChangeKind, SlotSaver, SnapshotId};
pub use db::{Db, Keyspace, SlotGuard};
pub use entry::{Entry, NewValue, Ref, RefMut, StringEncoding, ValueRef};
pub use object::{Object, SharedObject, Type, ValueType};
pub use partitions::PartitionLayout;
pub use types::string::StringRef;
pub use types::{intset, listpack, object};
