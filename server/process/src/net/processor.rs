//! Serves one connection at a time: reads its input, parses and runs its commands, and sends the replies.

use super::admission::TOO_MANY_CLIENTS;
use super::busy_server::BusyResponder;
use super::guard::BatchGuard;
use super::input::{self, InputParser, InputReader};
use super::limits::{close_for_query, is_abandoned, is_query_too_large};
use super::memory::ClientEvictor;
use super::meter::UsageMeter;
use super::outbox::{Outbox, OutboxPhase};
use super::pipeline::PipelineLimit;
use super::{ConnectionClosed, replication};
use command_table::Flags;
use commands::{
    BatchContext, CommandSizes, ExecutionOutcome, Executor, Invocation, ServerConditions, ThreadCapabilities,
};
use node::Server;
use os::clock;
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use protocol::{Argv, ReplyWriter};
use session::{Conn, Debugger, DeferredConnAction, REPLIES_BYTES, Session, SessionFlags, WaitCondition};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum length, in bytes, of an argument in the replication stream from the master.
const MASTER_BULK_MAX: i64 = u32::MAX as i64;

/// The per-thread state for reading, executing and answering requests.
pub(super) struct RequestProcessor {
    pub executor: Executor,
    pub input: InputReader,
    pub outbox: Outbox,
    pub meter: UsageMeter,
    pub memory: ClientEvictor,
    /// The IDs of the clients that must move to the first I/O thread, because their next command can only run there.
    pub leaving: Vec<u64>,
}

/// A command in a connection's input.
struct IncomingCommand<'a> {
    invocation: Invocation<'a>,
    /// The raw request, excluding large arguments, which are read into separate buffers.
    raw: &'a [u8],
    /// The request's total length, including large arguments.
    len: usize,
}

impl<'a> IncomingCommand<'a> {
    #[inline]
    fn new(argv: Argv<'a>, raw: &'a [u8]) -> IncomingCommand<'a> {
        IncomingCommand { invocation: argv.into(), raw, len: raw.len() }
    }
}

impl RequestProcessor {
    pub(super) fn new(server: Arc<Server>) -> RequestProcessor {
        let executor = Executor::new(server, os::random::seed());
        RequestProcessor {
            input: InputReader::default(),
            outbox: Outbox::new(executor.stats.clone()),
            meter: UsageMeter::new(executor.stats.clone()),
            memory: ClientEvictor::default(),
            leaving: Vec::new(),
            executor,
        }
    }

    /// Frees buffer capacity left over from a load spike. A thread without clients keeps no buffers.
    pub(super) fn shrink(&mut self, has_clients: bool) {
        self.executor.shrink();
        self.outbox.replies.bytes.shrink_to(if has_clients { REPLIES_BYTES } else { 0 });
        self.outbox.spare.set(0);
        if !has_clients {
            self.input = InputReader::default();
        }
    }

    /// Sends as much of a connection's output as is currently allowed.
    #[inline]
    pub(super) fn flush(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn) -> Result<(), ConnectionClosed> {
        self.outbox.flush(guard, &mut self.meter, conn)
    }

    /// Sends the new replies, or queues them on the connection if they cannot be sent yet.
    #[inline]
    pub(super) fn send_replies(
        &mut self,
        guard: &BatchGuard<'_>,
        conn: &mut Conn,
    ) -> Result<(), ConnectionClosed> {
        self.outbox.send_replies(guard, &mut self.meter, conn)
    }

    /// Continues an interrupted pipeline, or reads once from the client's socket and runs the commands that are complete.
    pub(super) fn read_and_run(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
    ) -> Result<(), ConnectionClosed> {
        if input::is_suspended(conn) {
            return if is_abandoned(conn, guard.batch.real_ms) { Err(ConnectionClosed) } else { Ok(()) };
        }
        if guard.holds_for_receipt(conn) {
            // Run no more commands while earlier replies are held until tracking clients receive their invalidation
            // messages. Further writes would cause further invalidations, and could delay those replies indefinitely.
            conn.interrupt();
            return Ok(());
        }
        if conn.end_interruption() {
            self.input.unread.insert(conn.token());
            conn.note_use(guard.batch.real_ms);
            return self.run_kept_input(guard, conn);
        }
        if self.outbox.replies.bytes.capacity() == 0 {
            // Allocate the reply buffer at its full size. It counts toward `maxmemory`, so growing it later could evict
            // keys.
            self.outbox.replies.bytes.reserve(REPLIES_BYTES);
        }
        let len = self.input.receive(conn, &self.executor.stats, guard)?;
        if len == 0 {
            return if conn.input().is_empty() { Ok(()) } else { self.run_kept_input(guard, conn) };
        }
        // No input is left over from the previous read, so parse directly from the thread's read buffer, without
        // copying.
        let buffer = mem::take(&mut self.input.buffer);
        let used = self.run_input(guard, conn, &buffer[..len]);
        if let Ok(used) = used
            && used < len
        {
            conn.keep_incomplete(&buffer[used..len]);
        }
        self.input.buffer = buffer;
        used?;
        self.end_input(guard, conn)
    }

    /// Runs the commands in the connection's query buffer, and sends the replies.
    pub(super) fn run_kept_input(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
    ) -> Result<(), ConnectionClosed> {
        conn.consume(|conn, input| self.run_input(guard, conn, input))?;
        self.end_input(guard, conn)
    }

    /// Checks the remaining input against the query buffer limit, and sends the replies.
    #[inline]
    fn end_input(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn) -> Result<(), ConnectionClosed> {
        if conn.is_closing() {
            return Err(ConnectionClosed);
        }
        if conn.is_master() {
            guard.server.replication.received(conn);
        } else if is_query_too_large(conn, guard.batch.settings.query_buffer_limit_bytes) {
            return Err(close_for_query(&guard.batch, &self.executor.stats, conn));
        }
        self.send_replies(guard, conn)
    }

    /// Runs the commands in `data`. Returns the number of bytes consumed.
    fn run_input(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        data: &[u8],
    ) -> Result<usize, ConnectionClosed> {
        guard.server.replication.check_link(conn);
        if conn.session().is(SessionFlags::MASTER) && !conn.is_waiting() && !conn.is_closing() {
            if guard.server.data.busy().is_any()
                || guard.server.config.switches.replication_paused.load(Relaxed)
                    && !guard.server.replication.must_apply_reported()
            {
                conn.start_waiting(WaitCondition::Unpaused);
            } else {
                guard.server.replication.begin_applying(conn);
            }
        }
        let mut parser = self.input.begin_parsing(conn);
        self.executor.read_clock(&mut guard.batch);
        let used = self.run_commands(guard, conn, &mut parser, data);
        if clock::has_waited() {
            // Refresh the cached time, so that slow commands do not count as the client's idle time.
            self.executor.read_clock(&mut guard.batch);
        }
        self.input.end_parsing(conn, parser);
        used
    }

    #[inline(always)]
    fn run_commands(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        InputParser { progress, ahead }: &mut InputParser,
        data: &[u8],
    ) -> Result<usize, ConnectionClosed> {
        let mut at = 0;
        self.executor.stats.pipelines.add(1);
        let mut limit = PipelineLimit::new(conn, data.len());
        // Do not apply this node's `proto-max-bulk-len` to replicated commands: the master has already accepted them.
        let bulk_max =
            if conn.is_master() { MASTER_BULK_MAX } else { guard.batch.settings.proto_max_bulk_len };
        while self.may_run(guard, conn, &data[at..]) {
            let buf = &data[at..];
            if let Some(reply_bytes) = self.outbox.overflow() {
                limit.count_replies(reply_bytes);
                if !self.send_between_commands(guard, conn)? {
                    self.interrupt(conn);
                    break;
                }
            }
            if buf.is_empty() {
                break;
            }
            if limit.is_reached(at) {
                self.interrupt(conn);
                break;
            }
            let limits =
                |session: &Session| RequestLimits { bulk_max, unauthenticated: session.is_anonymous() };
            let parsed = match ahead.pop() {
                None if buf[0] == b'*' && progress.is_fresh() && !limits(conn.session()).unauthenticated => {
                    let key_index = conn.session().likely_key_index();
                    let db = guard.server.data.keyspace().db(conn.session().db());
                    ahead.fill(buf, &limits(conn.session()), db, key_index, &self.executor.stats);
                    ahead.pop()
                }
                parsed => parsed,
            };
            let consumed = if let Some(parsed) = parsed {
                let mut command = IncomingCommand::new(parsed.argv(buf), &buf[..parsed.consumed]);
                command.invocation.slot = parsed.slot;
                self.run_command(guard, conn, &command).then_some(parsed.consumed)
            } else {
                self.parse_and_run(guard, conn, progress, buf, &limits(conn.session()))
            };
            let Some(consumed) = consumed else { break };
            at += consumed;
            self.executor.stats.pipelined_requests.add(1);
        }
        Ok(at)
    }

    /// Whether a client may run the command at the beginning of `input` now.
    #[inline(always)]
    fn may_run(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn, input: &[u8]) -> bool {
        const CHECKED: SessionFlags = SessionFlags::CLOSE_AFTER_REPLY.union(SessionFlags::LIMITED);
        if conn.is_waiting() || conn.is_closing() {
            return false;
        }
        !conn.session().is_any(CHECKED)
            || !conn.session().is(SessionFlags::CLOSE_AFTER_REPLY)
                && (!guard.limits_user_of(conn) || self.meter.may_run(conn, input))
    }

    /// Sends the accumulated replies in the middle of a pipeline. Returns false if the client has hit a memory or rate
    /// limit, or must wait for invalidation messages.
    fn send_between_commands(
        &mut self,
        guard: &BatchGuard<'_>,
        conn: &mut Conn,
    ) -> Result<bool, ConnectionClosed> {
        // Mark the pipeline as interrupted, so that its remaining commands run even if the write fails.
        conn.interrupt();
        let result = self.send_replies(guard, conn);
        conn.end_interruption();
        clock::note_wait();
        result?;
        if guard.limits_user_of(conn) {
            self.meter.report_usage();
        }
        Ok(!self.memory.is_reached(guard, conn) && !conn.is_waiting() && !guard.holds_for_receipt(conn))
    }

    /// Defers the rest of a connection's input to the next batch.
    #[cold]
    fn interrupt(&mut self, conn: &mut Conn) {
        conn.interrupt();
        self.input.unread.insert(conn.token());
    }

    /// Parses and runs the first request in `buf`. This is the slow path, for requests that the look-ahead parser has
    /// not handled. Returns the number of bytes consumed, or `None` if the request must stay in the input.
    #[inline(never)]
    fn parse_and_run(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        progress: &mut RequestParser,
        buf: &[u8],
        limits: &RequestLimits,
    ) -> Option<usize> {
        let out = &mut self.outbox.replies.bytes;
        let consumed = match progress.resume(buf, limits) {
            Ok(ParseOutcome::NeedMore) => return None,
            Ok(ParseOutcome::Command { consumed }) if conn.has_large_arguments() => {
                // Keep the parser state for a retry, because large arguments cannot be parsed twice.
                if !self.run_large_command(guard, conn, progress, &buf[..consumed]) {
                    return None;
                }
                Some(consumed)
            }
            Ok(ParseOutcome::Command { consumed }) => {
                let command = IncomingCommand::new(Argv::new(buf, &progress.ranges), &buf[..consumed]);
                self.run_command(guard, conn, &command).then_some(consumed)
            }
            Ok(ParseOutcome::Inline { consumed, args }) => {
                let command = IncomingCommand::new(args.as_argv(), &buf[..consumed]);
                self.run_command(guard, conn, &command).then_some(consumed)
            }
            Ok(ParseOutcome::Nothing { consumed }) => {
                guard.server.replication.handle_empty_line(conn, &buf[..consumed], out);
                Some(consumed)
            }
            Err(error) => {
                self.executor.refuse_bytes(conn.session_mut(), &error, out);
                guard.server.replication.check_protocol_error(conn, &error);
                Some(buf.len())
            }
        };
        progress.reset();
        consumed
    }

    /// Like [`RequestProcessor::run_command`], for a command with large arguments, which are not in `raw`.
    #[cold]
    fn run_large_command(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        progress: &mut RequestParser,
        raw: &[u8],
    ) -> bool {
        conn.consume_large(|conn, large| {
            large.mark(&mut progress.ranges);
            let mut command = IncomingCommand::new(Argv::new(raw, &progress.ranges).with_large(large), raw);
            command.invocation.large = Some(large);
            command.len += large.total_bytes();
            let has_run = self.run_command(guard, conn, &command);
            clock::note_wait();
            has_run
        })
    }

    /// Runs one command. Returns false if the command must be retried later, in which case its bytes must stay in the
    /// input.
    #[inline(always)]
    fn run_command(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        command: &IncomingCommand<'_>,
    ) -> bool {
        let outcome = match runs_scripts(conn.session()) {
            true => ExecutionOutcome::NeedsBusyServer,
            false => self.execute(&mut guard.batch, conn, command, ThreadCapabilities::default()),
        };
        // Fast path: most commands complete on the first attempt.
        matches!(outcome, ExecutionOutcome::Done) || self.continue_command(guard, conn, command, outcome)
    }

    /// Retries a command with the access that it needs, or makes its client wait. Returns false if the command must be
    /// retried later, in which case its bytes must stay in the input.
    #[inline(never)]
    fn continue_command(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        command: &IncomingCommand<'_>,
        mut outcome: ExecutionOutcome,
    ) -> bool {
        if matches!(outcome, ExecutionOutcome::NeedsBusyServer) {
            let mut busy_server = BusyResponder::new(guard.server, guard.index, guard.cell.as_deref_mut());
            let access = ThreadCapabilities { exclusive: None, busy_server: Some(&mut busy_server) };
            outcome = self.execute(&mut guard.batch, conn, command, access);
        }
        if matches!(outcome, ExecutionOutcome::NeedsExclusive) {
            outcome = self.execute_exclusively(guard, conn, command);
        }
        match outcome {
            ExecutionOutcome::Postponed => conn.start_waiting(WaitCondition::Unpaused),
            ExecutionOutcome::Stalled => conn.start_waiting(WaitCondition::Stalled),
            ExecutionOutcome::ReportedWrites => conn.start_waiting(WaitCondition::ReportedWrites),
            ExecutionOutcome::SlotHeld => conn
                .start_waiting(WaitCondition::SlotHeld { changes: guard.server.data.holds().slot_changes() }),
            ExecutionOutcome::Compression => conn.start_waiting(WaitCondition::Compression),
            ExecutionOutcome::Decoding => conn.start_waiting(WaitCondition::Decoding),
            ExecutionOutcome::Backlog => conn.start_waiting(WaitCondition::Backlog),
            ExecutionOutcome::Wait(wait) => conn.start_waiting(wait),
            ExecutionOutcome::NeedsFirstThread => {
                self.leaving.push(conn.session().id());
                conn.interrupt();
            }
            ExecutionOutcome::Done => {}
            ExecutionOutcome::NeedsExclusive | ExecutionOutcome::NeedsBusyServer => {
                debug_assert!(false, "a command gets no reply")
            }
        }
        !matches!(
            outcome,
            ExecutionOutcome::Postponed
                | ExecutionOutcome::Stalled
                | ExecutionOutcome::ReportedWrites
                | ExecutionOutcome::SlotHeld
                | ExecutionOutcome::Backlog
                | ExecutionOutcome::Compression
                | ExecutionOutcome::Decoding
                | ExecutionOutcome::NeedsFirstThread
        )
    }

    /// Runs a command that needs exclusive access, which stops all other IO threads.
    ///
    /// `finish` also runs before that access is released. On a replica, it appends the applied command to the
    /// replication log, which must happen before another thread can switch masters.
    #[inline(never)]
    fn execute_exclusively(
        &mut self,
        guard: &mut BatchGuard<'_>,
        conn: &mut Conn,
        command: &IncomingCommand<'_>,
    ) -> ExecutionOutcome {
        let (server, index) = (guard.server, guard.index);
        let began = clock::monotonic();
        let outcome = guard.with_exclusive_for_client(|exclusive, batch| {
            // Check the link again: another thread may have switched masters while this thread waited for exclusive
            // access.
            server.replication.check_link(conn);
            if conn.is_closing() {
                return ExecutionOutcome::Done;
            }
            let mut busy_server = BusyResponder::new(server, index, None);
            let access =
                ThreadCapabilities { exclusive: Some(exclusive), busy_server: Some(&mut busy_server) };
            self.execute(batch, conn, command, access)
        });
        if guard.cell.is_none() {
            self.outbox.phase = OutboxPhase::BesideScript;
        }
        self.executor.stats.exclusive_needs.add(1);
        self.executor.stats.exclusive_nanos.add(began.elapsed().as_nanos() as u64);
        server.replication.check_link(conn);
        // `outcome` is `None` if a slow script prevented exclusive access. Postpone the master's commands until the
        // script ends. Run other clients' commands in busy mode, where most fail with BUSY.
        outcome.unwrap_or_else(|| match conn.session().is(SessionFlags::MASTER) {
            true => ExecutionOutcome::Postponed,
            false => self.execute(
                &mut BatchContext::begin_busy(server),
                conn,
                command,
                ThreadCapabilities::default(),
            ),
        })
    }

    /// Executes a command. Unless the command must be retried, also calls `finish` if there is connection-level work to
    /// do.
    #[inline(always)]
    fn execute(
        &mut self,
        batch: &mut BatchContext,
        conn: &mut Conn,
        command: &IncomingCommand<'_>,
        access: ThreadCapabilities<'_, '_>,
    ) -> ExecutionOutcome {
        const SPECIAL: SessionFlags =
            SessionFlags::MASTER.union(SessionFlags::REPLICA).union(SessionFlags::RESERVED);
        let replies = &mut self.outbox.replies;
        let start = replies.bytes.len();
        let outcome = self.executor.execute(batch, conn.session_mut(), &command.invocation, access, replies);
        let sizes = CommandSizes { request: command.len, reply: replies.bytes.len().saturating_sub(start) };
        if conn.session().request().is_some() || conn.session().is_any(SPECIAL) {
            if batch.settings.counts_slots() || !conn.session().is(SessionFlags::MASTER) {
                self.executor.record_any(batch, conn.session(), command.invocation.argv, sizes, &outcome);
            }
            if matches!(outcome, ExecutionOutcome::Done | ExecutionOutcome::Wait(_)) {
                self.finish(batch, conn, command, start);
            }
        } else if sizes.total() >= batch.settings.recorded_from_bytes {
            self.executor.record(batch, conn.session(), &command.invocation, sizes, &outcome);
        }
        outcome
    }

    /// Performs the part of a command that needs the connection. `start` is the offset of the command's reply in the
    /// reply buffer.
    #[cold]
    fn finish(&mut self, batch: &BatchContext, conn: &mut Conn, command: &IncomingCommand<'_>, start: usize) {
        let server = &self.executor.server;
        let out = &mut self.outbox.replies.bytes;
        if conn.session().is(SessionFlags::RESERVED) && !conn.session_mut().claim_reserved() {
            server.stats.rejected_connections.fetch_add(1, Relaxed);
            out.truncate(start);
            ReplyWriter::new(out, conn.session().resp()).error(&TOO_MANY_CLIENTS);
        }
        if !conn.session().failures().is_empty() || out.len() > start && conn.feed().is_some() {
            replication::check_unwanted_reply(server, conn, command.invocation.argv, out, start);
        }
        match conn.session_mut().take_request() {
            None => {}
            // Login delays and per-user accounting are suspended during a slow script.
            Some(DeferredConnAction::LoginFailed { .. } | DeferredConnAction::UserChanged)
                if batch.is(ServerConditions::BUSY) => {}
            Some(DeferredConnAction::AwaitIndexes(_))
                if conn.session().is(SessionFlags::CLOSE_AFTER_REPLY) => {}
            Some(DeferredConnAction::LoginFailed { delay_ms }) => {
                conn.delay_reply(out.split_off(start), clock::steady_ms() + delay_ms as i64)
            }
            Some(DeferredConnAction::AwaitIndexes(resume)) => {
                // Do not delay the reply if the client receives push messages, which could overtake it.
                let is_held = !conn.session().is_any(SessionFlags::TRACKING | SessionFlags::SUBSCRIBED);
                resume(out.split_off(if is_held { start } else { out.len() }));
                conn.start_waiting(WaitCondition::Indexing);
                conn.interrupt();
            }
            Some(DeferredConnAction::UserChanged) => self.meter.work_for(conn.session()),
            Some(DeferredConnAction::SendStrings(strings)) => self.outbox.insert_strings(conn, strings),
            Some(DeferredConnAction::Debug) => debug_scripts(conn),
            Some(DeferredConnAction::ShareSocket(take)) => match conn.socket().duplicate() {
                Ok(socket) => take(socket),
                Err(_) => conn.close_asap(),
            },
            Some(request) => {
                if request.is_sync() {
                    // Queue the earlier replies first, because other threads will now write the replication stream to
                    // this socket.
                    conn.output_mut().append(out);
                    if !conn.session().ticket().is_none()
                        || !conn.uncommitted().is_empty()
                        || conn.is_master()
                    {
                        // Refuse the sync if earlier replies are still waiting for replicas to acknowledge their
                        // writes, because the replication stream would overtake those replies. Also refuse it from this
                        // node's own master, which would create a loop.
                        conn.close_asap();
                        return;
                    }
                }
                server.replication.serve_request(conn, request);
            }
        }
        if conn.is_master() {
            let Invocation { argv, large, .. } = command.invocation;
            server.replication.applied(conn, argv, command.raw, large, &mut self.outbox.replies.bytes);
        }
    }
}

/// Whether the next command will probably run a script, because the last one did.
#[inline]
fn runs_scripts(session: &Session) -> bool {
    session.last_command_has(Flags::RUNS_SCRIPT)
}

/// SCRIPT DEBUG SYNC: connects the debugger of the next script to the client's socket.
#[cold]
fn debug_scripts(conn: &mut Conn) {
    match conn.socket().duplicate() {
        Ok(socket) => conn.session_mut().attach_debugger(Box::new(Debugger::new(socket))),
        Err(error) => os::log::warning(&format!("Can't hand a client's socket to the debugger: {error}")),
    }
}
