//! A connection's output buffer.
//!
//! A reply must not confirm or expose a write that could still be lost. Depending on the configuration, output is
//! therefore held back until the write is in the AOF, or is *committed*: acknowledged by the in-sync replicas. Both are
//! tracked as offsets in the write log, the stream that feeds the AOF and replicas. A *ticket* is the offset that must
//! be committed before a reply can be sent.

use super::{Conn, PeerRole, REPLIES_BYTES};
use crate::output::REUSED_BYTES_MAX;
use crate::uncommitted::UncommittedOutput;
use crate::{CommitTicket, OutputBuffer, Session};
use config::BufferLimit;
use os::write_some;
use protocol::{ReplyError, ReplyWriter};
use std::io::{self, Write};
use std::mem;

impl Conn {
    reader!(output: &OutputBuffer);
    reader!(held_until: u64);
    reader!(uncommitted: &UncommittedOutput);

    /// Returns the output buffer, for appending. Only the connection sends from it.
    #[inline]
    pub fn output_mut(&mut self) -> &mut OutputBuffer {
        self.session.has_queued_output = true;
        &mut self.output
    }

    /// Calls `append` with both the session and the output buffer, to queue a message that depends on session state.
    #[inline]
    pub fn push(&mut self, append: impl FnOnce(&mut Session, &mut OutputBuffer)) {
        append(&mut self.session, &mut self.output);
    }

    /// Whether any output is being held back for an AOF write or a commit.
    #[inline]
    pub fn is_held(&self) -> bool {
        self.held_until > 0 || !self.uncommitted.is_empty()
    }

    /// Holds back all output until the AOF contains the write log up to `offset`. The first `old_bytes` are earlier replies.
    #[inline]
    pub fn hold_for_disk(&mut self, offset: u64, old_bytes: usize) {
        if self.held_until == 0 {
            self.bytes_before_hold = old_bytes;
        }
        self.held_until = offset;
    }

    /// Caps the pending AOF wait at `offset`, so that the output does not wait for any later writes.
    #[inline]
    pub fn release_beyond(&mut self, offset: u64) {
        self.held_until = self.held_until.min(offset);
    }

    /// Clamps the connection's write log offsets after the log has been reset to `offset`.
    pub fn forget_offsets(&mut self, offset: u64) {
        self.release_beyond(offset);
        self.session.last_write_offset = self.session.last_write_offset.min(offset);
    }

    /// Holds the output beyond the first `free_bytes` until `ticket` is committed.
    pub fn hold_for_commit(&mut self, free_bytes: usize, ticket: CommitTicket) {
        self.uncommitted.hold(free_bytes, ticket);
    }

    /// Takes the session's ticket. The caller must hold the new replies until it is committed.
    #[inline]
    pub fn take_ticket(&mut self) -> CommitTicket {
        mem::take(&mut self.session.ticket)
    }

    /// Releases the output that was waiting for the oldest ticket, which is now committed.
    pub fn note_commit(&mut self) {
        self.uncommitted.release_first();
    }

    /// Replaces all uncommitted output with at most one error. The connection closes after that reply, because the number
    /// of discarded replies is unknown, so the client could not match later replies to its commands.
    pub fn give_up_commits(&mut self, error: Option<&ReplyError>) {
        self.end_with_error(self.uncommitted.free_bytes(), error);
    }

    /// Like [`Conn::give_up_commits`], for the output that waits for the AOF.
    pub fn give_up_disk(&mut self, error: &ReplyError) {
        self.held_until = 0;
        self.end_with_error(self.bytes_before_hold.min(self.uncommitted.free_bytes()), Some(error));
    }

    fn end_with_error(&mut self, kept_bytes: usize, error: Option<&ReplyError>) {
        let mut kept = Vec::new();
        // Writing to a `Vec` cannot fail.
        let _ = self.output.write_to(&mut kept, kept_bytes);
        error.inspect(|error| ReplyWriter::new(&mut kept, self.session.resp).error(error));
        (self.output, self.uncommitted) = (OutputBuffer::from((kept, 0)), UncommittedOutput::default());
        self.session.close_after_reply();
    }

    /// Whether the output exceeds the hard limit, or has exceeded the soft one for too long.
    pub fn exceeds(&mut self, limit: &BufferLimit, now_ms: i64) -> bool {
        limit.is_exceeded(self.output.len() as u64, now_ms, &mut self.soft_limit_since_ms)
    }

    /// Resets the soft limit timer after the output buffer has drained.
    #[inline]
    pub fn note_drained(&mut self) {
        self.session.presence.as_ref().inspect(|presence| presence.note_drained());
        self.soft_limit_since_ms = None;
    }

    /// Sends up to `max_bytes` of the buffered output followed by `replies`, stopping before any uncommitted output.
    /// Buffers the rest, and returns the number of bytes written to the socket.
    #[inline]
    pub fn send(&mut self, replies: &mut Vec<u8>, max_bytes: usize, now_ms: i64) -> io::Result<usize> {
        debug_assert!(self.held_until == 0, "output leaves before its writes are in the AOF");
        let written = self.write(replies, max_bytes.min(self.uncommitted.free_bytes()))?;
        self.session.has_queued_output = !self.output.is_empty();
        self.uncommitted.note_sent(written);
        self.session.totals.out_bytes += written as u64;
        if written > 0 {
            self.note_use(now_ms);
        }
        Ok(written)
    }

    #[inline]
    fn write(&mut self, replies: &mut Vec<u8>, max_bytes: usize) -> io::Result<usize> {
        if replies.is_empty() || !self.output.is_empty() {
            self.output.append(replies);
            self.socket.flush()?;
            return self.output.write_to(&mut self.socket, max_bytes);
        }
        let written = write_some(&mut self.socket, &replies[..replies.len().min(max_bytes)])?;
        if replies.capacity() <= REUSED_BYTES_MAX {
            self.output.extend_from_slice(&replies[written..]);
            replies.clear();
        } else {
            // An oversized buffer is not reused, so take it over instead of copying the unsent part.
            self.output =
                OutputBuffer::from((mem::replace(replies, Vec::with_capacity(REPLIES_BYTES)), written));
        }
        Ok(written)
    }

    /// Sends the output of the link to the master, which consists of acknowledgments. Unlike replies, each waits only
    /// for the writes before it. Returns the offset that the next one needs in the AOF.
    pub fn send_acks(&mut self, awaits_disk: impl Fn(u64) -> bool) -> Option<u64> {
        let PeerRole::Master(_, link) = &self.peer else { return None };
        let mut acks = Vec::with_capacity(self.output.len());
        // Writing to a `Vec` cannot fail.
        let _ = self.output.write_to(&mut acks, usize::MAX);
        self.session.has_queued_output = false;
        self.session.totals.out_bytes += acks.len() as u64;
        link.acknowledge(&mut self.socket, (self.held_until, acks), self.waiting.is_none(), awaits_disk)
    }

    /// Reports the received offset to the master, if the link is being read ahead.
    pub fn report_received(&mut self) {
        if let PeerRole::Master(_, link) = &self.peer {
            link.report_received(&mut self.socket, false);
        }
    }

    /// Whether all output has been written to the socket.
    #[inline]
    pub fn is_sent(&self) -> bool {
        self.output.is_empty() && !self.socket.has_unsent()
    }

    /// Writes as much output as the socket accepts. Only for a client that is becoming a replica, before its
    /// [`ReplicaFeed`](crate::ReplicaFeed) takes over the socket.
    pub fn flush(&mut self) -> io::Result<usize> {
        self.socket.flush()?;
        self.output.write_to(&mut self.socket, usize::MAX)
    }
}
