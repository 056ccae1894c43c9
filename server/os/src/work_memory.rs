//! The memory of work in progress. It is a part of the used memory, but does not count for `maxmemory`: evicting keys
//! would not free it, and often adds to it.

use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// What only the running snapshot still needs.
pub static SNAPSHOT: Account = Account::new();
/// The parts of large values that the snapshot shared with the keyspace when they were last measured. Commands may have
/// copied or deleted them since.
pub static SHARED_WITH_SNAPSHOT: Account = Account::new();
/// What the snapshot may keep of evicted or flushed keys, besides [`SNAPSHOT`]. The next measurement replaces this guess.
pub static UNMEASURED: Account = Account::new();
/// The messages that wait in the cluster bus, in both directions.
pub static BUS: Account = Account::new();
/// Messages on their way to the buffers of clients, values that wait to be freed, and buffers that soon will be.
pub static QUEUED: Account = Account::new();
/// The Lua states of all threads, with their garbage.
pub static LUA: Account = Account::new();
/// What the running searches have [allocated](crate::memory::as_search).
pub static SEARCHES: Account = Account::new();

/// A number of bytes, to which any thread can add.
#[derive(Default)]
pub struct Account(CachePadded<AtomicI64>);

impl Account {
    pub const fn new() -> Account {
        Account(CachePadded::new(AtomicI64::new(0)))
    }

    #[inline]
    pub fn bytes(&self) -> u64 {
        self.0.load(Relaxed).max(0) as u64
    }

    /// Adds bytes for as long as the result lives.
    pub fn charge(&'static self, bytes: usize) -> Charge {
        self.add(bytes as i64);
        Charge { account: self, bytes }
    }

    /// Like [`Account::charge`], for allocations of these sizes, which the allocator rounds.
    pub fn charge_blocks(&'static self, sizes: impl IntoIterator<Item = usize>) -> Charge {
        self.charge(sizes.into_iter().map(keyspace::types::counted).sum())
    }

    /// Adds bytes that the caller takes away again itself.
    pub fn add(&self, change_bytes: i64) {
        if change_bytes != 0 {
            self.0.fetch_add(change_bytes, Relaxed);
        }
    }
}

/// Bytes that are in an [`Account`] until this is dropped.
pub struct Charge {
    account: &'static Account,
    bytes: usize,
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    pub fn set(&mut self, bytes: usize) {
        self.account.add(bytes as i64 - std::mem::replace(&mut self.bytes, bytes) as i64);
    }
}

impl Clone for Charge {
    fn clone(&self) -> Charge {
        self.account.charge(self.bytes)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
