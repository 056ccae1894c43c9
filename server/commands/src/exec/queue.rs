//! Queues commands between MULTI and EXEC, and exposes their combined flags for the checks on EXEC.

use super::Invocation;
use super::admission::ResolvedCommand;
use command_table::{Command, DatabaseSpec, Flags};
use protocol::number::parse_i64;
use session::{MultiState, QueuedCommand, Session};

/// Command flags that make a transaction need exclusive access, because the slots to lock cannot be determined in
/// advance.
const NEED_EXCLUSIVE: Flags = Flags::EXCLUSIVE
    .union(Flags::WALKS)
    .union(Flags::TWO_DATABASES)
    .union(Flags::PATTERNS)
    .union(Flags::RUNS_SCRIPT);

/// Whether a command is queued instead of being run.
#[inline]
pub(super) fn takes(session: &Session, command: &Command) -> bool {
    session.multi().is_some() && !command.has(Flags::NOT_QUEUED)
}

/// Adds a command that has passed its checks to a transaction.
pub(super) fn push(
    multi: &mut MultiState,
    found: &ResolvedCommand,
    invocation: &Invocation<'_>,
    databases: usize,
) {
    let command = found.command;
    let argv = invocation.argv;
    if let DatabaseSpec::Selects = command.spec.databases
        && let Some(db) = parse_i64(argv.get(1)).filter(|db| (0..databases as i64).contains(db))
    {
        multi.select(db as usize);
    }
    let queued = QueuedCommand { command, argv, target: found.target };
    multi.push(queued, invocation.large, found.flags, command.spec.flags.intersects(NEED_EXCLUSIVE));
}

/// Returns the transaction that `command` is about to run, if it is EXEC.
#[inline]
pub(super) fn run_by<'s>(session: &'s Session, command: &Command) -> Option<&'s MultiState> {
    if command.has(Flags::RUNS_QUEUE) { session.multi() } else { None }
}

/// Whether `command` is EXEC and any queued command has one of `flags`.
#[inline]
pub(super) fn any_has(session: &Session, command: &Command, flags: Flags) -> bool {
    run_by(session, command).is_some_and(|multi| multi.flags().intersects(flags))
}

/// If `command` is EXEC, returns whether every queued command has all of `flags`. Returns true for any other command.
pub(super) fn all_have(session: &Session, command: &Command, flags: Flags) -> bool {
    run_by(session, command).is_none_or(|multi| multi.common_flags().contains(flags))
}
