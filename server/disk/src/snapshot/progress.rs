//! The progress of the running snapshot, and the results of the last ones, for INFO.

use os::clock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub struct SnapshotProgressTracker {
    /// The Unix time at which the running snapshot began, or 0 if none is running.
    began_ms: AtomicI64,
    keys_total: AtomicU64,
    pub keys_processed: AtomicU64,
    /// The number of bytes that commands copied for the snapshot before changing keys (`current_cow_size` in INFO).
    pub copied_bytes: AtomicU64,
    copied_peak_bytes: AtomicU64,
    rdb: LastSnapshotStats,
    aof: LastSnapshotStats,
}

/// Statistics for the most recent RDB snapshot or AOF rewrite.
#[derive(Default)]
struct LastSnapshotStats {
    /// One more than the duration in seconds, or 0 if there has been no snapshot.
    duration_s_plus_one: AtomicI64,
    copied_bytes: AtomicU64,
}

/// The progress of the running snapshot. All fields are 0 if there is none.
#[derive(Default)]
pub struct RunningSnapshotStats {
    pub keys_total: u64,
    pub keys_processed: u64,
    pub copied_bytes: u64,
    pub copied_peak_bytes: u64,
    pub seconds: i64,
}

impl RunningSnapshotStats {
    pub fn percent(&self) -> f64 {
        if self.keys_total == 0 { 0.0 } else { self.keys_processed as f64 * 100.0 / self.keys_total as f64 }
    }
}

impl SnapshotProgressTracker {
    pub fn begin(&self, keys_total: u64) {
        for counter in [&self.keys_processed, &self.copied_bytes, &self.copied_peak_bytes] {
            counter.store(0, Relaxed);
        }
        self.keys_total.store(keys_total, Relaxed);
        self.began_ms.store(clock::now_ms(), Relaxed);
    }

    /// Records the end of the running snapshot, if there is one.
    pub fn end(&self, is_aof: bool) {
        let began_ms = self.began_ms.swap(0, Relaxed);
        if began_ms == 0 {
            return;
        }
        let seconds = (clock::now_ms() - began_ms).max(0) / 1000;
        let past = if is_aof { &self.aof } else { &self.rdb };
        past.duration_s_plus_one.store(seconds + 1, Relaxed);
        past.copied_bytes.store(self.copied_bytes.load(Relaxed), Relaxed);
    }

    pub fn now(&self) -> RunningSnapshotStats {
        let began_ms = self.began_ms.load(Relaxed);
        if began_ms == 0 {
            return RunningSnapshotStats::default();
        }
        let copied_bytes = self.copied_bytes.load(Relaxed);
        RunningSnapshotStats {
            keys_total: self.keys_total.load(Relaxed),
            keys_processed: self.keys_processed.load(Relaxed),
            copied_bytes,
            copied_peak_bytes: self.copied_peak_bytes.fetch_max(copied_bytes, Relaxed).max(copied_bytes),
            seconds: (clock::now_ms() - began_ms).max(0) / 1000,
        }
    }

    /// Returns the last snapshot's duration in seconds (-1 if there was none), and the number of bytes that commands
    /// copied for it before changing keys.
    pub fn last(&self, is_aof: bool) -> (i64, u64) {
        let past = if is_aof { &self.aof } else { &self.rdb };
        (past.duration_s_plus_one.load(Relaxed) - 1, past.copied_bytes.load(Relaxed))
    }
}
