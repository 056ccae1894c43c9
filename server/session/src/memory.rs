//! Memory accounting for client connections, used to enforce `maxmemory-clients`.
//!
//! ```text
//!  a connection was served, or got a message ──▶ its thread's account ──▶ is the total over the limit?
//!                                                                            │ yes: with exclusive access
//!                            all are counted again, the largest are closed ◀─┘
//! ```
//!
//! Without a limit, memory is counted only once a second, for INFO. Replicas and masters never count, because
//! their data is in the write log.

use crate::ClientType;
use crate::subscriptions::SubscriptionKind;
use crate::{Conn, ConnectionTable, Session};
use crossbeam_utils::CachePadded;
use stats::Counter;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The estimated overhead of a subscription, watched key or tracking prefix. Excludes the name itself, which is shared.
const NAME_BYTES: usize = 64;
/// The window, in seconds, for the peak buffer sizes in INFO.
const RECENT_SECONDS: usize = 8;

/// A connection's memory usage in bytes. Buffers are measured by length, not capacity. As in Redis, a large argument is
/// measured by the space reserved for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ConnMemoryUsage {
    /// The query buffer, without complete arguments.
    pub query: usize,
    /// The unused capacity of the query buffer.
    pub query_free: usize,
    /// The fully received arguments of a command that is still arriving.
    pub argv: usize,
    /// Queued commands and watched keys.
    pub multi: usize,
    /// The output buffer.
    pub output: usize,
    /// Like `output`, but including the already sent part of a shared string.
    pub output_room: usize,
    pub total: usize,
}

impl ConnMemoryUsage {
    pub(crate) fn of(conn: &Conn) -> ConnMemoryUsage {
        let read = conn.progress.as_ref().map_or(0, |progress| progress.parsed_len());
        let argv = conn.progress.as_ref().map_or(0, |progress| progress.argument_bytes());
        let (input, output) = (&conn.input, &conn.output);
        let (large_argv, (arriving, arriving_room)) = match &conn.large {
            Some(large) => {
                // As in Redis, an argument belongs to the query buffer until the line break after it has arrived.
                let unfinished = large.whole.bytes_at(input.len());
                let (arriving, room) = large.arriving_bytes();
                (large.whole.total_bytes() - unfinished, (arriving + unfinished, room + unfinished))
            }
            None => Default::default(),
        };
        ConnMemoryUsage {
            query: input.len().saturating_sub(read) + arriving,
            query_free: input.capacity() - input.len() + arriving_room - arriving,
            argv: argv + large_argv,
            output: output.len(),
            output_room: output.held_bytes(),
            ..ConnMemoryUsage::default()
        }
        .with(&conn.session, input.len() + large_argv + arriving_room + output.held_bytes())
    }

    /// Returns the memory usage of the client whose command is running. `query` and `argv` are the sizes of the command
    /// and its arguments in bytes.
    pub(crate) fn asking(session: &Session, query: usize, argv: usize) -> ConnMemoryUsage {
        ConnMemoryUsage { query, argv, ..ConnMemoryUsage::default() }.with(session, query + argv)
    }

    /// Fills in `multi` and `total` from the session's state. `buffers` is the size of the connection's buffers in
    /// bytes.
    fn with(self, session: &Session, buffers: usize) -> ConnMemoryUsage {
        let queued = session.multi.as_ref().map_or(0, |multi| multi.memory_bytes());
        let multi = queued + session.watched.len() * NAME_BYTES;
        let listens = session
            .subscriptions
            .as_ref()
            .map_or(0, |all| SubscriptionKind::ALL.into_iter().map(|space| all.of(space).len()).sum());
        let prefixes = session.tracking.as_ref().map_or(0, |options| options.prefixes.len());
        let names = (listens + prefixes) * NAME_BYTES;
        let field_sets = session.field_sets.as_ref().map_or(0, |sets| sets.memory_bytes());
        let total = size_of::<Conn>() + size_of::<Session>() + buffers + multi + names + field_sets;
        ConnMemoryUsage { multi, total, ..self }
    }
}

/// The memory usage of one thread's clients.
#[derive(Default)]
struct ThreadClientMemory {
    /// The bytes used by clients that are neither replicas nor masters.
    bytes: Counter,
    /// The size of the largest query buffer in each of the last `RECENT_SECONDS` seconds.
    input_max: [Counter; RECENT_SECONDS],
    /// The size of the largest output buffer in each of the last `RECENT_SECONDS` seconds.
    output_max: [Counter; RECENT_SECONDS],
}

/// The memory usage of all clients, by thread.
pub struct ClientMemory {
    threads: Box<[CachePadded<ThreadClientMemory>]>,
    /// The number of threads that were started.
    started: AtomicUsize,
    /// The number of clients that were disconnected because of the limit.
    evicted: AtomicU64,
}

impl ClientMemory {
    reader!(atomic evicted: u64);

    pub fn new(threads: usize) -> ClientMemory {
        let threads = (0..threads).map(|_| CachePadded::default()).collect();
        ClientMemory { threads, started: AtomicUsize::new(0), evicted: AtomicU64::new(0) }
    }

    /// Includes a newly started thread in the totals.
    pub fn add_thread(&self, thread: usize) {
        self.started.fetch_max(thread + 1, Relaxed);
    }

    fn accounts(&self) -> impl Iterator<Item = &CachePadded<ThreadClientMemory>> {
        self.threads[..self.started.load(Relaxed)].iter()
    }

    /// Remeasures a connection of `thread`. Requires: the caller holds that thread's lock in the [`IoThreadGate`](crate::IoThreadGate),
    /// so each account has a single writer.
    pub fn count(&self, thread: usize, conn: &mut Conn) {
        let counts = matches!(ClientType::of(&conn.session), ClientType::Normal | ClientType::Pubsub);
        let bytes = if counts && !conn.is_closing() { ConnMemoryUsage::of(conn).total as u64 } else { 0 };
        self.recount(thread, conn, bytes);
    }

    /// Evicts a client to enforce a memory limit. Frees its buffers immediately, without waiting for its thread.
    pub fn evict(&self, thread: usize, conn: &mut Conn) {
        conn.abort();
        self.forget(thread, conn);
        self.evicted.fetch_add(1, Relaxed);
    }

    pub fn reset_stats(&self) {
        self.evicted.store(0, Relaxed);
    }

    /// Subtracts the memory of a connection that is being closed.
    pub fn forget(&self, thread: usize, conn: &mut Conn) {
        self.recount(thread, conn, 0);
    }

    fn recount(&self, thread: usize, conn: &mut Conn, bytes: u64) {
        if let Some(membership) = &mut conn.session.membership {
            membership.set_memory(bytes);
        }
        let Some(account) = self.threads.get(thread) else { return };
        account.bytes.set((account.bytes.get() + bytes).saturating_sub(conn.counted_bytes));
        conn.counted_bytes = bytes;
    }

    /// Remeasures all connections of a thread, and records the largest buffer sizes for the current second.
    pub fn count_all(&self, thread: usize, state: &mut ConnectionTable, now_ms: i64) {
        let mut input_max = 0;
        let mut output_max = 0;
        for (_, conn) in state.iter_mut() {
            self.count(thread, conn);
            let arriving_room = conn.large.as_ref().map_or(0, |large| large.arriving_bytes().1);
            input_max = input_max.max(conn.input.len() + arriving_room);
            output_max = output_max.max(conn.output.held_bytes());
        }
        let Some(account) = self.threads.get(thread) else { return };
        let second = (now_ms / 1000) as usize % RECENT_SECONDS;
        account.input_max[second].set(input_max as u64);
        account.output_max[second].set(output_max as u64);
    }

    /// Returns the total memory usage of all clients in bytes.
    pub fn total(&self) -> u64 {
        self.accounts().map(|account| account.bytes.get()).sum()
    }

    /// Returns the peak query buffer and output buffer sizes over the last `RECENT_SECONDS` seconds.
    pub fn recent_max(&self) -> (u64, u64) {
        let max = |of: fn(&ThreadClientMemory) -> &[Counter]| {
            self.accounts().flat_map(|account| of(account)).map(Counter::get).max().unwrap_or(0)
        };
        (max(|account| &account.input_max), max(|account| &account.output_max))
    }

    /// Whether total client memory usage has reached `limit_bytes`. A limit of 0 means no limit.
    #[inline]
    pub fn is_over(&self, limit_bytes: u64) -> bool {
        limit_bytes > 0 && self.total() >= limit_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watched_keys_count_as_memory_of_the_session() {
        let mut session = Session::new(1, String::new(), String::new(), 0);
        let before = ConnMemoryUsage::asking(&session, 26, 10);
        assert_eq!((before.query, before.argv, before.multi), (26, 10, 0));
        session.watched.push((0, Box::from(&b"key"[..])));
        let after = ConnMemoryUsage::asking(&session, 26, 10);
        assert_eq!((after.multi, after.total - before.total), (NAME_BYTES, NAME_BYTES));
    }
}
