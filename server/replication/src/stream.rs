//! A replica's bookkeeping for its master's stream: appends it to the write log, tracks progress and handles errors.
//! The commands run elsewhere.

use crate::Replication;
use command_table::Flags;
use os::{clock, log, thread_state};
use protocol::{Argv, ReplyError};
use session::{Conn, LargeArguments, SessionFlags};
use std::sync::atomic::Ordering::Relaxed;

/// How long a partially received write still counts as in progress after its latest part arrives.
const NEXT_PART_MS: i64 = 200;
/// How long the thread that applies the stream may go without progress before `is_applying` asks the kernel whether
/// that thread is blocked.
const SLOW_MS: i64 = 20;

impl Replication {
    /// Whether this replica has restarted from its AOF and is still applying commands that the master logged before the
    /// reconnection. Pub/Sub messages in that range may be duplicates, because the AOF does not record which were
    /// delivered before the restart.
    pub fn is_catching_up_after_start(&self) -> bool {
        self.data.log().end() < self.catches_up_at.load(Relaxed)
    }

    /// Marks this thread as applying the master's commands, until the next call to [`Replication::received`].
    pub fn begin_applying(&self, master: &mut Conn) {
        // The `replication` thread cannot notice data that this thread has taken from the socket.
        master.report_received();
        self.in_sync.applies_since_ms.store(clock::steady_ms(), Relaxed);
        self.in_sync.applying_thread.store(thread_state::own_id(), Relaxed);
        self.in_sync.applies_until_ms.store(i64::MAX, Relaxed);
    }

    /// Records that data has arrived from the master, and how much of it is not applied yet.
    pub fn received(&self, master: &Conn) {
        let now_ms = clock::steady_ms();
        let unapplied_bytes = master.unread_bytes();
        self.master_io_ms.store(now_ms, Relaxed);
        self.input_bytes.store(unapplied_bytes as u64, Relaxed);
        if let Some(link) = master.shared_link().filter(|_| !master.is_waiting() && !master.is_interrupted())
        {
            link.note_processed();
        }
        let has_part = unapplied_bytes > 0 || master.session().multi().is_some();
        let timeout_ms = if has_part && master.wait().is_none() { NEXT_PART_MS } else { 0 };
        self.in_sync.applies_until_ms.store(now_ms + timeout_ms, Relaxed);
    }

    /// Whether this replica is receiving or executing a write. While it is, a synchronous master keeps waiting for it
    /// without a timeout.
    /// Returns false while the write is waiting for a lock, such as one held by a slow read.
    pub fn is_applying(&self) -> bool {
        match self.in_sync.applies_until_ms.load(Relaxed) {
            i64::MAX => !self.is_blocked_in_write(),
            until_ms => clock::steady_ms() < until_ms,
        }
    }

    /// Like [`Replication::is_applying`], but false while a write is still arriving, as it nearly always is on a narrow
    /// link.
    pub(crate) fn is_running_write(&self) -> bool {
        self.is_in_writes() && !self.is_blocked_in_write()
    }

    /// Whether IO thread 0 is executing the master's commands.
    pub(crate) fn is_in_writes(&self) -> bool {
        self.in_sync.applies_until_ms.load(Relaxed) == i64::MAX
    }

    fn is_blocked_in_write(&self) -> bool {
        clock::steady_ms() - self.in_sync.applies_since_ms.load(Relaxed) > SLOW_MS
            && thread_state::is_asleep(self.in_sync.applying_thread.load(Relaxed))
    }

    /// Closes the connection if it belongs to a former master. The master changes only with exclusive access,
    /// so this must be checked at the beginning of a batch and after each exclusive access.
    #[inline]
    pub fn check_link(&self, conn: &mut Conn) {
        if conn.session().is(SessionFlags::MASTER) && !self.is_link(conn.session().id()) {
            conn.close_asap();
        }
    }

    /// Appends a command from the master to the write log after it has run, and discards its reply from `out`. `bytes`
    /// is the command as it was received, without its `large` arguments.
    pub fn applied(
        &self,
        conn: &mut Conn,
        argv: Argv<'_>,
        bytes: &[u8],
        large: Option<&LargeArguments>,
        out: &mut Vec<u8>,
    ) {
        let is_whole = conn.session().multi().is_none();
        let has_marks = is_whole && conn.session_mut().keeps_json_marks();
        let marked = has_marks.then(|| self.mark_json(conn, argv, bytes)).flatten();
        let (argv, bytes) =
            marked.as_ref().map_or((argv, bytes), |(name, bytes)| (name.as_argv(), &bytes[..]));
        match conn.master_link() {
            Some((master, _)) if is_whole => self.stop_replicas_that_lack(master.held(), argv),
            Some((master, _)) if protocol::json_rules::is_write(argv.name()) => master.expect_json_write(),
            _ => {}
        }
        let marked = crate::redis_marks::marked(conn.session(), argv, bytes);
        let bytes = marked.as_deref().unwrap_or(bytes);
        self.append_to_log(conn, bytes, large.unwrap_or(&LargeArguments::default()), out);
    }

    /// Handles an empty line, which a replica or the master sends as a keepalive.
    #[cold]
    pub fn handle_empty_line(&self, conn: &mut Conn, bytes: &[u8], out: &mut Vec<u8>) {
        if conn.feed().is_some() {
            self.heard_from(conn.session().id());
        }
        self.append_to_log(conn, bytes, &LargeArguments::default(), out);
    }

    /// Handles a protocol error. If the client is the master, forces a full sync, because a partial resync would
    /// deliver the same bytes again.
    #[cold]
    pub fn check_protocol_error(&self, conn: &mut Conn, error: &ReplyError) {
        if conn.is_master() {
            let reason = String::from_utf8_lossy(error.as_bytes()).into_owned();
            log::warning(&format!("Invalid data from the master: {reason}"));
            self.stream_failed(conn, reason);
        }
    }

    /// Appends bytes of the master's stream unchanged, for the AOF and the replicas of this node.
    fn append_to_log(&self, conn: &mut Conn, bytes: &[u8], large: &LargeArguments, out: &mut Vec<u8>) {
        let (false, Some((master, session))) = (conn.is_closing(), conn.master_link()) else { return };
        debug_assert!(self.is_replica(), "a master applies the stream of another one");
        let has = |flag| session.last_command_has(flag);
        // Keep non-write ADMIN commands, such as Valkey's CLUSTER SETSLOT, out of the AOF. Redis or Valkey would run
        // them again when loading the file.
        let is_stored = has(Flags::WRITE) || !has(Flags::ADMIN) && !has(Flags::NOT_STORED);
        let is_whole = session.multi().is_none();
        if is_whole {
            self.data.history().set_stream_db(session.db());
        }
        master.append(self.data.log(), bytes, large, is_stored, is_whole);
        if has(Flags::WRITE) && !has(Flags::DENYOOM) {
            store::note_removal_by_master(&self.data);
        }
        out.clear();
    }
}
