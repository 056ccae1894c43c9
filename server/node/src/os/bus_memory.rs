//! The memory of the messages that wait in the cluster bus. It is work in progress, so it does not count for `maxmemory`.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// Returns the bytes that are allocated for all queues of the bus, in both directions.
#[inline]
pub fn queued_bytes() -> u64 {
    BYTES.load(Relaxed) as u64
}

/// Bytes that are part of [`queued_bytes`] while this value exists.
#[derive(Default)]
pub struct BusMemory(usize);

impl BusMemory {
    pub fn new(bytes: usize) -> BusMemory {
        BYTES.fetch_add(bytes, Relaxed);
        BusMemory(bytes)
    }

    /// Counts allocations of these sizes, as the allocator rounds them.
    pub fn of_blocks<const N: usize>(sizes: [usize; N]) -> BusMemory {
        BusMemory::new(sizes.into_iter().map(keyspace::types::counted).sum())
    }
}

impl Drop for BusMemory {
    fn drop(&mut self) {
        BYTES.fetch_sub(self.0, Relaxed);
    }
}
