//! Serves a replica's link to its master, which comes before the clients in each batch. The master sends a write to its
//! replicas before replying to its client, so that client may expect to read the write here.

use super::guard::BatchGuard;
use super::io_thread::{IoThread, Readiness};
use os::clock;
use session::{SharedLink, WaitCondition};
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which [`IoThread::catch_up`] makes clients wait.
const MAX_CATCH_UP: Duration = Duration::from_millis(100);
/// Once reported writes have run for this long, no more are reported until the rest is applied. Otherwise, a replica
/// that is slower than its master would fall behind without limit, because a few bytes can be a lot of work.
const MAX_BACKLOG: Duration = Duration::from_millis(100);

impl IoThread {
    /// Applies the stream as far as it was reported, and otherwise reads it once. `ready` is the socket's event, and
    /// `has_unread` means that input is left from the last batch.
    pub(super) fn serve_link(
        &mut self,
        guard: &mut BatchGuard<'_>,
        token: usize,
        ready: Option<Readiness>,
        has_unread: bool,
    ) {
        let Some(conn) = guard.state().get(token) else { return };
        let Some(link) = conn.shared_link().map(Arc::clone) else { return };
        let status = link.begin_batch(clock::steady_ms);
        if status.must_apply && matches!(conn.wait(), Some(WaitCondition::Unpaused | WaitCondition::Stalled))
        {
            self.resume(guard, token, None);
        }
        let has_input = self.processor.input.unread.remove(&token) || has_unread || status.buffered_bytes > 0;
        if has_input || status.is_ended || ready.is_some() {
            let ready = ready.unwrap_or(Readiness::READABLE);
            let closed = ready.closed || status.is_ended;
            self.serve(guard, token, Readiness { readable: ready.readable || has_input, closed, ..ready });
        }
        if status.has_reported_writes() {
            self.apply_reported(guard, token, &link, status.reported);
        }
        if status.must_apply && !link.status().has_reported_writes() {
            // Clients of other threads may be waiting to change the role.
            guard.server.mailboxes.wake_all();
        }
    }

    fn apply_reported(&mut self, guard: &mut BatchGuard<'_>, token: usize, link: &SharedLink, reported: u64) {
        let began = clock::monotonic();
        while link.status().processed < reported
            && guard.state().get(token).is_some_and(|conn| !conn.is_waiting())
            && self.processor.input.unread.remove(&token)
        {
            link.set_backlogged(began.elapsed() >= MAX_BACKLOG);
            self.serve(guard, token, Readiness::READABLE);
        }
        link.set_backlogged(false);
    }

    /// Keeps reading from the master for as much time as this batch spent on clients. With only one read per batch, a
    /// replica with many or slow clients would fall behind.
    pub(super) fn catch_up(&mut self, guard: &mut BatchGuard<'_>, link: usize, clients_took: Duration) {
        let begin = clock::monotonic();
        while begin.elapsed() < clients_took.min(MAX_CATCH_UP) && self.processor.input.unread.remove(&link) {
            self.serve(guard, link, Readiness::READABLE);
        }
    }
}
