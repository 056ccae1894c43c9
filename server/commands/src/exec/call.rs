//! Calls a command's handler on behalf of a client, transaction or script, and records the call.

use super::handlers::{HandlerResult, handler_of};
use super::{Cx, monitor, reply_limit, usage};
use command_table::{Command, Flags};
use protocol::{Args, Argv, ErrorKind};
use session::{SessionFlags, WaitCondition};
use stats::CommandLogKind;
use stats::latency::LatencyEvent;
use std::time::Instant;

/// The flags that identify commands that call other commands.
const CALLS_OTHERS: Flags = Flags::RUNS_SCRIPT.union(Flags::RUNS_QUEUE);

/// Runs the handler of a command and updates the statistics.
///
/// Requires: the slots of its keys are locked.
pub(crate) fn call(cx: &mut Cx<'_>, command: &'static Command, argv: Argv<'_>) {
    cx.timer.before(command, cx.stats);
    call_in_run(cx, command, argv);
}

/// Runs the handler of a command and updates the statistics. Unlike with [`call`], the caller must already have called
/// `CommandTimer::before` for this command.
pub(super) fn call_in_run(cx: &mut Cx<'_>, command: &'static Command, argv: Argv<'_>) {
    // Save the start time, because nested commands overwrite the timer's copy.
    let began = command.spec.flags.intersects(CALLS_OTHERS).then(|| cx.timer.mark());
    let dirty_before = cx.keys.changes();
    let start = cx.reply.out.len();
    let skipped = if command.is_subcommand() { 2 } else { 1 };
    let is_monitored = cx.server.monitors.is_any();
    // MONITOR must show a script before the commands that it calls, so the line is sent before the handler runs. If the
    // handler then asked to be retried with exclusive access, the script would be shown twice. Prevent that by
    // requesting exclusive access first.
    if is_monitored && command.has(Flags::RUNS_SCRIPT) {
        if cx.exclusive.is_none() && !cx.in_transaction && !cx.session.is(SessionFlags::AOF_REPLAY) {
            cx.wait = Some(WaitCondition::Exclusive);
            cx.timer.skip();
            return;
        }
        monitor::show(cx, command, argv);
    }
    let result = handler_of(command)(cx, &mut Args::new(argv, skipped));
    let is_always_propagated = result.is_ok() && command.has(Flags::ALWAYS_PROPAGATED);
    let stats = &cx.stats.commands[command.id];
    if let Err(error) = result {
        cx.reply.out.truncate(start);
        cx.session.discard_strings_after(start);
        cx.keys.unchanged();
        if error.kind() == ErrorKind::NeedsExclusive {
            cx.wait = Some(WaitCondition::Exclusive);
            cx.timer.end_run(cx.stats);
            return;
        }
        if super::foreign_indexes::skips(cx.session, argv, Some(&error)) {
            cx.reply.ok();
        } else {
            cx.reply.error(&error);
            cx.session.note_failure(Some(command), &error);
            cx.server.stats.count_error(error.code());
            cx.stats.error_replies.add(1);
            stats.failed.add(1);
        }
    }
    if cx.reply.overflow.is_some() {
        reply_limit::end_overflow(cx, start);
    }
    let has_counted = cx.keys.changes() != dirty_before;
    cx.keys.effects().finish_command(cx.session.db(), argv, has_counted || is_always_propagated);
    cx.keys.end_command(command, argv, has_counted, cx.session.id());
    if cx.session.is(SessionFlags::TRACKING) {
        remember_keys(cx, command, argv);
    }
    if is_monitored && !command.has(Flags::RUNS_SCRIPT) && !matches!(cx.wait, Some(WaitCondition::Decoding)) {
        monitor::show(cx, command, argv);
    }
    // Do not count a blocked command yet: it is counted when it completes.
    if matches!(cx.wait, Some(WaitCondition::Keys | WaitCondition::Decoding)) {
        cx.timer.skip();
        return;
    }
    stats.calls.add(1);
    cx.stats.processed.add(1);
    cx.session.count_command();
    record_time(cx, command, argv, began, start);
}

/// Whether a handler has asked to be called again with exclusive access.
pub(crate) fn needs_exclusive(result: &HandlerResult) -> bool {
    result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NeedsExclusive)
}

/// Records the execution time of a finished command. `began` is set for commands that call other commands. `start` is
/// the offset of the reply in the output buffer.
#[inline(always)]
fn record_time(
    cx: &mut Cx<'_>,
    command: &'static Command,
    argv: Argv<'_>,
    began: Option<Instant>,
    start: usize,
) {
    let nanos = match began {
        Some(began) => Some(cx.timer.after_caller(command, began, cx.stats)),
        None => cx.timer.after(command, cx.batch.run_calls, cx.stats),
    };
    let Some(nanos) = nanos else { return };
    if cx.session.is(SessionFlags::AOF_REPLAY) && !cx.session.is(SessionFlags::IMPORT) {
        return;
    }
    if cx.server.stats.hotkeys.is_running() {
        usage::note_keys(cx, command, argv, start, nanos);
    }
    let slower_than = match command.has(Flags::EXCLUSIVE) {
        // Reread the threshold: this command may be a CONFIG SET that just changed it.
        true => cx.server.settings().slowlog_slower_than_micros,
        false => cx.settings.slowlog_slower_than_micros,
    };
    let event = if command.has(Flags::FAST) { LatencyEvent::FastCommand } else { LatencyEvent::Command };
    cx.server.stats.latency.note(cx.settings.latency_monitor_threshold_ms, event, nanos / 1000);
    if slower_than >= 0 && nanos / 1000 >= slower_than as u64 && usage::may_log(cx.settings, command) {
        cx.session.count_slow(nanos / 1000);
        // Leave the slow log entry to the search thread, which knows the search's total duration.
        if matches!(cx.wait, Some(WaitCondition::Search)) && command.has(Flags::READONLY) {
            return;
        }
        // Match Redis, whose slow log omits the client for commands called from a script.
        let is_anonymous = cx.in_script && cx.settings.identity == config::Identity::Redis;
        let client = if is_anonymous { ("", "") } else { (cx.session.peer(), cx.session.name()) };
        cx.server.stats.commandlog.note(
            cx.settings,
            cx.real_ms(),
            (cx.command, argv),
            client,
            (CommandLogKind::Slow, nanos / 1000),
        );
    }
}

/// Remembers the keys that a client with client-side caching has read.
#[cold]
fn remember_keys(cx: &mut Cx<'_>, command: &Command, argv: Argv<'_>) {
    let is_read =
        command.has(Flags::READONLY) && !command.spec.flags.intersects(Flags::RUNS_SCRIPT | Flags::PUBSUB);
    if !is_read {
        return;
    }
    let mut positions = Vec::new();
    if command.spec.each_key(argv, |at, _| positions.push(at)).is_ok() {
        positions.into_iter().for_each(|at| cx.keys.remember(argv.get(at), cx.session));
    }
}
