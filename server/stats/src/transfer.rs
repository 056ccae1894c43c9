//! How much of its master's snapshot a replica has received, for INFO.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub struct TransferProgress {
    /// 0 if the master has not announced the size.
    pub total_bytes: AtomicU64,
    pub read_bytes: AtomicU64,
    /// The time of the last read, by [`steady_ms`](os::clock::steady_ms).
    pub last_read_ms: AtomicI64,
}

impl TransferProgress {
    /// Starts tracking a transfer, of which `read_bytes` have already arrived.
    pub fn begin(&self, total_bytes: u64, read_bytes: usize) {
        self.total_bytes.store(total_bytes, Relaxed);
        self.read_bytes.store(read_bytes as u64, Relaxed);
    }

    pub fn note_read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Relaxed);
        self.last_read_ms.store(os::clock::steady_ms(), Relaxed);
    }
}
