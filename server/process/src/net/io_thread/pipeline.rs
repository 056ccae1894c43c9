//! Divides a long pipeline among several batches, so that the other clients are served in between.

use super::Turn;
use crate::net::IoThread;
use node::client::Conn;
use node::os::clock;
use std::time::{Duration, Instant};

/// A pipeline is interrupted after this many bytes of replies.
const MAX_REPLY_BYTES: usize = 1 << 20;
/// A pipeline is interrupted after this time.
const MAX_TIME: Duration = Duration::from_micros(500);
/// The time is checked after this many bytes of commands. Redis reads and runs as many at once.
const CHECK_BYTES: usize = 16 * 1024;

/// How much of a pipeline runs in one batch.
pub(super) struct PipelineLimit {
    reply_bytes: usize,
    deadline: Option<Instant>,
    /// The offset in the input before which the limit is not reached.
    check_at: usize,
}

impl PipelineLimit {
    #[inline]
    pub(super) fn new(conn: &Conn, input_bytes: usize) -> PipelineLimit {
        // Clients should see all that the master has sent. A client that has closed would lose its remaining commands when
        // a reply cannot be written.
        let is_timed = input_bytes > CHECK_BYTES && conn.master.is_none() && !conn.peer_closed;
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

impl IoThread {
    /// Lets the rest of a connection's input run in the next batch.
    #[cold]
    pub(super) fn interrupt(&mut self, turn: &mut Turn<'_>, conn: &mut Conn) {
        conn.is_interrupted = true;
        self.unread.extend(turn.state().token_of(conn.session.id));
    }
}
