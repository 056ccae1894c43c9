//! Admission: looks up a command, checks it, and decides whether it runs now, later or not at all.

use super::checks::{self, CheckContext};
use super::commit::shows_data;
use super::indexes::awaits_backlog;
use super::refusal::{close_http, is_http};
use super::{
    BatchContext, ClientReplyBuffer, ExecutionOutcome, Executor, Invocation, ServerConditions,
    ThreadCapabilities, foreign_indexes, queue,
};
use command_table::{Command, CommandSlots, Flags, table};
use node::{Server, ServiceLevel};
use protocol::{Argv, ErrorKind, ReplyError, Slot};
use recovery::RestartWaitReason;
use scripting::ScriptingState;
use session::{IoThreadGate, PauseScope, Session, SessionFlags};
use std::cell::Cell;
use std::ops::ControlFlow::{self, Break, Continue};

/// A command that has been looked up, with the results of its pre-execution checks.
#[derive(Clone, Copy)]
pub(super) struct ResolvedCommand {
    pub command: &'static Command,
    /// The command's flags, or those of the script that it runs.
    pub flags: Flags,
    pub target: CommandSlots,
    /// Eviction could not free enough memory.
    pub is_out_of_memory: bool,
}

impl ResolvedCommand {
    #[inline(always)]
    fn new(
        scripts: &ScriptingState,
        command: &'static Command,
        invocation: &Invocation<'_>,
    ) -> ResolvedCommand {
        let argv = invocation.argv;
        let target = match command {
            c if c.one_key_first => {
                CommandSlots::One(invocation.slot.unwrap_or_else(|| Slot::of(argv.get(1))))
            }
            // EXEC locks the slots of its conditions itself, in one step with those of the queued commands.
            c if c.spec.keys.is_empty() || c.has(Flags::RUNS_QUEUE) => CommandSlots::None,
            c if c.has(Flags::RUNS_SCRIPT) && names_one_key(argv) => CommandSlots::One(Slot::of(argv.get(3))),
            _ => CommandSlots::Keys,
        };
        let flags = if command.has(Flags::RUNS_SCRIPT) {
            checks::effective_flags(scripts, command, argv)
        } else if command.has(Flags::RUNS_QUEUE) && argv.len() > 1 {
            // Conditions read keys, so they are allowed only where GET is.
            (command.spec.flags - Flags::STALE - Flags::LOADING) | Flags::READONLY
        } else {
            command.spec.flags
        };
        ResolvedCommand { command, flags, target, is_out_of_memory: false }
    }

    /// Whether the reply can reveal the state of keys. Errors count too: ASK reveals that a key is missing.
    #[inline]
    fn shows_keys(&self) -> bool {
        const READS_OTHERS: Flags = Flags::WALKS.union(Flags::RUNS_SCRIPT).union(Flags::RUNS_QUEUE);
        !matches!(self.target, CommandSlots::None) || self.command.spec.flags.intersects(READS_OTHERS)
    }
}

/// Looks up and checks a command. Returns `Continue` if it should run now, or `Break` if it was rejected, was queued,
/// or must be retried later.
#[inline(always)]
pub(super) fn admit(
    executor: &Executor,
    batch: &BatchContext,
    session: &mut Session,
    invocation: &Invocation<'_>,
    access: &ThreadCapabilities<'_, '_>,
    replies: &mut ClientReplyBuffer,
) -> ControlFlow<ExecutionOutcome, ResolvedCommand> {
    let server = &*executor.server;
    let argv = invocation.argv;
    let out = &mut replies.bytes;
    let command = match find(server, session, argv) {
        Ok(command) => command,
        Err((None, _)) if is_http(argv.name()) => return Break(close_http(batch, session)),
        Err((known, error)) => {
            session.begin_command(known);
            if foreign_indexes::skips(session, argv, known.and(Some(&error))) {
                return Break(ExecutionOutcome::Done);
            }
            return Break(executor.refuse(session, known, &error, out));
        }
    };
    session.begin_command(Some(command));
    let mut found = ResolvedCommand::new(&server.scripts, command, invocation);
    if batch.service != ServiceLevel::Normal && is_stalled(batch, session, &found) {
        if batch.service != ServiceLevel::Gone || session.is(SessionFlags::SENTINEL) {
            return Break(ExecutionOutcome::Stalled);
        }
        session.close_after_reply();
        let error = server.disk.saves().write_refusal(&batch.settings);
        return Break(executor.refuse(session, Some(command), &error, out));
    }
    if checks::can_fail(batch, session, command) {
        if batch.is(ServerConditions::READ_ONLY) && is_misdirected(server, batch, session, &found) {
            return Break(ExecutionOutcome::Stalled);
        }
        match check(server, batch, session, found, argv, out) {
            Ok(is_out_of_memory)
                if needs_room(session, &found, is_out_of_memory) && server.data.must_await_compression() =>
            {
                return Break(ExecutionOutcome::Compression);
            }
            Err(error) if error.code() == b"OOM" && may_fit_after_compression(&server.data) => {
                return Break(ExecutionOutcome::Compression);
            }
            Ok(is_out_of_memory) => found.is_out_of_memory = is_out_of_memory,
            // Postpone the command until FAILOVER completes. Before then, the new master would redirect the client back
            // here.
            Err(error)
                if error.code() == b"REDIRECT"
                    && batch.writes_paused
                    && server.replication.failover().is_under_way() =>
            {
                return Break(ExecutionOutcome::Postponed);
            }
            Err(error) if error.code() == b"LOADING" && awaits_takeover(server, session) => {
                return Break(ExecutionOutcome::Stalled);
            }
            Err(error) if error.kind() == ErrorKind::SlotHeld => return Break(ExecutionOutcome::SlotHeld),
            Err(error) => {
                replies.show_keys |= found.shows_keys();
                if error.code() == b"READONLY" && server.is_unconfirmed_member() {
                    // Some clients ask for the master only when they reconnect.
                    session.close_after_reply();
                }
                if matches!(error.code(), b"ASK" | b"TRYAGAIN") {
                    session.await_commit(server.data.commits().ticket_for_all(server.data.log()));
                }
                return Break(executor.refuse(session, Some(command), &error, out));
            }
        }
    }
    if queue::takes(session, command) {
        // Do not queue commands for an aborted transaction: they would waste memory and must not affect EXEC's reply.
        if let Some(multi) = session.viable_multi() {
            queue::push(multi, &found, invocation, batch.settings.databases);
        }
        if session.is(SessionFlags::TRACKING) {
            trim_tracked(server, batch, session, out);
        }
        out.extend_from_slice(b"+QUEUED\r\n");
        return Break(ExecutionOutcome::Done);
    }
    if batch.writes_paused
        && let Some(outcome) = pause(server, batch, session, &found)
    {
        // After a restart, a node monitored by Sentinels may pause writes until it is safe to serve them. If that wait
        // takes too long, reject writes instead of postponing them. Never reject the master's commands: the pause ends
        // slightly after REPLICAOF, so commands from the new master can arrive while it is still in effect.
        let can_fail = !session.is(SessionFlags::MASTER) && can_grow_log(session, &found);
        return Break(match server.data.holds().overdue().filter(|_| can_fail) {
            Some(wait) => executor.refuse(session, Some(command), &held_too_long(wait), out),
            None => outcome,
        });
    }
    if command.spec.flags.intersects(Flags::RUNS_SCRIPT | Flags::RUNS_QUEUE | Flags::EXCLUSIVE) {
        if session.thread() != 0 && calls_library_with_state(&server.scripts, session, command, argv) {
            // Each IO thread has its own Lua interpreter, so a function library that keeps state between calls runs
            // only on the first thread. The client must move there, which is impossible while a slow script is running.
            return Break(match server.data.busy().is_any() {
                true => executor.refuse(session, Some(command), &server.data.busy().refusal(), out),
                false => ExecutionOutcome::NeedsFirstThread,
            });
        }
        if access.busy_server.is_none() && runs_script(session, command) {
            return Break(ExecutionOutcome::NeedsBusyServer);
        }
        if access.exclusive.is_none() && needs_exclusive(&server.gate, session, command) {
            return Break(ExecutionOutcome::NeedsExclusive);
        }
        if let Some(exclusive) = &access.exclusive
            && may_change_role(session, command)
            && !server.replication.may_change_role(exclusive.proof())
        {
            return Break(ExecutionOutcome::ReportedWrites);
        }
        if access.exclusive.is_some()
            && server.data.indexes().is_any()
            && awaits_backlog(server, session, command, argv)
        {
            return Break(ExecutionOutcome::Backlog);
        }
    }
    replies.show_keys |= found.shows_keys();
    Continue(found)
}

/// Whether a command that has passed its checks should still wait for pending value compression to free memory. There
/// are two cases:
///
/// - A script may start while memory is full, but its writes would then fail with OOM.
/// - A client that is restoring a backup may exceed `maxmemory` by a limited margin, which it would use up by writing
///   faster than values are compressed.
#[inline]
fn needs_room(session: &Session, found: &ResolvedCommand, is_out_of_memory: bool) -> bool {
    is_out_of_memory && found.flags.contains(Flags::RUNS_SCRIPT) && !found.flags.contains(Flags::READONLY)
        || session.is(SessionFlags::RESTORES) && found.flags.contains(Flags::DENYOOM)
}

/// Whether to retry a command that failed with OOM, because value compression is about to free memory or has done so
/// since the check.
#[cold]
fn may_fit_after_compression(data: &store::Dataset) -> bool {
    data.keyspace().compression().is_on() && (data.is_compression_pending() || !data.exceeds_memory_limit())
}

/// A lookup or arity error, paired with the command if its name was recognized.
type CommandLookupError = (Option<&'static Command>, ReplyError);

/// Finds a command and checks its number of arguments.
#[inline]
fn find(server: &Server, session: &Session, argv: Argv<'_>) -> Result<&'static Command, CommandLookupError> {
    let name = argv.name();
    let command = match session.last_command() {
        Some(last) if last.is_called(name) => last,
        _ => (server.commands)
            .find(name)
            .or_else(|| session.must_obey().then(|| table().find_logged(argv))?)
            .ok_or_else(|| (None, ReplyError::unknown_command(name, argv.tail(1).iter())))?,
    };
    let command = if !command.subcommands.is_empty() && argv.len() > 1 {
        let sub = argv.get(1);
        let unknown = || (None, ReplyError::unknown_subcommand(command.spec.name, sub));
        command.subcommand(sub).ok_or_else(unknown)?
    } else {
        command
    };
    if !command.spec.arity_fits(argv) {
        return Err((Some(command), arity_error(command, argv)));
    }
    Ok(command)
}

/// Returns the error for a wrong number of arguments. In Valkey, which has a command's extra option, any other extra
/// argument is a syntax error.
#[cold]
fn arity_error(command: &Command, argv: Argv<'_>) -> ReplyError {
    let has_extra =
        command.spec.extra_option.is_some() && argv.len() > command.spec.arity.unsigned_abs() as usize;
    if has_extra && os::identity::own() == config::Identity::Valkey {
        ReplyError::SYNTAX
    } else {
        ReplyError::arity(&command.full_name)
    }
}

/// Whether a script call declares exactly one key, which is the common case.
fn names_one_key(argv: Argv<'_>) -> bool {
    argv.len() > 3 && argv.get(2) == b"1"
}

/// Runs all pre-execution checks. Returns `Ok(true)` if they pass but eviction failed to free enough memory.
#[inline]
fn check(
    server: &Server,
    batch: &BatchContext,
    session: &mut Session,
    ResolvedCommand { command, flags, target, .. }: ResolvedCommand,
    argv: Argv<'_>,
    out: &mut Vec<u8>,
) -> Result<bool, ReplyError> {
    if session.is(SessionFlags::SENTINEL) && shows_data(command) && !command.has(Flags::RUNS_QUEUE) {
        session.deny_sentinel();
    }
    let evicted = Cell::default();
    let is_out_of_memory = Cell::default();
    let asking = session.is(SessionFlags::ASKING);
    let checked = CheckContext {
        server,
        batch,
        session,
        command,
        flags,
        argv,
        target,
        asking,
        evicted,
        is_out_of_memory,
    };
    let verdict = checks::all(&checked).map(|()| checked.is_out_of_memory.get());
    if let Some(mut evicted) = checked.evicted.take() {
        // The invalidation messages must come before the reply, because the client may have cached the
        // evicted keys.
        server.data.tracking().tell(&server.mailboxes, &mut evicted, session, out);
    }
    verdict
}

/// Enforces `tracking-table-max-keys` after a tracking client has run or queued a command. Appends this client's
/// invalidation messages to `out`.
#[cold]
pub(super) fn trim_tracked(server: &Server, batch: &BatchContext, session: &mut Session, out: &mut Vec<u8>) {
    let tracking = server.data.tracking();
    let mut given_up = tracking.trim(server.data.keyspace(), batch.settings.tracking_table_max_keys);
    if !given_up.is_empty() {
        tracking.tell(&server.mailboxes, &mut given_up, session, out);
    }
}

/// Whether a command goes unanswered during a [stall](node), a period in which the node cannot serve requests.
/// Operators can still log in, inspect the node and repair it.
#[cold]
fn is_stalled(batch: &BatchContext, session: &Session, found: &ResolvedCommand) -> bool {
    if session.is(SessionFlags::SENTINEL) {
        return true;
    }
    let is_for_operators = found.flags.intersects(Flags::ADMIN | Flags::NO_AUTH)
        || found.flags.contains(Flags::SENTINEL | Flags::LOADING) && !can_grow_log(session, found);
    batch.service >= ServiceLevel::Withdrawn
        && session.is(SessionFlags::AUTHENTICATED)
        && !session.must_obey()
        && !is_for_operators
}

/// Whether this write may have reached a replica only because it was the master a moment ago, and the
/// client cannot be redirected. Such a write is stalled rather than rejected with READONLY.
#[inline]
fn is_misdirected(server: &Server, batch: &BatchContext, session: &Session, found: &ResolvedCommand) -> bool {
    !session.must_obey()
        && can_grow_log(session, found)
        && session.is(SessionFlags::AUTHENTICATED)
        && !session.is(SessionFlags::FOLLOWS_REDIRECTS)
        && !batch.is(ServerConditions::CLUSTER)
        && server.replication.awaits_disconnection()
}

/// Whether a command should wait instead of failing with LOADING, because this process is taking over the files of its
/// predecessor. It has declared itself ready, and a small dataset is loaded in a moment.
#[cold]
fn awaits_takeover(server: &Server, session: &mut Session) -> bool {
    const HOLD_MS: i64 = 1000;
    server.disk.saves().loading().holds_commands() && session.hold_for(os::clock::steady_ms(), HOLD_MS)
}

/// Returns the outcome that defers a command during the current pause, or `None` if the command may run.
#[cold]
pub(super) fn pause(
    server: &Server,
    batch: &BatchContext,
    session: &Session,
    found: &ResolvedCommand,
) -> Option<ExecutionOutcome> {
    match batch.paused {
        PauseScope::Nothing => None,
        // AOF replay and replicas are exempt. As in Redis, replica acknowledgments are still processed during a pause.
        _ if session.is_any(SessionFlags::AOF_REPLAY | SessionFlags::REPLICA) => None,
        _ if session.is(SessionFlags::MASTER) && server.replication.must_apply_reported() => None,
        PauseScope::All => Some(ExecutionOutcome::Postponed),
        _ if can_grow_log(session, found) => Some(ExecutionOutcome::Postponed),
        // Use `Stalled` rather than `Postponed`, so that a read resumes as soon as keys can be read, even if writes are
        // still paused.
        PauseScope::Keys if shows_data(found.command) => Some(ExecutionOutcome::Stalled),
        PauseScope::Keys | PauseScope::Writes => None,
    }
}

#[cold]
fn held_too_long(wait: RestartWaitReason) -> ReplyError {
    ReplyError::new(format!(
        "TRYAGAIN This server {}. To end the wait, run 'balas sentinel recover', or REPLICAOF NO ONE if it has left its \
         Sentinels",
        wait.cause()
    ))
}

/// Whether a command can append to the write log, which feeds the AOF and replicas.
fn can_grow_log(session: &Session, found: &ResolvedCommand) -> bool {
    const LOGGED: Flags = Flags::WRITE.union(Flags::MAY_REPLICATE);
    // A Sentinel's PUBLISH is not replicated during a write pause, so it need not wait for the pause to end.
    if session.is(SessionFlags::SENTINEL) && found.flags.contains(Flags::SENTINEL) {
        return false;
    }
    found.flags.intersects(LOGGED) || queue::any_has(session, found.command, LOGGED)
}

/// Whether a command or its transaction runs a script. Always false during AOF replay, when no other clients need to be
/// served while the script runs.
#[inline]
fn runs_script(session: &Session, command: &Command) -> bool {
    (command.has(Flags::RUNS_SCRIPT) || queue::any_has(session, command, Flags::RUNS_SCRIPT))
        && !session.is(SessionFlags::AOF_REPLAY)
}

/// Whether a command, or the transaction that it runs, calls a function whose library keeps state between calls.
fn calls_library_with_state(
    scripts: &ScriptingState,
    session: &Session,
    command: &Command,
    argv: Argv<'_>,
) -> bool {
    let calls = |command: &Command, argv: Argv<'_>| {
        command.has(Flags::RUNS_FUNCTION)
            && scripts.libraries.find(argv.get(1)).is_some_and(|(library, _)| library.keeps_state)
    };
    match queue::run_by(session, command) {
        Some(multi) if multi.flags().contains(Flags::RUNS_FUNCTION) => {
            // A queued `EXCLUSIVE` command, such as FUNCTION LOAD, could add a stateful library before the function is
            // called, so conservatively return true if there is one.
            multi.flags().contains(Flags::EXCLUSIVE)
                || multi.queue().iter().any(|queued| calls(queued.command, queued.argv))
        }
        _ => calls(command, argv),
    }
}

fn may_change_role(session: &Session, command: &Command) -> bool {
    (command.has(Flags::CHANGES_ROLE) || queue::any_has(session, command, Flags::CHANGES_ROLE))
        && !session.must_obey()
}

fn needs_exclusive(gate: &IoThreadGate, session: &Session, command: &Command) -> bool {
    command.has(Flags::EXCLUSIVE)
        || queue::run_by(session, command).is_some_and(|multi| multi.needs_exclusive())
        || queue::any_has(session, command, Flags::COUNTS_KEYS) && gate.threads() > 1
}
