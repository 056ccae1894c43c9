//! Divides a long pipeline among several batches, so that the other clients are served in between.

use os::clock;
use session::Conn;
use std::time::{Duration, Instant};

/// A pipeline is interrupted after this many bytes of replies.
const MAX_REPLY_BYTES: usize = 1 << 20;
/// A pipeline is interrupted after this time.
const MAX_TIME: Duration = Duration::from_micros(500);
/// The number of input bytes between deadline checks. This matches the amount that Redis reads and executes at a time.
const CHECK_BYTES: usize = 16 * 1024;

/// Limits how much of a pipeline runs in one batch.
pub(super) struct PipelineLimit {
    reply_bytes: usize,
    deadline: Option<Instant>,
    /// The offset in the input at which the limit is checked next.
    check_at: usize,
}

impl PipelineLimit {
    #[inline]
    pub(super) fn new(conn: &Conn, input_bytes: usize) -> PipelineLimit {
        // On a replica, the master's stream has no time limit. The master may already have acknowledged these writes to
        // its clients, who then expect to read them here.
        let is_timed = input_bytes > CHECK_BYTES && !conn.is_master();
        let deadline = is_timed.then(|| clock::monotonic() + MAX_TIME);
        PipelineLimit { reply_bytes: 0, deadline, check_at: CHECK_BYTES }
    }

    pub(super) fn count_replies(&mut self, bytes: usize) {
        self.reply_bytes += bytes;
        if self.reply_bytes >= MAX_REPLY_BYTES {
            self.check_at = 0;
        }
    }

    /// Whether the command at this offset of the input must wait for the next batch.
    #[inline]
    pub(super) fn is_reached(&mut self, at: usize) -> bool {
        if at < self.check_at {
            return false;
        }
        self.check_at = at + CHECK_BYTES;
        self.reply_bytes >= MAX_REPLY_BYTES
            || self.deadline.is_some_and(|deadline| clock::monotonic() >= deadline)
    }
}
