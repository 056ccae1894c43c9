//! Tracks an IO thread's connections whose output is waiting for replicas.
//!
//! A write is *committed* once the awaited replicas have acknowledged it. A *ticket* is the write log offset that must
//! be committed before some output may be sent. An invalidation message's *receipts* are dropped to confirm that the
//! message was sent.

use protocol::ReplyError;
use session::{CommitTicket, Conn, InvalidationReceipts};
use std::collections::{BTreeSet, VecDeque};
use std::mem;
use store::{CommitStatus, CommitTracker};

#[derive(Default)]
pub(super) struct CommitWaiters {
    tokens: BTreeSet<usize>,
    /// The value of `CommitTracker::version` at the last check. While it is unchanged, no held output needs to be
    /// rechecked.
    version: u64,
    /// The receipts of invalidation messages that are waiting for a commit.
    receipts: VecDeque<(CommitTicket, InvalidationReceipts)>,
    /// Output was held in this batch, so the replicas must be asked for acknowledgments.
    needs_acks: bool,
    /// Whether any output or receipt is held, or has been held since the last call to `count`.
    is_in_use: bool,
    /// This thread's contribution to [`CommitTracker::waiting_clients`].
    counted: usize,
}

impl CommitWaiters {
    /// Holds a connection's output beyond the first `free_bytes` until `ticket` is committed.
    pub(super) fn hold(&mut self, conn: &mut Conn, free_bytes: usize, ticket: CommitTicket) {
        conn.hold_for_commit(free_bytes, ticket);
        self.tokens.insert(conn.token());
        self.needs_acks = true;
        self.is_in_use = true;
    }

    /// Holds a client's new replies until its ticket is committed. The first `moved_bytes` of those replies are already
    /// in the connection's output buffer.
    #[inline(never)]
    pub(super) fn hold_replies(&mut self, conn: &mut Conn, moved_bytes: usize) {
        let ticket = conn.take_ticket();
        self.hold(conn, conn.output().len().saturating_sub(moved_bytes), ticket);
    }

    /// Keeps a message's receipts until `ticket` is no longer pending.
    pub(super) fn keep_receipts(&mut self, ticket: CommitTicket, receipts: InvalidationReceipts) {
        self.receipts.push_back((ticket, receipts));
        self.needs_acks = true;
        self.is_in_use = true;
    }

    /// Releases output whose writes are committed. `replies` holds the newest output, not yet moved to the connection.
    #[inline(never)]
    pub(super) fn release(&mut self, commits: &CommitTracker, conn: &mut Conn, replies: &mut Vec<u8>) {
        while let Some(ticket) = conn.uncommitted().first() {
            match commits.commit_status(ticket) {
                CommitStatus::Committed => conn.note_commit(),
                CommitStatus::Pending => {
                    self.tokens.insert(conn.token());
                    self.is_in_use = true;
                    return;
                }
                CommitStatus::Unknown => {
                    conn.output_mut().append(replies);
                    give_up(commits, conn);
                }
            }
        }
    }

    #[inline]
    pub(super) fn take_needs_acks(&mut self) -> bool {
        mem::take(&mut self.needs_acks)
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        !self.is_in_use
    }

    /// Returns the connections whose wait may be over, and the receipts of their messages. The caller must flush the
    /// connections, drop the receipts afterwards, and call [`CommitWaiters::count`].
    pub(super) fn take_due(
        &mut self,
        commits: &CommitTracker,
    ) -> (BTreeSet<usize>, Vec<InvalidationReceipts>) {
        let version = commits.version();
        if mem::replace(&mut self.version, version) == version {
            return Default::default();
        }
        let due = self
            .receipts
            .iter()
            .take_while(|(ticket, _)| commits.commit_status(*ticket) != CommitStatus::Pending)
            .count();
        (mem::take(&mut self.tokens), self.receipts.drain(..due).map(|(_, receipts)| receipts).collect())
    }

    /// Updates this thread's contribution to the server-wide count of clients waiting for a commit.
    pub(super) fn count(&mut self, commits: &CommitTracker) {
        self.is_in_use = !self.tokens.is_empty() || !self.receipts.is_empty();
        let before = mem::replace(&mut self.counted, self.tokens.len());
        if before != self.counted {
            commits.count_waiting(self.counted as i64 - before as i64);
        }
    }

    /// Stops tracking all connections. Used when another thread or processor has become responsible for them.
    pub(super) fn forget_all(&mut self, commits: &CommitTracker) {
        self.tokens.clear();
        self.receipts.clear();
        self.count(commits);
    }
}

/// Replaces the held output with at most one error, and closes the connection.
#[cold]
pub(super) fn give_up(commits: &CommitTracker, conn: &mut Conn) {
    conn.give_up_commits((!commits.is_silent()).then_some(&ReplyError::UNCOMMITTED));
    commits.count_error();
}
