//! Delays the reply to a write until the write is in the AOF. With `appendfsync always`, also delays the replies to
//! reads that could observe such a write.
//!
//! ```text
//!            open_up_to             + the slack, while the file is busy
//!  write log ────────┬─────────────────────┬──────────────── end
//!   replies are sent │ sent during slack   │ held
//! ```
//!
//! The AOF writer *opens* the gate up to a log offset, which releases the replies to all writes up to there. It does so
//! after the fsync with `appendfsync always`, and otherwise after writing to the file. While the file is busy, the
//! writer can allow *slack*: for a limited time, a limited number of further bytes may be acknowledged early.
//!
//! `tests/models` checks this file with loom, under every thread interleaving.

use threads::sync::{AtomicU64, Mutex, Ordering};

pub struct AofReplyGate {
    /// Replies to writes up to this log offset can be sent.
    open_up_to: AtomicU64,
    /// When the slack expires, or 0 if there is none.
    slack_until_ms: AtomicU64,
    /// How many bytes beyond `open_up_to` may be acknowledged while the slack lasts.
    slack_bytes: AtomicU64,
    /// The highest offset that an IO thread is waiting for.
    awaited: Mutex<u64>,
}

impl Default for AofReplyGate {
    /// Creates a gate that holds no replies, for a server without AOF.
    fn default() -> AofReplyGate {
        AofReplyGate {
            open_up_to: AtomicU64::new(u64::MAX),
            slack_until_ms: AtomicU64::new(0),
            slack_bytes: AtomicU64::new(0),
            awaited: Mutex::new(0),
        }
    }
}

impl AofReplyGate {
    /// Whether the reply to a write that ends at `offset` must wait. `now_ms` is called only to check whether the slack
    /// has expired.
    #[inline]
    pub fn holds(&self, offset: u64, now_ms: impl FnOnce() -> i64) -> bool {
        let open_up_to = self.open_up_to.load(Ordering::Acquire);
        offset > open_up_to && !self.has_slack(offset - open_up_to, now_ms)
    }

    /// Whether the gate has yet to open up to `offset`, regardless of any slack. Used for replies that are already
    /// being held back.
    #[inline]
    pub fn is_shut(&self, offset: u64) -> bool {
        offset > self.open_up_to.load(Ordering::Acquire)
    }

    fn has_slack(&self, bytes: u64, now_ms: impl FnOnce() -> i64) -> bool {
        let until_ms = self.slack_until_ms();
        until_ms > 0 && bytes <= self.slack_bytes.load(Ordering::Relaxed) && now_ms() < until_ms
    }

    /// Returns when the slack expires, or 0 if there is none.
    pub fn slack_until_ms(&self) -> i64 {
        self.slack_until_ms.load(Ordering::Relaxed) as i64
    }

    /// Requests a notification when the gate is open up to `offset`. Returns false if it is open already.
    pub fn wait_for(&self, offset: u64) -> bool {
        let mut awaited = self.awaited.lock();
        *awaited = offset.max(*awaited);
        // Check while `awaited` is locked, so that `open` cannot miss the request.
        offset > self.open_up_to.load(Ordering::Acquire)
    }

    /// Moves the gate to `offset`, so that only replies to writes up to there can be sent. Returns whether waiting
    /// threads must be notified.
    ///
    /// Requires: only one thread calls this at a time.
    #[must_use]
    pub fn open(&self, offset: u64) -> bool {
        let before = self.open_up_to.load(Ordering::Relaxed);
        if offset == before {
            return false;
        }
        self.open_up_to.store(offset, Ordering::Release);
        let mut awaited = self.awaited.lock();
        let is_awaited = offset > before && *awaited > before;
        if *awaited <= offset {
            *awaited = 0;
        }
        is_awaited
    }

    /// Allows writes up to `bytes` past the gate to be acknowledged early, until the time `until_ms`.
    pub fn give_slack(&self, bytes: u64, until_ms: i64) {
        self.slack_bytes.store(bytes, Ordering::Relaxed);
        self.slack_until_ms.store(until_ms.max(0).unsigned_abs(), Ordering::Relaxed);
    }

    pub fn end_slack(&self) {
        self.slack_until_ms.store(0, Ordering::Relaxed);
    }
}
