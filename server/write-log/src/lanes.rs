//! The write log's *lanes*: per-thread buffers that let IO threads log writes without contending for a single lock.
//!
//! ```text
//!  thread 0 ─▶ lane 0   a a . . . a . .
//!  thread 1 ─▶ lane 1   . . b b b . b b      a write takes its offsets with one atomic addition
//!                       ───────────────
//!  a reader merges      a a b b b a b b
//! ```
//!
//! **Invariant:** a write reserves its offsets only while its lane is locked, and stores its bytes before unlocking.
//! When all lanes are locked, they therefore contain every unmerged byte up to the end of the log.
//!
//! `tests/models` checks this file with loom, under every thread interleaving.

use crossbeam_utils::CachePadded;
use std::ops::Range;
use threads::sync::{AtomicU64, AtomicUsize, Mutex, MutexGuard, Ordering, io_thread_index};

/// The maximum number of lanes. With more threads, lanes are shared.
const MAX_LANES: usize = 32;
/// Once a lane holds this many bytes, its thread merges all lanes into the log instead of waiting for a reader to do
/// so.
const FULL_BYTES: usize = 32 * 1024;
/// The largest write that a lane accepts. Larger writes go directly to the log, which saves two copies.
const MAX_WRITE_BYTES: usize = 16 * 1024;
/// The maximum capacity of the merge buffer that is kept for reuse.
const KEPT_BYTES: usize = 4 * FULL_BYTES;

pub(crate) struct WriteLanes {
    lanes: Box<[CachePadded<Mutex<WriteLane>>]>,
    /// The number of open lanes. It changes only while they are locked.
    open: AtomicUsize,
}

#[derive(Default)]
struct WriteLane {
    is_open: bool,
    /// The database of the last SELECT in the log. A write to another database needs a new SELECT, so it cannot use the
    /// lane.
    db: Option<usize>,
    writes: BufferedWrites,
}

#[derive(Default)]
struct BufferedWrites {
    bytes: Vec<u8>,
    /// The log offset range of each segment of `bytes`, in order.
    offsets: Vec<Range<u64>>,
}

/// A write that a lane has accepted.
pub(crate) struct LaneAppendOutcome {
    /// The log offset after the write.
    pub end: u64,
    /// Whether the lane is full, in which case the caller must merge the lanes.
    pub is_full: bool,
}

/// A lock on all open lanes. No write can reserve offsets while it is held.
pub(crate) struct LockedLanes<'a>(Vec<MutexGuard<'a, WriteLane>>);

/// Merges the writes from all lanes in offset order.
#[derive(Default)]
pub(crate) struct LaneMerger {
    taken: Vec<BufferedWrites>,
    merged: Vec<u8>,
}

impl Default for WriteLanes {
    fn default() -> WriteLanes {
        let lanes = (0..MAX_LANES).map(|_| CachePadded::new(Mutex::new(WriteLane::default()))).collect();
        WriteLanes { lanes, open: AtomicUsize::new(0) }
    }
}

impl WriteLanes {
    #[inline]
    pub(crate) fn are_open(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// Appends `parts` to this thread's lane, and advances `end` by their length. Returns `None` if the lane is closed,
    /// the write is too large, or `db` is not the selected database. The caller must then append directly to the log.
    pub(crate) fn add(
        &self,
        end: &AtomicU64,
        db: Option<usize>,
        parts: &[&[u8]],
    ) -> Option<LaneAppendOutcome> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let index = io_thread_index().checked_rem(self.open.load(Ordering::Relaxed))?;
        let mut lane = self.lanes[index].lock();
        if !lane.is_open || len > MAX_WRITE_BYTES || db.is_some() && db != lane.db {
            return None;
        }
        let BufferedWrites { bytes, offsets } = &mut lane.writes;
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        let start = end.fetch_add(len as u64, Ordering::AcqRel);
        let end = start + len as u64;
        match offsets.last_mut() {
            Some(last) if last.end == start => last.end = end,
            _ => offsets.push(start..end),
        }
        Some(LaneAppendOutcome { end, is_full: bytes.len() >= FULL_BYTES })
    }

    /// Locks all open lanes. Requires: only one thread does this at a time.
    pub(crate) fn lock_all(&self) -> LockedLanes<'_> {
        LockedLanes(self.lanes[..self.open.load(Ordering::Relaxed)].iter().map(|lane| lane.lock()).collect())
    }

    /// Opens one lane per thread, and closes the rest. A single thread needs no lanes.
    ///
    /// Requires: the lanes were [taken](LaneMerger::take), and have been locked since.
    pub(crate) fn open_for<'a>(&'a self, locked: &mut LockedLanes<'a>, threads: usize) {
        let count = if threads > 1 { threads.min(MAX_LANES) } else { 0 };
        locked.0.extend(self.lanes[..count].iter().skip(locked.0.len()).map(|lane| lane.lock()));
        for (index, lane) in locked.0.iter_mut().enumerate() {
            **lane = WriteLane { is_open: index < count, ..WriteLane::default() };
        }
        self.open.store(count, Ordering::Relaxed);
    }
}

impl LockedLanes<'_> {
    /// Tells the lanes which database is selected at the end of the log.
    pub(crate) fn select(&mut self, db: Option<usize>) {
        self.0.iter_mut().for_each(|lane| lane.db = db);
    }
}

impl LaneMerger {
    /// Takes the writes out of the lanes without copying them. The caller must then call [`LaneMerger::merge`].
    pub(crate) fn take(&mut self, locked: &mut LockedLanes<'_>) {
        self.taken.resize_with(locked.0.len(), BufferedWrites::default);
        for (lane, empty) in locked.0.iter_mut().zip(&mut self.taken) {
            std::mem::swap(&mut lane.writes, empty);
        }
    }

    /// Calls `append` with the taken writes, merged in offset order. `first` is the offset of the first byte.
    pub(crate) fn merge(&mut self, first: u64, append: impl FnOnce(&[u8])) {
        self.merged.resize(self.taken.iter().map(|writes| writes.bytes.len()).sum(), 0);
        for BufferedWrites { bytes, offsets } in &mut self.taken {
            let mut rest = &bytes[..];
            for Range { start, end } in offsets.drain(..) {
                let (part, after) = rest.split_at((end - start) as usize);
                self.merged[(start - first) as usize..][..part.len()].copy_from_slice(part);
                rest = after;
            }
            bytes.clear();
        }
        append(&self.merged);
        if self.merged.capacity() > KEPT_BYTES {
            self.merged = Vec::new();
        }
    }
}
