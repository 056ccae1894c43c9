//! The guard that an IO thread holds while it runs a *batch*: the commands between two polls of its sockets.
//!
//! The *gate* has one lock per IO thread. A batch holds its own thread's lock, and *exclusive access* holds them all.

use commands::{BatchContext, ServerConditions};
use node::Server;
use session::{Conn, ConnectionTable, ExclusiveGuard, SessionFlags};
use stats::ThreadStats;
use std::sync::Arc;
use threads::GateGuard;

/// A batch that has run this long is unlikely to end soon, so `try_with_exclusive` does not wait for it.
const SLOW_BATCH_MS: i64 = 20;

/// One batch of commands on an IO thread. Holds the thread's gate lock, which prevents exclusive access.
pub(super) struct BatchGuard<'s> {
    pub server: &'s Arc<Server>,
    /// The index of the IO thread.
    pub index: usize,
    /// The thread's connections. `None` during a slow script, which holds the lock.
    pub cell: Option<GateGuard<'s, ConnectionTable>>,
    pub batch: BatchContext,
}

impl<'s> BatchGuard<'s> {
    pub(super) fn begin(server: &'s Arc<Server>, index: usize) -> BatchGuard<'s> {
        BatchGuard::begin_in(server, index, server.gate.enter(index))
    }

    /// Like [`BatchGuard::begin`], but returns `None` if a slow script on another thread holds the gate.
    pub(super) fn begin_unless_busy(server: &'s Arc<Server>, index: usize) -> Option<BatchGuard<'s>> {
        loop {
            match server.gate.try_enter(index) {
                Some(cell) => return Some(BatchGuard::begin_in(server, index, cell)),
                None if server.data.busy().is_any() => return None,
                None => {}
            }
        }
    }

    fn begin_in(
        server: &'s Arc<Server>,
        index: usize,
        cell: GateGuard<'s, ConnectionTable>,
    ) -> BatchGuard<'s> {
        let batch = BatchContext::begin(server);
        server.data.set_batch_clock(index, batch.now_ms);
        BatchGuard { server, index, cell: Some(cell), batch }
    }

    /// Begins a batch during a slow script, without locking the gate.
    pub(super) fn beside_script(server: &'s Arc<Server>, index: usize) -> BatchGuard<'s> {
        BatchGuard { server, index, cell: None, batch: BatchContext::begin_busy(server) }
    }

    #[inline]
    pub(super) fn state(&mut self) -> &mut ConnectionTable {
        self.cell.as_mut().expect("the thread's own loop has the lock")
    }

    /// Runs `f` with exclusive access, then begins a new batch. Returns `None` if a slow script prevents it.
    pub(super) fn with_exclusive<R>(
        &mut self,
        f: impl FnOnce(&mut ExclusiveGuard<'_>, &mut BatchContext) -> R,
    ) -> Option<R> {
        drop(self.cell.take()?);
        let result = self.run_exclusively(f);
        *self = BatchGuard::begin(self.server, self.index);
        result
    }

    /// Like [`BatchGuard::with_exclusive`], for use while serving a connection. If another thread's slow script takes
    /// the gate in the meantime, the new batch runs without the lock instead of waiting.
    ///
    /// A slow script's thread answers the clients in all connection tables, mostly with BUSY. But a connection is taken
    /// out of its table while it is being served, so this thread must stay free to answer that client itself.
    pub(super) fn with_exclusive_for_client<R>(
        &mut self,
        f: impl FnOnce(&mut ExclusiveGuard<'_>, &mut BatchContext) -> R,
    ) -> Option<R> {
        drop(self.cell.take()?);
        let server = self.server;
        let index = self.index;
        let result = self.run_exclusively(f);
        *self = BatchGuard::begin_unless_busy(server, index)
            .unwrap_or_else(|| BatchGuard::beside_script(server, index));
        result
    }

    /// Runs `f` with exclusive access, or returns `None` if a slow script prevents that. Requires: this thread has
    /// released its gate lock.
    fn run_exclusively<R>(
        &self,
        f: impl FnOnce(&mut ExclusiveGuard<'_>, &mut BatchContext) -> R,
    ) -> Option<R> {
        let exclusive = self.server.gate.enter_exclusive_unless(|| self.server.data.busy().is_any());
        exclusive.map(|mut exclusive| f(&mut exclusive, &mut BatchContext::begin(self.server)))
    }

    /// Tries to run `f` with exclusive access, then begins a new batch. Skips `f` if another thread is running a slow
    /// command, because waiting for that command would block all clients. Returns whether `f` ran.
    pub(super) fn try_with_exclusive(&mut self, f: impl FnOnce(&mut ExclusiveGuard<'s>)) -> bool {
        let server = self.server;
        self.cell = None;
        let is_any_slow = server.stalls.has_long_batch(SLOW_BATCH_MS, Some(self.index));
        let exclusive = if is_any_slow { None } else { server.gate.try_enter_exclusive() };
        let has_run = exclusive.map(|mut exclusive| f(&mut exclusive)).is_some();
        *self = BatchGuard::begin(server, self.index);
        has_run
    }

    /// Whether per-user limits apply to a client. They are suspended during a slow script, so that SCRIPT KILL gets
    /// through.
    #[inline]
    pub(super) fn limits_user_of(&self, conn: &Conn) -> bool {
        conn.session().is(SessionFlags::LIMITED) && !self.batch.is(ServerConditions::BUSY)
    }

    /// Whether a client's output must wait until the CLIENT TRACKING invalidations caused by its writes have been
    /// delivered. Always false during a slow script: the script can delay those messages indefinitely, and SCRIPT KILL
    /// must still get through.
    #[inline]
    pub(super) fn holds_for_receipt(&self, conn: &Conn) -> bool {
        conn.session().awaits_receipt() && !self.server.data.busy().is_any()
    }

    /// Sends the write log to all replicas.
    pub(super) fn feed_replicas(&self, stats: &ThreadStats) {
        let server = self.server;
        if server.replication.has_replicas() {
            server.replication.feed(server.data.log(), &self.batch.settings, self.batch.real_ms, stats);
        }
    }
}
